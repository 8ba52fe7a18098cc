//! Workflows that are code, and what their workers do with a task. The judge holds them to all claims about definitions.
//!
//! A function is a list of *stages*. It asks for all commands of a stage at once, and goes on when they have ended, or the first one has.
//! Its workers take every risk that the protocol allows: they send a decision with each result that may have one.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | the journal is one chain of decisions, each of which the function would make again | a decision counts; a worker replays it |
//! | a function that races signals against timers, and starts anew after each, gets each signal once and in order | it gets one; the history ends |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use quorate_herd::time::sleep;
use serde_json::{Value, json};

use crate::machines::{activity, machine_arn};
use crate::node::HOME;
use crate::world::World;
use crate::{Guarantee, calls, lock, people};

const BUILD: &str = "one";
/// The workflow that collects signals, and how many it gets.
const MAILBOX: &str = "mailbox";
const LETTERS: u64 = 3;
/// The workflow whose steps run side by side.
pub const WIDE: &str = "wide";

/// A part of a function.
#[derive(Clone, Default)]
pub struct Stage {
    /// Names and states.
    pub commands: Vec<(String, Value)>,
    /// The first outcome ends it.
    pub is_race: bool,
    /// A failure ends only the stage.
    pub catches: bool,
    /// It first waits for the lock, and holds it to its end.
    pub locks: bool,
}

/// The functions of a history, by the names of their workflows.
pub type Functions = BTreeMap<String, Vec<Stage>>;

/// A function in a worker's memory.
#[derive(Clone)]
struct Run {
    stages: Vec<Stage>,
    input: Value,
    last: String,
    /// The stage that begins next, and the number of the next command.
    stage: usize,
    count: u64,
    open: BTreeSet<u64>,
    lock: Option<u64>,
}

/// What a function has done with some outcomes.
#[derive(Default)]
struct Progress {
    taken: Vec<u64>,
    cancels: Vec<u64>,
    commands: Vec<(String, Value)>,
    end: Option<Value>,
}

/// The runs that one worker has in memory, by their ids.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<String, Run>>>);

/// A report, and what to do with its receipt.
pub struct Answer {
    pub report: Value,
    run: Option<(String, Run)>,
    /// What its decision follows, unless that ends the run and so is not for the journal.
    after: Option<String>,
}

/// The definition of a workflow that is code, with the limits of this drawn one.
pub fn definition_like(drawn: &Value) -> Value {
    let mut definition = json!({"Code": {"Build": BUILD}});
    for field in ["TimeoutSeconds", "Saga"].into_iter().filter(|field| drawn.get(field).is_some()) {
        definition[field] = drawn[field].clone();
    }
    definition
}

/// Gives the tasks of a state for the common activity to the build.
pub fn with_own_steps(state: &Value) -> Value {
    let own = state.to_string().replace(&activity(), &format!("{}/step", activity()));
    serde_json::from_str(&own).expect("it was JSON")
}

/// The queues of all functions.
pub fn builds(functions: &Functions) -> Vec<String> {
    functions.keys().map(|name| format!("{}/{BUILD}", machine_arn(name))).collect()
}

/// Adds the function of the mailbox.
pub fn add_mailbox(functions: &mut Functions) {
    let wait =
        json!({"Type": "Task", "Resource": "arn:aws:states:::quorate:waitForSignal", "Parameters": {"Name": "letter"}});
    let commands = vec![("nap".to_owned(), json!({"Type": "Wait", "Seconds": 1})), ("letter".to_owned(), wait)];
    functions.insert(MAILBOX.to_owned(), vec![Stage { commands, is_race: true, ..Stage::default() }]);
}

/// Starts the workflow whose steps run side by side. A repeated start may come after the end, and is then refused.
pub async fn start_wide(world: &World) {
    people::create_machine(world, WIDE, &definition_like(&Value::Null)).await;
    world.ask("StartExecution", &json!({"stateMachineArn": machine_arn(WIDE), "name": "one"})).await;
}

