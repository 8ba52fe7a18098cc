//! No step takes longer in a larger store: no command, no sweep, and no piece that a watcher or a gateway reads on the thread of a loop.
//!
//! Work is counted in entries and pages of the table. Each command is tried in each kind of store, also right after each large deletion.

use alloc::boxed::Box;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::super::budget::{LOOK_COST, PAGES_AT_ONCE};
use super::super::compact::{COLD_LEN_MAX, SWEPT_AT_REST};
use super::super::prepared::{Branch, Commit};
use super::super::*;
use super::paging::Scanned;
use super::{b, delete_op, if_then, put_op};

type Store = Kv<Scanned>;

/// Far more than any step may look at.
const KEYS: u64 = 3_000;
/// The work of one command, or of one piece of a read.
const COMMAND_WORK_MAX: u64 = 200;
/// The work of one sweep. To bury or to sweep a key takes several entries.
const SWEEP_WORK_MAX: u64 = 8 * SWEPT_AT_REST as u64;

const LEASE: LeaseId = LeaseId(1);
const OTHER_LEASE: LeaseId = LeaseId(2);

/// What `step` returns, and its work.
fn counted<R>(store: &mut Store, step: impl FnOnce(&mut Store) -> R) -> (R, u64) {
    let work = Arc::clone(&store.table().work);
    work.store(0, Ordering::Relaxed);
    (step(store), work.load(Ordering::Relaxed))
}

fn apply(store: &mut Store, command: &Command) -> Result<Done, Refused> {
    store.apply_on(0, command, &mut Budget::unlimited()).outcome
}

fn name(number: u64) -> Bytes {
    format!("k/{number:05}").into()
}

fn prefix() -> Span {
    Span::prefix(b("k/"))
}

fn delete(span: Span) -> Command {
    Command::Delete(Delete { span, prev_kv: false })
}

/// A store in which all keys are counted. `lease_of` says which lease each key has.
fn filled(keys: u64, value: &Bytes, lease_of: fn(u64) -> LeaseId) -> Store {
    let mut store = Store::default();
    store.sweep();
    store.apply(0, &Command::Level(quorate_model::level::LEVEL_MAX));
    for id in [LEASE, OTHER_LEASE] {
        store.apply(0, &Command::LeaseGrant { id, term_ms: 1 });
    }
    for number in 0..keys {
        store.apply(0, &Command::Put(Put { lease: lease_of(number), ..Put::new(name(number), value.clone()) }));
    }
    store.apply(0, &Command::Put(Put { lease: LEASE, ..Put::new("z", "v") }));
    store
}

