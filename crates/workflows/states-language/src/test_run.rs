//! Runs a whole execution without an engine: the test case answers its tasks, and the clock jumps to whatever is due next.
//!
//! The execution is alone in its world, so each lock is free and no operation conflicts. The children of a distributed `Map` run one
//! after the other. A task without a mock ends the run; as an error, a `Catch` could turn it into a success.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Value, json};

use crate::execution::{Call, Description, Event, Execution, Input, Start, Status, Step, TaskId, Version};
use crate::time::Millis;
use crate::{Definition, Host};

/// How many events a run may write, with those of its children. AWS allows 25,000 in one execution.
pub const TEST_EVENTS_MAX: u64 = 100_000;
/// How much history a run may write, with that of its children.
pub const TEST_HISTORY_BYTES_MAX: usize = 256 << 20;

/// What a run has done.
pub struct TestRun {
    /// The execution at its end, or where it got stuck.
    pub description: Description,
    /// Its events as lines of JSON, without those of its children.
    pub history: Vec<String>,
    /// The states that it and its children entered, in that order.
    pub states: Vec<String>,
    /// Why it has no end.
    pub obstacle: Option<Obstacle>,
}

/// Why a run cannot reach an end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The test case has nothing under this name.
    Unmocked(String),
    /// It has reached [`TEST_EVENTS_MAX`] or [`TEST_HISTORY_BYTES_MAX`].
    Endless,
    /// Its compensation waits for a person, for this reason.
    Parked(String),
}

/// Runs an execution that starts at the time `now`.
pub fn test_run(definition: &Definition, start: Start, now: Millis, host: &mut dyn Host) -> TestRun {
    test_run_within(TEST_HISTORY_BYTES_MAX, definition, start, now, host)
}

/// The same with another limit than [`TEST_HISTORY_BYTES_MAX`].
pub fn test_run_within(
    history_bytes_max: usize,
    definition: &Definition,
    start: Start,
    now: Millis,
    host: &mut dyn Host,
) -> TestRun {
    let mut world = World { definition, host, states: Vec::new(), events: 0, history_bytes: 0, history_bytes_max };
    let mut history = Vec::new();
    let (execution, obstacle) = world.run(start, now, &mut history);
    TestRun { description: execution.describe(), history, states: world.states, obstacle }
}

struct World<'w> {
    definition: &'w Definition,
    host: &'w mut dyn Host,
    states: Vec<String>,
    events: u64,
    history_bytes: usize,
    history_bytes_max: usize,
}

impl World<'_> {
    fn run(&mut self, start: Start, mut now: Millis, history: &mut Vec<String>) -> (Execution, Option<Obstacle>) {
        let mut execution = self.step(now, history, |step| Execution::start(start, step));
        while execution.status() == Status::Running {
            match self.next_input(&execution, &mut now) {
                Ok(input) => drop(self.step(now, history, |step| execution.on(input, step))),
                Err(obstacle) => return (execution, Some(obstacle)),
            }
        }
        (execution, None)
    }

    fn step<T>(&mut self, now: Millis, history: &mut Vec<String>, work: impl FnOnce(&mut Step) -> T) -> T {
        let (definition, version) = (self.definition, Version::NEWEST);
        let mut step = Step { definition, now, version, host: &mut *self.host, events: Vec::new(), retries: 0 };
        let result = work(&mut step);
        let events = step.events;
        // A step without events counts, too, so that every loop ends.
        self.events += events.len().max(1) as u64;
        self.states.extend(events.iter().filter_map(Event::entered_state).map(String::from));
        for event in &events {
            let mut line = String::new();
            event.write(&mut line);
            self.history_bytes += line.len();
            history.push(line);
        }
        result
    }

    /// What happens next to a running execution. Moves the clock if that is a timer.
    fn next_input(&mut self, execution: &Execution, now: &mut Millis) -> Result<Input, Obstacle> {
        if self.events > TEST_EVENTS_MAX || self.history_bytes > self.history_bytes_max {
            return Err(Obstacle::Endless);
        }
        let agenda = execution.agenda();
        if let Some((task, _)) = agenda.activities.first() {
            return Err(unmocked(execution, *task));
        }
        if let Some(&task) = agenda.calls.first() {
            let result = self.call(execution, task, *now)?;
            return Ok(Input::Returned { task, outcome: Ok(result) });
        }
        if let Some((task, _)) = execution.listener(None) {
            return Err(unmocked(execution, task));
        }
        let Some(due) = agenda.due.filter(|_| !execution.is_parked()) else {
            let compensation = execution.describe().compensation.unwrap_or_default();
            return Err(Obstacle::Parked(compensation["reason"].as_str().unwrap_or_default().into()));
        };
        *now = due.max(*now);
        Ok(Input::Tick)
    }

    fn call(&mut self, execution: &Execution, task: TaskId, now: Millis) -> Result<Value, Obstacle> {
        match execution.call(task) {
            Some(Call::Invoke { .. } | Call::AwaitExecution(_) | Call::Read(_)) => Err(unmocked(execution, task)),
            Some(Call::Export(export)) if !export.is_optional => Err(unmocked(execution, task)),
            Some(Call::Lock { .. }) => Ok(json!({"Fence": task})),
            Some(Call::RunChild { map_run_arn, name, start_at, input, .. }) => {
                let child = execution.describe().start.of_child(&map_run_arn, name);
                let token_prefix = format!("{}-{task}", child.token_prefix);
                let start = Start { input, start_at: Some(start_at), token_prefix, ..child };
                match self.run(start, now, &mut Vec::new()) {
                    (child, None) => Ok(child.describe().into_result()),
                    (_, Some(obstacle)) => Err(obstacle),
                }
            }
            _ => Ok(Value::Null), // it registers, releases or stops something
        }
    }
}

fn unmocked(execution: &Execution, task: TaskId) -> Obstacle {
    Obstacle::Unmocked(execution.name_to_mock(task).unwrap_or_default())
}
