//! ABD: atomic registers, one for each key, that work as long as a majority of storages answers. No leader, no failover, no pause.
//!
//! | at      | event                     | does                     | sends                                   |
//! |---------|---------------------------|--------------------------|-----------------------------------------|
//! | client  | Ask                       | begins a round           | storages: Query                         |
//! | storage | Query                     |                          | client: QueryReply                      |
//! | client  | QueryReply of a read quorum, to write | chooses a higher version | storages: Store             |
//! | client  | QueryReply of a read quorum, to read | a write quorum has the highest version | outside: Answered |
//! | client  | the same                  | it may not have it       | storages: Store, with the highest version |
//! | storage | Store                     | appends it if it is newer | client: Stored                         |
//! | client  | Stored of a write quorum  |                          | outside: Answered; storages: Confirmed, if read quorums are smaller |
//! | client  | Ask for a list            | begins a round           | storages: List                          |
//! | storage | List                      |                          | client: ListReply, with as much as fits a message |
//! | client  | ListReply of a read quorum | merges the pages, up to the first end | as for a read, once for all registers |
//! | storage | Confirmed                 | remembers it in memory   | from then on its replies say so         |
//! | client  | a storage is late         |                          | the same to it, and to storages that were not asked |
//! | client  | Disconnected              | asks that storage last from now on | the same to others, if it has not answered |
//!
//! **Why it is atomic.** Each write has a [`Version`]: a counter above all that a read quorum had, and the write's own name, so no two
//! writes have the same version. Order the operations by version, and each write before the reads that returned it.
//! 1. When a write quorum has answered `Stored`, every read quorum has a storage with this version or a newer one from then on. The reason
//!    is that any read quorum and any write quorum share a storage ([`Quorums`]), and a storage never goes back.
//! 2. So a write that begins later gets a higher version, and a read that begins later returns no older one.
//! 3. A read returns a version only when a write quorum has it. The client stores it there first, unless as many storages replied with that
//!    version, or one of them knows that they have it (`Confirmed`). So a read that begins after another one returns nothing older.
//! 4. A storage has on disk what it answers (output commit). A version contains the epoch of its writer, so a restart does not create a
//!    version twice.
//!
//! A list is a read of each register in it, and of each register between them that does not exist; 1 to 4 hold for every one of them. It is
//! no snapshot: of two writes to two registers, it may show only the later one.
//!
//! **Lost disks.** All of this depends on storages that never forget. A node that lost its disk is a new storage: see [`Configuration`],
//! and `copy.rs` for how it replaces the old one.
//!
//! **What it cannot do.** Nothing here depends on the previous value, so there is no compare-and-set, no previous value in an answer, and
//! no lock. These need consensus.
//!
//! The client both reads and writes. It sends *hedged requests* (Dean and Barroso, "The Tail at Scale", 2013): first it asks one quorum,
//! and prefers storages that recently answered in time (`client/pace`). A storage that turns slow costs some more messages, and the time
//! until the alarm. A `Store` goes to all storages. A deletion writes a version without a value. The version stays, since an
//! older write may still be in flight.
//!
//! Rejected: fast writes of one round. They need a single writer, or may bring back a value that was overwritten.
//!
//! Source: Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995; Lynch and Shvartsman, 1997 (many
//! writers).

mod client;
mod configuration;
mod copy;
mod message;
mod page;
mod quorums;
mod storage;
mod wire;

pub use client::{Client, ClientOptions};
pub use configuration::{Configuration, Disk};
pub use message::{
    Answer, LocalMessage, Message, PeerMessage, Record, Registers, Request, Round, Timer, Version, Versioned,
};
pub use page::{PAGE_WEIGHT_MAX, Page};
pub use quorums::{Quorums, QuorumsError};
pub use storage::Storage;

use core::fmt::Debug;

use bytes::Bytes;
use quorate_model::{Context, Event, Process};

/// A key or a value of a register.
pub trait Datum: Clone + Ord + Debug {
    /// About how many bytes it takes in a message.
    fn weight(&self) -> usize;
}

impl Datum for Bytes {
    fn weight(&self) -> usize {
        self.len()
    }
}

impl Datum for u32 {
    fn weight(&self) -> usize {
        size_of::<Self>()
    }
}

impl Datum for u64 {
    fn weight(&self) -> usize {
        size_of::<Self>()
    }
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// A read returns the highest version, whether or not a write quorum has it.
    OmitsWriteBack,
    /// A version is only a counter: of two concurrent writes, each storage keeps the first.
    WritesWithoutName,
    /// A client forgets its epoch after a restart, and gives its writes the same names as before.
    ForgetsEpoch,
    /// A storage accepts whatever comes last.
    GoesBack,
    /// A storage leaves deleted registers out of lists.
    HidesDeleted,
    /// A list goes as far as the page that reaches farthest.
    ListsBeyondEnds,
    /// A storage with a new disk answers before it has copied.
    AnswersBeforeCopy,
    /// A storage with a new disk copies from only one other storage.
    CopiesFromFew,
    /// A storage accepts requests under an old configuration.
    AcceptsOldConfigurations,
    /// A client counts replies from several configurations together.
    KeepsRounds,
    /// A client says that a write quorum has a version when it only begins to store it.
    ConfirmsTooEarly,
}

/// A process of the protocol. Both roles have one type, so that one host can run them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role<K, V> {
    /// Reads and writes registers for the senders on its node.
    Client(Client<K, V>),
    /// Stores registers.
    Storage(Storage<K, V>),
}

impl<K: Datum, V: Datum> Role<K, V> {
    /// The storage, if it is one.
    #[must_use]
    pub fn storage(&self) -> Option<&Storage<K, V>> {
        match self {
            Self::Storage(storage) => Some(storage),
            Self::Client(_) => None,
        }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: Mutant) -> Self {
        match &mut self {
            Self::Client(client) => client.mutant = Some(mutant),
            Self::Storage(storage) => storage.mutant = Some(mutant),
        }
        self
    }
}

impl<K: Datum, V: Datum> Process for Role<K, V> {
    type Message = Message<K, V>;
    type Timer = Timer;
    type Record = Record<K, V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Client(client) => client.on(event.role(), &mut cx.role()),
            Self::Storage(storage) => storage.on(event.role(), &mut cx.role()),
        }
    }

    fn replay(&mut self, record: Record<K, V>) {
        match self {
            Self::Client(client) => client.replay(record),
            Self::Storage(storage) => storage.replay(record),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<K, V>> {
        let (client, storage) = match self {
            Self::Client(client) => (Some(client.compact()), None),
            Self::Storage(storage) => (None, Some(storage.compact())),
        };
        client.into_iter().flatten().chain(storage.into_iter().flatten())
    }
}
