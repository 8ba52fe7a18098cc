//! The server of gRPC.
//!
//! tonic's framing is compiled once more for each type of message. So only calls that stream, or that read and write keys, have their own.
//! All others share one, which passes bytes to `unary`.

use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use quorate_etcd_messages::codec::Codec;
use quorate_etcd_messages::rpc::{self, Rpc};
use quorate_frontend::{Frontend, RESHARD_BYTES_MAX};
use tonic::body::Body;
use tonic::codec::{self, BufferSettings, DecodeBuf, EncodeBuf};
use tonic::codegen::Service;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use crate::call::CallContext;
use crate::unary::{self, Encoding};
use crate::{election, health, kv, lease, maintenance, watch};

/// The first size of a buffer. Most messages are small, and the others grow it once.
const BUFFER_BYTES: usize = 512;
/// Up to this size, an answer is sent together with what follows it.
const YIELD_BYTES: usize = 32 << 10;

/// Answers a call. Its sender has the permissions that do not depend on the message.
pub fn serve(frontend: Frontend, rpc: Rpc, request: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> {
    // Nodes of the previous release move keys in such large requests; the frontend checks the size of client writes again.
    let moved_bytes_max = if rpc.service() == rpc::Service::Kv { RESHARD_BYTES_MAX } else { 0 };
    let bytes_max = frontend.limits.message_bytes_max() + moved_bytes_max;
    macro_rules! typed {
        ($kind:ident, $handler:path) => {{
            let method = Method(move |request| {
                let (mut cx, message) = CallContext::of_grpc(frontend.clone(), request);
                async move {
                    let answer = $handler(&mut cx, message).await?;
                    Ok::<_, Status>(cx.response.map(|()| answer))
                }
            });
            let mut server = Grpc::new(Codec::default()).max_decoding_message_size(bytes_max);
            Box::pin(async move { server.$kind(method, request).await })
        }};
    }
    match rpc {
        Rpc::Range => typed!(unary, kv::range),
        Rpc::Put => typed!(unary, kv::put),
        Rpc::DeleteRange => typed!(unary, kv::delete_range),
        Rpc::Txn => typed!(unary, kv::txn),
        Rpc::HealthCheck => typed!(unary, health::check),
        Rpc::HealthWatch => typed!(server_streaming, health::watch),
        Rpc::RangeStream => typed!(server_streaming, kv::range_stream),
        Rpc::Snapshot => typed!(server_streaming, maintenance::snapshot),
        Rpc::Observe => typed!(server_streaming, election::observe),
        Rpc::Watch => typed!(streaming, watch::watch),
        Rpc::LeaseKeepAlive => typed!(streaming, lease::keep_alive),
        _ => {
            let method = Method(move |request| {
                let (cx, message) = CallContext::of_grpc(frontend.clone(), request);
                unary::answer(cx, rpc, message, Encoding::Protobuf)
            });
            let mut server = Grpc::new(Unparsed).max_decoding_message_size(bytes_max);
            Box::pin(async move { server.unary(method, request).await })
        }
    }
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

/// The codec that leaves messages as bytes.
pub(crate) struct Unparsed;

impl codec::Codec for Unparsed {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl codec::Encoder for Unparsed {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

impl codec::Decoder for Unparsed {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}
