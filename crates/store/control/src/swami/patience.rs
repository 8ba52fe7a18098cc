//! Patience: how long a swami waits for a silent node after its lease has expired.
//!
//! A lease is short, so that the swami notices a dead node soon. But a busy machine sometimes pauses for just as long, and removing its
//! node only adds load: the node has to join again. So every swami, deciding or not, records when each node last renewed its
//! lease and how punctual it is ([`Punctuality`]). The deciding swami removes a node only when it has been silent for much longer than any
//! node of its chain has recently been, and a swami that takes over already knows which nodes are gone. Safety does not depend on this: a node
//! may be removed at any time after its lease has expired ([`quorate_protocols::chain::membership`], rule 4).
//!
//! One unpunctual node must not make its chain wait for long. So a timeout exceeds [`FAST_TIMEOUT_MAX`] only if a majority of the chain's
//! nodes has paused by its own clocks: then the cluster is busy, and removing a member would not help. A node that a majority does not reach is
//! not merely busy, since the mesh allows for that, and gets no such time.
//!
//! The swami tracks a node separately in each chain. The node has a disk, a thread and an epoch for each, so its health in one chain says
//! nothing about another. But a swami that does not decide gets only a few renewals of the chains other than the default one. So when it
//! takes over, it starts for each of them with what the node has shown in the default chain.
//!
//! A swami that was paused could not receive renewals, so it counts silence from the end of its pause. It detects a pause by a gap between
//! its own steps: at least its own node asks for leases all the time.
//!
//! A node whose loop is at work on one long batch cannot renew. The others hear that from its mesh and report it, and its silence counts
//! from the last such report.
//!
//! The nodes of a sleeping keyspace have no reason to renew. So silence counts from when this swami learned that the keyspace is awake, or
//! that it exists. And pauses of a node that has yet to join the chain do not raise the timeout that it gets as a member.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::Punctuality;
use quorate_model::{Instant, NodeId};
use quorate_protocols::chain::membership::{Asked, Report};

use super::picture::Picture;
use super::reports::Reports;
use super::system::{CHAIN_COUNT_MAX, CHAIN_LENGTH_MAX, State};

/// The most members whose punctuality is tracked: as many as all chains can have.
pub(super) const MEMBER_COUNT_MAX: usize = CHAIN_COUNT_MAX * CHAIN_LENGTH_MAX as usize;

/// The longest timeout in a chain that is not busy. It leaves time to remove the node within half a second.
pub(super) const FAST_TIMEOUT_MAX: Duration = Duration::from_millis(400);

/// The timeouts of all nodes in all chains.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Patience {
    /// The shortest timeout that the operator allows.
    min: Duration,
    /// That timeout by the node's own file, which counts while the cluster has no setting.
    own_min: Duration,
    /// The longest timeout.
    max: Duration,
    /// What the nodes say about themselves.
    pub reports: Reports,
    /// The nodes that renewed recently, by chain and node.
    renewals: BTreeMap<(u32, NodeId), Renewals>,
    /// When another node last reported that a node is at work. Work may outlast the memory of the node's renewals.
    worked: BTreeMap<(u32, NodeId), Instant>,
    /// A longer gap between two steps means that this swami was paused.
    pause_max: Duration,
    /// When this swami took its last step.
    last_step: Option<Instant>,
    /// When this swami started, or its last pause ended.
    running_since: Instant,
    /// The chains of the keyspaces that are awake, and since when this swami knows that. The default keyspace never sleeps, and is absent.
    awake: BTreeMap<u32, Instant>,
    /// The revision of the state that `awake` follows.
    revision: u64,
    /// When this swami last asked for a newer state while it did not decide.
    peeked: Option<Instant>,
}

/// The recent renewals of one node in one chain.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Renewals {
    /// The node's epoch in these renewals.
    epoch: u64,
    /// The pauses between their arrivals, and between the times at which the node says that it sent them.
    punctuality: Punctuality,
    own_punctuality: Punctuality,
    /// When the node last renewed, if it believed then that it was in the chain.
    last_in_chain: Option<Instant>,
    /// Whether the node has believed, in any of these renewals, that it was in the chain.
    was_placed: bool,
}

impl Patience {
    /// Timeouts of at most `max`, for a swami that normally takes a step at least every `pause_max`.
    pub fn new(max: Duration, pause_max: Duration) -> Self {
        Self { max, pause_max, ..Self::default() }
    }

    /// Sets the shortest timeout of the node's own file.
    pub fn set_own_min(&mut self, min: Duration) {
        (self.min, self.own_min) = (min, min);
    }

