//! Range tombstones: one entry that deletes many keys at once. The keys are buried one by one afterwards.
//!
//! To bury a key means to replace its version by its own tombstone. That takes microseconds, so deleting a million keys would delay all
//! other commands for seconds. Since feature level 1, such a deletion only adds one entry to the table, with the deleted span and the place
//! of the deletion among all changes. The keys are buried later: some with each command, and more when there is time.
//!
//! | a key that is deleted and not buried yet | what happens                                                |
//! |------------------------------------------|-------------------------------------------------------------|
//! | a client reads the present               | the key does not exist                                      |
//! | a client reads an old revision, watches, or hashes | the store computes the tombstone that the key will get |
//! | a client writes the key                  | the store buries the key first                              |
//!
//! So no answer depends on how many keys are buried, and members need not agree on it. For the same reason, all keys of a range tombstone
//! have the same place. If they were numbered, a key that is written early would get another number than on other members.
//!
//! Since feature level 5, the end of a lease with many keys is a range tombstone too. Its range is the lease's list of keys, and it covers
//! each older version that has the lease. A new lease with the same id is not affected, since its versions are newer.
//!
//! Each range tombstone stands for at least [`LATER_KEYS_MIN`] keys or some megabytes, and a command buries more than it writes. So the
//! size of the store bounds their number. Rejected: a fixed bound. Members could not agree on when to refuse a deletion, and making room
//! for it would mean burying all keys of the oldest range tombstone at once. Also rejected: deleting the keys of a lease with several
//! commands, since clients of etcd rely on one revision.
//!
//! Source: RocksDB's "DeleteRange", whose range tombstones also end by compaction.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_model::Feature;
use quorate_model::Wire as _;

use super::budget::{PAGES_AT_ONCE, pages};
use super::command::{LeaseId, Revision, Span};
use super::layout::{self, Bounds, CURRENT_HEAD_BYTES, LEASED_HEAD_BYTES, Place};
use super::present::{Gaps, Present};
use super::record::{Reading, Record};
use super::table::{Head, Table, decoded};
use super::view::View;

/// Fewer keys are buried at once. Tests use a small number, so that they have range tombstones.
pub(crate) const KEYS_MIN: u64 = if cfg!(test) { 2 } else { 1_000 };
/// The same for the later deletions of a transaction, once its changes add up to [`KEYS_MIN`].
const LATER_KEYS_MIN: u64 = if cfg!(test) { 1 } else { 100 };
/// How many spans of at least [`LATER_KEYS_MIN`] keys one transaction may delete. A smaller span counts in proportion.
const SPANS_MAX: usize = 256;
/// How many keys are read at once to be buried.
const PIECE_LEN: u32 = 1_000;

/// To read a fresh key of a gap is worth passing the marks of about this many buried keys.
const BURIED_PER_FRESH: u64 = if cfg!(test) { 1 } else { 64 };
/// How many gaps are kept when all their keys are buried.
const GAPS_MAX: usize = 4_096;

/// Keys that were deleted together, of which some are not buried yet.
#[derive(Clone, Debug)]
struct RangeTombstone {
    place: Place,
    /// The lease that has ended; `None` if a span was deleted.
    lease: Option<LeaseId>,
    /// The part of the table that may name unburied keys begins here, and ends before `end`: `k` entries for a lease, else `c` entries.
    from: Bytes,
    end: Bytes,
}

impl RangeTombstone {
    fn of_span(place: Place, span: &Span) -> Self {
        let Bounds { from, end } = Bounds::of(layout::CURRENT, span);
        Self { place, lease: None, from: from.into(), end: end.into() }
    }

    fn of_lease(place: Place, lease: LeaseId) -> Self {
        let Bounds { from, end } = Bounds::of_lease(lease, &[]);
        Self { place, lease: Some(lease), from: from.into(), end: end.into() }
    }

    /// Its own key in the table.
    fn at(&self) -> [u8; layout::CHANGE_HEAD_BYTES] {
        if self.lease.is_some() { layout::lease_tombstone(self.place) } else { layout::range_tombstone(self.place) }
    }

    /// Where a key is in its part of the table.
    fn entry_of(&self, key: &[u8]) -> Bytes {
        match self.lease {
            Some(lease) => layout::concat(&layout::leased_head(lease), key),
            None => layout::concat(&[layout::CURRENT], key),
        }
    }

