//! Compares the policies: many real balancers, which know nothing of each other, in front of modelled targets.
//!
//! Time is simulated, and the seed decides everything. All contenders get the same requests at the same moments, so that a difference
//! between them is not the luck of their traffic. `farm` has the targets, `world` the events, and `plot` draws the results.

mod farm;
mod plot;
mod world;

use alloc::vec::Vec;
use core::time::Duration;

pub use plot::Plot;

use crate::Policy;

/// What the requests are like, and what happens to the first of the targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// All requests are of one kind, and take 10 ms on average.
    Light,
    /// 95 % take 5 ms on average, and 5 % take 105 ms. The scenarios below have these requests, too.
    Heavy,
    /// The target is five times as slow as the others.
    Slow,
    /// The target answers with an error after 0.5 ms, from a quarter to three quarters of the time.
    Failing,
    /// The target is killed after a quarter of the time, refuses connections for 3 s, and is slow while it warms up for 5 s.
    Restart,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 5] = [Self::Light, Self::Heavy, Self::Slow, Self::Failing, Self::Restart];

    /// One word for it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Light => "light",
            Self::Heavy => "heavy",
            Self::Slow => "slow",
            Self::Failing => "failing",
            Self::Restart => "restart",
        }
    }
}

/// A way to balance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contender {
    /// A policy with the default settings. [`Policy::MaxConnections`] divides the workers of a target among the balancers.
    Default(Policy),
    /// Least connections, where each response announces a weight that falls as the target's own queue grows.
    Announced,
    /// Least connections without outlier ejection, as most balancers have it.
    NoEjection,
}

impl Contender {
    /// All contenders.
    pub const ALL: [Self; 8] = [
        Self::Default(Policy::RoundRobin),
        Self::Default(Policy::Random),
        Self::Default(Policy::MaxConnections),
        Self::Default(Policy::LeastConnections),
        Self::Default(Policy::TwoChoices),
        Self::Default(Policy::Hash),
        Self::Announced,
        Self::NoEjection,
    ];

    /// One word for it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Default(policy) => policy.as_str(),
            Self::Announced => "least-announced",
            Self::NoEjection => "least-no-ejection",
        }
    }
}

/// One run of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    /// What happens.
    pub scenario: Scenario,
    /// How many balancers there are; at least 1. Each request arrives at a random one.
    pub balancers: u32,
    /// How they balance.
    pub contender: Contender,
    /// For how long requests arrive, in simulated time.
    pub duration: Duration,
    /// Decides the requests and the balancers' random choices.
    pub seed: u64,
}

impl Setup {
    /// Every contender in each of these scenarios with each of these numbers of balancers.
    #[must_use]
    pub fn all(scenarios: &[Scenario], balancers: &[u32], duration: Duration, seed: u64) -> Vec<Self> {
        let mut setups = Vec::new();
        for &scenario in scenarios {
            for &balancers in balancers {
                setups.extend(Contender::ALL.map(|contender| Self { scenario, balancers, contender, duration, seed }));
            }
        }
        setups
    }

    /// Runs until every request has ended.
    #[must_use]
    pub fn run(self) -> Row {
        world::World::new(self).run()
    }
}

/// What the clients of one run saw.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Row {
    /// The run.
    pub setup: Setup,
    /// All requests.
    pub requests: u64,
    /// Those that failed, timed out, or were refused.
    pub errors: u64,
    /// The median latency in milliseconds. Requests that timed out count in the percentiles; those that failed fast do not.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The mean number of requests in flight on the busiest target, divided by that on the average target. 1 is even.
    pub spread: f64,
}

impl Row {
    /// What the table does not explain itself.
    pub const LEGEND: &str =
        "spread:            requests in flight on the busiest target, divided by those on the average one; 1 is even
least-announced:   least-connections, where each target announces a weight that falls as its own queue grows
least-no-ejection: least-connections without outlier ejection, as most balancers have it";
}
