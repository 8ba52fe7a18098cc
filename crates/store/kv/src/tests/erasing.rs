//! Deletions of many keys: members may differ in how many of them are buried, and clients do not see it.

use core::num::NonZeroU32;

use quorate_model::hash::Shard;

use super::super::*;
use super::{Store, answer, b, delete, put};
use crate::layout;

/// A store at feature level 1 with `count` keys under `k/`.
fn filled(count: u32) -> Store {
    let mut store = Store::default();
    answer(&mut store, Command::Level(1));
    for number in 0..count {
        put(&mut store, &alloc::format!("k/{number:04}"), "v");
    }
    store
}

#[test]
fn a_deletion_of_many_keys_buries_only_a_few_of_them_at_once() {
    let mut store = filled(1_000);
    assert_eq!(delete(&mut store, Span::prefix(b("k/"))), 1_000);
    let buried = store.view().entries().filter(|(at, _)| at[0] == layout::DEAD).count();
    assert!(buried <= 20, "{buried} keys were buried while others waited");
    assert_eq!((store.view().keys(), store.view().count(&Span::all())), (0, 0));
    while store.view().is_untidy() {
        store.sweep();
    }
    assert_eq!(store.view().entries().filter(|(at, _)| at[0] == layout::DEAD).count(), 1_000);
}

#[test]
fn a_key_that_was_deleted_before_its_span_has_one_tombstone_in_the_hash() {
    let mut store = filled(100);
    delete(&mut store, super::key("k/0099"));
    delete(&mut store, Span::prefix(b("k/")));
    let unburied = store.view().hash(Revision(0));
    while store.view().is_untidy() {
        store.sweep();
    }
    assert_eq!(store.view().hash(Revision(0)), unburied);
}

#[test]
fn a_put_after_a_large_deletion_keeps_its_index_through_a_compaction() {
    let mut store = filled(100);
    answer(&mut store, Command::Level(3));
    let success =
        alloc::vec![Op::Delete(Delete { span: Span::prefix(b("k/")), prev_kv: false }), Op::Put(Put::new("z", "v"))];
    answer(&mut store, Command::Txn(Txn { success, ..Txn::default() }));
    put(&mut store, "y", "v");
    let index_of_z = |store: &Store| {
        let mut index = None;
        let _ = store.view().history(|entry| {
            index = index.or((entry.kv.key == "z").then_some(entry.index));
            core::ops::ControlFlow::Continue(())
        });
        index
    };
    assert_eq!(index_of_z(&store), Some(100));
    let revision = store.view().revision();
    answer(&mut store, Command::Compact(revision));
    assert_eq!(index_of_z(&store), Some(100));
}

#[test]
fn members_that_bury_at_different_speeds_give_the_same_keys_to_other_shards() {
    let mut quick = filled(3_000);
    delete(&mut quick, Span::prefix(b("k/")));
    for number in 0..20 {
        put(&mut quick, &alloc::format!("k/{:04}", 2_980 + number), "again");
    }
    let mut slow = quick.clone();
    while quick.view().is_untidy() {
        quick.sweep();
    }
    let share = |count| Share::Shard(Shard { index: 0, count: NonZeroU32::new(count).expect("there are some") });
    let mut orders = alloc::vec![Reshard::Own(share(1)), Reshard::Own(share(2))];
    orders.extend((0..100).map(|_| Reshard::Sweep));
    for step in orders {
        let order = Command::Reshard { claim: 1, step };
        assert_eq!(answer(&mut quick, order.clone()), answer(&mut slow, order));
        assert_eq!(quick.view().hash(Revision(0)), slow.view().hash(Revision(0)));
    }
    assert!(quick.view().keys() < 20, "some keys belong to another shard");
}
