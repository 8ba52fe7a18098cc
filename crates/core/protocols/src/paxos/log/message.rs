//! The messages between the members of a log, and the records that they write.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;
use quorate_model::{Machine, NodeId};

use super::super::ballot::Ballot;
use super::members::Members;
use crate::operation::{self, AskAgain, Entry, EpochBegan, Local, NextMembers, OperationId, Sessions};
use crate::part::Contains;

/// What an entry of the log orders.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order<C> {
    /// A command for the machine.
    Command(C),
    /// From the next slot on these are the members.
    Members(NextMembers),
}

impl<C: fmt::Debug> fmt::Debug for Order<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => write!(f, "{command:?}"),
            Self::Members(next) => write!(f, "{next:?}"),
        }
    }
}

/// What one slot of the log holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Item<C> {
    /// A no-op. It fills a slot without votes that an earlier leader left before a slot with votes.
    Nothing,
    /// An entry.
    Entry(Entry<Order<C>>),
}

impl<C> Item<C> {
    /// Whether it changes the members.
    pub fn changes_members(&self) -> bool {
        matches!(self, Self::Entry(Entry { command: Order::Members(_), .. }))
    }

    /// The name of its operation, if it is an entry.
    pub fn operation(&self) -> Option<OperationId> {
        match self {
            Self::Nothing => None,
            Self::Entry(entry) => Some(entry.operation),
        }
    }
}

impl<C: fmt::Debug> fmt::Debug for Item<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => write!(f, "Nothing"),
            Self::Entry(entry) => write!(f, "{entry:?}"),
        }
    }
}

/// Items of consecutive slots that travel together. Shared, since a member sends, writes and keeps them.
pub type Batch<C> = Arc<[Item<C>]>;

/// A vote for what a slot holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote<C> {
    /// In which ballot.
    pub ballot: Ballot,
    /// The item. A ballot has only one item for each slot.
    pub item: Item<C>,
}

impl<C: fmt::Debug> fmt::Debug for Vote<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{:?}", self.ballot, self.item)
    }
}

/// Votes, each with its slot.
pub type Votes<C> = Vec<(u64, Vote<C>)>;

/// The result of applying an entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Outcome<A> {
    /// The machine's answer.
    Answer(A),
    /// The members are changed.
    Changed,
}

impl<A> Outcome<A> {
    /// The machine's answer, if there is one.
    pub fn answer(self) -> Option<A> {
        match self {
            Self::Answer(answer) => Some(answer),
            Self::Changed => None,
        }
    }
}

/// The state after all slots up to `index`. It replaces these slots.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Base<A, S> {
    /// Up to which slot.
    pub index: u64,
    /// The members that decide the next slot.
    pub members: Members,
    /// The promise that belongs to this state. A node that starts from here takes part in no lower ballot, so no lower ballot decides a
    /// later slot.
    pub ballot: Ballot,
    /// The sessions and the machine. Without them, the machine's own storage holds them.
    pub state: Option<(Sessions<Outcome<A>>, S)>,
}

/// The state of a replica apart from its machine. It is stored with each checkpoint, and sent with the last page of a snapshot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplicaMeta<A> {
    /// The members that decide the next slot.
    pub members: Members,
    /// See [`Base::ballot`].
    pub ballot: Ballot,
    /// The sessions.
    pub sessions: Sessions<Outcome<A>>,
}

/// What follows a page of a copy.
pub type Next<A> = operation::Next<Box<ReplicaMeta<A>>>;

/// A message, local or between nodes.
pub type Message<M> = crate::Message<Local<M>, PeerMessage<M>>;

