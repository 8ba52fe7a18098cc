//! Multi-version concurrency control: every change creates new versions at a new revision, and old versions stay readable.
//!
//! A [`Step`] is one change of the store, of one or many keys, at one revision. It begins only when it is certain to succeed, so it can
//! not be undone.
//!
//! | change                  | effect on the table (see [`layout`])                                    |
//! |-------------------------|-------------------------------------------------------------------------|
//! | put of an existing key  | `c` replaced, `r` appended                                              |
//! | put of a new key        | `c` inserted, `r` appended, the `d` of a deleted predecessor removed    |
//! | delete                  | `c` removed, `d` inserted, `r` appended                                 |
//! | delete of many keys     | a [range tombstone](super::range_tombstone), and the same later         |
//!
//! Every 16th change of a key also adds a milestone, and a change of its lease changes the lease's `k` entries. A compaction may remove a
//! present version from `r`, since `c` has it too. Such a version goes back into `r` when it is superseded.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_model::Feature;

use super::budget::Budget;
use super::command::{Delete, KeyValue, LeaseId, Put, Revision, Span};
use super::layout::{self, Bounds, Place};
use super::present::Present;
use super::range::When;
use super::ranks::Counted;
use super::record::{Reading, Record, Version};
use super::table::{Head, Table};
use super::view::View;

/// How many keys are read at once before they are deleted.
const DELETED_AT_ONCE: usize = 256;

/// One change of the store in the making.
pub(crate) struct Step<'a, T: Table> {
    pub view: &'a mut View<T>,
    /// The revision of the change.
    pub at: Revision,
    /// The index of the next change. A range tombstone may take many.
    changes: u32,
    /// How many versions and tombstones of single keys were written.
    written: u32,
}

impl<'a, T: Table> Step<'a, T> {
    pub fn begin(view: &'a mut View<T>) -> Self {
        let at = Revision(view.meta.revision.0 + 1);
        Self { view, at, changes: 0, written: 0 }
    }

    /// A change whose place another store has chosen. The caller sets the revision instead of finishing the step.
    pub fn at(view: &'a mut View<T>, place: Place) -> Self {
        Self { view, at: place.revision, changes: place.index, written: 0 }
    }

    /// Ends the change. From now on readers see it. Returns how many keys it changed one by one.
    pub fn finish(self) -> u32 {
        if self.changes > 0 {
            let follows = self.at.0 == self.view.meta.revision.0 + 1;
            assert!(follows, "each change has the revision right after the one before");
            self.view.meta.revision = self.at;
        }
        self.written
    }

    /// Whether a change was made.
    pub fn has_changed(&self) -> bool {
        self.changes > 0
    }

    /// Writes a key, and returns the record that it replaces if `put` asks for that. The lease must exist; so must the key if its value or lease is to be kept.
    pub fn put(&mut self, put: &Put) -> Option<Record> {
        self.put_as(put, None)
    }

