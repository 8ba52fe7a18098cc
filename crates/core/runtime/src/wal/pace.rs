//! How long the syncs of this process take. Its logs share a disk, so each one tells about all.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

static SYNCS: Mutex<Syncs> = Mutex::new(Syncs { began: Vec::new(), last: Duration::ZERO });

struct Syncs {
    /// When each sync began that has not ended.
    began: Vec<Instant>,
    last: Duration,
}

fn syncs() -> MutexGuard<'static, Syncs> {
    SYNCS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a sync, and returns its result with the time that it took.
pub(super) fn timed<T>(sync: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    syncs().began.push(began);
    let result = sync();
    let (took, mut syncs) = (began.elapsed(), syncs());
    if let Some(at) = syncs.began.iter().position(|other| *other == began) {
        syncs.began.swap_remove(at);
    }
    syncs.last = took;
    (result, took)
}

/// How long the last sync took, or for how long one has lasted by now if that is longer.
pub(crate) fn sync_time() -> Duration {
    let syncs = syncs();
    syncs.began.iter().min().map_or(Duration::ZERO, Instant::elapsed).max(syncs.last)
}
