//! The store: tables that are larger than memory, which hold the data of the key-value machine.
//!
//! ```text
//! insert, remove -> overlay (in memory, ordered, snapshots are free)
//!                      | checkpoint(index, ...): frozen at once
//!                      v
//!                   layers, newest first (in memory)
//!                      | one thread: all waiting layers as one sorted run
//!                      v
//!                   storage engine (on disk, log-structured merge tree)
//! ```
//!
//! A read looks into the overlay, the layers and the engine, newest first. A clone of a table keeps the state of all three, so it is a
//! snapshot, whatever is written meanwhile. No read waits for a write of the engine (`engine_snapshot`).
//! A small table answers most reads from a copy in memory (`resident`), and a large one keeps what puts need (`heads`) and fetches
//! other keys ahead (`prefetch`). A long value lies apart from its entry (`long_values`).
//!
//! *A crash leaves the last finished checkpoint or the one before it, never a part of one.* (1) Only the `flusher` writes to the engine,
//! one checkpoint at a time and in order. (2) A checkpoint is one sorted run, whose first key is the marker with the checkpoint's index.
//! (3) The files of the run are written and synced first. Then they become a part of the table in one new version, by an atomic rename.
//! Before the rename, a reader sees no key of the run, and after it, all of them. (4) Merging runs changes no content. The changes after
//! the marker come back from the replicated log, which keeps them until [`Table::stored`](quorate_kv::Table::stored) has passed
//! them.
//!
//! A copy from another node is written beside the table that it will replace (`generations`).
//!
//! Everything that is read from disk is verified: each block has a 128-bit checksum, and each long value one of 64 bits. If one does not pass,
//! the process ends instead of returning it.
//!
//! *Why this engine.* Measured with 1,000,000 entries of 64 + 256 bytes, in checkpoints of 100,000: sorted runs into fjall 3 take 1.8 us of
//! CPU for an entry and 273 MB of disk; transactions of sorted inserts into redb 4 take 10.6 us and 866 MB. A random read from disk takes
//! 9.6 us with fjall and 6.4 us with redb, but redb does not verify the pages that it reads.

mod disk_space;
mod early_sync;
mod engine_snapshot;
mod excess_runs;
mod flusher;
mod generations;
mod heads;
mod keyspace_list;
mod levels;
mod long_values;
mod merge;
mod partitions;
mod prefetch;
mod reclaim;
mod resident;
mod runs;
mod side_thread;
mod slow_release;
mod table;
mod verify;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fjall::Database;
use lsm_tree::TreeId;
use lsm_tree::compaction::Factory;
use quorate_model::Feature;
use quorate_model::codec::{DecodeError, Wire};
use rustix::process::{Resource, getrlimit};

pub use long_values::LONG_VALUES;
pub use table::{COPY_PART_BYTES, DiskTable};

use disk_space::{DiskSpace, MergeGate};
use flusher::{Flusher, Marker, StoredTable};
use generations::Generations;
use long_values::Damage;
use quorate_metrics::Distribution;
use resident::Allowance;

/// The longest key, in bytes. Code that accepts keys from clients must refuse longer ones.
pub const KEY_BYTES_MAX: usize = 60_000;

/// The name of the file that marks a store's folder as [condemned](Store::condemn). The file is empty, so that a full disk takes it.
pub const CONDEMNED: &str = "condemned";
const WHY_CONDEMNED: &str = "what this node holds differs from what a majority of the members holds";

/// The engine's key of the marker, and the byte before every other key.
const MARKER_KEY: &[u8] = &[0];
const ENTRY_PREFIX: u8 = 1;

/// Why a store failed. Each error names the store's folder first.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process has the folder open. Nothing has changed.
    #[error("the store in {0} is in use by another process: stop it, or give this one a folder of its own")]
    Locked(String),
    /// The disk returns other bytes than were written. Nothing has changed.
    #[error(
        "the store in {folder} is damaged: {file}: {what}. Put back a copy of the data folder that was made after the node last \
         stopped; or, if other nodes of its cluster run, start it with an empty one: it is copied to"
    )]
    Damaged {
        /// The folder.
        folder: String,
        /// Which file in it.
        file: String,
        /// What is wrong with it.
        what: String,
    },
    /// The engine does not know the format that the file `version` names: another version wrote it, or it is damaged. Nothing has changed.
    #[error(
        "the store in {0} was written by another version, or is damaged: version: it names no version that this build reads. Run the \
         build that wrote it, or put back a copy of the data folder that was made after the node last stopped"
    )]
    Unknown(String),
    /// The disk is full. Data that was durable before still is.
    #[error("the disk is full: the store in {0} cannot be written; make room and start again")]
    Full(String),
    /// The engine of this folder failed with this message. Data that was durable before still is, unless the disk has lost it.
    #[error("the store in {0} failed: {1}. Check the disk and the folder's permissions, then start the node again")]
    Engine(String, String),
    /// Merging sorted runs failed. Data that was durable before still is.
    #[error(
        "the store in {0} cannot merge its files any more: the disk may have been full for a moment, or the process had too many \
         files open. Nothing is lost: start the node again"
    )]
    Merge(String),
    /// The marker cannot be read: another version wrote it.
    #[error("the store in {0} was written by another version: {1}. Run the build that wrote it")]
    Marker(String, DecodeError),
}

