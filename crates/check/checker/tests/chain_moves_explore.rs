//! Chains whose members come and go, in every interleaving of small instances. Each of their rules is broken on purpose, and some
//! interleaving shows it.

use expect_test::{Expect, expect};
use quorate_checker::Faults;
use quorate_checker::models::chain::ListRequest;
use quorate_checker::models::chain_moves::{Moves, cast};
use quorate_checker::models::{self, Lists};
use quorate_model::{LEVEL_MAX, NodeId, Pid, Process};
use quorate_protocols::chain::{Change, Entry, Mark, Mutant, Node, OperationId, Record};

use crate::support::explored::{self, faults};

use Change::{Admit, Join, Lead, Leave};
use ListRequest::{Append, Read};

/// Also checks that from every state, every request can still be answered.
fn holds(moves: &Moves, faults: Faults, expected: Expect) {
    explored::holds(&cast(moves).can_always_answer(), faults, expected);
}

/// Explores `moves` with every node altered. The rule that it breaks must be refuted.
fn refuted(moves: Moves, faults: Faults, alter: fn(Node<Lists>) -> Node<Lists>, expected: Expect) {
    explored::refuted(&cast(&moves.altered(alter)).can_always_answer(), faults, expected);
}

/// One crash of the member on this node, at any moment.
fn crash_of(node: u32) -> Faults {
    faults().crashes(1).crash_only([Pid::chain(node, 0)])
}

/// A chain of two members, of which one leaves. A client of the other member appends and reads.
fn one_of_two_leaves(node: u32) -> Moves {
    Moves::new(vec![1, 2], vec![Leave(NodeId(node))], vec![(3 - node, vec![Append(0, 1), Read(0)])])
}

#[test]
fn the_head_of_two_leaves() {
    holds(&one_of_two_leaves(1), faults(), expect!["holds: 14261 states, 54677 transitions, depth 23"]);
}

#[test]
fn the_tail_of_two_leaves() {
    holds(&one_of_two_leaves(2), faults(), expect!["holds: 12422 states, 49385 transitions, depth 22"]);
}

/// This needs no lease: a client that writes at the new head reads its own write there.
#[test]
fn the_tail_of_two_becomes_the_head() {
    let leads = |wishes| Moves::new(vec![1, 2], vec![Lead(NodeId(2))], vec![(2, wishes)]);
    holds(&leads(vec![Append(0, 1)]), faults(), expect!["holds: 184799 states, 882777 transitions, depth 30"]);
    #[cfg(feature = "proofs")]
    holds(
        &leads(vec![Append(0, 1), Read(0)]),
        faults(),
        expect!["holds: 1011319 states, 5092628 transitions, depth 36"],
    );
}

#[test]
fn a_head_that_assumes_its_log_is_the_longest_after_any_move_is_refuted() {
    refuted(
        Moves::new(vec![1, 2], vec![Lead(NodeId(2))], vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2)])]),
        faults(),
        |node| node.breaking(Mutant::KeepsAnyPlace),
        expect!["refuted in 8 steps: members never differ at an index"],
    );
}

#[test]
fn a_member_that_leaves_answers_its_client_or_says_that_it_is_no_member() {
    let moves = Moves::new(vec![1, 2], vec![Leave(NodeId(1))], vec![(1, vec![Append(0, 1)]), (2, vec![Read(0)])]);
    holds(&moves, faults(), expect!["holds: 101586 states, 430157 transitions, depth 27"]);
}

#[test]
fn the_head_of_two_leaves_while_the_other_member_crashes() {
    let moves = Moves::new(vec![1, 2], vec![Leave(NodeId(1))], vec![(2, vec![Append(0, 1)])]);
    holds(&moves, crash_of(2).same_max(1), expect!["holds: 616119 states, 3040573 transitions, depth 46"]);
    #[cfg(feature = "proofs")]
    holds(&moves, crash_of(2), expect!["holds: 2358618 states, 12618601 transitions, depth 50"]);
}

/// A chain of three members, of which one leaves.
fn one_of_three_leaves(node: u32, people: Vec<(u32, Vec<ListRequest>)>) -> Moves {
    Moves::new(vec![1, 2, 3], vec![Leave(NodeId(node))], people)
}

#[test]
fn any_of_three_leaves() {
    for (node, expected) in [
        (1, expect!["holds: 41246 states, 206622 transitions, depth 22"]),
        (2, expect!["holds: 43396 states, 218077 transitions, depth 21"]),
        (3, expect!["holds: 33816 states, 172353 transitions, depth 21"]),
    ] {
        holds(&one_of_three_leaves(node, Vec::new()), faults(), expected);
    }
}

