//! Tracks the newest records of entries, so that messages can leave before these are on disk.
//!
//! A message depends only on the records of the entries that it covers. So the sender says how many of the newest records the message need
//! not wait for ([`quorate_model::Context::send_without`]).

use alloc::collections::VecDeque;

/// Records of entries and marks that were appended in this epoch, since the last record of anything else.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct RecentRecords {
    /// The first index of each record that has entries beyond what is committed.
    first_indexes: VecDeque<u64>,
}

impl RecentRecords {
    /// Notes a record whose entries start at index `first`.
    pub fn add(&mut self, first: u64) {
        self.first_indexes.push_back(first);
    }

    /// Notes another kind of record, for which all further messages wait.
    pub fn clear(&mut self) {
        self.first_indexes.clear();
    }

    /// Everything up to `index` is committed.
    pub fn commit(&mut self, index: u64) {
        while self.first_indexes.front().is_some_and(|first| *first <= index) {
            self.first_indexes.pop_front();
        }
    }

    /// How many records have uncommitted entries.
    pub fn len(&self) -> usize {
        self.first_indexes.len()
    }

    /// How many records have only entries beyond `index`.
    pub fn len_beyond(&self, index: u64) -> usize {
        self.first_indexes.iter().rev().take_while(|first| **first > index).count()
    }
}
