//! Push and pull: a store whose replicas answer at once, even alone, and converge to the same content.
//!
//! | at | event | does | sends |
//! |---|---|---|---|
//! | replica | Ask | stamps the write, appends it | observer: Changed; outside: Answered; others: Push |
//! | another | Push | appends entries that are newer than its own | observer: Changed; others: Push, if not all got the first one |
//! | replica | regularly | | one other: Offer |
//! | another | Offer | is caught up if the sums are equal; otherwise fetches what differs (`replica::compare`) | Compare, Want |
//!
//! **Why it converges.** Of two writes of a key, the one with the greater [`Stamp`] wins, in whatever order they arrive. So replicas that
//! heard of the same writes have the same content. Comparisons bring what pushes missed: each replica offers all its entries to each other
//! one again and again, and after one comparison without losses, the other one has them all.
//!
//! **Why a later write wins.** The clock of a replica follows the entries that it accepts, and the replica stamps its own writes later than
//! all of these. So a client that reads, and then writes at the same node, overwrites what it read. For writes that did not know of each
//! other, the wall clocks decide.
//!
//! **A clock that is far ahead** is not followed: a stamp moves a replica's clock only if it is at most [`ReplicaOptions::ahead_max`] ahead
//! of the wall clock. Clocks that anybody maintains differ by less than a minute, and the effect of a bad one ends a minute after it was
//! corrected. An entry with such a stamp still wins, and a write that overwrites it gets a stamp just above. So only this key stays ahead.
//! A replica whose own wall clock was ahead continues from there until time has caught up, since its clock must not go back. Others can
//! still overwrite what it writes.
//!
//! **Why a deleted value does not come back.** A tombstone is kept until every replica has it. Then the *horizon* moves past it, and no
//! replica accepts a new key with a stamp up to the horizon, however late it arrives. So tombstones are kept while a replica is away, or
//! while its clock is more than [`ReplicaOptions::ahead_max`] behind. Removing that replica from the keyspace frees them. See
//! `replica::horizon`.
//!
//! **A lost disk** is filled by comparisons. Writes that this replica had sent to nobody are lost. If its clock was ahead of its wall
//! clock, the new replica could use a stamp that the old one had used. Of two values with the same stamp, the greater one wins, so all
//! replicas converge even then.
//!
//! Rejected: vector clocks that keep both of two concurrent writes, since etcd's clients cannot merge them. A log of changes for each other
//! replica, since a replica that is away would make all logs grow. Datagrams, with a stream for large state: messages have up to 1 MiB,
//! nodes have ordered connections anyway, and the content of a lost datagram would have to wait for a comparison.
//!
//! Source: Demers et al., "Epidemic Algorithms for Replicated Database Maintenance", PODC 1987; Kulkarni et al., "Logical Physical Clocks",
//! OPODIS 2014; Meyer, "Range-Based Set Reconciliation", SRDS 2023.

mod entries;
mod lag;
mod message;
mod replica;
mod stamp;
mod wire;

pub use lag::Lag;
pub use message::{
    Entry, Held, LocalMessage, Message, Offer, PeerMessage, Progress, Received, Record, Request, Round, Sum, Timer,
};
pub use replica::{Replica, ReplicaOptions, Status};
pub use stamp::Stamp;

use bytes::Bytes;

/// A key or a value. Its bytes decide its hash and its size. The default is less than all others.
pub trait Datum: crate::abd::Datum + Default {
    /// The bytes, which are the same on each machine.
    fn bytes(&self) -> impl AsRef<[u8]>;
}

impl Datum for Bytes {
    fn bytes(&self) -> impl AsRef<[u8]> {
        self
    }
}

impl Datum for u32 {
    fn bytes(&self) -> impl AsRef<[u8]> {
        self.to_le_bytes()
    }
}

impl Datum for u64 {
    fn bytes(&self) -> impl AsRef<[u8]> {
        self.to_le_bytes()
    }
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// A clock does not follow accepted entries, so a value that a client has read can win over what it writes afterwards.
    IgnoresOthersClocks,
    /// The last entry to arrive wins, whatever its stamp.
    LastArrivalWins,
    /// Of two writes at the same time, each replica keeps the one that it heard of first.
    StampsWithoutNode,
    /// Entries from other replicas are only in memory.
    DoesNotPersist,
    /// Tombstones are forgotten although another replica may not have them.
    ForgetsEarly,
    /// Forgotten keys are accepted again when they arrive late.
    AcceptsForgotten,
}
