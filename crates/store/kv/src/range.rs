//! Ranges: reading keys at the present or an old revision.
//!
//! A read of the present is one scan. Without a sort, it only counts the keys after the limit. A read of an old revision merges the present
//! and the deleted keys in their order, and follows the history of each key back to the version at that revision.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::ControlFlow;

use bytes::{Buf as _, Bytes};

use super::budget::Budget;
use super::command::{Found, KeyValue, Range, Refused, Revision, SortOrder, SortTarget, Span};
use super::layout::{self, Bounds, CURRENT_HEAD_BYTES, Place};
use super::ranks::Ranks;
use super::record::{MILESTONE_EVERY, Record};
use super::table::{Head, Table};
use super::view::View;

/// The store looks at this many changes before it prefers to look at all keys.
const CHANGES_MIN: u64 = if cfg!(test) { 1 } else { 256 };
/// A sorted range with a limit keeps twice the limit and this many keys at a time.
const SORTED_ROOM: usize = 16;

/// When a range is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum When {
    /// At present. Changes of a step that is not finished are included.
    Now,
    /// At this revision.
    At(Revision),
}

impl Range {
    /// Whether the keys are requested in another order than the stored one.
    #[must_use]
    pub fn is_sorted(&self) -> bool {
        sorted(self).is_some()
    }

    /// How many keys the store holds in memory at most while it sorts them.
    #[must_use]
    pub fn sorted_len_max(&self) -> usize {
        self.len_max().saturating_mul(2).saturating_add(SORTED_ROOM)
    }

    fn len_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX)
    }
}

