//! Gathers what h2 writes, so that it goes out in one system call.
//!
//! h2 writes and flushes each DATA frame by itself: seven calls for 100 KB, and with TLS a record for each. A copy
//! costs far less. So h2's flush does nothing here, and [`Cork::run`] writes whenever the connection's task is about to
//! wait. The buffer goes back to the thread as soon as it is empty.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::burst::{self, Turn};
use crate::transport::Stream;

/// Once so much is gathered, h2 waits until it is written.
const GATHERED_BYTES_MAX: usize = 128 << 10;

thread_local! {
    static SPARE: Cell<Vec<u8>> = Cell::default();
}

/// A stream with a write buffer, and with its first bytes put back. A reference to it can be read and written.
pub(super) struct Cork<'a>(RefCell<State<'a>>);

struct State<'a> {
    stream: &'a mut Stream,
    unread: Bytes,
    output: Vec<u8>,
    written: usize,
    needs_flush: bool,
    /// The writer that was told to wait.
    blocked: Option<std::task::Waker>,
}

impl<'a> Cork<'a> {
    pub fn new(stream: &'a mut Stream, unread: Bytes) -> Self {
        Self(RefCell::new(State { stream, unread, output: Vec::new(), written: 0, needs_flush: false, blocked: None }))
    }

    /// Runs `user` to its end, or until a write fails.
    pub async fn run(&self, mut user: Pin<&mut impl Future<Output = ()>>) {
        let mut turn = Turn::default();
        poll_fn(|cx| {
            let has_ended = user.as_mut().poll(cx).is_ready();
            if !has_ended && (1..=burst::BYTES_MAX).contains(&self.0.borrow().output.len()) {
                ready!(turn.poll(cx));
            }
            turn = Turn::default();
            let has_failed = matches!(self.0.borrow_mut().poll_drain(cx), Poll::Ready(Err(_)));
            if has_ended || has_failed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Writes all that is left.
    pub async fn drain(&self) -> io::Result<()> {
        poll_fn(|cx| self.0.borrow_mut().poll_drain(cx)).await
    }
}

impl State<'_> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.needs_flush {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut *self.stream).poll_write(cx, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => self.written += length,
            }
        }
        if self.output.capacity() > 0 {
            self.output.clear();
            self.written = 0;
            SPARE.set(std::mem::take(&mut self.output));
        }
        ready!(Pin::new(&mut *self.stream).poll_flush(cx))?;
        self.needs_flush = false;
        if let Some(writer) = self.blocked.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }

    /// Like `poll_drain`, for h2. The socket remembers only one waker, and `run` will replace h2's with its own.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let drained = self.poll_drain(cx);
        if drained.is_pending() {
            self.blocked = Some(cx.waker().clone());
        }
        drained
    }
}

impl AsyncRead for &Cork<'_> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        if state.unread.is_empty() {
            return Pin::new(&mut *state.stream).poll_read(cx, buffer);
        }
        let length = state.unread.len().min(buffer.remaining());
        buffer.put_slice(&state.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for &Cork<'_> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.borrow_mut();
        if state.output.len() >= GATHERED_BYTES_MAX {
            ready!(state.poll_room(cx))?;
        }
        if state.output.capacity() == 0 {
            state.output = SPARE.take();
        }
        // A client can ask for frames of 16 MB, but h2 is given no more than one piece of a body at a time.
        let before = state.output.len();
        data.iter().for_each(|piece| state.output.extend_from_slice(piece));
        state.needs_flush = true;
        Poll::Ready(Ok(state.output.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        ready!(state.poll_room(cx))?;
        Pin::new(&mut *state.stream).poll_shutdown(cx)
    }
}
