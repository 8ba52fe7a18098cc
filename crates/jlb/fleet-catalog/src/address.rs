//! Addresses as people write them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_model::NodeId;
use quorate_protocols::jlb::{ServiceAddress, Transport};
use xxhash_rust::xxh3::xxh3_64;

/// The most ports of a range.
const PORTS_MAX: u16 = 1_000;

/// A machine is named by its IPv4 address, or by a hash of its IPv6 address.
#[must_use]
pub fn node_of(address: IpAddr) -> NodeId {
    match address {
        IpAddr::V4(address) => NodeId(address.to_bits()),
        IpAddr::V6(address) => NodeId(xxh3_64(&address.octets()) as u32),
    }
}

/// The address of a machine, in a fleet on IPv4.
#[must_use]
pub fn ipv4_of(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::from_bits(node.0)
}

/// The addresses of machines, by their names.
#[derive(Default, Debug)]
pub struct Addresses(BTreeMap<NodeId, IpAddr>);

impl Addresses {
    /// Notes the address of a machine.
    pub fn add(&mut self, address: IpAddr) {
        if address.is_ipv6() {
            self.0.insert(node_of(address), address);
        }
    }

    /// The address of a machine.
    #[must_use]
    pub fn of(&self, node: NodeId) -> IpAddr {
        self.0.get(&node).copied().unwrap_or(ipv4_of(node).into())
    }
}

/// Reads `203.0.113.1:80`, `203.0.113.1:53/udp` or `[2001:db8::1]:443/tcp`.
///
/// # Errors
/// What it has to look like.
pub fn service(text: &str) -> Result<ServiceAddress, String> {
    let (address, transport) = match text.trim().split_once('/') {
        None => (text.trim(), Transport::Tcp),
        Some((address, name)) if name.eq_ignore_ascii_case("tcp") => (address, Transport::Tcp),
        Some((address, name)) if name.eq_ignore_ascii_case("udp") => (address, Transport::Udp),
        Some((_, rest)) if rest.starts_with(|first: char| first.is_ascii_digit()) => {
            return Err("write the address without the length of its network, like 203.0.113.1:80".to_owned());
        }
        Some(_) => return Err("write /tcp or /udp after the port; QUIC is /udp".to_owned()),
    };
    let address: SocketAddr =
        address.parse().map_err(|_| "write an IP address and a port, like 203.0.113.1:80 or [2001:db8::1]:53/udp")?;
    let ip = address.ip().to_canonical();
    if !is_routable(ip) || address.port() == 0 {
        return Err("a service needs a port and an address of its own, which routers lead to the ingresses".to_owned());
    }
    Ok(ServiceAddress { ip, port: address.port(), transport })
}

/// Reads a [`service`], or one with a range of ports such as `203.0.113.1:30000-30099`, which stands for a service on each.
///
/// # Errors
/// What it has to look like.
pub fn services(text: &str) -> Result<Vec<ServiceAddress>, String> {
    let Some((first, rest)) = text.split_once('-') else { return service(text).map(|service| vec![service]) };
    let (last, transport) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let first = service(&format!("{first}{transport}"))?;
    let last =
        last.trim().parse().ok().filter(|last| (first.port..=first.port.saturating_add(PORTS_MAX - 1)).contains(last));
    let last = last.ok_or(format!("a range goes from the lower port to the higher, and has at most {PORTS_MAX}"))?;
    Ok((first.port..=last).map(|port| ServiceAddress { port, ..first }).collect())
}

/// Whether the address can belong to one machine of a network.
#[must_use]
pub fn is_routable(ip: IpAddr) -> bool {
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_broadcast() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
    };
    !(is_special || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_read_as_it_is_printed() {
        for text in ["203.0.113.1:80/tcp", "[2001:db8::1]:443/udp"] {
            assert_eq!(service(text).map(|service| service.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(service(" 203.0.113.1:80"), service("[::ffff:203.0.113.1]:80/TCP"));
        for text in ["", ":80", "203.0.113.1", "203.0.113.1:0", "0.0.0.0:80", "127.0.0.1:80", "a:80", "1.1.1.1:1/quic"]
        {
            assert!(service(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_range_stands_for_each_of_its_ports() {
        let read = |text| services(text).map(|all| Vec::from_iter(all.iter().map(ToString::to_string)).join(" "));
        assert_eq!(read("[2001:db8::1]:53-54/udp").as_deref(), Ok("[2001:db8::1]:53/udp [2001:db8::1]:54/udp"));
        for text in ["203.0.113.1:81-80", "203.0.113.1:1-1001", "203.0.113.1:80-", "203.0.113.1:80-65536", "a-b:80"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
