//! Members that have no leases and so have each read confirmed, and joiners behind a tail that does not know what is committed.

use std::time::Duration;

use quorate_checker::models::chain::ListRequest;
use quorate_checker::models::chain_moves::{Moves, cast, drawn};
use quorate_checker::simulate;
use quorate_checker::simulate::Draw;
use quorate_model::{Feature, NodeId};
use quorate_protocols::chain::{Change, Mutant};

use super::{Alter, mutant_seeds, seeds};
use crate::support::simulated::{first, found, holds};

/// The same instance without leases, so that the decider removes a member at any moment.
fn leaseless(mut moves: Moves) -> Moves {
    (moves.lease, moves.options.lease_term) = (None, Some(Duration::ZERO));
    moves.at_level(Feature::LeastCopies.level())
}

/// `moves` holds without leases, and fails with a broken rule at some seed from `from` on.
fn holds_and_is_refuted(moves: &Moves, name: &str, broken: Alter, from: u64) {
    let run =
        |alter: Alter, range| simulate(|_: &mut Draw| cast(&leaseless(moves.clone()).altered(alter)), &seeds(range));
    holds(&run(|node| node, first(1_000)));
    found(name, run(broken, mutant_seeds(from)));
}

fn appends() -> Vec<ListRequest> {
    (0..12).map(|item| ListRequest::Append(0, item)).collect()
}

#[test]
fn reads_without_leases_hold_under_every_fault() {
    holds(&simulate(|draw: &mut Draw| cast(&leaseless(drawn(draw))), &seeds(first(2_000))));
}

#[test]
fn a_member_that_takes_a_late_confirmation_for_a_new_one_is_found() {
    let reads = || (1, vec![ListRequest::Read(0); 24]);
    let moves = Moves::new(vec![1, 2], vec![Change::Leave(NodeId(1))], vec![reads(), reads(), (2, appends())]);
    let run =
        |alter: Alter, range| simulate(|_: &mut Draw| cast(&leaseless(moves.clone()).altered(alter)), &seeds(range));
    holds(&run(|node| node, first(1_000)));
    found(
        "TakesEarlierConfirmation",
        run(|node| node.breaking(Mutant::TakesEarlierConfirmation), mutant_seeds(16_800)),
    );
}

/// The only member reads, while a joiner takes its place and writes.
#[test]
fn a_tail_that_speaks_for_a_joiner_that_may_be_a_member_is_found() {
    let plan = vec![Change::Join(NodeId(2)), Change::Admit(NodeId(2)), Change::Leave(NodeId(1))];
    let reads = || (1, vec![ListRequest::Read(0); 24]);
    let moves = Moves::new(vec![1], plan, vec![reads(), reads(), (2, appends())]);
    holds_and_is_refuted(&moves, "ConfirmsWithoutJoiner", |node| node.breaking(Mutant::ConfirmsWithoutJoiner), 0);
}

/// The tail becomes the head, as a dead one does. The new tail may have entries that were committed, and not know that.
#[test]
fn a_joiner_that_lacks_what_an_earlier_tail_committed_is_found() {
    let plan = vec![Change::Lead(NodeId(2)), Change::Join(NodeId(3)), Change::Admit(NodeId(3))];
    let moves = Moves::new(vec![1, 2], plan, vec![(2, appends())]).paged(2);
    let run =
        |alter: Alter, range| simulate(|_: &mut Draw| cast(&leaseless(moves.clone()).altered(alter)), &seeds(range));
    holds(&run(|node| node, first(1_000)));
    found("AdmitsBelowBarrier", run(|node| node.breaking(Mutant::AdmitsBelowBarrier), mutant_seeds(800)));
}
