//! Requests in HTTP and JSON to the first node that serves them: `/v1`, and the API of Step Functions.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, StatusCode};
use quorate_client::failover::{Miss, Policy, Rounds};
use quorate_client::http::{AskError, error_in};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::Detail;
use crate::{Cluster, Error, ErrorKind};

/// Whether a request may be sent to another node when the first one may have done it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeat {
    /// It may: two nodes may both execute it.
    Harmless,
    /// It may not. The silent node may still execute a write when it wakes, and that late execution would undo newer writes.
    Never,
}

/// A request to `/v1` that does the same as a call of the Step Functions API.
#[derive(Clone, Debug)]
pub struct Route {
    /// Its method.
    pub method: Method,
    /// Its path, with its parameters.
    pub path: String,
    /// Its JSON, or nothing.
    pub body: Bytes,
}

impl Repeat {
    fn policy(self, rounds: Rounds) -> Policy {
        match self {
            Self::Harmless => Policy::harmless(rounds),
            Self::Never => Policy { rounds, unknowns_max: 1 },
        }
    }
}

impl Cluster {
    /// Asks one node after the other until one serves the request.
    ///
    /// # Errors
    /// When no node answers, or the one that answers refuses.
    pub fn http<'c>(
        &'c self,
        method: Method,
        path: &'c str,
        body: Bytes,
        repeat: Repeat,
    ) -> BoxFuture<'c, Result<Response<Bytes>, Error>> {
        self.http_in(Rounds::One, method, path, body, repeat)
    }

    /// The same, and like [`Cluster::call`], it asks all nodes again until the timeout while they decline the request.
    ///
    /// # Errors
    /// As for [`Cluster::http`].
    pub fn http_patiently<'c>(
        &'c self,
        method: Method,
        path: &'c str,
        body: Bytes,
        repeat: Repeat,
    ) -> BoxFuture<'c, Result<Response<Bytes>, Error>> {
        self.http_in(Rounds::WhileDeclined(self.timeout()), method, path, body, repeat)
    }

    fn http_in<'c>(
        &'c self,
        rounds: Rounds,
        method: Method,
        path: &'c str,
        body: Bytes,
        repeat: Repeat,
    ) -> BoxFuture<'c, Result<Response<Bytes>, Error>> {
        Box::pin(async move {
            let mut failover = self.nodes.failover(repeat.policy(rounds));
            let mut is_unknown_route = false;
            while let Some(endpoint) = failover.next().await {
                match self.connections.ask(endpoint, &method, path, body.clone(), self.timeout()).await {
                    Ok(answer) if answer.status().is_success() => return Ok(answer),
                    Ok(answer) if answer.status() == StatusCode::SERVICE_UNAVAILABLE => {
                        failover.on_miss(Miss::Declined, &error_in(answer.body()));
                    }
                    Ok(answer) if answer.status() == StatusCode::NOT_FOUND && !answer.body().starts_with(b"{") => {
                        is_unknown_route = true;
                        failover.on_miss(Miss::Unsent, &format!("it has no {path}: is it a node of Quorate?"));
                    }
                    Ok(answer) if failover.may_be_done() => {
                        return Err(Error::new(ErrorKind::Unknown, error_in(answer.body())));
                    }
                    Ok(answer) => return Err(refusal(&answer)),
                    Err(error) if error.miss() == Miss::Unknown && repeat == Repeat::Never => {
                        let text = format!(
                            "{endpoint} fell silent with the request: whether it was done is not known. Look before you write it again"
                        );
                        return Err(Error::new(ErrorKind::Unknown, text));
                    }
                    Err(error) => failover.on_miss(error.miss(), &error),
                }
            }
            let error = Error::gave_up(&failover);
            Err(if is_unknown_route && !failover.may_be_done() { error.with(Detail::UnknownRoute) } else { error })
        })
    }

    /// The same with JSON in both directions. Two nodes may both execute the request.
    ///
    /// # Errors
    /// As for [`Cluster::http`], and when the answer is no `T`.
    pub async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<T, Error> {
        let body = body.map(serde_json::to_vec).transpose();
        let body = body.map_err(|error| Error::new(ErrorKind::Refused, error.to_string()))?;
        let answer = self.http(method, path, body.unwrap_or_default().into(), Repeat::Harmless).await?;
        serde_json::from_slice(answer.body()).map_err(not_understood)
    }

    /// Asks for what is at `path`.
    ///
    /// # Errors
    /// As for [`Cluster::json`].
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.json(Method::GET, path, None::<&()>).await
    }

    /// Calls the Step Functions API. `operation` is such as `StartExecution`, or `Quorate.PutSchedule` for one of our own. A node may take
    /// `wait` beyond the timeout. While a node answers that the cluster is not ready, this goes on until the timeout.
    /// With a `route`, the node gets that request in place of the call.
    ///
    /// # Errors
    /// When no node serves the call. A refusal has an [`Error::exception`].
    pub async fn step_functions(
        &self,
        operation: &str,
        body: Bytes,
        route: Option<&Route>,
        wait: Duration,
        repeat: Repeat,
    ) -> Result<Value, Error> {
        let prefix = if operation.contains('.') { "" } else { "AWSStepFunctions." };
        let operation = format!("{prefix}{operation}");
        let mut failover = self.nodes.failover(repeat.policy(Rounds::WhileDeclined(self.timeout())));
        let mut has_failed = false;
        while let Some(endpoint) = failover.next().await {
            let answer = self.ask_for_workflows(endpoint, &operation, body.clone(), route, self.timeout() + wait).await;
            let (miss, why) = match answer.map(|answer| judge_step_functions(&answer)) {
                Ok(AwsAnswer::Final(result)) => {
                    failover.on_answer();
                    return result;
                }
                // The node runs, so it is worth another round.
                Ok(AwsAnswer::Missed(Miss::Unknown, why)) if repeat == Repeat::Harmless => {
                    has_failed = true;
                    (Miss::Declined, why)
                }
                Ok(AwsAnswer::Missed(miss, why)) => (miss, why),
                Err(error) => (error.miss(), error.to_string()),
            };
            if miss == Miss::Unknown && repeat == Repeat::Never {
                let text = format!("{endpoint}: {why}; whether it was done is not known");
                return Err(Error::new(ErrorKind::Unknown, text));
            }
            failover.on_miss(miss, &why);
        }
        let error = Error::gave_up(&failover);
        Err(if has_failed { Error::new(ErrorKind::Unknown, error.to_string()) } else { error })
    }

    async fn ask_for_workflows(
        &self,
        endpoint: &str,
        operation: &str,
        body: Bytes,
        route: Option<&Route>,
        patience: Duration,
    ) -> Result<Response<Bytes>, AskError> {
        match route {
            Some(Route { method, path, body }) => {
                self.connections.ask(endpoint, method, path, body.clone(), patience).await
            }
            None => self.connections.ask_aws(endpoint, operation, body, patience).await,
        }
    }
}

