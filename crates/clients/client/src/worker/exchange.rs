//! A worker's one request, `POST /v1/tasks/exchange`, at whichever node answers. It may be sent twice.

use std::sync::atomic::{AtomicBool, Ordering};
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
/// How long a node is asked to hold a request without reports.
const WAIT: Duration = Duration::from_secs(20);
/// The pause after no node has answered.
pub(super) const OUTAGE_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a node has said that none of the activities exists.
const ABSENCE_PAUSE: Duration = Duration::from_secs(1);

/// A worker's way to the cluster.
pub(super) struct Link {
    pub worker: Worker,
    is_outage_told: AtomicBool,
    is_absence_told: AtomicBool,
}

pub(super) struct Request {
    /// Without any, the node waits for a task.
    pub reports: Vec<Report>,
    pub tasks_max: usize,
}

pub(super) struct Report {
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
    pub trace_parent: Option<String>,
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
        Self { worker, is_outage_told: false.into(), is_absence_told: false.into() }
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
                    Err(Setback::Missed(miss, why)) => failover.on_miss(miss, &why),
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
}

impl Report {
    /// A heartbeat, or the end of a task.
    pub fn new(token: &str, result: Option<&Result<String, Failure>>) -> Self {
        let members = match result {
            None => json!({"taskToken": token}),
            Some(Ok(output)) => json!({"taskToken": token, "output": output}),
            Some(Err(failure)) => json!({"taskToken": token, "error": failure.error(), "cause": failure.cause()}),
        };
        Self { json: members.to_string() }
    }
}

impl Setback {
    /// Judges an answer that is no success.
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
    members["exception"].as_str().map(str::to_owned)
}
