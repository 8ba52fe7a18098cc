//! The flusher: a thread that writes checkpoints to the storage engine, so that the host never waits for this disk work.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{AbstractTree as _, Database, Keyspace};
use quorate_kv::{Head, Overlay};
use quorate_model::codec::Wire;

use super::disk_space::{DiskSpace, POLL_INTERVAL};
use super::early_sync::{EarlySync, Growing};
use super::engine_snapshot::{EngineSnapshot, entry_bounds, entry_key};
use super::generations::Generations;
use super::heads::Heads;
use super::long_values::{Cleaner, Stored, ValueFiles, Writer};
use super::merge::{BoxedSource, Change, End, Merge, changes_of};
use super::prefetch::Coldness;
use super::resident::Resident;
use super::side_thread::SideThread;
use super::slow_release::SlowRelease;
use super::{MARKER_KEY, StoreError, StoreOptions, engine_error};
use quorate_metrics::Histogram;
use quorate_runtime::background::{Priority, lower_priority};

/// The longest time over which the rate limit spreads the write of a run. A compaction of the log writes all records again that arrive
/// meanwhile, and new records wait for that.
const SPREAD_MAX: Duration = Duration::from_secs(1);
/// How many entries are written between two checks of the rate limit.
const RATE_CHECK_LEN: usize = 64;
/// Shorter pauses are skipped until they add up to this.
const RATE_PAUSE_MIN: Duration = Duration::from_millis(2);

/// The changes between two checkpoints.
pub(super) struct Layer {
    /// The number of the checkpoint. The checkpoints of a table are numbered from 1.
    pub(super) number: u64,
    pub(super) changes: Overlay,
    /// `None` for a part of a copy.
    pub(super) marker: Option<Marker>,
    /// The time in which the changes were made.
    pub(super) collected_in: Duration,
    /// Whether the table is too large for its present versions to be resident.
    pub(super) wants_heads: bool,
}

/// The marker of a checkpoint: the index in the log up to which the table has all changes, and state of the log's member that is stored
/// with it.
pub(super) type Marker = (u64, Bytes);

/// A table in the storage engine, and the progress of its checkpoints.
pub(super) struct StoredTable {
    /// A blank table gets one with its first checkpoint: from its `origin`, where it is the generation with that number.
    pub(super) keyspace: OnceLock<Keyspace>,
    origin: (Weak<Generations>, u64),
    /// The number of the last checkpoint that was started.
    pub(super) begun: AtomicU64,
    /// The number of the last checkpoint that is durable.
    flushed: AtomicU64,
    published: Mutex<Published>,
    pub(super) coldness: Arc<Coldness>,
    cleaner: Mutex<Cleaner>,
    /// From the first checkpoint that wants them.
    pub(super) heads: OnceLock<Heads>,
}

/// The last durable checkpoint of a table.
#[derive(Clone)]
pub(super) struct Published {
    /// The number of the checkpoint; 0 for the state in which the table was opened.
    pub(super) number: u64,
    /// The content of the table at that checkpoint.
    pub(super) snapshot: Arc<EngineSnapshot>,
    /// The marker of that checkpoint; `None` before the first one.
    pub(super) marker: Option<Marker>,
}

impl StoredTable {
    /// The same table with what the engine has for it.
    pub(super) fn with(self, keyspace: Keyspace, snapshot: Arc<EngineSnapshot>, marker: Option<Marker>) -> Self {
        Self { keyspace: keyspace.into(), published: Mutex::new(Published { number: 0, snapshot, marker }), ..self }
    }

    /// An empty table that is not in the engine yet.
    pub(super) fn blank(generations: Weak<Generations>, generation: u64) -> Self {
        let published = Published { number: 0, snapshot: Arc::default(), marker: None };
        Self {
            keyspace: OnceLock::new(),
            origin: (generations, generation),
            begun: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            published: Mutex::new(published),
            coldness: Arc::default(),
            cleaner: Mutex::default(),
            heads: OnceLock::new(),
        }
    }

    /// The number of the last durable checkpoint, without a lock.
    pub(super) fn flushed(&self) -> u64 {
        self.flushed.load(Ordering::Acquire)
    }

