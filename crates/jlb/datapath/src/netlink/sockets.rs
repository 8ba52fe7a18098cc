//! Asks the kernel which sockets exist (`sock_diag(7)`). A client's FIN may be forged or lost, so only this closes a flow.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};
use rustix::io::Errno;
use rustix::net::{AddressFamily, netlink};

use super::{CHANGE, DUMP, GET, ask, attribute, ip_in};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_SKV6ONLY: u16 = 11;
const NO_IPV6: [Errno; 2] = [Errno::NOENT, Errno::AFNOSUPPORT];
/// Sets of states. A UDP socket that has no peer is in `CLOSE`.
const TIME_WAIT: u32 = 1 << 6;
const CLOSE: u32 = 1 << 7;
const LISTEN: u32 = 1 << 10;
const CONNECTED: u32 = 0xffe & !(TIME_WAIT | CLOSE | LISTEN);
/// The sizes of `struct inet_diag_sockid` and `struct inet_diag_msg`.
const ID_BYTES: usize = 48;
const MESSAGE_BYTES: usize = 72;

/// A socket that waits for clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listener {
    /// Its address may be the unspecified one.
    pub address: ServiceAddress,
    is_ipv6_only: bool,
    /// Of TCP: the connections in its accept queue, and how many may be.
    pub waiting: u32,
    pub backlog: u32,
    pub inode: u32,
}

impl Listener {
    /// Whether it gets the packets for this address and its port, unless another socket is bound to that very address.
    pub fn takes(&self, ip: IpAddr) -> bool {
        let own = self.address.ip;
        let has_family = if own.is_ipv4() { ip.is_ipv4() } else { ip.is_ipv6() || !self.is_ipv6_only };
        own == ip || (own.is_unspecified() && has_family)
    }
}

/// The connections to `services` in this network namespace.
pub(crate) fn connections(services: &BTreeSet<ServiceAddress>) -> io::Result<Vec<Flow>> {
    let mut flows = Vec::new();
    dump(Transport::Tcp, CONNECTED, |message| {
        flows.extend(flow_of(message, Transport::Tcp).filter(|flow| services.contains(&flow.service)));
    })?;
    Ok(flows)
}

/// All listeners in this network namespace.
pub(crate) fn listeners(transport: Transport) -> io::Result<Vec<Listener>> {
    let listener = |message: &[u8]| {
        let number = |at: usize| Some(u32::from_ne_bytes(*message.get(at..)?.first_chunk()?));
        let is_ipv6_only = attribute(message.get(MESSAGE_BYTES..)?, INET_DIAG_SKV6ONLY) == Some(&[1]);
        let address = flow_of(message, transport)?.service;
        Some(Listener { address, is_ipv6_only, waiting: number(56)?, backlog: number(60)?, inode: number(68)? })
    };
    let mut found = Vec::new();
    dump(transport, if transport == Transport::Tcp { LISTEN } else { CLOSE }, |it| found.extend(listener(it)))?;
    Ok(found)
}

/// Whether this connection has a socket.
pub(crate) fn exists(flow: &Flow) -> io::Result<bool> {
    Ok(find(flow)?.is_some())
}

/// Aborts this connection: its server gets an error, and its client a reset.
pub(crate) fn abort(flow: &Flow) -> io::Result<()> {
    let Some(request) = find(flow)? else { return Ok(()) };
    ask(netlink::SOCK_DIAG, SOCK_DESTROY, CHANGE, &request, |_| ())
}

/// A request that names the connection's very socket. Without that socket's cookie, the kernel would take the listener in its place.
fn find(flow: &Flow) -> io::Result<Option<Vec<u8>>> {
    let mut id = [0xff; ID_BYTES];
    id[..40].fill(0);
    id[..4].copy_from_slice([flow.service.port, flow.client_port].map(u16::to_be_bytes).as_flattened());
    for (at, ip) in [(4, flow.service.ip), (20, flow.client)] {
        match ip {
            IpAddr::V4(ip) => id[at..at + 4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => id[at..at + 16].copy_from_slice(&ip.octets()),
        }
    }
    let family = if flow.client.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (question, mut found) = (request(family, Transport::Tcp, CONNECTED, &id), None);
    let asked = ask(netlink::SOCK_DIAG, SOCK_DIAG_BY_FAMILY, GET, &question, |message| {
        if message.len() >= MESSAGE_BYTES && 1_u32.unbounded_shl(message[1].into()) & CONNECTED != 0 {
            id[40..].copy_from_slice(&message[44..52]);
            found = Some(request(family, Transport::Tcp, CONNECTED, &id));
        }
    });
    match asked {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(found),
    }
}

fn dump(transport: Transport, states: u32, mut each: impl FnMut(&[u8])) -> io::Result<()> {
    let mut of = |family| {
        let request = request(family, transport, states, &[0; ID_BYTES]);
        ask(netlink::SOCK_DIAG, SOCK_DIAG_BY_FAMILY, DUMP, &request, &mut each)
    };
    of(AddressFamily::INET)?;
    // An IPv6 socket may have an IPv4 connection.
    match of(AddressFamily::INET6) {
        Err(error) if Errno::from_io_error(&error).is_some_and(|code| NO_IPV6.contains(&code)) => Ok(()),
        done => done,
    }
}

/// A `struct inet_diag_req_v2`.
fn request(family: AddressFamily, transport: Transport, states: u32, id: &[u8; ID_BYTES]) -> Vec<u8> {
    let protocol = if transport == Transport::Tcp { 6 } else { 17 };
    [&[family.as_raw() as u8, protocol, 0, 0][..], &states.to_ne_bytes(), id].concat()
}

/// Reads a `struct inet_diag_msg`.
fn flow_of(message: &[u8], transport: Transport) -> Option<Flow> {
    let is_ipv4 = u16::from(*message.first()?) == AddressFamily::INET.as_raw();
    let port = |at: usize| Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?));
    let ip = |at: usize| ip_in(message.get(at..)?, is_ipv4);
    let service = ServiceAddress { ip: ip(8)?, port: port(4)?, transport };
    Some(Flow { client: ip(24)?, client_port: port(6)?, service })
}
