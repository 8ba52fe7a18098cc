//! Finds the flow of an IP packet. An ICMP error, such as "packet too big", belongs to the flow of the packet that it quotes.

use std::net::IpAddr;

use etherparse::{IpNumber, IpSlice, LaxIpSlice, TcpHeaderSlice, UdpSlice};
use quorate_protocols::jlb::{Flow, ServiceAddress, Stage, Transport};

use crate::report::Refusal;

/// Which way a packet goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    /// From a client to a service.
    Request,
    /// Back.
    Reply,
}

/// What the headers of a packet say.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Headers {
    pub flow: Flow,
    pub stage: Stage,
    /// The bytes that name the server, if this is a datagram of an established QUIC connection.
    pub quic_server_id: Option<[u8; 4]>,
    /// Of the whole packet, without what a link may have added.
    pub length: usize,
}

pub(crate) fn read(bytes: &[u8], direction: Direction) -> Result<Headers, Refusal> {
    let ip = IpSlice::from_slice(bytes).map_err(|_| Refusal::Malformed)?;
    let (from, to, payload) = (ip.source_addr(), ip.destination_addr(), ip.payload());
    let length = payload.payload.as_ptr_range().end.addr() - bytes.as_ptr().addr();
    let headers = |flow, stage, quic_server_id| Ok(Headers { flow, stage, quic_server_id, length });
    match (payload.ip_number, from, payload.payload) {
        // A reply needs only its addresses, so the pieces of a large answer pass as a flow without ports.
        (IpNumber::UDP, ..) if payload.fragmented && direction == Direction::Reply => {
            headers(flow((from, 0), (to, 0), Transport::Udp, direction), Stage::Continues, None)
        }
        _ if payload.fragmented => Err(Refusal::Fragment),
        (IpNumber::TCP, _, segment) => {
            let tcp = TcpHeaderSlice::from_slice(segment).map_err(|_| Refusal::Malformed)?;
            let stage = match (tcp.syn(), tcp.fin() || tcp.rst()) {
                (true, true) => return Err(Refusal::Malformed),
                (true, false) if !tcp.ack() => Stage::Opens,
                (_, true) => Stage::Ends,
                _ => Stage::Continues,
            };
            let (from, to) = ((from, tcp.source_port()), (to, tcp.destination_port()));
            headers(flow(from, to, Transport::Tcp, direction), stage, None)
        }
        (IpNumber::UDP, _, datagram) => {
            let udp = UdpSlice::from_slice(datagram).map_err(|_| Refusal::Malformed)?;
            // A short header has no length for its connection id, whose first byte QUIC-LB keeps for itself.
            let server_id = match udp.payload() {
                [0x40..=0x7f, _, id @ ..] => id.first_chunk().copied(),
                _ => None,
            };
            let (from, to) = ((from, udp.source_port()), (to, udp.destination_port()));
            headers(flow(from, to, Transport::Udp, direction), Stage::Opens, server_id)
        }
        (IpNumber::ICMP, IpAddr::V4(_), [3 | 11 | 12, _, _, _, _, _, _, _, quoted @ ..])
        | (IpNumber::IPV6_ICMP, IpAddr::V6(_), [1..=4, _, _, _, _, _, _, _, quoted @ ..]) => {
            headers(quoted_flow(quoted, from, to, direction).ok_or(Refusal::Malformed)?, Stage::Continues, None)
        }
        _ => Err(Refusal::OtherProtocol),
    }
}

/// An error goes to the source of the packet that it quotes. Only a service's own errors go to clients.
fn quoted_flow(quoted: &[u8], from: IpAddr, to: IpAddr, direction: Direction) -> Option<Flow> {
    let (ip, _) = LaxIpSlice::from_slice(quoted).ok()?;
    let transport = match ip.payload().ip_number {
        IpNumber::TCP => Transport::Tcp,
        IpNumber::UDP => Transport::Udp,
        _ => return None,
    };
    let [a, b, c, d] = *ip.payload().payload.first_chunk()?;
    let (source, destination) = (ip.source_addr(), ip.destination_addr());
    let fits = source == to && (direction == Direction::Request || destination == from);
    fits.then(|| {
        flow((destination, u16::from_be_bytes([c, d])), (source, u16::from_be_bytes([a, b])), transport, direction)
    })
}