    /// Writes a key that was created at the revision `was.0` in another store, and has the version `was.1`.
    pub fn put_as(&mut self, put: &Put, was: Option<(Revision, u64)>) -> Option<Record> {
        let key = &put.key;
        self.view.bury_if_deleted(key);
        let head = self.view.current_head(key);
        let old = head.as_ref().map(Reading::summary);
        let old_bytes = head.filter(self.view.needs_old_value(put)).map(|head| self.view.complete(key, head));
        let replaced = old_bytes.clone().map(Record::of);
        let old_version = old.as_ref().and_then(|old| old.version.as_ref());
        let old_lease = old_version.map_or(LeaseId(0), |version| version.lease);
        let kept = replaced.as_ref().and_then(|old| old.version.as_ref()).filter(|_| put.ignore_value);
        let value = kept.map_or(&put.value, |version| &version.value).clone();
        let lease = if put.ignore_lease && old_version.is_some() { old_lease } else { put.lease };
        let create = old_version.map_or(self.at, |version| version.create);
        let number = old_version.map_or(1, |version| version.number + 1);
        let former = if old.is_none() { self.view.tombstone(key).map(|dead| dead.summary()) } else { None };
        let before = old.as_ref().or(former.as_ref());
        let made = was.map_or(create, |(create, _)| create.min(self.at));
        let record = Record {
            place: self.next_place(),
            previous: before.map(|before| before.place),
            depth: before.map_or(1, |before| before.depth + 1),
            version: Some(Version { create: made, number: was.map_or(number, |(_, number)| number), lease, value }),
        };
        let bytes = record.to_bytes();

        let meta = &mut self.view.meta;
        meta.bytes += bytes.len() as u64;
        if old.is_none() {
            meta.bytes += (layout::CURRENT_HEAD_BYTES + key.len()) as u64;
            meta.keys += 1;
        }
        if let (Some(old), Some(old_bytes)) = (&replaced, old_bytes) {
            self.view.supersede(key, old, old_bytes);
        }
        if former.is_some() {
            layout::with_joined(&[layout::DEAD], key, |at| self.view.table.remove(at));
            self.view.meta.bytes -= (1 + key.len()) as u64;
        }
        let view = &mut *self.view;
        layout::with_joined(&[layout::CURRENT], key, |at| {
            view.table.insert_at(at, bytes.clone());
            view.range_tombstones.key_written(at);
        });
        view.queues.insert(key, old_version.map(|version| version.create), made);
        let before_bytes = old.as_ref().map_or(0, |old| key.len() + old.value_bytes());
        view.queues.resize(key, before_bytes, key.len() + record.value_bytes());
        let present = Present { table: &view.table, tombstones: &view.range_tombstones };
        view.ranks.insert(key, old.as_ref().map(Counted::of), Counted::of(&record.summary()), &present);
        self.count_in(key, &record);
        self.view.append(key, &record, bytes);
        if old_lease != lease {
            self.view.detach(old_lease, key);
            self.view.attach(lease, key);
        }
        replaced.filter(|_| put.prev_kv)
    }

    /// Writes a key, and returns the old one if `put` asks for it. See [`Step::put`].
    pub fn put_and_answer(&mut self, put: &Put, budget: &mut Budget) -> Option<KeyValue> {
        self.put(put)?.key_value(put.key.clone()).filter(|kv| budget.read(kv).is_continue())
    }

    /// Deletes keys, and returns how many. If `delete` asks for the old ones and the budget suffices, it returns them too.
    pub fn delete_and_answer(&mut self, delete: &Delete, budget: &mut Budget) -> (u64, Vec<KeyValue>) {
        let mut gone = Vec::new();
        if let Some(count) = self.view.many(&delete.span, self.changes) {
            if delete.prev_kv {
                self.view.visit(&delete.span, When::Now, budget, &mut |key, record, budget| {
                    let kv = record.key_value(key.clone()).expect("a present record has a version");
                    budget.answer(&kv)?;
                    gone.push(kv);
                    ControlFlow::Continue(())
                });
            }
            let place = self.next_place();
            self.view.erase(place, &delete.span, count);
            if Feature::EtcdIndexes.is_on(self.view.level()) {
                // Later changes of this revision get the indexes that they have in etcd, which `HashKV` covers.
                let end = u32::try_from(u64::from(place.index) + count);
                self.changes = end.expect("a store holds fewer than 2^32 keys");
            }
            return (count, gone);
        }
        let count = self.delete(&delete.span, |key, record| {
            if delete.prev_kv && !budget.is_over() {
                gone.extend(record.key_value(key).filter(|kv| budget.read(kv).is_continue()));
            }
        });
        (count, gone)
    }

