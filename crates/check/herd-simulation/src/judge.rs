//! The judge sees every step at the moment of its commit, and every effect in the services. It believes an execution only what a user
//! would: its status, and its history.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | an execution that ends without success and without a pivot has undone each of its effects | it ends; an effect comes later |
//! | an execution that succeeded or passed a pivot has undone nothing | it ends; something is undone; a pivot takes effect |
//! | each visit to a task has at most one effect, and each effect at most one undo | an effect or an undo happens |
//! | no child runs after its parent has ended or has reported its compensation complete | either takes a step |
//! | a map run counts as succeeded exactly the children that have | its execution ends |
//! | a compensation parks only after a failed undo, if the definition says so, on request, or past its pivot | it parks |
//! | an execution past its pivot ends only with success, at a `Fail` state, or because a person who knew of the pivot has asked | it ends |
//! | everything ends, and no lock or resource stays taken | the history ends |
//!
//! A child has undone its own effects by the first row. So when a parent has ended, the steps of all its descendants are settled.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_herd::Record;
use quorate_states_language::execution::{Description, Status};
use serde_json::Value;

use crate::Guarantee;
use crate::machines::{ASKS, GIVES_UP, KEEPS, PIVOT};
use crate::people::Intervention;
use crate::progress::STEADY;
use crate::services::{Effect, Kind};
use crate::timers::TICK;
use crate::world::State;

#[derive(Default)]
pub struct Judge {
    /// The machine that users start.
    pub outermost: String,
    /// By ARN.
    executions: BTreeMap<String, Execution>,
    /// The requests that are under way, each with its count.
    wishes: BTreeMap<(String, Intervention), u32>,
}

/// What the judge knows of an execution.
struct Execution {
    /// A short name for people.
    name: String,
    input: Value,
    /// The execution that waits for it.
    parent: Option<String>,
    keeps: bool,
    /// Whether it began before the upgrade, when a parent did not yet answer for its children.
    is_old: bool,
    status: Status,
    /// As `DescribeExecution` has it.
    compensation: Value,
    /// Whether it has calls or timers left.
    is_busy: bool,
    /// How often each task state was entered, and which one last.
    visits: BTreeMap<String, usize>,
    last_task: String,
    /// The requests that may yet take effect, since their answer was lost.
    wishes: BTreeMap<Intervention, u32>,
    /// When it took its last step.
    stepped: Duration,
    /// Whether its compensation has asked for the outcome of a pivot, and it has not gone on since.
    has_resolved_pivot: bool,
    /// Whether a person has let it end after it was parked past its pivot.
    is_released: bool,
}

/// An event of a history: its type, and the name of the state that it enters.
type Event<'a> = (&'a str, &'a str);

impl Judge {
    pub fn name<'a>(&'a self, arn: &'a str) -> &'a str {
        self.executions.get(arn).map_or(arn, |execution| &execution.name)
    }

    pub fn running(&self) -> Vec<String> {
        self.arns(|execution| execution.status == Status::Running && execution.input["items"].is_array())
    }

    pub fn parked(&self) -> Vec<String> {
        self.arns(Execution::is_parked)
    }

    /// The executions whose last step was before this time, and that wait for no call, timer, child or person.
    pub fn silent_since(&self, time: Duration) -> Vec<String> {
        self.arns(|it| it.status == Status::Running && !it.is_busy && !it.is_parked() && it.stepped < time)
    }

    /// The name of some execution that has work left.
    pub fn unfinished(&self) -> Option<&str> {
        let is_unfinished = |execution: &&Execution| execution.status == Status::Running || execution.is_busy;
        self.executions.values().find(is_unfinished).map(|execution| execution.name.as_str())
    }

    pub fn on_wish_answered(&mut self, wish: Intervention, arn: &str) {
        self.wishes.entry((arn.to_owned(), wish)).and_modify(|count| *count -= 1);
    }

    fn arns(&self, is_wanted: impl Fn(&Execution) -> bool) -> Vec<String> {
        self.executions.iter().filter(|(_, execution)| is_wanted(execution)).map(|(arn, _)| arn.clone()).collect()
    }

