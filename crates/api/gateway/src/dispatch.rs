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
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future};
use http::{HeaderMap, HeaderValue, Request, Response, Version, header};
use http_body::{Frame, SizeHint};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_etcd::{Form, SlowItem, SlowToEncode, StreamedResponse, errors, grpc};
use quorate_frontend::{MemoryPermit, Pending};
use quorate_logging::{Stage, Waiting};
use quorate_runtime::clock;
use tokio::sync::Semaphore;
use tokio::time::Sleep;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, StdError};
use tonic::{Code, Status};

use super::connection_limit::ConnectionLimit;
use super::offload::{encode_offloaded, encode_slow_items_offloaded, long_body};
use super::origin::Origin;
use super::request_log::Asked;
use super::service::{BODY_TIMEOUT, CallOutcome, Services, TOO_SLOW};
use super::websocket::{self, Websocket};
use super::{json, pages, permission, reflection, step_functions, v1};

/// A connection that was idle for at least this long before a request counts as rarely used.
const IDLE_MIN: Duration = Duration::from_secs(30);

/// The body of a request, which fails when it takes too long to arrive.
struct TimedBody {
    body: Incoming,
    /// `None` until the body has to be waited for: most requests arrive at once.
    timeout: Option<Pin<Box<Sleep>>>,
    stage: Option<Waiting>,
}

impl http_body::Body for TimedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.stage = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(StdError::from)));
        }
        self.stage.get_or_insert_with(|| Stage::Receive.enter());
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
    type Future = BoxFuture<Response<Body>, Infallible>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let limits = &self.services.frontend().limits;
        if !self.connection.is_tls
            && let Some(refusal) = super::host::refusal(&request, limits)
        {
            tracing::debug!(cause = "its host name is not in `hosts`", client = %self.connection.address, "a request was refused");
            return Box::pin(future::ok(dated(refusal)));
        }
        request.extensions_mut().insert(self.connection.clone());
        let origin = Origin::of(&request, &limits.sites);
        let services = self.services.clone();
        if origin != Origin::SameSite {
            return Box::pin(
                services.respond_to_other_site(request, origin, self.websocket.clone()).map(dated).map(Ok),
            );
        }
        let content_type = request.headers().get(header::CONTENT_TYPE).map(|value| value.as_bytes());
        if content_type.is_some_and(|kind| kind.starts_with(b"application/grpc")) {
            let path = request.uri().path();
            return match (Rpc::at_grpc_path(path), reflection::server_at(path)) {
                (Some(rpc), _) => {
                    let (asked, calls) = (Asked::rpc(rpc, Some(self.connection.address)), Arc::clone(&self.calls));
                    Box::pin(asked.time(services.grpc(rpc, asked, request, calls)))
                }
                (None, Some(server)) => server(request),
                (None, None) => {
                    tracing::debug!(cause = "unknown method", client = %self.connection.address, path, "a request was refused");
                    Box::pin(future::ok(Status::unimplemented(format!("unknown method {path}")).into_http()))
                }
            };
        }
        let is_http1 = request.version() < Version::HTTP_2;
        let is_in_the_way = is_http1 && self.idle_time() >= IDLE_MIN && self.limit.is_nearly_full();
        let frontend = services.frontend().clone();
        Box::pin(services.page(request, self.websocket.clone()).map(move |mut response| {
            if is_in_the_way || (is_http1 && frontend.stop.has_begun()) {
                // A rarely used connection is left to other clients, and a node that stops closes all. This header tells the client so
                // before it sends another request.
                response.headers_mut().entry(header::CONNECTION).or_insert(HeaderValue::from_static("close"));
            }
            Ok(dated(response))
        }))
    }
}

/// Adds the date that HTTP asks for. The server leaves it out over HTTP/2, where most answers are those of gRPC.
fn dated(mut response: Response<Body>) -> Response<Body> {
    let now = UNIX_EPOCH + Duration::from_millis(clock::wall_ms());
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(now)) {
        response.headers_mut().entry(header::DATE).or_insert(date);
    }
    response
}

impl ConnectionService {
    /// How long the connection was idle before this request.
    fn idle_time(&self) -> Duration {
        std::mem::replace(&mut *self.last_request.lock().unwrap_or_else(PoisonError::into_inner), Instant::now())
            .elapsed()
    }
}

