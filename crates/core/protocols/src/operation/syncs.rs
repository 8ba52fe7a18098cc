//! Syncs: how a member times its own disk, and when a disk counts as far slower than the others.
//!
//! A process cannot see its disk. But a message leaves only when the records before it are durable, so the member sends
//! [`Synced`](super::LocalMessage::Synced) to itself behind its records, one at a time, and times that.

use core::mem;
use core::time::Duration;

use quorate_model::Instant;

/// A sync is far slower when it takes this many times as long as usual, and at least [`SLOW_SYNC_MIN`].
const SLOW_FACTOR: u32 = 4;
const SLOW_SYNC_MIN: Duration = Duration::from_millis(30);

/// The time beyond which a sync is far slower than the `usual` ones of other nodes. It includes a round trip, since a sync that is shorter
/// than the round trips of a write hardly delays that write.
#[must_use]
pub fn slow_sync_limit(usual: Duration, round_trip: Duration) -> Duration {
    SLOW_SYNC_MIN.max(usual.saturating_mul(SLOW_FACTOR).saturating_add(round_trip))
}

/// A single sync that takes less than this never hangs. It leaves time to replace its node within half a second.
const HANGING_SYNC_MIN: Duration = Duration::from_millis(200);

/// The time beyond which a single sync hangs, where those of other nodes take `usual`.
#[must_use]
pub fn hanging_sync_limit(usual: Duration, round_trip: Duration) -> Duration {
    HANGING_SYNC_MIN.max(slow_sync_limit(usual, round_trip))
}

/// Says when a member sends `Synced` to itself. The message carries the time at which its sync began.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct SyncTimer {
    /// When we first sent the `Synced` that has not come back yet.
    waiting_since: Option<Instant>,
    /// When we last sent it.
    sent: Instant,
    /// Whether we have appended records that no `Synced` covers.
    has_untimed: bool,
    /// No sync counts before this moment, which may lie ahead.
    excused_until: Instant,
}

impl SyncTimer {
    /// Notes that a record was appended.
    pub fn note_record(&mut self) {
        self.has_untimed = true;
    }

    /// See [`LocalMessage::Excuse`](super::LocalMessage::Excuse).
    pub fn excuse(&mut self, time: Duration, now: Instant) {
        let from = self.waiting_since().map_or(now, |since| since.min(now));
        self.excused_until = self.excused_until.max(from + time);
    }

    /// Begins to time the untimed records, unless a sync is being timed. Returns the time to send in `Synced`, if it began.
    pub fn begin(&mut self, now: Instant) -> Option<Instant> {
        if self.waiting_since.is_some() || !mem::take(&mut self.has_untimed) {
            return None;
        }
        (self.waiting_since, self.sent) = (Some(now), now);
        self.waiting_since
    }

    /// The time to send in `Synced` again, if it was last sent `pause` ago. A host under overload may drop the message.
    pub fn repeat(&mut self, pause: Duration, now: Instant) -> Option<Instant> {
        let since = self.waiting_since.filter(|_| now - self.sent >= pause)?;
        self.sent = now;
        Some(since)
    }

    /// `Synced` came back with the time `since`. Returns how long the sync took, unless the message is a repeat or of an earlier epoch.
    pub fn end(&mut self, since: Instant, now: Instant) -> Option<Duration> {
        self.waiting_since.take_if(|waiting| *waiting == since).map(|since| now - self.counted_from(since))
    }

    /// From when the sync counts that is being timed.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since.map(|since| self.counted_from(since))
    }

    /// From when a sync counts that began at `since`.
    pub fn counted_from(&self, since: Instant) -> Instant {
        since.max(self.excused_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sync_is_timed_at_a_time_and_a_repeated_message_counts_once() {
        let (mut timer, second) = (SyncTimer::default(), Duration::from_secs(1));
        let at = |seconds| Instant(0) + second * seconds;
        assert_eq!(timer.begin(at(1)), None, "there is no record");
        timer.note_record();
        assert_eq!(timer.begin(at(1)), Some(at(1)));
        timer.note_record();
        assert_eq!(timer.begin(at(2)), None);
        assert_eq!(timer.repeat(second * 2, at(2)), None);
        assert_eq!(timer.repeat(second * 2, at(3)), Some(at(1)));
        assert_eq!(timer.end(at(1), at(4)), Some(second * 3));
        assert_eq!(timer.begin(at(4)), Some(at(4)), "the second record is still untimed");
        assert_eq!(timer.end(at(1), at(5)), None);
        timer.excuse(second * 4, at(5));
        assert_eq!((timer.waiting_since(), timer.end(at(4), at(9))), (Some(at(8)), Some(second)));
        timer.note_record();
        timer.begin(at(10));
        assert_eq!(timer.end(at(10), at(11)), Some(second), "the excuse is used up");
    }

    #[test]
    fn an_excuse_covers_later_syncs_and_does_not_pile_up() {
        let (second, at) = (Duration::from_secs(1), |seconds| Instant(0) + Duration::from_secs(seconds));
        let mut timer = SyncTimer::default();
        timer.excuse(second * 4, at(10));
        timer.excuse(second * 4, at(11));
        for (began, ended, counted) in [(11, 12, 0), (12, 14, 0), (14, 17, 2)] {
            timer.note_record();
            timer.begin(at(began));
            assert_eq!(timer.end(at(began), at(ended)), Some(second * counted));
        }
    }
}
