//! Tasks that speak HTTP: `http:invoke`, and Lambda's Invoke protocol. Each request has the task's operation id as its `Idempotency-Key`.
//!
//! A definition can name any address, and a node may reach machines that its users must not. So only the origins of the configuration are
//! called, and redirects are not followed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderName, HeaderValue, Method, Request, Response, Uri};
use quorate_herd::Invocation;
use quorate_http_client::{Connection, Error};
use quorate_node::config::WorkflowsConfig;
use quorate_sigv4::encode;
use quorate_states_language::execution::{CallFailure, Verdict};
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use quorate_tls::{ClientOptions, Connector};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::parameters;

/// How many requests a node has under way. Further ones wait.
const REQUESTS_MAX: usize = 256;
/// How long connecting, an HTTP task and a function may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const HTTP_TIMEOUT: Duration = Duration::from_secs(60);
const FUNCTION_TIMEOUT: Duration = Duration::from_secs(900);
const SOCKET: &str = "States.Http.Socket";
/// Headers that belong to the connection, or that a task could confuse the server with.
const FORBIDDEN: [&str; 7] = ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "expect"];

pub(super) struct Web {
    allowed: Vec<String>,
    lambda: Option<String>,
    /// An error concerns only `https`.
    tls: Result<Connector, String>,
    requests: Semaphore,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HttpTask {
    api_endpoint: String,
    method: String,
    #[serde(default)]
    headers: Map<String, Value>,
    #[serde(default)]
    query_parameters: Value,
    #[serde(default)]
    request_body: Value,
    #[serde(default)]
    transform: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LambdaTask {
    function_name: String,
    qualifier: Option<String>,
    invocation_type: Option<String>,
    #[serde(default)]
    payload: Value,
}

impl Web {
    pub fn new(config: &WorkflowsConfig) -> Result<Self, String> {
        let has_origin = |url: &&String| url.replace(":*", ":1").parse().ok().as_ref().and_then(origin).is_some();
        let is_origin = |url: &&String| has_origin(url) && url.trim_end_matches('/').matches('/').count() == 2;
        let wrong = config.http_allowed.iter().find(|url| *url != "*" && !is_origin(url));
        if let Some(url) = wrong.or(config.lambda_endpoint.as_ref().filter(|url| !has_origin(url))) {
            return Err(format!("`{url}` in [workflows] is not like https://api.example or http://127.0.0.1:8080"));
        }
        let options = ClientOptions { cacert: config.ca_file.clone(), ..ClientOptions::default() };
        let tls = options.connector().map_err(|error| error.to_string());
        if let (Err(why), Some(_)) = (&tls, &config.ca_file) {
            return Err(why.clone());
        }
        let allowed = config.http_allowed.iter().map(|url| url.trim_end_matches('/').to_ascii_lowercase()).collect();
        let lambda = config.lambda_endpoint.as_ref().map(|url| url.trim_end_matches('/').to_owned());
        Ok(Self { allowed, lambda, tls, requests: Semaphore::new(REQUESTS_MAX) })
    }

    pub async fn invoke_http(&self, invocation: &Invocation) -> Result<Value, CallFailure> {
        let task: HttpTask = parameters(&invocation.parameters)?;
        let (endpoint, query) = (&task.api_endpoint, form(&task.query_parameters));
        let separator = if query.is_empty() {
            ""
        } else if endpoint.contains('?') {
            "&"
        } else {
            "?"
        };
        let uri: Uri = format!("{endpoint}{separator}{query}").parse().map_err(invalid)?;
        if !self.allows(&uri) {
            let cause = format!("{endpoint} is not among `http_allowed` in [workflows] of the node's configuration");
            return Err(CallFailure::new("States.Permissions", cause));
        }
        let (kind, body) = match task.request_body {
            body if task.transform["RequestBodyEncoding"] == "URL_ENCODED" => {
                ("application/x-www-form-urlencoded", form(&body))
            }
            Value::Null => ("application/json", String::new()),
            Value::String(text) => ("application/json", text),
            body => ("application/json", json::text(&body)),
        };
        let mut request = request(task.method.parse().map_err(invalid)?, uri, kind, body, invocation);
        for (name, value) in &task.headers {
            let name: HeaderName = name.parse().map_err(invalid)?;
            if FORBIDDEN.contains(&name.as_str()) {
                return Err(invalid(format!("a task cannot set the header {name}")));
            }
            request.headers_mut().remove(&name);
            for value in texts(value) {
                request.headers_mut().try_append(&name, value.parse().map_err(invalid)?).map_err(invalid)?;
            }
        }
        let (head, body) = self.send(request, HTTP_TIMEOUT, SOCKET).await?.into_parts();
        if !head.status.is_success() {
            return Err(CallFailure::new(&format!("States.Http.StatusCode.{}", head.status.as_u16()), body));
        }
        let mut headers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, value) in &head.headers {
            headers.entry(name.as_str()).or_default().push(String::from_utf8_lossy(value.as_bytes()));
        }
        let (code, text) = (head.status.as_u16(), head.status.canonical_reason());
        Ok(json!({ "Headers": headers, "ResponseBody": json_or_text(body), "StatusCode": code, "StatusText": text }))
    }

    pub async fn invoke_lambda(&self, invocation: &Invocation) -> Result<Value, CallFailure> {
        let (status, payload) = self.invoke_function(parameters(&invocation.parameters)?, invocation).await?;
        Ok(json!({ "ExecutedVersion": "$LATEST", "Payload": payload, "StatusCode": status }))
    }

    pub async fn call_function(
        &self,
        arn: &str,
        payload: &Value,
        invocation: &Invocation,
    ) -> Result<Value, CallFailure> {
        let task = LambdaTask {
            function_name: arn.to_owned(),
            qualifier: None,
            invocation_type: None,
            payload: payload.clone(),
        };
        Ok(self.invoke_function(task, invocation).await?.1)
    }

    async fn invoke_function(&self, task: LambdaTask, invocation: &Invocation) -> Result<(u16, Value), CallFailure> {
        let unset = || {
            CallFailure::new("Quorate.Unsupported", "set `lambda_endpoint` in [workflows] of the node's configuration")
        };
        let name = task.function_name.split_once(":function:").map_or(&*task.function_name, |(_, name)| name);
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_:$".contains(&byte)) {
            let cause = format!("{name:?} is not the name of a function");
            return Err(CallFailure::new("Lambda.InvalidParameterValueException", cause));
        }
        let query =
            task.qualifier.map(|qualifier| format!("?Qualifier={}", encode(qualifier.as_bytes()))).unwrap_or_default();
        let url = format!(
            "{}/2015-03-31/functions/{}/invocations{query}",
            self.lambda.as_ref().ok_or_else(unset)?,
            encode(name.as_bytes())
        );
        let mut request = request(
            Method::POST,
            url.parse().map_err(invalid)?,
            "application/json",
            json::text(&task.payload),
            invocation,
        );
        if let Some(kind) = task.invocation_type {
            request.headers_mut().insert("x-amz-invocation-type", kind.parse().map_err(invalid)?);
        }
        let (head, body) = self.send(request, FUNCTION_TIMEOUT, "Lambda.SdkClientException").await?.into_parts();
        let error = match head.status.as_u16() {
            status @ 200..300 if !head.headers.contains_key("x-amz-function-error") => {
                return Ok((status, json_or_text(body)));
            }
            200..300 => {
                let report = json_or_text(body.clone());
                report["errorType"].as_str().filter(|name| !name.is_empty()).unwrap_or("Lambda.Unknown").to_owned()
            }
            404 => "Lambda.ResourceNotFoundException".to_owned(),
            429 => "Lambda.TooManyRequestsException".to_owned(),
            500.. => "Lambda.ServiceException".to_owned(),
            _ => "Lambda.AWSLambdaException".to_owned(),
        };
        // One name stands for many statuses.
        let is_unknown = !head.status.is_success() && Verdict::of_status(head.status.as_u16()) == Verdict::Unknown;
        Err(CallFailure { is_unknown, ..CallFailure::new(&error, body) })
    }

