//! The gossip store under every fault that the simulator has. One seed is one history.

use std::time::Duration;

use quorate_checker::models::push_pull::{bounds, drawn, drawn_losable, severity, simulated};
use quorate_checker::simulate;
use quorate_checker::simulate::{Bounds, Draw, Geography, Severity};
use quorate_protocols::gossip::push_pull::{Mutant, Replica};

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

#[test]
fn replicas_converge_after_every_fault() {
    holds(&simulate(|draw: &mut Draw| simulated(&drawn(draw)), &seeds(first(2_000)).bounds(bounds())));
}

/// Each step of a comparison may take longer than two alarms.
#[test]
fn replicas_converge_on_slow_links_and_disks() {
    let geography = Geography { round_trip_max: Duration::from_secs(5), ..Geography::worldwide(0) };
    let bounds = Bounds { settles_for: Duration::from_secs(600), ..bounds() };
    let seeds = seeds(first(300)).severity(Severity { geography, ..Severity::default() }).bounds(bounds);
    holds(&simulate(|draw: &mut Draw| simulated(&drawn(draw)), &seeds));
}

#[test]
fn replicas_that_lose_their_disks_are_filled_again() {
    let seeds = seeds(first(2_000)).severity(severity()).bounds(bounds());
    let report = simulate(|draw: &mut Draw| simulated(&drawn_losable(draw)), &seeds);
    holds(&report);
    assert!(report.counts.lost_disks > 0);
}

#[test]
fn broken_rules_are_found_by_seeds_too() {
    type Alter = fn(Replica<u32, u64>) -> Replica<u32, u64>;
    for (name, alter) in [
        ("IgnoresOthersClocks", (|replica| replica.breaking(Mutant::IgnoresOthersClocks)) as Alter),
        ("LastArrivalWins", |replica| replica.breaking(Mutant::LastArrivalWins)),
        ("StampsWithoutNode", |replica| replica.breaking(Mutant::StampsWithoutNode)),
        ("DoesNotPersist", |replica| replica.breaking(Mutant::DoesNotPersist)),
        ("ForgetsEarly", |replica| replica.breaking(Mutant::ForgetsEarly)),
    ] {
        let broken = |draw: &mut Draw| simulated(&drawn(draw).altered(alter));
        found(name, simulate(broken, &seeds(0..MUTANT_SEEDS_MAX).bounds(bounds())));
    }
}
