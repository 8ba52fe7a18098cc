//! The bytes of commands, answers and counters. Logs, snapshots and other releases have them, so they must not change.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use bytes::Bytes;
use quorate_model::Machine;
use quorate_model::codec::assert_bytes;
use quorate_model::hash::{KeyHash, Shard};

use super::*;
use crate::once::Memory;
use crate::share::{Copied, KnownId, Leaving, Owned, Page};
use crate::snapshot::Chunk;

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn key_value() -> KeyValue {
    let (key, value) = (text("k"), text("v"));
    let (create_revision, mod_revision) = (Revision(300), Revision(301));
    KeyValue { key, create_revision, mod_revision, version: 2, value, lease: LeaseId(-9) }
}

fn shard() -> Shard {
    Shard { index: 1, count: count(2) }
}

fn count(shards: u32) -> NonZeroU32 {
    NonZeroU32::new(shards).expect("tests have shards")
}

fn known_id() -> KnownId {
    KnownId { to: 2, id: text("id"), memory: text("m") }
}

#[test]
fn commands_have_the_bytes_that_logs_hold() {
    let span = Span::Range(text("a"), text("b"));
    let put = Put { lease: LeaseId(7), prev_kv: true, ..Put::new("k", "v") };
    let delete = Delete { span: span.clone(), prev_kv: false };
    let range = Range { limit: 5, sort_order: SortOrder::Descend, sort_target: SortTarget::Mod, ..Range::of(span) };
    let operands =
        [Operand::Version(1), Operand::Create(2), Operand::Mod(-1), Operand::Value(text("v")), Operand::Lease(5)];
    let results = [Comparison::Equal, Comparison::Greater, Comparison::Less, Comparison::NotEqual, Comparison::Equal];
    let compare = operands.into_iter().zip(results);
    let compare = compare.map(|(operand, result)| Compare { span: Span::From(text("c")), result, operand }).collect();
    let within = Txn { success: vec![Op::Delete(delete.clone())], ..Txn::default() };
    let txn = Txn { compare, success: vec![Op::Range(range), Op::Put(put.clone())], failure: vec![Op::Txn(within)] };
    let alarm = |kind| Alarm { member: 3, kind };
    let (id, prefix) = (LeaseId(7), text("p/"));
    let take =
        Reshard::Take { after: Revision(9), held: vec![key_value()], gone: vec![text("g")], ids: vec![known_id()] };
    assert_bytes(&Command::Put(put.clone()), "01016b01760e010000");
    assert_bytes(&Command::Delete(delete), "02020161016200");
    assert_bytes(
        &Command::Txn(txn),
        "03050301630001020301630102040301630203010301630304017603016300050a020102016101620005020300000000\
         000002016b01760e010000010400010302016101620000",
    );
    assert_bytes(&Command::Compact(Revision(300)), "04ac02");
    assert_bytes(&Command::LeaseGrant { id, term_ms: 5_000 }, "050e904e");
    assert_bytes(&Command::LeaseProlong { id, term_ms: 5_000 }, "0e0e904e");
    assert_bytes(&Command::LeaseRevoke(id), "060e");
    assert_bytes(&Command::AlarmRaise(alarm(AlarmKind::NoSpace)), "070301");
    assert_bytes(&Command::AlarmLower(alarm(AlarmKind::Corrupt)), "080302");
    assert_bytes(&Command::Mount { prefix: prefix.clone(), keyspace: 4 }, "0902702f04");
    assert_bytes(&Command::Unmount { prefix, keyspace: 4 }, "0a02702f04");
    assert_bytes(&Command::Once { id: text("id"), command: Box::new(Command::Put(put)) }, "0b02696401016b01760e010000");
    assert_bytes(&Command::Forget(300), "0cac02");
    assert_bytes(&Command::Level(1), "0f01");
    assert_bytes(&Command::Compare, "10");
    assert_bytes(
        &Command::Reshard { claim: 8, step: Reshard::Own(Share::Ceding(shard(), count(3))) },
        "0d080102010203",
    );
    assert_bytes(&Command::Reshard { claim: 8, step: take }, "0d08020901016bac02ad02020176110101670102026964016d");
    assert_bytes(&Command::Reshard { claim: 8, step: Reshard::Sweep }, "0d0803");
}

