//! `http:invoke`: one request, whose answer has to be text.
//!
//! | the answer | the task |
//! |------------|----------|
//! | 2xx with text, or without a body | succeeds; JSON is parsed |
//! | 2xx with anything else | fails with `States.Runtime`, although the server has done its work |
//! | 401, to a token of OAuth | is sent once more, with a new token |
//! | any other status | fails with `States.Http.StatusCode.N`, and the body as the cause |
//!
//! Source: "Call HTTPS APIs in Step Functions workflows", in AWS's developer guide.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderName, Request, Response, StatusCode, Uri};
use quorate_frontend::Frontend;
use quorate_herd::Invocation;
use quorate_sigv4::encode;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::client::DATA_LIMIT_EXCEEDED;
use super::credentials::{self, Credentials};
use super::form::{self, ArrayFormat};
use super::secrets::Secrets;
use super::text::{self, NoText};
use super::{FORM, JSON, Web, identify, invalid, json_or_text, request};
use crate::tasks::parameters;

/// How long the server may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const SOCKET: &str = "States.Http.Socket";
/// The parameters that can name a connection. The first one counts.
const CONNECTION_PARAMETERS: [&str; 2] = ["InvocationConfig", "Authentication"];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HttpTask {
    api_endpoint: String,
    method: String,
    headers: Option<Map<String, Value>>,
    #[serde(default)]
    query_parameters: Value,
    #[serde(default)]
    request_body: Value,
    #[serde(default)]
    transform: Value,
}

impl Web {
    pub async fn invoke_http(&self, frontend: &Frontend, invocation: &Invocation) -> Result<Value, CallFailure> {
        let task: HttpTask = parameters(&invocation.parameters)?;
        let endpoint: Uri = form::as_url(&task.api_endpoint).parse().map_err(invalid)?;
        let credentials = self.credentials_for(&invocation.parameters)?;
        match credentials {
            Some(credentials) => credentials.permit(&endpoint, frontend, invocation.author.as_deref()).await?,
            None if self.allowed.contains(&endpoint) => {}
            None => return Err(CallFailure::new("States.Permissions", not_allowed(&task.api_endpoint))),
        }
        let request = task.request(&endpoint, credentials, invocation)?;
        let mut secrets = credentials.map(|credentials| credentials.secrets.clone()).unwrap_or_default();
        let answer = match credentials {
            Some(credentials) => self.send_with_token(request, credentials, &mut secrets).await?,
            None => self.client.send(request, ANSWER_TIMEOUT, SOCKET).await?,
        };
        outcome(&answer, &secrets)
    }

    /// What the settings lack for a task with these parameters, of which the computed ones are null.
    pub fn obstacle(&self, parameters: &Value) -> Option<String> {
        if let Some(name) = connection_in(parameters).filter(|name| !self.connections.contains_key(*name)) {
            let effect = if self.connections.is_empty() { "will send no credentials" } else { "will fail" };
            return Some(format!("http:invoke {effect}: {}", no_connection(name)));
        }
        // A connection has origins of its own.
        if CONNECTION_PARAMETERS.iter().any(|name| parameters.get(name).is_some()) {
            return None;
        }
        let url = parameters["ApiEndpoint"].as_str()?;
        let endpoint: Uri = form::as_url(url).parse().ok()?;
        (!self.allowed.contains(&endpoint)).then(|| format!("http:invoke will fail: {}", not_allowed(url)))
    }

    /// A node without any connection ignores the one that a task names, so that the task can call a server that needs no credentials.
    fn credentials_for(&self, parameters: &Value) -> Result<Option<&Credentials>, CallFailure> {
        let Some(name) = connection_in(parameters).filter(|_| !self.connections.is_empty()) else {
            return Ok(None);
        };
        let missing = || CallFailure::new("Events.ConnectionResource.ResourceNotFound", no_connection(name));
        self.connections.get(name).map(Some).ok_or_else(missing)
    }

    /// Adds OAuth's token if the connection has one, also to `secrets`.
    pub(super) async fn send_with_token(
        &self,
        request: Request<Bytes>,
        credentials: &Credentials,
        secrets: &mut Secrets,
    ) -> Result<Response<Bytes>, CallFailure> {
        let mut refused = None;
        loop {
            let mut request = request.clone();
            let bearer = credentials.bearer(&self.client, refused.as_deref()).await?;
            if let Some(bearer) = &bearer {
                secrets.add(bearer);
                request.headers_mut().try_insert(AUTHORIZATION, bearer.parse().map_err(invalid)?).map_err(invalid)?;
            }
            let answer = self.client.send(request, ANSWER_TIMEOUT, SOCKET).await?;
            if answer.status() != StatusCode::UNAUTHORIZED || bearer.is_none() || refused.is_some() {
                return Ok(answer);
            }
            refused = bearer;
        }
    }
}

