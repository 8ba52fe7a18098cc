//! The client side of forwarding: sends requests to other nodes over connections to their node ports or, where those
//! are not accepted, to their client ports.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_core::Stream;
use futures_util::{StreamExt as _, stream};
use http::{Request as HttpRequest, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use quorate_kv::KeyValue;
use quorate_model::NodeId;
use quorate_runtime::net::{Exchange, Tls};

use super::Outcome;
use super::connections::Connections;
use super::ids::InFlight;
use super::messages::{
    Body, Broken, EXPORT, Messages, OBSERVE, REQUEST, TERM, TERM_HEADER, WATCH, WireResult, encode_message,
    message_stream, single_message,
};
use crate::http2::UNREAD_BYTES;
use crate::memory::{self, MemoryPermit};
use crate::request::Retry;
use crate::{
    Call, Error, Frontend, LeaderEvent, Listener, RangeReply, Reply, Request, StreamedRange, TxnReply, WatchAnswer,
    WatchRequest, WholeRange,
};
use quorate_node::keyspace::Message;

/// The largest message of an answer. Only streamed answers come in several messages; any other answer is a single one.
const ANSWER_BYTES_MAX: usize = u32::MAX as usize;
/// An answer of another node is in memory as it was received, and again as it is encoded for the client.
const COPIES_IN_MEMORY: usize = 2;

/// A node that a request can be sent to.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its id.
    pub node: NodeId,
    /// The address of its client port.
    pub client: String,
}

/// A stream of answers from another node.
pub type AnswerStream<T> = Pin<Box<dyn Stream<Item = Result<T, Error>> + Send>>;
/// A stream of requests to another node.
pub type RequestStream<T> = Pin<Box<dyn Stream<Item = T> + Send>>;
type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Sends requests to the client port of another node.
pub trait ClientPorts: Send + Sync {
    /// Sends one request, and waits for its outcome.
    fn send(&self, peer: &Peer, call: &Call, request: &Request) -> Pending<Outcome>;
    /// Opens a watch stream.
    fn watch(
        &self,
        peer: &Peer,
        listener: Listener,
        requests: RequestStream<WatchRequest>,
    ) -> Pending<Result<AnswerStream<WatchAnswer>, Error>>;
    /// Observes an election.
    fn observe(&self, peer: &Peer, call: &Call, name: &Bytes) -> Pending<Result<AnswerStream<LeaderEvent>, Error>>;
}

/// This node's connections to other nodes.
#[derive(Default)]
pub struct Peers {
    exchange: Option<Exchange<Message>>,
    client_ports: Option<Arc<dyn ClientPorts>>,
    connections: Connections,
    /// The highest announced term in the answers of other nodes.
    pub(super) answered_term: AtomicU64,
    /// The forwarded writes that are still unanswered.
    pub(super) in_flight: Arc<InFlight>,
}

impl Peers {
    /// Reaches node ports through `exchange`, and client ports through `client_ports`.
    #[must_use]
    pub fn new(exchange: Exchange<Message>, client_ports: Arc<dyn ClientPorts>) -> Self {
        Self { exchange: Some(exchange), client_ports: Some(client_ports), ..Self::default() }
    }

    /// Sends a request to another node, and waits for its outcome.
    pub(crate) async fn send(&self, client_ports: bool, peer: &Peer, call: &Call, request: &Request) -> Outcome {
        if let Some(client) = self.client_ports.as_ref().filter(|_| client_ports) {
            return client.send(peer, call, request).await;
        }
        let Some(mut connection) = self.connection(peer.node).await else { return Outcome::Unsent };
        let retry = request.retry();
        let request = HttpRequest::post(REQUEST)
            .body(single_message(&(call.clone(), request.clone())))
            .expect("its parts are constants");
        match connection.try_send_request(request).await {
            Ok(response) => {
                let term = response.headers().get(TERM_HEADER).and_then(|term| term.to_str().ok()?.parse().ok());
                self.answered_term.fetch_max(term.unwrap_or(0), Ordering::Relaxed);
                answer(response, retry).await.map_or(Outcome::Unknown, Outcome::Answered)
            }
            Err(mut error) => {
                // The error still contains the request if it was never sent.
                if error.take_message().is_some() { Outcome::Unsent } else { Outcome::Unknown }
            }
        }
    }

    /// Tells a node the term that this node knows, and returns the term that the other node knows.
    pub(crate) async fn exchange_terms(&self, node: NodeId, term: u64) -> Option<u64> {
        let mut answers = self.open_stream(node, TERM, single_message(&term)).await.ok()?;
        Some(answers.next().await?.unwrap_or(0)) // a node that refuses this node tells it nothing
    }

    /// Whether a request that could not be sent to a node may be sent a moment later, because the dial still runs.
    pub(crate) fn may_reach(&self, node: NodeId) -> bool {
        self.connections.may_reach(node)
    }

