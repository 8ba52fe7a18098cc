//! A gRPC channel to Quorate or etcd, with TLS and a login where the credentials ask for them.
//!
//! The channel logs in before its first call. When the server refuses the token, the call has done nothing, so the channel logs in again
//! and repeats it once. A stream of requests cannot be repeated, so it always gets a new token, as in etcd's own client.

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full};
use quorate_client::api::{AUTH_NOT_ENABLED, is_token_refusal};
use quorate_etcd_messages::etcdserverpb::AuthenticateRequest;
use quorate_etcd_messages::etcdserverpb::auth_client::AuthClient;
use quorate_etcd_messages::metadata::TOKEN;
use quorate_etcd_messages::rpc::Rpc;
use quorate_http_client::grpc::Dialer;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::{Status, transport};

use crate::{Credentials, Error, ErrorKind};

/// How long a connection and its handshake may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a login may take.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A channel for the generated gRPC clients. Clones share the connection and the token.
#[derive(Clone, Debug)]
pub struct Channel {
    transport: transport::Channel,
    credentials: Credentials,
    token: Arc<Mutex<Option<HeaderValue>>>,
}

impl Channel {
    /// Connects to `host:port`, which may have `http://` or `https://` before it.
    ///
    /// # Errors
    /// When the address is invalid, or the connection or its handshake fails.
    pub async fn connect(endpoint: &str, credentials: &Credentials) -> Result<Self, Error> {
        Self::dial(Self::dialer(endpoint, credentials)?, credentials).await
    }

    /// Checks the address, and sends nothing.
    pub(crate) fn dialer(endpoint: &str, credentials: &Credentials) -> Result<Dialer, Error> {
        let (address, tls) = credentials.route(endpoint).map_err(unsent)?;
        let dialer = Dialer::new(address, tls.as_ref(), CONNECT_TIMEOUT);
        dialer.map_err(|_| unsent(format!("`{endpoint}` is not an address like 127.0.0.1:2379")))
    }

    pub(crate) async fn dial(dialer: Dialer, credentials: &Credentials) -> Result<Self, Error> {
        let transport = dialer.connect().await.map_err(unsent)?;
        Ok(Self { transport, credentials: credentials.clone(), token: Arc::default() })
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let Some(login) = self.credentials.login() else { return self.send_with(None, request).await };
        if Rpc::at_grpc_path(request.uri().path()).is_some_and(Rpc::takes_many) {
            let token = self.log_in(login).await?;
            return self.send_with(token, request).await;
        }
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if token.is_none() {
            token = self.log_in(login).await?;
        }
        let response = self.send_with(token, request.clone().map(Body::new)).await?;
        if !Status::from_header_map(response.headers()).is_some_and(|status| is_token_refusal(status.message())) {
            return Ok(response);
        }
        let token = self.log_in(login).await?;
        self.send_with(token, request.map(Body::new)).await
    }

    async fn send_with(
        &self,
        token: Option<HeaderValue>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        if let Some(token) = token {
            request.headers_mut().insert(TOKEN, token);
        }
        let mut transport = self.transport.clone();
        std::future::poll_fn(|cx| transport.poll_ready(cx)).await?;
        Ok(transport.call(request).await?)
    }

    /// A new token; `None` while the cluster needs none.
    async fn log_in(&self, login: &AuthenticateRequest) -> Result<Option<HeaderValue>, StdError> {
        let mut request = tonic::Request::new(login.clone());
        request.set_timeout(LOGIN_TIMEOUT);
        let mut token = match AuthClient::new(self.transport.clone()).authenticate(request).await {
            Ok(answer) => HeaderValue::try_from(answer.into_inner().token)?,
            Err(status) if status.message() == AUTH_NOT_ENABLED => return Ok(None),
            Err(status) => return Err(status.into()),
        };
        token.set_sensitive(true);
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = Some(token.clone());
        Ok(Some(token))
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<Response<Body>, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(())) // each call waits for the transport itself
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let sent = self.clone().send(request);
        Box::pin(async move { sent.await.map_err(Status::from_error) })
    }
}

pub(crate) fn unsent(why: impl ToString) -> Error {
    Error::new(ErrorKind::NotDone, why.to_string())
}
