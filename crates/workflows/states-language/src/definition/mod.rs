//! A definition of a state machine, parsed and validated. Whatever can be known before an execution is checked here, so the interpreter
//! never meets a missing state or an expression that does not parse.
//!
//! Source: the Amazon States Language specification, and the developer guide of AWS Step Functions.

mod choice;
mod code;
mod compensation;
mod duplicates;
mod flow;
mod machine;
mod map;
mod object;
mod outline;
mod parser;
mod state;
mod task;
mod templates;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::expression::{Condition, Path, ReferencePath, Template};

pub use code::{BUILD_BYTES_MAX, CODE_STATE, Declared, STEP_SUFFIX, is_build};
pub use machine::{DEFINITION_BYTES_MAX, NESTING_MAX, STATES_MAX};
pub use outline::Outline;
pub use parser::Diagnostic;

/// A valid definition.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The first state.
    pub start_at: String,
    /// All states by name, including those within `Parallel` and `Map` states. Names are unique in the whole definition.
    pub states: BTreeMap<String, State>,
    /// `TimeoutSeconds` of an execution.
    pub timeout_seconds: Option<u64>,
    /// When completed steps are compensated.
    pub saga: Saga,
    /// The variables that each state reads, as `DescribeStateMachine` returns them.
    pub references: BTreeMap<String, Vec<String>>,
    /// Each function and service that it calls, with the first place that names it, such as `/States/Save/Resource`.
    pub mentions: Vec<(Resource, String)>,
    /// The places of the strings that are constants only because of the spaces around their `{% %}`.
    pub spaced_braces: Vec<String>,
}

/// The language of a state's expressions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Language {
    /// JSONPath with intrinsic functions.
    #[default]
    JsonPath,
    /// JSONata.
    Jsonata,
}

/// A state. A field that its type or language does not have is `None`, empty, or the path `$`.
#[derive(Clone, Debug)]
pub struct State {
    /// The language of its expressions.
    pub language: Language,
    /// `Type`, such as `Wait`.
    pub type_name: &'static str,
    /// What it does.
    pub kind: Kind,
    /// `Next`; `None` if the state ends its branch, or is a `Choice`.
    pub next: Option<String>,
    /// `InputPath`; `None` is `null`.
    pub input_path: Option<Path>,
    /// `Parameters` or `Arguments`. The `Parameters` of a `Map` state are its [`Map::item_selector`].
    pub arguments: Option<Template>,
    /// `ResultSelector`.
    pub result_selector: Option<Template>,
    /// `ResultPath`; `None` is `null`.
    pub result_path: Option<ReferencePath>,
    /// `OutputPath`; `None` is `null`.
    pub output_path: Option<Path>,
    /// `Output`.
    pub output: Option<Template>,
    /// `Assign`, which evaluates to an object of variables.
    pub assign: Option<Template>,
    /// `Retry`.
    pub retriers: Vec<Retrier>,
    /// `Catch`.
    pub catchers: Vec<Catcher>,
    /// `Lock`: the name of a lock that is held while a `Task`, `Parallel` or `Map` state runs.
    pub lock: Option<Template>,
    /// `Labels`, which evaluates to an object before the state is carried out.
    pub labels: Option<Template>,
    /// Only in the picture of code: the commands that have followed this one.
    pub followers: Vec<String>,
}

/// The type of a state, with the fields that only this type has. A pair of fields such as `Seconds` and `SecondsPath` is one
/// [`Template`]; the interpreter checks the type and range of what it evaluates to.
#[derive(Clone, Debug)]
pub enum Kind {
    /// Passes its input or `Result` on.
    Pass(Option<Value>),
    /// Has an effect.
    Task(Box<Task>),
    /// Chooses the next state.
    Choice {
        /// `Choices`.
        rules: Vec<Rule>,
        /// `Default`.
        default: Option<String>,
    },
    /// Waits for a number of seconds.
    WaitFor(Template),
    /// Waits until a timestamp.
    WaitUntil(Template),
    /// Ends its branch successfully.
    Succeed,
    /// Ends its branch with an error.
    Fail {
        /// `Error` or `ErrorPath`.
        error: Option<Template>,
        /// `Cause` or `CausePath`.
        cause: Option<Template>,
    },
    /// Runs branches at the same time. Has the name of each branch's first state.
    Parallel(Vec<String>),
    /// Runs a branch for each item.
    Map(Box<Map>),
    /// Runs a function in a worker. It is the only state of its definition.
    Code {
        /// The build with which new executions begin.
        build: String,
    },
}

