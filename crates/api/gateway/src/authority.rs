//! Replaces an invalid `:authority` before the HTTP/2 library sees it.
//!
//! Some gRPC clients send whatever they were told to dial as the host: etcdctl 3.4 sends `http://127.0.0.1:2379` in calls to a single
//! endpoint (status, hashkv, defrag, snapshot), etcd's client 3.5.0 sends `#initially=[…]` in every call, every client in Go sends the path
//! of a Unix socket, and those in C++ and Python send the list of all their addresses. Go's server never checks the value. The h2 crate
//! resets such a stream, as RFC 9113 (8.3.1) allows, and has no option to accept it (hyperium/h2#525).
//!
//! So a valid host that is not longer than the value replaces it in the header block. Both sides remember headers in a table that HPACK
//! bounds by their lengths (RFC 7541, 4.1), and with a longer host the server would forget entries that the client still refers to. Only a
//! literal value needs a check; a reference to the table finds the valid host there. A value longer than the whole table empties the table
//! (4.4), but a host in its place would stay in it, so such a value is left alone and h2 resets the stream. A CONTINUATION is not checked,
//! since the authority comes before all ordinary headers.
//!
//! If a connection's first request is valid, later ones are not checked: a gRPC client sends the same authority each time.
//!
//! Rejected: a copy of h2 without its check, which would have to follow every release of h2.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use httlib_huffman::DecoderSpeed;
use http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Sleep;

/// The first bytes of an HTTP/2 connection (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The length, type, flags and stream of a frame (RFC 9113, 4.1).
const HEAD_BYTES: usize = 9;
/// The longest payload that the server accepts: h2's default.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const AUTHORITY: &[u8] = b":authority";
/// The index of `:authority` in HPACK's static table (RFC 7541, A).
const AUTHORITY_INDEX: usize = 1;
/// The shortest valid host, as an HPACK string without Huffman coding.
const HOST: &[u8] = b"\x01-";
/// The size of HPACK's table, and the size of an `:authority` entry without its value (RFC 7541, 4.1; RFC 9113, 6.5.2).
const TABLE_BYTES: usize = 4_096;
const ENTRY_BYTES: usize = 32 + AUTHORITY.len();

/// A reader of a client's socket that replaces every invalid `:authority` as the server reads.
pub(super) struct AuthorityRewriter<S> {
    pub socket: S,
    /// Whether the client has sent the preface of HTTP/2.
    pub is_http2: bool,
    /// `None` once nothing that follows needs a check.
    rewriter: Option<FrameRewriter>,
    /// Checked bytes that wait to be read.
    ready: BytesMut,
    /// Elapses when the client has taken too long to show which protocol it speaks.
    timeout: Pin<Box<Sleep>>,
}

impl<S> AuthorityRewriter<S> {
    /// Reading fails if the client does not show within `timeout` which protocol it speaks.
    pub fn new(socket: S, timeout: Duration) -> Self {
        let timeout = Box::pin(tokio::time::sleep(timeout));
        Self { socket, is_http2: false, rewriter: Some(FrameRewriter::default()), ready: BytesMut::new(), timeout }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if !this.ready.is_empty() || buffer.remaining() == 0 {
                let fits = this.ready.len().min(buffer.remaining());
                buffer.put_slice(&this.ready[..fits]);
                this.ready.advance(fits);
                return Poll::Ready(Ok(()));
            }
            let Some(rewriter) = &mut this.rewriter else { return Pin::new(&mut this.socket).poll_read(cx, buffer) };
            let before = buffer.filled().len();
            let polled = Pin::new(&mut this.socket).poll_read(cx, buffer);
            if polled.is_pending() && matches!(rewriter.state, State::Preface(_)) {
                ready!(this.timeout.as_mut().poll(cx));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            ready!(polled)?;
            let bytes = &buffer.filled()[before..];
            let more = !bytes.is_empty() && rewriter.check(bytes, &mut this.ready);
            this.is_http2 = rewriter.has_preface;
            buffer.set_filled(before);
            if !more {
                rewriter.release_held(&mut this.ready);
                this.rewriter = None;
                if this.ready.is_empty() {
                    return Poll::Ready(Ok(())); // the client closed the connection
                }
            }
        }
    }
}

/// Follows the frames of a connection and rewrites headers.
#[derive(Default)]
struct FrameRewriter {
    state: State,
    /// The part of a frame that has arrived and may need a change; never more than one frame.
    held: Vec<u8>,
    /// Whether the client has sent an invalid authority.
    has_replaced: bool,
    has_preface: bool,
}

enum State {
    /// In the preface, after so many of its bytes.
    Preface(usize),
    /// In a frame that may need a change, the beginning of which is in `held`.
    Frame,
    /// In a frame that needs no change, with so many bytes left.
    Payload(usize),
}

impl Default for State {
    fn default() -> Self {
        Self::Preface(0)
    }
}

impl FrameRewriter {
    /// Checks more bytes and appends those that may pass to `out`. Returns whether later bytes need a check, too.
    fn check(&mut self, mut bytes: &[u8], out: &mut BytesMut) -> bool {
        while !bytes.is_empty() {
            let goes_on = match self.state {
                State::Preface(seen) => self.preface(seen, &mut bytes, out),
                State::Payload(left) => {
                    let passed = take(&mut bytes, left);
                    out.extend_from_slice(passed);
                    self.state = if passed.len() == left { State::Frame } else { State::Payload(left - passed.len()) };
                    true
                }
                State::Frame => self.frame(&mut bytes, out),
            };
            if !goes_on {
                self.release_held(out);
                out.extend_from_slice(bytes);
                return false;
            }
        }
        true
    }

