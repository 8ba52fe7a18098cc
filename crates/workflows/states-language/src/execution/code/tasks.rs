//! The tasks of a build's workers. They wait in a queue that has the ARN of the state machine and then `/BUILD`. Decisions have a second
//! queue, so that a worker whose places all hold steps can still ask for them: a decision may be what cancels those steps.
//!
//! The decision task is the attempt of the root. It has claims and heartbeats as any task, but no events: a history shows only what the
//! function has asked for. When its worker falls silent it is offered again, and when its worker lets it fail, the execution parks.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use serde::Serialize;

use super::{COMMANDS_MAX, Code, Outcome};
use crate::definition::{Resource, STEP_SUFFIX};
use crate::execution::branch::{Attempt, BranchId, Phase, ROOT, Text, Timeouts};
use crate::execution::compensation::Purpose;
use crate::execution::run::Run;
use crate::execution::{Execution, TaskId};

/// Follows the name of a build's queue in that of the queue of its decisions.
pub const DECISIONS_SUFFIX: &str = "/decisions";
/// What the attempt of a decision task calls.
const DECISION: &str = "decision/step";
/// How long a worker may be silent about a decision task.
const HEARTBEAT_SECONDS: u64 = 5;
/// A decision task takes no further outcome once it has so many bytes of them.
const OUTCOME_BYTES_MAX: usize = 256 << 10;
/// How much of a worker's words a reason has.
const REASON_CHARS_MAX: usize = 4000;

/// What a worker of a build learns with each task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct CodeTask {
    /// What it is to do.
    pub kind: TaskKind,
    /// The ARN of the execution.
    pub execution: String,
    /// The id of the function's run.
    pub run: String,
    /// The function to call, unless it is to decide.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The command whose outcome the result will be, if a decision may come with that result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<u64>,
}

/// What a task of a build is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    /// To go on with the function.
    Decision,
    /// To do a step, perhaps again.
    Step,
    /// To undo a step.
    Undo,
    /// To find out whether a step has happened.
    Query,
}

/// Where the decisions of the present run are.
#[derive(Clone, Copy, Debug)]
pub struct Journal<'e> {
    /// The id of the run.
    pub run: &'e str,
    /// Its number in the spool.
    pub number: u64,
    /// How many decisions it has.
    pub len: u64,
    /// The input of the function, as JSON.
    pub input: &'e str,
}

