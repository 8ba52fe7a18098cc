//! Layer 7: HTTP/1.1 and HTTP/2 from clients, to targets that speak either.
//!
//! | file              | job                                                                   |
//! |-------------------|-----------------------------------------------------------------------|
//! | `http1`, `http2`  | a client's connection, on hyper and on h2                             |
//! | `feed`, `frames`  | what hyper and h2 get to read; `spelling` encodes what they refuse    |
//! | `departure`       | whether an HTTP/1 client that has closed still waits                  |
//! | `inbox`, `windows`| what an HTTP/2 peer has sent ahead, and how much it may               |
//! | `forward`         | one request: validation, route, group, target, retries                |
//! | `route`, `rules`  | which rules apply to a request, and what they do                      |
//! | `client`          | the client's address behind trusted proxies                           |
//! | `access`          | a request's way past its guards                                       |
//! | `compress`        | compression of responses                                              |
//! | `mirror`          | copies of requests for another service                                |
//! | `headers`         | what the target is told                                               |
//! | `burst`, `cork`   | when a write is made, and what it takes along                         |
//! | `trail`           | what the log is told of a request that fails or is slow               |
//! | `target`          | pooled connections to targets, and the exchange on one of them        |
//!
//! Most connections are idle most of the time. So hyper gets an HTTP/1 connection only from the first byte of a
//! request to the last byte of its response. In between, the connection is the small task in [`serve`], which holds a
//! socket, and neither a buffer nor a timer.

mod access;
mod affinity;
mod burst;
mod challenge;
mod client;
mod compress;
mod cork;
mod departure;
mod edits;
mod feed;
mod forward;
mod frames;
pub(crate) mod fuzz;
mod headers;
mod http1;
mod http2;
mod idle;
mod inbox;
mod kept;
mod mirror;
mod path;
mod pipe;
mod record;
mod refusal;
mod request_body;
mod response_body;
mod route;
mod rules;
mod session;
mod spelling;
mod target;
mod timer;
mod trail;
mod validate;
mod windows;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::frames::Opening;
use self::http1::Next;
pub(crate) use self::route::{Route, predict};
pub(crate) use self::rules::Rules;
use self::session::Session;
use self::timer::Timer;
use crate::transport::Stream;
use crate::{Client, Worker};

/// The largest head of a request or a response, and the largest trailers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The most fields in an HTTP/1 head. It is also hyper's limit.
const FIELDS_MAX: usize = 100;
/// The most requests at a time on one HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
/// How long a draining proxy waits for one more request on an idle connection. To close at once would lose a request
/// that is on its way.
const DRAINING_IDLE_MAX: Duration = Duration::from_secs(5);
/// How long the proxy goes on reading after it has closed its side.
const LINGER_MAX: Duration = Duration::from_secs(2);

/// What the connections of one thread share.
#[derive(Default)]
pub struct Shared {
    pool: Rc<target::Pool>,
    idle: idle::List,
    mirrored: mirror::UnderWay,
}

/// Serves a client until its connection ends.
pub fn serve(mut stream: Stream, client: Client, worker: Rc<Worker>) -> impl Future<Output = ()> {
    // Not an `async fn`, whose future would hold the arguments twice. The rare and the large are boxed.
    let session = Session::new(client, worker, &stream);
    async move {
        let mut phase = Phase::New;
        loop {
            let limit = if phase == Phase::New { session.timeouts().request_head } else { session.timeouts().idle };
            if !idle::Wait::new(&stream, &session.worker, limit).await {
                break;
            }
            match Box::pin(serve_until_idle(&mut stream, &session, phase)).await {
                Next::Request => phase = Phase::KeptAlive,
                Next::Close => break,
                Next::Abort => return,
            }
        }
        Box::pin(close(&mut stream)).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    KeptAlive,
}

async fn serve_until_idle(stream: &mut Stream, session: &Rc<Session>, phase: Phase) -> Next {
    let mut input = Bytes::new();
    if phase == Phase::New {
        match open(stream, session, &mut input).await {
            Opening::Http1 => {}
            Opening::Http2 => {
                Box::pin(http2::serve(stream, input, session)).await;
                return Next::Close;
            }
            Opening::Neither | Opening::Incomplete => {
                session.on_failure(&"the connection did not begin with HTTP");
                return Next::Close;
            }
        }
    }
    let mut timer = Timer::default();
    loop {
        match http1::serve(stream, &mut input, session, &mut timer).await {
            Next::Request if !input.is_empty() => {}
            next => return next,
        }
    }
}

/// Finds out which version the client speaks. What had to be read for that is left in `input`.
async fn open(stream: &mut Stream, session: &Session, input: &mut Bytes) -> Opening {
    if session.worker.table().speaks_only_http2(&session.client) || stream.alpn() == Some(b"h2") {
        return Opening::Http2;
    }
    if stream.is_tls() {
        return Opening::Http1;
    }
    let mut first = Vec::with_capacity(1024);
    let sniff = async {
        while stream.read_buf(&mut first).await.is_ok_and(|length| length > 0) {
            match frames::sniff(&first) {
                Opening::Incomplete => {}
                opening => return opening,
            }
        }
        Opening::Neither
    };
    let opening = tokio::time::timeout(session.timeouts().request_head, sniff).await;
    *input = first.into();
    opening.unwrap_or(Opening::Neither)
}

/// Closes in stages (RFC 9112, 9.6): unread input would turn the close into a reset, which can overtake the response.
async fn close(stream: &mut Stream) {
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(stream, &mut tokio::io::sink()).await
    };
    // The client has its response, or will never take it.
    drop(tokio::time::timeout(LINGER_MAX, linger).await);
}
