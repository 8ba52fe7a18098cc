//! The gossip store in every interleaving of small instances. Each of its rules is broken on purpose, and some interleaving shows it.

use expect_test::{Expect, expect};
use quorate_checker::models::push_pull::{Hosted, Shape, TimedRequest, cast, has_converged, has_no_tombstones};
use quorate_checker::{Alarms, Cast, Faults};
use quorate_protocols::gossip::push_pull::{Mutant, Replica, Request};

use crate::support::explored::{self, faults, holds};

type Store = Replica<u32, u64>;

fn write(wall_ms: u64, value: u64) -> TimedRequest {
    (wall_ms, Request::Write(0, Some(value)))
}

fn delete(wall_ms: u64) -> TimedRequest {
    (wall_ms, Request::Write(0, None))
}

/// Up to `alarms` alarms ring at any time, so messages may be delayed arbitrarily.
fn restless(alarms: u16) -> Faults {
    Faults::none().alarms(Alarms::AnyTime).alarms_max(alarms)
}

fn converging(shape: &Shape) -> Cast<Hosted> {
    cast(shape).possible("all can still come to hold the same", has_converged)
}

fn forgetting(shape: &Shape) -> Cast<Hosted> {
    converging(shape).possible("all can still come to forget what was deleted", has_no_tombstones)
}

/// Both replicas write the same key. The clock of the second one is behind.
fn both_write() -> Shape {
    Shape::new(2, vec![(1, vec![write(5, 7)]), (2, vec![write(0, 8), write(0, 9)])])
}

/// One replica deletes what both hold.
fn one_deletes() -> Shape {
    Shape { held: vec![(0, 7)], ..Shape::new(2, vec![(1, vec![delete(5)])]) }
}

#[test]
fn two_replicas_that_write_converge() {
    holds(&converging(&both_write()), faults().losses(1), expect!["holds: 3147 states, 5096 transitions, depth 29"]);
}

#[test]
fn two_replicas_that_write_converge_although_one_crashes() {
    holds(&converging(&both_write()), faults().crashes(1), expect!["holds: 20299 states, 31919 transitions, depth 35"]);
}

/// Each replica pushes to one of the two others, which forwards the write.
#[test]
fn a_forwarded_write_reaches_all_replicas() {
    let mut shape = Shape::new(3, vec![(1, vec![write(5, 7)])]);
    shape.options.push_len = 1;
    holds(&converging(&shape), faults(), expect!["holds: 216476 states, 383213 transitions, depth 42"]);
}

#[test]
fn a_write_overrides_everything_that_its_replica_received_before() {
    holds(&cast(&both_write()), restless(3), expect!["holds: 96288 states, 231549 transitions, depth 21"]);
}

#[test]
fn a_deletion_is_forgotten_by_all() {
    holds(
        &forgetting(&one_deletes()),
        faults().losses(1).copies(1),
        expect!["holds: 2128 states, 3893 transitions, depth 29"],
    );
}

#[test]
fn a_deletion_is_forgotten_by_all_though_one_crashes() {
    holds(&forgetting(&one_deletes()), faults().crashes(1), expect!["holds: 2622 states, 4036 transitions, depth 40"]);
}

/// Explores `shape` with every replica altered. The rule that it breaks must be refuted.
fn refuted(shape: Shape, faults: Faults, alter: fn(Store) -> Store, expected: Expect) {
    explored::refuted(&cast(&shape.altered(alter)), faults, expected);
}

/// One replica deletes what both hold, while the other one writes another key, by a clock that is ahead.
fn one_deletes_and_another_is_ahead() -> Shape {
    let elsewhere = (9, Request::Write(1, Some(8)));
    Shape { held: vec![(0, 7)], ..Shape::new(2, vec![(1, vec![delete(5)]), (2, vec![elsewhere])]) }
}

#[test]
fn a_deletion_is_remembered_until_the_other_has_it() {
    holds(
        &cast(&one_deletes_and_another_is_ahead()),
        restless(3),
        expect!["holds: 24218 states, 55286 transitions, depth 20"],
    );
}

#[test]
fn a_deletion_that_is_forgotten_early_is_refuted() {
    refuted(
        one_deletes_and_another_is_ahead(),
        restless(3),
        |replica| replica.breaking(Mutant::ForgetsEarly),
        expect!["refuted in 10 steps: what was forgotten deleted something that nobody holds any more"],
    );
}

#[test]
fn a_replica_whose_clock_ignores_received_stamps_is_refuted() {
    refuted(
        both_write(),
        restless(1),
        |replica| replica.breaking(Mutant::IgnoresOthersClocks),
        expect!["refuted in 4 steps: a write stands when it was made"],
    );
}

#[test]
fn a_replica_that_lets_the_last_arrival_win_is_refuted() {
    refuted(
        both_write(),
        restless(2),
        |replica| replica.breaking(Mutant::LastArrivalWins),
        expect!["refuted in 4 steps: what was answered stands there, or something newer"],
    );
}

#[test]
fn a_replica_that_does_not_persist_received_entries_is_refuted() {
    refuted(
        both_write(),
        restless(1),
        |replica| replica.breaking(Mutant::DoesNotPersist),
        expect!["refuted in 3 steps: what a replica holds is on its disk, or on its way there"],
    );
}
