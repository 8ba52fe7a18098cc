//! Prefetching: threads that read keys into the cache shortly before a keyspace's loop needs them.
//!
//! The loop reads one key after the other, so a disk that takes half a millisecond would allow it 2,000 puts a second. A disk serves many
//! reads at once, and a command is known one sync before it is applied. Waking a thread costs more than a read from memory, so keys are
//! prefetched only while the table is *cold*.
//!
//! Rejected: an index of all keys in memory, as etcd has. Memory and the time to start would grow with the store. [`super::heads`] has those
//! that were written since the start, as far as they fit.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::long_values::Stored;

/// How many reads of all stores of the process may wait for the disk at once.
const THREAD_COUNT: usize = 16;
/// How many more may wait for a thread.
const QUEUE_LEN_MAX: usize = 1024;
/// A larger entry stays only in the cache.
const ENTRY_BYTES_MAX: usize = 16 << 10;
/// How much of what was found may wait for the loop.
const PREFETCHED_BYTES_MAX: usize = 2 << 20;
/// A read that takes longer has probably waited for the disk.
const SLOW: Duration = Duration::from_micros(120);
/// So many quick reads make up for a slow one.
const SLOW_POINTS: u32 = 16;
/// A table with so many points is cold.
const COLD_POINTS: u32 = 8 * SLOW_POINTS;
const POINTS_MAX: u32 = 4 * COLD_POINTS;

type Read = Box<dyn FnOnce() + Send>;

static QUEUE: LazyLock<SyncSender<Read>> = LazyLock::new(|| {
    let (queue, reads) = mpsc::sync_channel(QUEUE_LEN_MAX);
    let reads = Arc::new(Mutex::new(reads));
    for reads in std::iter::repeat_n(reads, THREAD_COUNT) {
        // Without the thread, the loop reads more keys itself.
        let _ = std::thread::Builder::new().name("store-prefetch".to_owned()).spawn(move || serve(&reads));
    }
    queue
});

/// Runs `read` on another thread, unless too many are waiting.
pub(super) fn begin(read: impl FnOnce() + Send + 'static) {
    let _ = QUEUE.try_send(Box::new(read));
}

fn serve(reads: &Mutex<Receiver<Read>>) {
    let next = || reads.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
    std::iter::from_fn(next).for_each(|read| read());
}

/// What prefetches have found in one snapshot of the engine, so that the loop need not search again.
#[derive(Default)]
pub(super) struct Prefetched(Mutex<Found>);

#[derive(Default)]
struct Found {
    entries: HashMap<Bytes, Option<Stored>>,
    bytes: usize,
}

fn entry_bytes(key: &[u8], value: Option<&Stored>) -> usize {
    key.len() + value.map_or(0, Stored::bytes)
}

impl Prefetched {
    pub(super) fn insert(&self, key: Bytes, value: Option<&Stored>) {
        let bytes = entry_bytes(&key, value);
        if bytes > ENTRY_BYTES_MAX {
            return;
        }
        let value = value.map(Stored::detached);
        let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if found.entries.len() >= QUEUE_LEN_MAX || found.bytes + bytes > PREFETCHED_BYTES_MAX {
            *found = Found::default(); // those that came too late are never taken
        }
        if found.entries.insert(key, value).is_none() {
            found.bytes += bytes; // a key has only one value in a snapshot
        }
    }

    /// `Some(None)` if the key is known to be absent.
    pub(super) fn take(&self, key: &[u8]) -> Option<Option<Stored>> {
        let mut found = self.0.try_lock().ok()?;
        let value = found.entries.remove(key)?;
        found.bytes -= entry_bytes(key, value.as_ref());
        Some(value)
    }
}

/// Whether the recent reads of a table were slow. Prefetches count too, or they would end as soon as they help.
#[derive(Default)]
pub(super) struct Coldness(AtomicU32);

impl Coldness {
    pub(super) fn is_cold(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= COLD_POINTS
    }

    pub(super) fn time<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let found = read();
        self.on_read(began.elapsed());
        found
    }

    pub(super) fn on_read(&self, took: Duration) {
        let next =
            |points: u32| if took > SLOW { Some(POINTS_MAX.min(points + SLOW_POINTS)) } else { points.checked_sub(1) };
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, next); // fails at 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_nobody_takes_are_bounded() {
        let prefetched = Prefetched::default();
        let value = Stored::Whole(vec![0; ENTRY_BYTES_MAX - 1].into());
        (0..=u8::MAX).for_each(|key| prefetched.insert(vec![key].into(), Some(&value)));
        let kept = (0..=u8::MAX).filter_map(|key| prefetched.take(&[key])).count();
        assert_eq!(kept, PREFETCHED_BYTES_MAX / ENTRY_BYTES_MAX);
    }

    #[test]
    fn a_table_is_cold_while_many_reads_are_slow() {
        let coldness = Coldness::default();
        for (one_slow_in, is_cold) in [(100, false), (8, true), (100, false)] {
            (0..1000).for_each(|read| coldness.on_read(if read % one_slow_in == 0 { 1000 * SLOW } else { SLOW / 10 }));
            assert_eq!(coldness.is_cold(), is_cold, "one in {one_slow_in}");
        }
    }

    #[test]
    fn reads_wait_side_by_side() {
        let (all, (done, ended)) = (Arc::new(std::sync::Barrier::new(THREAD_COUNT)), mpsc::channel());
        for (all, done) in std::iter::repeat_n((all, done), THREAD_COUNT) {
            begin(move || _ = done.send(all.wait()));
        }
        ended.recv_timeout(Duration::from_secs(60)).expect("all have met");
    }
}
