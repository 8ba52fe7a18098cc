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
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, Request, Response, StatusCode, Uri};
use quorate_frontend::Frontend;
use quorate_herd::Invocation;
use quorate_sigv4::encode;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::credentials::{self, Credentials};
use super::form::{self, ArrayFormat};
use super::secrets::Secrets;
use super::{FORM, JSON, Web, invalid, json_or_text, request, set_idempotency_key};
use crate::tasks::parameters;

/// How long the server may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const SOCKET: &str = "States.Http.Socket";
/// How the content types begin that are no text.
const BINARY_TYPES: [&str; 4] = ["application/octet-stream", "image/", "video/", "audio/"];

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
    #[serde(default)]
    authentication: Value,
    #[serde(default)]
    invocation_config: Value,
}

impl Web {
    pub async fn invoke_http(&self, frontend: &Frontend, invocation: &Invocation) -> Result<Value, CallFailure> {
        let task: HttpTask = parameters(&invocation.parameters)?;
        let endpoint: Uri = form::as_url(&task.api_endpoint).parse().map_err(invalid)?;
        let credentials = self.credentials_for(&task)?;
        match credentials {
            Some(credentials) => credentials.permit(&endpoint, frontend, invocation.author.as_deref()).await?,
            None if self.allowed.contains(&endpoint) => {}
            None => {
                let endpoint = &task.api_endpoint;
                let cause =
                    format!("{endpoint} is not among `http_allowed` in [workflows] of the node's configuration");
                return Err(CallFailure::new("States.Permissions", cause));
            }
        }
        let request = task.request(&endpoint, credentials, &invocation.operation_id)?;
        let mut secrets = credentials.map(|credentials| credentials.secrets.clone()).unwrap_or_default();
        let answer = match credentials {
            Some(credentials) => self.send_with_token(request, credentials, &mut secrets).await?,
            None => self.client.send(request, ANSWER_TIMEOUT, SOCKET).await?,
        };
        outcome(&answer, &secrets)
    }

    /// A node without any connection ignores the one that a task names, so that the task can call a server that needs no credentials.
    fn credentials_for(&self, task: &HttpTask) -> Result<Option<&Credentials>, CallFailure> {
        let arn = task.invocation_config["ConnectionArn"].as_str().or(task.authentication["ConnectionArn"].as_str());
        let Some(name) = arn.filter(|_| !self.connections.is_empty()).map(credentials::name_in) else {
            return Ok(None);
        };
        self.connections.get(name).map(Some).ok_or_else(|| {
            let cause = format!("the node's configuration has no table [workflows.connections.{name}]");
            CallFailure::new("Events.ConnectionResource.ResourceNotFound", cause)
        })
    }

    /// Adds OAuth's token if the connection has one, also to `secrets`.
    async fn send_with_token(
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
        operation_id: &str,
    ) -> Result<Request<Bytes>, CallFailure> {
        let nothing = Map::new();
        let (query, members) = credentials.map_or((&nothing, &nothing), |given| (&given.query, &given.body));
        let uri = self.uri(endpoint, query)?;
        let (kind, body) = self.body(members)?;
        let mut request = request(self.method.parse().map_err(invalid)?, uri, kind, body);
        set_idempotency_key(&mut request, operation_id);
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

/// Whether a header belongs to the connection, or could confuse the server.
pub(super) fn is_reserved(name: &HeaderName) -> bool {
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "expect"].contains(&name.as_str())
}

fn outcome(answer: &Response<Bytes>, secrets: &Secrets) -> Result<Value, CallFailure> {
    let status = answer.status();
    if !status.is_success() {
        let mut cause = String::from_utf8_lossy(answer.body()).into_owned();
        secrets.remove_from_cause(&mut cause);
        return Err(CallFailure::new(&format!("States.Http.StatusCode.{}", status.as_u16()), cause));
    }
    let no_text = |why| CallFailure::unknown("States.Runtime", format!("the answer with {status} is no text: {why}"));
    let mut body = json_or_text(text_of(answer).map_err(no_text)?);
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

fn text_of(answer: &Response<Bytes>) -> Result<String, String> {
    let kind = answer.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let (kind, body) = (kind.unwrap_or_default().to_ascii_lowercase(), answer.body());
    if let Some(binary) = BINARY_TYPES.into_iter().find(|binary| kind.starts_with(binary) && !body.is_empty()) {
        return Err(format!("its content type begins with {binary}"));
    }
    match str::from_utf8(body) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) if kind.contains("iso-8859-1") && !kind.contains("iso-8859-15") => {
            Ok(body.iter().copied().map(char::from).collect())
        }
        Err(_) => Err("it is not UTF-8".to_owned()),
    }
}
