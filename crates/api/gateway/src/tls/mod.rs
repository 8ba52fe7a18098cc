//! TLS on the port for clients: handshakes, their limits, and the replacement of certificates.
//!
//! Handshakes run on a thread of their own. One with an RSA key takes about a millisecond, and the first gateway shares its thread with a
//! loop that has a lease of 150 ms to renew: a few hundred clients that connect at once would remove the node from its chain.
//!
//! When too many handshakes are under way, the oldest one ends. Rejected: refusing the newest one, because clients that never finish
//! could then lock out all others.

mod certificates;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_events::{Kind, Notice};
use quorate_frontend::Connection;
use quorate_metrics::{Counter, Gauge, Page};
use quorate_node::config::{Config, Encryption};
use quorate_node::files;
use quorate_tls::{Certificate, HANDSHAKE_TIMEOUT, Reloading, Stream, starts_with_tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;

pub use certificates::Certificates;

/// How many handshakes may be under way, but never more than a quarter of the files that the process may open.
const HANDSHAKES_MAX: usize = 1_024;
/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How long, and for how many bytes, the server waits for a client without TLS to read its refusal.
const LINGER: (Duration, u64) = (Duration::from_millis(500), 64 << 10);
const NEEDS_TLS: &str = "this port speaks only TLS: use https://, and name the CA with --cacert";

/// TLS for all gateways of a node.
#[derive(Clone)]
pub struct ClientTls {
    shared: Arc<Shared>,
    /// Whether the port of this handle also serves clients without TLS.
    allows_plain: bool,
}

struct Shared {
    certificates: watch::Receiver<Arc<Certificates>>,
    identifies_users: bool,
    /// The runtime of the thread for handshakes.
    runtime: Handle,
    /// The handshakes that may be under way, the oldest first.
    handshakes: Mutex<VecDeque<AbortHandle>>,
    handshakes_max: usize,
    completed: Counter,
    failed: Counter,
    plain_connections: Gauge,
    is_reload_failing: AtomicBool,
}

impl ClientTls {
    /// Reads the certificates and starts the thread, which runs until the process ends. `None` if the configuration has no TLS.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn start(config: &Config) -> anyhow::Result<Option<Self>> {
        if !config.client_tls.is_enabled() {
            return Ok(None);
        }
        let owned = config.clone();
        let reloading = Reloading::new(certificates::prepare_files(config)?, move || Certificates::read(&owned))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let shared = Arc::new(Shared {
            certificates: reloading.subscribe(),
            identifies_users: config.client_tls.client_cert_auth == Some(true),
            runtime: runtime.handle().clone(),
            handshakes: Mutex::default(),
            handshakes_max: HANDSHAKES_MAX.min(files::max() / 4),
            completed: Counter::default(),
            failed: Counter::default(),
            plain_connections: Gauge::default(),
            is_reload_failing: AtomicBool::new(false),
        });
        let tls = Self { shared, allows_plain: !config.client_tls.is_required() };
        let reloads = tls.clone().reload(reloading);
        std::thread::Builder::new().name("tls".into()).spawn(move || runtime.block_on(reloads))?;
        Ok(Some(tls))
    }

    /// The handle for a port with this encryption; `None` if the port has no TLS.
    #[must_use]
    pub fn for_port(&self, encryption: Encryption) -> Option<Self> {
        (encryption != Encryption::Off)
            .then(|| Self { allows_plain: encryption == Encryption::Optional, ..self.clone() })
    }

    async fn reload(self, mut reloading: Reloading<Certificates>) {
        let mut failure = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            // Handshakes go on while a file system hangs.
            let Ok((polled, returned)) = tokio::task::spawn_blocking(move || (reloading.poll(), reloading)).await
            else {
                return;
            };
            reloading = returned;
            match polled.map_err(|error| error.to_string()) {
                Ok(true) => {
                    let expiry = self.shared.certificates.borrow().server.expiry();
                    let message =
                        format!("the certificates for clients were read again; the node's is valid until {expiry}");
                    Notice::new(Kind::CertificateChanged, message).record();
                    failure = None;
                }
                Err(why) if failure.as_ref() != Some(&why) => {
                    let reason = format!("{why}. Until then, new CAs and revocations wait too");
                    let refused =
                        Notice::new(Kind::CertificateRefused, "the certificates for clients stay as they are");
                    refused.because(reason).record();
                    failure = Some(why);
                }
                Ok(false) | Err(_) => {} // nothing new
            }
            self.shared.is_reload_failing.store(failure.is_some(), Ordering::Relaxed);
        }
    }

    /// Does the handshake with a new client. `None` if it fails, which is counted and logged here.
    pub(crate) async fn accept(&self, socket: TcpStream, address: SocketAddr) -> Option<(Stream, Session)> {
        let handshake = self.clone().handshake(socket, address);
        let task = self.shared.runtime.spawn(async move { timeout(HANDSHAKE_TIMEOUT, handshake).await? });
        self.register(task.abort_handle());
        let why = match task.await {
            Ok(Ok(accepted)) => return Some(accepted),
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
            Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
                "it did not finish its handshake in time: check that client and the network".to_owned()
            }
            Ok(Err(error)) => {
                // The probes of load balancers do that.
                tracing::debug!(cause = %error, client = %address, "a client hung up before the end of its handshake");
                return None;
            }
            Err(_) => "its handshake was the oldest of too many: find out what opens so many connections".to_owned(),
        };
        self.shared.failed.inc();
        log_refusal(address, &why);
        None
    }

    fn register(&self, handshake: AbortHandle) {
        let mut handshakes = self.shared.handshakes.lock().unwrap_or_else(PoisonError::into_inner);
        handshakes.push_back(handshake);
        if handshakes.len() > self.shared.handshakes_max {
            handshakes.retain(|handshake| !handshake.is_finished());
            let excess = handshakes.len().saturating_sub(self.shared.handshakes_max);
            handshakes.drain(..excess).for_each(|oldest| oldest.abort());
        }
    }

    async fn handshake(self, socket: TcpStream, address: SocketAddr) -> io::Result<(Stream, Session)> {
        let mut certificates = self.shared.certificates.clone();
        let stream = if starts_with_tls(&socket).await? {
            let acceptor = certificates.borrow_and_update().acceptor.clone();
            let stream = acceptor.accept(socket).await?;
            self.shared.completed.inc();
            stream
        } else if self.allows_plain {
            self.shared.plain_connections.inc();
            Stream::Plain(socket)
        } else {
            let _ = timeout(LINGER.0, refuse_plain(socket)).await; // the client is refused whether or not it hears why
            return Err(io::Error::new(io::ErrorKind::InvalidData, NEEDS_TLS));
        };
        let chain: Arc<[Certificate]> = stream.peer_chain().into();
        let common_name =
            chain.first().filter(|_| self.shared.identifies_users).and_then(|leaf| leaf.common_name.as_deref());
        let connection = Connection { address, is_tls: stream.is_tls(), common_name: common_name.map(Arc::from) };
        Ok((stream, Session { connection, chain, certificates, tls: self }))
    }

    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        let shared = &*self.shared;
        page.counter("quorate_tls_handshakes_total", "Handshakes that succeeded.", &shared.completed);
        page.counter("quorate_tls_handshake_failures_total", "Handshakes refused or cut.", &shared.failed);
        page.gauge("quorate_tls_plain_connections", "Open connections without TLS.", &shared.plain_connections);
        let help = "Whether the files on disk cannot be used.";
        page.gauge("quorate_tls_reload_failing", help, &shared.is_reload_failing);

        let mut put_expiry = |certificate, days: f64| {
            page.labelled(&[("certificate", certificate)], |page| {
                let help = "Days left for the `server` certificate, and for the `ca` that expires first.";
                page.gauge("quorate_tls_certificate_expiry_days", help, (days * 1e3).round() / 1e3);
            });
        };
        let certificates = Arc::clone(&shared.certificates.borrow());
        put_expiry("server", certificates.server.days_left());
        if let Some(days) = certificates.authorities.iter().map(Certificate::days_left).reduce(f64::min) {
            put_expiry("ca", days);
        }
    }
}

