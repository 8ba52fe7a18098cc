//! Paces: how far away each node of a chain is, and whether its disk is far slower than those of the others.
//!
//! Every swami, deciding or not, receives these measurements with the nodes' requests for leases. A node is *slow* when its syncs have
//! stayed several times as long as is usual in its chain. "Usual" is the median of the other nodes, so that no node is slow where all
//! disks are, and at most a minority is.
//!
//! Three rules keep a node from flapping. It becomes slow only after several syncs. It stays slow until its syncs are much nearer to the
//! usual than it took to become slow. And it must then stay quick for a probation, which doubles each time that it becomes slow again.
//! A single slow sync does not begin the probation anew, but its time does not count.
//!
//! Distance makes no node slow: where a copy lies is the operator's choice.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Instant, NodeId};
use quorate_protocols::chain::membership::Pace;
use quorate_protocols::operation::slow_sync_limit;

use super::patience::MEMBER_COUNT_MAX;

/// The first and the longest probation.
const PROBATION: Duration = Duration::from_secs(3);
const PROBATION_MAX: Duration = Duration::from_secs(300);

/// How long after a probation the next one is still longer, and how long a silent node is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// A report that is older than this does not count for what is usual.
const REPORT_COUNTS_FOR: Duration = Duration::from_secs(1);

/// The paces of all nodes, by chain and node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Paces {
    reports: BTreeMap<(u32, NodeId), Report>,
}

/// The newest report of a node, and what we have concluded from its reports.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Report {
    pace: Pace,
    heard: Instant,
    /// Whether the node is in the chain, and so writes what the others write.
    is_placed: bool,
    /// The node's latest probation: when it ends, and how long it is.
    probation: Option<(Instant, Duration)>,
}

impl Report {
    fn is_slow(&self, now: Instant) -> bool {
        self.probation.is_some_and(|(ends, _)| now < ends)
    }
}

impl Paces {
    /// Records the report of a node, and judges the node.
    pub fn on_pace(&mut self, chain: u32, node: NodeId, pace: Pace, is_placed: bool, now: Instant) {
        let known = self.reports.get(&(chain, node)).copied();
        if known.is_none() {
            self.reports.retain(|_, report| now - report.heard < REMEMBERED_FOR);
            if self.reports.len() >= MEMBER_COUNT_MAX {
                return;
            }
        }
        let mut report = Report { pace, heard: now, is_placed, probation: known.and_then(|known| known.probation) };
        let was_slow = report.is_slow(now);
        let limit = self.sync_limit(chain, node, now).map(|limit| if was_slow { limit / 2 } else { limit });
        let is_over_limit = |sync: Duration| limit.is_some_and(|limit| sync > limit);
        if pace.sync_sustained.is_some_and(is_over_limit) {
            let length = match report.probation {
                Some((_, length)) if was_slow => length,
                Some((ended, length)) if now - ended < REMEMBERED_FOR => PROBATION_MAX.min(length * 2),
                _ => PROBATION,
            };
            report.probation = Some((now + length, length));
        } else if let Some(known) = known.filter(|_| was_slow && is_over_limit(pace.sync)) {
            report.probation = report.probation.map(|(ends, length)| (ends + (now - known.heard), length));
        }
        self.reports.insert((chain, node), report);
    }

    /// The time of a sync from which on `node` is slow. `None` if there is no other node to compare it with.
    fn sync_limit(&self, chain: u32, node: NodeId, now: Instant) -> Option<Duration> {
        self.usual(chain, node, now).map(|usual| slow_sync_limit(usual.sync, usual.round_trip))
    }

    /// The median sync and the longest round trip of the other nodes.
    pub fn usual(&self, chain: u32, node: NodeId, now: Instant) -> Option<Pace> {
        let counts = |report: &Report| report.is_placed && now - report.heard < REPORT_COUNTS_FOR;
        let others = self.of_chain(chain).filter(|(other, report)| *other != node && counts(report));
        let mut others: Vec<Pace> = others.map(|(_, report)| report.pace).collect();
        others.sort_unstable_by_key(|pace| pace.sync);
        let sync = others.get(others.len() / 2)?.sync;
        let round_trip = others.iter().map(|pace| pace.round_trip).max()?;
        Some(Pace { round_trip, sync, sync_sustained: None })
    }