    /// Whether a request explains a step. One that is under way may be repeated; one that is over explains one late step.
    fn is_wished(&mut self, wish: Intervention, arn: &str) -> bool {
        let is_under_way = self.wishes.get(&(arn.to_owned(), wish)).is_some_and(|count| *count > 0);
        let unused = self.execution(arn).wishes.entry(wish).or_default();
        let is_wished = is_under_way || *unused > 0;
        *unused = unused.saturating_sub(1);
        is_wished
    }

    fn execution(&mut self, arn: &str) -> &mut Execution {
        self.executions.get_mut(arn).expect("an execution is committed before it has any effect")
    }
}

impl Execution {
    fn new(number: usize, described: &Description) -> Self {
        let start = &described.start;
        let input: Value = serde_json::from_str(&start.input).unwrap_or_default();
        let role = if start.start_at.is_some() { "/item" } else { "" };
        Self {
            name: format!("{}{role}#{number}", start.machine_name),
            parent: input["by"].as_str().map(str::to_owned),
            input,
            keeps: start.machine_name.ends_with(KEEPS),
            is_old: false,
            status: Status::Running,
            compensation: Value::Null,
            is_busy: false,
            visits: BTreeMap::new(),
            last_task: String::new(),
            wishes: BTreeMap::new(),
            stepped: Duration::ZERO,
            has_resolved_pivot: false,
            is_released: false,
        }
    }

    fn is_parked(&self) -> bool {
        self.compensation["status"] == "PARKED"
    }

    /// Returns whether it has left a pivot with the result of a resolution.
    fn follow_pivot(&mut self, events: &[Event]) -> bool {
        let mut has_gone_on = false;
        for (kind, name) in events {
            if name.ends_with(&format!("{PIVOT} (resolution)")) {
                self.has_resolved_pivot = true;
            } else if *kind == "TaskStateExited" && name.ends_with(PIVOT) {
                has_gone_on |= std::mem::take(&mut self.has_resolved_pivot);
            } else if *kind == "ExecutionRedriven" {
                self.has_resolved_pivot = false;
            }
        }
        has_gone_on
    }

    fn is_over(&self) -> bool {
        self.status != Status::Running || self.compensation["status"] == "COMPLETED"
    }

    /// A parent that succeeds does not wait for a child that it has given up, but has the call that stops it left.
    fn is_done_with_children(&self) -> bool {
        self.is_over() && !self.is_old && !(self.status == Status::Succeeded && self.is_busy)
    }
}

impl State {
    pub fn on_wish(&mut self, wish: Intervention, arn: &str) {
        self.log.note(format_args!("somebody asks {}: {wish:?}", self.judge.name(arn)));
        *self.judge.wishes.entry((arn.to_owned(), wish)).or_default() += 1;
        if let Some(execution) = self.judge.executions.get_mut(arn) {
            *execution.wishes.entry(wish).or_default() += 1;
        }
    }

    /// A node has committed a step. `history` has its events, one on each line.
    pub fn on_step(&mut self, node: usize, record: &Record, history: &str) {
        let described = record.execution.describe();
        let arn = &described.start.arn;
        let events: Vec<Event> = history.lines().map(|line| (member(line, "type"), member(line, "name"))).collect();
        let is_new = !self.judge.executions.contains_key(arn);
        if is_new {
            self.on_started(&described);
        }
        let agenda = record.execution.agenda();
        let execution = self.judge.execution(arn);
        let was_parked = execution.is_parked();
        let old_status = std::mem::replace(&mut execution.status, described.status);
        let before = std::mem::replace(&mut execution.compensation, described.compensation.unwrap_or_default());
        execution.is_busy = !agenda.calls.is_empty() || agenda.due.is_some();
        execution.stepped = self.log.elapsed();
        let is_redriven = events.iter().any(|(kind, _)| *kind == "ExecutionRedriven");
        let was_half_done = was_parked && operations(&before).next().is_none();
        execution.is_released = !is_redriven && (execution.is_released || was_half_done && !execution.is_parked());
        if execution.follow_pivot(&events) {
            self.log.reach("went on past the pivot");
        }
        for (_, name) in events.iter().filter(|(kind, _)| *kind == "TaskStateEntered") {
            *execution.visits.entry((*name).to_owned()).or_default() += 1;
            execution.last_task = (*name).to_owned();
        }
        self.log.totals.steps += 1;
        self.log.note(StepLine { node, execution, events: &events });
        let parks = execution.is_parked() && !was_parked;
        if events.iter().any(|(_, name)| name.ends_with("(skipped)")) {
            self.on_skipped(arn, &before);
        }
        self.restore_skipped_pivots(arn, history);
        if described.start.machine_name == STEADY {
            self.judge_steady(arn, &events, described.status);
        }
        if is_redriven {
            self.on_redriven(arn, old_status);
        }
        if parks {
            self.judge_parking(arn, &events);
        }
        // An execution that is born aborted only keeps its name from being started.
        let has_run = described.status == Status::Running || is_new && described.status != Status::Aborted;
        self.judge_family(arn, has_run);
        if old_status == Status::Running && described.status != Status::Running {
            self.on_ended(arn);
            self.judge_pivot(arn, described.error.as_deref());
            self.judge_counts(arn, record);
        }
    }

