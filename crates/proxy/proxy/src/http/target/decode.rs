//! Reads an HTTP/1 response from bytes: httparse finds the head, and this file decides where the body ends.
//!
//! A pooled connection serves many clients, so a mistake about the end of one response would give its rest to another
//! client. Whatever RFC 9112, 6.3 leaves in doubt is therefore refused, or ends the connection.

use std::mem::MaybeUninit;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::response::Parts;
use http::{Response, StatusCode};
use http_body::Frame;
use httparse::Status;

use super::Failure::{self, Malformed};
use crate::http::{FIELDS_MAX, HEAD_BYTES_MAX, headers};

/// The longest line with a chunk's size and extensions.
const CHUNK_LINE_BYTES_MAX: usize = 4096;

/// Room for the fields that rules usually add, so that the map does not have to grow.
const ADDED_FIELDS: usize = 4;

/// The head of a response, and what it says about the connection.
pub(super) struct Head {
    pub parts: Parts,
    pub body: Decoder,
    pub keeps_alive: bool,
    /// For how long the target keeps an idle connection, if it says so.
    pub idle_timeout: Option<Duration>,
}

/// What comes next in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decoder {
    Length(u64),
    UntilClose,
    ChunkSize,
    ChunkData(u64),
    ChunkEnd,
    Trailers,
    Done,
}

/// Takes a head from the front of `input`, if it is all there.
pub(super) fn head(input: &mut Bytes) -> Result<Option<Head>, Failure> {
    let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut response = httparse::Response::new(&mut []);
    match httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut response, input, &mut fields) {
        Ok(Status::Complete(length)) if length <= HEAD_BYTES_MAX => {
            let head = interpret(&response, input).ok_or(Malformed)?;
            input.advance(length);
            Ok(Some(head))
        }
        Ok(Status::Partial) if input.len() < HEAD_BYTES_MAX => Ok(None),
        _ => Err(Malformed),
    }
}

fn interpret(response: &httparse::Response<'_, '_>, input: &Bytes) -> Option<Head> {
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = StatusCode::from_u16(response.code?).ok()?;
    parts.headers = HeaderMap::with_capacity(response.headers.len() + ADDED_FIELDS);
    if let Some(reason) = response.reason.filter(|&reason| Some(reason) != parts.status.canonical_reason()) {
        parts.extensions.insert(hyper::ext::ReasonPhrase::try_from(reason.as_bytes()).ok()?);
    }
    let is_http11 = response.version == Some(1);
    let is_switching = parts.status == StatusCode::SWITCHING_PROTOCOLS;
    let (mut length, mut is_chunked, mut says_close, mut says_keep_alive) = (None, false, false, false);
    let (mut options, mut idle_timeout) = (Vec::new(), None);
    for field in &*response.headers {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        match name {
            header::CONTENT_LENGTH => {
                let this = headers::decimal(field.value)?;
                match length.replace((this, field.value)) {
                    Some((earlier, _)) if earlier != this => return None,
                    _ => {}
                }
            }
            header::TRANSFER_ENCODING if is_chunked || !is_http11 => return None,
            header::TRANSFER_ENCODING => is_chunked = field.value.eq_ignore_ascii_case(b"chunked").then_some(true)?,
            header::CONNECTION => {
                for option in headers::members(field.value) {
                    match option {
                        _ if option.eq_ignore_ascii_case(b"keep-alive") => says_keep_alive = true,
                        _ if option.eq_ignore_ascii_case(b"close") => says_close = true,
                        _ if option.eq_ignore_ascii_case(b"upgrade") => {}
                        _ => options.extend(HeaderName::from_bytes(option)),
                    }
                }
            }
            _ if name.as_str() == "keep-alive" => idle_timeout = headers::members(field.value).find_map(timeout),
            _ if headers::is_hop_by_hop(name.as_str()) && !(is_switching && name == header::UPGRADE) => {}
            _ => drop(parts.headers.append(name, value(input, field.value)?)),
        }
    }
    for option in options {
        parts.headers.remove(option);
    }
    let can_have_length = !parts.status.is_informational() && parts.status != StatusCode::NO_CONTENT;
    if let Some((_, text)) = length.filter(|_| can_have_length && !is_chunked) {
        parts.headers.insert(header::CONTENT_LENGTH, value(input, text)?);
    }
    let body = match length {
        _ if !can_have_length || parts.status == StatusCode::NOT_MODIFIED => Decoder::Done,
        _ if is_chunked => Decoder::ChunkSize,
        Some((0, _)) => Decoder::Done,
        Some((length, _)) => Decoder::Length(length),
        None => Decoder::UntilClose,
    };
    let is_in_doubt = is_chunked && length.is_some();
    let keeps_alive = (is_http11 || says_keep_alive) && !says_close && !is_in_doubt && !is_switching;
    Some(Head { parts, body, keeps_alive, idle_timeout })
}

