//! Puts a client's datagram together again at the ingress, since only its first piece has the ports of its flow.

use std::collections::VecDeque;
use std::net::IpAddr;

use etherparse::defrag::IpDefragBuf;
use etherparse::{
    IpFragOffset, IpHeaders, IpNumber, IpSlice, Ipv4Extensions, Ipv6ExtensionSlice, Ipv6FragmentHeader, Ipv6Header,
    PacketBuilder,
};

use crate::answers::between;
use crate::report::Refusal;

/// How many datagrams may be unfinished, each with up to 64 KiB. A further one pushes out the oldest. The pieces of a real datagram follow
/// each other at once.
const UNFINISHED_MAX: usize = 256;
/// The most pieces of a datagram. With the least MTU of IPv4, the largest has 119.
const PIECES_MAX: usize = 128;
/// The largest payload of IP that fits into one message to a host.
const PAYLOAD_BYTES_MAX: usize = 65_000;

/// The payload of a piece that fits the least MTU of IPv6.
const PIECE_BYTES: usize = 1232;

/// The unfinished datagrams, the oldest first.
#[derive(Default)]
pub(crate) struct Fragments(VecDeque<Unfinished>);

struct Unfinished {
    /// Its source, its destination and its number.
    name: (IpAddr, IpAddr, u32),
    payload: IpDefragBuf,
    pieces: usize,
    is_old: bool,
}

impl Fragments {
    /// The whole packet, if this was its last piece.
    pub fn add(&mut self, piece: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        assert!(self.0.len() <= UNFINISHED_MAX, "a datagram beyond the limit has pushed out the oldest");
        let ip = IpSlice::from_slice(piece).map_err(|_| Refusal::Malformed)?;
        let (number, offset, has_more) =
            place(&ip).filter(|_| ip.payload().ip_number == IpNumber::UDP).ok_or(Refusal::Fragment)?;
        let name = (ip.source_addr(), ip.destination_addr(), number);
        let known = self.0.iter().rposition(|it| it.name == name).and_then(|at| self.0.remove(at));
        let new = || Unfinished {
            name,
            payload: IpDefragBuf::new(IpNumber::UDP, Vec::new(), Vec::new()),
            pieces: 0,
            is_old: false,
        };
        let mut datagram = known.unwrap_or_else(new);
        datagram.pieces += 1;
        if datagram.pieces > PIECES_MAX || datagram.payload.add(offset, has_more, ip.payload().payload).is_err() {
            return Err(Refusal::Fragment);
        }
        if !datagram.payload.is_complete() {
            self.0.push_back(datagram);
            let is_pushed_out = self.0.len() > UNFINISHED_MAX && self.0.pop_front().is_some();
            return if is_pushed_out { Err(Refusal::Fragment) } else { Ok(None) };
        }
        let (payload, mut packet) = (datagram.payload.data(), Vec::new());
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(Refusal::TooBig);
        }
        let headers = match &ip {
            // With the number of its pieces and without "don't fragment", so that a host can cut it up again for a container.
            IpSlice::Ipv4(ip) => {
                let mut header = ip.header().to_header();
                (header.dont_fragment, header.more_fragments) = (false, false);
                (header.fragment_offset, header.options) = Default::default();
                Some(PacketBuilder::ip(IpHeaders::Ipv4(header, Ipv4Extensions::default())))
            }
            IpSlice::Ipv6(_) => between(name.0, name.1, 64),
        };
        let written = headers.and_then(|headers| headers.write(&mut packet, IpNumber::UDP, payload).ok());
        written.map(|()| Some(packet)).ok_or(Refusal::Malformed)
    }

    /// Drops the datagrams from before the last sweep, so that none meets a later one with the same number.
    pub fn sweep(&mut self) {
        self.0.retain_mut(|datagram| !std::mem::replace(&mut datagram.is_old, true));
    }
}

/// The pieces of a datagram of IPv6 that may not fit the link to a container; `None` for any other packet. The kernel cuts up only what has
/// come in pieces.
pub(crate) fn cut_for_forwarding(packet: &[u8], number: u32) -> Option<Vec<Vec<u8>>> {
    let (header, payload) = Ipv6Header::from_slice(packet).ok()?;
    if header.next_header != IpNumber::UDP || payload.len() <= PIECE_BYTES + Ipv6FragmentHeader::LEN {
        return None;
    }
    let piece = |(part, at): (&[u8], usize)| {
        let offset = IpFragOffset::try_new((at / 8) as u16).ok()?;
        let place = Ipv6FragmentHeader::new(IpNumber::UDP, offset, at + part.len() < payload.len(), number);
        let payload_length = (Ipv6FragmentHeader::LEN + part.len()) as u16;
        let header = Ipv6Header { next_header: IpNumber::IPV6_FRAGMENTATION_HEADER, payload_length, ..header.clone() };
        Some([&header.to_bytes()[..], &place.to_bytes(), part].concat())
    };
    payload.chunks(PIECE_BYTES).zip((0..).step_by(PIECE_BYTES)).map(piece).collect()
}

/// The number of a piece's datagram, where the piece belongs, and whether more follow.
fn place(ip: &IpSlice<'_>) -> Option<(u32, IpFragOffset, bool)> {
    match ip {
        IpSlice::Ipv4(ip) => {
            Some((ip.header().identification().into(), ip.header().fragments_offset(), ip.header().more_fragments()))
        }
        IpSlice::Ipv6(ip) => ip.extensions().clone().into_iter().find_map(|extension| match extension {
            Ipv6ExtensionSlice::Fragment(it) => Some((it.identification(), it.fragment_offset(), it.more_fragments())),
            _ => None,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 8 bytes of a datagram that has 16.
    fn piece(number: u16, at: u8) -> Vec<u8> {
        let [high, low] = number.to_be_bytes();
        let head =
            [0x45, 0, 0, 28, high, low, if at == 0 { 0x20 } else { 0 }, at, 64, 17, 0, 0, 192, 0, 2, 1, 203, 0, 113, 1];
        [&head[..], &[at; 8]].concat()
    }

    #[test]
    fn any_number_of_datagrams_comes_whole_in_either_order_while_others_never_end() {
        let mut fragments = Fragments::default();
        for number in 0..2000 {
            let (first, _) = ((number % 2) as u8, fragments.add(&piece(number + 2000, 0)));
            assert!(!matches!(fragments.add(&piece(number, first)), Ok(Some(_))));
            let whole = fragments.add(&piece(number, 1 - first)).expect("it fits").expect("it is whole");
            assert_eq!(whole[20..], [[0; 8], [1; 8]].concat());
        }
        assert!(fragments.0.len() <= UNFINISHED_MAX);
        fragments.sweep();
        fragments.sweep();
        assert!(fragments.0.is_empty());
    }
}