    fn allows(&self, uri: &Uri) -> bool {
        let Some((scheme, host, port)) = origin(uri) else { return false };
        let site = format!("{scheme}://{}", host.to_ascii_lowercase());
        let default = (port == default_port(scheme)).then(|| site.clone());
        let names = ["*".to_owned(), format!("{site}:*"), format!("{site}:{port}")];
        names.into_iter().chain(default).any(|name| self.allowed.contains(&name))
    }

    /// `broken` is the error of a connection that fails.
    async fn send(
        &self,
        mut request: Request<Bytes>,
        within: Duration,
        broken: &str,
    ) -> Result<Response<String>, CallFailure> {
        let _permit = self.requests.acquire().await;
        let uri = request.uri().clone();
        let (scheme, host, port) = origin(&uri).ok_or_else(|| invalid("the address has no scheme http or https"))?;
        let tls = (scheme == "https")
            .then_some(self.tls.as_ref())
            .transpose()
            .map_err(|why| CallFailure::new(broken, why))?;
        let address = format!("{host}:{port}");
        let unreached = |why: String| CallFailure::new(broken, format!("cannot connect to {address}: {why}"));
        let connected = timeout(CONNECT_TIMEOUT, Connection::open(&address, tls)).await;
        let connected = connected.map_err(|error| unreached(error.to_string()))?;
        let mut connection = connected.map_err(|error| unreached(error.to_string()))?;
        let authority = if port == default_port(scheme) { host } else { &address };
        request.headers_mut().insert(HOST, authority.parse().map_err(invalid)?);
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let cut =
            |error: &dyn std::fmt::Display| CallFailure::unknown(broken, format!("no answer from {address}: {error}"));
        match timeout(within, connection.fetch(request, DATA_BYTES_MAX)).await {
            Ok(Ok(answer)) => Ok(answer.map(|body| String::from_utf8_lossy(&body).into_owned())),
            Ok(Err(error @ Error::TooLong(_))) => Err(CallFailure::unknown("States.DataLimitExceeded", error)),
            Ok(Err(error)) => Err(cut(&error)),
            Err(elapsed) => Err(cut(&elapsed)),
        }
    }
}

