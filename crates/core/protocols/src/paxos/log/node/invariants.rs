//! The invariants that a node checks after each step, also in release builds.
//!
//! They relate only the node's own fields, so no message of a peer can break them. A broken one is our own bug, and stops the process
//! before the messages of that step leave. Mutants skip the checks, so that tests must refute them by their effects.

use quorate_model::{Instant, Machine};

use super::super::leader::Phase;
use super::Node;
use crate::paxos::Ballot;

/// The values that a step must not lower.
#[derive(Clone, Copy)]
pub(super) struct Watermarks {
    promised: Ballot,
    applied: u64,
    granted_until: Option<Instant>,
}

impl<M: Machine> Node<M> {
    pub(super) fn watermarks(&self) -> Watermarks {
        let granted_until = self.grant.map(|grant| grant.until);
        Watermarks { promised: self.acceptor.promised(), applied: self.replica.applied, granted_until }
    }

    pub(super) fn assert_invariants(&self, before: Watermarks, now: Instant) {
        if self.mutant.is_some() {
            return;
        }
        let Watermarks { promised, applied, granted_until } = self.watermarks();
        let (base, last) = (self.acceptor.base(), self.acceptor.last());
        assert!(base <= applied, "the log forgot slots up to {base}, but only {applied} are applied");
        assert!(applied <= last, "slot {applied} is applied, but the log ends at {last}");
        assert!(applied >= before.applied, "the last applied slot fell from {} to {applied}", before.applied);

        assert!(promised >= before.promised, "the promise fell from ballot {:?} to {promised:?}", before.promised);
        if let Some(ballot) = self.phase.ballot() {
            assert!(ballot.node == self.me, "the member leads or campaigns in another node's ballot {ballot:?}");
            assert!(ballot == promised, "the member leads or campaigns in {ballot:?}, but has promised {promised:?}");
        }

        assert!(granted_until >= before.granted_until, "the member shortened a lease that it had granted");
        if let Phase::Leading(leading) = &self.phase {
            // The leader counts itself in the quorum of its lease, so it must be bound like the others.
            let left = leading.lease_left(now);
            let is_bound = self.grant.is_some_and(|grant| grant.holder == Some(self.me) && now + left <= grant.until);
            assert!(left.is_zero() || is_bound, "the leader's lease outlasts its own grant");
        }
    }
}
