//! Reading for an answer is bounded, and what a command writes does not depend on that.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{Machine, Wire};

use super::super::budget::{Budget, LOOK_COST};
use super::super::once::ANSWER_BYTES_MAX;
use super::super::*;
use super::{Store, answer, b, delete_op, if_then, put, put_op};

const MEGABYTE: usize = 1 << 20;

/// A store with `count` keys under `k/`, whose values have `value_bytes` each.
fn filled(count: usize, value_bytes: usize) -> Store {
    let mut store = Store::default();
    let value = Bytes::from(vec![b'v'; value_bytes]);
    for number in 0..count {
        answer(&mut store, Command::Put(Put::new(alloc::format!("k/{number:06}"), value.clone())));
    }
    store
}

fn all() -> Range {
    Range::of(Span::prefix(b("k/")))
}

/// One put, and `count` times the same range.
fn put_and_ranges(range: &Range, count: usize) -> Txn {
    if_then(vec![], [vec![put_op("a", "1")], vec![Op::Range(range.clone()); count]].concat())
}

#[test]
fn a_transaction_writes_the_same_when_its_answer_is_too_long() {
    let mut store = filled(16, MEGABYTE / 2);
    let mut other = store.clone();
    let command = Command::Txn(put_and_ranges(&all(), 3)); // 24 megabytes
    assert!(matches!(store.apply(0, &command), Reply::Done(Answer { outcome: Ok(Done::Txn(_)), .. })));
    assert_eq!(other.apply_for(0, &command, 4 * MEGABYTE), None);
    assert_eq!(other, store);
    let short = Command::Txn(put_and_ranges(&Range { limit: 1, ..all() }, 3));
    assert_eq!(other.apply_for(0, &short, 4 * MEGABYTE), Some(store.apply(0, &short)), "this answer is short enough");
}

#[test]
fn previous_versions_are_not_collected_beyond_the_budget() {
    let mut store = filled(16, MEGABYTE / 2);
    let mut other = store.clone();
    let delete = Command::Delete(Delete { span: Span::prefix(b("k/")), prev_kv: true });
    store.apply(0, &delete);
    assert_eq!((other.apply_for(0, &delete, 4 * MEGABYTE), other.view().keys()), (None, 0));
    assert_eq!(other, store);
}

/// The answer is state here, so all members must agree whether it is too long. That includes earlier builds, which compare its encoded
/// length.
#[test]
fn with_an_operation_id_an_answer_is_too_long_from_the_same_byte_on_as_in_earlier_builds() {
    let command =
        |range: Range| Command::Once { id: b("id"), command: Box::new(Command::Txn(put_and_ranges(&range, 1))) };
    let sorted = Range { sort_order: SortOrder::Descend, sort_target: SortTarget::Value, limit: 2, ..all() };
    for range in [all(), sorted] {
        let outcomes: Vec<bool> = (0..80)
            .map(|spare| {
                let mut store = filled(2, (ANSWER_BYTES_MAX - spare) / 2);
                let plain = answer(&mut store.clone(), Command::Txn(put_and_ranges(&range, 1)));
                let bytes = plain.to_bytes().len() + 8 + 8 + 8; // with its number and two hashes
                let outcome = answer(&mut store, command(range.clone())).outcome;
                assert!(outcome.is_ok() || outcome == Err(Refused::LongAnswer));
                assert!((bytes.abs_diff(ANSWER_BYTES_MAX) < 16) || outcome.is_ok() == (bytes < ANSWER_BYTES_MAX));
                outcome.is_ok()
            })
            .collect();
        assert!(outcomes.is_sorted() && !outcomes[0] && outcomes[79], "{outcomes:?}");
    }
}

