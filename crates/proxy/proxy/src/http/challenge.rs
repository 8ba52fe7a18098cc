//! Answers ACME's challenge HTTP-01 on every port without TLS, before any rule or route (RFC 8555, section 8.3).
//!
//! Only the tokens of open orders are answered. Any other request goes its usual way, so a target can run an ACME client of its own.

use http::{HeaderValue, Method, StatusCode, request};

use super::refusal::Refusal;
use super::session::Session;
use crate::Table;

const PATH: &str = "/.well-known/acme-challenge/";

/// Ends the request with the proxy's answer, if it asks for a challenge.
pub(super) fn answer(table: &Table, session: &Session, request: &request::Parts) -> Result<(), Refusal> {
    if session.is_tls || request.method != Method::GET {
        return Ok(());
    }
    let Some(token) = request.uri.path().strip_prefix(PATH) else { return Ok(()) };
    let Some(text) = table.challenges.key_authorization(token) else { return Ok(()) };
    let mut answer = Refusal::answer(StatusCode::OK);
    answer.set_body(text.into(), Some(HeaderValue::from_static("application/octet-stream")));
    Err(answer)
}
