//! The settings of [`quorate_frontend::http2`], for gRPC channels to a port for clients.

use quorate_frontend::http2::{HEADERS_BYTES_MAX, NODE_WINDOW_BYTES};
use tonic::transport::Endpoint;

/// Raises h2's limits, so that neither a watch that is read slowly nor many cancelled calls end the connection.
#[must_use]
pub fn with_http2_limits(endpoint: Endpoint) -> Endpoint {
    endpoint
        .initial_connection_window_size(NODE_WINDOW_BYTES)
        .http2_max_header_list_size(HEADERS_BYTES_MAX)
        .http2_max_local_error_reset_streams(None)
}
