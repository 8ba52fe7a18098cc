//! Random histories: the store and the reference get the same commands and reads, and must give the same answers.
//! A second store also gets the commands, but it sweeps at other times, is restarted, and is restored from snapshots.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{Machine, Wire};
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::*;
use super::Store;
use super::reference::Reference;
use crate::weight::answer_weight;
use crate::{layout, record::Record};

/// A build without optimisation takes some 10 ms a seed.
const SEEDS: u64 = match (cfg!(feature = "proofs"), cfg!(debug_assertions)) {
    (true, _) => 40_000,
    (false, false) => 6_000,
    (false, true) => 1_000,
};
const COMMANDS: usize = 120;

const KEYS: [&[u8]; 9] = [b"\0", b"a", b"a\0", b"aa", b"ab", b"b", b"b/1", b"b/2", b"\xff\xff"];

fn some_key(chance: &mut impl Rng) -> Bytes {
    Bytes::from_static(KEYS.choose(chance).expect("there are keys"))
}

fn some_span(chance: &mut impl Rng) -> Span {
    match chance.random_range(0..6) {
        0..=2 => Span::Key(some_key(chance)),
        3 => Span::Range(some_key(chance), some_key(chance)),
        4 => Span::prefix(some_key(chance)),
        _ => Span::From(some_key(chance)),
    }
}

fn some_value(chance: &mut impl Rng) -> Bytes {
    let length = chance.random_range(0..4);
    (0..length).map(|_| chance.random_range(b'x'..=b'z')).collect::<Vec<u8>>().into()
}

fn some_put(chance: &mut impl Rng) -> Put {
    let (ignore_value, ignore_lease) = (chance.random_ratio(1, 10), chance.random_ratio(1, 10));
    Put {
        key: some_key(chance),
        value: if ignore_value { Bytes::new() } else { some_value(chance) },
        lease: LeaseId(if ignore_lease || chance.random_bool(0.6) { 0 } else { chance.random_range(1..4) }),
        prev_kv: chance.random(),
        ignore_value,
        ignore_lease,
    }
}

fn some_delete(chance: &mut impl Rng) -> Delete {
    Delete { span: some_span(chance), prev_kv: chance.random() }
}

/// Mostly a revision that can be read, sometimes one that is too early or too late.
fn some_revision(chance: &mut impl Rng, reference: &Reference) -> Revision {
    Revision(chance.random_range(0..=reference.revision() + 1))
}

/// What clients that wait for a lock ask: the first key of a span, or the last one before some revision.
fn some_place_in_a_queue(chance: &mut impl Rng, reference: &Reference) -> Range {
    let before = if chance.random() { Revision(0) } else { some_revision(chance, reference) };
    Range {
        limit: 1,
        sort_order: if chance.random() { SortOrder::Ascend } else { SortOrder::Descend },
        sort_target: SortTarget::Create,
        keys_only: chance.random_ratio(1, 5),
        max_create_revision: before,
        ..Range::of(if chance.random() { Span::prefix(Bytes::from_static(b"a")) } else { Span::all() })
    }
}

fn some_range(chance: &mut impl Rng, reference: &Reference) -> Range {
    if chance.random_ratio(1, 4) {
        return some_place_in_a_queue(chance, reference);
    }
    let bound = |chance: &mut _| -> Revision {
        if RngExt::random_bool(chance, 0.8) { Revision(0) } else { some_revision(chance, reference) }
    };
    Range {
        span: some_span(chance),
        revision: if chance.random() { Revision(0) } else { some_revision(chance, reference) },
        limit: if chance.random() { 0 } else { chance.random_range(1..5) },
        sort_order: *[SortOrder::None, SortOrder::Ascend, SortOrder::Descend].choose(chance).expect("three"),
        sort_target: *[SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value]
            .choose(chance)
            .expect("five"),
        keys_only: chance.random_ratio(1, 5),
        count_only: chance.random_ratio(1, 8),
        min_mod_revision: bound(chance),
        max_mod_revision: bound(chance),
        min_create_revision: bound(chance),
        max_create_revision: bound(chance),
    }
}

