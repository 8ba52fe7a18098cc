//! The beginning of a connection to a target: its name, TCP, the PROXY header, then TLS, all within `timeouts.connect`.
//!
//! Health checks take the same way as requests, so that a check fails when requests would.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_service_catalog::{Protocol, ProxyProtocol, Service, TargetProtocol, TargetTls};
use quorate_tls::{Connector, H2, HTTP1, Servers, Trust};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Stream;
use super::credentials::Credentials;
use super::names::Names;
use super::proxy_protocol::{self, Origin};

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Opens connections to the targets of one service.
#[derive(Clone)]
pub struct Dialer {
    id: u64,
    settings: Settings,
    patience: Duration,
    names: Arc<Names>,
    credentials: Option<Arc<Credentials<Connectors>>>,
}

/// What makes connections differ.
#[derive(Clone, PartialEq)]
struct Settings {
    tls: Option<TargetTls>,
    proxy_protocol: Option<ProxyProtocol>,
    /// What ALPN offers; nothing for a service of layer 4.
    speaks: Option<TargetProtocol>,
}

struct Connectors {
    without_alpn: Connector,
    http1: Connector,
    http2: Connector,
}

impl Dialer {
    /// The dialer of a service. It keeps what `previous` knows, as far as the settings are the same.
    ///
    /// # Errors
    /// When a file cannot be used. The text says what to do.
    pub fn new(service: &Service, previous: Option<&Self>) -> Result<Self, String> {
        let speaks = matches!(service.protocol, Protocol::Http | Protocol::Http2).then_some(service.target_protocol);
        let settings =
            Settings { tls: service.target_tls.clone(), proxy_protocol: service.send_proxy_protocol, speaks };
        let patience = service.timeouts.connect;
        if let Some(previous) = previous.filter(|previous| previous.settings == settings) {
            return Ok(Self { patience, ..previous.clone() });
        }
        let credentials = settings.tls.as_ref().map(credentials).transpose()?.map(Arc::new);
        let names = previous.map_or_else(Arc::default, |previous| Arc::clone(&previous.names));
        Ok(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), settings, patience, names, credentials })
    }

    /// Differs between two dialers if connections of one must not stand in for those of the other.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether a connection names its client in a PROXY header, and so must not carry the requests of another client.
    #[must_use]
    pub fn is_per_client(&self) -> bool {
        self.settings.proxy_protocol.is_some()
    }

    /// Connects for a client, or without an `origin` for the proxy itself.
    ///
    /// # Errors
    /// When the target cannot be reached in time, or the TLS handshake fails. Nothing of the client's was sent.
    pub(crate) async fn open(
        &self,
        address: &str,
        origin: Option<Origin<'_>>,
        speaks: Option<TargetProtocol>,
    ) -> io::Result<Stream> {
        let opening = async {
            let mut socket = self.connect(address, None).await?;
            if let Some(version) = self.settings.proxy_protocol {
                let own = (socket.local_addr()?, socket.peer_addr()?);
                socket.write_all(&proxy_protocol::header(version, origin, own)?).await?;
            }
            let Some(credentials) = &self.credentials else { return Ok(Stream::Plain(socket)) };
            let connectors = credentials.current();
            let connector = match speaks {
                None => &connectors.without_alpn,
                Some(TargetProtocol::Http1) => &connectors.http1,
                Some(TargetProtocol::Http2) => &connectors.http2,
            };
            let name = self.server_name().map(|name| format!("[{name}]"));
            let stream = connector.handshake(name.as_deref().unwrap_or(address), socket).await;
            stream.map_err(|error| io::Error::new(error.kind(), format!("the TLS handshake failed: {error}")))
        };
        Box::pin(timeout(self.patience, opening)).await?
    }

    /// Only TCP, to `port` if one is given. The addresses of a name are tried in turn, each with an equal share of the time.
    pub(crate) async fn connect(&self, address: &str, port: Option<u16>) -> io::Result<TcpStream> {
        let addresses = self.resolve(address).await?;
        let share = self.patience / addresses.len() as u32;
        let mut failure = io::ErrorKind::HostUnreachable.into();
        for mut address in addresses.iter().copied() {
            address.set_port(port.unwrap_or(address.port()));
            match timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return socket.set_nodelay(true).map(|()| socket),
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }

    /// The addresses of `host:port`, of which there is at least one.
    pub(crate) async fn resolve(&self, address: &str) -> io::Result<Arc<[SocketAddr]>> {
        match address.parse::<SocketAddr>() {
            Ok(address) => Ok(Arc::new([address])),
            Err(_) => timeout(self.patience, self.names.resolve(address)).await?,
        }
    }

    /// The addresses of `host:port` that are known without waiting. Asking keeps them fresh.
    pub(crate) fn known_addresses(&self, address: &str) -> Arc<[SocketAddr]> {
        match address.parse::<SocketAddr>() {
            Ok(address) => Arc::new([address]),
            Err(_) => self.names.known(address),
        }
    }

    /// What the targets speak, if the service is one of HTTP.
    pub(crate) fn speaks(&self) -> Option<TargetProtocol> {
        self.settings.speaks
    }

    /// The name that all targets have in TLS, if the service gives one.
    pub(crate) fn server_name(&self) -> Option<&str> {
        self.settings.tls.as_ref()?.server_name.as_deref()
    }

    /// Takes over certificates that have changed, and forgets the names of former targets. It reads files, so it may block.
    pub fn reload(&self, service: &str) {
        self.names.forget_unused();
        if let Some(credentials) = &self.credentials {
            credentials.reload(service);
        }
    }
}

fn credentials(tls: &TargetTls) -> Result<Credentials<Connectors>, String> {
    if tls.cert.is_some() != tls.key.is_some() {
        return Err("a client certificate needs its key: name both cert and key in target_tls, or neither".into());
    }
    if let Some(name) = &tls.server_name {
        rustls::pki_types::ServerName::try_from(name.as_str())
            .map_err(|_| format!("target_tls.server_name cannot be `{name}`: use a host name without a port"))?;
    }
    let pair = tls.cert.iter().zip(&tls.key).map(|(cert, key)| (cert.as_ref(), key.as_ref()));
    Credentials::new(pair, tls.ca.as_ref().map(AsRef::as_ref), |identities, trust| {
        let connector = Connector::new(Servers::Named(trust.unwrap_or_else(Trust::system)), identities.first());
        Ok(Connectors {
            http1: connector.with_alpn(&[HTTP1]),
            http2: connector.with_alpn(&[H2]),
            without_alpn: connector,
        })
    })
}
