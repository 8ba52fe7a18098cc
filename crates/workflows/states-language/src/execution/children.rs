//! An execution stops the executions that it no longer waits for: those of `.sync` tasks and of distributed `Map` states.
//!
//! 1. The step that gives a child up adds a chore, also if the call that starts the child has not returned. That start may still be on its
//!    way, so the engine stores the child as aborted if it does not exist. The late start then finds it.
//! 2. The chore returns when the child has ended, and so has undone its steps.
//! 3. Until then the parent undoes nothing, and ends only with a success. A retry of the same task waits, too.
//! 4. A child may succeed just before the stop reaches it. A retry or a redrive then finds that child, and starts no second one.
//! 5. A compensation that asks for the outcome of a child asks about the same child each time. A new child would say nothing about it.
//! 6. A map run counts a child that it gives up as aborted. If the chore tells of another end, it takes that one, as if the child had ended
//!    in time. Its `ResultWriter` waits for these chores. No redrive comes between, by step 3.
//!
//! Rejected: repeating the start in order to stop what it returns. Children would begin their work after the stop.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde_json::Value;

use super::branch::{Attempt, Branch, BranchId, Chore, Errand, Phase, Stage};
use super::map_run::child_name;
use super::run::Run;
use super::stream::with_dates_as_text;
use super::{Call, Execution, JOB_PREFIX, Status, TaskId, Version};
use crate::definition::{Pattern, Resource};

impl Run<'_, '_> {
    /// Step 1, for an attempt of a task that may have been made.
    pub fn stop_nested(&mut self, id: BranchId, attempt: &Attempt) {
        let next_child = u64::from(!self.execution.is_resending()); // step 5
        let (arn, arguments) = match &attempt.stage {
            Stage::Awaiting { arn, .. } if self.step.version < Version::SECOND => {
                self.add_chore(Errand::StopExecution(arn.clone()));
                self.execution.branch_mut(id).answered += next_child;
                return;
            }
            Stage::Awaiting { arn, .. } => (Some(arn.clone()), None),
            Stage::Calling if is_nested(&attempt.resource) && self.step.version >= Version::SECOND => {
                (None, Some(attempt.arguments.clone()))
            }
            _ => return, // the task has no child
        };
        let branch = self.execution.branch_mut(id);
        let operation_id = branch.operation_id.clone().unwrap_or_default();
        let errand = Errand::StopNested { operation_id, attempt: branch.answered, arn, arguments };
        branch.answered += next_child;
        self.add_chore(errand);
    }

    /// Step 1, for an iteration of a distributed `Map`, which waited for `call`.
    pub fn stop_iteration(&mut self, id: BranchId, call: TaskId) {
        let child = self.execution.branch(id);
        let (index, parent) = (child.index, child.parent.expect("an iteration has a parent"));
        let start_at = (self.step.version >= Version::SECOND).then(|| child.state.clone());
        let is_exact = self.step.version >= Version::THIRD;
        let more_items = if is_exact { child.more_items } else { 0 };
        let Some(map_run_arn) = self.count_child(parent, id, Status::Aborted) else { return };
        // A call that was never made starts nothing, but each child that is counted should be in the list of the children.
        if is_exact || call <= self.last_public_id {
            self.add_chore(Errand::StopChild { map_run_arn, index, start_at, more_items });
        }
    }

    /// Lets the children that a redrive has yet to continue be stopped with the others, since only they know how they ended.
    pub fn recall_iterations(&mut self, id: BranchId) {
        let fork = self.execution.branch_mut(id).fork.as_mut();
        let Some(fork) = fork.filter(|fork| fork.stream.is_some()) else { return };
        let waiting = mem::take(&mut fork.resuming);
        fork.running.extend(&waiting);
        for child in waiting {
            self.delegate_again(id, child);
        }
    }

    /// Step 6.
    fn on_iteration_stopped(&mut self, map_run_arn: &str, index: usize, more_items: u64, description: &Value) {
        let statuses = [Status::Succeeded, Status::Failed, Status::TimedOut];
        let Some(status) = statuses.into_iter().find(|status| description["Status"] == status.name()) else { return };
        let found = self.execution.given_up(map_run_arn, index);
        let items = found.map_or(more_items, |(_, child)| self.execution.branch(child).more_items) + 1;
        if let Some(map_run) = self.execution.map_runs.iter_mut().find(|map_run| map_run.arn == map_run_arn) {
            map_run.recount_aborted(status, items);
        }
        let Some((id, child)) = found else { return }; // a retrier or a catcher has removed the fork
        let fork = self.execution.branch_mut(id).fork_mut();
        let is_stream = fork.stream.is_some();
        let description = if is_stream { with_dates_as_text(description.clone()) } else { description.clone() };
        if status == Status::Succeeded {
            fork.halted.remove(&child);
            let result = self.take_success(id, child, &description);
            self.collect(id, child, result);
            self.execution.branches.remove(&child);
        } else if is_stream {
            fork.halted.remove(&child);
            self.spool_failure(id, child, description);
        }
    }

