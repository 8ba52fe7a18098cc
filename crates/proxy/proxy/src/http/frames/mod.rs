//! What HTTP/2 needs beyond the h2 crate: telling it from HTTP/1 in clear text, and a few rules about frames.
//!
//! [`Guard`] sits between the socket and h2, and shows what is read to a [`Scanner`] and an [`Editor`]. Nearly all reads pass without a copy.
//! Rejected: a fork of h2, which we would have to keep up with its security fixes.

mod editor;
pub(super) mod fuzz;
mod huffman;
mod paths;
mod scanner;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::editor::Editor;
pub(super) use self::editor::Notes;
use self::scanner::Scanner;

const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;
/// The largest payload that h2 accepts.
const FRAME_BYTES_MAX: usize = 16 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 0x01;
const END_STREAM: u8 = 0x01;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The side that sends the frames.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Peer {
    Client,
    Target,
}

fn stream_id(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}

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

/// A connection that fails when the peer breaks a rule of [`Scanner`]. Its owner calls [`Notes::resume`] after each poll of h2.
pub(super) struct Guard<T> {
    io: T,
    scanner: Scanner,
    editor: Editor,
    notes: Rc<Notes>,
    /// What h2 gets in place of the last read.
    edited: Bytes,
}

impl<T> Guard<T> {
    /// Guards a client's connection, from the first byte of its preface.
    pub fn of_client(io: T, notes: Rc<Notes>) -> Self {
        Self::new(io, Peer::Client, notes)
    }

    /// Guards a connection to a target.
    pub fn of_target(io: T, notes: Rc<Notes>) -> Self {
        Self::new(io, Peer::Target, notes)
    }

    fn new(io: T, peer: Peer, notes: Rc<Notes>) -> Self {
        Self { io, scanner: Scanner::new(peer), editor: Editor::new(peer), notes, edited: Bytes::new() }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Guard<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        while this.edited.is_empty() {
            if this.notes.pauses() {
                return Poll::Pending;
            }
            ready!(Pin::new(&mut this.io).poll_read(cx, buffer))?;
            let fresh = &buffer.filled()[before..];
            if fresh.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if let Err(violation) = this.scanner.scan(fresh, std::time::Instant::now) {
                buffer.set_filled(before);
                // The peer sees an orderly end, if that is possible without waiting for it.
                drop(Pin::new(&mut this.io).poll_shutdown(cx));
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, violation)));
            }
            let Some(edited) = this.editor.edit(fresh, &this.notes) else { return Poll::Ready(Ok(())) };
            buffer.set_filled(before);
            this.edited = edited.into();
        }
        buffer.put_slice(&this.edited.split_to(this.edited.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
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
