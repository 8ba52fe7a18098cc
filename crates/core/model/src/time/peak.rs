//! Peaks and round trips: the longest and the shortest of the recent samples of a duration. Only liveness depends on them.

use core::time::Duration;

use super::Instant;

/// How long an assumed peak counts.
const ASSUMED_FOR: Duration = Duration::from_secs(1);

/// The window of [`RoundTrips`].
const ROUND_TRIP_WINDOW: Duration = Duration::from_secs(1);

/// The longest sample of the last one to two windows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Peak {
    /// When the present window ends.
    ends: Instant,
    /// The longest sample in the previous window, and in the present one.
    longest: [Duration; 2],
}

impl Peak {
    /// A peak without samples, which is `assumed` for its first second.
    #[must_use]
    pub fn assuming(assumed: Duration, now: Instant) -> Self {
        Self { ends: now + ASSUMED_FOR, longest: [assumed, Duration::ZERO] }
    }

    /// Notes a sample. If the present window is over, the sample begins one that lasts for `window`.
    pub fn note(&mut self, sample: Duration, window: Duration, now: Instant) {
        if now >= self.ends {
            self.longest = [self.longest[1], Duration::ZERO];
            self.ends = now + window;
        }
        self.longest[1] = self.longest[1].max(sample);
    }

    /// The longest recent sample.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.longest[0].max(self.longest[1])
    }
}

/// The shortest round trip of the last one to two seconds: a longer one says that a node was busy, not that it is far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct RoundTrips {
    /// The shortest one in the previous window, and in the present one.
    shortest: [Option<Duration>; 2],
    window_ends: Instant,
}

impl RoundTrips {
    /// Notes a round trip that has just ended.
    pub fn add(&mut self, took: Duration, now: Instant) {
        if now >= self.window_ends {
            self.shortest = [self.shortest[1], None];
            self.window_ends = now + ROUND_TRIP_WINDOW;
        }
        self.shortest[1] = Some(self.shortest[1].map_or(took, |shortest| shortest.min(took)));
    }

    /// The shortest recent round trip; `None` before the first.
    #[must_use]
    pub fn shortest(&self) -> Option<Duration> {
        self.shortest.into_iter().flatten().min()
    }
}
