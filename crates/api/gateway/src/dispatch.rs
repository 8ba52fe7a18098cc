//! Routes requests: a gRPC call to the service that its path names, everything else to the JSON gateway, `/v1` or a page.
//!
//! There is no router and no middleware between a connection and a service. A call costs a look at the path, a counter, and what the
//! service does.
//!
//! A call of the JSON gateway counts as running once its request has arrived. A gRPC call counts from its headers on, so its request has to
//! arrive in time. A connection may also have only a few gRPC calls running at once; further calls wait.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, Version, header};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_etcd::{AcceptsStream, Form, SlowItem, SlowToEncode, StreamedResponse, errors};
use quorate_frontend::{Error, MemoryPermit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, StdError};
use tonic::{Code, Status};

use super::connection_limit::ConnectionLimit;
use super::offload::{LongBody, encode_offloaded, encode_slow_items_offloaded, hold_share};
use super::origin::Origin;
use super::service::{BODY_TIMEOUT, CallOutcome, Services, TOO_SLOW};
use super::websocket::{self, Websocket};
use super::{json, pages, permission, reflection, step_functions, v1};

/// A connection that was idle for at least this long before a request counts as rarely used.
const IDLE_MIN: Duration = Duration::from_secs(30);

/// The body of a request, which fails when it takes too long to arrive.
struct TimedBody {
    body: Incoming,
    is_timed: bool,
    /// `None` until the body has to be waited for: most requests arrive at once.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for TimedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame.map(|frame| frame.map_err(StdError::from)));
        }
        if !self.is_timed {
            return Poll::Pending;
        }
        let timeout = self.timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep(BODY_TIMEOUT)));
        ready!(timeout.as_mut().poll(cx));
        Poll::Ready(Some(Err(Status::deadline_exceeded(TOO_SLOW).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The services, for one connection.
pub(super) struct ConnectionService {
    pub services: Services,
    pub connection: quorate_frontend::Connection,
    pub websocket: Websocket,
    pub limit: ConnectionLimit,
    /// One permit for each unary gRPC call that may run at once.
    pub calls: Arc<Semaphore>,
    /// When the last request arrived that was no gRPC call.
    pub last_request: Mutex<Instant>,
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn call(&self, mut request: Request<Incoming>) -> ResponseFuture {
        if !self.connection.is_tls
            && let Some(refusal) = super::host::refusal(&request, &self.services.frontend().limits)
        {
            return ResponseFuture::Now(Some(refusal));
        }
        request.extensions_mut().insert(self.connection.clone());
        let origin = Origin::of(&request, &self.services.frontend().limits.sites);
        if origin != Origin::SameSite {
            let (services, websocket) = (self.services.clone(), self.websocket.clone());
            return ResponseFuture::Page(Box::pin(async move {
                services.respond_to_other_site(request, origin, &websocket).await
            }));
        }
        let content_type = request.headers().get(header::CONTENT_TYPE).map(|value| value.as_bytes());
        if content_type.is_some_and(|kind| kind.starts_with(b"application/grpc")) {
            return self.grpc(request);
        }
        let (services, websocket) = (self.services.clone(), self.websocket.clone());
        let must_close =
            request.version() < Version::HTTP_2 && self.idle_time() >= IDLE_MIN && self.limit.is_nearly_full();
        ResponseFuture::Page(Box::pin(async move {
            let mut response = services.page(request, &websocket).await;
            if must_close {
                // A rarely used connection is left to other clients. This header tells its client so before it sends another request.
                response.headers_mut().entry(header::CONNECTION).or_insert(HeaderValue::from_static("close"));
            }
            response
        }))
    }
}

impl ConnectionService {
    /// How long the connection was idle before this request.
    fn idle_time(&self) -> Duration {
        std::mem::replace(&mut *self.last_request.lock().unwrap_or_else(PoisonError::into_inner), Instant::now())
            .elapsed()
    }

    /// Serves a gRPC call as soon as the connection may have one more running.
    fn grpc(&self, request: Request<Incoming>) -> ResponseFuture {
        let Some(rpc) = Rpc::at_grpc_path(request.uri().path()) else {
            if let Some(server) = reflection::server_at(request.uri().path()) {
                let call = server(request);
                return ResponseFuture::Page(Box::pin(async move {
                    let Ok(response) = call.await;
                    response
                }));
            }
            let status = Status::unimplemented(format!("unknown method {}", request.uri().path()));
            return ResponseFuture::Now(Some(status.into_http()));
        };
        if rpc.kind() != Kind::Unary {
            return self.services.grpc(rpc, request, None);
        }
        match Arc::clone(&self.calls).try_acquire_owned() {
            Ok(slot) => self.services.grpc(rpc, request, Some(slot)),
            Err(_) => {
                let (services, calls) = (self.services.clone(), Arc::clone(&self.calls));
                ResponseFuture::Page(Box::pin(async move {
                    let slot = calls.acquire_owned().await.ok(); // the semaphore is never closed
                    let Ok(response) = services.grpc(rpc, request, slot).await;
                    response
                }))
            }
        }
    }
}

impl Services {
    fn call_grpc_if_allowed(&self, rpc: Rpc, request: Request<TimedBody>) -> BoxFuture<Response<Body>, Infallible> {
        let action = permission::action(rpc);
        if action.is_none() && self.frontend().term.is_announced() {
            return self.servers().call(rpc, request);
        }
        let services = self.for_sender(&request);
        Box::pin(async move {
            services.frontend().term.announce().await;
            if let Some(action) = action
                && let Err(error) = services.authorize(action).await
            {
                return Ok(errors::status(&error).into_http());
            }
            services.servers().call(rpc, request).await
        })
    }

    fn grpc(&self, rpc: Rpc, request: Request<Incoming>, slot: Option<OwnedSemaphorePermit>) -> ResponseFuture {
        let metrics = &self.frontend().metrics;
        metrics.started(rpc);
        let Some(permit) = self.admit(rpc) else {
            metrics.handled(rpc, Code::ResourceExhausted);
            return ResponseFuture::Now(Some(errors::status(&Error::TooManyRequests).into_http()));
        };
        let mut request = request;
        if rpc == Rpc::Range {
            request.extensions_mut().insert(AcceptsStream(Form::Grpc));
        }
        let request = request.map(|body| TimedBody {
            body,
            is_timed: rpc.kind() == Kind::Unary || rpc == Rpc::Snapshot,
            timeout: None,
        });
        ResponseFuture::Grpc {
            call: self.call_grpc_if_allowed(rpc, request),
            outcome: Some(CallOutcome::of(permit, rpc)),
            _slot: slot,
        }
    }

    /// Answers a request from a web page that is not this node's.
    async fn respond_to_other_site(
        self,
        request: Request<Incoming>,
        origin: Origin,
        websocket: &Websocket,
    ) -> Response<Body> {
        let requested_headers = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        let mut response = match origin.early_answer(request.method()) {
            Some(response) => response,
            None => self.page(request, websocket).await,
        };
        origin.add_cors_headers(requested_headers.as_ref(), response.headers_mut());
        response
    }

    async fn page(self, request: Request<Incoming>, websocket: &Websocket) -> Response<Body> {
        let services = self.for_sender(&request);
        if request.uri().path().starts_with("/v1/") {
            return v1::respond(&services, request).await;
        }
        if let Some(workflows) = self.workflows().filter(|_| step_functions::is_call(&request)) {
            return step_functions::respond(&services, workflows, request).await;
        }
        let rpc = Rpc::at_json_path(request.uri().path());
        if rpc.is_some() {
            self.frontend().term.announce().await;
        }
        match rpc {
            Some(rpc) if websocket::is_upgrade(&request) => websocket.open(&services, rpc, request),
            Some(rpc) => json::respond(&services, rpc, request).await,
            None => pages::page(self.frontend(), &request).await,
        }
    }
}

/// The future of a response.
pub(super) enum ResponseFuture {
    Now(Option<Response<Body>>),
    Grpc {
        call: BoxFuture<Response<Body>, Infallible>,
        outcome: Option<CallOutcome>,
        /// Counts the call as running on its connection until the response is there.
        _slot: Option<OwnedSemaphorePermit>,
    },
    Page(Pin<Box<dyn Future<Output = Response<Body>> + Send>>),
}

impl Future for ResponseFuture {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Now(response) => Poll::Ready(Ok(response.take().expect("a future is not polled after its end"))),
            Self::Page(page) => page.as_mut().poll(cx).map(Ok),
            Self::Grpc { call, outcome, .. } => {
                let Ok(response) = ready!(call.as_mut().poll(cx));
                let failed = code(response.headers());
                let mut outcome = outcome.take().expect("a future is not polled after its end");
                if outcome.rpc.kind() == Kind::Stream && failed.is_none() {
                    let response = encode_stream(response);
                    return Poll::Ready(Ok(response.map(|body| Body::new(CountedStream { body, outcome }))));
                }
                outcome.record(failed.unwrap_or(Code::Ok));
                Poll::Ready(Ok(encode(response)))
            }
        }
    }
}

/// Encodes a gRPC response: a very long one page by page, a long one on another thread, any other one at once.
fn encode(mut response: Response<Body>) -> Response<Body> {
    if let Some(range) = response.extensions().get::<StreamedResponse>().and_then(StreamedResponse::take) {
        return response.map(|_| Body::new(LongBody::new(range)));
    }
    let share = response.extensions_mut().remove::<MemoryPermit>();
    let is_long = response.extensions().get::<SlowToEncode>().is_some();
    let response = if is_long { response.map(encode_offloaded) } else { response };
    response.map(|body| hold_share(body, share))
}

/// Encodes the long answers of a gRPC stream on another thread.
fn encode_stream(mut response: Response<Body>) -> Response<Body> {
    match response.extensions_mut().remove::<SlowItem>() {
        Some(slow_item) => response.map(|body| encode_slow_items_offloaded(body, slow_item)),
        None => response,
    }
}

fn code(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// The body of a streamed response. It counts the call's outcome when the stream ends.
struct CountedStream {
    body: Body,
    outcome: CallOutcome,
}

impl http_body::Body for CountedStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(code) = frame.trailers_ref().and_then(code) {
                    this.outcome.record(code);
                }
            }
            Some(Err(status)) => this.outcome.record(status.code()),
            None => this.outcome.record(Code::Ok),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
