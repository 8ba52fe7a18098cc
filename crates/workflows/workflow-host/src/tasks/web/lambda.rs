//! Lambda's Invoke, without a signature at `lambda_endpoint`, or else signed as `[workflows.aws]` says.
//!
//! | `Resource` | the event | the result |
//! |------------|-----------|------------|
//! | a function's ARN | the task's input | what the function returns |
//! | `lambda:invoke` | `Payload`; a string that holds JSON is that JSON, and null or none is `{}` | the same as `Payload`, with metadata |
//!
//! | the answer | the error |
//! |------------|-----------|
//! | has `X-Amz-Function-Error` | the body's `errorType`, or else `Lambda.Unknown` |
//! | names one of Lambda's own exceptions | `Lambda.NAME` |
//! | names an error that all services have | `Lambda.AWSLambdaException` |
//! | has only a status | the exception that Lambda has for that status |
//!
//! A function sees no header of its request, so it gets the operation id in its client context, as `custom.operationId`. Its trace
//! is there as `custom.traceparent`.
//!
//! Source: Invoke in the API reference of AWS Lambda, and "Invoke an AWS Lambda function with Step Functions".

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Method, Request, Response};
use quorate_aws::{Raw, Refusal};
use quorate_herd::Invocation;
use quorate_sigv4::encode;
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::{CallFailure, Callee, Verdict};
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::DATA_LIMIT_EXCEEDED;
use super::{JSON, Web, identify, invalid, json_or_text, request};
use crate::tasks::aws::{self, AwsTasks, Principal};
use crate::tasks::parameters;

