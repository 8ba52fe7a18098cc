//! The client side of forwarding: sends requests to other nodes over connections to their node ports.
//!
//! | file | what |
//! |------|------|
//! | `messages` | the paths and the encoding, for both sides |
//! | `connections` | dialing, and how long a request waits for it |
//! | `severable` | how the requests of a connection are ended |
//! | `term` | etcd's term, which does not go back from one node to the next |

mod connections;
mod messages;
mod severable;
mod term;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Request as HttpRequest, Response};
use hyper::body::Incoming;
use quorate_backup::Piece;
use quorate_kv::KeyValue;
use quorate_model::{NodeId, Wire};
use quorate_node::keyspace::Message;
use quorate_runtime::net::{Exchange, Tls};
use quorate_runtime::recorder;

use crate::cluster::Topology;
use crate::error::Error;
use crate::limits::http2::UNREAD_BYTES;
use crate::limits::{LONG, MemoryPermit};
use crate::request::{
    Call, LeaderEvent, Listener, RangeReply, Reply, Request, Retry, Shard, WatchAnswer, WatchRequest,
};
use connections::{Connection, Connections};
pub(crate) use connections::{DIAL_MAX, Traffic};
pub(crate) use messages::{
    Body, EVENTS, EXPORT, Messages, OBSERVE, REQUEST, SURVEY, TERM, TERM_HEADER, TRACE_HEADER, TRACE_NAME, WATCH,
    encode_answer, message_stream, single_message,
};
use messages::{Broken, encode_message};
pub use term::Term;

pub use crate::cluster::Peer;

/// The largest message of an answer. Only streamed answers come in several messages; any other answer is a single one.
const ANSWER_BYTES_MAX: usize = u32::MAX as usize;
/// An answer of another node is in memory as it was received, and again as it is encoded for the client.
const COPIES_IN_MEMORY: usize = 2;

/// A stream of answers from another node.
pub type AnswerStream<T> = BoxStream<'static, Result<T, Error>>;
/// The requests of a watch stream at another node.
pub type RequestStream = BoxStream<'static, WatchRequest>;

/// This gateway's connections to the frontends of other nodes.
pub struct Peers {
    topology: Arc<Topology>,
    exchange: Option<Exchange<Message>>,
    connections: Connections,
}

/// The outcome of a request to another node.
pub(crate) enum Outcome {
    /// The node answered the request, or refused it.
    Answered(Result<Reply, Error>),
    /// The node did not receive the request.
    Unsent,
    /// The node may have received the request, and whether the request took effect is unknown.
    Unknown,
    /// The same, because this node has left the route. The other node is not to blame.
    Severed,
}

impl Peers {
    /// Reaches node ports through `exchange`.
    pub(crate) fn new(topology: Arc<Topology>, exchange: Option<Exchange<Message>>) -> Self {
        Self { topology, exchange, connections: Connections::default() }
    }

    /// Sends a request to another node, and waits for its outcome.
    pub(crate) async fn send(&self, node: NodeId, traffic: Traffic, call: &Call, request: &Request) -> Outcome {
        let retry = request.retry();
        let Some(mut connection) = self.connection(node, traffic).await else { return Outcome::Unsent };
        let body = single_message(encode_message(&(call.clone(), request.clone())));
        let mut request = post(REQUEST, body);
        let traced = recorder::Call::send(TRACE_NAME, Some(node)).map(Box::new);
        if let Some(call) = &traced {
            let value = HeaderValue::try_from(call.to_string()).expect("digits and dots");
            request.headers_mut().insert(TRACE_HEADER, value);
        }
        let answered = match connection.sender.try_send_request(request).await {
            Ok(response) => {
                match traced {
                    Some(call) => call.on_reply_taken(),
                    None => recorder::LooseEnd::GatewayTakesReply.record(),
                }
                let term = response.headers().get(TERM_HEADER).and_then(|term| term.to_str().ok()?.parse().ok());
                self.topology.keyspace.on_announced_term(term.unwrap_or(0));
                answer(response, retry).await
            }
            Err(mut error) => {
                // The error still contains the request if it was never sent.
                if error.take_message().is_some() {
                    return Outcome::Unsent;
                }
                None
            }
        };
        match answered {
            Some(answer) => Outcome::Answered(answer),
            None if connection.is_severed() => Outcome::Severed,
            None => Outcome::Unknown,
        }
    }

    /// Tells a node the term that this node knows, and returns the term that the other node knows.
    pub(crate) async fn exchange_terms(&self, node: NodeId, term: u64) -> Option<u64> {
        let mut answers =
            self.open_stream(node, Traffic::Repeatable, TERM, single_message(encode_message(&term))).await.ok()?;
        Some(answers.next().await?.unwrap_or(0)) // a node that refuses this node tells it nothing
    }

    /// Asks a node for the next events after a cursor. `None` if it does not answer.
    pub(crate) async fn events_after(&self, node: NodeId, cursor: String) -> Option<Bytes> {
        let mut answers =
            self.open_stream(node, Traffic::Repeatable, EVENTS, single_message(encode_message(&cursor))).await.ok()?;
        answers.next().await?.ok()
    }

