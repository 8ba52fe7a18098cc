//! Fills in the template of a redirect or a rewrite.
//!
//! No value can choose the host of a redirect, or lead a path out of its prefix:
//!
//! 1. The catalog allows only `{scheme}`, `{host}` and `{port}` in the origin, and `{host}` must be a name or an address here.
//! 2. The tail begins with exactly one slash, and has no backslash, space or control character that a browser could make a second of.
//! 3. A value is encoded for the part of the URL that it is in, so it cannot begin a query, a parameter or a fragment.
//! 4. A rewritten path is refused if any server could find a dot segment in it.

use std::net::Ipv6Addr;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use quorate_service_catalog::rules::{Piece, UrlTemplate, Variable};

use super::variables::Values;
use crate::http::refusal::Refusal;
use crate::http::{HEAD_BYTES_MAX, path};

/// The value of `Location`.
pub(super) fn location(template: &UrlTemplate, values: &impl Values) -> Result<HeaderValue, Refusal> {
    let mut url = Vec::with_capacity(128);
    for piece in &template.origin {
        match piece {
            Piece::Text(text) => url.extend_from_slice(text.as_bytes()),
            Piece::Variable(Variable::Host) => write_host(values, &mut url)?,
            Piece::Variable(scheme_or_port) => url.extend_from_slice(&values.get(scheme_or_port)),
        }
    }
    if !template.tail.is_empty() {
        write_tail(&template.tail, values, &mut url)?;
    }
    Ok(header_value(url))
}

/// The URL of the request, with `https` and this port.
pub(super) fn with_https(port: u16, values: &impl Values) -> Result<HeaderValue, Refusal> {
    let mut url = b"https://".to_vec();
    write_host(values, &mut url)?;
    if port != 443 {
        url.extend_from_slice(format!(":{port}").as_bytes());
    }
    write_tail(&[Piece::Variable(Variable::Uri)], values, &mut url)?;
    Ok(header_value(url))
}

/// The path and the query for the target. The client's query follows the template's, unless the template places it or ends with `?`.
pub(super) fn rewrite(template: &UrlTemplate, values: &impl Values) -> Result<String, Refusal> {
    let mut uri = Vec::with_capacity(128);
    let part = write_tail(&template.tail, values, &mut uri)?;
    let places_query =
        template.tail.iter().any(|piece| matches!(piece, Piece::Variable(Variable::Query | Variable::Uri)));
    let drops_query = matches!(template.tail.last(), Some(Piece::Text(text)) if text.ends_with('?'));
    let query = values.get(&Variable::Query);
    if !(places_query || drops_query || query.is_empty()) {
        uri.push(if part == Part::Path { b'?' } else { b'&' });
        encode(&query, is_in_query, &mut uri);
    }
    if drops_query {
        uri.pop();
    }
    let uri = String::from_utf8(uri).expect("all but ASCII is encoded");
    let path = uri.split('?').next().unwrap_or_default();
    // Step 4.
    if !path::is_plain(path) && path::loose(path).is_none() {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "the rewritten path would have a dot segment"));
    }
    Ok(uri)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Path,
    /// Or the fragment.
    Query,
}

/// Step 1.
fn write_host(values: &impl Values, url: &mut Vec<u8>) -> Result<(), Refusal> {
    let host = values.get(&Variable::Host);
    let is_label = |label: &[u8]| !label.is_empty() && label.iter().all(|&byte| is_unreserved(byte));
    let is_host = match &*host {
        [b'[', address @ .., b']'] => str::from_utf8(address).is_ok_and(|text| text.parse::<Ipv6Addr>().is_ok()),
        name => name.split(|&byte| byte == b'.').all(is_label),
    };
    if !is_host {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "the request has no host that it could be redirected to"));
    }
    url.extend_from_slice(&host);
    Ok(())
}

/// Appends the path and what follows it, and says in which part it ended.
fn write_tail(tail: &[Piece], values: &impl Values, url: &mut Vec<u8>) -> Result<Part, Refusal> {
    let (start, mut part) = (url.len(), Part::Path);
    url.push(b'/');
    for piece in tail {
        let (value, variable) = match piece {
            Piece::Text(text) => (text.as_bytes().into(), None),
            Piece::Variable(variable) => (values.get(variable), Some(variable)),
        };
        let mut value: &[u8] = &value;
        // Step 2. Elsewhere one slash is dropped, so that `/v2/{rest}` and `/v2{rest}` are the same.
        if url.len() == start + 1 {
            value = &value[value.iter().take_while(|&&byte| byte == b'/').count()..];
        } else if part == Part::Path && url.ends_with(b"/") && variable.is_some() {
            value = value.strip_prefix(b"/").unwrap_or(value);
        }
        // Step 3.
        let before = url.len();
        match (variable, part) {
            (None, _) => url.extend_from_slice(value),
            (Some(Variable::Uri), Part::Path) => {
                let (path, query) = value.split_at(value.iter().position(|&byte| byte == b'?').unwrap_or(value.len()));
                encode(path, is_in_path, url);
                encode(query, is_in_query, url);
            }
            (Some(Variable::Query), Part::Query) => encode(value, is_in_query, url),
            (Some(Variable::Path | Variable::Rest | Variable::Capture(_)), Part::Path) => {
                encode(value, is_in_path, url)
            }
            (Some(Variable::Path | Variable::Rest | Variable::Capture(_)), Part::Query) => {
                encode(value, |byte| is_unreserved(byte) || matches!(byte, b'%' | b'/'), url);
            }
            (Some(_), _) => encode(value, is_unreserved, url),
        }
        if url[before..].iter().any(|byte| matches!(byte, b'?' | b'#')) {
            part = Part::Query;
        }
        if url.len() > HEAD_BYTES_MAX {
            return Err(Refusal::new(StatusCode::URI_TOO_LONG, "a rule would make the URI too long"));
        }
    }
    if tail.last() == Some(&Piece::Variable(Variable::Query)) && values.get(&Variable::Query).is_empty() {
        url.pop_if(|mark| matches!(mark, b'?' | b'&'));
    }
    Ok(part)
}

fn encode(value: &[u8], stays: impl Fn(u8) -> bool, url: &mut Vec<u8>) {
    for &byte in value {
        if stays(byte) { url.push(byte) } else { url.extend(path::escape(byte)) }
    }
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

fn is_in_query(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b'#'
}

fn is_in_path(byte: u8) -> bool {
    is_in_query(byte) && !matches!(byte, b'?' | b'\\')
}

fn header_value(url: Vec<u8>) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(url)).expect("all but visible ASCII is encoded")
}