    fn judge_steady(&mut self, arn: &str, events: &[Event], status: Status) {
        let step = self.judge.execution(arn).last_task.clone();
        for _ in events.iter().filter(|(kind, _)| *kind == "TaskStarted") {
            self.on_steady_start(&step);
        }
        if status != Status::Running {
            self.on_steady_end(status);
        }
    }

    fn is_past_pivot(&self, arn: &str) -> bool {
        self.effects_of(arn).any(|(_, effect)| effect.kind == Kind::Pivot)
    }

    /// An execution has ended with this error.
    fn judge_pivot(&mut self, arn: &str, error: Option<&str>) {
        let execution = &self.judge.executions[arn];
        let was_asked = self
            .judge
            .wishes
            .keys()
            .any(|(other, wish)| other == arn && matches!(wish, Intervention::Stop | Intervention::Skip));
        let is_chosen = error == Some("Planned") || execution.status == Status::Aborted && was_asked;
        let may_end = execution.status == Status::Succeeded
            || execution.keeps
            || execution.is_old
            || execution.is_released && was_asked
            || is_chosen && !execution.has_resolved_pivot;
        if self.is_past_pivot(arn) && !may_end {
            let reason = format!("{} is {} past its pivot", execution.name, execution.status.name());
            self.log.refute(Guarantee::Pivot, reason);
        }
    }

    fn judge_counts(&mut self, arn: &str, record: &Record) {
        if self.judge.execution(arn).is_old || record.execution.has_children_to_stop() {
            return;
        }
        for run in record.execution.map_runs() {
            // The name of a child begins as the id of its map run does.
            let prefix =
                format!(":{:.28}", run["mapRunArn"].as_str().and_then(|arn| arn.rsplit(':').next()).unwrap_or("?"));
            let children = self.judge.executions.iter().filter(|(arn, _)| arn.contains(&prefix));
            let children: Vec<_> = children.map(|(_, child)| child).collect();
            let succeeded = children.iter().filter(|child| child.status == Status::Succeeded).count();
            let counted = &run["executionCounts"]["succeeded"];
            // A child without a parent runs on the operator's behalf.
            if *counted != succeeded && children.iter().all(|child| child.parent.is_some()) {
                let reason = format!("{} counts {counted} successes, and has {succeeded}", self.judge.name(arn));
                self.log.refute(Guarantee::Steps, reason);
            }
        }
    }

    fn on_started(&mut self, described: &Description) {
        let is_old = self.faults.is_before_upgrade;
        let execution = Execution { is_old, ..Execution::new(self.judge.executions.len(), described) };
        let machine = &described.start.machine_name;
        if let Some(parent) = &execution.parent {
            self.log.note(format_args!("{} is a child of {}", execution.name, self.judge.name(parent)));
        }
        if machine == TICK {
            self.log.reach("scheduled");
        }
        self.judge_item(&described.start, &execution.input);
        self.log.totals.executions += 1;
        self.timers.on_started(&described.start, &execution.name, self.log.elapsed());
        self.judge.executions.insert(described.start.arn.clone(), execution);
    }

