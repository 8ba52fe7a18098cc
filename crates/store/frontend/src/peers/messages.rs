//! The messages between frontends. The body of an HTTP/2 request or response is a sequence of messages, each after its
//! length in four bytes (little endian).
//!
//! | path | request | response |
//! |------|---------|----------|
//! | `/ask` | a [`Call`](crate::Call) and a [`Request`](crate::Request) | the reply; if streamed, then pages of keys |
//! | `/export` | a keyspace, as a [`Shard`](crate::Shard) | its pieces for a snapshot |
//! | `/watch` | a [`Listener`](crate::Listener), then the client's requests | the answers to the client |
//! | `/observe` | a call and the name of an election | each leader of the election as it changes |
//! | `/term` | the term that the node knows | the same of the other node |
//! | `/events` | the cursor of the node's journal, as text | the next events after it, as JSON. From feature level 8 on |
//! | `/survey` | the name of a question about the node, and the question | the answer, or why there is none. From feature level 9 on |
//!
//! The links between processes lack what HTTP/2 has and forwarding needs: many requests on one connection, answers of
//! any length with flow control, and requests that can be cancelled.

use std::convert::Infallible;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_core::Stream;
use futures_util::{StreamExt as _, stream};
use http::HeaderName;
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use quorate_model::{Wire, Writer, wire_enum};

use super::AnswerStream;
use crate::error::Error;
use crate::limits::offload_message;

pub const EVENTS: &str = "/events";
pub const EXPORT: &str = "/export";
pub const REQUEST: &str = "/ask";
pub const WATCH: &str = "/watch";
pub const OBSERVE: &str = "/observe";
pub const SURVEY: &str = "/survey";
pub const TERM: &str = "/term";
/// The header in which the response to `/ask` has the term that the node has announced.
pub const TERM_HEADER: HeaderName = HeaderName::from_static("term");
/// The header in which a request to `/ask` says which call of a live trace it is.
pub const TRACE_HEADER: HeaderName = HeaderName::from_static("trace");
/// What a live trace calls such a request.
pub const TRACE_NAME: &str = "Request";

/// Another thread decodes a longer message.
const SHORT_MESSAGE_BYTES_MAX: usize = 2 << 20;

/// An HTTP/2 body that consists of such messages.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// An answer, or the reason why the request was refused. Its tags are not those of an encoded `Result`.
enum WireResult<T> {
    Answer(T),
    Refused(Error),
}

impl<T> WireResult<T> {
    fn into_result(self) -> Result<T, Error> {
        match self {
            Self::Answer(answer) => Ok(answer),
            Self::Refused(error) => Err(error),
        }
    }
}

impl<T: Wire> Wire for WireResult<T> {
    wire_enum! { "answer of a frontend", 0 => Answer(answer), 1 => Refused(error), }
}

/// Encodes a message, with its length before it.
pub fn encode_message(message: &impl Wire) -> Bytes {
    let mut bytes = vec![0; 4];
    Writer::onto(&mut bytes, |out| message.encode(out));
    let length = u32::try_from(bytes.len() - 4).expect("what a node holds at once is less than 4 GiB");
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes.into()
}

/// Encodes an answer, or the reason why the request was refused.
pub fn encode_answer<T: Wire>(answer: Result<T, Error>) -> Bytes {
    encode_message(&answer.map_or_else(WireResult::Refused, WireResult::Answer))
}

/// A body of one encoded message.
pub fn single_message(message: Bytes) -> Body {
    Full::new(message).boxed_unsync()
}

/// A body of encoded messages, which are sent as they arrive.
pub fn message_stream(messages: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    StreamBody::new(messages.map(|bytes| Ok(Frame::data(bytes)))).boxed_unsync()
}

/// Decodes the messages of a body.
pub struct Messages {
    body: Incoming,
    read: BytesMut,
    bytes_max: usize,
}

/// A body ended early, or contains something else than the expected messages.
#[derive(Debug)]
pub struct Broken;

impl Messages {
    /// Decodes `body`, and refuses any message of more than `bytes_max` bytes.
    pub fn of(body: Incoming, bytes_max: usize) -> Self {
        Self { body, read: BytesMut::new(), bytes_max }
    }

    /// The length of the next message, which stays unread; `None` after the last one.
    pub async fn next_length(&mut self) -> Result<Option<usize>, Broken> {
        loop {
            if let Some(length) = self.read.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
                return if length > self.bytes_max { Err(Broken) } else { Ok(Some(length)) };
            }
            if !self.read_frame().await? {
                return Ok(None);
            }
        }
    }

    /// The next message; `None` after the last one.
    pub async fn next<M: Wire + Send + 'static>(&mut self) -> Result<Option<M>, Broken> {
        let Some(length) = self.next_length().await? else { return Ok(None) };
        self.read.reserve((4 + length).saturating_sub(self.read.len()));
        while self.read.len() < 4 + length {
            self.read_frame().await?;
        }
        self.read.advance(4);
        let bytes = self.read.split_to(length).freeze();
        let decode = move || M::from_bytes(bytes).map(Some).map_err(|_| Broken);
        if length > SHORT_MESSAGE_BYTES_MAX { offload_message(decode).await.map_err(|_| Broken)? } else { decode() }
    }

    /// The next answer; `None` after the last one.
    pub async fn next_answer<T: Wire + Send + 'static>(&mut self) -> Result<Option<Result<T, Error>>, Broken> {
        Ok(self.next().await?.map(WireResult::into_result))
    }

    /// Returns whether there was another frame. A body that ends within a message is broken.
    async fn read_frame(&mut self) -> Result<bool, Broken> {
        match self.body.frame().await {
            Some(Ok(frame)) => self.read.extend_from_slice(&frame.into_data().unwrap_or_default()),
            None if self.read.is_empty() => return Ok(false),
            Some(Err(_)) | None => return Err(Broken),
        }
        Ok(true)
    }

    /// The messages as a stream. The stream ends when the body ends, and also when the body is broken.
    pub fn stream<M: Wire + Send + 'static>(self) -> impl Stream<Item = M> + Send + 'static {
        stream::unfold(self, |mut messages| async move {
            let message = messages.next().await.ok().flatten()?;
            Some((message, messages))
        })
    }

    /// The same for answers.
    pub fn answers<T: Wire + Send + 'static>(self) -> AnswerStream<T> {
        self.stream().map(WireResult::into_result).boxed()
    }
}
