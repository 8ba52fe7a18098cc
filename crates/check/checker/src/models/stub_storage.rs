//! A stub for a machine's own storage. It does for [`super::Lists`] what the storage engine does for the key-value machine.
//!
//! | the storage engine | the stub |
//! |--------------------|----------|
//! | a checkpoint starts at once and is durable later | the checkpoint waits in `begun` until [`StubStorage::write`] |
//! | a snapshot is copied into a new generation beside the table | a blank machine has its own generation |
//! | a new generation deletes all others except the one in use | [`super::with_storage`] deletes them |
//! | the newest generation with a marker is the table | [`StubStorage::newest_of`] |

use std::collections::BTreeMap;

use bytes::Bytes;

/// Lists by key.
pub(super) type ByKey = BTreeMap<u32, Vec<u32>>;

/// The most pending checkpoints. A further checkpoint is skipped, and the next one covers it.
const BEGUN_LEN_MAX: usize = 2;

/// The lists at one index, with the replica's metadata.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Checkpoint {
    index: u64,
    beside: Bytes,
    by_key: ByKey,
}

/// One generation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct StubStorage {
    /// Its number.
    pub generation: u64,
    /// The generation that was in use when this one was created, if any.
    pub beside: Option<u64>,
    /// The highest generation number so far.
    pub newest: u64,
    /// Whether the generation is gone after a restart.
    pub is_deleted: bool,
    durable: Option<Checkpoint>,
    /// Checkpoints that are not durable yet, oldest first.
    begun: Vec<Checkpoint>,
}

impl StubStorage {
    /// Creates an empty generation beside this one.
    pub fn draft(&self) -> Self {
        let generation = self.newest + 1;
        Self { generation, beside: Some(self.generation), newest: generation, ..Self::default() }
    }

    /// Starts a checkpoint.
    pub fn begin(&mut self, index: u64, beside: Bytes, by_key: ByKey) {
        if self.begun.len() < BEGUN_LEN_MAX {
            self.begun.push(Checkpoint { index, beside, by_key });
        }
    }

    /// Whether a checkpoint is pending.
    pub fn is_writing(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Makes the oldest pending checkpoint durable.
    pub fn write(&mut self) {
        self.durable = Some(self.begun.remove(0));
    }

    /// The index and the metadata of the durable checkpoint.
    pub fn marker(&self) -> Option<(u64, Bytes)> {
        self.durable.as_ref().map(|stored| (stored.index, stored.beside.clone()))
    }

    /// The generation that a restart opens: the newest one with a marker, or else an empty one.
    pub fn newest_of(generations: impl Iterator<Item = Self>) -> (Self, ByKey) {
        let (mut found, mut newest) = (Self::default(), 0);
        for storage in generations.filter(|storage| !storage.is_deleted) {
            newest = newest.max(storage.generation);
            if storage.durable.is_some() && storage.generation >= found.generation {
                found = Self { generation: storage.generation, durable: storage.durable, ..Self::default() };
            }
        }
        let by_key = found.durable.as_ref().map(|stored| stored.by_key.clone()).unwrap_or_default();
        (Self { newest, ..found }, by_key)
    }
}
