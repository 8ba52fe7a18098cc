//! Waits for the job of a `.sync` task, or stops it. The interpreter stores the job's [`Handle`], so any head can do either.
//!
//! | a poll finds | then |
//! |--------------|------|
//! | a job that runs | the next poll follows, with pauses that double |
//! | throttling, a 5xx, no connection | the same, for as long as the task waits: the job does not depend on the poll |
//! | a refusal, or no such job | the same at first, since a new job may not be listed yet. After [`REFUSALS_MAX`] in a row the task fails |
//! | a job that has ended | its description is the task's result, or the cause of `States.TaskFailed` |
//!
//! Rejected: events in place of polls, as AWS has them. They need a rule in EventBridge and a way back to the cluster.

use std::time::Duration;

use quorate_aws::{Answer, Error};
use quorate_states_language::execution::{CallFailure, JOB_PREFIX, UNSUPPORTED};
use quorate_states_language::json;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::table::{Job, Service};
use super::{AwsTasks, Integration, Principal, dialect, failure, remote};

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// How many polls in a row may be refused. From the first poll on, that takes about a minute.
const REFUSALS_MAX: usize = 9;
/// How long an execution waits for a job that it stops. ECS gives a container two minutes at most.
const STOP_DURATION_MAX: Duration = Duration::from_secs(180);

/// What an execution stores of its job. The names are a stored format.
#[derive(Serialize, Deserialize)]
struct Handle {
    service: String,
    action: String,
    /// The parameters of the actions that describe the job and that stop it.
    identity: Value,
    stop: Option<Value>,
    #[serde(flatten)]
    principal: Principal,
}

/// A job that was submitted.
struct Submitted<'a> {
    aws: &'a AwsTasks,
    author: Option<&'a str>,
    service: &'static Service,
    job: &'static Job,
    handle: Handle,
}

enum Progress {
    Running,
    Succeeded(Value),
    Failed(Value),
}

/// Why a request about a job has no answer.
enum Setback {
    Passing,
    Refused(CallFailure),
}

impl Integration<'_> {
    /// The handle of the job that was submitted with this result.
    pub(super) fn handle(&self, job: &Job, result: &Value) -> Result<String, CallFailure> {
        let fill = |template: &str| {
            let template = serde_json::from_str(template).expect("the table has JSON");
            filled(template, [result, &self.invocation.parameters]).ok_or_else(|| {
                CallFailure::unknown("States.TaskFailed", format!("The answer names no job: {}", json::text(result)))
            })
        };
        let identity = fill(job.identity)?;
        let stop = job.stop.map(|(_, template)| fill(template)).transpose()?;
        let principal = Principal::of(self.invocation);
        let handle =
            Handle { service: self.service.name.to_owned(), action: job.action.to_owned(), identity, stop, principal };
        Ok(format!("{JOB_PREFIX}{}", json!(handle)))
    }
}

/// Does what [`quorate_herd::Tasks::await_job`] says.
pub async fn await_job(aws: &AwsTasks, handle: &str, author: Option<&str>) -> Result<Value, CallFailure> {
    let submitted = Submitted::new(aws, handle, author)?;
    let mut refusals = 0;
    let mut pause = FIRST_PAUSE;
    loop {
        match submitted.poll().await {
            Ok(Progress::Succeeded(result)) => return Ok(result),
            Ok(Progress::Failed(description)) => {
                return Err(CallFailure::unknown("States.TaskFailed", json::text(&description)));
            }
            Ok(Progress::Running) => refusals = 0,
            Err(Setback::Passing) => {}
            Err(Setback::Refused(_)) if refusals + 1 < REFUSALS_MAX => refusals += 1,
            Err(Setback::Refused(failure)) => return Err(CallFailure { is_unknown: true, ..failure }),
        }
        pause = rest(pause).await;
    }
}

/// Does what [`quorate_herd::Tasks::stop_job`] says.
pub async fn stop_job(aws: &AwsTasks, handle: &str, author: Option<&str>) -> Value {
    let stopped = timeout(STOP_DURATION_MAX, async { Submitted::new(aws, handle, author)?.stop().await }).await;
    let why = match stopped {
        Ok(Ok(Progress::Succeeded(_))) => return json!({"Status": "SUCCEEDED"}),
        Ok(Ok(_)) => return Value::Null,
        Ok(Err(CallFailure { error, cause, .. })) => format!("{error}: {cause}"),
        Err(_) => format!("it has not ended within {} s", STOP_DURATION_MAX.as_secs()),
    };
    tracing::warn!("a workflow has given up {handle}, which may still run, so stop it yourself: {why}");
    Value::Null
}

