//! What this node has just read or written of executions, so that their next steps need not read and parse it: the records for which
//! workers will soon come, and the parts of all that have some.
//!
//! A cached record may be old. That is safe, since a step counts only through its compare-and-set. A step that refuses has no such
//! write, so it is repeated on the stored record. A cached part is never wrong, since its name is its hash.
//!
//! An execution often goes on at another node, and then nobody asks for it here again. So what is cached also ages. The price: an
//! execution whose steps are minutes apart reads the parts that a step needs each time.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use quorate_states_language::execution::{Needs, PARTS_BYTES_MAX, PartId, Parts};

use crate::layout::Id;
use crate::time::sleep;
use crate::{Record, lock};

/// How many bytes the cached records have in their stored form, at most.
const BYTES_MAX: usize = 8 << 20;
/// A larger record is not cached.
const RECORD_BYTES_MAX: usize = 256 << 10;
/// How many bytes the cached parts have, at most.
const CACHED_PARTS_BYTES_MAX: usize = 2 * PARTS_BYTES_MAX;
/// What is not kept again leaves the cache after two of these at the latest.
pub(crate) const GENERATION_TIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct RecordCache {
    /// Their parts are detached, so that each byte counts once.
    records: Generations<Record, BYTES_MAX>,
    parts: Generations<Parts, CACHED_PARTS_BYTES_MAX>,
}

/// Two generations of values with their sizes. When the young one has half of the bytes, or its time is over, it replaces the old one.
#[derive(Default)]
struct Generations<T, const BYTES_MAX: usize> {
    young: HashMap<Id, (T, usize)>,
    young_bytes: usize,
    old: HashMap<Id, (T, usize)>,
}

/// Runs until the future is dropped.
pub(crate) async fn age_regularly(cache: &Mutex<RecordCache>) {
    loop {
        sleep(GENERATION_TIME).await;
        let mut cache = lock(cache);
        let outdated = (cache.records.age(), cache.parts.age());
        drop(cache); // no step waits while they are freed
        drop(outdated);
    }
}

impl RecordCache {
    pub fn keep(&mut self, record: &Record) {
        if record.stored_bytes > RECORD_BYTES_MAX {
            return;
        }
        let mut kept = Record { parts: Parts::new(), ..record.clone() };
        kept.execution.detach();
        self.records.insert(record.id, kept, record.stored_bytes);
    }

    /// Returns a record with all of its parts.
    pub fn take(&mut self, id: Id) -> Option<Record> {
        let mut record = self.records.take(id)?;
        let names = record.execution.detached(Needs::Everything);
        record.parts = self.parts(id, names.iter().copied());
        record.execution.attach(&record.parts);
        (record.parts.len() == names.len()).then_some(record)
    }

    /// Replaces the cached parts of an execution. One that has ended needs none.
    pub fn keep_parts(&mut self, record: &Record) {
        if record.parts.is_empty() || record.has_ended() {
            self.parts.take(record.id);
        } else {
            self.parts.insert(record.id, record.parts.clone(), record.part_bytes());
        }
    }

    /// Those of the parts with these names that are cached.
    pub fn parts(&self, id: Id, names: impl Iterator<Item = PartId>) -> Parts {
        let Some(cached) = self.parts.get(id) else { return Parts::new() };
        names.filter_map(|name| Some((name, cached.get(&name)?.clone()))).collect()
    }
}

impl<T, const BYTES_MAX: usize> Generations<T, BYTES_MAX> {
    fn insert(&mut self, id: Id, value: T, bytes: usize) {
        self.take(id);
        if self.young_bytes + bytes > BYTES_MAX / 2 {
            self.age();
        }
        self.young_bytes += bytes;
        self.young.insert(id, (value, bytes));
    }

    /// Begins a generation, and returns the one that has left.
    fn age(&mut self) -> HashMap<Id, (T, usize)> {
        self.young_bytes = 0;
        std::mem::replace(&mut self.old, std::mem::take(&mut self.young))
    }

    fn get(&self, id: Id) -> Option<&T> {
        self.young.get(&id).or_else(|| self.old.get(&id)).map(|(value, _)| value)
    }

    fn take(&mut self, id: Id) -> Option<T> {
        let Some((value, bytes)) = self.young.remove(&id) else { return self.old.remove(&id).map(|(value, _)| value) };
        self.young_bytes -= bytes;
        Some(value)
    }
}