impl Execution {
    /// The journal, if it is code.
    pub fn journal(&self) -> Option<Journal<'_>> {
        let code = self.code.as_ref()?;
        let input = code.input.as_deref().unwrap_or_else(|| self.input());
        Some(Journal { run: &code.run, number: code.restarts, len: code.decisions, input })
    }

    /// Whether the last decision had this id.
    pub fn has_decided(&self, id: &str) -> bool {
        self.code.as_ref().is_some_and(|code| code.last == id)
    }

    /// The queue of the decisions that one of its builds makes.
    pub fn queue_of_decisions(&self, build: &str) -> String {
        [&self.start.machine_arn, "/", build, DECISIONS_SUFFIX].concat()
    }

    /// The queue in which a task of this activity waits.
    pub(in crate::execution) fn queue_of(&self, activity_arn: &str) -> String {
        match self.build() {
            Some(build) if activity_arn == DECISION => self.queue_of_decisions(build),
            Some(build) if activity_arn.ends_with(STEP_SUFFIX) => [&self.start.machine_arn, "/", build].concat(),
            _ => activity_arn.into(),
        }
    }

    /// Whether the attempts of this branch are decision tasks.
    pub(in crate::execution) fn decides(&self, id: BranchId) -> bool {
        id == ROOT && self.code.is_some()
    }

    /// What the worker learns of a branch's task on this activity, if that is one of the build's.
    pub(in crate::execution) fn code_task(&self, id: BranchId, activity_arn: &str) -> Option<CodeTask> {
        let code = self.code.as_ref()?;
        let name = activity_arn.strip_suffix(STEP_SUFFIX)?;
        let (kind, command) = match self.compensated_task() {
            None if id == ROOT => (TaskKind::Decision, None),
            // Otherwise a worker that goes from step to step would overtake each decision task, and the outcomes would stay unseen.
            None => (TaskKind::Step, code.unseen.is_empty().then(|| self.branch(id).index as u64)),
            Some((Purpose::Resend, _)) => (TaskKind::Step, None),
            Some((Purpose::Query, _)) => (TaskKind::Query, None),
            Some((Purpose::Undo | Purpose::Ask, _)) => (TaskKind::Undo, None),
        };
        let step = name.rsplit_once(':').map(|(_, step)| step.into());
        Some(CodeTask { kind, execution: self.start.arn.clone(), run: code.run.clone(), step, command })
    }

    /// The input of the decision task, which has the outcomes that are unseen when it is claimed.
    pub(in crate::execution) fn question(&self) -> Option<String> {
        #[derive(Serialize)]
        struct Question<'e> {
            decisions: u64,
            after: &'e str,
            #[serde(skip_serializing_if = "Option::is_none")]
            input: Option<&'e str>,
            outcomes: &'e [Outcome],
        }
        let (Code { decisions, last, unseen, .. }, mut bytes) = (self.code.as_deref()?, 0);
        let has_room = |outcome: &&Outcome| {
            let before = bytes;
            bytes += outcome.bytes();
            before < OUTCOME_BYTES_MAX
        };
        let outcomes = &unseen[..unseen.iter().take_while(has_room).count()];
        let input = self.journal().filter(|journal| journal.len == 0).map(|journal| journal.input);
        serde_json::to_string(&Question { decisions: *decisions, after: last, input, outcomes }).ok()
    }

    /// The command whose step this task is.
    pub fn command_of(&self, task: TaskId) -> Option<u64> {
        let branch = self.branches.values().find(|branch| branch.attempt().is_some_and(|it| it.task == task))?;
        (self.code.is_some() && branch.parent.is_some()).then_some(branch.index as u64)
    }
}

impl Run<'_, '_> {
    /// Offers a decision task if the function has something to do, and there is none.
    pub(super) fn offer_decision(&mut self) {
        let root = self.execution.branch_mut(ROOT);
        if root.attempt().is_some() {
            return;
        }
        root.phase = Phase::Joining;
        let open = root.fork_mut().running.len();
        let code = self.execution.code_mut();
        let has_work = !code.unseen.is_empty() || code.has_more && open < COMMANDS_MAX;
        if code.parked.is_some() || !has_work {
            return;
        }
        let timeouts = Timeouts { seconds: None, heartbeat_seconds: Some(HEARTBEAT_SECONDS) };
        let attempt =
            Attempt::new(self.execution.next_id(), Resource::Activity(DECISION.into()), Text::default(), timeouts);
        let root = self.execution.branch_mut(ROOT);
        if root.retries.is_empty() {
            root.entered_at = self.step.now;
        }
        root.phase = Phase::Attempting(Box::new(attempt));
    }

    /// The worker of the decision task has fallen silent.
    pub fn offer_decision_again(&mut self) {
        let root = self.execution.branch_mut(ROOT);
        root.retries = alloc::vec![root.retries.iter().sum::<u64>() + 1];
        root.phase = Phase::Joining;
        self.offer_decision();
    }

    /// Rule 5. The time of the execution stands still, since its end would undo steps.
    pub fn park_code(&mut self, why: &str) {
        self.execution.code_mut().parked = Some(format!("{why:.REASON_CHARS_MAX$}"));
        self.execution.deadline = None;
        self.suspend(ROOT, Phase::Joining);
    }

    /// A person has redriven an execution that its code had parked.
    pub fn unpark_code(&mut self) {
        let code = self.execution.code_mut();
        (code.parked, code.has_more) = (None, true);
        self.set_deadline();
        self.continue_code();
    }
}
