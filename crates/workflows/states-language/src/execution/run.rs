//! One step of an execution: after an input, the branches that can go on take turns until all of them wait.
//!
//! A step must end soon whatever the definition does, because the engine commits nothing meanwhile. So it has a budget
//! of work and of history. A branch that is still ready when the budget is spent makes the agenda due at once.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::Cell;

use serde_json::Value;

use super::branch::{Branch, BranchId, Chore, Errand, Lock, Phase, ROOT, Text, text, value};
use super::code::States;
use super::event::{Details, Event};
use super::fault::{DATA_LIMIT_EXCEEDED, Fault, RUNTIME};
use super::flow::{Exit, Frame};
use super::{
    CallFailure, EXECUTION_BYTES_MAX, Execution, IDLE_BYTES_MAX, PARTS_BYTES_MAX, Refusal, Status, Step, TaskId,
    Version,
};
use crate::definition::{Kind, Language, State};
use crate::json;
use crate::time::Millis;

/// The budget of a step, in bytes of history and of data that is parsed. The turn that exceeds it is the last.
const STEP_BYTES_MAX: usize = 256 << 10;
/// What an event costs at least.
const EVENT_BYTES_MIN: usize = 256;
/// What it costs to evaluate the expressions of a state in JSONata, which runs in another process.
const JSONATA_BYTES: usize = 4096;
/// How much work of expressions costs as much as a byte of history.
const WORK_PER_BYTE: usize = 16;
/// How long an express execution may take.
const EXPRESS_SECONDS_MAX: u64 = 300;
/// How often a chore is tried that fails without doubt. The pauses between the tries add up to a day.
const CHORE_FAILURES_MAX: u32 = 300;
/// The longest name of a lock, a resource or an operation.
const NAME_BYTES_MAX: usize = 512;

pub(super) struct Run<'r, 's> {
    pub execution: &'r mut Execution,
    pub step: &'r mut Step<'s>,
    /// Those of the commands of code.
    states: &'r States,
    /// The branches whose turn comes. An entry may be stale.
    pub queue: VecDeque<BranchId>,
    /// Nobody outside has seen a task with a larger id.
    pub last_public_id: u64,
    spent_bytes: usize,
}

/// What the context object has only for some expressions.
#[derive(Clone, Copy)]
pub(super) enum Extra<'a> {
    Nothing,
    Token(TaskId),
    Item(u64, &'a Value),
}

impl<'r, 's> Run<'r, 's> {
    pub fn new(execution: &'r mut Execution, step: &'r mut Step<'s>, states: &'r States) -> Self {
        let ready =
            execution.branches.iter().filter(|(_, branch)| matches!(branch.phase, Phase::Ready | Phase::Forking));
        let queue = ready.map(|(id, _)| *id).collect();
        Self { queue, last_public_id: execution.last_id, spent_bytes: 0, execution, step, states }
    }

    pub fn on_start(&mut self) {
        let start = &self.execution.start;
        let details = Details::new()
            .data("input", &start.input.as_str().into())
            .text("roleArn", start.role_arn.as_str())
            .optional("stateMachineAliasArn", start.alias_arn.as_deref())
            .optional("stateMachineVersionArn", start.version_arn.as_deref());
        let first = start.start_at.as_ref().unwrap_or(&self.step.definition.start_at).clone();
        let input = json::parse(&start.input);
        self.write(0, "ExecutionStarted", details);
        self.execution.span = self.new_span();
        self.set_deadline();
        match input {
            Ok(input) if self.step.definition.states.contains_key(&first) => {
                self.execution.branches.insert(ROOT, Branch::default());
                self.enter(ROOT, first, text(&input));
                if let Some(build) = self.step.definition.build() {
                    self.create_code(build);
                }
            }
            Ok(_) => self.end(Status::Failed, Fault::new(RUNTIME, format!("There is no state '{first}'.")), 0),
            Err(reason) => self.end(Status::Failed, Fault::new(RUNTIME, format!("Invalid input: {reason}")), 0),
        }
    }

