//! A table on disk. Changes that are not on disk are in memory.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use quorate_kv::{Head, Overlay, Table};
use quorate_runtime::host::StoreFailure;

use super::engine_snapshot::{EngineSnapshot, entry_bounds, entry_key};
use super::flusher::{Flusher, Layer, Marker, StoredTable};
use super::generations::Generations;
use super::long_values::Stored;
use super::merge::{BoxedSource, Merge, changes_of};
use super::resident::{Allowance, Resident};
use super::{ENTRY_PREFIX, KEY_BYTES_MAX, prefetch};

/// The most checkpoints that wait in memory. If so many are waiting, the next one is skipped, and the one after it contains its changes.
const LAYER_COUNT_MAX: usize = 4;

/// The approximate size of the parts in which an incoming copy is written to disk.
pub const COPY_PART_BYTES: usize = 16 << 20;
/// The first entry of a range is searched in all runs, which takes about as long as so many reads of a key.
const READS_PER_SEEK: u32 = 4;

/// A table that is larger than memory. A clone is a snapshot of it.
#[derive(Clone)]
pub struct DiskTable {
    flusher: Arc<Flusher>,
    generations: Arc<Generations>,
    generation: u64,
    stored: Arc<StoredTable>,
    /// The approximate size of the overlay, while the table receives a copy. `None` after the first checkpoint.
    copy_part_bytes: Option<usize>,
    /// The changes since the last checkpoint.
    overlay: Overlay,
    resident: Option<Resident>,
    /// The checkpoints that are not in `snapshot`, oldest first.
    layers: Vec<Arc<Layer>>,
    /// The content of the engine at checkpoint `snapshot_number`.
    snapshot: Arc<EngineSnapshot>,
    snapshot_number: u64,
    /// The number of the last checkpoint that this table has made.
    begun: u64,
    /// When the last checkpoint was made.
    checkpoint_at: Instant,
}

impl DiskTable {
    pub(super) fn new(
        flusher: Arc<Flusher>,
        generations: Arc<Generations>,
        generation: u64,
        stored: Arc<StoredTable>,
    ) -> Self {
        let snapshot = stored.published().snapshot;
        Self {
            resident: read_resident(&snapshot, &flusher.shared.options.allowance),
            flusher,
            generations,
            generation,
            stored,
            copy_part_bytes: None,
            overlay: Overlay::default(),
            layers: Vec::new(),
            snapshot,
            snapshot_number: 0,
            begun: 0,
            checkpoint_at: Instant::now(),
        }
    }

    /// The index of the last checkpoint that is durable.
    #[must_use]
    pub fn durable_index(&self) -> Option<u64> {
        self.stored.published().marker.map(|(index, _)| index)
    }

    /// The number of changes in memory: those after the last checkpoint, and those of checkpoints that are not durable.
    #[must_use]
    pub fn change_count(&self) -> usize {
        self.overlay.change_count() + self.layers.iter().map(|layer| layer.changes.change_count()).sum::<usize>()
    }

    /// The number of this table's checkpoints that are not durable.
    #[must_use]
    pub fn checkpoints_waiting(&self) -> u64 {
        self.begun.saturating_sub(self.stored.flushed())
    }

