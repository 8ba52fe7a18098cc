//! Group commit: one sync for all records that are waiting.
//!
//! Appending fills a buffer of the caller. Submitting hands the buffer to the log's thread. The thread takes *all* submitted records,
//! writes them with one call, syncs them with one call, and publishes the sequence number up to which the log is durable. During the sync,
//! records for the next batch collect. So the slower the disk, the larger the batches, and there is no timer or size to tune.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use quorate_metrics::{Distribution, Histogram};
use quorate_model::Writer;

use super::Options;
use super::disk::Disk;
use super::error::{OpenError, WalError};
use super::identity::Identity;
use super::log::{Log, Recovered};
use super::write_buffer::WriteBuffer;
use crate::buffer::Trim as _;

/// How long the log must be idle before it writes a mark that its last batch was synced; see [`Log::mark_synced`].
const IDLE: Duration = Duration::from_millis(10);

/// A log with a thread that writes it. Dropping the value writes and syncs the submitted records.
///
/// Once the log has failed, each method that can fail returns that [`WalError`]. Records that were durable before still are.
pub struct Wal {
    shared: Arc<Shared>,
    buffer: WriteBuffer,
    next_sequence: u64,
    options: Options,
    thread: Option<JoinHandle<()>>,
}

/// What a compaction writes.
struct Base {
    /// Stream and payload. There may be many, so the log's thread encodes them.
    records: Box<dyn Iterator<Item = (u64, Bytes)> + Send>,
    is_ahead: bool,
}

/// What the thread has to do after the records that it has taken, in this order.
struct Work {
    cuts: bool,
    base: Option<Base>,
    /// Whether the log is closing and has nothing else to do.
    is_last: bool,
}

struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    /// All records up to this sequence number are durable.
    durable: AtomicU64,
    failed: OnceLock<WalError>,
    log_bytes: AtomicU64,
    backlog_bytes: AtomicU64,
    is_compacting: AtomicBool,
    is_short_of_space: AtomicBool,
    sync_time: Histogram,
    notify: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    /// Submitted records that the thread has not taken. Then perhaps the base of a compaction, and the records that were appended after it.
    records: WriteBuffer,
    base: Option<Base>,
    records_after_base: WriteBuffer,
    is_cut_due: bool,
    is_closing: bool,
    is_trim_due: bool,
    /// Whether the thread may be waiting for records. Waking it costs a system call also while it syncs.
    needs_wake: bool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // The state is consistent after each statement, so it is still valid if a thread has panicked with the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wal {
    /// Opens or creates the log of `identity`, and passes every record (stream, payload) to `replay`, in order. Afterwards the log's thread
    /// calls `notify` each time that more records are durable, and when the log fails.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        disk: Arc<dyn Disk>,
        identity: &Identity,
        options: Options,
        replay: impl FnMut(u64, Bytes),
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Self, Recovered), OpenError> {
        let folder = disk.display();
        let (log, recovered) = Log::open(disk, identity, options.clone(), replay)?;
        let next_sequence = log.next_sequence();
        let shared = Arc::new(Shared {
            state: Mutex::new(State::default()),
            wake: Condvar::new(),
            durable: AtomicU64::new(next_sequence - 1),
            failed: OnceLock::new(),
            log_bytes: AtomicU64::new(log.bytes()),
            backlog_bytes: AtomicU64::new(0),
            is_compacting: AtomicBool::new(false),
            is_short_of_space: AtomicBool::new(false),
            sync_time: Histogram::default(),
            notify: Box::new(notify),
        });
        let for_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("wal".to_owned())
            .spawn(move || run(&for_thread, log))
            .map_err(|source| OpenError::Io { folder, doing: "start the log's thread".to_owned(), source })?;
        let wal = Self { shared, buffer: WriteBuffer::default(), next_sequence, options, thread: Some(thread) };
        Ok((wal, recovered))
    }

    /// Appends a record and returns its sequence number. Nothing is written before [`Wal::submit`].
    ///
    /// # Panics
    /// If the payload is larger than [`super::format::PAYLOAD_BYTES_MAX`].
    pub fn append(&mut self, stream: u64, payload: &[u8]) -> Result<u64, WalError> {
        self.append_with(stream, |out| out.extend_from_slice(payload))
    }

    /// Like [`Wal::append`], but `write` appends the payload directly to the write buffer.
    ///
    /// # Panics
    /// If the payload is larger than [`super::format::PAYLOAD_BYTES_MAX`].
    pub fn append_with(&mut self, stream: u64, write: impl FnOnce(&mut Writer)) -> Result<u64, WalError> {
        self.check()?;
        self.buffer.put(stream, write);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        Ok(sequence)
    }

    /// Hands the appended records to the log's thread, if there are any.
    pub fn submit(&mut self) -> Result<(), WalError> {
        self.check()?;
        if self.buffer.count() == 0 {
            return Ok(());
        }
        self.shared.backlog_bytes.fetch_add(self.buffer.bytes() as u64, Ordering::Relaxed);
        let mut state = self.shared.state();
        if state.base.is_some() {
            state.records_after_base.append(&mut self.buffer);
        } else {
            state.records.append(&mut self.buffer);
        }
        self.wake(state);
        Ok(())
    }

    /// The sequence number up to which all records are durable.
    pub fn durable(&self) -> Result<u64, WalError> {
        self.check()?;
        Ok(self.shared.durable.load(Ordering::Acquire))
    }

    /// The sequence number of the next record.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Starts a compaction, which replaces all records that were appended so far by `records` (stream, payload). They must have the same
    /// state as their result. The log's thread does this in the background, and evaluates the iterator there. Returns whether the
    /// compaction starts: it does not if another one is running, or if the disk has no space for it. A payload that is larger than
    /// [`super::format::PAYLOAD_BYTES_MAX`] ends the log.
    pub fn compact<I>(&mut self, records: I) -> Result<bool, WalError>
    where
        I: IntoIterator<Item = (u64, Bytes), IntoIter: Send + 'static>,
    {
        self.begin(Base { records: Box::new(records.into_iter()), is_ahead: false })
    }

    /// Like [`Wal::compact`], but the records that were appended so far stay until [`Wal::cut`].
    pub fn compact_ahead<I>(&mut self, records: I) -> Result<bool, WalError>
    where
        I: IntoIterator<Item = (u64, Bytes), IntoIter: Send + 'static>,
    {
        self.begin(Base { records: Box::new(records.into_iter()), is_ahead: true })
    }

    /// Lets the base of the last compaction replace the records before it, once the submitted records are durable. Returns whether it
    /// will: not while that base is being written.
    pub fn cut(&mut self) -> bool {
        if self.is_compacting() {
            return false;
        }
        let mut state = self.shared.state();
        state.is_cut_due = true;
        self.wake(state);
        true
    }

    fn begin(&mut self, base: Base) -> Result<bool, WalError> {
        if self.is_compacting() || self.is_short_of_space() {
            self.check()?;
            return Ok(false);
        }
        self.submit()?;
        self.shared.is_compacting.store(true, Ordering::Relaxed);
        self.shared.state().base = Some(base);
        self.shared.wake.notify_one();
        Ok(true)
    }

    /// Whether a compaction is running.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.shared.is_compacting.load(Ordering::Relaxed)
    }

    /// The bytes that the log takes on disk, without the prepared segment.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.shared.log_bytes.load(Ordering::Relaxed)
    }

    /// The size that the log may have, in bytes.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        self.options.bytes_max
    }

    /// The bytes of submitted records that are not durable.
    #[must_use]
    pub fn backlog_bytes(&self) -> u64 {
        self.shared.backlog_bytes.load(Ordering::Relaxed)
    }

    /// Whether the disk has no space for the next segment.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.shared.is_short_of_space.load(Ordering::Relaxed)
    }

    /// Whether so little space is left that new work should be refused (backpressure), and that a compaction is due.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_short_of_space()
            || self.bytes() + self.backlog_bytes() > self.options.bytes_max.saturating_sub(self.options.reserve_bytes)
    }

    /// How long it took to write and sync each batch.
    #[must_use]
    pub fn sync_time(&self) -> Distribution {
        self.shared.sync_time.distribution()
    }

    /// Frees what the buffers took for a burst. The log's thread does that for its own buffers, before its next batch.
    pub(crate) fn trim(&mut self) {
        self.buffer.trim();
        let mut state = self.shared.state();
        state.is_trim_due = true;
        self.wake(state);
    }

    fn wake(&self, mut state: MutexGuard<'_, State>) {
        let needs_wake = std::mem::take(&mut state.needs_wake);
        drop(state);
        if needs_wake {
            self.shared.wake.notify_one();
        }
    }

    /// Writes and syncs the appended records, and closes the log.
    pub fn close(mut self) -> Result<(), WalError> {
        self.submit()?;
        self.end();
        self.check()
    }

    fn check(&self) -> Result<(), WalError> {
        self.shared.failed.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    fn end(&mut self) {
        self.shared.state().is_closing = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            // The panic was logged by the thread. Callers learn that the log has ended.
            self.shared.failed.get_or_init(|| WalError::ThreadEnded);
        }
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.end();
    }
}

