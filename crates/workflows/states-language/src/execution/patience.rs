//! Trouble of the engine is no error of the workflow. While the engine stands still, no worker can report and no answer is read. So the
//! engine tells an execution of its trouble, and the execution gives the lost time back, or has a call made again.
//!
//! | trouble | what follows |
//! |---------|--------------|
//! | an outage has ended | no timeout fires for as long as the outage lasted, or until it has had its whole length again |
//! | a timeout is noticed late | the same, as after an outage that began when the timeout was due |
//! | a call has waited for its turn at the node | its timeouts count from when it was sent |
//! | a call was cut off | it is made again, with an event of its own and new timeouts; with `AtMostOnce` its task fails |
//!
//! A `Wait` state and the pause before a retry are never postponed, since they end nothing.
//!
//! Source: etcd renews all leases when it has a new leader, for the same reason.

use super::attempt::Outcome;
use super::branch::{BranchId, Phase, Stage};
use super::fault::Fault;
use super::run::Run;
use super::{CallFailure, Refusal, TaskId, Verdict};
use crate::definition::Kind;
use crate::time::Millis;

/// The error of a task with `AtMostOnce` that would have to be repeated.
pub const INTERRUPTED: &str = "Quorate.Interrupted";
/// An outage counts as at least so long, because workers pause before they try again.
const OUTAGE_MILLIS_MIN: u64 = 5_000;
/// A timeout that is noticed later than this shows an outage.
const LATE_MILLIS_MIN: u64 = 1_000;

/// A time in which the engine could not take what workers and services sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    /// When it ended.
    pub ended: Millis,
    /// How long it lasted.
    pub millis: u64,
}

impl Outage {
    /// When a timeout of this length fires that was due at `due`.
    pub fn postpone(self, due: Millis, length_millis: u64, now: Millis) -> Millis {
        let after = |Self { ended, millis }| ended + millis.max(OUTAGE_MILLIS_MIN).min(length_millis);
        match now.checked_sub(due) {
            None => due,
            Some(late @ LATE_MILLIS_MIN..) => after(self).max(after(Self { ended: now, millis: late })),
            Some(_) => after(self).max(due),
        }
    }
}

impl Run<'_, '_> {
    /// Postpones the timeouts that are due: those of one task, or all.
    pub fn on_outage(&mut self, outage: Outage, task: Option<TaskId>) {
        let now = self.step.now;
        let postpone = |due: &mut Option<Millis>, seconds: Option<u64>| {
            if let (Some(due), Some(seconds)) = (due, seconds) {
                *due = outage.postpone(*due, seconds * 1000, now);
            }
        };
        if task.is_none() {
            let seconds = self.timeout_seconds();
            postpone(&mut self.execution.deadline, seconds);
        }
        for branch in self.execution.branches.values_mut() {
            if let Phase::Attempting(attempt) = &mut branch.phase
                && task.is_none_or(|task| task == attempt.task)
            {
                postpone(&mut attempt.deadline, attempt.timeouts.seconds);
                postpone(&mut attempt.heartbeat_deadline, attempt.timeouts.heartbeat_seconds);
            }
        }
    }

    /// Prepares a call to be made again. `verdict` is what is known of the request that was cut off.
    pub fn on_interrupted(&mut self, task: TaskId, verdict: Verdict) -> Result<(), Refusal> {
        let (id, attempt) = self.find(task, |attempt| attempt.stage == Stage::Calling)?;
        let is_answered = attempt.early.is_some();
        if is_answered || verdict == Verdict::Unknown && self.is_at_most_once(id) {
            let cause = "The node that made the call has lost its answer, and the task has AtMostOnce. It may have had its effect.";
            self.wake(id);
            self.on_called(id, Err(CallFailure::unknown(INTERRUPTED, cause)));
            return Ok(());
        }
        self.execution.branch_mut(id).answered += u64::from(verdict == Verdict::NotDone);
        let mut attempt = self.take_attempt(id);
        self.start_call(id, &mut attempt);
        self.suspend(id, Phase::Attempting(attempt));
        Ok(())
    }

    /// Offers a task again whose worker may have begun it. As after a timeout, a refusal by the next worker says nothing about this one.
    pub fn on_lapse(&mut self, task: TaskId) -> Result<(), Refusal> {
        let (id, attempt) = self.find(task, |attempt| attempt.stage == Stage::Claimed)?;
        let attempt = attempt.clone();
        if self.is_at_most_once(id) {
            let cause = "The worker has not confirmed the task, which has AtMostOnce. It may have had its effect.";
            self.wake(id);
            self.conclude(id, Outcome::Failed(Fault::new(INTERRUPTED, cause), Verdict::Unknown), None);
            return Ok(());
        }
        self.doubt_operation(id, &attempt);
        self.on_release(task)
    }

    fn is_at_most_once(&self, id: BranchId) -> bool {
        !self.execution.is_compensating() && matches!(&self.state(id).kind, Kind::Task(task) if task.is_at_most_once)
    }
}
