//! etcd's API as it is on the wire: its messages, clients and servers, and the table of its calls.
//!
//! `generated/` is written by `cargo run -p xtask --features codegen -- codegen` from the files in `proto/`.

pub mod codec;
pub mod decode;
pub mod metadata;
pub mod rpc;

/// The version of etcd that clients are told, unless a node is configured with an older one.
pub const VERSION: &str = "3.7.0";

/// The major and the minor number of a version, like `3.7`.
#[must_use]
pub fn series(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(series, _)| series)
}

/// The version that etcd tells for its cluster and its storage, like `3.7.0`.
#[must_use]
pub fn cluster_version(version: &str) -> String {
    format!("{}.0", series(version))
}

/// Versions of keys and their changes.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
    include!("generated/mvccpb.serde.rs");
}

/// What auth requests carry.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod authpb {
    include!("generated/authpb.rs");
    include!("generated/authpb.serde.rs");
}

/// The services of etcd proper.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
    include!("generated/etcdserverpb.serde.rs");
}

/// The lock service.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
    include!("generated/v3lockpb.serde.rs");
}

/// The election service.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
    include!("generated/v3electionpb.serde.rs");
}

/// The health service of gRPC.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod health {
    include!("generated/grpc.health.v1.rs");
}
