//! Finds the nodes of a chain through which work does not get, from what the nodes report. A pure function: for each node, the first matching
//! row applies.
//!
//! | the node | trouble |
//! |----------|---------|
//! | says that it is stopping | `Stopping` |
//! | says that its disk is full | `FullDisk` |
//! | is not reached by a majority, and misses some node itself | `Links` |
//! | has no route to a node of the chain, and no sound link to most of them | `Links` |
//! | has lately answered most other nodes far too late | `Links` |
//! | has waited 200 ms for one sync (a follower 1.5 s), and far longer than the others need | `HangingDisk` |
//! | has needed far longer for its syncs than the others, for a second and a half | `SlowDisk` |
//! | is invited as the joiner, and has received nothing for ten seconds | `NoProgress` |
//! | is far from a majority whose nodes are near each other | `Distance` |
//!
//! **Why a busy cluster keeps its members.** Disks and distances are compared with the median of the other nodes, so where all are alike none
//! is in trouble. A node that merely stood still misses no node itself.
//!
//! **Why the node at fault goes, and not its neighbours.** Messages go around a broken link. So a node that reaches one node of a healthy
//! majority reaches them all, and a node that misses one misses them all. So a majority bears witness against it, and only a minority
//! against a healthy node. The two ends of one broken route prove nothing against each other. But two ill nodes may each reach the majority
//! and have no relay in common. Then every other node has a broken link to one of them, so one of the two has broken links to a majority,
//! while a majority has not.
//!
//! **Why late answers count although a relay works.** If most links of a node are late, the others likely share their cable. And this needs
//! no word from the node, whose reports wait in the same queue.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::NodeId;
use quorate_protocols::chain::Configuration;
use quorate_protocols::chain::membership::{Pace, Report};
use quorate_protocols::mesh::distant_limit;
use quorate_protocols::operation::{hanging_sync_limit, slow_sync_limit};

use super::Mutant;
use super::picture::Trouble;
use super::system::State;
use crate::settings::{Setting, Value};

/// A sync does not hang before it has taken twice as long as the longest recent ones of the others, up to this. A follower's has this long.
const BUSY_SYNC_MAX: Duration = Duration::from_millis(1_500);

/// Nor before it has taken this many times as long as the node's own syncs are known to take.
const OWN_SYNC_FACTOR: u32 = 4;

/// For how long an invited joiner may receive nothing. Its tail repeats what was lost within a few seconds.
const NO_PROGRESS_AFTER: Duration = Duration::from_secs(10);

/// What is known of a node that has reported lately.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen<'a> {
    pub report: &'a Report,
    /// Its longest recent sync.
    pub longest_sync: Duration,
    /// For how long it has been invited as the joiner without any progress.
    pub stuck_for: Duration,
    /// Whether it was unfit when it was judged last. It then has to be much better to be fit than it had to be to stay so.
    pub was_unfit: bool,
}

/// One chain, or the voters of the default keyspace, and the reports of these nodes and of the spares.
pub(super) struct Case<'a> {
    pub state: &'a State,
    pub number: u32,
    pub configuration: Cow<'a, Configuration>,
    pub wanted_len: usize,
    pub least_copies: usize,
    pub seen: BTreeMap<NodeId, Seen<'a>>,
    pub mutant: Option<Mutant>,
}

/// The syncs and the round trip that are usual among some nodes.
#[derive(Clone, Copy)]
pub(super) struct Usual {
    pub sync: Duration,
    longest_sync: Duration,
    round_trip: Duration,
}

impl<'a> Case<'a> {
    /// `None` if the keyspace has neither a chain nor voters.
    pub fn of(state: &'a State, number: u32, seen: BTreeMap<NodeId, Seen<'a>>) -> Option<Self> {
        let (configuration, wanted_len, least_copies) = if let Some(chain) = state.chains.get(&number) {
            (Cow::Borrowed(&chain.configuration), chain.wanted_len as usize, state.least_copies(number) as usize)
        } else {
            let voters = &state.voters.as_ref().filter(|_| number == 0)?.nodes;
            (Cow::Owned(Configuration::new(1, voters.clone())), voters.len(), voters.len() / 2 + 1)
        };
        Some(Self { state, number, configuration, wanted_len, least_copies, seen, mutant: None })
    }

