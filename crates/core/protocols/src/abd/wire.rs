//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something
//! else. Messages that never leave a node have no bytes.

use alloc::collections::BTreeMap;

use quorate_model::{DecodeError, Reader, Wire, Writer, decode_count, wire_enum, wire_struct};

use super::Quorums;
use super::configuration::{Configuration, Disk};
use super::message::{PeerMessage, Record, Round, Version, Versioned};
use super::page::Page;

wire_struct!(Version { counter: decode_count, write });
wire_struct!(Round { epoch, number });
wire_struct!(Versioned<V> { version, value });
wire_struct!(Page<K, V> { registers, next });
wire_struct!(Disk { name, since });

impl Wire for Configuration {
    fn encode(&self, out: &mut Writer) {
        self.number.encode(out);
        self.storages.encode(out);
        self.quorums.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (number, storages) = (decode_count(input)?, BTreeMap::decode(input)?);
        let quorums = Quorums::decode(input)?;
        quorums.check(storages.len()).map_err(|_| DecodeError::Malformed("quorum"))?;
        Ok(Self { number, storages, quorums })
    }
}

impl Wire for Quorums {
    fn encode(&self, out: &mut Writer) {
        (self.read() as u64).encode(out);
        (self.write() as u64).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut size = || usize::try_from(u64::decode(input)?).map_err(|_| DecodeError::Malformed("quorum"));
        Ok(Self::sized(size()?, size()?))
    }
}

wire_enum! { PeerMessage<K, V>, "register message",
    1 => Query { configuration, round, key },
    2 => QueryReply { round, held, is_confirmed },
    3 => Store { configuration, round, registers },
    4 => Stored { round, is_confirmed },
    5 => List { configuration, round, from, until, count_max },
    6 => ListReply { round, page, is_confirmed },
    7 => Configured(configuration),
    8 => Copy { configuration, since, at },
    9 => CopyReply { since, at, page },
    10 => Confirmed { configuration, versions },
}

wire_enum! { Record<K, V>, "register record",
    1 => Epoch(epoch),
    2 => Holds { key, held },
    3 => Configured(configuration),
    4 => Copied { since },
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use quorate_model::NodeId;
    use quorate_model::codec::assert_bytes;

    use super::*;
    use crate::operation::OperationId;

    type Said = PeerMessage<u32, u64>;
    type Written = Record<u32, u64>;

    const ROUND: Round = Round { epoch: 300, number: 7 };

    fn version() -> Version {
        Version { counter: 5, write: OperationId { owner: NodeId(2), epoch: 300, number: 6 } }
    }

    fn held(value: Option<u64>) -> Versioned<u64> {
        Versioned { version: version(), value }
    }

    fn page() -> Page<u32, u64> {
        Page { registers: vec![(1, held(Some(9))), (2, held(None))], next: Some(3) }
    }

    fn configuration() -> Configuration {
        Configuration::new([(NodeId(1), 11), (NodeId(2), 300)])
    }

    #[test]
    fn messages_have_the_bytes_that_other_releases_send() {
        let (configuration_number, round, is_confirmed) = (4, ROUND, true);
        let list = PeerMessage::List { configuration: 4, round, from: 1, until: None, count_max: 300 };
        assert_bytes(&Said::Query { configuration: configuration_number, round, key: 8 }, "0104ac020708");
        assert_bytes(&Said::QueryReply { round, held: held(Some(9)), is_confirmed }, "02ac02070502ac0206010901");
        assert_bytes(
            &Said::Store { configuration: 4, round, registers: page().registers },
            "0304ac020702010502ac02060109020502ac020600",
        );
        assert_bytes(&Said::Stored { round, is_confirmed }, "04ac020701");
        assert_bytes::<Said>(&list, "0504ac02070100ac02");
        assert_bytes(
            &Said::ListReply { round, page: page(), is_confirmed },
            "06ac020702010502ac02060109020502ac020600010301",
        );
        assert_bytes(&Said::Configured(configuration()), "070102010b0102ac02010202");
        assert_bytes(&Said::Copy { configuration: 4, since: 3, at: Some(2) }, "0804030102");
        assert_bytes(
            &Said::CopyReply { since: 3, at: None, page: page() },
            "09030002010502ac02060109020502ac0206000103",
        );
        assert_bytes(&Said::Confirmed { configuration: 4, versions: vec![(1, version())] }, "0a0401010502ac0206");
    }

    #[test]
    fn records_have_the_bytes_that_disks_hold() {
        assert_bytes(&Written::Epoch(300), "01ac02");
        assert_bytes(&Written::Holds { key: 8, held: held(Some(9)) }, "02080502ac02060109");
        assert_bytes(&Written::Configured(configuration()), "030102010b0102ac02010202");
        assert_bytes(&Written::Copied { since: 3 }, "0403");
    }
}
