//! Long answers: encoding one as bytes would block a gateway thread for too long, so another thread does it. No thread waits for a client
//! to read.

use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;

use quorate_etcd::errors::{self, OrStatus};
use quorate_etcd::{Form, SlowItem, StreamedAnswer};
use quorate_frontend::{Error, MemoryPermit, Pending, offload_message};

type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// Returns the same body, except that another thread encodes its first frame, which holds the message.
pub(super) fn encode_offloaded(mut body: Body) -> Body {
    let runtime = Handle::current();
    let encoding = offload_message(move || {
        let first = runtime.block_on(body.frame());
        stream::iter(first).chain(BodyStream::new(body))
    });
    Body::new(StreamBody::new(encoding.map(OrStatus::or_status).try_flatten_stream()))
}

/// Returns the same body of a stream, except that another thread polls it while `slow_item` is set.
pub(super) fn encode_slow_items_offloaded(body: Body, slow_item: SlowItem) -> Body {
    Body::new(StreamWithSlowItems { body, slow_item, polling: None })
}

struct StreamWithSlowItems {
    /// Empty while the other thread has it.
    body: Body,
    slow_item: SlowItem,
    polling: Option<Pending<'static, (Body, Poll<NextFrame>)>>,
}

impl http_body::Body for StreamWithSlowItems {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        loop {
            if let Some(polling) = &mut self.polling {
                let polled = ready!(polling.as_mut().poll(cx));
                self.polling = None;
                let (body, frame) = polled.or_status()?;
                self.body = body;
                if frame.is_ready() {
                    return frame;
                }
            }
            if !self.slow_item.is_set() {
                return Pin::new(&mut self.body).poll_frame(cx);
            }
            let mut body = std::mem::take(&mut self.body);
            self.polling = Some(Box::pin(offload_message(move || {
                // No waker is needed: if the body is pending, this loop polls it again.
                let frame = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
                (body, frame)
            })));
        }
    }

    fn is_end_stream(&self) -> bool {
        self.polling.is_none() && self.body.is_end_stream()
    }
}

/// Returns the same answer, which keeps its share of the memory for answers until all of it has been sent.
pub(super) fn hold_share(answer: impl Into<Bytes>, share: Option<MemoryPermit>) -> Bytes {
    match share {
        Some(share) => share.attach_to(answer.into()),
        None => answer.into(),
    }
}

/// The body of an answer that is encoded one page at a time, as fast as its client reads. hyper reads no frame after an error.
pub(super) fn long_body(answer: StreamedAnswer, form: Form) -> Body {
    let status = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let trailers = (form == Form::Grpc).then(|| Ok(Frame::trailers(status)));
    let frames = answer.map(|part| part.map(Frame::data).map_err(abort_status));
    Body::new(StreamBody::new(frames.chain(stream::iter(trailers))))
}

/// The status with which an answer ends after a part of it has been sent.
fn abort_status(error: Error) -> Status {
    match error {
        // As an HTTP/2 reset this is ENHANCE_YOUR_CALM, which gRPC clients report as ResourceExhausted.
        Error::AnswerNotRead => Status::from_error(Box::new(h2::Error::from(h2::Reason::ENHANCE_YOUR_CALM))),
        error => errors::status(&error),
    }
}
