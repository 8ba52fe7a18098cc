//! Paxos in every interleaving of small instances: first the write-once register, then the log. Each of their rules is broken on purpose,
//! and some interleaving shows it.

use expect_test::{Expect, expect};
use quorate_checker::models::Lists;
use quorate_checker::models::paxos_log::{self, LogRequest, Shape};
use quorate_checker::models::paxos_register::{self, RegisterRole};
use quorate_checker::{Explorer, Faults};
use quorate_model::Pid;
use quorate_protocols::paxos::log::{Mutant, Node};
use quorate_protocols::paxos::register;

use crate::support::explored::{faults, holds, judged, refuted};

use LogRequest::{Append, Members, Read};

// The write-once register.

/// Two clients want to write, each by a proposer of its own.
fn two_writers(acceptor_count: u32) -> paxos_register::Shape {
    paxos_register::Shape::new(acceptor_count, vec![vec![1], vec![2]])
}

#[test]
fn a_register_with_two_writers_holds() {
    let register = |acceptor_count| paxos_register::cast(&two_writers(acceptor_count)).can_always_answer();
    holds(&register(2), faults().losses(1), expect!["holds: 4323 states, 11104 transitions, depth 33"]);
    #[cfg(feature = "proofs")]
    {
        holds(&register(3), faults(), expect!["holds: 960287 states, 5244226 transitions, depth 32"]);
        holds(&register(3), faults().losses(1), expect!["holds: 3921977 states, 24823368 transitions, depth 46"]);
    }
}

#[test]
fn a_register_with_two_writers_holds_with_a_crash_of_a_proposer() {
    let crash = || faults().crashes(1).crash_only([Pid::proposer(1, 0)]);
    holds(&paxos_register::cast(&two_writers(2)), crash(), expect!["holds: 6891 states, 22177 transitions, depth 36"]);
    #[cfg(feature = "proofs")]
    holds(
        &paxos_register::cast(&two_writers(3)),
        crash(),
        expect!["holds: 8460008 states, 50841929 transitions, depth 45"],
    );
}

/// Acceptors are all alike: a crash of one is a crash of any.
#[test]
fn a_register_with_two_writers_holds_with_a_crash_of_an_acceptor() {
    let faults = faults().crashes(1).crash_only([Pid::acceptor(1, 0)]);
    let expected = expect!["holds: 10101 states, 28430 transitions, depth 44"];
    holds(&paxos_register::cast(&two_writers(2)), faults, expected);
}

#[test]
fn a_register_with_two_writers_holds_with_a_copied_message_and_a_lost_one() {
    let expected = expect!["holds: 573447 states, 2438553 transitions, depth 43"];
    holds(&paxos_register::cast(&two_writers(2)), faults().copies(1).losses(1), expected);
}

fn broken_register(alter: fn(RegisterRole) -> RegisterRole, expected: Expect) {
    refuted(&paxos_register::cast(&two_writers(3).altered(alter)), faults(), expected);
}

#[test]
fn an_acceptor_that_forgets_its_promise_is_refuted() {
    broken_register(
        |role| role.breaking(register::Mutant::ForgetsPromise),
        expect!["refuted in 17 steps: what is learned is on the disks of a quorum"],
    );
}

#[test]
fn an_acceptor_that_forgets_its_vote_is_refuted() {
    broken_register(
        |role| role.breaking(register::Mutant::ForgetsVote),
        expect!["refuted in 10 steps: what is learned is on the disks of a quorum"],
    );
}

#[test]
fn a_proposer_that_ignores_the_highest_vote_is_refuted() {
    broken_register(
        |role| role.breaking(register::Mutant::IgnoresVotes),
        expect!["refuted in 17 steps: what is learned is on the disks of a quorum"],
    );
}

/// The client has to crash, too. Otherwise it proposes the same value again, which hides the reused ballot.
#[test]
fn a_proposer_that_begins_a_ballot_twice_is_refuted() {
    let faults = faults().crashes(2).crash_only([Pid::proposer(1, 0), Pid::client(1, 0)]);
    let shape =
        paxos_register::Shape::new(2, vec![vec![1, 2]]).altered(|role| role.breaking(register::Mutant::ForgetsBallot));
    let expected = expect!["refuted in 24 steps: what is learned is on the disks of a quorum"];
    refuted(&paxos_register::cast(&shape), faults, expected);
}

#[test]
fn quorums_that_do_not_intersect_are_refuted() {
    broken_register(
        |role| role.breaking(register::Mutant::DecidesAlone),
        expect!["refuted in 6 steps: what is learned is on the disks of a quorum"],
    );
}

