//! The key that signs a request. It comes from the settings, or from a file or an issuer that they name.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use quorate_runtime::clock;
use quorate_sigv4::{self as sigv4, Authorization};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::endpoint::Target;
use crate::issuers::Issuer;
use crate::temporary::Temporary;

/// For how long a key from a file is used before the file is read again.
const REREAD_AFTER: Duration = Duration::from_secs(1);
/// What stands for a session token in an error.
const HIDDEN: &str = "(hidden)";

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// Its name.
    pub id: String,
    /// Its secret.
    pub secret: String,
    /// What a temporary key also has.
    pub session_token: Option<String>,
}

/// Where a key comes from.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// The settings.
    Given(Key),
    /// A file like `~/.aws/credentials`, which some program may renew.
    File {
        /// The file.
        path: PathBuf,
        /// Its section.
        profile: String,
    },
    /// The place where the node runs.
    Issued(Issuer),
}

/// The current key of a source.
pub(crate) enum Keys {
    Given(Key),
    File(KeyFile),
    Issued(Issuer, Temporary),
}

pub(crate) struct KeyFile {
    path: PathBuf,
    profile: String,
    /// With the time when it was read.
    current: Mutex<(Key, Instant)>,
}

impl Keys {
    /// The error is the reason.
    pub fn new(source: KeySource) -> Result<Self, String> {
        Ok(match source {
            KeySource::Given(key) => Self::Given(key.checked()?),
            KeySource::File { path, profile } => {
                let current = Mutex::new((read_file(&path, &profile)?, Instant::now()));
                Self::File(KeyFile { path, profile, current })
            }
            KeySource::Issued(issuer) => Self::Issued(issuer, Temporary::default()),
        })
    }
}

impl KeyFile {
    /// The last key stays in use while the file has none, as when it is being written.
    pub async fn current(&self) -> Key {
        let mut current = self.current.lock().await;
        if current.1.elapsed() >= REREAD_AFTER {
            let (path, profile) = (self.path.clone(), self.profile.clone());
            if let Ok(Ok(key)) = tokio::task::spawn_blocking(move || read_file(&path, &profile)).await {
                current.0 = key;
            }
            current.1 = Instant::now();
        }
        current.0.clone()
    }
}

const FILE_BYTES_MAX: usize = 1 << 20;

fn read_file(path: &Path, profile: &str) -> Result<Key, String> {
    let text = quorate_text_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let lacking = || format!("{} has no aws_access_key_id and aws_secret_access_key in [{profile}]", path.display());
    parse(&text, profile).ok_or_else(lacking)?.checked()
}

pub(crate) fn parse(file: &str, profile: &str) -> Option<Key> {
    let (mut section, mut values) = ("", BTreeMap::new());
    for line in file.lines().map(str::trim) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim().strip_prefix("profile ").unwrap_or(name).trim();
        } else if let Some((name, value)) = line.split_once('=').filter(|_| section == profile) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    let id = values.remove("aws_access_key_id")?;
    let secret = values.remove("aws_secret_access_key")?;
    Some(Key { id, secret, session_token: values.remove("aws_session_token").filter(|token| !token.is_empty()) })
}

impl Key {
    fn checked(self) -> Result<Self, String> {
        let is_word = |text: &String| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if ![&self.id, &self.secret].into_iter().chain(&self.session_token).all(is_word) {
            return Err("a key's id, secret and token must be ASCII without spaces, and not empty".to_owned());
        }
        Ok(self)
    }

    /// Signs a request that has its `Host`, with all its headers. Returns `None` if one of them is not ASCII.
    pub(crate) fn sign(&self, request: &mut Request<Bytes>, target: &Target<'_>) -> Option<()> {
        let payload_hash = &sigv4::sha256_hex(request.body());
        let headers = request.headers_mut();
        headers.remove(AUTHORIZATION);
        headers.insert(sigv4::DATE_HEADER, sigv4::timestamp(clock::wall_ms() / 1000).parse().ok()?);
        if target.signing_name == "s3" {
            headers.insert("x-amz-content-sha256", payload_hash.parse().ok()?);
        }
        if let Some(token) = &self.session_token {
            headers.insert("x-amz-security-token", token.parse().ok()?);
        }
        let covered =
            sigv4::Request { method: request.method(), uri: request.uri(), headers: request.headers(), payload_hash };
        let signature = Authorization::sign(&covered, &self.id, &self.secret, target.region, target.signing_name)?;
        request.headers_mut().insert(AUTHORIZATION, HeaderValue::try_from(signature.to_string()).ok()?);
        Some(())
    }

    /// The body of an error without the session token. AWS quotes a request's headers if its signature is wrong, and the text becomes a cause.
    pub(crate) fn without_token(&self, body: Bytes) -> Bytes {
        let token = self.session_token.as_deref().filter(|token| !token.is_empty());
        let (Some(token), Ok(text)) = (token, str::from_utf8(&body)) else { return body };
        let in_json = token.replace('/', "\\/");
        text.replace(token, HIDDEN).replace(&in_json, HIDDEN).into()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).finish_non_exhaustive()
    }
}
