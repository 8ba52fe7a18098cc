//! Locks and elections, used as a gateway uses them.

use alloc::vec;

use super::super::lock::{self, Mode, Place, QueueRequest};
use super::super::*;
use super::{Store, answer, b};

fn join(store: &mut Store, claim: &QueueRequest) -> Place {
    joined(store, claim).0
}

fn joined(store: &mut Store, claim: &QueueRequest) -> (Place, Option<Bytes>) {
    let answer = answer(store, Command::Txn(claim.join()));
    let Ok(Done::Txn(done)) = answer.outcome else { panic!("joining was refused: {answer:?}") };
    claim.joined(answer.revision, &done).expect("the answer is one to joining")
}

/// A claim of an exclusive lock.
fn claim(name: &[u8], lease: i64) -> QueueRequest {
    QueueRequest::lock(name, LeaseId(lease), Mode::Exclusive, Bytes::new())
}

fn shared(name: &[u8], lease: i64) -> QueueRequest {
    QueueRequest::lock(name, LeaseId(lease), Mode::Shared, Bytes::new())
}

fn store_with_leases(count: i64) -> Store {
    let mut store = Store::default();
    for id in 1..=count {
        answer(&mut store, Command::LeaseGrant { id: LeaseId(id), term_ms: 60 }).outcome.expect("a new lease");
    }
    store
}

#[test]
fn the_key_of_a_lock_is_its_name_and_the_lease_in_hex() {
    assert_eq!(claim(b"locks/one", 0x32695410dcc0ca06).key(), b("locks/one/32695410dcc0ca06"));
}

#[test]
fn the_first_to_join_holds_the_lock_and_each_other_waits_for_the_one_before_it() {
    let mut store = store_with_leases(3);
    let places = [1, 2, 3].map(|id| join(&mut store, &claim(b"l", id)));
    let ahead = |store: &Store, place: &Place| place.ahead(store.view()).map(|kv| kv.key);
    assert_eq!(ahead(&store, &places[0]), None);
    assert_eq!(ahead(&store, &places[1]), Some(places[0].key.clone()));
    assert_eq!(ahead(&store, &places[2]), Some(places[1].key.clone()));
    assert_eq!(lock::holder(store.view(), b"l").map(|kv| kv.key), Some(places[0].key.clone()));

    // The one in the middle gives up, so the last one waits for the first.
    answer(&mut store, Command::Txn(places[1].leave()));
    assert_eq!(ahead(&store, &places[2]), Some(places[0].key.clone()));
    answer(&mut store, Command::Txn(places[0].leave()));
    assert_eq!(ahead(&store, &places[2]), None);
    assert!(places[2].created > places[0].created, "the fence grows");
}

#[test]
fn joining_again_with_the_same_lease_keeps_the_place() {
    let mut store = store_with_leases(2);
    let again = claim(b"l", 1);
    let first = join(&mut store, &again);
    join(&mut store, &claim(b"l", 2));
    assert_eq!(join(&mut store, &again), first);
    assert_eq!(store.view().keys(), 2);
}

#[test]
fn a_place_in_the_queue_ends_with_its_lease() {
    let mut store = store_with_leases(2);
    let first = join(&mut store, &claim(b"l", 1));
    let second = join(&mut store, &claim(b"l", 2));
    assert!(first.still_stands(store.view()));
    answer(&mut store, Command::LeaseRevoke(LeaseId(1)));
    assert!(!first.still_stands(store.view()));
    assert_eq!(second.ahead(store.view()), None);
}

#[test]
fn locks_whose_names_begin_alike_do_not_wait_for_each_other() {
    let mut store = store_with_leases(2);
    join(&mut store, &claim(b"l", 1));
    let other = join(&mut store, &claim(b"l2", 2));
    assert_eq!(other.ahead(store.view()), None);
}

#[test]
fn a_leader_proclaims_and_resigns_only_from_its_own_place() {
    let mut store = store_with_leases(2);
    let claim = QueueRequest::election(b"e", LeaseId(1), b("one"));
    let first = join(&mut store, &claim);
    let again = QueueRequest::election(b"e", LeaseId(1), b("changed"));
    assert_eq!(joined(&mut store, &again), (first.clone(), Some(b("one"))), "the old value stays");

    let succeeded = |store: &mut Store, txn: Txn| match answer(store, Command::Txn(txn)).outcome {
        Ok(Done::Txn(done)) => done.succeeded,
        other => panic!("a txn answered {other:?}"),
    };
    assert!(succeeded(&mut store, first.proclaim(b("changed"))));
    let leader = lock::holder(store.view(), b"e").expect("there is one");
    assert_eq!((leader.value, leader.create_revision, leader.lease), (b("changed"), first.created, LeaseId(1)));

    let stale = Place { created: Revision(first.created.0 - 1), ..first.clone() };
    assert!(!succeeded(&mut store, stale.proclaim(b("stale"))));
    assert!(!succeeded(&mut store, stale.leave()));
    assert!(succeeded(&mut store, first.leave()));
    assert_eq!(lock::holder(store.view(), b"e"), None);
    assert!(!succeeded(&mut store, first.proclaim(b("late"))));
}

