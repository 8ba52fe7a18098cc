//! The messages of JLB as bytes.

use core::net::SocketAddr;

use quorate_model::{DecodeError, Reader, Wire, Writer, wire_enum, wire_struct};

use super::roster::{Roll, View, ViewName};
use super::{
    Affinity, Amendment, Ballot, Candidacy, Fleet, FleetMachine, Flow, Hearing, Load, Memory, News, Packet,
    PeerMessage, Placement, ProbeMessage, Reason, Revision, Seal, ServiceAddress, Stage, Transport,
};

impl Wire for ServiceAddress {
    fn encode(&self, out: &mut Writer) {
        SocketAddr::new(self.ip, self.port).encode(out);
        self.transport.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let address = SocketAddr::decode(input)?;
        Ok(Self { ip: address.ip(), port: address.port(), transport: Transport::decode(input)? })
    }
}

impl Wire for Flow {
    fn encode(&self, out: &mut Writer) {
        SocketAddr::new(self.client, self.client_port).encode(out);
        self.service.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let client = SocketAddr::decode(input)?;
        let service = ServiceAddress::decode(input)?;
        if client.is_ipv4() != service.ip.is_ipv4() {
            return Err(DecodeError::Malformed("flow"));
        }
        Ok(Self { client: client.ip(), client_port: client.port(), service })
    }
}

// A stored revision has the bytes of its number, as in releases without a deputy.
impl Wire for Revision {
    fn encode(&self, out: &mut Writer) {
        (self.stored | u64::from(self.step) << Self::STORED_BITS).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let bits = u64::decode(input)?;
        Ok(Self { stored: bits & ((1 << Self::STORED_BITS) - 1), step: (bits >> Self::STORED_BITS) as u32 })
    }
}

impl Wire for Load {
    fn encode(&self, out: &mut Writer) {
        self.bits().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        u32::decode(input).map(Self::from_bits)
    }
}

wire_enum! { Reason, "reason of a host",
    0 => Limit, 1 => Cpu, 2 => Stopping, 3 => Queue, 4 => Check, 5 => Silent, 6 => NotListening,
}
wire_enum! { Affinity, "affinity", 0 => Flow, 1 => Client, 2 => Datagram, }
wire_enum! { Hearing, "hearing", 0 => Directly, 1 => Through(relay), 2 => Not, }

wire_struct!(News { revision, reaches_tracker, weight, load, verdicts, is_settled, has_connections });
wire_struct!(Amendment { revision, dismissed, epochs });
wire_struct!(Memory { epoch, floor, amendment });
wire_struct!(Seal { epoch, since, until });
wire_struct!(FleetMachine {
    epoch,
    roles,
    services,
    is_draining,
    affinity,
    greets,
    is_away,
    level,
    has_limit,
    file_digest
});
wire_struct!(ViewName { revision, leader, epoch });
wire_struct!(View { name, parent, machines });
wire_struct!(Candidacy { machine, listed, names_cluster });
wire_struct!(Roll { candidacy, leader, view });
wire_enum! { ProbeMessage, "message of a probe", 1 => Bounce(packet), 2 => Enter(address, number), 3 => Entered(address), }

impl Wire for Fleet {
    fn encode(&self, out: &mut Writer) {
        self.revision().encode(out);
        self.machines().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::new(Revision::decode(input)?, Wire::decode(input)?))
    }
}

wire_enum! { Transport, "transport", 6 => Tcp, 17 => Udp, }

wire_enum! { Stage, "stage of a flow", 1 => Opens, 2 => Migrates(host), 3 => Continues, 4 => Ends, }

wire_struct!(Packet { flow, stage, returns, bytes });
wire_struct!(Ballot { revision, sequence });
wire_struct!(Placement { host, ballot });

wire_enum! { PeerMessage, "message of JLB",
    1 => Forward(packet),
    2 => Reply(packet),
    3 => Find(flow, stage),
    4 => Found { flow, host, ballot, is_new },
    5 => NotFound(flow),
    6 => Refused(flow),
    7 => Place { revision, flow, stage, ingress, is_informed },
    8 => Placed { revision, flow, placement, ingress },
    9 => Offer { flow, ballot, is_last },
    10 => Accepted(flow, ballot),
    11 => Rejected { flow, ballot, load },
    12 => Deliver(packet, ballot),
    13 => Returned(packet),
    14 => Audit(flows),
    15 => Closed(flows),
    16 => Recall { revision, trackers, after },
    17 => Recalled { revision, after, flows, next },
    18 => Hello { way, hearing, news },
    19 => Relay { from, to, message },
    20 => Admit { stored, epoch },
    21 => Amended(amendment),
    22 => Sealed(seal),
    23 => Roll(roll),
    24 => View(view),
    25 => Bids(bids),
    26 => MeanLoad(load),
    27 => Probe(message),
}

#[cfg(test)]
mod tests {
    use quorate_model::codec::assert_bytes;

    use super::*;

    fn flow(client: &str, ip: &str) -> Flow {
        let service = ServiceAddress { ip: ip.parse().expect("an address"), port: 443, transport: Transport::Tcp };
        Flow { client: client.parse().expect("an address"), client_port: 258, service }
    }

    #[test]
    fn flows_and_rejections_have_the_bytes_that_other_releases_hash_and_read() {
        let flow_4 = flow("10.0.0.1", "10.0.0.2");
        assert_bytes(&flow_4, "040a0000010201040a000002bb0106");
        assert_bytes(
            &flow("2001:db8::1", "2001:db8::2"),
            "0620010db800000000000000000000000102010620010db8000000000000000000000002bb0106",
        );
        let (ballot, load) = (Ballot { revision: 7.into(), sequence: 2 }, Load { reason: Reason::Limit, flows: 300 });
        let rejected = PeerMessage::Rejected { flow: flow_4, ballot, load: Some(load) };
        assert_bytes(&rejected, "0b040a0000010201040a000002bb0106070201ac02");
    }

    #[test]
    fn a_flow_between_two_address_families_is_refused() {
        let mixed = flow("10.0.0.1", "2001:db8::2");
        assert_eq!(Flow::from_bytes(mixed.to_bytes()), Err(DecodeError::Malformed("flow")));
    }
}