/// The configuration of a store. All stores that are opened with it, or with a clone, share one cache.
#[derive(Clone)]
pub struct StoreOptions {
    cache: Arc<lsm_tree::Cache>,
    allowance: Arc<Allowance>,
    heads: Arc<Allowance>,
}

impl StoreOptions {
    /// With a cache of this size: two thirds for blocks, and one for the present versions of small tables.
    #[must_use]
    pub fn with_cache(bytes: u64) -> Self {
        Self {
            cache: Arc::new(lsm_tree::Cache::with_capacity_bytes(bytes / 3 * 2)),
            allowance: Allowance::of(bytes / 3),
            heads: Allowance::of(0),
        }
    }

    /// With so much more for what puts need to know of the present versions of large tables.
    #[must_use]
    pub fn with_heads(self, bytes: u64) -> Self {
        Self { heads: Allowance::of(bytes), ..self }
    }

    /// How much of that is taken.
    #[must_use]
    pub fn head_bytes(&self) -> u64 {
        self.heads.taken_bytes()
    }

    /// How much the cache holds.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.cache.size() + self.allowance.taken_bytes()
    }
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self::with_cache(64 << 20)
    }
}

/// How many files the engine keeps open: at most as many as by default, and at most an eighth of the files that the process may open.
fn cached_files_max() -> usize {
    let max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(max / 8).unwrap_or(usize::MAX).clamp(16, 900)
}

/// An open folder of tables.
#[derive(Clone)]
pub struct Store {
    flusher: Arc<Flusher>,
    /// The engine's trees of this store have no lower ids.
    earlier_tree: TreeId,
}

impl Store {
    /// Opens the store in `folder`, or creates it.
    ///
    /// # Errors
    /// If another process has it open, if it is damaged or condemned, or if the engine fails.
    pub fn open(folder: impl AsRef<Path>, options: &StoreOptions) -> Result<Self, StoreError> {
        let path = folder.as_ref();
        Self::open_with(path, options, DiskSpace::new(path))
    }

    fn open_with(path: &Path, options: &StoreOptions, disk_space: Arc<DiskSpace>) -> Result<Self, StoreError> {
        let folder: Arc<str> = path.display().to_string().into();
        let lock = verify::lock(path)?;
        if path.join(CONDEMNED).exists() {
            let (file, what) = (CONDEMNED.to_owned(), WHY_CONDEMNED.to_owned());
            return Err(StoreError::Damaged { folder: folder.to_string(), file, what });
        }
        excess_runs::repair(path).map_err(|error| engine_error(&folder, &error))?;
        verify::check(path)?;
        if verify::is_suspect(path) {
            verify::check_whole(path)?;
        }
        let growing = early_sync::Growing::in_store(path);
        let merge_gate: Arc<dyn Factory> = Arc::new(MergeGate(Arc::clone(&disk_space), Arc::clone(&growing)));
        let builder = Database::builder(path)
            .worker_threads(1) // the thread that merges runs
            .max_cached_files(Some(cached_files_max()))
            .with_compaction_filter_factories(Arc::new(move |_: &str| Some(Arc::clone(&merge_gate))));
        let mut config = builder.into_config();
        config.cache = Arc::clone(&options.cache);
        let earlier_tree = keyspace_list::latest_tree();
        // The engine may panic on unexpected bytes instead of returning an error.
        let open = || {
            let next = keyspace_list::prepare(path)?;
            // Closing would not be enough: a child process that is being started shares the file.
            lock.map_or(Ok(()), |lock| lock.unlock())?;
            let database = Database::open(config)?;
            database.supervisor.seqno.fetch_max(next);
            database.supervisor.snapshot_tracker.set(next);
            Ok(database)
        };
        let opened = quorate_runtime::background::run(open).unwrap_or(Err(fjall::Error::Unrecoverable));
        let database = opened.map_err(|error| engine_error(&folder, &error))?;
        disk_space.set_merge_bytes(database.disk_space().map_err(|error| engine_error(&folder, &error))?);
        let flusher = Arc::new(Flusher::start(database, folder, disk_space, growing, options.clone()));
        Ok(Self { flusher, earlier_tree })
    }

    /// Lets the store write what the cluster's feature level allows. Until then it writes what the previous release can read.
    pub fn follow_level(&self, level: u32) {
        self.flusher.shared.may_separate.fetch_or(Feature::LongValues.is_on(level), Ordering::Relaxed);
    }

