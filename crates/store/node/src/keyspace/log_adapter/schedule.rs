//! The schedule of a keyspace's periodic work: forgetting operation ids, compacting, and comparing.
//!
//! A keyspace sleeps after a few seconds without use, and these periods are minutes or hours. So the schedule outlives the loop: the time
//! of sleep counts, and work that became due meanwhile is done after the next wake.
//!
//! Rejected: waking a keyspace for this work. A sleeping keyspace neither grows nor serves, and it must cost nothing.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_control::settings::{Setting, Value};
use quorate_control::swami::State;

use super::AdapterOptions;
use super::auto_compaction::Compactor;
use super::comparison::Comparison;
use super::retention::Retention;
use crate::config::AutoCompaction;

/// Holds the timers of a keyspace between two of its loops. Clones share them.
#[derive(Clone, Default)]
pub struct Schedule(Arc<Mutex<Option<Timers>>>);

/// The roles that do periodic work.
pub(super) struct Timers {
    pub retention: Retention,
    pub compactor: Compactor,
    pub comparison: Comparison,
}

impl Timers {
    /// The timers that the previous loop left, or new ones.
    pub fn resume(options: &AdapterOptions) -> Self {
        let left = options.schedule.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        left.unwrap_or_else(|| Self {
            retention: Retention::of(options.bounds.idempotency_ttl()),
            compactor: Compactor::of(options.auto_compaction),
            comparison: Comparison::default(), // `follow_settings` gives it its interval at the first tick
        })
    }

    /// Takes the periods that the cluster has decided on. Where it has none, those of this node's file count.
    pub fn follow_settings(&mut self, state: &State, own: &AdapterOptions) {
        let value = |setting| state.setting(own.keyspace, setting);
        let time = |setting| value(setting).and_then(Value::time);
        self.retention.term = time(Setting::IdempotencyTtl).unwrap_or(own.bounds.idempotency_ttl());
        self.compactor.set_rule(value(Setting::AutoCompaction).map_or(own.auto_compaction, AutoCompaction::of));
        self.comparison.set_interval(time(Setting::Compare).unwrap_or(Duration::from_millis(own.bounds.compare_ms)));
    }

    /// Leaves the timers to the next loop of the keyspace.
    pub fn leave_to(&self, schedule: &Schedule) {
        let timers = Self {
            retention: self.retention.clone(),
            compactor: self.compactor.clone(),
            comparison: self.comparison.for_next_loop(),
        };
        *schedule.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(timers);
    }
}