/// A message between members.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage<M: Machine> {
    /// Member to leader: order this.
    Propose {
        /// What to order.
        entry: Entry<Order<M::Command>>,
    },
    /// Candidate to members: take part in no ballot below this one any more, and say what you voted for.
    Prepare {
        /// The ballot that begins.
        ballot: Ballot,
        /// The candidate knows what was chosen up to here.
        applied: u64,
    },
    /// Member to candidate: I promise; these were my last votes.
    Promise {
        /// The ballot that was prepared.
        ballot: Ballot,
        /// I know what was chosen up to here.
        applied: u64,
        /// My highest vote in each slot after those that the candidate has applied.
        votes: Votes<M::Command>,
    },
    /// There is a higher ballot. It answers a message of an old ballot, or a request to a member that does not lead.
    Refused {
        /// The refused ballot, or the default ballot if a request was refused.
        ballot: Ballot,
        /// The highest that I know.
        higher: Ballot,
    },
    /// Leader to members: vote for these.
    Accept {
        /// The leader's ballot.
        ballot: Ballot,
        /// The slot of the first of `items`.
        first: u64,
        /// The items.
        items: Batch<M::Command>,
    },
    /// Member to leader: up to here I voted in your ballot in every slot, or know what was chosen.
    Voted {
        /// The leader's ballot.
        ballot: Ballot,
        /// The last index that this covers.
        index: u64,
        /// I know what was chosen up to here.
        applied: u64,
    },
    /// Node without a vote to leader: I hold all your items up to here.
    Held {
        /// The leader's ballot.
        ballot: Ballot,
        /// The last index that this covers.
        index: u64,
        /// I know what was chosen up to here.
        applied: u64,
    },
    /// A member that lost its disk to all others: send me your promise and votes, so that I can restore mine.
    Recall {
        /// Identifies the sender's epoch.
        nonce: u64,
        /// I know what was chosen up to here.
        applied: u64,
    },
    /// The answer to `Recall`: my promise and my votes.
    Recalled {
        /// As in the request.
        nonce: u64,
        /// The highest ballot that I promised.
        promised: Ballot,
        /// My highest vote in each slot after those that the receiver has applied.
        votes: Votes<M::Command>,
    },
    /// Leader to members: everything up to here is chosen.
    Chosen {
        /// The leader's ballot. A vote in this ballot holds the chosen item.
        ballot: Ballot,
        /// The last index that this covers.
        index: u64,
    },
    /// To a node that lacks slots that are forgotten, or that former members decided: you can fetch a snapshot from me.
    Offer {
        /// The last slot that the snapshot contains.
        index: u64,
    },
    /// To the node that offered a snapshot: send the page that begins here.
    Fetch {
        /// The last slot of the wanted snapshot, or 0 for any snapshot.
        index: u64,
        /// Where the page begins; empty for the first.
        at: Bytes,
    },
    /// The answer to `Fetch`: a page of a snapshot.
    Page {
        /// The last slot that the snapshot contains.
        index: u64,
        /// Where it begins.
        at: Bytes,
        /// The page.
        page: Bytes,
        /// What follows it.
        next: Next<M::Answer>,
    },
    /// Leader to members: am I still the leader?
    Confirm {
        /// The leader's ballot.
        ballot: Ballot,
        /// The number of the round in this ballot.
        round: u64,
    },
    /// Member to leader: I promised no higher ballot.
    Confirmed {
        /// The leader's ballot.
        ballot: Ballot,
        /// Which round.
        round: u64,
    },
    /// Leader to members: as `Confirm`, for a lease that is longer than the fixed term. From feature level 5 on.
    Renew {
        /// The leader's ballot.
        ballot: Ballot,
        /// The number of the round in this ballot.
        round: u64,
        /// The term that the leader wants.
        term: Duration,
    },
    /// Member to leader: as `Confirmed`, with a lease that is longer than the fixed term. It only ever answers `Renew`.
    Renewed {
        /// The leader's ballot.
        ballot: Ballot,
        /// Which round.
        round: u64,
        /// The term that I granted.
        term: Duration,
    },
    /// Member to leader: up to where must I have applied the log to answer reads that came before this?
    ReadIndex {
        /// The id of one of the reads. It identifies the request.
        operation: OperationId,
    },
    /// Leader to member: up to here.
    ReadIndexReply {
        /// As in the request.
        operation: OperationId,
        /// The last index that this covers.
        index: u64,
    },
    /// To the leader: I have restarted or lag behind; tell me how far the log is chosen.
    Nudge {
        /// I know what was chosen up to here.
        applied: u64,
    },
    /// From a leader that has stopped leading and has given up its lease: your grant is the heir's now. From feature level 15 on.
    HandOver {
        /// The ballot in which it led.
        ballot: Ballot,
        /// The member that should lead next.
        heir: NodeId,
    },
    /// From one user of the log to another: bytes that the protocol carries and does not read. May be lost.
    Relay(Bytes),
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Something was not answered.
    Retry,
    /// It is time to confirm that we lead.
    Confirm,
    /// A page did not come, or our storage may have caught up.
    Fetch,
}

/// A record in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record<M: Machine> {
    /// Of a client: a new epoch began.
    Epoch(u64),
    /// The member takes part in no ballot below this one.
    Promised(Ballot),
    /// The member voted for these items. Without items it is a *mark*: the member's votes in this ballot before `first` are chosen.
    Voted {
        /// In which ballot.
        ballot: Ballot,
        /// The slot of the first of `items`.
        first: u64,
        /// The items.
        items: Batch<M::Command>,
    },
    /// The member has restored its promise and votes from the others, or it is new and has none.
    Recalled {
        /// The member takes part in no ballot below this one.
        promised: Ballot,
        /// The slots with the votes.
        votes: Votes<M::Command>,
    },
    /// The state after a prefix of the log.
    Base(Box<Base<M::Answer, M::Snapshot>>),
    /// The member grants leases up to this term, and waits as long after a restart. From feature level 5 on.
    Term(Duration),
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
