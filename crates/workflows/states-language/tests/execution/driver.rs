//! Runs one execution as the engine would: it is stored as JSON between any two inputs.

use std::collections::BTreeMap;

use quorate_states_language::execution::{
    Call, CallFailure, Description, EXECUTION_BYTES_MAX, Event, Execution, Input, PARTS_BYTES_MAX, Refusal, Shelf,
    Spooled, Start, Step, TaskId, Version,
};
use quorate_states_language::{Definition, Host};
use serde_json::{Map, Value, json};

pub const STARTED: u64 = 1_800_000_000_000;

/// Chance from a seed, and no JSONata.
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, bound: usize) -> usize {
        (self.random() % bound as u64) as usize
    }
}

impl Host for Dice {
    fn random(&mut self) -> u64 {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn jsonata(&mut self, _: &str, _: &Map<String, Value>) -> Result<Option<Value>, String> {
        Err("these tests use JSONPath".into())
    }

    fn check_jsonata(&mut self, _: &str) -> Result<(), String> {
        Ok(())
    }
}

pub fn parse(definition: &Value) -> Definition {
    Definition::parse(&definition.to_string(), false, &mut Dice(0))
        .unwrap_or_else(|flaws| panic!("{flaws:?} in {definition}"))
}

pub fn start(input: &Value) -> Start {
    Start {
        arn: "arn:aws:states:here:0:execution:m:e".into(),
        name: "e".into(),
        machine_arn: "arn:aws:states:here:0:stateMachine:m".into(),
        machine_name: "m".into(),
        input: input.to_string(),
        token_prefix: "secret-".into(),
        ..Start::default()
    }
}

pub fn activity(name: &str) -> String {
    format!("arn:aws:states:us-east-1:000000000000:activity:{name}")
}

/// A machine or branch whose states follow each other, unless they say otherwise.
pub fn sequence(states: impl IntoIterator<Item = (impl Into<String>, Value)>) -> Value {
    let states: Vec<(String, Value)> = states.into_iter().map(|(name, state)| (name.into(), state)).collect();
    let mut machine = json!({"StartAt": states[0].0, "States": {}});
    for (index, (name, state)) in states.iter().enumerate() {
        let mut state = state.clone();
        let is_linked = state.get("Next").or(state.get("End")).is_some();
        if !is_linked && !matches!(state["Type"].as_str(), Some("Fail" | "Succeed" | "Choice")) {
            match states.get(index + 1) {
                Some((next, _)) => state["Next"] = next.as_str().into(),
                None => state["End"] = true.into(),
            }
        }
        machine["States"][name] = state;
    }
    machine
}

/// An object with the members of both.
pub fn with(mut object: Value, more: Value) -> Value {
    for (name, member) in more.as_object().into_iter().flatten() {
        object[name] = member.clone();
    }
    object
}

pub fn task(name: &str, more: Value) -> (String, Value) {
    (name.into(), with(json!({"Type": "Task", "Resource": activity(name)}), more))
}

pub fn state(name: &str, state: Value) -> (String, Value) {
    (name.into(), state)
}

pub struct Driver {
    definition: Definition,
    pub stored: String,
    pub now: u64,
    pub version: Version,
    /// The events that the test has not taken yet.
    pub events: Vec<Event>,
    /// The spool of its one map run.
    pub spool: BTreeMap<(Shelf, u64), String>,
}

impl Driver {
    pub fn new(definition: &Value, input: &Value) -> Self {
        Self::starting(definition, start(input))
    }

    pub fn starting(definition: &Value, start: Start) -> Self {
        let definition = parse(definition);
        let mut step = Step {
            definition: &definition,
            now: STARTED,
            version: Version::NEWEST,
            host: &mut Dice(1),
            events: Vec::new(),
            retries: 0,
        };
        let stored = serde_json::to_string(&Execution::start(start, &mut step)).expect("an execution is JSON");
        let events = step.events;
        Self { definition, stored, now: STARTED, version: Version::NEWEST, events, spool: BTreeMap::new() }
    }

