//! A histogram that any thread can update in a few nanoseconds. The library's own takes a lock for each value.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The last bucket counts 2^30 microseconds and everything above.
const BUCKET_COUNT: usize = 32;

/// A histogram of durations. Bucket `n` counts those whose microseconds have `n` binary digits.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKET_COUNT],
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts a duration.
    pub fn observe(&self, time: Duration) {
        let us = time.as_micros() as u64;
        let digits = (u64::BITS - us.leading_zeros()) as usize;
        self.buckets[digits.min(BUCKET_COUNT - 1)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// The present counts, with bounds and sum in seconds.
    #[must_use]
    pub fn distribution(&self) -> Distribution {
        let seconds = |us: u64| us as f64 / 1e6;
        let mut count = 0;
        let mut up_to = Vec::new();
        for (digits, bucket) in self.buckets.iter().enumerate() {
            count += bucket.load(Ordering::Relaxed);
            up_to.push((seconds(1 << digits), count));
        }
        Distribution { up_to, count, sum: seconds(self.sum_us.load(Ordering::Relaxed)) }
    }
}

/// How often a quantity had which value: a histogram at one moment.
#[derive(Clone, Debug)]
pub struct Distribution {
    /// Upper bounds in ascending order, each with the number of values up to it.
    pub up_to: Vec<(f64, u64)>,
    /// The number of all values.
    pub count: u64,
    /// The sum of all values.
    pub sum: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_counted_in_the_first_bucket_that_ends_above_it() {
        let histogram = Histogram::default();
        for us in 0..1000 {
            histogram.observe(Duration::from_micros(us));
        }
        let Distribution { up_to, count, sum } = histogram.distribution();
        assert_eq!((count, sum), (1000, 0.4995));
        for (end, below_end) in up_to {
            assert_eq!(below_end, ((end * 1e6).round() as u64).min(1000));
        }
    }
}
