//! Ballots: attempts to decide. Each belongs to one node, and no node begins one twice.

use core::fmt;

use quorate_model::{NodeId, decode_count, wire_struct};

/// An attempt to decide. Ballots are ordered by counter, then by node. The default is below every ballot that a node begins.
///
/// Source: Lamport, "Paxos Made Simple", section 2.2 (proposal numbers).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ballot {
    /// Which attempt, counted from 1.
    pub counter: u64,
    /// The node that makes the attempt.
    pub node: NodeId,
}

impl Ballot {
    /// The ballot of `node` with the next counter.
    #[must_use]
    pub fn next_of(self, node: NodeId) -> Self {
        Self { counter: self.counter + 1, node }
    }
}

// Short, since traces and diagrams are full of them: counter, node.
impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.counter, self.node.0)
    }
}

wire_struct!(Ballot { counter: decode_count, node });
