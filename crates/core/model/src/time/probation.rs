//! Probation: a node or a link that had trouble is not trusted again until it has been well for a while. The while doubles whenever the
//! trouble returns, so a fault that comes and goes costs one pause, and not one in each round.
//!
//! Source: the damping of flapping routes, RFC 2439.

use core::time::Duration;

use super::Instant;

/// Trouble that comes this long after a probation counts as the first.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// See the module. The default has had no trouble.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Probation {
    /// When the latest probation ends, and how long it is.
    latest: Option<(Instant, Duration)>,
}

impl Probation {
    /// The first probation.
    pub const FIRST: Duration = Duration::from_secs(3);
    /// The longest one.
    pub const LONGEST: Duration = Duration::from_secs(48);

    /// There is trouble now, so the probation begins anew.
    pub fn restart(&mut self, now: Instant) {
        let length = match self.latest {
            Some((ends, length)) if now < ends => length,
            Some((ended, length)) if now - ended < REMEMBERED_FOR => Self::LONGEST.min(length * 2),
            _ => Self::FIRST,
        };
        self.latest = Some((now + length, length));
    }

    /// Lets the latest probation end later, since this much of its time proves nothing.
    pub fn extend(&mut self, by: Duration) {
        self.latest = self.latest.map(|(ends, length)| (ends + by, length));
    }

    /// Whether a probation runs at `now`.
    #[must_use]
    pub fn runs(&self, now: Instant) -> bool {
        self.latest.is_some_and(|(ends, _)| now < ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probation_doubles_when_trouble_returns_and_is_short_again_after_a_quiet_minute() {
        let mut probation = Probation::default();
        let mut length_after_trouble_at = |second| {
            let now = Instant(0) + Duration::from_secs(second);
            probation.restart(now);
            (0..).find(|later| !probation.runs(now + Duration::from_secs(*later))).expect("it ends")
        };
        assert_eq!([0, 2, 6, 20, 40, 70, 130, 300].map(&mut length_after_trouble_at), [3, 3, 6, 12, 24, 48, 48, 3]);
    }
}
