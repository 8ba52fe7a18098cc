//! The fuzz target for HTTP/1 responses, and the plain reader that the decoder is compared with.
//!
//! The plain reader takes whatever it can find an end of, and notes whether it was flawless. The decoder must agree with it
//! about each response that the decoder accepts, and must accept each flawless one.

use bytes::Bytes;

use super::decode::{self, Decoder};
use crate::fuzz::{pieces, split};

/// A whole response, and what follows it.
#[derive(Debug, PartialEq)]
struct Reading {
    status: u16,
    body: Vec<u8>,
    /// `None` if only the close ends the body.
    rest: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    /// With all that the client and the pool learn, as text.
    Whole(Reading, String),
    Unfinished,
    Refused,
}

/// Reads the bytes of a target. True if they hold a whole response.
///
/// # Panics
/// When it finds a bug.
pub fn responses(bytes: &[u8]) -> bool {
    let (seed, text) = split(bytes);
    let verdict = decode_all([text].into_iter());
    assert_eq!(verdict, decode_all(pieces(seed, text)), "the split matters");
    let mut plain = Plain { rest: text, is_flawless: text.len() < 4000 };
    let expected = plain.response();
    if let Verdict::Whole(reading, _) = verdict {
        assert_eq!(Some(reading), expected, "the plain reader disagrees");
        return true;
    }
    assert!(!(plain.is_flawless && expected.is_some()), "a flawless response is {verdict:?}");
    false
}

/// As an exchange does.
fn decode_all<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> Verdict {
    let (mut input, mut head, mut body, mut trailers) = (Bytes::new(), None, Vec::new(), None);
    for piece in pieces {
        input = [&input, piece].concat().into();
        while head.is_none() && !input.is_empty() {
            let Ok(next) = decode::head(&mut input) else { return Verdict::Refused };
            let Some(next) = next else { break };
            head = Some(next).filter(|head| !is_interim(head.parts.status.as_u16()));
        }
        let Some(head) = &mut head else { continue };
        loop {
            let Ok(frame) = head.body.next(&mut input) else { return Verdict::Refused };
            match frame.map(http_body::Frame::into_data) {
                Some(Ok(data)) => body.extend_from_slice(&data),
                Some(Err(frame)) => trailers = frame.into_trailers().ok(),
                None => break,
            }
        }
    }
    let Some(head) = head.filter(|head| matches!(head.body, Decoder::Done | Decoder::UntilClose)) else {
        return Verdict::Unfinished;
    };
    let (status, fields) = (head.parts.status.as_u16(), &head.parts.headers);
    assert!(!fields.contains_key("transfer-encoding") && !fields.contains_key("connection"), "{fields:?}");
    for length in fields.get_all("content-length").iter().filter(|_| status != 304) {
        assert_eq!(number(length.as_bytes(), 10), Some(body.len()), "the client would look for another end");
    }
    let told = format!("{fields:?} {trailers:?} {} {:?}", head.keeps_alive, head.idle_timeout);
    Verdict::Whole(Reading { status, body, rest: (head.body == Decoder::Done).then(|| input.to_vec()) }, told)
}

fn is_interim(status: u16) -> bool {
    status / 100 == 1 && status != 101
}

fn number(digits: &[u8], radix: u32) -> Option<usize> {
    usize::from_str_radix(str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?, radix).ok()
}

/// RFC 9112, 6.3 and 7.1, in the order in which they are written.
struct Plain<'a> {
    rest: &'a [u8],
    is_flawless: bool,
}

impl<'a> Plain<'a> {
    fn response(&mut self) -> Option<Reading> {
        let mut line = self.line()?;
        while line.is_empty() {
            (line, self.is_flawless) = (self.line()?, false);
        }
        let status = number(line.get(9..12)?, 10)? as u16;
        self.is_flawless &= line.starts_with(b"HTTP/1.1 ") && line.get(12) == Some(&b' ') && status >= 100;
        let fields = self.fields()?;
        let named = |name: &[u8]| {
            Vec::from_iter(fields.iter().filter(|field| field.0.eq_ignore_ascii_case(name)).map(|field| field.1))
        };
        let (codings, lengths) = (named(b"transfer-encoding"), named(b"content-length"));
        self.is_flawless &= codings.len() + lengths.len() <= 1
            && codings.iter().all(|coding| *coding == b"chunked")
            && lengths.iter().all(|length| number(length, 10).is_some());
        let body = match (status, codings.last(), lengths.first()) {
            _ if is_interim(status) => return self.response(),
            (101 | 204 | 304, ..) => Vec::new(),
            (_, Some(coding), _) if coding.eq_ignore_ascii_case(b"chunked") => self.chunks()?,
            (_, None, Some(length)) if lengths.iter().all(|other| number(other, 10) == number(length, 10)) => {
                self.rest.split_off(..number(length, 10)?)?.to_vec()
            }
            (_, None, Some(_)) => return None,
            _ => return Some(Reading { status, body: self.rest.to_vec(), rest: None }),
        };
        Some(Reading { status, body, rest: Some(self.rest.to_vec()) })
    }

    fn chunks(&mut self) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let line = self.line()?;
            let digits = line.split(|&byte| byte == b';').next()?;
            self.is_flawless &= digits.len() <= 16 && digits.iter().all(u8::is_ascii_hexdigit);
            let size = number(digits.trim_ascii_end(), 16)?;
            if size == 0 {
                return self.fields().map(|_| body);
            }
            body.extend_from_slice(self.rest.split_off(..size)?);
            self.rest = self.rest.strip_prefix(b"\r\n")?;
        }
    }

    fn fields(&mut self) -> Option<Vec<(&'a [u8], &'a [u8])>> {
        let mut fields = Vec::new();
        loop {
            let line = self.line()?;
            if line.is_empty() {
                self.is_flawless &= fields.len() <= crate::http::FIELDS_MAX;
                return Some(fields);
            }
            let (name, value) = line.split_at(line.iter().position(|&byte| byte == b':')?);
            self.is_flawless &=
                !name.is_empty() && name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'-');
            fields.push((name, value[1..].trim_ascii()));
        }
    }

    fn line(&mut self) -> Option<&'a [u8]> {
        let line = self.rest.split_off(..=self.rest.iter().position(|&byte| byte == b'\n')?)?;
        let text = line.strip_suffix(b"\r\n").unwrap_or(&line[..line.len() - 1]);
        self.is_flawless &=
            line.ends_with(b"\r\n") && text.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~' | 0x80..));
        Some(text)
    }
}