fn some_compare(chance: &mut impl Rng, reference: &Reference) -> Compare {
    let number = some_revision(chance, reference).0 as i64;
    Compare {
        span: some_span(chance),
        result: *[Comparison::Equal, Comparison::NotEqual, Comparison::Greater, Comparison::Less]
            .choose(chance)
            .expect("four"),
        operand: match chance.random_range(0..5) {
            0 => Operand::Version(chance.random_range(0..4)),
            1 => Operand::Create(number),
            2 => Operand::Mod(number),
            3 => Operand::Value(some_value(chance)),
            _ => Operand::Lease(chance.random_range(0..4)),
        },
    }
}

fn some_txn(chance: &mut impl Rng, reference: &Reference, depth: usize) -> Txn {
    let compares = chance.random_range(0..3);
    let compare = (0..compares).map(|_| some_compare(chance, reference)).collect();
    let mut ops = || -> Vec<Op> {
        let count = chance.random_range(0..4);
        (0..count)
            .map(|_| match chance.random_range(0..8) {
                0..=2 => Op::Range(some_range(chance, reference)),
                3..=4 => Op::Put(some_put(chance)),
                5 => Op::Delete(some_delete(chance)),
                _ if depth > 0 => Op::Txn(some_txn(&mut *chance, reference, depth - 1)),
                _ => Op::Put(some_put(chance)),
            })
            .collect()
    };
    let (success, failure) = (ops(), ops());
    Txn { compare, success, failure }
}

/// Often a command that was done before, with the same id or another.
fn some_once(chance: &mut ChaCha8Rng, reference: &Reference) -> Command {
    let done_before = reference.remembered.iter().nth(chance.random_range(0..5));
    let command = match (done_before, chance.random_range(0..4)) {
        (Some((_, (_, command, _))), 0..3) => command.clone(),
        (_, 0 | 1) => Command::Put(some_put(chance)),
        (_, 2) => Command::Delete(some_delete(chance)),
        _ => Command::Txn(some_txn(chance, reference, 1)),
    };
    let id = done_before.map(|(id, _)| id.clone()).filter(|_| chance.random_bool(0.8));
    let id = id.unwrap_or_else(|| some_key(chance));
    Command::Once { id, command: Box::new(command) }
}

fn some_command(chance: &mut ChaCha8Rng, reference: &Reference) -> Command {
    let alarm = Alarm {
        member: chance.random_range(1..3),
        kind: if chance.random_ratio(1, 4) { AlarmKind::Corrupt } else { AlarmKind::NoSpace },
    };
    match chance.random_range(0..100) {
        0..35 => Command::Put(some_put(chance)),
        35..48 => Command::Delete(some_delete(chance)),
        48..63 => some_once(chance, reference),
        63..78 => Command::Txn(some_txn(chance, reference, 2)),
        78..84 => Command::Compact(some_revision(chance, reference)),
        84..91 => Command::LeaseGrant { id: LeaseId(chance.random_range(1..4)), term_ms: chance.random_range(1..100) },
        91..93 => Command::LeaseRevoke(LeaseId(chance.random_range(1..4))),
        93..95 => {
            Command::LeaseProlong { id: LeaseId(chance.random_range(1..4)), term_ms: chance.random_range(1..200) }
        }
        95 => Command::AlarmRaise(alarm),
        97 => Command::Level([0, 1, 5][chance.random_range(0..3)]),
        98 => Command::Compare,
        96 => Command::Forget(chance.random_range(0..=reference.newest() + 1)),
        _ => Command::AlarmLower(alarm),
    }
}

