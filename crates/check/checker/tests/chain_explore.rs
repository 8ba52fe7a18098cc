//! The chain in every interleaving of small instances. Each of its rules is broken on purpose, and some interleaving shows it.

use expect_test::{Expect, expect};
use quorate_checker::cast::Status;
use quorate_checker::models::Lists;
use quorate_checker::models::chain::{HOST, ListRequest, ListRole, Shape, cast};
use quorate_checker::{Cast, Explorer, Faults};
use quorate_model::Pid;
use quorate_protocols::chain::{LocalMessage, Message, Mutant, Node, Request};

use crate::support::explored::{self, faults, judged};

use ListRequest::{Append, Read};

fn holds(shape: &Shape, faults: Faults, expected: Expect) {
    explored::holds(&cast(shape), faults, expected);
}

/// Also checks that from every state, every request can still be answered.
fn answers(shape: &Shape, faults: Faults, expected: Expect) {
    explored::holds(&cast(shape).can_always_answer(), faults, expected);
}

/// Explores `shape` with every member altered. The rule that it breaks must be refuted.
fn refuted(shape: Shape, faults: Faults, alter: fn(Node<Lists>) -> Node<Lists>, expected: Expect) {
    explored::refuted(&cast(&shape.altered(alter)), faults, expected);
}

/// One crash of this member, at any moment.
fn crash_of(node: u32) -> Faults {
    faults().crashes(1).crash_only([Pid::chain(node, 0)])
}

/// A client of the head appends, and a client of the tail reads.
fn write_then_read() -> Shape {
    Shape::new(2, vec![(1, vec![Append(0, 1)]), (2, vec![Read(0)])])
}

#[test]
fn a_lone_member_survives_its_crashes() {
    let shape = Shape::new(1, vec![(1, vec![Append(0, 1), Read(0)])]);
    answers(&shape, faults().crashes(3), expect!["holds: 4154 states, 10028 transitions, depth 17"]);
}

#[test]
#[cfg(feature = "proofs")]
fn two_members_hold_with_a_crash_and_a_copied_message() {
    let expected = expect!["holds: 4776140 states, 22511826 transitions, depth 48"];
    holds(&write_then_read(), faults().crashes(1).copies(1), expected);
}

#[test]
fn two_members_answer_with_a_lost_and_a_copied_message() {
    let expected = expect!["holds: 8395 states, 34781 transitions, depth 18"];
    answers(&write_then_read(), faults().losses(1).copies(1), expected);
}

#[test]
fn two_members_answer_with_a_crash_of_any_process() {
    let expected = expect!["holds: 351622 states, 1412571 transitions, depth 45"];
    answers(&write_then_read(), faults().crashes(1), expected);
}

/// The message that is lost may be the one that the crash made necessary.
#[test]
fn two_members_answer_with_a_crash_and_a_lost_message() {
    answers(&write_then_read(), crash_of(1).losses(1), expect!["holds: 48736 states, 202796 transitions, depth 31"]);
    #[cfg(feature = "proofs")]
    answers(
        &write_then_read(),
        faults().crashes(1).losses(1),
        expect!["holds: 721446 states, 3891823 transitions, depth 45"],
    );
}

#[test]
fn a_head_that_batches_waiting_commands_holds() {
    let shape =
        Shape { batching: true, ..Shape::new(2, vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2), Read(0)])]) };
    holds(&shape, faults(), expect!["holds: 367 states, 683 transitions, depth 22"]);
}

#[test]
fn three_members_and_two_clients_hold() {
    let shape = Shape::new(3, vec![(1, vec![Append(0, 1)]), (2, vec![Read(0)])]);
    holds(&shape, faults(), expect!["holds: 11724 states, 40614 transitions, depth 27"]);
    #[cfg(feature = "proofs")]
    {
        let expected = expect!["holds: 22972026 states, 123347051 transitions, depth 60"];
        holds(&shape, faults().crashes(1), expected);
        let shape = Shape::new(3, vec![(1, vec![Append(0, 1)]), (3, vec![Append(0, 2), Read(0)])]);
        holds(&shape, faults(), expect!["holds: 2865339 states, 17070041 transitions, depth 37"]);
    }
}

/// At any moment, the middle of three members hears that a route has changed, and repeats what it waits for.
#[test]
fn a_member_that_repeats_after_a_change_of_route_holds() {
    let shape = Shape::new(3, vec![(2, vec![Append(0, 1), Read(0)])]);
    let told = [Message::Local(LocalMessage::Rerouted)];
    let cast = cast(&shape).tells(Pid::outside(2, HOST), Pid::chain(2, 0), told).can_always_answer();
    explored::holds(&cast, faults(), expect!["holds: 284117 states, 1557522 transitions, depth 36"]);
}

