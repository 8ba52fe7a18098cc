//! The server of gRPC.
//!
//! Calls that stream have tonic's framing, and the others that of `framing`. Those that read and write keys have a future of their own type.
//! All others share one, which passes bytes to `unary`.

use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use quorate_etcd_messages::codec::Codec;
use quorate_etcd_messages::decode;
use quorate_etcd_messages::rpc::Rpc;
use quorate_frontend::Frontend;
use tonic::body::Body;
use tonic::codegen::{BoxStream, Service};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use crate::call::CallContext;
use crate::unary::{self, Encoding};
use crate::{election, errors, framing, health, kv, lease, maintenance, watch};

/// Answers a call. Its sender has the permissions that do not depend on the message.
pub fn serve(frontend: Frontend, rpc: Rpc, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> {
    let bytes_max = frontend.limits.requests.message_bytes_max();
    if let Err(status) = framing::check_encoding(request.headers()) {
        return Box::pin(std::future::ready(status.into_http()));
    }
    macro_rules! single {
        (|$cx:pat_param, $message:ident| $respond:expr) => {{
            let ($cx, body) = CallContext::of_grpc(frontend, Request::from_http(request));
            Box::pin(async move {
                let $message = match framing::read(body, bytes_max).await {
                    Ok(message) => message,
                    Err(status) => return status.into_http(),
                };
                $respond.unwrap_or_else(Status::into_http)
            })
        }};
    }
    macro_rules! unary {
        ($handler:path) => {
            single!(|mut cx, message| {
                if let Some(checking) = cx.check_login(rpc, &message)
                    && let Err(error) = checking.await
                {
                    return errors::status(&error).into_http();
                }
                let message = match decode::protobuf(message) {
                    Ok(message) => message,
                    Err(error) => return Encoding::Protobuf.refusal(error).into_http(),
                };
                let answer = $handler(&mut cx, message).await;
                answer.map(|answer| framing::respond(cx.response.map(|()| answer), framing::frame_message))
            })
        };
    }
    macro_rules! streamed {
        ($kind:ident, $handler:path) => {{
            let method = Method(move |request| {
                let (mut cx, message) = CallContext::of_grpc(frontend.clone(), request);
                async move {
                    let answers = $handler(&mut cx, message).await?;
                    let answers = until_stop(&cx.frontend, rpc, Box::pin(answers));
                    Ok::<_, Status>(cx.response.map(|()| answers))
                }
            });
            let mut server = Grpc::new(Codec::default()).max_decoding_message_size(bytes_max);
            Box::pin(async move { server.$kind(method, request).await })
        }};
    }
    match rpc {
        Rpc::Range => unary!(kv::range),
        Rpc::Put => unary!(kv::put),
        Rpc::DeleteRange => unary!(kv::delete_range),
        Rpc::Txn => unary!(kv::txn),
        Rpc::HealthCheck => unary!(health::check),
        Rpc::HealthWatch => streamed!(server_streaming, health::watch),
        Rpc::RangeStream => streamed!(server_streaming, kv::range_stream),
        Rpc::Snapshot => streamed!(server_streaming, maintenance::snapshot),
        Rpc::Observe => streamed!(server_streaming, election::observe),
        Rpc::Watch => streamed!(streaming, watch::watch),
        Rpc::LeaseKeepAlive => streamed!(streaming, lease::keep_alive),
        _ => single!(|cx, message| {
            let answer = unary::answer(cx, rpc, message, Encoding::Protobuf).await;
            answer.map(|answer| framing::respond(answer, framing::frame_bytes))
        }),
    }
}

/// The answers of a stream. An endless one ends when the node is told to stop, with a status on which clients open it at another node.
pub fn until_stop<T: 'static>(frontend: &Frontend, rpc: Rpc, answers: BoxStream<T>) -> BoxStream<T> {
    if !rpc.is_endless() {
        return answers;
    }
    Box::pin(frontend.stop.ends_stream(answers, |error| Err(errors::status(&error))))
}

/// A function as a service of tonic.
struct Method<F>(F);

impl<M, A, F, Answering> Service<Request<M>> for Method<F>
where
    F: FnMut(Request<M>) -> Answering,
    Answering: Future<Output = Result<Response<A>, Status>>,
{
    type Response = Response<A>;
    type Error = Status;
    type Future = Answering;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<M>) -> Answering {
        self.0(request)
    }
}
