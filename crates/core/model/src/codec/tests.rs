use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use core::num::NonZeroU32;
use core::time::Duration;

use super::*;
use crate::hash::{KeyHash, Shard};
use crate::time::HybridTime;
use crate::{NodeId, Pid, wire_enum, wire_struct};

#[test]
fn what_was_encoded_is_decoded() {
    let value: Vec<(Bytes, Option<i64>)> = vec![
        (Bytes::from_static(b"key"), Some(-3)),
        (Bytes::new(), None),
        (Bytes::from_static(&[0, 255]), Some(i64::MIN)),
    ];
    assert_eq!(Wire::from_bytes(value.to_bytes()), Ok(value));
    for number in [0, 1, 127, 128, u64::from(u32::MAX), u64::MAX] {
        assert_eq!(u64::from_bytes(number.to_bytes()), Ok(number));
    }
}

#[test]
fn a_lying_count_is_refused_before_it_is_allocated() {
    let mut bytes = Vec::new();
    Writer::onto(&mut bytes, |out| put_varint(u64::MAX, out));
    assert!(matches!(Vec::<u64>::from_bytes(Bytes::from(bytes)), Err(DecodeError::TooLong { .. })));
}

#[test]
fn every_flipped_bit_of_a_frame_is_noticed() {
    let mut frame = Vec::new();
    put_frame(3, &mut frame, |out| out.extend_from_slice(b"some payload"));
    let header = Header::read(&frame).expect("it was just written");
    assert_eq!(header.check(&frame[HEADER_BYTES..]), Ok(()));
    for bit in 0..frame.len() * 8 {
        let mut damaged = frame.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let seen = Header::read(&damaged).and_then(|header| {
            let payload = damaged.get(HEADER_BYTES..HEADER_BYTES + header.payload_bytes).ok_or(DecodeError::Short)?;
            header.check(payload)
        });
        assert!(seen.is_err(), "bit {bit} went unseen");
    }
}

#[test]
fn bytes_are_those_that_disks_and_other_releases_hold() {
    let shard = Shard { index: 2, count: NonZeroU32::new(8).expect("eight is not zero") };
    assert_bytes(&NodeId(300), "ac02");
    assert_bytes(&Pid::chain(1, 0), "010100");
    assert_bytes(&Pid::storage(300, 7), "ac020a07");
    assert_bytes(&shard, "0208");
    assert_bytes(&KeyHash::of(b"orders/17"), "b8f08ecdd99d998506");
    assert_bytes(&HybridTime { wall_ms: 1_765_972_800_000, counter: 3 }, "80e4b9e1b23303");
    assert_bytes(&(-3_i64, Some(String::from("key"))), "0501036b6579");
    assert_bytes(&vec![(true, Bytes::from_static(b"\0\xff")), (false, Bytes::new())], "02010200ff0000");
    assert_bytes(&BTreeMap::from([(1_u32, None), (2, Some(u64::MAX))]), "0201000201ffffffffffffffffff01");
}

#[test]
fn every_collection_has_the_bytes_of_a_list() {
    let items = [1_u64, 2, 300];
    assert_bytes(&Vec::from(items), "030102ac02");
    assert_bytes(&Arc::<[u64]>::from(items), "030102ac02");
    assert_bytes(&VecDeque::from(items), "030102ac02");
    assert_bytes(&BTreeSet::from(items), "030102ac02");
}

#[derive(Clone, PartialEq, Debug)]
enum Message {
    Query { key: String, round: u64 },
    Moved(NodeId, Duration),
    Stop,
}

wire_enum! { Message, "message",
    1 => Query { round: decode_count, key },
    3 => Moved(to, after),
    9 => Stop,
}

#[derive(Clone, PartialEq, Debug)]
struct Envelope<M> {
    message: M,
    number: u64,
}

wire_struct!(Envelope<M> { number: decode_count, message });

#[test]
fn a_macro_writes_fields_as_listed_and_an_enums_tag_before_them() {
    assert_bytes(&Message::Query { key: "a".into(), round: 300 }, "01ac020161");
    assert_bytes(&Message::Moved(NodeId(7), Duration::from_nanos(5)), "030705");
    assert_bytes(&Envelope { message: Message::Stop, number: 2 }, "0209");
}

#[test]
fn a_macro_refuses_a_foreign_tag_by_name_and_asks_the_functions_that_fields_name() {
    let decode = |bytes: &'static [u8]| Message::from_bytes(Bytes::from_static(bytes));
    assert_eq!(decode(&[2]), Err(DecodeError::Unknown { what: "message", value: 2 }));
    let mut beyond = vec![1];
    Writer::onto(&mut beyond, |out| put_varint(COUNT_MAX + 1, out));
    let refused = DecodeError::Unknown { what: "count", value: COUNT_MAX + 1 };
    assert_eq!(Message::from_bytes(Bytes::from(beyond)), Err(refused));
}
