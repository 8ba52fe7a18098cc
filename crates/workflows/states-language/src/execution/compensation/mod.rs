//! Undoes the ledger after a failure, a stop or a timeout. One branch of its own does one thing at a time:
//!
//! 1. It waits until the children that the execution has given up have ended.
//! 2. It resolves pivots whose outcome is unknown. If one has happened, nothing is undone: see `pivot`.
//! 3. It resolves the other unknown outcomes, each as its `Unknown` says.
//! 4. It undoes the operations, the last one first.
//!
//! Each task is retried until it succeeds or its `Retry` is used up. Then the compensation is parked: the
//! execution keeps running and keeps its resources, until a person redrives it or skips the operation.
//!
//! Rejected: undoing the branches of a `Parallel` at the same time. One order is easier to read in the history, and
//! is also right when branches depend on each other's effects.

mod status;

use alloc::format;
use alloc::string::String;
use alloc::vec;
use core::mem;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::attempt::{Outcome, UNUSABLE};
use super::branch::{Attempt, Branch, BranchId, Phase, ROOT, Text, Timeouts, is_default, text};
use super::event::Details;
use super::fault::{DATA_LIMIT_EXCEEDED, Fault, RUNTIME};
use super::operation::{Operation, Undo};
use super::run::Run;
use super::task::{has_token, waits_for_token};
use super::verdict::{Callee, is_dead_end, may_be_final_answer, may_mean_other_arguments};
use super::{End, Mutant, OperationState, Refusal, Status, TaskId, Verdict, Version};
use crate::definition::{Resource, Retrier, Unknown};
use crate::json::{self, DATA_BYTES_MAX};

/// The error with which `StopExecution` says that a person has dealt with the parked operation.
pub const SKIP: &str = "Quorate.Skip";
/// How long a worker may hold a task of a compensation that has no `TimeoutSeconds`. Without a limit, a worker that
/// dies would hold up the compensation for ever.
const WORKER_SECONDS_MAX: u64 = 3600;
/// The longest pause between attempts, without a `Retry`.
const PAUSE_SECONDS_MAX: u64 = 300;
/// Without a `Retry`, how often a resolution takes the same answer that settles nothing. The pauses add up to about an hour.
const SAME_ANSWERS_MAX: u64 = 20;

/// A compensation that is under way. The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Compensation {
    /// How the execution ends afterwards.
    end: End,
    pub branch: BranchId,
    /// What the branch does, and to which entry of the ledger. `None` while it waits for children or for the spool.
    #[serde(default, skip_serializing_if = "is_default")]
    current: Option<(Purpose, usize)>,
    /// Why a person is needed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parked: Option<String>,
    /// The error of the current task's last attempt, and how many attempts in a row have had it. From the second version on.
    #[serde(default, skip_serializing_if = "is_default")]
    failing: Option<(String, u64)>,
    /// If the pivot has happened, the execution must not end as `end` says before a person agrees. From the fourth version on.
    #[serde(default, skip_serializing_if = "is_default")]
    is_half_done: bool,
}

impl Compensation {
    pub fn new(end: End, is_half_done: bool) -> Self {
        Self { end, branch: 0, current: None, parked: None, failing: None, is_half_done }
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    Resend,
    Query,
    /// A person decides whether the operation happened.
    Ask,
    Undo,
}

impl Run<'_, '_> {
    pub fn needs_compensation(&self, status: Status) -> bool {
        let can_be_undone = |operation: &Operation| !self.task_named(&operation.name).is_pivot;
        self.compensates(status) && self.execution.ledger.iter().any(can_be_undone)
    }

    /// Whether `Saga` says `COMPENSATE` for this end.
    pub fn compensates(&self, status: Status) -> bool {
        let saga = self.step.definition.saga;
        match status {
            Status::Failed => saga.on_failure,
            _ if self.execution.breaks(Mutant::CompensatesOnlyFailures) => false,
            Status::Aborted => saga.on_abort,
            Status::TimedOut => saga.on_timeout,
            Status::Running | Status::Succeeded => false,
        }
    }

    pub fn start_compensation(&mut self, compensation: Compensation, previous: u64) {
        let branch = self.execution.next_id();
        self.execution.branches.insert(branch, Branch { previous, ..Branch::default() });
        self.execution.compensation = Some(Compensation { branch, ..compensation });
        self.choose_next(branch);
    }