/// Two clients append, the head takes one command at a time, and one disk is full for a while.
#[test]
fn a_full_disk_stops_the_chain_for_as_long_as_it_is_full() {
    let shape =
        || Shape::new(2, vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2), Read(0)])]).uncommitted_len_max(1);
    let expected = expect!["holds: 56909 states, 202123 transitions, depth 26"];
    answers(&shape().full(1, 1), faults().losses(1), expected);
    let expected = expect!["holds: 195805 states, 837591 transitions, depth 28"];
    answers(&shape().full(2, 1), faults().losses(1), expected);
    #[cfg(feature = "proofs")]
    answers(&shape().full(1, 1).full(2, 1), faults(), expect!["holds: 739008 states, 2549170 transitions, depth 29"]);
}

/// Alarms ring at any time, so members send everything again also while there is no room.
#[test]
fn resending_to_a_member_with_a_full_disk_does_no_harm() {
    let shape = Shape::new(2, vec![(1, vec![Append(0, 1), Read(0)])]).full(2, 1);
    let expected = expect!["holds: 18236 states, 99196 transitions, depth 23"];
    answers(&shape, Faults::none().same_max(1), expected);
}

#[test]
fn a_member_that_restarts_while_its_disk_is_full_holds() {
    let shape = Shape::new(2, vec![(1, vec![Append(0, 1), Read(0)])]).full(2, 1);
    answers(&shape, crash_of(2).same_max(1), expect!["holds: 117243 states, 474981 transitions, depth 36"]);
    #[cfg(feature = "proofs")]
    answers(&shape, faults().crashes(1), expect!["holds: 608018 states, 2581828 transitions, depth 47"]);
}

/// The disk of the tail is full for ever. Reads are answered all the same.
fn reads_possible(shape: &Shape) -> Cast<ListRole> {
    let tail = shape.node_count;
    cast(shape).tells(Pid::outside(tail, HOST), Pid::chain(tail, 0), [Message::Local(LocalMessage::NoSpace)]).possible(
        "a read can be answered while there is no room",
        |view| {
            view.asked().all(|asked| {
                let reads = matches!(asked.ask, Message::Local(LocalMessage::Ask { request: Request::Query(_), .. }));
                !reads || matches!(asked.status, Status::Answered(_) | Status::Unknown)
            })
        },
    )
}

/// Entries that the tail lost in a crash may have been committed, so the tail answers no read until it has them again.
#[test]
fn a_full_tail_that_restarts_answers_reads_before_there_is_room() {
    explored::holds(
        &reads_possible(&write_then_read()),
        crash_of(2).same_max(1),
        expect!["holds: 325452 states, 1289549 transitions, depth 36"],
    );
    #[cfg(feature = "proofs")]
    {
        let expected = expect!["holds: 1418197 states, 5970806 transitions, depth 46"];
        explored::holds(&reads_possible(&write_then_read()), faults().crashes(1), expected);
        let at_head = Shape::new(2, vec![(1, vec![Append(0, 1)]), (1, vec![Read(0)])]);
        let expected = expect!["holds: 3556667 states, 14722374 transitions, depth 47"];
        explored::holds(&reads_possible(&at_head), faults().crashes(1), expected);
    }
}

#[test]
fn a_full_tail_that_takes_nothing_at_all_is_refuted() {
    let shape = write_then_read().altered(|node| node.breaking(Mutant::DropsBelowBarrier));
    let expected = expect!["refuted in 10 steps: a read can be answered while there is no room"];
    explored::refuted(&reads_possible(&shape), crash_of(2).same_max(1), expected);
}

#[test]
fn a_member_that_acknowledges_before_it_is_durable_is_refuted() {
    refuted(
        write_then_read(),
        faults().crashes(1),
        |node| node.breaking(Mutant::AcknowledgesBeforeDurable),
        expect!["refuted in 10 steps: what is committed is on every disk"],
    );
}

#[test]
fn a_host_that_lets_messages_overtake_records_is_refuted() {
    let cast = cast(&write_then_read());
    let explorer = Explorer::new(&cast).faults(faults().crashes(1)).breaking_commit();
    judged("refuted", explorer, expect!["refuted in 7 steps: what is committed is on every disk"]);
}

#[test]
fn a_member_that_reads_what_is_not_committed_is_refuted() {
    refuted(
        write_then_read(),
        faults(),
        |node| node.breaking(Mutant::ReadsUncommitted),
        expect!["refuted in 8 steps: the lists are linearizable"],
    );
}

