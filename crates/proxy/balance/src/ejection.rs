//! Outlier ejection: a target that fails fast has few requests in flight, so it attracts more than its share unless it is taken out.
//!
//! | state   | event                                  | next state                             |
//! |---------|----------------------------------------|----------------------------------------|
//! | serving | so many failures in a row              | ejected                                |
//! | ejected | a request when the pause is over       | ejected, with a pause twice as long    |
//! | ejected | success of a request sent while ejected | serving                               |
//!
//! A bad answer may be the page's fault, or that of a shared database. So it counts only for a page that is new in the row, or that
//! a peer has served well since the row began. And it ejects only if a peer has succeeded in that time, and has not failed since. A
//! policy may give the peers nothing, so after each `errors` bad answers requests avoid the target until a peer has answered.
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
    Serving { since: Duration, row: Row },
    Ejected { since: Duration, until: Duration, cause: Outcome, unanswered: u32 },
}

/// The failures in a row.
#[derive(Clone, Copy, Debug, Default)]
struct Row {
    /// All of them, those without an answer, and those that count against the target.
    count: u32,
    unanswered: u32,
    counted: u32,
    began: Duration,
    /// A bit for each page with a bad answer.
    pages: u64,
}

/// How the other targets fare with what one has answered badly.
#[derive(Clone, Copy, Default)]
pub(crate) struct Comparison {
    pub page: u32,
    /// When a peer has served that page.
    pub peer_served: Option<Duration>,
    /// When the last request of a peer succeeded.
    pub peer_succeeded: Option<Duration>,
}

impl Row {
    /// Takes a failure, and returns the cause for which the target is to be ejected.
    fn add(&mut self, outcome: Outcome, peers: Comparison, errors: u32, now: Duration) -> Option<Outcome> {
        if self.count == 0 {
            self.began = now;
        }
        self.count = self.count.saturating_add(1);
        if outcome == Outcome::BadAnswer {
            let bit = 1 << (peers.page % u64::BITS);
            if self.pages & bit != 0 && peers.peer_served < Some(self.began) {
                return None;
            }
            self.pages = bit | if self.pages.count_ones() < u64::BITS / 2 { self.pages } else { 0 };
        } else {
            self.unanswered += 1;
        }
        self.counted = self.counted.saturating_add(1);
        let is_worse = self.counted >= errors && peers.peer_succeeded >= Some(self.began);
        (self.unanswered >= errors || is_worse).then_some(outcome)
    }
}

impl Default for Phase {
    fn default() -> Self {
        Self::Serving { since: Duration::ZERO, row: Row::default() }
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

    pub fn on_outcome(
        &mut self,
        outcome: Outcome,
        peers: Comparison,
        started: Duration,
        settings: &Outliers,
        now: Duration,
    ) {
        match (&mut self.phase, outcome) {
            (Phase::Serving { row, .. }, Outcome::Success) => *row = Row::default(),
            (Phase::Serving { since, row }, _) if *since <= started && settings.errors > 0 => {
                if let Some(cause) = row.add(outcome, peers, settings.errors, now) {
                    let is_relapse = now.saturating_sub(*since) < settings.ejection_max;
                    self.pause = doubled(if is_relapse { self.pause } else { Duration::ZERO }, settings);
                    self.phase =
                        Phase::Ejected { since: now, until: now.saturating_add(self.pause), cause, unanswered: 0 };
                    self.count += 1;
                }
            }
            (Phase::Ejected { since, .. }, Outcome::Success) if *since < started => self.readmit(now),
            (Phase::Ejected { cause, unanswered, .. }, Outcome::BadAnswer) => (*cause, *unanswered) = (outcome, 0),
            (Phase::Ejected { cause, unanswered, .. }, Outcome::Error | Outcome::Unreachable) => {
                *unanswered = unanswered.saturating_add(1);
                if *cause != Outcome::BadAnswer || *unanswered >= settings.errors {
                    *cause = outcome;
                }
            }
            _ => {} // a request from before the last change, or ejection is off
        }
    }

    pub fn readmit(&mut self, now: Duration) {
        self.phase = Phase::Serving { since: now, row: Row::default() };
    }

    /// Whether it serves, and its last request has not failed.
    pub fn is_clear(&self) -> bool {
        matches!(self.phase, Phase::Serving { row: Row { count: 0, .. }, .. })
    }

    /// Whether it serves, although another `errors` failures in a row have just come.
    pub fn is_suspect(&self, settings: &Outliers) -> bool {
        matches!(self.phase, Phase::Serving { row: Row { count: count @ 1.., .. }, .. } if count.is_multiple_of(settings.errors))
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
