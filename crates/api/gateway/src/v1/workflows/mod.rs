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
//! `machines`, `builds`, `executions`, `tasks`, `policies` and `triggers` declare the routes, with the members that `shapes` gives them.
//! `translation` makes the operation, `batches` makes many of one request, and `queues` adds what all nodes know of workers.
//! `shards` has the routes that are no operation.

mod batches;
pub(super) mod builds;
pub(super) mod executions;
pub(super) mod machines;
pub(super) mod policies;
mod queues;
mod shapes;
pub(super) mod shards;
pub(super) mod tasks;
mod translation;
pub(super) mod triggers;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_etcd::decode::Allowance;
use quorate_frontend::offload_message;
use quorate_workflow_host::{DEFAULT_ACCOUNT, Exception, REQUEST_BYTES_MAX, Request, Workflows};
use serde_json::{Map, Value, json};
use tonic::body::Body;

use super::content::{Sent, Served};
use super::page;
use super::parameter::{Parameter, in_path, query};
use super::request::Head;
use super::request::{Query, decoded, parse_json_within, read_body, text};
use crate::pages::{JSON, json_response, response};
use crate::refusal::{Code, Refused};
use crate::request_log::Asked;
use crate::service::Services;
pub(super) use queues::Queues;
use shapes::Members;
pub(crate) use translation::REGION;
use translation::Target;
use translation::{Operation, with_parameters};

/// A body up to this size is translated on the gateway's thread, which takes less than handing it to another thread.
const SHORT_BODY_BYTES_MAX: usize = 8 << 10;

pub(super) const IN_REGION: Parameter =
    query("region", "Only this region. By default all; what `/v1` creates is in `us-east-1`.");
pub(super) const PAGE_TOKEN: Parameter = query("after", "Where the page begins, as `next` has it.");
pub(super) const MACHINE: Parameter = in_path(
    "machine",
    "The name of a state machine, or its ARN. To start or draw it, `:VERSION` or `:ALIAS` may follow.",
)
.example("nap");
pub(super) const FORMAT: Parameter = query("format", "`svg` for a finished picture.").one_of(&["json", "svg"]);

/// Answers a request with one operation, which has the members of `B` and answers with those of `A`.
async fn operate<B: Members, A>(
    services: &Services,
    target: Target,
    parameter: &str,
    head: &Head,
    body: Sent<B>,
) -> Served<A> {
    let response = respond(services, target, B::MEMBERS, parameter, head, body.unread()).await?;
    Ok(response.into())
}

async fn respond(
    services: &Services,
    target: Target,
    known: &'static [&str],
    parameter: &str,
    head: &Head,
    body: Body,
) -> Result<Response<Body>, Refused> {
    let query = Query::of(head)?;
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let own_account = account(services).to_owned();
    let name = text(&decoded(parameter));
    let is_short = body.len() <= SHORT_BODY_BYTES_MAX;
    let translate = move || Operation::of(target, known, &own_account, &name, members_in(&body)?);
    let operation = if is_short { translate()? } else { offload_message(translate).await?? };
    let operation = with_parameters(operation, &query, account(services))?.traced_as(head);
    let answer =
        if is_short { call_with_short_body(services, operation).await } else { call(services, operation).await };
    let answer = match answer {
        Ok(answer) => answer,
        Err(exception) => {
            let status = code_of(&exception).status();
            Asked::new(["workflows", target.0], services.client()).on_refusal(status, &exception.message);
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
    let answer = match head.route.name {
        "listActivities" => queues::add_to_list(services, answer).await,
        "showQueue" => queues::add_to_one(services, answer).await,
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

async fn call(
    services: &Services,
    Operation { target, region, trace_parent, members }: Operation,
) -> Result<String, Exception> {
    let body = offload_message(move || Value::Object(members).to_string()).await;
    let body = body.map_err(|error| unavailable(error.to_string()))?;
    send(services, target, region, trace_parent, body.into()).await
}

async fn call_with_short_body(services: &Services, operation: Operation) -> Result<String, Exception> {
    let Operation { target, region, trace_parent, members } = operation;
    send(services, target, region, trace_parent, Value::Object(members).to_string().into()).await
}

async fn send(
    services: &Services,
    target: &str,
    region: Option<String>,
    trace_parent: Option<String>,
    body: Bytes,
) -> Result<String, Exception> {
    let workflows = services.workflows().ok_or_else(|| unavailable("this node runs no workflows".to_owned()))?;
    let (target, region) = (target.to_owned(), region.unwrap_or_else(|| REGION.to_owned()));
    workflows
        .respond(
            services.frontend(),
            Request { target, region, caller: services.call().caller, invocation_id: None, trace_parent, body },
        )
        .await
}

fn unavailable(why: String) -> Exception {
    Exception::new(503, "ServiceUnavailable", why)
}

fn refusal(exception: &Exception) -> Value {
    json!({"error": exception.message, "exception": exception.name, "code": code_of(exception).name()})
}

/// AWS's protocol has 400 for every mistake of a client.
fn code_of(exception: &Exception) -> Code {
    match exception.name {
        "ActivityDoesNotExist"
        | "ExecutionDoesNotExist"
        | "ResourceNotFound"
        | "StateMachineDoesNotExist"
        | "TaskDoesNotExist" => Code::NotFound,
        "ConflictException"
        | "ExecutionAlreadyExists"
        | "ExecutionNotCompensating"
        | "ExecutionNotRedrivable"
        | "ExecutionNotRunning"
        | "ServiceQuotaExceededException"
        | "StateMachineAlreadyExists"
        | "StateMachineDeleting"
        | "StateMachineTypeNotSupported"
        | "TaskTimedOut" => Code::Conflict,
        "ExecutionLimitExceeded" | "ThrottlingException" => Code::TooManyRequests,
        _ if exception.status == 500 => Code::OutcomeUnknown, // it may have been done
        _ => StatusCode::from_u16(exception.status).map_or(Code::BadRequest, Code::of),
    }
}
