//! Past its pivot a saga cannot go back, so it must not end half done without a word. From the fourth version on:
//!
//! | past the pivot | the execution |
//! |----------------|---------------|
//! | the pivot itself has failed the execution, and is then found to have succeeded | goes on with that result |
//! | its parent gives it up | goes on, and the parent waits |
//! | it reaches a `Fail` state, or a person stops it, and the pivot was known by then | ends |
//! | `Saga` says `KEEP` | ends |
//! | anything else ends it | parks: a redrive goes on at the state that was halted, and a skip lets it end |
//!
//! Rejected: going on by itself in a `Parallel` or `Map`. It would repeat the tasks of other branches, beyond their `Retry`.
//! Source: Garcia-Molina and Salem, "Sagas", SIGMOD 1987, on forward recovery.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

use super::branch::{Branch, BranchId, ROOT, text};
use super::fault::{Fault, Origin};
use super::run::Run;
use super::{End, Mutant, Refusal, Status, Version};
use crate::definition::Kind;
use crate::json::{self, DATA_BYTES_MAX};

impl Run<'_, '_> {
    /// Whether this end has to wait for a person if the pivot has happened, as it has or may have.
    pub fn is_half_done(&self, status: Status, fault: &Fault) -> bool {
        let execution = &*self.execution;
        let is_past = match execution.has_pivoted {
            true => status != Status::Aborted && fault.origin != Origin::FailState,
            false => execution.ledger.iter().any(|operation| self.task_named(&operation.name).is_pivot),
        };
        is_past && self.guards_pivot(status)
    }

    fn guards_pivot(&self, status: Status) -> bool {
        self.step.version >= Version::FOURTH
            && self.compensates(status)
            && !self.execution.breaks(Mutant::EndsAfterPivot)
    }

    pub fn on_recall(&mut self) -> Result<(), Refusal> {
        if self.execution.end.is_none() && self.execution.has_pivoted && self.guards_pivot(Status::Aborted) {
            return Ok(());
        }
        self.on_stop(None, None)
    }

    /// Hands the result of a pivot that was resolved to the branch that is halted there, so that the pivot is not sent once more.
    pub fn keep_result(&mut self, index: usize, result: &Value) {
        let operation = &self.execution.ledger[index];
        let is_wanted = self.step.version >= Version::FOURTH && self.task_named(&operation.name).is_pivot;
        let entered = operation.entered;
        if let Some(branch) = self.execution.branches.values_mut().find(|branch| branch.entered == entered)
            && is_wanted
            && json::fits(result, DATA_BYTES_MAX)
        {
            branch.result = Some(text(result));
        }
    }

    /// The branch `id` of the compensation has nothing left to do, and the execution is half done.
    pub fn on_half_done(&mut self, id: BranchId, end: &End) {
        let root = self.execution.branches.get(&ROOT);
        let has_result = |root: &Branch| match root.fork.as_ref().filter(|_| self.execution.decides(ROOT)) {
            Some(fork) => {
                let commands = fork.halted.iter().map(|command| self.execution.branch(*command));
                let mut failed = commands.filter(|command| !command.was_granted);
                failed.next().is_some_and(|pivot| pivot.result.is_some()) && failed.next().is_none()
            }
            None => root.result.is_some(),
        };
        if end.status == Status::Failed && root.is_some_and(has_result) {
            return self.go_forward(id, self.execution.branch(id).previous);
        }
        let what = match (end.status, &end.error) {
            (Status::Aborted, _) => String::from("it was stopped"),
            (Status::TimedOut, _) => String::from("it has timed out"),
            (_, error) => format!("it has failed with {}", error.as_deref().unwrap_or("an error")),
        };
        let next = match root.map(|_| &self.state(ROOT).kind) {
            Some(Kind::Fail { .. }) => "It has reached a Fail state, so do its later steps by hand, and skip",
            _ => "A redrive goes on, and a skip ends it",
        };
        self.park(
            id,
            format!("The saga is past its pivot, the step after which nothing is undone, but {what}. {next}."),
        );
    }

    /// Drops the compensation with the branch `id`, and continues the halted branches after this event.
    pub fn go_forward(&mut self, id: BranchId, after: u64) {
        self.execution.compensation = None;
        self.execution.branches.remove(&id);
        self.set_deadline();
        self.resume(ROOT, after);
    }
}
