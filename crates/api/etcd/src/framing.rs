//! gRPC's framing of calls with one request and one answer: a flag, a length and the message, and after an answer the status.
//!
//! Rejected: tonic's, which treats each call as two streams. Their buffers and futures cost a get more than the store does. The errors here
//! have tonic's codes, since the calls that stream still have its framing.
//! Source: "gRPC over HTTP2", in gRPC's repository.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::BodyExt as _;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataValue};

/// The flag for compression, and the length.
const PREFIX_BYTES: usize = 5;
/// How much is reserved for each byte that has arrived. A length alone reserves nothing.
const RESERVED_PER_BYTE: usize = 16;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Refuses a request that is compressed.
pub(crate) fn check_encoding(headers: &HeaderMap) -> Result<(), Status> {
    let Some(encoding) = headers.get(&ENCODING).filter(|encoding| *encoding != "identity") else { return Ok(()) };
    let encoding = encoding.as_bytes().escape_ascii();
    let mut status = Status::unimplemented(format!("Content is compressed with `{encoding}` which isn't supported"));
    status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    Err(status)
}

/// Reads a request to its end, and returns its first message. That has a buffer of its own size, which its key and value may keep for long.
pub(crate) async fn read(mut body: Body, bytes_max: usize) -> Result<Bytes, Status> {
    let (mut prefix, mut prefix_len) = ([0; PREFIX_BYTES], 0);
    let (mut message, mut missing) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let Ok(mut data) = frame?.into_data() else { continue };
        if prefix_len < PREFIX_BYTES {
            let end = PREFIX_BYTES.min(prefix_len + data.len());
            data.copy_to_slice(&mut prefix[prefix_len..end]);
            prefix_len = end;
            if prefix_len == PREFIX_BYTES {
                missing = length_in(prefix, bytes_max)?;
            }
        }
        data.truncate(missing);
        if message.capacity() < message.len() + data.len() {
            message.reserve_exact(missing.min(RESERVED_PER_BYTE * (message.len() + data.len())));
        }
        missing -= data.len();
        message.extend_from_slice(&data);
    }
    match (prefix_len, missing) {
        (PREFIX_BYTES, 0) => Ok(message.into()),
        (0, _) => Err(Status::internal("Missing request message.")),
        _ => Err(Status::internal("Unexpected EOF decoding stream.")),
    }
}

fn length_in([flag, length @ ..]: [u8; PREFIX_BYTES], bytes_max: usize) -> Result<usize, Status> {
    match u32::from_be_bytes(length) as usize {
        _ if flag != 0 => {
            Err(Status::internal("protocol error: the message has a flag for compression, and no grpc-encoding"))
        }
        length if length > bytes_max => Err(Status::out_of_range(format!(
            "Error, decoded message length too large: found {length} bytes, the limit is: {bytes_max} bytes"
        ))),
        length => Ok(length),
    }
}

/// The response with an answer. `frame` runs when the body is first polled, which for a long answer is on another thread.
pub(crate) fn respond<A>(answer: tonic::Response<A>, frame: fn(A) -> Result<Vec<u8>, Status>) -> Response<Body>
where
    A: Send + Unpin + 'static,
{
    let (metadata, answer, extensions) = answer.into_parts();
    let mut response = Response::new(Body::new(AnswerBody { answer: Some(answer), frame, has_ended: false }));
    *response.headers_mut() = metadata.into_headers();
    *response.extensions_mut() = extensions;
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// A message with its prefix.
pub(crate) fn frame_message(message: impl Message) -> Result<Vec<u8>, Status> {
    let mut frame = prefixed(message.encoded_len())?;
    message.encode(&mut frame).expect("a vector takes every write");
    Ok(frame)
}

/// The same for one that is encoded already.
pub(crate) fn frame_bytes(message: Vec<u8>) -> Result<Vec<u8>, Status> {
    let mut frame = prefixed(message.len())?;
    frame.extend_from_slice(&message);
    Ok(frame)
}

/// The prefix of a message, with room for the message.
fn prefixed(length: usize) -> Result<Vec<u8>, Status> {
    let written = u32::try_from(length).map_err(|_| Status::resource_exhausted("the answer is longer than 4 GiB"))?;
    let mut frame = Vec::with_capacity(PREFIX_BYTES + length);
    frame.push(0);
    frame.extend_from_slice(&written.to_be_bytes());
    Ok(frame)
}

struct AnswerBody<A> {
    answer: Option<A>,
    frame: fn(A) -> Result<Vec<u8>, Status>,
    has_ended: bool,
}

impl<A: Unpin> http_body::Body for AnswerBody<A> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut trailers = HeaderMap::new();
        match self.answer.take().map(self.frame) {
            Some(Ok(frame)) => return Poll::Ready(Some(Ok(Frame::data(frame.into())))),
            Some(Err(status)) => status.add_header(&mut trailers)?,
            None if self.has_ended => return Poll::Ready(None),
            None => drop(trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"))),
        }
        self.has_ended = true;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};
    use http_body_util::StreamBody;
    use tonic::Streaming;

    use super::*;

    const BYTES_MAX: usize = 6;

    /// Leaves a message as bytes.
    struct Unparsed;

    impl tonic::codec::Decoder for Unparsed {
        type Item = Bytes;
        type Error = Status;

        fn decode(&mut self, buffer: &mut tonic::codec::DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
            Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
        }
    }

    fn body(bytes: &[u8], step: usize) -> Body {
        let frames = bytes.chunks(step).map(|part| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part))));
        Body::new(StreamBody::new(stream::iter(Vec::from_iter(frames))))
    }

    #[test]
    fn a_request_is_read_as_tonic_reads_it_however_it_is_changed_cut_and_split() {
        for (at, byte) in (0..PREFIX_BYTES).flat_map(|at| [0, 1, 2, 6, 7, 255].map(|byte| (at, byte))) {
            let mut whole = *b"\0\0\0\0\x03abcdefg";
            whole[at] = byte;
            for (end, step) in (0..=whole.len()).flat_map(|end| (1..=12).map(move |step| (end, step))) {
                let mut tonic = Streaming::new_request(Unparsed, body(&whole[..end], step), None, Some(BYTES_MAX));
                let expected = tonic.message().now_or_never().expect("all is there").map_err(|status| status.code());
                let own = read(body(&whole[..end], step), BYTES_MAX).now_or_never().expect("all is there");
                let expected = expected.and_then(|message| message.ok_or(tonic::Code::Internal));
                assert_eq!(own.map_err(|status| status.code()), expected, "{:?} by {step}", &whole[..end]);
            }
        }
    }
}