#[test]
fn a_host_that_lets_messages_overtake_an_acceptors_records_is_refuted() {
    let cast = paxos_register::cast(&two_writers(3));
    let faults = faults().crashes(1).crash_only([Pid::acceptor(1, 0)]);
    let explorer = Explorer::new(&cast).faults(faults).breaking_commit();
    judged("refuted", explorer, expect!["refuted in 10 steps: what is learned is on the disks of a quorum"]);
}

// The log.

/// A client of the first member appends, and a client of the second member reads.
fn append_then_read(node_count: u32) -> Shape {
    Shape::new(node_count, vec![(1, vec![Append(0, 1)]), (2, vec![Read(0)])])
}

/// Clients of two of the three members append.
fn two_append() -> Shape {
    Shape::new(3, vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2)])])
}

fn crash_of(node: u32) -> Faults {
    faults().crashes(1).crash_only([Pid::consensus(node, 0)])
}

#[test]
fn two_members_hold_with_a_crash_of_any_process() {
    let cast = paxos_log::cast(&append_then_read(2)).can_always_answer();
    holds(&cast, faults().crashes(1), expect!["holds: 20124 states, 46926 transitions, depth 47"]);
}

#[test]
fn two_members_hold_with_a_lost_and_a_copied_message() {
    let cast = paxos_log::cast(&append_then_read(2));
    holds(&cast, faults().losses(1).copies(1), expect!["holds: 12029 states, 29107 transitions, depth 32"]);
}

#[test]
fn three_members_hold_with_a_lost_message() {
    let cast = paxos_log::cast(&Shape::new(3, vec![(1, vec![Append(0, 1), Read(0)])]));
    holds(&cast, faults().losses(1), expect!["holds: 28138 states, 124355 transitions, depth 34"]);
}

#[test]
fn a_change_of_members_holds() {
    let changed = |wishes| paxos_log::cast(&Shape::new(3, vec![(1, wishes)]));
    holds(
        &changed(vec![Members(vec![1, 2]), Append(0, 1)]),
        faults(),
        expect!["holds: 55152 states, 203370 transitions, depth 34"],
    );
    #[cfg(feature = "proofs")]
    holds(
        &changed(vec![Append(0, 1), Members(vec![1, 2]), Read(0)]),
        faults(),
        expect!["holds: 4359804 states, 23465101 transitions, depth 41"],
    );
}

/// Node 2 becomes a member after the log has dropped the entries that it lacks, so two keys are copied to it in two pages. Meanwhile
/// another client appends.
fn one_is_copied_to() -> Shape {
    let changing = vec![Append(0, 1), Append(1, 2), Members(vec![1, 2])];
    Shape { member_count: 1, ..Shape::new(2, vec![(1, changing), (1, vec![Append(0, 3)])]) }.keeping(0).paged(2)
}

#[test]
fn a_member_that_joins_by_a_copy_holds_with_a_lost_message() {
    let cast = paxos_log::cast(&one_is_copied_to()).can_always_answer();
    holds(&cast, faults().losses(1), expect!["holds: 9655 states, 17915 transitions, depth 31"]);
}

#[test]
fn a_join_by_a_copy_holds_with_a_crash_of_its_sender_or_receiver() {
    let cast = paxos_log::cast(&one_is_copied_to());
    holds(&cast, crash_of(1), expect!["holds: 271371 states, 960530 transitions, depth 59"]);
    holds(&cast, crash_of(2), expect!["holds: 66854 states, 198424 transitions, depth 50"]);
}

fn broken_log(shape: Shape, faults: Faults, alter: fn(Node<Lists>) -> Node<Lists>, expected: Expect) {
    refuted(&paxos_log::cast(&shape.altered(alter)), faults, expected);
}

#[test]
fn a_member_that_forgets_its_promise_is_refuted() {
    broken_log(
        two_append(),
        faults(),
        |member| member.breaking(Mutant::ForgetsPromise),
        expect!["refuted in 10 steps: what is chosen is on the disks of a quorum"],
    );
}

#[test]
fn a_member_that_says_it_voted_before_it_is_durable_is_refuted() {
    broken_log(
        append_then_read(3),
        crash_of(2),
        |member| member.breaking(Mutant::SaysBeforeDurable),
        expect!["refuted in 10 steps: what is chosen is on the disks of a quorum"],
    );
}