    /// Enters the next task of the compensation, or ends the execution.
    pub fn choose_next(&mut self, id: BranchId) {
        self.compensation().failing = None;
        if self.execution.has_children_to_stop() {
            self.compensation().current = None;
            return self.suspend(id, Phase::Halted);
        }
        if self.execution.is_half_done() {
            let compensation = self.compensation();
            compensation.current = None;
            let end = compensation.end.clone();
            return self.on_half_done(id, &end);
        }
        let Some(index) = self.next_operation() else {
            let previous = self.execution.branch(id).previous;
            self.execution.branches.remove(&id);
            self.assert_all_undone();
            self.confirm_operations();
            let compensation = self.execution.compensation.take().expect("the branch belongs to a compensation");
            return self.close(compensation.end, previous);
        };
        if self.execution.ledger[index].page().is_some() {
            self.compensation().current = None;
            return self.read_undos(id, index);
        }
        let task = self.task_named(&self.execution.ledger[index].name);
        let unknown = task.compensate.as_ref().map_or(&Unknown::Retry, |compensate| &compensate.unknown);
        let purpose = match unknown {
            _ if !self.execution.ledger[index].is_in_doubt() => Purpose::Undo,
            _ if task.is_pivot => Purpose::Resend,
            _ if self.execution.breaks(Mutant::UndoesBlindly) => Purpose::Undo,
            Unknown::Retry => Purpose::Resend,
            Unknown::QueryThenUndo(_) => Purpose::Query,
            Unknown::UndoAnyway => Purpose::Undo,
            Unknown::Park => Purpose::Ask,
        };
        if task.is_pivot && task.is_at_most_once {
            self.compensation().current = Some((purpose, index));
            let name = &self.execution.ledger[index].name;
            return self.park(
                id,
                format!("Whether '{name}', which cannot be undone, took effect is unknown. A redrive sends it again."),
            );
        }
        self.take_up(id, purpose, index);
    }

    fn next_operation(&self) -> Option<usize> {
        let ledger = &self.execution.ledger;
        let is_pivot = |operation: &Operation| self.task_named(&operation.name).is_pivot;
        let is_open = |operation: &Operation| !is_pivot(operation) && operation.state != OperationState::Compensated;
        let needs_resolution = |operation: &Operation| {
            let compensate = self.task_named(&operation.name).compensate.as_ref();
            operation.is_in_doubt()
                && compensate.is_some_and(|compensate| !matches!(compensate.unknown, Unknown::UndoAnyway))
        };
        let pivot = ledger.iter().rposition(is_pivot).filter(|_| !self.execution.breaks(Mutant::IgnoresUnknownPivot));
        let last = match self.execution.breaks(Mutant::UndoesInForwardOrder) {
            true => ledger.iter().position(is_open),
            false => ledger.iter().rposition(is_open),
        };
        if last.is_none() && !self.execution.compensation.as_ref()?.is_half_done {
            return None;
        }
        // Each resolution may add a result. A full ledger resolves each operation only just before it is undone.
        let unknown = || ledger.iter().rposition(needs_resolution).filter(|_| !self.execution.is_ledger_full());
        pivot.or_else(unknown).or(last)
    }

    fn take_up(&mut self, id: BranchId, purpose: Purpose, index: usize) {
        self.compensation().current = Some((purpose, index));
        self.compensation().failing = None;
        if purpose == Purpose::Undo {
            // Arms an operation that is undone although its outcome is unknown. A flaw shows in the entry.
            let _ = self.arm(id, index, &Value::Null);
            self.advance(index, OperationState::Compensating, None);
        }
        let operation = &self.execution.ledger[index];
        let name = operation.name.clone();
        let (label, suffix, input, answered) = match (purpose, &operation.sent, &operation.undo) {
            (Purpose::Resend, Some(sent), _) => ("resolution", "", sent.arguments.clone(), sent.doubt.unwrap_or(0)),
            (Purpose::Query, Some(sent), _) => ("resolution", ":query", self.execution.query_about(operation, sent), 0),
            (_, _, Some(Undo::Armed { arguments, .. })) => ("compensation", ":undo", arguments.clone(), 0),
            (_, _, Some(Undo::Flawed(reason))) => return self.park(id, reason.clone()),
            _ => return self.park(id, format!("Whether '{name}' took effect is unknown.")),
        };
        let operation_id = format!("{}{suffix}", operation.id);
        // The API allows 80 characters for the name of a state.
        self.enter(id, format!("{name:.65} ({label})"), input);
        let branch = self.execution.branch_mut(id);
        (branch.operation_id, branch.answered, branch.input) = (Some(operation_id), answered, Text::default());
    }