#[test]
fn an_answer_to_something_else_gives_no_place() {
    let claim = claim(b"l", 1);
    let strange = TxnDone { succeeded: false, answers: vec![OpDone::Put(None)] };
    assert_eq!(claim.joined(Revision(5), &strange), None);
    assert_eq!(claim.joined(Revision(5), &TxnDone::default()), None);
}

#[test]
fn shared_and_exclusive_claims_wait_for_each_other() {
    let mut store = store_with_leases(5);
    let claims = [shared(b"l", 1), shared(b"l", 2), claim(b"l", 3), shared(b"l", 4), shared(b"l", 5)];
    let places = claims.map(|claim| join(&mut store, &claim));
    let ahead = |store: &Store| places.clone().map(|place| place.ahead(store.view()).map(|ahead| ahead.lease.0));
    assert_eq!(ahead(&store), [None, None, Some(2), Some(3), Some(3)]);
    answer(&mut store, Command::Txn(places[1].leave()));
    assert_eq!(
        places[2].ahead(store.view()).map(|ahead| ahead.lease.0),
        Some(1),
        "all shared claims before it must go"
    );
    answer(&mut store, Command::Txn(places[0].leave()));
    answer(&mut store, Command::Txn(places[2].leave()));
    assert_eq!(ahead(&store)[3..], [None, None], "and then the claims behind it share the lock");
}

#[test]
fn a_write_under_a_lost_lock_does_nothing() {
    let mut store = store_with_leases(2);
    let first = join(&mut store, &claim(b"l", 1));
    let write = |place: &Place, value: &'static str| Command::Txn(place.guard(Op::Put(Put::new("data", value))));
    answer(&mut store, write(&first, "first"));
    answer(&mut store, Command::LeaseRevoke(LeaseId(1)));
    let second = join(&mut store, &claim(b"l", 2));
    answer(&mut store, write(&second, "second"));
    answer(&mut store, write(&first, "late"));
    assert_eq!(store.view().get(&b("data")).expect("it was written").value, b("second"));
}

#[test]
fn the_claim_that_closes_a_cycle_of_waiting_finds_it() {
    let mut store = store_with_leases(3);
    let waits = |store: &mut Store, name: &[u8], lease| {
        let place = join(store, &claim(name, lease));
        lock::deadlock(store.view(), &place, |_| Vec::new())
    };
    for (lease, name) in [(1, b"a"), (2, b"b"), (3, b"c")] {
        assert_eq!(waits(&mut store, name, lease), None);
    }
    assert_eq!(waits(&mut store, b"b", 1), None);
    assert_eq!(waits(&mut store, b"c", 2), None);
    assert_eq!(waits(&mut store, b"a", 3), Some(vec![b("a"), b("b"), b("c")]));
    let listed = lock::places(store.view(), b"b");
    assert_eq!(listed.iter().map(|kv| kv.lease.0).collect::<Vec<_>>(), [1, 2], "all claims in its queue");
}

#[test]
fn a_plain_key_under_the_name_of_a_lock_delays_nobody() {
    let mut store = store_with_leases(3);
    answer(&mut store, Command::Put(Put::new("l/config", "x")));
    let first = join(&mut store, &claim(b"l", 1));
    answer(&mut store, Command::Put(Put::new("l/more", "x")));
    let inner = join(&mut store, &claim(b"l/inner", 3));
    let second = join(&mut store, &claim(b"l", 2));
    assert_eq!((first.ahead(store.view()), inner.ahead(store.view())), (None, None));
    assert_eq!(second.ahead(store.view()), Some(first));
}

#[test]
fn an_expiry_from_before_a_takeover_ends_no_lease() {
    let (mut store, id) = (Store::default(), LeaseId(7));
    store.apply(1, &Command::LeaseTakeOver);
    store.apply(2, &Command::LeaseGrant { id, term_ms: 1_000 });
    let late = Command::LeaseExpire { id, taken_over_at: store.view().leases_taken_over_at() };
    store.apply(3, &Command::LeaseTakeOver);
    assert_eq!(answer(&mut store, late).outcome, Err(Refused::Superseded));
    assert_eq!(answer(&mut store, Command::LeaseExpire { id, taken_over_at: 3 }).outcome, Ok(Done::LeaseRevoked));
}
