//! One attempt to carry out a task or a compensation, with its events and its timers.
//!
//! | resource | stages | ends with |
//! |----------|--------|-----------|
//! | activity | `Offered`, `Claimed` | the worker's answer |
//! | function or service | `Calling` | the call's result |
//! | `.waitForTaskToken` | `Calling`, `Submitted` | the answer of the token's holder |
//! | `.sync` | `Calling`, `Awaiting` | the end of the execution or the job that the call started, or the answer of the token's holder |
//! | `quorate:waitForSignal` | `Listening` | a signal |
//!
//! The timers start with the event `…Started`: a task that no worker claims never times out, as in AWS.
//!
//! A heartbeat sets its timer a little later than it has to. The next heartbeats then change nothing, and need not be stored, until that
//! *slack* is used up. So no task times out early, and a dead worker is noticed late by at most the slack.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::mem;

use serde_json::Value;

use super::branch::{Answer, Attempt, BranchId, Phase, Stage, Text, Timeouts, text};
use super::event::Details;
use super::fault::{Fault, Origin, TIMEOUT};
use super::run::Run;
use super::task::{has_token, waits_for_token};
use super::{CallFailure, Callee, Execution, JOB_PREFIX, Refusal, TaskId, Verdict, jobs};
use crate::definition::{Pattern, Resource};
use crate::json::{self, DATA_BYTES_MAX};

/// Begins the cause of a worker's result that is no JSON, or beyond its limits.
pub(super) const UNUSABLE: &str = "The task's result is not usable";

/// The slack of a heartbeat is this part of `HeartbeatSeconds`, and at most a minute.
const SLACK_DIVISOR: u64 = 4;
const SLACK_MILLIS_MAX: u64 = 60_000;

/// How an attempt ended.
pub(super) enum Outcome {
    Done(Value),
    Failed(Fault, Verdict),
}

impl Attempt {
    pub fn new(task: TaskId, resource: Resource, arguments: Text, timeouts: Timeouts) -> Self {
        let stage = if matches!(resource, Resource::Activity(_)) { Stage::Offered } else { Stage::Calling };
        let (role_arn, deadline, heartbeat_deadline, early) = (None, None, None, None);
        Self { task, resource, arguments, stage, timeouts, role_arn, deadline, heartbeat_deadline, early, span: None }
    }

    /// Picks the event for an activity, a function or a service, and starts its details.
    fn event(&self, kinds: [&'static str; 3]) -> (&'static str, Details) {
        match &self.resource {
            Resource::Activity(_) => (kinds[0], Details::new()),
            Resource::Lambda(_) => (kinds[1], Details::new()),
            Resource::Service { service, operation, pattern } => {
                let suffix = pattern.suffix();
                let details = Details::new().text("resourceType", service.as_str());
                (kinds[2], details.text("resource", format!("{operation}{suffix}")))
            }
        }
    }

    fn has_token_out(&self) -> bool {
        match self.stage {
            Stage::Claimed | Stage::Released | Stage::Submitted => true,
            Stage::Calling | Stage::Awaiting { .. } => has_token(&self.resource) && self.early.is_none(),
            Stage::Offered | Stage::Listening(_) => false,
        }
    }

    /// Whether the call lasts as long as a function runs. As on AWS, heartbeats are due only after that.
    fn runs_function(&self) -> bool {
        self.stage == Stage::Calling && Callee::of(&self.resource) == Callee::Function
    }

    /// Begins the time for the next heartbeat anew, if one is expected.
    fn renew_heartbeat(&mut self, now: u64) {
        if self.heartbeat_deadline.is_some() {
            self.heartbeat_deadline = self.timeouts.heartbeat_seconds.map(|seconds| now + seconds * 1000);
        }
    }

    /// The resource's pattern; an activity or function is a plain request.
    fn pattern(&self) -> Pattern {
        match self.resource {
            Resource::Service { pattern, .. } => pattern,
            _ => Pattern::RequestResponse,
        }
    }
}

impl Execution {
    /// Whether a worker, or the holder of a token, has this task.
    pub fn is_held(&self, task: TaskId) -> bool {
        self.held_attempt(task).is_some()
    }

    /// Whether somebody has this task, and a heartbeat at this time would tell nothing that its timer does not allow for.
    pub fn has_slack(&self, task: TaskId, now: u64) -> bool {
        self.held_attempt(task).is_some_and(|attempt| {
            let timer = attempt.heartbeat_deadline.zip(attempt.timeouts.heartbeat_seconds);
            timer.is_none_or(|(deadline, seconds)| deadline >= now + seconds * 1000)
        })
    }

