//! Commands with an id are done once, answered as often as they are sent, and forgotten in time. Their number is bounded.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec;

use bytes::Bytes;
use quorate_model::{Machine, Wire};

use super::super::once::{ANSWER_BYTES_MAX, ForwardedId, ID_BYTES_MAX, ID_WEIGHT_BYTES, MEMORY_BYTES_MAX, Remembered};
use super::super::*;
use super::{Store, answer, b, delete_op, if_then, key, put, put_op};

fn once(id: impl Into<Bytes>, command: Command) -> Command {
    Command::Once { id: id.into(), command: Box::new(command) }
}

fn put_once(id: &str, name: &str, value: impl Into<Bytes>) -> Command {
    once(b(id), Command::Put(Put { prev_kv: true, ..Put::new(b(name), value) }))
}

fn delete_once(id: impl Into<Bytes>) -> Command {
    once(id, Command::Delete(Delete { span: key("a"), prev_kv: false }))
}

#[test]
fn a_command_that_is_sent_again_gets_the_first_answer_and_changes_nothing() {
    let mut store = Store::default();
    put(&mut store, "a", "0");
    let txn = if_then(vec![], vec![delete_op(key("a")), put_op("b", "1")]);
    let commands = [put_once("1", "a", "1"), delete_once("2"), once("3", Command::Txn(txn))];
    let first = commands.clone().map(|command| answer(&mut store, command));
    assert_eq!(first.clone().map(|answer| answer.revision.0), [3, 4, 5]);
    assert!(first.iter().all(|answer| answer.outcome.is_ok()), "{first:?}");
    put(&mut store, "a", "later");
    let before = store.clone();
    assert_eq!(commands.map(|command| answer(&mut store, command)), first);
    assert_eq!(store, before);
}

#[test]
fn an_id_belongs_to_one_command() {
    let mut store = Store::default();
    answer(&mut store, put_once("1", "a", "1"));
    let before = store.clone();
    for other in [put_once("1", "a", "2"), put_once("1", "b", "1"), delete_once("1")] {
        assert_eq!(answer(&mut store, other).outcome, Err(Refused::OtherCommand));
    }
    assert_eq!(store, before);
    for wrong in [Bytes::new(), vec![b'i'; ID_BYTES_MAX + 1].into()] {
        assert_eq!(answer(&mut store, delete_once(wrong)).outcome, Err(Refused::WrongId));
    }
    assert!(answer(&mut store, delete_once(vec![b'i'; ID_BYTES_MAX])).outcome.is_ok());
}

/// When a put is refused because its lease does not exist in the keyspace, a node copies the lease there and sends the put again.
#[test]
fn a_refused_command_may_be_sent_again_until_it_is_done() {
    let mut store = Store::default();
    let leased = once("1", Command::Put(Put { lease: LeaseId(7), ..Put::new(b("a"), b("1")) }));
    assert_eq!(answer(&mut store, leased.clone()).outcome, Err(Refused::LeaseNotFound));
    super::grant(&mut store, 7);
    assert_eq!(answer(&mut store, leased).outcome, Ok(Done::Put(None)));
}

#[test]
fn the_first_answer_is_returned_even_when_no_space_is_left() {
    let mut store = Store::default();
    let first = answer(&mut store, put_once("1", "a", "1"));
    let alarm = Alarm { member: 1, kind: AlarmKind::NoSpace };
    answer(&mut store, Command::AlarmRaise(alarm));
    assert_eq!(answer(&mut store, put_once("1", "a", "1")), first);
    assert_eq!(answer(&mut store, put_once("2", "a", "1")).outcome, Err(Refused::NoSpace));
}

#[test]
fn ids_are_forgotten_oldest_first_and_can_be_used_again() {
    let mut store = Store::default();
    let fresh = store.view().bytes_in_use();
    // Other commands take numbers of the log too, so there are gaps.
    for (index, id) in [(10, "old"), (20, "middle"), (30, "new")] {
        store.apply(index, &delete_once(b(id)));
    }
    assert_eq!(store.view().remembered().newest, 30);
    assert!(!store.view().remembers_up_to(9) && store.view().remembers_up_to(10));
    assert_eq!(answer(&mut store, Command::Forget(29)).outcome, Ok(Done::Forgotten));
    assert!(!store.view().remembers_up_to(29) && store.view().remembers_up_to(30));
    let other = |id| once(b(id), Command::Delete(Delete { span: key("b"), prev_kv: false }));
    assert!(answer(&mut store, other("old")).outcome.is_ok(), "another command may use the id");
    assert_eq!(answer(&mut store, other("new")).outcome, Err(Refused::OtherCommand));
    answer(&mut store, Command::Forget(u64::MAX));
    assert_eq!(store.view().remembered(), Remembered::default());
    assert_eq!((store.view().bytes_in_use(), store.view().entries().count()), (fresh, 0));
}

