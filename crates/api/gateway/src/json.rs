//! The JSON gateway: every call of the gRPC API as a POST, mapped as grpc-gateway maps them for etcd.
//!
//! Fields have the names of the proto files; camelCase is accepted, too. 64-bit numbers are strings, and bytes are base64. Unset fields are
//! left out; in a request they may also be null. A stream's answers are lines of `{"result":…}`. A stream of requests is a sequence of JSON
//! values in the body. An error has the fields that clients of every etcd version look for.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::offload::{LongBody, encode_slow_items_offloaded, hold_share};
use super::pages::{self, JSON};
use super::permission;
use super::service::{BODY_TIMEOUT, CallOutcome, Services, TOO_SLOW};
use super::unary::{self, Encoding, from_json, no_json_form};
use quorate_etcd::errors::OrStatus;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_etcd::{AcceptsStream, Election, Form, Maintenance, StreamedResponse, errors, keep_alive, watch};
use quorate_etcd_messages::etcdserverpb::maintenance_server::Maintenance as _;
use quorate_etcd_messages::{metadata, v3electionpb::election_server::Election as _};
use quorate_frontend::auth::Caller;
use quorate_frontend::{Call as CallContext, Error, Frontend, MemoryPermit};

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
        _ => pages::response(StatusCode::METHOD_NOT_ALLOWED, "text/plain; charset=utf-8", "Method Not Allowed\n"),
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
    let frontend = services.frontend();
    let mut call = Call { caller: services.call().caller, headers, body, framing, bytes_max: bytes_max(frontend) };
    // A unary request arrives before its call is counted, so a client that never sends it takes no other client's place.
    let buffered = if rpc.kind() == Kind::Unary { call.buffer_body().await } else { Ok(()) };
    frontend.metrics.started(rpc);
    if let Err(status) = buffered {
        frontend.metrics.handled(rpc, status.code());
        return error_response(&status);
    }
    let Some(permit) = services.admit(rpc) else {
        frontend.metrics.handled(rpc, Code::ResourceExhausted);
        return error_response(&errors::status(&Error::TooManyRequests));
    };
    let mut outcome = CallOutcome::of(permit, rpc);
    match answer(services, rpc, call, &mut outcome).await {
        Ok(response) => response,
        Err(status) => {
            outcome.record(status.code());
            error_response(&status)
        }
    }
}

/// The longest request. JSON needs more bytes than gRPC, because it encodes bytes as base64.
pub(super) fn bytes_max(frontend: &Frontend) -> usize {
    2 * frontend.limits.message_bytes_max()
}

async fn answer(
    services: &Services,
    rpc: Rpc,
    call: Call,
    outcome: &mut CallOutcome,
) -> Result<Response<Body>, Status> {
    if let Some(action) = permission::action(rpc) {
        services.authorize(action).await.or_status()?;
    }
    let frontend = services.frontend().clone();
    match rpc {
        Rpc::Watch => {
            let context = call.context();
            let (answers, slow_item) = watch(&frontend, &context, Box::pin(call.messages())).await.or_status()?;
            Ok(stream(answers, outcome).map(|body| encode_slow_items_offloaded(body, slow_item)))
        }
        Rpc::LeaseKeepAlive => {
            let context = call.context();
            Ok(stream(keep_alive(&frontend, &context, Box::pin(call.messages())), outcome))
        }
        Rpc::Snapshot => {
            let request = Encoding::Json.parse(call.whole().await?)?;
            Ok(stream(Maintenance(frontend).snapshot(request).await?.into_inner(), outcome))
        }
        Rpc::Observe => {
            let request = Encoding::Json.parse(call.whole().await?)?;
            Ok(stream(Election(frontend).observe(request).await?.into_inner(), outcome))
        }
        _ => answer_once(frontend, rpc, call, outcome).await,
    }
}

/// Answers a call that has one answer.
async fn answer_once(
    frontend: Frontend,
    rpc: Rpc,
    call: Call,
    outcome: &mut CallOutcome,
) -> Result<Response<Body>, Status> {
    // Over a WebSocket each frame is a whole message, so only plain HTTP takes a range's answer in parts.
    let takes_parts = rpc == Rpc::Range && matches!(call.framing, Framing::Values);
    let mut request = call.whole().await?;
    if takes_parts {
        request.extensions_mut().insert(AcceptsStream(Form::Json));
    }
    let (_, written, mut extensions) = unary::answer(frontend, rpc, request, Encoding::Json).await?.into_parts();
    outcome.record(Code::Ok);
    if let Some(range) = extensions.get::<StreamedResponse>().and_then(StreamedResponse::take) {
        let mut response = Response::new(Body::new(LongBody::new(range)));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
        return Ok(response);
    }
    let share = extensions.remove::<MemoryPermit>();
    Ok(pages::response(StatusCode::OK, JSON, written).map(|body| hold_share(body, share)))
}

/// A request to the gateway.
struct Call {
    caller: Caller,
    headers: HeaderMap,
    body: Body,
    framing: Framing,
    bytes_max: usize,
}

impl Call {
    /// What the headers say about a streaming call.
    fn context(&self) -> CallContext {
        let requires_leader = self.headers.get(HAS_LEADER).is_some_and(|wanted| wanted.as_bytes() == b"true");
        CallContext { caller: self.caller.clone(), requires_leader, ..CallContext::default() }
    }