fn request(method: Method, uri: Uri, kind: &'static str, body: String, invocation: &Invocation) -> Request<Bytes> {
    let has_body = !body.is_empty();
    let mut request = Request::new(Bytes::from(body));
    (*request.method_mut(), *request.uri_mut()) = (method, uri);
    let id = &invocation.operation_id;
    let key =
        if id.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%') { id.clone() } else { encode(id.as_bytes()) };
    let headers = request.headers_mut();
    headers.insert("idempotency-key", key.parse().expect("it is visible ASCII"));
    headers.insert(USER_AGENT, HeaderValue::from_static("quorate"));
    headers.extend(has_body.then(|| (CONTENT_TYPE, HeaderValue::from_static(kind))));
    request
}

fn origin(uri: &Uri) -> Option<(&str, &str, u16)> {
    let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
    let host = uri.host().filter(|_| uri.authority().is_some_and(|authority| !authority.as_str().contains('@')))?;
    Some((scheme, host, uri.port_u16().unwrap_or(default_port(scheme))))
}

fn default_port(scheme: &str) -> u16 {
    if scheme == "https" { 443 } else { 80 }
}

/// An object as a query or a form. A text is one already.
fn form(value: &Value) -> String {
    let Value::Object(members) = value else { return value.as_str().unwrap_or_default().to_owned() };
    let pairs = members.iter().flat_map(|(name, value)| texts(value).into_iter().map(move |text| (name, text)));
    pairs
        .map(|(name, text)| format!("{}={}", encode(name.as_bytes()), encode(text.as_bytes())))
        .collect::<Vec<_>>()
        .join("&")
}

fn texts(value: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| json::text(value), str::to_owned);
    value.as_array().map_or_else(|| vec![text(value)], |values| values.iter().map(text).collect())
}

fn json_or_text(text: String) -> Value {
    json::parse(&text).unwrap_or(Value::String(text))
}

fn invalid(why: impl std::fmt::Display) -> CallFailure {
    CallFailure::new("States.Runtime", format!("the task's request is not valid: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origins_of_the_configuration_are_called() {
        let http_allowed = vec!["https://API.example/".to_owned(), "http://127.0.0.1:*".to_owned()];
        let web = Web::new(&WorkflowsConfig { http_allowed, ..WorkflowsConfig::default() }).expect("valid settings");
        let allows = |url: &str| web.allows(&url.parse().expect("a URL"));
        assert!(["https://api.example/x", "https://api.example:443", "http://127.0.0.1:9/"].into_iter().all(allows));
        let others = [
            "http://api.example/",
            "https://api.example:8443/",
            "https://api.example.test/",
            "https://api.example@other.test/",
        ];
        assert!(!others.into_iter().any(allows));
        let with_path =
            WorkflowsConfig { http_allowed: vec!["https://api.example/only".to_owned()], ..WorkflowsConfig::default() };
        assert!(Web::new(&with_path).is_err());
    }
}