/// Reads `timeout=5`, a parameter of `Keep-Alive` (RFC 2068, 19.7.1.1).
fn timeout(parameter: &[u8]) -> Option<Duration> {
    let (name, seconds) = parameter.split_at_checked("timeout=".len())?;
    headers::decimal(seconds).filter(|_| name.eq_ignore_ascii_case(b"timeout=")).map(Duration::from_secs)
}

/// A field's value that shares the memory of `input`.
fn value(input: &Bytes, text: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_maybe_shared(input.slice_ref(text)).ok()
}

impl Decoder {
    /// Takes the next frame from the front of `input`. `None`: the body is done, or more input is needed.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Frame<Bytes>>, Failure> {
        while !input.is_empty() {
            match *self {
                Self::Done => break,
                Self::UntilClose => return Ok(Some(Frame::data(std::mem::take(input)))),
                Self::Length(left) => return Ok(Some(self.data(input, left, Self::Length, Self::Done))),
                Self::ChunkData(left) => return Ok(Some(self.data(input, left, Self::ChunkData, Self::ChunkEnd))),
                Self::ChunkEnd if input[..] == *b"\r" => break,
                Self::ChunkEnd if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    *self = Self::ChunkSize;
                }
                Self::ChunkEnd => return Err(Malformed),
                Self::ChunkSize => match chunk_size(input)? {
                    Some(0) => *self = Self::Trailers,
                    Some(size) => *self = Self::ChunkData(size),
                    None => break,
                },
                Self::Trailers => {
                    let Some(trailers) = trailers(input)? else { break };
                    *self = Self::Done;
                    return Ok((!trailers.is_empty()).then(|| Frame::trailers(trailers)));
                }
            }
        }
        Ok(None)
    }

    fn data(&mut self, input: &mut Bytes, left: u64, unfinished: fn(u64) -> Self, finished: Self) -> Frame<Bytes> {
        let data = input.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(input.len()));
        let left = left - data.len() as u64;
        *self = if left == 0 { finished } else { unfinished(left) };
        Frame::data(data)
    }
}

fn chunk_size(input: &mut Bytes) -> Result<Option<u64>, Failure> {
    let Some(end) = input.iter().take(CHUNK_LINE_BYTES_MAX).position(|&byte| byte == b'\n') else {
        return if input.len() < CHUNK_LINE_BYTES_MAX { Ok(None) } else { Err(Malformed) };
    };
    match httparse::parse_chunk_size(&input[..=end]) {
        Ok(Status::Complete((length, size))) if input[0].is_ascii_hexdigit() => {
            input.advance(length);
            Ok(Some(size))
        }
        _ => Err(Malformed),
    }
}

