//! The wire format: Generic UDP Encapsulation, version 0. Its private data prove that the sender has the fleet's secret.
//!
//! | message | GUE header | private data | payload |
//! |---------|------------|--------------|---------|
//! | a packet for a host, or for an egress | data, IPv4 or IPv6 | a token of 8 bytes for each direction | the packet |
//! | any other | control, type 255 | a third token, a kind and a load of 4 bytes each | the message, or from level 15 on several, and 16 bytes of their HMAC |
//!
//! An offer has the number of its service in the place of the load, by which XDP finds the host's verdict. While the secret changes, a machine
//! accepts two.
//!
//! A token is all that XDP can check at its speed. It stops those who can forge an address but not read the traffic. The signature of a
//! control message also covers both addresses. Nothing stops a replay, since the protocol allows messages to come late and twice.
//!
//! Source: Herbert, Yong and Zia, "Generic UDP Encapsulation", draft-ietf-intarea-gue.

use std::net::IpAddr;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum};
use quorate_fleet_catalog::stored::{Secret, StoredFleet};
use quorate_model::{Reader, Wire, Writer};
use quorate_protocols::jlb::{Load, Packet, PeerMessage, ServiceAddress};
use ring::hmac;

use crate::packet::{self, Direction};
use crate::report::Refusal;

const DATA: u8 = 0x02;
const CONTROL: [u8; 4] = [0x24, 255, 0, 0];
/// The GUE header of a control message, with its private data.
const CONTROL_HEADER_BYTES: usize = 20;
const SIGNATURE_BYTES: usize = 16;

/// The kinds of control messages. XDP may turn an offer back, unless it is the last.
const PLAIN: u32 = 0;
const OFFER: u32 = 1;
const TURNED_BACK: u32 = 2;

/// What IP, UDP and GUE add to a packet, at the machine with this address.
pub(crate) fn overhead_bytes(machine: IpAddr) -> u32 {
    if machine.is_ipv4() { 40 } else { 60 }
}

/// Writes and reads the datagrams of one machine.
pub(crate) struct Codecs {
    own: Codec,
    other: Codec,
}

impl Codecs {
    pub fn new(me: IpAddr, fleet: &StoredFleet) -> Self {
        let other = fleet.other_secret.as_ref().unwrap_or(&fleet.secret);
        Self { own: Codec::new(me, &fleet.secret), other: Codec::new(me, other) }
    }

    pub fn tokens(&self) -> [[[u8; 8]; 3]; 2] {
        [self.own.tokens, self.other.tokens]
    }

    /// Replaces `out` by a datagram. Without a message, it is a heartbeat.
    pub fn encode(&self, to: IpAddr, message: Option<&PeerMessage>, out: &mut Vec<u8>) {
        self.own.encode(to, message, out);
    }

    /// Replaces `out` by a datagram with the control messages that follow each other in `body`.
    pub fn encode_bundle(&self, to: IpAddr, body: &[u8], out: &mut Vec<u8>) {
        self.own.encode_control(to, [PLAIN, 0], out, |out| out.extend_from_slice(body));
    }

    /// The messages in a datagram. A heartbeat has none.
    pub fn decode(&self, from: IpAddr, datagram: &[u8]) -> Result<Vec<PeerMessage>, Refusal> {
        match self.own.decode(from, datagram) {
            Err(Refusal::Forged) => self.other.decode(from, datagram),
            read => read,
        }
    }
}

/// Whether a datagram looks like an ingress's questions to a tracker. That costs far less than reading it.
pub(crate) fn is_find(datagram: &[u8]) -> bool {
    const FIND: u8 = 3;
    datagram.starts_with(&CONTROL) && datagram.get(CONTROL_HEADER_BYTES) == Some(&FIND)
}

/// Names a service in an offer. It is never 0, which earlier releases send.
pub(crate) fn service_number(service: &ServiceAddress) -> u32 {
    (checksum(CrcAlgorithm::Crc32IsoHdlc, &service.to_bytes()) as u32).max(1)
}

/// For one secret.
struct Codec {
    me: IpAddr,
    key: hmac::Key,
    /// Of requests, replies and control messages.
    tokens: [[u8; 8]; 3],
}

