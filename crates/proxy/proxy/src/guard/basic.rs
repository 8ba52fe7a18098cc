//! The rule `basic_auth`: a name and a password in `Authorization`. Source: RFC 7617.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use quorate_service_catalog::rules::BasicAuth;

use super::Denial;
use super::htpasswd::{File, Users};
use super::passwords::Busy;

/// The most for a name, a colon and a password. The time of SHA-crypt grows with the square of a password's length.
const CREDENTIALS_BYTES_MAX: usize = 512;

/// One rule `basic_auth`.
pub(crate) struct Basic {
    /// The value of `WWW-Authenticate`.
    pub challenge: HeaderValue,
    pub user_header: Option<HeaderName>,
    users: RwLock<Users>,
    file: Option<Mutex<File>>,
}

impl Basic {
    pub(super) fn new(settings: &BasicAuth) -> Result<Self, String> {
        let opened = settings.file.as_deref().map(File::open).transpose()?;
        let (file, users) = opened.map(|(file, users)| (Mutex::new(file), users)).unzip();
        let mut users = users.unwrap_or_default();
        for (name, hash) in &settings.users {
            users.add(name.as_bytes(), hash)?;
        }
        let realm = settings.realm.as_deref().unwrap_or("restricted").replace('\\', "\\\\").replace('"', "\\\"");
        let challenge = HeaderValue::try_from(format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
        let user_header = settings.user_header.as_deref().map(HeaderName::try_from).transpose();
        Ok(Self {
            challenge: challenge.map_err(|error| format!("realm: {error}"))?,
            user_header: user_header.map_err(|error| format!("user_header: {error}"))?,
            users: RwLock::new(users),
            file,
        })
    }

    /// Checks the request's password. Returns the user's name, if `user_header` asks for it.
    pub async fn check(&self, fields: &HeaderMap, client: IpAddr) -> Result<Option<HeaderValue>, Denial> {
        let mut values = fields.get_all(header::AUTHORIZATION).iter();
        // Of two, the target might believe the one that was not checked.
        let (Some(value), None) = (values.next(), values.next()) else { return Err(Denial::NoPassword) };
        let mut buffer = [0; CREDENTIALS_BYTES_MAX];
        let (name, password) = decode(value.as_bytes(), &mut buffer).ok_or(Denial::NoPassword)?;
        let user = || self.user_header.as_ref().and_then(|_| HeaderValue::from_bytes(name).ok());
        let (verifier, is_known) = {
            let users = self.users.read().unwrap_or_else(PoisonError::into_inner);
            match users.by_name.get(name) {
                Some(verifier) if verifier.remembers(password) => return Ok(user()),
                Some(verifier) => (verifier.clone(), true),
                None => (users.decoy.clone().ok_or(Denial::WrongPassword)?, false),
            }
        };
        // The decoy is a real user's hash, so the time must not tell whether a guess was that user's password.
        let password = if is_known { password.to_vec() } else { password.iter().map(|_| rand::random()).collect() };
        match Box::pin(verifier.verify(password, client)).await {
            Ok(true) if is_known => Ok(user()),
            Ok(_) => Err(Denial::WrongPassword),
            Err(Busy) => Err(Denial::Busy),
        }
    }

    /// Takes over a file that has changed. It may block.
    pub(super) fn reload(&self, service: &str) {
        let Some(file) = &self.file else { return };
        if let Some(mut users) = file.lock().unwrap_or_else(PoisonError::into_inner).poll(service) {
            // The old users are freed after the lock.
            std::mem::swap(&mut *self.users.write().unwrap_or_else(PoisonError::into_inner), &mut users);
        }
    }
}

/// The name and the password.
pub(crate) fn decode<'a>(value: &[u8], buffer: &'a mut [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (scheme, encoded) = value.split_at_checked("basic ".len())?;
    scheme.eq_ignore_ascii_case(b"basic ").then_some(())?;
    let encoded = encoded.trim_ascii();
    let encoded = encoded.strip_suffix(b"==").or_else(|| encoded.strip_suffix(b"=")).unwrap_or(encoded);
    let length = STANDARD_NO_PAD.decode_slice(encoded, buffer).ok()?;
    let colon = buffer[..length].iter().position(|&byte| byte == b':')?;
    Some((&buffer[..colon], &buffer[colon + 1..length]))
}