    fn on_ended(&mut self, arn: &str) {
        let execution = self.judge.execution(arn);
        self.timers.on_ended(&execution.name);
        self.log.reach(match execution.status {
            Status::Succeeded => "succeeded",
            Status::Aborted if execution.parent.is_some() => "child aborted",
            Status::Aborted => "aborted",
            Status::TimedOut => "timed out",
            Status::Failed | Status::Running => "failed",
        });
        let mut input = execution.input.clone();
        let has_succeeded = execution.status == Status::Succeeded;
        if let (Some(parent), Some(operation_id)) =
            (execution.parent.clone(), input["operation"].as_str().map(str::to_owned))
            && has_succeeded
        {
            if self.judge.execution(&parent).is_old {
                input["kind"] = "plain".into(); // that parent may never hear of the success
            }
            self.complete(&operation_id, &input);
        }
        self.judge_undone(arn);
        self.judge_remaining(arn);
    }

    fn on_redriven(&mut self, arn: &str, old_status: Status) {
        self.log.reach("redriven");
        // The operator meant a parked compensation, which has ended meanwhile. The child now runs on the operator's behalf.
        if self.judge.is_wished(Intervention::Redrive, arn) && old_status != Status::Running {
            self.judge.execution(arn).parent = None;
        }
    }

    /// The operator has undone the step that was parked.
    fn on_skipped(&mut self, arn: &str, before: &Value) {
        self.log.reach("skipped");
        if !self.judge.is_wished(Intervention::Skip, arn) {
            self.log.refute(Guarantee::Steps, format!("{} skips an undo, and nobody asked", self.judge.name(arn)));
        }
        let after = self.judge.execution(arn).compensation.clone();
        let is_open = |operation: &&Value| operation["state"] != "COMPENSATED";
        for operation in operations(before).filter(is_open) {
            if !operations(&after).filter(is_open).any(|other| other["operationId"] == operation["operationId"]) {
                let id = operation["operationId"].as_str().unwrap_or_default();
                self.services.effects.entry(id.to_owned()).and_modify(Effect::skip);
                self.revert(id, arn, &format!("{id}:undo"));
            }
        }
    }

    /// An operation has taken effect for this execution.
    pub fn on_effect(&mut self, id: &str, arn: &str) {
        let Effect { step, kind, .. } = &self.services.effects[id];
        let count = self.effects_of(arn).filter(|(_, effect)| effect.step == *step).count();
        let execution = self.judge.execution(arn);
        if count > execution.visits.get(step).copied().unwrap_or(0) {
            self.log.refute(Guarantee::Steps, format!("{step} of {} takes effect twice", execution.name));
        }
        if *kind == Kind::Pivot {
            self.log.reach("pivot");
            self.judge_undone(arn);
        }
        self.judge_remaining(arn);
    }

    /// Nothing is both confirmed and undone.
    pub fn judge_undone(&mut self, arn: &str) {
        let is_undone =
            |effect: &Effect| effect.kind == Kind::Undoable && effect.undone.iter().any(|(by, _)| by == arn);
        let undone = self.services.effects.iter().find(|(_, effect)| is_undone(effect));
        if let Some((id, effect)) = undone.filter(|_| self.confirms(arn)) {
            let reason = format!("{} has confirmed {} ({id:.8}), and undone it", self.judge.name(arn), effect.step);
            self.log.refute(Guarantee::Steps, reason);
        }
    }

    /// Nothing is neither confirmed nor undone.
    fn judge_remaining(&mut self, arn: &str) {
        let has_given_up = |owner: &String| self.judge.executions[owner].is_over() && !self.confirms(owner);
        let remains = |effect: &Effect| {
            effect.kind == Kind::Undoable && effect.undone.is_none() && effect.owners.iter().all(has_given_up)
        };
        let remaining = self.effects_of(arn).find(|(_, effect)| remains(effect));
        if let Some((id, effect)) = remaining {
            let reason = format!("{} has ended, and {} ({id:.8}) is not undone", self.judge.name(arn), effect.step);
            self.log.refute(Guarantee::Steps, reason);
        }
    }

