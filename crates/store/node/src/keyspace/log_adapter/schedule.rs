//! The schedule of a keyspace's periodic work: forgetting operation ids, compacting, and comparing.
//!
//! A keyspace sleeps after a few seconds without use, and these periods are minutes or hours. So the schedule outlives the loop: the time
//! of sleep counts, and work that became due meanwhile is done after the next wake.
//!
//! Rejected: waking a keyspace for this work. A sleeping keyspace neither grows nor serves, and it must cost nothing.

use std::sync::{Arc, Mutex, PoisonError};

use super::{AdapterOptions, Compactor, Comparison, LogAdapter, Retention};

type Timers = (Retention, Compactor, Comparison);

/// Holds the timers of a keyspace between two of its loops. Clones share them.
#[derive(Clone, Default)]
pub struct Schedule(Arc<Mutex<Option<Timers>>>);

/// The timers that the previous loop left, or new ones.
pub(super) fn resume(options: &AdapterOptions) -> Timers {
    let left = options.schedule.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    let retention = Retention::of(options.bounds.idempotency_ttl());
    // `follow_settings` gives the comparison its interval at the first tick.
    left.unwrap_or((retention, Compactor::of(options.auto_compaction), Comparison::default()))
}

impl Drop for LogAdapter {
    fn drop(&mut self) {
        let timers = (self.retention.clone(), self.compactor.clone(), self.comparison.for_next_loop());
        *self.options.schedule.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(timers);
    }
}
