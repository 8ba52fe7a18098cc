//! Exponential backoff: each pause between two attempts is longer than the one before, up to a limit.
//!
//! The processes of `protocols` and `control` do not use it: their pauses are part of the state that the explorer compares.

use std::time::Duration;

/// Says how long to pause before the next attempt. The caller sleeps, on whichever clock it has.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    growth_percent: u32,
    has_jitter: bool,
    next: Duration,
}

impl Backoff {
    /// Pauses that double from `first` up to `longest`.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, growth_percent: 100, has_jitter: false, next: first }
    }

    /// Makes each pause `percent` longer than the one before. Default: 100.
    #[must_use]
    pub const fn growing_by(self, percent: u32) -> Self {
        Self { growth_percent: percent, ..self }
    }

    /// Shortens each pause by up to half, at random, so that callers that failed together do not return together.
    #[must_use]
    pub const fn with_jitter(self) -> Self {
        Self { has_jitter: true, ..self }
    }

    /// Returns the pause after a failure, and makes the next one longer.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = self.grown(pause);
        self.jittered(pause)
    }

    /// The pause that follows `earlier_count` others, for a caller that counts its failures anyway.
    #[must_use]
    pub fn pause_after(&self, earlier_count: u32) -> Duration {
        self.jittered((0..earlier_count).fold(self.first, |pause, _| self.grown(pause)))
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// Begins again if what has just ended had worked for longer than the longest pause. So a connection that breaks as soon as it
    /// is made does not count as a success.
    pub fn reset_if_stable(&mut self, lasted: Duration) {
        if lasted > self.longest {
            self.reset();
        }
    }

    fn grown(&self, pause: Duration) -> Duration {
        let growth = pause.saturating_mul(self.growth_percent) / 100;
        pause.saturating_add(growth).min(self.longest)
    }

    fn jittered(&self, pause: Duration) -> Duration {
        let pause = pause.min(self.longest);
        if !self.has_jitter {
            return pause;
        }
        let per_mille = getrandom::u32().unwrap_or(0) % 1_000;
        pause - pause / 2_000 * per_mille
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(16), Duration::from_millis(100));

    fn pauses_ms<const N: usize>(backoff: &mut Backoff) -> [u128; N] {
        std::array::from_fn(|_| backoff.next_pause().as_millis())
    }

    #[test]
    fn pauses_grow_up_to_the_longest() {
        assert_eq!(pauses_ms(&mut BACKOFF.clone()), [16, 32, 64, 100, 100]);
        assert_eq!(pauses_ms(&mut BACKOFF.growing_by(50)), [16, 24, 36, 54, 81, 100]);
        assert_eq!([0, 1, 2, 3, 1_000].map(|count| BACKOFF.pause_after(count).as_millis()), [16, 32, 64, 100, 100]);
        assert_eq!(Backoff::new(Duration::from_secs(1), Duration::MAX).pause_after(10_000), Duration::MAX);
        assert_eq!(pauses_ms(&mut Backoff::new(Duration::from_secs(1), Duration::from_millis(5))), [5, 5]);
    }

    #[test]
    fn only_a_success_that_lasted_makes_pauses_short_again() {
        let mut backoff = BACKOFF;
        backoff.next_pause();
        backoff.reset_if_stable(Duration::from_millis(100));
        assert_eq!(pauses_ms(&mut backoff), [32, 64]);
        backoff.reset_if_stable(Duration::from_millis(101));
        assert_eq!(pauses_ms(&mut backoff), [16, 32]);
    }

    #[test]
    fn jitter_takes_at_most_half_of_a_pause() {
        let backoff = BACKOFF.with_jitter();
        let pauses: BTreeSet<_> = (0..200).map(|_| backoff.pause_after(2)).collect();
        assert!(pauses.len() > 1);
        assert!(pauses.iter().all(|pause| (32..=64).contains(&pause.as_millis())), "{pauses:?}");
    }
}
