//! How a target is chosen, what happens when all are busy, and when a target is left out.

use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::words;

/// How a target is chosen among those with a free place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
    /// Each in turn, as often as its weight says, and evenly interleaved.
    #[default]
    RoundRobin,
    /// At random, by weight.
    Random,
    /// The first in the list: a target is filled to its limit before the next one gets anything.
    MaxConnections,
    /// The one with the fewest requests in flight for its weight; among equals, round robin.
    LeastConnections,
    /// The better of two random ones, by recent latency times requests in flight.
    TwoChoices,
    /// The one that owns the request's key, unless it has much more than its share in flight.
    Hash,
}
words!(Policy {
    RoundRobin = "round-robin",
    Random = "random",
    MaxConnections = "max-connections",
    LeastConnections = "least-connections",
    TwoChoices = "two-choices",
    Hash = "hash",
});

/// The surge queue, in which requests wait while every target is at its limit.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Queue {
    /// How many requests may wait. 0 is spillover: they are refused at once. Default: 1,024.
    pub length_max: u32,
    /// How long a request may wait. Default: `5s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub wait_max: Duration,
}

impl Default for Queue {
    fn default() -> Self {
        Self { length_max: 1_024, wait_max: Duration::from_secs(5) }
    }
}

impl Queue {
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.length_max > 0 && self.wait_max.is_zero() {
            return Err("wait_max is 0: to refuse at once, write length_max = 0".to_owned());
        }
        Ok(())
    }
}

/// When a failing target is ejected.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Outliers {
    /// After how many errors in a row. 0 ejects nobody. Default: 5.
    pub errors: u32,
    /// The time until an ejected target gets a trial request. It doubles with each trial. Default: `1s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub ejection: Duration,
    /// The longest time between two trials, unless `ejection` is longer. Default: `3s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub ejection_max: Duration,
    /// Ejections are ignored while they leave less than this share of the reachable targets. 0 to 100. Default: 50.
    pub panic_percent: u32,
}

impl Default for Outliers {
    fn default() -> Self {
        Self { errors: 5, ejection: Duration::from_secs(1), ejection_max: Duration::from_secs(3), panic_percent: 50 }
    }
}

impl Outliers {
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.ejection.is_zero() {
            return Err("ejection is 0: to eject no target, write errors = 0".to_owned());
        }
        if self.panic_percent > 100 {
            return Err("panic_percent is too large: write 0 to 100".to_owned());
        }
        Ok(())
    }
}
