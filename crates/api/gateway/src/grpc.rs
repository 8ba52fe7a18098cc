//! The servers of gRPC.
//!
//! tonic generates a server for each service, which has all of gRPC's framing once more for each call. Only `KV` and the services that stream
//! use theirs. All other calls with one answer share one server, which passes bytes to `unary`.

use std::convert::Infallible;
use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::FutureExt as _;
use quorate_etcd::rpc::{Rpc, Service as Of};
use quorate_etcd::{Election, Health, Kv, Lease, Maintenance, Watch};
use quorate_etcd_messages::codec::Codec;
use quorate_etcd_messages::etcdserverpb::{
    kv_server::KvServer, lease_server::Lease as _, maintenance_server::Maintenance as _, watch_server::WatchServer,
};
use quorate_etcd_messages::{health::health_server::HealthServer, v3electionpb::election_server::Election as _};
use quorate_frontend::{Frontend, RESHARD_BYTES_MAX};
use tonic::body::Body;
use tonic::codec::{self, BufferSettings, DecodeBuf, EncodeBuf};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::unary::{self, Encoding};

/// The first size of a buffer. Most messages are small, and the others grow it once.
const BUFFER_BYTES: usize = 512;
/// Up to this size, an answer is sent together with what follows it.
const YIELD_BYTES: usize = 32 << 10;

/// All gRPC services of a gateway.
pub(super) struct Servers {
    frontend: Frontend,
    kv: KvServer<Kv>,
    watch: WatchServer<Watch>,
    health: HealthServer<Health>,
}

impl Servers {
    pub fn new(frontend: Frontend) -> Self {
        let max = frontend.limits.message_bytes_max();
        Self {
            kv: KvServer::new(Kv(frontend.clone()))
                // Nodes of the previous release move keys in such large requests; the frontend checks the size of client writes again.
                .max_decoding_message_size(max + RESHARD_BYTES_MAX)
                .max_encoding_message_size(usize::MAX),
            watch: WatchServer::new(Watch(frontend.clone()))
                .max_decoding_message_size(max)
                .max_encoding_message_size(usize::MAX),
            health: HealthServer::new(Health(frontend.clone())).max_decoding_message_size(max),
            frontend,
        }
    }

    pub fn call<B>(&self, rpc: Rpc, request: http::Request<B>) -> BoxFuture<http::Response<Body>, Infallible>
    where
        B: http_body::Body<Data = Bytes, Error = StdError> + Send + 'static,
    {
        match rpc.service() {
            Of::Kv => self.kv.clone().call(request),
            Of::Watch => self.watch.clone().call(request),
            Of::Health => self.health.clone().call(request),
            Of::Lease | Of::Cluster | Of::Maintenance | Of::Auth | Of::Lock | Of::Election => {
                Box::pin(call_shared(self.frontend.clone(), rpc, request.map(Body::new)).map(Ok))
            }
        }
    }
}

async fn call_shared(frontend: Frontend, rpc: Rpc, request: http::Request<Body>) -> http::Response<Body> {
    let max = frontend.limits.message_bytes_max();
    macro_rules! stream {
        ($kind:ident, $service:ident.$method:ident) => {{
            let method = Method(move |request| {
                let service = $service(frontend.clone());
                async move { service.$method(request).await }
            });
            Grpc::new(Codec::default()).max_decoding_message_size(max).$kind(method, request).await
        }};
    }
    match rpc {
        Rpc::LeaseKeepAlive => stream!(streaming, Lease.lease_keep_alive),
        Rpc::Snapshot => stream!(server_streaming, Maintenance.snapshot),
        Rpc::Observe => stream!(server_streaming, Election.observe),
        _ => {
            let method = Method(move |request| unary::answer(frontend.clone(), rpc, request, Encoding::Protobuf));
            Grpc::new(Unparsed).max_decoding_message_size(max).unary(method, request).await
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
struct Unparsed;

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
