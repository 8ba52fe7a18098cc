//! Which node to ask next, and when to give up. All clients of a cluster in Rust use this loop:
//!
//! ```text
//! let mut failover = nodes.failover(policy);
//! while let Some(endpoint) = failover.next().await {
//!     match ask(endpoint).await {
//!         Ok(answer) => { failover.on_answer(); return Ok(answer) }
//!         Err((miss, why)) => failover.on_miss(miss, why),
//!     }
//! }
//! Err(failover.reasons())
//! ```
//!
//! The caller judges each answer, since only it knows its API. Rejected: a function that takes the attempt as an async closure. Every
//! caller would compile the loop again, and the compiler cannot prove that such a future is `Send`.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_timing::Backoff;
use tokio::time::{Instant, sleep};

/// The pause after the first round.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause while somebody waits for the answer.
pub const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Why a node did not serve a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Miss {
    /// The request was not sent.
    Unsent,
    /// The node answered that it did nothing, and that it or another node may do it later.
    Declined,
    /// The request was sent, and may have been done.
    Unknown,
}

/// How often each node is asked.
#[derive(Clone, Copy, Debug)]
pub enum Rounds {
    /// Once.
    One,
    /// Again for so long, as long as some node declines. If no node answers at all, the address is probably wrong.
    WhileDeclined(Duration),
    /// Again, whatever the nodes say. Each node is asked at least once, so that one silent node cannot use up all the time.
    For {
        /// For how long.
        duration: Duration,
        /// The longest pause between two rounds.
        pause_max: Duration,
    },
}

/// When to give up.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// How often each node is asked.
    pub rounds: Rounds,
    /// After so many unknown outcomes. With 1, a request is never done twice.
    pub unknowns_max: u32,
}

impl Policy {
    /// For a request that may be done twice.
    #[must_use]
    pub const fn harmless(rounds: Rounds) -> Self {
        Self { rounds, unknowns_max: u32::MAX }
    }
}

/// The endpoints of a cluster, and the one that is asked first. Clones share that preference.
#[derive(Clone, Debug)]
pub struct Nodes {
    endpoints: Arc<[String]>,
    preferred: Arc<AtomicUsize>,
}

impl Nodes {
    /// Prefers the first endpoint.
    #[must_use]
    pub fn new(endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.into(), preferred: Arc::default() }
    }

    /// All endpoints, in the order in which they were given.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The endpoint that is asked first; empty if there is none.
    #[must_use]
    pub fn preferred(&self) -> &str {
        self.endpoints.get(self.preferred.load(Ordering::Relaxed)).map_or("", String::as_str)
    }

    /// Prefers the next node if `endpoint` is the preferred one. So many requests that find the same node dead move the preference once.
    pub fn pass_over(&self, endpoint: &str) {
        let next = |at: usize| (self.endpoints.get(at)? == endpoint).then(|| (at + 1) % self.endpoints.len());
        let _ = self.preferred.try_update(Ordering::Relaxed, Ordering::Relaxed, next); // fails if another node is preferred
    }

    /// Begins the search for a node that serves one request.
    #[must_use]
    pub fn failover(&self, policy: Policy) -> Failover<'_> {
        let pause_max = match policy.rounds {
            Rounds::For { pause_max, .. } => pause_max,
            Rounds::One | Rounds::WhileDeclined(_) => PAUSE_MAX,
        };
        Failover {
            nodes: self,
            policy,
            began: Instant::now(),
            backoff: Backoff::new(PAUSE_MIN, pause_max),
            at: self.preferred.load(Ordering::Relaxed),
            round: Vec::new(),
            misses: 0,
            unknowns: 0,
        }
    }
}

/// The search for a node that serves one request.
#[derive(Debug)]
pub struct Failover<'n> {
    nodes: &'n Nodes,
    policy: Policy,
    began: Instant,
    backoff: Backoff,
    /// The index of the node whose turn it is.
    at: usize,
    /// The misses of this round, each with its reason.
    round: Vec<(Miss, String)>,
    /// The misses of all rounds.
    misses: usize,
    /// The unknown outcomes of all rounds.
    unknowns: u32,
}

