//! What depends on whether a chain or consensus orders the log of a keyspace.

use bytes::Bytes;
use quorate_model::{NodeId, Pid};
use quorate_protocols::chain;
use quorate_protocols::paxos::log;

use super::super::processes::Message;

/// What orders the log of a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OrderedBy {
    /// The head of a chain.
    Chain,
    /// A leader and a majority, by consensus.
    Consensus,
}

impl OrderedBy {
    /// This log's member on `node`.
    #[must_use]
    pub fn member(self, node: NodeId, keyspace: u32) -> Pid {
        match self {
            Self::Chain => Pid::chain(node.0, keyspace),
            Self::Consensus => Pid::consensus(node.0, keyspace),
        }
    }

    /// The message that carries bytes from the adapter of one node to that of another.
    pub(super) fn relay(self, bytes: Bytes) -> Message {
        match self {
            Self::Chain => Message::Chain(chain::PeerMessage::Relay(bytes)),
            Self::Consensus => Message::Consensus(log::PeerMessage::Relay(bytes)),
        }
    }
}
