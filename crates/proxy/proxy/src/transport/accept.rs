//! The beginning of a client's connection: the PROXY header, then the TLS handshake.
//!
//! Both together have the time of `timeouts.request_head`, so a silent client cannot keep its place.

use std::io;
use std::sync::Arc;

use quorate_acme::LiveCertificate;
use quorate_service_catalog::{Acme, ClientCertificates, Layer, Protocol, Service, Tls};
use quorate_tls::{Clients, H2, HTTP1, Hello, Identity, Policy};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::credentials::Credentials;
use super::{Stream, proxy_protocol};
use crate::access_log::Line;
use crate::entrance::Handshake;
use crate::failures::Failed;
use crate::{Client, Served, Worker};

/// Reads the PROXY header, which replaces the addresses in `client`, and does the TLS handshake, if the port has them. `served` is the
/// port's service without hosts.
///
/// # Errors
/// When the client sends something else, is refused, or takes too long. The connection is then closed.
pub async fn accept(
    mut socket: TcpStream,
    client: &mut Client,
    served: &Served,
    worker: &Worker,
) -> io::Result<Stream> {
    let service = &served.service;
    if !service.accept_proxy_protocol && client.layer == Layer::Plain {
        return Ok(Stream::Plain(socket));
    }
    let opening = async {
        if service.accept_proxy_protocol
            && let Some(addresses) = proxy_protocol::read(&mut socket).await?
        {
            (client.peer, client.local) = addresses;
        }
        match client.layer {
            Layer::Tls => handshake(socket, client, served, worker).await,
            Layer::Plain => Ok(Stream::Plain(socket)),
        }
    };
    Box::pin(timeout(service.timeouts.request_head, opening)).await?
}

async fn handshake(socket: TcpStream, client: &mut Client, served: &Served, worker: &Worker) -> io::Result<Stream> {
    // The keeper logs why there is no certificate, so these are like clients that only connect and leave.
    let leaves = |why: &str| io::Error::new(io::ErrorKind::UnexpectedEof, why.to_owned());
    let hello = Hello::read(socket).await?;
    // A client names no server that it knows only by its address.
    let name = || hello.server_name().unwrap_or_else(|| client.local.ip().to_string());
    // The table is not held while a client is waited for, since a slow one would keep all of an old configuration in memory.
    let (proof, chosen) = {
        let table = worker.table();
        let is_ca = table.challenges.has_proofs() && hello.asks_for_proof();
        let entrance = client.port.and_then(|port| table.ports.get(&port)).filter(|entrance| entrance.has_sites());
        let chosen = entrance.map(|entrance| (entrance.find(name().as_bytes()).cloned(), name()));
        (is_ca.then(|| table.challenges.proof(&name())).flatten(), chosen)
    };
    if let Some(proof) = proof {
        hello.prove(proof).await?;
        return Err(leaves("it was a CA's check"));
    }
    let served = match &chosen {
        None => served,
        Some((None, name)) => {
            hello.refuse();
            return Err(io::Error::other(format!("no site that is in force has the name {name:?}")));
        }
        Some((Some(site), server_name)) => {
            let client_ca = site.service.tls.as_ref().and_then(|tls| tls.client_ca.clone());
            client.handshake = Some(Box::new(Handshake { server_name: server_name.clone(), client_ca }));
            (client.service, client.is_of_site) = (site.name.clone(), site.service.is_site());
            site
        }
    };
    let shown = served.acceptor.as_ref().map(|acceptor| acceptor.credentials.current());
    let Some(shown) = shown.as_deref().and_then(Option::as_ref) else {
        hello.refuse();
        return Err(leaves("the service has no certificate yet"));
    };
    let stream = hello.accept(&shown.acceptor).await?;
    let has_asked = served.service.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
    client.has_certificate = served.requires_certificates() || has_asked && stream.peer_certificate().is_some();
    Ok(stream)
}

/// Says in both logs why [`accept`] failed. A client that only connects and leaves, as health checks do, gets a line only at `debug`.
pub fn log_refusal(worker: &Worker, client: &Client, error: &io::Error) {
    let failed = Failed::connection(&client.service, client.peer);
    let why = match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => return failed.at_client(error),
        io::ErrorKind::TimedOut => "the client did not finish its PROXY header or TLS handshake in time".to_owned(),
        _ => format!("the client is refused: {error}"),
    };
    failed.in_handshake(&why);
    if worker.log.is_sampled() {
        let line = Line { service: &client.service, protocol: "tcp", error: Some(&why), ..Line::default() };
        worker.log.write(client.peer, line);
    }
}

/// A service's side of TLS with its clients. It follows the files of the certificates.
#[derive(Clone)]
pub struct Acceptor {
    settings: (Tls, Protocol),
    /// `None` while the service waits for its first certificate from a CA.
    credentials: Arc<Credentials<Option<Shown>>>,
    automatic: Option<Arc<LiveCertificate>>,
}

struct Shown {
    acceptor: quorate_tls::Acceptor,
    identities: Vec<Identity>,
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
        let trusted = match tls.client_certificates {
            ClientCertificates::Required => Clients::Trusted,
            ClientCertificates::Optional => Clients::Optional,
        };
        let pairs = tls.certificates.iter().map(|files| (files.cert.as_ref(), files.key.as_ref()));
        let credentials =
            Credentials::new(pairs, tls.client_ca.as_ref().map(AsRef::as_ref), move |identities, trust| {
                let ordered = ordered.as_deref().map(LiveCertificate::identities).unwrap_or_default();
                let identities = Vec::from_iter(identities.iter().cloned().chain(ordered));
                let Some(first) = identities.first() else { return Ok(None) };
                let clients = trust.map_or(Clients::Any, trusted);
                let policy = Policy { omits_p384: true, ..Policy::default() };
                let acceptor = quorate_tls::Acceptor::new(first, clients, &policy, alpn);
                let acceptor = acceptor.map_err(|error| error.to_string())?.with_identities(&identities);
                Ok(Some(Shown { acceptor, identities }))
            })?;
        Ok(Some(Self { settings, credentials: Arc::new(credentials), automatic }))
    }

    /// The first of these hosts that none of its files has a certificate for, unless it orders one.
    pub(crate) fn lacking<'h>(&self, hosts: &'h [String]) -> Option<&'h String> {
        let is_lacking = |name: &str| !self.shows_both(name, name.as_bytes());
        hosts.iter().find(|host| self.automatic.is_none() && is_lacking(&host.replace('*', "any")))
    }

    /// Whether a certificate for the name of a handshake is also valid for `host`.
    pub(crate) fn shows_both(&self, server_name: &str, host: &[u8]) -> bool {
        let (shown, host) = (self.credentials.current(), String::from_utf8_lossy(host));
        let mut certificates = shown.iter().flat_map(|shown| &shown.identities).map(Identity::certificate);
        certificates.any(|certificate| certificate.is_valid_for(server_name) && certificate.is_valid_for(&host))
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