    /// Makes an attempt at the current task.
    pub fn compensate(&mut self, id: BranchId) {
        let Some((purpose, index)) = self.compensation().current else { return };
        let task_id = self.execution.next_id();
        let operation = &self.execution.ledger[index];
        let task = self.task_named(&operation.name);
        let compensate = task.compensate.as_ref();
        let own = |of_step: Option<u64>| Timeouts {
            seconds: compensate.and_then(|it| it.timeout_seconds),
            heartbeat_seconds: compensate.and_then(|it| it.heartbeat_seconds).or(of_step),
        };
        let with_token = |arguments: &Text, old: Option<TaskId>| match old {
            Some(old) => arguments.replace(&self.execution.token(old), &self.execution.token(task_id)).into(),
            None => arguments.clone(),
        };
        let (resource, arguments, mut timeouts) = match (purpose, &operation.sent, &operation.undo, compensate) {
            (Purpose::Resend, Some(sent), _, _) => {
                let arguments = with_token(&sent.arguments, has_token(&task.resource).then_some(sent.task));
                (
                    &task.resource,
                    arguments,
                    Timeouts { seconds: sent.timeouts.seconds.or(own(None).seconds), ..sent.timeouts },
                )
            }
            (Purpose::Query, Some(sent), _, Some(compensate)) => {
                let Unknown::QueryThenUndo(resource) = &compensate.unknown else { return };
                let arguments = self.execution.query_about(operation, sent);
                (resource, arguments, own(sent.timeouts.heartbeat_seconds))
            }
            (_, _, Some(Undo::Armed { arguments, token, heartbeat_seconds }), Some(compensate)) => {
                (&compensate.resource, with_token(arguments, *token), own(*heartbeat_seconds))
            }
            _ => unreachable!("the compensation parks instead of entering a task that it cannot attempt"),
        };
        if let Resource::Activity(arn) = resource
            && self.execution.start.missing_activities.contains(arn)
            && self.execution.start.mocks.is_none()
        {
            self.emit(id, "TaskStateAborted", Details::NONE);
            return self.park(id, format!("The activity {arn} did not exist when the execution started."));
        }
        if !matches!(resource, Resource::Activity(_)) && !waits_for_token(resource) {
            timeouts.heartbeat_seconds = None;
        }
        if matches!(resource, Resource::Activity(_)) && timeouts == Timeouts::default() {
            timeouts.seconds = Some(WORKER_SECONDS_MAX);
        }
        let role_arn = operation.role_arn.clone();
        if role_arn.is_none() && task.credentials.is_some() && Callee::of(resource) == Callee::Aws {
            let reason =
                format!("An earlier release has not kept the role in the Credentials of '{}'.", operation.name);
            return self.park(id, reason);
        }
        self.make_attempt(id, Attempt { role_arn, ..Attempt::new(task_id, resource.clone(), arguments, timeouts) });
    }

    pub fn on_compensator_ended(&mut self, id: BranchId, outcome: Outcome) {
        let Some((purpose, index)) = self.compensation().current else { return };
        let output = match (purpose, outcome) {
            (Purpose::Undo | Purpose::Ask, Outcome::Done(result)) => {
                self.mark_compensated(index);
                result
            }
            (Purpose::Resend, Outcome::Done(result)) => {
                self.resolve(id, index, Some(&result));
                result
            }
            (_, Outcome::Failed(fault, _)) if is_unusable_answer(&fault) => return self.park_after(id, &fault),
            (Purpose::Resend, Outcome::Failed(fault, _)) if self.cannot_resolve(index, &fault) => {
                return self.park_after(id, &fault);
            }
            // The answer is no text, and will be none the next time.
            (Purpose::Resend, Outcome::Failed(fault, Verdict::Unknown)) if fault.is(RUNTIME) => {
                return self.park_after(id, &fault);
            }
            (Purpose::Resend, Outcome::Failed(fault, Verdict::NotDone)) => {
                self.resolve(id, index, None);
                fault.output()
            }
            (Purpose::Query, Outcome::Done(answer)) => {
                let Some(is_done) = answer["Done"].as_bool() else {
                    let cause = r#"A Query must answer {"Done": true, "Result": ...} or {"Done": false}."#;
                    return self.retry_or_park(id, index, &Fault::new("Quorate.InvalidAnswer", cause));
                };
                self.resolve(id, index, is_done.then_some(&answer["Result"]));
                answer
            }
            (_, Outcome::Failed(fault, _)) => return self.retry_or_park(id, index, &fault),
        };
        let mut details = Details::new().text("name", self.execution.branch(id).state.as_str());
        if json::fits(&output, DATA_BYTES_MAX) {
            details = details.data("output", &text(&output));
        }
        self.emit(id, "TaskStateExited", details);
        self.end_state_span(id, None);
        self.choose_next(id);
    }

