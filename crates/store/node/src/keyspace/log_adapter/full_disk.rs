//! The events of a full disk: when it has filled, while it stays full, and when it has room again.
//!
//! The first client may run into a full disk long after it filled, and its operator looks at the events of that time. So there are reminders.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_events::Kind;
use quorate_timing::duration::approximate;

use super::Replica;

/// A full disk is reported again at this interval for [`REMINDING_OFTEN_FOR`], and then whenever its time has doubled.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
const REMINDING_OFTEN_FOR: Duration = Duration::from_secs(30);
const REMINDER_INTERVAL_MAX: Duration = Duration::from_hours(1);

/// When any keyspace last reminded. They share the disk and the journal of the process, which a thousand of them would flood.
static REMINDED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// One keyspace's wait for room.
struct FullDisk {
    since: Instant,
    /// When its last turn to remind was, and how much later the next one is.
    turn_at: Instant,
    pause: Duration,
}

impl FullDisk {
    fn new(now: Instant) -> Self {
        Self { since: now, turn_at: now, pause: REMINDER_INTERVAL }
    }

    /// Whether to remind now. A keyspace skips its turn if another one has reminded in the second half of its pause.
    fn takes_turn(&mut self, now: Instant, reminded_at: &Mutex<Option<Instant>>) -> bool {
        if now < self.turn_at + self.pause {
            return false;
        }
        let (lasted, waited) = (now - self.since, self.pause);
        self.pause = if lasted < REMINDING_OFTEN_FOR { REMINDER_INTERVAL } else { lasted.min(REMINDER_INTERVAL_MAX) };
        self.turn_at = now;
        let mut reminded_at = reminded_at.lock().unwrap_or_else(PoisonError::into_inner);
        if reminded_at.is_some_and(|at| now < at + waited / 2) {
            return false;
        }
        *reminded_at = Some(now);
        true
    }
}

/// Records the events of one keyspace. It has a wait while the disk is full.
#[derive(Default)]
pub(super) struct DiskEvents(Option<FullDisk>);

impl DiskEvents {
    /// Records what has changed, and reminds. `shortage` says what has no room on the disk, if anything.
    pub fn notice_shortage(&mut self, replica: &Replica, shortage: Option<&'static str>) {
        let name = &replica.options.name;
        let Some(reason) = shortage else {
            if self.0.take().is_some() {
                replica.notice(Kind::DiskFreed, &format!("has room for {name} again")).record();
            }
            return;
        };
        let now = Instant::now();
        let what = if let Some(full) = &mut self.0 {
            if !full.takes_turn(now, &REMINDED_AT) {
                return;
            }
            format!("still has no room for {name}, after {}", approximate(now - full.since))
        } else {
            self.0 = Some(FullDisk::new(now));
            format!("takes no new work for {name} until it has room")
        };
        replica.notice(Kind::DiskFull, &what).because(reason).record();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a node reminds in three hours, if its keyspaces find the disk full within the first five.
    fn reminders(keyspaces: u64) -> Vec<u64> {
        let (began, reminded_at) = (Instant::now(), Mutex::new(None));
        let at = |second| began + Duration::from_secs(second);
        let mut waits: Vec<_> = (0..keyspaces).map(|number| FullDisk::new(at(number % 5))).collect();
        let mut seconds = Vec::new();
        for second in 0..3 * 3600 {
            for wait in &mut waits {
                if wait.takes_turn(at(second), &reminded_at) {
                    seconds.push(second);
                }
            }
        }
        seconds
    }

    #[test]
    fn reminders_thin_out_to_one_an_hour() {
        assert_eq!(reminders(1), [10, 20, 30, 60, 120, 240, 480, 960, 1920, 3840, 7440]);
    }

    #[test]
    fn many_keyspaces_remind_no_more_often_than_one() {
        assert_eq!(reminders(100), reminders(1));
    }
}
