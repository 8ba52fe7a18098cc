//! The watchers of one watch stream, and the answers that wait to be sent on it.
//!
//! A watcher is either *current*, and receives each change as it happens, or *behind*, and reads the history as fast as
//! its client takes it. A watcher falls behind when it asks for past revisions, or when its stream's queue is full. So
//! a slow client costs the memory of one queue at most, however much is written.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use quorate_kv::{EventKind, Revision};

use super::catch_up::Reading;
use crate::limits::WATCHES_BYTES;
use crate::request::{Events, WatchAnswer, WatchSpec};

/// How many answers may wait on a stream before its watchers fall behind.
pub(super) const QUEUE_LEN_MAX: usize = 1_024;
/// How many bytes may wait on a stream before its watchers fall behind. A single answer may be larger.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// The same limit while the streams of the process hold too many bytes together.
const SCARCE_BYTES_MAX: usize = 64 << 10;

/// How many bytes wait on all streams of the process together.
static WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The current limit for the bytes that wait on a stream, and for the history that is read at once for its watchers.
pub(super) fn bytes_max() -> usize {
    let is_scarce = WAITING_BYTES.load(Ordering::Relaxed) > *WATCHES_BYTES;
    if is_scarce { SCARCE_BYTES_MAX } else { QUEUE_BYTES_MAX }
}
/// How many watchers a stream may have.
pub(crate) const WATCHERS_MAX: usize = 100_000;

/// One watcher.
#[derive(Debug)]
pub(super) struct Watcher {
    pub spec: WatchSpec,
    /// The first revision that it has yet to receive.
    pub next: Revision,
    pub current: bool,
    /// Whether it received events since the last progress notice.
    pub had_events: bool,
    /// Events of the current reading that are not in the queue yet.
    pub batch: Events,
}

impl Watcher {
    /// Whether this watcher wants events of this kind, and has yet to receive this revision.
    pub fn wants(&self, revision: Revision, kind: EventKind) -> bool {
        let wanted = match kind {
            EventKind::Put => self.spec.puts,
            EventKind::Delete => self.spec.deletes,
        };
        wanted && revision >= self.next
    }

    /// For a current watcher: whether its progress can be reported as `revision`. It can unless the watch begins later
    /// than the next revision. A watcher that begins exactly with the next revision wants nothing up to this one, and
    /// may still ask to learn that nothing happens.
    pub fn has_begun(&self, revision: Revision) -> bool {
        self.spec.start.is_none_or(|start| start.0 <= revision.0 + 1)
    }
}

/// One stream's watchers, and the answers that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: VecDeque<(WatchAnswer, usize)>,
    queued_bytes: usize,
    waker: Option<Waker>,
    pub watchers: BTreeMap<i64, Watcher>,
    /// The ids of the watchers that are not current.
    pub behind: BTreeSet<i64>,
    /// The history that is being read for them.
    pub reading: Option<Reading>,
    next_id: i64,
    /// Whether a progress request waits for an answer until no watcher is behind.
    pub progress_requested: bool,
    /// Whether the same stream also watches other keyspaces.
    pub is_shared: bool,
}

impl Outbox {
    /// Chooses the id of a new watcher; `None` if the requested id is taken.
    pub fn choose_id(&mut self, asked: i64) -> Option<i64> {
        if asked != 0 {
            return (!self.watchers.contains_key(&asked)).then_some(asked);
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    pub fn is_full(&self) -> bool {
        self.queue.len() >= QUEUE_LEN_MAX || self.queued_bytes >= bytes_max()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Discards history that was read but not queued. It will be read again.
    pub fn discard_reading(&mut self) {
        let Some(reading) = self.reading.take() else { return };
        for watch_id in reading.touched() {
            if let Some(watcher) = self.watchers.get_mut(&watch_id) {
                watcher.batch = Events::default();
            }
        }
    }

    /// Queues an answer and wakes the stream.
    pub fn push(&mut self, answer: WatchAnswer) {
        let bytes = answer.events.bytes();
        self.queued_bytes += bytes;
        WAITING_BYTES.fetch_add(bytes, Ordering::Relaxed);
        self.queue.push_back((answer, bytes));
        self.wake();
    }

    /// Queues a watcher's batch, as all of its events up to `revision`.
    pub fn push_batch(&mut self, watch_id: i64, revision: Revision) {
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return };
        watcher.had_events = true;
        let events = std::mem::take(&mut watcher.batch);
        let splits = watcher.spec.splits;
        self.push(WatchAnswer { watch_id, events, splits, ..WatchAnswer::at(revision) });
    }

    pub fn pop(&mut self) -> Option<WatchAnswer> {
        let (answer, bytes) = self.queue.pop_front()?;
        self.queued_bytes -= bytes;
        WAITING_BYTES.fetch_sub(bytes, Ordering::Relaxed);
        Some(answer)
    }

    pub fn wait(&mut self, waker: &Waker) {
        match &mut self.waker {
            Some(old) => old.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
    }

    pub fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Whether all watchers have received everything up to `revision`.
    pub fn has_caught_up_to(&self, revision: Revision) -> bool {
        self.behind.is_empty() && self.watchers.values().all(|watcher| watcher.has_begun(revision))
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        WAITING_BYTES.fetch_sub(self.queued_bytes, Ordering::Relaxed);
    }
}
