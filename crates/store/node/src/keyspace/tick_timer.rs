//! The tick timer decides when the loop of a keyspace gets a tick: regularly, and earlier if a lease ends before that. So a client that
//! waits for the lock of a holder that died gets the lock in time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_model::Instant;
use quorate_runtime::clock;
use quorate_storage::Store;
use tokio::sync::mpsc;

/// The longest time between two ticks.
const TICK: Duration = Duration::from_millis(50);
/// The shortest time between two ticks. Many leases may end at once, and writes must be able to continue in between.
const SHORT_TICK: Duration = Duration::from_millis(5);

/// The loop and the task that sends its ticks share this.
#[derive(Clone, Debug)]
pub struct TickTimer(Arc<AtomicU64>);

impl Default for TickTimer {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }
}

impl TickTimer {
    /// Sets the time at which the next lease ends, if there is a lease. The term of any lease that is granted later is longer than a tick.
    pub(super) fn set(&self, due: Option<Instant>) {
        self.0.store(due.map_or(u64::MAX, |due| due.0), Ordering::Relaxed);
    }

    /// Sends `tick` to a loop whenever one is due, until the loop has ended or its store has failed. The store may fail in a gateway's
    /// thread, which ends with its request, so this checks for a failure, too.
    pub async fn run<R>(&self, requests: &mpsc::Sender<R>, tick: fn() -> R, store: Option<&Store>) {
        while store.and_then(Store::failure).is_none() && requests.send(tick()).await.is_ok() {
            let due = Instant(self.0.load(Ordering::Relaxed));
            tokio::time::sleep(due.since(clock::now()).clamp(SHORT_TICK, TICK)).await;
        }
    }
}