impl HttpTask {
    fn request(
        &self,
        endpoint: &Uri,
        credentials: Option<&Credentials>,
        invocation: &Invocation,
    ) -> Result<Request<Bytes>, CallFailure> {
        let nothing = Map::new();
        let (query, members) = credentials.map_or((&nothing, &nothing), |given| (&given.query, &given.body));
        let uri = self.uri(endpoint, query)?;
        let (kind, body) = self.body(members)?;
        let mut request = request(self.method.to_ascii_uppercase().parse().map_err(invalid)?, uri, kind, body);
        identify(&mut request, invocation);
        let headers = request.headers_mut();
        for (name, value) in self.headers.iter().flatten() {
            let name: HeaderName = name.parse().map_err(invalid)?;
            if is_reserved(&name) {
                return Err(invalid(format!("a task cannot set the header {name}")));
            }
            headers.remove(&name);
            for value in form::texts(value) {
                headers.try_append(&name, value.parse().map_err(invalid)?).map_err(invalid)?;
            }
        }
        for (name, value) in credentials.iter().flat_map(|credentials| &credentials.headers) {
            headers.try_insert(name, value.clone()).map_err(invalid)?;
        }
        Ok(request)
    }

    /// The endpoint with its own query, the task's, and the connection's parameters, which replace those with their names.
    fn uri(&self, endpoint: &Uri, fixed: &Map<String, Value>) -> Result<Uri, CallFailure> {
        let given = match &self.query_parameters {
            Value::Object(members) => form::query(members)?,
            Value::String(text) => form::as_url(text.trim_start_matches('?')).replace('#', "%23"),
            _ => String::new(),
        };
        let fixed_query = form::query(fixed)?;
        let fixed_names: Vec<_> = fixed.keys().map(|name| encode(name.as_bytes())).collect();
        let is_replaced = |pair: &str| fixed_names.iter().any(|name| pair.split('=').next() == Some(name));
        let own = endpoint.query().unwrap_or_default().split('&').chain(given.split('&'));
        let pairs = own.filter(|pair| !is_replaced(pair)).chain([fixed_query.as_str()]);
        let query = pairs.filter(|pair| !pair.is_empty()).collect::<Vec<_>>().join("&");
        let separator = if query.is_empty() { "" } else { "?" };
        let mut parts = endpoint.clone().into_parts();
        parts.path_and_query = Some(format!("{}{separator}{query}", endpoint.path()).parse().map_err(invalid)?);
        Uri::from_parts(parts).map_err(invalid)
    }

    /// The content type and the body, with the connection's members.
    fn body(&self, fixed: &Map<String, Value>) -> Result<(&'static str, String), CallFailure> {
        let mut body = self.request_body.clone();
        match &mut body {
            _ if fixed.is_empty() => {}
            Value::Null => body = fixed.clone().into(),
            Value::Object(members) => members.extend(fixed.clone()),
            _ => return Err(invalid("the connection adds members to the body, so `RequestBody` must be an object")),
        }
        let is_form = self.transform["RequestBodyEncoding"] == "URL_ENCODED";
        let text = match body {
            Value::Null => String::new(),
            Value::String(text) => text,
            Value::Object(members) if is_form => {
                let format =
                    Option::<ArrayFormat>::deserialize(&self.transform["RequestEncodingOptions"]["ArrayFormat"]);
                form::form(&members, format.map_err(invalid)?.unwrap_or_default())?
            }
            _ if is_form => return Err(invalid("with URL_ENCODED, `RequestBody` is an object or a string")),
            body => json::text(&body),
        };
        Ok((if is_form { FORM } else { JSON }, text))
    }
}

fn connection_in(parameters: &Value) -> Option<&str> {
    CONNECTION_PARAMETERS.iter().find_map(|name| parameters[name]["ConnectionArn"].as_str()).map(credentials::name_in)
}

fn no_connection(name: &str) -> String {
    format!("the node's configuration has no table [workflows.connections.{name:.200}]")
}

fn not_allowed(url: &str) -> String {
    format!("{url:.1000} is not among `http_allowed` in [workflows] of the node's configuration")
}

/// Whether a header belongs to the connection, or could confuse the server.
pub(super) fn is_reserved(name: &HeaderName) -> bool {
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "expect"].contains(&name.as_str())
}

fn outcome(answer: &Response<Bytes>, secrets: &Secrets) -> Result<Value, CallFailure> {
    let status = answer.status();
    if !status.is_success() {
        let mut cause = text::of(answer).unwrap_or_else(|_| String::from_utf8_lossy(answer.body()).into_owned());
        secrets.remove_from_cause(&mut cause);
        return Err(CallFailure::new(&format!("States.Http.StatusCode.{}", status.as_u16()), cause));
    }
    let text = text::of(answer).map_err(|flaw| match flaw {
        NoText::TooLong => {
            CallFailure::unknown(DATA_LIMIT_EXCEEDED, format!("the answer unpacks to more than {DATA_BYTES_MAX} bytes"))
        }
        NoText::Unreadable(why) => {
            CallFailure::unknown("States.Runtime", format!("the answer with {status} is no text: {why}"))
        }
    })?;
    let mut body = json_or_text(text);
    let mut headers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, value) in answer.headers() {
        headers.entry(name.as_str()).or_default().push(String::from_utf8_lossy(value.as_bytes()));
    }
    let mut headers = json!(headers);
    secrets.remove_from_result(&mut headers);
    secrets.remove_from_result(&mut body);
    let (code, text) = (status.as_u16(), status.canonical_reason());
    Ok(json!({ "Headers": headers, "ResponseBody": body, "StatusCode": code, "StatusText": text }))
}
