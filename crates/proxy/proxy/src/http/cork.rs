//! A client's HTTP/2 connection, which h2 and the connection's task share: h2 fills its [cork](quorate_cork), and the task drains it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::Stream;

/// A stream with a write buffer, and with its first bytes put back. A reference to it can be read and written.
pub(super) struct Cork<'a>(RefCell<State<'a>>);

struct State<'a> {
    cork: quorate_cork::Cork<&'a mut Stream>,
    unread: Bytes,
}

impl<'a> Cork<'a> {
    pub fn new(stream: &'a mut Stream, unread: Bytes) -> Self {
        Self(RefCell::new(State { cork: quorate_cork::Cork::new(stream), unread }))
    }

    /// Runs `user` to its end, or until a write fails.
    pub async fn run(&self, mut user: Pin<&mut impl Future<Output = ()>>) {
        poll_fn(|cx| {
            let has_ended = user.as_mut().poll(cx).is_ready();
            let has_failed = matches!(self.0.borrow_mut().cork.poll_drain(cx), Poll::Ready(Err(_)));
            if has_ended || has_failed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Writes all that is left.
    pub async fn drain(&self) -> io::Result<()> {
        poll_fn(|cx| self.0.borrow_mut().cork.poll_drain(cx)).await
    }
}

impl AsyncRead for &Cork<'_> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        if state.unread.is_empty() {
            return Pin::new(&mut *state.cork.stream).poll_read(cx, buffer);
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
        self.0.borrow_mut().cork.poll_gather(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().cork.poll_shutdown(cx)
    }
}
