//! gRPC reflection, with which tools such as grpcurl learn the services. Tools ask for either of its two versions.
//!
//! It needs no permission: it has no access to the frontend, and tells only what etcd's public proto files say.

use std::convert::Infallible;
use std::sync::LazyLock;

use http::{Request, Response};
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service as _};
use tonic_reflection::server::Builder;

/// Written by `cargo run -p xtask --features codegen -- codegen`.
const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
/// The longest request. It holds one name of a file or a symbol.
const REQUEST_BYTES_MAX: usize = 4 << 10;

type Server = Box<dyn Fn(Request<Incoming>) -> BoxFuture<Response<Body>, Infallible> + Send + Sync>;

macro_rules! server {
    ($build:ident) => {
        LazyLock::new(|| -> Server {
            let built = Builder::configure().register_encoded_file_descriptor_set(DESCRIPTORS).$build();
            let server = built.expect("the descriptors are valid").max_decoding_message_size(REQUEST_BYTES_MAX);
            Box::new(move |request: Request<Incoming>| server.clone().call(request))
        })
    };
}

static V1: LazyLock<Server> = server!(build_v1);
static V1_ALPHA: LazyLock<Server> = server!(build_v1alpha);

/// The server for a gRPC path, if the path belongs to reflection.
pub(super) fn server_at(path: &str) -> Option<&'static Server> {
    match path {
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo" => Some(&*V1),
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => Some(&*V1_ALPHA),
        _ => None,
    }
}
