//! AWS Signature Version 4: a request carries an HMAC of its method, address, chosen headers and body, so the secret never travels.
//!
//! A client calls [`Authorization::sign`]. A server calls [`Authorization::parse`], finds the secret of the access key, and calls
//! [`Authorization::verify`]. The server itself must check that [`signed_at`] is recent, and must hash the body that it received.
//!
//! Signatures in the query (presigned addresses) and signed chunks are not supported.
//!
//! For every service but S3, AWS's SDKs sign the path without empty segments, `.` and `..`, and send it as it is. curl, and the SDK for Go,
//! sign it as it is. A server accepts both, so a signature for `a/b` is also one for `a//b`, although these are different keys.

use std::fmt;

use http::{HeaderMap, Method, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use ring::{digest, hmac};
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

/// The first word of the `Authorization` header.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The header with the time of signing.
pub const DATE_HEADER: &str = "x-amz-date";

const TIMESTAMP: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]T[hour][minute][second]Z");
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// What a signature covers.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    /// The method.
    pub method: &'r Method,
    /// The address as it is sent. Its authority stands in for a missing `Host`, as in HTTP/2.
    pub uri: &'r Uri,
    /// The headers.
    pub headers: &'r HeaderMap,
    /// [`sha256_hex`] of the body.
    pub payload_hash: &'r str,
}

/// The value of an `Authorization` header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Authorization {
    /// The name of the secret.
    pub access_key_id: String,
    /// The region that the signer named.
    pub region: String,
    /// The service that the signer named.
    pub service: String,
    /// The headers that the signature covers, in lower case and strictly ascending. They include `host` and [`DATE_HEADER`].
    pub signed_headers: Vec<String>,
    day: String,
    signature: Vec<u8>,
}

impl Authorization {
    /// Signs the request with all its headers. Returns `None` if it lacks a host or [`DATE_HEADER`], or a header is not ASCII.
    #[must_use]
    pub fn sign(request: &Request<'_>, access_key_id: &str, secret: &str, region: &str, service: &str) -> Option<Self> {
        let names = request.headers.keys().map(http::HeaderName::as_str).chain(["host"]);
        let mut signed_headers: Vec<String> = names.map(str::to_owned).collect();
        signed_headers.sort();
        signed_headers.dedup();
        let day = request.header(DATE_HEADER)?.get(..8)?.to_owned();
        let (access_key_id, region, service) = (access_key_id.to_owned(), region.to_owned(), service.to_owned());
        let mut signed = Self { access_key_id, region, service, signed_headers, day, signature: Vec::new() };
        let text = signed.string_to_sign(request, &signed.canonical_path(request.uri.path()))?;
        signed.signature = hmac::sign(&signed.key(secret), text.as_bytes()).as_ref().to_vec();
        Some(signed)
    }

    /// Reads the value of a header. Returns `None` if it is malformed, or does not cover the host and the time.
    #[must_use]
    pub fn parse(header: &str) -> Option<Self> {
        let fields = header.strip_prefix(ALGORITHM)?;
        let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        let credential: Vec<&str> = field("Credential=")?.split('/').collect();
        let [id, day, region, service, "aws4_request"] = credential[..] else { return None };
        let names: Vec<&str> = field("SignedHeaders=")?.split(';').collect();
        let is_canonical = names.is_sorted_by(|a, b| a < b) && names.iter().all(|name| **name == name.to_lowercase());
        if !is_canonical || !names.contains(&"host") || !names.contains(&DATE_HEADER) {
            return None;
        }
        let digits = field("Signature=")?;
        let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
        Some(Self {
            access_key_id: id.to_owned(),
            region: region.to_owned(),
            service: service.to_owned(),
            signed_headers: names.into_iter().map(str::to_owned).collect(),
            day: day.to_owned(),
            signature: bytes.collect::<Option<_>>()?,
        })
    }

    /// Whether the holder of `secret` signed this request. The comparison takes constant time.
    #[must_use]
    pub fn verify(&self, request: &Request<'_>, secret: &str) -> bool {
        let fits = |text: String| hmac::verify(&self.key(secret), text.as_bytes(), &self.signature).is_ok();
        let path = request.uri.path();
        let literal = (self.service != "s3").then(|| encode_path(path));
        let mut paths = std::iter::once(self.canonical_path(path)).chain(literal);
        paths.any(|path| self.string_to_sign(request, &path).is_some_and(fits))
    }

    /// Every service but S3 normalizes the encoded path, and encodes it once more.
    fn canonical_path(&self, path: &str) -> String {
        if self.service == "s3" { path.to_owned() } else { encode_path(&normalized(path)) }
    }

    fn scope(&self) -> [&str; 4] {
        [&self.day, &self.region, &self.service, "aws4_request"]
    }

    fn key(&self, secret: &str) -> hmac::Key {
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let first = key(format!("AWS4{secret}").as_bytes());
        self.scope().iter().fold(first, |last, part| key(hmac::sign(&last, part.as_bytes()).as_ref()))
    }

    fn string_to_sign(&self, request: &Request<'_>, path: &str) -> Option<String> {
        let time = request.header(DATE_HEADER).filter(|time| time.get(..8) == Some(self.day.as_str()))?;
        let lines = self.signed_headers.iter().map(|name| Some(format!("{name}:{}\n", request.header(name)?)));
        let (headers, names) = (lines.collect::<Option<String>>()?, self.signed_headers.join(";"));
        let query = canonical_query(request.uri.query().unwrap_or_default());
        let canonical = format!("{}\n{path}\n{query}\n{headers}\n{names}\n{}", request.method, request.payload_hash);
        Some(format!("{ALGORITHM}\n{time}\n{}\n{}", self.scope().join("/"), sha256_hex(canonical.as_bytes())))
    }
}

