//! Watching: all changes since any revision that is not compacted, in order.
//!
//! [`View::changes`] is one scan over the changes from the watcher's revision to the view's, and a hub can run it at any time. So no
//! watcher waits for a periodic scan. (etcd scans every 100 ms, which makes its locks slow.)

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_model::{wire_enum, wire_struct};

use super::command::{KeyValue, Refused, Revision};
use super::layout::Place;
use super::record::Record;
use super::table::Table;
use super::view::View;

/// What happened to a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum EventKind {
    /// It was written.
    Put,
    /// It was deleted.
    Delete,
}

/// One change of one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The key after the change. If it was deleted, only the key and its last revision are set.
    pub kv: KeyValue,
    /// The key before the change, if that version is not compacted. [`View::with_previous`] fills this in.
    pub prev_kv: Option<KeyValue>,
}

wire_enum! { EventKind, "kind of event", 0 => Put, 1 => Delete, }

wire_struct!(Event { kind, kv, prev_kv });

/// The changes of one revision. There are no events if all changed keys are in another shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Change {
    /// The revision.
    pub revision: Revision,
    /// What happened, in that order.
    pub events: Vec<Event>,
}

/// Some of the changes of one revision, in their order. A part that is not the last took long to find, even if it has no events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// The events, and their revision.
    pub change: Change,
    /// Whether these are the last events of that revision.
    pub is_last: bool,
}

/// The changes of a view, revision after revision.
#[derive(Clone, Debug)]
pub struct Changes<T> {
    view: View<T>,
    /// The place and the key of the next change to read.
    next: (Place, Bytes),
    /// Changes that were read ahead, so that not every revision costs a search.
    ahead: VecDeque<Part>,
}

/// How many changed keys are read ahead if they belong to several revisions.
const AHEAD_MAX: usize = 64;
/// How many changes of one revision are read together. Each key of a lease costs a search, and a write waits for several parts.
const PART_LEN_MAX: usize = if cfg!(test) { 2 } else { 512 };

impl<T: Table> View<T> {
    /// The changes from the revision `from` to the view's own. If `from` is 0, they begin at the compacted revision.
    ///
    /// # Errors
    /// When `from` is compacted. [`View::compacted`] is the first revision that works. A future revision has no changes yet.
    pub fn changes(&self, from: Revision) -> Result<Changes<T>, Refused> {
        let compacted = self.compacted();
        let next = if from == Revision(0) { compacted } else { from };
        if next < compacted {
            return Err(Refused::Compacted);
        }
        let next = (Place { revision: next, index: 0 }, Bytes::new());
        Ok(Changes { view: self.clone(), next, ahead: VecDeque::new() })
    }

    /// Adds the previous version of the key to the event, unless the event created the key or that version is compacted.
    #[must_use]
    pub fn with_previous(&self, mut event: Event) -> Event {
        let (mod_revision, version) = (event.kv.mod_revision, event.kv.version);
        // The previous version can be read only if the previous revision can. A first version has no previous one.
        let readable = self.meta.compacted.is_none_or(|compacted| mod_revision > compacted);
        if readable && !(event.kind == EventKind::Put && version == 1) {
            let before = Revision(mod_revision.0 - 1);
            event.prev_kv = self.get_at(&event.kv.key, before);
        }
        event
    }
}

impl<T: Table> Changes<T> {
    /// The next changes of one revision, of which there may be more. Looks only at a bounded number of changes.
    pub fn next_part(&mut self) -> Option<Part> {
        if self.ahead.is_empty() && self.next.0.revision <= self.view.meta.revision {
            self.read_ahead();
        }
        self.ahead.pop_front()
    }

    fn read_ahead(&mut self) {
        let (view, ahead, mut read) = (&self.view, &mut self.ahead, 0);
        let mut next = (Place { revision: Revision(view.meta.revision.0 + 1), index: 0 }, Bytes::new());
        let (from, key) = &self.next;
        let _ = view.visit_changes(*from, key, &mut |place, key, record| {
            let is_same = ahead.back().is_some_and(|part| part.change.revision == place.revision);
            let event = || record.filter(|_| view.reports(&key)).map(|record| event_of(key.clone(), record));
            match ahead.back_mut() {
                Some(part) if is_same && read < PART_LEN_MAX => part.change.events.extend(event()),
                Some(part) if is_same || read >= AHEAD_MAX => {
                    (part.is_last, next) = (!is_same, (place, key.clone()));
                    return ControlFlow::Break(());
                }
                _ => {
                    let events = event().into_iter().collect();
                    ahead.push_back(Part { change: Change { revision: place.revision, events }, is_last: true });
                }
            }
            read += 1;
            ControlFlow::Continue(())
        });
        self.next = next;
    }
}

impl<T: Table> Iterator for Changes<T> {
    type Item = Change;

    fn next(&mut self) -> Option<Change> {
        let Part { mut change, mut is_last } = self.next_part()?;
        while !is_last {
            let part = self.next_part().expect("the revision has more changes");
            change.events.extend(part.change.events);
            is_last = part.is_last;
        }
        Some(change)
    }
}

pub(crate) fn event_of(key: Bytes, record: Record) -> Event {
    let mod_revision = record.place.revision;
    match record.key_value(key.clone()) {
        Some(kv) => Event { kind: EventKind::Put, kv, prev_kv: None },
        None => {
            let kv = KeyValue { key, mod_revision, ..KeyValue::default() };
            Event { kind: EventKind::Delete, kv, prev_kv: None }
        }
    }
}

/// The record that `record` superseded, if it is not forgotten.
pub(crate) fn tail_of<T: Table>(view: &View<T>, key: &[u8], record: &Record) -> Option<Record> {
    record.previous.and_then(|previous| view.change(previous, key))
}
