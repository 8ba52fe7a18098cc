//! How Quorate calls other servers: a [`Connection`] speaks HTTP/1, and `grpc` opens channels for the generated gRPC clients.
//!
//! Each caller has its own rules for timeouts, reuse and retries, so this crate has none. It tells the caller what those rules need: whether
//! a request that failed may have reached the server.
//!
//! These clients do not use it, and say why in their own files: the proxy's requests to its targets and its health checks, the requests
//! that a node forwards to another node, and `quorate bench`.

mod connection;
#[cfg(feature = "grpc")]
pub mod grpc;

pub use connection::{Body, Connection, Error};

/// The window of an HTTP/2 connection whose other end is a node. It allows two million small frames.
pub const NODE_WINDOW_BYTES: u32 = 1 << 30;
/// The most bytes in the headers of one HTTP/2 request or response.
pub const HEADERS_BYTES_MAX: u32 = 64 << 10;