/// One of a `Choice` state's rules.
#[derive(Clone, Debug)]
pub struct Rule {
    /// When it applies.
    pub condition: Condition,
    /// `Next`.
    pub next: String,
    /// `Assign`.
    pub assign: Option<Template>,
    /// `Output`.
    pub output: Option<Template>,
}

/// The fields of a `Task` state.
#[derive(Clone, Debug)]
pub struct Task {
    /// Where the state is, such as `/States/Save`.
    pub location: String,
    /// `Resource`.
    pub resource: Resource,
    /// `TimeoutSeconds` or `TimeoutSecondsPath`.
    pub timeout_seconds: Option<Template>,
    /// `HeartbeatSeconds` or `HeartbeatSecondsPath`.
    pub heartbeat_seconds: Option<Template>,
    /// `Credentials`.
    pub credentials: Option<Template>,
    /// `OperationId`, which evaluates to a string.
    pub operation_id: Option<Template>,
    /// `Affects`: each evaluates to the name of a resource.
    pub affects: Vec<Template>,
    /// `Combines`: rules by pattern of resources, in which a final `*` stands for any rest. The first match counts.
    pub combines: Vec<(String, Combines)>,
    /// `Compensate`.
    pub compensate: Option<Compensate>,
    /// `Pivot`: once this task has succeeded, nothing is compensated.
    pub is_pivot: bool,
    /// `AtMostOnce`: only its `Retry` or a person repeats it.
    pub is_at_most_once: bool,
}

/// What a task calls. The names are a stored format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// An activity, by its ARN.
    Activity(String),
    /// A function, by its ARN.
    Lambda(String),
    /// `arn:PARTITION:states:::SERVICE:OPERATION`, with an optional pattern.
    Service {
        /// Such as `states`, `http`, `quorate` or `aws-sdk:sfn`.
        service: String,
        /// Such as `startExecution`, without the pattern.
        operation: String,
        /// When the task ends.
        pattern: Pattern,
    },
}

impl Resource {
    /// Whether it is `quorate:waitForSignal`, which calls nothing.
    pub fn is_signal_wait(&self) -> bool {
        self.is_own("waitForSignal")
    }

    /// Whether it is `quorate:sendSignal`.
    pub fn sends_signal(&self) -> bool {
        self.is_own("sendSignal")
    }

    fn is_own(&self, name: &str) -> bool {
        matches!(self, Self::Service { service, operation, .. } if service == "quorate" && operation == name)
    }
}

/// When a call of a service ends its task. The names are a stored format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    /// With the response.
    RequestResponse,
    /// `.sync`: when the job that it started has ended.
    Sync,
    /// `.sync:2`: the same, with the job's input and output as JSON.
    Sync2,
    /// `.waitForTaskToken`: when somebody returns the token.
    WaitForTaskToken,
}

impl Pattern {
    /// How an ARN with this pattern ends.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::RequestResponse => "",
            Self::Sync => ".sync",
            Self::Sync2 => ".sync:2",
            Self::WaitForTaskToken => ".waitForTaskToken",
        }
    }
}

/// How an operation combines with unfinished operations of other executions on the same resource.
#[derive(Clone, Debug)]
pub enum Combines {
    /// `COMMUTE`: both go on. This is the default.
    Commute,
    /// `SERIAL`: it waits for them.
    Serial,
    /// `REJECT`: it fails with `Quorate.Conflict`.
    Reject,
    /// `{"Merge": …}`: it goes on with the arguments that this evaluates to, from `$operation.arguments` and the list `$operation.others`.
    Merge(Template),
}

/// How a completed task is undone.
#[derive(Clone, Debug)]
pub struct Compensate {
    /// `Resource`.
    pub resource: Resource,
    /// `Parameters` or `Arguments`, with the variable `$operation`: `id`, `arguments` and `result`. By default that variable itself.
    pub arguments: Option<Template>,
    /// `Retry`. Without any, every error is retried for ever, with pauses that grow to five minutes.
    pub retriers: Vec<Retrier>,
    /// `TimeoutSeconds` of one attempt.
    pub timeout_seconds: Option<u64>,
    /// `HeartbeatSeconds`; by default that of the task.
    pub heartbeat_seconds: Option<u64>,
    /// `Unknown`.
    pub unknown: Unknown,
}