/// What an answer of the Step Functions API means.
enum AwsAnswer {
    /// Another node would say the same.
    Final(Result<Value, Error>),
    Missed(Miss, String),
}

fn judge_step_functions(answer: &Response<Bytes>) -> AwsAnswer {
    let status = answer.status();
    let body: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    if status.is_success() && body.is_object() {
        return AwsAnswer::Final(Ok(body));
    }
    let message = body["message"].as_str().map_or_else(|| error_in(answer.body()), String::from);
    let exception = match (status.as_u16(), body["__type"].as_str().or(body["exception"].as_str())) {
        (503, _) | (_, Some("ThrottlingException")) => return AwsAnswer::Missed(Miss::Declined, message),
        (500..600, _) => return AwsAnswer::Missed(Miss::Unknown, message),
        (_, Some(name)) => name.rsplit('#').next().unwrap_or(name).to_owned(),
        (400 | 401 | 403 | 413, None) => status.to_string(),
        _ => {
            let why = format!("it has no workflows ({status}): is it a node of Quorate, and of this release?");
            return AwsAnswer::Missed(Miss::Unsent, why);
        }
    };
    AwsAnswer::Final(Err(Error::new(ErrorKind::Refused, message).with(Detail::Exception(exception))))
}

/// The error for an answer of `/v1` that is no success.
pub(crate) fn refusal(answer: &Response<Bytes>) -> Error {
    let text = error_in(answer.body());
    let detail = match answer.status() {
        StatusCode::NOT_FOUND if !answer.body().starts_with(b"{") => Detail::UnknownRoute,
        status => Detail::Http(status),
    };
    Error::new(kind_of(answer.status()), text).with(detail)
}

/// What the status of a refusal of `/v1` says.
fn kind_of(status: StatusCode) -> ErrorKind {
    match status {
        StatusCode::TOO_MANY_REQUESTS => ErrorKind::NotDone,
        StatusCode::INSUFFICIENT_STORAGE => ErrorKind::Refused,
        status if status.is_server_error() => ErrorKind::Unknown,
        _ => ErrorKind::Refused,
    }
}

fn not_understood(error: serde_json::Error) -> Error {
    Error::new(ErrorKind::Unknown, format!("it answers what is not understood: is it of another version?: {error}"))
}
