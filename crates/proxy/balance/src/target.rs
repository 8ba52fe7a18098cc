//! One target: everything that decides whether it may have a request, and how large its share is.
//!
//! The operator, the health checks, the target's answers and its announcements each have a say. [`TrackedTarget::standing`] sums them up as
//! how far the target can be trusted, and the pool decides how much trust it can afford to ask for.

use core::cmp::Reverse;
use core::time::Duration;

use crate::admission::{Admission, lower};
use crate::ejection::{Comparison, Ejection};
use crate::peak_ewma::PeakEwma;
use crate::{Policy, Settings, TargetSettings, TargetState};

/// A slow start raises the weight in so many equal steps.
const SLOW_START_STEPS: u32 = 10;
/// An effective weight counts in these parts of a configured one: percent, times the steps of a slow start.
pub(crate) const WEIGHT_UNIT: u64 = 100 * SLOW_START_STEPS as u64;

/// What the health checks say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// No check has ended yet, or none run.
    #[default]
    Unknown,
    /// It passes them.
    Up,
    /// It fails them.
    Down,
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The target served it.
    Success,
    /// The target answered with an error of its own.
    BadAnswer,
    /// The target answered too late, unreadably, or not at all.
    Error,
    /// No connection to the target could be made.
    Unreachable,
}

/// A target as its balancer sees it.
#[derive(Clone, Copy, Debug)]
pub struct Status {
    /// Whether it gets requests, or the first reason why not.
    pub state: TargetState,
    /// What the health checks say.
    pub health: Health,
    /// Whether clients that bypass the balancer should use it. Ejection has no say, since only requests through the balancer end one.
    pub is_healthy: bool,
    /// The places that are taken.
    pub in_flight: u32,
    /// The lowest of the configured and the announced limits.
    pub limit: Option<u32>,
    /// How often it was ejected.
    pub ejections: u64,
}

/// How far a target can be trusted, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    #[default]
    Good,
    /// Ejected for its answers. It is still better than a backup, or than none.
    Worse,
    /// Ejected for giving no answers, which bad requests can cause.
    Failing,
    Unchecked,
    /// Ejected for refusing connections.
    Unreachable,
    /// Never used.
    Out,
}

/// Which targets of a pool are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trust {
    /// The worst standing.
    pub worst: Standing,
    /// Whether it is the backups, and not the others.
    pub uses_backups: bool,
    /// Whether the pool has backups, and none of its other targets is good. Only then does an ejected backup get trial requests.
    pub needs_backups: bool,
    /// If backups serve one at a time: the standing and the rank of the one whose turn it is.
    pub backup: Option<(Standing, Rank)>,
}

/// Orders backups by weight, and then by their position in the pool.
pub(crate) type Rank = (Reverse<u32>, usize);

#[derive(Debug, Default)]
pub(crate) struct TrackedTarget {
    pub settings: TargetSettings,
    /// The index of its pool, and its position there. `None` when it was removed, and only finishes its requests.
    pub seat: Option<(usize, usize)>,
    /// Whether its service follows an election, and whether it leads that.
    pub needs_lead: bool,
    pub is_leader: bool,
    pub in_flight: u32,
    /// Those in flight that have no outcome yet.
    pub unanswered: u32,
    pub health: Health,
    /// Whether [`Health::Unknown`] keeps it out. The targets with which a balancer starts are trusted until a check fails.
    pub awaits_check: bool,
    pub admission: Admission,
    pub ejection: Ejection,
    pub latency: Option<PeakEwma>,
    /// When its slow start began, while that lasts.
    pub started: Option<Duration>,
    /// Its last turn in round robin, in its pool's virtual time; 0 until it has joined a pool.
    pub last_turn: u128,
}

impl TrackedTarget {
    pub fn on_request(&mut self, settings: &Settings, now: Duration) {
        self.in_flight += 1;
        self.unanswered += 1;
        self.admission.on_request(now);
        self.ejection.on_request(&settings.outliers, now);
    }

    pub fn on_outcome(
        &mut self,
        outcome: Outcome,
        peers: Comparison,
        started: Duration,
        settings: &Settings,
        now: Duration,
    ) {
        self.unanswered -= 1;
        let was_ejected = self.ejection.ejected().is_some();
        self.ejection.on_outcome(outcome, peers, started, &settings.outliers, now);
        if outcome == Outcome::Success {
            self.admission.on_response(started);
        }
        if self.ejection.ejected().is_some() {
            // With the latency of its failures, the target would lose every comparison, and get no trial request.
            self.latency = None;
        } else if settings.policy == Policy::TwoChoices {
            self.latency = Some(PeakEwma::with(self.latency, outcome, now.saturating_sub(started), now));
        }
        if was_ejected && self.ejection.ejected().is_none() {
            self.started = Some(now);
        }
    }

    pub fn on_health(&mut self, health: Health, now: Duration) {
        if health != Health::Down && (self.health == Health::Down || self.awaits_check) {
            self.started = Some(now);
            self.latency = None;
            self.ejection.readmit(now);
        }
        self.health = health;
        self.awaits_check = false;
    }

    pub fn is_draining(&self) -> bool {
        self.settings.is_draining || self.settings.weight == 0
    }

    fn is_standby(&self) -> bool {
        self.needs_lead && !self.is_leader
    }