impl Codec {
    fn new(me: IpAddr, secret: &Secret) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret.derive::<32>("signature"));
        Self { me, key, tokens: ["request", "reply", "control"].map(|purpose| secret.derive(purpose)) }
    }

    fn encode(&self, to: IpAddr, message: Option<&PeerMessage>, out: &mut Vec<u8>) {
        out.clear();
        let (packet, token) = match message {
            Some(PeerMessage::Forward(packet)) => (packet, self.tokens[0]),
            Some(PeerMessage::Reply(packet)) => (packet, self.tokens[1]),
            _ => {
                let note = match message {
                    Some(PeerMessage::Offer { flow, is_last: false, .. }) => [OFFER, service_number(&flow.service)],
                    _ => [PLAIN, 0],
                };
                return self.encode_control(to, note, out, |out| message.iter().for_each(|it| it.encode(out)));
            }
        };
        out.extend([DATA, if packet.flow.client.is_ipv4() { 4 } else { 41 }, 0, 0].into_iter().chain(token));
        out.extend_from_slice(&packet.bytes);
    }

    fn encode_control(&self, to: IpAddr, note: [u32; 2], out: &mut Vec<u8>, write: impl FnOnce(&mut Writer)) {
        out.clear();
        out.extend(CONTROL.into_iter().chain(self.tokens[2]).chain(note.into_iter().flat_map(u32::to_le_bytes)));
        assert_eq!(out.len(), CONTROL_HEADER_BYTES, "the signature covers the messages, and no part of the header");
        Writer::onto(out, write);
        let signature = self.sign(self.me, to, &out[CONTROL_HEADER_BYTES..]);
        out.extend_from_slice(&signature.as_ref()[..SIGNATURE_BYTES]);
    }

    fn decode(&self, from: IpAddr, datagram: &[u8]) -> Result<Vec<PeerMessage>, Refusal> {
        let (header, rest) = datagram.split_first_chunk::<4>().ok_or(Refusal::Malformed)?;
        let (token, rest) = rest.split_first_chunk::<8>().ok_or(Refusal::Malformed)?;
        let packet = |direction| {
            let headers = packet::read(rest, direction)?;
            let bytes = Bytes::copy_from_slice(&rest[..headers.length]);
            Ok(Packet { flow: headers.flow, stage: headers.stage, returns: 0, bytes })
        };
        match (header[0], self.tokens.iter().position(|own| u64::from_ne_bytes(*own) == u64::from_ne_bytes(*token))) {
            (DATA, Some(0)) => packet(Direction::Request).map(|packet| vec![PeerMessage::Forward(packet)]),
            (DATA, Some(1)) => packet(Direction::Reply).map(|packet| vec![PeerMessage::Reply(packet)]),
            (_, Some(2)) if *header == CONTROL => self.decode_control(from, rest),
            _ => Err(Refusal::Forged),
        }
    }

    fn decode_control(&self, from: IpAddr, rest: &[u8]) -> Result<Vec<PeerMessage>, Refusal> {
        let (kind, rest) = rest.split_first_chunk().ok_or(Refusal::Malformed)?;
        let (load, rest) = rest.split_first_chunk().ok_or(Refusal::Malformed)?;
        let (body, signature) = rest.split_last_chunk::<SIGNATURE_BYTES>().ok_or(Refusal::Malformed)?;
        let is_turned_back = u32::from_le_bytes(*kind) == TURNED_BACK;
        let expected = if is_turned_back { self.sign(self.me, from, body) } else { self.sign(from, self.me, body) };
        if signature.iter().zip(expected.as_ref()).fold(0, |difference, (a, b)| difference | (a ^ b)) != 0 {
            return Err(Refusal::Forged);
        }
        let (mut body, mut messages) = (Reader::new(Bytes::copy_from_slice(body)), Vec::new());
        while body.left() > 0 {
            messages.push(PeerMessage::decode(&mut body).map_err(|_| Refusal::Malformed)?);
        }
        match messages[..] {
            [PeerMessage::Offer { flow, ballot, is_last: false }] if is_turned_back => {
                Ok(vec![PeerMessage::Rejected { flow, ballot, load: Some(Load::from_bits(u32::from_le_bytes(*load))) }])
            }
            _ if is_turned_back => Err(Refusal::Forged),
            _ => Ok(messages),
        }
    }

    fn sign(&self, from: IpAddr, to: IpAddr, body: &[u8]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.key);
        for address in [from, to] {
            match address {
                IpAddr::V4(address) => context.update(&address.octets()),
                IpAddr::V6(address) => context.update(&address.octets()),
            }
        }
        context.update(body);
        context.sign()
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocols::jlb::{Ballot, PAGE_FLOWS_MAX, Reason, Revision};

    use super::*;
    use crate::packet::tests::segment;

    const A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const B: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    fn syn() -> Packet {
        let headers = packet::read(&segment(2), Direction::Request).expect("it is a SYN");
        Packet { flow: headers.flow, stage: headers.stage, returns: 0, bytes: segment(2).into() }
    }

    #[test]
    fn only_the_receiver_with_the_secret_reads_a_message_and_no_bit_can_change() {
        let (secret, mut datagram) = (Secret::drawn(), Vec::new());
        let [a, b] = [A, B].map(|me| Codec::new(me, &secret));
        for message in [PeerMessage::Forward(syn()), PeerMessage::Deliver(syn(), None)] {
            a.encode(B, Some(&message), &mut datagram);
            assert_eq!(b.decode(A, &datagram), Ok(vec![message]));
            assert_eq!(Codec::new(B, &Secret::drawn()).decode(A, &datagram), Err(Refusal::Forged));
        }
        assert_eq!(a.decode(B, &datagram), Err(Refusal::Forged));
        for at in (0..datagram.len()).filter(|at| !(12..20).contains(at)) {
            assert!(b.decode(A, &datagram[..at]).is_err());
            datagram[at] ^= 1;
            assert!(b.decode(A, &datagram).is_err(), "byte {at}");
            datagram[at] ^= 1;
        }
    }

    #[test]
    fn an_offer_that_is_turned_back_is_a_rejection() {
        let (codec, mut datagram) = (Codec::new(A, &Secret::drawn()), Vec::new());
        let (flow, ballot) = (syn().flow, Ballot { revision: 1.into(), sequence: 2 });
        codec.encode(B, Some(&PeerMessage::Offer { flow, ballot, is_last: false }), &mut datagram);
        datagram[12..20].copy_from_slice(&[2, 0, 0, 0, 7, 0, 0, 0x30]);
        let load = Some(Load { reason: Reason::Queue, flows: 7 });
        assert_eq!(codec.decode(B, &datagram), Ok(vec![PeerMessage::Rejected { flow, ballot, load }]));
    }

    #[test]
    fn a_bundle_brings_all_its_messages_or_none() {
        let (codec, mut datagram) = (Codec::new(A, &Secret::drawn()), Vec::new());
        let messages = vec![PeerMessage::Deliver(syn(), None), PeerMessage::NotFound(syn().flow)];
        let body: Vec<_> = messages.iter().flat_map(|message| message.to_bytes()).collect();
        let mut read = |body: &[u8]| {
            codec.encode_control(A, [PLAIN, 0], &mut datagram, |out| out.extend_from_slice(body));
            codec.decode(A, &datagram)
        };
        assert_eq!(read(&body), Ok(messages));
        assert_eq!(read(&body[..body.len() - 1]), Err(Refusal::Malformed));
    }

    #[test]
    fn only_a_question_looks_like_one() {
        let (codec, mut datagram, flow) = (Codec::new(A, &Secret::drawn()), Vec::new(), syn().flow);
        let seen = [PeerMessage::Find(flow, syn().stage), PeerMessage::NotFound(flow), PeerMessage::Forward(syn())]
            .map(|it| {
                codec.encode(B, Some(&it), &mut datagram);
                is_find(&datagram)
            });
        assert_eq!(seen, [true, false, false]);
    }

    #[test]
    fn the_largest_page_is_not_fragmented() {
        let mut flow = syn().flow;
        (flow.client, flow.service.ip) = ([1; 16].into(), [2; 16].into());
        let (revision, mut datagram) = (Revision { stored: u32::MAX.into(), step: (1 << 20) - 1 }, Vec::new());
        let flows = vec![(flow, Ballot { revision, sequence: u64::MAX }); PAGE_FLOWS_MAX];
        let page = PeerMessage::Recalled { revision, after: Some(flow), flows, next: Some(flow) };
        Codec::new(A, &Secret::drawn()).encode(B, Some(&page), &mut datagram);
        assert!(datagram.len() <= 1400, "{}", datagram.len());
    }
}
