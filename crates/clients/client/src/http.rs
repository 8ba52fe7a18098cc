//! HTTP requests to nodes. Connections are kept and reused.

use std::io;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use quorate_http_client::{Body, Connection};
use quorate_tls::{Connector, Servers, Trust};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::endpoint;
use crate::failover::Miss;
use crate::security::{LOGIN_PATH, Security, asks_for_login};

/// The longest answer that is read: a change with the largest value and the one before, in base64.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How long a node may take to accept a connection and show that it runs.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// The least time that a node gets to check a password.
const LOGIN_WITHIN: Duration = Duration::from_secs(2);
/// A path that every node answers at once.
const ALIVE_PATH: &str = "/version";

/// Trusts the CAs of the system, which are read once.
static SYSTEM_CONNECTOR: LazyLock<Connector> = LazyLock::new(|| Connector::new(Servers::Named(Trust::system()), None));

/// Why there is no answer. Programs match on all variants, so this never gets another one.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The address uses a scheme that is not supported. No request was sent.
    #[error("an address begins with http:// or https://")]
    Tls,
    /// There is no connection, TLS failed, or the address does not serve clients. No request was sent.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The node did not accept the connection in time, or is suspended. No request was sent.
    #[error("it does not answer")]
    Silent,
    /// The connection broke. The request may have been done.
    #[error("the connection broke: {0}")]
    Broken(String),
    /// There was no answer in time. The request may have been done.
    #[error("no answer in time")]
    Late,
}

impl AskError {
    /// Whether the request was sent.
    #[doc(hidden)]
    #[must_use]
    pub fn miss(&self) -> Miss {
        match self {
            Self::Tls | Self::Connect(_) | Self::Silent => Miss::Unsent,
            Self::Broken(_) | Self::Late => Miss::Unknown,
        }
    }
}

/// A request that can be sent several times.
pub(crate) struct Call {
    method: Method,
    pub path: String,
    pub headers: HeaderMap,
    body: Bytes,
    pub effect: Effect,
    pub reading: Reading,
}

/// What it does when a request arrives twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing that the caller would have to know of.
    None,
    /// The second one changes nothing.
    Idempotent,
    /// It has an operation id, so the second one gets the answer of the first.
    Once,
    /// It is done twice.
    Repeated,
}

/// How the body of an answer is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Whole,
    /// It is one of etcd's streams, with a single message.
    OneMessage,
    /// The caller reads it, unless it is a refusal.
    Stream,
}

pub(crate) struct Answer {
    pub response: Response<Bytes>,
    /// The body, for [`Reading::Stream`].
    pub stream: Option<Body>,
}

impl Call {
    pub fn new(method: Method, path: &str, body: Bytes) -> Self {
        let (path, headers) = (path.to_owned(), HeaderMap::new());
        Self { method, path, headers, body, effect: Effect::None, reading: Reading::Whole }
    }

    /// A call of etcd's API in JSON, such as `kv/range`.
    pub fn etcd(name: &str, request: &Value) -> Self {
        Self::new(Method::POST, &format!("/v3/{name}"), request.to_string().into())
    }

    pub fn is_of_etcd(&self) -> bool {
        self.path.starts_with("/v3/")
    }
}

/// Connections to nodes.
#[derive(Debug, Default)]
pub struct Connections {
    /// The idle ones, each with its endpoint.
    idle: Mutex<Vec<(String, Connection)>>,
    security: Security,
}

impl Connections {
    /// Connections that use TLS, a login, or both.
    #[must_use]
    pub fn secured(security: Security) -> Self {
        Self { idle: Mutex::default(), security }
    }

    /// Finds out whether a node answers, and keeps the connection for later requests.
    ///
    /// # Errors
    /// When it does not.
    pub async fn reach(&self, endpoint: &str, within: Duration) -> Result<(), AskError> {
        self.give_back(endpoint, self.connect(endpoint, within).await?);
        Ok(())
    }

    /// Sends a request to the node at an address like `127.0.0.1:2379`. Logs in first if that is needed.
    ///
    /// # Errors
    /// When there is no answer. A refusal is an answer; for a wrong password its status is 401.
    pub async fn ask(
        &self,
        endpoint: &str,
        method: &Method,
        path: &str,
        body: Bytes,
        patience: Duration,
    ) -> Result<Response<Bytes>, AskError> {
        Ok(self.call(endpoint, &Call::new(method.clone(), path, body), patience).await?.response)
    }

    /// Has a node make a file. If it does, its body comes apart from the head, for the caller to read. Only for the command line.
    #[doc(hidden)]
    pub async fn download(
        &self,
        endpoint: &str,
        path: &str,
        patience: Duration,
    ) -> Result<(Response<Bytes>, Option<Body>), AskError> {
        let call = Call { reading: Reading::Stream, ..Call::new(Method::POST, path, Bytes::new()) };
        let Answer { response, stream } = self.call(endpoint, &call, patience).await?;
        Ok((response, stream))
    }

    /// Posts JSON to `/`, as AWS's protocol does. `target` names the operation. Only for the command line and for workers.
    #[doc(hidden)]
    pub async fn ask_aws(
        &self,
        endpoint: &str,
        target: &str,
        body: Bytes,
        patience: Duration,
    ) -> Result<Response<Bytes>, AskError> {
        let mut call = Call::new(Method::POST, "/", body);
        let target = target.try_into().map_err(|error| AskError::Connect(io::Error::other(error)))?;
        call.headers.insert("x-amz-target", target);
        call.headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/x-amz-json-1.0"));
        Ok(self.call(endpoint, &call, patience).await?.response)
    }