    /// The keys in its part of the table from a key on, with the versions that the table has. It does not cover all of them.
    fn held<T: Table>(&self, from: &[u8], table: &T) -> impl Iterator<Item = (Bytes, Bytes)> {
        table.range(from, Some(&self.end)).map(move |(at, value)| {
            if self.lease.is_none() {
                return (at.slice(CURRENT_HEAD_BYTES..), value);
            }
            let key = at.slice(LEASED_HEAD_BYTES..);
            let version = layout::with_joined(&[layout::CURRENT], &key, |at| table.get(at));
            (key, version.expect("the table has each key of a lease"))
        })
    }
}

/// All range tombstones of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeTombstones {
    /// The oldest comes first.
    all: Arc<VecDeque<RangeTombstone>>,
    /// Those of leases once more, by lease.
    ended: Arc<BTreeSet<(LeaseId, Place)>>,
    /// They include the span of each range tombstone.
    pub gaps: Gaps,
    /// How many keys were buried since the gaps were last forgotten.
    buried: u64,
}

impl RangeTombstones {
    /// The range tombstones in the table.
    pub fn read<T: Table>(table: &T) -> Self {
        let entries = table.range(&[layout::RANGE_TOMBSTONE], Some(&[layout::LEASE_TOMBSTONE + 1]));
        let mut all: Vec<_> = entries
            .map(|(at, value)| match at[0] {
                layout::RANGE_TOMBSTONE => RangeTombstone::of_span(layout::place_of(&at), &decoded(value)),
                _ => RangeTombstone::of_lease(layout::place_of(&at), decoded(value)),
            })
            .collect();
        all.sort_by_key(|tombstone| tombstone.place);
        let oldest_span = all.iter().find(|tombstone| tombstone.lease.is_none()).map(|tombstone| tombstone.place);
        let mut tombstones = Self::default();
        all.into_iter().for_each(|tombstone| tombstones.add(tombstone));
        let Some(oldest) = oldest_span else { return tombstones };
        // Nothing is swept while there are range tombstones, so the later changes name all fresh keys.
        for (change, _) in table.heads(&layout::change_head(oldest.next()), Some(&[layout::CHANGE + 1])) {
            let at = layout::concat(&[layout::CURRENT], &layout::split_change(&change).1);
            if tombstones.gaps.has(&at)
                && table.head(&at).is_some_and(|version| tombstones.over(&at, &version.summary()).is_none())
            {
                tombstones.gaps.key_written(&at);
            }
        }
        tombstones
    }

    /// Whether all deleted keys are buried.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The revision of the newest range tombstone.
    pub fn newest(&self) -> Option<Revision> {
        self.all.back().map(|tombstone| tombstone.place.revision)
    }

    fn add(&mut self, tombstone: RangeTombstone) {
        match tombstone.lease {
            Some(lease) => {
                Arc::make_mut(&mut self.ended).insert((lease, tombstone.place));
            }
            None => self.gaps.add(&tombstone.from, &tombstone.end),
        }
        Arc::make_mut(&mut self.all).push_back(tombstone);
    }

    /// The place at which the version of a key was deleted that the table still has; `None` if it was not deleted.
    pub fn over<V>(&self, at: &[u8], version: &Record<V>) -> Option<Place> {
        let covers = |it: &&RangeTombstone| version.place < it.place && it.from <= *at && *at < it.end;
        let by_span = if self.gaps.has(at) { self.all.iter().find(covers).map(|it| it.place) } else { None };
        by_span.into_iter().chain(self.end_of_lease(version)).min()
    }

    /// Whether the lease of a version that the table still has has ended.
    pub fn has_ended(&self, version: &impl Reading) -> bool {
        !self.ended.is_empty() && self.end_of_lease(&version.summary()).is_some()
    }

    fn end_of_lease<V>(&self, version: &Record<V>) -> Option<Place> {
        let (lease, place) = self.ended.range((version.lease(), version.place)..).next()?;
        (*lease == version.lease()).then_some(*place)
    }

    /// The table has a new version of a key.
    pub fn key_written(&mut self, at: &[u8]) {
        if !self.gaps.is_empty() {
            self.gaps.key_written(at);
            self.forget_useless_gaps();
        }
    }

    fn remove_oldest(&mut self) {
        let oldest = Arc::make_mut(&mut self.all).pop_front();
        if let Some(RangeTombstone { lease: Some(lease), place, .. }) = oldest {
            Arc::make_mut(&mut self.ended).remove(&(lease, place));
        }
        self.forget_useless_gaps();
    }

