//! The store as etcd keeps it: a list of versions and deletions, ordered by revision. Snapshots hold this list, and `HashKV` hashes it.
//!
//! The list begins with the versions from before the compaction that were still valid at it. The table has those by key, so they are
//! sorted in passes of bounded memory. All changes from the compacted revision on follow, as a watch reports them.

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::Kv;
use super::budget::Budget;
use super::command::{KeyValue, Put, Refused, Revision, Span};
use super::layout::{self, Place};
use super::mvcc::Step;
use super::range::When;
use super::record::Record;
use super::table::Table;
use super::view::View;
use super::watch::{Event, EventKind, event_of};

/// The memory of one pass that sorts old versions.
const SORT_BYTES_MAX: usize = if cfg!(test) { 200 } else { 64 << 20 };
/// What a key takes there, besides its own bytes.
const SORTED_KEY_BYTES: usize = 64;

/// A version or a deletion in the history of a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryEntry {
    /// Its position among the changes of its revision, counted from 0. Below `u32::MAX`.
    pub index: u32,
    /// What happened.
    pub kind: EventKind,
    /// The version. A deletion has only the key and `mod_revision`.
    pub kv: KeyValue,
}

impl<T: Table> View<T> {
    /// Calls `see` with everything that compaction has left, in order, until `see` breaks off.
    pub fn history(&self, mut see: impl FnMut(HistoryEntry) -> ControlFlow<()>) -> ControlFlow<()> {
        self.old_versions(self.compacted(), &mut see)?;
        self.later_changes(&mut see)
    }

    /// Calls `see` with the entries that etcd's `HashKV` covers at `revision`, which is not 0. Up to the compacted revision, these are
    /// only the versions that are still valid at `revision`, unless the store has no keys then.
    ///
    /// # Errors
    /// When the revision is compacted or not reached.
    pub fn hashed_history(&self, revision: Revision, mut see: impl FnMut(HistoryEntry)) -> Result<(), Refused> {
        let compacted = self.compacted();
        let mut valid_at = compacted;
        self.visit(&Span::all(), self.when(revision)?, &mut Budget::unlimited(), &mut |_, _, _| {
            valid_at = revision;
            ControlFlow::Break(())
        });
        let mut take = |entry: HistoryEntry| {
            if entry.kv.mod_revision > revision {
                return ControlFlow::Break(());
            }
            if entry.kv.mod_revision != compacted || self.get_at(&entry.kv.key, valid_at).as_ref() == Some(&entry.kv) {
                see(entry);
            }
            ControlFlow::Continue(())
        };
        let _ = (self.old_versions(valid_at, &mut take), self.later_changes(&mut take));
        Ok(())
    }

    /// Visits the versions from before the compacted revision that are valid at a later revision.
    fn old_versions(
        &self,
        valid_at: Revision,
        see: &mut impl FnMut(HistoryEntry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let (mut from, end) = (Place::default(), Place { revision: self.compacted(), index: 0 });
        while from < end {
            let (mut oldest, mut bytes, mut until) = (BinaryHeap::<(Place, Vec<u8>)>::new(), 0, end);
            self.visit(&Span::all(), When::At(valid_at), &mut Budget::unlimited(), &mut |key, record, _| {
                if (from..until).contains(&record.place) {
                    bytes += SORTED_KEY_BYTES + key.len();
                    oldest.push((record.place, key.to_vec()));
                }
                while bytes > SORT_BYTES_MAX && oldest.len() > 1 {
                    let (place, key) = oldest.pop().expect("there are several");
                    (bytes, until) = (bytes - SORTED_KEY_BYTES - key.len(), place);
                }
                ControlFlow::Continue(())
            });
            for (place, key) in oldest.into_sorted_vec() {
                let kv = self.get_at(&Bytes::from(key), valid_at).expect("the scan of this view found the version");
                see(HistoryEntry { index: place.index, kind: EventKind::Put, kv })?;
            }
            from = until;
        }
        ControlFlow::Continue(())
    }

    /// Visits the changes from the compacted revision on. The keys of a range tombstone share one place, and get an index each here.
    fn later_changes(&self, see: &mut impl FnMut(HistoryEntry) -> ControlFlow<()>) -> ControlFlow<()> {
        let mut next = Place::default();
        self.visit_changes(Place { revision: self.compacted(), index: 0 }, &[], &mut |place, key, record| {
            let Some(record) = record else { return ControlFlow::Continue(()) };
            let Place { revision, index } = place.max(next);
            next = Place { revision, index: index + 1 };
            let Event { kind, kv, .. } = event_of(key, record);
            see(HistoryEntry { index, kind, kv })
        })
    }
}

impl<T: Table> Kv<T> {
    /// Appends an entry of another store's history, under its own revision. It must come after all earlier entries, and after the
    /// compacted revision. Its lease need not exist.
    pub fn import(&mut self, entry: HistoryEntry) {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = entry.kv;
        let place = Place { revision: mod_revision, index: entry.index };
        self.skip_to(mod_revision);
        let view = &mut self.view;
        if entry.kind == EventKind::Put {
            Step::at(view, place).put_as(&Put { lease, ..Put::new(key, value) }, Some((create_revision, version)));
        } else if Step::at(view, place).delete(&Span::Key(key.clone()), |_, _| ()) == 0
            && view.tombstone(&key).is_none()
        {
            // A deletion at the compacted revision has lost its version, but a watch from there still reports it.
            let record = Record { place, previous: None, depth: 1, version: None };
            let (at, bytes) = (layout::concat(&[layout::DEAD], &key), record.to_bytes());
            view.meta.bytes += (at.len() + bytes.len()) as u64;
            view.table.insert(at, bytes.clone());
            view.append(&key, &record, bytes);
        }
    }
}
