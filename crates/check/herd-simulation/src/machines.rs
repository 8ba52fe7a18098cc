//! Draws state machines. Each may start the next one and wait for it, so a history has up to three levels of nested executions, and
//! more with distributed maps.
//!
//! The services and the judge never read a definition. A task says in its arguments which step of which execution it is, a child has
//! the same in its input, and a name ends with what the judge must know of the state or the machine.

use quorate_checker::simulate::Draw;
use serde_json::{Map, Value, json};

use crate::code::{self, Functions, Stage};
use crate::node::HOME;

/// Ends the name of a machine that keeps its steps however it ends.
pub const KEEPS: &str = "-keeps";
/// Ends the name of a step whose undo is retried only once.
pub const GIVES_UP: &str = "-gives-up";
/// Ends the name of a step whose unknown outcome is left to a person.
pub const ASKS: &str = "-asks";
/// Ends the name of a pivot.
pub const PIVOT: &str = "-pivot";
/// The one resource that operations affect.
pub const RESOURCE: &str = "account";

/// How deep the states of each machine may nest, the outermost machine first.
const DEPTHS: [u32; 3] = [2, 1, 1];
/// A long list in the input of the outermost machine.
const MANY: &str = "$.many";
pub const HTTP: &str = "arn:aws:states:::http:invoke";

pub fn activity() -> String {
    format!("{HOME}:activity:work")
}

pub fn machine_arn(name: &str) -> String {
    format!("{HOME}:stateMachine:{name}")
}

/// Returns names and definitions. The last machine is the outermost. With `functions`, most are code, and their functions go there.
pub fn draw(draw: &mut Draw, mut functions: Option<&mut Functions>) -> Vec<(String, Value)> {
    let levels = 1 + draw.below(DEPTHS.len() as u64 + 1).min(DEPTHS.len() as u64 - 1) as usize;
    let mut generator =
        Generator { draw, state_count: 0, child: None, has_timeout: false, has_pivot: false, has_undo: false };
    let mut machines = Vec::new();
    for level in (0..levels).rev() {
        let (name, mut definition) = generator.machine(level);
        if let Some(functions) = functions.as_mut().filter(|_| !generator.one_in(4)) {
            functions.insert(name.clone(), generator.function(level, &mut definition));
        }
        generator.child = Some(machine_arn(&name));
        machines.push((name, definition));
    }
    if let Some(functions) = functions {
        code::add_mailbox(functions);
        functions.insert(code::WIDE.to_owned(), (0..3).map(|_| generator.wide_stage()).collect());
    }
    machines
}

struct Generator<'d> {
    draw: &'d mut Draw,
    state_count: usize,
    /// The machine that this one may start.
    child: Option<String>,
    /// Whether this machine times out. Only then may it wait for other executions, which could be for ever.
    has_timeout: bool,
    /// Whether this machine has a pivot so far. No later step may have an undo.
    has_pivot: bool,
    /// Whether a step within the current state of the machine has an undo. Then none within it may be a pivot.
    has_undo: bool,
}

/// Where a state stands.
#[derive(Clone, Copy)]
struct Place {
    /// How much deeper states may nest.
    depth: u32,
    /// The type of the child executions, within a distributed map.
    child_type: Option<&'static str>,
}

type States = Vec<(String, Value)>;