    pub fn set_deadline(&mut self) {
        let seconds = self.timeout_seconds().filter(|_| !self.execution.is_queued());
        self.execution.deadline = seconds.map(|seconds| self.after(seconds));
    }

    pub fn on_admit(&mut self) -> Result<(), Refusal> {
        self.execution.queued.take().ok_or(Refusal::TaskGone)?;
        self.execution.branch_mut(ROOT).entered_at = self.step.now;
        self.set_deadline();
        Ok(())
    }

    /// How long the execution may take.
    pub fn timeout_seconds(&self) -> Option<u64> {
        let own = self.step.definition.timeout_seconds.filter(|_| self.execution.start.start_at.is_none());
        own.into_iter().chain(self.execution.is_express().then_some(EXPRESS_SECONDS_MAX)).min()
    }

    pub fn on_tick(&mut self) {
        let now = self.step.now;
        for chore in self.execution.chores.values_mut() {
            chore.paused_until.take_if(|until| *until <= now);
        }
        if self.execution.deadline.is_some_and(|deadline| deadline <= now) {
            return self.end(Status::TimedOut, Fault::reported(None, None), 0);
        }
        let timers = self.execution.branches.iter().filter_map(|(id, branch)| Some((branch.due()?, *id)));
        let mut due: Vec<_> = timers.filter(|(at, _)| *at <= now).collect();
        due.sort_unstable();
        for (_, id) in due {
            let is_due = |branch: &&Branch| branch.due().is_some_and(|at| at <= now);
            let fire: fn(&mut Self, BranchId) =
                match self.execution.branches.get(&id).filter(is_due).map(|it| &it.phase) {
                    _ if self.is_spent() => break,
                    Some(Phase::Waiting(_)) => Self::pass,
                    Some(Phase::Pausing(_)) => |run, id| run.schedule(id, Phase::Ready),
                    Some(Phase::Attempting(_)) if self.execution.decides(id) => |run, _| run.offer_decision_again(),
                    Some(Phase::Attempting(_)) => Self::time_out,
                    _ => continue, // it is in the queue, or an earlier timer has aborted it
                };
            self.wake(id);
            fire(self, id);
        }
    }

    pub fn on_returned(&mut self, call: TaskId, outcome: Result<Value, CallFailure>) -> Result<(), Refusal> {
        if let Some(chore) = self.execution.chores.remove(&call) {
            if outcome.as_ref().is_err_and(|failure| failure.is_unknown || chore.failures < CHORE_FAILURES_MAX) {
                let paused_until = Some(self.after((1 << chore.failures.min(9)).min(300)));
                let call = self.execution.next_id();
                let chore = Chore { failures: chore.failures.saturating_add(1), paused_until, ..chore };
                self.execution.chores.insert(call, chore);
            } else {
                self.on_child_stopped(&chore.errand, &outcome.unwrap_or_default());
            }
            return Ok(());
        }
        let found = self.execution.branches.iter().find(|(_, branch)| branch.call() == Some(call));
        let id = *found.ok_or(Refusal::TaskGone)?.0;
        self.wake(id);
        match self.execution.branch(id).phase {
            Phase::Locking => self.on_locked(id, outcome),
            Phase::Beginning { .. } => self.on_begun(id, outcome),
            Phase::Reading(_) => self.on_read(id, outcome),
            Phase::Forking | Phase::Joining => self.on_fed(id, outcome),
            Phase::Writing(_) => self.on_written(id, outcome),
            Phase::Unspooling(_) => self.choose_next(id),
            Phase::Delegating { .. } => self.on_child_ended(id, outcome),
            _ => self.on_called(id, outcome),
        }
        Ok(())
    }

    /// Gives turns until all branches wait or the budget is spent.
    pub fn proceed(&mut self) {
        if !self.execution.is_queued() {
            self.take_turns();
        }
        self.spool_undos();
        self.execution.forget_states();
        if self.step.version >= Version::THIRD {
            self.execution.pack();
        }
        if self.execution.branches.contains_key(&ROOT) && self.execution.is_too_large(self.step.version) {
            if self.execution.end.is_none() && self.execution.compensation.is_none() {
                let parts = format!(", or {PARTS_BYTES_MAX} bytes in large values");
                let parts = if self.step.version >= Version::THIRD { &parts } else { "" };
                let cause = format!(
                    "The data of the execution's branches, variables and operations exceeds {EXECUTION_BYTES_MAX} bytes{parts}. \
                     Pass less data, or lower MaxConcurrency."
                );
                self.end(Status::Failed, Fault::new(DATA_LIMIT_EXCEEDED, cause), self.execution.events);
            }
            self.forget_branches();
        }
    }