impl Services {
    /// Serves a gRPC call as soon as its connection may have one more of its `calls` running.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` holds its arguments twice, and the request is large")]
    fn grpc(
        self,
        rpc: Rpc,
        asked: Asked<'static>,
        mut request: Request<Incoming>,
        calls: Arc<Semaphore>,
    ) -> impl Future<Output = Result<Response<Body>, Infallible>> {
        async move {
            let refuse = |status: Status| {
                asked.on_status(&status);
                Ok(status.into_http())
            };
            let _slot = if rpc.kind() == Kind::Unary { calls.acquire().await.ok() } else { None }; // the semaphore is never closed
            let mut outcome = match self.admit(rpc) {
                Ok(outcome) => outcome,
                Err(error) => return refuse(errors::status(&error)),
            };
            self.frontend().term.announce().await;
            if let Some(checking) = self.check_sender(rpc, &mut request)
                && let Err(error) = checking.await
            {
                outcome.record(errors::code(&error));
                return refuse(errors::status(&error));
            }
            let response = self.serve_grpc(rpc, request).await;
            let failed = code(response.headers());
            if let Some(status) = failed.and_then(|_| Status::from_header_map(response.headers())) {
                asked.on_status(&status);
            }
            if rpc.kind() == Kind::Stream && failed.is_none() {
                return Ok(encode_stream(response).map(|body| count_at_end(body, asked, outcome)));
            }
            outcome.record(failed.unwrap_or(Code::Ok));
            Ok(encode(response))
        }
    }

    /// Counts the call for its user, and checks the permissions that do not depend on the message. Gets and puts have none, so their futures
    /// need no room for the check.
    fn check_sender(&self, rpc: Rpc, request: &mut Request<Incoming>) -> Option<Pending<'static, ()>> {
        if self.frontend().tenants.has_limited_users() {
            match self.for_sender(request).enter_rpc(rpc) {
                Ok(services) => drop(request.extensions_mut().insert(services.call().caller)),
                Err(error) => return Some(Box::pin(future::err(error))),
            }
        }
        let action = permission::action(rpc)?;
        let services = self.for_sender(request);
        Some(Box::pin(async move { services.authorize(action).await }))
    }

    fn serve_grpc(&self, rpc: Rpc, request: Request<Incoming>) -> future::BoxFuture<'static, Response<Body>> {
        let is_timed = rpc.kind() == Kind::Unary || rpc == Rpc::Snapshot;
        let request = request.map(|body| {
            if is_timed { Body::new(TimedBody { body, timeout: None, stage: None }) } else { Body::new(body) }
        });
        grpc::serve(self.frontend().clone(), rpc, request)
    }

    /// Answers a request from a web page that is not this node's.
    async fn respond_to_other_site(
        self,
        request: Request<Incoming>,
        origin: Origin,
        websocket: Websocket,
    ) -> Response<Body> {
        let requested_headers = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        let mut response = match origin.early_answer(request.method()) {
            Some(response) => response,
            None => self.page(request, websocket).await,
        };
        origin.add_cors_headers(requested_headers.as_ref(), response.headers_mut());
        response
    }

    async fn page(self, request: Request<Incoming>, websocket: Websocket) -> Response<Body> {
        let services = self.for_sender(&request);
        if request.uri().path().starts_with("/v1/") || request.uri().path() == "/v1" {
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

/// Encodes a gRPC response: a very long one page by page, a long one on another thread, any other one at once.
fn encode(mut response: Response<Body>) -> Response<Body> {
    if let Some(range) = response.extensions().get::<StreamedResponse>().and_then(StreamedResponse::take) {
        return response.map(|_| long_body(range, Form::Grpc));
    }
    let share = response.extensions_mut().remove::<MemoryPermit>();
    let is_long = response.extensions().get::<SlowToEncode>().is_some();
    let response = if is_long { response.map(encode_offloaded) } else { response };
    let Some(share) = share else { return response };
    // The connection drops the body as soon as it has buffered the last frame, long before a slow client has read it.
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(|bytes| share.attach_to(bytes)))))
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

/// Counts and logs the outcome of a stream when it ends, with trailers or with an error.
fn count_at_end(body: Body, asked: Asked<'static>, mut outcome: CallOutcome) -> Body {
    let frames = BodyStream::new(body).inspect(move |frame| {
        let end = match frame {
            Ok(frame) => frame.trailers_ref().and_then(Status::from_header_map),
            Err(status) => Some(status.clone()),
        };
        if let Some(status) = end {
            asked.on_status(&status);
            outcome.record(status.code());
        }
    });
    Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_log::Timed;

    /// The largest object that the allocator takes straight from a list of its thread.
    const SMALL_BYTES_MAX: usize = 1_024;

    #[test]
    fn the_future_of_a_grpc_call_is_a_small_allocation() {
        fn timed_bytes<A, B, C, D, F>(_: fn(Services, A, B, C, D) -> F) -> usize {
            size_of::<Timed<'static, F>>()
        }
        let bytes = timed_bytes(Services::grpc);
        assert!(bytes <= SMALL_BYTES_MAX, "{bytes} bytes");
    }
}
