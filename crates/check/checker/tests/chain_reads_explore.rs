//! Reads at members that never get a lease, while the chain changes, in every interleaving of small instances.

use std::time::Duration;

use expect_test::{Expect, expect};
use quorate_checker::models::Lists;
use quorate_checker::models::chain::ListRequest;
use quorate_checker::models::chain_moves::{Moves, cast};
use quorate_checker::{Alarms, Faults};
use quorate_model::{Feature, NodeId};
use quorate_protocols::chain::{Change, Mutant, Node};

use crate::support::explored;

use Change::Leave;
use ListRequest::{Append, Read};

/// Nodes have no leases, so the decider removes a member at any moment.
fn leaseless(founders: Vec<u32>, plan: Vec<Change>, people: Vec<(u32, Vec<ListRequest>)>) -> Moves {
    let mut moves = Moves::new(founders, plan, people);
    moves.options.lease_term = Some(Duration::ZERO);
    moves.at_level(Feature::LeastCopies.level())
}

/// Nothing is lost, so nothing needs to be repeated.
fn faults() -> Faults {
    Faults::none().alarms(Alarms::Never).same_max(1)
}

fn holds(moves: &Moves, expected: Expect) {
    explored::holds(&cast(moves), faults(), expected);
}

fn refuted(moves: Moves, alter: fn(Node<Lists>) -> Node<Lists>, expected: Expect) {
    explored::refuted(&cast(&moves.altered(alter)), faults(), expected);
}

/// One of two members leaves and reads, and the other one writes.
fn reader_leaves(reader: u32) -> Moves {
    leaseless(vec![1, 2], vec![Leave(NodeId(reader))], vec![(3 - reader, vec![Append(0, 1)]), (reader, vec![Read(0)])])
}

#[test]
fn a_removed_member_reads_nothing_stale() {
    holds(&reader_leaves(2), expect!["holds: 136360 states, 625280 transitions, depth 25"]);
    holds(&reader_leaves(1), expect!["holds: 204959 states, 936820 transitions, depth 27"]);
    refuted(
        reader_leaves(2),
        |node| node.breaking(Mutant::ReadsAfterLease),
        expect!["refuted in 9 steps: the lists are linearizable"],
    );
    refuted(
        reader_leaves(2),
        |node| node.breaking(Mutant::ConfirmsWithTailAlone),
        expect!["refuted in 9 steps: the lists are linearizable"],
    );
}
