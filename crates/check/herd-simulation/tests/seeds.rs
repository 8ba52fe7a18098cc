//! A few seeds, and the mutants that the claims must refute. `quorate simulate herd` runs thousands.

use std::time::Duration;

use quorate_herd_simulation::{Guarantee, Mutant, Report, Seeds, Settings, run};
use quorate_states_language::execution::Mutant as Rule;

fn simulate(seeds: std::ops::Range<u64>, settings: Settings) -> Report {
    Seeds { range: seeds, settings, threads: 2, time_max: Duration::MAX, progress: &|| () }.run()
}

#[test]
fn herd_keeps_its_claims_and_reaches_every_outcome() {
    let report = simulate(0..300, Settings::default());
    assert!(report.failure.is_none(), "{report}");
    assert_eq!(report.never_happened(), [""; 0]);
}

#[test]
fn a_seed_gives_the_same_history_twice_also_on_another_thread() {
    let settings = Settings { is_traced: true, ..Settings::default() };
    for seed in 0..8 {
        let again = std::thread::spawn(move || run(seed, settings));
        let history = run(seed, settings);
        assert!(history.trace.len() > 10);
        assert_eq!(history, again.join().expect("a run catches its panics"));
        assert_eq!(history.totals, run(seed, Settings::default()).totals, "tracing changes the history");
    }
}

#[test]
fn a_skipped_pivot_that_succeeds_after_a_redrive_may_park_its_execution() {
    let flaw = run(4747, Settings::default()).flaw;
    assert!(flaw.is_none(), "{flaw:?}");
}

#[test]
fn a_tick_that_comes_just_before_the_time_is_right_again_is_not_lost() {
    let flaw = run(14_912, Settings::default()).flaw;
    assert!(flaw.is_none(), "{flaw:?}");
}

/// Any change to the engine changes the histories, so this searches for a seed instead of naming one.
fn assert_refuted(claim: Guarantee, mutant: Mutant) {
    let report = simulate(0..300, Settings { mutant: Some(mutant), claim: Some(claim), ..Settings::default() });
    assert_eq!(report.failure.as_ref().map(|(_, flaw)| flaw.claim), Some(claim), "{report}");
}

#[test]
fn a_parent_that_leaves_its_children_is_refuted() {
    assert_refuted(Guarantee::Children, Mutant::LeavesChildren);
}

#[test]
fn a_repeated_stop_that_parks_is_refuted() {
    assert_refuted(Guarantee::Parking, Mutant::Interpreter(|execution| execution.breaking(Rule::ParksOnRepeatedStop)));
}

#[test]
fn a_start_that_ignores_the_fence_is_refuted() {
    assert_refuted(Guarantee::Names, Mutant::IgnoresFences);
}

#[test]
fn a_stale_key_of_an_index_is_refuted() {
    assert_refuted(Guarantee::Lists, Mutant::LeavesIndexKeys);
}

#[test]
fn a_search_that_does_not_wait_for_the_backfill_is_refuted() {
    assert_refuted(Guarantee::Lists, Mutant::SkipsUnindexed);
}

#[test]
fn trust_in_the_wall_clock_is_refuted() {
    assert_refuted(Guarantee::Timers, Mutant::TrustsWallClock);
}

#[test]
fn an_unknown_outcome_that_counts_as_failed_is_refuted() {
    assert_refuted(Guarantee::Steps, Mutant::Interpreter(|execution| execution.breaking(Rule::TakesUnknownForFailed)));
}

#[test]
fn a_stop_that_undoes_nothing_is_refuted() {
    assert_refuted(
        Guarantee::Steps,
        Mutant::Interpreter(|execution| execution.breaking(Rule::CompensatesOnlyFailures)),
    );
}

#[test]
fn an_undo_after_the_pivot_is_refuted() {
    assert_refuted(Guarantee::Steps, Mutant::Interpreter(|execution| execution.breaking(Rule::IgnoresPivot)));
}

#[test]
fn a_saga_that_ends_past_its_pivot_is_refuted() {
    assert_refuted(Guarantee::Pivot, Mutant::Interpreter(|execution| execution.breaking(Rule::EndsAfterPivot)));
}

#[test]
fn a_wait_that_is_not_listed_is_refuted() {
    assert_refuted(Guarantee::Listing, Mutant::ListsNothingStuck);
}

#[test]
fn a_stop_that_drops_its_calls_is_refuted() {
    assert_refuted(Guarantee::Patience, Mutant::StopsAtOnce);
}

#[test]
fn a_timeout_that_counts_a_stall_is_refuted() {
    assert_refuted(Guarantee::Patience, Mutant::Interpreter(|execution| execution.breaking(Rule::CountsOutages)));
}

#[test]
fn an_undo_that_is_not_retried_is_refuted() {
    assert_refuted(Guarantee::Ending, Mutant::Interpreter(|execution| execution.breaking(Rule::NeverRetriesUndo)));
}

#[test]
fn an_assertion_that_a_runner_survives_is_noticed() {
    assert_refuted(Guarantee::Assertions, Mutant::Interpreter(|_| panic!("on purpose")));
}

#[test]
fn a_keeper_that_forgets_what_runs_under_a_limit_is_refuted() {
    assert_refuted(Guarantee::Limits, Mutant::ForgetsBooks);
}

#[test]
fn a_repeated_signal_that_counts_again_is_refuted() {
    assert_refuted(Guarantee::Signals, Mutant::Interpreter(|execution| execution.breaking(Rule::ForgetsSignalIds)));
}

#[test]
fn a_trigger_that_loses_a_message_or_takes_it_twice_is_refuted() {
    assert_refuted(Guarantee::Triggers, Mutant::DeletesOnReceipt);
    assert_refuted(Guarantee::Triggers, Mutant::NamesByDelivery);
}

#[test]
fn a_status_event_that_is_sent_only_once_is_refuted() {
    assert_refuted(Guarantee::Events, Mutant::PostsOnce);
}

/// A slow read of a book, a redrive at a node that has not heard of the limit, and a keeper whose clock jumps back.
#[test]
fn limits_hold_in_rare_histories() {
    for seed in [4521, 5442, 5889] {
        let report = simulate(seed..seed + 1, Settings::default());
        assert!(report.failure.is_none(), "{report}");
    }
}

#[test]
fn a_decision_that_counts_after_any_other_is_refuted() {
    assert_refuted(Guarantee::Journal, Mutant::Interpreter(|execution| execution.breaking(Rule::TakesAnyDecision)));
}

#[test]
fn a_signal_that_is_lost_with_a_cancelled_wait_is_refuted() {
    assert_refuted(
        Guarantee::Signals,
        Mutant::Interpreter(|execution| execution.breaking(Rule::DropsCancelledSignals)),
    );
}

#[test]
fn a_compensation_that_forgets_the_steps_in_the_spool_is_refuted() {
    assert_refuted(Guarantee::Steps, Mutant::Interpreter(|execution| execution.breaking(Rule::ForgetsSpooledUndos)));
}
