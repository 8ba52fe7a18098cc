//! What passes between an execution and the engine that stores it and carries out its effects.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::branch::is_default;
use super::{CodeTask, Decision, Event, Export, Labels, Outage, Reading, Signal, Verdict, Version};
use crate::definition::{Definition, Resource};
use crate::host::Host;
use crate::mock_file::TestCase;
use crate::time::Millis;

/// Names one attempt or call. Never reused within an execution, also not after a redrive.
pub type TaskId = u64;

/// What an execution starts with.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Start {
    /// The execution's ARN. If its type is `express`, the execution may take five minutes and cannot be redriven.
    pub arn: String,
    /// The execution's name.
    pub name: String,
    /// The state machine's ARN.
    pub machine_arn: String,
    /// The state machine's name.
    pub machine_name: String,
    /// The state machine's role.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role_arn: String,
    /// The version that was started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version_arn: Option<String>,
    /// The alias that was started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alias_arn: Option<String>,
    /// Valid JSON, as the user wrote it.
    pub input: String,
    /// Tokens begin with its first half, and its second half is their secret. Unique for each execution.
    pub token_prefix: String,
    /// For a child of a distributed `Map`: the first state of the `ItemProcessor`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_at: Option<String>,
    /// The activities that the definition names and that do not exist. A task on one fails the execution.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missing_activities: Vec<String>,
    /// The responses that its tasks get in place of calls. Needs [`Version::THIRD`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub mocks: Option<Arc<TestCase>>,
    /// Higher numbers go first wherever executions wait for each other. This and the next two need [`Version::FOURTH`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: i8,
    /// The labels, which its states may change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: Labels,
    /// The `traceparent` of the span that has started it. The parent is 0 if the trace begins here.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trace_parent: Option<String>,
}

impl Start {
    /// The same with the names of a child in a map run, whose ARN is `…:mapRun:MACHINE/LABEL:ID`.
    #[must_use]
    pub fn of_child(&self, map_run_arn: &str, name: String) -> Self {
        let (account, run) = map_run_arn.split_once(":mapRun:").unwrap_or_default();
        let machine = run.rsplit_once(':').map_or(run, |(machine, _)| machine);
        Self {
            arn: format!("{account}:execution:{machine}:{name}"),
            name,
            machine_arn: format!("{account}:stateMachine:{machine}"),
            ..self.clone()
        }
    }
}

/// What one step needs, and the events that it writes.
pub struct Step<'a> {
    /// The definition that the execution started with.
    pub definition: &'a Definition,
    /// The time of all that happens in the step.
    pub now: Millis,
    /// The newest form that the step may give to the execution, since all nodes can read it.
    pub version: Version,
    /// Randomness and JSONata.
    pub host: &'a mut dyn Host,
    /// The step appends its events.
    pub events: Vec<Event>,
    /// The step counts the retries that it begins, which are no events.
    pub retries: u64,
}

/// Whether an execution runs, or how it ended. An execution that compensates is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Status {
    /// It has not ended.
    Running,
    /// It reached an end of its definition.
    Succeeded,
    /// Nothing caught an error.
    Failed,
    /// It took longer than its `TimeoutSeconds`.
    TimedOut,
    /// Somebody stopped it.
    Aborted,
}

impl Status {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "RUNNING",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::TimedOut => "TIMED_OUT",
            Self::Aborted => "ABORTED",
        }
    }
}

/// What users can learn about an execution.
#[derive(Clone, Debug)]
pub struct Description {
    /// What it started with.
    pub start: Start,
    /// Whether it runs.
    pub status: Status,
    /// When it started.
    pub started: Millis,
    /// When it ended.
    pub stopped: Option<Millis>,
    /// Its output, if it succeeded.
    pub output: Option<String>,
    /// The name of the error that ended it.
    pub error: Option<String>,
    /// The cause of that error.
    pub cause: Option<String>,
    /// How often it was redriven.
    pub redrive_count: u64,
    /// When it was last redriven.
    pub redriven: Option<Millis>,
    /// Why it cannot be redriven.
    pub not_redrivable: Option<&'static str>,
    /// The id of its last event.
    pub event_count: u64,
    /// The states that it is in, each once.
    pub active_states: Vec<String>,
    /// `{status, done, total, operations}`, if there is or was something to compensate.
    pub compensation: Option<Value>,
}