/// Starts the mailbox, and sends it its signals.
pub async fn send_letters(world: &World) {
    people::create_machine(world, MAILBOX, &definition_like(&Value::Null)).await;
    let start = json!({"stateMachineArn": machine_arn(MAILBOX), "name": "one", "input": "0"});
    // A repeated start is refused only after the end, which needs the signals.
    people::must(world, "StartExecution", start).await;
    for number in 0..LETTERS {
        sleep(world.millis(0..4_000)).await;
        let arn = format!("{HOME}:execution:{MAILBOX}:one");
        let signal =
            json!({"executionArn": arn, "name": "letter", "payload": number.to_string(), "id": number.to_string()});
        people::must(world, "SignalExecution", signal).await;
    }
}

impl Memory {
    /// Does a task of a build. `None` says that the worker has died.
    pub async fn perform(&self, world: &Arc<World>, task: &Value) -> Option<Answer> {
        let code = &task["code"];
        let id = code["run"].as_str()?.to_owned();
        if world.state().faults.are_active && world.one_in(20) {
            world.state().log.fault("functions lost", format_args!("a worker forgets {id:.8}"));
            lock(&self.0).clear();
            return None;
        }
        let (mut report, run, outcomes) = if code["kind"] == "decision" {
            let question: Value = serde_json::from_str(task["input"].as_str()?).ok()?;
            let run = self.up_to_date(world, code, &question).await?;
            (json!({"taskToken": task["taskToken"]}), Some(run), question["outcomes"].clone())
        } else {
            let (_, report) = calls::perform(world, task).await?;
            let may_decide = code.get("command").is_some() && report.get("output").is_some();
            let run = lock(&self.0).get(&id).filter(|run| may_decide && run.waits_for(&code["command"])).cloned();
            let outcomes = json!([{"command": code["command"], "output": report["output"]}]);
            (report, run, outcomes)
        };
        let Some(mut run) = run else { return Some(Answer { report, run: None, after: None }) };
        let Progress { taken, cancels, commands, end } = run.advance(world, &outcomes);
        let command =
            |(name, state): &(String, Value)| json!({"name": name, "state": state.to_string(), "input": "{}"});
        let commands: Value = commands.iter().map(command).collect();
        let after = std::mem::replace(&mut run.last, world.below(usize::MAX).to_string());
        let decision = json!({
            "id": run.last, "after": after, "build": BUILD, "time": code["time"], "outcomes": taken, "cancels": cancels,
            "commands": commands, "end": end,
        });
        report["decision"] = decision.to_string().into();
        Some(Answer { report, run: Some((id, run)), after: end.is_none().then_some(after) })
    }

    /// Keeps the run if its decision has counted.
    pub fn on_receipt(&self, world: &World, answer: Answer, receipt: &Value) {
        let Some((id, run)) = answer.run else { return };
        world.state().log.reach(match (receipt == "decided", answer.report.get("output").is_some()) {
            (true, true) => "decided with a result",
            (true, false) => "decided",
            (false, _) => "a decision overtaken",
        });
        if receipt != "decided" {
            return;
        }
        if let Some(after) = answer.after {
            let mut state = world.state();
            if let Some(other) =
                state.next_decisions.insert(after.clone(), run.last.clone()).filter(|it| *it != run.last)
            {
                state
                    .log
                    .refute(Guarantee::Journal, format!("the decisions {other} and {} both follow {after}", run.last));
            }
        }
        lock(&self.0).insert(id, run);
    }

