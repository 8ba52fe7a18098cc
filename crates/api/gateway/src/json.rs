//! The JSON gateway: every call of the gRPC API as a POST, mapped as grpc-gateway maps them for etcd.
//!
//! Fields have the names of the proto files; camelCase is accepted, too. 64-bit numbers are strings, and bytes are base64. Unset fields are
//! left out; in a request they may also be null. A stream's answers are lines of `{"result":…}`. A stream of requests is a sequence of JSON
//! values in the body. An error has the fields that clients of every etcd version look for.

use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::BoxStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::offload::{encode_slow_items_offloaded, hold_share, long_body};
use super::pages::{self, JSON, TEXT};
use super::permission;
use super::request_log::Asked;
use super::service::{BODY_TIMEOUT, CallOutcome, Services, TOO_SLOW};
use quorate_etcd::decode::{self, Allowance};
use quorate_etcd::errors::{self, OrStatus};
use quorate_etcd::grpc::until_stop;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_etcd::unary::{self, Encoding, to_json};
use quorate_etcd::{CallContext, Form, StreamedResponse, observe, open_watch, renewals, snapshot};
use quorate_etcd_messages::metadata;
use quorate_frontend::{Call, Error, Frontend};
use quorate_logging::Stage;

/// The headers that carry gRPC metadata, named as in grpc-gateway.
const HAS_LEADER: &str = "grpc-metadata-hasleader";
const OPERATION_ID: &str = "grpc-metadata-quorate-operation-id";

/// Answers a request over plain HTTP.
pub(super) async fn respond(services: &Services, rpc: Rpc, request: Request<Incoming>) -> Response<Body> {
    match *request.method() {
        Method::POST => {
            let (head, body) = request.into_parts();
            call(services, rpc, head.headers, Body::new(body), Framing::Values).await
        }
        Method::OPTIONS => pages::response(StatusCode::OK, JSON, ""),
        _ => pages::response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n"),
    }
}

/// How the messages of a stream are separated in its body.
pub(super) enum Framing {
    /// JSON values, one after the other. A frame may end in the middle of a value.
    Values,
    /// Each frame is one message.
    Frames,
}

/// Answers the call whose request is in `body`. Each frame of a streamed answer is a whole line.
pub(super) async fn call(
    services: &Services,
    rpc: Rpc,
    headers: HeaderMap,
    body: Body,
    framing: Framing,
) -> Response<Body> {
    let asked = Asked::rpc(rpc, services.client());
    let answered = asked.time(admit(services, rpc, &headers, body, framing)).await;
    answered.unwrap_or_else(|status| {
        asked.on_status(&status);
        error_response(&status)
    })
}

async fn admit(
    services: &Services,
    rpc: Rpc,
    headers: &HeaderMap,
    mut body: Body,
    framing: Framing,
) -> Result<Response<Body>, Status> {
    let frontend = services.frontend();
    // A unary request arrives before its call is counted, so a client that never sends it takes no other client's place.
    if rpc.kind() == Kind::Unary {
        match whole(frontend, body).await {
            Ok(request) => body = Body::new(Full::new(request)),
            Err(status) => {
                frontend.metrics.started(rpc);
                frontend.metrics.handled(rpc, status.code());
                return Err(status);
            }
        }
    }
    let mut outcome = services.admit(rpc).or_status()?;
    let answered = answer(services, rpc, headers, body, framing, &mut outcome).await;
    answered.inspect_err(|status| outcome.record(status.code()))
}

/// The longest request. JSON needs more bytes than gRPC, because it encodes bytes as base64.
pub(super) fn bytes_max(frontend: &Frontend) -> usize {
    2 * frontend.limits.requests.message_bytes_max()
}

async fn answer(
    services: &Services,
    rpc: Rpc,
    headers: &HeaderMap,
    body: Body,
    framing: Framing,
    outcome: &mut CallOutcome,
) -> Result<Response<Body>, Status> {
    let services = &services.enter_rpc(rpc).or_status()?;
    if let Some(action) = permission::action(rpc) {
        services.authorize(action).await.or_status()?;
    }
    let frontend = services.frontend();
    let requires_leader = headers.get(HAS_LEADER).is_some_and(|wanted| wanted.as_bytes() == b"true");
    let call = Call { requires_leader, ..services.call() };
    // Over a WebSocket each frame is a whole message, so only plain HTTP takes a range's answer in parts.
    let streamed_form = matches!(framing, Framing::Values).then_some(Form::Json);
    let cx = CallContext::new(frontend.clone(), call.caller.clone(), metadata_in(headers), streamed_form);
    Ok(match rpc {
        Rpc::Watch => {
            let (answers, slow_item) =
                open_watch(frontend, &call, messages(frontend, body, framing)).await.or_status()?;
            lines(services, rpc, answers, outcome).map(|body| encode_slow_items_offloaded(body, slow_item))
        }
        Rpc::LeaseKeepAlive => {
            lines(services, rpc, renewals(frontend, &call, messages(frontend, body, framing)), outcome)
        }
        Rpc::Snapshot => {
            let pieces = snapshot(&cx, Encoding::Json.parse(whole(frontend, body).await?)?).await?;
            lines(services, rpc, pieces, outcome)
        }
        Rpc::Observe => {
            let leaders = observe(&cx, Encoding::Json.parse(whole(frontend, body).await?)?).await?;
            lines(services, rpc, leaders, outcome)
        }
        _ => {
            let request = whole(frontend, body).await?;
            let (_, written, mut extensions) = unary::answer(cx, rpc, request, Encoding::Json).await?.into_parts();
            outcome.record(Code::Ok);
            let body = match extensions.get().and_then(StreamedResponse::take) {
                Some(range) => long_body(range, Form::Json),
                None => Body::new(Full::new(hold_share(written, extensions.remove()))),
            };
            pages::streamed(JSON, body)
        }
    })
}

