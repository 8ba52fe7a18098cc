//! What follows an error: a retry, a catcher, or the failure of the state around it, up to the end of the execution.
//!
//! A branch that fails or is aborted is halted, not removed: it gives up its tasks and locks, but keeps its state, its
//! input and its variables. If a retrier or a catcher handles the error, the halted branches are removed. Otherwise
//! they are what a redrive continues from, while the branches that succeeded stay results.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::branch::{BranchId, Errand, Phase, ROOT, Text};
use super::compensation::Compensation;
use super::event::Details;
use super::fault::{self, Fault, Origin, QUERY_EVALUATION_ERROR, RUNTIME};
use super::run::{Extra, Run, events};
use super::{End, Mutant, Refusal, SKIP, Status};
use crate::definition::{Kind, Retrier};

/// How long after its end an execution can be redriven.
const REDRIVE_MILLIS_MAX: u64 = 14 * 24 * 3600 * 1000;

/// Whether the history tells of each state that is aborted. It does not when the whole execution ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Aborts {
    Told,
    Untold,
}

impl Run<'_, '_> {
    /// Handles the failure of the state that a branch is in.
    pub fn fail(&mut self, id: BranchId, fault: Fault) {
        let (state, fault) = (self.state(id), self.complete(id, fault));
        if fault.is(RUNTIME) {
            self.end_state_span(id, Some(RUNTIME));
            if self.execution.branch(id).parent.is_some_and(|parent| self.execution.decides(parent)) {
                self.halt(id, Aborts::Told);
                return self.on_command_failed(id, fault);
            }
            return self.end(Status::Failed, fault, self.execution.branch(id).previous);
        }
        self.halt_children(id, Aborts::Told);
        if self.exports_before_failing(id, &fault) {
            return;
        }
        self.close_map_run(id, Status::Failed, Some(&fault));
        if self.retry(id, &state.retriers, &fault) {
            return self.remove_fork(id);
        }
        self.abandon_operation(id);
        self.end_state_span(id, Some(fault.name()));
        match state.kind {
            Kind::Parallel(_) => drop(self.emit(id, "ParallelStateFailed", Details::NONE)),
            Kind::Map(_) => drop(self.emit(id, "MapStateFailed", Details::NONE)),
            _ => {} // the task's own event has told of the failure
        }
        let fault = match state.catchers.iter().find(|catcher| fault.is_caught_by(&catcher.errors)) {
            Some(catcher) => match self.frame(id, Extra::Nothing, |frame| frame.catch(catcher, &fault)) {
                Ok(exit) => {
                    self.remove_fork(id);
                    return self.leave(id, Ok(exit));
                }
                Err(fault) => self.complete(id, fault),
            },
            None => fault,
        };
        self.halt(id, Aborts::Untold);
        let branch = self.execution.branch(id);
        match branch.parent {
            Some(parent) if self.execution.decides(parent) => self.on_command_failed(id, fault),
            Some(parent) if !fault.is(RUNTIME) => self.on_child_failed(parent, id, fault),
            _ => self.end(Status::Failed, fault, branch.previous),
        }
    }

    /// Names the state in the cause of a failed expression, and writes `EvaluationFailed`.
    fn complete(&mut self, id: BranchId, fault: Fault) -> Fault {
        let Origin::Expression(location) = fault.origin.clone() else { return fault };
        let branch = self.execution.branch_mut(id);
        let fault = fault.within(&branch.state, branch.entered);
        if fault.is(QUERY_EVALUATION_ERROR) {
            let details = Details::new().failure(&fault.error, &fault.cause).optional("location", location.as_deref());
            let details = details.text("state", branch.state.as_str());
            if branch.previous == branch.entered {
                branch.previous = branch.entered_after; // as AWS has it
            }
            self.emit(id, "EvaluationFailed", details);
        }
        fault
    }

