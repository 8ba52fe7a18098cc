//! Proves to a CA that this server has a domain, by ACME's challenge TLS-ALPN-01.
//!
//! The CA asks for the protocol `acme-tls/1`, and gets a self-signed certificate with the digest of a secret. Its handshake has settings
//! of its own, so it works on a port that demands client certificates, and it carries no data.
//!
//! Source: RFC 8737.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::ClientHello;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use crate::error::explain;
use crate::issue::cannot_issue;
use crate::policy::provider;
use crate::{Acceptor, Error, HANDSHAKE_TIMEOUT, Policy, Stream};

/// The name of the challenge in ALPN.
const ACME_TLS: &[u8] = b"acme-tls/1";

/// The answers to the challenges of some domains.
#[derive(Debug, Default)]
pub struct Proofs(BTreeMap<String, Arc<ServerConfig>>);

impl Proofs {
    /// Adds the answer for a domain in lower case.
    ///
    /// # Errors
    /// When the domain is not ASCII, or the system gives no random numbers.
    pub fn add(&mut self, domain: &str, key_authorization: &str) -> Result<(), Error> {
        let digest = ring::digest::digest(&ring::digest::SHA256, key_authorization.as_bytes());
        let mut parameters = CertificateParams::new([domain.to_owned()]).map_err(cannot_issue)?;
        parameters.custom_extensions.push(CustomExtension::new_acme_identifier(digest.as_ref()));
        let key = KeyPair::generate().map_err(cannot_issue)?;
        let certificate = parameters.self_signed(&key).map_err(cannot_issue)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let key = provider().key_provider.load_private_key(key.into()).map_err(cannot_issue)?;
        // No `Identity`, since rustls does not parse a certificate with a critical extension that it does not know.
        let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.der().clone()], key));
        let mut config = Policy::default().server()?.with_no_client_auth().with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![ACME_TLS.to_vec()];
        self.0.insert(domain.to_owned(), Arc::new(config));
        Ok(())
    }

    /// Answers a client that asks for one of the proofs, and leaves any other to `others`. There is no stream after a proof, and
    /// without `others`.
    ///
    /// # Errors
    /// As for [`Acceptor::accept`].
    pub async fn accept(&self, socket: TcpStream, others: Option<&Acceptor>) -> io::Result<Option<Stream>> {
        let opening = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket);
        let opened = timeout(HANDSHAKE_TIMEOUT, opening).await?.map_err(explain)?;
        let proof = self.asked_by(&opened.client_hello());
        let finish = |config| Acceptor::finish(Box::pin(opened.into_stream(config).into_fallible()));
        match (proof, others) {
            (Some(proof), _) => {
                let mut stream = finish(proof).await?;
                let _ = timeout(HANDSHAKE_TIMEOUT, stream.shutdown()).await; // the CA may have left already
                Ok(None)
            }
            (None, Some(others)) => finish(Arc::clone(&others.config)).await.map(Some),
            (None, None) => Ok(None),
        }
    }

    fn asked_by(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        let proof = self.0.get(&hello.server_name()?.to_ascii_lowercase())?;
        hello.alpn()?.eq([ACME_TLS]).then(|| Arc::clone(proof))
    }
}
