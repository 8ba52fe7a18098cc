//! What the operator says about a service.

use alloc::vec::Vec;
use core::time::Duration;

use crate::GroupId;

/// How one service is balanced.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// How a target is chosen.
    pub policy: Policy,
    /// The targets. The order matters to [`Policy::MaxConnections`]. Of two with the same key, the second is ignored.
    pub targets: Vec<TargetSettings>,
    /// The share of each group in the requests. A group that is not listed has none.
    pub groups: Vec<(GroupId, u32)>,
    /// What happens when no target has a free place.
    pub queue: Queue,
    /// What happens to targets that fail.
    pub outliers: Outliers,
    /// How long a new or healed target takes to reach its whole weight.
    pub slow_start: Duration,
    /// Whether health checks run. If so, a target that is added waits for its first one.
    pub is_checked: bool,
    /// Whether agents are asked. If not, what they announced is forgotten.
    pub has_agent: bool,
}

/// How a target is chosen among those with a free place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

/// One target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetSettings {
    /// A hash of its address: the same on every balancer, and in every configuration.
    pub key: u64,
    /// The group that it serves.
    pub group: GroupId,
    /// Its share within the group. With 0 it gets nothing.
    pub weight: u32,
    /// The most requests that this balancer may have in flight to it.
    pub in_flight_max: Option<u32>,
    /// Whether it only finishes what it has.
    pub is_draining: bool,
}

/// The surge queue.
#[derive(Clone, Copy, Debug)]
pub struct Queue {
    /// How many requests may wait. 0 is spillover: whatever finds no place is refused at once. Default: 1,024.
    pub length_max: u32,
    /// How long a request may wait. Default: 5 s.
    pub wait_max: Duration,
}

impl Default for Queue {
    fn default() -> Self {
        Self { length_max: 1024, wait_max: Duration::from_secs(5) }
    }
}

/// Outlier ejection and the panic threshold.
#[derive(Clone, Copy, Debug)]
pub struct Outliers {
    /// So many failures in a row eject a target; 0 ejects none. Default: 5.
    pub errors: u32,
    /// The time until the first trial request. It doubles with each trial. Default: 1 s.
    pub ejection: Duration,
    /// The longest time between two trials. Default: 3 s.
    pub ejection_max: Duration,
    /// Ejections are ignored while they leave less than this share of a group's reachable targets; 0 never ignores them. Default: 50.
    pub panic_percent: u32,
}

impl Default for Outliers {
    fn default() -> Self {
        Self { errors: 5, ejection: Duration::from_secs(1), ejection_max: Duration::from_secs(3), panic_percent: 50 }
    }
}
