//! What the server knows about the connection on which a request arrived.

use std::net::SocketAddr;
use std::sync::Arc;

/// A client's connection. The server adds it to each HTTP request as an extension, which no client can forge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Connection {
    /// The client's address.
    pub address: SocketAddr,
    /// Whether TLS protects the connection.
    pub is_tls: bool,
    /// The common name of the client's verified certificate, if certificates identify users on this node.
    pub common_name: Option<Arc<str>>,
}
