//! Free space on the disk: a checkpoint or a merge starts only if the disk has space for it.
//!
//! If the storage engine cannot write, it fails, and then the node ends and serves no reads either. So the store checks first how much
//! space is free. If that is too little, checkpoints and merges wait. Meanwhile, changes stay in memory and in the log, the node refuses
//! new work, and reads go on. When the disk has space again, everything continues by itself.
//!
//! Another program may take the space between the check and the write. Then the store fails, as it does when its disk fails.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

use super::early_sync::{Growing, MERGE_STEP_BYTES};

/// The space that a write must leave free, for lists of files and for the small files of the node.
const RESERVE_BYTES: u64 = 8 << 20;
/// The space that the deletion of a table needs. It may use the reserve, since it frees more than it takes.
const DELETION_BYTES: u64 = 1 << 20;
/// The pause between two checks while something waits for space.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The space that must be free for the next step of a merge.
const MERGE_CHECK_BYTES: u64 = 4 << 20;
/// The approximate space that a merge takes before it frees any: four runs of one checkpoint each, and the older files with the same keys.
const MERGE_BYTES_MAX: u64 = 512 << 20;

/// The free space for a store.
pub(super) struct DiskSpace {
    folder: PathBuf,
    /// Returns the free bytes of the disk that has a folder.
    free_bytes: fn(&Path) -> u64,
    /// The most bytes that the next merge takes before it frees any.
    merge_bytes: AtomicU64,
    /// Whether a checkpoint waits for space.
    is_short: AtomicBool,
    is_closing: Mutex<bool>,
    wake: Condvar,
}

impl DiskSpace {
    /// The free space of the disk that has `folder`.
    pub(super) fn new(folder: &Path) -> Arc<Self> {
        // If the system cannot say how much is free, the write itself will show whether that is enough.
        Self::measured_by(folder, |folder| {
            rustix::fs::statvfs(folder).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
        })
    }

    /// Like [`DiskSpace::new`], with another source for the free bytes.
    pub(super) fn measured_by(folder: &Path, free_bytes: fn(&Path) -> u64) -> Arc<Self> {
        Arc::new(Self {
            folder: folder.to_owned(),
            free_bytes,
            merge_bytes: AtomicU64::new(MERGE_BYTES_MAX),
            is_short: AtomicBool::new(false),
            is_closing: Mutex::new(false),
            wake: Condvar::new(),
        })
    }

    /// Sets the most bytes that the next merge takes.
    pub(super) fn set_merge_bytes(&self, bytes: u64) {
        self.merge_bytes.store(bytes.min(MERGE_BYTES_MAX), Ordering::Relaxed);
    }

    /// Whether a checkpoint waits for space.
    pub(super) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Whether there is space for a checkpoint of `bytes`.
    pub(super) fn has_for_checkpoint(&self, bytes: u64) -> bool {
        let is_short = !self.has(bytes);
        if is_short != self.is_short.swap(is_short, Ordering::Relaxed) {
            let folder = self.folder.display();
            if is_short {
                let needed = (bytes + RESERVE_BYTES).div_ceil(1 << 20);
                tracing::warn!(
                    "the disk has no room for a checkpoint of the store in {folder}: {needed} MiB must be free"
                );
            } else {
                tracing::info!("the disk has room again for the store in {folder}");
            }
        }
        !is_short
    }

    /// Ends all waiting, because the store is being closed.
    pub(super) fn close(&self) {
        *self.is_closing.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.wake.notify_all();
    }

    /// Whether the store is being closed.
    pub(super) fn is_closing(&self) -> bool {
        *self.is_closing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `bytes` are free in addition to the reserve.
    pub(super) fn has(&self, bytes: u64) -> bool {
        (self.free_bytes)(&self.folder) >= bytes.saturating_add(RESERVE_BYTES)
    }

    /// How many bytes are free in addition to the reserve.
    pub(super) fn room(&self) -> u64 {
        (self.free_bytes)(&self.folder).saturating_sub(RESERVE_BYTES)
    }

    /// Whether there is space to record that a table is deleted.
    pub(super) fn has_for_deletion(&self) -> bool {
        (self.free_bytes)(&self.folder) >= DELETION_BYTES
    }

    /// Waits until `bytes` are free. Returns whether they are: not if the store is being closed.
    fn wait_for(&self, bytes: impl Fn() -> u64) -> bool {
        let mut is_closing = self.is_closing.lock().unwrap_or_else(PoisonError::into_inner);
        while !*is_closing && !self.has(bytes()) {
            is_closing = self.wake.wait_timeout(is_closing, POLL_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
        }
        !*is_closing
    }
}

/// Makes merges wait for space, and for the disk. The engine passes each entry that it is about to write through a filter, and the filter waits.
pub(super) struct MergeGate(pub(super) Arc<DiskSpace>, pub(super) Arc<Growing>);

impl Factory for MergeGate {
    fn name(&self) -> &'static str {
        "disk space"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        // The engine holds its locks here, so the first check waits for the first entry.
        Box::new(Merge { disk_space: Arc::clone(&self.0), growing: Arc::clone(&self.1), left: None })
    }
}

struct Merge {
    disk_space: Arc<DiskSpace>,
    growing: Arc<Growing>,
    /// How many bytes are left of the step; `None` before the first one.
    left: Option<u64>,
}

impl CompactionFilter for Merge {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        let bytes = (item.key().len() + item.value()?.len()) as u64;
        let has_space = match self.left {
            Some(left) if left >= bytes => true,
            Some(_) => {
                self.growing.end_merge_step();
                self.disk_space.wait_for(|| MERGE_CHECK_BYTES.max(bytes))
            }
            None => self.disk_space.wait_for(|| self.disk_space.merge_bytes.load(Ordering::Relaxed)),
        };
        if !has_space {
            return Err(std::io::Error::other("the store is being closed").into());
        }
        let left = self.left.filter(|left| *left >= bytes).unwrap_or(MERGE_STEP_BYTES.max(bytes));
        self.left = Some(left - bytes);
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use quorate_kv::Table as _;

