//! A snapshot in pieces: a view as bounded chunks of entries, and a store that is built from them.
//!
//! A snapshot comes from outside, so it is checked: each entry must be one that a store can have, and the counters must match the entries.
//! Otherwise the snapshot is refused, and nothing is restored.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{DecodeError, Wire};

use super::command::{Revision, Span};
use super::layout;
use super::once::{Memory, check_id};
use super::prepared::Branch;
use super::record::Record;
use super::share::Owned;
use super::table::Table;
use super::view::{Meta, View};

/// A bounded piece of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// Entries of the table, in order.
    pub entries: Vec<(Bytes, Bytes)>,
    /// Whether this is the last chunk.
    pub last: bool,
}

/// The totals in the head of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// The number of changes, counted from 1.
    pub revision: Revision,
    /// How many keys there are.
    pub keys: u64,
    /// How many leases there are.
    pub leases: u64,
    /// How many bytes all of it takes.
    pub bytes: u64,
}

impl Outline {
    /// Reads what [`View::head`] returned.
    ///
    /// # Errors
    /// When the bytes are no head of a snapshot.
    pub fn of(head: Bytes) -> Result<Self, DecodeError> {
        let Meta { revision, keys, leases, bytes, .. } = Meta::from_bytes(head)?;
        Ok(Self { revision, keys, leases, bytes })
    }
}

/// A store that is being built from chunks.
#[derive(Debug)]
pub struct Restore<T> {
    view: View<T>,
}

impl<T: Table> View<T> {
    /// The head of a snapshot: its counters. [`Restore::new`] needs them.
    #[must_use]
    pub fn head(&self) -> Bytes {
        self.meta.to_bytes()
    }

    /// The entries after the key `after`, or from the first one on: at least one, and as many as fit `bytes_max`.
    #[must_use]
    pub fn chunk(&self, after: Option<&[u8]>, bytes_max: usize) -> Chunk {
        let from = after.map_or_else(Vec::new, |key| [key, b"\0"].concat());
        let mut bytes = 0;
        let mut entries = Vec::new();
        for (key, value) in self.table.range(&from, None) {
            bytes += key.len() + value.len();
            if !entries.is_empty() && bytes > bytes_max {
                return Chunk { entries, last: false };
            }
            entries.push((key, value));
        }
        Chunk { entries, last: true }
    }

    /// Every entry of the table in order.
    pub fn entries(&self) -> impl Iterator<Item = (Bytes, Bytes)> + '_ {
        self.table.range(&[], None)
    }
}

/// Checks that an entry from outside is one that a store can have.
pub(crate) fn check_entry(key: &Bytes, value: &Bytes) -> Result<(), DecodeError> {
    let is_record = || Record::decode(value.clone()).is_ok();
    let fits = match key.first() {
        Some(&(layout::CURRENT | layout::DEAD)) => is_record(),
        Some(&layout::CHANGE) => key.len() >= layout::CHANGE_HEAD_BYTES && is_record(),
        Some(&layout::MILESTONE) => key.len() >= layout::MILESTONE_BYTES_MIN && value.len() == 4,
        Some(&layout::LEASE) => key.len() == 9 && i64::from_bytes(value.clone()).is_ok(),
        Some(&layout::LEASED_KEY) => key.len() >= layout::LEASED_HEAD_BYTES && value.is_empty(),
        Some(&layout::MEMORY) => check_id(&key[1..]).is_ok() && Memory::from_bytes(value.clone()).is_ok(),
        Some(&layout::NUMBERED) => {
            key.get(layout::NUMBERED_HEAD_BYTES..).is_some_and(|id| check_id(id).is_ok()) && value.is_empty()
        }
        Some(&layout::MOUNTED) => u32::from_bytes(value.clone()).is_ok(),
        Some(&layout::PREPARED) => Branch::from_bytes(value.clone()).is_ok_and(|branch| branch.run == key[1..]),
        Some(&layout::SHARE) => key.len() == 1 && Owned::from_bytes(value.clone()).is_ok(),
        Some(&layout::RANGE_TOMBSTONE) => {
            key.len() == layout::CHANGE_HEAD_BYTES && Span::from_bytes(value.clone()).is_ok()
        }
        Some(&layout::LEASE_TOMBSTONE) => {
            key.len() == layout::CHANGE_HEAD_BYTES && i64::from_bytes(value.clone()).is_ok()
        }
        _ if key == layout::LEVEL => u32::from_bytes(value.clone()).is_ok(),
        _ if key == layout::TAKEN_OVER => u64::from_bytes(value.clone()).is_ok(),
        Some(&layout::ALARM) => key.len() == 10 && matches!(key[1], 1 | 2) && value.is_empty(),
        _ => false,
    };
    if fits { Ok(()) } else { Err(DecodeError::Malformed("entry of a snapshot")) }
}

impl<T: Table> Restore<T> {
    /// Begins to build a store in the empty `table`, given what [`View::head`] returned.
    ///
    /// # Errors
    /// When the bytes are no head of a snapshot.
    pub fn new(table: T, head: Bytes) -> Result<Self, DecodeError> {
        Ok(Self { view: View::of(table, Meta::from_bytes(head)?) })
    }

    /// The table that is being filled.
    pub fn table(&self) -> &T {
        &self.view.table
    }

    /// Adds one chunk.
    ///
    /// # Errors
    /// When a store cannot have one of the entries.
    pub fn take(&mut self, chunk: Chunk) -> Result<(), DecodeError> {
        for (key, value) in chunk.entries {
            check_entry(&key, &value)?;
            self.view.table.insert(key, value);
        }
        Ok(())
    }

    /// The store, after all chunks.
    ///
    /// # Errors
    /// When the counters do not match the entries: a chunk is missing.
    pub fn finish(self) -> Result<View<T>, DecodeError> {
        let View { table, meta, .. } = self.view;
        let view = View::of(table, meta); // rebuilds the caches from the filled table
        if view.present().count(&[layout::CURRENT], &[layout::CURRENT + 1]) != meta.keys {
            return Err(DecodeError::Malformed("snapshot: its entries do not fit its counters"));
        }
        Ok(view)
    }
}
