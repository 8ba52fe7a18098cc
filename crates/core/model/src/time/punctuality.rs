//! Punctuality: the longest recent silence of a node that speaks regularly. A failure detector waits for a multiple of it, since any fixed
//! time would be too short for a busy machine or too long for all others.
//!
//! Only liveness depends on this. Waiting longer than necessary is always safe.
//! Source: the idea of Hayashibara et al., "The phi accrual failure detector", SRDS 2004. It estimates a distribution of the pauses; this
//! takes the longest one, since stalls of machines follow no distribution.

use core::time::Duration;

use super::{Instant, Peak};

/// How long a pause counts: for one to two such windows.
const WINDOW: Duration = Duration::from_secs(30);

/// The pause that is assumed for a node that was never heard before.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// How many times the longest pause to wait.
const PAUSES: u32 = 3;

/// The longest recent pauses of one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Punctuality {
    heard: Instant,
    pauses: Peak,
}

impl Punctuality {
    /// The punctuality of a node that is heard for the first time.
    #[must_use]
    pub fn first_heard(now: Instant) -> Self {
        Self { heard: now, pauses: Peak::assuming(FIRST_PAUSE, now) }
    }

    /// Notes that the node is heard again.
    pub fn hear(&mut self, now: Instant) {
        self.pauses.note(now - self.heard, WINDOW, now);
        self.heard = now;
    }

    /// The same pauses, for a node that was heard last at `heard`.
    #[must_use]
    pub fn heard_at(self, heard: Instant) -> Self {
        Self { heard, ..self }
    }

    /// When the node was heard last.
    #[must_use]
    pub fn heard(&self) -> Instant {
        self.heard
    }

    /// How long to wait for the node, counted from when it was heard last.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.pauses.longest() * PAUSES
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