fn metadata_in(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    for (header, name) in [(HAS_LEADER, metadata::HAS_LEADER), (OPERATION_ID, metadata::OPERATION_ID)] {
        if let Some(value) = headers.get(header).and_then(|value| value.as_bytes().try_into().ok()) {
            metadata.insert(name, value);
        }
    }
    metadata
}

/// Waits until the whole body has arrived.
async fn whole(frontend: &Frontend, body: Body) -> Result<Bytes, Status> {
    let _stage = Stage::Receive.enter();
    match timeout(BODY_TIMEOUT, Limited::new(body, bytes_max(frontend)).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(_)) => Err(errors::status(&Error::RequestTooLarge)), // or the connection broke, and nobody reads the answer
        Err(_) => Err(Status::deadline_exceeded(TOO_SLOW)),
    }
}

/// The messages in a body, as they arrive.
fn messages<M: DeserializeOwned + 'static>(frontend: &Frontend, body: Body, framing: Framing) -> BoxStream<M> {
    let reader = MessageReader { body: Some(body), framing, read: BytesMut::new(), bytes_max: bytes_max(frontend) };
    let parse = |json: Bytes| {
        decode::json(&json, Allowance::USUAL).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    Box::pin(stream::try_unfold(reader, MessageReader::next).map(move |json| parse(json?)))
}

/// Cuts a body into messages.
struct MessageReader {
    /// `None` after its end.
    body: Option<Body>,
    framing: Framing,
    read: BytesMut,
    bytes_max: usize,
}

impl MessageReader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Status> {
        let mut scanner = ObjectScanner::default();
        loop {
            let end = match self.framing {
                Framing::Frames => self.read.len(),
                Framing::Values => {
                    scanner.end(&self.read).unwrap_or(if self.body.is_none() { self.read.len() } else { 0 })
                }
            };
            let message = self.read.split_to(end);
            if !message.trim_ascii().is_empty() {
                return Ok(Some((message.freeze(), self)));
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            if self.read.len() > self.bytes_max {
                return Err(errors::status(&Error::RequestTooLarge));
            }
            match body.frame().await.transpose().map_err(|error| Status::cancelled(error.to_string()))? {
                Some(frame) => self.read.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None => self.body = None,
            }
        }
    }
}

/// Finds the end of a JSON object. It looks at each byte only once, because a client may send the bytes one by one.
#[derive(Default)]
struct ObjectScanner {
    seen: usize,
    depth: usize,
    in_text: bool,
    is_escaped: bool,
}

impl ObjectScanner {
    /// Where the first object ends, or where something begins that is no object. `None` if the object is incomplete.
    fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        while let Some(&byte) = bytes.get(self.seen) {
            self.seen += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_text => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_text = !self.in_text,
                _ if self.in_text => {}
                b'{' => self.depth += 1,
                b'}' if self.depth > 1 => self.depth -= 1,
                _ if self.depth > 0 && byte != b'}' || byte.is_ascii_whitespace() => {}
                _ => return Some(self.seen),
            }
        }
        None
    }
}

#[derive(Serialize)]
struct Line<T> {
    result: T,
}

/// A response with a line of JSON for each answer. An error is the last line.
fn lines<T: Serialize + 'static>(
    services: &Services,
    rpc: Rpc,
    answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
    outcome: &mut CallOutcome,
) -> Response<Body> {
    let asked = Asked::rpc(rpc, services.client());
    let answers = until_stop(services.frontend(), rpc, Box::pin(answers));
    let answers = answers.inspect_err(move |status| asked.on_status(status));
    let written: BoxStream<Vec<u8>> = Box::pin(answers.map(|answer| to_json(&Line { result: answer? })));
    pages::streamed(JSON, body_of_lines(written, outcome.hand_over()))
}

fn body_of_lines(lines: BoxStream<Vec<u8>>, outcome: CallOutcome) -> Body {
    Body::new(StreamBody::new(stream::unfold(Some((lines, outcome)), |rest| async move {
        let (mut lines, mut outcome) = rest?;
        let (mut line, rest) = match lines.next().await {
            Some(Ok(line)) => (line, Some((lines, outcome))),
            Some(Err(status)) => {
                outcome.record(status.code());
                (error_line(&status), None)
            }
            None => {
                outcome.record(Code::Ok);
                return None;
            }
        };
        line.push(b'\n');
        Some((Ok::<_, Status>(Frame::data(Bytes::from(line))), rest))
    })))
}

fn error_line(status: &Status) -> Vec<u8> {
    let http_code = http_status(status.code());
    let error = serde_json::json!({"error": {
        "grpc_code": status.code() as i32, "http_code": http_code.as_u16(), "http_status": http_code.canonical_reason(),
        "code": status.code() as i32, "message": status.message(), "details": [],
    }});
    error.to_string().into_bytes()
}

/// An error with the fields that any version of etcd's gateway has used.
fn error_response(status: &Status) -> Response<Body> {
    let body = serde_json::json!({
        "code": status.code() as i32, "details": [], "error": status.message(), "message": status.message(),
    });
    let mut response = pages::json_response(http_status(status.code()), &body);
    if status.metadata().contains_key(metadata::RETRY_AFTER_MS) {
        response.headers_mut().insert(http::header::RETRY_AFTER, pages::RETRY_AFTER);
    }
    response
}

/// The HTTP status to which grpc-gateway maps a gRPC code.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::REQUEST_TIMEOUT), // nginx's, not registered
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