    /// Whether a repeated request has failed in a way that leaves its outcome unknown, and would do so each time.
    fn cannot_resolve(&self, index: usize, fault: &Fault) -> bool {
        let operation = &self.execution.ledger[index];
        let resource = &self.task_named(&operation.name).resource;
        if is_dead_end(Callee::of(resource), fault.name()) {
            return true;
        }
        let has_new_token = waits_for_token(resource);
        let has_varied = has_new_token || operation.sent.as_ref().is_some_and(|sent| sent.has_varied);
        has_varied && may_mean_other_arguments(fault.name())
    }

    /// The operation has happened with this result, or has not.
    fn resolve(&mut self, id: BranchId, index: usize, result: Option<&Value>) {
        match result {
            Some(result) => {
                self.keep_result(index, result);
                let _ = self.on_operation_done(id, index, result); // a flaw shows in the entry
            }
            None => self.drop_operation(index, OperationState::Failed, None),
        }
    }

    fn mark_compensated(&mut self, index: usize) {
        self.assert_may_be_undone(index);
        self.advance(index, OperationState::Compensated, None);
        let operation = &mut self.execution.ledger[index];
        (operation.sent, operation.undo) = (None, None);
        if !self.execution.breaks(Mutant::RedrivesCompensated) {
            self.forget_branches();
        }
    }

    fn retry_or_park(&mut self, id: BranchId, index: usize, fault: &Fault) {
        let name = self.execution.ledger[index].name.clone();
        let error = fault.error.as_deref().unwrap_or("an error");
        let count = self.count_failure(error);
        let callee = Callee::of(&self.task_named(&name).resource);
        let is_stalled =
            self.execution.is_resending() && may_be_final_answer(callee, error) && count >= SAME_ANSWERS_MAX;
        let retries = match self.task_named(&name).compensate.as_ref().filter(|it| !it.retriers.is_empty()) {
            _ if self.execution.breaks(Mutant::NeverRetriesUndo) => {
                return self.execution.branch_mut(id).phase = Phase::Halted;
            }
            Some(compensate) => self.retry(id, &compensate.retriers, fault),
            None if is_stalled => false,
            None => self.retry(id, &[for_ever()], &Fault::reported(None, None)),
        };
        if !retries {
            self.park_after(id, fault);
        }
    }

    /// Returns how many attempts in a row have failed with this error.
    fn count_failure(&mut self, error: &str) -> u64 {
        if self.step.version < Version::SECOND {
            return 0;
        }
        let failing = &mut self.compensation().failing;
        let count = failing.take().filter(|(last, _)| last == error).map_or(1, |(_, count)| count + 1);
        *failing = Some((error.into(), count));
        count
    }

    fn park_after(&mut self, id: BranchId, fault: &Fault) {
        let (error, cause) = (fault.error.as_deref().unwrap_or("an error"), fault.cause.as_deref().unwrap_or(""));
        self.emit(id, "TaskStateAborted", Details::NONE);
        self.end_state_span(id, Some(error));
        self.park(id, format!("'{}' failed with {error}: {cause:.1000}", self.execution.branch(id).state));
    }

    pub fn park(&mut self, id: BranchId, reason: String) {
        let phase = mem::replace(&mut self.execution.branch_mut(id).phase, Phase::Halted);
        self.abort_spans(id, &phase);
        self.compensation().parked = Some(reason);
        // An operation that is being resolved stays unknown: it may yet turn out to be a pivot that is confirmed.
        if let Some((Purpose::Undo | Purpose::Ask, index)) = self.compensation().current {
            self.advance(index, OperationState::Parked, None);
        }
    }

