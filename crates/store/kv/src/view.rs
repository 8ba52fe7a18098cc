//! A view: the whole store at one moment. Cloning it is cheap, and later writes do not change it.
//!
//! Gateways read views on their own threads. Watchers learn from the newest view what happened since the last one that they saw. A snapshot
//! is a view. The store itself is a view that may be written.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;

use bytes::Bytes;
use quorate_model::Wire;

use super::budget::{Budget, LOOK_COST};
use super::command::{Alarm, KeyValue, LeaseId, Revision, Span};
use super::compact::Sweeping;
use super::derived::Derived;
use super::layout::{self, Bounds, Place};
use super::level;
use super::mounted::{self, Mounted};
use super::once::{self, Remembered};
use super::prepared::{self, Prepared};
use super::present::Present;
use super::queue::Queues;
use super::range::When;
use super::range_tombstone::RangeTombstones;
use super::ranks::Ranks;
use super::record::{Reading, Record};
use super::share::{self, Owned};
use super::table::{Head, Table, decoded};

/// The counters beside the table. They are part of the state, so they are equal on all replicas.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Meta {
    pub revision: Revision,
    /// All versions that were superseded at or before this revision are forgotten.
    pub compacted: Option<Revision>,
    /// How far the sweep of forgotten versions is.
    pub swept: Place,
    pub keys: u64,
    pub leases: u64,
    pub alarms: u64,
    pub bytes: u64,
    /// A hash over every change.
    pub digest: u64,
}

impl Meta {
    pub const FRESH: Self = Self {
        revision: Revision(1),
        compacted: None,
        swept: Place { revision: Revision(0), index: 0 },
        keys: 0,
        leases: 0,
        alarms: 0,
        bytes: 0,
        digest: 0,
    };
}

/// The whole store at one moment.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct View<T> {
    pub(crate) table: T,
    pub(crate) meta: Meta,
    /// A copy of the table's entries of this kind, which each command needs. So are the next five fields.
    pub(crate) mounted: Mounted,
    pub(crate) remembered: Remembered,
    pub(crate) owned: Option<Arc<Owned>>,
    pub(crate) level: u32,
    pub(crate) prepared: Derived<Prepared>,
    pub(crate) range_tombstones: Derived<RangeTombstones>,
    /// See [`compact`](super::compact).
    pub(crate) sweeping: Derived<Sweeping>,
    /// See [`queue`](super::queue).
    pub(crate) queues: Derived<Queues>,
    /// See [`ranks`](super::ranks).
    pub(crate) ranks: Derived<Ranks>,
}

impl<T: Table + Default> Default for View<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: Table> View<T> {
    /// The store in `table`; a new one if the table is empty.
    ///
    /// # Panics
    /// If the table has malformed counters. A table from a disk is verified before.
    pub(crate) fn new(mut table: T) -> Self {
        let Some(bytes) = table.get(layout::META) else { return Self::of(table, Meta::FRESH) };
        let meta = Meta::from_bytes(bytes).expect("the counters were written at a checkpoint and verified since");
        table.remove(layout::META);
        Self::of(table, meta)
    }

    pub(crate) fn of(table: T, meta: Meta) -> Self {
        let (mounted, remembered, owned) = (mounted::read(&table), once::count(&table), share::read(&table));
        let (level, prepared) = (level::read(&table), prepared::read(&table).into());
        let range_tombstones = RangeTombstones::read(&table).into();
        let (sweeping, queues, ranks) = (Derived::default(), Derived::default(), Derived::default());
        Self { table, meta, mounted, remembered, owned, level, prepared, range_tombstones, sweeping, queues, ranks }
    }

