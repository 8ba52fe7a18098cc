//! The stored form of a thread of control. An execution has one branch, and one more for each branch of a `Parallel`
//! and each iteration of a `Map` that is under way. Branches refer to each other by id, and hold data as text, so the
//! stored JSON stays shallow however deeply definitions and data nest.
//!
//! The names in this file are a stored format.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::packed::Packed;
use super::spans::OpenSpan;
use super::stream::Stream;
pub(super) use super::text::Text;
use super::{OperationState, Rule, TaskId};
use crate::definition::Resource;
use crate::time::Millis;

pub(super) type BranchId = u64;

/// The branch that an execution starts with.
pub(super) const ROOT: BranchId = 0;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Branch {
    #[serde(default, skip_serializing_if = "is_default")]
    pub parent: Option<BranchId>,
    /// Its place among the results of its parent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub index: usize,
    /// How many items it got beyond one, if it is a batch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub more_items: u64,
    pub state: String,
    pub input: Text,
    pub phase: Phase,
    /// The event that the branch's next event follows.
    pub previous: u64,
    /// The event that entered the state. It identifies this visit to the state, also after a redrive.
    pub entered: u64,
    /// The event that `entered` followed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub entered_after: u64,
    pub entered_at: Millis,
    /// The variables of this scope.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, Text>,
    /// How often each retrier has fired in this state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retries: Vec<u64>,
    /// How many calls of this state were refused, or given up after their answer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub answered: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub operation_id: Option<String>,
    /// The result of its task, which a compensation has found out. From the fourth version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Text>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<Box<Fork>>,
    /// The history that the branch has written since it last waited for something.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idle_bytes: u64,
    /// It is a command that holds a lock, and the function was told so. From the fourth version on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_granted: bool,
    /// Covers its visit to the state. From the fourth version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span: Option<OpenSpan>,
}

/// What a branch waits for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Phase {
    /// Nothing: it can carry out its state.
    #[default]
    Ready,
    /// The end of its `Wait` state.
    Waiting(Millis),
    /// The time to retry.
    Pausing(Millis),
    /// Its lock.
    Locking,
    /// The registration of its operation, before the attempt is made.
    Beginning { call: TaskId, affects: Vec<(String, Rule)>, attempt: Box<Attempt> },
    /// The outcome of an attempt.
    Attempting(Box<Attempt>),
    /// Nothing: it can start children or collect their results.
    Forking,
    /// Its children.
    Joining,
    /// Its `ItemReader`.
    Reading(Transfer),
    /// Its `ResultWriter`.
    Writing(Transfer),
    /// The execution that runs this iteration of a distributed `Map`.
    Delegating {
        call: TaskId,
        #[serde(default, skip_serializing_if = "is_default")]
        redrives: bool,
    },
    /// A page of operations that it has to undo. From the fourth version on.
    Unspooling(TaskId),
    /// A redrive.
    Halted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Lock {
    pub name: String,
    /// Also the id of the call that waits for the lock.
    pub owner: TaskId,
    #[serde(default, skip_serializing_if = "is_default")]
    pub fence: Option<u64>,
}

/// One attempt to carry out a task or a compensation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub task: TaskId,
    pub resource: Resource,
    pub arguments: Text,
    pub stage: Stage,
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeouts: Timeouts,
    /// The role in the state's `Credentials`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role_arn: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub deadline: Option<Millis>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub heartbeat_deadline: Option<Millis>,
    /// An answer that overtook the return of the call which carried the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early: Option<Answer>,
    /// From the fourth version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span: Option<OpenSpan>,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Timeouts {
    #[serde(default, skip_serializing_if = "is_default")]
    pub seconds: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub heartbeat_seconds: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// No worker has had the task.
    Offered,
    /// A worker has it.
    Claimed,
    /// It was claimed, and is offered again.
    Released,
    /// The call has not returned.
    Calling,
    /// The call has returned, and the token is out.
    Submitted,
    /// The call has started this execution, or the job with this handle.
    Awaiting { call: TaskId, arn: String },
    /// It waits for a signal with this name. From the fourth version on.
    Listening(String),
}

/// What the holder of a token sends.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Answer {
    Success(Text),
    Failure { error: Option<String>, cause: Option<String> },
}

/// A call of an `ItemReader` or a `ResultWriter`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub call: TaskId,
    pub resource: Resource,
    pub arguments: Text,
}

