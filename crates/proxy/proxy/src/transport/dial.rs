//! The beginning of a connection to a target: TCP or a Unix socket, the PROXY header, then TLS, all within `timeouts.connect`.
//!
//! Health checks take the same way as requests, so that a check fails when requests would.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_service_catalog::{Protocol, ProxyProtocol, Service, TargetProtocol, TargetTls};
use quorate_tls::{Connector, H2, HTTP1, Servers, Trust};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{sleep, timeout};

use super::Stream;
use super::credentials::Credentials;
use super::proxy_protocol::{self, Origin};
use crate::backend::{Endpoint, LiveTarget};

/// How soon a Unix socket whose queue is full is tried again.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Opens connections to the targets of one service.
#[derive(Clone)]
pub struct Dialer {
    id: u64,
    settings: Settings,
    patience: Duration,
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
        Ok(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), settings, patience, credentials })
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
        target: &LiveTarget,
        origin: Option<Origin<'_>>,
        speaks: Option<TargetProtocol>,
    ) -> io::Result<Stream> {
        let opening = async {
            let mut socket = self.connect(target, None).await?;
            if let Some(version) = self.settings.proxy_protocol {
                let own = match target.endpoint {
                    Endpoint::Unix(_) => ((Ipv4Addr::LOCALHOST, 0).into(), (Ipv4Addr::LOCALHOST, 0).into()),
                    _ => (socket.local_addr()?, socket.peer_addr()?),
                };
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
            let stream = connector.handshake(name.as_deref().unwrap_or(&target.address), socket).await;
            stream.map_err(|error| io::Error::new(error.kind(), format!("the TLS handshake failed: {error}")))
        };
        Box::pin(timeout(self.patience, opening)).await?
    }

    /// Only the socket: to `port` on the target's machine if one is given. A machine's addresses are tried in turn, each with an equal
    /// share of the time.
    pub(crate) async fn connect(&self, target: &LiveTarget, port: Option<u16>) -> io::Result<TcpStream> {
        let addresses = match (&target.endpoint, port) {
            (Endpoint::Unix(path), None) => return connect_unix(path).await,
            (Endpoint::Unix(_), Some(port)) => vec![(Ipv4Addr::LOCALHOST, port).into()],
            _ => self.resolve(target).await?,
        };
        let share = self.patience / addresses.len() as u32;
        let mut failure = io::ErrorKind::HostUnreachable.into();
        for mut address in addresses {
            address.set_port(port.unwrap_or(address.port()));
            match timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => return socket.set_nodelay(true).map(|()| socket),
                Ok(Err(error)) if target.ip.is_some() => {
                    failure = io::Error::new(error.kind(), format!("{error} at {address}"))
                }
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }

    /// The addresses of a target that is no Unix socket, of which there is at least one.
    pub(crate) async fn resolve(&self, target: &LiveTarget) -> io::Result<Vec<SocketAddr>> {
        timeout(self.patience, target.endpoint.resolve()).await?
    }

    /// What the targets speak, if the service is one of HTTP.
    pub(crate) fn speaks(&self) -> Option<TargetProtocol> {
        self.settings.speaks
    }

    /// The name that all targets have in TLS, if the service gives one.
    pub(crate) fn server_name(&self) -> Option<&str> {
        self.settings.tls.as_ref()?.server_name.as_deref()
    }

    /// Takes over certificates that have changed. It reads files, so it may block.
    pub fn reload(&self, service: &str) {
        if let Some(credentials) = &self.credentials {
            credentials.reload(service);
        }
    }
}

/// Reading, writing and closing are the same system calls as for TCP. So the socket takes the type of a TCP socket, and TLS, HTTP and the
/// relay need no second kind of stream. Only its addresses and TCP's options cannot be asked for.
async fn connect_unix(path: &Path) -> io::Result<TcpStream> {
    loop {
        match UnixStream::connect(path).await {
            // TCP would repeat its SYN. The caller limits the time.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => sleep(BUSY_PAUSE).await,
            connected => return TcpStream::from_std(OwnedFd::from(connected?.into_std()?).into()),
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