/// Tells a client without TLS what to do. Its request is read, because closing a socket with unread bytes would discard the answer.
async fn refuse_plain(mut socket: TcpStream) -> io::Result<u64> {
    let body = format!("{{\"error\":\"{NEEDS_TLS}\"}}\n");
    let head = "HTTP/1.1 421 Misdirected Request\r\ncontent-type: application/json\r\nconnection: close";
    socket.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
    socket.shutdown().await?;
    tokio::io::copy(&mut socket.take(LINGER.1), &mut tokio::io::sink()).await
}

fn log_refusal(client: SocketAddr, cause: &str) {
    tracing::warn!(cause, %client, "no TLS connection with a client");
}

/// A client that was let in.
pub(crate) struct Session {
    pub connection: Connection,
    chain: Arc<[Certificate]>,
    certificates: watch::Receiver<Arc<Certificates>>,
    tls: ClientTls,
}

impl Session {
    /// Waits until new files no longer admit the client's certificate.
    pub async fn distrusted(&mut self) {
        while !self.chain.is_empty() && self.certificates.changed().await.is_ok() {
            let (certificates, chain) = (Arc::clone(&self.certificates.borrow()), Arc::clone(&self.chain));
            if let Ok(Err(why)) =
                self.tls.shared.runtime.spawn(async move { certificates.acceptor.verify(&chain) }).await
            {
                return log_refusal(self.connection.address, &why.to_string());
            }
        }
        std::future::pending().await
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.connection.is_tls {
            self.tls.shared.plain_connections.dec();
        }
    }
}
