//! The messages between clients and storages, and the records that they write.

use alloc::vec::Vec;
use core::fmt;

use quorate_model::NodeId;

use super::configuration::Configuration;
use super::page::Page;
use crate::operation::OperationId;

/// The order of writes: by counter, then by the write's own name. The lowest version is that of a register that was never written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Higher than all that a read quorum had when the write began.
    pub counter: u64,
    /// The name of the write. No other write has it.
    pub write: OperationId,
}

impl Version {
    /// The version before the first write.
    pub const NONE: Self =
        Self { counter: 0, write: OperationId { owner: quorate_model::NodeId(0), epoch: 0, number: 0 } };
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}/{:?}", self.counter, self.write)
    }
}

/// The value of a register, and the version of the write that made it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Versioned<V> {
    /// The version.
    pub version: Version,
    /// `None` before the first write and after a deletion.
    pub value: Option<V>,
}

impl<V> Default for Versioned<V> {
    fn default() -> Self {
        Self { version: Version::NONE, value: None }
    }
}

impl<V: fmt::Debug> fmt::Debug for Versioned<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?}", self.value, self.version)
    }
}

/// Registers with their values.
pub type Registers<K, V> = Vec<(K, Versioned<V>)>;

/// A request to a client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Request<K, V> {
    /// Read a register.
    Read(K),
    /// Write a register, or delete it.
    Write(K, Option<V>),
    /// Find the registers that have a value, from this key on.
    List {
        /// The first key.
        from: K,
        /// The first key after them; `None` for all keys.
        until: Option<K>,
        /// At most this many.
        count_max: u64,
    },
}

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Answer<K, V> {
    /// The register's value.
    Read(Versioned<V>),
    /// It is written, and has this version.
    Written(Version),
    /// The registers that have a value; missing ones had none. Each register was read at some moment during the request, so they are no
    /// snapshot. There may be fewer than requested, even none, although more follow: see [`Page::next`].
    List(Page<K, V>),
}

/// The name of a round, in which a client asks storages one question. A client never uses a name twice, not even after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round {
    /// The epoch of the client.
    pub epoch: u64,
    /// Which round of that epoch, counted from 1.
    pub number: u64,
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.number)
    }
}

/// A message.
pub type Message<K, V> = crate::Message<LocalMessage<K, V>, PeerMessage<K, V>>;

/// A message that never leaves its node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage<K, V> {
    /// Outside to client: a request.
    Ask {
        /// The sender's name for the request.
        token: u64,
        /// The request.
        request: Request<K, V>,
    },
    /// Client to outside: the answer.
    Answered {
        /// The sender's name for the request.
        token: u64,
        /// The answer.
        answer: Answer<K, V>,
    },
    /// Outside to storage: whether its log has space. A storage without space accepts only deletions, which free some.
    HasSpace(bool),
    /// Outside to client: nobody waits any more for the requests with lower names. If they write, it is unknown whether they have written.
    Forget {
        /// The lowest name that still counts.
        below: u64,
    },
    /// Outside to client: the connection to this node broke, so requests to it may never be answered.
    Disconnected(NodeId),
    /// Client to outside: too many requests wait already. Nothing was done.
    Busy {
        /// The sender's name for the request.
        token: u64,
    },
}

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage<K, V> {
    /// Client to storage: what is the value of this register?
    Query {
        /// The configuration that the client knows.
        configuration: u64,
        /// The round.
        round: Round,
        /// Which register.
        key: K,
    },
    /// Storage to client: the answer.
    QueryReply {
        /// The round.
        round: Round,
        /// The value.
        held: Versioned<V>,
        /// Whether the storage knows that a write quorum has this version.
        is_confirmed: bool,
    },
    /// Client to storage: what are the values of these registers?
    List {
        /// The configuration that the client knows.
        configuration: u64,
        /// The round.
        round: Round,
        /// The first key.
        from: K,
        /// The first key after them; `None` for all keys.
        until: Option<K>,
        /// At most this many that have a value.
        count_max: u64,
    },
    /// Storage to client: the answer, which includes deleted registers.
    ListReply {
        /// The round.
        round: Round,
        /// The registers.
        page: Page<K, V>,
        /// Whether the storage knows that a write quorum has all these versions.
        is_confirmed: bool,
    },
    /// Client to storage: store each of these, unless you have a newer version.
    Store {
        /// The configuration that the client knows.
        configuration: u64,
        /// The round.
        round: Round,
        /// The registers, with what to store in them.
        registers: Registers<K, V>,
    },
    /// Storage to client: the storage has all of that, or newer versions.
    Stored {
        /// The round.
        round: Round,
        /// Whether the storage knows that a write quorum has exactly these versions.
        is_confirmed: bool,
    },
    /// Client to storage: a write quorum has these versions. Clients say so if read quorums are smaller, since reads could not know it
    /// otherwise.
    Confirmed {
        /// The configuration under which they were stored.
        configuration: u64,
        /// The registers, with their versions.
        versions: Vec<(K, Version)>,
    },
    /// The newest configuration. It comes from outside, and each client and storage sends it to others that know an older one.
    Configured(Configuration),
    /// Storage to storage: what do you have, from a key on?
    Copy {
        /// The configuration that the sender knows.
        configuration: u64,
        /// The configuration in which the sender's disk was added.
        since: u64,
        /// The first key; `None` for the very first.
        at: Option<K>,
    },
    /// Storage to storage: the answer, which includes deleted registers.
    CopyReply {
        /// As in the request.
        since: u64,
        /// As in the request.
        at: Option<K>,
        /// The registers.
        page: Page<K, V>,
    },
}

impl<K, V> From<PeerMessage<K, V>> for Message<K, V> {
    fn from(message: PeerMessage<K, V>) -> Self {
        Self::Peer(message)
    }
}

impl<K, V> PeerMessage<K, V> {
    /// The configuration that the sender of a request to a storage knows. `None` for other messages.
    pub(super) fn configuration(&self) -> Option<u64> {
        match self {
            Self::Query { configuration, .. }
            | Self::List { configuration, .. }
            | Self::Store { configuration, .. }
            | Self::Confirmed { configuration, .. }
            | Self::Copy { configuration, .. } => Some(*configuration),
            _ => None,
        }
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Ask again where answers are late.
    Retry,
}

/// A record in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record<K, V> {
    /// Of a client: a new epoch began.
    Epoch(u64),
    /// Of a storage: this is the newest configuration.
    Configured(Configuration),
    /// Of a storage: it has copied everything that its predecessor had.
    Copied {
        /// The configuration in which its disk was added.
        since: u64,
    },
    /// Of a storage: this is the value of a register.
    Holds {
        /// The register.
        key: K,
        /// The value.
        held: Versioned<V>,
    },
}