    fn confirms(&self, arn: &str) -> bool {
        let execution = &self.judge.executions[arn];
        execution.keeps || execution.status == Status::Succeeded || self.is_past_pivot(arn)
    }

    fn effects_of<'a>(&'a self, arn: &'a str) -> impl Iterator<Item = (&'a String, &'a Effect)> {
        self.services.effects.iter().filter(move |(_, effect)| effect.owners.contains(arn))
    }

    fn judge_family(&mut self, arn: &str, has_run: bool) {
        let executions = &self.judge.executions;
        let execution = &executions[arn];
        let parent = execution.parent.as_ref().map(|parent| &executions[parent]);
        if let Some(parent) = parent.filter(|parent| has_run && parent.is_done_with_children()) {
            let reason = format!("{} runs after {} is {}", execution.name, parent.name, parent.status.name());
            self.log.refute(Guarantee::Children, reason);
        }
        let runs = |child: &&Execution| child.status == Status::Running && child.parent.as_deref() == Some(arn);
        if execution.is_done_with_children()
            && let Some(child) = executions.values().find(runs)
        {
            let reason = format!("{} is {} while {} runs", execution.name, execution.status.name(), child.name);
            self.log.refute(Guarantee::Children, reason);
        }
    }

    fn judge_parking(&mut self, arn: &str, events: &[Event]) {
        let is_past_pivot = self.is_past_pivot(arn);
        let execution = self.judge.execution(arn);
        let has_failed = |(kind, _): &Event| kind.ends_with("Failed") || kind.ends_with("TimedOut");
        let asks = |operation: &Value| {
            operation["state"] == "PARKED" && operation["stateName"].as_str().is_some_and(|name| name.ends_with(ASKS))
        };
        let reason = format!("{} parks: {}", execution.name, execution.compensation["reason"]);
        if execution.last_task.contains(&format!("{GIVES_UP} (")) && events.iter().any(has_failed) {
            self.log.reach("parked after a failed undo");
        } else if operations(&execution.compensation).any(asks) {
            self.log.reach("parked as defined");
        } else if is_past_pivot && operations(&execution.compensation).next().is_none() {
            self.log.reach("parked past the pivot");
        } else if self.judge.is_wished(Intervention::Park, arn) {
            self.log.reach("parked on request");
        } else {
            self.log.refute(Guarantee::Parking, reason);
        }
    }

    /// The history is over. `operations` still hold the resource.
    pub fn judge_rest(&mut self, operations: &[Value]) {
        if let Some(name) = self.judge.unfinished() {
            self.log.refute(Guarantee::Ending, format!("{name} does not end"));
        } else if !self.services.locks.is_empty() {
            self.log.refute(Guarantee::Ending, "a lock is never released".to_owned());
        } else if let Some(operation) = operations.first() {
            self.log.refute(Guarantee::Ending, format!("the resource is never released by {operation}"));
        }
    }
}

/// A step in the trace.
struct StepLine<'a> {
    node: usize,
    execution: &'a Execution,
    events: &'a [Event<'a>],
}

impl std::fmt::Display for StepLine<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node {} steps {}:", self.node, self.execution.name)?;
        for (kind, name) in self.events.iter().filter(|(kind, _)| !kind.ends_with("Exited")) {
            match *name {
                "" => write!(formatter, " {kind}")?,
                _ => write!(formatter, " [{name}]")?,
            }
        }
        match self.execution.compensation["status"].as_str() {
            None | Some("NONE") => Ok(()),
            Some(status) => write!(formatter, "; compensation {status}"),
        }
    }
}

fn operations(compensation: &Value) -> impl Iterator<Item = &Value> {
    compensation["operations"].as_array().into_iter().flatten()
}

/// The text of an event's first member with this name. Data in an event is escaped, so it is never mistaken for a member.
fn member<'a>(event: &'a str, name: &str) -> &'a str {
    let rest = event.split_once(&format!("\"{name}\":\"")).map_or("", |(_, rest)| rest);
    rest.split('"').next().unwrap_or_default()
}
