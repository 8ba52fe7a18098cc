//! What a request asks of a balancer, and the answers that it can get.

use core::time::Duration;

use crate::{GroupId, Place, Slot, Waiter};

/// What a request asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wish<'a> {
    /// Its group. If that has no usable target, the heaviest group that has one stands in.
    pub group: GroupId,
    /// The hash of its key, for [`crate::Policy::Hash`] and [`Tie::Hash`].
    pub hash: u64,
    /// What ties it to one target.
    pub tie: Tie,
    /// Targets that have failed it. They are chosen only if no other has a free place.
    pub avoid: &'a [Slot],
}

/// What ties a request to a target. While that target can be used, the request goes there or waits for it, whatever the load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tie {
    /// Nothing: the policy chooses.
    #[default]
    None,
    /// The target with this key, even if it drains or is in another group that has a weight.
    Target(u64),
    /// The target of its group that owns its hash.
    Hash,
}

/// A request that was not refused.
#[derive(Debug)]
pub enum Admitted {
    /// It may go to a target.
    Placed(Place),
    /// It waits until [`crate::Balancer::next_decision`] names it.
    Queued(Waiter),
}

/// Why a request gets no target. No target has seen it, so it is safe to send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// All targets are down or draining, or there are none.
    #[error("the service has no healthy target")]
    NoTarget,
    /// No target has a free place, and neither has the queue.
    #[error("all targets are at their limits; try again later")]
    Full {
        /// When to try again: whole seconds, at least one.
        retry_after: Duration,
    },
    /// It has waited as long as the queue allows.
    #[error("no target had a free place in time; try again later")]
    TimedOut,
}
