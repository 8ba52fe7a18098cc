//! How much the node that is asked logs. The level belongs to the process: no other node hears of it, and a restart forgets it.

use std::time::Duration;

use quorate_logging::{Level, LevelInForce};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::permission::Needs;
use super::route::routes;
use crate::refusal::Refused;
use quorate_control::auth::Resource;
use std::future::ready;

/// The path of the requests.
pub const PATH: &str = "/v1/log-level";

/// The longest time for which a level is set: 30 days.
const DURATION_MS_MAX: u64 = 30 * 24 * 3_600_000;

routes! {
    |services, name, head, body|

    /// Show how much the node that is asked logs.
    showLogLevel: GET "/v1/log-level" -> LogLevel {
        needs: Needs::List(Resource::Node),
        run: ready(show()),
    }

    /// Change how much the node that is asked logs.
    ///
    /// No other node hears of it, and a restart forgets it.
    setLogLevel: PUT "/v1/log-level" (NewLogLevel) -> LogLevel {
        needs: Needs::Root("change the log level"),
        run: ready(set(body.json().await?)),
        example: r#"{"level": "debug", "duration_ms": 600000}"#,
    }

    /// Return to the level with which the node started.
    unsetLogLevel: DELETE "/v1/log-level" -> LogLevel {
        needs: Needs::Root("change the log level"),
        run: ready(unset()),
    }
}

/// The level of a node's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLogLevel {
    /// The least level that is logged.
    pub level: Level,
    /// For how long; `None` is until the node ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

fn show() -> Served<LogLevel> {
    let LevelInForce { level, configured, remaining } = quorate_logging::level();
    Ok(Reply::of(&LogLevel { level, configured, left_ms: remaining.map(|time| time.as_millis() as u64) }))
}

/// Sets the level.
fn set(NewLogLevel { level, duration_ms }: NewLogLevel) -> Served<LogLevel> {
    if duration_ms.is_some_and(|ms| !(1..=DURATION_MS_MAX).contains(&ms)) {
        return Err(Refused::bad_request(
            "a level is set for 1 ms to 30 days; without a time, it lasts until the node ends",
        ));
    }
    quorate_logging::set_level(level, duration_ms.map(Duration::from_millis));
    show()
}

/// Takes back what was set.
fn unset() -> Served<LogLevel> {
    quorate_logging::unset_level();
    show()
}