    /// The number of changes so far; 1 in a new store.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.meta.revision
    }

    /// The newest compacted revision, which is the oldest that can be read; 0 when nothing was compacted.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.meta.compacted.unwrap_or(Revision(0))
    }

    /// How many keys there are.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.meta.keys
    }

    /// The bytes that keys, versions, leases and their bookkeeping take, without the overhead of the table.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.meta.bytes
    }

    /// About what it costs to read everything once: see [`budget`](super::budget).
    #[must_use]
    pub fn reading_cost(&self) -> usize {
        let cost = self.meta.bytes.saturating_add(self.meta.keys.saturating_mul(LOOK_COST as u64));
        usize::try_from(cost).unwrap_or(usize::MAX)
    }

    /// A hash over every change since the store was new. Replicas with different digests had different changes.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.meta.digest
    }

    /// The present version of a key.
    #[must_use]
    pub fn get(&self, key: &Bytes) -> Option<KeyValue> {
        self.current(key).and_then(|record| record.key_value(key.clone()))
    }

    /// Whether a read would probably wait for a disk.
    #[must_use]
    pub fn is_cold(&self) -> bool {
        self.table.is_cold()
    }

    /// Begins to fetch a key, if reading it would probably wait for a disk. Returns whether it did.
    pub fn prefetch(&self, key: &[u8]) -> bool {
        self.prefetch_as(key, |_| true)
    }

    /// The same, but a long value is fetched only if `needs_value` says so.
    pub(crate) fn prefetch_as(&self, key: &[u8], needs_value: impl Fn(&Head) -> bool + Send + 'static) -> bool {
        let is_cold = self.is_cold();
        if is_cold {
            layout::with_joined(&[layout::CURRENT], key, |at| self.table.prefetch(at, needs_value));
        }
        is_cold
    }

    /// All leases and their terms in milliseconds, by id.
    #[must_use]
    pub fn leases(&self) -> Vec<(LeaseId, i64)> {
        self.leases_from(LeaseId(i64::MIN), usize::MAX)
    }

    /// The same, but at most `len_max` leases, from an id on.
    #[must_use]
    pub fn leases_from(&self, first: LeaseId, len_max: usize) -> Vec<(LeaseId, i64)> {
        let (from, end) = (layout::lease(first), [layout::LEASE + 1]);
        let entries = self.table.range(&from, Some(&end)).take(len_max);
        entries.map(|(key, term)| (layout::split_lease(&key), decoded(term))).collect()
    }

    /// How many leases there are.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.meta.leases
    }

    /// The term of a lease in milliseconds; `None` when there is no such lease.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<i64> {
        self.table.get(&layout::lease(id)).map(decoded)
    }

    /// The raised alarms, by kind and member.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        let end = [layout::ALARM + 1];
        self.table.range(&[layout::ALARM], Some(&end)).map(|(key, _)| layout::split_alarm(&key)).collect()
    }

    /// How many keys of the span exist.
    #[must_use]
    pub fn count(&self, span: &Span) -> u64 {
        if self.visible_share().is_some() {
            return self.count_visited(span, When::Now, &mut Budget::unlimited());
        }
        self.count_stored(span)
    }

    /// The same, including keys that belong to other shards.
    pub(crate) fn count_stored(&self, span: &Span) -> u64 {
        if span.is_all() {
            return self.meta.keys;
        }
        if !T::COUNTS {
            return self.ranks.count(span, &self.present());
        }
        let bounds = Bounds::of(layout::CURRENT, span);
        self.table.count(&bounds.from, Some(&bounds.end))
    }

    /// Whether the keys are still being counted after a start or a copy. Until then, to delete or count many keys means to read them.
    #[must_use]
    pub fn is_counting(&self) -> bool {
        !T::COUNTS && self.ranks.is_partial()
    }

    /// Whether counting keys may mean looking at many of them.
    pub(crate) fn counts_slowly(&self) -> bool {
        self.visible_share().is_some() || self.is_counting()
    }

    /// Whether [`Machine::sweep`](quorate_model::Machine::sweep) has something to do.
    #[must_use]
    pub fn is_untidy(&self) -> bool {
        self.is_sweeping() || !self.range_tombstones.is_empty() || self.is_counting()
    }

    /// Counts some of the keys that [`ranks`](super::ranks) has not counted.
    pub(crate) fn count_more(&mut self) {
        if !T::COUNTS {
            let emptied = self.ranks.count_more(&Present { table: &self.table, tombstones: &self.range_tombstones });
            emptied.iter().for_each(|(from, end)| self.range_tombstones.gaps.add(from, end));
        }
    }

    /// A count may have scanned so many keys, because the ranks are partial. Adds as many keys to the ranks, so that any number of counts
    /// together look at each key only a few times.
    pub(crate) fn count_ahead(&mut self, scanned: u64) {
        let wanted = self.ranks.counted() + scanned;
        while scanned > Ranks::LOOKS && self.is_counting() && self.ranks.counted() < wanted {
            self.count_more();
        }
    }

    pub(crate) fn current(&self, key: &[u8]) -> Option<Record> {
        self.current_bytes(key).map(Record::of)
    }

    pub(crate) fn current_bytes(&self, key: &[u8]) -> Option<Bytes> {
        self.current_as(key)
    }

    pub(crate) fn current_head(&self, key: &[u8]) -> Option<Head> {
        self.current_as(key)
    }

    fn current_as<R: Reading>(&self, key: &[u8]) -> Option<R> {
        layout::with_joined(&[layout::CURRENT], key, |at| {
            let is_deleted = |version: &R| self.range_tombstones.over(at, &version.summary()).is_some();
            R::at(&self.table, at).filter(|version| self.range_tombstones.is_empty() || !is_deleted(version))
        })
    }

    /// The whole record of a present key that has this head.
    pub(crate) fn complete(&self, key: &[u8], head: Head) -> Bytes {
        if head.start.len() == head.len {
            return head.start;
        }
        layout::with_joined(&[layout::CURRENT], key, |at| self.table.get(at)).expect("the table has just had its head")
    }

    /// The version of a key that the table has as the present one, even if the key is deleted and not buried yet.
    pub(crate) fn held(&self, key: &[u8]) -> Option<Record> {
        layout::with_joined(&[layout::CURRENT], key, |at| self.table.get(at)).map(Record::of)
    }

    pub(crate) fn tombstone(&self, key: &[u8]) -> Option<Record> {
        let unburied =
            || self.held(key).map(|version| self.newest_record(key, version)).filter(|newest| newest.version.is_none());
        let buried = || layout::with_joined(&[layout::DEAD], key, |at| self.table.get(at)).map(Record::of);
        if self.range_tombstones.is_empty() { buried() } else { unburied().or_else(buried) }
    }

    pub(crate) fn change(&self, place: Place, key: &[u8]) -> Option<Record> {
        let written = layout::with_joined(&layout::change_head(place), key, |at| self.table.get(at)).map(Record::of);
        if self.range_tombstones.is_empty() {
            return written;
        }
        // The version of an unburied key may be missing among the changes, since a sweep removed it as the present one.
        written.or_else(|| self.held(key).filter(|version| version.place == place))
    }
}