    pub(crate) async fn call(&self, endpoint: &str, call: &Call, patience: Duration) -> Result<Answer, AskError> {
        let session = &self.security.session;
        let token = session.token();
        let Some(login) = &session.login else { return self.exchange(endpoint, call, token.text, patience).await };
        if token.logins > 0 {
            let answer = self.exchange(endpoint, call, token.text, patience).await?;
            if !asks_for_login(answer.response.status(), answer.response.body()) {
                return Ok(answer);
            }
        }
        let turn = timeout(patience, session.logging_in.lock()).await.map_err(|_| AskError::Silent)?;
        if session.token().logins == token.logins {
            let login = Call::new(Method::POST, LOGIN_PATH, login.clone());
            let answer = self.exchange(endpoint, &login, None, patience.max(LOGIN_WITHIN)).await.map_err(unsent)?;
            if let Some(refusal) = session.on_login(answer.response) {
                return Ok(Answer { response: refusal, stream: None });
            }
        }
        drop(turn);
        self.exchange(endpoint, call, session.token().text, patience).await
    }

    async fn exchange(
        &self,
        endpoint: &str,
        call: &Call,
        token: Option<String>,
        patience: Duration,
    ) -> Result<Answer, AskError> {
        let mut requests = match self.take(endpoint) {
            Some(requests) => requests,
            None => self.connect(endpoint, patience).await?,
        };
        let answered = send(&mut requests, self.route(endpoint)?.0, call, token);
        let answer = timeout(patience, answered).await.map_err(|_| AskError::Late)??;
        if answer.stream.is_none() && requests.ready().await.is_ok() {
            self.give_back(endpoint, requests);
        }
        Ok(answer)
    }

    fn take(&self, endpoint: &str) -> Option<Connection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, requests)| !requests.is_closed());
        let at = idle.iter().position(|(its, requests)| its == endpoint && requests.is_ready())?;
        Some(idle.swap_remove(at).1)
    }

    fn give_back(&self, endpoint: &str, requests: Connection) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push((endpoint.to_owned(), requests));
    }

    /// The endpoint as `host:port`, and the connector if it is reached with TLS.
    fn route<'e>(&self, endpoint: &'e str) -> Result<(&'e str, Option<&Connector>), AskError> {
        let (host, connector) = (endpoint::host(endpoint), self.security.connector.as_ref());
        match host.split_once("://") {
            None => Ok((host, connector)),
            Some((scheme, _)) if !scheme.eq_ignore_ascii_case("https") => Err(AskError::Tls),
            Some((_, host)) => Ok((host, connector.or_else(|| Some(&*SYSTEM_CONNECTOR)))),
        }
    }

    /// A connection to a node that answers. The connection alone would not show that, since the system of a suspended node accepts it.
    async fn connect(&self, endpoint: &str, within: Duration) -> Result<Connection, AskError> {
        let (host, connector) = self.route(endpoint)?;
        let connected = async {
            let mut requests = Connection::open(host, connector).await.map_err(failed)?;
            let alive =
                send(&mut requests, host, &Call::new(Method::GET, ALIVE_PATH, Bytes::new()), None).await?.response;
            if alive.status() == StatusCode::MISDIRECTED_REQUEST {
                return Err(AskError::Connect(io::Error::other(error_in(alive.body()))));
            }
            requests.ready().await.map_err(failed)?;
            Ok(requests)
        };
        timeout(within.min(CONNECT_WITHIN), connected).await.unwrap_or(Err(AskError::Silent)).map_err(unsent)
    }
}

async fn send(requests: &mut Connection, host: &str, call: &Call, token: Option<String>) -> Result<Answer, AskError> {
    let mut request = Request::builder().method(&call.method).uri(&call.path).header(header::HOST, host);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, token);
    }
    let mut request = request.body(call.body.clone()).map_err(|error| AskError::Connect(io::Error::other(error)))?;
    request.headers_mut().extend(call.headers.clone());
    let (head, body) = requests.send(request).await.map_err(failed)?.into_parts();
    if call.reading == Reading::Stream && head.status == StatusCode::OK {
        return Ok(Answer { response: Response::from_parts(head, Bytes::new()), stream: Some(body) });
    }
    let mut response = Response::from_parts(head, body.collect(ANSWER_BYTES_MAX).await.map_err(failed)?);
    if call.reading == Reading::OneMessage
        && let Some((status, why)) = error_of_stream(response.body())
    {
        *response.status_mut() = status;
        *response.body_mut() = json!({ "error": why }).to_string().into();
    }
    Ok(Answer { response, stream: None })
}

/// The status and the text of an error in one of etcd's streams, whose own status is always 200.
fn error_of_stream(line: &[u8]) -> Option<(StatusCode, String)> {
    let line: Value = serde_json::from_slice(line).ok()?;
    let status = u16::try_from(line["error"]["http_code"].as_u64()?).ok()?;
    Some((StatusCode::from_u16(status).ok()?, line["error"]["message"].as_str()?.to_owned()))
}

fn failed(error: quorate_http_client::Error) -> AskError {
    match error {
        quorate_http_client::Error::Connect(error) => AskError::Connect(error),
        error => AskError::Broken(error.to_string()),
    }
}

/// The error of a step that comes before the caller's request, which therefore was not sent.
fn unsent(error: AskError) -> AskError {
    match error {
        AskError::Broken(_) => AskError::Connect(io::Error::other(error)),
        AskError::Late => AskError::Silent,
        error => error,
    }
}

/// The text of the error in an answer that refuses a request.
#[must_use]
pub fn error_in(answer: &[u8]) -> String {
    let error = serde_json::from_slice::<Value>(answer).ok();
    let error = error.and_then(|value| value.get("error")?.as_str().map(str::to_owned));
    error.unwrap_or_else(|| String::from_utf8_lossy(answer).trim().to_owned())
}
