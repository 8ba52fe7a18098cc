//! A token bucket that holds the requests of one second, kept as the time at which it is full again.
//!
//! A request is admitted while anything is left, and may leave a debt. So a large write does not starve behind small ones.
//!
//! Source: the generic cell rate algorithm, ITU-T I.371.

use std::time::Duration;

use quorate_model::Instant;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Bucket {
    /// Above 0.
    pub per_second: u32,
    full_at: Instant,
}

impl Bucket {
    pub fn new(per_second: u32) -> Self {
        Self { per_second, full_at: Instant::default() }
    }

    /// How long it is until a request is admitted; at most a second.
    pub fn wait(&self, now: Instant) -> Duration {
        (self.full_at.since(now) + SECOND / self.per_second).saturating_sub(SECOND)
    }

    /// Counts `count` requests, but no more than those of a second.
    pub fn take(&mut self, count: usize, now: Instant) {
        let count = u32::try_from(count).unwrap_or(u32::MAX).min(self.per_second);
        self.full_at = self.full_at.max(now) + SECOND * count / self.per_second;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of the requests that arrive each millisecond for ten seconds are admitted.
    fn admitted(per_second: u32, count: usize) -> usize {
        let mut bucket = Bucket::new(per_second);
        let admit = |ms: &u64| {
            let now = Instant::default() + Duration::from_millis(*ms);
            let wait = bucket.wait(now);
            assert!(wait <= SECOND && bucket.wait(now + wait).is_zero(), "the time that it names is enough");
            if wait.is_zero() {
                bucket.take(count, now);
            }
            wait.is_zero()
        };
        (5_000..15_000).filter(admit).count()
    }

    #[test]
    fn a_flood_gets_its_rate_and_one_second_ahead() {
        assert_eq!(admitted(1, 1), 10);
        assert_eq!(admitted(100, 1), 1_099);
        assert_eq!(admitted(100, 10), 110);
        assert_eq!(admitted(100, usize::MAX), 11);
        assert_eq!(admitted(u32::MAX, 1), 10_000);
    }
}
