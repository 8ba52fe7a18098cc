//! What a failed request says about its operation. Only a definite refusal means "not done".
//!
//! A request may be a repetition: after a timeout, after a broken connection, or because another node took the execution over. So there
//! are two kinds of refusal. One comes from the place that remembers operation ids, and covers all requests with that id. The other comes
//! from something in front of that place, and covers only this request.
//!
//! [`TABLE`] has the rule for every kind of task. The first row that matches counts, and what no
//! row matches is unknown. So is a timeout, and every failure with [`CallFailure::is_unknown`], by which the code that made the call says
//! that it has seen more than the error's name tells. A new kind of task adds a [`Callee`] and its rows.
//!
//! A failure after the result has arrived, such as one of `ResultSelector`, never gets here: the operation is done.
//!
//! Rejected: listing the errors that are unknown, because an error that nobody thought of would then skip an undo.
//! Source: "The Idempotency-Key HTTP Header Field" (IETF draft) for 409 and 422.

use alloc::format;
use alloc::string::ToString;

use self::Callee::{Aws, Commit, Function, Http, Keys, Worker, Workflows};
use self::Verdict::{NotDone, TurnedAway, Unknown};
use super::CallFailure;
use crate::definition::Resource;

/// The error of a task that this cluster cannot run. Only a catcher that names it catches it.
pub const UNSUPPORTED: &str = "Quorate.Unsupported";
/// The error of `quorate worker` for a command that a signal has ended.
pub const WORKER_KILLED: &str = "Quorate.Worker.Killed";
/// Its error for any other command that has failed. In `ErrorEquals` it also matches [`WORKER_KILLED`].
pub const WORKER_FAILED: &str = "Quorate.Worker.Failed";

/// What a failure says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// No request with this operation id has had an effect.
    NotDone,
    /// This request has had no effect. An earlier one may have.
    TurnedAway,
    /// This request may have had an effect.
    Unknown,
}

/// The kind of worker or service that has reported a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Callee {
    /// The worker of an activity, or the holder of a task token.
    Worker,
    /// `http:invoke`.
    Http,
    /// A Lambda function, or the service that runs it.
    Function,
    /// `quorate:txn`, and the tasks on services, which are keys.
    Keys,
    /// `quorate:commit`.
    Commit,
    /// `states:startExecution`, `aws-sdk:sfn:*`, and the tasks on signals.
    Workflows,
    /// Any other service of AWS, through an optimized integration or `aws-sdk:`.
    Aws,
    /// A service without rows of its own.
    Other,
}

