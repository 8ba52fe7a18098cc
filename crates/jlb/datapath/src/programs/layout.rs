//! The keys and values of the maps, as `bpf/layout.h` has them. A change of a pinned one needs a new [`VERSION`],
//! except in the next hop of `struct host`, which each process forgets at its start.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};

use crate::report::Refusal;

/// Part of the name of each pinned map, so that no release reads the maps of another layout.
pub(super) const VERSION: u32 = 1;
/// How many hosts and services have counters.
pub(super) const SLOTS: u32 = 1024;
/// The counters after those of hosts and services.
pub(super) const REFUSALS: [Refusal; 4] =
    [Refusal::UnknownSender, Refusal::Forged, Refusal::Malformed, Refusal::OverBudget];
pub(super) const REJECTED: u32 = 2 * SLOTS + 4;
pub(super) const REPLIES: u32 = 2 * SLOTS + 5;

/// How many cards can have a program.
pub(crate) const CARDS_MAX: usize = 16;
/// How many places the table of a service without flows has.
pub(super) const SPREAD: usize = 1024;

/// `struct settings`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Settings {
    pub tokens: [[u8; 8]; 3],
    pub address: [u8; 4],
    pub roles: u32,
    pub ifindex: u32,
    pub mtu: u32,
    pub egress_count: u32,
    pub spacing_ns: u32,
    pub generation: u32,
    pub limit: u32,
    pub load: u32,
    pub bucket_mask: u32,
}

impl Settings {
    pub(super) fn bytes(&self) -> [u8; 64] {
        let Self { roles, ifindex, mtu, egress_count, spacing_ns, generation, limit, load, bucket_mask, .. } = *self;
        let words = [roles, ifindex, mtu, egress_count, spacing_ns, generation, limit, load, bucket_mask];
        concatenated(&[self.tokens.as_flattened(), &self.address, words.map(u32::to_ne_bytes).as_flattened()])
    }
}

/// `struct flow4` or `struct flow6`.
pub(super) enum Key {
    V4([u8; 16]),
    V6([u8; 40]),
}

impl Key {
    pub fn of(flow: &Flow) -> Self {
        let protocol: u32 = if flow.service.transport == Transport::Tcp { 6 } else { 17 };
        let rest: [u8; 8] =
            concatenated(&[&flow.client_port.to_be_bytes(), &flow.service.port.to_be_bytes(), &protocol.to_ne_bytes()]);
        match (flow.client, flow.service.ip) {
            (IpAddr::V4(client), IpAddr::V4(ip)) => Self::V4(concatenated(&[&client.octets(), &ip.octets(), &rest])),
            (client, ip) => Self::V6(concatenated(&[&address(client), &address(ip), &rest])),
        }
    }

    /// The same with a bit in the protocol that no packet has.
    pub fn parked(mut self) -> Self {
        match &mut self {
            Self::V4([.., last]) | Self::V6([.., last]) => *last = 1,
        }
        self
    }

    pub fn is_parked(&self) -> bool {
        matches!(self, Self::V4([.., 1]) | Self::V6([.., 1]))
    }

    pub fn flow(&self) -> Flow {
        let (client, ip, rest): (IpAddr, IpAddr, [u8; 8]) = match self {
            Self::V4(key) => (Ipv4Addr::from(part(key, 0)).into(), Ipv4Addr::from(part(key, 4)).into(), part(key, 8)),
            Self::V6(key) => {
                (Ipv6Addr::from(part::<16>(key, 0)).into(), Ipv6Addr::from(part::<16>(key, 16)).into(), part(key, 32))
            }
        };
        let transport = if rest[4] == 6 { Transport::Tcp } else { Transport::Udp };
        let service = ServiceAddress { ip, port: u16::from_be_bytes(part(&rest, 2)), transport };
        Flow { client, client_port: u16::from_be_bytes(part(&rest, 0)), service }
    }
}

/// The entry of a `struct flow4` in a `struct bucket`, and the hash that chooses the bucket.
pub(super) fn entry(key: &[u8; 16], [host, service]: [u16; 2]) -> ([u32; 4], u32) {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let [client, ip, ports, protocol] = [0, 4, 8, 12].map(|at| u32::from_ne_bytes(part(key, at)));
    let mixed = (u64::from(client ^ ip) << 32 | u64::from(ports)).wrapping_mul(MULTIPLIER);
    let hash = ((mixed ^ mixed >> 32).wrapping_mul(MULTIPLIER) >> 32) as u32;
    ([client, ip, ports, u32::from(host) | u32::from(service) << 12 | protocol << 24], hash)
}

/// `struct address`.
pub(super) fn address(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// `struct service`.
pub(super) fn service(service: &ServiceAddress) -> [u8; 20] {
    concatenated(&[&address(service.ip), &service.port.to_be_bytes()])
}

/// `struct host`, whose next hop is not known yet.
pub(super) fn host(address: Ipv4Addr) -> [u8; 20] {
    concatenated(&[&address.octets()])
}

/// The rest is zero.
fn concatenated<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut bytes = parts.iter().copied().flatten().copied();
    std::array::from_fn(|_| bytes.next().unwrap_or(0))
}

pub(super) fn part<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the structure has this field")
}
