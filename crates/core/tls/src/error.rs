//! Why files cannot be used and why handshakes fail, in words that say what to do.

use std::io;
use std::path::{Path, PathBuf};

use rustls::{AlertDescription, CertificateError};

use crate::certificate::date;

/// Why a certificate, a key or a setting cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot use {}: {cause}. Check the path and its permissions", path.display())]
    File {
        /// Which file.
        path: PathBuf,
        /// Why.
        cause: io::Error,
    },
    /// The content is wrong. The text says what to do.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    pub(crate) fn advising(error: rustls::Error) -> Self {
        Self::Invalid(advice(&error))
    }

    /// Names the file that the wrong content came from.
    pub(crate) fn in_file(self, path: &Path) -> Self {
        Self::Invalid(format!("{}: {self}", path.display()))
    }
}

/// Replaces an error of rustls by advice. Other errors stay as they are.
pub(crate) fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), advice(inner)),
        None => error,
    }
}

/// What went wrong with the other side, and what to do.
pub(crate) fn advice(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(error) => format!("its certificate {}", flaw(error)),
        rustls::Error::NoCertificatesPresented => "it sent no certificate: give it one from the trusted CA".into(),
        rustls::Error::AlertReceived(alert) => format!("it {} ({alert:?})", complaint(*alert)),
        rustls::Error::InvalidMessage(_) => "it does not speak TLS: check the port, and http:// or https://".into(),
        rustls::Error::PeerIncompatible(why) => {
            format!("it has no TLS version or cipher suite in common with us ({why:?}): allow more on one side")
        }
        other => other.to_string(),
    }
}

fn flaw(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}: renew it", date(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check the clocks, or wait", date(not_before.as_secs()))
        }
        CertificateError::Expired => "has expired: renew it".into(),
        CertificateError::NotValidYet => "is not valid yet: check the clocks, or wait".into(),
        CertificateError::Revoked => "was revoked: issue a new one".into(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is self-signed or from a CA that is not trusted: use one from the trusted CA, or add its CA to the CA file \
             (--cacert for clients)"
                .into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is made for another name than {}: use one of its names {presented:?}, or issue it again with that subjectAltName",
            expected.to_str()
        ),
        CertificateError::NotValidForName => {
            "is made for another name than the allowed ones: issue it with an allowed subjectAltName".into()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is made for another purpose: issue it with the usage clientAuth for a client, and serverAuth for a server".into()
        }
        other => format!("cannot be used ({other}): issue it with {KEY_KINDS}, and with {SIGNATURE_KINDS}"),
    }
}

/// The keys and the signatures that are supported.
pub(crate) const KEY_KINDS: &str = "a key of RSA (2048 to 4096 bits), P-256, P-384, P-521 or Ed25519";
pub(crate) const SIGNATURE_KINDS: &str = "a signature that uses SHA-256, SHA-384, SHA-512 or Ed25519";

fn complaint(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateRequired => "demands a client certificate: name one with --cert and --key",
        AlertDescription::CertificateExpired => {
            "says that our certificate has expired or is not valid yet: renew it, or check the clocks"
        }
        AlertDescription::CertificateRevoked => "says that our certificate was revoked: issue a new one",
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "does not trust the CA of our certificate: use a certificate from its CA, or give it ours"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "refuses our certificate: check its CA, names and usages",
        _ => "refuses the handshake: check the allowed TLS versions and cipher suites, and read its log",
    }
}
