//! The simulation repeats itself, and shows the effects that theory predicts.

use alloc::string::ToString;

use super::*;
use crate::simulation::{Contender, Plot, Row, Scenario, Setup};

fn run(scenario: Scenario, contender: Contender) -> Row {
    Setup { scenario, balancers: 1, contender, duration: millis(4000), seed: 1 }.run()
}

#[test]
fn a_seed_decides_everything_and_random_behaves_as_queueing_theory_says() {
    let row = run(Scenario::Light, Contender::Default(Policy::Random));
    assert_eq!(row, run(Scenario::Light, Contender::Default(Policy::Random)));
    // Each target is an M/M/2 queue at 75 %, with a median of 16.9 ms and a 99th percentile of 97 ms. A short run is noisy.
    assert!((13.0..21.0).contains(&row.p50_ms) && (75.0..120.0).contains(&row.p99_ms) && row.errors == 0, "{row:?}");
    assert_eq!(Plot(&[row]).to_string().matches("<circle").count(), 6, "five measures and the legend");
}

#[test]
fn ejection_leaves_less_than_a_hundredth_of_the_errors_of_plain_least_connections() {
    let plain = run(Scenario::Failing, Contender::NoEjection);
    let ejecting = run(Scenario::Failing, Contender::Default(Policy::LeastConnections));
    assert_eq!(plain.requests, ejecting.requests);
    assert!(ejecting.errors > 0 && ejecting.errors * 100 < plain.errors, "{ejecting:?}\n{plain:?}");
}