    fn take_turns(&mut self) {
        // The first turn is always taken, so that each step makes progress.
        while let Some(id) = self.queue.pop_front() {
            let Some(branch) = self.execution.branches.get(&id) else { continue };
            let turn = match branch.phase {
                Phase::Ready if self.execution.compensation.is_some() => {
                    self.compensate(id);
                    Ok(())
                }
                Phase::Ready | Phase::Forking if branch.idle_bytes > IDLE_BYTES_MAX => Err(Fault::runtime(format!(
                    "The execution seems to loop for ever: it wrote {IDLE_BYTES_MAX} bytes of history, or two million \
                     events, without a task or a wait."
                ))),
                Phase::Ready => self.carry_out(id),
                Phase::Forking => self.fork_next(id),
                _ => continue, // it was aborted while it waited for its turn
            };
            if let Err(fault) = turn {
                self.fail(id, fault);
            }
            if self.is_spent() {
                break;
            }
        }
    }

    fn carry_out(&mut self, id: BranchId) -> Result<(), Fault> {
        let state = self.state(id);
        if let Some(template) = &state.labels {
            self.set_labels(id, template)?;
        }
        if let Some(template) = state.lock.as_ref().filter(|_| self.execution.branch(id).lock.is_none()) {
            let name = self.frame(id, Extra::Nothing, |frame| frame.string(template, "Lock", &*frame.data()?))?;
            return self.lock(id, checked_name(name, "Lock")?);
        }
        match &state.kind {
            Kind::Task(task) if task.resource.holds_lock() && self.execution.code.is_some() => self.hold_lock(id),
            Kind::Task(task) => self.start_task(id, task)?,
            Kind::Code { .. } => self.run_code(),
            Kind::Parallel(_) | Kind::Map(_) if self.execution.branch(id).fork.is_some() => self.resume_fork(id)?,
            Kind::Parallel(branches) => self.start_parallel(id, branches.len())?,
            Kind::Map(map) => self.start_map(id, map)?,
            Kind::WaitFor(_) | Kind::WaitUntil(_) => {
                let now = self.step.now;
                match self.frame(id, Extra::Nothing, |frame| frame.wait_end(now))? {
                    until if until > now => self.suspend(id, Phase::Waiting(until)),
                    _ => self.pass(id),
                }
            }
            Kind::Pass(_) | Kind::Choice { .. } | Kind::Succeed | Kind::Fail { .. } => self.pass(id),
        }
        Ok(())
    }

    fn pass(&mut self, id: BranchId) {
        let state = self.state(id);
        let exit = if changes_nothing(state) {
            Ok(Exit { next: state.next.clone(), ..Exit::default() })
        } else {
            self.frame(id, Extra::Nothing, |frame| frame.pass())
        };
        self.leave(id, exit);
    }

    /// Leaves a state that has a result.
    pub fn finish(&mut self, id: BranchId, result: Value) {
        let exit = self.frame(id, Extra::Nothing, |frame| frame.finish(result));
        self.leave(id, exit);
    }

    pub fn enter(&mut self, id: BranchId, name: String, input: Text) {
        let span = self.new_span();
        let branch = self.execution.branch_mut(id);
        branch.span = span;
        let details = Details::new().text("name", name.as_str()).data("input", &input);
        (branch.state, branch.input, branch.entered_after) = (name, input, branch.previous);
        (branch.retries, branch.answered, branch.operation_id, branch.result) = (Vec::new(), 0, None, None);
        branch.entered_at = self.step.now;
        let kind = if self.execution.compensation.is_some() { "TaskStateEntered" } else { events(self.state(id))[0] };
        self.execution.branch_mut(id).entered = self.emit(id, kind, details);
        self.schedule(id, Phase::Ready);
    }