impl<'n> Failover<'n> {
    /// The node to ask, or `None` when it is time to give up. Pauses before each further round.
    pub async fn next(&mut self) -> Option<&'n str> {
        let endpoint = self.nodes.endpoints.get(self.at)?;
        let is_round_over = self.round.len() == self.nodes.endpoints.len();
        let elapsed = self.began.elapsed();
        let goes_on = match self.policy.rounds {
            Rounds::One => !is_round_over,
            Rounds::WhileDeclined(duration) => !is_round_over || (self.was_declined() && elapsed < duration),
            Rounds::For { duration, .. } => self.misses < self.nodes.endpoints.len() || elapsed < duration,
        };
        if !goes_on || self.unknowns >= self.policy.unknowns_max {
            return None;
        }
        if is_round_over {
            sleep(self.backoff.next_pause()).await;
            self.round.clear();
        }
        Some(endpoint)
    }

    /// The node has served the request, so it is asked first from now on.
    pub fn on_answer(&self) {
        self.nodes.preferred.store(self.at, Ordering::Relaxed);
    }

    /// The node has not served the request.
    pub fn on_miss(&mut self, miss: Miss, why: &dyn Display) {
        let endpoint = &self.nodes.endpoints[self.at];
        // A caller that gives up early must not meet the same silent node again. A node that declines costs no time.
        if miss != Miss::Declined {
            self.nodes.pass_over(endpoint);
        }
        self.round.push((miss, format!("{endpoint}: {why}")));
        self.misses += 1;
        self.unknowns += u32::from(miss == Miss::Unknown);
        self.at = (self.at + 1) % self.nodes.endpoints.len();
    }

    /// Whether a node declined in the last round.
    #[must_use]
    pub fn was_declined(&self) -> bool {
        self.round.iter().any(|(miss, _)| *miss == Miss::Declined)
    }

    /// Whether some node may have done the request.
    #[must_use]
    pub fn may_be_done(&self) -> bool {
        self.unknowns > 0
    }

    /// What each node of the last round said.
    #[must_use]
    pub fn reasons(&self) -> String {
        self.round.iter().map(|(_, why)| why.as_str()).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Miss::{Declined, Unknown, Unsent};

    const LONG: Duration = Duration::from_secs(3_600);

    fn nodes() -> Nodes {
        Nodes::new(&["a", "b", "c"].map(String::from))
    }

    /// The nodes that are asked, if the first ones miss in these ways and the next one answers.
    async fn asked(nodes: &Nodes, policy: Policy, misses: &[Miss]) -> String {
        let (mut failover, mut asked) = (nodes.failover(policy), String::new());
        while let Some(endpoint) = failover.next().await {
            asked += endpoint;
            let Some(&miss) = misses.get(asked.len() - 1) else {
                failover.on_answer();
                break;
            };
            failover.on_miss(miss, &"no");
        }
        asked
    }

    #[tokio::test]
    async fn the_policy_says_how_long_to_go_on() {
        let persistent = |duration| Policy::harmless(Rounds::For { duration, pause_max: Duration::ZERO });
        let patient = Policy::harmless(Rounds::WhileDeclined(LONG));
        for (policy, misses, expected) in [
            (Policy::harmless(Rounds::One), &[Declined, Unknown, Unknown][..], "abc"),
            (Policy { unknowns_max: 1, ..patient }, &[Unsent, Unknown], "ab"),
            (Policy { unknowns_max: 2, ..patient }, &[Unknown, Declined, Unsent, Unknown], "abca"),
            (patient, &[Unsent, Declined, Unsent, Unsent, Unsent, Unsent], "abcabc"),
            (Policy::harmless(Rounds::WhileDeclined(Duration::ZERO)), &[Declined; 3], "abc"),
            (persistent(LONG), &[Unsent; 4], "abcab"),
            (persistent(Duration::ZERO), &[Unsent; 4], "abc"),
        ] {
            assert_eq!(asked(&nodes(), policy, misses).await, expected, "{policy:?}");
        }
        assert_eq!(asked(&Nodes::new(&[]), persistent(LONG), &[]).await, "");
    }

    #[tokio::test]
    async fn a_node_that_answers_is_asked_first_and_a_silent_one_is_not() {
        let (nodes, once) = (nodes(), Policy { rounds: Rounds::One, unknowns_max: 1 });
        let mut slow = nodes.failover(once);
        assert_eq!(asked(&nodes, once, &[Unknown]).await, "a");
        assert_eq!(asked(&nodes, once, &[Declined]).await, "bc");
        slow.on_miss(Unknown, &"late");
        assert_eq!(nodes.preferred(), "c");
    }
}
