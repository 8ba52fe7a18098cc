//! The rule `compress`: which responses of targets are compressed, with what, and how their heads change.
//!
//! The head alone decides, so it is never held back: a body of unknown length counts as long enough.
//! Source: RFC 9110, sections 8.4, 8.8.1, 12.5.3 and 12.5.5.

mod body;
mod encoder;

use std::sync::atomic::Ordering::Relaxed;

use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode, Version, request, response};
use quorate_service_catalog::rules::{Compression, Encoding};

use self::body::Compressed;
use self::encoder::{Encoder, Life};
use super::headers::{decimal, has_token, tokens};
use super::target::Exchange;
use crate::Counters;

/// A shorter body fits into one packet anyway.
const DEFAULT_BYTES_MIN: u64 = 1024;
const DEFAULT_TYPES: &[&str] = &[
    "text/*",
    "application/json",
    "application/javascript",
    "*+json",
    "*+xml",
    "application/xml",
    "application/x-javascript",
    "application/x-ndjson",
    "application/yaml",
    "application/wasm",
    "application/vnd.ms-fontobject",
    "font/ttf",
    "font/otf",
    "image/x-icon",
    "image/vnd.microsoft.icon",
];
/// They describe the target's bytes, which the client does not get.
const OF_THE_ORIGINAL: [&str; 6] =
    ["content-length", "accept-ranges", "content-digest", "repr-digest", "digest", "content-md5"];

/// Returns the body that the client gets, and makes `response` describe it.
pub(super) fn apply(
    settings: &Compression,
    request: &request::Parts,
    response: &mut response::Parts,
    exchange: Box<dyn Exchange>,
    counters: &Counters,
) -> Box<dyn Exchange> {
    let fields = &mut response.headers;
    if response.status == StatusCode::NOT_MODIFIED {
        confirm_weak_tag(&request.headers, fields);
        return exchange;
    }
    let length = fields.get(header::CONTENT_LENGTH).and_then(|value| decimal(value.as_bytes()));
    if length.is_some_and(|length| length < settings.bytes_min.unwrap_or(DEFAULT_BYTES_MIN))
        || !is_compressible(settings, response.status, fields)
    {
        return exchange;
    }
    // Also if this client gets the original: a cache must know that another would not.
    add_vary(fields);
    let is_head = request.method == Method::HEAD;
    if exchange.is_at_end() && !is_head || !may_transform(request) {
        return exchange;
    }
    let offered = settings.encodings.as_deref().unwrap_or(Encoding::ALL);
    let Some(best) = negotiate(offered, &request.headers) else { return exchange };
    if is_head {
        describe_encoded(fields, best);
        return exchange;
    }
    let life = if is_type("text/event-stream", media_type(fields)) { Life::Long } else { Life::Short };
    let start = |encoding| Some((encoding, Encoder::new(encoding, length, life)?));
    let smallest = || negotiate(&[Encoding::Gzip], &request.headers).filter(|gzip| offered.contains(gzip));
    let Some((encoding, encoder)) = start(best).or_else(|| start(smallest()?)) else {
        counters.compressions_skipped.fetch_add(1, Relaxed);
        return exchange;
    };
    describe_encoded(fields, encoding);
    Box::new(Compressed::new(exchange, encoder))
}

fn describe_encoded(fields: &mut HeaderMap, encoding: Encoding) {
    for name in OF_THE_ORIGINAL {
        fields.remove(name);
    }
    fields.insert(header::CONTENT_ENCODING, HeaderValue::from_static(encoding.as_str()));
    if let Some(tag) = weak_tag(fields) {
        fields.insert(header::ETAG, tag);
    }
}

fn is_compressible(settings: &Compression, status: StatusCode, fields: &HeaderMap) -> bool {
    let media_type = media_type(fields);
    let is_listed = match &settings.types {
        Some(patterns) => patterns.iter().any(|pattern| is_type(pattern, media_type)),
        None => DEFAULT_TYPES.iter().any(|pattern| is_type(pattern, media_type)),
    };
    is_listed
        && !media_type.is_empty()
        && !is_type("application/grpc*", media_type)
        && !matches!(status.as_u16(), ..200 | 204..=206)
        && !fields.contains_key(header::CONTENT_RANGE)
        && tokens(fields, header::CONTENT_ENCODING).all(|coding| coding.eq_ignore_ascii_case(b"identity"))
        && !has_token(fields, header::CACHE_CONTROL, b"no-transform")
}