    /// Why the store has failed; `None` if it has not. The node must end after a failure.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.flusher.shared.failed.get().cloned()
    }

    /// Marks the store as failed because its data differs from that of a majority. It cannot be opened again.
    ///
    /// # Errors
    /// If the mark cannot be written. The store has failed all the same, but a restart forgets that.
    pub fn condemn(&self) -> io::Result<()> {
        let shared = &self.flusher.shared;
        shared.failed.get_or_init(|| {
            shared.is_condemned.store(true, Ordering::Relaxed);
            WHY_CONDEMNED.to_owned()
        });
        let folder = Path::new(&*shared.folder);
        File::create(folder.join(CONDEMNED))?.sync_all()?;
        File::open(folder)?.sync_all()
    }

    /// Whether the store has failed because its data is wrong.
    #[must_use]
    pub fn is_condemned(&self) -> bool {
        self.flusher.shared.is_condemned.load(Ordering::Relaxed)
    }

    /// Whether the failure may be gone after a restart, as when the disk was full for a moment.
    #[must_use]
    pub fn is_failure_transient(&self) -> bool {
        self.flusher.shared.is_transient.load(Ordering::Relaxed)
    }

    /// The time for making a written checkpoint durable, in seconds.
    #[must_use]
    pub fn commit_time(&self) -> Distribution {
        self.flusher.shared.commit_time.distribution()
    }

    /// How many sorted runs of one table waited to be merged when the last checkpoint was written. Merges start at three or four.
    #[must_use]
    pub fn run_count(&self) -> u64 {
        self.flusher.shared.run_count.load(Ordering::Relaxed)
    }

    /// Whether merges were far behind at the last checkpoint, and none runs now. Until further checkpoints, reads still search the files
    /// from before, and these keep their space.
    #[must_use]
    pub fn has_outdated_runs(&self) -> bool {
        let shared = &self.flusher.shared;
        self.run_count() >= runs::BEHIND_COUNT
            && shared.database.active_compactions() == 0
            && !shared.reclaiming.is_busy()
            && !shared.balancing.is_busy()
    }

    /// Rises whenever further checkpoints would free space: they empty files of long values, and release files that were given up. Such a
    /// file is deleted when no snapshot holds it, and a table itself releases it in the checkpoint after the next one.
    #[must_use]
    pub fn reclaimed(&self) -> u64 {
        self.flusher.shared.reclaimed.load(Ordering::Relaxed)
    }

    /// Whether a checkpoint waits for space on the disk. Reads go on meanwhile, and the checkpoint is written when there is space.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.flusher.shared.disk_space.is_short()
    }

    /// Opens the table `name`, or creates it. Open a table only once; its clones are snapshots.
    ///
    /// # Errors
    /// If the engine fails, the table is damaged, or another version wrote it.
    pub fn table(&self, name: &str) -> Result<DiskTable, StoreError> {
        let shared = &self.flusher.shared;
        let failed = |error| engine_error(&shared.folder, &error);
        let (generations, generation, keyspace) = Generations::open(shared, self.earlier_tree, name).map_err(failed)?;
        let generations = Arc::new(generations);
        let mut stored = StoredTable::blank(Arc::downgrade(&generations), generation);
        if let Some(keyspace) = keyspace {
            let snapshot = shared.snapshot(&keyspace, None).map_err(failed)?;
            let folder = Path::new(&*shared.folder);
            if verify::is_suspect(folder) {
                snapshot.verify_values().map_err(failed)?;
                verify::acquit(folder);
            }
            let marker = snapshot.get_whole(MARKER_KEY).map_err(failed)?.map(Marker::from_bytes).transpose();
            let marker = marker.map_err(|error| StoreError::Marker(shared.folder.to_string(), error))?;
            stored = stored.with(keyspace, snapshot, marker);
        }
        Ok(DiskTable::new(Arc::clone(&self.flusher), generations, generation, Arc::new(stored)))
    }
}

/// Converts an error of the engine. Searches for the damaged file if the error may come from damage.
fn engine_error(folder: &str, error: &fjall::Error) -> StoreError {
    let engine = |message: String| StoreError::Engine(folder.to_owned(), message);
    if let fjall::Error::Io(error) = error
        && let Some(Damage { file, what }) = error.get_ref().and_then(|cause| cause.downcast_ref())
    {
        return verify::damaged(Path::new(folder), file, what);
    }
    match error {
        fjall::Error::Locked => StoreError::Locked(folder.to_owned()),
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error))
            if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::NotFound | ErrorKind::InvalidData) =>
        {
            match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StoreError::Full(folder.to_owned()),
                _ => engine(error.to_string()),
            }
        }
        fjall::Error::InvalidVersion(_) => StoreError::Unknown(folder.to_owned()),
        other => verify::check_whole(Path::new(folder)).err().unwrap_or_else(|| match other {
            fjall::Error::Poisoned => StoreError::Merge(folder.to_owned()),
            other => engine(other.to_string()),
        }),
    }
}