/// Something that happens to an execution.
#[derive(Clone, Debug)]
pub enum Input {
    /// Fires all that is due.
    Tick,
    /// Before a tick: postpones the timeouts that are due because of an outage.
    Outage {
        /// The latest one.
        outage: Outage,
        /// The only task that it has hit, if it has not hit all.
        task: Option<TaskId>,
    },
    /// Trouble of the engine has cut a call off. Unless the call then leaves the agenda, the engine makes it again.
    Interrupted {
        /// The call.
        task: TaskId,
        /// What is known of its request.
        verdict: Verdict,
    },
    /// A worker takes an activity's task.
    Claim {
        /// The task.
        task: TaskId,
        /// The worker's name.
        worker: Option<String>,
    },
    /// The answer to a claim never reached its worker, so the task is offered again.
    Release(TaskId),
    /// A claim was not confirmed in time. The task is offered again, though its worker may have begun it.
    Lapse(TaskId),
    /// `SendTaskHeartbeat`.
    Heartbeat(TaskId),
    /// `SendTaskSuccess`. May arrive before the call that carries the token has returned.
    Succeed {
        /// The task.
        task: TaskId,
        /// Its result as JSON.
        output: String,
    },
    /// `SendTaskFailure`.
    Fail {
        /// The task.
        task: TaskId,
        /// The error's name.
        error: Option<String>,
        /// The error's cause.
        cause: Option<String>,
    },
    /// A call has returned.
    Returned {
        /// The call.
        task: TaskId,
        /// Its result.
        outcome: Result<Value, CallFailure>,
    },
    /// `StopExecution`. Does not disturb a compensation; with the error `Quorate.Skip`, skips the operation that is parked.
    Stop {
        /// The error's name.
        error: Option<String>,
        /// The error's cause.
        cause: Option<String>,
    },
    /// The parent gives the execution up. That stops it, unless it is past its pivot.
    Recall,
    /// `ParkExecution`: holds a compensation until a person redrives it.
    Park {
        /// Why, for the person who finds it.
        reason: Option<String>,
    },
    /// `RedriveExecution`. Also resumes a parked compensation.
    Redrive,
    /// A queued execution has its turn.
    Admit,
    /// A signal arrives. Needs [`Version::FOURTH`].
    Signal(Signal),
    /// The function of a workflow that is code has gone on. Needs [`Version::FOURTH`].
    Decide {
        /// What has let it go on.
        basis: Basis,
        /// What it has done.
        decision: Arc<Decision>,
    },
    /// `UpdateMapRun`.
    UpdateMapRun {
        /// The map run.
        arn: String,
        /// The new `MaxConcurrency`.
        concurrency_max: Option<u64>,
        /// The new `ToleratedFailureCount`.
        tolerated_count: Option<u64>,
        /// The new `ToleratedFailurePercentage`.
        tolerated_percentage: Option<f64>,
    },
}

/// What gives a worker the right to a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Basis {
    /// It has this decision task.
    Task(TaskId),
    /// It has just reported the result of this command.
    Result(u64),
}

/// Why an input does not apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The task has ended, or somebody else has claimed it.
    TaskGone,
    /// The execution cannot be redriven, for this reason.
    NotRedrivable(&'static str),
    /// The execution or the map run has ended.
    Ended,
    /// The execution does not compensate.
    NotCompensating,
    /// The execution has no such map run.
    NoSuchMapRun,
    /// A signal with this id has arrived before.
    Repeated,
    /// Too many signals wait, or too long ones.
    InboxFull,
}

/// How a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CallFailure {
    /// The name that `Retry` and `Catch` match.
    pub error: String,
    /// The reason, for people.
    pub cause: String,
    /// The call may have taken effect, whatever its error is called. Otherwise [`Callee::verdict`](super::Callee::verdict) decides.
    pub is_unknown: bool,
}

/// What the engine must do for an execution. One that has ended may still have calls, which release what it held.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Agenda {
    /// When to apply [`Input::Tick`].
    pub due: Option<Millis>,
    /// The tasks to offer to workers, each with its queue: the ARN of its activity, or of its state machine with `/BUILD`.
    pub activities: Vec<(TaskId, String)>,
    /// The calls to make.
    pub calls: Vec<TaskId>,
}

/// What a worker gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActivityTask {
    /// The arguments as JSON.
    pub input: String,
    /// The same for all attempts of one operation.
    pub operation_id: String,
    /// Whether a worker has claimed it before.
    pub was_claimed: bool,
    /// For a task of a build.
    pub code: Option<CodeTask>,
}