    /// Follows the cluster's setting for the shortest timeout, if it has one.
    pub fn follow(&mut self, state: &State) {
        self.min = state.settings.failover_min().unwrap_or(self.own_min);
    }

    /// The shortest time for which a node must have been silent or in trouble before it is removed.
    pub fn min(&self) -> Duration {
        self.min
    }

    /// Records a step of the swami. Returns whether the swami was paused before it.
    pub fn step(&mut self, now: Instant) -> bool {
        let was_paused = self.last_step.is_none_or(|last_step| now - last_step > self.pause_max);
        self.last_step = Some(now);
        if was_paused {
            self.running_since = now;
        }
        was_paused
    }

    /// Records a report, before the renewal that it carries; see [`Reports::on_report`]. Only a silence for which a member would have to leave
    /// renews a probation. With a stricter measure, the pauses of a busy cluster would keep a healthy node out for ever.
    pub fn on_report(&mut self, chain: u32, node: NodeId, report: Report, now: Instant) -> bool {
        // Renewals are forgotten after the longest timeout, which may be shorter than the time between two reports.
        let reported = self.reports.last_sync(chain, node).map_or(now, |(heard, _)| heard);
        let silence = now - self.silent_since(chain, node).max(reported);
        let was_silent = silence > FAST_TIMEOUT_MAX && silence > self.timeout(chain);
        self.reports.on_report(chain, node, report, was_silent, now)
    }

    /// Records that a node asked for a lease. `is_placed` says whether the node believes that it is in the chain.
    pub fn on_renew(&mut self, chain: u32, node: NodeId, asked: Asked, is_placed: bool, now: Instant) {
        let last_in_chain = is_placed.then_some(now);
        let gap_max = |known: &Renewals| if known.was_placed { self.max } else { self.pause_max.min(self.max) };
        match self.renewals.get_mut(&(chain, node)) {
            Some(known) if known.epoch == asked.epoch && now - known.punctuality.heard() < gap_max(known) => {
                known.punctuality.hear(now);
                if asked.at > known.own_punctuality.heard() {
                    known.own_punctuality.hear(asked.at);
                }
                if known.last_in_chain.is_some() && !is_placed {
                    known.own_punctuality = Punctuality::first_heard(asked.at); // its removal has dealt with its pauses
                }
                known.last_in_chain = last_in_chain;
                known.was_placed |= is_placed;
            }
            _ => {
                // The node was dead, cut off, asleep or yet to join, so this gap says nothing about its punctuality as a member.
                let max = self.max;
                self.renewals.retain(|_, known| now - known.punctuality.heard() < max);
                if self.renewals.len() < MEMBER_COUNT_MAX {
                    let (epoch, was_placed) = (asked.epoch, is_placed);
                    let (punctuality, own_punctuality) =
                        (Punctuality::first_heard(now), Punctuality::first_heard(asked.at));
                    let first = Renewals { epoch, punctuality, own_punctuality, last_in_chain, was_placed };
                    self.renewals.insert((chain, node), first);
                }
            }
        }
    }

    /// The swami begins to decide. A node that it has lately heard in a chain counts as punctual there as in the default chain,
    /// and as silent only since its last sign of life in either.
    pub fn take_over(&mut self, picture: &Picture, now: Instant) {
        self.reports.take_over(picture, now);
        let mut others = self.renewals.split_off(&(1, NodeId(0)));
        for ((_, node), known) in others.iter_mut().filter(|(_, known)| now - known.punctuality.heard() < self.max) {
            if let Some(default) = self.renewals.get(&(0, *node)) {
                let heard = known.punctuality.heard().max(self.silent_since(0, *node));
                let sent = known.own_punctuality.heard().max(default.own_punctuality.heard());
                known.punctuality = default.punctuality.heard_at(heard);
                known.own_punctuality = default.own_punctuality.heard_at(sent);
            }
        }
        self.renewals.append(&mut others);
    }

    /// Records that a node is at work.
    pub fn on_work(&mut self, chain: u32, node: NodeId, now: Instant) {
        let max = self.max;
        self.worked.retain(|_, worked| now - *worked < max);
        if self.worked.len() < MEMBER_COUNT_MAX {
            self.worked.insert((chain, node), now);
        }
    }

    /// Records which chains are awake, unless a newer state is known. Forgets the renewals of a chain that wakes up: its members were
    /// silent because it slept, not because they failed.
    pub fn follow_sleep(&mut self, state: &State, now: Instant) {
        if state.revision <= self.revision || (state.keyspaces.is_empty() && self.revision == 0) {
            return; // no news, or nothing that can sleep
        }
        self.revision = state.revision;
        let before = core::mem::take(&mut self.awake);
        for number in state.chains.keys().filter(|number| state.keyspaces.contains_key(number)) {
            if !state.sleeps(*number) {
                self.awake.insert(*number, before.get(number).copied().unwrap_or(now));
            }
        }
        self.renewals.retain(|(chain, _), _| before.contains_key(chain) || !self.awake.contains_key(chain));
    }