/// What happens before an operation is compensated whose outcome is unknown.
#[derive(Clone, Debug)]
pub enum Unknown {
    /// `RETRY`: it is sent again with the same id, until its outcome is known. This is the default.
    Retry,
    /// `QUERY_THEN_UNDO`: the resource of `Query` gets `$operation`, and answers `{"Done": true, "Result": …}` or `{"Done": false}`.
    QueryThenUndo(Resource),
    /// `UNDO_ANYWAY`: the compensation accepts that the operation may never have happened.
    UndoAnyway,
    /// `PARK`: a person decides.
    Park,
}

/// `Saga`: after which ends of an execution its completed steps are compensated. By default after all three.
#[derive(Clone, Copy, Debug)]
pub struct Saga {
    /// `OnFailure` is `COMPENSATE`, not `KEEP`.
    pub on_failure: bool,
    /// `OnAbort`.
    pub on_abort: bool,
    /// `OnTimeout`.
    pub on_timeout: bool,
}

/// The fields of a `Map` state.
#[derive(Clone, Debug)]
pub struct Map {
    /// The first state of `ItemProcessor` or `Iterator`.
    pub start_at: String,
    /// `Mode` and `ExecutionType`.
    pub mode: Mode,
    /// `ItemsPath` or `Items`.
    pub items: Option<Template>,
    /// `ItemSelector` or `Parameters`.
    pub item_selector: Option<Template>,
    /// `MaxConcurrency`.
    pub concurrency_max: Option<Template>,
    /// `ToleratedFailureCount`.
    pub tolerated_failure_count: Option<Template>,
    /// `ToleratedFailurePercentage`.
    pub tolerated_failure_percentage: Option<Template>,
    /// `Label`.
    pub label: Option<String>,
    /// `ItemReader`.
    pub item_reader: Option<ItemReader>,
    /// `ItemBatcher`.
    pub item_batcher: Option<ItemBatcher>,
    /// `ResultWriter`.
    pub result_writer: Option<ResultWriter>,
}

/// Where the iterations of a `Map` state run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Within the execution.
    Inline,
    /// Each as a standard execution.
    Standard,
    /// Each as an express execution.
    Express,
}

/// Where a `Map` state gets its items.
#[derive(Clone, Debug)]
pub struct ItemReader {
    /// `Resource`.
    pub resource: Resource,
    /// `Parameters` or `Arguments`.
    pub arguments: Option<Template>,
    /// `ReaderConfig` without the limit on items.
    pub config: Value,
    /// `MaxItems`.
    pub items_max: Option<Template>,
}

impl ItemReader {
    /// The part of `ReaderConfig` that is valid on AWS, but that the interpreter cannot carry out.
    pub fn unsupported_setting(&self) -> Option<&str> {
        self.config["InputType"].as_str().filter(|kind| *kind == "PARQUET")
    }
}

/// How a `Map` state groups its items.
#[derive(Clone, Debug)]
pub struct ItemBatcher {
    /// `MaxItemsPerBatch`.
    pub items_max: Option<Template>,
    /// `MaxInputBytesPerBatch`.
    pub bytes_max: Option<Template>,
    /// `BatchInput`.
    pub input: Option<Template>,
}

/// Where a `Map` state puts its results.
#[derive(Clone, Debug)]
pub struct ResultWriter {
    /// `Resource`.
    pub resource: Option<Resource>,
    /// `Parameters` or `Arguments`.
    pub arguments: Option<Template>,
    /// `WriterConfig`.
    pub config: Value,
}

/// One entry of `Retry`, with its defaults filled in.
#[derive(Clone, Debug)]
pub struct Retrier {
    /// `ErrorEquals`.
    pub errors: Vec<String>,
    /// `IntervalSeconds`.
    pub interval_seconds: u64,
    /// `MaxAttempts`: how often to try again.
    pub attempts_max: u64,
    /// `BackoffRate`.
    pub backoff_rate: f64,
    /// `MaxDelaySeconds`.
    pub delay_seconds_max: Option<u64>,
    /// `JitterStrategy` is `FULL`.
    pub has_jitter: bool,
}

/// One entry of `Catch`.
#[derive(Clone, Debug)]
pub struct Catcher {
    /// `ErrorEquals`.
    pub errors: Vec<String>,
    /// `Next`.
    pub next: String,
    /// `ResultPath`; `None` is `null`.
    pub result_path: Option<ReferencePath>,
    /// `Output`.
    pub output: Option<Template>,
    /// `Assign`.
    pub assign: Option<Template>,
}