    /// Asks a node a question about itself. `None` if it does not answer.
    pub(crate) async fn survey(&self, node: NodeId, name: &str, question: Bytes) -> Option<Result<Bytes, String>> {
        let body = single_message(encode_message(&(name.to_owned(), question)));
        let mut answers =
            self.open_stream::<(Bytes, Option<String>)>(node, Traffic::Repeatable, SURVEY, body).await.ok()?;
        let (answer, refusal) = answers.next().await?.ok()?;
        Some(refusal.map_or(Ok(answer), Err))
    }

    /// Whether a request that could not be sent to a node may be sent a moment later, because the dial still runs.
    pub(crate) fn may_reach(&self, node: NodeId) -> bool {
        self.connections.may_reach(node)
    }

    /// The TLS settings of the port for nodes; `None` without TLS.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<Tls>> {
        self.exchange.as_ref()?.security().tls()
    }

    /// Whether this node dials other nodes with TLS.
    #[must_use]
    pub fn dials_tls(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.security().dials_tls())
    }

    /// Opens a watch stream at another node.
    pub(crate) async fn watch_at(
        &self,
        peer: &Peer,
        traffic: Traffic,
        listener: Listener,
        requests: RequestStream,
    ) -> Result<AnswerStream<WatchAnswer>, Error> {
        let requests = requests.map(|request| encode_message(&request));
        let body = message_stream(stream::iter([encode_message(&listener)]).chain(requests));
        self.open_stream(peer.node, traffic, WATCH, body).await
    }

    /// Asks another node for the pieces of a keyspace.
    pub(crate) async fn export_at(&self, peer: &Peer, shard: Shard) -> Result<AnswerStream<Piece>, Error> {
        self.open_stream(peer.node, Traffic::Unrepeatable, EXPORT, single_message(encode_message(&shard))).await
    }

    /// Observes an election at another node.
    pub(crate) async fn observe_at(
        &self,
        peer: &Peer,
        call: &Call,
        name: &Bytes,
    ) -> Result<AnswerStream<LeaderEvent>, Error> {
        self.open_stream(
            peer.node,
            Traffic::Repeatable,
            OBSERVE,
            single_message(encode_message(&(call.clone(), name.clone()))),
        )
        .await
    }

    async fn connection(&self, node: NodeId, traffic: Traffic) -> Option<Connection> {
        self.connections.to(node, traffic, self.exchange.as_ref()?).await
    }

    async fn open_stream<T: Wire + Send + 'static>(
        &self,
        node: NodeId,
        traffic: Traffic,
        path: &str,
        body: Body,
    ) -> Result<AnswerStream<T>, Error> {
        if self.topology.was_removed() {
            return Err(Error::Removed);
        }
        let mut connection = self.connection(node, traffic).await.ok_or(Error::NoLeader)?;
        let response = connection.sender.send_request(post(path, body)).await.map_err(|_| Error::NoLeader)?;
        Ok(Messages::of(response.into_body(), ANSWER_BYTES_MAX).answers())
    }
}

fn post(path: &str, body: Body) -> HttpRequest<Body> {
    HttpRequest::post(path).body(body).expect("its parts are constants")
}

/// Reserves memory for another node's answer, before this node receives the answer. Short answers need no permit.
///
/// # Errors
/// When the answer does not fit into this node's memory, now or ever.
async fn reserve_for_answer(bytes: usize) -> Result<Option<MemoryPermit>, Error> {
    if bytes <= UNREAD_BYTES as usize {
        return Ok(None);
    }
    LONG.take(COPIES_IN_MEMORY * bytes).await.map(Some)
}

/// Decodes the answer of a node; `None` if the connection broke before the answer was complete.
async fn answer(response: Response<Incoming>, retry: Retry) -> Option<Result<Reply, Error>> {
    let mut messages = Messages::of(response.into_body(), ANSWER_BYTES_MAX);
    let permit = match reserve_for_answer(messages.next_length().await.ok()??).await {
        Ok(permit) => permit,
        Err(error) if retry == Retry::Freely => return Some(Err(error)),
        Err(_) => return Some(Err(Error::TimedOut)), // a refusal would say that the write was not done
    };
    let mut reply = messages.next_answer().await.ok()??;
    match &mut reply {
        Ok(Reply::Range(RangeReply::Streamed(streamed))) => streamed.pages = pages(messages),
        Ok(Reply::Range(RangeReply::Whole(whole))) => whole.permit = permit,
        Ok(Reply::Read(read)) => read.permit = permit,
        _ => {}
    }
    Some(reply)
}

/// The pages of a streamed answer. If the connection breaks, the stream ends with an error, so that the client learns
/// that keys are missing.
fn pages(messages: Messages) -> AnswerStream<Vec<KeyValue>> {
    stream::unfold(Some(messages), |messages| async move {
        let mut messages = messages?;
        match messages.next_answer().await {
            Ok(Some(page)) => Some((page, Some(messages))),
            Ok(None) => None,
            Err(Broken) => Some((Err(Error::TimedOut), None)),
        }
    })
    .boxed()
}