    fn held_attempt(&self, task: TaskId) -> Option<&Attempt> {
        let mut attempts = self.branches.values().filter_map(super::Branch::attempt);
        attempts.find(|attempt| attempt.task == task && attempt.has_token_out() && attempt.stage != Stage::Released)
    }
}

impl Run<'_, '_> {
    pub fn make_attempt(&mut self, id: BranchId, mut attempt: Attempt) {
        if let Some(arguments) = jobs::marked(&attempt.resource, &attempt.arguments) {
            attempt.arguments = arguments;
        }
        let (kind, details) = attempt.event(["ActivityScheduled", "LambdaFunctionScheduled", "TaskScheduled"]);
        let (Timeouts { seconds, heartbeat_seconds }, role_arn) = (attempt.timeouts, attempt.role_arn.clone());
        let details = match &attempt.resource {
            Resource::Activity(arn) => details
                .text("resource", arn.as_str())
                .data("input", &attempt.arguments)
                .number("heartbeatInSeconds", heartbeat_seconds),
            Resource::Lambda(arn) => {
                details.text("resource", arn.as_str()).data("input", &attempt.arguments).role(role_arn.as_deref())
            }
            Resource::Service { .. } => details
                .text("region", self.execution.start.arn.split(':').nth(3).unwrap_or_default())
                .text("parameters", attempt.arguments.clone())
                .number("heartbeatInSeconds", heartbeat_seconds)
                .role(role_arn.as_deref()),
        };
        self.emit(id, kind, details.number("timeoutInSeconds", seconds));
        if attempt.stage == Stage::Calling {
            self.start_call(id, &mut attempt);
        }
        attempt.span = self.new_span();
        let mocked = self.execution.mocked_attempt(id).map(|mocked| (mocked, attempt.clone()));
        let listens = attempt.resource.is_signal_wait();
        self.suspend(id, Phase::Attempting(Box::new(attempt)));
        match mocked {
            Some((mocked, attempt)) => self.answer_with_mock(id, &attempt, mocked),
            None if listens => self.listen(id),
            None => {}
        }
    }

    /// Writes the event of a call that is about to be made, and starts its timers.
    pub fn start_call(&mut self, id: BranchId, attempt: &mut Attempt) {
        match attempt.event(["", "LambdaFunctionStarted", "TaskStarted"]) {
            (kind, _) if matches!(attempt.resource, Resource::Lambda(_)) => self.emit(id, kind, Details::NONE),
            (kind, details) => self.emit(id, kind, details),
        };
        attempt.deadline = attempt.timeouts.seconds.map(|seconds| self.after(seconds));
        let heartbeat_seconds = attempt.timeouts.heartbeat_seconds.filter(|_| waits_for_token(&attempt.resource));
        attempt.heartbeat_deadline = heartbeat_seconds.map(|seconds| self.after(seconds));
    }

    pub fn on_claim(&mut self, task: TaskId, worker: Option<String>) -> Result<(), Refusal> {
        let now = self.step.now;
        let (id, attempt) = self.find(task, |attempt| matches!(attempt.stage, Stage::Offered | Stage::Released))?;
        attempt.deadline = attempt.timeouts.seconds.map(|seconds| now + seconds * 1000);
        attempt.heartbeat_deadline = attempt.timeouts.heartbeat_seconds.map(|seconds| now + seconds * 1000);
        if mem::replace(&mut attempt.stage, Stage::Claimed) == Stage::Offered && !self.execution.decides(id) {
            self.emit(id, "ActivityStarted", Details::new().optional("workerName", worker.as_deref()));
        }
        Ok(())
    }

    pub fn on_release(&mut self, task: TaskId) -> Result<(), Refusal> {
        let (_, attempt) = self.find(task, |attempt| attempt.stage == Stage::Claimed)?;
        (attempt.stage, attempt.deadline, attempt.heartbeat_deadline) = (Stage::Released, None, None);
        Ok(())
    }

    pub fn on_heartbeat(&mut self, task: TaskId) -> Result<(), Refusal> {
        let now = self.step.now;
        let (_, attempt) = self.find(task, Attempt::has_token_out)?;
        let millis = attempt.timeouts.heartbeat_seconds.unwrap_or(0) * 1000;
        attempt.renew_heartbeat(now + (millis / SLACK_DIVISOR).min(SLACK_MILLIS_MAX));
        Ok(())
    }

    pub fn on_succeed(&mut self, task: TaskId, output: String) -> Result<(), Refusal> {
        self.on_answer(task, Answer::Success(output.into()))
    }

    pub fn on_fail(&mut self, task: TaskId, error: Option<String>, cause: Option<String>) -> Result<(), Refusal> {
        let Fault { error, cause, .. } = Fault::reported(error, cause);
        self.on_answer(task, Answer::Failure { error, cause })
    }

