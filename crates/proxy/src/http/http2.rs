//! A client's HTTP/2 connection: one task for the connection, and one for each stream.
//!
//! It uses h2, the HTTP/2 library under hyper, directly. Through hyper, a proxy cannot limit how long a client keeps
//! its window shut, send `100 Continue`, or choose the code of a reset.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::pipe::{Broken, Pipe, Source};
use super::refusal::Refusal;
use super::request_body::RequestBody;
use super::response_body::ResponseBody;
use super::session::{InFlight, Session};
use super::timer::Timer;
use super::{DRAINING_IDLE_MAX, HEAD_BYTES_MAX, STREAM_WINDOW_BYTES, STREAMS_MAX, forward, frames, headers, refusal};
use crate::transport::Stream;

/// How much of all its bodies together a client may send ahead.
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// How much of one response waits in h2 for the socket.
const SEND_BUFFER_BYTES_MAX: usize = 128 << 10;
/// How long the rest of a request is read after its response. Some clients drop a response if its stream is reset.
const DISCARD_MAX: Duration = Duration::from_secs(1);

/// Serves the connection to its end. `input` is what has been read from it already.
pub(super) async fn serve(mut stream: Stream, input: Bytes, session: Rc<Session>) {
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .handshake(frames::Guard::of_client(Rewound { unread: input, stream: &mut stream }));
    if let Ok(Ok(connection)) = tokio::time::timeout(session.timeouts().request_head, handshake).await {
        accept(connection, &session).await;
    }
    super::close(&mut stream).await;
}

async fn accept(
    mut connection: h2::server::Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    session: &Rc<Session>,
) {
    let mut draining = pin!(session.worker.draining());
    let (mut timer, mut limit) = (Timer::default(), session.timeouts().idle);
    let mut is_closing = false;
    poll_fn(|cx| {
        loop {
            if !is_closing
                && (timer.has_expired(cx, limit) && session.is_idle() || draining.as_mut().poll(cx).is_ready())
            {
                // GOAWAY, a PING, and GOAWAY with the last stream: no request that is on its way is lost.
                connection.graceful_shutdown();
                is_closing = true;
                timer.restart();
            }
            while let Poll::Ready(accepted) = connection.poll_accept(cx) {
                let Some(Ok((request, respond))) = accepted else { return Poll::Ready(()) };
                tokio::task::spawn_local(answer(request, respond, session.begin_request()));
            }
            if is_closing {
                limit = if connection.has_streams() { session.timeouts().body } else { DRAINING_IDLE_MAX };
            }
            if !session.is_idle() {
                timer.restart();
            }
            match (timer.has_expired(cx, limit), is_closing) {
                (false, _) => return Poll::Pending,
                (true, true) => return Poll::Ready(()),
                (true, false) => {}
            }
        }
    })
    .await;
}

fn answer(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    in_flight: InFlight,
) -> impl Future<Output = ()> {
    let (request, body) = request.into_parts();
    let mut body = RequestBody::of_http2(body, &request.headers);
    async move {
        let mut owes_continue = !body.is_empty() && headers::expects_continue(&request);
        let response = {
            let mut answering = pin!(forward::answer(&request, &body, in_flight));
            poll_fn(|cx| {
                // First, so that no target works for a client that has left.
                if respond.poll_reset(cx).is_ready() {
                    return Poll::Ready(None);
                }
                let response = answering.as_mut().poll(cx);
                if owes_continue && body.is_wanted() && response.is_pending() {
                    owes_continue = false;
                    let mut interim = Response::new(());
                    *interim.status_mut() = StatusCode::CONTINUE;
                    drop(respond.send_informational(interim));
                }
                response.map(Some)
            })
            .await
        };
        let Some(response) = response else { return };
        if response.body().refusal().is_some_and(|refusal| refusal.is_malformed) {
            return respond.send_reset(Reason::PROTOCOL_ERROR);
        }
        send(response, &mut respond, &request).await;
        if !body.is_complete() {
            let discard = async { while let Some(Ok(_)) = poll_fn(|cx| body.poll_frame(cx)).await {} };
            drop(Box::pin(tokio::time::timeout(DISCARD_MAX, discard)).await);
        }
    }
}

async fn send(response: Response<ResponseBody>, respond: &mut SendResponse<Bytes>, request: &http::request::Parts) {
    let (head, mut body) = response.into_parts();
    let is_whole = body.is_at_end();
    let Ok(stream) = respond.send_response(Response::from_parts(head, ()), is_whole) else {
        return respond.send_reset(Reason::INTERNAL_ERROR);
    };
    if is_whole {
        return;
    }
    let (mut pipe, mut timer) = (Pipe::new(stream), Timer::default());
    let sent = poll_fn(|cx| {
        let sent = pipe.poll_send(cx, &mut body);
        if pipe.take_progress() {
            timer.restart();
        }
        if sent.is_pending() && pipe.is_blocked() {
            body.poll_upload(cx).map_err(Broken::Source)?;
            if timer.has_expired(cx, body.session().timeouts().body) {
                return Poll::Ready(Err(Broken::Stream));
            }
        }
        sent
    })
    .await;
    match sent {
        Ok(()) => {}
        Err(Broken::Source(failure)) if refusal::is_grpc(request) => {
            drop(pipe.stream.send_trailers(Refusal::from(failure).grpc_trailers()));
        }
        Err(Broken::Source(_)) => {
            // A reset discards what h2 has not written yet.
            tokio::task::yield_now().await;
            pipe.stream.send_reset(Reason::INTERNAL_ERROR);
        }
        Err(Broken::Stream) => pipe.stream.send_reset(Reason::CANCEL),
    }
}

/// A stream with its first bytes put back.
struct Rewound<'a> {
    unread: Bytes,
    stream: &'a mut Stream,
}

impl AsyncRead for Rewound<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut *self.stream).poll_read(cx, buffer);
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Rewound<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }
}