    /// Steps 3, 4 and 6, after a chore has returned `result`.
    pub fn on_child_stopped(&mut self, errand: &Errand, result: &Value) {
        if let Errand::StopChild { map_run_arn, index, more_items, .. } = errand
            && self.step.version >= Version::THIRD
        {
            self.on_iteration_stopped(map_run_arn, *index, *more_items, result);
        }
        if let Errand::StopNested { operation_id, attempt, .. } = errand
            && result["Status"] == Status::Succeeded.name()
        {
            for branch in self.execution.branches.values_mut() {
                if branch.operation_id.as_ref() == Some(operation_id) {
                    branch.answered = *attempt;
                }
            }
        }
        self.continue_after_children();
    }
}

impl Execution {
    /// Whether a child that this execution has given up may still run.
    pub fn has_children_to_stop(&self) -> bool {
        self.chores.values().any(Chore::stops_child)
    }

    /// Whether the call of this branch must wait, because the child of an earlier attempt may still run.
    pub(super) fn follows_child(&self, branch: &Branch) -> bool {
        self.chores.values().any(|chore| {
            matches!(&chore.errand, Errand::StopNested { operation_id, .. } if Some(operation_id) == branch.operation_id.as_ref())
        })
    }

    /// Whether the map run of this branch has yet to learn how a child has ended that it gave up.
    pub(super) fn stops_iterations(&self, branch: &Branch) -> bool {
        let Some(arn) = branch.fork.as_ref().and_then(|fork| fork.map_run.as_ref()) else { return false };
        let stops =
            |chore: &Chore| matches!(&chore.errand, Errand::StopChild { map_run_arn, .. } if map_run_arn == arn);
        self.chores.values().any(stops)
    }

    /// The branch of a map run, and that of its halted child with this number.
    fn given_up(&self, map_run_arn: &str, index: usize) -> Option<(BranchId, BranchId)> {
        self.branches.iter().find_map(|(id, branch)| {
            let fork = branch.fork.as_ref().filter(|fork| fork.map_run.as_deref() == Some(map_run_arn))?;
            let child = fork.halted.iter().find(|child| self.branch(**child).index == index)?;
            Some((*id, *child))
        })
    }

    /// For each child that may still run, its ARN if that is known.
    pub(super) fn children_to_stop(&self) -> Vec<Option<&str>> {
        fn arn(chore: &Chore) -> Option<&str> {
            match &chore.errand {
                Errand::StopNested { arn, .. } => arn.as_deref().filter(|arn| !arn.starts_with(JOB_PREFIX)),
                _ => None,
            }
        }
        self.chores.values().filter(|chore| chore.stops_child()).map(arn).collect()
    }

    /// The call that stops an iteration. The parent needs the child's input only for a redrive, and then still has it.
    pub(super) fn stop_child_call(&self, map_run_arn: String, index: usize, start_at: Option<String>) -> Call {
        let is_in_run = |branch: &Branch| {
            let map_run = branch.parent.and_then(|parent| self.branch(parent).fork.as_ref()?.map_run.as_ref());
            map_run == Some(&map_run_arn)
        };
        let is_child = |branch: &&Branch| {
            branch.index == index
                && matches!(branch.phase, Phase::Halted | Phase::Delegating { .. })
                && is_in_run(branch)
        };
        let input = self.branches.values().find(is_child).map_or("null", |branch| &branch.input).into();
        let is_express = self.map_runs.iter().any(|map_run| map_run.arn == map_run_arn && map_run.is_express);
        Call::StopChild { name: child_name(&map_run_arn, index), map_run_arn, start_at, input, is_express }
    }
}

impl Chore {
    /// The chores of the first version return before the child has ended, so nothing waits for them.
    fn stops_child(&self) -> bool {
        matches!(self.errand, Errand::StopNested { .. } | Errand::StopChild { start_at: Some(_), .. })
    }
}

/// Whether a task starts an execution and waits for its end.
fn is_nested(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { service, pattern: Pattern::Sync | Pattern::Sync2, .. } if service == "states")
}
