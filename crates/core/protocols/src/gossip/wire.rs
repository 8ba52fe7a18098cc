//! The bytes of messages between members and of records. Tags are on disks and on the wire, so no tag is ever used again for something
//! else. Messages that never leave a node have no bytes.

use alloc::vec::Vec;

use quorate_model::{DecodeError, NodeId, Reader, Wire, Writer, wire_enum};

use super::message::{Part, PeerMessage, Record};

/// The most parts that one message compares, so that it fits a datagram.
pub(super) const PARTS_LEN_MAX: usize = 32;

impl Wire for Part {
    fn encode(&self, out: &mut Writer) {
        self.first.encode(out);
        self.last.encode(out);
        self.len.encode(out);
        out.extend_from_slice(&self.digest.to_le_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (first, last) = (NodeId::decode(input)?, NodeId::decode(input)?);
        let len = u32::decode(input)?;
        let digest = u64::from_le_bytes(input.array()?);
        Ok(Self { first, last, len, digest })
    }
}

fn decode_parts(input: &mut Reader) -> Result<Vec<Part>, DecodeError> {
    let parts = Vec::<Part>::decode(input)?;
    if parts.len() > PARTS_LEN_MAX {
        return Err(DecodeError::TooLong { length: parts.len() as u64, bound: PARTS_LEN_MAX as u64 });
    }
    Ok(parts)
}

wire_enum! { PeerMessage, "gossip message",
    1 => Ping { asked, news },
    2 => Ack { target, asked, news },
    3 => PingRequest { target, asked, news },
    4 => Nack { target, asked },
    5 => Compare(parts: decode_parts),
    6 => Offer { first, last, facts },
    7 => Give(facts),
}

wire_enum! { Record, "gossip record",
    1 => Epoch(epoch),
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;
    use alloc::vec;

    use quorate_model::Instant;
    use quorate_model::codec::assert_bytes;

    use super::super::fact::{Fact, Incarnation, Standing};
    use super::super::profile::{Addresses, Profile, Roles};
    use super::*;

    fn fact(node: u32, standing: Standing) -> Arc<Fact> {
        Arc::new(Fact { node: NodeId(node), incarnation: Incarnation { epoch: 300, count: 2 }, standing })
    }

    #[test]
    fn messages_have_the_bytes_that_other_releases_send() {
        let addresses = Addresses {
            client: "10.0.0.1:2379".parse().expect("an address"),
            peer: "[2001:db8::1]:2380".parse().expect("an address"),
            gossip: "10.0.0.1:7946".parse().expect("an address"),
        };
        let extra = bytes::Bytes::from_static(b"x");
        let (zone, version, roles) = ("a".into(), "0.1.0".into(), Roles::STORE);
        let profile = Arc::new(Profile { addresses, roles, load_per_mille: 250, zone, version, extra });
        let alive = fact(1, Standing::Alive(Arc::clone(&profile)));
        let suspected = fact(2, Standing::Suspected { profile, by: NodeId(3) });
        let (dead, left) = (fact(4, Standing::Dead), fact(5, Standing::Left));
        let (target, asked) = (NodeId(300), Instant(1_000));
        let (first, last) = (NodeId(1), NodeId(300));
        assert_bytes(
            &PeerMessage::Ping { asked, news: vec![alive] },
            "01e8070101ac020201040a0000014b090620010db80000000000000000000000014c09040a0000010a1f01fa01016105\
             302e312e300178",
        );
        assert_bytes(
            &PeerMessage::Ack { target, asked, news: vec![suspected] },
            "02ac02e8070102ac020202040a0000014b090620010db80000000000000000000000014c09040a0000010a1f01fa0101\
             6105302e312e30017803",
        );
        assert_bytes(&PeerMessage::PingRequest { target, asked, news: vec![dead] }, "03ac02e8070104ac020203");
        assert_bytes(&PeerMessage::Nack { target, asked }, "04ac02e807");
        assert_bytes(
            &PeerMessage::Compare(vec![Part { first, last, len: 4, digest: 258 }]),
            "050101ac02040201000000000000",
        );
        assert_bytes(&PeerMessage::Offer { first, last, facts: vec![left] }, "0601ac020105ac020204");
        assert_bytes(&PeerMessage::Give(vec![]), "0700");
    }

    #[test]
    fn a_record_has_the_bytes_that_disks_hold() {
        assert_bytes(&Record::Epoch(300), "01ac02");
    }
}
