//! Client connections: the server accepts them, limits their number, and lets their calls finish when it stops.
//!
//! One call of [`serve`] is the work of one gateway thread, and is made for a `current_thread` runtime. With several threads, each has a
//! listener of its own on the same port (`SO_REUSEPORT`), and the kernel spreads the connections over them. A request then crosses threads
//! only with its one message to the keyspace's loop. [`serve`] also works on a multi-threaded runtime, but then a call costs two to three
//! times as much.
//!
//! When the node is told to stop, a client must be able to tell whether its request was taken. [`Stop`](quorate_frontend::Stop) says
//! what becomes of the calls.
//!
//! | connection | on a stop |
//! |------------|-----------|
//! | not made yet | is refused |
//! | made by the kernel, and not accepted yet | is served, since its client may have sent a request already |
//! | HTTP/2 | gets GOAWAY, which names the last call that is answered |
//! | HTTP/1.1 | its next answer has `connection: close`. An idle one is closed after [`LINGER`], since a request may be on its way |

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, io};

use futures_util::future::BoxFuture;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use quorate_workflow_host::Workflows;
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::authority::AuthorityRewriter;
use super::connection_limit::{ConnectionLimit, ConnectionPermit};
use super::dispatch::ConnectionService;
use super::idle_timeout::IdleClock;
use super::listener::{Accepted, Listener, Listeners, is_aborted_connection};
use super::service::Services;
use super::socket::Socket;
use super::websocket::Websocket;
use quorate_frontend::http2::{SHUTDOWN_GRACE, server_for_clients};
use quorate_frontend::{Connection, Frontend, LINGER};
use quorate_node::metrics::Metrics;
use quorate_tls::Stream;

/// How many calls of one connection are served at once; further calls wait. This is a small part of what a gateway serves, so that one
/// client does not lock out the others.
const CALLS_MAX: usize = 2_048;
/// How the kernel probes a silent client, which HTTP/1.1 cannot ping: the time before the first probe, the time between probes, and their number.
const KERNEL_KEEP_ALIVE: (Duration, Duration, u32) = (Duration::from_secs(120), Duration::from_secs(20), 6);
/// How long a client may take to show which protocol it speaks. The head of an HTTP/1.1 request may take up to twice as long once it has
/// begun.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the server waits before it accepts again when the machine has run out of sockets.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// Serves the clients of `listeners` until the node is told to stop, then lets their calls finish.
///
/// # Errors
/// When a listener fails.
pub fn serve(
    listeners: Vec<Listener>,
    frontend: Frontend,
    workflows: Option<Workflows>,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(accept(listeners, frontend, workflows)) // boxed, so that the server is compiled here, and not again in each crate that calls it
}

async fn accept(listeners: Vec<Listener>, frontend: Frontend, workflows: Option<Workflows>) -> io::Result<()> {
    let mut listeners = Listeners::register(listeners)?;
    // Response headers contain the configuration, so the gateway asks for it first. A keyspace that cannot answer yet is served all the
    // same, because serializable reads and health checks do not need the configuration.
    if let Err(error) = frontend.leader.status().await {
        tracing::debug!(?error, "the keyspace does not answer yet");
    }
    let mut background = JoinSet::new();
    let running = frontend.clone();
    background.spawn(async move { running.run().await });

    let metrics = frontend.metrics.clone();
    let limit = ConnectionLimit::new(metrics.clone(), &frontend.limits);
    let mut stopping = pin!(frontend.stop.begun());
    let mut server = server_for_clients();
    server.http1().header_read_timeout(HEAD_TIMEOUT);
    server.http2().max_concurrent_streams(frontend.limits.streams_max);
    let gateway = Gateway { server, services: Services::new(frontend, workflows), limit };
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stopping => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = listeners.accept() => accepted,
        };
        match accepted {
            Ok(accepted) => gateway.spawn(accepted, &mut connections),
            Err(error) if is_aborted_connection(&error) => {}
            Err(error) if is_out_of_resources(&error) => {
                turn_away(&error, &"unknown", &metrics);
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    for accepted in listeners.close()? {
        gateway.spawn(accepted, &mut connections);
    }
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if timeout(SHUTDOWN_GRACE, all_ended).await.is_err() {
        tracing::debug!("calls that did not end in time are cut");
    }
    Ok(()) // connections and background tasks that are left end when their sets are dropped
}

/// Whether the machine is out of file descriptors or memory, which may be free again later.
fn is_out_of_resources(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOMEM | Errno::NFILE | Errno::MFILE | Errno::NOBUFS))
}

