//! The lease: while it lasts, the leader answers reads alone.
//!
//! With `Confirmed`, a member grants the leader a lease: for a while it promises no higher ballot to another node. While a quorum is bound
//! like this, no other node can lead, so nothing is chosen without the leader's knowledge. Both sides count on their own chip clocks, which
//! may run at different rates, and neither knows when the other began to count. So the leader counts its term from before it sent the
//! request. A member counts from the arrival of the request, and adds the possible drift. Thus the leader's lease ends before the member's
//! grant does. A member that restarts has forgotten its grant, and waits for the length of a whole one.
//!
//! This file has the fixed term. On slow links, a leader asks for a longer one (`node/term`).
//!
//! Source: Gray and Cheriton, "Leases", SOSP 1989; Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4.1 (for reads).

use core::time::Duration;

use quorate_model::{Instant, NodeId};

/// How long a leader may answer reads alone after a quorum confirmed that it leads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lease {
    /// The duration on the leader's clock, from before its request. If the leader fails, no other member can lead for this long.
    pub term: Duration,
    /// How much longer the members count, in parts of a million: at least by how much one clock may outrun another.
    pub drift_per_million: u32,
}

impl Lease {
    /// How long a member is bound, on its own clock.
    #[must_use]
    pub fn bound(&self) -> Duration {
        self.term + self.term * self.drift_per_million / 1_000_000
    }

    /// The longest term, up to the whole one, that is over on any clock when `left` has passed on ours.
    #[must_use]
    pub fn within(&self, left: Duration) -> Duration {
        self.term.min(left * 1_000_000 / (1_000_000 + self.drift_per_million))
    }
}

/// What a member has granted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Grant {
    /// The leader that holds the lease; unknown after a restart.
    pub holder: Option<NodeId>,
    /// Until when, on the member's clock.
    pub until: Instant,
}

impl Grant {
    /// Whether the grant forbids a promise to `candidate`. A holder that begins a new ballot has given up its lease.
    pub fn forbids(&self, candidate: NodeId, now: Instant) -> bool {
        self.holder != Some(candidate) && now < self.until
    }
}
