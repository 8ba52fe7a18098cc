//! Staleness: the age of the newest proof of a right, such as a lease.
//!
//! A proof is the reply to a request. The grantor decided at some moment between the request and the reply. The latest moment that is
//! certainly not after the decision is the one just *before the request*, read from the requester's own chip clock. Staleness is counted
//! from there.
//! Source: Gray and Cheriton, "Leases", SOSP 1989.

use core::time::Duration;

use super::Instant;

/// How far the chip clocks of two nodes may drift apart, in millionths, with a margin. Nobody adjusts these clocks. A quartz is off by at
/// most about 100 millionths, and the kernel measures its rate at boot to within a few hundred: for two nodes, that is less than 1,200.
///
/// A grantor waits longer than the holder counts, by this share.
pub const DRIFT_PER_MILLION: u32 = 2_000;

/// The age of the newest proof.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Staleness {
    asked: Instant,
}

impl Staleness {
    /// The staleness after a first proof, which was requested at `asked`.
    #[must_use]
    pub fn proven(asked: Instant) -> Self {
        Self { asked }
    }

    /// Notes another proof. One that was requested earlier and arrives late changes nothing.
    pub fn renew(&mut self, asked: Instant) {
        self.asked = self.asked.max(asked);
    }

    /// How old the proof is at `now`.
    #[must_use]
    pub fn age(&self, now: Instant) -> Duration {
        now - self.asked
    }

    /// How much of a right is left at `now` that lasts for `term` from its proof; zero when it has ended.
    #[must_use]
    pub fn remaining(&self, term: Duration, now: Instant) -> Duration {
        term.saturating_sub(self.age(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_counts_from_its_request_and_a_late_older_proof_changes_nothing() {
        let second = Duration::from_secs(1);
        let mut staleness = Staleness::proven(Instant(0) + second);
        assert_eq!(staleness.remaining(second * 10, Instant(0) + second * 4), second * 7);
        staleness.renew(Instant(0));
        assert_eq!(staleness.age(Instant(0) + second * 4), second * 3);
        assert_eq!(staleness.remaining(second * 2, Instant(0) + second * 4), Duration::ZERO);
    }
}
