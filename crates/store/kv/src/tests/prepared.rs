//! Prepared branches: what waits for them, and that nothing can keep one from committing.

use alloc::boxed::Box;
use alloc::vec;
use core::num::NonZeroU32;

use quorate_model::Feature;
use quorate_model::codec::assert_bytes;
use quorate_model::hash::Shard;

use super::*;
use crate::once::SharedId;
use crate::prepared::{BRANCHES_MAX, Branch, Commit};
use crate::share::{Copied, Leaving};

fn store() -> Store {
    let mut store = Store::default();
    answer(&mut store, Command::Level(Feature::TwoPhaseCommit.level()));
    store
}

fn write(name: &str) -> Op {
    Op::Put(Put::new(b(name), b("new")))
}

fn branch(run: &str, ops: Vec<Op>) -> Branch {
    Branch { run: b(run), ops, ..Branch::default() }
}

fn prepare(store: &mut Store, branch: Branch) -> Result<Done, Refused> {
    answer(store, Command::Prepare(Box::new(branch))).outcome
}

fn finish(store: &mut Store, run: &str, chosen: Option<&[u32]>) {
    let commit = chosen.map(|chosen| Commit { chosen: chosen.to_vec(), answer: None });
    assert_eq!(answer(store, Command::Finish { run: b(run), commit }).outcome, Ok(Done::Finished));
}

fn value(store: &Store, name: &str) -> Option<Bytes> {
    store.view().get(&b(name)).map(|kv| kv.value)
}

const WAITS: Result<Done, Refused> = Err(Refused::Prepared);

#[test]
fn a_commit_does_the_chosen_writes_once_and_an_abort_leaves_nothing() {
    let mut store = store();
    let (before, bytes) = (put(&mut store, "a", "old"), store.view().bytes_in_use());
    let exists = |name| Compare { span: key(name), result: Comparison::Greater, operand: Operand::Version(0) };
    let both = |run| Branch { compare: vec![exists("a"), exists("b")], ..branch(run, vec![write("a"), write("b")]) };
    assert_eq!(prepare(&mut store, both("1")), Ok(Done::Prepared(vec![true, false])));
    finish(&mut store, "1", None);
    assert_eq!((store.view().revision(), store.view().bytes_in_use()), (before, bytes));
    prepare(&mut store, both("2")).expect("the keys are free");
    finish(&mut store, "2", Some(&[1]));
    finish(&mut store, "2", Some(&[0, 1]));
    assert_eq!((value(&store, "a"), value(&store, "b")), (Some(b("old")), Some(b("new"))));
    assert_eq!((store.view().revision().0, store.view().has_prepared()), (before.0 + 1, false));
}

#[test]
fn writers_wait_for_all_keys_of_a_branch_and_readers_for_those_that_it_writes() {
    let mut store = store();
    let read = |span| Op::Range(Range::of(span));
    prepare(&mut store, branch("1", vec![write("w"), read(Span::prefix(b("r")))])).expect("nothing is prepared");
    let txn = |op| {
        Command::Txn(Txn { failure: vec![Op::Txn(Txn { success: vec![op], ..Txn::default() })], ..Txn::default() })
    };
    for command in [
        Command::Put(Put::new("w", "")),
        Command::Put(Put::new("r-new", "")),
        Command::Delete(Delete { span: Span::all(), prev_kv: false }),
        txn(read(key("w"))),
        Command::Once { id: b("id"), command: Box::new(txn(write("r"))) },
        Command::Mount { prefix: b("r1"), keyspace: 1 },
        Command::Prepare(Box::new(branch("2", vec![write("r")]))),
    ] {
        assert_eq!(answer(&mut store, command.clone()).outcome, WAITS, "{command:?}");
    }
    assert!(store.view().is_in_doubt(&Span::all()) && !store.view().is_in_doubt(&key("r")));
    prepare(&mut store, branch("2", vec![read(key("r"))])).expect("readers share");
    put(&mut store, "other", "");
}

#[test]
fn leases_alarms_and_compaction_cannot_keep_a_branch_from_committing() {
    let mut store = store();
    for id in 1..=3 {
        answer(&mut store, Command::LeaseGrant { id: LeaseId(id), term_ms: 1_000 });
    }
    put_leased(&mut store, "kept", 1).expect("the lease exists");
    let revision = put(&mut store, "other", "");
    let ops = vec![
        Op::Put(Put { ignore_lease: true, ..Put::new("kept", "new") }),
        Op::Put(Put { lease: LeaseId(2), ..Put::new("named", "new") }),
        Op::Range(Range { revision: Revision(2), ..Range::of(key("kept")) }),
    ];
    prepare(&mut store, branch("1", ops)).expect("nothing is prepared");
    let revoked = [1, 2, 3].map(|id| answer(&mut store, Command::LeaseRevoke(LeaseId(id))).outcome);
    assert_eq!(revoked, [WAITS, WAITS, Ok(Done::LeaseRevoked)]);
    answer(&mut store, Command::Compact(revision));
    answer(&mut store, Command::AlarmRaise(Alarm { member: 1, kind: AlarmKind::NoSpace }));
    assert_eq!(prepare(&mut store, branch("2", vec![write("x")])), Err(Refused::NoSpace));
    answer(&mut store, Command::AlarmRaise(Alarm { member: 1, kind: AlarmKind::Corrupt }));
    finish(&mut store, "1", Some(&[0, 1, 2]));
    assert_eq!([1, 2].map(|id| store.view().lease_keys(LeaseId(id))), [[b("kept")], [b("named")]]);
}

