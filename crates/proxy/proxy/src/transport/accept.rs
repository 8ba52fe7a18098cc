//! The beginning of a client's connection: the PROXY header, then the TLS handshake.
//!
//! Both together have the time of `timeouts.request_head`, so a silent client cannot keep its place.

use std::io;
use std::sync::Arc;

use quorate_acme::LiveCertificate;
use quorate_service_catalog::{Acme, Protocol, Service, Tls};
use quorate_tls::{Clients, H2, HTTP1, Policy};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::credentials::Credentials;
use super::{Stream, proxy_protocol};
use crate::access_log::Line;
use crate::failures::Failed;
use crate::{Client, Served, Worker};

/// Reads the PROXY header, which replaces the addresses in `client`, and does the TLS handshake, if the service has them.
///
/// # Errors
/// When the client sends something else, is refused, or takes too long. The connection is then closed.
pub async fn accept(mut socket: TcpStream, client: &mut Client, served: &Served) -> io::Result<Stream> {
    let service = &served.service;
    if !service.accept_proxy_protocol && served.acceptor.is_none() {
        return Ok(Stream::Plain(socket));
    }
    let opening = async {
        if service.accept_proxy_protocol
            && let Some(addresses) = proxy_protocol::read(&mut socket).await?
        {
            (client.peer, client.local) = addresses;
        }
        match &served.acceptor {
            Some(acceptor) => acceptor.handshake(socket).await,
            None => Ok(Stream::Plain(socket)),
        }
    };
    Box::pin(timeout(service.timeouts.request_head, opening)).await?
}

/// Says in both logs why [`accept`] failed. A client that only connects and leaves, as health checks do, gets a line only at `debug`.
pub fn log_refusal(worker: &Worker, client: &Client, served: &Served, error: &io::Error) {
    let failed = Failed::connection(&served.name, client.peer);
    let why = match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => return failed.at_client(error),
        io::ErrorKind::TimedOut => "the client did not finish its PROXY header or TLS handshake in time".to_owned(),
        _ => format!("the client is refused: {error}"),
    };
    failed.in_handshake(&why);
    if worker.log.is_sampled() {
        let line = Line { service: &served.name, protocol: "tcp", error: Some(&why), ..Line::default() };
        worker.log.write(client.peer, line);
    }
}

/// A service's side of TLS with its clients. It follows the files of the certificates.
#[derive(Clone)]
pub struct Acceptor {
    settings: (Tls, Protocol),
    /// `None` while the service waits for its first certificate from a CA.
    credentials: Arc<Credentials<Option<quorate_tls::Acceptor>>>,
    automatic: Option<Arc<LiveCertificate>>,
}

impl Acceptor {
    /// The acceptor of a service that has TLS. If `previous` has the same settings, it stays, with its sessions.
    ///
    /// # Errors
    /// When a file cannot be used. The text says what to do.
    pub fn new(service: &Service, previous: Option<&Self>) -> Result<Option<Self>, String> {
        let Some(tls) = &service.tls else { return Ok(None) };
        let settings = (tls.clone(), service.protocol);
        if let Some(previous) = previous.filter(|previous| previous.settings == settings) {
            return Ok(Some(previous.clone()));
        }
        let alpn: &[&[u8]] = match service.protocol {
            Protocol::Http => &[H2, HTTP1],
            Protocol::Http2 => &[H2],
            Protocol::Tcp | Protocol::Udp => &[],
        };
        tls.acme.as_deref().map_or(Ok(()), quorate_acme::check_files)?;
        let automatic = tls.acme.as_ref().map(|_| previous.and_then(|its| its.automatic.clone()).unwrap_or_default());
        let ordered = automatic.clone();
        let pairs = tls.certificates.iter().map(|files| (files.cert.as_ref(), files.key.as_ref()));
        let credentials =
            Credentials::new(pairs, tls.client_ca.as_ref().map(AsRef::as_ref), move |identities, trust| {
                let ordered = ordered.as_deref().and_then(LiveCertificate::identity);
                let identities = Vec::from_iter(identities.iter().cloned().chain(ordered));
                let Some(first) = identities.first() else { return Ok(None) };
                let clients = trust.map_or(Clients::Any, Clients::Trusted);
                let policy = Policy { omits_p384: true, ..Policy::default() };
                let acceptor = quorate_tls::Acceptor::new(first, clients, &policy, alpn);
                Ok(Some(acceptor.map_err(|error| error.to_string())?.with_identities(&identities)))
            })?;
        Ok(Some(Self { settings, credentials: Arc::new(credentials), automatic }))
    }

    async fn handshake(&self, socket: TcpStream) -> io::Result<Stream> {
        let current = self.credentials.current();
        let accepted = match (self.automatic.as_ref().and_then(|automatic| automatic.proofs()), current.as_ref()) {
            (None, Some(acceptor)) => return acceptor.accept(socket).await,
            (Some(proofs), others) => Box::pin(proofs.accept(socket, others.as_ref())).await?,
            (None, None) => None,
        };
        // The keeper logs why there is no certificate, so these are like clients that only connect and leave.
        let why = "it was a CA's check, or the service has no certificate yet";
        accepted.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, why))
    }

    /// The settings and the state of the certificate that the proxy orders.
    pub(crate) fn automatic(&self) -> Option<(&Acme, &Arc<LiveCertificate>)> {
        self.settings.0.acme.as_deref().zip(self.automatic.as_ref())
    }

    /// Whether one is a clone of the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.credentials, &other.credentials)
    }

    /// Takes over the certificate that the proxy has ordered. It may block.
    pub(crate) fn rebuild(&self, service: &str) {
        self.credentials.rebuild(service);
    }

    /// Takes over certificates that have changed. It reads files, so it may block.
    pub fn reload(&self, service: &str) {
        self.credentials.reload(service);
    }
}