#[test]
fn answers_have_the_bytes_that_checkpoints_and_older_releases_hold() {
    let answer = |outcome| Answer { revision: Revision(300), outcome };
    let found = Found { kvs: vec![key_value()], more: true, count: 9 };
    let answers = vec![OpDone::Range(found), OpDone::Put(None), OpDone::Delete(1, vec![key_value()])];
    let within = TxnDone { succeeded: false, answers: vec![OpDone::Txn(TxnDone::default())] };
    let alarms = vec![Alarm { member: 3, kind: AlarmKind::Corrupt }];
    assert_bytes(&answer(Ok(Done::Put(Some(key_value())))), "ac02010101016bac02ad0202017611");
    assert_bytes(&answer(Ok(Done::Delete(1, vec![key_value()]))), "ac0201020101016bac02ad0202017611");
    assert_bytes(
        &answer(Ok(Done::Txn(TxnDone { succeeded: true, answers }))),
        "ac02010301030101016bac02ad020201761101090200030101016bac02ad0202017611",
    );
    assert_bytes(&answer(Ok(Done::Txn(within))), "ac0201030001040000");
    assert_bytes(&answer(Ok(Done::Compacted)), "ac020104");
    assert_bytes(&answer(Ok(Done::LeaseGranted(5_000))), "ac020105904e");
    assert_bytes(&answer(Ok(Done::LeaseRevoked)), "ac020106");
    assert_bytes(&answer(Ok(Done::Alarms(alarms))), "ac020107010302");
    assert_bytes(&answer(Ok(Done::Mounted)), "ac020108");
    assert_bytes(&answer(Ok(Done::Forgotten)), "ac020109");
    assert_bytes(&answer(Ok(Done::Levelled)), "ac02010b");
    assert_bytes(&answer(Ok(Done::ViewStored)), "ac02010c");
    assert_bytes(&answer(Ok(Done::Resharded { is_swept: true })), "ac02010a01");
    assert_bytes(&answer(Err(Refused::EmptyKey)), "ac020201");
    assert_bytes(&answer(Err(Refused::ReadsTooMuch)), "ac020213");
}

#[test]
fn values_in_the_table_have_the_bytes_that_disks_hold() {
    let outcome = Ok(Done::Forgotten);
    let memory =
        Memory { number: 300, command: 1, key: KeyHash::of(b"k"), answer: Answer { revision: Revision(2), outcome } };
    let owned = Owned { claim: 8, share: Share::Shard(shard()), has_taken: true, swept: Some(text("s")) };
    let chunk = Chunk { entries: vec![(text("a"), text("b"))], last: true };
    let copied = Copied { key: None, change: (300, 1), id: 5 };
    let page = Page {
        revision: Revision(300),
        held: vec![key_value()],
        gone: Vec::new(),
        ids: vec![known_id()],
        copied,
        is_last: false,
    };
    assert_bytes(&memory, "ac02019d90eafe84eef890a901020109");
    assert_bytes(&owned, "0801010201010173");
    assert_bytes(&Share::Nothing, "00");
    assert_bytes(&chunk, "010161016201");
    assert_bytes(&page, "ac0201016bac02ad0202017611000102026964016d00ac02010500");
    assert_bytes(&Leaving { from: shard(), count: count(3) }, "010203");
    assert_bytes(&Query(vec![Span::Key(text("k"))]), "0101016b");
    let mut store = Kv::<MemoryTable>::default();
    let _ = store.apply(1, &Command::Put(Put::new("k", "v")));
    let _ = store.apply(2, &Command::Compact(Revision(2)));
    assert_bytes(&store.view().meta, "02010203000100001890d08ba3dbaf92903f");
    assert_bytes(
        &store.snapshot(),
        "02010203000100001890d08ba3dbaf92903f0202636b0800020000010001760e720000000000000002000000006b0800\
         02000001000176",
    );
}
