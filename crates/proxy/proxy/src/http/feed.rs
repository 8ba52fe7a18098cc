//! Hands hyper the bytes of one HTTP/1 request, and keeps those of the next.
//!
//! So each request line is at the start of a feed, where [`spelling`] can encode what hyper would refuse.
//!
//! | place        | what hyper gets                                     | next                               |
//! |--------------|-----------------------------------------------------|------------------------------------|
//! | `Line`       | nothing until the request's target is whole         | `Lines`                            |
//! | `Lines`      | a head or chunks, at most to the next empty line    | `Body`, once hyper knows a length  |
//! | `Body(left)` | so many bytes                                       | a new feed                         |
//!
//! Only hyper decides where a request ends. A cut in the wrong place changes the size of a read, and nothing else.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, ReadBuf};

use super::HEAD_BYTES_MAX;
use super::spelling::{self, Spelling};

/// The reading side of a client's connection, for one request.
pub(super) struct Feed {
    place: Place,
    /// The beginning of the request line, while its target is not whole.
    line: Vec<u8>,
    /// What was read from the client, and follows `line`.
    unread: Bytes,
    spelling: Option<Spelling>,
    /// All that has come from the client.
    pub read_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Line,
    Lines,
    Body(u64),
}

impl Feed {
    pub fn new(unread: Bytes) -> Self {
        Self { place: Place::Line, line: Vec::new(), read_bytes: unread.len(), unread, spelling: None }
    }

    /// hyper has read a head. Gives the request's target as the client wrote it, if hyper got another spelling.
    pub fn begin_body(&mut self, length: Option<u64>) -> Option<Spelling> {
        self.place = length.map_or(Place::Lines, Place::Body);
        self.spelling.take()
    }

    /// Whether hyper has other bytes of an unfinished head than the client sent.
    pub fn has_escaped(&self) -> bool {
        self.spelling.is_some()
    }

    /// The input that nobody has used. `unparsed` is what hyper has left.
    pub fn into_rest(self, unparsed: &[u8]) -> Bytes {
        if unparsed.is_empty() && self.line.is_empty() {
            return self.unread;
        }
        [unparsed, &self.line, &self.unread].concat().into()
    }

    /// After the end of a body with a length, it is pending and wakes nobody: the end of the response ends the feed.
    pub fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.place != Place::Body(0) {
            if self.unread.is_empty() {
                let before = buffer.filled().len();
                ready!(Pin::new(&mut *stream).poll_read(cx, buffer))?;
                let fresh = &buffer.filled()[before..];
                if fresh.is_empty() {
                    if self.line.is_empty() {
                        return Poll::Ready(Ok(()));
                    }
                    self.end_line();
                    continue;
                }
                self.read_bytes = self.read_bytes.saturating_add(fresh.len());
                let length = self.pass(fresh);
                if length < fresh.len() {
                    self.unread = Bytes::copy_from_slice(&fresh[length..]);
                    buffer.set_filled(before + length);
                }
                if length > 0 {
                    return Poll::Ready(Ok(()));
                }
            }
            let mut unread = std::mem::take(&mut self.unread);
            let length = self.pass(&unread[..unread.len().min(buffer.remaining())]);
            if self.place == Place::Line {
                self.gather(&unread);
                continue;
            }
            buffer.put_slice(&unread[..length]);
            unread.advance(length);
            if !unread.is_empty() {
                self.unread = unread;
            }
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    /// How many of the next bytes hyper gets as they are.
    fn pass(&mut self, bytes: &[u8]) -> usize {
        match &mut self.place {
            Place::Line if !(self.line.is_empty() && begins_with_usual_line(bytes)) => 0,
            Place::Line | Place::Lines => {
                self.place = Place::Lines;
                end_of_empty_line(bytes).unwrap_or(bytes.len())
            }
            Place::Body(left) => {
                let length = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                *left -= length as u64;
                length
            }
        }
    }

    fn gather(&mut self, bytes: &[u8]) {
        let has_begun = self.line.last().is_some_and(|&byte| !is_line_break(byte));
        let mut of_line = bytes.iter().skip_while(|&&byte| !has_begun && is_line_break(byte));
        self.line.extend_from_slice(bytes);
        if of_line.any(|&byte| byte < b' ') || self.line.len() >= HEAD_BYTES_MAX {
            self.end_line();
        }
    }

    fn end_line(&mut self) {
        let mut text = std::mem::take(&mut self.line);
        let begin = text.iter().take_while(|&&byte| is_line_break(byte)).count();
        let line = text[begin..].split(|&byte| byte < b' ').next().unwrap_or_default();
        let mut spaces = memchr::memchr_iter(b' ', line).map(|at| begin + at);
        if let (Some(first), Some(second)) = (spaces.next(), spaces.next())
            && let Some(escaped) = spelling::escape(&text[first + 1..second])
        {
            self.spelling = Some(Spelling::of(&text[first + 1..second]));
            text.splice(first + 1..second, escaped);
        }
        (self.place, self.unread) = (Place::Lines, text.into());
    }
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

fn begins_with_usual_line(bytes: &[u8]) -> bool {
    let end = bytes.iter().position(|&byte| byte < b' ' || spelling::is_unusual(byte));
    end.is_some_and(|end| end > 0 && bytes[end] < b' ')
}

/// The bytes before these may have ended a line.
fn end_of_empty_line(bytes: &[u8]) -> Option<usize> {
    let is_empty = |end: &usize| matches!(bytes[..*end], [] | [b'\r'] | [.., b'\n'] | [.., b'\n', b'\r']);
    memchr::memchr_iter(b'\n', bytes).find(is_empty).map(|end| end + 1)
}
