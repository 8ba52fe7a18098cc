//! A client's HTTP/2 connection: one task for the connection and all its streams.
//!
//! So what a stream has read from its target is written to the client in the same turn, while it is in the cache.
//!
//! It uses h2, the HTTP/2 library under hyper, directly. Through hyper, a proxy cannot limit how long a client keeps
//! its window shut, send `100 Continue`, or choose the code of a reset.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use h2::Reason;
use h2::server::{Connection, SendResponse};
use http::{Response, StatusCode};

use super::cork::Cork;
use super::frames::{Guard, Notes};
use super::inbox::Inboxes;
use super::pipe::{Broken, Pipe, Source};
use super::refusal::Refusal;
use super::request_body::RequestBody;
use super::response_body::ResponseBody;
use super::session::{InFlight, Session};
use super::target::Failure;
use super::timer::Timer;
use super::windows::{self, Windows};
use super::{DRAINING_IDLE_MAX, HEAD_BYTES_MAX, LINGER_MAX, STREAMS_MAX, forward, headers, refusal};
use crate::transport::Stream;

/// How much of one response waits in h2 for the socket.
const SEND_BUFFER_BYTES_MAX: usize = 128 << 10;
/// How long the rest of a request is read after its response. Some clients drop a response if its stream is reset.
const DISCARD_MAX: Duration = Duration::from_secs(1);

/// Serves the connection to its end. `input` is what has been read from it already.
pub(super) async fn serve(stream: &mut Stream, input: Bytes, session: &Rc<Session>) {
    let cork = Cork::new(stream, input);
    let serving = async {
        let notes = Rc::<Notes>::default();
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(STREAMS_MAX)
            // A browser may cancel all its requests at once. `frames::Guard` limits rapid reset.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            // h2 ignores late frames on so many streams that were reset here. Those on others count as a flood.
            .max_concurrent_reset_streams(STREAMS_MAX as usize)
            // `Inboxes` bounds what small frames take.
            .data_frame_budget(usize::MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .initial_window_size(windows::STREAM_BYTES_MIN)
            .initial_connection_window_size(windows::CONNECTION_BYTES_MIN)
            .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
            .handshake(Guard::of_client(&cork, notes.clone()));
        let limit = session.timeouts().request_head;
        let connection = match Box::pin(tokio::time::timeout(limit, handshake)).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => return session.on_failure(&error),
            Err(_) => return session.on_failure(&"HTTP/2 did not begin in time (timeouts.request_head)"),
        };
        accept(connection, &notes, session).await;
    };
    cork.run(pin!(serving)).await;
    // If this fails, so does the close.
    drop(tokio::time::timeout(LINGER_MAX, cork.drain()).await);
}

async fn accept(mut connection: Connection<Guard<&Cork<'_>>, Bytes>, notes: &Notes, session: &Rc<Session>) {
    let (inboxes, mut windows) = (Rc::<Inboxes>::default(), Windows::new());
    let mut streams = FuturesUnordered::new();
    let signal = Arc::new(Signal { is_raised: AtomicBool::new(true), task: AtomicWaker::new() });
    let waker = Waker::from(signal.clone());
    let mut draining = pin!(session.worker.draining());
    let (mut timer, mut is_closing, mut is_subscribed) = (Timer::default(), false, false);
    poll_fn(|cx| {
        // While this task runs, the signal need not wake it.
        signal.task.take();
        while let Poll::Ready(Some(())) = streams.poll_next_unpin(cx) {}
        if signal.is_raised.swap(false, Ordering::Acquire) {
            let before = streams.len();
            while let Poll::Ready(accepted) = connection.poll_accept(&mut Context::from_waker(&waker)) {
                let accepted = accepted.map(|accepted| accepted.inspect_err(|error| session.on_failure(error)));
                let Some(Ok((request, respond))) = accepted else { return Poll::Ready(()) };
                let (mut request, body) = request.into_parts();
                notes.restore_path(&mut request);
                let body = RequestBody::of_http2(body, &request.headers, &inboxes);
                streams.push(answer(request, body, respond, session.begin_request()));
            }
            if streams.len() > before {
                timer.restart();
                while let Poll::Ready(Some(())) = streams.poll_next_unpin(cx) {}
            }
        }
        if notes.resume() {
            inboxes.pack();
            waker.wake_by_ref();
        }
        if windows.adjust(&mut connection, &inboxes) {
            waker.wake_by_ref();
        }
        if !std::mem::replace(&mut is_subscribed, true) {
            // Once is enough to be woken.
            let _ = draining.as_mut().poll(cx);
        }
        let limit = || match (is_closing, connection.has_streams()) {
            (false, _) => session.timeouts().idle,
            (true, true) => session.timeouts().body,
            (true, false) => DRAINING_IDLE_MAX,
        };
        let has_expired = streams.is_empty() && timer.has_expired(cx, limit());
        if is_closing && has_expired {
            return Poll::Ready(());
        }
        if !is_closing && (has_expired || session.worker.is_draining()) {
            // GOAWAY, a PING, and GOAWAY with the last stream: no request that is on its way is lost.
            connection.graceful_shutdown();
            is_closing = true;
            timer.restart();
            waker.wake_by_ref();
        }
        signal.task.register(cx.waker());
        if signal.is_raised.load(Ordering::Acquire) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

#[expect(clippy::manual_async_fn, reason = "the future of an `async fn` would hold the arguments twice")]
fn answer(
    request: http::request::Parts,
    mut body: RequestBody,
    mut respond: SendResponse<Bytes>,
    in_flight: InFlight,
) -> impl Future<Output = ()> {
    async move {
        if request.method == http::Method::GET && body.length().is_none() && !Box::pin(body.look_ahead()).await {
            return respond.send_reset(Reason::PROTOCOL_ERROR);
        }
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
        if pipe.take_progress() > 0 {
            timer.restart();
        }
        if sent.is_pending() && pipe.is_blocked() {
            body.poll_upload(cx).map_err(Broken::Source)?;
            if timer.has_expired(cx, body.session().timeouts().body) {
                let is_grpc = refusal::is_grpc(request);
                return Poll::Ready(Err(if is_grpc { Broken::Source(Failure::SlowReader) } else { Broken::Stream }));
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

/// Remembers whether one part of the connection's task has been woken, so that the other part's work does not poll it.
#[derive(Default)]
struct Signal {
    is_raised: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_raised.store(true, Ordering::Release);
        self.task.wake();
    }
}
