//! The lines of the log for requests and connections that fail, in all protocols.
//!
//! They never wait for standard error, and the log merges those that agree up to the field `client`. So each cause is there for each
//! service and target, and a flood of failures is a few lines.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

/// Why a request or a connection was ended.
pub(crate) const TARGET_IS_DOWN: &str = "the target fails its health check (close_on_down), or has lost the lead";

/// Whose request or connection has failed.
#[derive(Clone, Copy)]
pub(crate) struct Failed<'a> {
    pub service: &'a str,
    pub client: SocketAddr,
    /// Of a request, without its query, which often holds secrets.
    pub path: Option<&'a str>,
}

impl<'a> Failed<'a> {
    /// A connection or a flow.
    pub fn connection(service: &'a str, client: SocketAddr) -> Self {
        Self { service, client, path: None }
    }

    /// One attempt has failed at a target. Another target may still serve the client.
    pub fn at_target(self, target: &str, cause: &dyn Display) {
        let Self { service, client, path } = self;
        tracing::warn!(service, target, %cause, %client, path, "a target failed");
    }

    /// The proxy has no target for the client, or no room.
    pub fn in_proxy(self, cause: &dyn Display) {
        let Self { service, client, path } = self;
        tracing::warn!(service, %cause, %client, path, "a client was not served");
    }

    /// The PROXY header or the TLS handshake was refused, which is as often the operator's mistake as the client's.
    pub fn in_handshake(self, cause: &dyn Display) {
        let Self { service, client, .. } = self;
        tracing::warn!(service, %cause, %client, "a handshake failed");
    }

    /// A relay has ended early. Either side may have done that.
    pub fn in_relay(self, target: &str, cause: &dyn Display) {
        let Self { service, client, path } = self;
        tracing::info!(service, target, %cause, %client, path, "a connection was cut");
    }

    /// The client has made a mistake, or has left.
    pub fn at_client(self, cause: &dyn Display) {
        let Self { service, client, path } = self;
        tracing::debug!(service, %cause, %client, path, "a client failed");
    }
}

/// Why a connection to a target could not be opened.
pub(crate) fn of_dial(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => "cannot connect to the target in time (timeouts.connect)".to_owned(),
        _ => format!("cannot connect to the target: {error}"),
    }
}

/// Why a relay has ended early.
pub(crate) fn of_relay(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => "nothing was sent for too long (timeouts.tunnel)".to_owned(),
        _ => format!("the connection broke: {error}"),
    }
}
