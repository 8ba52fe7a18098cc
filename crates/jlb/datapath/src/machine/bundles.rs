//! The messages about flows that one turn has for one machine share a datagram. A datagram costs far more than its messages, so a machine
//! that falls behind gets cheaper with each flow that waits, and catches up. Nothing waits for a later turn.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_model::{Wire, Writer};
use quorate_protocols::jlb::{PeerMessage, Transport};

/// With its headers, a bundle fits into the smallest MTU of IPv6.
const BUNDLE_BYTES_MAX: usize = 1100;
/// One lost datagram delays no more flows than this.
const BUNDLE_LEN_MAX: usize = 16;

/// The open bundles, by their receiver and by whether they are questions. A tracker that is behind drops those unread.
#[derive(Default)]
pub(super) struct Bundles(BTreeMap<(IpAddr, bool), Bundle>);

#[derive(Default)]
struct Bundle {
    len: usize,
    body: Vec<u8>,
}

impl Bundles {
    /// XDP must see an offer by itself. And it would let the next packet of a flow overtake any but a SYN, whose client waits.
    pub fn takes(message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Deliver(packet, _) => packet.flow.service.transport == Transport::Tcp && packet.stage.opens(),
            PeerMessage::Find(..)
            | PeerMessage::Found { .. }
            | PeerMessage::Place { .. }
            | PeerMessage::Placed { .. }
            | PeerMessage::Accepted(..)
            | PeerMessage::Closed(_) => true,
            _ => false,
        }
    }

    /// Returns the earlier messages if this one does not fit beside them.
    pub fn add(&mut self, to: IpAddr, message: &PeerMessage) -> Option<Vec<u8>> {
        let bundle = self.0.entry((to, matches!(message, PeerMessage::Find(..)))).or_default();
        let earlier_bytes = bundle.body.len();
        Writer::onto(&mut bundle.body, |out| message.encode(out));
        bundle.len += 1;
        if bundle.len == 1 || (bundle.len <= BUNDLE_LEN_MAX && bundle.body.len() <= BUNDLE_BYTES_MAX) {
            return None;
        }
        let next = Bundle { len: 1, body: bundle.body.split_off(earlier_bytes) };
        Some(std::mem::replace(bundle, next).body)
    }

    /// What has to go before another message to `to`, since a packet must not overtake the one that opens its flow.
    pub fn take_earlier(&mut self, to: IpAddr) -> Option<Vec<u8>> {
        self.0.remove(&(to, false)).map(|bundle| bundle.body)
    }

    pub fn take_any(&mut self) -> Option<(IpAddr, Vec<u8>)> {
        self.0.pop_first().map(|((to, _), bundle)| (to, bundle.body))
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocols::jlb::{Ballot, Flow, Packet, ServiceAddress, Stage};

    use super::*;

    const TO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    fn flow(client_port: u16) -> Flow {
        Flow { client: TO, client_port, service: ServiceAddress { ip: TO, port: 80, transport: Transport::Tcp } }
    }

    fn ballot() -> Ballot {
        Ballot { revision: 1.into(), sequence: 2 }
    }

    fn bodies(messages: &[PeerMessage]) -> Vec<Vec<u8>> {
        let mut bundles = Bundles::default();
        let mut bodies: Vec<_> = messages.iter().filter_map(|message| bundles.add(TO, message)).collect();
        bodies.extend(std::iter::from_fn(|| bundles.take_any()).map(|(_, body)| body));
        bodies
    }

    fn joined(messages: &[PeerMessage]) -> Vec<u8> {
        messages.iter().flat_map(|message| message.to_bytes()).collect()
    }

    #[test]
    fn full_bundles_go_in_order_and_a_long_message_goes_alone() {
        let finds: Vec<_> = (0..40).map(|port| PeerMessage::Find(flow(port), Stage::Opens)).collect();
        assert_eq!(bodies(&finds), Vec::from_iter(finds.chunks(BUNDLE_LEN_MAX).map(joined)));
        let closed = [1, 100, 1].map(|count| PeerMessage::Closed((0..count).map(|at| (flow(at), ballot())).collect()));
        assert_eq!(bodies(&closed), Vec::from_iter(closed.chunks(1).map(joined)));
    }

    #[test]
    fn what_xdp_must_see_or_could_overtake_goes_alone() {
        let deliver = |transport, stage| {
            let flow = Flow { service: ServiceAddress { transport, ..flow(1).service }, ..flow(1) };
            PeerMessage::Deliver(Packet { flow, stage, returns: 0, bytes: bytes::Bytes::new() }, None)
        };
        let messages = [
            deliver(Transport::Tcp, Stage::Opens),
            deliver(Transport::Tcp, Stage::Continues),
            deliver(Transport::Udp, Stage::Opens),
            PeerMessage::Offer { flow: flow(1), ballot: ballot(), is_last: false },
        ];
        assert_eq!(messages.each_ref().map(Bundles::takes), [true, false, false, false]);
    }

    #[test]
    fn questions_share_a_bundle_with_nothing_else() {
        let find = PeerMessage::Find(flow(1), Stage::Opens);
        let accepted = PeerMessage::Accepted(flow(2), ballot());
        let all = [find.clone(), accepted.clone(), find.clone()];
        assert_eq!(bodies(&all), [joined(&[accepted]), joined(&[find.clone(), find])]);
    }
}
