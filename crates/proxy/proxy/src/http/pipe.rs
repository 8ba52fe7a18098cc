//! Moves a body into an HTTP/2 stream, with flow control.
//!
//! The pipe takes the next piece only after the peer's window has had room for the last one. So a slow reader holds
//! one piece here, and slows down its own sender and nobody else.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::SendStream;
use http_body::Frame;

use super::target::Failure;

/// A body that is passed on.
pub(super) trait Source {
    /// The next data or the trailers. `None` means that the body is whole.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>>;

    /// Whether it is already known that no frame follows.
    fn is_at_end(&self) -> bool;
}

/// The sending half of a stream.
pub(super) struct Pipe {
    pub stream: SendStream<Bytes>,
    /// What waits for room in the peer's window.
    waiting: Bytes,
    moved_bytes: u64,
}

/// Which end broke.
pub(super) enum Broken {
    Source(Failure),
    Stream,
}

impl Pipe {
    pub fn new(stream: SendStream<Bytes>) -> Self {
        Self { stream, waiting: Bytes::new(), moved_bytes: 0 }
    }

    /// Whether the pipe waits for the peer, and not for the source.
    pub fn is_blocked(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// How many bytes were sent since the last call.
    pub fn take_progress(&mut self) -> u64 {
        std::mem::take(&mut self.moved_bytes)
    }

    /// Sends `source` up to the end of the stream.
    pub fn poll_send(&mut self, cx: &mut Context<'_>, source: &mut impl Source) -> Poll<Result<(), Broken>> {
        loop {
            while self.is_blocked() {
                self.stream.reserve_capacity(self.waiting.len());
                while self.stream.capacity() == 0 {
                    ready!(self.stream.poll_capacity(cx)).and_then(Result::ok).ok_or(Broken::Stream)?;
                }
                let data = self.waiting.split_to(self.stream.capacity().min(self.waiting.len()));
                let is_last = self.waiting.is_empty() && source.is_at_end();
                self.moved_bytes += data.len() as u64;
                self.stream.send_data(data, is_last).map_err(|_| Broken::Stream)?;
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }
            let Poll::Ready(frame) = source.poll_frame(cx) else {
                return self.stream.poll_reset(cx).map(|_| Err(Broken::Stream));
            };
            let ended = match frame.transpose().map_err(Broken::Source)?.map(Frame::into_data) {
                Some(Ok(data)) => {
                    self.waiting = data;
                    continue;
                }
                Some(Err(frame)) => self.stream.send_trailers(frame.into_trailers().unwrap_or_default()),
                None => self.stream.send_data(Bytes::new(), true),
            };
            return Poll::Ready(ended.map_err(|_| Broken::Stream));
        }
    }
}