fn stores() -> [(&'static str, Store); 3] {
    [
        ("no lease", filled(KEYS, &b("v"), |_| LeaseId(0))),
        ("one lease", filled(KEYS, &b("v"), |_| LEASE)),
        ("two leases in turn", filled(KEYS, &b("v"), |number| [LEASE, OTHER_LEASE][number as usize % 2])),
    ]
}

/// The commands that follow `command` in a list of all kinds. The compiler asks for a line here for each new kind.
fn next_kind(command: &Command, revision: Revision) -> Vec<Command> {
    let alarm = Alarm { member: 1, kind: AlarmKind::NoSpace };
    let counting = Op::Range(Range { limit: 1, ..Range::of(prefix()) });
    match command {
        Command::Put(_) => vec![delete(Span::Key(name(7))), delete(Span::all()), delete(prefix())],
        Command::Delete(_) => {
            let ops = [vec![counting, put_op("a", "v")], vec![put_op("a", "v"), delete_op(prefix()), put_op("y", "v")]];
            ops.map(|ops| Command::Txn(if_then(vec![], ops))).into()
        }
        Command::Txn(_) => vec![Command::Once { id: b("id"), command: Box::new(delete(prefix())) }],
        Command::Once { .. } => vec![Command::Forget(u64::MAX)],
        Command::Forget(_) => vec![Command::Compact(revision)],
        Command::Compact(_) => vec![Command::LeaseGrant { id: LEASE, term_ms: 1 }],
        Command::LeaseGrant { .. } => vec![Command::LeaseProlong { id: LEASE, term_ms: 2 }],
        Command::LeaseProlong { .. } => vec![Command::LeaseRevoke(LEASE), Command::LeaseRevoke(OTHER_LEASE)],
        Command::LeaseRevoke(_) => vec![Command::LeaseTakeOver],
        Command::LeaseTakeOver => vec![Command::LeaseExpire { id: LEASE, taken_over_at: 0 }],
        Command::LeaseExpire { .. } => vec![Command::AlarmRaise(alarm)],
        Command::AlarmRaise(_) => vec![Command::AlarmLower(alarm)],
        Command::AlarmLower(_) => vec![Command::Mount { prefix: b("k/"), keyspace: 1 }],
        Command::Mount { .. } => vec![Command::Unmount { prefix: b("k/"), keyspace: 1 }],
        Command::Unmount { .. } => vec![Command::Reshard { claim: 1, step: Reshard::Own(Share::Nothing) }],
        Command::Reshard { .. } => vec![Command::Level(0)],
        Command::Level(_) => vec![Command::Compare],
        Command::Compare => vec![prepare()],
        Command::Prepare(_) => vec![commit()],
        Command::Finish { .. } => Vec::new(),
    }
}

fn prepare() -> Command {
    Command::Prepare(Box::new(Branch { run: b("run"), ops: vec![delete_op(prefix())], ..Branch::default() }))
}

fn commit() -> Command {
    Command::Finish { run: b("run"), commit: Some(Commit { chosen: vec![0], answer: None }) }
}

fn all_commands(revision: Revision) -> Vec<Command> {
    let mut all = vec![Command::Put(Put { lease: LEASE, ..Put::new(name(KEYS / 2), "w") })];
    loop {
        let next = next_kind(all.last().expect("there is one"), revision);
        if next.is_empty() {
            return all;
        }
        all.extend(next);
    }
}

/// Applies a command, and checks its work and that of all that follows it on the same thread.
fn apply_bounded(store: &mut Store, command: &Command, case: &str) {
    let revision = Revision(store.view().revision().0 + 1);
    let (_, work) = counted(store, |store| apply(store, command));
    assert!(work <= COMMAND_WORK_MAX, "{work} for {command:?}, {case}");
    let mut changes = store.view().changes(revision).expect("it is not compacted");
    for _ in 0..3 {
        let (_, work) = counted(store, |_| changes.next_part());
        assert!(work <= COMMAND_WORK_MAX, "{work} for a watcher after {command:?}, {case}");
    }
    let (_, work) = counted(store, |store| {
        let _ = store.view().range_within(&Range::of(prefix()), 10 * LOOK_COST);
        store.view().next_lease_key(LEASE, b"")
    });
    assert!(work <= COMMAND_WORK_MAX, "{work} for a gateway after {command:?}, {case}");
}

#[test]
fn no_command_works_in_proportion_to_the_store_even_right_after_another_one() {
    for (case, store) in stores() {
        let commands = all_commands(store.view().revision());
        for first in &commands {
            let mut store = store.clone();
            apply_bounded(&mut store, first, case);
            for second in &commands {
                apply_bounded(&mut store.clone(), second, &format!("{case}, after {first:?}"));
            }
        }
    }
}

#[test]
fn the_keys_of_a_large_lease_vanish_at_one_revision() {
    let mut store = filled(KEYS, &b("v"), |number| [LEASE, OTHER_LEASE][number as usize % 2]);
    let before = store.view().revision();
    apply_bounded(&mut store, &Command::LeaseRevoke(LEASE), "");
    let view = store.view();
    assert_eq!((view.revision().0, view.keys(), view.count(&prefix())), (before.0 + 1, KEYS / 2, KEYS / 2));
    let old = view.range(&Range { revision: before, ..Range::of(prefix()) }).expect("it is not compacted");
    assert_eq!(old.kvs.len() as u64, KEYS);
    let changes: Vec<Change> = view.changes(view.revision()).expect("it is not compacted").collect();
    let deleted: Vec<Bytes> = changes[0].events.iter().map(|event| event.kv.key.clone()).collect();
    assert_eq!(changes.len(), 1);
    assert_eq!(deleted, (0..KEYS).step_by(2).map(name).chain([b("z")]).collect::<Vec<_>>());
}

/// Sweeps until nothing is left to do.
fn sweep_bounded(store: &mut Store, case: &str) {
    while store.is_untidy() {
        let ((), work) = counted(store, Store::sweep);
        assert!(work <= SWEEP_WORK_MAX, "{work} for a sweep, {case}");
    }
}

#[test]
fn burying_compacting_and_counting_go_in_bounded_pieces_also_after_a_restart() {
    for command in [delete(prefix()), Command::LeaseRevoke(LEASE)] {
        let mut store = filled(KEYS, &b("v"), |_| LEASE);
        apply_bounded(&mut store, &command, "");
        let compaction = Command::Compact(store.view().revision());
        apply_bounded(&mut store, &compaction, "");
        let (view, work) = counted(&mut store, |store| View::of(store.table().clone(), store.view.meta));
        assert!(work <= COMMAND_WORK_MAX, "{work} for a start after {command:?}");
        store.restore(view);
        while store.view().is_counting() {
            let ((), work) = counted(&mut store, |store| store.view.count_more());
            assert!(work <= COMMAND_WORK_MAX, "{work} for counting after {command:?}");
        }
        sweep_bounded(&mut store, &format!("after {command:?}"));
    }
}

#[test]
fn large_values_count_as_work() {
    let value = Bytes::from(vec![0; 1 << 20]);
    let work_max = 8 * u64::from(PAGES_AT_ONCE);
    for command in [delete(prefix()), Command::LeaseRevoke(LEASE)] {
        let mut store = filled(40, &value, |_| LEASE);
        let (outcome, work) = counted(&mut store, |store| apply(store, &command));
        assert!(outcome.is_ok() && work <= work_max, "{work} for {command:?}");
        let compaction = Command::Compact(store.view().revision());
        assert!(apply(&mut store, &compaction).is_ok());
        sweep_bounded(&mut store, &format!("after {command:?}"));
    }
}

#[test]
fn a_cold_store_sweeps_in_smaller_steps_to_the_same_end() {
    let [(warm_work, warm), (cold_work, cold)] = [false, true].map(|is_cold| {
        let mut store = filled(KEYS, &b("v"), |_| LeaseId(0));
        store.view.table.is_cold = is_cold;
        for number in (0..KEYS).step_by(3) {
            assert!(apply(&mut store, &Command::Put(Put::new(name(number), "w"))).is_ok());
        }
        let compaction = Command::Compact(store.view().revision());
        assert!(apply(&mut store, &compaction).is_ok());
        let mut most = 0;
        while store.view().is_sweeping() {
            most = counted(&mut store, |store| store.view.sweep_at_rest()).1.max(most);
        }
        (most, Vec::from_iter(store.table().range(b"", None)))
    });
    assert!((cold_work..warm_work).contains(&(8 * COLD_LEN_MAX as u64)), "{cold_work} and {warm_work}");
    assert_eq!(cold, warm);
}

#[test]
fn a_command_sweeps_twice_what_it_writes_in_a_cold_store_too() {
    let mut store = filled(500, &b("v"), |_| LeaseId(0));
    store.view.table.is_cold = true;
    let compaction = Command::Compact(store.view().revision());
    assert!(apply(&mut store, &compaction).is_ok() && store.view().is_sweeping());
    assert!(apply(&mut store, &Command::Put(Put::new(name(0), vec![0; 1 << 20]))).is_ok());
    assert!(!store.view().is_sweeping());
}

#[test]
fn a_step_of_counting_ends_after_a_megabyte() {
    let mut store = filled(10, &Bytes::from(vec![0; 600_000]), |_| LeaseId(0));
    store.view.ranks = Default::default();
    store.view.count_more();
    assert_eq!(store.view.ranks.counted(), 2);
}

/// On a disk, each buried key leaves a mark that a scan has to pass.
#[test]
fn reads_jump_over_a_deleted_span_even_when_its_keys_are_buried() {
    let mut store = filled(KEYS, &b("v"), |_| LeaseId(0));
    apply_bounded(&mut store, &delete(prefix()), "");
    sweep_bounded(&mut store, "");
    assert!(store.view().range_tombstones.gaps.has(&layout::concat(&[layout::CURRENT], &name(7))));
}

#[test]
fn a_read_of_all_keys_waits_for_a_grant() {
    let grant = Command::LeaseGrant { id: LEASE, term_ms: 1 };
    assert!(Store::touches(&grant, &Query(vec![Span::all()])), "the list of leases is read so");
    assert!(!Store::touches(&grant, &Query(vec![prefix()])));
}
