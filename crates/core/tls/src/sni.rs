//! Chooses among a server's certificates by the name that the client asks for (SNI, RFC 6066, section 3).
//!
//! The exact name comes first, then a wildcard, which stands for one label (RFC 9525, section 6.3), then all certificates in their
//! order. Among equals, the first wins whose key the client supports, so a name can have both an ECDSA and an RSA certificate.
//!
//! Rejected: rustls's `ResolvesServerCertUsingSni`, which knows neither wildcards nor a default.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::Identity;

#[derive(Debug)]
pub(crate) struct ByName {
    /// By each subject alternative name, in lower case.
    named: BTreeMap<String, Vec<Arc<CertifiedKey>>>,
    all: Vec<Arc<CertifiedKey>>,
}

impl ByName {
    pub(crate) fn new(identities: &[Identity]) -> Self {
        let mut named = BTreeMap::<_, Vec<_>>::new();
        for identity in identities {
            for host in &identity.certificate().hosts {
                named.entry(host.to_ascii_lowercase()).or_default().push(Arc::clone(&identity.key));
            }
        }
        Self { named, all: identities.iter().map(|identity| Arc::clone(&identity.key)).collect() }
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        let wildcard = name.split_once('.').and_then(|(_, parent)| self.named.get(&format!("*.{parent}")));
        let mut candidates = self.named.get(&name).into_iter().chain(wildcard).flatten().chain(&self.all);
        let is_supported = |key: &&Arc<CertifiedKey>| key.key.choose_scheme(hello.signature_schemes()).is_some();
        candidates.find(is_supported).or(self.all.first()).cloned()
    }
}
