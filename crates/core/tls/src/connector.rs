//! The client's side of a handshake.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use webpki::KeyUsage;

use crate::chain::{self, Chain};
use crate::ecdsa::ALGORITHMS;
use crate::error::explain;
use crate::policy::provider;
use crate::restated::restated_leaf;
use crate::{Certificate, Error, HANDSHAKE_TIMEOUT, Identity, Stream, Trust};

/// Which servers a client accepts.
#[derive(Clone, Debug)]
pub enum Servers {
    /// Those with a trusted certificate for the host that was dialled.
    Named(Trust),
    /// The same, and those whose own certificate is one of the trusted ones, whatever its names.
    NamedOrListed(Trust),
    /// Those with a trusted certificate for any name. The caller checks [`Stream::peer_certificate`].
    Trusted(Trust),
    /// The same, where the server sends the CA in its chain, and the client knows only the CA's [`Certificate::fingerprint`].
    Pinned([u8; 32]),
    /// All. Anybody on the path can pose as the server.
    Any,
}

/// What etcdctl's flags of the same names say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientOptions {
    /// The file with the trusted CAs; by default those of the operating system.
    pub cacert: Option<PathBuf>,
    /// The file with the client's certificate.
    pub cert: Option<PathBuf>,
    /// The file with the key of `cert`.
    pub key: Option<PathBuf>,
    /// Whether any server is accepted.
    pub insecure_skip_tls_verify: bool,
}

impl ClientOptions {
    /// Reads the files.
    ///
    /// # Errors
    /// When a file cannot be used, or only one of `cert` and `key` is given.
    pub fn connector(&self) -> Result<Connector, Error> {
        let identity = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some(Identity::read(cert, key)?),
            (None, None) => None,
            _ => return Err(Error::Invalid("a client certificate needs its key: name both files, or neither".into())),
        };
        let servers = match &self.cacert {
            _ if self.insecure_skip_tls_verify => Servers::Any,
            Some(cacert) => Servers::Named(Trust::read(cacert)?),
            None => Servers::Named(Trust::system()),
        };
        Ok(Connector::new(servers, identity.as_ref()))
    }
}

/// Opens TLS connections.
#[derive(Clone, Debug)]
pub struct Connector(pub(crate) Arc<ClientConfig>);

impl Connector {
    /// A connector that shows `identity` to servers that ask for one. It offers no protocol in ALPN, which HTTP servers take as HTTP/1.1.
    #[must_use]
    pub fn new(servers: Servers, identity: Option<&Identity>) -> Self {
        let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has suites for TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));
        Self(Arc::new(match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
            None => builder.with_no_client_auth(),
        }))
    }

    /// The same connector, offering these protocols. gRPC needs [`crate::H2`].
    #[must_use]
    pub fn with_alpn(&self, alpn: &[&[u8]]) -> Self {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        Self(Arc::new(config))
    }

    /// Does the handshake on a socket that is connected to `address` (`host:port`), within [`HANDSHAKE_TIMEOUT`]. In TLS 1.3, a client
    /// whose certificate is refused learns that only from its first read.
    ///
    /// # Errors
    /// When it fails. The kind is `InvalidData` if one side refused the other, and the text then says what to do.
    pub async fn handshake(&self, address: &str, socket: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host_of(address).to_owned()).map_err(io::Error::other)?;
        let handshake = Box::pin(TlsConnector::from(Arc::clone(&self.0)).connect(name, socket));
        Ok(Stream::tls(timeout(HANDSHAKE_TIMEOUT, handshake).await?.map_err(explain)?.into()))
    }
}

/// The host in `host:port`, `[host]:port` or `host`.
#[must_use]
pub fn host_of(address: &str) -> &str {
    match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, _)) => host,
        None => address.rsplit_once(':').map_or(address, |(host, _)| host),
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |trust: &Trust| trust.verify(Chain { leaf, intermediates }, KeyUsage::server_auth(), now);
        match self {
            Self::NamedOrListed(trust) if trust.lists(leaf) => verify(trust)?,
            Self::Named(trust) | Self::NamedOrListed(trust) => {
                verify(trust).and_then(|()| chain::verify_name(leaf, name))?
            }
            Self::Trusted(trust) => verify(trust)?,
            Self::Pinned(fingerprint) => {
                let sent = intermediates.iter().filter_map(|der| Certificate::from_der(der).ok());
                let pinned = sent.filter(|certificate| certificate.fingerprint() == *fingerprint).collect();
                verify(&Trust::new(pinned).map_err(|_| CertificateError::UnknownIssuer)?)?;
            }
            Self::Any => {}
        }
        Ok(ServerCertVerified::assertion())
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
