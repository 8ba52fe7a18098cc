//! The work of one command is bounded, whatever the command finds or skips.

use alloc::boxed::Box;
use alloc::{format, vec};

use super::super::budget::{COST_MAX, LOOK_COST};
use super::super::*;
use super::paging::Scanned;
use super::{b, delete_op, if_then, put_op};

type Store = Kv<Scanned>;

const KEYS: u64 = 1_000;

/// The outcome of a command, and how many entries it scanned.
fn apply(store: &mut Store, command: &Command) -> (Result<Done, Refused>, u64) {
    looks(store);
    (store.apply_on(0, command, &mut Budget::unlimited()).outcome, looks(store))
}

/// How many entries were scanned since the last call.
fn looks(store: &Store) -> u64 {
    store.table().looks.swap(0, Ordering::Relaxed)
}

fn filled(level: u32, keys: u64, value_bytes: usize) -> Store {
    let mut store = Store::default();
    store.apply(0, &Command::Level(level));
    for number in 0..keys {
        store.apply(0, &Command::Put(Put::new(name(number), vec![0; value_bytes])));
    }
    store
}

fn name(number: u64) -> Bytes {
    format!("k/{number:04}").into()
}

fn first() -> Range {
    Range { limit: 1, ..Range::of(Span::prefix(b("k/"))) }
}

fn ranges(range: &Range, count: usize) -> Command {
    Command::Txn(if_then(vec![], [vec![put_op("a", "1")], vec![Op::Range(range.clone()); count]].concat()))
}

fn once(command: Command) -> Command {
    Command::Once { id: b("id"), command: Box::new(command) }
}

fn delete(from: u64, end: u64) -> Command {
    Command::Delete(Delete { span: Span::Range(name(from), name(end)), prev_kv: false })
}

fn buried(store: &Store) -> usize {
    store.view().entries().filter(|(at, _)| at[0] == layout::DEAD).count()
}

#[test]
fn keys_that_a_range_skips_or_counts_are_paid_for() {
    let emptied = |level| {
        let mut store = filled(level, KEYS, 1);
        store.apply(0, &delete(0, KEYS));
        store
    };
    let cases = [
        ("created later", filled(1, KEYS, 1), 1),
        ("counted without ranks", filled(1, KEYS, 1), 0),
        ("buried", emptied(0), KEYS + 2),
        ("unburied", emptied(1), KEYS + 2),
        ("deleted later", emptied(1), KEYS + 1),
    ];
    for (case, store, revision) in cases {
        let command = ranges(&Range { revision: Revision(revision), ..first() }, 10);
        looks(&store);
        assert_eq!(store.view().answer_bytes(&command, Budget::of(100 * LOOK_COST)), None, "{case}");
        assert!(looks(&store) < 110, "{case}");
        assert!(store.view().answer_bytes(&command, Budget::of(COST_MAX)).is_some(), "{case}");
    }
}

#[test]
fn since_level_one_a_command_with_an_id_that_reads_too_much_is_refused_whatever_a_member_has_cached() {
    let oldest = Range { sort_target: SortTarget::Create, sort_order: SortOrder::Ascend, keys_only: true, ..first() };
    let (cold, mut warm) = (filled(1, 4, 1 << 20), filled(1, 4, 1 << 20));
    warm.apply(0, &ranges(&oldest, 1));
    assert_eq!(warm.view().answer_bytes(&ranges(&oldest, 100), Budget::of(COST_MAX)), None);
    for mut store in [cold, warm] {
        let digest = store.view().digest();
        assert_eq!(apply(&mut store, &once(ranges(&oldest, 32))).0, Err(Refused::ReadsTooMuch));
        assert_eq!(store.view().digest(), digest);
        assert!(apply(&mut store, &once(ranges(&oldest, 31))).0.is_ok());
    }
    assert!(apply(&mut filled(0, 4, 1 << 20), &once(ranges(&oldest, 32))).0.is_ok(), "like builds that know no levels");
}

#[test]
fn a_restarted_member_does_not_scan_all_keys_for_each_count_of_a_command_with_an_id() {
    let (outcome, looked) = apply(&mut filled(0, KEYS, 1), &once(ranges(&first(), 100)));
    assert!(outcome.is_ok() && looked < 5 * KEYS, "{looked}");
}

#[test]
fn no_deletion_buries_all_keys_of_an_earlier_one() {
    let mut store = filled(1, KEYS, 1);
    store.apply(0, &delete(100, KEYS));
    for number in 0..50 {
        let (outcome, looked) = apply(&mut store, &delete(2 * number, 2 * number + 2));
        assert!(outcome == Ok(Done::Delete(2, vec![])) && looked < 50, "{looked}");
    }
    while store.is_untidy() {
        store.sweep();
    }
    assert_eq!(buried(&store), KEYS as usize);
}

#[test]
fn the_small_deletions_of_a_transaction_add_up() {
    let spans = |count| Command::Txn(if_then(vec![], (0..count).map(|at| delete_op(Span::prefix(name(at)))).collect()));
    let mut store = filled(1, KEYS, 1);
    assert_eq!(apply(&mut store, &spans(257)).0, Err(Refused::TooManyOps));
    assert!(apply(&mut store, &spans(256)).0.is_ok());
    assert!(buried(&store) < 10 && store.view().keys() == KEYS - 256);
    assert!(apply(&mut store, &spans(300)).0.is_ok(), "empty spans do not count");
    assert!(apply(&mut filled(0, KEYS, 1), &spans(257)).0.is_ok(), "like builds that know no levels");
}

#[test]
fn a_quiet_store_keeps_the_view_of_a_comparison_only_until_it_is_taken() {
    let mut store = Store::default();
    store.apply(7, &Command::Compare);
    store.sweep();
    assert!(!store.is_untidy());
    assert!(matches!(store.take_compared(), Some((7, _))) && store.is_untidy());
    store.sweep();
    assert_eq!(Arc::strong_count(&store.table().looks), 1, "another view of the table is left");
}

#[test]
fn a_command_that_could_not_be_decoded_is_refused() {
    let nested = |depth| Command::Txn((1..depth).fold(Txn::default(), |txn, _| if_then(vec![], vec![Op::Txn(txn)])));
    assert_eq!(check::decodable(&once(nested(128))), Ok(()));
    assert_eq!(check::decodable(&nested(129)), Err(Refused::TooManyOps));
    assert_eq!(check::decodable(&once(Command::Compact(Revision(1)))), Err(Refused::WrongId));
    assert_eq!(check::decodable(&once(once(nested(1)))), Err(Refused::WrongId));
}