    /// Why the store has failed; `None` if it has not. The node must end after a failure.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.flusher.shared.failed.get().cloned()
    }

    /// Replaces layers that have become durable by a newer snapshot of the engine.
    fn refresh(&mut self) {
        if self.layers.is_empty() || self.stored.flushed() == self.snapshot_number {
            return;
        }
        let published = self.stored.published();
        if published.number > self.begun {
            return; // this is an old clone that was changed: the engine has later changes, so the clone keeps its layers
        }
        let kept_from = self.layers.partition_point(|layer| layer.number <= published.number);
        self.flusher.shared.free_later(self.layers.drain(..kept_from));
        self.snapshot = published.snapshot;
        self.snapshot_number = published.number;
    }

    fn change(&mut self, key: &[u8], value: Option<Bytes>) {
        assert!(key.len() <= KEY_BYTES_MAX, "the code that accepts a key from a client must limit its length");
        self.refresh();
        let added = key.len() + value.as_ref().map_or(0, Bytes::len);
        self.change_resident(key, value.as_ref());
        self.overlay.insert(key, value);
        let Some(bytes) = self.copy_part_bytes.map(|bytes| bytes + added) else { return };
        self.copy_part_bytes = Some(bytes);
        // `is_busy` leaves space for one more checkpoint, so the one that completes the copy is never skipped.
        if bytes >= COPY_PART_BYTES && !self.is_busy() {
            self.copy_part_bytes = Some(0);
            self.freeze(None);
        }
    }

    fn change_resident(&mut self, key: &[u8], value: Option<&Bytes>) {
        let Some(resident) = self.resident.as_mut().filter(|_| Resident::covers(key)) else { return };
        // A value from another node's copy would keep its whole page in memory.
        let own =
            |value: &Bytes| if self.copy_part_bytes.is_some() { Bytes::copy_from_slice(value) } else { value.clone() };
        if !resident.change(key, value.map(own)) {
            self.flusher.shared.free_later(self.resident.take());
        }
    }

    /// The resident entries, if they include all keys that begin like `key`.
    fn resident_for(&self, key: &[u8]) -> Option<&Overlay> {
        self.resident.as_ref().filter(|_| Resident::covers(key)).map(|resident| &resident.entries)
    }

    /// Freezes the overlay as a layer, and hands it to the flusher.
    fn freeze(&mut self, marker: Option<Marker>) {
        let number = self.begun + 1;
        let begun = self.stored.begun.compare_exchange(self.begun, number, Ordering::Relaxed, Ordering::Relaxed);
        assert!(begun.is_ok(), "an older snapshot of a table must not make a checkpoint");
        self.begun = number;
        let collected_in = self.checkpoint_at.elapsed();
        self.checkpoint_at = Instant::now();
        let changes = std::mem::take(&mut self.overlay);
        let layer = Arc::new(Layer { number, changes, marker, collected_in, wants_heads: self.resident.is_none() });
        self.layers.push(Arc::clone(&layer));
        self.flusher.flush(Arc::clone(&self.stored), layer);
    }

    /// Ends the calling thread's work, because the engine has failed; see `read`.
    fn give_up(&self, error: &fjall::Error) -> ! {
        crate::verify::suspect(std::path::Path::new(&*self.flusher.shared.folder));
        std::panic::resume_unwind(Box::new(StoreFailure(self.flusher.shared.fail(error).to_owned())))
    }

    fn find(&self, key: &[u8]) -> Option<Stored> {
        let in_memory = match self.resident_for(key) {
            Some(entries) => Some(entries.get(key)?),
            None => self.overlay.get(key),
        };
        in_memory.map_or_else(|| self.find_checkpointed(key), |value| value.clone().map(Stored::Whole))
    }

    /// The newest change of `key` in a checkpoint that is not in the snapshot.
    fn layered(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.layers.iter().rev().find_map(|layer| layer.changes.get(key))
    }

    /// The head of `key`, if the [heads](super::heads) have it.
    fn kept_head(&self, key: &[u8]) -> Option<Head> {
        let head = self.stored.heads.get().filter(|_| Resident::covers(key))?.get(key, self.begun)?;
        (self.overlay.get(key).is_none() && self.layered(key).is_none()).then_some(head)
    }

    /// What `key` had at the last checkpoint.
    fn find_checkpointed(&self, key: &[u8]) -> Option<Stored> {
        if let Some(change) = self.layered(key) {
            return change.clone().map(Stored::Whole);
        }
        if key.len() > KEY_BYTES_MAX {
            return None; // no such key can be inserted
        }
        if self.is_cold()
            && let Some(found) = self.snapshot.prefetched.take(key)
        {
            return found;
        }
        with_entry_key(key, |key| self.read(self.stored.coldness.time(|| self.snapshot.get(key))))
    }

    fn whole(&self, value: Stored) -> Bytes {
        match value {
            Stored::Whole(value) => value,
            apart @ Stored::Apart(_) => self.read(self.stored.coldness.time(|| self.snapshot.whole(apart))),
        }
    }

    fn entries(&self, from: &[u8], end: Option<&[u8]>) -> Merge<'_> {
        let mut sources: Vec<BoxedSource<'_>> = Vec::new();
        if let Some(entries) = self.resident_for(from).filter(|_| end.is_some_and(|end| end <= Resident::END)) {
            sources.push(changes_of(entries, from, end));
        } else if end.is_none_or(|end| from < end) {
            for changes in std::iter::once(&self.overlay).chain(self.layers.iter().rev().map(|layer| &layer.changes)) {
                sources.push(changes_of(changes, from, end));
            }
            let range = self.snapshot.range(&entry_bounds(from, end));
            let mut began = Some(Instant::now());
            sources.push(Box::new(range.map(move |entry| {
                if let Some(began) = began.take() {
                    self.stored.coldness.on_read(began.elapsed() / READS_PER_SEEK);
                }
                let (key, value) = self.read(entry);
                (key, Some(value))
            })));
        }
        Merge::new(sources)
    }

    fn read<T>(&self, result: Result<T, fjall::Error>) -> T {
        // There is no correct answer, and wrong bytes must never be returned. So this unwinds like a panic, and the loop ends. It does not
        // call the panic hook, because the disk is broken and not an invariant.
        result.unwrap_or_else(|error| self.give_up(&error))
    }
}

