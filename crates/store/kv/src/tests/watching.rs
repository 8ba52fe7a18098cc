//! The rules on which watchers depend: every change comes once, in order, from any revision that is not compacted.

use alloc::vec;
use alloc::vec::Vec;

use super::super::*;
use super::{Store, answer, b, delete, key, put, sweep_all};

fn changes(store: &Store, from: u64) -> Result<Vec<Change>, Refused> {
    store.view().changes(Revision(from)).map(Iterator::collect)
}

/// A store with these changes by revision: 2 put a, 3 put a, 4 delete a, 5 put b.
fn some_history() -> Store {
    let mut store = Store::default();
    put(&mut store, "a", "1");
    put(&mut store, "a", "2");
    delete(&mut store, key("a"));
    put(&mut store, "b", "1");
    store
}

#[test]
fn a_watch_from_a_revision_sees_it_and_all_later_ones_in_order() {
    let store = some_history();
    let seen: Vec<(u64, EventKind)> =
        changes(&store, 3).expect("nothing is compacted").iter().map(|c| (c.revision.0, c.events[0].kind)).collect();
    assert_eq!(seen, [(3, EventKind::Put), (4, EventKind::Delete), (5, EventKind::Put)]);
    assert_eq!(changes(&store, 0).expect("from the first on").len(), 4);
}

#[test]
fn a_watch_from_a_future_revision_sees_nothing_older() {
    let mut store = some_history();
    assert_eq!(changes(&store, 7), Ok(vec![]));
    put(&mut store, "a", "not yet"); // 6
    assert_eq!(changes(&store, 7), Ok(vec![]));
    put(&mut store, "a", "now"); // 7
    assert_eq!(changes(&store, 7).expect("nothing is compacted").len(), 1);
}

#[test]
fn a_watch_may_start_at_the_compacted_revision_but_not_before() {
    let mut store = some_history();
    answer(&mut store, Command::Compact(Revision(4)));
    for _ in 0..2 {
        assert_eq!(changes(&store, 3), Err(Refused::Compacted));
        let from = changes(&store, 4).expect("the compacted revision itself can be watched from");
        assert_eq!(from.iter().map(|change| change.revision.0).collect::<Vec<_>>(), [4, 5]);
        assert_eq!(from[0].events[0].kind, EventKind::Delete, "the deletion at that revision is not lost");
        sweep_all(&mut store);
    }
}

#[test]
fn a_delete_has_the_key_and_its_revision_only() {
    let store = some_history();
    let change = changes(&store, 4).expect("nothing is compacted").remove(0);
    let bare = KeyValue { key: b("a"), mod_revision: Revision(4), ..KeyValue::default() };
    assert_eq!(change.events, [Event { kind: EventKind::Delete, kv: bare, prev_kv: None }]);
}

#[test]
fn the_previous_version_is_missing_for_created_keys_and_when_it_is_compacted() {
    let mut store = some_history();
    let before = |store: &Store, revision: u64| {
        let change = changes(store, revision).expect("not compacted").remove(0);
        store.view().with_previous(change.events[0].clone()).prev_kv.map(|kv| kv.value)
    };
    assert_eq!(before(&store, 2), None);
    assert_eq!(before(&store, 3), Some(b("1")));
    assert_eq!(before(&store, 4), Some(b("2")));
    assert_eq!(before(&store, 5), None);
    answer(&mut store, Command::Compact(Revision(3)));
    assert_eq!(before(&store, 3), None, "compacted");
    assert_eq!(before(&store, 4), Some(b("2")));
    sweep_all(&mut store);
    assert_eq!(before(&store, 3), None);
    assert_eq!(before(&store, 4), Some(b("2")));
}

#[test]
fn a_put_after_a_deletion_creates_the_key_again() {
    let mut store = some_history();
    put(&mut store, "a", "again");
    let created: Vec<bool> =
        changes(&store, 2).expect("nothing is compacted").iter().map(|c| c.events[0].kv.version == 1).collect();
    assert_eq!(created, [true, false, false, true, true]);
}

#[test]
fn the_events_of_one_transaction_come_together_in_the_order_of_its_operations() {
    let mut store = some_history();
    let op = |key: &str| Op::Put(Put::new(b(key), b("")));
    let txn = Txn { success: vec![op("z"), op("b"), op("m")], ..Txn::default() };
    answer(&mut store, Command::Txn(txn)).outcome.expect("nothing is wrong with it");
    let change = changes(&store, 6).expect("nothing is compacted").remove(0);
    let keys: Vec<Bytes> = change.events.iter().map(|event| event.kv.key.clone()).collect();
    assert_eq!(keys, [b("z"), b("b"), b("m")]);
}
