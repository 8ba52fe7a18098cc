//! The server side of forwarding: answers the requests that the frontends of other nodes send.

use std::convert::Infallible;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use http::{Request as HttpRequest, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_kv::{Command, Done};
use quorate_model::NodeId;
use quorate_node::keyspace::Message;
use quorate_runtime::net::{Exchange, Stream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::Error;
use crate::frontend::Frontend;
use crate::limits::http2::{SHUTDOWN_GRACE, server_for_nodes};
use crate::limits::{MemoryPermit, offload_message};
use crate::peers::{
    Body, EXPORT, Messages, OBSERVE, REQUEST, TERM, TERM_HEADER, WATCH, WireResult, encode_message, encoded_stream,
    message_stream, single_message,
};
use crate::request::{
    Call, Listener, RangeReply, Reply, Request, StreamedRange, WatchAnswer, WatchRequest, are_slow_to_encode,
    is_txn_slow_to_encode,
};
use crate::resharder::RESHARD_BYTES_MAX;

/// Answers the requests of other nodes until `stopped` is true, then lets the running requests finish. Watches and observed elections
/// end at once, since they continue at another member.
pub fn serve_nodes(
    frontend: Frontend,
    exchange: Exchange<Message>,
    stopped: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let connections = exchange.request_connections();
        let mut serving = JoinSet::new();
        loop {
            let (node, stream) = tokio::select! {
                () = until(stopped.clone()) => break,
                Some(_) = serving.join_next(), if !serving.is_empty() => continue,
                Some(connection) = connections.next() => connection,
            };
            serving.spawn(serve_connection(frontend.clone(), exchange.clone(), node, stream, stopped.clone()));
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

async fn until(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await; // a sender that is gone also means to stop
}

async fn serve_connection(
    frontend: Frontend,
    exchange: Exchange<Message>,
    node: NodeId,
    stream: Stream,
    stopped: watch::Receiver<bool>,
) {
    let stopping = until(stopped.clone());
    let refused = exchange.until_refused(node, &stream);
    let service = service_fn(move |request| {
        let (frontend, stopped, is_peer) = (frontend.clone(), stopped.clone(), exchange.is_peer(node));
        async move {
            // Without TLS, a removed node asks again at the port for clients, as soon as it has heard of its removal.
            let refused = || Response::new(single_message(&WireResult::<Bytes>::Refused(Error::NodesOnly)));
            Ok::<_, Infallible>(if is_peer { answer(frontend, request, stopped).await } else { refused() })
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

fn answer(
    frontend: Frontend,
    request: HttpRequest<Incoming>,
    stopped: watch::Receiver<bool>,
) -> BoxFuture<'static, Response<Body>> {
    Box::pin(async move {
        let (head, body) = request.into_parts();
        let bytes_max = frontend.limits.message_bytes_max() + RESHARD_BYTES_MAX;
        let mut messages = Messages::of(body, bytes_max);
        let body = match head.uri.path() {
            REQUEST => match messages.next().await {
                Ok(Some((call, request))) => {
                    frontend.term.announce().await;
                    let mut response = Response::new(reply(&frontend, &call, request).await);
                    response.headers_mut().insert(TERM_HEADER, frontend.term.announced().into());
                    return response;
                }
                _ => return status(StatusCode::BAD_REQUEST),
            },
            TERM => match messages.next().await {
                Ok(Some(term)) => {
                    frontend.keyspace.on_term(term);
                    single_message(&WireResult::Answer(frontend.keyspace.term()))
                }
                _ => return status(StatusCode::BAD_REQUEST),
            },
            EXPORT => match messages.next().await {
                Ok(Some(shard)) => match frontend.snapshots.export_locally(shard).await {
                    Ok(pieces) => message_stream(None, pieces.map(WireResult::from).take_until(until(stopped))),
                    Err(error) => single_message(&WireResult::<Bytes>::Refused(error)),
                },
                _ => return status(StatusCode::BAD_REQUEST),
            },
            WATCH => match messages.next::<Listener>().await {
                Ok(Some(listener)) => {
                    let requests = messages.stream::<WatchRequest>().map(Ok).boxed();
                    match frontend.watches.open(&Call::of_node(), requests, listener).await {
                        Ok(answers) => encoded_stream(answers.then(encode_watch_answer).take_until(until(stopped))),
                        Err(error) => single_message(&WireResult::<Bytes>::Refused(error)),
                    }
                }
                _ => return status(StatusCode::BAD_REQUEST),
            },
            OBSERVE => match messages.next::<(Call, Bytes)>().await {
                Ok(Some((call, name))) => match frontend.elections.observe(&call, name) {
                    Ok(leaders) => message_stream(None, leaders.map(WireResult::from).take_until(until(stopped))),
                    Err(error) => single_message(&WireResult::<Bytes>::Refused(error)),
                },
                _ => return status(StatusCode::BAD_REQUEST),
            },
            _ => return status(StatusCode::NOT_FOUND),
        };
        Response::new(body)
    })
}

/// Encodes an answer of a watch, on another thread if it is long.
async fn encode_watch_answer(answer: Result<WatchAnswer, Error>) -> Bytes {
    let is_slow_to_encode = answer.as_ref().is_ok_and(|answer| answer.events.is_slow_to_encode());
    let write = move || encode_message(&WireResult::from(answer));
    let written = if is_slow_to_encode { offload_message(write).await } else { Ok(write()) };
    written.unwrap_or_else(|error| encode_message(&WireResult::<Bytes>::Refused(error)))
}

fn status(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(message_stream(None, stream::empty::<Bytes>()));
    *response.status_mut() = status;
    response
}

/// Answers one request. The memory that was reserved for the reply is released when the reply has been sent.
async fn reply(frontend: &Frontend, call: &Call, request: Request) -> Body {
    let done = match request {
        Request::Range(range) => frontend.keys.range(call, range).await.map(Reply::Range),
        Request::Change(Command::Delete(delete)) => {
            let done = frontend.keys.delete(call, delete).await;
            done.map(|(revision, count, prev_kvs, _)| Reply::Changed(revision, Done::Delete(count, prev_kvs)))
        }
        Request::Change(command) if !matches!(command, Command::Put(_) | Command::Txn(_) | Command::Compact(_)) => {
            return single_message(&WireResult::<Bytes>::Refused(Error::UnexpectedReply)); // no client can ask for it
        }
        request => frontend.gate.answer(call, request).await,
    };
    match done {
        Ok(Reply::Range(RangeReply::Streamed(StreamedRange { outline, pages }))) => {
            let head = StreamedRange { outline, pages: stream::empty().boxed() };
            let head = encode_message(&WireResult::Answer(Reply::Range(RangeReply::Streamed(head))));
            message_stream(Some(head), pages.map(WireResult::from))
        }
        Ok(mut reply) => {
            let (permit, is_slow_to_encode) = take_permit(&mut reply);
            let write = move || encode_message(&WireResult::Answer(reply));
            let written = if is_slow_to_encode { offload_message(write).await } else { Ok(write()) };
            match written {
                Ok(written) => message_stream(
                    Some(written),
                    stream::iter(permit).filter_map(async |_: MemoryPermit| None::<Bytes>),
                ),
                Err(error) => single_message(&WireResult::<Bytes>::Refused(error)),
            }
        }
        Err(error) => single_message(&WireResult::<Bytes>::Refused(error)),
    }
}

fn take_permit(reply: &mut Reply) -> (Option<MemoryPermit>, bool) {
    match reply {
        Reply::Range(RangeReply::Whole(whole)) => (whole.permit.take(), whole.is_slow_to_encode),
        Reply::Read(read) => (read.permit.take(), read.is_slow_to_encode),
        Reply::TimeToLive(_, _, keys) => (None, !keys.is_empty()),
        Reply::Leases(..) => (None, true),
        Reply::Changed(_, Done::Delete(_, previous)) => (None, are_slow_to_encode(previous)),
        Reply::Changed(_, Done::Txn(done)) => (None, is_txn_slow_to_encode(done)),
        _ => (None, false),
    }
}
