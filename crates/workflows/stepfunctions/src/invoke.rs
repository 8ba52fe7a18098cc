//! Tasks that call this API: `states:startExecution`, `aws-sdk:sfn:*` and `quorate:sendSignal`. They take the way of any request, with the author's rights.
//!
//! On AWS these tasks go through a Java SDK, and definitions depend on what that does: members begin with a capital, data may be given
//! as JSON instead of text, and errors are named after Java's classes. The two resources use different generations of that SDK.
//!
//! The engine makes a call at least once. A start is the same start each time, because its origin is the task's operation id and attempt.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_herd::time::sleep;
use quorate_herd::{Error, Invocation};
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::{json as data, time};
use serde_json::{Map, Value, json};
use xxhash_rust::xxh3::xxh3_128;

use crate::exception::Exception;
use crate::operation::Operation;
use crate::shape::{Member, Request, Shape};
use crate::start::Order;
use crate::wire::uuid;
use crate::{Answer, Api, Caller, permission};

/// The pause before a task sends its request again. It does so for as long as the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Whose habits the result has.
#[derive(Clone, Copy, PartialEq)]
enum Integration {
    /// `states:startExecution`.
    Optimized,
    /// `aws-sdk:sfn:*`.
    Sdk,
}

impl Api {
    /// Carries out a task on `states:startExecution`, `aws-sdk:sfn:*` or `quorate:sendSignal`. Returns `None` for any other resource.
    pub fn invoke<'a>(
        &'a self,
        invocation: &'a Invocation,
        caller: &'a dyn Caller,
    ) -> BoxFuture<'a, Option<Result<Value, CallFailure>>> {
        Box::pin(async move {
            let Resource::Service { service, operation, .. } = &invocation.resource else { return None };
            let integration = match (service.as_str(), operation.as_str()) {
                ("states", "startExecution") => Integration::Optimized,
                ("aws-sdk:sfn", _) | ("quorate", "sendSignal") => Integration::Sdk,
                _ => return None,
            };
            let origin = origin_of(invocation);
            let request_id = uuid(origin.rotate_left(64));
            let outcome = match invocation.resource.sends_signal() {
                true => self.send(Operation::SignalExecution, &signal_parameters(invocation), caller, origin).await,
                false => match callable(operation) {
                    Ok(operation) => self.send(operation, &invocation.parameters, caller, origin).await,
                    Err(exception) => Err(exception),
                },
            };
            let outcome = outcome.and_then(|answer| result(&answer, integration, &request_id));
            Some(outcome.map_err(|exception| failure(&exception, integration, &request_id)))
        })
    }

    /// Does what [`quorate_herd::Tasks::cancel_start`] says.
    ///
    /// # Errors
    /// While the cluster does not answer.
    pub fn cancel_start<'a>(
        &'a self,
        invocation: &'a Invocation,
        arn: Option<String>,
        caller: &'a dyn Caller,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let origin = origin_of(invocation);
            if let Some(arn) = arn {
                return Ok(self.has_origin(&arn, origin).await?.then_some(arn));
            }
            let members = Operation::StartExecution.members();
            let given = invocation.parameters.as_object().map(|parameters| request_members(parameters, members));
            // A request that is not valid has started nothing.
            let Some(Ok(mut request)) = given.map(|given| Request::new(given, members)) else { return Ok(None) };
            let Ok(need) = permission::need(Operation::StartExecution, &request) else { return Ok(None) };
            let permission = caller.check(need).await;
            let Ok(order) = Order::new(&mut request, caller, Some(origin)) else { return Ok(None) };
            let order = Order { is_cancelled: true, ..order };
            let stored = match permission {
                Ok(()) => self.start(order.clone()).await.map(drop),
                Err(refusal) => Err(refusal),
            };
            match stored {
                Err(exception) if exception.status >= 500 => Err(Error::Unavailable(exception.message)),
                // After a refusal, the task may still have started its execution before the rights or the machine changed.
                _ => self.started_by(&order).await,
            }
        })
    }

    async fn send(&self, operation: Operation, parameters: &Value, caller: &dyn Caller, origin: u128) -> Answer {
        let Value::Object(parameters) = parameters else {
            return Err(Exception::validation("The parameters of the task must be a JSON object"));
        };
        let mut members = request_members(parameters, operation.members());
        if operation == Operation::RedriveExecution {
            members.entry("clientToken").or_insert_with(|| json!(uuid(origin)));
        }
        let is_idempotent = matches!(
            operation,
            Operation::StartExecution
                | Operation::StartSyncExecution
                | Operation::RedriveExecution
                | Operation::SignalExecution
        );
        let mut unknown = None;
        loop {
            let request = Request::new(members.clone(), operation.members())?;
            let exception = match self.serve(operation, request, caller, Some(origin)).await {
                Ok(answer) => return Ok(answer),
                Err(exception) => exception,
            };
            if !exception.is_passing() || exception.is_unknown() && !is_idempotent {
                // A later failure does not show that an earlier attempt had no effect.
                return Err(unknown.unwrap_or(exception));
            }
            if exception.is_unknown() {
                unknown = Some(exception);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn callable(name: &str) -> Result<Operation, Exception> {
    // A test within a test could go on without end, and each holds a thread.
    let operation = Operation::of_target(&format!("AWSStepFunctions.{}", capitalized(name)));
    let unknown = || Exception::client("UnknownOperationException", format!("A task cannot call '{name}'"));
    operation.filter(|operation| *operation != Operation::TestState).ok_or_else(unknown)
}

/// The parameters of `quorate:sendSignal` as those of the request. All attempts of the task send one signal.
fn signal_parameters(invocation: &Invocation) -> Value {
    let mut parameters = invocation.parameters.clone();
    let Some(members) = parameters.as_object_mut() else { return parameters };
    members.entry("Id").or_insert_with(|| {
        json!(uuid(xxh3_128(json!([invocation.run, invocation.operation_id]).to_string().as_bytes())))
    });
    if let Some(payload) = members.get_mut("Payload") {
        *payload = data::text(payload).into();
    }
    // `MACHINE:NAME` is in the region and the account of the sender.
    if let Some(Value::String(name)) =
        members.get_mut("ExecutionArn").filter(|arn| arn.as_str().is_some_and(|it| !it.starts_with("arn:")))
    {
        let home: Vec<_> = invocation.execution_arn.split(':').take(5).collect();
        *name = format!("{}:execution:{name}", home.join(":"));
    }
    parameters
}

/// What tells one attempt of a task from all others.
fn origin_of(invocation: &Invocation) -> u128 {
    xxh3_128(json!([invocation.run, invocation.operation_id, invocation.attempt]).to_string().as_bytes())
}

/// The members of a request from the parameters of a task.
fn request_members(parameters: &Map<String, Value>, members: &[Member]) -> Map<String, Value> {
    let given = |member: &Member| parameters.get(&capitalized(member.name)).filter(|value| !value.is_null());
    members
        .iter()
        .filter_map(|member| Some((member.name.to_owned(), request_value(given(member)?, &member.shape))))
        .collect()
}

fn request_value(value: &Value, shape: &Shape) -> Value {
    match (value, shape) {
        (Value::Object(parameters), Shape::Structure(_, members)) => {
            Value::Object(request_members(parameters, members))
        }
        (Value::Array(items), Shape::List(_, _, shape)) => {
            items.iter().map(|item| request_value(item, shape)).collect()
        }
        (_, Shape::Data(..) | Shape::Sensitive(..)) if !value.is_string() => Value::String(data::text(value)),
        _ => value.clone(),
    }
}

/// The result of a task from the answer to its request.
fn result(answer: &str, integration: Integration, request_id: &str) -> Result<Value, Exception> {
    let parsed: Value = serde_json::from_str(answer).map_err(|error| Exception::unreadable("its own answer", error))?;
    if integration == Integration::Sdk {
        return Ok(sdk_value(parsed));
    }
    let started = millis(&parsed["startDate"]);
    let date = chrono::DateTime::from_timestamp_millis(started as i64)
        .unwrap_or_default()
        .to_rfc2822()
        .replace("+0000", "GMT");
    let headers = [
        ("x-amzn-RequestId", request_id),
        ("connection", "keep-alive"),
        ("Content-Length", &answer.len().to_string()),
        ("Date", &date),
        ("Content-Type", "application/x-amz-json-1.0"),
    ];
    Ok(json!({
        "ExecutionArn": parsed["executionArn"],
        "SdkHttpMetadata": {
            "AllHttpHeaders": headers.iter().map(|(name, value)| (*name, json!([value]))).collect::<Value>(),
            "HttpHeaders": headers.iter().copied().collect::<Value>(),
            "HttpStatusCode": 200,
        },
        "SdkResponseMetadata": {"RequestId": request_id},
        "StartDate": started,
    }))
}

/// An answer with capitals, with dates as text, and without our own members, which an SDK would drop.
fn sdk_value(value: Value) -> Value {
    let member = |(name, value): (String, Value)| {
        let value = match name.as_str() {
            "operationId" | "traceParent" | "labels" | "activeStates" | "compensation" => return None,
            "variableReferences" | "assignedVariables" => value, // their keys are the user's
            _ if name == "timestamp" || name.ends_with("Date") => json!(time::text(millis(&value))),
            _ => sdk_value(value),
        };
        Some((capitalized(&name), value))
    };
    match value {
        Value::Object(members) => members.into_iter().filter_map(member).collect(),
        Value::Array(items) => items.into_iter().map(sdk_value).collect(),
        other => other,
    }
}

fn failure(exception: &Exception, integration: Integration, request_id: &str) -> CallFailure {
    let Exception { status, name, message, .. } = exception;
    let class = name.strip_suffix("Exception").unwrap_or(name);
    let (error, cause) = match integration {
        Integration::Optimized => (
            format!("StepFunctions.{class}Exception"),
            format!(
                "{message} (Service: AWSStepFunctions; Status Code: {status}; Error Code: {name}; Request ID: {request_id}; Proxy: null)"
            ),
        ),
        Integration::Sdk => (
            format!("Sfn.{class}Exception"),
            format!("{message} (Service: Sfn, Status Code: {status}, Request ID: {request_id}) (SDK Attempt Count: 1)"),
        ),
    };
    CallFailure { error, cause, is_unknown: exception.is_unknown() }
}

fn millis(date: &Value) -> time::Millis {
    (date.as_f64().unwrap_or_default() * 1000.0).round() as time::Millis
}

fn capitalized(name: &str) -> String {
    let mut name = name.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    name
}