#[test]
fn a_member_whose_reads_ignore_writes_in_flight_is_refuted() {
    refuted(
        Shape::new(2, vec![(1, vec![Read(0), Read(0)]), (2, vec![Append(0, 1)])]),
        faults(),
        |node| node.breaking(Mutant::IgnoresDirty),
        expect!["refuted in 11 steps: the lists are linearizable"],
    );
}

#[test]
fn a_member_that_forgets_its_sessions_is_refuted() {
    refuted(
        write_then_read(),
        faults().copies(1),
        |node| node.breaking(Mutant::ForgetsSessions),
        expect!["refuted in 11 steps: the lists are linearizable"],
    );
}

#[test]
fn a_member_that_takes_resent_entries_for_new_ones_is_refuted() {
    refuted(
        Shape::new(2, vec![(1, vec![Append(0, 1), Append(0, 2)]), (2, vec![Read(0)])]),
        faults(),
        |node| node.breaking(Mutant::ReordersOnResend),
        expect!["refuted in 14 steps: members never differ at an index"],
    );
}

#[test]
fn a_member_that_applies_twice_is_refuted() {
    refuted(
        write_then_read(),
        faults(),
        |node| node.breaking(Mutant::AppliesTwice),
        expect!["refuted in 9 steps: the lists are linearizable"],
    );
}

/// Two clients of the head append, and a client of the tail reads.
fn two_write() -> Shape {
    Shape::new(2, vec![(1, vec![Append(0, 1)]), (1, vec![Append(0, 2)]), (2, vec![Read(0)])])
}

#[test]
fn a_member_whose_replay_differs_from_its_original_run_is_refuted() {
    refuted(
        Shape { batching: true, ..two_write() },
        faults().crashes(1),
        |node| node.breaking(Mutant::ReplaysOneOfBatch),
        expect!["refuted in 15 steps: what is committed is on every disk"],
    );
}

/// The member sends a `ReadIndex` to the tail. While the reply is in flight, the append commits and the member restarts. Then a second
/// client reads, and the member's first `ReadIndex` after the restart has the same number as the one before it.
#[test]
fn a_member_that_accepts_a_read_index_reply_from_before_its_restart_is_refuted() {
    refuted(
        Shape::new(2, vec![(1, vec![Read(0)]), (1, vec![Read(0)]), (2, vec![Append(0, 1)])]),
        crash_of(1),
        |node| node.breaking(Mutant::TakesLateAnswers),
        expect!["refuted in 24 steps: the lists are linearizable"],
    );
}

#[test]
fn a_member_that_accepts_what_its_predecessor_sent_before_a_restart_is_refuted() {
    refuted(
        two_write(),
        faults().crashes(1),
        |node| node.breaking(Mutant::TakesStaleForwards),
        expect!["refuted in 15 steps: members never differ at an index"],
    );
}

#[test]
fn a_head_that_orders_before_it_knows_what_its_successor_has_is_refuted() {
    refuted(
        two_write(),
        faults().crashes(1),
        |node| node.breaking(Mutant::OrdersBeforeJoined),
        expect!["refuted in 12 steps: members never differ at an index"],
    );
}

#[test]
fn a_tail_that_answers_before_it_has_committed_again_is_refuted() {
    refuted(
        write_then_read(),
        faults().crashes(1),
        |node| node.breaking(Mutant::AnswersBeforeBarrier),
        expect!["refuted in 20 steps: the lists are linearizable"],
    );
}

#[test]
fn a_tail_that_commits_what_only_it_has_is_refuted() {
    refuted(
        write_then_read(),
        faults().crashes(1),
        |node| node.breaking(Mutant::CommitsAtTailAlone),
        expect!["refuted in 9 steps: what is committed is on every disk"],
    );
}

#[test]
fn a_member_that_accepts_entries_with_a_full_disk_is_refuted() {
    refuted(
        write_then_read().full(2, 1),
        faults(),
        |node| node.breaking(Mutant::TakesWithoutSpace),
        expect!["refuted in 6 steps: a member without room takes nothing"],
    );
}

#[test]
fn a_member_that_ignores_that_its_disk_has_space_again_is_refuted() {
    let shape = write_then_read().full(2, 1).altered(|node| node.breaking(Mutant::StaysFull));
    let expected = expect!["refuted in 1 steps: everything can still be answered"];
    explored::refuted(&cast(&shape).can_always_answer(), faults(), expected);
}

#[test]
fn a_head_that_orders_without_bound_is_refuted() {
    refuted(
        Shape::new(2, vec![(1, vec![Append(0, 1)]), (2, vec![Append(0, 2), Read(0)])]).uncommitted_len_max(1),
        faults(),
        |node| node.breaking(Mutant::OrdersWithoutBound),
        expect!["refuted in 7 steps: what the head took and is not committed is bounded"],
    );
}