    /// The trouble of each node that has one; see the table of this module.
    pub fn troubles(&self) -> BTreeMap<NodeId, Trouble> {
        let (cut_off, distant) = (self.cut_off(), self.distant());
        let trouble = |node: NodeId, seen: &Seen<'_>| match &seen.report.condition {
            condition if condition.is_stopping => Some(Trouble::Stopping),
            condition if condition.is_disk_full => Some(Trouble::FullDisk),
            _ if cut_off.contains(&node) => Some(Trouble::Links),
            _ if self.hangs(node, seen) => Some(Trouble::HangingDisk),
            _ if self.is_slow(node, seen) => Some(Trouble::SlowDisk),
            _ if seen.stuck_for >= NO_PROGRESS_AFTER => Some(Trouble::NoProgress),
            _ if distant.contains(&node) => Some(Trouble::Distance),
            _ => None,
        };
        self.seen.iter().filter_map(|(node, seen)| Some((*node, trouble(*node, seen)?))).collect()
    }

    /// The nodes whose links are at fault. The worst goes first, and a node that has gone is no witness. None, if too few
    /// others would be left that reach each other: then the network is at fault.
    fn cut_off(&self) -> Vec<NodeId> {
        let unreached = |node: &NodeId| &self.seen[node].report.condition.reach.unreached;
        let majority = (self.wanted_len / 2 + 1).max(2);
        let witnesses_min = if self.mutant == Some(Mutant::BelievesOneWitness) { 1 } else { majority };
        let mut cut_off = Vec::new();
        loop {
            let suspects = || self.seen.keys().filter(|node| !cut_off.contains(*node) && !unreached(node).is_empty());
            let witness_count = |node: &NodeId| suspects().filter(|other| unreached(other).contains(node)).count();
            let is_spare = |node: &NodeId| !self.configuration.is_member(*node);
            let counted = suspects().map(|node| (witness_count(node), unreached(node).len(), is_spare(node), *node));
            let missed = counted.max().filter(|(count, ..)| *count >= witnesses_min).map(|(.., node)| node);
            match missed.or_else(|| self.worst_end(&cut_off, majority)).or_else(|| self.most_often_late(&cut_off)) {
                Some(worst) => cut_off.push(worst),
                None => {
                    let misses_rest = |node: &&NodeId| witness_count(node) > 0;
                    let well_count = self.seen.len() - cut_off.len() - suspects().filter(misses_rest).count() / 2;
                    return if well_count >= self.least_copies.max(2) { cut_off } else { Vec::new() };
                }
            }
        }
    }

    /// The node that has answered the most others far too late, if those are two and more than half. A majority of all nodes must have
    /// fewer such witnesses, or else the network is at fault.
    fn most_often_late(&self, gone: &[NodeId]) -> Option<NodeId> {
        let left = || self.seen.iter().filter(|(node, _)| !gone.contains(node));
        let mut counts = BTreeMap::<NodeId, usize>::new();
        for node in left().flat_map(|(_, seen)| &seen.report.condition.reach.late) {
            *counts.entry(*node).or_default() += 1;
        }
        let half = (left().count().saturating_sub(1) / 2).max(1);
        counts.retain(|node, count| *count > half && self.seen.contains_key(node) && !gone.contains(node));
        let is_minority = 2 * (gone.len() + counts.len()) < self.seen.len();
        let (worst, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        (is_minority && self.mutant != Some(Mutant::OverlooksLateAnswers)).then_some(worst)
    }

    /// Of the nodes that miss a node of the chain and are missed by it, the one with the most broken links, if those are a `majority`.
    /// Another majority must have fewer, or else the network is at fault.
    fn worst_end(&self, gone: &[NodeId], majority: usize) -> Option<NodeId> {
        let reach = |node: &NodeId| (!gone.contains(node)).then_some(&self.seen.get(node)?.report.condition.reach);
        let misses = |one: &NodeId, other: &NodeId| reach(one).is_some_and(|reach| reach.unreached.contains(other));
        let is_end = |node: &&NodeId| self.configuration.replicas().any(|it| misses(node, &it) && misses(&it, node));
        let broken_count = |node: &NodeId| {
            let lists = reach(node).map(|reach| [&reach.unreached, &reach.strained, &reach.detoured]);
            self.configuration.replicas().filter(|it| lists.iter().flatten().any(|list| list.contains(it))).count()
        };
        let rank = |node: &NodeId| (broken_count(node), !self.configuration.is_member(*node), *node);
        let (count, _, worst) = self.seen.keys().filter(is_end).map(rank).max()?;
        let sound = self.configuration.replicas().filter(|node| reach(node).is_some() && broken_count(node) < majority);
        (count >= majority && sound.count() >= majority && self.mutant != Some(Mutant::KeepsBothEnds)).then_some(worst)
    }

    /// The medians of the other nodes that write what the chain writes, and their longest round trip to the swami.
    pub fn usual_without(&self, node: NodeId) -> Option<Usual> {
        let others = || self.seen.iter().filter(|(other, seen)| **other != node && seen.report.prefix_len > 0);
        let median = |of: fn(&Seen<'_>) -> Duration| {
            let mut times: Vec<_> = others().map(|(_, seen)| of(seen)).collect();
            times.sort_unstable();
            times.get(times.len() / 2).copied()
        };
        let round_trip = others().map(|(_, seen)| seen.report.pace.round_trip).max()?;
        Some(Usual {
            sync: median(|seen| seen.report.pace.sync)?,
            longest_sync: median(|seen| seen.longest_sync)?,
            round_trip,
        })
    }

    fn hangs(&self, node: NodeId, seen: &Seen<'_>) -> bool {
        let Report { pace, sync_waited, .. } = seen.report;
        if *sync_waited < Pace::SYNC_QUICK {
            return false;
        }
        // No write waits for a node that is known to be unfit, so it need not leave again for each of its slow syncs.
        let follows = seen.was_unfit && !self.configuration.is_member(node);
        let own = pace.sync_sustained.max(follows.then_some(seen.longest_sync)).unwrap_or_default();
        self.usual_without(node).is_some_and(|usual| {
            let busy = if follows { BUSY_SYNC_MAX } else { BUSY_SYNC_MAX.min(usual.longest_sync.saturating_mul(2)) };
            let limit = hanging_sync_limit(usual.sync, usual.round_trip).max(busy);
            *sync_waited > limit.max(own.saturating_mul(OWN_SYNC_FACTOR))
        })
    }

    /// The time of a sync from which on `node` is slow. `None` if there is no other node to compare it with.
    pub fn sync_limit(&self, node: NodeId, seen: &Seen<'_>) -> Option<Duration> {
        let limit = self.usual_without(node).map(|usual| slow_sync_limit(usual.sync, usual.round_trip))?;
        // A node times its disk only while its syncs are not quick, so it could never get below a lower limit.
        Some(if seen.was_unfit { Pace::SYNC_QUICK.max(limit / 2) } else { limit })
    }

    /// A spare that is about as slow as a slow node counts too: it is compared with other nodes than the joiner is, and the two would
    /// otherwise replace each other for ever.
    fn is_slow(&self, node: NodeId, seen: &Seen<'_>) -> bool {
        let Some(own) = seen.report.pace.sync_sustained else { return false };
        let is_like =
            |other: &Seen<'_>| other.was_unfit && other.report.pace.sync_sustained.is_some_and(|it| own >= it / 2);
        self.sync_limit(node, seen).is_some_and(|limit| own > limit)
            || (seen.report.prefix_len == 0 && self.seen.iter().any(|(other, seen)| *other != node && is_like(seen)))
    }

    /// The nodes that are far from the near members, if those are enough and the operator lets writes go on without the others.
    fn distant(&self) -> Vec<NodeId> {
        if self.seen.values().all(|seen| seen.report.condition.reach.far.is_empty()) || self.waits_for_all() {
            return Vec::new();
        }
        let needed = self.least_copies.max(self.wanted_len / 2 + 1);
        let members = self.configuration.members();
        let round_trip = |node: &NodeId| self.round_trip_to(needed - 1, *node);
        let write_time = |node: &NodeId| Some(round_trip(node)?.saturating_add(self.seen[node].report.pace.sync));
        let Some(quickest) = members.iter().filter_map(write_time).min() else { return Vec::new() };
        let limit = distant_limit(quickest);
        let is_distant = |(node, seen): &(&NodeId, &Seen<'_>)| {
            round_trip(node).is_some_and(|time| time >= if seen.was_unfit { limit * 3 / 4 } else { limit })
        };
        let distant: Vec<_> = self.seen.iter().filter(is_distant).map(|(node, _)| *node).collect();
        let near: Vec<_> = members.iter().copied().filter(|node| !distant.contains(node)).collect();
        if near.len() >= needed && self.keeps_zones(&near, &distant) { distant } else { Vec::new() }
    }

    pub fn waits_for_all(&self) -> bool {
        self.state.setting(self.number, Setting::WaitForDistant) == Some(Value::Switch(true))
    }

    /// The round trip within which `node` reaches `count` other members that have reported.
    fn round_trip_to(&self, count: usize, node: NodeId) -> Option<Duration> {
        let far = &self.seen.get(&node)?.report.condition.reach.far;
        let others = self.configuration.members().iter().filter(|it| **it != node && self.seen.contains_key(it));
        let mut times: Vec<_> = others.map(|other| far.get(other).copied().unwrap_or_default()).collect();
        times.sort_unstable();
        times.get(count.checked_sub(1)?).copied()
    }

    /// Whether the chain survives the loss of each zone with only the `near` members and one follower, if it would with all its nodes.
    fn keeps_zones(&self, near: &[NodeId], distant: &[NodeId]) -> bool {
        let mut far: Vec<_> = self.configuration.replicas().filter(|node| distant.contains(node)).collect();
        far.extend(distant.iter().filter(|node| !far.contains(node)).copied().collect::<Vec<_>>());
        far.truncate(self.wanted_len.saturating_sub(near.len()));
        near.iter().filter_map(|node| self.state.zone_of(*node)).all(|zone| {
            let outside = |nodes: &[NodeId]| nodes.iter().filter(|it| self.state.zone_of(**it) != Some(zone)).count();
            let survives_with_all = outside(near) + outside(&far) >= self.least_copies;
            !survives_with_all || (outside(near) > 0 && outside(near) + outside(&far).min(1) >= self.least_copies)
        })
    }
}
