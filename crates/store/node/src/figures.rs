//! The main figures of this node in the last minutes, so that a chart is full at once, and no Prometheus is needed for a first look.
//!
//! They are kept only in memory. `sampler` measures them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The time that one sample covers.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// How many samples are kept: five minutes.
pub const SAMPLES_MAX: usize = 150;

/// See the module.
#[derive(Debug, Default)]
pub struct Figures {
    samples: Mutex<Samples>,
    keyspace_rates: Mutex<BTreeMap<u32, Rates>>,
}

/// The newest samples of one node, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Samples(VecDeque<Sample>);

/// What a node did in one interval.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    /// When the interval ended, by the node's wall clock, in milliseconds since 1970. It is a multiple of [`INTERVAL`], so that the samples
    /// of all nodes line up.
    pub time_ms: u64,
    /// The reads of keys that came in at this node, and succeeded.
    pub reads_per_s: f64,
    /// The same for puts, deletions and transactions.
    pub writes_per_s: f64,
    /// The calls that the node could not serve: no leader, no room, overload, or a timeout.
    pub refusals_per_s: f64,
    /// How long the reads took; left out if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_ms: Option<Percentiles>,
    /// How long the writes took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_ms: Option<Percentiles>,
    /// How long the syncs of all its logs took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_ms: Option<Percentiles>,
    /// How many cores the process kept busy.
    pub cpu_cores: f64,
    /// The memory of the process that is in RAM.
    pub memory_bytes: u64,
}

/// Two points of a distribution. They are estimated from buckets that double in width, so each is right within a factor of two.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// What 99 of 100 values do not exceed.
    pub p99: f64,
}

/// The requests that one keyspace has served in the last interval.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rates {
    /// Its reads.
    pub reads_per_s: f64,
    /// Its writes.
    pub writes_per_s: f64,
}

impl Figures {
    /// See [`Samples::after`].
    #[must_use]
    pub fn after(&self, time_ms: u64) -> Vec<Sample> {
        lock(&self.samples).after(time_ms)
    }

    /// What the keyspace with this number has served on this node.
    #[must_use]
    pub fn rates_of(&self, keyspace: u32) -> Rates {
        lock(&self.keyspace_rates).get(&keyspace).copied().unwrap_or_default()
    }

    pub(crate) fn add(&self, sample: Sample, keyspace_rates: BTreeMap<u32, Rates>) {
        lock(&self.samples).add(sample);
        *lock(&self.keyspace_rates) = keyspace_rates;
    }
}

impl Samples {
    /// Adds the newest sample. If the wall clock was set back, it replaces those that seem later.
    pub fn add(&mut self, sample: Sample) {
        let earlier_count = self.0.partition_point(|known| known.time_ms < sample.time_ms);
        self.0.truncate(earlier_count);
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// What a reader lacks that has the sample of this time. If that time is still to come, the clock was set back, and it lacks all.
    #[must_use]
    pub fn after(&self, time_ms: u64) -> Vec<Sample> {
        let is_ahead = self.newest_ms().is_some_and(|newest_ms| time_ms > newest_ms + INTERVAL.as_millis() as u64);
        self.0.iter().filter(|sample| is_ahead || sample.time_ms > time_ms).copied().collect()
    }

    /// The time of the newest sample.
    #[must_use]
    pub fn newest_ms(&self) -> Option<u64> {
        self.0.back().map(|sample| sample.time_ms)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(seconds: impl IntoIterator<Item = u64>) -> Samples {
        let mut samples = Samples::default();
        for second in seconds {
            samples.add(Sample { time_ms: second * 1_000, ..Sample::default() });
        }
        samples
    }

    fn seconds_after(samples: &Samples, second: u64) -> Vec<u64> {
        samples.after(second * 1_000).iter().map(|sample| sample.time_ms / 1_000).collect()
    }

    #[test]
    fn only_the_newest_samples_are_kept() {
        let samples = samples((1..=1_000).map(|count| 2 * count));
        assert_eq!(samples.after(0).len(), SAMPLES_MAX);
        assert_eq!(seconds_after(&samples, 1_996), [1_998, 2_000]);
        assert_eq!(seconds_after(&samples, 2_002), [0; 0], "another node may have heard of the next one");
    }

    #[test]
    fn a_reader_goes_on_after_the_clock_was_set_back() {
        let samples = samples([2, 4, 100, 102, 4, 6]);
        assert_eq!(seconds_after(&samples, 102), [2, 4, 6]);
    }
}
