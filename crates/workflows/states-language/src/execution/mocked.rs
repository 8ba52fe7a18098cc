//! Attempts that the execution's test case answers. Such an attempt ends in the step that makes it, so it is never on the agenda, and no
//! engine can make a real call of it.
//!
//! | in the test case | answers | without it |
//! |------------------|---------|------------|
//! | `NAME` | the task, and its repetition by a compensation | the real call |
//! | `NAME (compensation)` | its undo | null if the task is mocked, since there is nothing to undo |
//! | `NAME (resolution)` | the query for its outcome | "not done" if the task is mocked |
//! | `NAME (reader)`, `NAME (writer)` | the `ItemReader` and the `ResultWriter` of a `Map` | the real call |
//!
//! Each name has one counter in an execution, which every invocation advances: a retry, a loop, or another iteration of an inline `Map`.
//! The children of a distributed `Map` share no state, so each counts on from its own index.
//!
//! Source: Step Functions Local 2.0.0 and LocalStack count in this way.

use alloc::format;
use alloc::string::String;

use serde_json::{Value, json};

use super::attempt::Outcome;
use super::branch::{Attempt, BranchId, Phase, Stage, value};
use super::compensation::Purpose;
use super::event::Details;
use super::fault::{Fault, RUNTIME};
use super::map_run::child_index;
use super::run::Run;
use super::{CallFailure, Callee, Execution, TaskId, Verdict};
use crate::definition::{Pattern, Resource};
use crate::mock_file::Response;

/// The members of Lambda's response to `Invoke`.
const INVOCATION_MEMBERS: [&str; 6] =
    ["StatusCode", "Payload", "ExecutedVersion", "LogResult", "SdkHttpMetadata", "SdkResponseMetadata"];

/// What a test case gives in place of a call.
pub(super) type Mocked = Result<Value, Fault>;

impl Execution {
    pub(super) fn is_mocked(&self, name: &str) -> bool {
        self.start.mocks.as_ref().is_some_and(|case| case.mocks(name))
    }

    /// The name under which a test case would answer this task or call.
    pub(crate) fn name_to_mock(&self, task: TaskId) -> Option<String> {
        let is_waiting = |branch: &&super::Branch| {
            branch.call() == Some(task) || branch.attempt().is_some_and(|attempt| attempt.task == task)
        };
        let branch = self.branches.values().find(is_waiting)?;
        Some(match (&branch.phase, self.compensated_task()) {
            (Phase::Reading(_), _) => format!("{} (reader)", branch.state),
            (Phase::Writing(_), _) => format!("{} (writer)", branch.state),
            (_, Some((purpose, task))) => compensator_name(purpose, task),
            (_, None) => branch.state.clone(),
        })
    }

    /// The response to the attempt that a branch is about to make, if it is mocked.
    pub(super) fn mocked_attempt(&mut self, id: BranchId) -> Option<Mocked> {
        self.start.mocks.as_ref()?;
        let Some((purpose, task)) = self.compensated_task() else {
            let name = self.branch(id).state.clone();
            return self.next_mocked(&name);
        };
        let (name, is_task_mocked) = (compensator_name(purpose, task), self.is_mocked(task));
        let default = if purpose == Purpose::Query { json!({"Done": false}) } else { Value::Null };
        self.next_mocked(&name).or(is_task_mocked.then_some(Ok(default)))
    }

    /// The response to the `reader` or the `writer` of a branch's `Map` state, if it is mocked.
    pub(super) fn mocked_transfer(&mut self, id: BranchId, role: &str) -> Option<Result<Value, CallFailure>> {
        let name = format!("{} ({role})", self.branch(id).state);
        let mocked = self.next_mocked(&name)?;
        Some(mocked.map_err(|fault| CallFailure::new(fault.name(), fault.cause.as_deref().unwrap_or_default())))
    }

    fn next_mocked(&mut self, name: &str) -> Option<Mocked> {
        let case = self.start.mocks.as_ref().filter(|case| case.mocks(name))?;
        let first = self.start.start_at.as_ref().and_then(|_| child_index(&self.start.name));
        let count = self.mocked_invocations.entry(name.into()).or_insert(first.unwrap_or(0));
        let invocation = *count;
        *count += 1;
        Some(match case.response(name, invocation) {
            Some(Response::Return(result)) => Ok(value(result)),
            Some(Response::Throw { error, cause }) => Err(Fault::reported(error.clone(), cause.clone())),
            None => {
                let case = &case.name;
                let cause = format!("The test case '{case}' has no response for invocation {invocation} of '{name}'.");
                Err(Fault::new(RUNTIME, cause))
            }
        })
    }
}

impl Run<'_, '_> {
    /// Ends the attempt that a branch has just made, with the events of a real one.
    pub fn answer_with_mock(&mut self, id: BranchId, attempt: &Attempt, mocked: Mocked) {
        match &attempt.resource {
            Resource::Activity(_) => drop(self.emit(id, "ActivityStarted", Details::new())),
            Resource::Service { pattern, .. } if *pattern != Pattern::RequestResponse => {
                self.submit(id, mocked.as_ref().unwrap_or(&json!({})), Stage::Calling);
            }
            Resource::Lambda(_) | Resource::Service { .. } => {}
        }
        let outcome = match mocked {
            Ok(result) if matches!(attempt.resource, Resource::Lambda(_)) => Outcome::Done(payload_of(result)),
            Ok(result) => Outcome::Done(result),
            Err(fault) => {
                // A thrown error leaves the same doubt as a real one, so that a test shows what a compensation would do.
                let verdict = Callee::of(&attempt.resource).verdict(fault.name());
                if verdict == Verdict::Unknown {
                    self.doubt_operation(id, attempt);
                }
                Outcome::Failed(fault, verdict)
            }
        };
        self.conclude(id, outcome, None);
    }
}

fn compensator_name(purpose: Purpose, task: &str) -> String {
    match purpose {
        Purpose::Resend => task.into(),
        Purpose::Query => format!("{task} (resolution)"),
        Purpose::Undo | Purpose::Ask => format!("{task} (compensation)"),
    }
}

/// The result of a task whose resource is a function. Files for LocalStack give Lambda's whole response there, and files for Step
/// Functions Local only the payload.
fn payload_of(mut result: Value) -> Value {
    let is_response = result.as_object().is_some_and(|members| {
        members.contains_key("StatusCode")
            && members.contains_key("Payload")
            && members.keys().all(|name| INVOCATION_MEMBERS.contains(&name.as_str()))
    });
    if is_response { result["Payload"].take() } else { result }
}
