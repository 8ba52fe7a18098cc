//! The requests to replicas, the messages between them, and the records that they write.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::iter;

use quorate_model::NodeId;
use quorate_model::time::HybridTime;

use super::Stamp;

/// A request to a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Request<K, V> {
    /// Write a key, or delete it. Deleting a missing key writes nothing.
    Write(K, Option<V>),
}

/// One write.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry<K, V> {
    /// The key.
    pub key: K,
    /// `None` if it was deleted.
    pub value: Option<V>,
    /// The stamp of the write.
    pub stamp: Stamp,
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Entry<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}={:?}@{:?}", self.key, self.value, self.stamp)
    }
}

/// A value or a tombstone in a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Held<V> {
    /// `None` in a tombstone.
    pub value: Option<V>,
    /// The stamp of the write.
    pub stamp: Stamp,
    /// The position among all entries that the replica ever accepted, counted from 1.
    pub number: u64,
}

/// A hash of an entry, or the sum of the hashes of several.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Sum(pub u64);

impl iter::Sum for Sum {
    fn sum<I: Iterator<Item = Self>>(sums: I) -> Self {
        sums.fold(Self(0), |all, one| Self(all.0.wrapping_add(one.0)))
    }
}

/// The progress of a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Progress {
    /// Its epoch. A replica whose disk was lost begins with a higher one.
    pub epoch: u64,
    /// How many entries it ever accepted.
    pub accepted: u64,
    /// Its clock. Its later writes have greater stamps.
    pub clock: HybridTime,
    /// Every replica has all writes up to this time, and there will be no more of them. So the tombstones up to it are forgotten.
    pub horizon: HybridTime,
}

/// What one replica has received of another: all entries that the other one had when it had accepted this many.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Received {
    /// The epoch of the other replica.
    pub epoch: u64,
    /// How many entries it had accepted.
    pub accepted: u64,
}

/// An offer of all entries of a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Offer {
    /// The progress of the replica.
    pub progress: Progress,
    /// The sum of all its entries.
    pub sum: Sum,
    /// What it has received of the replica to which it sends the offer.
    pub received: Received,
}

/// The name of a comparison. No other comparison of the same replica has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Round {
    /// The epoch of the replica that compares.
    pub epoch: u64,
    /// Which comparison of that epoch.
    pub number: u64,
}

/// A message.
pub type Message<K, V> = crate::Message<LocalMessage<K, V>, PeerMessage<K, V>>;

/// A message that never leaves its node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage<K, V> {
    /// Outside to replica: a request.
    Ask {
        /// The sender's name for the request.
        token: u64,
        /// A reading of the wall clock.
        wall_ms: u64,
        /// The request.
        request: Request<K, V>,
    },
    /// Replica to outside: the request is done, and on this replica's disk.
    Answered {
        /// The sender's name for the request.
        token: u64,
        /// The stamp of the key's present value or tombstone; [`Stamp::NONE`] if the key never existed.
        stamp: Stamp,
    },
    /// Outside to replica: a reading of the wall clock. Send it when the replica starts and when the clock was set. In between, the replica
    /// uses the chip clock.
    WallClock {
        /// The reading.
        wall_ms: u64,
    },
    /// Outside to replica: whether its log has space. A replica without space accepts only deletions from others, which free some.
    HasSpace(bool),
    /// Outside to replica: the nodes that have the store from now on.
    Replicas(Vec<NodeId>),
    /// Replica to its observer: these keys have changed, by own writes or by those of others.
    Changed {
        /// The number of the first entry. The others follow it.
        first: u64,
        /// The keys with their new values. `None` means deleted; the replica may never have known a value.
        entries: Vec<(K, Option<V>)>,
    },
}

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage<K, V> {
    /// To other replicas: new entries.
    Push {
        /// The entries.
        entries: Vec<Entry<K, V>>,
    },
    /// To another replica, regularly: what this one has.
    Offer(Offer),
    /// The answer to an offer with a different sum: the sums of the receiver's groups.
    Compare {
        /// The name of the comparison.
        round: Round,
        /// The sum of each group.
        sums: Vec<Sum>,
    },
    /// The answer: the sums of the ranges in those groups that differ.
    Differ {
        /// The name of the comparison.
        round: Round,
        /// The epoch of the sender.
        epoch: u64,
        /// The sum of each range that is not empty.
        sums: BTreeMap<u32, Sum>,
    },
    /// The answer: a request for the missing entries in the ranges that differ.
    Want {
        /// The name of the comparison.
        round: Round,
        /// The place at which to begin.
        from: u64,
        /// The ranges in order, with the hashes of the entries that the sender has there.
        ranges: Vec<(u32, Vec<Sum>)>,
    },
    /// The answer: the missing entries.
    Give {
        /// The name of the comparison.
        round: Round,
        /// The epoch of the sender.
        epoch: u64,
        /// The entries.
        entries: Vec<Entry<K, V>>,
        /// The last place that is complete, in the requested ranges.
        up_to: u64,
    },
}

impl<K, V> From<PeerMessage<K, V>> for Message<K, V> {
    fn from(message: PeerMessage<K, V>) -> Self {
        Self::Peer(message)
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Push new entries to others. It rings at once, so that entries that arrive together are sent together.
    Push,
    /// Compare with another replica.
    Compare,
}

/// A record in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record<K, V> {
    /// The progress of the replica.
    Progress(Progress),
    /// It accepted an entry.
    Accepted {
        /// The position of the entry.
        number: u64,
        /// Its clock afterwards.
        clock: HybridTime,
        /// The entry.
        entry: Entry<K, V>,
    },
}
