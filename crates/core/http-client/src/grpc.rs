//! Opens gRPC channels to the port for clients, of Quorate or of etcd.
//!
//! A channel raises h2's limits, so that neither a watch that is read slowly nor many cancelled calls end the connection. `frontend/http2`
//! explains these limits. A call that failed because there was no connection has a [`tonic::ConnectError`] among its causes, also if
//! connecting took too long: it was not sent.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use quorate_tls::{Connector, H2, Stream};
use tokio::time::timeout;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

use crate::{HEADERS_BYTES_MAX, NODE_WINDOW_BYTES};

/// The settings of a channel.
#[must_use]
pub struct Dialer {
    endpoint: Endpoint,
    sockets: Sockets,
}

impl Dialer {
    /// For the server at `host:port`, with TLS if a connector is given. A connection and its handshake may take `connect_timeout`.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn new(address: &str, tls: Option<&Connector>, connect_timeout: Duration) -> io::Result<Self> {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url: Uri = format!("{scheme}://{address}").parse().map_err(io::Error::other)?;
        let endpoint = Endpoint::from(url)
            .initial_connection_window_size(NODE_WINDOW_BYTES)
            .http2_max_header_list_size(HEADERS_BYTES_MAX)
            .http2_max_local_error_reset_streams(None);
        Ok(Self { endpoint, sockets: Sockets { address: address.to_owned(), tls: tls.cloned(), connect_timeout } })
    }

    /// Limits the wait for the answer to each call. Default: no limit.
    pub fn answer_timeout(self, limit: Duration) -> Self {
        Self { endpoint: self.endpoint.timeout(limit), ..self }
    }

    /// Pings a server that was silent for `silence_max`, and ends the connection after as long again. Default: never.
    pub fn keep_alive(self, silence_max: Duration) -> Self {
        let endpoint = self.endpoint.http2_keep_alive_interval(silence_max).keep_alive_timeout(silence_max);
        Self { endpoint: endpoint.keep_alive_while_idle(true), ..self }
    }

    /// Connects now. The channel connects again whenever its connection has broken.
    ///
    /// # Errors
    /// When the connection or its handshake fails.
    pub fn connect(self) -> BoxFuture<Channel, io::Error> {
        Box::pin(async move {
            let connected = self.endpoint.connect_with_connector(self.sockets).await;
            connected.map_err(|error| io::Error::other(first_cause(&error).to_string()))
        })
    }

    /// A channel that connects at its first call.
    #[must_use]
    pub fn connect_lazily(self) -> Channel {
        self.endpoint.connect_with_connector_lazy(self.sockets)
    }
}

/// Opens a stream for HTTP/2 to `host:port`, with TLS if a connector is given.
///
/// # Errors
/// When the connection or its handshake fails.
pub async fn stream(address: &str, tls: Option<&Connector>) -> io::Result<Stream> {
    Stream::connect(address, tls.map(|connector| connector.with_alpn(&[H2])).as_ref()).await
}

/// The innermost cause of an error. tonic's own layers only say "transport error".
#[must_use]
pub fn first_cause<'e>(error: &'e (dyn std::error::Error + 'static)) -> &'e (dyn std::error::Error + 'static) {
    std::iter::successors(Some(error), |cause| cause.source()).last().unwrap_or(error)
}

/// Opens the connections of a channel.
#[derive(Clone)]
struct Sockets {
    address: String,
    tls: Option<Connector>,
    connect_timeout: Duration,
}

impl Service<Uri> for Sockets {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<TokioIo<Stream>, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { address, tls, connect_timeout } = self.clone();
        // tonic's own timeout would not be reported as a `ConnectError`.
        Box::pin(async move { timeout(connect_timeout, stream(&address, tls.as_ref())).await?.map(TokioIo::new) })
    }
}
