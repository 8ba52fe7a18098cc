//! The retry budget: retries may add a tenth to the requests of the last ten seconds.
//!
//! Without it, two retries triple the load on targets just when they fail of overload. A small reserve serves quiet services, whose
//! tenth would not pay for one retry. Source: Finagle's `RetryBudget`.

use core::time::Duration;

const WINDOW_SECONDS: usize = 10;
const REQUESTS_PER_RETRY: u64 = 10;
/// Retries that are allowed in each window besides the tenth.
const RESERVE: u64 = 20;

/// The requests and retries of one service in the last ten seconds.
#[derive(Debug, Default)]
pub struct RetryBudget {
    seconds: [Second; WINDOW_SECONDS],
}

#[derive(Clone, Copy, Debug, Default)]
struct Second {
    number: u64,
    attempts: u64,
    retries: u64,
}

impl RetryBudget {
    /// Counts an attempt, be it a request's first one or a retry.
    pub fn on_attempt(&mut self, now: Duration) {
        self.current(now).attempts += 1;
    }

    /// Takes one retry from the budget, if it has one.
    pub fn withdraw(&mut self, now: Duration) -> bool {
        let recent = self.seconds.iter().filter(|second| second.number + WINDOW_SECONDS as u64 > now.as_secs());
        let (attempts, retries) = recent.fold((0, 0), |sum, second| (sum.0 + second.attempts, sum.1 + second.retries));
        let is_allowed = retries < u64::saturating_sub(attempts, retries) / REQUESTS_PER_RETRY + RESERVE;
        self.current(now).retries += u64::from(is_allowed);
        is_allowed
    }

    fn current(&mut self, now: Duration) -> &mut Second {
        let number = now.as_secs();
        let second = &mut self.seconds[(number % WINDOW_SECONDS as u64) as usize];
        if second.number < number {
            *second = Second { number, ..Second::default() };
        }
        second
    }
}
