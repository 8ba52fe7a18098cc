//! Proves to a CA that this server has a domain, by ACME's challenge TLS-ALPN-01.
//!
//! The CA asks for the protocol `acme-tls/1`, and gets a self-signed certificate with the digest of a secret. Its handshake has settings
//! of its own, so it works on a port that demands client certificates, and it carries no data.
//!
//! Source: RFC 8737.

use std::sync::Arc;

use rcgen::{CertificateParams, CustomExtension};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::issue::cannot_issue;
use crate::policy::provider;
use crate::{Error, Key, Policy};

/// The name of the challenge in ALPN.
pub(crate) const ACME_TLS: &[u8] = b"acme-tls/1";

/// The answer to the challenge of one domain.
#[derive(Clone, Debug)]
pub struct Proof(pub(crate) Arc<ServerConfig>);

impl Proof {
    /// The answer for a domain in lower case.
    ///
    /// # Errors
    /// When the domain is not ASCII, or the system gives no random numbers.
    pub fn new(domain: &str, key_authorization: &str) -> Result<Self, Error> {
        let digest = ring::digest::digest(&ring::digest::SHA256, key_authorization.as_bytes());
        let mut parameters = CertificateParams::new([domain.to_owned()]).map_err(cannot_issue)?;
        parameters.custom_extensions.push(CustomExtension::new_acme_identifier(digest.as_ref()));
        let Key(key) = Key::generate()?;
        let certificate = parameters.self_signed(&key).map_err(cannot_issue)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let key = provider().key_provider.load_private_key(key.into()).map_err(cannot_issue)?;
        // No `Identity`, since rustls does not parse a certificate with a critical extension that it does not know.
        let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.der().clone()], key));
        let mut config = Policy::default().server()?.with_no_client_auth().with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![ACME_TLS.to_vec()];
        Ok(Self(Arc::new(config)))
    }
}
