//! The text in the answer to an HTTP task.
//!
//! | the body | is read as |
//! |----------|------------|
//! | has the `Content-Encoding` gzip or deflate | what it unpacks to |
//! | begins with a byte order mark | UTF-8 or UTF-16, as the mark says |
//! | is valid UTF-8 | that, since servers often name the wrong charset |
//! | has the `charset` Windows-1252 or ISO-8859-1 | Windows-1252, as browsers read both |
//!
//! Source: RFC 9110, section 8.4, and the Encoding Standard of the WHATWG.

use std::io::Read;

use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use http::Response;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName};
use quorate_states_language::dataset::from_windows_1252;
use quorate_states_language::json::DATA_BYTES_MAX;

/// How the content types begin that are no text.
const BINARY_TYPES: [&str; 4] = ["application/octet-stream", "image/", "video/", "audio/"];
const WESTERN_CHARSETS: [&str; 4] = ["windows-1252", "cp1252", "iso-8859-1", "latin1"];

pub(super) enum NoText {
    /// It unpacks to more than [`DATA_BYTES_MAX`].
    TooLong,
    /// With the reason.
    Unreadable(String),
}

pub(super) fn of(answer: &Response<Bytes>) -> Result<String, NoText> {
    if answer.body().is_empty() {
        return Ok(String::new());
    }
    let kind = header(answer, &CONTENT_TYPE);
    if let Some(binary) = BINARY_TYPES.into_iter().find(|binary| kind.starts_with(binary)) {
        return Err(NoText::Unreadable(format!("its content type begins with {binary}")));
    }
    let charset = kind.split(';').find_map(|part| part.trim().strip_prefix("charset="));
    decoded(&unpacked(answer)?, charset.map(|name| name.trim_matches('"'))).map_err(NoText::Unreadable)
}

fn unpacked(answer: &Response<Bytes>) -> Result<Bytes, NoText> {
    let (packed, coding) = (&answer.body()[..], header(answer, &CONTENT_ENCODING));
    let decoder: Box<dyn Read> = match coding.as_str() {
        "gzip" | "x-gzip" => Box::new(MultiGzDecoder::new(packed)),
        "deflate" => Box::new(ZlibDecoder::new(packed)),
        "br" | "zstd" | "compress" => {
            return Err(NoText::Unreadable(format!("it is packed with {coding}: ask for gzip in Accept-Encoding")));
        }
        _ => return Ok(answer.body().clone()), // some servers put a charset here
    };
    let mut bytes = Vec::new();
    match decoder.take(DATA_BYTES_MAX as u64 + 1).read_to_end(&mut bytes) {
        Ok(length) if length > DATA_BYTES_MAX => Err(NoText::TooLong),
        Ok(_) => Ok(bytes.into()),
        Err(error) => Err(NoText::Unreadable(format!("its {coding} is damaged: {error}"))),
    }
}

fn decoded(body: &[u8], charset: Option<&str>) -> Result<String, String> {
    let unmarked = match body {
        [0xff, 0xfe, rest @ ..] => return utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => return utf_16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => rest,
    };
    match (str::from_utf8(unmarked), charset) {
        (Ok(text), _) => Ok(text.to_owned()),
        (Err(_), Some(name)) if WESTERN_CHARSETS.contains(&name) => Ok(from_windows_1252(unmarked)),
        (Err(_), None) => Err("it is not UTF-8, and its content type names no charset".to_owned()),
        (Err(_), Some(_)) => Err("it is not UTF-8, and its charset is neither Windows-1252 nor ISO-8859-1".to_owned()),
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
    text.ok().filter(|_| rest.is_empty()).ok_or_else(|| "it begins like UTF-16, and is not".to_owned())
}

/// In lower case, and empty if it is absent.
fn header(answer: &Response<Bytes>, name: &HeaderName) -> String {
    answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_ascii_lowercase()
}