#[test]
fn when_no_more_ids_fit_new_ones_are_refused_and_known_ones_are_answered() {
    let mut store = Store::default();
    let first = answer(&mut store, delete_once("0"));
    let refused = (1..MEMORY_BYTES_MAX / ID_WEIGHT_BYTES).find_map(|id| {
        let outcome = answer(&mut store, delete_once(format!("{id}"))).outcome;
        outcome.err().map(|refused| (id, refused))
    });
    assert!(refused.is_some_and(|(id, refused)| id > 150_000 && refused == Refused::TooManyIds), "{refused:?}");
    assert_eq!(answer(&mut store, delete_once("0")), first);
    answer(&mut store, Command::Forget(1));
    assert!(answer(&mut store, delete_once("more")).outcome.is_ok());
}

#[test]
fn long_answers_take_more_of_the_bound_and_commands_with_too_long_ones_do_nothing() {
    let mut store = Store::default();
    let long = vec![b'v'; 1 << 20];
    let fits = MEMORY_BYTES_MAX / long.len() as u64; // each answer has the previous value
    answer(&mut store, put_once("first", "a", long.clone()));
    for id in 0..fits {
        assert!(answer(&mut store, put_once(&format!("{id}"), "a", long.clone())).outcome.is_ok(), "{id}");
    }
    assert_eq!(answer(&mut store, put_once("more", "a", long.clone())).outcome, Err(Refused::TooManyIds));

    answer(&mut store, Command::Forget(u64::MAX));
    for name in ["b", "c"] {
        answer(&mut store, Command::Put(Put::new(b(name), vec![b'v'; ANSWER_BYTES_MAX / 2])));
    }
    let before = store.clone();
    let all = Delete { span: Span::all(), prev_kv: true };
    assert_eq!(answer(&mut store, once("all", Command::Delete(all))).outcome, Err(Refused::LongAnswer));
    assert_eq!(store, before, "nothing was deleted");
}

#[test]
fn a_store_remembers_ids_after_a_restart_and_in_a_copy() {
    let mut store = Store::default();
    let first = answer(&mut store, put_once("1", "a", "1"));
    let mut restore = Restore::new(MemoryTable::new(), store.view().head()).expect("a head");
    restore.take(store.view().chunk(None, usize::MAX)).expect("entries of a store");
    let views = [View::from_bytes(store.view().to_bytes()), restore.finish()];
    for view in views {
        let mut other = Store::default();
        other.restore(view.expect("a store"));
        assert_eq!(other, store);
        assert_eq!(answer(&mut other, put_once("1", "a", "1")), first);
        assert_eq!(answer(&mut other, put_once("1", "a", "2")).outcome, Err(Refused::OtherCommand));
    }
}

/// Nodes give ids to the commands that they forward, and say with each which earlier ones are finished.
#[test]
fn a_forwarded_command_is_forgotten_when_it_is_finished_and_refused_when_it_comes_late() {
    let mut store = Store::default();
    let forwarded = |session, number, finished_below| {
        let value = format!("{session}/{number}");
        once(ForwardedId { session, number, finished_below }.id(), Command::Put(Put::new(b("a"), value)))
    };
    answer(&mut store, delete_once("a client's"));
    let first = answer(&mut store, forwarded(1, 1, 1));
    answer(&mut store, forwarded(2, 1, 1));
    let third = answer(&mut store, forwarded(1, 3, 1)); // the second is slow
    assert_eq!([forwarded(1, 1, 1), forwarded(1, 3, 1)].map(|again| answer(&mut store, again)), [first, third]);
    assert!(answer(&mut store, forwarded(1, 2, 1)).outcome.is_ok());
    for number in 4..1_000 {
        assert!(answer(&mut store, forwarded(1, number, number)).outcome.is_ok());
    }
    let ids = store.view().entries().filter(|(at, _)| at[0] == layout::MEMORY).count();
    assert_eq!(ids, 3, "the newest of each session, and that of a client");
    let before = store.clone();
    for late in [forwarded(1, 1, 1), forwarded(1, 3, 1), forwarded(1, 998, 998)] {
        assert_eq!(answer(&mut store, late).outcome, Err(Refused::WrongId));
    }
    assert_eq!(store, before);
    answer(&mut store, Command::Forget(u64::MAX));
    assert_eq!(store.view().remembered(), Remembered::default());
    assert!(store.view().entries().all(|(at, _)| at[0] != layout::NUMBERED));
}

/// While a slow command is unfinished, thousands of later ids must be kept. Each command after it forgets a limited number of them.
#[test]
fn ids_that_wait_for_a_slow_command_are_forgotten_soon_after_it() {
    let mut store = Store::default();
    let mut pass = |number, finished_below| {
        let id = ForwardedId { session: 1, number, finished_below }.id();
        assert!(answer(&mut store, once(id, Command::Put(Put::new(b("a"), "1")))).outcome.is_ok());
        store.view().entries().filter(|(at, _)| at[0] == layout::MEMORY).count()
    };
    let held_back = (1..=5_000).map(|number| pass(number, 1)).max();
    let after = (5_001..=5_200).map(|number| pass(number, number)).collect::<Vec<_>>();
    assert_eq!((held_back, after.first(), after.last()), (Some(5_000), Some(&3_001), Some(&1)));
}
