//! An exchange with a target over HTTP/2.
//!
//! Requests share a connection up to the target's limit on streams. Then another connection is opened, so that a
//! request never waits unseen behind others. A new connection is used after one PING: by then the target's SETTINGS
//! have arrived, and a target that does not speak HTTP/2 has failed before it saw a request.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream};
use http::header::{self, HeaderMap, HeaderValue};
use http::response::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Uri, Version};
use http_body::Frame;
use tokio::task::AbortHandle;

use super::pool::Slot;
use super::{Attempt, Exchange as _, Failure};
use crate::http::pipe::{self, Broken, Pipe, Source};
use crate::http::request_body::RequestBody;
use crate::http::timer::Timer;
use crate::http::{HEAD_BYTES_MAX, STREAM_WINDOW_BYTES, STREAMS_MAX, frames, headers, validate};

/// How long an unused connection may take to say goodbye.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// How much memory a target's small DATA frames may take while they wait for slow clients, at up to 255 bytes each. Beyond it, h2 ends the
/// connection of all: this is for 128 streams whose windows are full of messages of 32 bytes.
const SMALL_FRAMES_BYTES_MAX: usize = 256 << 20;

/// A connection to a target. The pool holds one reference, and each exchange another.
pub(super) struct Connection {
    sender: SendRequest<Bytes>,
    task: AbortHandle,
    /// Set when a request has failed in a way that the next one would, too.
    is_retired: Cell<bool>,
    /// The pool's count of sweeps since the last request.
    pub idle_sweeps: Cell<u32>,
}

impl Connection {
    async fn open(attempt: &Attempt<'_>) -> Result<Self, Failure> {
        let no_http2 = |error| attempt.trail.unreachable(format!("the target does not answer in HTTP/2: {error}"));
        let (sender, mut connection) = h2::client::Builder::new()
            .enable_push(false)
            // Late frames on streams that some clients cancelled must not end the connection of all.
            .max_local_error_reset_streams(None)
            .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .initial_window_size(STREAM_WINDOW_BYTES)
            // Room for all streams, so that clients that do not read cannot stop the others.
            .initial_connection_window_size(STREAM_WINDOW_BYTES * (STREAMS_MAX + 1))
            .max_send_buffer_size(STREAM_WINDOW_BYTES as usize)
            .handshake(frames::Guard::of_target(attempt.dial().await?))
            .await
            .map_err(no_http2)?;
        let mut pings = connection.ping_pong().expect("this is the first call");
        let task = tokio::task::spawn_local(connection).abort_handle();
        let connection = Self { sender, task, is_retired: Cell::new(false), idle_sweeps: Cell::new(0) };
        pings.ping(h2::Ping::opaque()).await.map_err(no_http2)?;
        Ok(connection)
    }

    pub fn is_usable(&self) -> bool {
        !self.is_retired.get() && !self.task.is_finished()
    }

    pub fn has_room(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) - 1 < self.sender.current_max_send_streams().clamp(1, STREAMS_MAX as usize)
    }
}

impl Drop for Connection {
    /// Without a sender, h2 sends GOAWAY and ends, unless the target has stopped reading.
    fn drop(&mut self) {
        let task = self.task.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(CLOSE_WAIT).await;
                task.abort();
            });
        }
    }
}

/// One stream. Dropping it before its end resets it.
pub(super) struct Exchange {
    connection: Rc<Connection>,
    is_reused: bool,
    response_head_timeout: Duration,
    body_timeout: Duration,
    timer: Timer,
    upload: Option<(Pipe, RequestBody)>,
    response: ResponseFuture,
    download: Option<RecvStream>,
}

impl Exchange {
    pub(super) async fn start(attempt: &Attempt<'_>, slot: &Slot) -> Result<Box<Self>, Failure> {
        let request = translate(attempt).ok_or(Failure::Untranslatable)?;
        let timeouts = &attempt.served.service.timeouts;
        let (connection, is_reused) = match slot.share() {
            Some(connection) => (connection, true),
            None => {
                let opening = Box::pin(slot.share_or_open(Connection::open(attempt)));
                let late =
                    |_| attempt.trail.unreachable("no connection of HTTP/2 in time (timeouts.connect)".to_owned());
                (tokio::time::timeout(timeouts.connect, opening).await.map_err(late)??, false)
            }
        };
        let sent = connection.sender.clone().send_request(request, attempt.body.is_empty());
        let Ok((response, stream)) = sent else {
            connection.is_retired.set(true);
            return Err(Failure::NotAccepted);
        };
        Ok(Box::new(Self {
            connection,
            is_reused,
            response_head_timeout: timeouts.response_head,
            body_timeout: timeouts.body,
            timer: Timer::default(),
            upload: (!attempt.body.is_empty()).then(|| (Pipe::new(stream), attempt.body.clone())),
            response,
            download: None,
        }))
    }

