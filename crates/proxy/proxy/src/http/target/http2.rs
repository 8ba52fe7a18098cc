//! An exchange with a target over HTTP/2.
//!
//! Requests share a connection up to the target's limit on streams. Then another connection is opened, so that a
//! request never waits unseen behind others.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::client::ResponseFuture;
use http::header::{self, HeaderMap, HeaderValue};
use http::response::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Uri, Version};
use http_body::Frame;

use super::connection::{Connection, Need};
use super::pool::Slot;
use super::{Attempt, Exchange as _, Failure, Reuse};
use crate::http::inbox::Inbox;
use crate::http::pipe::{Broken, Pipe, Source};
use crate::http::request_body::RequestBody;
use crate::http::timer::Timer;
use crate::http::{headers, kept, validate};

/// A request with a larger head does not share its connection. By default, nginx takes no larger field.
const SHARING_HEAD_BYTES_MAX: usize = 8000;

/// One stream. Dropping it before its end resets it.
pub(super) struct Exchange {
    connection: Rc<Connection>,
    is_reused: bool,
    response_head_timeout: Duration,
    body_timeout: Duration,
    timer: Timer,
    body: RequestBody,
    upload: Option<Pipe>,
    /// `None` once it has given the head or an error.
    response: Option<ResponseFuture>,
    download: Option<Inbox>,
    /// Whether the target has ended the response, in whatever way.
    has_ended: bool,
}

impl Exchange {
    pub(super) async fn start(attempt: &Attempt<'_>, slot: &Slot, reuse: Reuse) -> Result<Box<Self>, Failure> {
        let request = translate(attempt).ok_or(Failure::Untranslatable)?;
        let timeouts = &attempt.served.service.timeouts;
        let need = need_of(&request, attempt.body);
        let shared = if reuse == Reuse::Never { None } else { slot.share(need) };
        let connection = match shared {
            Some(connection) => connection,
            None => {
                let opening = Box::pin(slot.share_or_open(need, reuse, Connection::open(attempt)));
                let late =
                    |_| attempt.trail.unreachable("no connection of HTTP/2 in time (timeouts.connect)".to_owned());
                tokio::time::timeout(timeouts.connect, opening).await.map_err(late)??
            }
        };
        let sent = connection.sender.clone().send_request(request, attempt.body.is_empty());
        let Ok((response, stream)) = sent else {
            connection.retire();
            return Err(Failure::NotAccepted);
        };
        connection.is_reserved.set(need == Need::Solitude);
        attempt.body.keep_up_to(kept::LONG_BYTES_MAX);
        Ok(Box::new(Self {
            connection,
            is_reused: response.stream_id().as_u32() > 1,
            response_head_timeout: timeouts.response_head,
            body_timeout: timeouts.body,
            timer: Timer::default(),
            body: attempt.body.clone(),
            upload: (!attempt.body.is_empty()).then(|| Pipe::new(stream)),
            response: Some(response),
            download: None,
            has_ended: false,
        }))
    }

    /// RFC 9113, 8.7: the target has not worked on a refused stream, nor on one above the last stream of its GOAWAY.
    fn on_error(&self, error: &h2::Error) -> Failure {
        if !error.is_reset() {
            self.connection.retire();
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
        let response = self.response.as_mut().expect("the head is read once");
        if let Poll::Ready(response) = Pin::new(response).poll(cx) {
            (self.response, self.has_ended) = (None, response.is_err());
            self.connection.is_reserved.set(false);
            let (mut parts, download) = response.map_err(|error| self.on_error(&error))?.into_parts();
            validate::fields(&parts.headers).map_err(|_| Failure::Malformed)?;
            parts.headers.remove(header::PROXY_AUTHENTICATE);
            parts.version = Version::HTTP_11;
            self.body.keep_up_to(0);
            self.download = Some(self.connection.inboxes.open(download));
            self.timer.restart();
            return Poll::Ready(Ok(parts));
        }
        let (limit, failure) = match &self.upload {
            None => (self.response_head_timeout, Failure::TargetTimeout),
            Some(pipe) if pipe.is_blocked() => (self.body_timeout, Failure::TargetTimeout),
            // A gRPC client may stream for as long as it likes, but not in silence.
            Some(_) => (self.body_timeout, Failure::ClientTimeout),
        };
        if !self.timer.has_expired(cx, limit) {
            return Poll::Pending;
        }
        if failure == Failure::TargetTimeout {
            // The connection may lead nowhere any more.
            self.connection.retire();
        }
        Poll::Ready(Err(failure))
    }

    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let Some(pipe) = &mut self.upload else { return Ok(()) };
        let sent = pipe.poll_send(cx, &mut self.body);
        let sent_bytes = pipe.take_progress();
        self.connection.sent_bytes.update(|bytes| bytes + sent_bytes);
        if sent_bytes > 0 || sent.is_ready() {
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
        let Poll::Ready(frame) = download.poll_frame(cx) else {
            let has_expired = self.timer.has_expired(cx, self.body_timeout);
            return if has_expired { Poll::Ready(Some(Err(Failure::TargetTimeout))) } else { Poll::Pending };
        };
        self.timer.restart();
        self.has_ended = !matches!(&frame, Some(Ok(frame)) if frame.is_data());
        let mut frame = frame.transpose().map_err(|_| Failure::Truncated)?;
        if let Some(trailers) = frame.as_mut().and_then(Frame::trailers_mut) {
            validate::fields(trailers).map_err(|_| Failure::Malformed)?;
            headers::clean_trailers(trailers, &[]);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_at_end(&self) -> bool {
        self.download.as_ref().is_some_and(Inbox::is_at_end)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.response.is_some() && self.connection.is_reserved.get() {
            // The target may yet end the connection because of this head.
            self.connection.retire();
        }
        if !self.has_ended && !self.is_at_end() {
            self.connection.cancel((self.response.take(), self.upload.take().map(|pipe| pipe.stream)));
        }
    }
}

fn need_of(request: &Request<()>, body: &RequestBody) -> Need {
    let fields = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let path_bytes = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    match path_bytes + fields.sum::<usize>() {
        bytes if bytes > SHARING_HEAD_BYTES_MAX => Need::Solitude,
        _ if body.is_empty() => Need::Nothing,
        _ => Need::Window,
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
