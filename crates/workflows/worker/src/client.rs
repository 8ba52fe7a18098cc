//! Calls of the Step Functions API, at whichever node answers.
//!
//! A call whose answer is lost goes to the next node, so callers make their calls idempotent: they give an execution its name, and
//! a redrive its token. The exception is the start of an express workflow, which is never sent twice.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use quorate_cluster_client::{Cluster, Error, Repeat, Route};
use quorate_states_language::json::without_nulls;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

/// How long a caller that never gives up waits after no node has answered.
const OUTAGE_PAUSE: Duration = Duration::from_millis(250);
/// The most items that the API gives in a page.
const PAGE_ITEMS_MAX: usize = 1000;

/// Returns the request to `/v1` for an operation with these members, if there is one.
pub type Router = fn(&str, Map<String, Value>) -> Option<Route>;

/// A client of the Step Functions API.
pub struct StepFunctions {
    pub(crate) cluster: Cluster,
    /// Tells the user something beside the results.
    pub(crate) note: fn(&str),
    router: Option<Router>,
    is_outage_reported: Cell<bool>,
}

impl StepFunctions {
    /// `note` is given what the user should know beside the results, such as that the cluster is away.
    #[must_use]
    pub fn new(cluster: Cluster, note: fn(&str)) -> Self {
        Self { cluster, note, router: None, is_outage_reported: Cell::new(false) }
    }

    /// Sends calls to `/v1` at the nodes that have them there. Their answers are the same.
    #[must_use]
    pub fn routed_by(self, router: Router) -> Self {
        Self { router: Some(router), ..self }
    }

    /// Sends a call that is idempotent and waits for nothing.
    ///
    /// # Errors
    /// As for [`StepFunctions::send`].
    pub async fn call(&self, operation: &'static str, request: Value) -> Result<Value, CallError> {
        self.send(&Call::new(operation, request)).await
    }

    /// Sends a call to the first node that serves it.
    ///
    /// # Errors
    /// When none does within the timeout, or the API refuses the call.
    pub fn send<'a>(&'a self, call: &'a Call) -> LocalBoxFuture<'a, Result<Value, CallError>> {
        Box::pin(async move {
            let Call { operation, body, wait, repeat } = call;
            let route = self.router.and_then(|router| router(operation, serde_json::from_slice(body).ok()?));
            let mut answer =
                self.cluster.step_functions(operation, body.clone(), route.as_ref(), *wait, *repeat).await?;
            // The path of the next page ends with the token.
            if let Some((_, token)) = answer["next"].as_str().and_then(|next| next.rsplit_once("after=")) {
                answer["nextToken"] = token.to_owned().into();
            }
            Ok(answer)
        })
    }

    /// Repeats a call for as long as the cluster is not available.
    ///
    /// # Errors
    /// When the API refuses the call.
    pub async fn insist(&self, call: &Call) -> Result<Value, CallError> {
        loop {
            let answer = self.send(call).await;
            let Err(CallError::Unavailable(why)) = &answer else {
                self.is_outage_reported.set(false);
                return answer;
            };
            if self.is_outage_reported.replace(true) {
                sleep(OUTAGE_PAUSE).await;
            } else {
                (self.note)(&format!("{why}. Trying again"));
            }
        }
    }

    /// Joins the arrays called `member` of all pages, up to `limit` items unless that is 0.
    ///
    /// # Errors
    /// As for [`StepFunctions::send`].
    pub async fn list(
        &self,
        operation: &'static str,
        mut request: Value,
        member: &str,
        limit: usize,
    ) -> Result<Value, CallError> {
        let limit = if limit == 0 { usize::MAX } else { limit };
        request["maxResults"] = limit.min(PAGE_ITEMS_MAX).into();
        let mut items = Vec::new();
        loop {
            let mut page = self.call(operation, request.clone()).await?;
            if let Some(found) = page[member].as_array_mut() {
                items.append(found);
            }
            request["nextToken"] = page["nextToken"].take();
            if items.len() >= limit || request["nextToken"].is_null() {
                break;
            }
        }
        if items.len() > limit || !request["nextToken"].is_null() {
            (self.note)(&format!("there may be more than these {limit}: --limit 0 lists all"));
        }
        items.truncate(limit);
        Ok(json!({ member: items }))
    }
}

/// A call, and how to send it.
pub struct Call {
    operation: &'static str,
    body: Bytes,
    wait: Duration,
    repeat: Repeat,
}

impl Call {
    /// `operation` is such as `StartExecution`, or `Quorate.PutSchedule` for one of our own. Members that are null are left out.
    #[must_use]
    pub fn new(operation: &'static str, request: Value) -> Self {
        Self {
            operation,
            body: without_nulls(request).to_string().into(),
            wait: Duration::ZERO,
            repeat: Repeat::Harmless,
        }
    }

    /// Lets the node take so long beyond the timeout, because it waits for something.
    #[must_use]
    pub fn waiting(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Keeps the call from a second node if the first one may have done it.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        Self { repeat: Repeat::Never, ..self }
    }
}

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Repeating the call does not help.
    #[error("{message} ({name}){}", advice(name))]
    Refused {
        /// The exception, such as `TaskTimedOut`.
        name: String,
        /// What the node said.
        message: String,
    },
    /// It may work later.
    #[error("{0}")]
    Unavailable(String),
}

impl CallError {
    /// Whether the API has refused the call with this exception.
    #[must_use]
    pub fn is(&self, exception: &str) -> bool {
        matches!(self, Self::Refused { name, .. } if name == exception)
    }
}

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        match error.exception() {
            Some(name) => Self::Refused { name: name.to_owned(), message: error.to_string() },
            None => Self::Unavailable(error.to_string()),
        }
    }
}

fn advice(exception: &str) -> &'static str {
    match exception {
        "StateMachineDoesNotExist" => ". See `quorate workflow list`",
        "ExecutionDoesNotExist" => ". See `quorate workflow list MACHINE`",
        "ExecutionAlreadyExists" => ". Choose another --name",
        "ActivityDoesNotExist" => ". `quorate workflow create` creates the activities that a definition names",
        "TaskTimedOut" => ". The task has had its answer already, has timed out, or was stopped",
        "UnknownOperationException" => ". The node is of an earlier release: upgrade it",
        _ => "",
    }
}
