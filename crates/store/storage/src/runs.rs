//! Limits the number of sorted runs of a table that wait to be merged.
//!
//! The storage engine merges runs on a thread of its own. That thread ends silently when a merge fails, for example because the disk was
//! full for a moment or too many files were open. Checkpoints would then add more and more runs. But the engine stores the number of runs
//! in a level as one byte, and cannot read a table with more than 255 of them.
//!
//! So (1) after each checkpoint, the store checks whether that thread has ended. If it has, the store has failed: the node restarts from
//! the data on disk, which a failed merge does not change. (2) A run is added only if there are fewer than [`RUN_COUNT_MAX`], however slow
//! the disk is. Changes wait in memory and in the log meanwhile, and the node refuses new work.

use std::sync::atomic::Ordering;

use fjall::{AbstractTree as _, Keyspace, PersistMode};

use super::flusher::Shared;

/// The most runs that may wait to be merged. Merges start at three or four.
pub(super) const RUN_COUNT_MAX: usize = 100;
/// With so many, merges are far behind.
pub(super) const BEHIND_COUNT: u64 = 8;

impl Shared {
    /// Checks that the engine's merging thread is still running.
    ///
    /// # Errors
    /// If it is not. The store has failed then.
    pub(super) fn check_merges(&self) -> Result<(), fjall::Error> {
        // This fails if the thread has ended. It writes nothing, because the store does not use the engine's journal.
        self.database.persist(PersistMode::Buffer)
    }

    /// Whether a run may be added to `table`.
    ///
    /// # Errors
    /// If a merge fails.
    pub(super) fn may_add_run(&self, table: &Keyspace) -> Result<bool, fjall::Error> {
        let count = table.tree.l0_run_count();
        self.early_sync.growing.merges_are_behind.store(count as u64 >= BEHIND_COUNT, Ordering::Relaxed);
        if count < RUN_COUNT_MAX {
            return Ok(true);
        }
        self.check_merges()?;
        // The engine starts one merge for each new run, and may have merged other levels each time. This starts another merge, unless one
        // is running.
        let needed_from = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
        let strategy = table.config.compaction_strategy.clone();
        table.tree.compact(strategy, needed_from)?;
        Ok(table.tree.l0_run_count() < RUN_COUNT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::path::Path;
    use std::time::Instant;

    use bytes::Bytes;
    use fjall::KeyspaceCreateOptions;
    use quorate_kv::Table as _;

    use super::super::{DiskTable, Store, StoreOptions};
    use super::*;

    const CHECKPOINT_COUNT: u64 = 300;

    fn open(folder: &Path) -> (Store, DiskTable) {
        let store = Store::open(folder, &StoreOptions::default()).expect("the folder is ours, and whole");
        let table = store.table("t").expect("it was made here");
        (store, table)
    }

    /// Changes the same two keys each time, and waits until the checkpoint is durable or the store has failed.
    fn checkpoint(table: &mut DiskTable, index: u64) {
        for key in [&b"a"[..], b"z"] {
            table.insert(Bytes::from_static(key), Bytes::from(index.to_string()));
        }
        // The store finds a failed merge on its own thread, at any moment, and then refuses a checkpoint by unwinding.
        let outcome = catch_unwind(AssertUnwindSafe(|| table.checkpoint(index, Bytes::new())));
        assert!(outcome.is_ok() || table.failure().is_some());
        until(|| table.stored() == Some(index) || table.failure().is_some());
    }

    fn until(is_so: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is_so() {
            assert!(begun.elapsed().as_secs() < 60, "it takes too long");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_store_can_be_opened_again_after_a_merge_has_failed() {
        let folder = std::env::temp_dir().join(format!("quorate-store-merge-{}", std::process::id()));
        let (store, mut table) = open(&folder);
        let keyspace = store.flusher.shared.database.keyspace("t", KeyspaceCreateOptions::default).expect("it is open");
        let mut index = 0;
        while store.failure().is_none() {
            assert!(index < 20, "a store whose runs are not merged must fail soon");
            // A folder takes the name of the next file but one, which is the file of a merge that follows the checkpoint.
            let file = keyspace.path().join("tables").join((keyspace.tree.next_table_id() + 1).to_string());
            fs::create_dir(&file).expect("nothing has that name");
            let merged = store.flusher.shared.database.compactions_completed();
            index += 1;
            checkpoint(&mut table, index);
            let ended = || store.flusher.shared.database.persist(PersistMode::Buffer).is_err();
            until(|| ended() || store.flusher.shared.database.compactions_completed() > merged);
            fs::remove_dir(file).expect("the disk is well again");
        }
        let durable = table.stored(); // the store may have failed before it wrote the last checkpoint
        drop((keyspace, table, store));

        let (store, mut table) = open(&folder);
        assert!(table.stored() >= durable, "nothing is lost that was durable");
        for _ in 0..CHECKPOINT_COUNT {
            index += 1;
            checkpoint(&mut table, index);
            assert_eq!(store.failure(), None);
            assert!(store.run_count() <= RUN_COUNT_MAX as u64);
        }
        drop((table, store));
        let (store, table) = open(&folder);
        assert_eq!(table.stored(), Some(index));
        assert_eq!(table.get(b"z"), Some(Bytes::from(index.to_string())));
        drop((table, store));
        fs::remove_dir_all(folder).expect("nobody else has it");
    }
}
