//! The beginning of a client's connection: the PROXY header, then the TLS handshake.
//!
//! Both together have the time of `timeouts.request_head`, so a silent client cannot keep its place.

use std::io;
use std::sync::Arc;

use quorate_service_catalog::{Protocol, Service, Tls};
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
            Some(acceptor) => acceptor.credentials.current().accept(socket).await,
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
    credentials: Arc<Credentials<quorate_tls::Acceptor>>,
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
        let pairs = tls.certificates.iter().map(|files| (files.cert.as_ref(), files.key.as_ref()));
        let credentials =
            Credentials::new(pairs, tls.client_ca.as_ref().map(AsRef::as_ref), move |identities, trust| {
                let first = identities.first().ok_or("tls has no certificate: add one to tls.certificates")?;
                let clients = trust.map_or(Clients::Any, Clients::Trusted);
                let policy = Policy { omits_p384: true, ..Policy::default() };
                let acceptor = quorate_tls::Acceptor::new(first, clients, &policy, alpn);
                Ok(acceptor.map_err(|error| error.to_string())?.with_identities(identities))
            })?;
        Ok(Some(Self { settings, credentials: Arc::new(credentials) }))
    }

    /// Takes over certificates that have changed. It reads files, so it may block.
    pub fn reload(&self, service: &str) {
        self.credentials.reload(service);
    }
}
