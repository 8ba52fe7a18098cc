//! State machines, executions and activities. Each request becomes an operation of the Step Functions API, which checks its members and
//! its permission, and answers it. So both APIs have one implementation, and the same members in bodies and answers.
//!
//! | in `/v1` | in the operation |
//! |----------|------------------|
//! | `order`, `order:first`, or an ARN | an ARN |
//! | `input`, `definition` and other documents as JSON, or as text that holds JSON | text |
//! | `limit`, and `next` with the path of the next page | `maxResults`, `nextToken` |
//! | a status of HTTP, and `exception` beside `error` | an exception |
//!
//! `translation` makes the operation, `batches` makes many of one request, and `queues` adds what all nodes know of workers.
//! `shards` has the routes that are no operation.

mod batches;
mod queues;
pub(super) mod shards;
mod translation;

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use quorate_etcd::decode::Allowance;
use quorate_frontend::offload_message;
use quorate_workflow_host::{DEFAULT_ACCOUNT, Exception, REQUEST_BYTES_MAX, Request, Workflows};
use serde_json::{Map, Value, json};
use tonic::body::Body;

use super::error::Refused;
use super::request::{Query, decoded, parse_json_within, read_body, text};
use super::{Route, page};
use crate::pages::{JSON, json_response, response};
use crate::request_log::Asked;
use crate::service::Services;
pub(super) use queues::Queues;
pub(crate) use translation::REGION;
use translation::{Operation, with_parameters};

/// A body up to this size is translated on the gateway's thread, which takes less than handing it to another thread.
const SHORT_BODY_BYTES_MAX: usize = 8 << 10;

/// A pattern for all routes that are answered here.
macro_rules! workflow_routes {
    () => {
        Route::ListMachines
            | Route::ShowMachine
            | Route::CreateMachine
            | Route::UpdateMachine
            | Route::DeleteMachine
            | Route::DrawMachine
            | Route::ListSchedules
            | Route::PutSchedule
            | Route::DeleteSchedule
            | Route::ListVersions
            | Route::PublishVersion
            | Route::ListAliases
            | Route::ShowAlias
            | Route::CreateAlias
            | Route::UpdateAlias
            | Route::DeleteAlias
            | Route::StartExecution
            | Route::RunExecution
            | Route::ValidateDefinition
            | Route::DrawDefinition
            | Route::TestState
            | Route::ListExecutions
            | Route::CountExecutions
            | Route::StartExecutions
            | Route::StopExecutions
            | Route::RedriveExecutions
            | Route::ShowExecution
            | Route::ShowExecutedMachine
            | Route::ListExecutionEvents
            | Route::DrawExecution
            | Route::ListVisits
            | Route::StopExecution
            | Route::RedriveExecution
            | Route::ParkExecution
            | Route::ListMapRuns
            | Route::ShowMapRun
            | Route::SucceedTask
            | Route::FailTask
            | Route::HeartbeatTask
            | Route::ListOperations
            | Route::ListActivities
            | Route::ShowActivity
            | Route::CreateActivity
            | Route::DeleteActivity
            | Route::ShowQueue
            | Route::ExchangeTasks
    };
}
pub(super) use workflow_routes as routes;

/// Whether the client of this route wants to wait for an execution, a task or new shards, also without the parameter `wait`.
pub(super) fn waits(route: Route) -> bool {
    matches!(
        route,
        Route::RunExecution
            | Route::StopExecution
            | Route::StopExecutions
            | Route::TestState
            | Route::ExchangeTasks
            | Route::AddWorkflowShards
    )
}