/// How long a function may take.
const FUNCTION_TIMEOUT: Duration = Duration::from_secs(900);
/// The longest client context that Lambda takes, in base64.
const CONTEXT_BYTES_MAX: usize = 3_583;
const SERVICE: &str = "lambda";
/// The exceptions that are not Lambda's own.
const COMMON_EXCEPTIONS: [&str; 10] = [
    "AccessDeniedException",
    "ExpiredTokenException",
    "IncompleteSignatureException",
    "InvalidSignatureException",
    "MissingAuthenticationTokenException",
    "ServiceUnavailableException",
    "ThrottlingException",
    "UnknownOperationException",
    "UnrecognizedClientException",
    "ValidationException",
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LambdaTask {
    function_name: String,
    qualifier: Option<String>,
    invocation_type: Option<String>,
    client_context: Option<String>,
    log_type: Option<String>,
    tenant_id: Option<String>,
}

impl Web {
    /// `lambda:invoke`.
    pub async fn invoke_lambda(&self, aws: &AwsTasks, invocation: &Invocation) -> Result<Value, CallFailure> {
        let task: LambdaTask = parameters(&invocation.parameters)?;
        let event = match &invocation.parameters["Payload"] {
            Value::Null => "{}".to_owned(),
            Value::String(text) if json::parse(text).is_ok() => text.clone(),
            payload => json::text(payload),
        };
        let answer = self.invoke_function(aws, &task, event, invocation).await?;
        let status = answer.status().as_u16();
        let mut result = Map::new();
        // With another status, the function has not run yet.
        if let Some(version) = header(&answer, "x-amz-executed-version").or((status == 200).then_some("$LATEST")) {
            result.insert("ExecutedVersion".to_owned(), version.into());
        }
        if let Some(log) = header(&answer, "x-amz-log-result") {
            result.insert("LogResult".to_owned(), log.into());
        }
        result.insert("Payload".to_owned(), json_or_text(text_of(&answer)));
        result.extend(quorate_aws::metadata(status, answer.headers()));
        result.insert("StatusCode".to_owned(), status.into());
        Ok(result.into())
    }

    /// A task whose resource is the ARN of a function.
    pub async fn call_function(
        &self,
        aws: &AwsTasks,
        arn: &str,
        invocation: &Invocation,
    ) -> Result<Value, CallFailure> {
        let task = LambdaTask { function_name: arn.to_owned(), ..LambdaTask::default() };
        let answer = self.invoke_function(aws, &task, json::text(&invocation.parameters), invocation).await?;
        Ok(json_or_text(text_of(&answer)))
    }

    /// Returns only the answer of a function that has succeeded.
    async fn invoke_function(
        &self,
        aws: &AwsTasks,
        task: &LambdaTask,
        event: String,
        invocation: &Invocation,
    ) -> Result<Response<Bytes>, CallFailure> {
        let answer = self.send_event(aws, task, event, invocation).await.map_err(|mut failure| {
            if failure.error == DATA_LIMIT_EXCEEDED {
                let name = if let Resource::Lambda(arn) = &invocation.resource { arn } else { SERVICE };
                failure.cause = format!(
                    "The state/task '{name}' returned a result with a size exceeding the maximum number of bytes service limit."
                );
            }
            failure
        })?;
        if !answer.status().is_success() {
            return Err(service_failure(&answer, &invocation.resource));
        }
        if answer.headers().contains_key("x-amz-function-error") {
            return Err(function_failure(text_of(&answer)));
        }
        Ok(answer)
    }

    async fn send_event(
        &self,
        aws: &AwsTasks,
        task: &LambdaTask,
        event: String,
        invocation: &Invocation,
    ) -> Result<Response<Bytes>, CallFailure> {
        let name = task.short_name()?;
        if let Some(endpoint) = &self.lambda_endpoint {
            let request = task.request(endpoint, name, event, invocation)?;
            return self.client.send(request, FUNCTION_TIMEOUT, "Lambda.SdkClientException").await;
        }
        if !aws.client.is_configured(SERVICE) {
            let cause = "set `lambda_endpoint` or `aws.endpoint` in [workflows] of the node's configuration";
            return Err(CallFailure::new("Quorate.Unsupported", cause));
        }
        aws.permit(SERVICE, invocation.author.as_deref()).await?;
        // The whole ARN is sent, since its account says which function is meant.
        let request = task.request("", &task.function_name, event, invocation)?;
        let principal = Principal::of(invocation);
        let raw = Raw {
            service: SERVICE,
            request,
            within: FUNCTION_TIMEOUT,
            bytes_max: DATA_BYTES_MAX,
            behalf: aws.behalf(&principal),
            host_prefix: None,
        };
        aws.client.send(raw).await.map_err(|error| aws::failure("Lambda", error))
    }
}

impl LambdaTask {
    /// The function's name with its version or alias, without the beginning of an ARN.
    fn short_name(&self) -> Result<&str, CallFailure> {
        let name = self.function_name.split_once(":function:").map_or(&*self.function_name, |(_, name)| name);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_:$.".contains(&byte);
        if name.is_empty() || name.starts_with('.') || !name.bytes().all(is_allowed) {
            let cause = format!("{name:?} is not the name of a function");
            return Err(CallFailure::new("Lambda.InvalidParameterValueException", cause));
        }
        Ok(name)
    }

    /// `None` if the task's own context has no room for the id, or no object in which to put it.
    fn context_with(&self, invocation: &Invocation) -> Option<String> {
        let mut context: Map<String, Value> = match &self.client_context {
            Some(own) => serde_json::from_slice(&BASE64_STANDARD.decode(own).ok()?).ok()?,
            None => Map::new(),
        };
        let custom = context.entry("custom").or_insert_with(|| Map::new().into()).as_object_mut()?;
        custom.entry("operationId").or_insert_with(|| invocation.operation_id.as_str().into());
        if let Some(trace_parent) = &invocation.trace_parent {
            custom.entry("traceparent").or_insert_with(|| trace_parent.as_str().into());
        }
        Some(BASE64_STANDARD.encode(json::text(&context.into()))).filter(|text| text.len() <= CONTEXT_BYTES_MAX)
    }

    fn request(
        &self,
        endpoint: &str,
        name: &str,
        event: String,
        invocation: &Invocation,
    ) -> Result<Request<Bytes>, CallFailure> {
        let mut url = format!("{endpoint}/2015-03-31/functions/{}/invocations", encode(name.as_bytes()));
        if let Some(qualifier) = &self.qualifier {
            url = format!("{url}?Qualifier={}", encode(qualifier.as_bytes()));
        }
        let mut request = request(Method::POST, url.parse().map_err(invalid)?, JSON, event);
        identify(&mut request, invocation);
        let context = self.context_with(invocation).or_else(|| self.client_context.clone());
        let headers = [
            ("x-amz-invocation-type", &self.invocation_type),
            ("x-amz-client-context", &context),
            ("x-amz-log-type", &self.log_type),
            ("x-amz-tenant-id", &self.tenant_id),
        ];
        for (name, value) in headers {
            if let Some(value) = value {
                request.headers_mut().insert(name, value.parse().map_err(invalid)?);
            }
        }
        Ok(request)
    }
}

/// The failure of a function that has run, and has answered with this report.
fn function_failure(report: String) -> CallFailure {
    let parsed = json::parse(&report).unwrap_or_default();
    match parsed["errorType"].as_str().filter(|name| !name.is_empty()) {
        // The function may pass on an error that would say, from Lambda or from this node, that nothing has run.
        Some(name) if Callee::Worker.verdict(name) == Verdict::Unknown => CallFailure::unknown(name, report),
        Some(name) => CallFailure::new(name, report),
        None => {
            let cause = "The cause could not be determined because Lambda did not return an error type.";
            CallFailure::new("Lambda.Unknown", format!("{cause} Returned payload: {report}"))
        }
    }
}

/// The failure for a status other than 2xx.
fn service_failure(answer: &Response<Bytes>, resource: &Resource) -> CallFailure {
    let Refusal { code, message, status, request_id, .. } = Refusal::of(answer);
    let is_exception = code.ends_with("Exception") && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_own = is_exception && !COMMON_EXCEPTIONS.contains(&code.as_str());
    let name = match status {
        _ if is_own => code.as_str(),
        _ if is_exception => "AWSLambdaException",
        404 => "ResourceNotFoundException",
        429 => "TooManyRequestsException",
        500.. => "ServiceException",
        _ => "AWSLambdaException",
    };
    let message = if is_exception || answer.body().is_empty() { message } else { text_of(answer) };
    let id = request_id.as_deref().unwrap_or("null");
    // AWS calls the two kinds of resources with different generations of its SDK.
    let cause = if let Resource::Lambda(_) = resource {
        format!("{message} (Service: Lambda, Status Code: {status}, Request ID: {id}) (SDK Attempt Count: 1)")
    } else {
        let code = if is_exception { &code } else { name };
        format!(
            "{message} (Service: AWSLambda; Status Code: {status}; Error Code: {code}; Request ID: {id}; Proxy: null)"
        )
    };
    // With these two statuses Lambda says why it could not start the function, and the name decides.
    let name_decides = is_own && matches!(status, 409 | 502);
    let is_unknown = !name_decides && Verdict::of_status(status) == Verdict::Unknown;
    CallFailure { is_unknown, ..CallFailure::new(&format!("Lambda.{name}"), cause) }
}

fn header<'a>(answer: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    answer.headers().get(name)?.to_str().ok()
}

fn text_of(answer: &Response<Bytes>) -> String {
    String::from_utf8_lossy(answer.body()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_that_passes_on_a_refusal_may_have_had_an_effect() {
        let is_unknown = |name: &str| function_failure(format!(r#"{{"errorType": "{name}"}}"#)).is_unknown;
        assert!(
            ["Lambda.TooManyRequestsException", "States.Permissions", "Quorate.Unavailable"]
                .into_iter()
                .all(is_unknown)
        );
        assert!(!is_unknown("InsufficientFunds"));
    }
}
