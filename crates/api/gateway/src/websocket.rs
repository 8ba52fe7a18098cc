//! The JSON gateway over a WebSocket: requests and answers flow in both directions, which a browser can do here and not over plain
//! HTTP/1.1.
//!
//! The protocol is that of etcd's WebSocket proxy: a text message from the client is a request, a text message from the server is an
//! answer, and the path is that of the same call over plain HTTP. A call that takes a single request takes the first message. When the
//! answers end, the server closes the socket. When the client closes the socket, the call ends.
//!
//! A browser cannot set headers, so etcd's clients send `Bearer, TOKEN` as the subprotocol and expect `Bearer` back.
//!
//! The server reads nothing while something waits to be written. Otherwise its replies to a client that sends pings and never reads would
//! pile up in memory, and tungstenite limits them only by failing with an error.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{Sink, SinkExt, Stream, StreamExt, stream};
use http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::Frame as Fragment;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message, Utf8Bytes};
use tonic::body::Body;

use super::json::{self, Framing};
use super::pages;
use super::service::Services;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::Stop;
use quorate_frontend::http2::KEEP_ALIVE;

/// How many requests may wait for the call to take them. When there are more, the client has to wait (backpressure).
const REQUESTS_MAX: usize = 4;
/// How many bytes are read from a connection at once.
const READ_BUFFER_BYTES: usize = 4 << 10;
/// The longest frame that the server sends.
const FRAGMENT_BYTES_MAX: usize = 1 << 20;
/// How long a client may take to close its side after the server has closed its own.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client may stay silent or leave an answer unread, and how long a call may leave a request waiting.
const IDLE_TIMEOUT: Duration = KEEP_ALIVE.0.saturating_add(KEEP_ALIVE.1);

/// A WebSocket that reads only when everything has been written.
struct Socket(WebSocketStream<TokioIo<Upgraded>>);

impl Stream for Socket {
    type Item = Result<Message, tungstenite::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Err(error) = ready!(self.0.poll_flush_unpin(cx)) {
            return Poll::Ready(Some(Err(error)));
        }
        self.0.poll_next_unpin(cx)
    }
}