impl Table for DiskTable {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.find(key).map(|value| self.whole(value))
    }

    fn head(&self, key: &[u8]) -> Option<Head> {
        self.kept_head(key).or_else(|| self.find(key).map(Stored::head))
    }

    fn is_cold(&self) -> bool {
        self.resident.is_none() && self.stored.coldness.is_cold()
    }

    fn prefetch(&self, key: &[u8], needs_value: impl Fn(&Head) -> bool + Send + 'static) {
        let is_kept = self.kept_head(key).is_some_and(|head| !needs_value(&head));
        if is_kept || key.len() > KEY_BYTES_MAX || self.overlay.get(key).is_some() {
            return;
        }
        // A read that waits for a thread keeps no files open.
        let (snapshot, key) = (Arc::downgrade(&self.snapshot), entry_key(key));
        let coldness = Arc::clone(&self.stored.coldness);
        prefetch::begin(move || {
            let Some(snapshot) = snapshot.upgrade() else { return };
            let read = || match snapshot.get(&key)? {
                Some(found) if needs_value(&found.clone().head()) => snapshot.whole(found).map(Stored::Whole).map(Some),
                found => Ok(found),
            };
            // The real read meets any error again.
            if let Ok(found) = coldness.time(read) {
                snapshot.prefetched.insert(key.slice(1..), found.as_ref());
            }
        });
    }

    fn range<'t>(
        &'t self,
        from: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'t> {
        self.entries(from, end).map(|(key, value)| (key, self.whole(value)))
    }

    fn heads<'t>(&'t self, from: &[u8], end: Option<&[u8]>) -> impl Iterator<Item = (Bytes, Head)> + use<'t> {
        self.entries(from, end).map(|(key, value)| (key, value.head()))
    }

    fn insert(&mut self, key: Bytes, value: Bytes) {
        self.change(&key, Some(value));
    }

    fn insert_at(&mut self, key: &[u8], value: Bytes) {
        self.change(key, Some(value));
    }

    fn remove(&mut self, key: &[u8]) {
        // An entry that was inserted after the last checkpoint is removed without a trace. Otherwise a client that repeatedly takes the
        // first entry, as of a queue, would pass the removals of all entries before it each time.
        if matches!(self.overlay.get(key), Some(Some(_))) && self.find_checkpointed(key).is_none() {
            self.change_resident(key, None);
            self.overlay.forget(key);
        } else {
            self.change(key, None);
        }
    }

    fn recovered(&self) -> Option<(u64, Bytes)> {
        self.stored.published().marker
    }

    fn stored(&self) -> Option<u64> {
        Some(self.durable_index().unwrap_or(0)) // `None` would mean that this table does not store anything
    }

    fn checkpoint(&mut self, index: u64, beside: Bytes) {
        if let Some(error) = self.failure() {
            std::panic::resume_unwind(Box::new(StoreFailure(error))); // see `read`
        }
        self.refresh();
        let waiting = self.layers.iter().rev().find_map(|layer| layer.marker.as_ref().map(|(index, _)| *index));
        let last = waiting.or_else(|| self.durable_index()).unwrap_or(0);
        assert!(index >= last, "a checkpoint of the log up to {index} follows one up to {last}");
        if self.layers.len() >= LAYER_COUNT_MAX {
            return;
        }
        self.copy_part_bytes = None;
        self.resident.iter().for_each(Resident::shrink);
        self.freeze(Some((index, beside)));
    }

    fn blank(&self) -> Self {
        let created = self.generations.blank(self.generation, &self.flusher.shared);
        let (generation, stored) = created.unwrap_or_else(|error| self.give_up(&error));
        let (flusher, generations) = (Arc::clone(&self.flusher), Arc::clone(&self.generations));
        let mut blank = Self::new(flusher, generations, generation, stored);
        blank.copy_part_bytes = Some(0);
        blank
    }

    fn is_busy(&self) -> bool {
        self.checkpoints_waiting() >= LAYER_COUNT_MAX as u64 - 1
    }
}

