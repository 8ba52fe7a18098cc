//! The server's side of a handshake.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoClientAuth, ServerSessionMemoryCache, StoresServerSessions};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, HandshakeKind, ServerConfig, SignatureScheme,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{FallibleAccept, TlsAcceptor};
use webpki::KeyUsage;

use crate::chain::{self, Chain};
use crate::ecdsa::ALGORITHMS;
use crate::error::explain;
use crate::restated::restated_leaf;
use crate::sni::ByName;
use crate::{Certificate, Error, Identity, Policy, Stream, Trust};

/// How long a handshake may take, as in etcd.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long, and for how many bytes, the server waits for a refused client to close the connection.
const LINGER: (Duration, u64) = (Duration::from_millis(500), 64 << 10);
/// How many sessions an acceptor keeps for resumption, as rustls does.
const SESSIONS_MAX: usize = 256;
/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Which clients a server accepts.
#[derive(Clone, Debug)]
pub enum Clients {
    /// All. They are not asked for a certificate.
    Any,
    /// Those with a trusted certificate, and those without any.
    Optional(Trust),
    /// Those with a trusted certificate.
    Trusted(Trust),
    /// Those with a trusted certificate that is valid for one of these host names or IP addresses.
    Named(Trust, Vec<String>),
}

/// Accepts TLS connections. Sessions can be resumed only with the acceptor that began them, so a new acceptor verifies everybody again.
#[derive(Clone, Debug)]
pub struct Acceptor {
    pub(crate) config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Acceptor {
    /// An acceptor that shows `identity` and offers the protocols `alpn`, the preferred one first.
    ///
    /// # Errors
    /// When the policy allows nothing, or an allowed name is no host name.
    pub fn new(identity: &Identity, clients: Clients, policy: &Policy, alpn: &[&[u8]]) -> Result<Self, Error> {
        let verifier: Arc<dyn ClientCertVerifier> = match clients {
            Clients::Any => Arc::new(NoClientAuth),
            Clients::Optional(trust) => Arc::new(Verifier { is_mandatory: false, ..Verifier::new(trust, &[])? }),
            Clients::Trusted(trust) => Arc::new(Verifier::new(trust, &[])?),
            Clients::Named(trust, names) => Arc::new(Verifier::new(trust, &names)?),
        };
        let builder = policy.server()?.with_client_cert_verifier(Arc::clone(&verifier));
        let mut config = builder.with_cert_resolver(identity.resolver());
        config.session_storage = Arc::new(Sessions::default());
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        Ok(Self { config: Arc::new(config), verifier })
    }

    /// The same acceptor, which shows each client the identity for the name that the client asks for (SNI), and otherwise the first.
    #[must_use]
    pub fn with_identities(mut self, identities: &[Identity]) -> Self {
        Arc::make_mut(&mut self.config).cert_resolver = Arc::new(ByName::new(identities));
        self
    }

    /// Does the handshake, within [`HANDSHAKE_TIMEOUT`].
    ///
    /// # Errors
    /// When it fails. The kind is `InvalidData` if one side refused the other, and the text then says what to do.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        let handshake = Box::pin(TlsAcceptor::from(Arc::clone(&self.config)).accept(socket).into_fallible());
        Self::finish(handshake).await
    }

    pub(crate) async fn finish(handshake: Pin<Box<FallibleAccept<TcpStream>>>) -> io::Result<Stream> {
        match timeout(HANDSHAKE_TIMEOUT, handshake).await? {
            Ok(tls) => {
                let is_resumed = tls.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed);
                let stream = Stream::tls(tls.into());
                // rustls does not verify a resumed session, which could otherwise outlive its certificate for ever.
                if is_resumed && let Some(certificate) = stream.peer_certificate() {
                    certificate.check_dates().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                }
                Ok(stream)
            }
            Err((error, mut socket)) => {
                // Closing a socket with unread bytes resets the connection, and the client would miss the alert that says why.
                let _ = socket.shutdown().await;
                let _ = timeout(LINGER.0, tokio::io::copy(&mut socket.take(LINGER.1), &mut tokio::io::sink())).await;
                Err(explain(error))
            }
        }
    }

    /// Checks the chain of a client that another acceptor let in, so that its connection can end when it is no longer trusted.
    ///
    /// # Errors
    /// When this acceptor would refuse the client.
    pub fn verify(&self, chain: &[Certificate]) -> Result<(), Error> {
        let chain: Vec<_> = chain.iter().map(|certificate| CertificateDer::from(&certificate.der[..])).collect();
        let verified = match chain.split_first() {
            Some((leaf, rest)) if self.verifier.offer_client_auth() => {
                self.verifier.verify_client_cert(leaf, rest, UnixTime::now()).map(drop)
            }
            None if self.verifier.client_auth_mandatory() => Err(rustls::Error::NoCertificatesPresented),
            _ => Ok(()),
        };
        verified.map_err(Error::advising)
    }
}

/// Waits for the client's first byte, without consuming it, and says whether a TLS handshake begins.
///
/// # Errors
/// When the connection ends, or stays silent for [`HANDSHAKE_TIMEOUT`].
pub async fn starts_with_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    let len = timeout(HANDSHAKE_TIMEOUT, socket.peek(&mut first)).await??;
    if len == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(first == [HANDSHAKE_RECORD]) }
}

/// rustls's cache, which takes 30 KB from its first session on. Most of thousands of sites have no client for long.
#[derive(Debug, Default)]
struct Sessions(OnceLock<Arc<ServerSessionMemoryCache>>);

impl StoresServerSessions for Sessions {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.0.get_or_init(|| ServerSessionMemoryCache::new(SESSIONS_MAX)).put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get()?.get(key)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get()?.take(key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    /// The CAs that clients are told of.
    hints: Vec<DistinguishedName>,
    /// If there are any, the certificate must be valid for one of them.
    names: Vec<ServerName<'static>>,
    is_mandatory: bool,
}

impl Verifier {
    fn new(trust: Trust, names: &[String]) -> Result<Self, Error> {
        // Some clients send a certificate only if its issuer is listed, or if the list is empty.
        let has_only_cas = trust.certificates().iter().all(|trusted| trusted.is_ca);
        let hints = if has_only_cas { trust.roots.subjects() } else { Vec::new() };
        let parse = |name: &String| {
            ServerName::try_from(name.clone())
                .map_err(|_| Error::Invalid(format!("`{name}` cannot be allowed: use a host name or an IP address")))
        };
        Ok(Self { trust, hints, names: names.iter().map(parse).collect::<Result<_, _>>()?, is_mandatory: true })
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.trust.verify(Chain { leaf, intermediates }, KeyUsage::client_auth(), now)?;
        if self.names.is_empty() || self.names.iter().any(|name| chain::verify_name(leaf, name).is_ok()) {
            Ok(ClientCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, &restated_leaf(certificate), signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, &restated_leaf(certificate), signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