    fn on_answer(&mut self, task: TaskId, answer: Answer) -> Result<(), Refusal> {
        let (id, attempt) = self.find(task, Attempt::has_token_out)?;
        if attempt.stage == Stage::Calling {
            attempt.early = Some(answer); // the history has `TaskSubmitted` first
            return Ok(());
        }
        match answer {
            Answer::Success(_) if self.execution.decides(id) => return Err(Refusal::TaskGone),
            Answer::Failure { error, cause } if self.execution.decides(id) => {
                self.park_code(&cause.or(error).unwrap_or_default());
            }
            answer => {
                self.wake(id);
                self.answer(id, answer);
            }
        }
        Ok(())
    }

    fn answer(&mut self, id: BranchId, answer: Answer) {
        let parse = if self.execution.code.is_some() { json::parse_as_written } else { json::parse };
        match answer {
            Answer::Success(output) => match parse(&output) {
                Ok(result) => self.conclude(id, Outcome::Done(result), Some(output)),
                Err(reason) => {
                    let fault = Fault::new("States.TaskFailed", format!("{UNUSABLE}: {reason}"));
                    self.conclude(id, Outcome::Failed(fault, Verdict::Unknown), None);
                }
            },
            Answer::Failure { error, cause } => {
                let fault = Fault::reported(error, cause);
                // A job goes on whatever the holder of its token says, so it is stopped.
                let has_job = matches!(self.attempt_mut(id).pattern(), Pattern::Sync | Pattern::Sync2);
                let verdict = if has_job { Verdict::Unknown } else { Callee::Worker.verdict(fault.name()) };
                self.conclude(id, Outcome::Failed(fault, verdict), None);
            }
        }
    }

    pub fn on_called(&mut self, id: BranchId, mut outcome: Result<Value, CallFailure>) {
        let attempt = self.attempt_mut(id);
        let (early, pattern, is_calling) = (attempt.early.take(), attempt.pattern(), attempt.stage == Stage::Calling);
        // The engine waits for that execution and stops it, so the ARN must not be a stranger's word.
        let starts_execution =
            matches!(&attempt.resource, crate::definition::Resource::Service { service, .. } if service == "states");
        let callee = Callee::of(&attempt.resource);
        let awaits_job = matches!(&attempt.stage, Stage::Awaiting { arn, .. } if arn.starts_with(JOB_PREFIX));
        if is_calling
            && let Ok(response) = &mut outcome
            && let Some(handle) = jobs::take_handle(&attempt.resource, response)
        {
            let stage = Stage::Awaiting { call: self.execution.next_id(), arn: handle };
            self.submit(id, response, stage);
            return early.into_iter().for_each(|answer| self.answer(id, answer));
        }
        let outcome = match (outcome, early) {
            (Err(_), Some(answer)) => return self.answer(id, answer),
            (Err(failure), None) => {
                let verdict = if is_calling { failure.verdict(callee) } else { Verdict::Unknown };
                Outcome::Failed(failure.into(), verdict)
            }
            (Ok(result), _) if awaits_job => Outcome::Done(result),
            // A child that has ended without success has undone its own steps.
            (Ok(description), _) if !is_calling => job_result(description, pattern)
                .map_or_else(|fault| Outcome::Failed(fault, Verdict::NotDone), Outcome::Done),
            (Ok(response), early) => match (pattern, response["ExecutionArn"].as_str()) {
                (Pattern::WaitForTaskToken, _) => {
                    self.submit(id, &response, Stage::Submitted);
                    return early.into_iter().for_each(|answer| self.answer(id, answer));
                }
                (Pattern::Sync | Pattern::Sync2, Some(arn)) if starts_execution => {
                    let stage = Stage::Awaiting { call: self.execution.next_id(), arn: arn.into() };
                    self.submit(id, &response, stage);
                    return early.into_iter().for_each(|answer| self.answer(id, answer));
                }
                _ => Outcome::Done(response),
            },
        };
        self.conclude(id, outcome, None);
    }

    pub fn submit(&mut self, id: BranchId, response: &Value, stage: Stage) {
        let now = self.step.now;
        let attempt = self.attempt_mut(id);
        if attempt.runs_function() {
            attempt.renew_heartbeat(now);
        }
        attempt.stage = stage;
        let (kind, mut details) = attempt.event(["TaskSubmitted"; 3]);
        if json::fits(response, DATA_BYTES_MAX) {
            details = details.data("output", &text(response));
        }
        self.emit(id, kind, details);
    }

    pub fn time_out(&mut self, id: BranchId) {
        let now = self.step.now;
        let attempt = self.attempt_mut(id);
        if let Some(answer) = attempt.early.take() {
            return self.answer(id, answer);
        }
        let origin = if attempt.deadline.is_some_and(|at| at <= now) { Origin::Reported } else { Origin::Heartbeat };
        if origin == Origin::Heartbeat && attempt.runs_function() {
            return attempt.renew_heartbeat(now);
        }
        let fault = Fault { error: Some(TIMEOUT.into()), cause: None, origin };
        let attempt = self.take_attempt(id);
        self.end_attempt_span(id, &attempt, Some(TIMEOUT));
        let (kind, details) = attempt.event(["ActivityTimedOut", "LambdaFunctionTimedOut", "TaskTimedOut"]);
        self.emit(id, kind, details.failure(&fault.error, &fault.cause));
        self.cancel(id, &attempt);
        self.report(id, Outcome::Failed(fault, Verdict::Unknown), None);
    }

