//! ALF locks: every interleaving of two clients that want one lock, with the largest clock drift that locks allow for.

use std::time::Duration;

use expect_test::{Expect, expect};
use quorate_checker::models::alf::{Mutant, Shape, awake, cast};
use quorate_checker::{Alarms, Clocks, Explorer, Faults};
use quorate_protocols::alf::{Mutant as HolderMutant, Terms};

use crate::support::explored::{holds, judged};

/// A clock advances by 8 or 10 ms at each tick, so clocks drift apart by a quarter.
const RATES: [Duration; 2] = [Duration::from_millis(8), Duration::from_millis(10)];
const DRIFT_PER_MILLION: u32 = 250_000;

/// No holder renews its lock here; the simulator covers renewals.
fn shape() -> Shape {
    let terms = Terms {
        duration: Duration::from_millis(24),
        margin: Duration::from_millis(8),
        every: Duration::from_millis(100),
    };
    Shape { people: 2, turns: 1, terms, drift_per_million: DRIFT_PER_MILLION, mutant: None, alter: |holder| holder }
}

fn explored(word: &str, shape: &Shape, tick_max: u32, expected: Expect) {
    let clocks = Clocks { rates: RATES.to_vec(), tick_max };
    judged(word, Explorer::new(&awake(shape)).faults(Faults::none().same_max(1)).clocks(clocks), expected);
}

#[test]
fn no_client_uses_a_lock_that_another_client_holds() {
    explored("holds", &shape(), 4, expect!["holds: 294844 states, 478312 transitions, depth 20"]);
    #[cfg(feature = "proofs")]
    explored("holds", &shape(), 5, expect!["holds: 878604 states, 1493400 transitions, depth 22"]);
}

/// Clocks stand still here, so that nothing but the queue decides.
#[test]
fn every_waiter_can_still_get_the_lock() {
    let cast = cast(&Shape { people: 3, turns: 1, ..shape() });
    let cast = cast.possible("whoever waits can still get it", |view| view.all_answered());
    let faults = Faults::none().alarms(Alarms::Never).same_max(1);
    holds(&cast, faults, expect!["holds: 3353 states, 3837 transitions, depth 15"]);
}

#[test]
fn each_rule_is_needed() {
    let refuted = |shape, expected| explored("refuted", &shape, 4, expected);
    refuted(
        Shape { mutant: Some(Mutant::SkipsQueue), ..shape() },
        expect!["refuted in 6 steps: one holds the lock at a time, by its own clock"],
    );
    refuted(
        Shape { mutant: Some(Mutant::NamesDeadline), ..shape() },
        expect!["refuted in 10 steps: who has lost the lock knows it before anybody else has it"],
    );
    let terms = Terms { every: Duration::from_millis(14), ..shape().terms }; // a holder that renews the lock writes, too
    refuted(
        Shape { terms, mutant: Some(Mutant::ChecksNoFence), ..shape() },
        expect!["refuted in 11 steps: nothing is written late"],
    );
    refuted(
        Shape { alter: |holder| holder.breaking(HolderMutant::CountsFromAnswer), ..shape() },
        expect!["refuted in 9 steps: who has lost the lock knows it before anybody else has it"],
    );
    refuted(
        Shape { alter: |holder| holder.breaking(HolderMutant::UsesMargin), drift_per_million: 0, ..shape() },
        expect!["refuted in 9 steps: who has lost the lock knows it before anybody else has it"],
    );
}