impl fmt::Display for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, scope, names) = (&self.access_key_id, self.scope().join("/"), self.signed_headers.join(";"));
        write!(f, "{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={}", hex(&self.signature))
    }
}

impl Request<'_> {
    /// All values of a header, with single spaces.
    fn header(&self, name: &str) -> Option<String> {
        if !self.headers.contains_key(name) {
            return self.uri.authority().filter(|_| name == "host").map(ToString::to_string);
        }
        let values = self.headers.get_all(name).iter();
        let values = values.map(|value| Some(value.to_str().ok()?.split_whitespace().collect::<Vec<_>>().join(" ")));
        Some(values.collect::<Option<Vec<_>>>()?.join(","))
    }
}

/// The path without empty segments, `.` and `..`, as botocore's `remove_dot_segments` has it.
fn normalized(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{end}", segments.join("/"))
}

fn canonical_query(query: &str) -> String {
    // A plus is a space, so that nobody can swap `+` and `%2B` under one signature.
    let normal = |text: &str| encode(&percent_decode_str(&text.replace('+', " ")).collect::<Vec<u8>>());
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut pairs: Vec<_> = pairs.map(|(name, value)| (normal(name), normal(value))).collect();
    pairs.sort();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// Percent-encodes a name or value of a query.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, RESERVED).to_string()
}

/// Percent-encodes a path, and keeps its slashes.
#[must_use]
pub fn encode_path(path: &str) -> String {
    percent_encode(path.as_bytes(), RESERVED_IN_PATH).to_string()
}

/// The SHA-256 of `bytes` in lower-case hexadecimal digits.
#[must_use]
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Seconds since 1970 as the value of [`DATE_HEADER`], such as `20270115T080000Z`; empty after the year 9999.
#[must_use]
pub fn timestamp(unix_s: u64) -> String {
    let time = i64::try_from(unix_s).ok().and_then(|unix_s| OffsetDateTime::from_unix_timestamp(unix_s).ok());
    time.and_then(|time| time.format(TIMESTAMP).ok()).unwrap_or_default()
}

/// The reverse of [`timestamp`].
#[must_use]
pub fn parse_timestamp(text: &str) -> Option<u64> {
    u64::try_from(PrimitiveDateTime::parse(text, TIMESTAMP).ok()?.assume_utc().unix_timestamp()).ok()
}

/// When a request says that it was signed, in seconds since 1970.
#[must_use]
pub fn signed_at(headers: &HeaderMap) -> Option<u64> {
    parse_timestamp(headers.get(DATE_HEADER)?.to_str().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_equal_those_of_botocore_and_cover_the_request() {
        let mut headers = HeaderMap::new();
        headers.insert(DATE_HEADER, timestamp(1_800_000_000).parse().expect("a header"));
        headers.insert("x-note", "one   two".parse().expect("a header"));
        assert_eq!(signed_at(&headers), Some(1_800_000_000));
        let uri = Uri::from_static("http://node:2379/v1/a%20b?z=1&a-b=%2F&a");
        let request =
            Request { method: &Method::PUT, uri: &uri, headers: &headers, payload_hash: &sha256_hex(b"hello") };
        for (service, expected) in [
            ("s3", "8913f4059a2287c3e0725b75522399074c1f75637b3f6656d6397a7e9597a4d1"),
            ("quorate", "96308c0b30abfe6c39ab254ffcb4e95c51c693f2b87dbb65c0e780e409ad9e53"),
        ] {
            let header = Authorization::sign(&request, "id", "secret", "here", service).expect("signed").to_string();
            assert!(header.ends_with(expected), "{header}");
            let parsed = Authorization::parse(&header).expect("our own header");
            assert!(parsed.verify(&request, "secret") && !parsed.verify(&request, "guess"));
            assert!(!parsed.verify(&Request { payload_hash: &sha256_hex(b""), ..request }, "secret"));
            assert_eq!(Authorization::parse(&header.replace("host;", "")), None);
        }
    }

    #[test]
    fn a_path_may_be_signed_as_botocore_normalizes_it_or_as_it_is_except_for_s3() {
        let headers =
            HeaderMap::from_iter([(DATE_HEADER.parse().expect("a name"), timestamp(0).parse().expect("a time"))]);
        for (path, normal) in [
            ("/v1/kv//orders/1", "/v1/kv/orders/1"),
            ("/v1/kv//orders//", "/v1/kv/orders/"),
            ("/a/./b/../c", "/a/c"),
            ("/a/b/..", "/a"),
            ("/../a%2F/%2E", "/a%2F/%2E"),
            ("//", "/"),
        ] {
            assert_eq!(normalized(path), normal);
            let uri: Uri = format!("http://node{path}").parse().expect("an address");
            let request = Request { method: &Method::GET, uri: &uri, headers: &headers, payload_hash: "" };
            let accepts = |service, signed_path: &str| {
                let mut signed = Authorization::sign(&request, "id", "secret", "here", service).expect("signed");
                let text = signed.string_to_sign(&request, &encode_path(signed_path)).expect("complete");
                signed.signature = hmac::sign(&signed.key("secret"), text.as_bytes()).as_ref().to_vec();
                signed.verify(&request, "secret")
            };
            assert!(accepts("quorate", normal) && accepts("quorate", path), "{path}");
            assert!(!accepts("quorate", "/other") && !accepts("s3", normal), "{path}");
        }
    }
}