    /// Passes on the bytes that were held back.
    fn release_held(&mut self, out: &mut BytesMut) {
        out.extend_from_slice(&self.held);
        self.held = Vec::new();
    }

    fn preface(&mut self, seen: usize, bytes: &mut &[u8], out: &mut BytesMut) -> bool {
        let expected = &PREFACE[seen..];
        let passed = take(bytes, expected.len());
        out.extend_from_slice(passed);
        self.state = if passed.len() == expected.len() { State::Frame } else { State::Preface(seen + passed.len()) };
        self.has_preface = passed == expected;
        expected.starts_with(passed)
    }

    fn frame(&mut self, bytes: &mut &[u8], out: &mut BytesMut) -> bool {
        self.hold(bytes, HEAD_BYTES);
        let &[a, b, c, kind, flags, ..] = &self.held[..] else { return true };
        if self.held.len() < HEAD_BYTES {
            return true;
        }
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if kind != HEADERS {
            out.extend_from_slice(&self.held);
            self.held.clear();
            self.state = if length == 0 { State::Frame } else { State::Payload(length) };
            return true;
        }
        if length > PAYLOAD_BYTES_MAX {
            return false; // longer than h2 accepts
        }
        self.hold(bytes, HEAD_BYTES + length);
        if self.held.len() < HEAD_BYTES + length {
            return true;
        }
        match rewritten(&self.held, flags) {
            Some(frame) => {
                self.has_replaced = true;
                out.extend_from_slice(&frame);
            }
            None => out.extend_from_slice(&self.held),
        }
        self.held.clear();
        self.has_replaced
    }

    /// Takes bytes until `len` bytes are held.
    fn hold(&mut self, bytes: &mut &[u8], len: usize) {
        let missing = len.saturating_sub(self.held.len());
        self.held.extend_from_slice(take(bytes, missing));
    }
}

/// The first `len` bytes, or all if there are fewer.
fn take<'a>(bytes: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(len.min(bytes.len()));
    *bytes = rest;
    taken
}

/// The frame with a valid host; `None` if it needs no change.
fn rewritten(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*frame.get(HEAD_BYTES)?) };
    let begin = HEAD_BYTES + usize::from(flags & PADDED != 0) + if flags & PRIORITY == 0 { 0 } else { 5 };
    let end = frame.len().checked_sub(padding)?;
    let at = invalid_authority(frame.get(begin..end)?)?;
    let mut rewritten = frame[..begin + at.start].to_vec();
    rewritten.extend_from_slice(HOST);
    rewritten.extend_from_slice(&frame[begin + at.end..]);
    let [0, a, b, c] = u32::try_from(rewritten.len() - HEAD_BYTES).ok()?.to_be_bytes() else { return None };
    rewritten[..3].copy_from_slice(&[a, b, c]);
    Some(rewritten)
}

/// Where the header block has an invalid `:authority` as a literal.
fn invalid_authority(block: &[u8]) -> Option<Range<usize>> {
    let mut rest = block;
    loop {
        let index = match rest.first()? {
            0x80.. => {
                number(&mut rest, 7)?; // name and value are both in the table
                continue;
            }
            0x40.. => number(&mut rest, 6)?,
            0x20.. => {
                number(&mut rest, 5)?; // a new size of the table
                continue;
            }
            _ => number(&mut rest, 4)?,
        };
        let is_authority = match index {
            0 => decoded(text(&mut rest)?)? == AUTHORITY, // the name is a literal
            index => index == AUTHORITY_INDEX,
        };
        let begin = block.len() - rest.len();
        let value = text(&mut rest)?;
        if is_authority {
            return is_replaceable(&decoded(value)?).then_some(begin..block.len() - rest.len());
        }
    }
}

/// Whether a value is no valid host, and one can take its place. An empty value is invalid, too, but no host is as short.
fn is_replaceable(text: &[u8]) -> bool {
    !text.is_empty() && text.len() + ENTRY_BYTES <= TABLE_BYTES && Authority::try_from(text).is_err()
}

/// The bytes that a result of [`text`] stands for.
fn decoded((encoded, is_huffman): (&[u8], bool)) -> Option<Vec<u8>> {
    if !is_huffman {
        return Some(encoded.to_vec());
    }
    let mut decoded = Vec::new();
    httlib_huffman::decode(encoded, &mut decoded, DecoderSpeed::FourBits).ok()?;
    Some(decoded)
}

/// An HPACK integer, which begins in the last `bits` bits of a byte (RFC 7541, 5.1).
fn number(bytes: &mut &[u8], bits: u32) -> Option<usize> {
    let max = (1_usize << bits) - 1;
    let mut value = usize::from(*take(bytes, 1).first()?) & max;
    if value < max {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = usize::from(*take(bytes, 1).first()?);
        value += (byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None // longer than a frame
}

/// An HPACK string as it is encoded, and whether it is Huffman-coded (RFC 7541, 5.2).
fn text<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], bool)> {
    let is_huffman = bytes.first()? & 0x80 != 0;
    let len = number(bytes, 7)?;
    let encoded = take(bytes, len);
    (encoded.len() == len).then_some((encoded, is_huffman))
}

#[cfg(test)]
mod tests;
