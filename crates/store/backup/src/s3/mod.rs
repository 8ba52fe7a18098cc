//! The calls of S3 that backups need, signed with SigV4 and addressed by path.
//!
//! An object's key is `PREFIX/a9/NAME`, with the first digits of the name's hash. Names end with the time, and without the hash all new
//! objects would go to one partition of the bucket. Endpoint and credentials come from the configuration or the environment, and from
//! nowhere else. Redirects are not followed. `call` repeats single requests.
//!
//! Rejected: the crate `object_store`. With its feature `aws` it brings 41 crates that nothing else here needs, among them a second HTTP
//! client and a second library for cryptography, in C. Its credentials of roles are what this client lacks.

mod call;
mod stall;
#[cfg(test)]
mod tests;

use std::fmt::{self, Display};
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::PathBuf;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, ETAG};
use http::{HeaderMap, Method, Uri};
use quorate_model::hash::{hashed, plain};
use quorate_sigv4::{self as sigv4, encode};
use quorate_tls::{ClientOptions, Connector};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use call::{Call, Patience};

const HASH_DIGITS: usize = 2;
/// Larger files are uploaded in parts of this size, or in [`PARTS_MAX`] larger ones.
const PART_BYTES: u64 = 8 << 20;
const PARTS_MAX: u64 = 10_000;
/// The most pages of a listing.
const PAGES_MAX: usize = 1_000;

/// The table `[backup.s3]` of the configuration. Each setting has a variable of the environment as its default.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// `https://HOST[:PORT]` or `http://HOST[:PORT]`; `AWS_ENDPOINT_URL`.
    pub endpoint: Option<String>,
    /// `AWS_REGION`, else `us-east-1`.
    pub region: Option<String>,
    /// `AWS_ACCESS_KEY_ID`, together with `AWS_SESSION_TOKEN` if that is set.
    pub access_key_id: Option<String>,
    /// `AWS_SECRET_ACCESS_KEY`.
    pub secret_access_key: Option<String>,
    /// The CA of the server; `AWS_CA_BUNDLE`, else those of the system.
    pub ca_file: Option<PathBuf>,
}

impl fmt::Debug for S3Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Config").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

/// A prefix in a bucket.
#[derive(Clone)]
pub struct Bucket {
    name: String,
    /// Empty, or with a slash at its end.
    prefix: String,
    host: String,
    address: String,
    connector: Option<Connector>,
    region: String,
    access_key_id: String,
    secret: String,
    session_token: Option<String>,
    patience: Patience,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not `host`, which has the user and the password if the endpoint names them.
        write!(f, "s3://{}/{} at {}", self.name, self.prefix, self.address)
    }
}

