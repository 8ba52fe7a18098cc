//! Two-phase commit: what it costs, that it is atomic under every fault, that the textbook form blocks, and that the register ends that.

use expect_test::expect;
use quorate_checker::models::paxos_log::{self, LogRequest};
use quorate_checker::models::two_phase_commit::{CommitRole, Form, Shape, cast, drawn};
use quorate_checker::simulate::Draw;
use quorate_checker::{Alarms, Faults, cost, simulate};
use quorate_protocols::two_phase_commit::{Message, Mutant, Vote};

use crate::support::explored::{faults, holds, refuted};
use crate::support::scenario::check_file;
use crate::support::simulated::{self, MUTANT_SEEDS_MAX, first, found, seeds};

const TEXTBOOK: fn() -> Shape = || Shape::new(Form::Textbook, 2);
const REGISTER: fn() -> Shape = || Shape::new(Form::Register, 2);

/// What makes every process of a shape break one rule.
macro_rules! breaks {
    ($mutant:ident) => {
        |role| match role {
            CommitRole::Coordinator(it) => CommitRole::Coordinator(it.breaking(Some(Mutant::$mutant))),
            CommitRole::Participant(it) => CommitRole::Participant(it.breaking(Some(Mutant::$mutant))),
            CommitRole::Register(it) => CommitRole::Register(it.breaking(Some(Mutant::$mutant))),
            CommitRole::Dead => CommitRole::Dead,
        }
    };
}

/// Two runs of a transaction on one database.
fn twice() -> Shape {
    Shape { run_count: 2, ..Shape::new(Form::Register, 1) }
}

/// Live processes are taken for dead: alarms ring at any time.
fn impatient() -> Faults {
    Faults::none().alarms(Alarms::AnyTime).same_max(1)
}

#[test]
fn the_textbook_form_takes_2_plus_2d_durable_writes_and_4d_messages() {
    for d in 1..=8 {
        let cost = cost(&cast(&Shape::new(Form::Textbook, d)))[0];
        let d = u64::from(d);
        assert_eq!((cost.durable_writes, cost.messages), (2 + 2 * d, 4 * d), "{d} databases");
        assert_eq!((cost.answered, cost.delays, cost.writes_in_sequence), (true, 2, 3), "{d} databases");
    }
}

#[test]
fn a_register_replaces_the_writes_of_the_coordinator_by_one_command_of_a_consensus_log() {
    let appends = vec![(1, vec![LogRequest::Append(0, 1), LogRequest::Append(0, 2)])];
    let command = cost(&paxos_log::cast(&paxos_log::Shape::new(3, appends)))[1];
    for d in 1..=8 {
        let cost = cost(&cast(&Shape::new(Form::Register, d)))[0];
        let d = u64::from(d);
        assert_eq!((cost.durable_writes, cost.messages), (1 + 2 * d, 4 * d + 2), "{d} databases");
        assert_eq!((cost.answered, cost.delays, cost.writes_in_sequence), (true, 4, 2), "{d} databases");
        let on_three_nodes =
            (cost.durable_writes - 1 + command.durable_writes, cost.messages + command.messages_between_nodes);
        assert_eq!(on_three_nodes, (3 + 2 * d, 4 * d + 8), "{d} databases");
    }
}

#[test]
fn the_textbook_form_recovers_from_every_crash() {
    holds(&cast(&TEXTBOOK()), faults().crashes(1), expect!["holds: 3472 states, 10071 transitions, depth 21"]);
    holds(&cast(&TEXTBOOK()), faults().losses(1).copies(1), expect!["holds: 1933 states, 6883 transitions, depth 13"]);
    holds(&cast(&TEXTBOOK()), impatient(), expect!["holds: 4171 states, 24182 transitions, depth 19"]);
    #[cfg(feature = "proofs")]
    holds(
        &cast(&TEXTBOOK()),
        faults().crashes(2).losses(1).copies(1),
        expect!["holds: 279275 states, 1643763 transitions, depth 26"],
    );
}

