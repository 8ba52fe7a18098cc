//! Delays: how long a request takes at each peer, for its way and for the peer's disk. A node that passes a request on chooses by them.
//!
//! A chain removes a member that is slow or distant. Keyspaces by consensus or by quorums keep it, since their majorities do not wait for it.
//! But a request that is passed on to that very member would.

use alloc::collections::BTreeMap;
use core::time::Duration;

use quorate_model::NodeId;

const DISTANT_MIN: Duration = Duration::from_millis(30);
const DISTANT_FACTOR: u32 = 4;

/// The delay from which on a node is distant, if the same work can be done without it in `quickest`.
#[must_use]
pub fn distant_limit(quickest: Duration) -> Duration {
    DISTANT_MIN.max(quickest.saturating_mul(DISTANT_FACTOR))
}

/// The peers whose delay matters. Each is rounded down to a power of two of milliseconds, so that it seldom changes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Delays(BTreeMap<NodeId, Duration>);

impl Delays {
    /// `delay` is `None` for a node that no route reaches well.
    pub(super) fn note(&mut self, node: NodeId, delay: Option<Duration>) {
        if delay.is_none_or(|delay| delay >= DISTANT_MIN / DISTANT_FACTOR) {
            let millis = delay.and_then(|delay| 1_u64.checked_shl(delay.as_millis().ilog2()));
            self.0.insert(node, millis.map_or(Duration::MAX, Duration::from_millis));
        }
    }

    /// Whether the delay of `node` is at least `least`, and one of `others` is far quicker.
    #[must_use]
    pub fn is_outdone(&self, node: NodeId, others: impl Iterator<Item = NodeId>, least: Duration) -> bool {
        let Some(&own) = self.0.get(&node).filter(|own| **own >= least) else { return false };
        let delays = others.map(|other| self.0.get(&other).copied().unwrap_or_default());
        delays.min().is_some_and(|quickest| quickest < own && distant_limit(quickest) <= own)
    }
}
