//! Expiry: when leases end, by the clock of the head.
//!
//! | what happens                    | here                                                                  |
//! |---------------------------------|-----------------------------------------------------------------------|
//! | a node becomes head             | [`Expiry::began`]: every lease has its full term again                |
//! | a grant is applied              | [`Expiry::granted`]: the full term from now                           |
//! | a client renews                 | [`Expiry::renewed`]: the full term from now, unless its revocation is ordered |
//! | time passes                     | [`Expiry::due`]: the leases to revoke, a limited number a call        |
//! | a due lease lives on            | [`Expiry::extended`]: it is due again after the given time            |
//! | a lease is revoked              | [`Expiry::revoked`]                                                   |
//!
//! A lease may live longer than its term, but never shorter. The head counts the term from a moment after the client's request, and
//! adds as much as two clocks may drift apart in it ([`DRIFT_PER_MILLION`]). So a client may count the full term on its own clock, from
//! before it asked. When `due` returns a lease, the head orders its revocation, and a renewal comes too late. If the order is lost, `due`
//! returns the lease again after [`ORDER_PATIENCE`].
//!
//! A renewal does not touch the queue. An entry that comes up too early goes back into the queue with the later time. So 100,000 leases
//! that are renewed three times a term cost one map lookup for each renewal, and one change of the queue for each term.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::Instant;
use quorate_model::time::DRIFT_PER_MILLION;

use super::command::LeaseId;

/// How long an ordered revocation may take before it is ordered again.
pub const ORDER_PATIENCE: Duration = Duration::from_secs(3);
/// How soon a revocation that a prepared transaction held up is ordered again.
const POSTPONED_BY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Running,
    /// Its revocation is ordered.
    Ending,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Running {
    term_ms: i64,
    ends: Instant,
    /// Its time in the queue.
    queued: Instant,
    phase: Phase,
}

/// The remaining time of all leases.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Expiry {
    leases: BTreeMap<LeaseId, Running>,
    queue: BTreeSet<(Instant, LeaseId)>,
    drift_per_million: u32,
}

impl Default for Expiry {
    fn default() -> Self {
        Self::allowing(DRIFT_PER_MILLION)
    }
}

impl Expiry {
    /// No leases yet. Clocks may drift apart by `drift_per_million`.
    #[must_use]
    pub fn allowing(drift_per_million: u32) -> Self {
        Self { leases: BTreeMap::new(), queue: BTreeSet::new(), drift_per_million }
    }

    /// The node became head. All `leases`, given with their terms in milliseconds, have their full term from now.
    #[must_use]
    pub fn began(leases: impl IntoIterator<Item = (LeaseId, i64)>, now: Instant) -> Self {
        let mut expiry = Self::default();
        for (id, term_ms) in leases {
            expiry.granted(id, term_ms, now);
        }
        expiry
    }

    /// A lease was granted.
    pub fn granted(&mut self, id: LeaseId, term_ms: i64, now: Instant) {
        self.revoked(id);
        let ends = now + self.lasts(term_ms);
        self.leases.insert(id, Running { term_ms, ends, queued: ends, phase: Phase::Running });
        self.queue.insert((ends, id));
        self.check();
    }

    /// Without its entry in the queue, a lease would never end.
    fn check(&self) {
        assert!(self.leases.len() == self.queue.len(), "each lease has exactly one entry in the queue");
    }

    /// A client renews a lease. The lease's term in milliseconds, or `None` when there is no such lease or its revocation is ordered.
    pub fn renewed(&mut self, id: LeaseId, now: Instant) -> Option<i64> {
        let term_ms = self.granted_ms(id)?;
        let ends = now + self.lasts(term_ms);
        let lease = self.leases.get_mut(&id).filter(|lease| lease.phase == Phase::Running)?;
        lease.ends = lease.ends.max(ends);
        Some(term_ms)
    }

    /// A lease that was due lives on, and is due again after `left`.
    pub fn extended(&mut self, id: LeaseId, left: Duration, now: Instant) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        self.queue.remove(&(lease.queued, id));
        let ends = now + left;
        *lease = Running { ends, queued: ends, phase: Phase::Running, ..*lease };
        self.queue.insert((ends, id));
    }

    /// A revocation has to wait for a prepared transaction. If the lease has run out, it is due again soon, and cannot be renewed.
    pub fn postponed(&mut self, id: LeaseId, now: Instant) {
        let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.phase == Phase::Ending) else { return };
        self.queue.remove(&(lease.queued, id));
        lease.queued = now + POSTPONED_BY;
        self.queue.insert((lease.queued, id));
    }

    /// A lease was revoked.
    pub fn revoked(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.remove(&id) {
            self.queue.remove(&(lease.queued, id));
        }
    }

    /// The leases whose term is over, so that the head must order their revocation. Looks at no more than `looks_max` entries of the queue.
    /// If [`Expiry::next`] is still not after `now`, there are more.
    pub fn due(&mut self, now: Instant, looks_max: usize) -> Vec<LeaseId> {
        let mut due = Vec::new();
        for _ in 0..looks_max {
            let Some((at, id)) = self.queue.pop_first() else { break };
            if at > now {
                self.queue.insert((at, id));
                break;
            }
            let lease = self.leases.get_mut(&id).expect("each entry of the queue belongs to a lease");
            if lease.ends > now {
                lease.queued = lease.ends;
            } else {
                lease.phase = Phase::Ending;
                lease.queued = now + ORDER_PATIENCE;
                due.push(id);
            }
            self.queue.insert((lease.queued, id));
        }
        self.check();
        due
    }

    /// When to ask [`Expiry::due`] next; `None` when there are no leases.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// The term that a lease was granted, in milliseconds; `None` when there is no such lease.
    #[must_use]
    pub fn granted_ms(&self, id: LeaseId) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.term_ms)
    }

    /// How much time a lease has left, as its holder counts; `None` when there is no such lease.
    #[must_use]
    pub fn remaining(&self, id: LeaseId, now: Instant) -> Option<Duration> {
        let left = |lease: &Running| lease.ends.since(now).saturating_sub(self.drift(lease.term_ms));
        self.leases.get(&id).map(left)
    }

    /// How far the clocks of two nodes may drift apart in a term.
    fn drift(&self, term_ms: i64) -> Duration {
        term(term_ms) / 1_000_000 * self.drift_per_million
    }

    /// How long the head waits for a lease whose holder counts `term_ms`.
    fn lasts(&self, term_ms: i64) -> Duration {
        term(term_ms) + self.drift(term_ms)
    }
}

