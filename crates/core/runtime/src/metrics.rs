//! Histograms that any thread can update in a few nanoseconds.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of buckets of a histogram. The last one counts 2^30 and everything above.
pub const BUCKET_COUNT: usize = 32;

/// A histogram with one bucket for zero and one for each power of two: bucket `n` counts the values that have `n` binary digits.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKET_COUNT],
    sum: AtomicU64,
}

impl Histogram {
    /// Counts `value`.
    pub fn add(&self, value: u64) {
        let digits = (u64::BITS - value.leading_zeros()) as usize;
        self.buckets[digits.min(BUCKET_COUNT - 1)].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// The current counts.
    #[must_use]
    pub fn snapshot(&self) -> HistogramSnapshot {
        let mut counts = [0; BUCKET_COUNT];
        for (count, bucket) in counts.iter_mut().zip(&self.buckets) {
            *count = bucket.load(Ordering::Relaxed);
        }
        HistogramSnapshot { counts, sum: self.sum.load(Ordering::Relaxed) }
    }
}

/// A histogram at one moment.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct HistogramSnapshot {
    /// The number of values in each bucket.
    pub counts: [u64; BUCKET_COUNT],
    /// The sum of all values.
    pub sum: u64,
}

impl HistogramSnapshot {
    /// The number of all values.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The smallest value that is too large for bucket `index`.
    #[must_use]
    pub fn bucket_end(index: usize) -> u64 {
        1 << index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_counted_in_the_first_bucket_that_ends_above_it() {
        let histogram = Histogram::default();
        for value in 0..1000 {
            histogram.add(value);
        }
        let snapshot = histogram.snapshot();
        assert_eq!((snapshot.count(), snapshot.sum), (1000, 499_500));
        let mut below_end = 0;
        for (index, count) in snapshot.counts.iter().enumerate() {
            below_end += count;
            assert_eq!(below_end, HistogramSnapshot::bucket_end(index).min(1000));
        }
    }
}