    /// Lets the branch pause for a retry, if a retrier applies and has attempts left.
    pub fn retry(&mut self, id: BranchId, retriers: &[Retrier], fault: &Fault) -> bool {
        let Some((index, retrier)) = fault.retrier(retriers) else { return false };
        let retries = &mut self.execution.branch_mut(id).retries;
        retries.resize(retries.len().max(index + 1), 0);
        if retries[index] >= retrier.attempts_max {
            return false;
        }
        let mut pause = fault::pause(retrier, retries[index]);
        retries[index] += 1;
        self.step.retries += 1;
        if retrier.has_jitter {
            pause = self.step.host.random() % (pause + 1);
        }
        match pause {
            0 => self.schedule(id, Phase::Ready),
            _ => self.suspend(id, Phase::Pausing(self.step.now + pause)),
        }
        true
    }

    /// Makes a branch and all within it give up what they wait for and what they hold.
    pub fn halt(&mut self, id: BranchId, aborts: Aborts) {
        self.halt_children(id, aborts);
        if !self.execution.breaks(Mutant::KeepsLock) {
            self.unlock(id);
        }
        let phase = mem::replace(&mut self.execution.branch_mut(id).phase, Phase::Halted);
        self.abort_spans(id, &phase);
        match phase {
            Phase::Halted => return,
            Phase::Delegating { call, .. } => return self.stop_iteration(id, call),
            Phase::Attempting(attempt) => self.cancel(id, &attempt),
            _ => {} // a call that leaves the agenda is cancelled
        }
        self.abandon_operation(id);
        let is_told = aborts == Aborts::Told;
        if self.close_map_run(id, Status::Aborted, None) && is_told {
            self.emit(id, "MapRunAborted", Details::NONE);
        }
        if is_told {
            let kind = match self.state(id).kind {
                Kind::Task(_) => "TaskStateAborted",
                Kind::WaitFor(_) | Kind::WaitUntil(_) => "WaitStateAborted",
                Kind::Parallel(_) => "ParallelStateAborted",
                Kind::Map(_) => "MapStateAborted",
                _ => return, // there is no such event for states that never wait
            };
            self.emit(id, kind, Details::NONE);
        }
    }

    fn halt_children(&mut self, id: BranchId, aborts: Aborts) {
        self.recall_iterations(id);
        let Some(fork) = &mut self.execution.branch_mut(id).fork else { return };
        let running = mem::take(&mut fork.running);
        fork.halted.extend(running.iter().copied().chain(mem::take(&mut fork.resuming)));
        for child in running {
            self.halt(child, aborts);
            if aborts == Aborts::Told {
                self.tell_iteration(id, child, "MapIterationAborted");
            }
            self.execution.branch_mut(id).idle_bytes += mem::take(&mut self.execution.branch_mut(child).idle_bytes);
        }
    }

    /// Removes a fork whose children have all ended or halted.
    pub fn remove_fork(&mut self, id: BranchId) {
        self.close_stream(id);
        for child in self.execution.branch_mut(id).fork.take().into_iter().flat_map(|fork| fork.halted) {
            self.remove_fork(child);
            self.execution.branches.remove(&child);
        }
    }

    /// Gives up the chance of a redrive.
    pub fn forget_branches(&mut self) {
        let compensator = self.execution.compensation.as_ref().map(|compensation| compensation.branch);
        self.execution.chores.retain(|_, chore| !matches!(chore.errand, Errand::Export { .. }));
        self.execution.branches.retain(|id, _| Some(*id) == compensator);
    }

    pub fn succeed(&mut self, output: Text) {
        let previous = self.execution.branch(ROOT).previous;
        self.execution.branches.clear();
        self.confirm_operations();
        self.close(End { status: Status::Succeeded, at: 0, output: Some(output), error: None, cause: None }, previous);
    }