#[test]
fn a_host_that_lets_messages_overtake_records_is_refuted() {
    let cast = paxos_log::cast(&append_then_read(3));
    let explorer = Explorer::new(&cast).faults(crash_of(1)).breaking_commit();
    judged("refuted", explorer, expect!["refuted in 8 steps: what is chosen is on the disks of a quorum"]);
}

#[test]
fn a_leader_that_skips_phase_one_after_a_restart_is_refuted() {
    broken_log(
        Shape::new(3, vec![(1, vec![Append(0, 1)]), (1, vec![Append(0, 2)])]),
        crash_of(1),
        |member| member.breaking(Mutant::SkipsPhaseOne),
        expect!["refuted in 14 steps: what is chosen is on the disks of a quorum"],
    );
}

#[test]
fn a_leader_that_overwrites_what_may_be_chosen_is_refuted() {
    broken_log(
        two_append(),
        faults(),
        |member| member.breaking(Mutant::IgnoresVotes),
        expect!["refuted in 10 steps: no slot is decided twice"],
    );
}

#[test]
fn a_log_whose_quorums_do_not_intersect_is_refuted() {
    broken_log(
        append_then_read(3),
        faults(),
        |member| member.breaking(Mutant::DecidesAlone),
        expect!["refuted in 2 steps: what is chosen is on the disks of a quorum"],
    );
}

#[test]
fn a_leader_that_does_not_confirm_that_it_leads_is_refuted() {
    broken_log(
        Shape::new(3, vec![(1, vec![Read(0), Read(0)]), (2, vec![Append(0, 1)])]),
        faults(),
        |member| member.breaking(Mutant::ReadsUnconfirmed),
        expect!["refuted in 15 steps: the lists are linearizable"],
    );
}

#[test]
fn a_new_leader_that_answers_before_it_has_applied_what_it_found_is_refuted() {
    broken_log(
        append_then_read(3),
        faults(),
        |member| member.breaking(Mutant::ReadsBeforeBarrier),
        expect!["refuted in 14 steps: the lists are linearizable"],
    );
}

#[test]
fn new_members_whose_votes_count_too_early_are_refuted() {
    broken_log(
        Shape::new(3, vec![(1, vec![Members(vec![1])]), (2, vec![Append(0, 1)])]),
        faults(),
        |member| member.breaking(Mutant::UsesMembersEarly),
        expect!["refuted in 10 steps: no slot is decided twice"],
    );
}

#[test]
fn a_member_that_forgets_its_sessions_is_refuted() {
    broken_log(
        append_then_read(2),
        faults().copies(1),
        |member| member.breaking(Mutant::ForgetsSessions),
        expect!["refuted in 15 steps: the lists are linearizable"],
    );
}

// Marks.

/// The second command may be voted for before the first is chosen.
fn two_append_at_once() -> Shape {
    Shape::new(2, vec![(1, vec![Append(0, 1)]), (1, vec![Append(0, 2)])]).marking(0)
}

#[test]
fn members_that_resume_from_marks_hold_with_a_crash_of_either() {
    let cast = paxos_log::cast(&two_append_at_once());
    holds(&cast, crash_of(1), expect!["holds: 105232 states, 323075 transitions, depth 39"]);
    holds(&cast, crash_of(2), expect!["holds: 88382 states, 288833 transitions, depth 39"]);
}

#[test]
fn a_member_that_marks_what_is_not_chosen_is_refuted() {
    broken_log(
        two_append_at_once(),
        crash_of(1),
        |member| member.breaking(Mutant::MarksUnchosen),
        expect!["refuted in 14 steps: what is chosen is on the disks of a quorum"],
    );
}

// A disk that is lost.

fn loss_of(node: u32) -> Faults {
    faults().disk_losses(1, [Pid::consensus(node, 0)])
}

/// The leader loses its disk, or a follower does. What others sent to that member before the loss arrives at any time.
#[test]
fn three_members_hold_when_one_loses_its_disk() {
    let cast = paxos_log::cast(&Shape::new(3, vec![(1, vec![Append(0, 1)])]).losing());
    holds(&cast, loss_of(1).same_max(1), expect!["holds: 96129 states, 363355 transitions, depth 40"]);
    holds(&cast, loss_of(2).same_max(1), expect!["holds: 77108 states, 309288 transitions, depth 31"]);
}

#[test]
fn a_member_that_answers_before_it_has_recalled_is_refuted() {
    broken_log(
        two_append().losing(),
        loss_of(3),
        |member| member.breaking(Mutant::AnswersBeforeRecall),
        expect!["refuted in 14 steps: no slot is decided twice"],
    );
}
