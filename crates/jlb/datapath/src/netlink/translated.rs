//! Asks conntrack for the connections whose destination it has changed (DNAT). A server in a container has its sockets in another network
//! namespace, so this is all that the agent can see of them.
//!
//! Source: `include/uapi/linux/netfilter/nfnetlink_conntrack.h`.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;

use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};
use rustix::net::netlink;

use super::{DUMP, ask, attribute, ip_in};

const IPCTNL_MSG_CT_GET: u16 = 1 << 8 | 1;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_STATUS_MASK: u16 = 26;
const IPS_DST_NAT: u32 = 1 << 5;
/// From `SYN_RECV` to `LAST_ACK`.
const OPEN_STATES: RangeInclusive<u8> = 2..=6;

/// Whether conntrack has any entry in this network namespace. Asking over netlink would load its module.
pub(crate) fn is_in_use() -> bool {
    std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count").is_ok_and(|count| count.trim() != "0")
}

/// The translated flows to `services`, without the connections that have closed.
pub(crate) fn flows(services: &BTreeSet<ServiceAddress>) -> io::Result<Vec<Flow>> {
    let mut flows = Vec::new();
    if !is_in_use() {
        return Ok(flows);
    }
    // Before Linux 5.15 the kernel ignores this filter.
    let only = |kind: u16| [&8_u16.to_ne_bytes()[..], &kind.to_ne_bytes(), &IPS_DST_NAT.to_be_bytes()].concat();
    let request = [vec![0; 4], only(CTA_STATUS), only(CTA_STATUS_MASK)].concat();
    ask(netlink::NETFILTER, IPCTNL_MSG_CT_GET, DUMP, &request, |entry| {
        flows.extend(entry.get(4..).and_then(flow_of).filter(|flow| services.contains(&flow.service)));
    })?;
    Ok(flows)
}

fn flow_of(entry: &[u8]) -> Option<Flow> {
    let status = u32::from_be_bytes(*attribute(entry, CTA_STATUS)?.first_chunk()?);
    let tuple = attribute(entry, CTA_TUPLE_ORIG)?;
    let addresses = attribute(tuple, 1)?;
    let ports = attribute(tuple, 2)?;
    let state = || attribute(attribute(attribute(entry, CTA_PROTOINFO)?, 1)?, 1)?.first().copied();
    let transport = match attribute(ports, 1)? {
        [6] if OPEN_STATES.contains(&state()?) => Transport::Tcp,
        [17] => Transport::Udp,
        _ => return None,
    };
    let ip = |of_ipv4| match attribute(addresses, of_ipv4) {
        Some(bytes) => ip_in(bytes, true),
        None => ip_in(attribute(addresses, of_ipv4 + 2)?, false),
    };
    let port = |kind| Some(u16::from_be_bytes(*attribute(ports, kind)?.first_chunk()?));
    let service = ServiceAddress { ip: ip(2)?, port: port(3)?, transport };
    (status & IPS_DST_NAT != 0).then_some(Flow { client: ip(1)?, client_port: port(2)?, service })
}
