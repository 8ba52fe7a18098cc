//! How long the syncs of this process take. Its logs share a disk, so each one tells about all.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// An older sync says nothing about the next one.
const RECENT_FOR: Duration = Duration::from_secs(2);

static SYNCS: Mutex<Syncs> = Mutex::new(Syncs { began: Vec::new(), last: None });

struct Syncs {
    /// When each sync began that has not ended.
    began: Vec<Instant>,
    /// When the last one ended, and how long it took.
    last: Option<(Instant, Duration)>,
}

fn syncs() -> MutexGuard<'static, Syncs> {
    SYNCS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a sync, and returns its result with the time that it took.
pub(crate) fn timed<T>(sync: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    syncs().began.push(began);
    let result = sync();
    let (took, mut syncs) = (began.elapsed(), syncs());
    if let Some(at) = syncs.began.iter().position(|other| *other == began) {
        syncs.began.swap_remove(at);
    }
    syncs.last = Some((began + took, took));
    (result, took)
}

/// How long the last sync took, or for how long one has lasted by now if that is longer.
pub(crate) fn sync_time() -> Duration {
    let syncs = syncs();
    let last = syncs.last.filter(|(ended, _)| ended.elapsed() < RECENT_FOR).map(|(_, took)| took);
    syncs.began.iter().min().map(Instant::elapsed).max(last).unwrap_or_default()
}
