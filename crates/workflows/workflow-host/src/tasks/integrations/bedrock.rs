//! `bedrock:invokeModel`. The body is JSON in both directions, or an object in S3 if it is too large for a state.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::CONTENT_TYPE;
use quorate_aws::{Error, Refusal};
use quorate_sigv4::encode;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json::DATA_BYTES_MAX;
use serde_json::{Value, json};

use super::s3::Object;
use super::{Integration, aws, invalid, text_of, value_of};

/// How long a model may take.
const MODEL_TIMEOUT: Duration = Duration::from_secs(900);
/// The largest body that comes from S3 or goes there. Bedrock takes no larger request.
const BODY_BYTES_MAX: usize = 25_000_000;
const JSON: &str = "application/json";

/// The parameters that are headers, with their defaults.
const HEADERS: [(&str, &str, Option<&str>); 6] = [
    ("ContentType", "content-type", Some(JSON)),
    ("Accept", "accept", Some(JSON)),
    ("GuardrailIdentifier", "x-amzn-bedrock-guardrailidentifier", None),
    ("GuardrailVersion", "x-amzn-bedrock-guardrailversion", None),
    ("PerformanceConfigLatency", "x-amzn-bedrock-performanceconfig-latency", None),
    ("Trace", "x-amzn-bedrock-trace", None),
];

impl Integration<'_> {
    pub(super) async fn invoke_model(&self) -> Result<Value, CallFailure> {
        let parameters = &self.invocation.parameters;
        let model = parameters["ModelId"].as_str().filter(|model| !["", ".", ".."].contains(model));
        let model = model.ok_or_else(|| invalid("ModelId must name a model"))?;
        let place = |name: &str| parameters.get(name).map(|place| Object::at(&place["S3Uri"])).transpose();
        let input = place("Input")?;
        let output = place("Output")?;
        if input.is_some() || output.is_some() {
            self.aws.permit("s3", self.invocation.author.as_deref()).await?;
        }
        let body = match (parameters.get("Body"), &input) {
            (Some(body), None) => Bytes::from(text_of(body)),
            // A read has no effect, however it fails.
            (None, Some(input)) => {
                self.get(input, BODY_BYTES_MAX).await.map_err(|failure| CallFailure { is_unknown: false, ..failure })?
            }
            _ => return Err(invalid("give either Body or Input")),
        };
        let mut request = Request::post(format!("/model/{}/invoke", encode(model.as_bytes())));
        for (parameter, header, default) in HEADERS {
            if let Some(value) = parameters[parameter].as_str().or(default) {
                request = request.header(header, value);
            }
        }
        let request = request.body(body).map_err(invalid)?;
        let bytes_max = if output.is_some() { BODY_BYTES_MAX } else { DATA_BYTES_MAX };
        let response = self.send("bedrockruntime", request, MODEL_TIMEOUT, bytes_max).await.map_err(failure)?;
        let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or(JSON);
        let Some(output) = output else { return Ok(json!({"Body": value_of(response.body()), "ContentType": kind})) };
        let stored = self.put(&output, response.body().clone(), kind).await;
        stored.map_err(|failure| CallFailure { is_unknown: true, ..failure })?; // the model has run
        Ok(json!({"Body": parameters["Output"]["S3Uri"], "ContentType": kind}))
    }
}

/// This integration is younger than the others, and names errors as the second SDK for Java does.
fn failure(error: Error) -> CallFailure {
    let is_unknown = error.is_unknown();
    let Error::Refused(refusal) = error else { return aws::failure("Bedrock", error) };
    let Refusal { code, message, status, request_id, .. } = *refusal;
    let class = if code.ends_with("Exception") { &code } else { "BedrockRuntimeException" };
    let id = request_id.as_deref().unwrap_or("null");
    let cause = format!("{message} (Service: BedrockRuntime, Status Code: {status}, Request ID: {id})");
    CallFailure { error: format!("Bedrock.{class}"), cause, is_unknown }
}