fn media_type(fields: &HeaderMap) -> &[u8] {
    let content_type = fields.get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    content_type.split(|&byte| byte == b';').next().unwrap_or_default().trim_ascii()
}

fn is_type(pattern: &str, media_type: &[u8]) -> bool {
    let (part, wanted) = match pattern.as_bytes() {
        [b'*', end @ ..] => (media_type.len().checked_sub(end.len()).map(|at| &media_type[at..]), end),
        [start @ .., b'*'] => (media_type.get(..start.len()), start),
        whole => (Some(media_type), whole),
    };
    part.is_some_and(|part| part.eq_ignore_ascii_case(wanted))
}

/// HTTP/1.0 has no chunks, so its client could not tell a whole body from one that broke off.
fn may_transform(request: &request::Parts) -> bool {
    request.version != Version::HTTP_10
        && !request.headers.contains_key(header::RANGE)
        && !has_token(&request.headers, header::CACHE_CONTROL, b"no-transform")
}

/// The encoding to which the client gives the most weight, and among equals the first of `offered`.
pub(super) fn negotiate(offered: &[Encoding], fields: &HeaderMap) -> Option<Encoding> {
    let weight_of = |coding: &str| {
        tokens(fields, header::ACCEPT_ENCODING).find_map(|member| {
            let mut parts = member.split(|&byte| byte == b';').map(<[u8]>::trim_ascii);
            parts.next().filter(|name| name.eq_ignore_ascii_case(coding.as_bytes()))?;
            Some(parts.next().map_or(1000, |parameter| per_mille(parameter).unwrap_or(0)))
        })
    };
    let weight = |encoding: Encoding| weight_of(encoding.as_str()).or_else(|| weight_of("*")).unwrap_or(0);
    // Of several maxima, the last one counts.
    let (best, weight) = offered.iter().rev().map(|&one| (one, weight(one))).max_by_key(|(_, weight)| *weight)?;
    (weight > 0 && weight >= weight_of("identity").unwrap_or(0)).then_some(best)
}

/// Reads `q=0.5`.
fn per_mille(parameter: &[u8]) -> Option<u16> {
    let [b'q' | b'Q', b'=', number @ ..] = parameter else { return None };
    let weight: f32 = str::from_utf8(number).ok()?.parse().ok()?;
    (0.0..=1.0).contains(&weight).then(|| (weight * 1000.0).round() as u16)
}

fn add_vary(fields: &mut HeaderMap) {
    if !tokens(fields, header::VARY).any(|name| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding")) {
        fields.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// The weak form of a strong `ETag`, which promises the very same bytes.
fn weak_tag(fields: &HeaderMap) -> Option<HeaderValue> {
    let tag = fields.get(header::ETAG)?.as_bytes();
    if tag.starts_with(b"W/") { None } else { HeaderValue::from_bytes(&[b"W/", tag].concat()).ok() }
}

/// A 304 updates the head that a cache has stored, so it must have the tag and the `Vary` of the compressed response.
fn confirm_weak_tag(request: &HeaderMap, response: &mut HeaderMap) {
    let is_stored = |tag: &HeaderValue| tokens(request, header::IF_NONE_MATCH).any(|stored| stored == tag.as_bytes());
    if let Some(tag) = weak_tag(response).filter(is_stored) {
        response.insert(header::ETAG, tag);
    }
    if response.contains_key(header::VARY)
        || response.get(header::ETAG).is_some_and(|tag| tag.as_bytes().starts_with(b"W/"))
    {
        add_vary(response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_weights_decide_and_then_our_order() {
        for (accepted, expected) in [
            ("gzip, deflate, br, zstd", "zstd"),
            ("GZIP,br", "br"),
            ("br;q=0.5, gzip ; Q=0.501", "gzip"),
            ("*", "zstd"),
            ("zstd;q=0, *;q=0.1", "br"),
            ("gzip;q=0.5, identity;q=0.5", "gzip"),
            ("gzip;q=0.5, identity", ""),
            ("gzip;q=0.000, br;q=2, zstd;q=NaN", ""),
            ("deflate, gzipped", ""),
            ("", ""),
        ] {
            let fields = HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            assert_eq!(negotiate(Encoding::ALL, &fields).map_or("", Encoding::as_str), expected, "{accepted}");
        }
    }
}