#[test]
fn the_form_with_a_register_recovers_from_every_crash() {
    holds(
        &cast(&REGISTER()),
        faults().crashes(1).losses(1),
        expect!["holds: 8910 states, 26230 transitions, depth 28"],
    );
    holds(
        &cast(&Shape::new(Form::Register, 1)),
        impatient(),
        expect!["holds: 3823 states, 20243 transitions, depth 23"],
    );
}

#[test]
fn a_transaction_that_is_tried_twice_commits_once() {
    holds(&cast(&twice()), faults().crashes(1), expect!["holds: 8998 states, 23309 transitions, depth 38"]);
}

#[test]
fn the_textbook_form_blocks_when_its_coordinator_dies() {
    let shape = Shape { is_mortal: true, ..TEXTBOOK() };
    refuted(
        &cast(&shape),
        faults().crashes(1).crash_only([shape.coordinator(0)]),
        expect!["refuted in 4 steps: every branch in doubt can still end"],
    );
}

#[test]
fn with_a_register_nothing_blocks_when_the_coordinator_dies() {
    let shape = Shape { is_mortal: true, ..REGISTER() };
    holds(
        &cast(&shape),
        faults().crashes(1).losses(1).crash_only([shape.coordinator(0)]),
        expect!["holds: 2906 states, 7614 transitions, depth 27"],
    );
}

#[test]
fn each_rule_is_needed() {
    let broken = |alter: fn(CommitRole) -> CommitRole, shape| cast(&Shape { alter, ..shape });
    refuted(&broken(breaks!(CommitsEarly), TEXTBOOK()), faults(), expect!["refuted in 3 steps: the answer is true"]);
    refuted(
        &broken(breaks!(ForgetsBeginning), TEXTBOOK()),
        faults().crashes(1),
        expect!["refuted in 3 steps: every branch in doubt can still end"],
    );
    refuted(
        &broken(breaks!(ForgetsDecision), TEXTBOOK()),
        faults().crashes(1),
        expect!["refuted in 11 steps: the answer is true"],
    );
    refuted(
        &broken(breaks!(VotesEarly), TEXTBOOK()),
        faults().crashes(1),
        expect!["refuted in 9 steps: the answer is true"],
    );
    refuted(
        &broken(breaks!(GivesUp), TEXTBOOK()),
        faults().losses(1),
        expect!["refuted in 9 steps: a branch commits only if all others can"],
    );
    refuted(
        &broken(breaks!(NeverInquires), TEXTBOOK()),
        faults(),
        expect!["refuted in 9 steps: no branch stays in doubt"],
    );
    refuted(
        &broken(breaks!(IgnoresRegister), REGISTER()),
        faults().losses(1),
        expect!["refuted in 15 steps: a branch commits only if all others can"],
    );
    refuted(
        &broken(breaks!(Overwrites), REGISTER()),
        faults().losses(1),
        expect!["refuted in 15 steps: a branch commits only if all others can"],
    );
    refuted(&broken(breaks!(CommitsTwice), twice()), faults(), expect!["refuted in 12 steps: at most one run commits"]);
}

#[test]
fn under_every_fault_all_branches_end_alike() {
    simulated::holds(&simulate(|draw: &mut Draw| cast(&drawn(draw)), &seeds(first(5_000))));
}

#[test]
fn broken_rules_of_commits_are_found_by_seeds_too() {
    let broken = |name, alter: fn(CommitRole) -> CommitRole| {
        found(name, simulate(|draw: &mut Draw| cast(&Shape { alter, ..drawn(draw) }), &seeds(0..MUTANT_SEEDS_MAX)))
    };
    broken("CommitsEarly", breaks!(CommitsEarly));
    broken("CommitsTwice", breaks!(CommitsTwice));
    broken("GivesUp", breaks!(GivesUp));
}

#[test]
fn scenarios_of_commits_come_out_as_written() {
    let dying = |shape| Shape { is_mortal: true, ..shape };
    for (name, shape) in [
        ("commit", TEXTBOOK()),
        ("restart", TEXTBOOK()),
        ("blocked", dying(TEXTBOOK())),
        ("resolved", dying(REGISTER())),
    ] {
        let cast = cast(&Shape { votes: &[Vote::Yes], ..shape });
        check_file(&format!("two_phase_commit/{name}.txt"), &cast, |words| {
            (words == "begin").then_some(Message::Begin)
        });
    }
}