    /// RFC 9113, 8.7: the target has not worked on a refused stream, nor on one above the last stream of its GOAWAY.
    fn on_error(&self, error: &h2::Error) -> Failure {
        if !error.is_reset() {
            self.connection.is_retired.set(true);
        }
        match (error.is_remote(), error.reason()) {
            (true, Some(Reason::REFUSED_STREAM)) if error.is_reset() => Failure::NotAccepted,
            (true, Some(Reason::NO_ERROR)) if error.is_go_away() => Failure::NotAccepted,
            (true, _) if error.is_reset() => Failure::Reset,
            (false, Some(_)) => Failure::Malformed,
            _ => Failure::Closed,
        }
    }
}

impl super::Exchange for Exchange {
    fn is_reused(&self) -> bool {
        self.is_reused
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, Failure>> {
        self.poll_upload(cx)?;
        if let Poll::Ready(response) = Pin::new(&mut self.response).poll(cx) {
            let (mut parts, download) = response.map_err(|error| self.on_error(&error))?.into_parts();
            validate::fields(&parts.headers).map_err(|_| Failure::Malformed)?;
            parts.headers.remove(header::PROXY_AUTHENTICATE);
            parts.version = Version::HTTP_11;
            self.download = Some(download);
            self.timer.restart();
            return Poll::Ready(Ok(parts));
        }
        let (limit, failure) = match &self.upload {
            None => (self.response_head_timeout, Failure::TargetTimeout),
            Some((pipe, _)) if pipe.is_blocked() => (self.body_timeout, Failure::TargetTimeout),
            // A gRPC client may stream for as long as it likes, but not in silence.
            Some(_) => (self.body_timeout, Failure::ClientTimeout),
        };
        if !self.timer.has_expired(cx, limit) {
            return Poll::Pending;
        }
        if failure == Failure::TargetTimeout {
            // The connection may lead nowhere any more.
            self.connection.is_retired.set(true);
        }
        Poll::Ready(Err(failure))
    }

    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let Some((pipe, body)) = &mut self.upload else { return Ok(()) };
        let sent = pipe.poll_send(cx, body);
        if pipe.take_progress() || sent.is_ready() {
            self.timer.restart();
        }
        match sent {
            Poll::Ready(Err(Broken::Source(failure))) => return Err(failure),
            // If the stream broke, the response says how.
            Poll::Ready(_) => self.upload = None,
            Poll::Pending => {}
        }
        Ok(())
    }
}

impl Source for Exchange {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        self.poll_upload(cx)?;
        let download = self.download.as_mut().expect("the body is read after the head");
        let Poll::Ready(frame) = pipe::poll_receive(download, cx) else {
            let has_expired = self.timer.has_expired(cx, self.body_timeout);
            return if has_expired { Poll::Ready(Some(Err(Failure::TargetTimeout))) } else { Poll::Pending };
        };
        self.timer.restart();
        let mut frame = frame.transpose().map_err(|_| Failure::Truncated)?;
        if let Some(trailers) = frame.as_mut().and_then(Frame::trailers_mut) {
            validate::fields(trailers).map_err(|_| Failure::Malformed)?;
            headers::clean_trailers(trailers);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_at_end(&self) -> bool {
        self.download.as_ref().is_some_and(RecvStream::is_end_stream)
    }
}

fn translate(attempt: &Attempt<'_>) -> Option<Request<()>> {
    let (head, original) = (attempt.head, attempt.head.request);
    let scheme = if attempt.served.service.target_tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
    let path = match head.rewritten() {
        Some(uri) => PathAndQuery::try_from(uri).ok()?,
        None => original.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")),
    };
    let mut fields = HeaderMap::with_capacity(original.headers.len() + 7);
    for (name, value) in head.kept() {
        fields.append(name, value.clone());
    }
    let mut is_valid = true;
    head.added(|name, pieces| match HeaderValue::from_maybe_shared(Bytes::from(pieces.concat())) {
        Ok(value) => drop(fields.append(name, value)),
        Err(_) => is_valid = false,
    });
    if head.accepts_trailers() {
        fields.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    if let Some(length) = attempt.body.length().filter(|_| original.headers.contains_key(header::CONTENT_LENGTH)) {
        fields.insert(header::CONTENT_LENGTH, length.into());
    }
    let mut request = Request::new(());
    *request.method_mut() = original.method.clone();
    *request.uri_mut() = Uri::builder().scheme(scheme).authority(attempt.host()).path_and_query(path).build().ok()?;
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = fields;
    is_valid.then_some(request)
}