    /// Called when a node of `chain` has renewed. Returns the known revision if it is time to ask for a newer state, and records that.
    pub fn begin_peek(&mut self, chain: u32, now: Instant) -> Option<u64> {
        let is_of_interest = chain != 0 || !self.awake.is_empty();
        if !is_of_interest || self.peeked.is_some_and(|peeked| now - peeked < self.pause_max) {
            return None;
        }
        self.peeked = Some(now);
        Some(self.revision)
    }

    /// Since when this swami knows that a chain is awake. `None` if the chain sleeps, or never does.
    pub fn awake_since(&self, chain: u32) -> Option<Instant> {
        self.awake.get(&chain).copied()
    }

    /// From when the silence of a node counts.
    pub fn silent_since(&self, chain: u32, node: NodeId) -> Instant {
        let heard = self.renewals.get(&(chain, node)).map(|known| known.punctuality.heard());
        let heard = heard.max(self.worked.get(&(chain, node)).copied());
        heard.max(self.awake_since(chain)).map_or(self.running_since, |since| since.max(self.running_since))
    }

    /// When the node last renewed as part of the chain. Renewals of a node that lost its disk do not count.
    pub fn last_renewal(&self, chain: u32, node: NodeId) -> Option<Instant> {
        self.renewals.get(&(chain, node))?.last_in_chain
    }