impl Drop for DiskTable {
    /// A snapshot from before a checkpoint may be the last one that has the changes before that checkpoint. Freeing them takes
    /// milliseconds, so the flusher's thread does it.
    fn drop(&mut self) {
        let is_old = self.stored.begun.load(Ordering::Relaxed) != self.begun;
        if is_old || self.layers.iter().any(|layer| Arc::strong_count(layer) == 1) {
            let changes = (std::mem::take(&mut self.overlay), std::mem::take(&mut self.layers), self.resident.take());
            self.flusher.shared.free_later([changes]);
        }
    }
}

impl fmt::Debug for DiskTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskTable")
            .field("folder", &self.flusher.shared.folder)
            .field("changes", &self.change_count())
            .field("durable_index", &self.durable_index())
            .finish_non_exhaustive()
    }
}

/// `None` if the entries do not fit, or cannot be read. The first request for a damaged one reports that.
fn read_resident(snapshot: &EngineSnapshot, allowance: &Arc<Allowance>) -> Option<Resident> {
    let mut resident = Resident::new(allowance);
    for entry in snapshot.range(&entry_bounds(Resident::FROM, Some(Resident::END))) {
        let (key, value) = entry.ok()?;
        let value = Bytes::copy_from_slice(&snapshot.whole(value).ok()?);
        resident.change(&key, Some(value)).then_some(())?;
    }
    Some(resident)
}

/// Shorter keys are looked up without an allocation.
const SHORT_KEY_BYTES: usize = 256;

fn with_entry_key<T>(key: &[u8], look_up: impl FnOnce(&[u8]) -> T) -> T {
    if key.len() >= SHORT_KEY_BYTES {
        return look_up(&entry_key(key));
    }
    let mut short = [0; SHORT_KEY_BYTES];
    short[0] = ENTRY_PREFIX;
    short[1..=key.len()].copy_from_slice(key);
    look_up(&short[..=key.len()])
}

#[cfg(test)]
mod tests {
    use fjall::{AbstractTree as _, AnyTree};

