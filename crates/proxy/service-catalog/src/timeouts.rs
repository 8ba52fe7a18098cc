//! How long each phase of a request may take.

use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A limit for each phase. Each is more than 0.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Timeouts {
    /// For a connection to a target, with its TLS handshake. Default: `5s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub connect: Duration,
    /// For a client's handshake, and for the head of its request. Default: `10s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub request_head: Duration,
    /// For the head of the target's response. Default: `60s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub response_head: Duration,
    /// For a body that makes no progress. Default: `60s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub body: Duration,
    /// For a connection between requests. Default: `60s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub idle: Duration,
    /// For a WebSocket or TCP connection on which nothing is sent. Default: `1h`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub tunnel: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let [connect, request_head, response_head, body, idle, tunnel] =
            [5, 10, 60, 60, 60, 3_600].map(Duration::from_secs);
        Self { connect, request_head, response_head, body, idle, tunnel }
    }
}

impl Timeouts {
    pub(crate) fn check(&self) -> Result<(), String> {
        let Self { connect, request_head, response_head, body, idle, tunnel } = self;
        if [connect, request_head, response_head, body, idle, tunnel].into_iter().any(Duration::is_zero) {
            return Err("a timeout of 0 would end everything at once: write a long time like \"1d\" instead".to_owned());
        }
        Ok(())
    }
}
