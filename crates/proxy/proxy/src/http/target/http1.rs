//! An exchange with a target over HTTP/1.1.
//!
//! The head is written straight from the client's fields, and the framing is always the proxy's own, so a target
//! cannot disagree about where a request ends. A connection holds no buffer: all of a thread's reads go to one.
//!
//! Rejected: hyper's client. It passes each request, response and piece of a body through a channel, keeps 16 KB for
//! each idle connection, and consumes the request, which a retry would have to copy beforehand.

use std::cell::RefCell;
use std::io::{self, Cursor, IoSlice, Write};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::response::Parts;
use http::{StatusCode, Version, header};
use http_body::Frame;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::Instant;

use super::decode::{self, Decoder};
use super::keep_alive::Rest;
use super::pool::{Link, Slot};
use super::{Attempt, Exchange as _, Failure, Reuse};
use crate::http::burst::Turn;
use crate::http::pipe::Source;
use crate::http::request_body::RequestBody;
use crate::http::{headers, spelling};
use crate::transport::Stream;

/// The most that one read takes.
const READ_BYTES_MAX: usize = 128 << 10;
/// A read of up to this size is copied out of the thread's buffer. A larger one takes the buffer with it.
const COPIED_BYTES_MAX: usize = 32 << 10;
/// How long the body waits for `100 Continue`, which a target need not send (RFC 9110, 10.1.1).
const CONTINUE_WAIT: Duration = Duration::from_secs(1);

