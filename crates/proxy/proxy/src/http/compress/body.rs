//! A target's body, compressed on its way. It is an exchange around the real one, so a response without compression pays nothing.
//!
//! | the target has     | what happens                                                          |
//! |--------------------|-----------------------------------------------------------------------|
//! | data               | the encoder takes it; after a turn's worth, other connections go first |
//! | nothing for now    | the encoder is flushed, so the client can decode all that has arrived |
//! | its end, trailers  | the encoder is finished, and the trailers follow                      |
//! | failed             | the encoder is flushed but not finished, and the failure follows      |

use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::response::Parts;
use http_body::Frame;

use super::encoder::Encoder;
use crate::http::pipe::Source;
use crate::http::target::{Exchange, Failure};

/// How much is compressed before the thread serves others: less than a millisecond of work.
const TURN_BYTES_MAX: usize = 32 << 10;

pub(super) struct Compressed {
    exchange: Box<dyn Exchange>,
    /// None once the body has ended.
    encoder: Option<Encoder>,
    input: Bytes,
    /// The trailers or the failure, which follow the last output.
    last: Option<Result<Frame<Bytes>, Failure>>,
    needs_flush: bool,
    turn_bytes: usize,
}

impl Compressed {
    pub fn new(exchange: Box<dyn Exchange>, encoder: Encoder) -> Self {
        Self { exchange, encoder: Some(encoder), input: Bytes::new(), last: None, needs_flush: false, turn_bytes: 0 }
    }

    /// One step of the table. Its output may be empty.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let encoder = self.encoder.as_mut().expect("the body has not ended");
        if !self.input.is_empty() {
            if self.turn_bytes == TURN_BYTES_MAX {
                self.turn_bytes = 0;
                // Unlike a plain wake, this lets the runtime look at its sockets first.
                std::task::ready!(pin!(tokio::task::yield_now()).poll(cx));
            }
            let piece = self.input.split_to(self.input.len().min(TURN_BYTES_MAX - self.turn_bytes));
            self.turn_bytes += piece.len();
            self.needs_flush = true;
            return Poll::Ready(encoder.write(&piece));
        }
        let frame = if self.exchange.is_at_end() { Poll::Ready(None) } else { self.exchange.poll_frame(cx) };
        Poll::Ready(match frame {
            Poll::Pending if std::mem::take(&mut self.needs_flush) => encoder.flush(),
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                self.input = frame.into_data().unwrap_or_default();
                Ok(Bytes::new())
            }
            Poll::Ready(Some(Err(failure))) => {
                let output = encoder.flush();
                (self.encoder, self.last) = (None, Some(Err(failure)));
                output
            }
            Poll::Ready(trailers) => {
                self.last = trailers;
                self.encoder.take().expect("the body has not ended").finish()
            }
        })
    }
}

impl Source for Compressed {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        while self.encoder.is_some() {
            match std::task::ready!(self.poll_step(cx)) {
                Ok(output) if output.is_empty() => {}
                Ok(output) => return Poll::Ready(Some(Ok(Frame::data(output)))),
                // Memory takes every write, so zstd has found that the body does not have its declared length.
                Err(_) => (self.encoder, self.last) = (None, Some(Err(Failure::Truncated))),
            }
        }
        Poll::Ready(self.last.take())
    }

    fn is_at_end(&self) -> bool {
        self.encoder.is_none() && self.last.is_none()
    }
}

impl Exchange for Compressed {
    fn is_reused(&self) -> bool {
        self.exchange.is_reused()
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, Failure>> {
        self.exchange.poll_head(cx)
    }

    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        self.exchange.poll_upload(cx)
    }
}