    use super::super::{DiskTable, Store, StoreOptions};
    use super::*;

    static FREE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

    #[test]
    fn a_full_disk_is_not_written_to_for_a_copy_nor_at_a_start() {
        static FREE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
        let folder = tempfile::TempDir::new().expect("a temporary folder");
        let open = || {
            let disk_space = DiskSpace::measured_by(folder.path(), |_| FREE_BYTES.load(Ordering::Relaxed));
            let store = Store::open_with(folder.path(), &StoreOptions::default(), disk_space).expect("it is ours");
            store.table("t").expect("it is intact")
        };
        let copy = |table: &DiskTable, index: u64| {
            let mut copy = table.blank();
            copy.insert(Bytes::from(index.to_string()), Bytes::new());
            copy.checkpoint(index, Bytes::new());
            copy
        };
        let await_disk = |table: &DiskTable, index| {
            let began = Instant::now();
            while table.stored() != Some(index) {
                assert!(began.elapsed().as_secs() < 60, "{:?}", table.failure());
                std::thread::yield_now();
            }
        };
        let generation_count = || std::fs::read_dir(folder.path().join("keyspaces")).expect("it exists").count() - 1;
        await_disk(&copy(&open(), 1), 1);

        FREE_BYTES.store(0, Ordering::Relaxed);
        let table = open();
        assert_eq!(generation_count(), 2, "the outdated one stays");
        drop(copy(&table, 2));
        let last = copy(&table, 3);
        assert_eq!((generation_count(), last.count(&[], None)), (2, 1));

        FREE_BYTES.store(DELETION_BYTES, Ordering::Relaxed);
        let began = Instant::now();
        while generation_count() > 1 {
            assert!(began.elapsed().as_secs() < 60, "the outdated one must make room for the copy");
            std::thread::yield_now();
        }
        FREE_BYTES.store(u64::MAX, Ordering::Relaxed);
        await_disk(&last, 3);
        drop((table, last));
        let table = open();
        assert_eq!((table.stored(), table.count(&[], None), table.get(b"3")), (Some(3), 1, Some(Bytes::new())));

        let part_of_copy = |table: &DiskTable| {
            let (mut copy, began) = (table.blank(), Instant::now());
            copy.insert(Bytes::from_static(b"part"), Bytes::from(vec![0; crate::COPY_PART_BYTES]));
            while copy.checkpoints_waiting() > 0 {
                assert!(began.elapsed().as_secs() < 60, "{:?}", copy.failure());
                std::thread::yield_now();
            }
            copy
        };
        let discarded = part_of_copy(&table);
        drop((part_of_copy(&discarded), discarded, table));
        FREE_BYTES.store(0, Ordering::Relaxed);
        let mut table = open();
        assert_eq!((generation_count(), table.recovered()), (2, None), "only two copies without a marker are left");
        table.checkpoint(4, Bytes::new());
        FREE_BYTES.store(u64::MAX, Ordering::Relaxed);
        await_disk(&table, 4);
        drop(table);
        assert_eq!(open().stored(), Some(4));
    }

    #[test]
    fn a_small_checkpoint_does_not_overtake_a_large_one_when_the_store_is_closed() {
        let folder = std::env::temp_dir().join(format!("quorate-store-space-{}", std::process::id()));
        let disk_space = DiskSpace::measured_by(&folder, |_| FREE_BYTES.load(Ordering::Relaxed));
        let store = Store::open_with(&folder, &StoreOptions::default(), disk_space).expect("the folder is ours");
        let mut table = store.table("t").expect("it is new");
        FREE_BYTES.store(RESERVE_BYTES + 1_000, Ordering::Relaxed);
        table.insert(Bytes::from_static(b"large"), Bytes::from(vec![1; 1_000]));
        table.checkpoint(1, Bytes::new());
        let began = Instant::now();
        while !store.is_short_of_space() {
            assert!(began.elapsed().as_secs() < 60, "the checkpoint must wait for space");
            std::thread::yield_now();
        }
        table.insert(Bytes::from_static(b"small"), Bytes::new());
        table.checkpoint(2, Bytes::new());
        drop((table, store));

        let store = Store::open(&folder, &StoreOptions::default()).expect("the folder is ours");
        let table = store.table("t").expect("the table is intact");
        assert_eq!(table.recovered(), None, "the log has the changes of both checkpoints");
        drop((table, store));
        std::fs::remove_dir_all(folder).expect("no other process uses the folder");
    }
}