impl Sink<Message> for Socket {
    type Error = tungstenite::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready_unpin(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Message) -> Result<(), Self::Error> {
        self.0.start_send_unpin(message)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_flush_unpin(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_close_unpin(cx)
    }
}

/// Whether the request asks to upgrade the connection to a WebSocket.
pub(super) fn is_upgrade<B>(request: &Request<B>) -> bool {
    request.headers().get(UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// The WebSocket that a connection may be upgraded to. A request opens it, and it runs when hyper has finished with the connection.
#[derive(Clone, Default)]
pub(super) struct Websocket {
    opened: Arc<Mutex<Option<OpenCall>>>,
}

/// The call that the upgrade request names, and the connection's bytes once hyper hands them over.
struct OpenCall {
    services: Services,
    rpc: Rpc,
    headers: HeaderMap,
    upgrade: OnUpgrade,
}

impl Websocket {
    /// Answers a request to upgrade to a WebSocket.
    pub fn open(&self, services: &Services, rpc: Rpc, mut request: Request<Incoming>) -> Response<Body> {
        let mut response = match create_response_with_body(&request, Body::empty) {
            Ok(response) => response,
            Err(error) => {
                return pages::response(StatusCode::BAD_REQUEST, pages::TEXT, format!("{error}\n"));
            }
        };
        let subprotocols = request.headers().get(SEC_WEBSOCKET_PROTOCOL);
        let mut caller = services.call().caller;
        if let Some(rest) = subprotocols.and_then(|protocols| protocols.as_bytes().strip_prefix(b"Bearer")) {
            caller = caller.with_token(rest.strip_prefix(b",").unwrap_or(rest));
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
        }
        let upgrade = hyper::upgrade::on(&mut request);
        let headers = std::mem::take(request.headers_mut());
        let opened = OpenCall { services: services.for_caller(caller), rpc, headers, upgrade };
        *self.opened.lock().unwrap_or_else(PoisonError::into_inner) = Some(opened);
        response
    }

    /// Serves the call that was opened, if there is one, until it ends.
    pub async fn run(self) {
        let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(OpenCall { services, rpc, headers, upgrade }) = opened else { return };
        let ended = match upgrade.await {
            Ok(upgraded) => {
                let bytes_max = json::bytes_max(services.frontend());
                let config = WebSocketConfig::default()
                    .max_message_size(Some(bytes_max))
                    .max_frame_size(Some(bytes_max))
                    .read_buffer_size(READ_BUFFER_BYTES);
                let socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;
                run(services, rpc, headers, Socket(socket)).await
            }
            Err(error) => return tracing::debug!(%error, "a connection did not become a WebSocket"),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a WebSocket ended early");
        }
    }
}

async fn run(services: Services, rpc: Rpc, headers: HeaderMap, socket: Socket) -> Result<(), tungstenite::Error> {
    let (mut answers, mut messages) = socket.split();
    let (requests, received) = mpsc::channel(REQUESTS_MAX);
    let body = Body::new(StreamBody::new(ReceiverStream::new(received)));
    let call = json::call(&services, rpc, headers, body, Framing::Frames);
    let close = tokio::select! {
        forwarded = forward_requests(&mut messages, requests, rpc) => match forwarded {
                Ok(()) => return Ok(()), // the client closed the socket, or it or the call was silent for too long
                Err(error) => close_frame_for(error)?,
        },
        close = send_answers(&mut answers, call, &services.frontend().stop) => close?,
    };
    let closing = async {
        answers.send(Message::Close(Some(close))).await?;
        while let Some(Ok(_)) = messages.next().await {}
        // Closing a socket that still has unread bytes resets it, and the client may then miss the last message.
        let Socket(mut socket) = messages.reunite(answers).expect("these are halves of one socket");
        socket.get_mut().shutdown().await?;
        tokio::io::copy(socket.get_mut(), &mut tokio::io::sink()).await?;
        Ok(())
    };
    timeout(CLOSE_TIMEOUT, closing).await.unwrap_or(Ok(())) // the client did not close its side in time
}

type Piece = Result<Frame<Bytes>, Infallible>;

/// Passes the client's messages on to the call, until the client closes the socket or stays silent for too long.
async fn forward_requests(
    messages: &mut SplitStream<Socket>,
    requests: mpsc::Sender<Piece>,
    rpc: Rpc,
) -> Result<(), tungstenite::Error> {
    let mut requests = Some(requests);
    loop {
        let Ok(message) = timeout(IDLE_TIMEOUT, messages.next()).await else { return Ok(()) };
        let Some(message) = message else { return Ok(()) };
        // Pings and other control messages are no requests. If one needs a reply, the next read sends it.
        let message @ (Message::Text(_) | Message::Binary(_)) = message? else { continue };
        let Some(open) = &requests else { continue }; // the call takes no more requests
        let sent = timeout(IDLE_TIMEOUT, open.send(Ok(Frame::data(message.into_data())))).await;
        let Ok(sent) = sent else { return Ok(()) };
        if sent.is_err() || !rpc.takes_many() {
            requests = None;
        }
    }
}

/// Sends the call's answers until they end, and returns the frame to close the socket with.
async fn send_answers(
    answers: &mut SplitSink<Socket, Message>,
    call: impl Future<Output = Response<Body>>,
    stop: &Stop,
) -> Result<CloseFrame, tungstenite::Error> {
    let mut lines = pin!(stream::once(call).flat_map(|response| response.into_body().into_data_stream()));
    let mut pings = interval_at(Instant::now() + KEEP_ALIVE.0, KEEP_ALIVE.0);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let line = tokio::select! {
            line = lines.next() => match line {
                Some(Ok(line)) => Some(line),
                Some(Err(_)) | None if stop.has_begun() => return Ok(close(CloseCode::Away, "the node is stopping")),
                Some(Err(_)) | None => return Ok(close(CloseCode::Normal, "")), // an error was sent as a line
            },
            _ = pings.tick() => None,
        };
        match line {
            Some(line) => send_line(answers, line).await?,
            None => send(answers, Message::Ping(Bytes::new())).await?,
        }
    }
}

/// Sends a line of JSON as one text message. A long one goes in fragments, since the socket copies each frame in one step.
async fn send_line(answers: &mut SplitSink<Socket, Message>, mut line: Bytes) -> Result<(), tungstenite::Error> {
    line.truncate(line.trim_ascii_end().len());
    let mut kind = Data::Text;
    loop {
        let piece = line.split_to(line.len().min(FRAGMENT_BYTES_MAX));
        send(answers, Message::Frame(Fragment::message(piece, OpCode::Data(kind), line.is_empty()))).await?;
        if line.is_empty() {
            return Ok(());
        }
        kind = Data::Continue;
        tokio::task::yield_now().await;
    }
}

async fn send(answers: &mut SplitSink<Socket, Message>, message: Message) -> Result<(), tungstenite::Error> {
    let sent = timeout(IDLE_TIMEOUT, answers.send(message)).await;
    sent.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

/// The frame that closes the socket after a client's mistake (RFC 6455, 7.4.1).
///
/// # Errors
/// Returns the same error when the connection is gone.
fn close_frame_for(error: tungstenite::Error) -> Result<CloseFrame, tungstenite::Error> {
    match error {
        tungstenite::Error::Utf8(_) => Ok(close(CloseCode::Invalid, "a text that is not UTF-8")),
        tungstenite::Error::Capacity(_) => Ok(close(CloseCode::Size, "the message is too long")),
        tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => Err(error),
        tungstenite::Error::Protocol(_) => Ok(close(CloseCode::Protocol, "not as WebSockets talk")),
        _ => Err(error),
    }
}

fn close(code: CloseCode, reason: &'static str) -> CloseFrame {
    CloseFrame { code, reason: Utf8Bytes::from_static(reason) }
}