#[test]
fn a_copy_and_a_checkpoint_have_the_branch_and_its_locks() {
    let mut store = store();
    prepare(&mut store, branch("1", vec![write("a")])).expect("nothing is prepared");
    let mut copy = store.blank();
    copy.paste(Store::page(&store.snapshot(), b"", usize::MAX).0).expect("the page is valid");
    copy.pasted().expect("the copy is whole");
    let mut reopened = store.blank();
    reopened.restore(View::from_bytes(store.snapshot().to_bytes()).expect("the bytes are valid"));
    finish(&mut store, "1", Some(&[0]));
    for mut other in [copy, reopened] {
        assert_eq!(answer(&mut other, Command::Put(Put::new("a", ""))).outcome, WAITS);
        finish(&mut other, "1", Some(&[0]));
        assert_eq!(other.view(), store.view());
    }
}

#[test]
fn a_shard_that_cedes_a_prepared_key_is_copied_after_the_commit() {
    let mut store = store();
    let (one, two) = (NonZeroU32::MIN, NonZeroU32::new(2).expect("two"));
    let leaving = Leaving { from: Shard { index: 0, count: one }, count: two };
    let name = ["a", "b", "c", "d", "e", "f"].into_iter().find(|name| leaving.to(name.as_bytes()).is_some());
    let name = name.expect("half of all keys leave");
    prepare(&mut store, branch("1", vec![write(name)])).expect("nothing is prepared");
    answer(&mut store, Command::Reshard { claim: 1, step: Reshard::Own(Share::Ceding(leaving.from, two)) });
    assert_eq!(store.view().leaving(leaving, &Copied::NOTHING, usize::MAX), Err(Refused::Prepared));
    assert_eq!(store.view().rehearse(b"1", &[0]), Err(Refused::Elsewhere));
    finish(&mut store, "1", Some(&[0]));
    let page = store.view().leaving(leaving, &Copied::NOTHING, usize::MAX).expect("nothing is prepared");
    assert_eq!(keys_of(&page.held), [name]);
    assert_eq!(prepare(&mut store, branch("2", vec![write(name)])), Err(Refused::Elsewhere));
}

#[test]
fn an_operation_id_is_the_same_in_one_store_and_in_several() {
    let mut store = store();
    let txn = Txn { success: vec![write("a"), write("b")], ..Txn::default() };
    let with_id = |run, name| Branch { id: Some(SharedId::new(b("id"), &txn)), ..branch(run, vec![write(name)]) };
    let once = |command| Command::Once { id: b("id"), command: Box::new(command) };
    prepare(&mut store, with_id("1", "a")).expect("nothing is prepared");
    assert_eq!(prepare(&mut store, with_id("2", "x")), WAITS);
    assert_eq!(answer(&mut store, once(Command::Put(Put::new("x", "")))).outcome, WAITS);
    let done = TxnDone { succeeded: true, answers: vec![OpDone::Put(None); 2] };
    let commit = Some(Commit { chosen: vec![0], answer: Some(done.clone()) });
    answer(&mut store, Command::Finish { run: b("1"), commit });
    assert_eq!(prepare(&mut store, with_id("3", "a")), Ok(Done::Txn(done.clone())));
    assert_eq!(answer(&mut store, once(Command::Txn(txn.clone()))).outcome, Ok(Done::Txn(done)));
    assert!(!store.view().has_prepared() && value(&store, "b").is_none());
}

#[test]
fn branches_need_their_level_and_are_bounded() {
    assert_eq!(prepare(&mut Store::default(), branch("1", vec![write("a")])), Err(Refused::Early));
    let mut store = store();
    for run in (0..BRANCHES_MAX).map(|run| alloc::format!("{run}")) {
        prepare(&mut store, branch(&run, vec![write(&run)])).expect("there is room");
    }
    assert_eq!(prepare(&mut store, branch("more", vec![write("more")])), WAITS);
}

#[test]
fn the_bytes_of_branches_stay_as_they_are() {
    assert_bytes(&Command::Prepare(Box::new(branch("r", vec![write("a")]))), "1101720001020161036e65770000000000");
    let commit = Some(Commit { chosen: vec![1], answer: None });
    assert_bytes(&Command::Finish { run: b("r"), commit }, "12017201010100");
}
