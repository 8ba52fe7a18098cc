//! ALF locks under every fault that the simulator has: holders and grantors die, stand still and are cut off. One seed is one history.

use std::ops::Range;

use quorate_checker::models::alf::{Mutant, Shape, drawn, simulated};
use quorate_checker::simulate;
use quorate_checker::simulate::{Draw, Report};
use quorate_protocols::alf::Mutant as HolderMutant;

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

fn run(alter: impl Fn(Shape) -> Shape + Sync, range: Range<u64>) -> Report {
    simulate(|draw: &mut Draw| simulated(&alter(drawn(draw))), &seeds(range))
}

#[test]
fn under_every_fault_a_lock_has_one_holder_at_a_time_and_every_client_gets_it() {
    holds(&run(|shape| shape, first(2_000)));
}

#[test]
fn broken_rules_of_locks_are_found_by_seeds_too() {
    let broken = |name, alter: fn(Shape) -> Shape| found(name, run(alter, 0..MUTANT_SEEDS_MAX));
    broken("SkipsQueue", |shape| Shape { mutant: Some(Mutant::SkipsQueue), ..shape });
    broken("ChecksNoFence", |shape| Shape { mutant: Some(Mutant::ChecksNoFence), ..shape });
    broken("CountsFromAnswer", |shape| Shape {
        alter: |holder| holder.breaking(HolderMutant::CountsFromAnswer),
        ..shape
    });
}
