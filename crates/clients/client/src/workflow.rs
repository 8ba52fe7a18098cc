//! Typed handles that start executions of a workflow, signal them, await them and stop them.
//!
//! ```no_run
//! # async fn order(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
//! let loans = client.workflow::<u64, String>("loan");
//! let loan = loans.start_named("ticket-7", &500).await?;
//! loan.signal("approved", &true).await?;
//! println!("{}", loan.result().await?);
//! # Ok(())
//! # }
//! ```
//!
//! Each request may arrive twice, so each goes on through a short outage:
//!
//! | request | the second one |
//! |---------|----------------|
//! | start   | finds the execution by its name, which the client chooses if the caller does not |
//! | signal  | is known by its id, which the client chooses if the caller does not |
//! | stop    | changes nothing |
//!
//! An express workflow does not remember names, so there a start that was sent twice runs twice.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::encoded;
use crate::client::{ANSWER_WITHIN, random, read_answer};
use crate::failover::PAUSE_MAX;
use crate::http::{Call, Effect};
use crate::{Client, Error};

/// How long one request waits for the end of an execution. A node that stands still is noticed after that.
const WAIT: Duration = Duration::from_secs(10);

impl Client {
    /// The workflow with this name or ARN, which takes an `I` and returns an `O`. A version or an alias may follow, as in `loan:prod`.
    #[must_use]
    pub fn workflow<I, O>(&self, name: impl Into<String>) -> Workflow<I, O> {
        Workflow { client: self.clone(), name: name.into(), labels: BTreeMap::new(), priority: 0, types: PhantomData }
    }
}

/// A workflow that takes an `I` and returns an `O`.
#[derive(Clone, Debug)]
pub struct Workflow<I = Value, O = Value> {
    client: Client,
    name: String,
    labels: BTreeMap<String, String>,
    priority: i8,
    types: PhantomData<fn(&I) -> O>,
}

impl<I: Serialize, O> Workflow<I, O> {
    /// Gives the executions that it starts a label, by which they can be listed.
    #[must_use]
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// Gives them a priority from -100 to 100, instead of 0. The higher number goes first.
    #[must_use]
    pub fn priority(self, priority: i8) -> Self {
        Self { priority, ..self }
    }

    /// Starts an execution with a random name.
    ///
    /// # Errors
    /// As for [`Workflow::start_named`]. After [`Error::Unknown`], only a start with a name can be repeated safely.
    pub async fn start(&self, input: &I) -> Result<Execution<O>, Error> {
        self.start_named(&random_id(), input).await
    }

    /// Starts an execution, or finds the one that has this name and this input, also if it has ended.
    ///
    /// # Errors
    /// [`Error::Refused`] with the status 409 if the name is taken by an execution with another input, and with 404 if there is no such
    /// workflow. [`Error::Unreachable`] or [`Error::Unknown`] when no node has served the request for 10 s.
    pub async fn start_named(&self, name: &str, input: &I) -> Result<Execution<O>, Error> {
        let input = to_text("input", input)?;
        let execution = self.execution(name);
        let path = format!("/v1/workflows/{}/executions", encoded(&self.name));
        let start = json!({ "name": name, "input": input, "labels": self.labels, "priority": self.priority });
        let answer = post(&self.client, &path, &start).await?;
        // The cluster itself accepts a repeated start only while the execution runs, and only with the same text.
        if exception_in(&answer).as_deref() == Some("ExecutionAlreadyExists") {
            let existing = execution.describe().await.map_err(|error| match error {
                Error::Unreachable(why) => Error::Unknown(why), // an earlier copy of this start may have taken the name
                error => error,
            })?;
            if existing.input.is_some_and(|existing| is_same_json(&existing, &input)) {
                return Ok(execution);
            }
        }
        read_answer(&answer, |_| Some(()))?;
        Ok(execution)
    }

    /// The execution with this name, which was started before. The cluster is not asked.
    #[must_use]
    pub fn execution(&self, name: &str) -> Execution<O> {
        let path = format!("/v1/executions/{}", encoded(&execution_id(&self.name, name)));
        Execution { client: self.client.clone(), name: name.to_owned(), path, output: PhantomData }
    }
}

/// One execution, whose result is an `O`. Dropping the handle does not stop it.
#[derive(Clone, Debug)]
pub struct Execution<O = Value> {
    client: Client,
    name: String,
    path: String,
    output: PhantomData<fn() -> O>,
}

