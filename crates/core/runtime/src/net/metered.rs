//! Tells the mesh how much is written on a connection for requests, so that its greetings are as large as the requests and the answers.
//!
//! Rejected: `InspectWriter` of `tokio-util`. It shows each slice of a write alone, and their sum decides how large the packets are.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_model::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::exchange::Exchange;

struct Metered<M, S> {
    exchange: Exchange<M>,
    node: NodeId,
    stream: S,
}

impl<M> Exchange<M> {
    /// `stream`, which leads to `node`, with the size of each write noted for the mesh.
    pub fn metered<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        node: NodeId,
        stream: S,
    ) -> impl AsyncRead + AsyncWrite + Unpin + use<M, S> {
        Metered { exchange: self.clone(), node, stream }
    }
}

impl<M, S> Metered<M, S> {
    fn note(&self, bytes: usize) {
        let routing = &self.exchange.0.routing;
        routing.note_use(self.node, routing.route(self.node), bytes);
    }
}

impl<M, S: AsyncRead + Unpin> AsyncRead for Metered<M, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<M, S: AsyncWrite + Unpin> AsyncWrite for Metered<M, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note(bytes.len());
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.note(slices.iter().map(|slice| slice.len()).sum());
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
