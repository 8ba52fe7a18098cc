//! Knocks: whether a service without a listener has a server behind DNAT, as in a container. The agent writes a packet into the TUN device as
//! if a client had sent it, and reads there what the kernel or the container answers.
//!
//! | knock | answer | means |
//! |-------|--------|-------|
//! | a SYN | SYN-ACK | a server behind DNAT listens. It never hears of the knock, since a reset follows |
//! | a SYN | a reset, or an ICMP error | none listens |
//! | a SYN | none | none listens, unless nothing has ever answered: then a firewall drops the knocks |
//! | a datagram with one hop left | "time exceeded" | the kernel would forward it. Only a check can tell whether that server listens |
//! | that datagram | "port unreachable" | none listens |
//! | that datagram | none, for long | a server on another port or address of this machine has got it, unless the service has had a listener |
//!
//! Rejected: connecting to the service's address, which passes other rules of the firewall than a client's packet.

use std::collections::BTreeMap;

use etherparse::{IpNumber, IpSlice, LaxIpSlice, TcpHeaderSlice};
use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};

use crate::answers::{self, knocker};

/// After so many knocks without an answer, a TCP service is silent.
const UNANSWERED_MAX: usize = 3;
/// The kernel sends the knocker one ICMP error a second, for all services together. This is twice as long.
const ROUNDS_FOR_AN_ERROR: usize = 10;
/// How many services are knocked at in one round.
const KNOCKS_MAX: usize = 64;

/// What is known about each service.
#[derive(Default)]
pub(crate) struct Knocks {
    doors: BTreeMap<ServiceAddress, Door>,
    knocked_count: usize,
    port: u16,
}

#[derive(Default)]
struct Door {
    /// What the last answer has said.
    is_open: Option<bool>,
    had_listener: bool,
    unanswered: usize,
}

impl Knocks {
    /// Call this for each service that has a listener. If that goes, the service counts as closed at once.
    pub fn on_listener(&mut self, service: ServiceAddress) {
        self.doors.insert(service, Door { is_open: Some(false), had_listener: true, unanswered: 0 });
    }

    pub fn had_listener(&self, service: &ServiceAddress) -> bool {
        self.doors.get(service).is_some_and(|door| door.had_listener)
    }

    /// Whether a service without a listener has a server.
    pub fn is_open(&self, service: &ServiceAddress) -> bool {
        self.doors.get(service).is_some_and(|door| match service.transport {
            Transport::Tcp if door.unanswered > UNANSWERED_MAX => door.is_open.is_none(),
            Transport::Udp if door.unanswered > ROUNDS_FOR_AN_ERROR * self.knocked_count => !door.had_listener,
            _ => door.is_open == Some(true),
        })
    }

    /// The next knocks at these services.
    pub fn round(&mut self, services: &[ServiceAddress]) -> Vec<Vec<u8>> {
        // A random first one, since that gets the next ICMP error.
        self.knocked_count = services.len().max(1);
        let first = rand::random_range(0..self.knocked_count);
        self.port = self.port.wrapping_add(1) | 0x8000;
        let knock = |service: &ServiceAddress| {
            let door = self.doors.entry(*service).or_default();
            door.unanswered = door.unanswered.saturating_add(1);
            answers::knock(&Flow { client: knocker(service.ip), client_port: self.port, service: *service })
        };
        services.iter().cycle().skip(first).take(services.len().min(KNOCKS_MAX)).filter_map(knock).collect()
    }

    /// Whether this packet from the TUN device goes to a knocker.
    pub fn is_answer(packet: &[u8]) -> bool {
        IpSlice::from_slice(packet).is_ok_and(|ip| ip.destination_addr() == knocker(ip.destination_addr()))
    }

    /// Returns the flow of the knock if it has found a server.
    pub fn on_answer(&mut self, packet: &[u8]) -> Option<Flow> {
        let (flow, is_open) = read(packet)?;
        let door = self.doors.get_mut(&flow.service)?;
        (door.is_open, door.unanswered) = (Some(is_open), 0);
        is_open.then_some(flow)
    }
}

fn read(packet: &[u8]) -> Option<(Flow, bool)> {
    let ip = IpSlice::from_slice(packet).ok()?;
    let flow = |ip_of_service, client_port, port, transport| Flow {
        client: ip.destination_addr(),
        client_port,
        service: ServiceAddress { ip: ip_of_service, port, transport },
    };
    let (is_exceeded, quoted) = match (ip.payload().ip_number, ip.payload().payload) {
        (IpNumber::TCP, segment) => {
            let tcp = TcpHeaderSlice::from_slice(segment).ok()?;
            return Some((
                flow(ip.source_addr(), tcp.destination_port(), tcp.source_port(), Transport::Tcp),
                tcp.syn(),
            ));
        }
        (IpNumber::ICMP, [kind, _, _, _, _, _, _, _, quoted @ ..]) => (*kind == 11, quoted),
        (IpNumber::IPV6_ICMP, [kind, _, _, _, _, _, _, _, quoted @ ..]) => (*kind == 3, quoted),
        _ => return None,
    };
    let (knock, _) = LaxIpSlice::from_slice(quoted).ok()?;
    let transport = if knock.payload().ip_number == IpNumber::TCP { Transport::Tcp } else { Transport::Udp };
    let [a, b, c, d] = *knock.payload().payload.first_chunk()?;
    Some((
        flow(knock.destination_addr(), u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d]), transport),
        is_exceeded,
    ))
}
