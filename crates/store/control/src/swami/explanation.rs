//! What a swami had observed when it proposed a change of a chain. It is for people only, and stays on the swami's node.

use core::time::Duration;

use quorate_model::{Instant, NodeId};
use quorate_protocols::chain::Change;

use super::decide::Observed;
use super::picture::{Harm, Trouble, Unfit};
use super::reports::Reports;
use super::system::State;

/// Why the swami has proposed a change. The log may still refuse it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Explanation {
    /// The number of the chain's keyspace.
    pub chain: u32,
    /// The revision of the chain on which the swami has decided.
    pub revision: u64,
    /// The change.
    pub change: Change,
    /// What is the matter with its node, if it removes one or moves a dead tail to the front.
    pub finding: Option<Finding>,
}

/// What is the matter with a node of a chain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Finding {
    /// It has said that it has no data.
    LostData,
    /// It is heard, and yet its lease has run out.
    Lapsed,
    /// It was not heard for this long, and had last reported this duration of a sync. `None` if this swami has never heard it.
    Silent(Option<(Duration, Duration)>),
    /// It has another trouble than a slow disk, or is on probation.
    Unfit(Unfit),
    /// Its syncs are far slower than those of the other nodes.
    Slow {
        /// How long they take.
        sync: Duration,
        /// The median of the other nodes.
        usual: Duration,
    },
    /// Nothing: it is healthy, and not wanted in the chain.
    Unwanted,
}

/// All that the swami knows of the nodes of one chain.
pub(super) struct Evidence<'a> {
    pub chain: u32,
    pub observed: &'a Observed,
    pub state: &'a State,
    pub reports: Option<&'a Reports>,
    /// Before this, the chain slept, which is no silence.
    pub awake_since: Option<Instant>,
    /// A node that was heard within this time is not silent.
    pub lately: Duration,
}

impl Evidence<'_> {
    pub fn about(&self, node: NodeId, now: Instant) -> Finding {
        let last = self.reports.and_then(|reports| reports.last_sync(self.chain, node));
        let is_dead = !self.observed.may_serve.contains(&node) && self.observed.retired != Some(node);
        let silence = |heard: Instant| now - self.awake_since.map_or(heard, |since| since.max(heard));
        let unfit = self.observed.unfit.get(&node).copied();
        match (unfit, last) {
            _ if self.observed.empty.contains(&node) => Finding::LostData,
            (Some(Unfit { trouble: Trouble::SlowDisk, is_over: false }), Some((_, sync))) if !is_dead => {
                let usual = self.reports.and_then(|reports| reports.usual_sync(self.state, self.chain, node, now));
                Finding::Slow { sync, usual: usual.unwrap_or_default() }
            }
            (Some(unfit), _) if !is_dead || unfit.harm() >= Harm::Departure => Finding::Unfit(unfit),
            (_, Some((heard, _))) if is_dead && now - heard < self.lately => {
                let is_unreached = self.reports.is_some_and(|reports| reports.is_unreached(self.chain, node, now));
                if is_unreached {
                    Finding::Unfit(Unfit { trouble: Trouble::Links, is_over: false })
                } else {
                    Finding::Lapsed
                }
            }
            _ if is_dead => Finding::Silent(last.map(|(heard, sync)| (silence(heard), sync))),
            _ => Finding::Unwanted,
        }
    }
}
