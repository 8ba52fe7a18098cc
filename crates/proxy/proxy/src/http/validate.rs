//! Which requests are refused before they are routed.
//!
//! hyper and h2 refuse what they cannot parse. This refuses what they parse, but a target could read differently:
//! a request must have one host, one target and one way to find its end. The proxy writes every request anew, with its
//! own framing, so what passes here reaches the target in one form only.
//!
//! Sources: RFC 9112, 3.2 and 6.1; RFC 9113, 8.2.1, 8.3.1 and 8.5.

use http::header::{self, HeaderMap};
use http::request::Parts;
use http::uri::Scheme;
use http::{Method, StatusCode, Uri, Version};
use quorate_service_catalog::rules::is_in_host;

use super::headers::Outgoing;
use super::refusal::Refusal;

/// Checks the head of a request.
pub(super) fn request(head: &Outgoing<'_>) -> Result<(), Refusal> {
    let request = head.request;
    target(request)?;
    host(request)?;
    match request.version {
        Version::HTTP_2 => fields(&request.headers),
        _ if head.has_rare_fields => coding(&request.headers),
        _ => Ok(()),
    }
}

/// Checks fields that came over HTTP/2. HTTP/1 would drop whitespace around a value, and so change it.
pub(super) fn fields(fields: &HeaderMap) -> Result<(), Refusal> {
    let is_padded = |value: &[u8]| matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t']);
    if fields.values().any(|value| is_padded(value.as_bytes())) {
        return Err(Refusal::malformed("the value of a field starts or ends with whitespace"));
    }
    Ok(())
}

fn target(Parts { method, uri, version, .. }: &Parts) -> Result<(), Refusal> {
    if method == Method::CONNECT {
        return Err(match uri.authority() {
            Some(_) => {
                Refusal::closing(StatusCode::NOT_IMPLEMENTED, "this is not a forward proxy: CONNECT is not supported")
            }
            None => Refusal::malformed("CONNECT needs a host and a port"),
        });
    }
    if uri.scheme().is_some_and(|scheme| *scheme != Scheme::HTTP && *scheme != Scheme::HTTPS) {
        return Err(Refusal::malformed("the scheme must be http or https"));
    }
    // `Uri::path` supplies the slash that an absolute URI may leave out, and `:path` may not.
    let lacks_slash =
        || *version == Version::HTTP_2 && uri.path_and_query().is_some_and(|path| path.as_str().starts_with('?'));
    match uri.path().as_bytes() {
        [b'/', ..] if !lacks_slash() => Ok(()),
        b"*" if method == Method::OPTIONS && uri.query().is_none() => Ok(()),
        _ => Err(Refusal::malformed("the path must start with a slash")),
    }
}

fn host(Parts { uri, headers, version, .. }: &Parts) -> Result<(), Refusal> {
    let mut given = headers.get_all(header::HOST).into_iter().map(|value| value.as_bytes());
    let (field, authority) = (given.next(), uri.authority().map(|authority| authority.as_str().as_bytes()));
    let problem = match (authority, field) {
        _ if given.next().is_some() => "there is more than one Host",
        (_, None) if *version == Version::HTTP_11 => "Host is missing",
        (None, None) if *version == Version::HTTP_2 => ":authority is missing",
        (Some(host), _) | (None, Some(host)) if !is_host(host) => "the host has a character that is not allowed",
        (Some(authority), Some(field)) if !normal(authority, uri).eq_ignore_ascii_case(normal(field, uri)) => {
            "Host differs from the host of the URI"
        }
        _ => return Ok(()),
    };
    Err(Refusal::malformed(problem))
}

/// Whether a host and its port have only the bytes that they may have.
pub(super) fn is_host(host: &[u8]) -> bool {
    host.iter().all(|&byte| IS_IN_HOST[usize::from(byte)])
}

static IS_IN_HOST: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte < 128 {
        table[byte as usize] = is_in_host(byte);
        byte += 1;
    }
    table
};

/// `host` without the default port of the scheme (RFC 3986, 6.2.3).
fn normal<'a>(host: &'a [u8], uri: &Uri) -> &'a [u8] {
    let port: &[u8] = if uri.scheme() == Some(&Scheme::HTTPS) { b":443" } else { b":80" };
    host.strip_suffix(port).or_else(|| host.strip_suffix(b":")).unwrap_or(host)
}

/// hyper has checked that the last coding is `chunked`. The target would not learn of any other.
fn coding(fields: &HeaderMap) -> Result<(), Refusal> {
    let mut codings = fields.get_all(header::TRANSFER_ENCODING).into_iter();
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(coding), None) if coding.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(Refusal::malformed("the only transfer coding that is supported is chunked, once")),
    }
}