    /// When a node last reported, and how long its syncs took then.
    pub fn last_sync(&self, chain: u32, node: NodeId) -> Option<(Instant, Duration)> {
        let report = self.reports.get(&(chain, node))?;
        Some((report.heard, report.pace.sync.max(report.pace.sync_sustained.unwrap_or_default())))
    }

    fn of_chain(&self, chain: u32) -> impl Iterator<Item = (NodeId, &Report)> {
        let reports = self.reports.range((chain, NodeId(0))..=(chain, NodeId(u32::MAX)));
        reports.map(|((_, node), report)| (*node, report))
    }

    /// The slow nodes of a chain. A spare that is about as slow as one of them counts too: it is compared with other nodes than the joiner
    /// is, and the two would otherwise replace each other for ever.
    pub fn slow(&self, chain: u32, now: Instant) -> BTreeSet<NodeId> {
        let slow = self.of_chain(chain).filter(|(_, report)| report.is_slow(now));
        let quickest = slow.filter_map(|(_, report)| report.pace.sync_sustained).min();
        let is_slow_spare = |report: &Report| {
            !report.is_placed && report.pace.sync_sustained.zip(quickest).is_some_and(|(own, other)| own >= other / 2)
        };
        let slow = self.of_chain(chain).filter(|(_, report)| report.is_slow(now) || is_slow_spare(report));
        slow.map(|(node, _)| node).collect()
    }

    /// The round trip between a node and the deciding swami; zero if it is not known.
    pub fn round_trip(&self, chain: u32, node: NodeId) -> Duration {
        self.reports.get(&(chain, node)).map_or(Duration::ZERO, |report| report.pace.round_trip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes report syncs of these milliseconds for some seconds. Returns the nodes that are slow then.
    fn slow_after(paces: &mut Paces, now: &mut Instant, syncs: &[u64], seconds: u32) -> Vec<u32> {
        for _ in 0..seconds * 20 {
            *now = *now + Duration::from_millis(50);
            for (node, sync) in (1..).zip(syncs) {
                let sync = Duration::from_millis(*sync);
                let sync_sustained = Some(sync).filter(|sync| *sync >= Pace::SYNC_QUICK);
                paces.on_pace(0, NodeId(node), Pace { round_trip: Duration::ZERO, sync, sync_sustained }, true, *now);
            }
        }
        paces.slow(0, *now).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn only_a_minority_that_is_far_slower_than_the_others_is_slow() {
        for (syncs, slow) in [
            (&[1, 1, 1_000][..], &[3][..]),
            (&[1, 1, 40], &[]),
            (&[100, 100, 300], &[]),
            (&[1_000, 1_000, 1_000], &[]),
            (&[1, 1_000, 1_000], &[]),
            (&[1, 1, 1, 500, 1_000], &[4, 5]),
            (&[1_000], &[]),
        ] {
            assert_eq!(slow_after(&mut Paces::default(), &mut Instant(0), syncs, 5), slow, "{syncs:?}");
        }
    }

    #[test]
    fn a_probation_counts_only_the_time_in_which_syncs_are_quick() {
        let (mut paces, mut now) = (Paces::default(), Instant(0));
        assert_eq!(slow_after(&mut paces, &mut now, &[1, 1, 1_000], 1), [3]);
        // Some of its syncs are quick, so the node reports no sustained time.
        for _ in 0..200 {
            now = now + Duration::from_millis(50);
            for (node, sync) in [(1, 1), (2, 1), (3, 300)] {
                paces.on_pace(
                    0,
                    NodeId(node),
                    Pace { sync: Duration::from_millis(sync), ..Pace::default() },
                    true,
                    now,
                );
            }
        }
        assert_eq!(slow_after(&mut paces, &mut now, &[1, 1, 1], 2), [3]);
        assert!(slow_after(&mut paces, &mut now, &[1, 1, 1], 2).is_empty());
    }

    #[test]
    fn a_slow_node_is_quick_again_after_a_probation_that_doubles() {
        let (mut paces, mut now) = (Paces::default(), Instant(0));
        let mut slow = |third, seconds| !slow_after(&mut paces, &mut now, &[1, 1, third], seconds).is_empty();
        assert!(slow(1_000, 1));
        assert!(slow(40, 60), "it is still slower than half of the limit");
        assert!(slow(1, 2));
        assert!(!slow(1, 2));
        assert!(slow(1_000, 1));
        assert!(slow(1, 5));
        assert!(!slow(1, 2));
    }
}
