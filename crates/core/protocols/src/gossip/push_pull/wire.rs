//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something
//! else. Messages that never leave a node have no bytes.

use quorate_model::time::HybridTime;
use quorate_model::{DecodeError, Reader, Wire, Writer, decode_count, wire_enum, wire_struct};

use super::Stamp;
use super::message::{Entry, Offer, PeerMessage, Progress, Received, Record, Round, Sum};

/// Reads a time that leaves room for later ones.
fn decode_time(input: &mut Reader) -> Result<HybridTime, DecodeError> {
    Ok(HybridTime { wall_ms: decode_count(input)?, counter: u32::decode(input)? })
}

wire_struct!(Stamp { time: decode_time, node });
wire_struct!(Entry<K, V> { key, value, stamp });

/// Always 8 bytes: all numbers are equally likely.
impl Wire for Sum {
    fn encode(&self, out: &mut Writer) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self(u64::from_le_bytes(input.array()?)))
    }
}

wire_struct!(Progress { epoch: decode_count, accepted: decode_count, clock: decode_time, horizon: decode_time });
wire_struct!(Received { epoch, accepted });
wire_struct!(Offer { progress, sum, received });
wire_struct!(Round { epoch, number });

wire_enum! { PeerMessage<K, V>, "message of a replica",
    1 => Push { entries },
    2 => Offer(offer),
    3 => Compare { round, sums },
    4 => Differ { round, epoch, sums },
    5 => Want { round, from, ranges },
    6 => Give { round, epoch, entries, up_to },
}

wire_enum! { Record<K, V>, "record of a replica",
    1 => Progress(progress),
    2 => Accepted { number, clock: decode_time, entry },
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec;

    use quorate_model::NodeId;
    use quorate_model::codec::assert_bytes;

    use super::*;

    type Said = PeerMessage<u32, u64>;
    type Written = Record<u32, u64>;

    const TIME: HybridTime = HybridTime { wall_ms: 300, counter: 2 };
    const PROGRESS: Progress =
        Progress { epoch: 3, accepted: 300, clock: TIME, horizon: HybridTime { wall_ms: 9, counter: 0 } };

    fn entry(value: Option<u64>) -> Entry<u32, u64> {
        Entry { key: 8, value, stamp: Stamp { time: TIME, node: NodeId(2) } }
    }

    #[test]
    fn messages_have_the_bytes_that_other_releases_send() {
        let round = Round { epoch: 3, number: 300 };
        let offer = Offer { progress: PROGRESS, sum: Sum(258), received: Received { epoch: 4, accepted: 5 } };
        assert_bytes(&Said::Push { entries: vec![entry(Some(9)), entry(None)] }, "0102080109ac0202020800ac020202");
        assert_bytes(&Said::Offer(offer), "0203ac02ac0202090002010000000000000405");
        assert_bytes(
            &Said::Compare { round, sums: vec![Sum(1), Sum(u64::MAX)] },
            "0303ac02020100000000000000ffffffffffffffff",
        );
        assert_bytes(
            &Said::Differ { round, epoch: 6, sums: BTreeMap::from([(7, Sum(1))]) },
            "0403ac020601070100000000000000",
        );
        assert_bytes(
            &Said::Want { round, from: 300, ranges: vec![(7, vec![Sum(1)])] },
            "0503ac02ac020107010100000000000000",
        );
        assert_bytes(
            &Said::Give { round, epoch: 6, entries: vec![entry(Some(9))], up_to: 300 },
            "0603ac020601080109ac020202ac02",
        );
    }

    #[test]
    fn records_have_the_bytes_that_disks_hold() {
        assert_bytes(&Written::Progress(PROGRESS), "0103ac02ac02020900");
        assert_bytes(
            &Written::Accepted { number: 300, clock: TIME, entry: entry(Some(9)) },
            "02ac02ac0202080109ac020202",
        );
    }
}
