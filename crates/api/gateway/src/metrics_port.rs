//! A port with only `/metrics` and the health probes, for Prometheus and kubelets that have no credentials. Its connections have a limit
//! of their own, so probes are answered while the port for clients is full.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use quorate_frontend::Frontend;
use quorate_tls::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::pages::{self, TEXT, is_page, response};
use super::serve::ACCEPT_PAUSE;
use super::tls::ClientTls;

/// How many connections may be open. A further one ends the oldest.
const CONNECTIONS_MAX: usize = 64;
/// How many requests one HTTP/2 connection may have at once.
const STREAMS_MAX: u32 = 8;
/// How long a connection takes new requests, and then how long it may finish them.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves the pages on `listener` until the future is dropped.
pub fn serve_metrics(listener: TcpListener, frontend: Frontend, tls: Option<ClientTls>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut connections = VecDeque::<AbortHandle>::new();
        loop {
            let Ok((socket, address)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            connections.retain(|connection| !connection.is_finished());
            connections
                .push_back(tokio::spawn(connection(socket, address, frontend.clone(), tls.clone())).abort_handle());
            let excess = connections.len().saturating_sub(CONNECTIONS_MAX);
            connections.drain(..excess).for_each(|oldest| oldest.abort());
        }
    })
}

async fn connection(socket: TcpStream, address: SocketAddr, frontend: Frontend, tls: Option<ClientTls>) {
    let stream = match tls {
        Some(tls) => match tls.accept(socket, address).await {
            Some((stream, _)) => stream,
            None => return,
        },
        None => Stream::Plain(socket),
    };
    let service = service_fn(move |request: Request<Incoming>| {
        let frontend = frontend.clone();
        async move {
            let path = request.uri().path();
            Ok::<_, Infallible>(if is_page(path) && !path.starts_with("/debug/") {
                pages::page(&frontend, &request).await
            } else {
                response(
                    StatusCode::NOT_FOUND,
                    TEXT,
                    "this port has only /metrics, /health, /livez, /readyz and /version\n",
                )
            })
        }
    });
    let mut server = auto::Builder::new(TokioExecutor::new());
    server.http1().keep_alive(false);
    server.http2().max_concurrent_streams(STREAMS_MAX);
    let mut connection = std::pin::pin!(server.serve_connection(TokioIo::new(stream), service));
    if timeout(CONNECTION_TIMEOUT, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = timeout(CONNECTION_TIMEOUT, connection).await; // a request that takes longer is cut
    }
}
