//! A connection to another node that receives the answer to a read only when this node has memory for it. gRPC sends the length of a
//! message first, and flow control holds back the rest meanwhile.

use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use quorate_frontend::peers::reserve_for_answer;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::Channel;

use crate::errors::OrStatus;

/// What precedes a message: a flag for compression, and the length in four bytes.
const PREFIX_BYTES: usize = 5;

/// The response has the permit for its memory as an extension, if it needs one.
pub struct Reserving {
    pub channel: Channel,
    /// Only a read may be refused for want of memory, since a write is done by then.
    pub is_read: bool,
}

impl Service<Request<Body>> for Reserving {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.channel.poll_ready(cx).map_err(StdError::from)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.channel.call(request);
        let is_read = self.is_read;
        Box::pin(async move { if is_read { reserve(response.await?).await } else { Ok(response.await?) } })
    }
}

async fn reserve(response: Response<Body>) -> Result<Response<Body>, StdError> {
    let (mut head, mut body) = response.into_parts();
    let (mut frames, mut prefix) = (Vec::new(), BytesMut::new());
    while prefix.len() < PREFIX_BYTES
        && let Some(frame) = body.frame().await.transpose()?
    {
        prefix.extend(frame.data_ref().into_iter().flatten().take(PREFIX_BYTES));
        frames.push(Ok(frame));
    }
    if let Some(mut length) = prefix.get(1..PREFIX_BYTES)
        && let Some(permit) = reserve_for_answer(length.get_u32() as usize).await.or_status()?
    {
        head.extensions.insert(permit);
    }
    Ok(Response::from_parts(head, Body::new(StreamBody::new(stream::iter(frames).chain(BodyStream::new(body))))))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Full;
    use quorate_frontend::MemoryPermit;

    use super::*;

    #[tokio::test]
    async fn a_long_answer_takes_memory_and_one_that_never_fits_is_refused_before_it_is_received() {
        let prefix = |length: u32| Bytes::from([&[0][..], &length.to_be_bytes()].concat());
        let announce = |length| reserve(Response::new(Body::new(Full::new(prefix(length)))));
        for (length, has_permit) in [(100, false), (1 << 20, true)] {
            let response = announce(length).await.expect("it fits");
            assert_eq!(response.extensions().get::<MemoryPermit>().is_some(), has_permit);
            assert_eq!(response.into_body().collect().await.expect("a body").to_bytes(), prefix(length));
        }
        assert!(announce(u32::MAX).await.is_err());
    }
}
