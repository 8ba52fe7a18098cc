//! The body of a request, in either version of HTTP.
//!
//! The body is streamed. It is also [`Kept`], within limits, so that the request can be sent again
//! if the connection to the target turns out to have been closed, or the target refuses the stream.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderName;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::time::Instant;

use super::inbox::{Inbox, Inboxes};
use super::kept::{self, Kept};
use super::target::Failure;
use super::{headers, pipe, validate};

/// How long a GET waits to learn whether it has a body.
const LOOK_AHEAD_MAX: Duration = Duration::from_millis(20);

/// A handle on the body. The client's connection has one, and so has the exchange with the target.
#[derive(Clone)]
pub(super) struct RequestBody(Option<Rc<RefCell<Upload>>>);

struct Upload {
    source: Source,
    length: Option<u64>,
    /// All that was read from `source`, or `None` if that was too much.
    kept: Option<Kept>,
    /// The same for a mirror, which takes it when the exchange with the target may still go on.
    copy: Option<Box<Kept>>,
    received_bytes: u64,
    bytes_max: u64,
    drops_trailers: bool,
    /// What rules have removed from the head.
    removed_fields: Box<[HeaderName]>,
    is_wanted: bool,
    is_complete: bool,
    /// For how long the current exchange has waited for the client, and since when it waits now.
    waited: Duration,
    waits_since: Option<Instant>,
}

enum Source {
    Http1(Incoming),
    Http2(Inbox),
    /// A copy, which is kept whole.
    Copy,
}

impl RequestBody {
    pub fn none() -> Self {
        Self(None)
    }

    pub fn of_http1(body: Incoming) -> Self {
        let length = body.size_hint().exact();
        if body.is_end_stream() { Self(None) } else { Self::new(Source::Http1(body), length) }
    }

    pub fn of_http2(body: h2::RecvStream, fields: &http::HeaderMap, inboxes: &Rc<Inboxes>) -> Self {
        if body.is_end_stream() {
            return Self(None);
        }
        let length = fields.get(http::header::CONTENT_LENGTH).and_then(|value| headers::decimal(value.as_bytes()));
        Self::new(Source::Http2(inboxes.open(body)), length)
    }

    fn new(source: Source, length: Option<u64>) -> Self {
        let upload = Upload {
            source,
            length,
            kept: Some(Kept::new()),
            copy: None,
            received_bytes: 0,
            bytes_max: u64::MAX,
            drops_trailers: false,
            removed_fields: Box::default(),
            is_wanted: false,
            is_complete: false,
            waited: Duration::ZERO,
            waits_since: None,
        };
        Self(Some(Rc::new(RefCell::new(upload))))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The length in bytes, if the client has declared it.
    pub fn length(&self) -> Option<u64> {
        self.0.as_ref().map_or(Some(0), |upload| upload.borrow().length)
    }

    /// Passes on no trailers.
    pub fn drop_trailers(&self) {
        if let Some(upload) = &self.0 {
            upload.borrow_mut().drops_trailers = true;
        }
    }

    /// Lets the body fail once it is larger than `bytes_max`. False if it is known to be.
    pub fn limit(&self, bytes_max: u64) -> bool {
        let Some(upload) = &self.0 else { return true };
        let mut upload = upload.borrow_mut();
        upload.bytes_max = bytes_max;
        upload.length.unwrap_or(upload.received_bytes) <= bytes_max
    }

    /// Keeps these fields out of the trailers.
    pub fn remove_from_trailers<'a>(&self, names: impl Iterator<Item = &'a HeaderName>) {
        let Some(upload) = &self.0 else { return };
        let mut upload = upload.borrow_mut();
        if upload.length.is_none() || matches!(upload.source, Source::Http2(_)) {
            upload.removed_fields = names.cloned().collect();
        }
    }

