//! The messages between the nodes of a chain, and the records that they write.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::Machine;

use super::configuration::Configuration;
use super::link::Stamp;
use super::membership;
use crate::operation::{self, AskAgain, EpochBegan, Local, LocalMessage};
pub use crate::operation::{Entry, OperationId, Request, Sessions};
use crate::part::Contains;

/// Entries that travel together. Shared, since a node sends, writes and keeps them.
pub type Batch<C> = Arc<[Entry<C>]>;

/// A message, local or between nodes.
pub type Message<M> = crate::Message<Local<M>, PeerMessage<M>>;

/// A message from one node to another, or to itself.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage<M: Machine> {
    /// To the head: order this.
    Propose {
        /// The length of the sender's configuration prefix.
        configuration: u64,
        /// What to order.
        entry: Entry<M::Command>,
        /// Whether the sender will not apply the entry itself, so that the head must answer its client.
        needs_answer: bool,
    },
    /// To the predecessor: I have restarted; send `Hello`.
    Nudge {
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the successor: this is where my log ends; how about yours?
    Hello {
        /// The last index of the sender's log.
        last: u64,
        /// The last index that the sender knows to be committed.
        committed: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the predecessor: this is where my log ends, and these are the entries that you lack.
    Welcome {
        /// The last index of the sender's log.
        last: u64,
        /// The index of the first of `entries`.
        first: u64,
        /// What the receiver lacks, or as much of it as fits a message.
        entries: Batch<M::Command>,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the successor: the next entries.
    Forward {
        /// The index of the first of `entries`.
        first: u64,
        /// The entries.
        entries: Batch<M::Command>,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the successor: all members from the head to the sender have everything up to `index` on disk.
    Durable {
        /// The last index that this covers.
        index: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From the joiner to the tail: everything up to `index` is on its disk.
    Holds {
        /// The last index that this covers.
        index: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the joiner: a page of a snapshot.
    Page {
        /// The last index of the log that the snapshot contains.
        index: u64,
        /// Where the page begins, as the page before said; empty for the first.
        at: Bytes,
        /// The page.
        page: Bytes,
        /// What follows it.
        next: Next<M::Answer>,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From the joiner: give me the page that begins here.
    Fetch {
        /// Of which snapshot.
        index: u64,
        /// Where the page begins.
        at: Bytes,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From a joiner that has kept entries: which operation do you have at `index`?
    Identify {
        /// The index of its mark.
        index: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the joiner: the operation at `index`.
    Identified {
        /// Which entry.
        index: u64,
        /// Its operation; `None` if the tail does not hold the entry.
        operation: Option<OperationId>,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the joiner: has everything arrived that I sent before this?
    Probe {
        /// The last entry or page that was sent.
        sent: Cursor,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From the joiner, after a probe: no.
    Lacks {
        /// The last entry on its disk, or the page that it needs next.
        from: Cursor,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the predecessor, and from the tail to the joiner: everything up to `index` is on every member's disk, for good.
    Committed {
        /// The last index that this covers.
        index: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// To the tail: how far have you committed?
    ReadIndex {
        /// Which request of this epoch.
        nonce: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From the tail: its commit index at some moment after the request.
    ReadIndexReply {
        /// Which request.
        nonce: u64,
        /// The last committed index.
        index: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// From a member without a lease: do you still act on this configuration?
    Confirm {
        /// Which request of this epoch.
        nonce: u64,
        /// The epochs and the configuration.
        stamp: Stamp,
    },
    /// The answer: yes.
    Confirmed {
        /// Which request.
        nonce: u64,
        /// From the tail: the joiner cannot become a member yet, so its answer is not needed.
        for_joiner: bool,
        /// The epochs and the configuration.
        stamp: Stamp,
    },

    /// To a client of another node: these operations were applied, with these answers.
    Applied(Vec<(OperationId, M::Answer)>),
    /// From the head to a client of another node: no node has kept the answer to this operation.
    Refused {
        /// The client's name for it.
        operation: OperationId,
        /// Whether it was executed.
        executed: bool,
    },
    /// Between a node and a swami.
    Membership(membership::Message),
    /// From one user of the chain to another: bytes that the protocol carries and does not read. May be lost.
    Relay(Bytes),
}

/// A place in what the tail sends to the joiner.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Cursor {
    /// The entry at this index.
    Log(u64),
    /// A page.
    Snapshot {
        /// Of which snapshot.
        index: u64,
        /// Where the page begins.
        at: Bytes,
    },
}

/// A node's note that the entries up to this one are committed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Mark {
    /// The index of the entry.
    pub index: u64,
    /// Its operation.
    pub operation: OperationId,
}

/// What follows a page of a snapshot. The sessions come with the last page.
pub type Next<A> = operation::Next<Sessions<A>>;

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Repeat unanswered messages.
    Retry,
    /// Order the commands that have arrived.
    Order,
    /// Ask for a lease.
    Renew,
}

/// A record in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record<M: Machine> {
    /// An epoch of the process began.
    Epoch(u64),
    /// The configuration to act on from now on.
    Configured(Configuration),
    /// At the tail: under the prefix of this length, commits wait for the joiner.
    CaughtUp(u64),
    /// Entries, the first of them at index `first`.
    Entries {
        /// The index of the first of `entries`.
        first: u64,
        /// The entries.
        entries: Batch<M::Command>,
    },
    /// The state after all entries up to `index`. If `state` is `None`, the machine's own storage holds it.
    Base {
        /// The last index that this covers.
        index: u64,
        /// The sessions and the machine.
        state: Option<(Sessions<M::Answer>, M::Snapshot)>,
    },
    /// A mark. If the node begins to join after this, it keeps the entries up to the mark.
    Committed(Mark),
    /// At the joiner: the tail has the entry of the newest mark, so the log goes on from there.
    Resumed,
    /// The node has dropped its machine, its entries and its marks.
    Discarded,
}

impl<M: Machine> PeerMessage<M> {
    /// The length of the sender's configuration prefix. `None` for messages that do not depend on a configuration.
    pub(super) fn prefix_len(&self) -> Option<u64> {
        match self {
            Self::Propose { configuration, .. } => Some(*configuration),
            Self::Nudge { stamp }
            | Self::Hello { stamp, .. }
            | Self::Welcome { stamp, .. }
            | Self::Forward { stamp, .. }
            | Self::Durable { stamp, .. }
            | Self::Holds { stamp, .. }
            | Self::Page { stamp, .. }
            | Self::Fetch { stamp, .. }
            | Self::Identify { stamp, .. }
            | Self::Identified { stamp, .. }
            | Self::Probe { stamp, .. }
            | Self::Lacks { stamp, .. }
            | Self::Committed { stamp, .. }
            | Self::Confirm { stamp, .. }
            | Self::Confirmed { stamp, .. }
            | Self::ReadIndex { stamp, .. }
            | Self::ReadIndexReply { stamp, .. } => Some(stamp.configuration),
            Self::Applied(_) | Self::Refused { .. } | Self::Membership(_) | Self::Relay(_) => None,
        }
    }
}

impl<M: Machine> From<PeerMessage<M>> for Message<M> {
    fn from(message: PeerMessage<M>) -> Self {
        Self::Peer(message)
    }
}

// The messages of a member contain those of the client on its node.

impl<M: Machine> Contains<Local<M>> for Message<M> {
    fn part(self) -> Option<Local<M>> {
        match self {
            Self::Local(message) => Some(message),
            Self::Peer(PeerMessage::Applied(answers)) => {
                let answers = answers.into_iter().map(|(operation, answer)| (operation, Some(answer)));
                Some(LocalMessage::Applied(answers.collect()))
            }
            Self::Peer(PeerMessage::Refused { operation, executed: true }) => {
                Some(LocalMessage::Applied(alloc::vec![(operation, None)]))
            }
            Self::Peer(PeerMessage::Refused { operation, executed: false }) => Some(LocalMessage::Refused(operation)),
            Self::Peer(_) => None,
        }
    }
}

impl From<AskAgain> for Timer {
    fn from(AskAgain: AskAgain) -> Self {
        Self::Retry
    }
}

impl Contains<AskAgain> for Timer {
    fn part(self) -> Option<AskAgain> {
        (self == Self::Retry).then_some(AskAgain)
    }
}

impl<M: Machine> From<EpochBegan> for Record<M> {
    fn from(EpochBegan(epoch): EpochBegan) -> Self {
        Self::Epoch(epoch)
    }
}

impl<M: Machine> Contains<EpochBegan> for Record<M> {
    fn part(self) -> Option<EpochBegan> {
        match self {
            Self::Epoch(epoch) => Some(EpochBegan(epoch)),
            _ => None,
        }
    }
}