    /// When all keys are buried, the gaps are kept only as long as they make reads faster.
    fn forget_useless_gaps(&mut self) {
        let are_useful = self.gaps.fresh_len() * BURIED_PER_FRESH < self.buried && self.gaps.len() <= GAPS_MAX;
        if self.is_empty() && !are_useful {
            (self.gaps, self.buried) = (Gaps::default(), 0);
        }
    }
}

impl<T: Table> View<T> {
    /// The present versions of the store.
    pub(crate) fn present(&self) -> Present<'_, T> {
        Present { table: &self.table, tombstones: &self.range_tombstones }
    }

    /// The newest record of a key, given the version that the table has: that version, or the tombstone that it will get.
    pub(crate) fn newest_record(&self, key: &[u8], version: Record) -> Record {
        if version.version.is_none() {
            return version; // the key was buried before, and no range tombstone deletes it again
        }
        let over = layout::with_joined(&[layout::CURRENT], key, |at| self.range_tombstones.over(at, &version));
        over.map_or(version.clone(), |place| version.tombstone(place))
    }

    /// How many keys the span has, if they are too many to be buried at once by a step that has made `changes` already.
    pub(crate) fn many(&self, span: &Span, changes: u32) -> Option<u64> {
        // A sweep deletes the keys that belong to other shards.
        let needed = if self.visible_share().is_none() { Feature::RangeTombstones } else { Feature::LeaseTombstones };
        if matches!(span, Span::Key(_)) || !needed.is_on(self.level()) {
            return None;
        }
        let count = self.count_stored(span);
        let are_many = count >= LATER_KEYS_MIN && count + u64::from(changes) >= KEYS_MIN;
        (are_many || (Feature::LeaseTombstones.is_on(self.level()) && count > 1 && self.has_large_values(span)))
            .then_some(count)
    }

    /// Whether the values of the span are too large to be read at once.
    fn has_large_values(&self, span: &Span) -> bool {
        let (Bounds { from, end }, mut read) = (Bounds::of(layout::CURRENT, span), 0);
        let visited = self.present().visit(&from, &end, &mut |_, version: Head| {
            read += pages(version.summary().value_bytes()); // the rest of a record may differ between members
            if read > PAGES_AT_ONCE { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        visited.is_break()
    }

    /// Whether one transaction may delete all these spans. That depends only on the present keys, so all members agree.
    pub(crate) fn can_delete_at_once(&self, spans: &[&Span]) -> bool {
        let len_max = LATER_KEYS_MIN as usize;
        let mut lens = spans.iter().map(|span| {
            let Bounds { from, end } = Bounds::of(layout::CURRENT, span);
            self.present().first(&from, &end, len_max).len()
        });
        spans.len() <= SPANS_MAX || lens.try_fold(SPANS_MAX * len_max, usize::checked_sub).is_some()
    }

    /// Deletes all `count` keys of the span with a range tombstone.
    pub(crate) fn erase(&mut self, place: Place, span: &Span, count: u64) {
        let (at, value) = (layout::range_tombstone(place), span.to_bytes());
        self.meta.digest = super::hash::fold_bytes(self.meta.digest, &[&at[..], &value].concat());
        self.meta.bytes += (at.len() + value.len()) as u64;
        self.meta.keys -= count;
        self.ranks.cut(span, &Present { table: &self.table, tombstones: &self.range_tombstones });
        self.queues.forget(span);
        self.table.insert_at(&at, value);
        self.range_tombstones.add(RangeTombstone::of_span(place, span));
        // A table that counts its keys would also count unburied ones.
        while T::COUNTS && !self.range_tombstones.is_empty() {
            self.bury_some(PIECE_LEN);
        }
    }

    /// Deletes all keys of a lease with a range tombstone, and returns how many. They lie from `first` to before `end`.
    pub(crate) fn erase_leased(&mut self, place: Place, lease: LeaseId, first: &Bytes, end: &Bytes) -> u64 {
        let uncounted = self.ranks.uncounted().map_or(0, |from| self.present_lease_keys(lease, from).count() as u64);
        let (counted, emptied) = self.ranks.cut_lease(lease, first, end);
        let count = counted + uncounted;
        if count == 0 {
            return 0; // earlier range tombstones cover them all
        }
        let (at, value) = (layout::lease_tombstone(place), lease.0.to_bytes());
        self.meta.bytes += (at.len() + value.len()) as u64;
        self.meta.keys -= count;
        self.queues.forget(&Span::Range(first.clone(), end.clone()));
        self.table.insert_at(&at, value);
        self.range_tombstones.add(RangeTombstone::of_lease(place, lease));
        emptied.iter().for_each(|(from, end)| self.range_tombstones.gaps.add(from, end));
        count
    }

    /// Buries some deleted keys. Each key that it looks at and each of its [`pages`] is one unit of work. Stops as soon as it has done
    /// `work_max`, and returns how much is left of that.
    pub(crate) fn bury_some(&mut self, work_max: u32) -> u32 {
        let mut left = work_max;
        while left > 0
            && let Some(oldest) = self.range_tombstones.all.front().cloned()
        {
            let mut piece = Vec::new();
            for (key, version) in oldest.held(&oldest.from, &self.table) {
                left = left.saturating_sub(1 + pages(version.len()));
                piece.push((key, version));
                if left == 0 {
                    break;
                }
            }
            let next = piece.last().filter(|_| left == 0).map(|(key, _)| oldest.entry_of(&[key, &b"\0"[..]].concat()));
            for (key, version) in piece {
                if Record::place_of(&version) < oldest.place {
                    self.bury(&key, version, oldest.place);
                    self.range_tombstones.buried += 1;
                }
            }
            match next {
                Some(next) => Arc::make_mut(&mut self.range_tombstones.all)[0].from = next,
                None => {
                    self.forget_range_tombstone(&oldest);
                    left -= 1;
                }
            }
        }
        left
    }

    /// Removes the oldest range tombstone, whose keys are all buried.
    fn forget_range_tombstone(&mut self, oldest: &RangeTombstone) {
        self.range_tombstones.remove_oldest();
        let at = oldest.at();
        let value = self.table.get(&at).map_or(0, |value| value.len());
        self.meta.bytes -= (at.len() + value) as u64;
        self.table.remove(&at);
    }

    /// Buries a key that is about to be written, if it is deleted and not buried yet.
    pub(crate) fn bury_if_deleted(&mut self, key: &Bytes) {
        if self.range_tombstones.is_empty() {
            return;
        }
        let at = layout::concat(&[layout::CURRENT], key);
        if let Some(version) = self.table.head(&at)
            && let Some(place) = self.range_tombstones.over(&at, &version.summary())
        {
            self.bury(key, self.complete(key, version), place);
        }
    }

    /// Calls `see` with all changes in order, from that of a key at a place on: those in the table, and those of unburied keys.
    /// It also calls `see`, without a record, for each key that it looks at in vain, so that `see` can bound the work.
    pub(crate) fn visit_changes(
        &self,
        from: Place,
        key: &[u8],
        see: &mut impl FnMut(Place, Bytes, Option<Record>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut begin = layout::concat(&layout::change_head(from), key);
        for tombstone in self.range_tombstones.all.iter().filter(|it| it.place >= from) {
            let first = Bytes::copy_from_slice(&layout::change_head(tombstone.place));
            let after = if tombstone.place == from { key } else { &[] };
            if begin < first {
                self.visit_written(&begin, &first, see)?;
            }
            self.visit_buried(tombstone, after, see)?;
            begin = Bytes::copy_from_slice(&layout::change_head(tombstone.place.next()));
        }
        self.visit_written(&begin, &[layout::CHANGE + 1], see)
    }

    fn visit_written(
        &self,
        from: &[u8],
        end: &[u8],
        see: &mut impl FnMut(Place, Bytes, Option<Record>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.table.range(from, Some(end)).try_for_each(|(at, record)| {
            let (place, key) = layout::split_change(&at);
            see(place, key, Some(Record::of(record)))
        })
    }

    /// Visits the tombstones of one range tombstone, from a key on, whether the keys are buried or not.
    fn visit_buried(
        &self,
        tombstone: &RangeTombstone,
        key: &[u8],
        see: &mut impl FnMut(Place, Bytes, Option<Record>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let place = tombstone.place;
        let (first, behind) = (layout::concat(&layout::change_head(place), key), layout::change_head(place.next()));
        let from = tombstone.entry_of(key).max(tombstone.from.clone());
        let mut written = self
            .table
            .range(&first, Some(&behind))
            .map(|(at, record)| (layout::split_change(&at).1, record))
            .peekable();
        for (key, version) in tombstone.held(&from, &self.table) {
            while let Some((key, record)) = written.next_if(|(before, _)| *before < key) {
                see(place, key, Some(Record::of(record)))?;
            }
            // If it was written since, its tombstone is in `written`.
            let newest = self.newest_record(&key, Record::of(version));
            see(place, key, Some(newest).filter(|newest| newest.place == place))?;
        }
        written.try_for_each(|(key, record)| see(place, key, Some(Record::of(record))))
    }
}
