//! A worker's one request, `POST /v1/tasks/exchange`, at whichever node answers. It may be sent twice.
//!
//! A node of an earlier release lacks that route, and gets the same in calls of the Step Functions API. Such a node closes the connection
//! on an unknown route without reading the body, so a request without a body asks first.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Event, Failure, Worker};
use crate::Error;
use crate::failover::{Miss, Policy, Rounds};
use crate::http::{AskError, error_in};

const PATH: &str = "/v1/tasks/exchange";
/// How long a node is asked to hold a request without reports, and how long it holds `GetActivityTask`.
const WAIT: Duration = Duration::from_secs(20);
const POLL_WAIT: Duration = Duration::from_secs(60);
/// The pause after no node has answered.
pub(super) const OUTAGE_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a node has said that none of the activities exists.
const ABSENCE_PAUSE: Duration = Duration::from_secs(1);
/// What the ARN of an activity begins with at a node of an earlier release.
const ARN_PREFIX: &str = "arn:aws:states:us-east-1:000000000000:activity:";

/// A worker's way to the cluster.
pub(super) struct Link {
    pub worker: Worker,
    /// The endpoints that have the route, until they fail.
    current: Mutex<BTreeSet<String>>,
    is_outage_told: AtomicBool,
    is_absence_told: AtomicBool,
}

pub(super) struct Request {
    /// Without any, the node waits for a task.
    pub reports: Vec<Report>,
    pub tasks_max: usize,
}

pub(super) struct Report {
    /// The operation of the Step Functions API that says the same, and takes the same members.
    operation: &'static str,
    pub json: String,
}