    async fn connection(&self, node: NodeId) -> Option<SendRequest<Body>> {
        self.connections.to(node, self.exchange.as_ref()?).await
    }

    async fn open_stream<T: quorate_model::Wire + Send + 'static>(
        &self,
        node: NodeId,
        path: &'static str,
        body: Body,
    ) -> Result<AnswerStream<T>, Error> {
        let mut connection = self.connection(node).await.ok_or(Error::NoLeader)?;
        let request = HttpRequest::post(path).body(body).expect("its parts are constants");
        let response = connection.send_request(request).await.map_err(|_| Error::NoLeader)?;
        let messages = Messages::of(response.into_body(), ANSWER_BYTES_MAX);
        Ok(messages.stream::<WireResult<T>>().map(Result::from).boxed())
    }
}

/// Reserves memory for another node's answer, before this node receives the answer. Short answers need no permit.
///
/// # Errors
/// When the answer does not fit into this node's memory, now or ever.
pub async fn reserve_for_answer(bytes: usize) -> Result<Option<MemoryPermit>, Error> {
    if bytes <= UNREAD_BYTES as usize {
        return Ok(None);
    }
    memory::LONG.take(COPIES_IN_MEMORY * bytes).await.map(Some)
}

/// Decodes the answer of a node; `None` if the connection broke before the answer was complete.
async fn answer(response: Response<Incoming>, retry: Retry) -> Option<Result<Reply, Error>> {
    let mut messages = Messages::of(response.into_body(), ANSWER_BYTES_MAX);
    let permit = match reserve_for_answer(messages.next_length().await.ok()??).await {
        Ok(permit) => permit,
        Err(error) if retry == Retry::Freely => return Some(Err(error)),
        Err(_) => return Some(Err(Error::TimedOut)), // a refusal would say that the write was not done
    };
    let reply = messages.next::<WireResult<Reply>>().await.ok().flatten()?;
    Some(match reply {
        WireResult::Answer(Reply::Range(RangeReply::Streamed(StreamedRange { outline, .. }))) => {
            Ok(Reply::Range(RangeReply::Streamed(StreamedRange { outline, pages: pages(messages) })))
        }
        WireResult::Answer(Reply::Range(RangeReply::Whole(whole))) => {
            Ok(Reply::Range(RangeReply::Whole(WholeRange { permit, ..whole })))
        }
        WireResult::Answer(Reply::Read(read)) => Ok(Reply::Read(TxnReply { permit, ..read })),
        reply => reply.into(),
    })
}

/// The pages of a streamed answer. If the connection breaks, the stream ends with an error, so that the client learns
/// that keys are missing.
fn pages(messages: Messages) -> AnswerStream<Vec<KeyValue>> {
    stream::unfold(Some(messages), |messages| async move {
        let mut messages = messages?;
        match messages.next::<WireResult<Vec<KeyValue>>>().await {
            Ok(Some(page)) => Some((page.into(), Some(messages))),
            Ok(None) => None,
            Err(Broken) => Some((Err(Error::TimedOut), None)),
        }
    })
    .boxed()
}

impl Frontend {
    /// The TLS settings of the port for nodes; `None` without TLS.
    #[must_use]
    pub fn peer_tls(&self) -> Option<Arc<Tls>> {
        self.peers.exchange.as_ref()?.security().tls()
    }

    /// Whether this node dials other nodes with TLS.
    #[must_use]
    pub fn dials_tls(&self) -> bool {
        self.peers.exchange.as_ref().is_some_and(|exchange| exchange.security().dials_tls())
    }

    /// Opens a watch stream at another node.
    pub(crate) async fn watch_at(
        &self,
        peer: &Peer,
        listener: Listener,
        requests: RequestStream<WatchRequest>,
    ) -> Result<AnswerStream<WatchAnswer>, Error> {
        match self.peers.client_ports.as_ref().filter(|_| self.uses_client_ports()) {
            Some(client) => client.watch(peer, listener, requests).await,
            None => {
                self.peers
                    .open_stream(peer.node, WATCH, message_stream(Some(encode_message(&listener)), requests))
                    .await
            }
        }
    }

    /// Asks another node for the pieces of a keyspace.
    pub(crate) async fn export_at(
        &self,
        peer: &Peer,
        shard: crate::Shard,
    ) -> Result<AnswerStream<quorate_backup::Piece>, Error> {
        self.peers.open_stream(peer.node, EXPORT, single_message(&shard)).await
    }

    /// Observes an election at another node.
    pub(crate) async fn observe_at(
        &self,
        peer: &Peer,
        call: &Call,
        name: &Bytes,
    ) -> Result<AnswerStream<LeaderEvent>, Error> {
        match self.peers.client_ports.as_ref().filter(|_| self.uses_client_ports()) {
            Some(client) => client.observe(peer, call, name).await,
            None => self.peers.open_stream(peer.node, OBSERVE, single_message(&(call.clone(), name.clone()))).await,
        }
    }
}
