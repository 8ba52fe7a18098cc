//! The messages of JLB as bytes.

use alloc::vec::Vec;
use core::net::SocketAddr;

use quorate_model::{DecodeError, Reader, Wire, decode_count, wire_enum, wire_struct};

use super::{Ballot, Fleet, FleetMachine, Flow, Packet, PeerMessage, Placement, ServiceAddress, Stage, Transport};

impl Wire for ServiceAddress {
    fn encode(&self, out: &mut Vec<u8>) {
        SocketAddr::new(self.ip, self.port).encode(out);
        self.transport.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let address = SocketAddr::decode(input)?;
        Ok(Self { ip: address.ip(), port: address.port(), transport: Transport::decode(input)? })
    }
}

impl Wire for Flow {
    fn encode(&self, out: &mut Vec<u8>) {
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

wire_struct!(FleetMachine { epoch, roles, services, is_draining });

impl Wire for Fleet {
    fn encode(&self, out: &mut Vec<u8>) {
        self.revision().encode(out);
        self.machines().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::new(decode_count(input)?, Wire::decode(input)?))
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
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use quorate_model::NodeId;
    use quorate_model::codec::assert_bytes;

    use super::*;
    use crate::gossip::Roles;

    fn flow(client: &str, ip: &str) -> Flow {
        let service = ServiceAddress { ip: ip.parse().expect("an address"), port: 443, transport: Transport::Tcp };
        Flow { client: client.parse().expect("an address"), client_port: 258, service }
    }

    #[test]
    fn flows_and_fleets_have_the_bytes_that_other_releases_hash_and_store() {
        let flow_4 = flow("10.0.0.1", "10.0.0.2");
        assert_bytes(&flow_4, "040a0000010201040a000002bb0106");
        assert_bytes(
            &flow("2001:db8::1", "2001:db8::2"),
            "0620010db800000000000000000000000102010620010db8000000000000000000000002bb0106",
        );
        let services = vec![flow_4.service];
        let machine = FleetMachine { epoch: 300, roles: Roles::EGRESS, services, is_draining: true };
        assert_bytes(&Fleet::new(7, [(NodeId(2), machine)].into()), "070102ac02800101040a000002bb010601");
    }

    #[test]
    fn a_flow_between_two_address_families_is_refused() {
        let mixed = flow("10.0.0.1", "2001:db8::2");
        assert_eq!(Flow::from_bytes(mixed.to_bytes()), Err(DecodeError::Malformed("flow")));
    }
}