#[test]
fn the_cost_of_a_commands_reads_is_known_before_it_is_proposed() {
    let store = filled(1_000, 100);
    let view = store.view();
    let once = 1_000 * (LOOK_COST + 8 + 100);
    let affords = |op: Op, times: usize, cost: usize| {
        view.answer_bytes(&Command::Txn(if_then(vec![], vec![op; times])), Budget::of(cost)).is_some()
    };
    let compare = Compare { span: Span::prefix(b("k/")), result: Comparison::Greater, operand: Operand::Version(0) };
    let reads = [
        Op::Range(all()),
        Op::Range(Range { limit: 1, sort_target: SortTarget::Mod, sort_order: SortOrder::Descend, ..all() }),
        Op::Range(Range { min_mod_revision: Revision(999_999), ..all() }),
        Op::Range(Range { revision: view.revision(), ..all() }),
        Op::Delete(Delete { span: Span::prefix(b("k/")), prev_kv: true }),
        Op::Txn(Txn { compare: vec![compare], ..Txn::default() }),
        Op::Txn(if_then(vec![], vec![Op::Range(all())])),
    ];
    for op in reads {
        assert!(affords(op.clone(), 3, 3 * once) && !affords(op.clone(), 3, 3 * once - 1), "{op:?}");
        let command = Command::Txn(if_then(vec![], vec![op; 3]));
        assert!(command.reading_cost_max(once) >= 3 * once, "{command:?} might cost that");
    }
    for op in [put_op("a", "1"), delete_op(Span::all())] {
        assert!(affords(op.clone(), 3, 0), "{op:?}");
        assert_eq!(Command::Txn(if_then(vec![], vec![op; 3])).reading_cost_max(once), 0);
    }
}

/// A sorted range keeps only about twice its limit in memory.
#[test]
fn a_sorted_range_with_a_limit_finds_the_first_of_the_whole_range() {
    let mut store = Store::default();
    for number in 0..500_u32 {
        put(&mut store, &alloc::format!("k/{number:03}"), &alloc::format!("{:03}", number * 7_919 % 500));
    }
    let sorted = Range { sort_order: SortOrder::Descend, sort_target: SortTarget::Value, ..all() };
    let whole = super::range(&store, sorted.clone());
    for limit in [1, 2, 7, 100, 499, 500, 501] {
        let found = super::range(&store, Range { limit, ..sorted.clone() });
        let first = &whole.kvs[..whole.kvs.len().min(limit as usize)];
        assert_eq!((&found.kvs[..], found.more, found.count), (first, limit < 500, 500), "{limit}");
    }
}

/// Every member evaluates the conditions, not only the one whose client waits.
#[test]
fn since_level_one_all_members_refuse_conditions_that_read_too_much() {
    let mut store = filled(2, MEGABYTE);
    let compare = Compare { span: Span::prefix(b("k/")), result: Comparison::Greater, operand: Operand::Version(0) };
    let txn = |compares| Command::Txn(if_then(vec![compare.clone(); compares], vec![put_op("a", "1")]));
    assert!(answer(&mut store, txn(100)).outcome.is_ok(), "like builds that know no levels");
    answer(&mut store, Command::Level(1));
    let before = store.clone();
    assert_eq!(answer(&mut store, txn(100)).outcome, Err(Refused::ReadsTooMuch));
    assert_eq!(store, before);
    assert!(answer(&mut store, txn(10)).outcome.is_ok());
}

/// Each of them finds one key, but also counts all others, which takes a while.
#[test]
fn ranges_that_find_one_key_also_pay_for_counting_the_others() {
    let mut store = filled(5_000, 1);
    while store.view().is_untidy() {
        store.sweep();
    }
    let view = store.view();
    let counted = Range { limit: 1, ..all() };
    let cost = |count| {
        (0..24)
            .map(|power| 1 << power)
            .find(|&cost| view.answer_bytes(&Command::Txn(put_and_ranges(&counted, count)), Budget::of(cost)).is_some())
    };
    assert!(cost(1_000) > cost(100) && cost(100) > Some(100 * 4 * LOOK_COST), "{:?}", cost(100));
}

#[test]
fn puts_that_keep_their_values_pay_for_copying_them() {
    let store = filled(8, MEGABYTE);
    let keep = |number| Op::Put(Put { ignore_value: true, ..Put::new(alloc::format!("k/{number:06}"), "") });
    let command = Command::Txn(if_then(vec![], (0..8).map(keep).collect()));
    assert!(command.reading_cost_max(usize::MAX) > 8 * MEGABYTE);
    assert_eq!(store.view().answer_bytes(&command, Budget::of(4 * MEGABYTE)), None);
}