    async fn up_to_date(&self, world: &World, code: &Value, question: &Value) -> Option<Run> {
        let id = code["run"].as_str()?;
        let arn = code["execution"].as_str()?;
        if let Some(run) = lock(&self.0).get(id).filter(|run| question["after"] == run.last.as_str()) {
            return Some(run.clone());
        }
        let journal = world.ask("GetJournal", &json!({"executionArn": arn})).await?.ok()?;
        if journal["run"] != id || journal["length"] != question["decisions"] {
            return None; // another decision has ended the task
        }
        let stages = world.state().functions[arn.split(':').nth(6)?].clone();
        let input = serde_json::from_str(journal["input"].as_str()?).ok()?;
        let mut run = Run { stages, input, last: id.to_owned(), stage: 0, count: 0, open: BTreeSet::new(), lock: None };
        for entry in journal["decisions"].as_array()? {
            let Progress { cancels, commands, end, .. } = run.advance(world, &entry["outcomes"]);
            let names = entry["commands"].as_array()?.iter().map(|command| command["name"].as_str());
            let fits =
                names.eq(commands.iter().map(|(name, _)| Some(name.as_str()))) && entry["cancels"] == json!(cancels);
            if entry["after"] != run.last.as_str() || !fits || end.is_some() {
                let mut state = world.state();
                let reason = format!("the journal of {} has {entry} after {}", state.judge.name(arn), run.last);
                state.log.refute(Guarantee::Journal, reason);
                return None;
            }
            entry["id"].as_str()?.clone_into(&mut run.last);
            world.state().log.reach("replayed");
        }
        (question["after"] == run.last.as_str()).then_some(run)
    }
}

impl Run {
    fn waits_for(&self, command: &Value) -> bool {
        command.as_u64().is_some_and(|command| self.open.contains(&command))
    }

    fn advance(&mut self, world: &World, outcomes: &Value) -> Progress {
        let mut progress = Progress::default();
        if self.count == 0 {
            self.begin_stage(&mut progress);
        }
        for outcome in outcomes.as_array().into_iter().flatten() {
            let command = outcome["command"].as_u64().unwrap_or_default();
            if progress.end.is_some() || !self.open.remove(&command) {
                continue;
            }
            progress.taken.push(command);
            let stage = self.stages[self.stage - 1].clone();
            let has_failed = outcome.get("output").is_none();
            if has_failed && !stage.catches {
                progress.end = Some(json!({"failure": {"error": outcome["error"], "uncaught": true}}));
            } else if self.lock == Some(command) && !has_failed {
                self.ask_for(stage.commands, &mut progress);
            } else if self.input.is_u64() {
                self.on_mail(world, outcome, &mut progress);
            } else if has_failed || stage.is_race || self.open.is_empty() {
                progress.cancels.extend(std::mem::take(&mut self.open).into_iter().chain(self.lock.take()));
                self.begin_stage(&mut progress);
            }
        }
        progress
    }

    /// The input of the mailbox is the number of the signal that it expects.
    fn on_mail(&mut self, world: &World, outcome: &Value, progress: &mut Progress) {
        let expected = self.input.as_u64().unwrap_or_default();
        let Some(number) = outcome["output"].as_str().and_then(|text| text.parse::<u64>().ok()) else {
            progress.cancels.extend(std::mem::take(&mut self.open));
            return self.ask_for(self.stages[0].commands.clone(), progress);
        };
        if number != expected {
            world
                .state()
                .log
                .refute(Guarantee::Signals, format!("code gets the signal {number} in place of {expected}"));
        }
        world.state().log.reach("started anew");
        let next = json!({"restart": {"input": (number + 1).to_string(), "build": BUILD}});
        progress.end = Some(if number + 1 == LETTERS { json!({"output": "null"}) } else { next });
    }

    fn begin_stage(&mut self, progress: &mut Progress) {
        self.stage += 1;
        match self.stages.get(self.stage - 1).cloned() {
            None => progress.end = Some(json!({"output": "null"})),
            Some(stage) if stage.commands.is_empty() => progress.end = Some(json!({"failure": {"error": "Planned"}})),
            Some(stage) if stage.locks => {
                self.lock = Some(self.count);
                let hold = json!({"Type": "Task", "Resource": "arn:aws:states:::quorate:holdLock", "Lock": "of-code"});
                self.ask_for(vec![("lock".to_owned(), hold)], progress);
            }
            Some(stage) => self.ask_for(stage.commands, progress),
        }
    }

    fn ask_for(&mut self, commands: Vec<(String, Value)>, progress: &mut Progress) {
        self.open.extend(self.count..self.count + commands.len() as u64);
        self.count += commands.len() as u64;
        progress.commands.extend(commands);
    }
}