/// Leases that often have many keys, end, and are granted again.
fn some_command_about_leases(chance: &mut ChaCha8Rng, reference: &Reference) -> Command {
    let id = LeaseId(chance.random_range(1..3));
    match chance.random_range(0..10) {
        _ if !reference.leases.contains_key(&id.0) => Command::LeaseGrant { id, term_ms: 1 },
        0..3 => {
            let keys = KEYS.iter().filter(|_| chance.random_bool(0.7));
            let puts = keys.map(|key| Op::Put(Put { lease: id, ..Put::new(*key, "v") }));
            Command::Txn(Txn { success: puts.collect(), ..Txn::default() })
        }
        3..5 => Command::LeaseRevoke(id),
        _ => some_command(chance, reference),
    }
}

/// The bytes in use, counted again: each version once, even if the table has it twice.
fn counted(view: &View<MemoryTable>) -> u64 {
    let mut bytes = 0;
    // The level does not count as data.
    for (at, value) in view.entries().filter(|(at, _)| at != layout::LEVEL) {
        let shared = match at[0] {
            layout::DEAD => true,
            layout::CHANGE => {
                let (place, key) = layout::split_change(&at);
                view.held(&key).is_some_and(|version| version.place == place)
            }
            _ => false,
        };
        bytes += at.len() as u64 + if shared { 0 } else { value.len() as u64 };
    }
    bytes
}

fn compare_all(store: &Store, reference: &Reference, chance: &mut ChaCha8Rng, at: &str) {
    let view = store.view();
    assert_eq!(view.revision().0, reference.revision(), "{at}");
    assert_eq!(view.keys(), reference.now().len() as u64, "{at}");
    assert_eq!(view.bytes_in_use(), counted(view), "bytes, {at}");
    let leases: Vec<(LeaseId, i64)> = reference.leases.iter().map(|(id, ttl)| (LeaseId(*id), *ttl)).collect();
    assert_eq!((view.leases(), view.lease_count()), (leases, reference.leases.len() as u64), "{at}");
    for id in 1..4 {
        assert_eq!(view.lease_keys(LeaseId(id)), reference.lease_keys(id), "{at}");
        let from = some_key(chance);
        let next = reference.lease_keys(id).into_iter().find(|key| *key >= from);
        assert_eq!(view.next_lease_key(LeaseId(id), &from), next, "{at}");
    }
    let mut alarms: Vec<Alarm> = reference.alarms.iter().copied().collect();
    alarms.sort_by_key(|alarm| (alarm.kind, alarm.member));
    assert_eq!(view.alarms(), alarms, "{at}");
    let remembered = view.remembered();
    let memories = view.entries().filter(|(at, _)| at[0] == layout::MEMORY).count();
    assert_eq!((memories, remembered.newest), (reference.remembered.len(), reference.newest()), "{at}");
    assert_eq!(remembered, once::count(&view.table), "{at}");
    for _ in 0..4 {
        let range = some_range(chance, reference);
        let expected = reference.range(&range);
        assert_eq!(view.range(&range), expected, "{range:?}, {at}");
        let within = view.range_within(&range, chance.random_range(0..1_000));
        assert!(within == Ok(None) || within == expected.clone().map(Some), "{within:?}, {range:?}, {at}");
        let piece = view.range_uncounted(&Range { count_only: false, ..range.clone() }).map(|found| found.kvs);
        assert!(range.count_only || piece == expected.map(|found| found.kvs), "{range:?}, {at}");
    }
    let from = some_revision(chance, reference);
    let changes = view.changes(from).map(|changes| {
        let filled = changes.map(|change| Change {
            revision: change.revision,
            events: change.events.into_iter().map(|event| view.with_previous(event)).collect(),
        });
        filled.collect::<Vec<Change>>()
    });
    assert_eq!(changes, reference.changes(from.0), "changes from {from:?}, {at}");
}

/// Checks that every version in the table can be decoded, and that the history of every key goes back in order.
fn check_table(view: &View<MemoryTable>, at: &str) {
    for (key, value) in view.entries() {
        if matches!(key[0], layout::CURRENT | layout::DEAD | layout::CHANGE) {
            let record = Record::decode(value).expect("a record");
            assert!(record.previous.is_none_or(|previous| previous < record.place), "{at}");
        }
    }
}