thread_local! {
    static READ_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// The state of both directions. Dropping it returns the connection to the pool, if both have ended cleanly.
pub(super) struct Exchange {
    link: Option<Box<Link>>,
    slot: Rc<Slot>,
    /// The connection's time in the pool, unless it is new.
    rest: Option<Rest>,
    response_head_timeout: Duration,
    body_timeout: Duration,

    body: RequestBody,
    sending: Sending,
    /// What is to be written next: the head or a chunk's size, data, and the end of a chunk.
    output: (Cursor<Vec<u8>>, Bytes, &'static [u8]),
    awaits_continue: bool,
    has_written: bool,
    turn: Turn,

    input: Bytes,
    has_read: bool,
    is_head: bool,
    decoder: Decoder,
    /// Whether both the request and the response leave the connection fit for another client.
    keeps_alive: bool,
    idle_timeout: Option<Duration>,
    /// `101 Switching Protocols`, while the request's body is still being sent. The tunnel begins behind it.
    switch: Option<Box<Parts>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    Length(u64),
    Chunks,
    /// The end of the request is in `output`.
    Flushing,
    Done,
    /// The target no longer reads. It may still have answered.
    Broken,
}

impl Exchange {
    pub(super) async fn start(attempt: &Attempt<'_>, slot: Rc<Slot>, reuse: Reuse) -> Result<Box<Self>, Failure> {
        let can_repeat = attempt.head.is_idempotent() && attempt.body.is_short();
        let (link, rest) = match slot.take(if reuse == Reuse::Allowed && !can_repeat { Reuse::IfSure } else { reuse }) {
            Some((link, rest)) => (link, Some(rest)),
            None => (Link::new(Box::pin(attempt.dial()).await?), None),
        };
        let awaits_continue = !attempt.body.is_empty() && headers::expects_continue(attempt.head.request);
        let mut head = encode_head(attempt);
        head.extend_from_slice(if awaits_continue { b"expect: 100-continue\r\n\r\n" } else { b"\r\n" });
        let timeouts = &attempt.served.service.timeouts;
        Ok(Box::new(Self {
            link: Some(link),
            slot,
            rest,
            response_head_timeout: timeouts.response_head,
            body_timeout: timeouts.body,
            body: attempt.body.clone(),
            sending: attempt.body.length().map_or(Sending::Chunks, Sending::Length),
            output: (Cursor::new(head), Bytes::new(), b""),
            awaits_continue: awaits_continue && !attempt.body.is_wanted(),
            has_written: false,
            turn: Turn::default(),
            input: Bytes::new(),
            has_read: false,
            is_head: attempt.head.is_head(),
            decoder: Decoder::UntilClose,
            keeps_alive: (attempt.body.is_empty()
                || (attempt.head.usually_has_body() && attempt.head.upgrade().is_none()))
                && !attempt.head.authenticates_connection(),
            idle_timeout: None,
            switch: None,
        }))
    }

    fn end_wait_for_continue(&mut self) {
        if std::mem::take(&mut self.awaits_continue) {
            self.link().timer.restart();
        }
    }

    /// The target has closed the connection before the end of a head.
    fn on_close(&self) -> Failure {
        if self.has_read {
            return Failure::Truncated;
        }
        if let Some(rest) = self.rest {
            self.slot.on_close(rest, Instant::now());
        }
        if self.has_written { Failure::Closed } else { Failure::NotAccepted }
    }

    fn has_output(&self) -> bool {
        self.output.0.has_remaining() || !self.output.1.is_empty() || !self.output.2.is_empty()
    }

    fn encode_frame(&mut self, frame: Option<Frame<Bytes>>) -> Result<(), Failure> {
        let (framing, output, chunk_end) = &mut self.output;
        if !framing.has_remaining() {
            framing.set_position(0);
            framing.get_mut().clear();
        }
        let framing = framing.get_mut();
        match (self.sending, frame.map(Frame::into_data)) {
            (_, Some(Ok(data))) if data.is_empty() => {}
            (Sending::Length(left), Some(Ok(data))) => {
                let left = left.checked_sub(data.len() as u64).ok_or(Failure::RequestBody)?;
                (self.sending, *output) = (Sending::Length(left), data);
            }
            (Sending::Length(0), _) => self.sending = Sending::Flushing,
            (Sending::Length(_), _) => return Err(Failure::RequestBody),
            (_, Some(Ok(data))) => {
                write!(framing, "{:x}\r\n", data.len()).expect("a Vec takes every write");
                (*output, *chunk_end) = (data, b"\r\n");
            }
            (_, end) => {
                framing.extend_from_slice(b"0\r\n");
                let trailers = end.as_ref().and_then(|end| end.as_ref().err()?.trailers_ref());
                for (name, value) in trailers.into_iter().flatten() {
                    encode_field(framing, name.as_str(), &[value.as_bytes()]);
                }
                framing.extend_from_slice(b"\r\n");
                self.sending = Sending::Flushing;
            }
        }
        Ok(())
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let link = self.link.as_mut().expect("only the end of the exchange takes the link");
        let (framing, data, chunk_end) = &mut self.output;
        let stream = Pin::new(&mut link.stream);
        let written = ready!(if data.is_empty() && chunk_end.is_empty() {
            stream.poll_write(cx, framing.chunk())
        } else {
            stream.poll_write_vectored(cx, &[framing.chunk(), data, chunk_end].map(IoSlice::new))
        })?;
        Buf::chain(framing, data).chain(chunk_end).advance(written);
        self.has_written = true;
        link.timer.restart();
        Poll::Ready(Ok(written))
    }

    /// Reads more into `input`.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let link = self.link.as_mut().expect("only the end of the exchange takes the link");
        READ_BUFFER.with_borrow_mut(|buffer| {
            if !buffer.try_reclaim(READ_BYTES_MAX) {
                *buffer = BytesMut::with_capacity(READ_BYTES_MAX);
            }
            let length = ready!(pin!(link.stream.read_buf(buffer)).poll(cx))?;
            self.has_read |= length > 0;
            self.input = if self.input.is_empty() && length > COPIED_BYTES_MAX {
                buffer.split().freeze()
            } else {
                [&self.input[..], buffer].concat().into()
            };
            buffer.clear();
            Poll::Ready(Ok(length))
        })
    }

    fn link(&mut self) -> &mut Link {
        self.link.as_mut().expect("only the end of the exchange takes the link")
    }
}

impl super::Exchange for Exchange {
    fn is_reused(&self) -> bool {
        self.rest.is_some()
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Parts, Failure>> {
        ready!(self.turn.poll(cx));
        loop {
            while self.switch.is_none()
                && !self.input.is_empty()
                && let Some(head) = decode::head(&mut self.input)?
            {
                let status = head.parts.status;
                if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
                    if status == StatusCode::CONTINUE {
                        self.end_wait_for_continue();
                    }
                    continue;
                }
                self.decoder = if self.is_head { Decoder::Done } else { head.body };
                self.keeps_alive &= head.keeps_alive;
                self.idle_timeout = head.idle_timeout;
                if status == StatusCode::SWITCHING_PROTOCOLS {
                    self.end_wait_for_continue();
                    self.switch = Some(Box::new(head.parts));
                    break;
                }
                // A target that accepts the request wants its body.
                self.awaits_continue &= !status.is_success();
                self.link().timer.restart();
                return Poll::Ready(Ok(head.parts));
            }
            self.poll_upload(cx)?;
            let filled = match (self.switch.take(), self.sending) {
                (None, _) => self.poll_fill(cx),
                (Some(parts), Sending::Done) => return Poll::Ready(Ok(*parts)),
                (Some(_), Sending::Broken) => return Poll::Ready(Err(Failure::Truncated)),
                (switch, _) => {
                    self.switch = switch;
                    Poll::Pending
                }
            };
            match filled {
                Poll::Ready(Ok(1..)) => continue,
                Poll::Ready(_) => return Poll::Ready(Err(self.on_close())),
                Poll::Pending => {}
            }
            let (limit, failure) = match self.sending {
                _ if self.awaits_continue => (CONTINUE_WAIT, None),
                Sending::Done | Sending::Broken => (self.response_head_timeout, Some(Failure::TargetTimeout)),
                Sending::Flushing => (self.body_timeout, Some(Failure::TargetTimeout)),
                _ if self.has_output() => (self.body_timeout, Some(Failure::TargetTimeout)),
                Sending::Length(_) | Sending::Chunks => (self.body_timeout, Some(Failure::ClientTimeout)),
            };
            match (self.link().timer.has_expired(cx, limit), failure) {
                (false, _) => return Poll::Pending,
                (true, Some(failure)) => return Poll::Ready(Err(failure)),
                (true, None) => self.end_wait_for_continue(),
            }
        }
    }

    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        while !matches!(self.sending, Sending::Done | Sending::Broken) {
            // The first piece of the body joins the head, if it is already here.
            let wants_body = self.sending != Sending::Flushing && self.output.1.is_empty() && self.output.2.is_empty();
            if self.sending == Sending::Length(0) && self.body.is_at_end() {
                self.sending = Sending::Flushing;
            } else if wants_body
                && !self.awaits_continue
                && let Poll::Ready(frame) = self.body.poll_frame(cx)
            {
                self.encode_frame(frame.transpose()?)?;
            } else if self.has_output() {
                match self.poll_write(cx) {
                    Poll::Ready(Ok(1..)) => {}
                    Poll::Ready(_) => self.sending = Sending::Broken,
                    Poll::Pending => break,
                }
            } else {
                match Pin::new(&mut self.link().stream).poll_flush(cx) {
                    Poll::Ready(Err(_)) => self.sending = Sending::Broken,
                    Poll::Ready(Ok(())) if self.sending == Sending::Flushing => self.sending = Sending::Done,
                    _ => break,
                }
            }
        }
        Ok(())
    }

    fn into_tunnel(mut self: Box<Self>) -> Option<(Stream, Bytes)> {
        let link = self.link.take().filter(|_| self.sending == Sending::Done)?;
        Some((link.stream, std::mem::take(&mut self.input)))
    }
}