#[derive(Default, Deserialize)]
pub(super) struct Answer {
    pub receipts: Vec<Receipt>,
    pub tasks: Vec<Assignment>,
    /// The places of the activities that do not exist.
    #[serde(default)]
    missing: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Receipt {
    Accepted,
    Gone,
    #[serde(other)]
    Unknown,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Assignment {
    #[serde(default)]
    pub activity: usize,
    pub task_token: String,
    pub input: String,
    pub operation_id: String,
    #[serde(default)]
    pub redelivered: bool,
}

/// Why a node has not served a request.
enum Setback {
    /// Another node may.
    Missed(Miss, String),
    /// No node would.
    Refused(Error),
}

impl Link {
    pub fn new(worker: Worker) -> Self {
        Self { worker, current: Mutex::default(), is_outage_told: false.into(), is_absence_told: false.into() }
    }

    /// Asks until a node answers or refuses.
    pub async fn exchange(&self, request: &Request) -> Result<Answer, Error> {
        let rounds = Rounds::WhileDeclined(self.worker.patience);
        loop {
            let mut failover = self.worker.client.nodes.failover(Policy::harmless(rounds));
            while let Some(endpoint) = failover.next().await {
                match self.ask(endpoint, request).await {
                    Ok(answer) => {
                        failover.on_answer();
                        self.is_outage_told.store(false, Ordering::Relaxed);
                        self.tell_missing(answer.missing.iter().filter_map(|at| self.worker.activities.get(*at)));
                        return Ok(answer);
                    }
                    Err(Setback::Refused(Error::Refused { status: 404, .. })) if request.reports.is_empty() => {
                        self.tell_missing(self.worker.activities.iter());
                        sleep(ABSENCE_PAUSE).await;
                        return Ok(Answer::default());
                    }
                    Err(Setback::Refused(error)) => return Err(error),
                    Err(Setback::Missed(miss, why)) => {
                        self.current().remove(endpoint);
                        failover.on_miss(miss, &why);
                    }
                }
            }
            if !self.is_outage_told.swap(true, Ordering::Relaxed) {
                (self.worker.listener)(Event::Unreachable(&failover.reasons()));
            }
            sleep(OUTAGE_PAUSE).await;
        }
    }

    fn tell_missing<'a>(&self, missing: impl Iterator<Item = &'a String>) {
        let mut missing = missing.peekable();
        if missing.peek().is_some() && !self.is_absence_told.swap(true, Ordering::Relaxed) {
            missing.for_each(|activity| (self.worker.listener)(Event::Missing(activity)));
        }
    }

    /// Asks one node, and does not read its answer.
    pub async fn is_served(&self, endpoint: &str, request: &Request) -> bool {
        self.ask(endpoint, request).await.is_ok()
    }

    async fn ask(&self, endpoint: &str, request: &Request) -> Result<Answer, Setback> {
        if !self.has_route(endpoint).await? {
            return self.ask_earlier_release(endpoint, request).await;
        }
        let Worker { client, activities, name, patience, .. } = &self.worker;
        let wait = if request.reports.is_empty() { WAIT } else { Duration::ZERO };
        let reports: Vec<_> = request.reports.iter().map(|report| report.json.as_str()).collect();
        // Without activities, reports need no right. So they arrive also after a refusal.
        let activities = if request.tasks_max > 0 { activities.as_slice() } else { &[] };
        let body = format!(
            r#"{{"reports":[{}],"activities":{},"maxTasks":{},"waitMillis":{},"workerName":{}}}"#,
            reports.join(","),
            json!(activities),
            request.tasks_max,
            wait.as_millis(),
            json!(name),
        );
        let response = client.connections.ask(endpoint, &Method::POST, PATH, body.into(), *patience + wait).await?;
        if response.status() != StatusCode::OK {
            return Err(Setback::of(&response));
        }
        let is_whole = |answer: &Answer| {
            answer.receipts.len() == reports.len() && answer.tasks.iter().all(|task| task.activity < activities.len())
        };
        serde_json::from_slice(response.body()).ok().filter(is_whole).ok_or_else(Setback::not_understood)
    }

    async fn has_route(&self, endpoint: &str) -> Result<bool, Setback> {
        if self.current().contains(endpoint) {
            return Ok(true);
        }
        let Worker { client, patience, .. } = &self.worker;
        let response = client.connections.ask(endpoint, &Method::OPTIONS, PATH, Bytes::new(), *patience).await?;
        let has_route = response.status() != StatusCode::NOT_FOUND;
        if has_route {
            self.current().insert(endpoint.to_owned());
        }
        Ok(has_route)
    }

    async fn ask_earlier_release(&self, endpoint: &str, request: &Request) -> Result<Answer, Setback> {
        if request.reports.is_empty() {
            return self.poll(endpoint).await;
        }
        let mut receipts = Vec::new();
        for Report { operation, json } in &request.reports {
            let response = self.call(endpoint, operation, json.clone(), Duration::ZERO).await?;
            receipts.push(match exception_in(&response).as_deref() {
                _ if response.status() == StatusCode::OK => Receipt::Accepted,
                Some("TaskTimedOut" | "TaskDoesNotExist" | "InvalidToken") => Receipt::Gone,
                _ => return Err(Setback::of(&response)),
            });
        }
        Ok(Answer { receipts, tasks: Vec::new(), missing: Vec::new() })
    }

    async fn poll(&self, endpoint: &str) -> Result<Answer, Setback> {
        // Of several polls at once, all but the first would have to be dropped, and such a node may then lose a task.
        let [activity] = self.worker.activities.as_slice() else {
            let why = "it is of an earlier release, which serves only workers with one activity";
            return Err(Setback::Missed(Miss::Unsent, why.to_owned()));
        };
        let prefix = if activity.starts_with("arn:") { "" } else { ARN_PREFIX };
        let request = json!({"activityArn": format!("{prefix}{activity}"), "workerName": self.worker.name});
        let response = self.call(endpoint, "GetActivityTask", request.to_string(), POLL_WAIT).await?;
        if response.status() != StatusCode::OK {
            return Err(Setback::of(&response));
        }
        // A poll that ends without a task has no members.
        let task = serde_json::from_slice(response.body()).ok();
        Ok(Answer { receipts: Vec::new(), tasks: Vec::from_iter(task), missing: Vec::new() })
    }

    async fn call(
        &self,
        endpoint: &str,
        operation: &str,
        body: String,
        wait: Duration,
    ) -> Result<Response<Bytes>, AskError> {
        let Worker { client, patience, .. } = &self.worker;
        let target = format!("AWSStepFunctions.{operation}");
        client.connections.ask_aws(endpoint, &target, body.into(), *patience + wait).await
    }

    fn current(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Report {
    /// A heartbeat, or the end of a task.
    pub fn new(token: &str, result: Option<&Result<String, Failure>>) -> Self {
        let (operation, members) = match result {
            None => ("SendTaskHeartbeat", json!({"taskToken": token})),
            Some(Ok(output)) => ("SendTaskSuccess", json!({"taskToken": token, "output": output})),
            Some(Err(failure)) => {
                ("SendTaskFailure", json!({"taskToken": token, "error": failure.error(), "cause": failure.cause()}))
            }
        };
        Self { operation, json: members.to_string() }
    }
}

impl Setback {
    /// Judges an answer of either API that is no success.
    fn of(response: &Response<Bytes>) -> Self {
        let members: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let why = members["message"].as_str().map_or_else(|| error_in(response.body()), str::to_owned);
        let status = match (response.status().as_u16(), exception_in(response).as_deref()) {
            (429 | 500.., _) | (_, Some("ThrottlingException")) => return Self::Missed(Miss::Declined, why),
            (_, Some("ActivityDoesNotExist")) => StatusCode::NOT_FOUND,
            (400 | 401 | 403 | 413, _) => response.status(),
            _ => {
                return Self::Missed(Miss::Unsent, format!("it has no workflows: is it a node of Quorate? {why:.200}"));
            }
        };
        Self::Refused(Error::of(status, json!({"error": why}).to_string().as_bytes()))
    }

    fn not_understood() -> Self {
        Self::Missed(Miss::Unknown, "the answer is not understood: is it from Quorate?".to_owned())
    }
}

impl From<AskError> for Setback {
    fn from(error: AskError) -> Self {
        Self::Missed(error.miss(), error.to_string())
    }
}

fn exception_in(response: &Response<Bytes>) -> Option<String> {
    let members: Value = serde_json::from_slice(response.body()).ok()?;
    members["exception"].as_str().or(members["__type"].as_str()).map(str::to_owned)
}
