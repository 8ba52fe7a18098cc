//! The names below the domain, which are those of Consul, with a group where Consul has a tag.
//!
//! | name                                         | stands for                                  |
//! |----------------------------------------------|---------------------------------------------|
//! | `web.service`                                | the healthy targets of the service `web`    |
//! | `canary.web.service`                         | those in the group `canary`                 |
//! | `_web._tcp.service`, `_web._canary.service`  | the same two, as RFC 2782 writes them       |
//! | `0a000005.addr`                              | 10.0.0.5; SRV records point to such names   |
//!
//! A name with names below it exists even if it has no records, because NXDOMAIN denies all names below too (RFC 8020).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// A healthy target.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) weight: u16,
}

/// Gives the healthy targets of a service, or of one of its groups, or `None` if there is no such service or group.
pub(super) type Directory<'a> = &'a dyn Fn(&str, Option<&str>) -> Option<Vec<Endpoint>>;

/// What a name stands for.
pub(super) enum Node {
    Apex,
    /// It only leads to other names.
    Branch,
    Targets(Vec<Endpoint>),
    Address(IpAddr),
}

/// Looks up the labels before the domain, which are in lower case.
pub(super) fn find(labels: &[&str], directory: Directory<'_>) -> Option<Node> {
    let group_of = |label| Some(label).filter(|label| !matches!(*label, "tcp" | "udp"));
    match *labels {
        [] => Some(Node::Apex),
        ["service" | "addr"] => Some(Node::Branch),
        [hex, "addr"] => address(hex).map(Node::Address),
        [label] | [label, "service"] if label.starts_with('_') => Some(Node::Branch),
        [service, "service"] => directory(service, None).map(Node::Targets),
        [service, group] | [service, group, "service"] if service.starts_with('_') => {
            directory(&service[1..], group_of(group.strip_prefix('_')?)).map(Node::Targets)
        }
        [group, service, "service"] => directory(service, Some(group)).map(Node::Targets),
        _ => None,
    }
}

/// The name of an address, without the domain.
pub(super) fn name_of(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}.addr", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}.addr", ip.to_bits()),
    }
}

fn address(hex: &str) -> Option<IpAddr> {
    let bits = u128::from_str_radix(hex, 16).ok().filter(|_| !hex.starts_with('+'))?;
    match hex.len() {
        8 => Some(Ipv4Addr::from_bits(bits as u32).into()),
        32 => Some(Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}