/// Something that the engine does at least once, for as long as it is on the agenda. The engine cancels a call that
/// leaves the agenda. So each is idempotent, and may wait for days.
#[derive(Clone, PartialEq, Debug)]
pub enum Call {
    /// Calls a service or function. The result of `states:startExecution.sync` has `ExecutionArn`. Also serves
    /// `ItemReader`, and `ResultWriter`, which gets `Results` among its parameters.
    Invoke {
        /// What to call.
        resource: Resource,
        /// The evaluated arguments.
        parameters: Value,
        /// The same for all attempts of one operation.
        operation_id: String,
        /// Counts the earlier calls that were refused. So a call that may have had an effect is repeated unchanged.
        attempt: u64,
        /// The role in the state's `Credentials`.
        role_arn: Option<String>,
    },
    /// Waits until this execution has ended. Returns what `DescribeExecution` answers, with keys in PascalCase and
    /// dates in milliseconds. Given the handle of a job, waits for that job and returns the task's result.
    AwaitExecution(String),
    /// Stops this execution. Only [`Version::FIRST`] has it, in place of [`Call::StopNested`].
    StopExecution(String),
    /// Stops the execution that an attempt of a `.sync` task has started or may still start, and waits for its end. Returns
    /// `{"Status": ...}`, or null if there is none.
    StopNested {
        /// As in that [`Call::Invoke`].
        operation_id: String,
        /// As in that [`Call::Invoke`].
        attempt: u64,
        /// The execution or the handle of the job, if that call has returned.
        arn: Option<String>,
        /// Otherwise its parameters.
        parameters: Value,
    },
    /// Starts a child of a distributed `Map` unless it exists, and then does as [`Call::AwaitExecution`].
    RunChild {
        /// The map run.
        map_run_arn: String,
        /// The child's name.
        name: String,
        /// The child's first state.
        start_at: String,
        /// The child's input as JSON.
        input: String,
        /// The child is an express execution.
        is_express: bool,
        /// If the child has ended without success, it runs again.
        redrives: bool,
    },
    /// Stops a child of a distributed `Map`, also one that may still start, and waits for its end. If that was not an abort, returns
    /// the same as [`Call::RunChild`].
    StopChild {
        /// The map run.
        map_run_arn: String,
        /// The child's name.
        name: String,
        /// The child's first state. [`Version::FIRST`] has none: it stops only a child that exists, and does not wait.
        start_at: Option<String>,
        /// The child's input as JSON.
        input: String,
        /// The child is an express execution.
        is_express: bool,
    },
    /// Counts the dataset of a map run, or reads its next window.
    Read(Reading),
    /// Returns the next entries of [`Shelf::Failed`](super::Shelf::Failed) as an array of strings, which is empty only at the end.
    ReadFailures {
        /// The map run's number in the spool.
        run: u64,
        /// The least number of a child.
        from: u64,
    },
    /// Returns an entry of [`Shelf::Undos`](super::Shelf::Undos) as a string, or null if there is none.
    ReadUndos {
        /// The number of the function's run in the spool.
        run: u64,
        /// The number of the entry.
        page: u64,
    },
    /// Writes the results of a map run to S3.
    Export(Box<Export>),
    /// Registers an operation that has `OperationId` or `Affects` in the cluster's table. Waits while a serial resource
    /// is in use or another execution runs the same id. Returns `{"Others": [...]}` with the arguments of unfinished
    /// operations to merge with, or `{"Result": ...}` if the id has a recorded result. Fails with `Quorate.Conflict`
    /// or `Quorate.Compensated`.
    Begin {
        /// The operation.
        operation_id: String,
        /// Its arguments.
        arguments: Value,
        /// The resources that it affects.
        affects: Vec<(String, Rule)>,
    },
    /// Moves an operation along its life cycle; a final state releases its resources. May overtake or replace a
    /// cancelled [`Call::Begin`], and may skip states.
    Record {
        /// The operation.
        operation_id: String,
        /// Its new state.
        state: OperationState,
        /// Its result, unless that is recorded already.
        result: Option<Value>,
    },
    /// Waits for a lock. Returns `{"Fence": n}`.
    Lock {
        /// The lock.
        name: String,
        /// Tells apart the states of one execution.
        owner: u64,
    },
    /// Releases a lock, or gives up waiting for it.
    Unlock {
        /// The lock.
        name: String,
        /// As in [`Call::Lock`].
        owner: u64,
    },
}

/// How an operation combines with the unfinished operations of other executions on the same resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Rule {
    /// Both go on.
    Commute,
    /// It waits for them.
    Serial,
    /// It fails.
    Reject,
    /// It goes on with merged arguments.
    Merge,
}

/// The life cycle of an operation, which is a graph without cycles.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OperationState {
    /// It may be on its way.
    Started,
    /// It may or may not have taken effect.
    Unknown,
    /// It took effect, and may still be undone.
    Done,
    /// It had no effect, or nobody will find out.
    Failed,
    /// It is being undone.
    Compensating,
    /// It waits for a person.
    Parked,
    /// It was undone.
    Compensated,
    /// It took effect for good.
    Confirmed,
}

impl OperationState {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Started => "STARTED",
            Self::Unknown => "UNKNOWN",
            Self::Done => "DONE",
            Self::Failed => "FAILED",
            Self::Compensating => "COMPENSATING",
            Self::Parked => "PARKED",
            Self::Compensated => "COMPENSATED",
            Self::Confirmed => "CONFIRMED",
        }
    }

    /// Whether a path of at least one edge leads to `next`.
    pub fn may_become(self, next: Self) -> bool {
        let edges: &[Self] = match self {
            Self::Started => &[Self::Done, Self::Failed, Self::Unknown],
            Self::Unknown => &[Self::Done, Self::Failed, Self::Compensating, Self::Parked],
            Self::Done => &[Self::Compensating, Self::Confirmed],
            Self::Compensating => &[Self::Parked, Self::Compensated],
            Self::Parked => &[Self::Compensated, Self::Failed],
            Self::Failed | Self::Compensated | Self::Confirmed => &[],
        };
        edges.iter().any(|&state| state == next || state.may_become(next))
    }
}