/// Marks the log as failed if its thread panics.
struct EndsWithThread<'a>(&'a Shared);

impl Drop for EndsWithThread<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.failed.get_or_init(|| WalError::ThreadEnded);
            (self.0.notify)();
        }
    }
}

fn run(shared: &Shared, mut log: Log) {
    let _ends = EndsWithThread(shared);
    if let Err(error) = write_until_closed(shared, &mut log) {
        shared.failed.get_or_init(|| error);
        (shared.notify)();
    }
}

fn write_until_closed(shared: &Shared, log: &mut Log) -> Result<(), WalError> {
    let mut taken = WriteBuffer::default();
    let mut is_marked = true;
    loop {
        let Work { cuts, base, is_last } = wait_for_work(shared, log, &mut taken, &mut is_marked)?;
        if taken.count() > 0 {
            let (count, bytes) = (taken.count(), taken.bytes() as u64);
            let (written, took) = crate::syncs::timed(|| log.write(&mut taken));
            written?;
            shared.sync_time.observe(took);
            shared.backlog_bytes.fetch_sub(bytes, Ordering::Relaxed);
            is_marked = false;
            // Release: a thread that reads the new number also sees everything that the log did before.
            let before = shared.durable.swap(log.durable_sequence(), Ordering::Release);
            assert!(
                before + count == log.durable_sequence(),
                "the log was durable up to record {before} and synced {count} more, but is at record {}",
                log.durable_sequence()
            );
            shared.log_bytes.store(log.bytes(), Ordering::Relaxed);
            (shared.notify)();
        }
        if cuts {
            log.cut()?;
            shared.log_bytes.store(log.bytes(), Ordering::Relaxed);
            (shared.notify)();
        }
        if let Some(Base { records, is_ahead }) = base {
            if is_ahead {
                log.compact_ahead(records)?;
            } else {
                log.compact(records)?;
            }
            shared.log_bytes.store(log.bytes(), Ordering::Relaxed);
            shared.is_compacting.store(false, Ordering::Relaxed);
            is_marked = false;
            (shared.notify)();
        } else if is_last {
            log.mark_synced()?;
            return log.sync();
        }
    }
}

/// Waits for submitted records or a compaction, and takes them. Marks the last batch as synced when the log becomes idle.
fn wait_for_work(
    shared: &Shared,
    log: &mut Log,
    taken: &mut WriteBuffer,
    is_marked: &mut bool,
) -> Result<Work, WalError> {
    let mut state = shared.state();
    loop {
        if std::mem::take(&mut state.is_trim_due) {
            // Submitting waits for the lock, so nothing is copied while it is held.
            let State { records, records_after_base, .. } = &mut *state;
            for buffer in [records, records_after_base].into_iter().filter(|buffer| buffer.count() == 0) {
                buffer.trim();
            }
            drop(state);
            taken.trim();
            log.trim();
            state = shared.state();
            continue;
        }
        let is_short_of_space = log.is_short_of_space();
        shared.is_short_of_space.store(is_short_of_space, Ordering::Relaxed);
        let has_work = state.records.count() > 0 || state.base.is_some() || state.is_cut_due;
        state.needs_wake = !has_work;
        if has_work || state.is_closing {
            std::mem::swap(taken, &mut state.records);
            let State { records, base, records_after_base, .. } = &mut *state;
            records.append(records_after_base); // the thread takes these after it has written the base
            let (base, cuts) = (base.take(), std::mem::take(&mut state.is_cut_due));
            return Ok(Work { cuts, base, is_last: !has_work });
        }
        if *is_marked && !is_short_of_space && log.is_prepared() {
            state = shared.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
            continue;
        }
        let (again, waited) = shared.wake.wait_timeout(state, IDLE).unwrap_or_else(PoisonError::into_inner);
        state = again;
        if waited.timed_out() && !*is_marked && state.records.count() == 0 && state.base.is_none() && !state.is_closing
        {
            drop(state);
            log.mark_synced()?;
            *is_marked = true;
            state = shared.state();
        }
    }
}
