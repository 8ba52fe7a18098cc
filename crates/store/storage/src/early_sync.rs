//! Syncs the files of the storage engine while they grow.
//!
//! The engine syncs the file of a run when the file is complete. Those are tens of megabytes at once, and each sync of the log would wait
//! for them, for hundreds of milliseconds. A thread syncs the files early and in small parts, so that little is left for the engine.
//!
//! A checkpoint comes no faster than its writes did, but a merge can outrun the disk. So a merge also syncs after each step, and goes on only
//! then. Merges that are far behind do not wait: they would soon stop the writes.
//!
//! None of this changes what is durable. If an early sync fails, the engine also gets the error, because the operating system
//! reports it to every open handle of the file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_runtime::background::{Priority, lower_priority};

use super::LONG_VALUES;

/// The pause between two rounds, in which the log can use the disk.
const PAUSE: Duration = Duration::from_millis(10);
/// The pause once no file has grown for as long. Each round lists all files, and most rounds only wait for a merge to begin.
const QUIET_PAUSE: Duration = Duration::from_millis(50);
/// The thread sleeps when no file has grown for this time. Merges start within this time after a checkpoint.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Only so many of a table's files are looked at. The engine numbers them as it creates them, and writes three at once at most.
const NEWEST_COUNT: usize = 16;
/// The step of a merge. Writing so much takes a disk about as long as a sync.
pub(super) const MERGE_STEP_BYTES: u64 = 512 << 10;

/// The handle of the thread. Dropping the handle ends the thread.
pub(super) struct EarlySync {
    pub(super) growing: Arc<Growing>,
    wake: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl EarlySync {
    /// Starts the thread. If it cannot start, the log waits longer for some syncs.
    pub(super) fn start(files: Arc<Growing>) -> Self {
        let (wake, woken) = mpsc::channel();
        let growing = Arc::clone(&files);
        let run = move || {
            lower_priority(Priority::Low);
            while woken.recv().is_ok() {
                let mut grew_at = Instant::now();
                while grew_at.elapsed() < IDLE_AFTER {
                    // This fails if a file or folder was merged into others and removed.
                    if growing.sync_growing().unwrap_or(false) {
                        grew_at = Instant::now();
                    }
                    match woken.recv_timeout(if grew_at.elapsed() < QUIET_PAUSE { PAUSE } else { QUIET_PAUSE }) {
                        Ok(()) => grew_at = Instant::now(),
                        Err(RecvTimeoutError::Timeout) => {}
                        Err(RecvTimeoutError::Disconnected) => return,
                    }
                }
                growing.lengths().clear();
            }
        };
        let thread = std::thread::Builder::new().name("store-sync".to_owned()).spawn(run).ok();
        Self { growing: files, wake: Some(wake), thread }
    }

    /// Wakes the thread, because the engine is about to write a run.
    pub(super) fn wake(&self) {
        // This fails if the thread does not run.
        let _ = self.wake.as_ref().map(|wake| wake.send(()));
    }
}

impl Drop for EarlySync {
    fn drop(&mut self) {
        drop(self.wake.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was logged, and no one is left to return an error to.
            let _ = thread.join();
        }
    }
}

/// The newest files of all tables, with the length that each had in the last round.
pub(super) struct Growing {
    folder: PathBuf,
    lengths: Mutex<BTreeMap<PathBuf, u64>>,
    pub(super) merges_are_behind: AtomicBool,
}

impl Growing {
    pub(super) fn in_store(folder: &Path) -> Arc<Self> {
        Arc::new(Self { folder: folder.join("keyspaces"), lengths: Mutex::default(), merges_are_behind: false.into() })
    }

    fn lengths(&self) -> MutexGuard<'_, BTreeMap<PathBuf, u64>> {
        self.lengths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the disk has what a merge has written.
    pub(super) fn end_merge_step(&self) {
        if !self.merges_are_behind.load(Ordering::Relaxed) {
            // This fails if a file or folder was removed, and the next step makes up for it.
            let _ = self.sync_growing();
        }
    }

    /// Syncs all files that have grown since the last round. Returns whether there were any. The first round only records the lengths.
    fn sync_growing(&self) -> io::Result<bool> {
        let mut before = self.lengths();
        let is_first = before.is_empty();
        let (mut any, mut lengths) = (false, BTreeMap::new());
        for keyspace in std::fs::read_dir(&self.folder)? {
            let keyspace = keyspace?.path();
            let values = newest_files(&keyspace.join(LONG_VALUES)).into_iter().flatten(); // it may have none
            for path in newest_files(&keyspace.join("tables"))?.chain(values) {
                let Ok(length) = path.metadata().map(|file| file.len()) else { continue }; // a merge has removed it
                if !is_first && length > before.get(&path).copied().unwrap_or(0) {
                    any = true;
                    File::open(&path)?.sync_data()?;
                }
                lengths.insert(path, length);
            }
        }
        *before = lengths;
        Ok(any)
    }
}

fn newest_files(folder: &Path) -> io::Result<impl Iterator<Item = PathBuf> + use<>> {
    let files = std::fs::read_dir(folder)?;
    let mut numbers: Vec<u64> = files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    let folder = folder.to_owned();
    Ok(numbers.into_iter().rev().take(NEWEST_COUNT).map(move |number| folder.join(number.to_string())))
}

#[cfg(test)]
mod tests {
    use fjall::KeyspaceCreateOptions;
    use quorate_kv::Table as _;

    use super::*;
    use crate::{Store, StoreOptions};

    #[test]
    fn a_merge_waits_for_the_disk_unless_merges_are_behind() -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::TempDir::new()?;
        let store = Store::open(folder.path(), &StoreOptions::default())?;
        let mut table = store.table("t")?;
        (0..MERGE_STEP_BYTES / 50).for_each(|key| table.insert_at(&key.to_be_bytes(), vec![1; 100].into()));
        table.checkpoint(1, "".into());
        while table.checkpoints_waiting() > 0 {
            assert_eq!(store.failure(), None);
            std::thread::yield_now();
        }
        let shared = &store.flusher.shared;
        let engine = shared.database.keyspace("t", KeyspaceCreateOptions::default)?;
        for (is_behind, patience_s) in [(true, 60), (false, 1)] {
            shared.early_sync.growing.merges_are_behind.store(is_behind, Ordering::Relaxed);
            let slow_sync = shared.early_sync.growing.lengths();
            let (engine, (report, reports)) = (engine.clone(), mpsc::channel());
            let merge = std::thread::spawn(move || report.send(engine.major_compact().is_ok()));
            assert_eq!(reports.recv_timeout(Duration::from_secs(patience_s)).ok(), is_behind.then_some(true));
            drop(slow_sync);
            assert!(matches!(merge.join(), Ok(Ok(()))));
            assert!(is_behind || reports.recv()?);
        }
        Ok(())
    }

    #[test]
    fn new_files_are_synced_and_old_ones_forgotten() -> io::Result<()> {
        let folder = tempfile::TempDir::new()?;
        let tables = folder.path().join("keyspaces/1/tables");
        std::fs::create_dir_all(&tables)?;
        let growing = Growing::in_store(folder.path());
        for number in 80..120 {
            std::fs::write(tables.join(number.to_string()), "entries")?;
            assert_eq!((growing.sync_growing()?, growing.sync_growing()?), (number > 80, false));
        }
        assert_eq!(growing.lengths().len(), NEWEST_COUNT);
        Ok(())
    }
}
