//! Every order of inputs, and every crash point, of a saga with four steps.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_states_language::execution::Mutant;
use serde_json::{Value, json};

use crate::driver::{activity, parse, sequence, state, with};
use crate::world::{MACHINE_SECONDS, Move, Setting, World, step};

/// What an exploration has seen.
#[derive(Debug, Default)]
struct Survey {
    states: usize,
    /// Each way to come to rest: the status, and how many steps were undone.
    ends: BTreeSet<(&'static str, usize)>,
}

fn saga() -> Value {
    let retry = json!([{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}]);
    let query = json!({"Unknown": "QUERY_THEN_UNDO", "Query": {"Resource": activity("query")}});
    let machine = sequence([
        step("Reserve", &activity("reserve"), json!({"Lock": "stock"}), json!({})),
        step("Charge", "arn:aws:states:::http:invoke", json!({"Retry": retry}), json!({"Retry": retry})),
        step("Book", &activity("book"), json!({"OperationId": "booking"}), query),
        step("Ship", &activity("ship"), json!({"Pivot": true}), Value::Null),
        state("Rest", json!({"Type": "Wait", "Seconds": 1})),
    ]);
    with(machine, json!({"TimeoutSeconds": MACHINE_SECONDS}))
}

/// Visits all worlds that `faults` faults and `stops` stops or timeouts of the execution can lead to. With fewer than
/// two stops, the execution may also be redriven once after its end.
fn explore(mutant: Option<Mutant>, faults: u32, stops: u32) -> Result<Survey, String> {
    let setting = Setting { definition: parse(&saga()), mutant };
    let mut first = World::new(&setting);
    (first.faults_left, first.stops_left, first.redrives_left) = (faults, stops, u32::from(stops < 2));
    let (mut survey, mut seen) = (Survey::default(), BTreeSet::new());
    // Ids only grow and budgets only shrink, so there is no cycle: an exploration that ends also proves I6.
    let mut pending: Vec<(World, Vec<Move>)> = vec![(first, Vec::new())];
    while let Some((world, path)) = pending.pop() {
        survey.states += 1;
        let execution = setting.mutate(world.load());
        let fair = world.fair_moves(&execution);
        if fair.is_empty() {
            world.check_rest(&execution).map_err(|flaw| format!("{flaw} after {path:?}"))?;
            survey.ends.insert((execution.status().name(), world.undone()));
        }
        for next in world.unfair_moves(&execution, &fair).into_iter().chain(fair) {
            let (mut after, path) = (world.clone(), [&path[..], &[next]].concat());
            after.make(next, &execution, &setting).map_err(|flaw| format!("{flaw} after {path:?}"))?;
            let mut hasher = DefaultHasher::new();
            after.hash(&mut hasher);
            if seen.insert(hasher.finish()) {
                pending.push((after, path));
            }
        }
    }
    Ok(survey)
}

#[test]
fn a_saga_keeps_its_invariants_with_two_faults() {
    let survey = explore(None, 2, 0).expect("no invariant is broken");
    assert_eq!(survey.states, 3016);
    let ends = [("FAILED", 0), ("FAILED", 1), ("FAILED", 2), ("FAILED", 3), ("SUCCEEDED", 0)];
    assert_eq!(survey.ends, ends.into());
}

#[test]
fn a_saga_keeps_its_invariants_with_a_fault_and_a_stop() {
    let survey = explore(None, 1, 1).expect("no invariant is broken");
    assert_eq!(survey.states, 11_334);
    assert!(survey.ends.is_superset(&[("ABORTED", 0), ("ABORTED", 3), ("TIMED_OUT", 3)].into()), "{survey:?}");
}

#[test]
fn a_saga_keeps_its_invariants_when_its_compensation_is_stopped() {
    assert_eq!(explore(None, 0, 2).expect("no invariant is broken").states, 5976);
}

#[test]
fn each_rule_is_needed() {
    for (mutant, faults, stops, invariant) in [
        (Mutant::CompensatesOnlyFailures, 0, 1, "I1"),
        (Mutant::TakesUnknownForFailed, 1, 0, "I5"),
        (Mutant::ForgetsEarlierAttempt, 2, 0, "I1"),
        (Mutant::RedrivesCompensated, 1, 0, "I5"),
        (Mutant::UndoesBlindly, 1, 0, "I2"),
        (Mutant::UndoesInForwardOrder, 1, 0, "I3"),
        (Mutant::ChangesIdOnRetry, 1, 0, "I4"),
        (Mutant::IgnoresPivot, 0, 1, "I5"),
        (Mutant::IgnoresUnknownPivot, 1, 0, "I5"),
        (Mutant::NeverRetriesUndo, 2, 0, "I6"),
        (Mutant::KeepsLock, 0, 1, "I6"),
    ] {
        let flaw = explore(Some(mutant), faults, stops).err().unwrap_or_else(|| panic!("{mutant:?} survives"));
        assert!(flaw.starts_with(invariant), "{mutant:?}: {flaw}");
    }
}
