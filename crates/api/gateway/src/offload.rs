//! Long answers: encoding one as bytes would block a gateway thread for too long, so another thread does it. No thread waits for a client
//! to read.

use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;

use quorate_etcd::errors::{self, OrStatus};
use quorate_etcd::{Form, SlowItem, StreamedAnswer};
use quorate_frontend::{Error, MemoryPermit, offload_message};

type Encoding<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;
type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// Returns the same body, except that another thread encodes its first frame, which holds the message.
pub(super) fn encode_offloaded(mut body: Body) -> Body {
    let runtime = Handle::current();
    let encoding = offload_message(move || {
        let first = runtime.block_on(body.frame());
        (body, first)
    });
    Body::new(OffloadedBody::Encoding(Box::pin(encoding)))
}

enum OffloadedBody {
    Encoding(Encoding<(Body, NextFrame)>),
    Encoded(Body),
}

impl http_body::Body for OffloadedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        match &mut *self {
            Self::Encoding(encoding) => {
                let (body, first) = ready!(encoding.as_mut().poll(cx)).or_status()?;
                *self = Self::Encoded(body);
                Poll::Ready(first)
            }
            Self::Encoded(body) => Pin::new(body).poll_frame(cx),
        }
    }
}

/// Returns the same body of a stream, except that another thread polls it while `slow_item` is set.
pub(super) fn encode_slow_items_offloaded(body: Body, slow_item: SlowItem) -> Body {
    Body::new(StreamWithSlowItems { body, slow_item, polling: None })
}

struct StreamWithSlowItems {
    /// Empty while the other thread has it.
    body: Body,
    slow_item: SlowItem,
    polling: Option<Encoding<(Body, Poll<NextFrame>)>>,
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

/// Returns the same body, which keeps its share of the memory for answers until all of it has been sent.
pub(super) fn hold_share(body: Body, share: Option<MemoryPermit>) -> Body {
    match share {
        Some(share) => Body::new(BodyWithShare { body, share }),
        None => body,
    }
}

struct BodyWithShare {
    body: Body,
    share: MemoryPermit,
}

impl http_body::Body for BodyWithShare {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        // The connection drops the body as soon as it has buffered the last frame, long before a slow client has read it.
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| frame.map_data(|bytes| self.share.attach_to(bytes)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// An answer that is encoded one page at a time, as fast as its client reads.
pub(super) struct LongBody {
    answer: StreamedAnswer,
    next: Next,
}

/// The part of the answer that is sent next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Head,
    Keys,
    /// The gRPC status of the call, which follows the message.
    Trailers,
    Nothing,
}

impl LongBody {
    pub fn new(answer: StreamedAnswer) -> Self {
        Self { answer, next: Next::Head }
    }
}

impl http_body::Body for LongBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let this = &mut *self;
        let (bytes, next) = match this.next {
            Next::Head => (this.answer.head(), Next::Keys),
            Next::Keys => match ready!(this.answer.pages.as_mut().poll_next(cx)) {
                Some(Ok(kvs)) => (this.answer.page(kvs), Next::Keys),
                Some(Err(error)) => {
                    this.next = Next::Nothing;
                    return Poll::Ready(Some(Err(abort_status(error))));
                }
                None => (this.answer.end(), Next::Trailers),
            },
            Next::Trailers => {
                this.next = Next::Nothing;
                let mut trailers = HeaderMap::new();
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                let trailers = (this.answer.form == Form::Grpc).then(|| Ok(Frame::trailers(trailers)));
                return Poll::Ready(trailers);
            }
            Next::Nothing => return Poll::Ready(None),
        };
        this.next = next;
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }
}

/// The status with which an answer ends after a part of it has been sent.
fn abort_status(error: Error) -> Status {
    match error {
        // As an HTTP/2 reset this is ENHANCE_YOUR_CALM, which gRPC clients report as ResourceExhausted.
        Error::AnswerNotRead => Status::from_error(Box::new(h2::Error::from(h2::Reason::ENHANCE_YOUR_CALM))),
        error => errors::status(&error),
    }
}
