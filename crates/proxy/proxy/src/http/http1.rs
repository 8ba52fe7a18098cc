//! A client's HTTP/1 connection, from the first byte of a request until it is idle again.
//!
//! hyper parses and writes. It has no timers here and does not say when it is idle, so [`Wire`] and the service note
//! what it does, and [`Exchanges::poll_pending`] concludes what it waits for:
//!
//! | a write is blocked | a request is in flight | one was answered | hyper waits for | limit                  |
//! |--------------------|------------------------|------------------|-----------------|------------------------|
//! | yes                |                        |                  | the client      | `body`                 |
//! | no                 | yes                    |                  | the exchange    | the exchange's         |
//! | no                 | no                     | no               | a head          | `request_head`         |
//! | no                 | no                     | yes              | nothing         | hyper is taken apart   |

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::header::{self, HeaderValue};
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::burst::{self, Turn};
use super::departure::{Departure, Progress};
use super::feed::Feed;
use super::pipe::Source;
use super::request_body::RequestBody;
use super::response_body::ResponseBody;
use super::session::{InFlight, Session};
use super::timer::Timer;
use super::{HEAD_BYTES_MAX, LINGER_MAX, forward};
use crate::transport::{self, Stream};

/// The most that hyper reads at once, or buffers for a client that does not read.
const BUFFER_BYTES_MAX: usize = 128 << 10;

/// A response of up to this size is copied into one piece: `send` takes a shorter way through the kernel than `writev`.
const JOINED_BYTES_MAX: usize = 2048;

/// An unfinished head of up to this size waits outside hyper, whose buffers would cost a slow client 24 KB.
const SHORT_HEAD_BYTES_MAX: usize = 2048;

const REQUEST_TIMEOUT: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// What becomes of the connection.
pub(super) enum Next {
    Request,
    Close,
    /// Closes without TLS's `close_notify`, which would vouch for a response that is not whole.
    Abort,
}

/// Why hyper is no longer polled.
enum End {
    Idle,
    Closed,
    /// Only the beginning of a head has arrived. It is cheaper to parse it again than to keep hyper.
    ShortHead,
    HeadTimeout,
    Broken,
}

/// What hyper has done on one connection.
struct Exchanges<'a> {
    stream: RefCell<&'a mut Stream>,
    session: &'a Rc<Session>,
    feed: RefCell<Feed>,
    departure: RefCell<Departure>,
    has_progressed: Cell<bool>,
    is_write_blocked: Cell<bool>,
    /// A request waits for the head of its response.
    is_waiting: Cell<bool>,
    has_answered: Cell<bool>,
    /// No request may follow: what comes next may be the rest of a body.
    is_last: Cell<bool>,
    /// Only the close ends the response's body.
    ends_by_close: Cell<bool>,
    /// The short end of the response, which is sent after hyper is taken apart, in the next [`burst`].
    held: RefCell<Vec<u8>>,
    /// The response that switched protocols.
    tunnel: Cell<Option<Box<ResponseBody>>>,
}

