//! Validates definitions and tests single states. Both can take long, so they run on another thread.
//!
//! The interpreter's test of a state is a plain function, which calls back to have a task carried out. The callback sends the task to
//! the request's future and blocks until that answers. If the request is dropped, the callback fails at once, and the thread is free.

use std::time::Duration;

use quorate_herd::Invocation;
use quorate_states_language::definition::{Definition, Diagnostic};
use quorate_states_language::execution::{Call, CallFailure};
use quorate_states_language::json::without_nulls;
use quorate_states_language::test_state;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::{answer, excerpt, uuid};
use crate::{Answer, Api, Caller, Need, Right, arn};

/// The definitions that a node parses at once. Further requests wait.
pub const PARSES_MAX: usize = 4;

/// The tests of states that run at once on a node, each on a thread.
pub const STATE_TESTS_MAX: usize = 8;

/// How long the tasks of one test may take.
const STATE_TEST_DURATION_MAX: Duration = Duration::from_secs(300);

/// The most diagnostics in an answer.
const DIAGNOSTICS_MAX: usize = 100;

/// What is wrong with a definition, and what a cluster cannot run of it.
#[derive(Default)]
pub struct Review {
    /// Why it is refused.
    pub errors: Vec<Diagnostic>,
    /// The tasks that will fail when they run.
    pub warnings: Vec<Diagnostic>,
}

impl Review {
    /// The errors and then the warnings, as `ValidateStateMachineDefinition` lists them. A missing location is null.
    pub fn diagnostics(&self) -> Vec<Value> {
        let item = |severity: &str, Diagnostic { code, message, location }: &Diagnostic| json!({"severity": severity, "code": code, "message": message, "location": location});
        let errors = self.errors.iter().map(|error| item("ERROR", error));
        errors.chain(self.warnings.iter().map(|warning| item("WARNING", warning))).collect()
    }
}

impl Api {
    pub(crate) async fn validate_definition(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let is_express = request.optional("type") == Some("EXPRESS");
        let mut review = match self.parse_definition(request.text("definition"), is_express).await? {
            Ok(definition) => caller.review(&definition).await,
            Err(errors) => Review { errors, warnings: Vec::new() },
        };
        if request.optional("severity") != Some("WARNING") {
            review.warnings.clear(); // AWS's default
        }
        let limit =
            request.number("maxResults").filter(|limit| *limit > 0).map_or(DIAGNOSTICS_MAX, |limit| limit as usize);
        let diagnostics: Vec<_> = review.diagnostics().into_iter().map(without_nulls).collect();
        answer(json!({
            "result": if review.errors.is_empty() { "OK" } else { "FAIL" },
            "diagnostics": diagnostics[..diagnostics.len().min(limit)],
            "truncated": diagnostics.len() > limit,
        }))
    }

    pub(crate) async fn test_state(&self, request: Request, caller: &dyn Caller) -> Answer {
        request.optional("roleArn").map_or(Ok(()), arn::check_role)?;
        let Ok(permit) = self.state_tests.clone().try_acquire_owned() else {
            return Err(Exception::client(
                "ThrottlingException",
                format!("This node already tests {STATE_TESTS_MAX} states. Try again."),
            ));
        };
        let (has_mock, role_arn) = (request.get("mock").is_some(), request.owned("roleArn").unwrap_or_default());
        let (mut request, now) = (request.into_value(), self.herd.time.now());
        request["region"] = json!(caller.region());
        request["account"] = json!(caller.account());
        let check = caller.result_check();
        let (calls, mut received) = mpsc::channel(1);
        let test = self.herd.evaluator.with_host(move |host| {
            let _permit = permit;
            test_state(&request, now, host, check, &mut |call| {
                let (reply, outcome) = std::sync::mpsc::channel();
                let outcome = calls.try_send((call, reply)).ok().and_then(|()| outcome.recv().ok());
                outcome.unwrap_or_else(|| Err(CallFailure::new("States.TaskFailed", "The test was cancelled")))
            })
        });
        let carry_out = async {
            let id = uuid(self.random_id());
            let deadline = tokio::time::Instant::now() + STATE_TEST_DURATION_MAX;
            while let Some((call, reply)) = received.recv().await {
                let outcome = match has_mock {
                    true => Ok(Err(CallFailure::new("States.TaskFailed", "A test with a mock carries out no task"))),
                    false => tokio::time::timeout_at(deadline, carry_out(call, &id, &role_arn, caller)).await,
                };
                let late = || CallFailure::unknown("States.Timeout", "The test took more than five minutes");
                reply.send(outcome.unwrap_or_else(|_| Err(late()))).ok();
            }
        };
        let (outcome, ()) = tokio::join!(test, carry_out);
        answer(outcome?.map_err(|(name, message)| Exception::client(name, message))?)
    }

    /// Fails as AWS does if a definition is not valid. Its author must also have the right to run the activities that it calls.
    /// Returns the warnings, if there are any.
    pub(crate) async fn check_definition(
        &self,
        text: &str,
        is_express: bool,
        author: &dyn Caller,
    ) -> Result<Option<Vec<Value>>, Exception> {
        let definition = self.valid_definition(text, is_express).await?;
        self.herd.steps.check_level_of(&definition).await?;
        let review = author.review(&definition).await;
        if !review.errors.is_empty() {
            return Err(invalid_definition(&review.errors));
        }
        for arn in definition.activities() {
            author.check(Need::Activity(Right::Run, arn.split_once(":activity:").map(|(_, name)| name))).await?;
        }
        Ok((!review.warnings.is_empty()).then(|| review.diagnostics().into_iter().map(without_nulls).collect()))
    }

    pub(crate) async fn valid_definition(&self, text: &str, is_express: bool) -> Result<Definition, Exception> {
        self.parse_definition(text, is_express).await?.map_err(|errors| invalid_definition(&errors))
    }

    pub(crate) async fn parse_definition(
        &self,
        text: &str,
        is_express: bool,
    ) -> Result<Result<Definition, Vec<Diagnostic>>, Exception> {
        let permit = self.parses.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let text = text.to_owned();
        let parse = self.herd.evaluator.with_host(move |host| {
            let _permit = permit; // the thread goes on if the request is dropped
            Definition::parse(&text, is_express, host)
        });
        Ok(parse.await?)
    }
}

fn invalid_definition(errors: &[Diagnostic]) -> Exception {
    let list = errors.iter().take(DIAGNOSTICS_MAX).map(Diagnostic::to_string).collect::<Vec<_>>().join(", ");
    Exception::client("InvalidDefinition", format!("Invalid State Machine Definition: '{}'", excerpt(&list)))
}

/// Carries out the task of a test, with the rights of the sender.
async fn carry_out(call: Call, test_id: &str, test_role: &str, caller: &dyn Caller) -> Result<Value, CallFailure> {
    let Call::Invoke { resource, parameters, attempt, role_arn, .. } = call else {
        return Err(CallFailure::new("States.TaskFailed", "TestState can only call a task's resource. Give a mock."));
    };
    let execution_arn =
        format!("arn:aws:states:{}:{}:express:TestState:{test_id}:{test_id}", caller.region(), caller.account());
    // Each test is a new operation, or a service that honours idempotency keys would answer all tests like the first.
    caller
        .invoke(Invocation {
            resource,
            parameters,
            operation_id: test_id.to_owned(),
            attempt,
            execution_arn,
            run: test_id.to_owned(),
            author: caller.user(),
            role_arn,
            machine_role_arn: test_role.to_owned(),
            trace_parent: None,
        })
        .await
}
