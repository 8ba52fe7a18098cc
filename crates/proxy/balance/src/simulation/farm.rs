//! The modelled targets: each has a few workers and one queue, first come, first served. The network takes no time.
//!
//! So the end of a request is known when it arrives, and a target needs no events of its own.

use core::time::Duration;

use super::{Scenario, Setup};
use crate::Outcome;

pub(super) const TARGETS: usize = 20;
pub(super) const WORKERS: u32 = 2;
/// The mean work of a request, in all scenarios.
pub(super) const WORK: Duration = Duration::from_millis(10);
/// How long a balancer waits for an answer, and a request in a balancer's queue.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
const SLOWDOWN: f64 = 5.0;
const FAILURE: Duration = Duration::from_micros(500);
const DOWNTIME: Duration = Duration::from_secs(3);
pub(super) const WARM_UP: Duration = Duration::from_secs(5);

pub(super) struct Farm {
    scenario: Scenario,
    /// When the first target begins to fail, or is killed.
    trouble: Duration,
    /// When each worker of each target has done all that it was given.
    free: [[Duration; WORKERS as usize]; TARGETS],
}

impl Farm {
    pub fn new(setup: &Setup) -> Self {
        Self { scenario: setup.scenario, trouble: setup.duration / 4, free: Default::default() }
    }

    /// How a request ends for its balancer, and when.
    pub fn serve(&mut self, target: usize, work: Duration, now: Duration) -> (Outcome, Duration) {
        let (trouble, back) = (self.trouble, self.trouble + DOWNTIME);
        match (target, self.scenario) {
            (0, Scenario::Slow) => self.work(target, work.mul_f64(SLOWDOWN), now),
            (0, Scenario::Failing) if (trouble..trouble * 3).contains(&now) => (Outcome::Error, now + FAILURE),
            (0, Scenario::Restart) if now < trouble => match self.work(target, work, now) {
                (_, end) if end > trouble => (Outcome::Error, trouble),
                answer => answer,
            },
            (0, Scenario::Restart) if now < back => {
                self.free[target].fill(now);
                (Outcome::Unreachable, now + FAILURE)
            }
            (0, Scenario::Restart) => {
                let coldness = WARM_UP.saturating_sub(now - back).div_duration_f64(WARM_UP);
                self.work(target, work.mul_f64(1.0 + (SLOWDOWN - 1.0) * coldness), now)
            }
            _ => self.work(target, work, now),
        }
    }

    /// The weight that a target announces: 100 % with a free worker, and half of that if a new request would wait as long as it works.
    pub fn weight_percent(&self, target: usize, now: Duration) -> u32 {
        let wait = self.free[target].iter().min().map_or(Duration::ZERO, |free| free.saturating_sub(now));
        ((100.0 * WORK.div_duration_f64(WORK + wait)) as u32).max(1)
    }

    fn work(&mut self, target: usize, work: Duration, now: Duration) -> (Outcome, Duration) {
        let deadline = now + TIMEOUT;
        let free = self.free[target].iter_mut().min().expect("a target has workers");
        // The target skips a request that was given up before its turn.
        if *free < deadline {
            *free = now.max(*free) + work;
        }
        if *free < deadline { (Outcome::Success, *free) } else { (Outcome::Error, deadline) }
    }
}
