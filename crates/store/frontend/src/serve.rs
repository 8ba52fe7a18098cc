//! The server side of forwarding: answers the requests that the frontends of other nodes send.

use std::convert::Infallible;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Request as HttpRequest, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_kv::{Command, Done};
use quorate_model::{NodeId, Wire};
use quorate_node::config::REQUEST_BYTES_MAX;
use quorate_node::keyspace::Message;
use quorate_runtime::net::{Exchange, Stream};
use quorate_runtime::recorder;
use tokio::task::JoinSet;

use crate::error::Error;
use crate::frontend::Frontend;
use crate::journals;
use crate::limits::http2::{SHUTDOWN_GRACE, server_for_nodes};
use crate::limits::{MemoryPermit, offload_message};
use crate::peers::{
    Body, EVENTS, EXPORT, Messages, OBSERVE, REQUEST, SURVEY, TERM, TERM_HEADER, TRACE_HEADER, TRACE_NAME, WATCH,
    encode_answer, message_stream, single_message,
};
use crate::request::{Call, RangeReply, Reply, Request, WatchAnswer, are_slow_to_encode, is_txn_slow_to_encode};
use crate::resharder::RESHARD_BYTES_MAX;
use crate::survey::Respondent;

/// The longest request of another node, whose limits may be higher than ours for a moment.
const FORWARDED_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX as usize + RESHARD_BYTES_MAX;

/// Answers the requests of other nodes until this node is told to stop, then lets the running requests finish. Watches, observed elections
/// and waits for locks end at once, since they continue at another member.
pub fn serve_nodes(frontend: Frontend, respondent: Respondent, exchange: Exchange<Message>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let connections = exchange.request_connections();
        let mut serving = JoinSet::new();
        loop {
            let (node, stream) = tokio::select! {
                () = frontend.stop.begun() => break,
                Some(_) = serving.join_next(), if !serving.is_empty() => continue,
                Some(connection) = connections.next() => connection,
            };
            let (frontend, respondent) = (frontend.clone(), respondent.clone());
            serving.spawn(serve_connection(frontend, respondent, exchange.clone(), node, stream));
        }
        let drained = async {
            connections.close().await;
            while serving.join_next().await.is_some() {}
        };
        if tokio::time::timeout(SHUTDOWN_GRACE, drained).await.is_err() {
            tracing::debug!("forwarded requests that did not end in time are cut");
        }
    })
}

async fn serve_connection(
    frontend: Frontend,
    respondent: Respondent,
    exchange: Exchange<Message>,
    node: NodeId,
    stream: Stream,
) {
    let stopping = frontend.stop.begun();
    let refused = exchange.until_refused(node, &stream);
    let stream = exchange.metered(node, stream);
    let service = service_fn(move |request| {
        // A removed node keeps its links until it has learned of its removal, and must not serve its clients through them.
        let is_peer = exchange.is_peer(node) && !frontend.topology.state().was_removed(node);
        let (frontend, respondent) = (frontend.clone(), respondent.clone());
        async move {
            let answered = if is_peer {
                answer(frontend, respondent, request).await
            } else {
                Ok(Response::new(refusal(Error::NodesOnly)))
            };
            Ok::<_, Infallible>(answered.unwrap_or_else(without_body))
        }
    });
    let server = server_for_nodes();
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = refused => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(SHUTDOWN_GRACE, connection).await.unwrap_or(Ok(()))
        }
        () = stopping => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection of another node ended early");
    }
}

async fn answer(
    frontend: Frontend,
    respondent: Respondent,
    request: HttpRequest<Incoming>,
) -> Result<Response<Body>, StatusCode> {
    let (head, body) = request.into_parts();
    let mut messages = Messages::of(body, FORWARDED_BYTES_MAX);
    let answers = match head.uri.path() {
        REQUEST => {
            let (call, request) = first(&mut messages).await?;
            let traced = traced_call(&head.headers, frontend.cluster.me());
            if traced.is_none() {
                recorder::LooseEnd::GatewayTakesCall.record();
            }
            let served = traced.as_deref().and_then(recorder::Call::on_taken);
            frontend.term.announce().await;
            let replied = recorder::within(served, pin!(reply(&frontend, &call, request))).await;
            match traced {
                Some(call) => call.on_replied(),
                None => recorder::LooseEnd::GatewayReplies.record(),
            }
            let mut response = Response::new(replied.unwrap_or_else(refusal));
            response.headers_mut().insert(TERM_HEADER, frontend.term.announced().into());
            return Ok(response);
        }
        TERM => {
            frontend.keyspace.on_term(first(&mut messages).await?);
            return Ok(Response::new(single_message(encode_answer(Ok(frontend.keyspace.term())))));
        }
        EVENTS => {
            let cursor: String = first(&mut messages).await?;
            let events = journals::events_after(&cursor).ok_or(StatusCode::BAD_REQUEST)?;
            return Ok(Response::new(single_message(encode_answer(Ok(events)))));
        }
        SURVEY => {
            let (name, question) = first(&mut messages).await?;
            let answer = match respondent(name, question).await {
                Ok(answer) => (answer, None),
                Err(refusal) => (Bytes::new(), Some(refusal)),
            };
            return Ok(Response::new(single_message(encode_answer(Ok(answer)))));
        }
        EXPORT => {
            let pieces = frontend.snapshots.export_locally(first(&mut messages).await?).await;
            pieces.map(|pieces| pieces.map(encode_answer).boxed())
        }
        WATCH => {
            let listener = first(&mut messages).await?;
            let answers = frontend.watches.open(&Call::of_node(), messages.stream().map(Ok).boxed(), listener).await;
            answers.map(|answers| answers.then(encode_watch_answer).boxed())
        }
        OBSERVE => {
            let (call, name) = first(&mut messages).await?;
            frontend.elections.observe(&call, name).map(|leaders| leaders.map(encode_answer).boxed())
        }
        _ => return Err(StatusCode::NOT_FOUND),
    };
    Ok(Response::new(answers.map_or_else(refusal, |answers| message_stream(answers.take_until(frontend.stop.begun())))))
}

