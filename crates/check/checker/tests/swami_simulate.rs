//! The swami under every fault that the simulator has: members of the `_system` log, a swami beside each of them, and nodes that ask for
//! leases. One seed is one history.

use std::ops::Range;

use quorate_checker::models::swami::{self, Alter, Shape};
use quorate_checker::models::swami_node::NodeMutant;
use quorate_checker::simulate::{Draw, Drift, Report, Severity};
use quorate_checker::{Seeds, simulate};
use quorate_control::swami::{Mutant, PATIENCE_MAX};
use quorate_protocols::paxos::log::{self, Lease};

use crate::support::simulated::{self, MUTANT_SEEDS_MAX, first, found, holds};

fn seeds(range: Range<u64>) -> Seeds {
    simulated::seeds(range).severity(swami::severity()).bounds(swami::bounds())
}

fn altered(alter: Alter, range: Range<u64>) -> Report {
    simulate(|draw: &mut Draw| swami::cast(&Shape { alter, ..swami::drawn(draw) }), &seeds(range))
}

macro_rules! breaking {
    ($($name:literal from $seed:literal: $part:ident $alter:expr),* $(,)?) => {
        [$(($name, $seed, Alter { $part: $alter, ..Alter::default() })),*]
    };
}

#[test]
fn swamis_hold_under_every_fault() {
    holds(&altered(Alter::default(), first(2_000)));
}

/// The default: a swami waits longer for a node that was slow lately.
#[test]
fn swamis_that_are_patient_hold_under_every_fault() {
    holds(&altered(Alter { swami: |it| it.patient(PATIENCE_MAX), ..Alter::default() }, first(2_000)));
}

/// Also the default: a follower of the log waits longer for a leader that was slow lately.
#[test]
fn followers_of_the_log_that_are_patient_hold_under_every_fault() {
    let patient = |draw: &mut Draw| swami::cast(&Shape { patience_max: Some(PATIENCE_MAX), ..swami::drawn(draw) });
    holds(&simulate(patient, &seeds(first(2_000))));
}

/// The members of the log change while its leader decides on those of the chain.
fn electing(alter: Alter, range: Range<u64>) -> Report {
    let shape = |draw: &mut Draw| {
        let patience_max = draw.per_mille(500).then_some(PATIENCE_MAX);
        Shape { alter, patience_max, ..swami::drawn_electing(draw) }
    };
    simulate(|draw: &mut Draw| swami::cast(&shape(draw)), &seeds(range))
}

#[test]
fn swamis_hold_while_the_members_of_the_log_change() {
    holds(&electing(Alter::default(), first(2_000)));
}

/// A former member has missed a change of members. Other former members elect it, and it finds the change in phase 1. It must not tell its
/// swami that it leads, because a new member may lead too.
#[test]
fn leaders_that_lead_during_or_too_soon_after_a_change_of_members_are_found() {
    for (name, from, alter) in breaking![
        "leads during a change" from 380: log |it| it.breaking(log::Mutant::LeadsDuringChange),
        "leads at once after a change" from 0: log |it| it.breaking(log::Mutant::LeadsAfterChange),
    ] {
        assert_eq!(found(name, electing(alter, from..from + MUTANT_SEEDS_MAX)), "no two lead at once");
    }
}

/// Each of these breaks one rule. Where one history in thousands shows it, the search begins near such a history.
#[test]
fn broken_rules_are_found_by_seeds() {
    for (name, from, alter) in breaking![
        "grants leases that outlive its lead" from 180: swami |it| it.breaking(Mutant::GrantsForTooLong),
        "decides when its right is over" from 0: swami |it| it.breaking(Mutant::OutlivesItsRight),
        "admits without the tail's word" from 0: swami |it| it.breaking(Mutant::AdmitsEarly),
        "grants to a node that it asked to leave" from 0: swami |it| it.breaking(Mutant::GrantsToLeaving),
        "grants to a node that acts on an older place" from 2_700: swami |it| it.breaking(Mutant::GrantsToOld),
        "lets what was decided before it happen after" from 0: swami |it| it.breaking(Mutant::TakesNothingOver),
        "waits for leases as long as they are, whatever the clocks" from 8_190:
            swami |it| it.breaking(Mutant::IgnoresDrift),
        "ignores what revision was expected" from 450: system |it| it.ignoring_revisions(),
        "counts a node's lease from its grant" from 110: node |it| it.breaking(NodeMutant::CountsFromGrant),
        "serves again after it retired" from 0: node |it| it.breaking(NodeMutant::ServesAgain),
        "counts the leader's lease from its grant" from 0: log |it| it.breaking(log::Mutant::CountsLeaseFromGrant),
    ] {
        found(name, altered(alter, from..from + MUTANT_SEEDS_MAX));
    }
}

/// One clock runs 1.5 times as fast as another, and leases allow for that drift.
fn wild(alter: Alter, range: Range<u64>) -> Report {
    let severity = Severity { drift_max: Drift(200_000), ..swami::severity() };
    let shape = |draw: &mut Draw| {
        let drawn = swami::drawn(draw);
        let lease = Lease { drift_per_million: 500_000, ..drawn.lease };
        Shape { alter, lease, ..drawn }
    };
    simulate(|draw: &mut Draw| swami::cast(&shape(draw)), &seeds(range).severity(severity))
}

#[test]
fn swamis_hold_when_one_clock_runs_half_as_fast_again_as_another() {
    holds(&wild(Alter::default(), first(1_000)));
}

#[test]
fn a_leader_lease_that_ignores_drift_is_found_when_clocks_differ_much() {
    let alter = Alter { log: |it| it.breaking(log::Mutant::IgnoresDrift), ..Alter::default() };
    assert_eq!(found("IgnoresDrift", wild(alter, 730..MUTANT_SEEDS_MAX)), "no two lead at once");
}
