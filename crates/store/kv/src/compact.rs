//! Compaction: forgetting superseded versions.
//!
//! A compaction takes effect in one step: from then on, reads before its revision are refused. A sweep then removes the changes up to that
//! revision, a few with each later command, and more when there is time. Clients see the progress of the sweep only in the bytes in use.
//!
//! What the sweep does with a change of a key at revision R, when C is the compacted revision:
//!
//! | the change                          | R < C                         | R = C |
//! |-------------------------------------|-------------------------------|-------|
//! | the version that it superseded      | is removed                    | is removed |
//! | it is the present version           | is removed from the changes, stays as the present version | stays |
//! | it is the tombstone of a deleted key | is removed, the key is forgotten | stays |
//! | it was superseded after C           | stays until a later sweep     | stays |
//!
//! The changes at C itself stay, tombstones too, since a watch may begin at C. (etcd lost such deletes: etcd#19179.) The next compaction
//! begins with them.

use alloc::vec::Vec;

use bytes::Bytes;

use super::budget::pages;
use super::command::{Refused, Revision};
use super::derived::Derived;
use super::layout::{self, CHANGE_HEAD_BYTES, Place};
use super::record::{Reading as _, Summary};
use super::table::{Head, Table};
use super::view::View;

/// How much each command sweeps, besides twice what it writes, unless the table is cold.
/// Each change and each of its [`pages`] counts as one. Tests use a small
/// number, so that keys stay unburied for some commands.
pub(crate) const SWEPT_PER_COMMAND: u32 = if cfg!(test) { 1 } else { 8 };
/// How much is swept at once when there is time. That takes a few milliseconds.
pub(crate) const SWEPT_AT_REST: u32 = 1_000;
/// How many changes are swept at rest while the table is cold, since each takes two reads from the disk.
pub(crate) const COLD_LEN_MAX: usize = 128;

/// The next change to sweep, among the many changes of one range tombstone, which all have the same place. It is not part of the state: a
/// sweep that begins again at that place has the same result.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sweeping(Option<Bytes>);

impl<T: Table> View<T> {
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<(), Refused> {
        if self.meta.compacted.is_some_and(|compacted| revision <= compacted) {
            return Err(Refused::Compacted);
        }
        if revision > self.meta.revision {
            return Err(Refused::FutureRevision);
        }
        let kept = Place { revision: self.compacted(), index: 0 };
        if kept <= self.meta.swept {
            (self.meta.swept, self.sweeping) = (kept, Derived::default());
        }
        self.meta.compacted = Some(revision);
        Ok(())
    }

    /// Whether forgotten versions are still to be swept.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.meta.compacted.is_some_and(|compacted| self.meta.swept.revision <= compacted)
    }

    /// Whether the sweep removed the present version of a key from the changes.
    pub(crate) fn was_swept(&self, place: Place) -> bool {
        place < self.swept_before()
    }

    /// The present versions before this place are not among the changes.
    pub(crate) fn swept_before(&self) -> Place {
        self.meta.swept.min(Place { revision: self.meta.compacted.unwrap_or_default(), index: 0 })
    }

    /// Sweeps until it has passed `work_max` changes and pages. Keys that a range tombstone deleted are buried first, since that creates
    /// changes to sweep.
    pub(crate) fn sweep(&mut self, work_max: u32) {
        self.sweep_within(work_max, usize::MAX);
    }

    /// Sweeps for a few milliseconds.
    pub(crate) fn sweep_at_rest(&mut self) {
        self.sweep_within(SWEPT_AT_REST, if self.is_cold() { COLD_LEN_MAX } else { usize::MAX });
    }

    fn sweep_within(&mut self, work_max: u32, len_max: usize) {
        let mut left = self.bury_some(work_max);
        let is_due = self.is_sweeping() && self.range_tombstones.is_empty() && left > 0;
        let Some(compacted) = self.meta.compacted.filter(|_| is_due) else { return };
        let end = Place { revision: Revision(compacted.0 + 1), index: 0 };
        let last = layout::change_head(end);
        let first =
            self.sweeping.0.take().unwrap_or_else(|| Bytes::copy_from_slice(&layout::change_head(self.meta.swept)));
        // One more change is read than can be swept, so that the sweep knows where to go on.
        let (mut piece, mut read) = (Vec::new(), 0_u32);
        for (at, head) in self.table.heads(&first, Some(&last)) {
            let is_beyond = read >= left || piece.len() == len_max;
            read = read.saturating_add(1 + pages(head.len));
            piece.push((at, head));
            if is_beyond {
                break;
            }
        }
        if self.is_cold()
            && let Some((_, swept)) = piece.split_last()
        {
            swept.iter().for_each(|(at, head)| self.prefetch_for_sweep(at, head));
        }
        let mut piece = piece.into_iter();
        let mut due = piece.by_ref().take(len_max);
        while left > 0
            && let Some((at, head)) = due.next()
        {
            let ((place, key), read, before) = (layout::split_change(&at), head.len, self.meta.bytes);
            self.sweep_one(&key, &head.summary(), compacted);
            self.meta.swept = place.next();
            let freed = usize::try_from(before - self.meta.bytes).unwrap_or(usize::MAX);
            left = left.saturating_sub(1 + pages(read.max(freed)));
        }
        match piece.next().map(|(at, _)| (layout::place_of(&at), at)) {
            None => self.meta.swept = end,
            Some((place, at)) if place < self.meta.swept => {
                (self.meta.swept, self.sweeping) = (place, Sweeping(Some(at)).into());
            }
            Some(_) => {}
        }
    }

    fn prefetch_for_sweep(&self, at: &Bytes, change: &Head) {
        let (_, key) = layout::split_change(at);
        if let Some(previous) = change.summary().previous {
            layout::with_joined(&layout::change_head(previous), &key, |at| self.table.prefetch(at, |_| false));
        }
        self.prefetch_as(&key, |_| false);
    }

    fn sweep_one(&mut self, key: &Bytes, record: &Summary, compacted: Revision) {
        if let Some(previous) = record.previous {
            self.forget(previous, key);
        }
        if record.is_milestone() {
            // No readable revision is before this one, so no read needs the milestone.
            let at = layout::milestone(key, record.place.revision);
            if self.table.get(&at).is_some() {
                self.meta.bytes -= at.len() as u64 + 4;
                self.table.remove(&at);
            }
        }
        if record.place.revision == compacted {
            return;
        }
        if record.version.is_some() {
            if self.current_head(key).is_some_and(|current| current.summary().place == record.place) {
                layout::with_joined(&layout::change_head(record.place), key, |at| self.table.remove(at));
                self.meta.bytes -= (CHANGE_HEAD_BYTES + key.len()) as u64;
            }
        } else if self.tombstone(key).is_some_and(|dead| dead.place == record.place) {
            layout::with_joined(&[layout::DEAD], key, |at| self.table.remove(at));
            self.meta.bytes -= (1 + key.len()) as u64;
            self.forget(record.place, key);
        }
    }

    /// Removes one old change.
    fn forget(&mut self, place: Place, key: &Bytes) {
        layout::with_joined(&layout::change_head(place), key, |at| {
            if let Some(head) = self.table.head(at) {
                self.table.remove(at);
                self.meta.bytes -= (at.len() + head.len) as u64;
            }
        });
    }
}