    pub fn leave(&mut self, id: BranchId, exit: Result<Exit, Fault>) {
        let exit = match exit {
            Ok(exit) => exit,
            Err(fault) => return self.fail(id, fault),
        };
        let output = exit.output.as_ref().map_or_else(|| self.execution.branch(id).input.clone(), text);
        let assigned = exit.assigned.into_iter().map(|(name, value)| (name, text(&value))).collect();
        self.leave_with(id, output, assigned, exit.next);
    }

    pub fn leave_with(&mut self, id: BranchId, output: Text, assigned: Vec<(String, Text)>, next: Option<String>) {
        self.unlock(id);
        self.end_state_span(id, None);
        let kind = events(self.state(id))[1];
        let branch = self.execution.branch_mut(id);
        branch.variables.extend(assigned.iter().cloned());
        let details = Details::new().text("name", branch.state.as_str()).data("output", &output).variables(assigned);
        let parent = branch.parent;
        self.emit(id, kind, details);
        match (next, parent) {
            (Some(next), _) => self.enter(id, next, output),
            (None, Some(parent)) if self.execution.decides(parent) => self.on_command_succeeded(id, output),
            (None, Some(parent)) => self.on_child_succeeded(parent, id, output),
            (None, None) => self.succeed(output),
        }
    }

    fn lock(&mut self, id: BranchId, name: String) -> Result<(), Fault> {
        if self.execution.lineage(id).any(|outer| outer.lock.as_ref().is_some_and(|lock| lock.name == name)) {
            return Err(Fault::runtime(format!(
                "The state would wait for ever: a state around it holds the lock '{name}'."
            )));
        }
        let owner = self.execution.next_id();
        self.execution.branch_mut(id).lock = Some(Lock { name, owner, fence: None });
        self.suspend(id, Phase::Locking);
        Ok(())
    }

    fn on_locked(&mut self, id: BranchId, outcome: Result<Value, CallFailure>) {
        match outcome {
            Ok(granted) => {
                if let Some(lock) = &mut self.execution.branch_mut(id).lock {
                    lock.fence = granted["Fence"].as_u64();
                }
                self.schedule(id, Phase::Ready);
            }
            Err(failure) => {
                self.unlock(id);
                self.fail(id, failure.into());
            }
        }
    }

    pub fn unlock(&mut self, id: BranchId) {
        if let Some(Lock { name, owner, .. }) = self.execution.branch_mut(id).lock.take() {
            self.add_chore(Errand::Unlock { name, owner });
        }
    }

    pub fn add_chore(&mut self, errand: Errand) {
        let call = self.execution.next_id();
        self.execution.chores.insert(call, Chore { errand, failures: 0, paused_until: None });
    }

    pub fn schedule(&mut self, id: BranchId, phase: Phase) {
        self.execution.branch_mut(id).phase = phase;
        self.queue.push_back(id);
    }

    pub fn suspend(&mut self, id: BranchId, phase: Phase) {
        self.execution.branch_mut(id).phase = phase;
    }

    /// A branch has waited for something outside, which shows that neither it nor those around it just loop.
    pub fn wake(&mut self, id: BranchId) {
        let mut next = Some(id);
        while let Some(id) = next {
            let branch = self.execution.branch_mut(id);
            (branch.idle_bytes, next) = (0, branch.parent);
        }
    }

    /// Writes an event that the branch's next event follows.
    pub fn emit(&mut self, id: BranchId, kind: &'static str, details: Details) -> u64 {
        let event = self.emit_aside(id, kind, details);
        self.execution.branch_mut(id).previous = event;
        event
    }

    /// Writes an event that no other follows.
    pub fn emit_aside(&mut self, id: BranchId, kind: &'static str, details: Details) -> u64 {
        let branch = self.execution.branch_mut(id);
        branch.idle_bytes += details.bytes().max(EVENT_BYTES_MIN) as u64;
        let previous = branch.previous;
        self.write(previous, kind, details)
    }

