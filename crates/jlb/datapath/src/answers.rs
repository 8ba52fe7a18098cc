//! The packets that a machine writes itself: refusals for clients, the answer to a probe, and knocks at a host's own servers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::icmpv4::DestUnreachableHeader;
use etherparse::icmpv6::DestUnreachableCode;
use etherparse::{
    Icmpv4Type, Icmpv6Type, IpHeaders, IpNumber, IpSlice, PacketBuilder, PacketBuilderStep, SlicedPacket,
    TransportSlice,
};
use quorate_protocols::jlb::{Flow, Packet, Stage, Transport};

/// What an ingress sends to probe a UDP service. XDP knows it by its length.
pub(crate) const PROBE: &[u8; 17] = b"quorate jlb probe";
/// What the agent of a fit host sends back. It is no probe, so two agents never answer each other, and it is no longer than one.
const PROBE_ANSWER: &[u8] = b"quorate jlb fit";
pub(crate) const HOPS: u8 = 64;
/// How much of a packet an ICMP error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// The address from which a host knocks at the servers of `service`. No client has it (RFC 7600 and RFC 6666).
pub(crate) fn knocker(service: IpAddr) -> IpAddr {
    if service.is_ipv4() {
        Ipv4Addr::new(192, 0, 0, 8).into()
    } else {
        Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1).into()
    }
}

/// What a machine without this socket would answer: a reset (RFC 9293, 3.10.7.1), or "port unreachable". Resets and errors get none.
pub(crate) fn refusal(packet: &Packet) -> Option<Packet> {
    let Flow { client, client_port, service } = packet.flow;
    let (back, mut bytes) = (between(service.ip, client, HOPS)?, Vec::new());
    let quoted = &packet.bytes[..packet.bytes.len().min(QUOTED_BYTES_MAX)];
    let written = match SlicedPacket::from_ip(&packet.bytes).ok()?.transport? {
        TransportSlice::Tcp(tcp) if tcp.rst() => return None,
        TransportSlice::Tcp(tcp) if tcp.ack() => {
            back.tcp(service.port, client_port, tcp.acknowledgment_number(), 0).rst().write(&mut bytes, &[])
        }
        TransportSlice::Tcp(tcp) => {
            let length = tcp.payload().len() as u32 + u32::from(tcp.syn()) + u32::from(tcp.fin());
            let reset = back.tcp(service.port, client_port, 0, 0).rst();
            reset.ack(tcp.sequence_number().wrapping_add(length)).write(&mut bytes, &[])
        }
        TransportSlice::Udp(_) if client.is_ipv4() => {
            back.icmpv4(Icmpv4Type::DestinationUnreachable(DestUnreachableHeader::Port)).write(&mut bytes, quoted)
        }
        TransportSlice::Udp(_) => {
            back.icmpv6(Icmpv6Type::DestinationUnreachable(DestUnreachableCode::Port)).write(&mut bytes, quoted)
        }
        _ => return None,
    };
    written.ok().map(|()| reply(packet, bytes))
}

/// The answer, if this is a probe.
pub(crate) fn to_probe(packet: &Packet) -> Option<Packet> {
    let Flow { client, client_port, service } = packet.flow;
    if service.transport != Transport::Udp || !packet.bytes.ends_with(PROBE) {
        return None;
    }
    let TransportSlice::Udp(udp) = SlicedPacket::from_ip(&packet.bytes).ok()?.transport? else { return None };
    let mut bytes = Vec::new();
    between(service.ip, client, HOPS)?.udp(service.port, client_port).write(&mut bytes, PROBE_ANSWER).ok()?;
    (udp.payload() == PROBE).then(|| reply(packet, bytes))
}