#[test]
#[cfg(feature = "proofs")]
fn any_of_three_leaves_during_a_write() {
    for (node, asked, expected) in [
        (1, 2, expect!["holds: 5868888 states, 38203417 transitions, depth 38"]),
        (2, 1, expect!["holds: 5708544 states, 37848840 transitions, depth 38"]),
        (3, 1, expect!["holds: 5033154 states, 33024815 transitions, depth 38"]),
    ] {
        holds(&one_of_three_leaves(node, vec![(asked, vec![Append(0, 1)])]), faults(), expected);
    }
}

fn join_and_admit(node: u32) -> Vec<Change> {
    vec![Join(NodeId(node)), Admit(NodeId(node))]
}

/// Lists of two keys are copied in two pages.
fn one_joins() -> Moves {
    Moves::new(vec![1], join_and_admit(2), vec![(1, vec![Append(0, 1)])]).paged(2)
}

/// With a concurrent write, the states do not fit into memory; the simulator covers that case.
#[test]
fn a_node_joins_while_the_tail_crashes() {
    let moves = Moves::new(vec![1], join_and_admit(2), Vec::new());
    holds(&moves, crash_of(1), expect!["holds: 205484 states, 964125 transitions, depth 36"]);
}

#[test]
#[cfg(feature = "proofs")]
fn a_node_joins_and_a_message_is_lost() {
    holds(&one_joins(), faults().losses(1), expect!["holds: 16578627 states, 122823459 transitions, depth 49"]);
}

#[test]
fn a_joiner_that_serves_before_it_has_caught_up_is_refuted() {
    refuted(
        one_joins(),
        faults(),
        |node| node.breaking(Mutant::AdmitsEarly),
        expect!["refuted in 11 steps: what is committed is on the disks of all members"],
    );
}

/// The tail restarts after it said that it commits nothing without the joiner, and commits what only the tail has.
#[test]
fn a_tail_that_forgets_that_it_waits_for_the_joiner_is_refuted() {
    refuted(
        one_joins(),
        crash_of(1),
        |node| node.breaking(Mutant::ForgetsCaughtUp),
        expect!["refuted in 15 steps: what is committed is on the disks of all members"],
    );
}

#[test]
fn a_node_that_forgets_its_configuration_is_refuted() {
    refuted(
        Moves::new(vec![1, 2], vec![Leave(NodeId(2))], vec![(1, vec![Append(0, 1)]), (2, vec![Read(0)])]),
        crash_of(1),
        |node| node.breaking(Mutant::ForgetsConfiguration),
        expect!["refuted in 16 steps: the lists are linearizable"],
    );
}

/// A node leaves and comes back with an entry that only it had. Meanwhile the chain has another entry at that index. The simulator finds
/// this broken rule, too.
#[test]
#[cfg(feature = "proofs")]
fn a_joiner_that_keeps_its_old_log_is_refuted() {
    let plan = [vec![Leave(NodeId(1))], join_and_admit(1)].concat();
    refuted(
        Moves::new(vec![1, 2], plan, vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2)])]),
        faults(),
        |node| node.breaking(Mutant::JoinsWithOldLog),
        expect!["refuted in 14 steps: members that applied the same are the same"],
    );
}

/// Node 2 returns to node 1. It has marked the first of its three entries. The chain has another second entry, and has ordered the same
/// third one again.
fn with_history(mut node: Node<Lists>) -> Node<Lists> {
    let operation = |number| OperationId { owner: NodeId(3), epoch: 1, number };
    let entry =
        |number| Entry { operation: operation(number), done_below: 0, command: models::Append { key: 0, item: 0 } };
    let second = 1 + u64::from(node.sessions().node().0);
    node.replay(Record::Entries { first: 1, entries: [1, second, 4].map(entry).into() });
    node.replay(Record::Committed(Mark { index: 1, operation: operation(1) }));
    node
}

fn one_returns() -> Moves {
    Moves::new(vec![1], join_and_admit(2), Vec::new()).at_level(LEVEL_MAX).altered(with_history)
}

/// With its admission there are millions of states; the simulator covers that case.
#[test]
fn a_node_returns_with_entries_that_the_chain_has_replaced_and_crashes() {
    let moves = Moves { plan: vec![Join(NodeId(2))], ..one_returns() };
    holds(&moves, crash_of(2).same_max(1), expect!["holds: 55752 states, 228961 transitions, depth 36"]);
}

#[test]
#[cfg(feature = "proofs")]
fn a_node_returns_while_the_tail_crashes() {
    holds(&one_returns(), crash_of(1).same_max(1), expect!["holds: 1631372 states, 9128852 transitions, depth 45"]);
}

#[test]
fn a_node_that_returns_with_uncommitted_entries_is_refuted() {
    let keeps = |node| with_history(node).breaking(Mutant::ResumesWithUncommitted);
    refuted(one_returns(), crash_of(2), keeps, expect!["refuted in 12 steps: members never differ at an index"]);
    let marks = |node| with_history(node).breaking(Mutant::MarksUncommitted);
    refuted(one_returns(), crash_of(2), marks, expect!["refuted in 5 steps: members never differ at an index"]);
}