/// What is left of a replicated budget after a command.
fn replicated_cost(store: &Store, command: &Command) -> crate::budget::Budget {
    let mut budget = crate::budget::Budget::replicated(usize::MAX, usize::MAX);
    store.clone().answer(0, command, &mut budget);
    budget
}

fn run(seed: u64) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let mut reference = Reference::new();
    let mut store = Store::default();
    let mut other = Store::default();
    for step in 0..COMMANDS {
        let at = alloc::format!("seed {seed}, step {step}");
        let command = match (seed % 2, step) {
            (0, _) => some_command(&mut chance, &reference),
            (_, 0) => Command::Level(5),
            _ => some_command_about_leases(&mut chance, &reference),
        };
        let command = Command::from_bytes(command.to_bytes()).expect("what was encoded is decoded");
        assert!(command.to_bytes().len() <= Store::weight(&command), "batches are bounded by weight: {command:?}");
        let asked = [command.clone(), Command::Txn(some_txn(&mut chance.clone(), &reference, 0))];
        for command in asked.iter().filter(|_| seed < SEEDS / 10) {
            assert_eq!(replicated_cost(&store, command), replicated_cost(&other, command), "{command:?}, {at}");
        }
        let before = store.view().clone();
        let answer = super::answer(&mut store, command.clone());
        assert_eq!(answer, reference.apply(&command), "{command:?}, {at}");
        assert_eq!(Answer::from_bytes(answer.to_bytes()).as_ref(), Ok(&answer), "{at}");
        assert!(answer.to_bytes().len() <= answer_weight(&answer), "stored answers are bounded by weight: {answer:?}");
        if let Some(quiet) = command.without_previous() {
            let mut copy = Store::default();
            copy.restore(before.clone());
            let mut later = super::answer(&mut copy, quiet);
            if let Ok(done) = &mut later.outcome {
                copy.view().add_previous(&command, later.revision, done).expect("nothing was compacted since");
            }
            assert_eq!(later, answer, "previous versions that are read later, {command:?}, {at}");
        }
        if answer.outcome.is_err() {
            assert_eq!(store.view().digest(), before.digest(), "a refused command was counted, {at}");
        }

        // No client waits on the other replica.
        let short = other.apply_for(0, &command, chance.random_range(0..1_000));
        assert!(short.is_none_or(|short| short == Reply::Done(answer)), "the other replica, {at}");
        match chance.random_range(0..12) {
            0 => {
                other.view.sweep(chance.random_range(1..50));
            }
            1 => {
                let bytes = other.view().to_bytes();
                other.restore(View::from_bytes(bytes).expect("what was encoded is decoded"));
            }
            2 => {
                let view = other.snapshot();
                let mut restore = Restore::new(MemoryTable::new(), view.head()).expect("a head");
                let mut after: Option<Bytes> = None;
                loop {
                    let chunk = view.chunk(after.as_deref(), 100);
                    let last = chunk.last;
                    after = chunk.entries.last().map(|(key, _)| key.clone()).or(after);
                    restore.take(chunk).expect("entries of a store");
                    if last {
                        break;
                    }
                }
                other.restore(restore.finish().expect("all chunks came"));
            }
            3 => other = copied(&other),
            4..7 => other.view.count_more(),
            _ => {}
        }
        assert_eq!(other.view().digest(), store.view().digest(), "{at}");
        if step % 4 == 0 {
            compare_all(&store, &reference, &mut chance, &at);
            compare_all(&other, &reference, &mut chance, &at);
            let revision = some_revision(&mut chance, &reference);
            assert_eq!(store.view().hash(revision), other.view().hash(revision), "{at}");
        }
    }
    check_table(store.view(), &alloc::format!("seed {seed}"));
    let mut imported = imported(&other);
    for _ in 0..2 {
        compare_all(&imported, &reference, &mut chance, &alloc::format!("seed {seed}, imported"));
        assert_eq!(hashed(&imported), hashed(&store), "seed {seed}");
        super::sweep_all(&mut imported);
    }
}

