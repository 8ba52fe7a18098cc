//! What the operator says about a service.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{GroupId, Outliers, Policy, Queue};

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
    /// Whether only the first backup that works is used.
    pub uses_one_backup: bool,
    /// How long a new or healed target takes to reach its whole weight.
    pub slow_start: Duration,
    /// Whether health checks run. If so, a target that is added waits for its first one.
    pub is_checked: bool,
    /// Whether a target gets nothing before it has passed a check, even if requests have to wait for that.
    pub requires_check: bool,
    /// Whether requests can have a [`crate::Tie`].
    pub has_affinity: bool,
    /// Whether only a leader gets requests. They wait in the queue while there is none.
    pub is_elected: bool,
    /// Whether agents are asked. If not, what they announced is forgotten.
    pub has_agent: bool,
}

/// One target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetSettings {
    /// A hash of its address: the same on every balancer, and in every configuration.
    pub key: u64,
    /// What it draws lots with for the hashes of requests. Default: its key.
    pub lot: Option<u64>,
    /// The group that it serves.
    pub group: GroupId,
    /// Its share within the group. With 0 it gets nothing.
    pub weight: u32,
    /// The most requests that this balancer may have in flight to it.
    pub in_flight_max: Option<u32>,
    /// Whether it only finishes what it has.
    pub is_draining: bool,
    /// Whether it is used only in place of the other targets of its group.
    pub is_backup: bool,
    /// Whether it counts as one of the targets with which the balancer started, though it is added later.
    pub is_original: bool,
}

impl TargetSettings {
    pub(crate) fn lot(&self) -> u64 {
        self.lot.unwrap_or(self.key)
    }
}
