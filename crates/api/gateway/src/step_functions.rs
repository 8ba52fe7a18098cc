//! The JSON protocol of AWS Step Functions: `POST /`, with the operation in `X-Amz-Target`. A request proves its sender by a signature, a
//! token or a certificate.

use std::pin::pin;

use http::header::AUTHORIZATION;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use quorate_etcd::decode::Allowance;
use quorate_frontend::Error;
use quorate_sigv4 as sigv4;
use quorate_workflow_host::{Exception, REQUEST_BYTES_MAX, TARGETS, Workflows, exception};
use tonic::body::Body;

use crate::pages::response;
use crate::request_log::Asked;
use crate::service::Services;
use crate::v1::{REGION, read_body};

const TARGET: &str = "x-amz-target";
const INVOCATION_ID: &str = "amz-sdk-invocation-id";
const INVOCATION_ID_BYTES_MAX: usize = 64;
const REGION_BYTES_MAX: usize = 32;
/// The operations whose clients want to wait.
const WAITING: [&str; 6] =
    ["ExchangeTasks", "GetActivityTask", "StartSyncExecution", "StopExecution", "TestState", "WaitForExecution"];
/// Those of them that a client may give up, and send to another node.
const LONG_POLLS: [&str; 3] = ["ExchangeTasks", "GetActivityTask", "WaitForExecution"];

pub(super) fn is_call<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST && request.uri().path() == "/" && request.headers().contains_key(TARGET)
}

pub(super) async fn respond(services: &Services, workflows: &Workflows, request: Request<Incoming>) -> Response<Body> {
    // Anybody can send any text here, and the log merges its lines by the operation.
    let target = request.headers().get(TARGET).and_then(|target| target.to_str().ok());
    let known = TARGETS.iter().copied().find(|&known| Some(known) == target);
    let operation = known.and_then(|known| known.rsplit('.').next()).unwrap_or("unknown");
    let asked = Asked::new(["StepFunctions", operation], services.client());
    let asked = if WAITING.contains(&operation) { asked.waiting() } else { asked };
    let answering = pin!(asked.time(answer(services, workflows, request)));
    let answered = if LONG_POLLS.contains(&operation) {
        services.frontend().stop.ends_wait(answering).await.unwrap_or_else(|stopped| Err(exception(&stopped)))
    } else {
        answering.await
    };
    match &answered {
        Ok(_) => {}
        Err(refused) if refused.status >= 500 || refused.name == "ThrottlingException" => {
            asked.on_failure(&refused.message)
        }
        Err(refused) => asked.on_mistake(&refused.name, &refused.message),
    }
    let (status, body) = match answered {
        Ok(body) => (StatusCode::OK, body),
        Err(refused) => (StatusCode::from_u16(refused.status).unwrap_or(StatusCode::BAD_REQUEST), refused.body()),
    };
    response(status, "application/x-amz-json-1.0", body)
}

async fn answer(services: &Services, workflows: &Workflows, request: Request<Incoming>) -> Result<String, Exception> {
    let (head, body) = request.into_parts();
    let body = read_body(Body::new(body), REQUEST_BYTES_MAX).await;
    let body = body.map_err(|refused| Exception::new(refused.0.status().as_u16(), "ValidationException", refused.1))?;
    let too_many =
        |error| Exception::new(400, "SerializationException", format!("the request is not understood: {error}"));
    Allowance::USUAL.check_json(&body).map_err(too_many)?;
    let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (frontend, authorization) = (services.frontend(), text(AUTHORIZATION.as_str()));
    let (mut caller, signature) = (services.call().caller, sigv4::Authorization::parse(authorization));
    if authorization.starts_with(sigv4::ALGORITHM) && !frontend.auth.is_off() {
        // Otherwise the same signature would do for another operation.
        if !signature.as_ref().is_some_and(|signature| signature.signed_headers.iter().any(|name| name == TARGET)) {
            return Err(exception(&Error::InvalidSignature));
        }
        let payload_hash = &sigv4::sha256_hex(&body);
        let signed = sigv4::Request { method: &head.method, uri: &head.uri, headers: &head.headers, payload_hash };
        caller =
            frontend.auth.verify_signature(&caller, authorization, &signed).await.map_err(|error| exception(&error))?;
    }
    let region = signature.map_or_else(|| REGION.to_owned(), |signature| signature.region);
    let is_plain = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if !is_plain || !(1..=REGION_BYTES_MAX).contains(&region.len()) {
        return Err(Exception::new(400, "ValidationException", format!("name a region such as {REGION}")));
    }
    let target = text(TARGET).to_owned();
    let invocation_id = Some(text(INVOCATION_ID)).filter(|id| (1..=INVOCATION_ID_BYTES_MAX).contains(&id.len()));
    let invocation_id = invocation_id.map(str::to_owned);
    let trace_parent = crate::service::trace_parent(&head.headers);
    workflows
        .respond(frontend, quorate_workflow_host::Request { target, region, caller, invocation_id, trace_parent, body })
        .await
}
