//! Outlier ejection: a target that fails fast has few requests in flight, so it attracts more than its share unless it is taken out.
//!
//! | state   | event                                  | next state                             |
//! |---------|----------------------------------------|----------------------------------------|
//! | serving | so many failures in a row              | ejected                                |
//! | ejected | a request when the pause is over       | ejected, with a pause twice as long    |
//! | ejected | success of a request sent while ejected | serving                               |
//!
//! The next pause begins when the trial request is sent. So a trial that hangs, or whose client leaves, needs no care.
//!
//! Rejected: letting all traffic back after each pause, which costs a burst of errors each time, so that pauses have to last minutes.
//! A trial costs one error, so trials can be seconds apart, and a healed target is back that soon.

use core::time::Duration;

use crate::{Outcome, Outliers};

/// Whether one target is ejected.
#[derive(Debug, Default)]
pub(crate) struct Ejection {
    phase: Phase,
    /// The latest pause. A target that fails again soon after its return goes on from there.
    pause: Duration,
    /// How often the target was ejected.
    pub count: u64,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Serving { since: Duration, failures: u32 },
    Ejected { since: Duration, until: Duration, cause: Outcome },
}

impl Default for Phase {
    fn default() -> Self {
        Self::Serving { since: Duration::ZERO, failures: 0 }
    }
}

impl Ejection {
    pub fn on_request(&mut self, settings: &Outliers, now: Duration) {
        // In a panic, requests also arrive during the pause. They are no trials.
        if let Phase::Ejected { until, .. } = &mut self.phase
            && *until <= now
        {
            self.pause = doubled(self.pause, settings);
            *until = now.saturating_add(self.pause);
        }
    }

    pub fn on_outcome(&mut self, outcome: Outcome, started: Duration, settings: &Outliers, now: Duration) {
        match (&mut self.phase, outcome) {
            (Phase::Serving { failures, .. }, Outcome::Success) => *failures = 0,
            (Phase::Serving { since, failures }, cause) if *since <= started && settings.errors > 0 => {
                *failures += 1;
                if *failures >= settings.errors {
                    let is_relapse = now.saturating_sub(*since) < settings.ejection_max;
                    self.pause = doubled(if is_relapse { self.pause } else { Duration::ZERO }, settings);
                    self.phase = Phase::Ejected { since: now, until: now.saturating_add(self.pause), cause };
                    self.count += 1;
                }
            }
            (Phase::Ejected { since, .. }, Outcome::Success) if *since < started => self.readmit(now),
            (Phase::Ejected { cause, .. }, Outcome::Error | Outcome::Unreachable) => *cause = outcome,
            _ => {} // a request from before the last change, or ejection is off
        }
    }

    pub fn readmit(&mut self, now: Duration) {
        self.phase = Phase::Serving { since: now, failures: 0 };
    }

    /// If the target is ejected: the latest failure, and when the next trial request is allowed.
    pub fn ejected(&self) -> Option<(Outcome, Duration)> {
        match self.phase {
            Phase::Serving { .. } => None,
            Phase::Ejected { cause, until, .. } => Some((cause, until)),
        }
    }
}

fn doubled(pause: Duration, settings: &Outliers) -> Duration {
    pause.saturating_mul(2).min(settings.ejection_max).max(settings.ejection)
}
