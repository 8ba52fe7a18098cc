//! The random numbers of processes, and of the times at which their alarms ring.

use std::ops::Range;
use std::time::Duration;

use quorate_model::Choose;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A generator of random numbers.
pub(crate) struct RandomSource(ChaCha8Rng);

impl RandomSource {
    pub(crate) fn new() -> Self {
        Self(ChaCha8Rng::seed_from_u64(rand::random()))
    }

    /// A duration within `range`; its start if the range is empty.
    pub(crate) fn duration(&mut self, Range { start, end }: Range<Duration>) -> Duration {
        let width_ns = end.saturating_sub(start).as_nanos() as u64;
        if width_ns == 0 { start } else { start + Duration::from_nanos(self.0.random_range(0..width_ns)) }
    }
}

impl Choose for RandomSource {
    fn choose(&mut self, count: usize) -> usize {
        self.0.random_range(0..count)
    }
}
