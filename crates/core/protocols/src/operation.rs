//! Operations: the contents of a replicated log. Each operation has a unique id, so that it is applied once.
//!
//! The chain and the Paxos log do not depend on each other. This module has the code that they share.
//!
//! | file           | what is shared                                                               |
//! |----------------|------------------------------------------------------------------------------|
//! | here           | the entry that orders an operation                                           |
//! | `local`        | the messages that never leave a node                                         |
//! | `client`       | the process that takes requests, and asks its member until they are answered |
//! | `session`      | the record of applied operations, so that each is applied once               |
//! | `answer_cache` | answers to operations of other nodes' clients                                |
//! | `read`         | reads that wait until the log is applied far enough                          |
//! | `snapshot`     | a snapshot that comes from another node                                      |
//! | `syncs`        | how a member times its disk, and when a disk is far slower than the others   |
//! | `role`         | both processes of a node as one type                                         |

mod answer_cache;
mod client;
mod condition;
mod local;
mod members;
mod read;
mod role;
mod session;
mod snapshot;
mod syncs;

pub(crate) use answer_cache::ANSWER_BYTES_MAX;
pub use answer_cache::AnswerCache;
pub use client::{AskAgain, Client, ClientBounds, EpochBegan, OrderedBy};
pub use condition::Condition;
pub use local::{Local, LocalMessage, Request};
pub(crate) use members::decode_members;
pub use members::{MembersError, NextMembers, check_members};
pub(crate) use read::{Read, Reads};
pub use role::Role;
pub use session::{OperationState, Sessions};
pub use snapshot::{Next, SnapshotIn, Unusable};
pub(crate) use syncs::SyncTimer;
pub use syncs::{hanging_sync_limit, slow_sync_limit};

use core::fmt;

use quorate_model::{NodeId, wire_struct};

/// The id of an operation: the client's session, and a number in that session. An operation is applied at most once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId {
    /// The node whose client asked.
    pub owner: NodeId,
    /// The epoch of that client. It grows with each start.
    pub epoch: u64,
    /// The number of the operation in that epoch, counted from 1.
    pub number: u64,
}

// Short, since traces and diagrams are full of them: node, epoch, number.
impl fmt::Debug for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.owner.0, self.epoch, self.number)
    }
}

/// One entry of a log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry<C> {
    /// The id of the operation.
    pub operation: OperationId,
    /// The client needs no answer any more to its operations below this number.
    pub done_below: u64,
    /// What to do.
    pub command: C,
}

impl<C> Entry<C> {
    /// The same entry with a converted command.
    pub fn map<D>(self, command: impl FnOnce(C) -> D) -> Entry<D> {
        Entry { operation: self.operation, done_below: self.done_below, command: command(self.command) }
    }
}

impl<C: fmt::Debug> fmt::Debug for Entry<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.operation, self.command)
    }
}

wire_struct!(OperationId { owner, epoch, number });
wire_struct!(Entry<C> { operation, done_below, command });