impl<O> Execution<O> {
    /// Its name, for [`Workflow::execution`].
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits for its end, through any outage. Dropping the future loses nothing, so `tokio::time::timeout` can limit the wait.
    ///
    /// # Errors
    /// [`Error::ExecutionFailed`] if it has failed, timed out or was stopped. [`Error::InvalidPayload`] if its output is no `O`.
    pub async fn result(&self) -> Result<O, Error>
    where
        O: DeserializeOwned,
    {
        loop {
            match self.describe_after(WAIT).await {
                Ok(Description { status: Status::Running, .. }) => {}
                Ok(Description { status: Status::Succeeded, output, .. }) => {
                    return from_text("output", output.as_deref().unwrap_or("null"));
                }
                Ok(Description { status, error, cause, .. }) => {
                    let (error, cause) = (error.unwrap_or_default(), cause.unwrap_or_default());
                    return Err(Error::ExecutionFailed { status, error, cause });
                }
                Err(Error::Unreachable(_)) => tokio::time::sleep(PAUSE_MAX).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends a signal, which waits in the execution until a task takes it.
    ///
    /// # Errors
    /// As for [`Execution::signal_with_id`]. After [`Error::Unknown`], only a signal with an id can be repeated safely.
    pub async fn signal(&self, name: &str, payload: &impl Serialize) -> Result<(), Error> {
        self.signal_with_id(name, payload, &random_id()).await
    }

    /// Sends a signal, unless the execution has had one with this id.
    ///
    /// # Errors
    /// [`Error::Refused`] with the status 409 if the execution has ended without this signal, or its inbox is full.
    pub async fn signal_with_id(&self, name: &str, payload: &impl Serialize, id: &str) -> Result<(), Error> {
        let signal = json!({ "name": name, "payload": to_text("payload", payload)?, "id": id });
        let answer = post(&self.client, &format!("{}/signals", self.path), &signal).await?;
        read_answer(&answer, |_| Some(()))
    }

    /// Stops it. It then undoes its steps, and [`Execution::result`] waits for that.
    ///
    /// # Errors
    /// [`Error::Refused`] with the status 404 if there is no such execution.
    pub async fn stop(&self, cause: &str) -> Result<(), Error> {
        let answer = post(&self.client, &format!("{}/stop", self.path), &json!({ "cause": cause })).await?;
        read_answer(&answer, |_| Some(()))
    }

    /// How far it is.
    ///
    /// # Errors
    /// [`Error::Refused`] with the status 404 if there is no such execution.
    pub async fn describe(&self) -> Result<Description, Error> {
        self.describe_after(Duration::ZERO).await
    }

    /// Describes it when it has ended, or after `wait`.
    async fn describe_after(&self, wait: Duration) -> Result<Description, Error> {
        let call = Call::new(Method::GET, &format!("{}?wait={}", self.path, wait.as_secs()), Bytes::new());
        let answer = self.client.insist(&call, wait + ANSWER_WITHIN).await?;
        read_answer(&answer, |json| Description::deserialize(json).ok())
    }
}

/// An execution as the cluster shows it.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Description {
    /// Its ARN.
    pub execution_arn: String,
    /// Whether it runs, or how it has ended.
    pub status: Status,
    /// Its input, as the text of JSON.
    pub input: Option<String>,
    /// Its result as the text of JSON, if it has succeeded.
    pub output: Option<String>,
    /// The name of the error that it has ended with.
    pub error: Option<String>,
    /// The explanation of that error.
    pub cause: Option<String>,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The names of the signals that no task has taken.
    #[serde(default)]
    pub unread_signals: Vec<String>,
    state: Option<String>,
}

impl Description {
    /// What the workflow's code shows of its state, if it shows anything.
    ///
    /// # Errors
    /// [`Error::InvalidPayload`] if that is no `S`.
    pub fn state<S: DeserializeOwned>(&self) -> Result<Option<S>, Error> {
        self.state.as_deref().map(|state| from_text("state", state)).transpose()
    }
}

/// Whether an execution runs, or how it has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum Status {
    /// It has not ended. It may be undoing its steps.
    Running,
    /// It has a result.
    Succeeded,
    /// An error was not caught.
    Failed,
    /// Its time is over.
    TimedOut,
    /// It was stopped.
    Aborted,
}

async fn post(client: &Client, path: &str, body: &Value) -> Result<Response<Bytes>, Error> {
    let mut call = Call::new(Method::POST, path, body.to_string().into());
    call.effect = Effect::Once;
    client.insist(&call, ANSWER_WITHIN).await
}

/// The name of the exception, if the state of an execution conflicts with a request.
pub(crate) fn exception_in(answer: &Response<Bytes>) -> Option<String> {
    if answer.status() != StatusCode::CONFLICT {
        return None;
    }
    let refusal: Value = serde_json::from_slice(answer.body()).ok()?;
    refusal["exception"].as_str().map(str::to_owned)
}

/// `MACHINE:NAME` or an ARN, without the version, alias or test case that may follow the name of the workflow.
fn execution_id(workflow: &str, name: &str) -> String {
    let (start, qualified) = match workflow.split_once(":stateMachine:") {
        Some((account, qualified)) => (format!("{account}:execution:"), qualified),
        None => (String::new(), workflow),
    };
    let machine = qualified.split([':', '#']).next().unwrap_or(qualified);
    format!("{start}{machine}:{name}")
}

/// Whether two texts are the same JSON. The members of a `HashMap` have another order in each process.
fn is_same_json(one: &str, other: &str) -> bool {
    let parsed = |text| serde_json::from_str::<Value>(text).ok();
    one == other || parsed(one).is_some_and(|one| Some(one) == parsed(other))
}

fn to_text(what: &str, value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|error| Error::InvalidPayload(format!("the {what} has no JSON: {error}")))
}

fn from_text<T: DeserializeOwned>(what: &str, text: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| Error::InvalidPayload(format!("the {what} has another type: {error}")))
}

fn random_id() -> String {
    format!("{:016x}{:016x}", random(), random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_execution_belongs_to_its_machine_whatever_version_has_started_it() {
        for workflow in ["loan", "loan:prod", "loan:7", "loan#declined"] {
            assert_eq!(execution_id(workflow, "first"), "loan:first");
        }
        let id = execution_id("arn:aws:states:eu-west-1:1:stateMachine:loan:prod", "first");
        assert_eq!(id, "arn:aws:states:eu-west-1:1:execution:loan:first");
    }

    #[test]
    fn a_state_is_optional_and_typed() {
        let read = |json| Description::deserialize(json).expect("a description");
        let plain = read(json!({ "executionArn": "arn", "status": "TIMED_OUT" }));
        assert_eq!(plain.state::<Vec<u32>>(), Ok(None));
        let showing = read(json!({ "executionArn": "arn", "status": "RUNNING", "state": "[7]" }));
        assert_eq!(showing.state::<Vec<u32>>(), Ok(Some(vec![7])));
        assert!(matches!(showing.state::<String>(), Err(Error::InvalidPayload(_))));
    }
}
