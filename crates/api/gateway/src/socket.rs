//! A client's socket as hyper sees it. It counts the bytes, and gathers the answers of HTTP/2 that are ready together into one write.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use quorate_cork::Cork;
use quorate_node::metrics::Metrics;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::codegen::StdError;

use super::authority::AuthorityRewriter;
use super::idle_timeout::IdleClock;

/// hyper has one clone, and the task that polls hyper another. So nobody waits for the lock.
#[derive(Clone)]
pub(super) struct Socket {
    cork: Arc<Mutex<Cork<Stream>>>,
    metrics: Arc<Metrics>,
    idle_clock: IdleClock,
    has_spoken_http2: Arc<AtomicBool>,
}

impl Socket {
    pub fn new(stream: Stream, metrics: Arc<Metrics>, idle_clock: IdleClock) -> Self {
        Self { cork: Arc::new(Mutex::new(Cork::new(stream))), metrics, idle_clock, has_spoken_http2: Arc::default() }
    }

    /// Runs hyper's `connection` to its end, and writes what is gathered whenever it waits.
    pub async fn run(
        &self,
        mut connection: Pin<&mut impl Future<Output = Result<(), StdError>>>,
    ) -> Result<(), StdError> {
        poll_fn(|cx| {
            let ended = connection.as_mut().poll(cx);
            match self.cork().poll_drain(cx) {
                Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
                _ => ended,
            }
        })
        .await
    }

    /// Completes once the server has spoken HTTP/2. It sets no waker, so it must be polled after [`Socket::run`], by the same task.
    pub async fn until_http2(&self) {
        poll_fn(|_| if self.has_spoken_http2.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn cork(&self) -> MutexGuard<'_, Cork<Stream>> {
        self.cork.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.cork().stream).poll_read(cx, buffer);
        let received = buffer.filled().len() - before;
        self.metrics.received_bytes.inc_by(received as u64);
        self.idle_clock.on_received(received);
        polled
    }
}

/// Writes are not rewritten. Those of HTTP/1.1 pass the cork by, since a WebSocket outlives [`Socket::run`].
impl AsyncWrite for AuthorityRewriter<Socket> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut cork = self.socket.cork();
        let written = if self.is_http2 {
            self.socket.has_spoken_http2.store(true, Ordering::Relaxed);
            cork.poll_gather(cx, parts)
        } else {
            Pin::new(&mut cork.stream).poll_write_vectored(cx, parts)
        };
        if let Poll::Ready(Ok(len)) = written {
            self.socket.metrics.sent_bytes.inc_by(len as u64);
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_http2 { Poll::Ready(Ok(())) } else { Pin::new(&mut self.socket.cork().stream).poll_flush(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.cork().poll_shutdown(cx)
    }
}