    pub fn write(&mut self, previous: u64, kind: &'static str, details: Details) -> u64 {
        self.spend(details.bytes() + EVENT_BYTES_MIN);
        self.execution.events += 1;
        self.step.events.push(Event { id: self.execution.events, previous, kind, at: self.step.now, details });
        self.execution.events
    }

    pub fn spend(&mut self, bytes: usize) {
        self.spent_bytes += bytes;
    }

    pub fn is_spent(&self) -> bool {
        self.spent_bytes >= STEP_BYTES_MAX
    }

    pub fn after(&self, seconds: u64) -> Millis {
        self.step.now.saturating_add(seconds.saturating_mul(1000))
    }

    pub fn state(&self, id: BranchId) -> &'r State {
        self.state_named(&self.execution.branch(id).state)
    }

    pub fn state_named(&self, name: &str) -> &'r State {
        let state = self.step.definition.states.get(name).or_else(|| Some(&self.states.get(name)?.state));
        state.expect("a valid definition has every state that it refers to, and code keeps those that are in use")
    }

    /// Evaluates expressions of the state that a branch is in.
    pub fn frame<T>(&mut self, id: BranchId, extra: Extra, evaluate: impl FnOnce(&mut Frame) -> T) -> T {
        let input = self.execution.branch(id).input.clone();
        self.spend(input.len() / 8);
        self.frame_on(id, &value(&input), extra, evaluate)
    }

    /// The same, for a caller that has parsed the branch's input.
    pub fn frame_on<T>(
        &mut self,
        id: BranchId,
        input: &Value,
        extra: Extra,
        evaluate: impl FnOnce(&mut Frame) -> T,
    ) -> T {
        let state = self.state(id);
        self.spend(if state.language == Language::Jsonata { JSONATA_BYTES } else { 0 });
        let execution = &*self.execution;
        let context = |needed| execution.context(id, state, extra, needed);
        let variable = |name: &str| execution.variable(id, name).map(|text| value(text));
        let (name, host) = (execution.branch(id).state.as_str(), &mut *self.step.host);
        let (context, variable, paid) = (&context, &variable, &Cell::new(0));
        let result = evaluate(&mut Frame { name, state, input, context, variable, paid, host, inspection: None });
        let bytes = paid.get() / WORK_PER_BYTE;
        self.spend(bytes);
        self.execution.branch_mut(id).idle_bytes += bytes as u64;
        result
    }
}

/// Refuses a name that could not be a key, or would let the execution grow.
pub(super) fn checked_name(name: String, field: &str) -> Result<String, Fault> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(Fault::runtime(format!(
            "{field} must have 1 to {NAME_BYTES_MAX} bytes, and no control characters."
        )));
    }
    Ok(name)
}

/// Whether a state's output is its input, so that the input need not be parsed.
fn changes_nothing(state: &State) -> bool {
    matches!(state.kind, Kind::Pass(None) | Kind::Succeed | Kind::WaitFor(_) | Kind::WaitUntil(_))
        && [&state.arguments, &state.output, &state.assign].iter().all(|template| template.is_none())
        && [&state.input_path, &state.output_path].iter().all(|path| path.as_ref().is_some_and(|path| path.is_root()))
        && state.result_path.as_ref().is_some_and(|path| path.is_root())
}

/// The events that enter and leave a state.
pub(super) fn events(state: &State) -> [&'static str; 2] {
    match state.kind {
        Kind::Pass(_) => ["PassStateEntered", "PassStateExited"],
        Kind::Task(_) => ["TaskStateEntered", "TaskStateExited"],
        Kind::Choice { .. } => ["ChoiceStateEntered", "ChoiceStateExited"],
        Kind::WaitFor(_) | Kind::WaitUntil(_) => ["WaitStateEntered", "WaitStateExited"],
        Kind::Succeed => ["SucceedStateEntered", "SucceedStateExited"],
        Kind::Fail { .. } => ["FailStateEntered", "FailStateEntered"], // nothing leaves it
        Kind::Parallel(_) | Kind::Code { .. } => ["ParallelStateEntered", "ParallelStateExited"],
        Kind::Map(_) => ["MapStateEntered", "MapStateExited"],
    }
}
