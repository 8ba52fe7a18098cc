//! Starts, stops or redrives many executions with one request. A batch is no transaction: each part is checked, permitted and done by
//! itself, and has its own result.

use futures_util::{StreamExt as _, stream};
use serde_json::{Map, Value, json};

use super::super::request::Query;
use super::translation::{Operation, documents_to_text};
use super::translation::{Subject, Target};
use super::{REQUEST_BYTES_MAX, account, members_in};
use super::{call, code_of, refusal};
use crate::refusal::Refused;
use crate::service::Services;
use crate::v1::content::{Reply, Sent, Served};
use crate::v1::request::Head;
use quorate_frontend::offload_message;

/// How many executions a batch has, and how many of them are under way at once.
const EXECUTIONS_MAX: usize = 100;
const AT_ONCE: usize = 25;
/// How long the members beside the list may be, since each part gets a copy. The longest input fits.
const SHARED_BYTES_MAX: usize = 260 << 10;

/// Answers a batch whose parts are operations on `target`, with the members `known`.
pub(super) async fn operate<B, A>(
    services: &Services,
    target: Target,
    known: &'static [&str],
    head: &Head,
    body: Sent<B>,
) -> Served<A> {
    Query::of(head)?;
    let body = body.bytes(REQUEST_BYTES_MAX).await?;
    let account = account(services).to_owned();
    let operations = offload_message(move || operations(target, known, &account, members_in(&body)?)).await??;
    let operations = operations.into_iter().map(|operation| operation.traced_as(head)).collect();
    Ok(Reply::encoded(run(services, operations).await.to_string()))
}

/// The parts of a batch. If one is malformed, nothing is done. This may take long.
fn operations(
    target: Target,
    known: &[&str],
    account: &str,
    mut members: Map<String, Value>,
) -> Result<Vec<Operation>, Refused> {
    let parts = match members.shift_remove("executions") {
        Some(Value::Array(parts)) if parts.len() <= EXECUTIONS_MAX => parts,
        _ => return Err(Refused::bad_request(format!("`executions` is a list with at most {EXECUTIONS_MAX} entries"))),
    };
    members.retain(|_, value| !value.is_null());
    documents_to_text(&mut members);
    let bytes: Option<usize> = members.values().map(|value| value.as_str().map(str::len)).sum();
    if bytes.is_none_or(|bytes| bytes > SHARED_BYTES_MAX) {
        let why = format!("the members beside `executions` are texts, with at most {SHARED_BYTES_MAX} bytes in all");
        return Err(Refused::bad_request(why));
    }
    parts.into_iter().map(|part| operation(target, known, account, part, members.clone())).collect()
}

/// Returns the results in the order of the operations.
async fn run(services: &Services, operations: Vec<Operation>) -> Value {
    let calls: Vec<_> = operations.into_iter().map(|operation| result(services, operation)).collect();
    let results: Vec<_> = stream::iter(calls).buffered(AT_ONCE).collect().await;
    json!({"results": results})
}

/// `members` are those that all parts share.
fn operation(
    target: Target,
    known: &[&str],
    account: &str,
    part: Value,
    mut members: Map<String, Value>,
) -> Result<Operation, Refused> {
    match (target.1, part) {
        (Subject::Machine, Value::Object(own)) => {
            members.extend(own);
            let Some(Value::String(machine)) = members.shift_remove("machine") else {
                return Err(Refused::bad_request("each execution needs a `machine`, in its entry or beside the list"));
            };
            Operation::of(target, known, account, &machine, members)
        }
        (Subject::Machine, _) => Err(Refused::bad_request("each entry of `executions` is an object")),
        (_, Value::String(execution)) => Operation::of(target, known, account, &execution, members),
        _ => Err(Refused::bad_request("each entry of `executions` is MACHINE:NAME, or an ARN")),
    }
}

async fn result(services: &Services, operation: Operation) -> Value {
    let (status, mut result) = match call(services, operation).await {
        Ok(answer) => (200, serde_json::from_str(&answer).unwrap_or_default()),
        Err(exception) => (code_of(&exception).status().as_u16(), refusal(&exception)),
    };
    result["status"] = status.into();
    result
}
