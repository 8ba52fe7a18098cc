//! Connections for requests: how the frontend of one node asks that of another. They begin with the same hello as links between processes, so
//! both sides know each other, and what they carry is not this module's business.

use std::io::Cursor;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use quorate_model::NodeId;
use quorate_protocols::mesh::Route;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc};

use super::exchange::Exchange;
use super::hello::HelloError;
use super::lane::Lane;
use super::outgoing::Target;
use super::security::{Security, chain_of};
use super::{LaneId, PING_EVERY};

/// So many connections may wait until somebody serves them; more are closed.
const WAITING_LEN_MAX: usize = 64;

/// The connections on which other nodes send requests. Clones share them: each connection is served by one.
#[derive(Clone, Debug)]
pub struct RequestConnections(Arc<Mutex<mpsc::Receiver<(NodeId, Stream)>>>);

/// Where they come from.
pub(super) struct Accepted {
    sender: mpsc::Sender<(NodeId, Stream)>,
    connections: RequestConnections,
}

impl Default for Accepted {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_LEN_MAX);
        Self { sender, connections: RequestConnections(Arc::new(Mutex::new(receiver))) }
    }
}

impl Accepted {
    /// Whether this node takes no further connections.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Queues a connection of `node` for a frontend. If the queue is full, the connection is closed.
    pub fn put(&self, node: NodeId, stream: Stream) {
        let _ = self.sender.try_send((node, stream)); // the other node asks again
    }
}

impl RequestConnections {
    /// Refuses further connections before their hello is answered, so that other nodes know that no request arrived.
    pub async fn close(&self) {
        self.0.lock().await.close();
    }

    /// The next connection and the node that opened it, for the runtime that this is called in; nothing when the node ends.
    pub async fn next(&self) -> Option<(NodeId, Stream)> {
        loop {
            let (node, stream) = self.0.lock().await.recv().await?;
            if let Ok(stream) = move_here(stream) {
                return Some((node, stream));
            }
        }
    }
}

/// Registers the socket with the runtime of this thread, so that its events do not pass through the listener's thread.
pub(super) fn move_here(mut stream: Stream) -> std::io::Result<Stream> {
    let socket = stream.socket_mut();
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(stream)
}

impl<M> Exchange<M> {
    /// The TLS settings of this node.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.0.config.security
    }

    /// Waits until the node that opened `stream` is removed, or the TLS settings refuse its connection.
    pub fn until_refused(&self, node: NodeId, stream: &Stream) -> impl Future<Output = ()> + use<M> {
        let (exchange, chain) = (self.clone(), chain_of(stream));
        async move {
            let removed = async {
                while exchange.is_peer(node) {
                    tokio::time::sleep(PING_EVERY).await;
                }
            };
            tokio::select! {
                () = removed => {}
                () = exchange.0.until_distrusted(chain.as_deref(), node) => {}
            }
        }
    }

    /// The connections on which other nodes send requests to this one.
    #[must_use]
    pub fn request_connections(&self) -> RequestConnections {
        self.0.accepted.connections.clone()
    }

    /// Whether a node belongs to the cluster. A node may be removed while its connections are open.
    #[must_use]
    pub fn is_peer(&self, node: NodeId) -> bool {
        self.0.address_book.contains(node)
    }

    /// The route that a new connection to `node` takes. Call it for each request, so that the mesh watches that route closely.
    #[must_use]
    pub fn use_route(&self, node: NodeId) -> Route {
        let route = self.0.routing.route(node);
        self.0.routing.note_use(node, route, 0);
        route
    }

    /// Waits until `route` has stopped working, and another route leads to `node`. A connection on the old one should be given up then.
    pub async fn until_bypassed(&self, node: NodeId, route: Route) {
        self.0.routing.until_bypassed(node, route).await;
    }

    /// Connects to another node on its present route, to send requests to it.
    ///
    /// # Errors
    /// See [`HelloError`].
    pub async fn dial(&self, node: NodeId) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<M>, HelloError> {
        let address = self.0.address_book.address_of(node).ok_or(HelloError::UnknownPeer(node))?;
        let to = LaneId { node, shard: 0, lane: Lane::Requests };
        let target = Target { common: &self.0, to, address: &address };
        let (opened, early) = target.connect(target.route(), None).await?;
        let (read, write) = tokio::io::split(opened.stream);
        Ok(tokio::io::join(Cursor::new(early).chain(read), write)) // the other side may have gone on speaking after its hello
    }
}