/// The callees, the errors, and what these say. A `*` at either end stands for any text.
type Row = (&'static [Callee], &'static [&'static str], Verdict);

const CALLS: &[Callee] = &[Http, Function, Keys, Commit, Workflows, Aws, Callee::Other];

#[rustfmt::skip]
const TABLE: &[Row] = &[
    // The node has not sent the request. Parameters that are not valid were not valid before, either.
    (CALLS, &["States.Runtime"], NotDone),
    (CALLS, &["States.Permissions", UNSUPPORTED, "Quorate.Unavailable", "Quorate.Refused"], TurnedAway),

    (&[Http], &["States.Http.StatusCode.400", "States.Http.StatusCode.402", "States.Http.StatusCode.422"], NotDone),
    (&[Http], &[
        "States.Http.Socket", "Events.ConnectionResource.*",
        "States.Http.StatusCode.401", "States.Http.StatusCode.403", "States.Http.StatusCode.404", "States.Http.StatusCode.405",
        "States.Http.StatusCode.407", "States.Http.StatusCode.408", "States.Http.StatusCode.410", "States.Http.StatusCode.411",
        // The first request may be what has changed the precondition.
        "States.Http.StatusCode.412", "States.Http.StatusCode.413", "States.Http.StatusCode.414", "States.Http.StatusCode.415",
        "States.Http.StatusCode.421", "States.Http.StatusCode.428", "States.Http.StatusCode.429", "States.Http.StatusCode.431",
    ], TurnedAway),

    (&[Function], &[
        "Lambda.SdkClientException", "Lambda.InvalidParameterValueException", "Lambda.ResourceNotFoundException",
        "Lambda.TooManyRequestsException", "Lambda.AWSLambdaException",
        "Lambda.InvalidRequestContentException", "Lambda.RequestTooLargeException", "Lambda.UnsupportedMediaTypeException",
        "Lambda.RecursiveInvocationException",
        // Lambda could not start the function.
        "Lambda.ResourceConflictException", "Lambda.ResourceNotReadyException", "Lambda.SnapStart*", "Lambda.InvalidRuntimeException",
        "Lambda.InvalidZipFileException", "Lambda.InvalidSubnetIDException", "Lambda.InvalidSecurityGroupIDException",
        "Lambda.SubnetIPAddressLimitReachedException", "Lambda.ENI*", "Lambda.EC2*", "Lambda.EFS*", "Lambda.KMS*",
    ], TurnedAway),
    // An error of its own is a function's or a worker's refusal. These names are not its own: it has timed out, crashed, or passes on
    // the failure of something that it has called.
    (&[Function, Worker], &[
        "Lambda.*", "Sandbox.*", "Runtime.*", "Function.*", "Extension.*", "States.Http.*", "States.Timeout", "States.HeartbeatTimeout",
        "States.DataLimitExceeded", "States.Permissions", "Quorate.Unknown", "Quorate.Unavailable", "Quorate.Worker.InvalidOutput",
        WORKER_KILLED,
    ], Unknown),
    // A worker's library has not called the function, which alone knows of earlier requests.
    (&[Worker], &["Quorate.Worker.InvalidInput"], TurnedAway),
    (&[Function, Worker], &["*"], NotDone),

    // A service remembers no ids, so an earlier request may have found it in another state.
    (&[Keys], &["Quorate.Service.*"], TurnedAway),

    (&[Commit], &["Quorate.Commit.Invalid", "Quorate.Commit.Rejected", "Quorate.Commit.Conflict", "Quorate.Commit.Unavailable"], NotDone),

    // A start recognizes its own execution before it finds the name taken.
    (&[Workflows], &[
        "StepFunctions.ExecutionAlreadyExistsException", "StepFunctions.InvalidArnException", "StepFunctions.InvalidNameException",
        "StepFunctions.InvalidExecutionInputException",
        "Sfn.ExecutionAlreadyExistsException", "Sfn.InvalidArnException", "Sfn.InvalidNameException", "Sfn.InvalidExecutionInputException",
    ], NotDone),
    (&[Workflows], &[
        "StepFunctions.OutcomeUnknownException", "StepFunctions.InternalFailureException",
        "Sfn.OutcomeUnknownException", "Sfn.InternalFailureException",
    ], Unknown),
    // Our own API promises that its other errors change nothing.
    (&[Workflows], &["StepFunctions.*", "Sfn.*"], TurnedAway),

    // ECS has found no place for the task, and says so to each request with this client token.
    (&[Aws], &["AmazonECS.Unknown"], NotDone),
    // Some services give these errors a status below 500. A job that has failed (`States.TaskFailed`) may have done a part of its work.
    (&[Aws], &["*Internal*", "*Timeout*", "*InProgress*", "States.*"], Unknown),
    // Most actions remember no id, so a refusal says nothing about an earlier request: a condition may fail, and a name may be taken,
    // because that request has succeeded. The caller marks each 5xx, lost answer and partial success as unknown.
    (&[Aws], &["*Exception", "EventBridge.FailedEntry", "ApiGateway.*"], TurnedAway),
];

impl Callee {
    /// The callee that answers a call of this resource.
    pub fn of(resource: &Resource) -> Self {
        match resource {
            Resource::Activity(_) => Worker,
            Resource::Lambda(_) => Function,
            Resource::Service { service, operation, .. } => match (service.as_str(), operation.as_str()) {
                ("http", "invoke") => Http,
                ("lambda", "invoke") => Function,
                ("quorate", "txn" | "changeService" | "readVerdict") => Keys,
                ("quorate", "commit") => Commit,
                ("states", "startExecution") | ("aws-sdk:sfn", _) | ("quorate", "sendSignal" | "waitForSignal") => {
                    Workflows
                }
                _ if service.starts_with("arn:") => Self::Other,
                _ => Aws,
            },
        }
    }

    /// Whether it lies outside the cluster, so that only the callee can keep a repeated call from having a second effect.
    pub fn is_external(self) -> bool {
        matches!(self, Http | Function | Aws | Self::Other)
    }

    /// What an error with this name says.
    pub fn verdict(self, error: &str) -> Verdict {
        let matches = |pattern: &&str| fits(pattern, error);
        let row = TABLE.iter().find(|(callees, errors, _)| callees.contains(&self) && errors.iter().any(matches));
        row.map_or(Unknown, |(.., verdict)| *verdict)
    }
}

impl Verdict {
    /// What a status other than 2xx says, from any server that speaks HTTP.
    pub fn of_status(status: u16) -> Self {
        Http.verdict(&format!("States.Http.StatusCode.{status}"))
    }
}

impl CallFailure {
    /// A failure whose name tells whether it had an effect.
    pub fn new(error: &str, cause: impl ToString) -> Self {
        Self { error: error.into(), cause: cause.to_string(), is_unknown: false }
    }

    /// A failure that may have had an effect, whatever its name.
    pub fn unknown(error: &str, cause: impl ToString) -> Self {
        Self { is_unknown: true, ..Self::new(error, cause) }
    }

    /// What this failure says.
    pub fn verdict(&self, callee: Callee) -> Verdict {
        if self.is_unknown { Unknown } else { callee.verdict(&self.error) }
    }

    /// Whether a connection has broken or timed out, as it does when the caller stands still.
    pub fn is_of_connection(&self) -> bool {
        let errors = ["States.Http.Socket", "*.SdkClientException", "Quorate.Commit.Unavailable"];
        errors.iter().any(|pattern| fits(pattern, &self.error))
    }

    /// This failure, for a call that somebody may have made before without reporting its outcome.
    #[must_use]
    pub fn of_repeated_call(self, callee: Callee) -> Self {
        Self { is_unknown: self.verdict(callee) != NotDone, ..self }
    }
}

fn fits(pattern: &str, error: &str) -> bool {
    let stem = pattern.trim_matches('*');
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => error.contains(stem),
        (true, false) => error.ends_with(stem),
        (false, true) => error.starts_with(stem),
        (false, false) => error == stem,
    }
}

/// Whether a repeated request that fails with this error will never tell what the first one did.
pub(super) fn is_dead_end(callee: Callee, error: &str) -> bool {
    let errors = ["States.TaskFailed", "*ConditionalCheckFailed*", "*AlreadyExists*", "*ParameterMismatch*"];
    callee == Aws && errors.iter().any(|pattern| fits(pattern, error))
}

/// Whether servers also answer with this refusal when they know the id, but from a request with other arguments.
pub(super) fn may_mean_other_arguments(error: &str) -> bool {
    ["States.Http.StatusCode.400", "States.Http.StatusCode.422"].contains(&error)
}

/// Whether a server that is working has chosen this answer, and so may give it to every repetition.
pub(super) fn may_be_final_answer(callee: Callee, error: &str) -> bool {
    let passing = ["Quorate.*", "*SdkClient*", "*Throttl*", "*TooManyRequests*", "*Exceeded*", "*Unavailable*"];
    match error.strip_prefix("States.Http.StatusCode.").or_else(|| error.strip_prefix("ApiGateway.")) {
        _ if callee == Aws && passing.iter().any(|pattern| fits(pattern, error)) => false,
        Some(status) => !status.starts_with('5') && !["408", "429"].contains(&status),
        None => callee == Aws && Aws.verdict(error) == TurnedAway,
    }
}