    /// Deletes keys, and returns how many. Calls `see` with each key and its old record, in order.
    pub fn delete(&mut self, span: &Span, mut see: impl FnMut(Bytes, Record)) -> u64 {
        if let Span::Key(key) = span {
            let Some(bytes) = self.view.current_bytes(key) else { return 0 };
            let old = self.bury(key, bytes);
            see(key.clone(), old);
            return 1;
        }
        let Bounds { mut from, end } = Bounds::of(layout::CURRENT, span);
        let mut count = 0;
        // Piece by piece, since the keys may need more memory than there is.
        loop {
            let mut piece: Vec<(Bytes, Bytes)> = Vec::new();
            let _ = self.view.present().visit(&from, &end, &mut |at, bytes| {
                piece.push((at, bytes));
                if piece.len() < DELETED_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            let Some((last, _)) = piece.last() else { return count };
            from = [&last[..], b"\0"].concat();
            count += piece.len() as u64;
            for (at, bytes) in piece {
                let key = at.slice(layout::CURRENT_HEAD_BYTES..);
                let old = self.bury(&key, bytes);
                see(key, old);
            }
        }
    }

    fn bury(&mut self, key: &Bytes, old_bytes: Bytes) -> Record {
        let place = self.next_place();
        let old = self.view.delete_present(key, old_bytes, place);
        self.count_in(key, &old.clone().tombstone(place));
        old
    }

    fn next_place(&mut self) -> Place {
        let place = Place { revision: self.at, index: self.changes };
        self.changes = self.changes.checked_add(1).expect("a store holds fewer than 2^32 keys");
        place
    }

    fn count_in(&mut self, key: &[u8], record: &Record) {
        self.written += 1;
        let meta = &mut self.view.meta;
        meta.digest = super::hash::fold(meta.digest, super::hash::of_record(key, record));
    }
}

impl<T: Table> View<T> {
    /// Begins to fetch what `put` will read.
    pub(crate) fn prefetch_for(&self, put: &Put) {
        self.prefetch_as(&put.key, self.needs_old_value(put));
    }

    /// Whether `put` reads more than the head of the version that it replaces.
    fn needs_old_value(&self, put: &Put) -> impl Fn(&Head) -> bool + use<T> {
        let (is_wanted, swept_before) = (put.prev_kv || put.ignore_value, self.swept_before());
        move |old| is_wanted || Record::place_of(&old.start) < swept_before
    }

    /// Deletes a present key and buries it at once. Returns its version.
    pub(crate) fn delete_present(&mut self, key: &Bytes, old_bytes: Bytes, place: Place) -> Record {
        let old = self.bury(key, old_bytes, place);
        self.ranks.remove(key, Counted::of(&old.summary()));
        self.queues.remove(key, old.version.as_ref().expect("a buried key had a version").create);
        self.queues.resize(key, key.len() + old.value_bytes(), 0);
        self.meta.keys -= 1;
        old
    }

    /// Replaces the version that the table has as the present one by a tombstone, and returns it.
    pub(crate) fn bury(&mut self, key: &Bytes, old_bytes: Bytes, place: Place) -> Record {
        let old = Record::of(old_bytes.clone());
        let record = old.clone().tombstone(place);
        let bytes = record.to_bytes();
        self.supersede(key, &old, old_bytes);
        layout::with_joined(&[layout::CURRENT], key, |at| {
            self.table.remove(at);
            self.range_tombstones.gaps.key_removed(at);
        });
        layout::with_joined(&[layout::DEAD], key, |at| self.table.insert_at(at, bytes.clone()));
        self.meta.bytes += bytes.len() as u64; // the key moves from `c` to `d`
        self.append(key, &record, bytes);
        self.detach(old.lease(), key);
        old
    }

    pub(crate) fn append(&mut self, key: &[u8], record: &Record, bytes: Bytes) {
        self.meta.bytes += (layout::CHANGE_HEAD_BYTES + key.len()) as u64;
        layout::with_joined(&layout::change_head(record.place), key, |at| self.table.insert_at(at, bytes));
        if record.is_milestone() {
            let at = layout::milestone(key, record.place.revision);
            self.meta.bytes += at.len() as u64 + 4;
            self.table.insert(at, Bytes::copy_from_slice(&record.place.index.to_be_bytes()));
        }
    }

    /// Turns the present version into an old one.
    fn supersede(&mut self, key: &[u8], old: &Record, old_bytes: Bytes) {
        if self.was_swept(old.place) {
            self.meta.bytes += (layout::CHANGE_HEAD_BYTES + key.len()) as u64;
            layout::with_joined(&layout::change_head(old.place), key, |at| self.table.insert_at(at, old_bytes));
        }
    }

    fn attach(&mut self, lease: LeaseId, key: &[u8]) {
        if lease != LeaseId(0) {
            self.meta.bytes += (layout::LEASED_HEAD_BYTES + key.len()) as u64;
            layout::with_joined(&layout::leased_head(lease), key, |at| self.table.insert_at(at, Bytes::new()));
        }
    }

    fn detach(&mut self, lease: LeaseId, key: &[u8]) {
        if lease != LeaseId(0) {
            layout::with_joined(&layout::leased_head(lease), key, |at| self.table.remove(at));
            self.meta.bytes -= (layout::LEASED_HEAD_BYTES + key.len()) as u64;
        }
    }
}
