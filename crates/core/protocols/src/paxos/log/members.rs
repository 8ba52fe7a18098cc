//! The members: the nodes that vote. The log itself decides which these are.
//!
//! A change is an entry of the log. It takes effect with the next slot, and the leader orders nothing after it until it is chosen. The
//! pipeline drains, so all votes in flight belong to one set of members. Thus a leader counts one quorum at a time, and a candidate that
//! knows the log up to a slot knows which members decide the next one. The price is a short stall for each change, and changes are rare.
//!
//! Rejected: letting a change take effect a fixed number of slots later. That avoids the stall, but has two sets of members in the
//! pipeline, and an idle log must fill empty slots. Source: Lamport, "Paxos Made Simple", section 3 (a configuration is part of the state
//! that the log drives); Lamport, Malkhi and Zhou, "Stoppable Paxos", 2008 (nothing is decided after the entry that stops a configuration).

use alloc::vec::Vec;

use quorate_model::quorum::majority;
use quorate_model::{NodeId, wire_struct};

use crate::operation::{MembersError, NextMembers, check_members, decode_members};

/// The nodes that vote.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Members {
    since: u64,
    nodes: Vec<NodeId>,
}

impl Members {
    /// The members that the log begins with.
    ///
    /// # Errors
    /// If the list of nodes is empty, or has a node twice.
    pub fn first(nodes: Vec<NodeId>) -> Result<Self, MembersError> {
        check_members(&nodes)?;
        Ok(Self { since: 0, nodes })
    }

    /// The members after the change at slot `since`. An outdated change keeps the nodes but still counts as a change, because the leader
    /// has stopped ordering for it and must resume as after any other.
    pub(super) fn after(&self, since: u64, next: &NextMembers) -> Self {
        let is_late = next.instead_of.is_some_and(|instead_of| instead_of != self.since);
        Self { since, nodes: if is_late { self.nodes.clone() } else { next.nodes.clone() } }
    }

    /// The same nodes, after a change at slot `since` that had no effect.
    pub(super) fn again(&self, since: u64) -> Self {
        Self { since, nodes: self.nodes.clone() }
    }

    /// The slot whose entry made them the members; 0 for those that the log began with.
    #[must_use]
    pub fn since(&self) -> u64 {
        self.since
    }

    /// All of them.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// Whether `node` is one of them.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    /// The size of a quorum.
    #[must_use]
    pub fn quorum(&self) -> usize {
        majority(self.nodes.len())
    }
}

wire_struct!(Members { since, nodes: decode_members });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_change_does_not_restore_removed_members() {
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let first = Members::first(nodes(&[1, 2, 3])).expect("three");
        let change = |to: &[u32], instead_of| NextMembers { nodes: nodes(to), instead_of };
        let second = first.after(7, &change(&[2, 3, 4], Some(0)));
        assert_eq!((second.since(), second.nodes()), (7, &nodes(&[2, 3, 4])[..]));
        let late = second.after(9, &change(&[1, 2, 4], Some(0)));
        assert_eq!((late.since(), late.nodes()), (9, second.nodes()), "it is a change, to the same members");
        assert_eq!(late.after(11, &nodes(&[1]).into()).nodes(), nodes(&[1]), "an unconditional change");
    }
}