/// Serves the requests that have begun to arrive. `input` holds what was read and not used, before and after.
pub(super) async fn serve(stream: &mut Stream, input: &mut Bytes, session: &Rc<Session>, timer: &mut Timer) -> Next {
    let exchanges = Exchanges::new(stream, std::mem::take(input), session);
    let wire = Wire { exchanges: &exchanges };
    let service = hyper::service::service_fn(|request| exchanges.answer(request, session.begin_request()));
    let mut connection = hyper::server::conn::http1::Builder::new()
        .header_read_timeout(None)
        // `Departure` finds out what a close means.
        .half_close(true)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(wire), service);
    let end = poll_fn(|cx| {
        if exchanges.departure.borrow().is_reset(&exchanges.stream.borrow()) {
            return Poll::Ready(End::Broken);
        }
        match Pin::new(&mut connection).poll(cx) {
            Poll::Ready(Err(error)) => {
                // An error of a body comes from an exchange, which has logged it.
                if !error.is_user() {
                    session.on_failure(&error);
                }
                Poll::Ready(if error.is_parse() { End::Closed } else { End::Broken })
            }
            Poll::Ready(Ok(())) => Poll::Ready(End::Closed),
            Poll::Pending => exchanges.poll_pending(cx, timer),
        }
    })
    .await;
    let unparsed = connection.into_parts().read_buf;
    let Exchanges { stream, feed, is_last, ends_by_close, held, tunnel, .. } = exchanges;
    *input = feed.into_inner().into_rest(&unparsed);
    drop(unparsed);
    let stream = stream.into_inner();
    if !matches!(end, End::Broken)
        && let Err(error) = send_held(stream, &held.into_inner(), session, timer).await
    {
        session.on_failure(&error);
        return Next::Abort;
    }
    match (end, tunnel.into_inner()) {
        (End::Closed | End::Idle, Some(response)) => {
            Box::pin(relay(stream, std::mem::take(input), *response, session)).await;
            Next::Abort
        }
        (End::Idle, _) if !is_last.get() => {
            // Some clients send an empty line after a body (RFC 9112, 2.2). It does not begin a head.
            input.advance(input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
            Next::Request
        }
        (End::Idle | End::Closed, _) => Next::Close,
        (End::ShortHead, _) => {
            let limit = session.timeouts().request_head;
            // The next round finds out which of the two it was.
            poll_fn(
                |cx| if timer.has_expired(cx, limit) { Poll::Ready(()) } else { stream.poll_readable(cx).map(drop) },
            )
            .await;
            Next::Request
        }
        (End::HeadTimeout, _) => {
            session.on_failure(&"the head of a request did not arrive in time (timeouts.request_head)");
            drop(Box::pin(tokio::time::timeout(LINGER_MAX, stream.write_all(REQUEST_TIMEOUT))).await);
            Next::Close
        }
        (End::Broken, _) => {
            if ends_by_close.get() {
                // A reset is the only way to tell this client that the body is not whole.
                drop(stream.socket().set_zero_linger());
            }
            Next::Abort
        }
    }
}

async fn send_held(stream: &mut Stream, held: &[u8], session: &Session, timer: &mut Timer) -> io::Result<()> {
    if held.is_empty() {
        return Ok(());
    }
    let mut turn = Turn::default();
    let mut sending = pin!(async {
        stream.write_all(held).await?;
        stream.flush().await
    });
    let sent = poll_fn(|cx| {
        ready!(turn.poll(cx));
        match sending.as_mut().poll(cx) {
            Poll::Pending if timer.has_expired(cx, session.timeouts().body) => {
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            sent => sent,
        }
    })
    .await;
    timer.restart();
    sent
}

impl<'a> Exchanges<'a> {
    fn new(stream: &'a mut Stream, unread: Bytes, session: &'a Rc<Session>) -> Self {
        Self {
            stream: RefCell::new(stream),
            session,
            feed: RefCell::new(Feed::new(unread)),
            departure: RefCell::default(),
            has_progressed: Cell::new(false),
            is_write_blocked: Cell::new(false),
            is_waiting: Cell::new(false),
            has_answered: Cell::new(false),
            is_last: Cell::new(false),
            ends_by_close: Cell::new(false),
            held: RefCell::default(),
            tunnel: Cell::new(None),
        }
    }

    fn answer(
        &self,
        request: Request<Incoming>,
        in_flight: InFlight,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        let (mut request, body) = request.into_parts();
        let body = RequestBody::of_http1(body);
        if let Some(spelling) = self.feed.borrow_mut().begin_body(body.length()) {
            request.extensions.insert(spelling);
        }
        self.is_waiting.set(true);
        self.has_progressed.set(true);
        async move {
            let mut response = forward::answer(&request, &body, in_flight).await;
            self.is_waiting.set(false);
            self.has_answered.set(true);
            self.has_progressed.set(true);
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
                let empty = ResponseBody::empty(self.session.begin_request());
                self.tunnel.set(Some(Box::new(std::mem::replace(response.body_mut(), empty))));
                return Ok(response);
            }
            self.ends_by_close.set(
                request.version == Version::HTTP_10
                    && !response.body().is_at_end()
                    && !response.headers().contains_key(header::CONTENT_LENGTH),
            );
            let is_in_doubt =
                !body.is_complete() || response.body().refusal().is_some_and(|refusal| refusal.ends_connection);
            if is_in_doubt || self.ends_by_close.get() || self.session.worker.is_draining() {
                self.is_last.set(true);
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                if request.version == Version::HTTP_10 {
                    // Otherwise hyper adds `keep-alive` for a client that asked for it.
                    *response.version_mut() = Version::HTTP_10;
                }
            }
            Ok(response)
        }
    }

    fn poll_pending(&self, cx: &mut Context<'_>, timer: &mut Timer) -> Poll<End> {
        let (has_progressed, feed) = (self.has_progressed.take(), self.feed.borrow());
        if has_progressed {
            timer.restart();
        }
        if self.is_write_blocked.get() {
            if timer.has_expired(cx, self.session.timeouts().body) { Poll::Ready(End::Broken) } else { Poll::Pending }
        } else if !self.session.is_idle() {
            let progress = match (self.is_waiting.get(), self.session.is_queued.get(), has_progressed) {
                (true, true, _) => Progress::Queued,
                (true, false, _) => Progress::AtTarget,
                (false, _, true) => Progress::Flowing,
                (false, _, false) => Progress::Paused,
            };
            let has_left = self.departure.borrow_mut().has_left(cx, &mut self.stream.borrow_mut(), progress);
            if has_left { Poll::Ready(End::Broken) } else { Poll::Pending }
        } else if self.has_answered.get() || feed.read_bytes == 0 {
            Poll::Ready(End::Idle)
        } else if timer.has_expired(cx, self.session.timeouts().request_head) {
            Poll::Ready(End::HeadTimeout)
        } else if feed.read_bytes <= SHORT_HEAD_BYTES_MAX && !feed.has_escaped() {
            Poll::Ready(End::ShortHead)
        } else {
            Poll::Pending
        }
    }
}