impl Source for Exchange {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        self.poll_upload(cx)?;
        loop {
            let frame = self.decoder.next(&mut self.input)?;
            if frame.is_some() || self.is_at_end() {
                self.link().timer.restart();
                return Poll::Ready(frame.map(Ok));
            }
            let limit = self.body_timeout;
            match self.poll_fill(cx) {
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(Ok(0)) if self.decoder == Decoder::UntilClose => {
                    (self.decoder, self.keeps_alive) = (Decoder::Done, false);
                }
                Poll::Ready(_) => return Poll::Ready(Some(Err(Failure::Truncated))),
                Poll::Pending if self.link().timer.has_expired(cx, limit) => {
                    return Poll::Ready(Some(Err(Failure::TargetTimeout)));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn is_at_end(&self) -> bool {
        self.decoder == Decoder::Done
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let is_sent = self.sending == Sending::Done;
        if let Some(link) = self.link.take()
            && (is_sent && self.is_at_end() && self.keeps_alive && self.input.is_empty())
        {
            self.slot.put(link, self.idle_timeout);
        }
    }
}

/// The request line and the fields, without the empty line.
fn encode_head(attempt: &Attempt<'_>) -> Vec<u8> {
    let (head, request) = (attempt.head, attempt.head.request);
    let mut output = Vec::with_capacity(1024);
    let [path, mark, query] = spelling::restore(request, head.path_and_query());
    for piece in [request.method.as_str().as_bytes(), b" ", path, mark, query, b" HTTP/1.1\r\n"] {
        output.extend_from_slice(piece);
    }
    encode_field(&mut output, "host", &[attempt.host()]);
    let mut is_in_cookie = false;
    for (name, value) in head.kept() {
        // HTTP/2 may split the cookies, and HTTP/1 must not (RFC 9113, 8.2.3). Fields of one name are adjacent.
        if is_in_cookie && name == header::COOKIE {
            output.truncate(output.len() - 2);
            output.extend([b"; ", value.as_bytes(), b"\r\n"].into_iter().flatten());
        } else {
            encode_field(&mut output, name.as_str(), &[value.as_bytes()]);
        }
        is_in_cookie = request.version == Version::HTTP_2 && name == header::COOKIE;
    }
    head.added(|name, pieces| encode_field(&mut output, name.as_str(), pieces));
    // With `close`, a target that ignores the body does not go on to read it as a request.
    let must_close = !attempt.body.is_empty() && !head.usually_has_body();
    if let Some(protocols) = head.upgrade() {
        encode_field(&mut output, "connection", &[if must_close { b"upgrade, close" } else { b"upgrade" }]);
        encode_field(&mut output, "upgrade", &[protocols.as_bytes()]);
    } else if must_close {
        output.extend_from_slice(b"connection: close\r\n");
    } else if head.accepts_trailers() {
        output.extend_from_slice(b"connection: te\r\nte: trailers\r\n");
    }
    let has_length = || head.has_rare_fields && request.headers.contains_key(header::CONTENT_LENGTH);
    match attempt.body.length() {
        Some(0) if !head.usually_has_body() && !has_length() => {}
        Some(length) => write!(output, "content-length: {length}\r\n").expect("a Vec takes every write"),
        None => output.extend_from_slice(b"transfer-encoding: chunked\r\n"),
    }
    output
}

#[inline]
fn encode_field(output: &mut Vec<u8>, name: &str, value: &[&[u8]]) {
    output.extend_from_slice(name.as_bytes());
    output.extend_from_slice(b": ");
    for piece in value.iter().filter(|piece| !piece.is_empty()) {
        output.extend_from_slice(piece);
    }
    output.extend_from_slice(b"\r\n");
}
