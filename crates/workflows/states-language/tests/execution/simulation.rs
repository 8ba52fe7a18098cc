//! Random machines with sequences, `Parallel`, `Map` and loops, each under random faults.
//!
//! `SAGA_SEEDS=100000 cargo test --release -p quorate-states-language random_sagas` tries more of them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::driver::{Dice, activity, parse, sequence, state, with};
use crate::world::{MACHINE_SECONDS, Setting, World, step};

const SEEDS: u64 = 400;
/// No machine needs more moves than this, once its faults are used up.
const MOVES_MAX: usize = 20_000;

struct Generator {
    dice: Dice,
    names: usize,
}

impl Generator {
    fn machine(&mut self) -> Value {
        let mut states = self.states(2);
        if self.dice.below(2) == 0 {
            states.push(step("Pivot", &activity("pivot"), json!({"Pivot": true}), Value::Null));
        }
        states.push(state(
            "Last",
            [json!({"Type": "Fail"}), json!({"Type": "Wait", "Seconds": 1})][self.dice.below(2)].clone(),
        ));
        with(sequence(states), json!({"TimeoutSeconds": MACHINE_SECONDS}))
    }

    fn states(&mut self, depth: u32) -> Vec<(String, Value)> {
        (0..=self.dice.below(2)).flat_map(|_| self.part(depth)).collect()
    }

    fn part(&mut self, depth: u32) -> Vec<(String, Value)> {
        self.names += 1;
        let (name, after) = (format!("s{}", self.names), format!("after{}", self.names));
        let mut more = json!({"ResultPath": null});
        let catch = json!([{"ErrorEquals": ["States.ALL"], "ResultPath": null, "Next": after}]);
        let retry = json!([{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}]);
        for (field, value) in [("Retry", retry.clone()), ("Catch", catch), ("Lock", json!(name))] {
            if self.dice.below(4) == 0 {
                more[field] = value;
            }
        }
        let part = match self.dice.below(if depth == 0 { 3 } else { 6 }) {
            0..3 => {
                let undo = match self.dice.below(7) {
                    0 => Value::Null,
                    1 => json!({"Unknown": "QUERY_THEN_UNDO", "Query": {"Resource": activity("query")}}),
                    2 => json!({"Unknown": "UNDO_ANYWAY"}),
                    3 => json!({"Unknown": "PARK"}),
                    4 => json!({"Retry": retry, "Resource": "arn:aws:states:::http:invoke"}),
                    _ => json!({}),
                };
                let resource = [activity("work"), "arn:aws:states:::http:invoke".into()];
                let more = with(more, if self.dice.below(3) == 0 { json!({"Affects": [name]}) } else { json!({}) });
                step(&name, &resource[self.dice.below(2)], more, undo)
            }
            3 => {
                let branches = [sequence(self.states(depth - 1)), sequence(self.states(depth - 1))];
                state(&name, with(json!({"Type": "Parallel", "Branches": branches}), more))
            }
            4 => {
                let map = json!({
                    "Type": "Map", "ItemsPath": "$.items", "ItemSelector": {"items.$": "$.items"},
                    "MaxConcurrency": self.dice.below(2), "ItemProcessor": sequence(self.states(depth - 1)),
                });
                state(&name, with(map, more))
            }
            _ => {
                let (count, again, body) = (format!("${name}"), format!("again{name}"), self.states(depth - 1));
                let rule = json!({"Variable": count, "NumericLessThan": 2, "Next": body[0].0});
                let mut states = vec![state(&name, json!({"Type": "Pass", "Assign": {&name: 0}}))];
                states.extend(body);
                let assign = json!({format!("{name}.$"): format!("States.MathAdd({count}, 1)")});
                states.push(state(&format!("count{name}"), json!({"Type": "Pass", "Assign": assign})));
                states.push(state(&again, json!({"Type": "Choice", "Choices": [rule], "Default": after})));
                states.push(state(&after, json!({"Type": "Pass"})));
                return states;
            }
        };
        vec![part, state(&after, json!({"Type": "Pass"}))]
    }
}

/// Returns how the execution ended, and whether anything was undone.
fn simulate(seed: u64) -> Result<(&'static str, bool), String> {
    let mut generator = Generator { dice: Dice(seed), names: 0 };
    let machine = generator.machine();
    let (setting, mut dice) = (Setting { definition: parse(&machine), mutant: None }, generator.dice);
    let mut world = World::new(&setting);
    (world.faults_left, world.stops_left, world.redrives_left) = (dice.below(8) as u32, dice.below(3) as u32, 2);
    let patience = 3 + dice.below(20);
    let mut path = Vec::new();
    while path.len() < MOVES_MAX {
        let execution = world.load();
        let mut moves = world.fair_moves(&execution);
        let explain = |flaw: String| format!("seed {seed}: {flaw}\n{machine}\n{path:?}");
        if moves.is_empty() {
            world.check_rest(&execution).map_err(explain)?;
        }
        if moves.is_empty() || dice.below(patience) == 0 {
            let unfair = world.unfair_moves(&execution, &moves);
            moves = if unfair.is_empty() { moves } else { unfair };
        }
        if moves.is_empty() {
            return Ok((execution.status().name(), world.undone() > 0));
        }
        let next = moves[dice.below(moves.len())];
        world.make(next, &execution, &setting).map_err(explain)?;
        path.push(next);
    }
    Err(format!("seed {seed}: I6: the execution does not end"))
}

#[test]
fn random_sagas_keep_their_invariants() {
    let seeds = std::env::var("SAGA_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS);
    let ends: BTreeSet<_> = (0..seeds).map(|seed| simulate(seed).unwrap_or_else(|flaw| panic!("{flaw}"))).collect();
    let expected = [("SUCCEEDED", false), ("FAILED", true), ("ABORTED", true), ("TIMED_OUT", true)];
    assert!(ends.is_superset(&expected.into()), "{ends:?}");
}
