//! Gives the space of deleted files back in small steps.
//!
//! A merge replaces hundreds of megabytes. A file system that discards what is freed keeps the disk busy with that for 100 ms and more,
//! and the log's syncs wait. But a deleted file keeps its space while it is open. So the store opens a file before it is deleted, and a
//! thread then shortens it.
//!
//! *No reader notices.* Only a file without a name is shortened, and a file loses its name when its last reader has gone. If a crash brings
//! the name back, no list has the file, and the next start deletes it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, Instant};

use fjall::{AbstractTree as _, Keyspace};

/// Discarding so much takes about as long as a sync.
const STEP_BYTES: u64 = 1 << 20;
/// A file system with a journal discards at its next commit, so its steps take no time. This spreads them over many commits.
const PAUSE_MIN: Duration = Duration::from_millis(1);

static QUEUE: LazyLock<SyncSender<File>> = LazyLock::new(|| {
    let (queue, files) = mpsc::sync_channel(file_count_max());
    // Without the thread, a file is closed at once, which frees all of it.
    let _ = std::thread::Builder::new().name("store-release".to_owned()).spawn(move || release(&files));
    queue
});

/// How many files are held, and how many wait for the thread. Further ones are freed at once.
fn file_count_max() -> usize {
    super::cached_files_max() / 8
}

/// Holds files that may be deleted soon. Dropping it releases those that have been.
#[derive(Default)]
pub(super) struct SlowRelease(Vec<File>);

impl SlowRelease {
    pub(super) fn of(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let files = paths.into_iter().filter_map(|path| File::options().write(true).open(path).ok());
        Self(files.take(file_count_max()).collect())
    }

    /// For the files that merges have taken out of `table`. The engine deletes each together with the last version that has it.
    pub(super) fn of_outdated(table: &Keyspace) -> Self {
        let version = table.tree.current_version();
        let needed = BTreeSet::from_iter(version.iter_tables().map(|file| &*file.path));
        let entries = fs::read_dir(table.path().join("tables")).into_iter().flatten().flatten();
        Self::of(entries.map(|entry| entry.path()).filter(|path| !needed.contains(path)))
    }

    fn take_deleted(&mut self) -> impl Iterator<Item = File> {
        self.0.drain(..).filter(|file| file.metadata().is_ok_and(|file| file.nlink() == 0))
    }
}

impl Drop for SlowRelease {
    fn drop(&mut self) {
        for file in self.take_deleted() {
            let _ = QUEUE.try_send(file);
        }
    }
}

/// Leaves the disk to others for at least half of the time.
fn release(files: &Receiver<File>) {
    let mut waiting = Vec::new();
    loop {
        let began = Instant::now();
        // After an error, closing the file frees it.
        if waiting.last().is_some_and(|file| !matches!(shorten(file), Ok(1..))) {
            waiting.pop();
        }
        let pause = if waiting.is_empty() { Duration::MAX } else { began.elapsed().max(PAUSE_MIN) };
        let next = files.recv_timeout(pause);
        waiting.extend(next);
        waiting.truncate(file_count_max());
    }
}

/// Returns how many bytes are left.
fn shorten(file: &File) -> io::Result<u64> {
    let bytes = file.metadata()?.len().saturating_sub(STEP_BYTES);
    file.set_len(bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use quorate_kv::Table as _;

    use super::*;
    use crate::{Store, StoreOptions};

    #[test]
    fn a_file_is_shortened_only_if_it_has_lost_every_name() -> io::Result<()> {
        let folder = tempfile::TempDir::new()?;
        let [deleted, linked, kept, link] = ["deleted", "linked", "kept", "link"].map(|name| folder.path().join(name));
        for (path, bytes) in [(&deleted, 3 * STEP_BYTES + 1), (&linked, 1), (&kept, 2)] {
            File::create(path)?.set_len(bytes)?;
        }
        fs::hard_link(&linked, link)?;
        let mut held = SlowRelease::of([deleted.clone(), linked.clone(), kept]);
        fs::remove_file(deleted)?;
        fs::remove_file(linked)?;

        let released = Vec::from_iter(held.take_deleted());
        let [file] = &released[..] else { panic!("{released:?}") };
        assert_eq!([shorten(file)?, file.metadata()?.len()], [2 * STEP_BYTES + 1; 2]);
        Ok(())
    }

    #[test]
    fn a_merged_file_is_shortened_and_no_entry_is_lost() -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::TempDir::new()?;
        let store = Store::open(folder.path(), &StoreOptions::default())?;
        let (mut table, began, mut count) = (store.table("t")?, Instant::now(), 0_u64);
        let mut add_entry = || {
            count += 1;
            table.insert_at(&count.to_be_bytes(), "v".into());
            table.checkpoint(count, "".into());
            while table.checkpoints_waiting() > 0 {
                assert_eq!(store.failure(), None);
                std::thread::yield_now();
            }
        };
        add_entry();
        let engine = store.flusher.shared.database.keyspace("t", fjall::KeyspaceCreateOptions::default)?;
        let first = File::open(&*engine.tree.current_version().iter_tables().next().ok_or("no file")?.path)?;
        while first.metadata()?.len() > 0 {
            assert!(began.elapsed().as_secs() < 30, "the first file was never shortened: {:?}", first.metadata());
            engine.major_compact()?;
            add_entry();
        }

        drop((engine, table, store));
        let table = Store::open(folder.path(), &StoreOptions::default())?.table("t")?;
        assert_eq!(table.range(b"", None).count() as u64, count);
        Ok(())
    }
}