impl<'a> Submitted<'a> {
    fn new(aws: &'a AwsTasks, text: &str, author: Option<&'a str>) -> Result<Self, CallFailure> {
        let unknown = || CallFailure::unknown(UNSUPPORTED, format!("this node cannot follow {text}"));
        let handle: Handle = serde_json::from_str(text.trim_start_matches(JOB_PREFIX)).map_err(|_| unknown())?;
        let service = Service::named(&handle.service)
            .or(Some(&remote::STATES).filter(|it| it.name == handle.service))
            .ok_or_else(unknown)?;
        let job = service.job(&handle.action).ok_or_else(unknown)?;
        Ok(Self { aws, author, service, job, handle })
    }

    /// Asks the service to stop the job unless it has ended, and waits for its end.
    async fn stop(&self) -> Result<Progress, CallFailure> {
        let Some(((action, _), parameters)) = self.job.stop.zip(self.handle.stop.as_ref()) else {
            return Ok(Progress::Running);
        };
        let (mut is_asked, mut refusal, mut pause) = (false, None, FIRST_PAUSE);
        loop {
            // A poll follows a refused stop, because services refuse to stop a job that has just ended.
            match (self.poll().await, refusal.take()) {
                (Ok(ended @ (Progress::Succeeded(_) | Progress::Failed(_))), _) => return Ok(ended),
                (_, Some(failure)) => return Err(failure),
                (Err(Setback::Refused(failure)), _) if is_asked => return Err(failure),
                _ => {} // it may run
            }
            if !is_asked {
                match self.call(action, parameters).await {
                    Ok(_) => is_asked = true,
                    Err(Setback::Refused(failure)) => refusal = Some(failure),
                    Err(Setback::Passing) => {}
                }
            }
            pause = rest(pause).await;
        }
    }

    async fn poll(&self) -> Result<Progress, Setback> {
        let Job { describe, status, succeeded, failed, result, .. } = self.job;
        let answer = self.call(describe, &self.handle.identity).await?;
        let Some(status) = answer.result.pointer(status).and_then(Value::as_str) else {
            let cause =
                format!("The service does not list the job {}: {}", self.handle.identity, json::text(&answer.result));
            return Err(Setback::Refused(CallFailure::unknown("States.TaskFailed", cause)));
        };
        let has_succeeded = succeeded.contains(&status);
        if !has_succeeded && !failed.contains(&status) {
            return Ok(Progress::Running);
        }
        let mut description = match result {
            Some(pointer) => answer.result.pointer(pointer).cloned().unwrap_or_default(),
            None => answer.with_metadata(),
        };
        dialect::job_result(self.service.name, &self.handle.identity, &mut description);
        if has_succeeded && self.job.action == remote::START_WITH_JSON {
            remote::parse_data(&mut description);
        }
        if has_succeeded && (self.service.name != "ecs" || dialect::has_exited_well(&description)) {
            Ok(Progress::Succeeded(description))
        } else {
            Ok(Progress::Failed(description))
        }
    }

    async fn call(&self, action: &str, parameters: &Value) -> Result<Answer, Setback> {
        match self.aws.permit(self.service.sdk, self.author).await {
            Ok(()) => {}
            Err(failure) if failure.error == "Quorate.Unavailable" => return Err(Setback::Passing),
            Err(failure) => return Err(Setback::Refused(failure)),
        }
        self.aws.call_for(&self.handle.principal, self.service.sdk, action, parameters).await.map_err(|error| {
            match &error {
                Error::Unsent(_) | Error::Broken(_) => Setback::Passing,
                // The operator replaces a temporary key that has expired.
                Error::Refused(refusal)
                    if refusal.status >= 500 || refusal.is_throttling() || refusal.code.starts_with("ExpiredToken") =>
                {
                    Setback::Passing
                }
                _ => Setback::Refused(failure(self.service, error)),
            }
        })
    }
}

/// Sleeps, and returns the next pause.
async fn rest(pause: Duration) -> Duration {
    sleep(pause).await;
    (pause * 2).min(PAUSE_MAX)
}

/// A template with each pointer replaced by the text that the first source has there.
fn filled(template: Value, sources: [&Value; 2]) -> Option<Value> {
    match template {
        Value::String(pointer) if pointer.starts_with('/') => {
            sources.into_iter().find_map(|source| source.pointer(&pointer).filter(|id| id.is_string())).cloned()
        }
        Value::Array(items) => items.into_iter().map(|item| filled(item, sources)).collect(),
        Value::Object(members) => {
            members.into_iter().map(|(name, member)| Some((name, filled(member, sources)?))).collect()
        }
        other => Some(other),
    }
}