/// Copies in both directions after `101 Switching Protocols`. The target's place stays taken meanwhile.
async fn relay(client: &mut Stream, from_client: Bytes, mut response: ResponseBody, session: &Session) {
    let Some((mut target, from_target)) = response.take_tunnel() else { return };
    let timeouts = session.timeouts();
    let early = async {
        client.write_all(&from_target).await?;
        client.flush().await?;
        target.write_all(&from_client).await?;
        target.flush().await
    };
    if let Ok(Ok(())) = tokio::time::timeout(timeouts.body, early).await {
        let early_bytes = (from_client.len() as u64, from_target.len() as u64);
        drop((from_client, from_target));
        let relayed = transport::relay(client, &mut target, response.tunnel_timeout, response.downfall()).await;
        response.end_tunnel(early_bytes.0 + relayed.client_bytes, early_bytes.1 + relayed.target_bytes, relayed.error);
    }
}

/// The connection as hyper sees it.
struct Wire<'a, 'b> {
    exchanges: &'a Exchanges<'b>,
}

impl Wire<'_, '_> {
    fn note_write(
        &self,
        length: usize,
        write: impl FnOnce(Pin<&mut Stream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let written = match self.exchanges.departure.borrow_mut().take_bytes_ahead(length) {
            0 => write(Pin::new(&mut **self.exchanges.stream.borrow_mut())),
            ahead => Poll::Ready(Ok(ahead)),
        };
        self.exchanges.is_write_blocked.set(written.is_pending());
        if written.is_ready() {
            self.exchanges.has_progressed.set(true);
        }
        written
    }
}

impl AsyncRead for Wire<'_, '_> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Exchanges { stream, feed, session, has_answered, .. } = self.exchanges;
        if has_answered.get() && session.is_idle() {
            // The next request gets a feed of its own.
            return Poll::Pending;
        }
        feed.borrow_mut().poll_read(&mut **stream.borrow_mut(), cx, buffer)
    }
}

impl AsyncWrite for Wire<'_, '_> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = data.iter().map(|piece| piece.len()).sum();
        let Exchanges { session, has_answered, is_last, held, .. } = self.exchanges;
        let is_whole = has_answered.get() && session.is_idle() && !is_last.get();
        let held = &mut *held.borrow_mut();
        self.note_write(length, |stream| {
            if (is_whole && length <= burst::BYTES_MAX) || !held.is_empty() {
                held.reserve(length);
                data.iter().for_each(|piece| held.extend_from_slice(piece));
                Poll::Ready(Ok(length))
            } else if length <= JOINED_BYTES_MAX {
                stream.poll_write(cx, join(data, &mut [0; JOINED_BYTES_MAX]))
            } else {
                stream.poll_write_vectored(cx, data)
            }
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut **self.exchanges.stream.borrow_mut()).poll_flush(cx);
        self.exchanges.is_write_blocked.set(flushed.is_pending());
        flushed
    }

    /// The caller closes the connection, or hands it to a tunnel.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn join<'a>(pieces: &[IoSlice<'_>], joined: &'a mut [u8]) -> &'a [u8] {
    let mut length = 0;
    for piece in pieces {
        joined[length..length + piece.len()].copy_from_slice(piece);
        length += piece.len();
    }
    &joined[..length]
}
