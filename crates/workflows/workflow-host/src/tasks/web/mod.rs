//! Tasks that speak HTTP: `http:invoke`, and Lambda's Invoke protocol. Each request has the task's operation id as its `Idempotency-Key`.
//!
//! A definition can name any address, and a node may reach machines that its users must not. So only the origins of the configuration are
//! called, and redirects are not followed.
//!
//! | file | what |
//! |------|------|
//! | `lambda` | `lambda:invoke`, and a function's ARN as the resource |
//! | `http_task`, `form`, `text` | `http:invoke`, its queries and forms, and how its answers are read |
//! | `credentials`, `secrets` | `[workflows.connections]`, and how their values stay out of answers |
//! | `webhook` | posts a status event |
//! | `origins`, `client` | where a request may go, and how it gets there |

mod client;
mod credentials;
mod form;
mod http_task;
mod lambda;
mod origins;
mod secrets;
mod text;
mod webhook;

use std::collections::BTreeMap;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT};
use http::{HeaderValue, Method, Request, Uri};
use quorate_herd::Invocation;
use quorate_node::config::WorkflowsConfig;
use quorate_sigv4::encode;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json;
use serde_json::Value;

use client::Client;
use credentials::Credentials;
use origins::Origins;

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

pub(super) struct Web {
    client: Client,
    allowed: Origins,
    connections: BTreeMap<String, Credentials>,
    lambda_endpoint: Option<String>,
}

impl Web {
    pub fn new(config: &WorkflowsConfig) -> Result<Self, String> {
        let allowed = Origins::new(&config.http_allowed)?;
        if let Some(url) = &config.lambda_endpoint {
            origins::check_url(url)?;
        }
        let mut connections = BTreeMap::new();
        for (name, settings) in &config.connections {
            let credentials = Credentials::new(name, settings);
            connections
                .insert(name.clone(), credentials.map_err(|why| format!("[workflows.connections.{name}]: {why}"))?);
        }
        let lambda_endpoint = config.lambda_endpoint.as_ref().map(|url| url.trim_end_matches('/').to_owned());
        Ok(Self { client: Client::new(config)?, allowed, connections, lambda_endpoint })
    }
}

/// `kind` is the type of the body, if that is not empty.
fn request(method: Method, uri: Uri, kind: &'static str, body: String) -> Request<Bytes> {
    let mut request = Request::new(Bytes::new());
    let headers = request.headers_mut();
    headers.insert(USER_AGENT, HeaderValue::from_static("quorate"));
    if !body.is_empty() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    } else if matches!(method, Method::POST | Method::PUT | Method::PATCH) {
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0")); // or some servers answer 411
    }
    (*request.method_mut(), *request.uri_mut(), *request.body_mut()) = (method, uri, body.into());
    request
}

/// Tells the receiver the operation and the trace.
fn identify(request: &mut Request<Bytes>, Invocation { operation_id, trace_parent, .. }: &Invocation) {
    if let Some(trace_parent) = trace_parent.as_ref().and_then(|text| text.parse().ok()) {
        request.headers_mut().insert("traceparent", trace_parent);
    }
    let is_plain = operation_id.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%');
    let key = if is_plain { operation_id.to_owned() } else { encode(operation_id.as_bytes()) };
    request.headers_mut().insert("idempotency-key", key.parse().expect("it is visible ASCII"));
}

fn json_or_text(text: String) -> Value {
    json::parse(text.trim_start_matches('\u{feff}')).unwrap_or(Value::String(text))
}

fn invalid(why: impl std::fmt::Display) -> CallFailure {
    CallFailure::new("States.Runtime", format!("the task's request is not valid: {why}"))
}