    pub fn standing(&self) -> Standing {
        match self.ejection.ejected() {
            _ if self.is_standby() => Standing::Out,
            _ if self.is_draining() || self.health == Health::Down || self.admission.is_withdrawn() => Standing::Out,
            None if self.awaits_check => Standing::Unchecked,
            None => Standing::Good,
            Some((Outcome::BadAnswer, _)) if !self.awaits_check => Standing::Worse,
            Some((Outcome::Error, _)) if !self.awaits_check => Standing::Failing,
            Some(_) => Standing::Unreachable,
        }
    }

    /// Whether its pool counts on it.
    pub fn is_used(&self, trust: Trust) -> bool {
        self.settings.is_backup == trust.uses_backups && self.standing() <= trust.worst && self.has_turn(trust)
    }

    /// False for a backup that waits for another one.
    pub fn has_turn(&self, trust: Trust) -> bool {
        !self.settings.is_backup || trust.backup.is_none_or(|(_, turn)| self.rank() == turn)
    }

    pub fn rank(&self) -> Rank {
        (Reverse(self.settings.weight), self.seat.map_or(0, |(_, position)| position))
    }

    /// Whether it may have new clients, if it has room.
    pub fn is_eligible(&self, trust: Trust, now: Duration) -> bool {
        self.is_used(trust) || (self.is_on_trial(now) && self.standing() != Standing::Out && self.is_needed(trust))
    }

    /// Whether the clients that name it stay with it. They also do while it drains.
    pub fn keeps_clients(&self, trust: Trust, now: Duration) -> bool {
        let is_failing = self.ejection.ejected().is_some() && !self.is_on_trial(now) && !self.is_used(trust);
        let is_out = self.health == Health::Down || self.admission.is_withdrawn() || self.is_paused(now);
        !is_failing && !is_out && self.is_needed(trust)
    }

    /// Whether it can take one more request.
    pub fn has_room(&self, settings: &Settings, now: Duration) -> bool {
        !self.lacks_check(settings) && !self.is_paused(now) && self.limit().is_none_or(|limit| self.in_flight < limit)
    }

    /// Whether a header has said that it takes nothing, and no trial request is due.
    pub fn is_paused(&self, now: Duration) -> bool {
        self.admission.paused_until().is_some_and(|until| now < until)
    }

    fn is_on_trial(&self, now: Duration) -> bool {
        self.ejection.ejected().is_some_and(|(_, until)| until <= now)
    }

    fn is_needed(&self, trust: Trust) -> bool {
        // An earlier backup may get its turn back by a trial, and so may any while none answers.
        let is_later = trust.backup.is_some_and(|(standing, turn)| standing <= Standing::Worse && self.rank() > turn);
        !self.settings.is_backup || trust.needs_backups && !is_later
    }

    fn lacks_check(&self, settings: &Settings) -> bool {
        settings.requires_check && self.health == Health::Unknown
    }

    fn limit(&self) -> Option<u32> {
        lower(self.settings.in_flight_max, self.admission.limit())
    }

    /// The effective weight, in parts of [`WEIGHT_UNIT`]; at least 1.
    pub fn weight(&self, slow_start: Duration, now: Duration) -> u64 {
        let step = self.slow_start_step(slow_start, now).map_or(SLOW_START_STEPS, |(step, _)| step);
        (u64::from(self.settings.weight) * u64::from(self.admission.weight_percent()) * u64::from(step)).max(1)
    }

    /// The step of the slow start, from 1, and when it ends.
    fn slow_start_step(&self, slow_start: Duration, now: Duration) -> Option<(u32, Duration)> {
        let started = self.started?;
        let end = |step| started.saturating_add(slow_start / (SLOW_START_STEPS - 1) * step);
        (1..SLOW_START_STEPS).map(|step| (step, end(step))).find(|&(_, end)| now < end)
    }

    /// When time alone next changes the weight, or opens the target.
    pub fn next_change(&mut self, slow_start: Duration, now: Duration) -> Option<Duration> {
        let step_ends = self.slow_start_step(slow_start, now).map(|(_, end)| end);
        if step_ends.is_none() {
            self.started = None;
        }
        let trial = self.ejection.ejected().map(|(_, until)| until);
        [step_ends, trial, self.admission.paused_until()].into_iter().flatten().filter(|&at| at > now).min()
    }

    pub fn status(&self, trust: Trust, settings: &Settings) -> Status {
        let state = match self.standing() {
            _ if self.is_draining() || self.seat.is_none() => TargetState::Draining,
            _ if self.health == Health::Down => TargetState::Down,
            _ if self.is_standby() => TargetState::Standby,
            Standing::Out => TargetState::NotReady,
            _ if self.admission.paused_until().is_some() => TargetState::NotReady,
            Standing::Worse | Standing::Failing | Standing::Unreachable => TargetState::Ejected,
            Standing::Unchecked => TargetState::Unchecked,
            Standing::Good if self.lacks_check(settings) => TargetState::Unchecked,
            Standing::Good if self.started.is_some() => TargetState::Starting,
            Standing::Good => TargetState::Up,
        };
        let is_checked = (!self.awaits_check || trust.worst >= Standing::Unchecked) && !self.lacks_check(settings);
        let is_trusted = is_checked && (!self.settings.is_backup || trust.uses_backups) && self.has_turn(trust);
        Status {
            state,
            health: self.health,
            is_healthy: self.seat.is_some() && self.standing() != Standing::Out && is_trusted,
            in_flight: self.in_flight,
            limit: self.limit(),
            ejections: self.ejection.count,
        }
    }
}