impl Generator<'_> {
    fn machine(&mut self, level: usize) -> (String, Value) {
        self.has_timeout = self.one_in(3);
        self.has_pivot = false;
        let mut states = States::new();
        for _ in 0..=self.draw.below(3) {
            self.has_undo = false;
            states.extend(self.state(Place { depth: DEPTHS[level], child_type: None }));
        }
        let last = match self.draw.below(4) {
            0 => json!({"Type": "Fail", "Error": "Planned"}),
            _ => json!({"Type": "Wait", "Seconds": self.draw.pick(&[0, 1, 4])}),
        };
        states.push(("last".to_owned(), last));
        let mut definition = sequence(states);
        if self.has_timeout {
            definition["TimeoutSeconds"] = json!(self.draw.pick(&[1, 3, 8, 30]));
        } else if self.has_pivot && level > 0 {
            // It may wait for a resource of its parent, whose timeout does not end a child that is past its pivot.
            definition["TimeoutSeconds"] = json!(30);
        }
        if !self.one_in(12) {
            return (format!("m{level}"), definition);
        }
        definition["Saga"] = json!({"OnFailure": "KEEP", "OnAbort": "KEEP", "OnTimeout": "KEEP"});
        (format!("m{level}{KEEPS}"), definition)
    }

    /// Replaces a definition by code with the same limits.
    fn function(&mut self, level: usize, definition: &mut Value) -> Vec<Stage> {
        *definition = code::definition_like(definition);
        self.has_pivot = false;
        let mut stages: Vec<_> = (0..=self.draw.below(4)).map(|_| self.stage()).collect();
        if self.one_in(4) {
            stages.push(Stage::default());
        }
        if self.has_pivot && level > 0 && !self.has_timeout {
            definition["TimeoutSeconds"] = json!(30); // as in `machine`
        }
        stages
    }

    /// Steps without an undo, whose workers get in each other's way.
    fn wide_stage(&mut self) -> Stage {
        self.has_timeout = false;
        let mut commands = Vec::new();
        while commands.len() < 4 {
            self.state_count += 1;
            let mut name = format!("s{}", self.state_count);
            let task = self.task(&mut name, Place { depth: 0, child_type: Some("STANDARD") });
            if task["Resource"] == activity() {
                commands.push((name, code::with_own_steps(&task)));
            }
        }
        Stage { commands, catches: true, ..Stage::default() }
    }

    fn stage(&mut self) -> Stage {
        let (is_race, catches, locks) = (self.one_in(4), self.one_in(3), self.has_timeout && self.one_in(4));
        self.has_undo = false;
        let mut commands = Vec::new();
        for _ in 0..*self.draw.pick(&[1, 1, 2, 3]) {
            let (name, mut state) = self.state(Place { depth: 0, child_type: None }).swap_remove(0);
            state
                .as_object_mut()
                .expect("a state is an object")
                .retain(|field, _| !["Catch", "ResultPath"].contains(&field.as_str()));
            // Such a step fills a page of undos, and so leaves the record.
            if state.get("Compensate").is_some() && self.one_in(2) {
                state["Compensate"]["Parameters"]["padding"] = json!(".".repeat(4_096));
            }
            commands.push((name, if self.one_in(4) { state } else { code::with_own_steps(&state) }));
        }
        Stage { commands, is_race, catches, locks }
    }

    fn states(&mut self, place: Place) -> States {
        (0..=self.draw.below(2)).flat_map(|_| self.state(place)).collect()
    }

    /// A state, and the one to which its catcher leads.
    fn state(&mut self, place: Place) -> States {
        self.state_count += 1;
        let mut name = format!("s{}", self.state_count);
        let after = format!("after-{name}");
        let mut state = match self.draw.below(if place.depth == 0 { 8 } else { 12 }) {
            0 => return vec![(name, json!({"Type": "Wait", "Seconds": self.draw.pick(&[1, 2])}))],
            1..4 if self.child.is_some() && place.child_type != Some("EXPRESS") => self.nested(&mut name, place),
            1..8 => self.task(&mut name, place),
            8 => {
                let inner = Place { depth: 0, ..place };
                json!({"Type": "Parallel", "Branches": [sequence(self.states(inner)), sequence(self.states(inner))]})
            }
            _ => self.map(place),
        };
        state["ResultPath"] = if state["ItemsPath"] == MANY { json!("$.results") } else { Value::Null };
        if self.one_in(4) {
            state["Retry"] = retry_once();
        }
        if !self.one_in(3) {
            return vec![(name, state)];
        }
        state["Catch"] = json!([{"ErrorEquals": ["States.ALL"], "ResultPath": null, "Next": after}]);
        vec![(name, state), (after, json!({"Type": "Pass"}))]
    }

    fn map(&mut self, place: Place) -> Value {
        let depth = self.draw.below(u64::from(place.depth)) as u32;
        let child_type = match place.child_type {
            None => *self.draw.pick(&[None, None, None, Some("STANDARD"), Some("STANDARD"), Some("EXPRESS")]),
            Some(_) => None,
        };
        let mut processor = sequence(self.states(Place { depth, child_type: child_type.or(place.child_type) }));
        let mut map = json!({
            "Type": "Map", "ItemsPath": "$.items", "MaxConcurrency": self.draw.pick(&[0, 0, 1]),
            "ItemSelector": {"items.$": "$.items", "index.$": "$$.Map.Item.Index", "by.$": "$$.Execution.Id"},
        });
        if place.depth == DEPTHS[0] && depth == 0 && self.one_in(6) {
            map["ItemsPath"] = json!(MANY);
            map["MaxConcurrency"] = json!(6);
        }
        if let Some(child_type) = child_type {
            processor["ProcessorConfig"] = json!({"Mode": "DISTRIBUTED", "ExecutionType": child_type});
            map["ToleratedFailureCount"] = json!(self.draw.below(2));
            if self.one_in(2) {
                crate::datasets::stream(&mut map);
            }
        }
        map["ItemProcessor"] = processor;
        map
    }

    fn task(&mut self, name: &mut String, place: Place) -> Value {
        let resource = if place.child_type == Some("EXPRESS") { HTTP.to_owned() } else { self.resource() };
        let mut task = json!({"Type": "Task", "Resource": resource, "TimeoutSeconds": self.draw.pick(&[1, 3, 10])});
        let kind = match self.draw.below(12) {
            _ if place.child_type.is_some() => "plain",
            0 => "plain",
            1 | 2 if !self.has_undo => "pivot",
            _ if self.has_pivot => "plain",
            _ => "undoable",
        };
        self.has_pivot |= kind == "pivot";
        match kind {
            "pivot" => {
                name.push_str(PIVOT);
                task["Pivot"] = json!(true);
            }
            "undoable" => task["Compensate"] = self.compensate(name),
            _ => {}
        }
        let is_shared = kind != "pivot" && self.has_timeout && self.one_in(4);
        if is_shared {
            task["OperationId"] = json!(name);
        } else if self.one_in(5) {
            let rules: &[_] = if self.has_timeout { &["SERIAL", "REJECT"] } else { &["COMMUTE"] };
            task["Affects"] = json!([RESOURCE]);
            task["Combines"] = json!({RESOURCE: self.draw.pick(rules)});
        } else if self.one_in(8) {
            task["Lock"] = json!("lock");
        }
        task["Parameters"] =
            json!({"do": "work", "step": name, "kind": kind, "shared": is_shared, "by.$": "$$.Execution.Id"});
        task
    }

    /// A task that runs a child. Its effect is the child's success.
    fn nested(&mut self, name: &mut String, place: Place) -> Value {
        name.push_str("-child");
        let pattern = self.draw.pick(&["sync", "sync:2"]);
        let mut task = json!({"Type": "Task", "Resource": format!("arn:aws:states:::states:startExecution.{pattern}")});
        if self.one_in(3) {
            task["TimeoutSeconds"] = json!(self.draw.pick(&[1, 2, 6]));
        }
        let is_undoable = place.child_type.is_none() && !self.has_pivot && self.one_in(3);
        if is_undoable {
            task["Compensate"] = self.undo(name);
            task["Compensate"]["Parameters"]["nested"] = json!(true);
        }
        let input = json!({
            "items": [1, 2], "step": name, "kind": if is_undoable { "undoable" } else { "plain" },
            "by.$": "$$.Execution.Id", "operation.$": "$$.Task.OperationId",
        });
        task["Parameters"] = json!({"StateMachineArn": self.child, "Input": input});
        task
    }

    fn compensate(&mut self, name: &mut String) -> Value {
        let (suffix, more) = match self.draw.below(8) {
            0 => ("", json!({"Unknown": "QUERY_THEN_UNDO", "Query": {"Resource": activity()}})),
            1 => ("", json!({"Unknown": "UNDO_ANYWAY"})),
            2 => (ASKS, json!({"Unknown": "PARK"})),
            3 | 4 => (GIVES_UP, json!({"Retry": retry_once()})),
            _ => ("", json!({})),
        };
        name.push_str(suffix);
        let mut compensate = self.undo(name);
        compensate["Parameters"]["lenient"] = json!(matches!(more["Unknown"].as_str(), Some("UNDO_ANYWAY" | "PARK")));
        for (field, value) in more.as_object().into_iter().flatten() {
            compensate[field] = value.clone();
        }
        compensate
    }

    fn undo(&mut self, name: &str) -> Value {
        self.has_undo = true;
        let parameters = json!({
            "do": "undo", "step": name, "id.$": "$operation.id", "result.$": "$operation.result", "by.$": "$$.Execution.Id",
        });
        json!({"Resource": self.resource(), "Parameters": parameters, "TimeoutSeconds": 3})
    }

    fn resource(&mut self) -> String {
        if self.one_in(2) { activity() } else { HTTP.to_owned() }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.draw.below(count) == 0
    }
}

fn retry_once() -> Value {
    json!([{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}])
}

/// States that follow each other.
pub fn sequence(states: States) -> Value {
    let mut next: Option<String> = None;
    let mut linked = Vec::new();
    for (name, mut state) in states.into_iter().rev() {
        match next.replace(name.clone()) {
            Some(next) => state["Next"] = json!(next),
            None if state["Type"] == "Fail" => {}
            None => state["End"] = json!(true),
        }
        linked.push((name, state));
    }
    json!({"StartAt": next, "States": linked.into_iter().rev().collect::<Map<_, _>>()})
}
