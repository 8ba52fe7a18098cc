//! Latency: how long a round trip, a sync or an answer has taken lately. Timeouts and leases are multiples of it.
//!
//! It is the second longest of the last few samples. So one stall of a machine changes nothing, a link that becomes slow counts from its
//! second sample on, and a link that is quick again counts when its slow samples have been pushed out.
//!
//! Only liveness depends on this. Rejected: a smoothed mean and deviation as in TCP (RFC 6298), since one stall of a second then outweighs
//! dozens of round trips of a millisecond.

use core::time::Duration;

/// How many samples count.
const SAMPLES_LEN: usize = 8;

/// The last samples of one kind of wait. Without samples, all its times are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Latency {
    /// The newest comes first.
    samples: [Option<Duration>; SAMPLES_LEN],
}

impl Latency {
    /// Notes a sample, and forgets the oldest.
    pub fn note(&mut self, took: Duration) {
        self.samples.rotate_right(1);
        self.samples[0] = Some(took);
    }

    /// The newest sample.
    #[must_use]
    pub fn last(&self) -> Duration {
        self.samples[0].unwrap_or_default()
    }

    /// The time that at most one recent sample has exceeded. A first sample counts by itself.
    #[must_use]
    pub fn usual(&self) -> Duration {
        let mut sorted = self.samples;
        sorted.sort_unstable_by(|one, other| other.cmp(one));
        sorted[1].or(sorted[0]).unwrap_or_default()
    }

    /// How long to wait for an answer before it counts as lost: twice the usual time.
    #[must_use]
    pub fn overdue_after(&self) -> Duration {
        self.usual() * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_does_not_count_and_two_do_until_they_are_pushed_out() {
        let mut latency = Latency::default();
        let mut note = |millis, count| {
            for _ in 0..count {
                latency.note(Duration::from_millis(millis));
            }
            latency.usual().as_millis()
        };
        assert_eq!(note(2, 1), 2, "the first sample counts");
        assert_eq!(note(900, 1), 2);
        assert_eq!(note(300, 1), 300);
        assert_eq!(note(2, SAMPLES_LEN - 2), 300);
        assert_eq!(note(2, 1), 2);
    }
}
