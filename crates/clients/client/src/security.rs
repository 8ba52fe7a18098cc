//! How a client checks the nodes, and how it says who it is.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_tls::Connector;

use crate::api::{AUTH_NOT_ENABLED, is_token_refusal};
use crate::http::error_in;

/// Where a client gets a token for its password.
pub(crate) const LOGIN_PATH: &str = "/v3/auth/authenticate";

/// TLS and credentials. By default there are no credentials, and only `https://` addresses use TLS, with the CAs of the system.
/// Clones share their token.
#[derive(Clone, Default)]
#[must_use]
pub struct Security {
    pub(crate) connector: Option<Connector>,
    pub(crate) session: Arc<Session>,
}

impl Security {
    /// Uses TLS with these certificates for all nodes, however their addresses are written.
    pub fn tls(self, connector: Connector) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Logs in before the first request, and again when the token has expired. This also works while the cluster has no users yet.
    pub fn login(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        let login = serde_json::json!({ "name": user.into(), "password": password.into() });
        Self { session: Arc::new(Session { login: Some(login.to_string().into()), ..Session::default() }), ..self }
    }

    /// Sends a token that was obtained elsewhere, instead of logging in.
    pub fn token(self, token: impl Into<String>) -> Self {
        let token = Mutex::new(Token { logins: 0, text: Some(token.into()) });
        Self { session: Arc::new(Session { token, ..Session::default() }), ..self }
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").field("tls", &self.connector.is_some()).finish_non_exhaustive()
    }
}

/// The credentials, and the token that they were last exchanged for.
#[derive(Default)]
pub(crate) struct Session {
    /// The body of a login request.
    pub login: Option<Bytes>,
    /// Held during a login. A password check is expensive for the node, so concurrent requests share one.
    pub logging_in: tokio::sync::Mutex<()>,
    token: Mutex<Token>,
}

#[derive(Clone, Default)]
pub(crate) struct Token {
    /// How many logins have succeeded.
    pub logins: u64,
    /// `None` while the cluster has no users.
    pub text: Option<String>,
}

impl Session {
    pub fn token(&self) -> Token {
        self.locked().clone()
    }

    fn locked(&self) -> MutexGuard<'_, Token> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the token in the answer to a login. If the login failed, returns the refusal for the request that needed it.
    pub fn on_login(&self, mut answer: Response<Bytes>) -> Option<Response<Bytes>> {
        let fields = serde_json::from_slice::<serde_json::Value>(answer.body()).unwrap_or_default();
        let text = fields["token"].as_str().map(str::to_owned);
        if text.is_some() || fields["error"] == AUTH_NOT_ENABLED {
            let mut token = self.locked();
            *token = Token { logins: token.logins + 1, text };
            return None;
        }
        // The status of the login must not be read as that of the request: 404 would mean that a lock is lost.
        *answer.status_mut() = match answer.status() {
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::INTERNAL_SERVER_ERROR => {
                StatusCode::UNAUTHORIZED
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Some(answer)
    }
}

/// Whether the request was refused because its token is missing or no longer valid.
pub(crate) fn asks_for_login(status: StatusCode, body: &[u8]) -> bool {
    match status {
        StatusCode::UNAUTHORIZED => true,
        StatusCode::BAD_REQUEST | StatusCode::INTERNAL_SERVER_ERROR => is_token_refusal(&error_in(body)),
        _ => false,
    }
}