    /// Waits until the whole body has arrived.
    async fn buffer_body(&mut self) -> Result<(), Status> {
        let body = Limited::new(std::mem::take(&mut self.body), self.bytes_max);
        let Ok(body) = timeout(BODY_TIMEOUT, body.collect()).await else {
            return Err(Status::deadline_exceeded(TOO_SLOW));
        };
        let body = body.map_err(|_| {
            errors::status(&Error::RequestTooLarge) // or the connection broke, and nobody reads the answer
        })?;
        self.body = Body::new(Full::new(body.to_bytes()));
        Ok(())
    }

    /// The request of a call that has a single message, which is not parsed yet.
    async fn whole(mut self) -> Result<tonic::Request<Bytes>, Status> {
        let mut metadata = MetadataMap::new();
        for (header, name) in [(HAS_LEADER, metadata::HAS_LEADER), (OPERATION_ID, metadata::OPERATION_ID)] {
            if let Some(value) = self.headers.get(header).and_then(|value| value.as_bytes().try_into().ok()) {
                metadata.insert(name, value);
            }
        }
        self.buffer_body().await?; // returns at once if the body is already here
        let body = self.body.collect().await?.to_bytes();
        let mut extensions = tonic::Extensions::default();
        extensions.insert(self.caller);
        Ok(tonic::Request::from_parts(metadata, extensions, body))
    }

    /// The messages in the body, as they arrive.
    fn messages<M>(self) -> Messages<M> {
        Messages {
            body: self.body,
            framing: self.framing,
            read: BytesMut::new(),
            scanner: ObjectScanner::default(),
            bytes_max: self.bytes_max,
            ended: false,
            message: PhantomData,
        }
    }
}

/// Parses the messages in a body of JSON values.
struct Messages<M> {
    body: Body,
    framing: Framing,
    read: BytesMut,
    scanner: ObjectScanner,
    bytes_max: usize,
    ended: bool,
    message: PhantomData<fn() -> M>,
}

impl<M: DeserializeOwned> Messages<M> {
    /// The next message in the bytes that were read, or `None` if it is incomplete.
    fn take(&mut self) -> Result<Option<M>, serde_json::Error> {
        let end = match self.framing {
            Framing::Frames => self.read.len(),
            Framing::Values => match self.scanner.end(&self.read) {
                Some(end) => end,
                None if self.ended => self.read.len(),
                None => return Ok(None),
            },
        };
        let value = self.read.split_to(end);
        self.scanner = ObjectScanner::default();
        if value.iter().all(u8::is_ascii_whitespace) { Ok(None) } else { from_json(&value).map(Some) }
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

impl<M: DeserializeOwned> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.take() {
                Ok(Some(message)) => return Poll::Ready(Some(Ok(message))),
                Ok(None) if self.ended => return Poll::Ready(None),
                Ok(None) if self.read.len() > self.bytes_max => {
                    return Poll::Ready(Some(Err(errors::status(&Error::RequestTooLarge))));
                }
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(Status::invalid_argument(error.to_string())))),
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => {
                    if let Some(bytes) = frame.data_ref() {
                        self.read.extend_from_slice(bytes);
                    }
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(Status::cancelled(error.to_string())))),
                None => self.ended = true,
            }
        }
    }
}

fn stream<S, T>(answers: S, outcome: &mut CallOutcome) -> Response<Body>
where
    S: Stream<Item = Result<T, Status>> + Send + 'static,
    T: Serialize,
{
    let lines = JsonLines { answers: Some(Box::pin(answers)), outcome: outcome.hand_over() };
    let mut response = Response::new(Body::new(lines));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// A stream's answers as lines of JSON.
struct JsonLines<S> {
    answers: Option<Pin<Box<S>>>,
    outcome: CallOutcome,
}

#[derive(Serialize)]
struct Line<T> {
    result: T,
}

impl<S, T> http_body::Body for JsonLines<S>
where
    S: Stream<Item = Result<T, Status>>,
    T: Serialize,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(answers) = &mut self.answers else { return Poll::Ready(None) };
        let answer = ready!(answers.as_mut().poll_next(cx));
        let line = match answer {
            None => {
                self.answers = None;
                self.outcome.record(Code::Ok);
                return Poll::Ready(None);
            }
            Some(Ok(result)) => serde_json::to_vec(&Line { result }).map_err(no_json_form),
            Some(Err(status)) => Err(status),
        };
        let mut line = line.unwrap_or_else(|status| {
            self.answers = None;
            self.outcome.record(status.code());
            let (code, reason) = (http_status(status.code()), http_status(status.code()).canonical_reason());
            let error = serde_json::json!({"error": {
                "grpc_code": status.code() as i32, "http_code": code.as_u16(), "http_status": reason,
                "code": status.code() as i32, "message": status.message(), "details": [],
            }});
            error.to_string().into_bytes()
        });
        line.push(b'\n');
        Poll::Ready(Some(Ok(Frame::data(line.into()))))
    }
}

/// An error with the fields that any version of etcd's gateway has used.
fn error_response(status: &Status) -> Response<Body> {
    let body = serde_json::json!({
        "code": status.code() as i32, "details": [], "error": status.message(), "message": status.message(),
    });
    pages::response(http_status(status.code()), JSON, body.to_string())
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
