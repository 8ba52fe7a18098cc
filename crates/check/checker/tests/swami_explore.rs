//! The swami in every interleaving of tiny instances. It begins to decide while the leases and requests of the swami before it are still
//! valid.

use std::time::Duration;

use expect_test::{Expect, expect};
use quorate_checker::models::swami::{self, Alter};
use quorate_checker::models::swami_role::SwamiRole;
use quorate_checker::{Cast, Clocks, Explorer, Faults};
use quorate_control::swami::Mutant;
use quorate_protocols::paxos::log::Lease;

use crate::support::explored::judged;

const TICK: Duration = Duration::from_millis(1);

/// Makes a cast of at most two members, for a lease and the length of a tick.
type Make = fn(Lease, Duration, Alter) -> Cast<SwamiRole>;

/// A lease lasts for `lease` ticks, and time goes on for `tick_max` ticks. All clocks are alike here; the simulator has clocks that differ.
fn explored(word: &str, make: Make, (lease, tick_max): (u32, u32), alter: Alter, expected: Expect) {
    let cast = make(Lease { term: TICK * lease, drift_per_million: 0 }, TICK, alter);
    let clocks = Clocks { rates: vec![TICK], tick_max };
    judged(word, Explorer::new(&cast).faults(Faults::none().same_max(1)).clocks(clocks), expected);
}

fn holds(make: Make, ticks: (u32, u32), expected: Expect) {
    explored("holds", make, ticks, Alter::default(), expected);
}

fn refuted(make: Make, ticks: (u32, u32), alter: Alter, expected: Expect) {
    explored("refuted", make, ticks, alter, expected);
}

#[test]
fn a_lease_ends_with_the_lead_under_which_it_was_granted() {
    holds(swami::led_for_a_while, (2, 4), expect!["holds: 2390 states, 8497 transitions, depth 19"]);
}

#[test]
fn a_late_change_of_an_earlier_swami_does_no_harm() {
    holds(swami::changed_late, (2, 2), expect!["holds: 113879 states, 596043 transitions, depth 25"]);
}

/// No smaller instance shows it.
#[test]
#[cfg(feature = "proofs")]
fn a_slow_member_is_waited_for_while_its_lease_lives() {
    holds(swami::slow_member, (1, 1), expect!["holds: 268286 states, 1589976 transitions, depth 26"]);
}

#[test]
fn a_swami_that_does_not_wait_for_a_slow_member_is_refuted() {
    let alter = Alter { swami: |it| it.breaking(Mutant::WaitsForNobody), ..Alter::default() };
    let expected = expect!["refuted in 9 steps: who was put out serves nobody"];
    refuted(swami::slow_member, (1, 1), alter, expected);
}

#[test]
fn a_swami_whose_leases_outlive_its_lead_is_refuted() {
    let alter = Alter { swami: |it| it.breaking(Mutant::GrantsForTooLong), ..Alter::default() };
    let expected = expect!["refuted in 8 steps: nobody serves when the lead is over"];
    refuted(swami::led_for_a_while, (2, 4), alter, expected);
}

#[test]
fn a_swami_that_takes_nothing_over_is_refuted() {
    let alter = Alter { swami: |it| it.breaking(Mutant::TakesNothingOver), ..Alter::default() };
    let expected = expect!["refuted in 9 steps: who was put out serves nobody"];
    refuted(swami::changed_late, (2, 2), alter, expected);
}

#[test]
fn a_system_that_ignores_revisions_is_refuted() {
    let alter = Alter { system: |it| it.ignoring_revisions(), ..Alter::default() };
    let expected = expect!["refuted in 9 steps: who was put out serves nobody"];
    refuted(swami::changed_late, (2, 2), alter, expected);
}
