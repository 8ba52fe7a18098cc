//! Tracks the newest records of entries, so that messages can leave before these are on disk.
//!
//! A message depends only on the records of the entries that it covers. So the sender says how many of the newest records the message need
//! not wait for ([`quorate_model::Context::send_without`]).

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_model::Instant;

/// A renewal of the lease waits for records that are older than this and still not on disk.
const DISK_PATIENCE: Duration = Duration::from_secs(2);

/// Records of entries and marks that were appended in this epoch, since the last record of anything else.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct RecentRecords {
    /// The first index of each record that has entries beyond what is committed.
    first_indexes: VecDeque<u64>,
    /// When each record of the last [`DISK_PATIENCE`] was appended. Empty in a chain without leases.
    appended: VecDeque<Instant>,
}

impl RecentRecords {
    /// Notes a record whose entries start at index `first`. `now` is `None` in a chain without leases.
    pub fn add(&mut self, first: u64, now: Option<Instant>) {
        self.first_indexes.push_back(first);
        self.appended.extend(now);
    }

    /// Notes another kind of record, for which all further messages wait.
    pub fn clear(&mut self) {
        self.first_indexes.clear();
        self.appended.clear();
    }

    /// Notes another kind of record, for which all further messages wait except renewals of the lease.
    pub fn add_barrier(&mut self, now: Option<Instant>) {
        self.first_indexes.clear();
        self.appended.extend(now);
    }

    /// Another record was appended, for which only renewals of the lease wait.
    pub fn clear_times(&mut self) {
        self.appended.clear();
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

    /// How many records a renewal of the lease does not wait for. A lease does not depend on entries, so a briefly slow disk should not get
    /// a node removed. But a disk that hangs should.
    pub fn len_within_patience(&mut self, now: Instant) -> usize {
        while self.appended.front().is_some_and(|at| now - *at >= DISK_PATIENCE) {
            self.appended.pop_front();
        }
        self.appended.len()
    }
}
