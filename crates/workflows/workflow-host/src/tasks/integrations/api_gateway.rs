//! `apigateway:invoke`. A definition names only the id of an API: the request goes to the endpoint that the settings give `execute-api`.
//!
//! The id becomes part of the host at AWS's public endpoint. Any other endpoint finds it in `x-apigw-api-id`, as a VPC endpoint does.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Request};
use quorate_aws::Raw;
use quorate_sigv4::encode;
use quorate_states_language::execution::{CallFailure, Verdict};
use quorate_states_language::json::DATA_BYTES_MAX;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Integration, aws, invalid, text_of, value_of};
use crate::tasks::parameters;

const API_TIMEOUT: Duration = Duration::from_secs(60);
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];
/// The headers that AWS does not let a task set, and those that would contradict the request.
const FORBIDDEN_PREFIXES: [&str; 3] = ["x-forwarded", "x-amz", "x-apigw"];
#[rustfmt::skip]
const FORBIDDEN: [&str; 15] = [
    "authorization", "connection", "content-length", "content-md5", "expect", "host", "max-forwards", "proxy-authenticate", "server", "te",
    "trailer", "transfer-encoding", "upgrade", "via", "www-authenticate",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ApiTask {
    api_endpoint: String,
    method: String,
    stage: Option<String>,
    path: Option<String>,
    #[serde(default)]
    headers: Map<String, Value>,
    #[serde(default)]
    query_parameters: Map<String, Value>,
    request_body: Option<Value>,
    #[serde(default)]
    auth_type: AuthType,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum AuthType {
    #[default]
    NoAuth,
    IamRole,
    ResourcePolicy,
}

impl Integration<'_> {
    pub(super) async fn invoke_api(&self) -> Result<Value, CallFailure> {
        let task: ApiTask = parameters(&self.invocation.parameters)?;
        let service = self.service.sdk;
        let principal = aws::Principal::of(self.invocation);
        let behalf = self.aws.behalf(&principal);
        let id = task.api_id(self.aws.client.region(service, behalf).unwrap_or_default())?;
        let request = task.request(id)?;
        let raw =
            Raw { service, request, within: API_TIMEOUT, bytes_max: DATA_BYTES_MAX, behalf, host_prefix: Some(id) };
        let response = match task.auth_type {
            AuthType::NoAuth => self.aws.client.send_unsigned(raw).await,
            AuthType::IamRole | AuthType::ResourcePolicy => self.aws.client.send(raw).await,
        };
        let (head, body) = response.map_err(|error| aws::failure(self.service.prefix, error))?.into_parts();
        let status = head.status.as_u16();
        if !head.status.is_success() {
            let failure = CallFailure::new(&format!("ApiGateway.{status}"), String::from_utf8_lossy(&body));
            return Err(CallFailure { is_unknown: Verdict::of_status(status) == Verdict::Unknown, ..failure });
        }
        let mut headers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, value) in &head.headers {
            headers.entry(name.as_str()).or_default().push(String::from_utf8_lossy(value.as_bytes()));
        }
        let text = head.status.canonical_reason();
        Ok(json!({"Headers": headers, "ResponseBody": value_of(&body), "StatusCode": status, "StatusText": text}))
    }
}

impl ApiTask {
    fn api_id(&self, region: &str) -> Result<&str, CallFailure> {
        let is_id =
            |id: &str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        match self.api_endpoint.splitn(4, '.').collect::<Vec<_>>()[..] {
            [id, "execute-api", its_region, _] if is_id(id) && its_region == region => Ok(id),
            _ => Err(invalid(format!("ApiEndpoint must be like ID.execute-api.{region}.amazonaws.com"))),
        }
    }

    fn request(&self, id: &str) -> Result<Request<Bytes>, CallFailure> {
        if !METHODS.contains(&self.method.as_str()) {
            return Err(invalid(format!("Method must be one of {}", METHODS.join(", "))));
        }
        let body = self.request_body.as_ref().map(text_of).unwrap_or_default();
        let request = Request::builder().method(self.method.as_str()).uri(self.target()?).header("x-apigw-api-id", id);
        let mut request = request.body(Bytes::from(body)).map_err(invalid)?;
        let headers = request.headers_mut();
        for (name, value) in pairs(&self.headers) {
            let name: HeaderName = name.parse().map_err(invalid)?;
            let has_forbidden_prefix = FORBIDDEN_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
            if has_forbidden_prefix || FORBIDDEN.contains(&name.as_str()) {
                return Err(invalid(format!("a task cannot set the header {name}")));
            }
            headers.try_append(name, value.parse().map_err(invalid)?).map_err(invalid)?;
        }
        if self.request_body.is_some() && !headers.contains_key(CONTENT_TYPE) {
            headers.try_insert(CONTENT_TYPE, HeaderValue::from_static("application/json")).map_err(invalid)?;
        }
        Ok(request)
    }

    /// The path and the query.
    fn target(&self) -> Result<String, CallFailure> {
        let stage = self.stage.as_deref().filter(|stage| !["", "$default"].contains(stage));
        let path = self.path.as_deref().map(|path| path.trim_start_matches('/')).filter(|path| !path.is_empty());
        let segments: Vec<_> = stage.into_iter().chain(path.into_iter().flat_map(|path| path.split('/'))).collect();
        if segments.contains(&"..") {
            return Err(invalid("Stage and Path cannot have `..`")); // it would leave the path of the operator's endpoint
        }
        let path: Vec<_> = segments.iter().map(|segment| encode(segment.as_bytes())).collect();
        let pair = |(name, value): (&str, String)| format!("{}={}", encode(name.as_bytes()), encode(value.as_bytes()));
        let query: Vec<_> = pairs(&self.query_parameters).map(pair).collect();
        Ok(format!("/{}{}{}", path.join("/"), if query.is_empty() { "" } else { "?" }, query.join("&")))
    }
}

/// Each name with its value, or with each of a list of values.
fn pairs(members: &Map<String, Value>) -> impl Iterator<Item = (&str, String)> {
    members.iter().flat_map(|(name, value)| {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        values.iter().map(move |value| (name.as_str(), text_of(value)))
    })
}
