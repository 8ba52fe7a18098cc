//! A request to change the members of a Paxos log.

use alloc::vec::Vec;
use core::fmt;

use quorate_model::{DecodeError, NodeId, Reader, Wire, wire_struct};

/// The nodes that vote from the next entry on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NextMembers {
    /// All of them.
    pub nodes: Vec<NodeId>,
    /// Apply the change only if the entry at this index made the current members. Without this condition, a late retry could bring back
    /// members that other changes have removed.
    pub instead_of: Option<u64>,
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for NextMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Members {:?}", self.nodes.iter().map(|node| node.0).collect::<Vec<_>>())
    }
}

impl From<Vec<NodeId>> for NextMembers {
    /// An unconditional change to these nodes.
    fn from(nodes: Vec<NodeId>) -> Self {
        Self { nodes, instead_of: None }
    }
}

/// Why a set of members is invalid. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum MembersError {
    /// It is empty, so no node could ever change it again.
    #[error("a log needs at least one member")]
    Nobody,
    /// This node is in it twice.
    #[error("node {} is named twice", .0.0)]
    Twice(NodeId),
}

/// Checks whether `nodes` could be members.
///
/// # Errors
/// If the list of nodes is empty, or has a node twice.
pub fn check_members(nodes: &[NodeId]) -> Result<(), MembersError> {
    if nodes.is_empty() {
        return Err(MembersError::Nobody);
    }
    let twice = nodes.iter().enumerate().find(|(at, node)| nodes[..*at].contains(node));
    twice.map_or(Ok(()), |(_, node)| Err(MembersError::Twice(*node)))
}

wire_struct!(NextMembers { nodes: decode_members, instead_of });

/// Reads a valid set of members.
pub(crate) fn decode_members(input: &mut Reader) -> Result<Vec<NodeId>, DecodeError> {
    let nodes = Vec::decode(input)?;
    check_members(&nodes).map_err(|_| DecodeError::Malformed("a set of members is empty or names one twice"))?;
    Ok(nodes)
}