    pub fn on_park(&mut self, reason: Option<String>) -> Result<(), Refusal> {
        let id = self.execution.compensation.as_ref().ok_or(Refusal::NotCompensating)?.branch;
        if self.execution.is_parked() {
            return Ok(());
        }
        let phase = mem::take(&mut self.execution.branch_mut(id).phase);
        self.abort_spans(id, &phase);
        if let Phase::Attempting(attempt) = phase {
            self.cancel(id, &attempt);
        }
        if self.compensation().current.is_some() {
            self.emit(id, "TaskStateAborted", Details::NONE);
        }
        let reason = reason.map_or(".".into(), |reason| format!(": {reason}"));
        self.park(id, format!("The compensation was parked on request{reason}"));
        Ok(())
    }

    /// A stop leaves a compensation alone, since clients repeat their requests. Only a skip of the parked operation counts.
    pub fn skip_if_asked(&mut self, error: Option<&str>) {
        let Compensation { branch: id, current, .. } = *self.compensation();
        if error != Some(SKIP) || !self.execution.is_parked() {
            return;
        }
        if self.execution.is_half_done() {
            let compensation = self.compensation();
            (compensation.parked, compensation.is_half_done) = (None, false);
            return self.choose_next(id);
        }
        let Some((_, index)) = current else { return };
        self.compensation().parked = None;
        let name = self.execution.ledger[index].name.clone();
        match self.task_named(&name).is_pivot {
            true => self.resolve(id, index, None),
            false => self.mark_compensated(index),
        }
        let (name, nothing) = (format!("{name:.65} (skipped)"), Text::from("{}"));
        self.emit(id, "PassStateEntered", Details::new().text("name", name.as_str()).data("input", &nothing));
        self.emit(id, "PassStateExited", Details::new().text("name", name).data("output", &nothing));
        self.choose_next(id);
    }

    /// Goes on, if the compensation waited for children.
    pub fn continue_after_children(&mut self) {
        if let Some(Compensation { branch, current: None, parked: None, .. }) = self.execution.compensation {
            self.choose_next(branch);
        }
    }

    pub fn resume_compensation(&mut self, redriven: u64) {
        let Compensation { branch: id, current, .. } = *self.compensation();
        if self.goes_forward() {
            return self.go_forward(id, redriven);
        }
        self.compensation().parked = None;
        let branch = self.execution.branch_mut(id);
        branch.previous = redriven;
        let answered = branch.answered;
        match current {
            Some((Purpose::Ask, index)) => {
                // The person has decided to undo it. That waits for its turn in the order.
                let _ = self.arm(id, index, &Value::Null);
                self.choose_next(id);
            }
            Some((purpose, index)) => {
                self.take_up(id, purpose, index);
                self.execution.branch_mut(id).answered = answered;
            }
            None => self.choose_next(id),
        }
    }

    /// Whether a redrive continues the definition, and not the compensation.
    pub fn goes_forward(&self) -> bool {
        let execution = &*self.execution;
        execution.is_half_done() && execution.branches.contains_key(&ROOT) && !execution.has_children_to_stop()
    }

    /// Whether the compensation is at a point from which it cannot go on by itself.
    pub fn needs_person(&self) -> bool {
        let execution = &*self.execution;
        let Some((purpose, index)) = execution.compensation.as_ref().and_then(|it| it.current) else {
            return execution.is_half_done();
        };
        let (operation, is_incomplete) = (&execution.ledger[index], !execution.start.missing_activities.is_empty());
        let is_flawed = matches!(operation.undo, Some(Undo::Flawed(_)));
        purpose == Purpose::Ask || is_flawed || is_incomplete || self.task_named(&operation.name).is_at_most_once
    }

    fn compensation(&mut self) -> &mut Compensation {
        self.execution.compensation.as_mut().expect("this runs only while the execution compensates")
    }
}

/// Whether the callee has answered with something that cannot be stored, as it will each time.
fn is_unusable_answer(fault: &Fault) -> bool {
    let is_refused = fault.is("States.TaskFailed") && fault.cause.as_ref().is_some_and(|it| it.starts_with(UNUSABLE));
    is_refused || fault.is(DATA_LIMIT_EXCEEDED) || fault.is("Quorate.Worker.InvalidOutput")
}

/// The retrier of a compensation without `Retry`.
fn for_ever() -> Retrier {
    Retrier {
        errors: vec!["States.ALL".into()],
        interval_seconds: 1,
        attempts_max: u64::MAX,
        backoff_rate: 2.0,
        delay_seconds_max: Some(PAUSE_SECONDS_MAX),
        has_jitter: false,
    }
}
