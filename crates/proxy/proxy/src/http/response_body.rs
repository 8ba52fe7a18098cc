//! The body of a response on its way to the client.
//!
//! It owns all that a request holds: the connection to the target, the place at the target, and the line of the log.
//! So they are released together when the body ends or the client leaves.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame};

use super::pipe::Source;
use super::record::Record;
use super::refusal::Refusal;
use super::session::{InFlight, Session};
use super::target::{Exchange, Failure};
use super::trail::Trail;
use crate::backend::Downfall;
use crate::failures;
use crate::transport::Stream;

/// A target's body, or a text of the proxy's own.
pub(super) struct ResponseBody {
    content: Content,
    /// Has the place at the target. Dropped after `content`, so that the next in the queue finds the connection in the pool.
    trail: Option<Trail>,
    record: Option<Box<Record>>,
    in_flight: InFlight,
    pub tunnel_timeout: Duration,
}

enum Content {
    Target(Box<dyn Exchange>),
    Own { text: Bytes, refusal: Option<Box<Refusal>> },
    Failed(Failure),
}

impl ResponseBody {
    pub fn of_target(
        exchange: Box<dyn Exchange>,
        trail: Trail,
        record: Option<Box<Record>>,
        in_flight: InFlight,
    ) -> Self {
        Self::new(Content::Target(exchange), Some(trail), record, in_flight)
    }

    pub fn of_refusal(text: Bytes, refusal: Refusal, record: Option<Box<Record>>, in_flight: InFlight) -> Self {
        Self::new(Content::Own { text, refusal: Some(Box::new(refusal)) }, None, record, in_flight)
    }

    pub fn empty(in_flight: InFlight) -> Self {
        Self::new(Content::Own { text: Bytes::new(), refusal: None }, None, None, in_flight)
    }

    fn new(content: Content, trail: Option<Trail>, record: Option<Box<Record>>, in_flight: InFlight) -> Self {
        let mut body = Self { content, trail, record, in_flight, tunnel_timeout: Duration::ZERO };
        let is_finished = body.is_at_end();
        if let Some(record) = &mut body.record {
            record.is_finished = is_finished;
        }
        if let Some(trail) = &mut body.trail {
            trail.is_settled = is_finished;
        }
        body
    }

    pub fn session(&self) -> &Session {
        &self.in_flight.0
    }

    pub fn refusal(&self) -> Option<&Refusal> {
        if let Content::Own { refusal, .. } = &self.content { refusal.as_deref() } else { None }
    }

    /// See [`Exchange::poll_upload`].
    pub fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let (Content::Target(exchange), Some(trail)) = (&mut self.content, &mut self.trail) else { return Ok(()) };
        exchange.poll_upload(cx).inspect_err(|&failure| trail.on_body_failure(failure))
    }

    /// See [`Exchange::into_tunnel`].
    pub fn take_tunnel(&mut self) -> Option<(Stream, Bytes)> {
        if let Some(trail) = &mut self.trail {
            trail.release_buffer();
        }
        match std::mem::replace(&mut self.content, Content::Failed(Failure::Closed)) {
            Content::Target(exchange) => exchange.into_tunnel(),
            _ => None,
        }
    }

    /// What ends a tunnel to a target that goes down.
    pub fn downfall(&self) -> Option<Downfall> {
        self.trail.as_ref()?.reservation.as_ref()?.downfall(Duration::ZERO)
    }

    pub fn end_tunnel(mut self, bytes_in: u64, bytes_out: u64, error: Option<io::Error>) {
        if let (Some(trail), Some(error)) = (&self.trail, &error) {
            trail.failed().in_relay(trail.target().unwrap_or_default(), &failures::of_relay(error));
        }
        if let Some(record) = &mut self.record {
            (record.tunnel_bytes_in, record.bytes_out) = (bytes_in, bytes_out);
            record.error = error.map(|error| error.to_string());
        }
    }
}

impl Source for ResponseBody {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        let frame = match &mut self.content {
            Content::Target(exchange) => ready!(exchange.poll_frame(cx)),
            Content::Own { text, .. } => (!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text)))),
            Content::Failed(failure) => Some(Err(*failure)),
        };
        let is_at_end = self.is_at_end();
        match (&mut self.trail, &frame) {
            (Some(trail), Some(Err(failure))) => trail.on_body_failure(*failure),
            (Some(trail), Some(Ok(frame))) => {
                if let Some(trailers) = frame.trailers_ref() {
                    trail.on_trailers(trailers);
                }
                trail.is_settled |= is_at_end;
            }
            (Some(trail), None) => trail.is_settled = true,
            (None, _) => {}
        }
        if let Some(record) = &mut self.record {
            record.is_finished = is_at_end || frame.is_none();
            match &frame {
                Some(Ok(frame)) => record.bytes_out += frame.data_ref().map_or(0, |data| data.len() as u64),
                Some(Err(failure)) => record.error = Some(failure.to_string()),
                None => {}
            }
        }
        Poll::Ready(frame)
    }

    fn is_at_end(&self) -> bool {
        match &self.content {
            Content::Target(exchange) => exchange.is_at_end(),
            Content::Own { text, .. } => text.is_empty(),
            Content::Failed(_) => false,
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        match ready!(Source::poll_frame(&mut *self, cx)) {
            // On an error hyper drops what it has buffered. So it first gets a turn to write what did arrive.
            Some(Err(failure)) if !matches!(self.content, Content::Failed(_)) => {
                self.content = Content::Failed(failure);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_at_end()
    }
}