fn term(term_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(term_ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN_SECONDS: i64 = 10_000;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// When a lease of ten seconds is due that had its full term at `seconds`.
    fn ten_after(seconds: u64) -> Instant {
        at(seconds) + Expiry::default().lasts(TEN_SECONDS)
    }

    fn granted_at(seconds: u64) -> Expiry {
        let mut expiry = Expiry::default();
        expiry.granted(LeaseId(7), TEN_SECONDS, at(seconds));
        expiry
    }

    #[test]
    fn a_lease_that_lives_on_is_due_once_more_and_can_be_renewed() {
        let mut expiry = granted_at(100);
        assert_eq!(expiry.due(ten_after(100), 10), [LeaseId(7)]);
        expiry.extended(LeaseId(7), Duration::from_secs(2), at(111));
        assert!(expiry.due(at(112), 10).is_empty());
        assert_eq!(expiry.due(at(113), 10), [LeaseId(7)]);
        expiry.extended(LeaseId(7), Duration::from_secs(2), at(113));
        assert_eq!(expiry.renewed(LeaseId(7), at(114)), Some(TEN_SECONDS));
        assert!(expiry.due(at(124), 10).is_empty());
        assert_eq!(expiry.due(ten_after(114), 10), [LeaseId(7)]);
    }

    #[test]
    fn a_lease_is_due_when_its_term_is_over_on_the_slowest_clock_and_not_before() {
        let mut expiry = granted_at(100);
        assert_eq!(expiry.remaining(LeaseId(7), at(104)), Some(Duration::from_secs(6)));
        assert!(expiry.due(at(110), 10).is_empty());
        assert_eq!(expiry.due(at(110) + Duration::from_millis(20), 10), [LeaseId(7)]);
    }

    #[test]
    fn a_renewal_gives_the_full_term_again() {
        let mut expiry = granted_at(100);
        assert_eq!(expiry.renewed(LeaseId(7), at(109)), Some(TEN_SECONDS));
        assert!(expiry.due(at(119), 10).is_empty());
        assert_eq!(expiry.due(ten_after(109), 10), [LeaseId(7)]);
    }

    #[test]
    fn a_renewal_after_the_end_was_ordered_comes_too_late() {
        let mut expiry = granted_at(0);
        assert_eq!(expiry.due(at(11), 10), [LeaseId(7)]);
        assert_eq!(expiry.renewed(LeaseId(7), at(11)), None);
        assert_eq!(expiry.renewed(LeaseId(8), at(11)), None);
    }

    #[test]
    fn an_order_that_was_lost_is_given_again_but_not_at_once() {
        let mut expiry = granted_at(0);
        assert_eq!(expiry.due(at(11), 10), [LeaseId(7)]);
        assert!(expiry.due(at(12), 10).is_empty());
        assert_eq!(expiry.due(at(11) + ORDER_PATIENCE, 10), [LeaseId(7)]);
        expiry.revoked(LeaseId(7));
        assert!(expiry.due(at(1000), 10).is_empty());
        assert_eq!(expiry.next(), None);
    }

    #[test]
    fn a_new_head_gives_every_lease_its_full_term() {
        let expiry = Expiry::began([(LeaseId(1), TEN_SECONDS), (LeaseId(2), 5 * TEN_SECONDS)], at(1000));
        assert_eq!(expiry.remaining(LeaseId(1), at(1000)), Some(Duration::from_secs(10)));
        assert_eq!(expiry.remaining(LeaseId(2), at(1000)), Some(Duration::from_secs(50)));
        assert_eq!(expiry.next(), Some(ten_after(1000)));
    }

    #[test]
    fn a_call_does_bounded_work_and_the_next_goes_on() {
        let mut expiry = Expiry::began((1..=1000).map(|id| (LeaseId(id), TEN_SECONDS)), at(0));
        let mut named = Vec::new();
        let mut calls = 0;
        while expiry.next().is_some_and(|next| next <= at(11)) {
            let due = expiry.due(at(11), 100);
            assert!(due.len() <= 100);
            named.extend(due);
            calls += 1;
        }
        assert_eq!((named.len(), calls), (1000, 10));
    }

    #[test]
    fn a_lease_made_again_under_its_old_name_has_its_own_time() {
        let mut expiry = granted_at(0);
        expiry.revoked(LeaseId(7));
        assert_eq!(expiry.next(), None);
        expiry.granted(LeaseId(7), 10 * TEN_SECONDS, at(1));
        assert!(expiry.due(at(50), 10).is_empty());
        assert_eq!(expiry.due(at(102), 10), [LeaseId(7)]);
        assert!(expiry.due(at(102), 10).is_empty());
    }
}