    pub fn load(&self) -> Execution {
        serde_json::from_str(&self.stored).expect("what was stored can be loaded")
    }

    pub fn describe(&self) -> Description {
        self.load().describe()
    }

    pub fn try_apply(&mut self, input: Input) -> Result<(), Refusal> {
        let mut execution = self.load();
        let mut step = Step {
            definition: &self.definition,
            now: self.now,
            version: self.version,
            host: &mut Dice(self.now),
            events: Vec::new(),
            retries: 0,
        };
        execution.on(input, &mut step)?;
        self.events.append(&mut step.events);
        for change in execution.take_spooled() {
            match change {
                Spooled::Entry { shelf, index, entry: Some(entry), .. } => {
                    drop(self.spool.insert((shelf, index), entry))
                }
                Spooled::Entry { shelf, index, entry: None, .. } => drop(self.spool.remove(&(shelf, index))),
                Spooled::Clear(_) => self.spool.clear(),
            }
        }
        self.stored = serde_json::to_string(&execution).expect("an execution is JSON");
        // The parts stay in the JSON here.
        let bytes_max = EXECUTION_BYTES_MAX + if self.version >= Version::THIRD { PARTS_BYTES_MAX } else { 0 };
        assert!(self.stored.len() <= bytes_max, "the execution has {} bytes", self.stored.len());
        Ok(())
    }

    pub fn apply(&mut self, input: Input) {
        self.try_apply(input).expect("the input applies");
    }

    /// Lets time pass until the next tick, and returns how much.
    pub fn tick(&mut self) -> u64 {
        let pause = self.load().agenda().due.expect("something is due").saturating_sub(self.now);
        self.now += pause;
        self.apply(Input::Tick);
        pause
    }

    /// Claims a task of this activity, and returns it with its input.
    pub fn claim(&mut self, name: &str) -> (TaskId, Value) {
        let offered = self.load().agenda().activities;
        let (task, _) =
            *offered.iter().find(|(_, arn)| *arn == activity(name)).unwrap_or_else(|| panic!("{name}: {offered:?}"));
        self.apply(Input::Claim { task, worker: None });
        let input = self.load().activity(task).expect("the task is claimed").input;
        (task, serde_json::from_str(&input).expect("an input is JSON"))
    }

    pub fn succeed(&mut self, name: &str, output: Value) -> Value {
        let (task, input) = self.claim(name);
        self.apply(Input::Succeed { task, output: output.to_string() });
        input
    }

    pub fn fail(&mut self, name: &str, error: &str) {
        let (task, _) = self.claim(name);
        self.apply(Input::Fail { task, error: Some(error.into()), cause: None });
    }

    pub fn stop(&mut self, error: Option<&str>) {
        self.apply(Input::Stop { error: error.map(String::from), cause: None });
    }

    pub fn calls(&self) -> Vec<Call> {
        let execution = self.load();
        execution.agenda().calls.into_iter().filter_map(|call| execution.call(call)).collect()
    }

    /// Lets the first call return, and returns it.
    pub fn answer(&mut self, outcome: Result<Value, CallFailure>) -> Call {
        let (task, call) = (self.load().agenda().calls[0], self.calls().remove(0));
        self.apply(Input::Returned { task, outcome });
        call
    }

    /// The answer to `Call::ReadFailures`.
    pub fn failures(&self, from: u64) -> Value {
        self.spool.range((Shelf::Failed, from)..).take(20).map(|(_, entry)| entry.as_str()).collect()
    }

    /// Takes the types of the new events.
    pub fn news(&mut self) -> String {
        self.events.drain(..).map(|event| event.kind).collect::<Vec<_>>().join(" ")
    }

    pub fn output(&self) -> Value {
        let description = self.describe();
        serde_json::from_str(&description.output.clone().unwrap_or_else(|| panic!("{description:?}")))
            .expect("an output is JSON")
    }
}

pub fn failure(error: &str) -> CallFailure {
    CallFailure { error: error.into(), cause: String::new(), is_unknown: false }
}
