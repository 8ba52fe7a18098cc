//! Gathers what h2 writes, so that it goes out in one system call.
//!
//! h2 writes and flushes each DATA frame by itself: one call for each answer of a node, seven for 100 KB, and with TLS a record for each.
//! A copy costs far less. So h2's flush does nothing here, and the connection's task calls [`Cork::poll_drain`] whenever it is about to
//! wait. The buffer goes back to the thread as soon as it is empty.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::AsyncWrite;

/// Once so much is gathered, h2 waits until it is written.
const GATHERED_BYTES_MAX: usize = 128 << 10;

thread_local! {
    static SPARE: Cell<Vec<u8>> = Cell::default();
}

/// A stream with a write buffer.
pub struct Cork<S> {
    /// For reading. A write to it would overtake what is gathered.
    pub stream: S,
    output: Vec<u8>,
    written: usize,
    needs_flush: bool,
    /// The writer that was told to wait.
    blocked: Option<Waker>,
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    /// With nothing gathered.
    pub fn new(stream: S) -> Self {
        Self { stream, output: Vec::new(), written: 0, needs_flush: false, blocked: None }
    }

    /// How many bytes wait to be written.
    pub fn gathered_bytes(&self) -> usize {
        self.output.len() - self.written
    }

    /// Writes and flushes all that is gathered.
    pub fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.needs_flush {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => self.written += length,
            }
        }
        if self.output.capacity() > 0 {
            self.output.clear();
            self.written = 0;
            SPARE.set(std::mem::take(&mut self.output));
        }
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.needs_flush = false;
        if let Some(writer) = self.blocked.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }

    /// Takes as much of `data` as there is room for, and returns how much.
    pub fn poll_gather(&mut self, cx: &mut Context<'_>, data: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if self.output.len() == GATHERED_BYTES_MAX {
            ready!(self.poll_room(cx))?;
        }
        if self.output.capacity() == 0 {
            self.output = SPARE.take();
        }
        let before = self.output.len();
        for piece in data {
            let room = GATHERED_BYTES_MAX - self.output.len();
            self.output.extend_from_slice(&piece[..piece.len().min(room)]);
        }
        self.needs_flush = true;
        Poll::Ready(Ok(self.output.len() - before))
    }

    /// Writes what is gathered, and closes the sending side.
    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_room(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    /// Like `poll_drain`, for h2. The socket remembers only one waker, and the task will replace h2's with its own.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let drained = self.poll_drain(cx);
        if drained.is_pending() {
            self.blocked = Some(cx.waker().clone());
        }
        drained
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_any_size_passes_whole_through_a_bounded_buffer() {
        let data = Vec::from_iter((0..=250).cycle().take(3 * GATHERED_BYTES_MAX + 7));
        let (mut cork, mut cx) = (Cork::new(Vec::new()), Context::from_waker(Waker::noop()));
        let mut rest = &data[..];
        while !rest.is_empty() {
            let (head, body) = rest.split_at(5);
            let Poll::Ready(Ok(taken)) = cork.poll_gather(&mut cx, &[head, body].map(IoSlice::new)) else {
                panic!("a vector takes every write")
            };
            assert!((1..=GATHERED_BYTES_MAX).contains(&cork.gathered_bytes()));
            rest = &rest[taken..];
        }
        assert!(cork.poll_shutdown(&mut cx).is_ready());
        assert!(cork.stream == data);
    }
}