    /// How much has been read from the client.
    pub fn received_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |upload| upload.borrow().received_bytes)
    }

    /// Whether an exchange has asked for the body, so that a client that expects `100 Continue` should get it.
    pub fn is_wanted(&self) -> bool {
        self.0.as_ref().is_some_and(|upload| upload.borrow().is_wanted)
    }

    /// Whether all of the body has been read from the client.
    pub fn is_complete(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| upload.borrow().is_complete)
    }

    /// For how long the current exchange has waited for the client. A wait that goes on does not count, since a target that answers in
    /// the middle of it did not need the rest.
    pub fn waited(&self) -> Duration {
        self.0.as_ref().map_or(Duration::ZERO, |upload| upload.borrow().waited)
    }

    /// Whether any of the body has been read from the client.
    pub fn is_consumed(&self) -> bool {
        self.0.as_ref().is_some_and(|upload| upload.borrow().kept.as_ref().is_none_or(|kept| !kept.is_empty()))
    }

    /// Waits briefly for the first frame, and forgets a body that turns out to be empty. False if the body is broken.
    ///
    /// An HTTP/2 client may end a GET with an empty DATA frame. Forwarded at once, the request would be chunked, which
    /// some targets refuse. And after a quick response, h2 would no longer report an overflow of the stream's window.
    pub async fn look_ahead(&mut self) -> bool {
        let first = std::future::poll_fn(|cx| pipe::Source::poll_frame(self, cx));
        if let Ok(Some(Err(_))) = tokio::time::timeout(LOOK_AHEAD_MAX, first).await {
            return false;
        }
        self.0.take_if(|upload| upload.borrow().is_complete && upload.borrow().received_bytes == 0);
        self.rewind()
    }

    /// Goes back to the beginning, and says whether that was possible.
    pub fn rewind(&self) -> bool {
        let Some(upload) = &self.0 else { return true };
        let mut upload = upload.borrow_mut();
        (upload.waited, upload.waits_since) = (Duration::ZERO, None);
        upload.kept.as_mut().map(Kept::rewind).is_some()
    }

    /// Whether all of the body is sure to be kept.
    pub fn is_short(&self) -> bool {
        self.length().is_some_and(|length| length <= kept::SHORT_BYTES_MAX as u64)
    }

    /// Keeps a second copy of a body of which nothing has been read.
    pub fn begin_copy(&self, bytes_max: usize) {
        let Some(upload) = self.0.as_ref().filter(|_| self.received_bytes() == 0) else { return };
        let mut copy = Kept::new();
        copy.bytes_max = bytes_max;
        upload.borrow_mut().copy = Some(Box::new(copy));
    }

    /// That copy, if it is whole.
    pub fn take_copy(&self) -> Option<Self> {
        let Some(upload) = &self.0 else { return Some(Self::none()) };
        let kept = upload.borrow_mut().copy.take();
        let mut kept = kept.filter(|_| self.is_complete())?;
        kept.rewind();
        let copy = Self::new(Source::Copy, self.length());
        let mut upload = copy.0.as_ref()?.borrow_mut();
        (upload.kept, upload.is_complete) = (Some(*kept), true);
        drop(upload);
        Some(copy)
    }

    /// Keeps so much of the body from now on.
    pub fn keep_up_to(&self, bytes_max: usize) {
        let Some(upload) = &self.0 else { return };
        let mut upload = upload.borrow_mut();
        upload.kept.take_if(|kept| {
            kept.bytes_max = bytes_max;
            bytes_max == 0 && kept.is_taken()
        });
    }
}

impl pipe::Source for RequestBody {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        self.0.as_ref().map_or(Poll::Ready(None), |upload| upload.borrow_mut().poll_frame(cx))
    }

    fn is_at_end(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| {
            let upload = upload.borrow();
            upload.is_complete && upload.kept.as_ref().is_none_or(Kept::is_taken)
        })
    }
}

impl Upload {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        self.is_wanted = true;
        if let Some(frame) = self.kept.as_mut().and_then(Kept::take) {
            return Poll::Ready(Some(Ok(frame)));
        }
        if self.is_complete {
            return Poll::Ready(None);
        }
        let (frame, is_last) = match &mut self.source {
            Source::Http1(body) => {
                (Pin::new(&mut *body).poll_frame(cx).map(|frame| frame.transpose().ok()), body.is_end_stream())
            }
            Source::Http2(body) => (body.poll_frame(cx).map(|frame| frame.transpose().ok()), body.is_at_end()),
            Source::Copy => (Poll::Ready(Some(None)), true),
        };
        let Poll::Ready(frame) = frame else {
            self.waits_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };
        self.waited += self.waits_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        let Some(mut frame) = frame else {
            self.kept = None;
            return Poll::Ready(Some(Err(Failure::RequestBody)));
        };
        self.is_complete = is_last || frame.as_ref().is_none_or(Frame::is_trailers);
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.received_bytes += data.len() as u64;
            if self.received_bytes > self.bytes_max {
                // What is left may still be read, to be thrown away.
                (self.kept, self.is_complete, self.bytes_max) = (None, false, u64::MAX);
                return Poll::Ready(Some(Err(Failure::TooLarge)));
            }
        }
        if let Some(trailers) = frame.as_mut().and_then(Frame::trailers_mut) {
            if validate::fields(trailers).is_err() {
                (self.kept, self.is_complete) = (None, false);
                return Poll::Ready(Some(Err(Failure::RequestBody)));
            }
            headers::clean_trailers(trailers, &self.removed_fields);
        }
        frame.take_if(|frame| self.drops_trailers && frame.is_trailers());
        self.kept.take_if(|kept| frame.as_ref().is_some_and(|frame| !kept.push(frame)));
        self.copy.take_if(|copy| frame.as_ref().is_some_and(|frame| !copy.push(frame)));
        Poll::Ready(frame.map(Ok))
    }
}