    pub fn on_stop(&mut self, error: Option<String>, cause: Option<String>) -> Result<(), Refusal> {
        match (&self.execution.end, &self.execution.compensation) {
            (Some(_), _) => return Err(Refusal::Ended),
            (None, Some(_)) => self.skip_if_asked(error.as_deref()),
            (None, None) if error.as_deref() == Some(SKIP) && self.execution.is_parked() => {} // code has nothing to skip
            (None, None) => self.end(Status::Aborted, Fault::reported(error, cause), 0),
        }
        Ok(())
    }

    /// Ends an execution without success, after its children and its compensation, if it has any.
    pub fn end(&mut self, status: Status, fault: Fault, previous: u64) {
        self.execution.queued = None;
        if let Some(code) = &mut self.execution.code {
            code.parked = None;
        }
        if self.execution.branches.contains_key(&ROOT) {
            self.halt(ROOT, Aborts::Untold);
        }
        self.execution.deadline = None;
        let is_half_done = self.is_half_done(status, &fault);
        let end = End { status, at: self.step.now, output: None, error: fault.error, cause: fault.cause };
        if is_half_done || self.needs_compensation(status) {
            return self.start_compensation(Compensation::new(end, is_half_done), previous);
        }
        self.confirm_operations();
        if self.execution.has_children_to_stop() {
            return self.start_compensation(Compensation::new(end, false), previous); // it has nothing of its own to undo
        }
        self.close(end, previous);
    }

    /// Writes the last event.
    pub fn close(&mut self, end: End, previous: u64) {
        self.assert_may_end(end.status);
        let kind = match end.status {
            Status::Succeeded => "ExecutionSucceeded",
            Status::TimedOut => "ExecutionTimedOut",
            Status::Aborted => "ExecutionAborted",
            Status::Failed | Status::Running => "ExecutionFailed",
        };
        let details = match &end.output {
            Some(output) => Details::new().data("output", output),
            None => Details::new().failure(&end.error, &end.cause),
        };
        self.write(previous, kind, details);
        let error = end.error.as_deref().unwrap_or(end.status.name());
        self.end_execution_span((end.status != Status::Succeeded).then_some(error));
        self.execution.deadline = None;
        self.execution.end = Some(End { at: self.step.now, ..end });
    }

    pub fn on_redrive(&mut self) -> Result<(), Refusal> {
        if let Some(reason) = self.execution.not_redrivable() {
            return Err(Refusal::NotRedrivable(reason));
        }
        if self.execution.end.as_ref().is_some_and(|end| self.step.now > end.at + REDRIVE_MILLIS_MAX) {
            return Err(Refusal::NotRedrivable("Execution redrivable period exceeded"));
        }
        self.execution.redrives += 1;
        self.execution.redriven = Some(self.step.now);
        let details = Details::new().number("redriveCount", self.execution.redrives);
        let details = details.optional("direction", self.goes_forward().then_some("FORWARD"));
        let redriven = self.write(self.execution.events, "ExecutionRedriven", details);
        self.execution.start.missing_activities.clear();
        if self.execution.end.take().is_none() {
            match self.execution.is_compensating() {
                true => self.resume_compensation(redriven),
                false => self.unpark_code(),
            }
            return Ok(());
        }
        self.execution.span = self.new_span();
        self.set_deadline();
        self.resume(ROOT, redriven);
        Ok(())
    }

    /// Lets a halted branch try its state again, with all its retries.
    pub fn resume(&mut self, id: BranchId, after: u64) {
        let (state, span) = (self.state(id), self.new_span());
        let branch = self.execution.branch_mut(id);
        branch.span = span;
        (branch.previous, branch.retries, branch.idle_bytes) = (after, Vec::new(), 0);
        if !matches!(state.kind, Kind::Task(_) | Kind::Parallel(_) | Kind::Map(_) | Kind::Code { .. }) {
            let details = Details::new().text("name", branch.state.as_str()).data("input", &branch.input);
            (branch.entered_after, branch.entered_at) = (after, self.step.now);
            self.execution.branch_mut(id).entered = self.emit(id, events(state)[0], details);
        }
        self.schedule(id, Phase::Ready);
    }
}
