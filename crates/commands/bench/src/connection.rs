//! A gRPC connection that costs as little CPU as HTTP/2 allows, so that a benchmark measures the server and not itself.
//!
//! | client                              | CPU per call           |
//! |-------------------------------------|------------------------|
//! | etcd's own benchmark, in Go         | 40 to 45 us            |
//! | tonic on a multi-threaded runtime   | 21 us                  |
//! | tonic on single-threaded runtimes   | 8.5 us                 |
//! | this connection                     | see `bench/README.md`  |
//!
//! A call sends one HEADERS and one DATA frame, and receives HEADERS, DATA and trailers. `h2` handles the frames and `prost` the messages;
//! this file only adds the five bytes between them. Rejected: tonic's channel, because half of its cost is in its buffer, its layers and
//! its boxed bodies. So of `quorate-http-client`, which dials such channels, this uses only the socket with its TLS.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use percent_encoding::percent_decode_str;
use prost::Message;
use quorate_client::api::{AUTH_NOT_ENABLED, is_token_refusal};
use quorate_cluster_client::{Credentials, ErrorKind};
use quorate_etcd_messages::etcdserverpb::AuthenticateResponse;
use quorate_etcd_messages::metadata::{TOKEN, without_retry_time};
use quorate_http_client::{NODE_WINDOW_BYTES, grpc};
use tokio::time::timeout;

use super::plan::AUTHENTICATE;