    pub(super) fn published(&self) -> Published {
        self.published.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The handle of the flusher's thread.
pub(super) struct Flusher {
    pub(super) shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// The state that the thread shares with the tables.
pub(super) struct Shared {
    pub(super) database: Database,
    pub(super) folder: Arc<str>,
    state: Mutex<State>,
    wake: Condvar,
    /// Why the store has failed.
    pub(super) failed: OnceLock<String>,
    /// Whether the failure may be gone after a restart.
    pub(super) is_transient: AtomicBool,
    pub(super) is_condemned: AtomicBool,
    /// Whether long values are written apart from their entries.
    pub(super) may_separate: AtomicBool,
    pub(super) early_sync: EarlySync,
    pub(super) commit_time: Histogram,
    /// How many runs waited to be merged when the last run was added.
    pub(super) run_count: AtomicU64,
    pub(super) disk_space: Arc<DiskSpace>,
    pub(super) options: StoreOptions,
    /// The thread that merges a table to free space.
    pub(super) reclaiming: SideThread,
    /// The thread that keeps the levels of a table in proportion.
    pub(super) balancing: SideThread,
    /// See [`Store::reclaimed`](super::Store::reclaimed).
    pub(super) reclaimed: AtomicU64,
}

/// Checkpoints that are not written yet, oldest first.
type Waiting = VecDeque<(Arc<StoredTable>, Arc<Layer>)>;

#[derive(Default)]
struct State {
    waiting: Waiting,
    /// Values that tables have dropped. Freeing a large layer takes milliseconds, and deleting a file takes longer, so the thread does it.
    garbage: Vec<Box<dyn Send>>,
    is_closing: bool,
}

impl Flusher {
    pub(super) fn start(
        database: Database,
        folder: Arc<str>,
        disk_space: Arc<DiskSpace>,
        growing: Arc<Growing>,
        options: StoreOptions,
    ) -> Self {
        let shared = Arc::new(Shared {
            database,
            state: Mutex::default(),
            wake: Condvar::new(),
            failed: OnceLock::new(),
            is_transient: AtomicBool::new(false),
            is_condemned: AtomicBool::new(false),
            may_separate: AtomicBool::new(false),
            early_sync: EarlySync::start(growing),
            commit_time: Histogram::default(),
            run_count: AtomicU64::new(0),
            disk_space,
            options,
            reclaiming: SideThread::default(),
            balancing: SideThread::default(),
            reclaimed: AtomicU64::new(0),
            folder,
        });
        let for_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("store-flush".to_owned())
            .spawn(move || for_thread.run())
            .inspect_err(|error| {
                shared.failed.get_or_init(|| format!("cannot start the store's thread: {error}"));
            })
            .ok();
        Self { shared, thread }
    }

    /// Queues a checkpoint.
    pub(super) fn flush(&self, stored: Arc<StoredTable>, layer: Arc<Layer>) {
        self.shared.state().waiting.push_back((stored, layer));
        self.shared.wake.notify_one();
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.state().is_closing = true;
        self.shared.wake.notify_one();
        self.shared.disk_space.close();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was logged, and no one is left to return an error to.
            let _ = thread.join();
        }
        self.shared.balancing.join();
        self.shared.reclaiming.join();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // The state is consistent after each statement, so it is still valid if a thread has panicked with the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the thread drop `garbage`.
    pub(super) fn free_later<T: Send + 'static>(&self, garbage: impl IntoIterator<Item = T>) {
        self.state().garbage.extend(garbage.into_iter().map(|item| Box::new(item) as Box<dyn Send>));
        self.wake.notify_one();
    }

    /// See [`EngineSnapshot::of`].
    pub(super) fn snapshot(
        self: &Arc<Self>,
        keyspace: &Keyspace,
        values: Option<ValueFiles>,
    ) -> Result<Arc<EngineSnapshot>, fjall::Error> {
        EngineSnapshot::of(&self.database, keyspace, values, Arc::downgrade(self)).map(Arc::new)
    }

    /// Records a failure, unless there was one before. Returns the first one.
    pub(super) fn fail(&self, error: &fjall::Error) -> &str {
        self.failed.get_or_init(|| {
            let error = engine_error(&self.folder, error);
            if matches!(error, StoreError::Damaged { .. }) {
                crate::verify::suspect(Path::new(&*self.folder));
            }
            self.is_transient.store(matches!(error, StoreError::Full(_) | StoreError::Merge(_)), Ordering::Relaxed);
            error.to_string()
        })
    }

    fn run(self: &Arc<Self>) {
        lower_priority(Priority::Low);
        let _fails = FailsWithThread(self);
        loop {
            let mut state = self.state();
            while state.waiting.is_empty() && state.garbage.is_empty() && !state.is_closing {
                state = self.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            let garbage = std::mem::take(&mut state.garbage);
            let next = take_one_table(&mut state.waiting);
            let is_closing = state.is_closing;
            drop(state);
            drop(garbage);
            let Some((stored, layers)) = next else {
                if is_closing {
                    return;
                }
                continue;
            };
            if self.failed.get().is_some() {
                continue; // a failure is final: the node must end
            }
            match self.flush(&stored, &layers) {
                Ok(true) => {}
                // The store is being closed, and this checkpoint was not written. A later one must not be written without it, so the thread
                // ends. The log still has all of their changes.
                Ok(false) => return,
                Err(error) => {
                    self.fail(&error);
                }
            }
        }
    }

    /// Waits if the run is being written faster than the rate limit allows. Does not wait while another checkpoint is waiting.
    fn throttle(&self, rate_limit: &mut RateLimit) {
        let Some(early) = rate_limit.early_by() else { return };
        let until = Instant::now() + early;
        let mut state = self.state();
        while state.waiting.is_empty() && !state.is_closing {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            state = self.wake.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits until `condition` holds, and drops garbage meanwhile. Returns whether it holds: not if the store is being closed.
    fn wait_until(&self, condition: impl Fn() -> Result<bool, fjall::Error>) -> Result<bool, fjall::Error> {
        while !condition()? {
            let mut state = self.state();
            if state.is_closing {
                return Ok(false);
            }
            let garbage = std::mem::take(&mut state.garbage);
            drop(self.wake.wait_timeout(state, POLL_INTERVAL));
            drop(garbage);
        }
        Ok(true)
    }

    /// Writes `layers`, oldest first, as one sorted run with one marker. Returns whether it did: not if the store is being closed while the
    /// run waits for space or for merges.
    fn flush(self: &Arc<Self>, stored: &StoredTable, layers: &[Arc<Layer>]) -> Result<bool, fjall::Error> {
        let bytes = layers.iter().map(|layer| layer.changes.bytes()).sum();
        let (generations, generation) = &stored.origin;
        let has_space = || {
            generations.upgrade().map_or(Ok(()), |generations| generations.delete_outdated(self))?;
            Ok(self.disk_space.has_for_checkpoint(bytes))
        };
        if !self.wait_until(has_space)? {
            return Ok(false);
        }
        generations.upgrade().map_or(Ok(()), |generations| generations.create(*generation, stored))?;
        let Some(keyspace) = stored.keyspace.get() else { return Ok(true) }; // an abandoned copy
        let (oldest, newest) = (&layers[0], &layers[layers.len() - 1]);
        assert!(
            oldest.number == stored.flushed() + 1 && newest.number == stored.flushed() + layers.len() as u64,
            "checkpoints {} to {} of a table would be written after checkpoint {}",
            oldest.number,
            newest.number,
            stored.flushed()
        );
        let may_write = || Ok(self.disk_space.has_for_checkpoint(bytes) && self.may_add_run(keyspace)?);
        if !self.wait_until(may_write)? {
            return Ok(false);
        }
        let before = stored.published().snapshot;
        let mut cleaner = stored.cleaner.lock().unwrap_or_else(PoisonError::into_inner);
        let mut moved = Some(Vec::new());
        if cleaner.review(before.values(), keyspace.disk_space()) {
            let entries = before.range(&entry_bounds(&cleaner.next_key, None));
            moved = cleaner.choose(entries, bytes, self.disk_space.room().saturating_sub(bytes) / 2)?;
        }
        let has_room = moved.is_some();
        let may_separate = self.may_separate.load(Ordering::Relaxed);
        let writer = Writer::new(keyspace.path(), before.values(), &cleaner.files, may_separate);
        let values = self.write_run(keyspace, layers, moved.unwrap_or_default(), &before, writer)?;
        layers.iter().for_each(|layer| self.note_heads(stored, layer));
        let has_obsolete = before.values().give_way_to(&values);
        let is_cleaning = cleaner.review(&values, keyspace.disk_space()) && has_room;
        // The engine drops old versions of the table only when it merges, and these versions keep obsolete files. So this drops them.
        let needed_from = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
        let release = SlowRelease::of_outdated(keyspace);
        keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), needed_from)?;
        drop(release);
        let snapshot = self.snapshot(keyspace, Some(values))?;
        let published = Published { number: newest.number, snapshot, marker: newest.marker.clone() };
        *stored.published.lock().unwrap_or_else(PoisonError::into_inner) = published;
        self.reclaimed.fetch_add((has_obsolete || is_cleaning).into(), Ordering::Relaxed);
        self.balance_levels(keyspace);
        // Release: a thread that reads the new number also sees what was published before.
        stored.flushed.store(newest.number, Ordering::Release);
        self.run_count.store(keyspace.tree.l0_run_count() as u64, Ordering::Relaxed);
        self.disk_space.set_merge_bytes(keyspace.disk_space());
        self.reclaim_if_due(keyspace);
        self.check_merges()?;
        Ok(true)
    }

    fn note_heads(&self, stored: &StoredTable, layer: &Layer) {
        if layer.wants_heads {
            stored.heads.get_or_init(|| Heads::new(Arc::clone(&self.options.heads)));
        }
        let Some(heads) = stored.heads.get() else { return };
        for (key, value) in layer.changes.range(Resident::FROM, Some(Resident::END)) {
            heads.note(&key, value.as_ref().and_then(Head::of_record).as_ref(), layer.number);
        }
    }

    /// Writes the changes of `layers`, and the `moved` entries that these leave alone, as a durable run on top of `before`.
    fn write_run(
        &self,
        keyspace: &Keyspace,
        layers: &[Arc<Layer>],
        moved: Vec<Change>,
        before: &EngineSnapshot,
        mut values: Writer<'_>,
    ) -> Result<ValueFiles, fjall::Error> {
        self.early_sync.wake();
        let mut run = keyspace.start_ingestion()?;
        if let Some(marker) = layers.last().and_then(|newest| newest.marker.as_ref()) {
            run.write(MARKER_KEY, marker.to_bytes())?;
        }
        let mut rate_limit = RateLimit::new(layers, moved.len());
        let changes = layers.iter().rev().map(|layer| changes_of(&layer.changes, &[], None));
        let mut merge = Merge::new(changes.chain([Box::new(moved.into_iter()) as BoxedSource<'_>]));
        let mut write = |key: Bytes, value: Option<Bytes>| match value {
            Some(value) => run.write(key, value),
            None => run.write_tombstone(key),
        };
        while let Some((key, value)) = merge.next_change(End::Front) {
            self.throttle(&mut rate_limit);
            let key = entry_key(&key);
            if !before.values().is_empty()
                && let Some(Stored::Apart(old)) = before.get(&key)?
            {
                values.release(&old)?;
            }
            write(key, value.map(|value| values.entry(value)).transpose()?)?;
        }
        let began = Instant::now();
        let (files, sums) = values.finish()?;
        sums.into_iter().try_for_each(|(key, sum)| write(key, sum))?;
        run.finish()?;
        self.commit_time.observe(began.elapsed());
        Ok(files)
    }
}

/// Marks the store as failed if one of its threads panics, so that the node ends.
pub(super) struct FailsWithThread<'a>(pub(super) &'a Shared);

impl Drop for FailsWithThread<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0
                .failed
                .get_or_init(|| format!("the store in {} broke an invariant. Start the node again", self.0.folder));
        }
    }
}

/// The rate limit for writing a run: evenly, over half of the time in which its changes were made. So the log can use the disk in between.
struct RateLimit {
    began: Instant,
    spread: Duration,
    entry_count: usize,
    written_count: usize,
}

impl RateLimit {
    fn new(layers: &[Arc<Layer>], moved_count: usize) -> Self {
        let spread = layers.iter().map(|layer| layer.collected_in).sum::<Duration>() / 2;
        let entry_count = layers.iter().map(|layer| layer.changes.change_count()).sum::<usize>() + moved_count;
        Self { began: Instant::now(), spread: spread.min(SPREAD_MAX), entry_count, written_count: 0 }
    }

    /// Counts an entry, and returns how long the next one should wait, if that is worth a pause.
    fn early_by(&mut self) -> Option<Duration> {
        self.written_count += 1;
        if !self.written_count.is_multiple_of(RATE_CHECK_LEN) {
            return None;
        }
        let due = self.spread.mul_f64(self.written_count as f64 / self.entry_count as f64);
        Some(due.saturating_sub(self.began.elapsed())).filter(|early| *early > RATE_PAUSE_MIN)
    }
}

/// Takes all waiting layers of the table whose layer has waited longest.
fn take_one_table(waiting: &mut Waiting) -> Option<(Arc<StoredTable>, Vec<Arc<Layer>>)> {
    let stored = Arc::clone(&waiting.front()?.0);
    let (taken, left): (Waiting, Waiting) = waiting.drain(..).partition(|(owner, _)| Arc::ptr_eq(owner, &stored));
    *waiting = left;
    Some((stored, taken.into_iter().map(|(_, layer)| layer).collect()))
}