    /// How long a known node of a chain may be silent.
    fn timeout(&self, chain: u32) -> Duration {
        let known = self.renewals.range((chain, NodeId(0))..=(chain, NodeId(u32::MAX))).map(|(_, known)| known);
        let is_recent = |known: &Renewals| self.last_step.is_none_or(|now| now - known.punctuality.heard() < self.max);
        let placed = known.filter(|known| known.last_in_chain.is_some() && is_recent(known));
        let longest = placed.clone().map(|known| known.punctuality.patience()).max().unwrap_or_default();
        let mut own: Vec<_> = placed.map(|known| known.own_punctuality.patience()).collect();
        own.sort_unstable();
        let of_majority = own.get(own.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        longest.min(of_majority.max(FAST_TIMEOUT_MAX)).max(self.min).min(self.max)
    }

    fn is_unreached(&self, chain: u32, node: NodeId) -> bool {
        self.last_step.is_some_and(|now| self.reports.is_unreached(chain, node, now))
    }

    /// The term of a node's lease, where `usual` is that of a near node. The node counts from its request and renews every third of the
    /// usual term, so a longer round trip needs a longer term. The operator's minimum holds too: the swami waits that long anyway.
    pub fn term(&self, chain: u32, node: NodeId, usual: Duration) -> Duration {
        let round_trip = self.reports.round_trip(chain, node).min(self.max);
        (usual * 2 / 3 + round_trip * 2).max(self.min).min(self.max).max(usual)
    }
}

/// How long each node of a chain may be silent before the swami removes it. Never less than `lease`, the longest that a grant lasts.
///
/// The longest timeout is for an unknown node, which may be starting like this swami, and for an `unawaited` joiner, which is busy copying.
pub(super) fn removal_timeout(
    lease: Duration,
    patience: Option<&Patience>,
    chain: u32,
    unawaited: Option<NodeId>,
) -> impl Fn(NodeId) -> Duration {
    let patience = patience.map(|patience| (patience, patience.timeout(chain)));
    move |node| match patience {
        Some((patience, _)) if unawaited == Some(node) || !patience.renewals.contains_key(&(chain, node)) => {
            lease.max(patience.max)
        }
        Some((patience, timeout)) if timeout > FAST_TIMEOUT_MAX && patience.is_unreached(chain, node) => {
            patience.term(chain, node, lease).max(FAST_TIMEOUT_MAX)
        }
        Some((patience, timeout)) => patience.term(chain, node, lease).max(timeout),
        None => lease,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn renew(patience: &mut Patience, chain: u32, node: u32, is_placed: bool, at_ms: u64) {
        let at = Instant(0) + millis(at_ms);
        patience.on_renew(chain, NodeId(node), Asked { epoch: chain.into(), at }, is_placed, at);
    }

    fn timeout(patience: &Patience, chain: u32) -> Duration {
        removal_timeout(millis(150), Some(patience), chain, None)(NodeId(1))
    }

    #[test]
    fn only_pauses_of_a_majority_raise_a_timeout_beyond_half_a_second() {
        for (pausing, timeout_ms) in [(&[][..], 150), (&[1], 400), (&[3], 400), (&[2, 3], 1_800)] {
            let mut patience = Patience::new(millis(2_000), millis(100));
            for at in (0..90_000).step_by(50) {
                for node in (1..=3).filter(|node| !(pausing.contains(node) && (5_001..5_600).contains(&at))) {
                    renew(&mut patience, 0, node, true, at);
                }
                if at == 10_000 {
                    assert_eq!(timeout(&patience, 0), millis(timeout_ms), "{pausing:?}");
                }
            }
            assert_eq!(timeout(&patience, 0), millis(150), "that was long ago");
        }
    }

    #[test]
    fn silence_counts_from_the_last_report_of_work_however_long_that_has_lasted() {
        let mut patience = Patience::new(millis(2_000), millis(100));
        renew(&mut patience, 0, 3, true, 0);
        renew(&mut patience, 0, 2, true, 2_500);
        patience.on_work(0, NodeId(3), Instant(0) + millis(2_550));
        renew(&mut patience, 0, 1, true, 2_600);
        assert_eq!(patience.silent_since(0, NodeId(3)), Instant(0) + millis(2_550));
    }

    #[test]
    fn only_pauses_after_a_join_raise_the_timeout() {
        for (is_placed, timeout_ms) in [(false, 150), (true, 2_000)] {
            let mut patience = Patience::new(millis(2_000), millis(100));
            for at in (0..3_000).step_by(50) {
                renew(&mut patience, 1, 1, is_placed, at);
            }
            for at in (4_000..6_000).step_by(50) {
                renew(&mut patience, 1, 1, true, at);
            }
            assert_eq!(timeout(&patience, 1), millis(timeout_ms), "placed before the pause: {is_placed}");
        }
    }

    #[test]
    fn a_swami_that_takes_over_judges_the_nodes_of_other_chains_by_the_default_one() {
        let mut patience = Patience::new(millis(2_000), millis(100));
        for at in (0..=10_400).step_by(50) {
            for node in (1..=3).filter(|node| *node < 3 || at <= 10_200) {
                renew(&mut patience, 0, node, true, at);
                if at % 500 == 0 {
                    renew(&mut patience, 7, node, true, at);
                }
            }
        }
        renew(&mut patience, 0, 4, true, 10_400);
        patience.take_over(&Picture::default(), Instant(0) + millis(10_400));
        let since = [1, 3].map(|node| patience.silent_since(7, NodeId(node)) - Instant(0));
        assert_eq!((since, timeout(&patience, 7)), ([millis(10_400), millis(10_200)], millis(150)));
        let starting = removal_timeout(millis(150), Some(&patience), 7, None)(NodeId(4));
        assert_eq!(starting, millis(2_000), "it has not been heard in this chain");
    }

    #[test]
    fn a_node_that_pauses_only_in_the_default_chain_is_not_silent_in_others_after_a_takeover() {
        let mut patience = Patience::new(millis(2_000), millis(100));
        for at in (0..=9_500).step_by(50) {
            for (chain, node) in [(0, 1), (0, 2), (7, 1), (7, 2)] {
                renew(&mut patience, chain, node, true, at);
            }
        }
        renew(&mut patience, 7, 1, true, 10_000);
        patience.on_work(0, NodeId(2), Instant(0) + millis(9_990));
        patience.take_over(&Picture::default(), Instant(0) + millis(10_010));
        let since = [1, 2].map(|node| patience.silent_since(7, NodeId(node)) - Instant(0));
        assert_eq!(since, [millis(10_000), millis(9_990)]);
    }

    #[test]
    fn a_renewal_in_one_chain_does_not_count_in_another() {
        let mut patience = Patience::new(millis(2_000), millis(100));
        for at in (50..=10_000).step_by(50) {
            renew(&mut patience, 0, 1, true, at);
            renew(&mut patience, 7, 1, false, at); // the node lost its folder of chain 7
        }
        let last_renewal = |chain| patience.last_renewal(chain, NodeId(1));
        assert_eq!((last_renewal(0), last_renewal(7)), (Some(Instant(0) + millis(10_000)), None));
        assert_eq!((timeout(&patience, 0), timeout(&patience, 7)), (millis(150), millis(150)), "each life is known");
        assert_eq!(last_renewal(8), None, "it never spoke of this one");
        patience.set_own_min(millis(900));
        assert_eq!(timeout(&patience, 0), millis(900), "the operator's minimum holds for a punctual node");
    }
}