/// The call that a request is, if both nodes record their steps.
fn traced_call(headers: &HeaderMap, me: NodeId) -> Option<Box<recorder::Call>> {
    if !recorder::is_on() {
        return None;
    }
    let text = headers.get(TRACE_HEADER)?.to_str().ok()?;
    recorder::Call::from_header(text, TRACE_NAME, me).map(Box::new)
}

async fn first<M: Wire + Send + 'static>(messages: &mut Messages) -> Result<M, StatusCode> {
    messages.next().await.ok().flatten().ok_or(StatusCode::BAD_REQUEST)
}

/// Encodes an answer of a watch, on another thread if it is long.
async fn encode_watch_answer(answer: Result<WatchAnswer, Error>) -> Bytes {
    if !answer.as_ref().is_ok_and(|answer| answer.events.is_slow_to_encode()) {
        return encode_answer(answer);
    }
    offload_message(move || encode_answer(answer)).await.unwrap_or_else(|error| encode_answer::<Bytes>(Err(error)))
}

fn refusal(error: Error) -> Body {
    single_message(encode_answer::<Bytes>(Err(error)))
}

fn without_body(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(message_stream(stream::empty()));
    *response.status_mut() = status;
    response
}

/// Answers one request. The memory that was reserved for the reply is released when the reply has been sent.
async fn reply(frontend: &Frontend, call: &Call, request: Request) -> Result<Body, Error> {
    let mut reply = match request {
        Request::Range(range) => Reply::Range(frontend.keys.range(call, range).await?),
        Request::Change(Command::Delete(delete)) => {
            let deleted = frontend.keys.delete(call, delete).await?;
            Reply::Changed(deleted.revision, Done::Delete(deleted.count, deleted.previous))
        }
        Request::Change(command) if !matches!(command, Command::Put(_) | Command::Txn(_) | Command::Compact(_)) => {
            return Err(Error::UnexpectedReply); // no client can ask for it
        }
        request => frontend.gate.answer(call, request).await?,
    };
    if let Reply::Range(RangeReply::Streamed(streamed)) = &mut reply {
        let pages = std::mem::replace(&mut streamed.pages, stream::empty().boxed());
        return Ok(message_stream(stream::iter([encode_answer(Ok(reply))]).chain(pages.map(encode_answer))));
    }
    let (permit, is_slow_to_encode) = take_permit(&mut reply);
    let write = move || encode_answer(Ok(reply));
    let written = if is_slow_to_encode { offload_message(write).await? } else { write() };
    let release = stream::iter(permit).filter_map(async |_: MemoryPermit| None);
    Ok(message_stream(stream::iter([written]).chain(release)))
}

fn take_permit(reply: &mut Reply) -> (Option<MemoryPermit>, bool) {
    match reply {
        Reply::Range(RangeReply::Whole(whole)) => (whole.permit.take(), whole.is_slow_to_encode),
        Reply::Read(read) => (read.permit.take(), read.is_slow_to_encode),
        Reply::TimeToLive(_, _, keys) | Reply::LeaseKeys(keys) => (None, !keys.is_empty()),
        Reply::Places(places) => (None, are_slow_to_encode(places)),
        Reply::Leases(..) | Reply::Queues(_) => (None, true),
        Reply::Changed(_, Done::Delete(_, previous)) => (None, are_slow_to_encode(previous)),
        Reply::Changed(_, Done::Txn(done)) => (None, is_txn_slow_to_encode(done)),
        _ => (None, false),
    }
}
