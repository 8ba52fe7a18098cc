//! What HTTP/2 needs beyond the h2 crate: telling it from HTTP/1 in clear text, and a few rules about frames.
//!
//! [`Guard`] sits between the socket and h2, and shows what is read to a [`Scanner`]. It copies and changes nothing.
//! Rejected: a fork of h2, which we would have to keep up with its security fixes.

mod scanner;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use scanner::{Peer, Scanner};

/// What a connection without TLS speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    Http1,
    Http2,
    /// It may be an invalid preface, which must end the connection (RFC 9113, 3.4). An answer in HTTP/1 would be
    /// read as a frame, so there is none.
    Neither,
    /// More bytes are needed.
    Incomplete,
}

/// Judges the first bytes of a connection. It needs at most four, and h2 or hyper checks the rest.
pub(super) fn sniff(bytes: &[u8]) -> Opening {
    // The method PRI is reserved for the preface (RFC 9113, 11).
    const METHOD: &[u8] = b"PRI ";
    if bytes.starts_with(METHOD) {
        return Opening::Http2;
    }
    if METHOD.starts_with(bytes) {
        return Opening::Incomplete;
    }
    // Every request line has a slash, at the latest in its version.
    match bytes.trim_ascii_start().iter().find(|byte| matches!(byte, b'/' | b'\n' | 0)) {
        Some(b'/') | None => Opening::Http1,
        Some(_) => Opening::Neither,
    }
}

/// A connection that fails when the peer breaks a rule of [`Scanner`].
pub(super) struct Guard<T> {
    io: T,
    scanner: Scanner,
}

impl<T> Guard<T> {
    /// Guards a client's connection, from the first byte of its preface.
    pub fn of_client(io: T) -> Self {
        Self { io, scanner: Scanner::new(Peer::Client) }
    }

    /// Guards a connection to a target.
    pub fn of_target(io: T) -> Self {
        Self { io, scanner: Scanner::new(Peer::Target) }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Guard<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        let Err(violation) = self.scanner.scan(&buffer.filled()[before..], std::time::Instant::now) else {
            return Poll::Ready(Ok(()));
        };
        buffer.set_filled(before);
        // The peer sees an orderly end, if that is possible without waiting for it.
        drop(Pin::new(&mut self.io).poll_shutdown(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, violation)))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Guard<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