fn hashed(store: &Store) -> Vec<crate::HistoryEntry> {
    let mut entries = Vec::new();
    store.view().hashed_history(store.view().revision(), |entry| entries.push(entry)).expect("the present revision");
    entries
}

/// The store that a restore builds from the history of another.
fn imported(store: &Store) -> Store {
    let (view, mut copy) = (store.view(), Store::default());
    let _ = view.history(|entry| {
        copy.import(entry);
        core::ops::ControlFlow::Continue(())
    });
    let leases = view.leases().into_iter().map(|(id, term_ms)| Command::LeaseGrant { id, term_ms });
    let alarms = view.alarms().into_iter().map(Command::AlarmRaise);
    for command in leases.chain(view.meta.compacted.map(Command::Compact)).chain(alarms) {
        copy.apply(0, &command);
    }
    // The reference also has operation ids, which are no part of a history.
    for (at, value) in view.entries().filter(|(at, _)| matches!(at[0], layout::MEMORY | layout::NUMBERED)) {
        copy.view.meta.bytes += (at.len() + value.len()) as u64;
        crate::Table::insert(&mut copy.view.table, at, value);
    }
    copy.view.remembered = view.remembered();
    copy
}

/// The store that a joining node builds from the pages of another.
fn copied(store: &Store) -> Store {
    let (snapshot, mut copy) = (store.snapshot(), store.blank());
    let mut at = Bytes::new();
    loop {
        let (page, next) = Store::page(&snapshot, &at, 100);
        copy.paste(page).expect("a page of a store");
        let Some(next) = next else { break };
        assert!(next > at, "positions grow");
        at = next;
    }
    copy.pasted().expect("all pages came");
    copy
}

#[test]
fn a_copy_that_lacks_a_page_is_refused() {
    let mut store = Store::default();
    for name in ["a", "b", "c"] {
        super::put(&mut store, name, "1");
    }
    let snapshot = store.snapshot();
    let (first, next) = Store::page(&snapshot, &[], 1);
    let (second, _) = Store::page(&snapshot, &next.expect("there is more"), 1 << 20);
    let mut copy = store.blank();
    copy.paste(first.clone()).expect("a page");
    assert!(copy.pasted().is_err(), "the rest is missing");
    let mut copy = store.blank();
    copy.paste(second).expect("a page");
    assert!(copy.pasted().is_err(), "the counters are missing");
    assert!(store.blank().paste(first.slice(..first.len() - 1)).is_err(), "a torn page");
}

#[test]
fn a_random_history_has_the_same_answers_as_in_the_reference() {
    (0..SEEDS / 2).for_each(run);
}

/// A test of its own, so that it runs on another core.
#[test]
fn further_random_histories_have_the_same_answers_as_in_the_reference() {
    (SEEDS / 2..SEEDS).for_each(run);
}

/// A store with one hot key, to test its milestones.
#[test]
fn every_revision_of_a_key_that_was_written_a_thousand_times_can_be_read() {
    let mut store = Store::default();
    for round in 0..1000_u64 {
        if round % 97 == 96 {
            super::delete(&mut store, super::key("hot"));
        } else {
            super::put(&mut store, "hot", &alloc::format!("{round}"));
        }
    }
    super::answer(&mut store, Command::Compact(Revision(300)));
    super::sweep_all(&mut store);
    for revision in 300..=1001 {
        let range = Range { revision: Revision(revision), ..Range::of(super::key("hot")) };
        let found = store.view().range(&range).expect("readable");
        let round = revision - 2;
        if round % 97 == 96 {
            assert!(found.kvs.is_empty(), "revision {revision}");
        } else {
            assert_eq!(super::values_of(&found.kvs), [alloc::format!("{round}")], "revision {revision}");
        }
    }
}
