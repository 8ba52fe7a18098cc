//! A limit on the time in which no byte moves on a connection. A transfer may take any time, as long as it makes progress.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_tls::Stream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// How much the kernel takes ahead of the network. By default it takes megabytes, and their way to the server would look like a stall.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// A connection whose reads and writes fail after `limit` without progress in either direction.
pub(super) struct StallLimited {
    stream: Stream,
    limit: Duration,
    stalled: Pin<Box<Sleep>>,
}

impl StallLimited {
    pub fn new(stream: Stream, limit: Duration) -> io::Result<Self> {
        SockRef::from(stream.socket()).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        Ok(Self { stream, limit, stalled: Box::pin(sleep(limit)) })
    }

    fn note_progress<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stalled.as_mut().reset(Instant::now() + self.limit);
        }
        self.fail_if_stalled(cx, polled)
    }

    fn fail_if_stalled<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_pending() && self.stalled.as_mut().poll(cx).is_ready() {
            let why = format!("no byte was sent or received for {:?}", self.limit);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
        }
        polled
    }
}

impl AsyncRead for StallLimited {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.note_progress(cx, polled)
    }
}

impl AsyncWrite for StallLimited {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_progress(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx); // which is also ready when there was nothing to send
        self.fail_if_stalled(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.fail_if_stalled(cx, polled)
    }
}
