//! The beginning of a connection to a target: TCP or a Unix socket, the PROXY header, then TLS, all within `timeouts.connect`.
//!
//! Health checks take the same way as requests, so that a check fails when requests would.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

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
    /// For a health check that has TLS of its own.
    check_credentials: Option<Arc<Credentials<Connectors>>>,
}

/// What makes connections differ.
#[derive(Clone, PartialEq)]
struct Settings {
    tls: Option<TargetTls>,
    check_has_tls: bool,
    check_ca: Option<PathBuf>,
    proxy_protocol: Option<ProxyProtocol>,
    /// What ALPN offers; nothing for a service of layer 4.
    speaks: Option<TargetProtocol>,
}

struct Connectors {
    without_alpn: Connector,
    http1: Connector,
    http2: Connector,
}

impl Connectors {
    fn of(connector: Connector) -> Self {
        Self { http1: connector.with_alpn(&[HTTP1]), http2: connector.with_alpn(&[H2]), without_alpn: connector }
    }

    async fn handshake(&self, address: &str, socket: TcpStream, speaks: Option<TargetProtocol>) -> io::Result<Stream> {
        let connector = match speaks {
            None => &self.without_alpn,
            Some(TargetProtocol::Http1) => &self.http1,
            Some(TargetProtocol::Http2) => &self.http2,
        };
        let stream = connector.handshake(address, socket).await;
        stream.map_err(|error| io::Error::new(error.kind(), format!("the TLS handshake failed: {error}")))
    }
}

impl Dialer {
    /// The dialer of a service. It keeps what `previous` knows, as far as the settings are the same.
    ///
    /// # Errors
    /// When a file cannot be used. The text says what to do.
    pub fn new(service: &Service, previous: Option<&Self>) -> Result<Self, String> {
        let speaks = matches!(service.protocol, Protocol::Http | Protocol::Http2).then_some(service.target_protocol);
        let check = service.health.as_ref();
        let (check_has_tls, check_ca) = (check.is_some_and(|it| it.tls), check.and_then(|it| it.ca.clone()));
        let settings = Settings {
            tls: service.target_tls.clone(),
            check_has_tls,
            check_ca,
            proxy_protocol: service.send_proxy_protocol,
            speaks,
        };
        let patience = service.timeouts.connect;
        if let Some(previous) = previous.filter(|previous| previous.settings == settings) {
            return Ok(Self { patience, ..previous.clone() });
        }
        let credentials = settings.tls.as_ref().map(credentials).transpose()?.map(Arc::new);
        let check_credentials = check_has_tls.then(|| {
            Credentials::new(std::iter::empty(), settings.check_ca.as_deref(), |_, trust| {
                Ok(Connectors::of(Connector::new(trust.map_or(Servers::Any, Servers::Trusted), None)))
            })
        });
        let check_credentials = check_credentials.transpose()?.map(Arc::new);
        Ok(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), settings, patience, credentials, check_credentials })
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
            let socket = self.introduce(target, origin).await?;
            let Some(credentials) = &self.credentials else { return Ok(Stream::Plain(socket)) };
            let name = self.server_name().map(|name| format!("[{name}]"));
            credentials.current().handshake(name.as_deref().unwrap_or(&target.address), socket, speaks).await
        };
        Box::pin(timeout(self.patience, opening)).await?
    }

    /// Connects for a health check that has TLS of its own, and asks for the certificate of `host`.
    pub(crate) async fn open_for_check(
        &self,
        target: &LiveTarget,
        port: Option<u16>,
        host: &str,
        speaks: Option<TargetProtocol>,
    ) -> io::Result<Stream> {
        let socket =
            if port.is_some() { self.connect(target, port).await? } else { self.introduce(target, None).await? };
        let credentials = self.check_credentials.as_ref().expect("the dialer is made anew when the check gets TLS");
        credentials.current().handshake(host, socket, speaks).await
    }

    /// The socket, after any PROXY header.
    async fn introduce(&self, target: &LiveTarget, origin: Option<Origin<'_>>) -> io::Result<TcpStream> {
        let mut socket = self.connect(target, None).await?;
        if let Some(version) = self.settings.proxy_protocol {
            let own = match target.endpoint {
                Endpoint::Unix(_) => ((Ipv4Addr::LOCALHOST, 0).into(), (Ipv4Addr::LOCALHOST, 0).into()),
                _ => (socket.local_addr()?, socket.peer_addr()?),
            };
            socket.write_all(&proxy_protocol::header(version, origin, own)?).await?;
        }
        Ok(socket)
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
        for credentials in self.credentials.iter().chain(&self.check_credentials) {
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
    let is_unverified = tls.unverified;
    let pair = tls.cert.iter().zip(&tls.key).map(|(cert, key)| (cert.as_ref(), key.as_ref()));
    Credentials::new(pair, tls.ca.as_ref().map(AsRef::as_ref), move |identities, trust| {
        let servers =
            if is_unverified { Servers::Any } else { Servers::NamedOrListed(trust.unwrap_or_else(system_trust)) };
        Ok(Connectors::of(Connector::new(servers, identities.first())))
    })
}

/// The system's authorities. Reading them takes milliseconds, so the services of one change share them.
fn system_trust() -> Trust {
    const KEPT_FOR: Duration = Duration::from_secs(1);
    static LAST: Mutex<Option<(Instant, Trust)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.take_if(|(read_at, _)| read_at.elapsed() > KEPT_FOR);
    last.get_or_insert_with(|| (Instant::now(), Trust::system())).1.clone()
}