fn flow(from: (IpAddr, u16), to: (IpAddr, u16), transport: Transport, direction: Direction) -> Flow {
    let ((client, client_port), (ip, port)) = if direction == Direction::Request { (from, to) } else { (to, from) };
    Flow { client, client_port, service: ServiceAddress { ip, port, transport } }
}

#[cfg(test)]
pub(crate) mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    const CLIENT: [u8; 4] = [192, 0, 2, 1];
    const SERVICE: [u8; 4] = [203, 0, 113, 1];

    fn ipv4(from: [u8; 4], to: [u8; 4], protocol: u8, payload: &[u8]) -> Vec<u8> {
        let [high, low] = (20 + payload.len() as u16).to_be_bytes();
        [&[0x45, 0, high, low, 0, 0, 0, 0, 64, protocol, 0, 0][..], &from, &to, payload].concat()
    }

    /// From port 1000 to port 80.
    pub fn segment(flags: u8) -> Vec<u8> {
        ipv4(CLIENT, SERVICE, 6, &[3, 232, 0, 80, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, flags, 0, 0, 0, 0, 0, 0])
    }

    fn too_big(to: [u8; 4]) -> Vec<u8> {
        let quoted = ipv4(SERVICE, CLIENT, 6, &[&[0, 80, 3, 232][..], &[0; 1000]].concat());
        ipv4([198, 51, 100, 1], to, 1, &[&[3, 4, 0, 0, 0, 0, 5, 0], &quoted[..28]].concat())
    }

    #[test]
    fn flags_give_the_stage() {
        let stage = |flags| read(&segment(flags), Direction::Request).map(|headers| headers.stage);
        let expected =
            [Ok(Stage::Opens), Ok(Stage::Continues), Ok(Stage::Ends), Ok(Stage::Ends), Err(Refusal::Malformed)];
        assert_eq!([0x02, 0x12, 0x11, 0x04, 0x03].map(stage), expected);
    }

    #[test]
    fn packet_too_big_has_the_flow_of_the_packet_that_it_quotes() {
        let flow = |packet: Vec<u8>| read(&packet, Direction::Request).map(|headers| headers.flow);
        assert_eq!(flow(too_big(SERVICE)), Ok(flow(segment(2)).expect("it is a SYN")));
        assert_eq!(flow(too_big([203, 0, 113, 2])), Err(Refusal::Malformed));
    }

    #[test]
    fn damaged_packets_are_refused_or_read_within_their_bytes() {
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        let datagram = ipv4(CLIENT, SERVICE, 17, &[3, 232, 1, 187, 0, 14, 0, 0, 0x41, 0, 1, 2, 3, 4]);
        assert_eq!(read(&datagram, Direction::Request).map(|headers| headers.quic_server_id), Ok(Some([1, 2, 3, 4])));
        let ipv6 = [&[0x60, 0, 0, 0, 0, 20, 6, 64][..], &[1; 32], &segment(2)[20..]].concat();
        for mut packet in [segment(2), too_big(SERVICE), datagram, ipv6].into_iter().cycle().take(40_000) {
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..packet.len());
                packet[at] = random.random();
            }
            packet.truncate(random.random_range(0..packet.len() * 4));
            for direction in [Direction::Request, Direction::Reply] {
                if let Ok(Headers { flow, length, .. }) = read(&packet, direction) {
                    assert!(length <= packet.len() && flow.client.is_ipv4() == flow.service.ip.is_ipv4());
                }
            }
        }
    }
}