    /// Gives up on an attempt whose outcome has not arrived.
    pub fn cancel(&mut self, id: BranchId, attempt: &Attempt) {
        let is_new = attempt.task > self.last_public_id;
        let is_held_back = attempt.stage == Stage::Calling && self.execution.follows_child(self.execution.branch(id));
        if matches!(attempt.stage, Stage::Offered | Stage::Listening(_)) || is_new || is_held_back {
            return; // nobody has had it
        }
        self.doubt_operation(id, attempt);
        self.stop_nested(id, attempt);
        if attempt.stage == Stage::Submitted {
            self.execution.branch_mut(id).answered += 1;
        }
    }

    /// Ends an attempt. `output` is its result as the worker wrote it.
    pub fn conclude(&mut self, id: BranchId, outcome: Outcome, output: Option<Text>) {
        let attempt = self.take_attempt(id);
        let failed = |fault: &Fault| {
            let (kind, details) = attempt.event(["ActivityFailed", "LambdaFunctionFailed", "TaskFailed"]);
            (kind, details.failure(&fault.error, &fault.cause))
        };
        let (kind, details) = match &outcome {
            Outcome::Done(result) if json::fits(result, DATA_BYTES_MAX) => {
                let (kind, details) = attempt.event(["ActivitySucceeded", "LambdaFunctionSucceeded", "TaskSucceeded"]);
                (kind, details.data("output", &output.clone().unwrap_or_else(|| text(result))))
            }
            Outcome::Done(_) => failed(&Fault::too_large(&self.execution.branch(id).state)),
            Outcome::Failed(fault, _) => failed(fault),
        };
        self.emit(id, kind, details);
        let error = if let Outcome::Failed(fault, _) = &outcome { Some(fault.name()) } else { None };
        self.end_attempt_span(id, &attempt, error);
        match outcome {
            Outcome::Failed(_, Verdict::Unknown) => self.cancel(id, &attempt),
            Outcome::Failed(_, Verdict::NotDone) if !matches!(attempt.resource, Resource::Activity(_)) => {
                self.execution.branch_mut(id).answered += 1;
            }
            _ => {} // a further call keeps its number, so that the callee repeats its answer and not its effect
        }
        self.report(id, outcome, output);
    }

    fn report(&mut self, id: BranchId, outcome: Outcome, output: Option<Text>) {
        match self.execution.compensation {
            Some(_) => self.on_compensator_ended(id, outcome),
            None => self.on_task_ended(id, outcome, output),
        }
    }

    pub fn find(&mut self, task: TaskId, fits: fn(&Attempt) -> bool) -> Result<(BranchId, &mut Attempt), Refusal> {
        let mut attempts = self.execution.branches.iter_mut().filter_map(|(id, branch)| match &mut branch.phase {
            Phase::Attempting(attempt) => Some((*id, &mut **attempt)),
            _ => None,
        });
        attempts.find(|(_, attempt)| attempt.task == task && fits(attempt)).ok_or(Refusal::TaskGone)
    }

    fn attempt_mut(&mut self, id: BranchId) -> &mut Attempt {
        match &mut self.execution.branch_mut(id).phase {
            Phase::Attempting(attempt) => attempt,
            _ => unreachable!("the branch was found by its attempt"),
        }
    }

    pub fn take_attempt(&mut self, id: BranchId) -> Box<Attempt> {
        match mem::take(&mut self.execution.branch_mut(id).phase) {
            Phase::Attempting(attempt) => attempt,
            _ => unreachable!("the branch was found by its attempt"),
        }
    }
}

/// The result of a `.sync` task, from the description of the execution that it started.
fn job_result(mut description: Value, pattern: Pattern) -> Result<Value, Fault> {
    let has_succeeded = description["Status"] == "SUCCEEDED";
    if let Value::Object(members) = &mut description {
        let was_redriven = members.get("RedriveCount").is_some_and(|count| count != 0);
        members.retain(|name, _| was_redriven || !name.starts_with("Redrive"));
        members.sort_keys();
        for (name, member) in members.iter_mut().filter(|_| has_succeeded && pattern == Pattern::Sync2) {
            if let ("Input" | "Output", Some(Ok(data))) = (name.as_str(), member.as_str().map(json::parse)) {
                *member = data;
            }
        }
    }
    if has_succeeded { Ok(description) } else { Err(Fault::new("States.TaskFailed", json::text(&description))) }
}
