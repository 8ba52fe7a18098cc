//! A link: what two neighbours in a chain know of each other.
//!
//! A node that restarts has lost its volatile state, and messages of its earlier epoch may still be in flight. So a process writes its
//! epoch to disk before it sends anything, and each message on a link carries the epochs of both ends. A message with an old epoch is from
//! or to a process that has ended.

use core::fmt;

use quorate_model::{decode_count, wire_struct};

/// Which configuration and which epochs a message belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The length of the sender's configuration prefix.
    pub configuration: u64,
    /// The sender's epoch.
    pub epoch: u64,
    /// The receiver's epoch, as the sender knows it; 0 when it does not.
    pub peer_epoch: u64,
}

// Short, since traces and diagrams are full of them: the sender's epoch, the receiver's, the configuration.
impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}>{}@{}", self.epoch, self.peer_epoch, self.configuration)
    }
}

/// What a node knows about its predecessor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Predecessor {
    /// The predecessor's epoch, once it sent `Hello`.
    pub epoch: Option<u64>,
    /// Everything up to here is durable on all members from the head to the predecessor. That stays true whichever of them restarts.
    pub durable: u64,
    /// The predecessor knew that everything up to here was committed.
    pub committed: u64,
    /// The last index in the predecessor's `Hello`, until we answer with `Welcome`.
    pub unanswered_hello: Option<u64>,
}

/// What a node knows of the one that it passes entries to: its successor, or, at the tail, the joiner.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Receiver {
    /// The receiver's epoch, once it sent `Welcome`.
    pub epoch: Option<u64>,
    /// The last index that was sent.
    pub sent: u64,
}

/// What a member knows of its successor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Successor {
    pub receiver: Receiver,
    /// The successor was last told that everything up to here is durable on the members before it.
    pub reported: u64,
}

wire_struct!(Stamp { configuration: decode_count, epoch: decode_count, peer_epoch: decode_count });