/// Lets the kernel detect that a client is gone when the server has nothing to send to it. A socket that refuses these options works, but
/// may stay open for ever.
fn keep_alive(socket: &TcpStream) -> io::Result<()> {
    let (idle, interval, count) = KERNEL_KEEP_ALIVE;
    sockopt::set_tcp_keepidle(socket, idle)?;
    sockopt::set_tcp_keepintvl(socket, interval)?;
    sockopt::set_tcp_keepcnt(socket, count)?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

fn turn_away(cause: &dyn fmt::Display, client: &dyn fmt::Display, metrics: &Metrics) {
    metrics.turned_away.inc();
    tracing::warn!(%client, "clients were turned away: {cause}");
}

/// What each connection of a gateway needs.
#[derive(Clone)]
struct Gateway {
    server: auto::Builder<TokioExecutor>,
    services: Services,
    limit: ConnectionLimit,
}

impl Gateway {
    /// Serves a new connection in a task of its own, unless there are too many.
    fn spawn(&self, accepted: Accepted, connections: &mut JoinSet<()>) {
        match self.limit.acquire() {
            Ok(permit) => drop(connections.spawn(admit(self.clone(), permit, accepted))),
            Err(full) => turn_away(&full, &accepted.address, &self.services.frontend().metrics),
        }
    }
}

/// Does the handshake if the port has TLS, and serves the client for as long as its certificate is trusted.
async fn admit(gateway: Gateway, _permit: ConnectionPermit, Accepted { socket, address, tls }: Accepted) {
    // Without `TCP_NODELAY`, small answers wait for the client's acknowledgements. A socket that refuses the option works, but more slowly.
    let _ = (socket.set_nodelay(true), keep_alive(&socket));
    let Some(tls) = tls else {
        let connection = Connection { address, is_tls: false, common_name: None };
        return serve_connection(gateway, Stream::Plain(socket), connection).await;
    };
    let accepted = gateway.services.frontend().stop.ends_wait(tls.accept(socket, address)).await;
    let Ok(Some((stream, mut session))) = accepted else { return };
    tokio::select! {
        () = serve_connection(gateway, stream, session.connection.clone()) => {}
        () = session.distrusted() => {}
    }
}

async fn serve_connection(gateway: Gateway, stream: Stream, connection: Connection) {
    let Gateway { mut server, services, limit, .. } = gateway;
    let stopping = services.frontend().stop.begun();
    let client = connection.address;
    let idle_clock = IdleClock::new(limit.clone());
    server.http1().timer(idle_clock.clone());
    let socket = Socket::new(stream, services.frontend().metrics.clone(), idle_clock);
    let rewritten = TokioIo::new(AuthorityRewriter::new(socket.clone(), HEAD_TIMEOUT));
    let websocket = Websocket::default();
    let calls = Arc::new(Semaphore::new(CALLS_MAX));
    let last_request = Mutex::new(Instant::now());
    let service = ConnectionService { services, connection, websocket: websocket.clone(), limit, calls, last_request };
    let connection = server.serve_connection_with_upgrades(rewritten, service);
    let mut connection = pin!(connection);
    let closing = async {
        stopping.await;
        let _ = timeout(LINGER, socket.until_http2()).await; // only HTTP/2 can close a connection without losing a request
    };
    let ended = tokio::select! {
        biased;
        ended = socket.run(connection.as_mut()) => ended,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            socket.run(connection).await
        }
    };
    drop(socket);
    match ended {
        Ok(()) => websocket.run().await,
        Err(error) => tracing::debug!(cause = with_sources(&*error), %client, "a connection ended early"),
    }
}

/// hyper says only what it was doing, and leaves what went wrong to the source of its error.
fn with_sources(error: &dyn std::error::Error) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}