/// Answers a request about workflows.
pub(super) async fn answer(
    services: &Services,
    route: Route,
    parameter: &str,
    head: &Parts,
    body: Body,
) -> Result<Response<Body>, Refused> {
    let query = Query::of(head, translation::parameters(route))?;
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let own_account = account(services).to_owned();
    if let Some(single) = batches::single(route) {
        let operations =
            offload_message(move || batches::operations(single, &own_account, members_in(&body)?)).await??;
        let results = batches::run(services, operations).await;
        return Ok(json_response(StatusCode::OK, &results));
    }
    let name = text(&decoded(parameter));
    let is_short = body.len() <= SHORT_BODY_BYTES_MAX;
    let translate = move || Operation::of(route, &own_account, &name, members_in(&body)?);
    let operation = if is_short { translate()? } else { offload_message(translate).await?? };
    let operation = with_parameters(operation, route, &query, account(services))?;
    let target = operation.target;
    let answer =
        if is_short { call_with_short_body(services, operation).await } else { call(services, operation).await };
    let answer = match answer {
        Ok(answer) => answer,
        Err(exception) => {
            let status = status_of(&exception);
            Asked::new(["workflows", target], services.client()).on_refusal(status, &exception.message);
            return Ok(json_response(status, &refusal(&exception)));
        }
    };
    // Only reads have pages and queues. After a change nothing may fail, since the client would take that for a refusal.
    if !head.method.is_safe() {
        return Ok(response(StatusCode::OK, JSON, answer));
    }
    let mut answer: Map<String, Value> =
        offload_message(move || parse_json_within(answer.as_bytes(), OF_ANSWERS)).await??;
    if let Some(Value::String(token)) = answer.shift_remove("nextToken") {
        answer.insert("next".to_owned(), page::next(head.uri.path(), &query, "after", token.as_bytes()).into());
    }
    let answer = match route {
        Route::ListActivities => queues::add_to_list(services, answer).await,
        Route::ShowQueue => queues::add_to_one(services, answer).await,
        _ => answer.into(),
    };
    let answer = offload_message(move || answer.to_string()).await?;
    Ok(response(StatusCode::OK, JSON, answer))
}

/// Inputs, outputs and definitions are JSON here, and not text. The densest input has a part for every two of its bytes.
const OF_REQUESTS: Allowance = Allowance { parts: 131_072, bytes_per_part: 16 };
const OF_ANSWERS: Allowance = Allowance { parts: 0, bytes_per_part: 1 };

/// The account in the ARNs that names stand for.
pub(super) fn account(services: &Services) -> &str {
    services.workflows().map_or(DEFAULT_ACCOUNT, Workflows::account)
}

fn members_in(body: &Bytes) -> Result<Map<String, Value>, Refused> {
    if body.is_empty() { Ok(Map::new()) } else { parse_json_within(body, OF_REQUESTS) }
}

async fn call(services: &Services, Operation { target, region, members }: Operation) -> Result<String, Exception> {
    let body = offload_message(move || Value::Object(members).to_string()).await;
    let body = body.map_err(|error| unavailable(error.to_string()))?;
    send(services, target, region, body.into()).await
}

async fn call_with_short_body(services: &Services, operation: Operation) -> Result<String, Exception> {
    let Operation { target, region, members } = operation;
    send(services, target, region, Value::Object(members).to_string().into()).await
}

async fn send(services: &Services, target: &str, region: Option<String>, body: Bytes) -> Result<String, Exception> {
    let workflows = services.workflows().ok_or_else(|| unavailable("this node runs no workflows".to_owned()))?;
    let (target, region) = (target.to_owned(), region.unwrap_or_else(|| REGION.to_owned()));
    workflows
        .respond(
            services.frontend(),
            Request { target, region, caller: services.call().caller, invocation_id: None, body },
        )
        .await
}

fn unavailable(why: String) -> Exception {
    Exception::new(503, "ServiceUnavailable", why)
}

fn refusal(exception: &Exception) -> Value {
    json!({"error": exception.message, "exception": exception.name})
}

/// AWS's protocol has 400 for every mistake of a client.
fn status_of(exception: &Exception) -> StatusCode {
    match exception.name {
        "ActivityDoesNotExist"
        | "ExecutionDoesNotExist"
        | "ResourceNotFound"
        | "StateMachineDoesNotExist"
        | "TaskDoesNotExist" => StatusCode::NOT_FOUND,
        "ConflictException"
        | "ExecutionAlreadyExists"
        | "ExecutionNotCompensating"
        | "ExecutionNotRedrivable"
        | "ServiceQuotaExceededException"
        | "StateMachineAlreadyExists"
        | "StateMachineDeleting"
        | "StateMachineTypeNotSupported"
        | "TaskTimedOut" => StatusCode::CONFLICT,
        "ExecutionLimitExceeded" | "ThrottlingException" => StatusCode::TOO_MANY_REQUESTS,
        _ if exception.status == 500 => StatusCode::GATEWAY_TIMEOUT, // it may have been done
        _ => StatusCode::from_u16(exception.status).unwrap_or(StatusCode::BAD_REQUEST),
    }
}