/// How long a connection may take to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The flow-control window of a stream. It is so large that no answer has to wait for a window update.
const WINDOW_BYTES: u32 = 16 << 20;
/// The prefix of each message: one byte of flags and four bytes of length.
const PREFIX_BYTES: usize = 5;
/// The largest answer that is accepted. etcd's own clients accept 2 GiB, with which one server could fill our memory.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No connection came up. Nothing was sent.
    #[error("cannot connect to {endpoint}: {why}")]
    Connect {
        /// The endpoint that was tried.
        endpoint: String,
        /// The system's error.
        why: String,
    },
    /// The connection broke, perhaps after the request was sent: it may or may not have taken effect.
    #[error("the connection broke: {0}")]
    Broken(#[from] h2::Error),
    /// The server refused or failed. Whether the request had an effect depends on the code.
    #[error("status {code}: {message}")]
    Status {
        /// The gRPC status code.
        code: i32,
        /// The server's message.
        message: String,
    },
    /// The answer violates the protocol. The request may have taken effect.
    #[error("malformed answer: {0}")]
    Malformed(&'static str),
    /// No answer came in time. The request may or may not take effect, even later.
    #[error("no answer in time")]
    Late,
}

impl CallError {
    /// Whether the request certainly had no effect and never will.
    #[must_use]
    pub fn is_surely_without_effect(&self) -> bool {
        match self {
            Self::Connect { .. } => true,
            Self::Status { code, .. } => ErrorKind::of_code((*code).into()) == ErrorKind::Refused,
            Self::Broken(_) | Self::Malformed(_) | Self::Late => false,
        }
    }

    /// A short name under which errors are counted.
    #[must_use]
    pub fn kind(&self) -> String {
        match self {
            Self::Connect { .. } => "cannot connect".into(),
            Self::Broken(_) => "connection broke".into(),
            Self::Malformed(_) => "malformed answer".into(),
            Self::Status { .. } | Self::Late => without_retry_time(&self.to_string()).to_owned(),
        }
    }
}

/// One HTTP/2 connection. Clones share it.
#[derive(Clone)]
pub struct Connection {
    sender: SendRequest<Bytes>,
    base: String,
    token: Option<HeaderValue>,
}

impl Connection {
    /// Connects to `endpoint`, `host:port`, and drives the connection on the current runtime until the last clone is dropped.
    ///
    /// # Errors
    /// [`CallError::Connect`].
    pub async fn open(endpoint: &str) -> Result<Self, CallError> {
        Self::open_with(endpoint, &Credentials::default()).await
    }

    async fn open_with(endpoint: &str, credentials: &Credentials) -> Result<Self, CallError> {
        let refused = |why: String| CallError::Connect { endpoint: endpoint.into(), why };
        let (address, tls) = credentials.route(endpoint).map_err(|error| refused(error.to_string()))?;
        let handshake = async {
            let stream = grpc::stream(address, tls.as_ref()).await.map_err(|error| refused(error.to_string()))?;
            h2::client::Builder::new()
                .initial_window_size(WINDOW_BYTES)
                .initial_connection_window_size(NODE_WINDOW_BYTES)
                .max_local_error_reset_streams(None)
                .handshake(stream)
                .await
                .map_err(|error| refused(error.to_string()))
        };
        let (sender, driver) =
            timeout(OPEN_TIMEOUT, handshake).await.map_err(|_| refused("no answer in time".into()))??;
        // Every call in flight gets the error that ends the driver, so the driver's own result says nothing new.
        tokio::spawn(async move { drop(driver.await) });
        let scheme = if tls.is_some() { "https" } else { "http" };
        let connection = Self { sender, base: format!("{scheme}://{address}"), token: None };
        timeout(OPEN_TIMEOUT, connection.logged_in(credentials))
            .await
            .map_err(|_| refused("no login in time".into()))?
    }

    /// The same connection with a new token, if there is a user and the cluster needs one.
    async fn logged_in(mut self, credentials: &Credentials) -> Result<Self, CallError> {
        let Some(login) = credentials.login() else { return Ok(self) };
        self.token = None;
        match self.unary::<AuthenticateResponse>(AUTHENTICATE, login).await {
            Ok(answer) => self.token = Some(answer.token.try_into().map_err(|_| CallError::Malformed("token"))?),
            Err(CallError::Status { message, .. }) if message == AUTH_NOT_ENABLED => {}
            Err(error) => return Err(error),
        }
        Ok(self)
    }

    /// Calls a method, `/package.Service/Method`, with one message, and returns one message.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn unary<A: Message + Default>(&self, path: &str, request: &impl Message) -> Result<A, CallError> {
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut sending) = sender.send_request(self.head(path)?, false)?;
        sending.send_data(framed(request), true)?;
        let response = response.await?;
        check_status(response.headers())?;
        let mut receiving = Incoming { body: response.into_body(), buffer: BytesMut::new() };
        let answer = receiving.next().await?;
        // The status follows the message, and the call is over only when the status has been read.
        if receiving.next::<A>().await?.is_some() {
            return Err(CallError::Malformed("two messages for one"));
        }
        answer.ok_or(CallError::Malformed("no message and no error"))
    }

    /// Opens a stream of messages in both directions.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn stream(&self, path: &str, first: &impl Message) -> Result<(Outgoing, Incoming), CallError> {
        let mut sender = self.sender.clone().ready().await?;
        let (response, sending) = sender.send_request(self.head(path)?, false)?;
        let mut outgoing = Outgoing(sending);
        outgoing.send(first)?;
        let response = response.await?;
        check_status(response.headers())?;
        Ok((outgoing, Incoming { body: response.into_body(), buffer: BytesMut::new() }))
    }

    fn head(&self, path: &str) -> Result<Request<()>, CallError> {
        let uri = Uri::try_from(format!("{}{path}", self.base)).map_err(|_| CallError::Malformed("endpoint"))?;
        let mut head = Request::new(());
        *head.method_mut() = Method::POST;
        *head.uri_mut() = uri;
        *head.version_mut() = http::Version::HTTP_2;
        head.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/grpc"));
        head.headers_mut().insert(header::TE, header::HeaderValue::from_static("trailers"));
        if let Some(token) = &self.token {
            head.headers_mut().insert(TOKEN, token.clone());
        }
        Ok(head)
    }
}

/// The sending half of a stream. Dropping it ends the stream.
pub struct Outgoing(SendStream<Bytes>);

impl Outgoing {
    /// Sends one message.
    ///
    /// # Errors
    /// When the stream is over.
    pub fn send(&mut self, message: &impl Message) -> Result<(), CallError> {
        Ok(self.0.send_data(framed(message), false)?)
    }
}

/// The receiving half of a stream.
pub struct Incoming {
    body: RecvStream,
    buffer: BytesMut,
}