    use super::super::{Store, StoreOptions};
    use super::*;

    #[test]
    fn an_entry_that_is_removed_before_any_checkpoint_leaves_no_trace() {
        let folder = std::env::temp_dir().join(format!("quorate-table-trace-{}", std::process::id()));
        let store = Store::open(&folder, &StoreOptions::default()).expect("the folder is ours");
        let mut table = store.table("t").expect("it is new");
        let (old, new, value) = (Bytes::from_static(b"old"), Bytes::from_static(b"new"), Bytes::from_static(b"1"));
        table.insert(old.clone(), value.clone());
        table.checkpoint(1, Bytes::new());
        for key in [&old, &new] {
            table.insert(key.clone(), value.clone());
            table.remove(key);
            assert_eq!(table.get(key), None);
        }
        assert_eq!(table.range(b"", None).next(), None);
        assert_eq!(
            Vec::from_iter(table.overlay.range(b"", None)),
            [(old, None)],
            "the checkpoint still holds that one"
        );
        drop((table, store));
        std::fs::remove_dir_all(folder).expect("nobody else has it");
    }

    #[test]
    fn reads_go_on_while_the_engine_writes_the_list_of_its_files() {
        let folder = std::env::temp_dir().join(format!("quorate-table-reads-{}", std::process::id()));
        let store = Store::open(&folder, &StoreOptions::default()).expect("the folder is ours");
        let mut table = store.table("t").expect("it is new");
        let (kept, removed) = (Bytes::from_static(b"kept"), Bytes::from_static(b"removed"));
        table.insert(kept.clone(), Bytes::from_static(b"1"));
        table.insert(removed.clone(), Bytes::from_static(b"2"));
        for index in 1..=2 {
            table.checkpoint(index, Bytes::new());
            let begun = Instant::now();
            while table.checkpoints_waiting() > 0 {
                assert!(begun.elapsed().as_secs() < 60, "a checkpoint is durable in time");
                std::thread::yield_now();
            }
            if index == 1 {
                table.remove(&removed);
            }
        }
        table.refresh();
        assert_eq!(table.change_count(), 0, "all is read from the engine");

        let AnyTree::Standard(tree) = &table.stored.keyspace.get().expect("it is written").tree else { unreachable!() };
        let writing = tree.get_version_history_lock();
        assert_eq!(table.get(&kept).as_deref(), Some(&b"1"[..]));
        assert_eq!(table.get(&removed), None);
        let entries: Vec<_> = table.range(b"", None).map(|(key, _)| key).collect();
        assert_eq!(entries, [kept]);
        drop(writing);
        drop((table, store));
        std::fs::remove_dir_all(folder).expect("nobody else has it");
    }

    #[test]
    fn a_prefetched_value_never_hides_a_later_one() -> Result<(), Box<dyn std::error::Error>> {
        let (folder, key) = (tempfile::TempDir::new()?, Resident::FROM);
        let mut table = Store::open(folder.path(), &StoreOptions::with_cache(0))?.table("kv")?;
        let prefetch = |table: &DiskTable| {
            table.prefetch(key, |_| true);
            while Arc::weak_count(&table.snapshot) > 0 {
                std::thread::yield_now();
            }
        };
        (0..32).for_each(|_| table.stored.coldness.on_read(std::time::Duration::from_millis(1)));
        for (index, value) in (1..).zip([Some(Bytes::from("a")), Some("b".into()), None]) {
            prefetch(&table);
            table.change(key, value.clone());
            table.checkpoint(index, Bytes::new());
            assert_eq!(table.get(key), value);
            while table.checkpoints_waiting() > 0 {
                std::thread::yield_now();
            }
            table.refresh();
            assert_eq!((table.is_cold(), table.get(key)), (true, value.clone()));
            prefetch(&table);
            assert_eq!(table.snapshot.prefetched.take(key), Some(value.map(Stored::Whole)));
        }
        Ok(())
    }
}
