//! How much the node that is asked logs. The level belongs to the process: no other node hears of it, and a restart forgets it.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/log-level` | shows the level |
//! | `PUT /v1/log-level` `{"level": "debug", "duration_ms": 600000}` | sets it, for that time or until the node ends |
//! | `DELETE /v1/log-level` | returns to the level with which the node started |

use std::time::Duration;

use quorate_logging::{Level, LevelInForce};
use serde::{Deserialize, Serialize};

use super::error::Refused;
use crate::pages::to_json;

/// The path of the requests.
pub const PATH: &str = "/v1/log-level";

/// The longest time for which a level is set: 30 days.
const DURATION_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// The level of a node's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogLevel {
    /// The least level that is logged now.
    pub level: Level,
    /// The level with which the node started.
    pub configured: Level,
    /// When the configured level returns, if `level` was set for a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<u64>,
}

/// The level that a node's log should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewLogLevel {
    /// The least level that is logged.
    pub level: Level,
    /// For how long; `None` is until the node ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

/// Answers with the level, as JSON.
pub(super) fn show() -> String {
    let LevelInForce { level, configured, remaining } = quorate_logging::level();
    to_json(&LogLevel { level, configured, left_ms: remaining.map(|time| time.as_millis() as u64) })
}

/// Sets the level.
pub(super) fn set(NewLogLevel { level, duration_ms }: NewLogLevel) -> Result<String, Refused> {
    if duration_ms.is_some_and(|ms| !(1..=DURATION_MS_MAX).contains(&ms)) {
        return Err(Refused::bad_request(
            "a level is set for 1 ms to 30 days; without a time, it lasts until the node ends",
        ));
    }
    quorate_logging::set_level(level, duration_ms.map(Duration::from_millis));
    Ok(show())
}

/// Takes back what was set.
pub(super) fn unset() -> String {
    quorate_logging::unset_level();
    show()
}
