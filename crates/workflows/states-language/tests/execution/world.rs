//! An execution among the services that it calls, with all that can happen next, and the invariants of compensation.
//!
//! | invariant | claim |
//! |-----------|-------|
//! | I1 | after an end without success and pivot, every effect is undone; nothing is both confirmed and undone |
//! | I2 | only what has happened is undone, with its result, unless the definition allows otherwise |
//! | I3 | what completed later is undone earlier |
//! | I4 | each visit to a task has at most one effect |
//! | I5 | nothing is undone if the pivot has happened |
//! | I6 | when faults cease, the execution ends, and holds no lock and no resource |
//!
//! The execution exists only as JSON between inputs, so every state is also the state after a crash. The services keep
//! their side of the contract: they answer a repeated id with its first result, and a request that is late cannot take
//! effect after they have answered a later request about the same operation.

use std::collections::{BTreeMap, BTreeSet};

use quorate_states_language::Definition;
use quorate_states_language::execution::{
    Call, CallFailure, Event, Execution, Input, Mutant, OperationState, Refusal, Status, Step, TaskId, Version,
};
use serde_json::{Value, json};

use crate::driver::{Dice, STARTED, activity, failure, start, with};

/// `TimeoutSeconds` of the machines.
pub const MACHINE_SECONDS: u64 = 1_000_000;

pub type Verdict = Result<(), String>;

