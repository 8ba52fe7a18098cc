//! The messages between the processes of a write-once register, and the records that they write.

use core::fmt;

use super::super::ballot::Ballot;

/// A vote: the acceptor takes this value in this ballot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote<V> {
    /// In which ballot.
    pub ballot: Ballot,
    /// The value. A ballot has only one.
    pub value: V,
}

impl<V: fmt::Debug> fmt::Debug for Vote<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{:?}", self.ballot, self.value)
    }
}

/// A message.
pub type Message<V> = crate::Message<LocalMessage<V>, PeerMessage<V>>;

/// A message that never leaves its node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage<V> {
    /// Outside to client: write this, if nothing is written yet.
    Ask {
        /// The sender's name for the request.
        token: u64,
        /// What to write.
        value: V,
    },
    /// Client to outside: the register's final value.
    Answered {
        /// The sender's name for the request.
        token: u64,
        /// What is written.
        value: V,
    },
    /// Client to outside: too many wait already; nothing was done.
    Busy {
        /// The sender's name for the request.
        token: u64,
    },
    /// Client to its own proposer: propose this value in a new ballot.
    Propose {
        /// What to write.
        value: V,
    },
}

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage<V> {
    /// Proposer to acceptors: take part in no ballot below this one any more, and say what you voted for.
    Prepare {
        /// The ballot that begins.
        ballot: Ballot,
    },
    /// Acceptor to proposer: I promise; this was my last vote.
    Promise {
        /// The ballot that was prepared.
        ballot: Ballot,
        /// The vote of the highest ballot that I gave, if I gave one.
        vote: Option<Vote<V>>,
    },
    /// Proposer to acceptors: vote for this.
    Accept {
        /// The ballot and the value.
        vote: Vote<V>,
    },
    /// Acceptor to proposer: I promised a higher ballot than yours.
    Refused {
        /// What I promised.
        promised: Ballot,
    },
    /// Acceptor to learners: I voted.
    Voted {
        /// For this.
        vote: Vote<V>,
    },
    /// Learner to clients: a quorum voted for this in one ballot.
    Chosen {
        /// The value.
        value: V,
    },
}

impl<V> From<PeerMessage<V>> for Message<V> {
    fn from(message: PeerMessage<V>) -> Self {
        Self::Peer(message)
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Nothing was chosen in time: propose again, in a higher ballot.
    Redrive,
}

/// A record in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record<V> {
    /// Of a proposer: it began this ballot, and will never begin it again.
    Began(Ballot),
    /// Of an acceptor: it takes part in no ballot below this one.
    Promised(Ballot),
    /// Of an acceptor: it voted.
    Voted(Vote<V>),
}