fn trailers(input: &mut Bytes) -> Result<Option<HeaderMap>, Failure> {
    let mut trailers = HeaderMap::new();
    if input.starts_with(b"\r\n") {
        input.advance(2);
        return Ok(Some(trailers));
    }
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    match httparse::parse_headers(input, &mut fields) {
        Ok(Status::Complete((length, fields))) if length <= HEAD_BYTES_MAX => {
            for field in fields {
                let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(|_| Malformed)?;
                trailers.append(name, value(input, field.value).ok_or(Malformed)?);
            }
            input.advance(length);
            headers::clean_trailers(&mut trailers, &[]);
            Ok(Some(trailers))
        }
        Ok(Status::Partial) if input.len() < HEAD_BYTES_MAX => Ok(None),
        _ => Err(Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `text` in pieces of `step` bytes. Gives the body with its trailers, the decoder and what is left over.
    fn read(text: &[u8], step: usize) -> Result<(String, Option<Decoder>, Bytes), Failure> {
        let (mut input, mut decoder, mut body) = (Bytes::new(), None, String::new());
        for piece in text.chunks(step) {
            input = [&input, piece].concat().into();
            if decoder.is_none() {
                decoder = head(&mut input)?.map(|head| head.body);
            }
            let Some(decoder) = &mut decoder else { continue };
            while let Some(frame) = decoder.next(&mut input)? {
                body.extend(frame.data_ref().map(|data| String::from_utf8_lossy(data)));
                body.extend(frame.trailers_ref().map(|trailers| format!("{trailers:?}")));
            }
        }
        Ok((body, decoder, input))
    }

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    #[test]
    fn a_response_ends_at_the_same_byte_however_it_is_split() {
        let chunked = format!("{CHUNKED}2;a=b\r\nhe\r\nA\r\nllo\r\n0\r\n\r\n\r\n0\r\nSum: 1\r\nHost: x\r\n\r\nnext");
        for (text, body) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nhinext", "hi"),
            ("HTTP/1.1 304 Not Modified\r\nContent-Length: 4\r\n\r\nnext", ""),
            ("HTTP/1.1 204\r\nTransfer-Encoding: chunked\r\n\r\nnext", ""),
            (&chunked, "hello\r\n0\r\n\r\n{\"sum\": \"1\"}"),
        ] {
            for step in 1..=text.len() {
                assert_eq!(read(text.as_bytes(), step), Ok((body.to_owned(), Some(Decoder::Done), "next".into())));
            }
        }
    }

    #[test]
    fn a_response_whose_end_is_in_doubt_is_refused() {
        let heads =
            ["Content-Length: 1\r\nContent-Length: 2", "Content-Length: +1", "Content-Length: 18446744073709551616"];
        let codings = ["Transfer-Encoding: gzip, chunked", "Transfer-Encoding : chunked", "A: b\r\n Content-Length: 1"];
        let chunks =
            ["\r\n\r\n", "1\na\r\n", "1\r\nab\r\n", "1;\n\r\n", "-1\r\n", "10000000000000000\r\n", &"0".repeat(5000)];
        let heads = heads.into_iter().chain(codings).map(|fields| format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n"));
        let others = [CHUNKED.replace("1.1", "1.0"), format!("HTTP/1.1 200 OK\r\nA: {}", "a".repeat(HEAD_BYTES_MAX))];
        for text in heads.chain(chunks.map(|chunk| format!("{CHUNKED}{chunk}"))).chain(others) {
            assert_eq!(read(text.as_bytes(), 1000), Err(Malformed), "{text:?}");
        }
    }

    #[test]
    fn no_changed_byte_makes_the_result_depend_on_the_split() {
        let text = format!("{CHUNKED}2;a\r\nhe\r\n0\r\nSum: 1\r\n\r\n").into_bytes();
        for at in 0..text.len() {
            for byte in *b"\0\r\n :;0f\xff" {
                let mut text = text.clone();
                text[at] = byte;
                assert_eq!(read(&text, 1), read(&text, text.len()), "{}", text.escape_ascii());
            }
        }
    }
}
