//! The versions of TLS and the cipher suites that a server allows, under the names that etcd uses.

use std::str::FromStr;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ServerConfig, SupportedCipherSuite, WantsVerifier};

use crate::Error;
use crate::ecdsa::{ALGORITHMS, Keys};

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// `TLS1.2`.
    Tls12,
    /// `TLS1.3`.
    Tls13,
}

impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.to_ascii_uppercase().as_str() {
            "TLS1.2" => Ok(Self::Tls12),
            "TLS1.3" => Ok(Self::Tls13),
            _ => Err(Error::Invalid(format!("`{text}` is not a supported version of TLS: use TLS1.2 or TLS1.3"))),
        }
    }
}

/// What a server allows. The default is TLS 1.2 and 1.3 with all supported suites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The oldest allowed version.
    pub version_min: Option<Version>,
    /// The newest allowed version.
    pub version_max: Option<Version>,
    /// The suites allowed for TLS 1.2, by Go's names; all if this is empty. As in Go, the suites of TLS 1.3 are always allowed.
    pub cipher_suites: Vec<String>,
    /// Whether keys are exchanged only with X25519 and P-256. rustls prefers P-384 whenever a client lists it, which costs a second round
    /// trip and four times the processor time.
    pub omits_p384: bool,
}

impl Policy {
    /// The listed suites that are not supported, and therefore ignored. Lists made for etcd often have some.
    #[must_use]
    pub fn unsupported_suites(&self) -> Vec<&str> {
        let supported = provider().cipher_suites;
        let names = self.cipher_suites.iter().map(String::as_str);
        names.filter(|name| !supported.iter().any(|suite| is_named(suite, name))).collect()
    }

    pub(crate) fn server(&self) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, Error> {
        let mut provider = provider();
        provider.kx_groups.retain(|group| !self.omits_p384 || group.name() != kx_group::SECP384R1.name());
        if !self.cipher_suites.is_empty() {
            if self.unsupported_suites().len() == self.cipher_suites.len() {
                let names: Vec<_> = provider.cipher_suites.iter().map(name).collect();
                return Err(Error::Invalid(format!("no listed cipher suite is supported: use {}", names.join(", "))));
            }
            let is_listed = |suite: &SupportedCipherSuite| self.cipher_suites.iter().any(|name| is_named(suite, name));
            provider.cipher_suites.retain(|suite| suite.tls13().is_some() || is_listed(suite));
        }
        let allowed = self.version_min.unwrap_or(Version::Tls12)..=self.version_max.unwrap_or(Version::Tls13);
        let versions = [(Version::Tls13, &TLS13), (Version::Tls12, &TLS12)].into_iter();
        let versions: Vec<_> =
            versions.filter_map(|(ours, theirs)| allowed.contains(&ours).then_some(theirs)).collect();
        ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&versions).map_err(|_| {
            Error::Invalid("the allowed TLS versions and cipher suites exclude each other: allow more of them".into())
        })
    }
}

fn name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Go also knows the ChaCha20 suites without their hash.
fn is_named(suite: &SupportedCipherSuite, text: &str) -> bool {
    let name = name(suite);
    name == text.trim() || name.replace("POLY1305_SHA256", "POLY1305") == text.trim()
}

/// The algorithms of ring, and those of `ecdsa`. A client offers its key for the first key exchange, which is the fastest.
pub(crate) fn provider() -> CryptoProvider {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, signature_verification_algorithms: *ALGORITHMS, key_provider: &Keys, ..ring() }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but there is no other way to its provider")]
pub(crate) fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