impl Incoming {
    /// The next message; `None` when the server ended the stream without an error.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, CallError> {
        loop {
            if let Some(message) = self.take()? {
                return A::decode(message)
                    .map(Some)
                    .map_err(|_| CallError::Malformed("not the message of this method"));
            }
            let Some(chunk) = self.body.data().await else {
                return match self.body.trailers().await? {
                    Some(trailers) => check_status(&trailers).map(|()| None),
                    None => Ok(None),
                };
            };
            let chunk = chunk?;
            self.body.flow_control().release_capacity(chunk.len())?;
            self.buffer.extend_from_slice(&chunk);
        }
    }

    /// The first message in the buffer, if it is complete.
    fn take(&mut self) -> Result<Option<Bytes>, CallError> {
        let Some((prefix, rest)) = self.buffer.split_first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        if prefix[0] != 0 {
            return Err(CallError::Malformed("compressed, which was not asked for"));
        }
        let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
        if length > ANSWER_BYTES_MAX {
            return Err(CallError::Malformed("longer than any answer may be"));
        }
        if rest.len() < length {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_BYTES);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("a request is far below 4 GiB"));
    message.encode(&mut frame).expect("a buffer that grows has room");
    frame.freeze()
}

/// Fails when headers or trailers contain a status other than 0.
fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let Some(status) = headers.get("grpc-status") else { return Ok(()) };
    let code = status.to_str().ok().and_then(|code| code.parse().ok()).ok_or(CallError::Malformed("grpc-status"))?;
    if code == 0 {
        return Ok(());
    }
    let message = headers.get("grpc-message").map_or("", |message| message.to_str().unwrap_or("not text"));
    Err(CallError::Status { code, message: percent_decoded(message) })
}

/// Decodes a gRPC status message, which is percent-encoded.
fn percent_decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// An endpoint and the connection to it, which is opened again after it broke.
pub struct Link {
    endpoint: String,
    credentials: Credentials,
    live: Mutex<Option<Connection>>,
}

impl Link {
    /// A link that connects at its first call.
    #[must_use]
    pub fn new(endpoint: &str) -> Self {
        Self::secured(endpoint, Credentials::default())
    }

    /// The same with TLS and a login, where the credentials ask for them.
    #[must_use]
    pub fn secured(endpoint: &str, credentials: Credentials) -> Self {
        Self { endpoint: endpoint.into(), credentials, live: Mutex::new(None) }
    }

    /// The endpoint's address.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The connection, which is opened if there is none.
    ///
    /// # Errors
    /// [`CallError::Connect`].
    pub async fn connection(&self) -> Result<Connection, CallError> {
        if let Some(connection) = self.live.lock().unwrap_or_else(PoisonError::into_inner).clone() {
            return Ok(connection);
        }
        let connection = Connection::open_with(&self.endpoint, &self.credentials).await?;
        *self.live.lock().unwrap_or_else(PoisonError::into_inner) = Some(connection.clone());
        Ok(connection)
    }

    /// Like [`Connection::unary`], with a timeout, and with a new login if the token is refused.
    /// Afterwards a connection that broke or gave no answer is dropped.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn unary<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        time_max: Duration,
    ) -> Result<A, CallError> {
        let connection = self.connection().await?;
        let call = async {
            match connection.unary(path, request).await {
                Err(CallError::Status { message, .. })
                    if is_token_refusal(&message) && self.credentials.login().is_some() => {}
                outcome => return outcome,
            }
            let connection = Box::pin(connection.logged_in(&self.credentials)).await?;
            *self.live.lock().unwrap_or_else(PoisonError::into_inner) = Some(connection.clone());
            connection.unary(path, request).await
        };
        let outcome = timeout(time_max, call).await.unwrap_or(Err(CallError::Late));
        if matches!(outcome, Err(CallError::Broken(_) | CallError::Late)) {
            *self.live.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_decoded_from_its_percent_form() {
        assert_eq!(percent_decoded("etcdserver: 50%25 of %C3%A4"), "etcdserver: 50% of ä");
        assert_eq!(percent_decoded("cut %C"), "cut %C");
        assert_eq!(percent_decoded("not hex %zz"), "not hex %zz");
    }

    #[test]
    fn a_status_that_can_follow_an_ordered_request_is_not_taken_for_a_refusal() {
        let status = |code| CallError::Status { code, message: String::new() };
        assert!(!status(14).is_surely_without_effect());
        assert!(!status(4).is_surely_without_effect());
        assert!(status(3).is_surely_without_effect());
        assert!(!CallError::Late.is_surely_without_effect());
    }
}
