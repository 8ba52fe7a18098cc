//! Atomic registers under every fault that the simulator has. One seed is one history.

use std::time::Duration;

use quorate_checker::models::abd::{
    AbdRole, Shape, cast, drawn, drawn_losing, drawn_moving, losing_bounds, losing_severity,
};
use quorate_checker::simulate::{Bounds, Draw, Geography, Severity};
use quorate_checker::{Seeds, simulate};
use quorate_protocols::abd::{Mutant, Quorums};

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

#[test]
fn registers_are_atomic_under_every_fault() {
    holds(&simulate(|draw: &mut Draw| cast(&drawn(draw)), &seeds(first(2_000))));
}

#[test]
fn registers_outlive_their_disks() {
    let seeds = seeds(first(2_000)).severity(losing_severity()).bounds(losing_bounds());
    holds(&simulate(|draw: &mut Draw| cast(&drawn_losing(draw)), &seeds));
}

#[test]
fn registers_move_to_another_node() {
    holds(&simulate(|draw: &mut Draw| cast(&drawn_moving(draw)), &seeds(first(2_000))));
}

/// Clients measure, as in production. Each round takes up to a round trip and two syncs, and an asker may have a dozen requests left.
fn worldwide(doomed_max: usize, severity: Severity) -> Seeds {
    let bounds = Bounds { answers_within: Duration::from_secs(120), ..losing_bounds() };
    seeds(first(500)).severity(Severity { geography: Geography::worldwide(doomed_max), ..severity }).bounds(bounds)
}

#[test]
fn registers_on_slow_links_and_disks_outlive_their_disks() {
    let make = |draw: &mut Draw| cast(&Shape { measures: true, ..drawn_losing(draw) });
    holds(&simulate(make, &worldwide(0, losing_severity())));
}

/// A node that never returns takes its disk with it.
#[test]
fn any_majority_answers_every_request_on_slow_links_and_disks() {
    for count in [3, 5] {
        let make = |draw: &mut Draw| cast(&Shape { measures: true, ..Shape::new(count, drawn(draw).people) });
        holds(&simulate(make, &worldwide(count as usize / 2, Severity::default())));
    }
}

type Alter = fn(AbdRole) -> AbdRole;

/// Where one history in thousands shows it, the search begins near such a history.
#[test]
fn broken_rules_are_found_by_seeds_too() {
    for (name, from, alter) in [
        ("OmitsWriteBack", 0, (|role| role.breaking(Mutant::OmitsWriteBack)) as Alter),
        ("WritesWithoutName", 0, |role| role.breaking(Mutant::WritesWithoutName)),
        ("ForgetsEpoch", 4_200, |role| role.breaking(Mutant::ForgetsEpoch)),
        ("GoesBack", 0, |role| role.breaking(Mutant::GoesBack)),
        ("HidesDeleted", 0, |role| role.breaking(Mutant::HidesDeleted)),
        ("ListsBeyondEnds", 0, |role| role.breaking(Mutant::ListsBeyondEnds)),
    ] {
        let broken = |draw: &mut Draw| cast(&drawn(draw).altered(alter));
        found(name, simulate(broken, &seeds(from..from + MUTANT_SEEDS_MAX)));
    }
    let apart = |draw: &mut Draw| cast(&Shape { storage_count: 3, ..drawn(draw) }.with(Quorums::unchecked(1, 2)));
    found("quorums that do not meet", simulate(apart, &seeds(0..MUTANT_SEEDS_MAX)));
}

/// Only the explorer finds `KeepsRounds`. It needs a write that stalls while a disk is lost and refilled, which seeds rarely produce.
#[test]
fn broken_rules_of_copies_are_found_by_seeds_too() {
    for (name, from, alter) in [
        ("AnswersBeforeCopy", 0, (|role| role.breaking(Mutant::AnswersBeforeCopy)) as Alter),
        ("CopiesFromFew", 0, |role| role.breaking(Mutant::CopiesFromFew)),
        ("AcceptsOldConfigurations", 6_900, |role| role.breaking(Mutant::AcceptsOldConfigurations)),
    ] {
        let seeds = seeds(from..from + MUTANT_SEEDS_MAX).severity(losing_severity()).bounds(losing_bounds());
        found(name, simulate(|draw: &mut Draw| cast(&drawn_losing(draw).altered(alter)), &seeds));
    }
}
