//! An authoritative DNS server for one domain, whose names stand for the healthy targets of the services.
//!
//! It keeps no state: each answer is made from the current table, so it changes with the first query after a target fails. It never
//! asks another server.

mod answer;
pub(crate) mod fuzz;
mod query;
mod zone;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use self::answer::{Carrier, answer};
use self::zone::Endpoint;
use crate::Table;
use crate::backend::LiveTarget;
use crate::transport::{DATAGRAM_BYTES_MAX, DatagramListener};

/// The most TCP connections. Further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 256;
/// How long a TCP client may take to send a query and read its answer.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest query that is read.
const QUERY_BYTES_MAX: usize = 4096;
/// The pause after `accept` has failed, as it does without a free descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers queries for `domain` until the future is dropped.
pub async fn run(udp: UdpSocket, tcp: TcpListener, domain: String, tables: watch::Receiver<Arc<Table>>) {
    let server = Server { domain: domain.trim_matches('.').to_ascii_lowercase().into(), tables };
    tokio::join!(server.serve_udp(udp), server.serve_tcp(tcp));
}

#[derive(Clone)]
struct Server {
    domain: Arc<str>,
    tables: watch::Receiver<Arc<Table>>,
}

impl Server {
    async fn serve_udp(&self, socket: UdpSocket) {
        let listener = match DatagramListener::new(socket) {
            Ok(listener) => listener,
            Err(error) => return warn!("DNS cannot use its UDP socket: {error}"),
        };
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((path, queries)) = listener.receive(&mut buffer).await else { continue };
            for query in queries.filter(|query| query.len() <= QUERY_BYTES_MAX) {
                if let Some(answer) = self.answer(query, Carrier::Udp) {
                    let _ = listener.reply(path, &answer); // the client asks again
                }
            }
        }
    }

    async fn serve_tcp(&self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((mut socket, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (server, _) = (self.clone(), socket.set_nodelay(true));
            connections.spawn(async move {
                while let Ok(Ok(())) = timeout(EXCHANGE_TIMEOUT, server.exchange(&mut socket)).await {}
            });
        }
    }

    /// One query and its answer, each after its length (RFC 1035, section 4.2.2).
    async fn exchange(&self, socket: &mut TcpStream) -> io::Result<()> {
        let len = usize::from(socket.read_u16().await?);
        if len > QUERY_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut query = vec![0; len];
        socket.read_exact(&mut query).await?;
        let answer = self.answer(&query, Carrier::Tcp).ok_or(io::ErrorKind::InvalidData)?;
        socket.write_all(&[&(answer.len() as u16).to_be_bytes()[..], &answer].concat()).await
    }

    fn answer(&self, query: &[u8], carrier: Carrier) -> Option<Vec<u8>> {
        let table = Arc::clone(&self.tables.borrow());
        answer(query, carrier, &self.domain, &|service, group| endpoints(&table, service, group))
    }
}

/// The targets that take new requests. A group of weight 0 takes none, unless it is asked for by name.
fn endpoints(table: &Table, service: &str, group: Option<&str>) -> Option<Vec<Endpoint>> {
    let served = table.services.get(service)?;
    let (groups, mut targets) = (&served.service.groups, served.backend.targets());
    match group {
        Some(group) => targets.retain(|target| *target.group == *group),
        None => targets.retain(|target| groups.get(&*target.group) != Some(&0)),
    }
    if targets.is_empty() && group.is_some_and(|group| !groups.contains_key(group)) {
        return None;
    }
    let mut endpoints = Vec::new();
    for target in targets.iter().filter(|target| is_offered(target)) {
        let weight = target.weight().try_into().unwrap_or(u16::MAX);
        endpoints.extend(target.endpoint.addresses().iter().map(|&address| Endpoint { address, weight }));
    }
    Some(endpoints)
}

fn is_offered(target: &LiveTarget) -> bool {
    target.is_healthy() && target.weight() > 0
}