/// One attempt of a `Parallel` or `Map` state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fork {
    /// The input of all branches of a `Parallel`, until the last has started.
    #[serde(skip_serializing_if = "is_default")]
    pub arguments: Option<Text>,
    /// How many branches or items there are.
    pub total: u64,
    /// The items that no child has got.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub items: VecDeque<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batcher: Option<Batcher>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub running: BTreeSet<BranchId>,
    /// Children that failed or were aborted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub halted: BTreeSet<BranchId>,
    /// Halted children that a redrive has yet to continue.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub resuming: BTreeSet<BranchId>,
    /// One for each child that was started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<Option<Text>>,
    /// The items and the results of a wide fork. From the third version on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packed: Option<Packed>,
    /// What the `ItemSelector` can read of a long input. From the third version on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector_input: Option<Text>,
    #[serde(skip_serializing_if = "is_default")]
    pub result_bytes: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub failed_items: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// The event that the start of the next child follows.
    pub after: u64,
    /// The ARN of the map run.
    #[serde(skip_serializing_if = "is_default")]
    pub map_run: Option<String>,
    /// The `ItemReader` has yet to deliver.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unread: bool,
    /// For a map run, from the third version on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<Box<Stream>>,
}

/// The evaluated limits of a `Map` state.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Limits {
    /// 0 is no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub concurrency_max: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub tolerated_count: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub tolerated_percentage: Option<f64>,
}

/// An evaluated `ItemBatcher`, with the batch that it is filling.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batcher {
    pub items_max: u64,
    pub bytes_max: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    pub input: Option<Text>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<Text>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub item_bytes: usize,
}

/// A call that releases something, or tells others how far an operation is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Chore {
    pub errand: Errand,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: u32,
    /// When to try again after a failure.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused_until: Option<Millis>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Errand {
    StopExecution(String),
    StopNested {
        operation_id: String,
        attempt: u64,
        /// The child, or else the arguments of the call that may start it.
        #[serde(default, skip_serializing_if = "is_default")]
        arn: Option<String>,
        #[serde(default, skip_serializing_if = "is_default")]
        arguments: Option<Text>,
    },
    StopChild {
        map_run_arn: String,
        index: usize,
        #[serde(default, skip_serializing_if = "is_default")]
        start_at: Option<String>,
        /// As in the child's branch, which may be gone when the chore returns. From the third version on.
        #[serde(default, skip_serializing_if = "is_default")]
        more_items: u64,
    },
    Export {
        branch: BranchId,
        transfer: Transfer,
    },
    Record {
        operation_id: String,
        state: OperationState,
        #[serde(default, skip_serializing_if = "is_default")]
        result: Option<Text>,
    },
    Unlock {
        name: String,
        owner: u64,
    },
}

impl Branch {
    /// The call that the branch waits for.
    pub fn call(&self) -> Option<TaskId> {
        match &self.phase {
            Phase::Locking => self.lock.as_ref().map(|lock| lock.owner),
            Phase::Beginning { call, .. } | Phase::Delegating { call, .. } | Phase::Unspooling(call) => Some(*call),
            Phase::Reading(transfer) | Phase::Writing(transfer) => Some(transfer.call),
            Phase::Attempting(attempt) => match attempt.stage {
                Stage::Calling => Some(attempt.task),
                Stage::Awaiting { call, .. } => Some(call),
                Stage::Offered | Stage::Claimed | Stage::Released | Stage::Submitted | Stage::Listening(_) => None,
            },
            Phase::Forking | Phase::Joining => self.fork.as_ref()?.stream_call(),
            Phase::Ready | Phase::Waiting(_) | Phase::Pausing(_) | Phase::Halted => None,
        }
    }

    /// When the branch goes on by itself.
    pub fn due(&self) -> Option<Millis> {
        match &self.phase {
            Phase::Ready | Phase::Forking => Some(self.entered_at),
            Phase::Waiting(until) | Phase::Pausing(until) => Some(*until),
            Phase::Attempting(attempt) => attempt.deadline.into_iter().chain(attempt.heartbeat_deadline).min(),
            _ => None, // it waits for a call, for children or for a person
        }
    }

    pub fn attempt(&self) -> Option<&Attempt> {
        match &self.phase {
            Phase::Attempting(attempt) => Some(attempt),
            _ => None,
        }
    }

    /// How long the `BatchInput` is, of which each child gets a copy.
    pub fn batch_input_bytes(&self) -> usize {
        let batcher = self.fork.as_ref().and_then(|fork| fork.batcher.as_ref());
        batcher.and_then(|batcher| batcher.input.as_deref()).map_or(0, str::len)
    }

    pub fn fork_mut(&mut self) -> &mut Fork {
        self.fork.as_mut().expect("a branch has a fork for as long as it has children or a map run")
    }
}

/// Parses data that an execution wrote itself. Wrapped data can be a few levels deeper than users' data may be.
pub(super) fn value(text: &str) -> Value {
    crate::json::read(text).unwrap_or_default()
}

pub(super) fn text(value: &Value) -> Text {
    crate::json::text(value).into()
}

/// How long a text is within the stored JSON.
pub(super) fn stored_bytes(text: &str) -> usize {
    text.len() + text.bytes().filter(|byte| matches!(byte, b'"' | b'\\')).count()
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