impl<T: Table> View<T> {
    /// Reads keys.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn range(&self, range: &Range) -> Result<Found, Refused> {
        Ok(self.range_for(range, Budget::unlimited())?.expect("the budget is unlimited"))
    }

    /// Reads keys; `None` if that exceeds the budget. Counting is free, so the budget bounds only the memory, and not the time.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn range_for(&self, range: &Range, mut budget: Budget) -> Result<Option<Found>, Refused> {
        let when = match self.when(range.revision)? {
            When::At(revision) if revision == self.meta.revision => When::Now, // no step is unfinished here
            when => when,
        };
        let found = if range.count_only { Some(Found::default()) } else { self.scan(range, when, &mut budget) };
        Ok(found.map(|found| self.with_count(found, range, when, &mut Budget::unlimited())))
    }

    /// Reads keys like [`View::range`] if that looks at no more than about `bytes_max` bytes of keys and values. Otherwise returns `None`.
    /// So a thread that must not be busy for long can leave a long read to others.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn range_within(&self, range: &Range, bytes_max: usize) -> Result<Option<Found>, Refused> {
        let when = self.when(range.revision)?;
        if matches!(range.span, Span::Key(_)) {
            return Ok(self.range_on(range, when, &mut Budget::unlimited()));
        }
        let is_present = when == When::Now || when == When::At(self.meta.revision);
        let is_counted = range.count_only || range.limit > 0;
        // A read of an old revision may look at many keys that it does not return.
        let is_bounded = is_present && !(is_counted && self.counts_slowly());
        Ok(if is_bounded { self.range_on(range, When::Now, &mut Budget::of(bytes_max)) } else { None })
    }

    /// Reads keys like [`View::range`], but does not count those after the limit.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn range_uncounted(&self, range: &Range) -> Result<Found, Refused> {
        let when = self.when(range.revision)?;
        Ok(self.scan(range, when, &mut Budget::unlimited()).expect("the budget is unlimited"))
    }

    /// A key as it was at a readable revision.
    pub(crate) fn get_at(&self, key: &Bytes, at: Revision) -> Option<KeyValue> {
        let newest = self.current(key).or_else(|| self.tombstone(key))?;
        self.version_at(key, newest, at, &mut Budget::unlimited())?.key_value(key.clone())
    }

    /// Whether `revision` can be read.
    pub(crate) fn when(&self, revision: Revision) -> Result<When, Refused> {
        match revision {
            Revision(0) => Ok(When::Now),
            revision if revision > self.meta.revision => Err(Refused::FutureRevision),
            revision if self.meta.compacted.is_some_and(|compacted| revision < compacted) => Err(Refused::Compacted),
            revision => Ok(When::At(revision)),
        }
    }

    /// Reads keys. `None` if that exceeds the budget.
    pub(crate) fn range_on(&self, range: &Range, when: When, budget: &mut Budget) -> Option<Found> {
        if budget.is_over() {
            return None;
        }
        let found = if range.count_only { Found::default() } else { self.scan(range, when, budget)? };
        let found = self.with_count(found, range, when, budget);
        (!budget.is_over()).then_some(found)
    }

    /// Counts the keys of the range, unless the scan has seen all of them.
    fn with_count(&self, mut found: Found, range: &Range, when: When, budget: &mut Budget) -> Found {
        if range.count_only || (found.more && sorted(range).is_none()) {
            found.count = self.count_when(&range.span, when, budget);
        }
        found
    }

    /// Finds keys, without counting those after the limit unless it sorts. `None` if that exceeds the budget.
    fn scan(&self, range: &Range, when: When, budget: &mut Budget) -> Option<Found> {
        if let Some(found) = self.queued(range, when, budget) {
            let is_within = !budget.is_over() && found.kvs.iter().try_for_each(|kv| budget.answer(kv)).is_continue();
            return is_within.then_some(found);
        }
        let sorted = sorted(range);
        let (limit, held_max) = (range.len_max(), range.sorted_len_max());
        let strips = |kv: &mut KeyValue| kv.value = Bytes::new();
        let mut kvs = Vec::new();
        let (mut more, mut seen, mut passed) = (false, 0, 0_usize);
        self.visit(&range.span, when, budget, &mut |key, record, budget| {
            seen += 1;
            if let Some(mut kv) = record.key_value(key.clone()).filter(|kv| passes(range, kv)) {
                passed += 1;
                if range.keys_only && range.sort_target != SortTarget::Value {
                    strips(&mut kv);
                }
                if let Some((target, descending)) = sorted {
                    if range.keys_only {
                        kv.key = Bytes::copy_from_slice(key); // a key from a disk shares its memory with values
                    }
                    kvs.push(kv);
                    if kvs.len() >= held_max {
                        sort(&mut kvs, target, descending, limit);
                    }
                } else if kvs.len() < limit {
                    budget.answer(&kv)?;
                    kvs.push(kv);
                } else {
                    more = true;
                }
            }
            if more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if let Some((target, descending)) = sorted {
            more = passed > limit;
            sort(&mut kvs, target, descending, limit);
            if range.keys_only {
                kvs.iter_mut().for_each(strips);
            }
            let _ = kvs.iter().try_for_each(|kv| budget.answer(kv)); // the next line checks the budget
        }
        if budget.is_over() { None } else { Some(Found { kvs, more, count: seen }) }
    }

    /// Counts the keys of a span. The number means nothing if the budget is over afterwards.
    fn count_when(&self, span: &Span, when: When, budget: &mut Budget) -> u64 {
        match when {
            _ if self.visible_share().is_some() || matches!(span, Span::Key(_)) => {
                self.count_visited(span, when, budget)
            }
            When::Now => self.count_present(span, budget),
            When::At(revision) => self.count_past(span, revision, budget),
        }
    }

    fn count_present(&self, span: &Span, budget: &mut Budget) -> u64 {
        // With a replicated budget, a member whose ranks are partial completes them as it counts: see `count_ahead`.
        if !self.counts_slowly() || budget.is_replicated() {
            let _ = budget.look_at_many(self.meta.keys.min(Ranks::LOOKS), 0);
            return self.count(span);
        }
        if budget.covers(self.meta.keys) {
            let count = self.count(span);
            let _ = budget.look_at_many(count, 0);
            return count;
        }
        let (bounds, mut count) = (Bounds::of(layout::CURRENT, span), 0);
        let _ = self.present().visit(&bounds.from, &bounds.end, &mut |_, _: Head| {
            count += 1;
            budget.look(0)
        });
        count
    }

    /// How many keys the span had at an old revision: the present number, corrected by the keys that were created and deleted since. So a
    /// client that reads page after page at one revision does not make the store look at all keys for each page.
    fn count_past(&self, span: &Span, at: Revision, budget: &mut Budget) -> u64 {
        // The table lacks the changes of unburied keys, and members differ in which keys these are.
        if budget.is_replicated() || self.range_tombstones.newest().is_some_and(|newest| newest > at) {
            return self.count_visited(span, When::At(at), budget);
        }
        let now = self.count_present(span, budget);
        let (mut created, mut deleted) = (0, 0);
        let mut changes_left = now.max(CHANGES_MIN);
        let from = layout::change_head(Place { revision: Revision(at.0 + 1), index: 0 });
        for (place, bytes) in self.table.range(&from, Some(&[layout::CHANGE + 1])) {
            if changes_left == 0 {
                return self.count_visited(span, When::At(at), budget); // there are more changes than keys
            }
            changes_left -= 1;
            if budget.look(bytes.len()).is_break() {
                return 0;
            }
            let (_, key) = layout::split_change(&place);
            if span.contains(&key) {
                let record = Record::of(bytes);
                match &record.version {
                    None => deleted += 1,
                    Some(_) if self.is_first(&key, &record) => created += 1,
                    Some(_) => {} // the key existed before
                }
            }
        }
        now + deleted - created
    }

    /// Whether a version created its key. The version must be newer than some readable revision.
    fn is_first(&self, key: &[u8], record: &Record) -> bool {
        // A key that was copied from another shard keeps its version number, which then says nothing.
        let counts_here = self.owned.is_none();
        match (&record.version, record.previous) {
            (_, None) => true,
            (Some(version), _) if counts_here => version.number == 1,
            (_, Some(previous)) => self.change(previous, key).is_none_or(|previous| previous.version.is_none()),
        }
    }

    pub(crate) fn count_visited(&self, span: &Span, when: When, budget: &mut Budget) -> u64 {
        let mut count = 0;
        self.visit(span, when, budget, &mut |_, _, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }

    /// Calls `see` with each key of `span` that existed at that time, in order, and with its version. Pays for each record that it looks
    /// at, whether `see` gets it or not, and stops when the budget is over.
    pub(crate) fn visit(
        &self,
        span: &Span,
        when: When,
        budget: &mut Budget,
        see: &mut impl FnMut(&Bytes, Record, &mut Budget) -> ControlFlow<()>,
    ) {
        if budget.is_over() {
            return;
        }
        let share = self.visible_share();
        let mut on_newest = |key: &Bytes, newest: Record| {
            let record = match when {
                When::Now if newest.version.is_none() => return budget.look_locally(0), // other members may have buried it
                When::Now => Some(newest),
                When::At(revision) => self.version_at(key, newest, revision, budget),
            };
            if let Some(record) = record {
                budget.look(key.len() + record.value_bytes())?;
                if share.is_none_or(|share| share.has(key)) {
                    see(key, record, budget)?;
                }
            }
            if budget.is_over() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        match (span, when) {
            (Span::Key(key), _) => {
                let tombstone = || if when == When::Now { None } else { self.tombstone(key) };
                if let Some(newest) = self.current(key).or_else(tombstone) {
                    // There is only one key, so it makes no difference whether `see` wants more.
                    let _ = on_newest(key, newest);
                }
            }
            (_, When::Now) => {
                let bounds = Bounds::of(layout::CURRENT, span);
                let _ = self.present().scan(&bounds.from, &bounds.end, &mut |mut key, bytes: Bytes| {
                    key.advance(CURRENT_HEAD_BYTES);
                    let has_ended = self.range_tombstones.has_ended(&bytes);
                    let version = Record::of(bytes);
                    on_newest(&key, if has_ended { self.newest_record(&key, version) } else { version })
                });
            }
            (_, When::At(_)) => self.visit_newest(span, &mut on_newest),
        }
    }

    /// Calls `see` with each present or deleted key of `span`, in order, and with its newest record.
    fn visit_newest(&self, span: &Span, see: &mut impl FnMut(&Bytes, Record) -> ControlFlow<()>) {
        let live = Bounds::of(layout::CURRENT, span);
        let dead = Bounds::of(layout::DEAD, span);
        let mut live = self.table.range(&live.from, Some(&live.end)).peekable();
        let mut dead = self.table.range(&dead.from, Some(&dead.end)).peekable();
        loop {
            let next = match (live.peek(), dead.peek()) {
                (Some((a, _)), Some((b, _))) if a[CURRENT_HEAD_BYTES..] < b[CURRENT_HEAD_BYTES..] => live.next(),
                (Some(_), None) => live.next(),
                _ => dead.next(),
            };
            let Some((key, bytes)) = next else { return };
            let key = key.slice(CURRENT_HEAD_BYTES..);
            let newest = self.newest_record(&key, Record::of(bytes));
            if see(&key, newest).is_break() {
                return;
            }
        }
    }

    /// The version of a key at a readable revision, given the key's newest record; `None` when the key did not exist, or the budget
    /// is over. Pays for the records that it does not return.
    fn version_at(&self, key: &[u8], newest: Record, at: Revision, budget: &mut Budget) -> Option<Record> {
        let mut record = newest;
        let mut steps = 0;
        while record.place.revision > at {
            // Members have different milestones if a key was created again after only some of them had swept its tombstone.
            let bytes = key.len() + record.value_bytes();
            let paid = if steps < MILESTONE_EVERY { budget.look(bytes) } else { budget.look_locally(bytes) };
            paid.continue_value()?;
            let mut previous = record.previous?;
            steps += 1;
            if steps == MILESTONE_EVERY
                && let Some(milestone) = self.first_milestone(key, at)
            {
                previous = previous.min(milestone);
            }
            // `record` has a revision after a readable one. So the version that it superseded is not forgotten. The record of a
            // milestone after a readable revision is not forgotten either.
            record = self.change(previous, key).expect("the store keeps what was superseded after a readable revision");
        }
        if record.version.is_some() {
            return Some(record);
        }
        let may_be_swept = record.place.revision <= self.compacted();
        let _ = if may_be_swept { budget.look_locally(key.len()) } else { budget.look(key.len()) };
        None
    }

    /// The place of a key's first milestone after a revision.
    pub(crate) fn first_milestone(&self, key: &[u8], after: Revision) -> Option<Place> {
        let from = layout::milestone(key, Revision(after.0 + 1));
        let end = layout::after_prefix(&from[..from.len() - 8]).expect("the first byte is not the last there is");
        let (at, index) = self.table.range(&from, Some(&end)).next()?;
        let revision = at[at.len() - 8..].try_into().expect("a milestone's key ends in eight bytes");
        let index = (*index).try_into().expect("a milestone holds four bytes");
        Some(Place { revision: Revision(u64::from_be_bytes(revision)), index: u32::from_be_bytes(index) })
    }
}

/// What to sort by, and whether the largest comes first; `None` when the stored order is the requested one.
fn sorted(range: &Range) -> Option<(SortTarget, bool)> {
    match (range.sort_target, range.sort_order) {
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => None,
        (target, order) => Some((target, order == SortOrder::Descend)),
    }
}

pub(super) fn passes(range: &Range, kv: &KeyValue) -> bool {
    let within = |revision: Revision, min: Revision, max: Revision| {
        (min.0 == 0 || revision >= min) && (max.0 == 0 || revision <= max)
    };
    within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        && within(kv.create_revision, range.min_create_revision, range.max_create_revision)
}

/// Sorts the keys and keeps the first `limit`. Equal ones are sorted by key.
fn sort(kvs: &mut Vec<KeyValue>, target: SortTarget, descending: bool, limit: usize) {
    let order = |a: &KeyValue, b: &KeyValue| {
        let order = match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        let order: Ordering = if descending { order.reverse() } else { order };
        order.then_with(|| a.key.cmp(&b.key))
    };
    if limit < kvs.len() {
        kvs.select_nth_unstable_by(limit, order);
        kvs.truncate(limit);
    }
    kvs.sort_unstable_by(order);
}