/// A task that the world understands. `more` has further fields, and `undo` those of `Compensate`, or is null.
pub fn step(name: &str, resource: &str, more: Value, undo: Value) -> (String, Value) {
    let parameters = json!({"do": "work", "step": name, "undoable": !undo.is_null(), "pivot": more["Pivot"] == true});
    let mut state = json!({"Type": "Task", "Resource": resource, "Parameters": parameters, "ResultPath": null, "TimeoutSeconds": 60});
    if !undo.is_null() {
        let lenient = matches!(undo["Unknown"].as_str(), Some("UNDO_ANYWAY" | "PARK"));
        let parameters =
            json!({"do": "undo", "id.$": "$operation.id", "result.$": "$operation.result", "lenient": lenient});
        state["Compensate"] = with(json!({"Resource": activity("undo"), "Parameters": parameters}), undo);
    }
    (name.into(), with(state, more))
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Move {
    /// A worker claims a task, or the engine makes a call.
    Send(TaskId),
    /// The engine crashes during a call, and makes it again.
    Repeat(usize),
    Perform(usize),
    Reject(usize),
    /// A call does not reach its service.
    TurnAway(usize),
    /// A worker dies, or a connection breaks. The request may still arrive.
    Lose(usize),
    Deliver(usize),
    /// A call to the cluster's own tables returns.
    Serve(TaskId),
    Tick,
    /// The timer fires although an answer is on its way.
    TimeOut,
    Stop,
    Expire,
    Redrive,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Message {
    task: TaskId,
    is_call: bool,
    id: String,
    arguments: String,
    /// `Some(None)` is a failure.
    reply: Option<Option<String>>,
    /// Nobody waits for the reply.
    is_lost: bool,
    /// If such a call does not reach its service, the engine reports its outcome as unknown.
    is_repeated: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Effect {
    step: String,
    is_undoable: bool,
    is_pivot: bool,
    is_undone: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct World {
    pub stored: String,
    now: u64,
    /// When the execution times out.
    deadline: u64,
    messages: Vec<Message>,
    effects: BTreeMap<String, Effect>,
    /// The operations whose success the execution has seen before it began to compensate, in that order.
    completions: Vec<String>,
    visits: BTreeMap<String, usize>,
    /// The cluster's table of operations, with the names of their states.
    table: BTreeMap<String, &'static str>,
    locks: BTreeMap<String, u64>,
    last_event: u64,
    has_ended: bool,
    pub faults_left: u32,
    pub stops_left: u32,
    pub redrives_left: u32,
}

/// What does not change.
pub struct Setting {
    pub definition: Definition,
    pub mutant: Option<Mutant>,
}

impl Setting {
    pub fn mutate(&self, execution: Execution) -> Execution {
        self.mutant.into_iter().fold(execution, |execution, mutant| execution.breaking(mutant))
    }
}

impl World {
    pub fn new(setting: &Setting) -> Self {
        let mut world = Self { now: STARTED, deadline: STARTED + MACHINE_SECONDS * 1000, ..Self::default() };
        let mut step = Step {
            definition: &setting.definition,
            now: STARTED,
            version: Version::NEWEST,
            host: &mut Dice(0),
            events: Vec::new(),
            retries: 0,
        };
        let execution = Execution::start(start(&json!({"items": [1, 2]})), &mut step);
        world.commit(&execution, &step.events).expect("the first events are in order");
        world
    }

    pub fn load(&self) -> Execution {
        serde_json::from_str(&self.stored).expect("what was stored can be loaded")
    }

    pub fn undone(&self) -> usize {
        self.effects.values().filter(|effect| effect.is_undone).count()
    }

    /// What can happen without a fault.
    pub fn fair_moves(&self, execution: &Execution) -> Vec<Move> {
        let agenda = execution.agenda();
        let mut moves: Vec<_> = agenda.activities.iter().map(|(task, _)| Move::Send(*task)).collect();
        for task in agenda.calls {
            match execution.call(task).expect("the agenda has the call") {
                Call::Invoke { .. } if self.messages.iter().any(|it| it.task == task && !it.is_lost) => {}
                Call::Invoke { .. } => moves.push(Move::Send(task)),
                Call::Lock { name, .. } if self.locks.contains_key(&name) => {}
                _ => moves.push(Move::Serve(task)),
            }
        }
        let is_waiting = moves.is_empty() && self.messages.iter().all(|message| message.is_lost);
        for (index, message) in self.messages.iter().enumerate() {
            moves.push(if message.reply.is_some() { Move::Deliver(index) } else { Move::Perform(index) });
        }
        if is_waiting && agenda.due.is_some_and(|due| due != self.deadline) {
            moves.push(Move::Tick);
        }
        if execution.status() == Status::Running && execution.describe().not_redrivable.is_none() {
            moves.push(Move::Redrive); // a person resumes what is parked
        }
        moves
    }

    /// What can happen within the budgets for faults and people.
    pub fn unfair_moves(&self, execution: &Execution, fair: &[Move]) -> Vec<Move> {
        let mut moves = Vec::new();
        if self.faults_left > 0 {
            for (index, message) in self.messages.iter().enumerate().filter(|(_, message)| !message.is_lost) {
                moves.push(Move::Lose(index));
                moves.extend(message.reply.is_none().then_some(Move::Reject(index)));
                let is_fresh = message.is_call && message.reply.is_none() && !message.is_repeated;
                moves.extend(is_fresh.then_some(Move::TurnAway(index)));
                moves.extend((message.is_call && message.reply.is_some()).then_some(Move::Repeat(index)));
            }
            if execution.agenda().due.is_some_and(|due| due != self.deadline) && !fair.contains(&Move::Tick) {
                moves.push(Move::TimeOut);
            }
        }
        if execution.status() == Status::Running && self.stops_left > 0 {
            moves.push(Move::Stop);
            moves.extend((self.now < self.deadline && !execution.is_compensating()).then_some(Move::Expire));
        }
        if execution.status() != Status::Running
            && self.redrives_left > 0
            && execution.describe().not_redrivable.is_none()
        {
            moves.push(Move::Redrive);
        }
        moves
    }

    pub fn make(&mut self, next: Move, execution: &Execution, setting: &Setting) -> Verdict {
        let input = match next {
            Move::Send(task) => return self.send(task, execution, setting),
            Move::Perform(index) | Move::Reject(index) => {
                self.faults_left -= u32::from(next == Move::Reject(index));
                let mut message = self.messages.remove(index);
                message.reply = Some(self.process(&message, next == Move::Perform(index))?);
                let operation = |message: &Message| message.id.split(':').next().map(String::from);
                self.messages.retain(|late| late.task >= message.task || operation(late) != operation(&message));
                self.messages.extend((!message.is_lost).then_some(message));
                return Ok(());
            }
            Move::Repeat(index) => {
                (self.faults_left, self.messages[index].reply) = (self.faults_left - 1, None);
                self.messages[index].is_repeated = true;
                return Ok(());
            }
            Move::TurnAway(index) => {
                self.faults_left -= 1;
                Input::Returned { task: self.messages.remove(index).task, outcome: Err(failure("States.Http.Socket")) }
            }
            Move::Lose(index) => {
                self.faults_left -= 1;
                let message = self.messages[index].clone();
                self.messages[index].is_lost = true;
                self.messages.retain(|message| !message.is_lost || message.reply.is_none());
                if !message.is_call {
                    return Ok(());
                }
                Input::Returned {
                    task: message.task,
                    outcome: Err(CallFailure { is_unknown: true, ..failure("Lost") }),
                }
            }
            Move::Deliver(index) => return self.deliver(index, execution, setting),
            Move::Serve(task) => {
                let answer = self.serve(execution.call(task).expect("the agenda has the call"))?;
                Input::Returned { task, outcome: Ok(answer) }
            }
            Move::Tick | Move::TimeOut => {
                self.faults_left -= u32::from(next == Move::TimeOut);
                self.now = self.now.max(execution.agenda().due.expect("something is due"));
                Input::Tick
            }
            Move::Stop => {
                self.stops_left -= 1;
                match execution.is_compensating() {
                    true => Input::Park { reason: None },
                    false => Input::Stop { error: None, cause: None },
                }
            }
            Move::Expire => {
                (self.stops_left, self.now) = (self.stops_left - 1, self.deadline);
                Input::Tick
            }
            Move::Redrive if self.has_ended => {
                (self.redrives_left, self.deadline) = (self.redrives_left - 1, self.now + MACHINE_SECONDS * 1000);
                Input::Redrive
            }
            Move::Redrive => Input::Redrive,
        };
        self.apply(input, execution, setting).map(drop)
    }

    /// Checks a world in which nothing happens without a fault or a person.
    pub fn check_rest(&self, execution: &Execution) -> Verdict {
        let has_pivoted = self.effects.values().any(|effect| effect.is_pivot);
        let is_open = |state: &&str| !["CONFIRMED", "COMPENSATED", "FAILED"].contains(state);
        match execution.status() {
            Status::Running => return Err("I6: the execution is stuck".into()),
            _ if !self.locks.is_empty() || self.table.values().any(is_open) => {
                return Err("I6: something is not released".into());
            }
            Status::Succeeded if self.undone() > 0 => return Err("I1: it succeeded, but a step is undone".into()),
            Status::Succeeded => {}
            _ if !has_pivoted && self.effects.values().any(|effect| effect.is_undoable && !effect.is_undone) => {
                return Err("I1: an effect remains".into());
            }
            _ => {}
        }
        let is_both = |(id, effect): (&String, &Effect)| effect.is_undone && self.table.get(id) == Some(&"CONFIRMED");
        if self.effects.iter().any(is_both) { Err("I1: confirmed and undone".into()) } else { Ok(()) }
    }

    fn send(&mut self, task: TaskId, execution: &Execution, setting: &Setting) -> Verdict {
        let (is_call, id, arguments) = match (execution.call(task), execution.activity(task)) {
            (Some(Call::Invoke { operation_id, parameters, .. }), _) => (true, operation_id, parameters.to_string()),
            (_, Some(offered)) => (false, offered.operation_id, offered.input),
            _ => return Err("the agenda has a task that does not exist".into()),
        };
        self.messages.push(Message { task, is_call, id, arguments, reply: None, is_lost: false, is_repeated: false });
        if is_call { Ok(()) } else { self.apply(Input::Claim { task, worker: None }, execution, setting).map(drop) }
    }

    fn deliver(&mut self, index: usize, execution: &Execution, setting: &Setting) -> Verdict {
        let Message { task, is_call, id, reply, .. } = self.messages.remove(index);
        let reply = reply.flatten();
        let input = match (reply.clone(), is_call) {
            (Some(output), false) => Input::Succeed { task, output },
            (None, false) => Input::Fail { task, error: Some("Rejected".into()), cause: None },
            (Some(output), true) => Input::Returned { task, outcome: Ok(output.parse().expect("a reply is JSON")) },
            (None, true) => Input::Returned { task, outcome: Err(failure("States.Http.StatusCode.402")) },
        };
        if self.apply(input.clone(), execution, setting)?.is_ok() && reply.is_some() && !execution.is_compensating() {
            self.completions.push(id);
        }
        match self.apply(input, &self.load(), setting)? {
            Err(Refusal::TaskGone) => Ok(()),
            other => Err(format!("I4: a repeated answer gave {other:?}")),
        }
    }

    /// A service handles a request. One that is unwilling still answers a repeated id with its result.
    fn process(&mut self, message: &Message, is_willing: bool) -> Result<Option<String>, String> {
        let arguments: Value = message.arguments.parse().expect("arguments are JSON");
        let result = |id: &str| json!(format!("result of {id}"));
        let has_pivoted = self.effects.values().any(|effect| effect.is_pivot);
        let target = arguments["id"].as_str().unwrap_or_default();
        match arguments["do"].as_str() {
            Some("work") if self.effects.contains_key(&message.id) => {}
            _ if !is_willing => return Ok(None),
            Some("work") => {
                let step = arguments["step"].as_str().unwrap_or_default().to_owned();
                let (is_undoable, is_pivot) = (arguments["undoable"] == true, arguments["pivot"] == true);
                if self.effects.values().filter(|effect| effect.step == step).count() >= self.visits[&step] {
                    return Err(format!("I4: {step} takes effect twice"));
                }
                if is_pivot && self.undone() > 0 {
                    return Err("I5: the pivot happens after something was undone".into());
                }
                self.effects.insert(message.id.clone(), Effect { step, is_undoable, is_pivot, is_undone: false });
            }
            Some("undo") => {
                let mut later = self.completions.iter().skip_while(|id| *id != target).skip(1);
                let is_known = self.effects.contains_key(target) && arguments["result"] == result(target);
                if has_pivoted {
                    return Err("I5: something is undone after the pivot".into());
                } else if !is_known && arguments["lenient"] == false {
                    return Err("I2: something is undone that is not known to have happened".into());
                } else if later.any(|id| self.effects[id].is_undoable && !self.effects[id].is_undone) {
                    return Err("I3: something is undone before what completed later".into());
                }
                self.effects.entry(target.into()).and_modify(|effect| effect.is_undone = true);
            }
            _ => {
                return Ok(Some(
                    json!({"Done": self.effects.contains_key(target), "Result": result(target)}).to_string(),
                ));
            }
        }
        Ok(Some(result(&message.id).to_string()))
    }

    fn serve(&mut self, call: Call) -> Result<Value, String> {
        match call {
            Call::Lock { name, owner } => drop(self.locks.insert(name, owner)),
            Call::Unlock { name, owner } => self.locks.retain(|held, by| (held, *by) != (&name, owner)),
            Call::Begin { operation_id, .. } => match self.table.get(&operation_id).copied() {
                None | Some("FAILED") => drop(self.table.insert(operation_id, "STARTED")),
                Some("STARTED" | "UNKNOWN") => {}
                Some("COMPENSATED") => return Err("I1: an operation that was undone begins again".into()),
                Some(_) => return Ok(json!({"Result": "recorded"})),
            },
            Call::Record { operation_id, state, .. } => {
                let earlier = self.table.insert(operation_id, state.name()).unwrap_or("STARTED");
                let earlier: OperationState =
                    serde_json::from_value(earlier.into()).expect("a state is stored by its name");
                if earlier != state && !earlier.may_become(state) {
                    return Err(format!("I1: an operation goes from {earlier:?} to {state:?}"));
                }
            }
            other => return Err(format!("these machines do not need {other:?}")),
        }
        Ok(json!({"Fence": 1, "Others": []}))
    }

    fn apply(&mut self, input: Input, execution: &Execution, setting: &Setting) -> Result<Result<(), Refusal>, String> {
        let mut execution = setting.mutate(execution.clone());
        let mut step = Step {
            definition: &setting.definition,
            now: self.now,
            version: Version::NEWEST,
            host: &mut Dice(0),
            events: Vec::new(),
            retries: 0,
        };
        let outcome = execution.on(input, &mut step);
        let before = outcome.is_err().then(|| self.stored.clone());
        self.commit(&execution, &step.events)?;
        if before.is_some_and(|before| before != self.stored) {
            return Err("a refused input has changed the execution".into());
        }
        Ok(outcome)
    }

    fn commit(&mut self, execution: &Execution, events: &[Event]) -> Verdict {
        let ends = BTreeSet::from(["ExecutionSucceeded", "ExecutionFailed", "ExecutionAborted", "ExecutionTimedOut"]);
        for event in events {
            let is_in_order = event.id == self.last_event + 1 && event.previous < event.id;
            if !is_in_order || self.has_ended && event.kind != "ExecutionRedriven" {
                return Err(format!("history: {event:?} after {}", self.last_event));
            }
            (self.last_event, self.has_ended) = (event.id, ends.contains(event.kind));
            if event.kind == "TaskStateEntered" {
                let mut line = String::new();
                event.write(&mut line);
                let name = line.split("\"name\":\"").nth(1).and_then(|rest| rest.split('"').next());
                *self.visits.entry(name.unwrap_or_default().into()).or_default() += 1;
            }
        }
        if self.has_ended == (execution.status() == Status::Running) {
            return Err("history: its last event and the status disagree".into());
        }
        self.stored = serde_json::to_string(execution).expect("an execution is JSON");
        Ok(())
    }
}