/// The answer, if this is a ping: the client, and the packet for it.
pub(crate) fn to_ping(bytes: &[u8]) -> Option<(IpAddr, Vec<u8>)> {
    let (ip, mut answer) = (IpSlice::from_slice(bytes).ok()?, Vec::new());
    let back = between(ip.destination_addr(), ip.source_addr(), HOPS)?;
    let written = match (ip.payload().ip_number, ip.payload().payload) {
        (IpNumber::ICMP, [8, 0, _, _, a, b, c, d, data @ ..]) if ip.source_addr().is_ipv4() => {
            back.icmpv4_raw(0, 0, [*a, *b, *c, *d]).write(&mut answer, data)
        }
        (IpNumber::IPV6_ICMP, [128, 0, _, _, a, b, c, d, data @ ..]) if ip.source_addr().is_ipv6() => {
            back.icmpv6_raw(129, 0, [*a, *b, *c, *d]).write(&mut answer, data)
        }
        _ => return None,
    };
    written.ok().map(|()| (ip.source_addr(), answer))
}

/// A SYN, or an empty datagram that ends at the first hop. So the kernel says whether it would forward it to a container.
pub(crate) fn knock(flow: &Flow) -> Option<Vec<u8>> {
    let (Flow { client, client_port, service }, mut bytes) = (*flow, Vec::new());
    match service.transport {
        Transport::Tcp => {
            between(client, service.ip, HOPS)?.tcp(client_port, service.port, 0, 1024).syn().write(&mut bytes, &[])
        }
        Transport::Udp => between(client, service.ip, 1)?.udp(client_port, service.port).write(&mut bytes, &[]),
    }
    .ok()?;
    Some(bytes)
}

/// Ends the handshake that a knock has begun, before the server hears of it.
pub(crate) fn farewell(flow: &Flow) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let reset = between(flow.client, flow.service.ip, HOPS)?.tcp(flow.client_port, flow.service.port, 1, 0).rst();
    reset.write(&mut bytes, &[]).ok().map(|()| bytes)
}

fn reply(to: &Packet, bytes: Vec<u8>) -> Packet {
    Packet { flow: to.flow, stage: Stage::Continues, returns: 0, bytes: bytes.into() }
}

pub(crate) fn between(from: IpAddr, to: IpAddr, hops: u8) -> Option<PacketBuilderStep<IpHeaders>> {
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => Some(PacketBuilder::ipv4(from.octets(), to.octets(), hops)),
        (IpAddr::V6(from), IpAddr::V6(to)) => Some(PacketBuilder::ipv6(from.octets(), to.octets(), hops)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::tests::segment;
    use crate::packet::{Direction, read};

    fn answer(request: Vec<u8>) -> Option<Vec<u8>> {
        let headers = read(&request, Direction::Request).expect("it is a segment");
        let answer = refusal(&Packet { flow: headers.flow, stage: headers.stage, returns: 0, bytes: request.into() })?;
        assert_eq!(read(&answer.bytes, Direction::Reply).map(|answer| answer.flow), Ok(headers.flow));
        Some(answer.bytes[24..34].to_vec())
    }

    #[test]
    fn the_answer_to_a_probe_gets_no_answer() {
        let (ip, mut bytes) = (IpAddr::from([203, 0, 113, 1]), Vec::new());
        between(ip, ip, HOPS).expect("one family").udp(53, 53).write(&mut bytes, PROBE).expect("it is short");
        let flow = read(&bytes, Direction::Request).expect("it is a datagram").flow;
        let answer = to_probe(&Packet { flow, stage: Stage::Opens, returns: 0, bytes: bytes.into() });
        assert!(to_probe(&answer.expect("a probe is answered")).is_none());
    }

    #[test]
    fn a_reset_has_the_numbers_that_its_client_accepts_and_is_never_answered() {
        let mut acknowledging = segment(0x10);
        acknowledging[31] = 7;
        assert_eq!(answer(acknowledging), Some(vec![0, 0, 0, 7, 0, 0, 0, 0, 0x50, 0x04]));
        assert_eq!(answer(segment(0x02)), Some(vec![0, 0, 0, 0, 0, 0, 0, 1, 0x50, 0x14]));
        assert_eq!(answer(segment(0x14)), None);
    }
}
