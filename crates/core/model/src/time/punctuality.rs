//! Punctuality: the longest recent silence of a node that speaks regularly. A failure detector waits for a multiple of it, since any fixed
//! time would be too short for a busy machine or too long for all others.
//!
//! Only liveness depends on this. Waiting longer than necessary is always safe.
//! Source: the idea of Hayashibara et al., "The phi accrual failure detector", SRDS 2004. It estimates a distribution of the pauses; this
//! takes the longest one, since stalls of machines follow no distribution.

use core::time::Duration;

use super::Instant;

/// How long a pause counts: for one to two such windows.
const WINDOW: Duration = Duration::from_secs(30);

/// The pause that is assumed for a node that was never heard before, and how long that assumption counts.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const FIRST_WINDOW: Duration = Duration::from_secs(1);

/// How many times the longest pause to wait.
const PAUSES: u32 = 3;

/// The longest recent pauses of one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Punctuality {
    heard: Instant,
    /// When the present window ends.
    ends: Instant,
    /// The longest pause in the previous window, and in the present one.
    longest: [Duration; 2],
}

impl Punctuality {
    /// The punctuality of a node that is heard for the first time.
    #[must_use]
    pub fn first_heard(now: Instant) -> Self {
        Self { heard: now, ends: now + FIRST_WINDOW, longest: [FIRST_PAUSE, Duration::ZERO] }
    }

    /// Notes that the node is heard again.
    pub fn hear(&mut self, now: Instant) {
        if now >= self.ends {
            self.longest = [self.longest[1], Duration::ZERO];
            self.ends = now + WINDOW;
        }
        self.longest[1] = self.longest[1].max(now - self.heard);
        self.heard = now;
    }

    /// When the node was heard last.
    #[must_use]
    pub fn heard(&self) -> Instant {
        self.heard
    }

    /// How long to wait for the node, counted from when it was heard last.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.longest[0].max(self.longest[1]) * PAUSES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pause_counts_for_one_or_two_windows_and_then_no_more() {
        let millis = Duration::from_millis;
        let mut now = Instant(0);
        let mut punctuality = Punctuality::first_heard(now);
        assert_eq!(punctuality.patience(), millis(750), "nothing is known yet");
        let mut hear_every = |pause, count| {
            let mut patience = Duration::ZERO;
            for _ in 0..count {
                now = now + pause;
                punctuality.hear(now);
                patience = punctuality.patience();
            }
            patience
        };
        assert_eq!(hear_every(millis(50), 19), millis(750));
        assert_eq!(hear_every(millis(50), 1), millis(150), "the first window is over");
        assert_eq!(hear_every(millis(400), 1), millis(1_200));
        assert_eq!(hear_every(millis(50), 600), millis(1_200), "the window before this one still counts");
        assert_eq!(hear_every(millis(50), 601), millis(150));
    }
}