impl Bucket {
    /// `path` is what follows `s3://`.
    pub fn new(path: &str, config: &S3Config) -> io::Result<Self> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let required = |value: &Option<String>, key: &str, name: &str| {
            let missing =
                || io::Error::other(format!("backups to S3 need `{key}` in [backup.s3], or the variable {name}"));
            value.clone().or_else(|| variable(name)).ok_or_else(missing)
        };
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let Some(name) = parts.next().filter(|_| sigv4::encode_path(path) == path) else {
            return Err(io::Error::other("write s3://BUCKET/PREFIX with letters, digits, `.`, `-`, `_` and `/` only"));
        };
        let endpoint: Uri = required(&config.endpoint, "endpoint", "AWS_ENDPOINT_URL")?.parse().unwrap_or_default();
        let (Some(scheme @ ("http" | "https")), Some(host), "/") =
            (endpoint.scheme_str(), endpoint.authority(), endpoint.path())
        else {
            return Err(io::Error::other("the endpoint of S3 must be https://HOST[:PORT] or http://HOST[:PORT]"));
        };
        let cacert = config.ca_file.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from));
        let connector = (scheme == "https").then(|| ClientOptions { cacert, ..ClientOptions::default() }.connector());
        Ok(Self {
            name: name.to_owned(),
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
            host: host.to_string(),
            address: format!("{}:{}", host.host(), host.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 })),
            connector: connector.transpose().map_err(io::Error::other)?,
            region: config.region.clone().or_else(|| variable("AWS_REGION")).unwrap_or_else(|| "us-east-1".to_owned()),
            access_key_id: required(&config.access_key_id, "access_key_id", "AWS_ACCESS_KEY_ID")?,
            secret: required(&config.secret_access_key, "secret_access_key", "AWS_SECRET_ACCESS_KEY")?,
            session_token: variable("AWS_SESSION_TOKEN").filter(|_| config.access_key_id.is_none()),
            patience: Patience::default(),
        })
    }

    /// Calls `see` with the name and the size of each object that has a hashed key.
    pub fn list(&self, see: &mut dyn FnMut(&str, u64)) -> io::Result<()> {
        let first = format!("/{}?list-type=2&prefix={}", self.name, encode(self.prefix.as_bytes()));
        let mut target = first.clone();
        for _ in 0..PAGES_MAX {
            let (_, page) = self.call(Method::GET, &target, "")?;
            if !page.contains("<ListBucketResult") {
                return Err(self.error("its answer is no list of objects: is this an S3 server?"));
            }
            for object in page.split("<Contents>").skip(1) {
                let key = element(object, "Key").and_then(|key| key.strip_prefix(&self.prefix));
                if let Some(name) = key.and_then(|key| plain(key.as_bytes())) {
                    see(
                        &String::from_utf8_lossy(name),
                        element(object, "Size").and_then(|size| size.parse().ok()).unwrap_or(0),
                    );
                }
            }
            match element(&page, "NextContinuationToken").filter(|_| element(&page, "IsTruncated") == Some("true")) {
                Some(token) => target = format!("{first}&continuation-token={}", encode(token.as_bytes())),
                None => return Ok(()),
            }
        }
        Err(self.error("there are too many objects: give the backups a prefix of their own"))
    }

    pub fn upload(&self, name: &str, file: &File) -> io::Result<()> {
        let (path, length) = (self.path(name), file.metadata()?.len());
        if length <= PART_BYTES {
            return self.call(Method::PUT, &path, read_part(file, length)?).map(drop);
        }
        let (_, begun) = self.call(Method::POST, &format!("{path}?uploads="), "")?;
        let id = element(&begun, "UploadId").ok_or_else(|| self.error("it began no upload"))?;
        let upload = format!("{path}?uploadId={}", encode(id.as_bytes()));
        let uploaded = self.upload_parts(&upload, file, length).and_then(|parts| {
            // If the answer to the last call was lost, its repetition finds the upload gone, and the object there.
            self.complete(&upload, &parts).or_else(|error| self.has_object(&path, length).then_some(()).ok_or(error))
        });
        uploaded.inspect_err(|_| {
            let _ = self.call(Method::DELETE, &upload, ""); // the first error is the one to report
        })
    }

    /// Returns the list of the parts, in XML.
    fn upload_parts(&self, upload: &str, file: &File, length: u64) -> io::Result<String> {
        let (part_bytes, mut parts) = (PART_BYTES.max(length.div_ceil(PARTS_MAX)), String::new());
        for number in 1..=length.div_ceil(part_bytes) {
            let (headers, _) =
                self.call(Method::PUT, &format!("{upload}&partNumber={number}"), read_part(file, part_bytes)?)?;
            let tag = headers.get(ETAG).and_then(|tag| tag.to_str().ok()).unwrap_or_default();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        }
        Ok(parts)
    }

    fn complete(&self, upload: &str, parts: &str) -> io::Result<()> {
        let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let (_, answer) = self.call(Method::POST, upload, list)?;
        if answer.contains("<CompleteMultipartUploadResult") { Ok(()) } else { Err(self.error("it ended no upload")) }
    }

    fn has_object(&self, path: &str, length: u64) -> bool {
        let found = self.call(Method::HEAD, path, "");
        found.is_ok_and(|(headers, _)| headers.get(CONTENT_LENGTH) == Some(&length.into()))
    }

    pub fn download(&self, name: &str, out: &mut dyn Write) -> io::Result<()> {
        Call::download(&self.path(name), out).send(self).map(drop)
    }

    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.call(Method::DELETE, &self.path(name), "").map(drop)
    }

    fn path(&self, name: &str) -> String {
        format!("/{}/{}{}", self.name, self.prefix, String::from_utf8_lossy(&hashed(name.as_bytes(), HASH_DIGITS)))
    }

    fn call(&self, method: Method, target: &str, body: impl Into<Bytes>) -> io::Result<(HeaderMap, String)> {
        Call::new(method, target, body).send(self)
    }

    fn error(&self, why: impl Display) -> io::Error {
        io::Error::other(format!("{self:?}: {why}"))
    }
}

fn read_part(file: &File, bytes: u64) -> io::Result<Vec<u8>> {
    let mut part = Vec::with_capacity(bytes as usize);
    file.take(bytes).read_to_end(&mut part)?;
    Ok(part)
}

/// The text of the first XML element of this name. The keys of backups have nothing that XML escapes.
fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
