//! Reports: what the nodes of each chain have last said about themselves, and which of them are on probation.
//!
//! The reports come with the nodes' requests for leases. The deciding swami gets all of them, and lets `judge` find the troubles.
//! A node whose trouble is over stays unfit for a [`Probation`], whatever the trouble was. A process that has just started has none.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::{Peak, Probation};
use quorate_model::{Instant, NodeId};
use quorate_protocols::chain::Configuration;
use quorate_protocols::chain::membership::{Pace, Report};
use quorate_protocols::operation::hanging_sync_limit;

use super::Mutant;
use super::judge::{Case, Seen};
use super::patience::MEMBER_COUNT_MAX;
use super::picture::{Picture, Trouble, Unfit};
use super::system::State;

/// For how long a silent node is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// A report that is older than this is no evidence.
const REPORT_COUNTS_FOR: Duration = Duration::from_secs(1);

/// For how long a report vouches for the nodes that it does not call overdue: until the next but one is due.
const VOUCHES_FOR: Duration = Duration::from_millis(100);

/// For how long a slow sync counts as recent: one to two such windows.
const SYNC_WINDOW: Duration = Duration::from_secs(10);

/// The longest sync that is assumed for a process that has just started, since it creates and replays files.
const FIRST_SYNC: Duration = Duration::from_millis(500);

/// The reports of all nodes, by chain and node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Reports {
    records: BTreeMap<(u32, NodeId), Record>,
    pub mutant: Option<Mutant>,
}

/// The newest report of one epoch of a node, and what its reports have shown.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Record {
    report: Report,
    heard: Instant,
    syncs: Peak,
    /// When its progress last changed.
    progressed: Instant,
    /// Since when it has been in trouble without a break.
    troubled_since: Option<Instant>,
    /// Its latest trouble, if it was unfit when it was judged last, and the time of the report that was judged.
    trouble: Option<Trouble>,
    judged: Instant,
    probation: Probation,
    /// Whether it was removed as silent, and has not been heard since. It may be dead, so it is not judged.
    has_lapsed: bool,
}

impl Record {
    fn new(report: Report, now: Instant) -> Self {
        let (syncs, probation) = (Peak::assuming(FIRST_SYNC, now), Probation::default());
        Self {
            report,
            heard: now,
            syncs,
            progressed: now,
            troubled_since: None,
            trouble: None,
            judged: now,
            probation,
            has_lapsed: false,
        }
    }

    fn begin_probation(&mut self, trouble: Trouble, now: Instant) {
        self.trouble = Some(trouble);
        self.probation.restart(now);
    }

    /// Adopts a judgement. A trouble counts when it has lasted for `lasting`. The time of a `doubtful` report does not count for a probation.
    fn adopt(&mut self, trouble: Option<Trouble>, lasting: Duration, is_doubtful: bool) -> Option<Unfit> {
        let (now, unjudged) = (self.heard, self.heard - core::mem::replace(&mut self.judged, self.heard));
        self.troubled_since = trouble.map(|_| self.troubled_since.unwrap_or(now));
        let has_lasted = self.troubled_since.is_some_and(|since| now - since >= lasting);
        if let Some(trouble) = trouble.filter(|trouble| has_lasted || *trouble == Trouble::Stopping) {
            self.begin_probation(trouble, now);
            return Some(Unfit { trouble, is_over: false });
        }
        if is_doubtful && self.report.sync_waited > hanging_sync_limit(Duration::ZERO, Duration::ZERO) {
            self.probation.restart(now); // it would have left, if it were a member
        } else if is_doubtful {
            self.probation.extend(unjudged);
        }
        self.trouble = self.trouble.filter(|_| self.probation.runs(now));
        self.trouble.map(|trouble| Unfit { trouble, is_over: true })
    }
}

impl Reports {
    /// Records the report of a node, which may end a silence. Returns whether it may show a new trouble, which should not wait for the next check.
    pub fn on_report(&mut self, chain: u32, node: NodeId, report: Report, was_silent: bool, now: Instant) -> bool {
        let mut is_alarming = false;
        let known = self.records.get_mut(&(chain, node));
        match known.map(|known| (known.report.asked.epoch.cmp(&report.asked.epoch), known)) {
            Some((core::cmp::Ordering::Equal, known)) if known.report.asked.at <= report.asked.at => {
                if let Some(trouble) = known.trouble.filter(|_| was_silent || known.has_lapsed) {
                    known.begin_probation(trouble, now); // it has not been well meanwhile
                }
                if known.report.progress != report.progress {
                    known.progressed = now;
                }
                if report.sync_waited < report.pace.sync || report.sync_waited.is_zero() {
                    known.syncs.note(report.pace.sync, SYNC_WINDOW, now); // a sync that has ended
                }
                let is_waiting = known.trouble.is_none() && report.sync_waited >= Pace::SYNC_QUICK;
                is_alarming = is_waiting || known.report.condition != report.condition;
                (known.report, known.heard, known.has_lapsed) = (report, now, false);
            }
            Some((core::cmp::Ordering::Equal, _)) => {} // it was overtaken
            _ => {
                self.records.retain(|_, record| now - record.heard < REMEMBERED_FOR);
                if self.records.len() < MEMBER_COUNT_MAX {
                    self.records.insert((chain, node), Record::new(report, now));
                }
            }
        }
        is_alarming
    }

    /// The swami removes a node whose lease has run out. If the node is silent, it gets a probation when the same process returns.
    pub fn on_lapsed(&mut self, chain: u32, node: NodeId, lately: Duration, now: Instant) {
        let is_unreached = self.is_unreached(chain, node, now);
        let Some(record) = self.records.get_mut(&(chain, node)) else { return };
        if now - record.heard > lately {
            record.begin_probation(record.trouble.unwrap_or(Trouble::Silence), now);
            record.has_lapsed = true;
        } else if is_unreached {
            record.begin_probation(Trouble::Links, now);
        }
    }

    /// Continues the probations of an earlier swami.
    pub fn take_over(&mut self, picture: &Picture, now: Instant) {
        for record in self.records.values_mut() {
            record.trouble = None; // from the time when this swami decided last
        }
        for (chain, nodes) in &picture.unfit {
            for (node, unfit) in nodes.iter().filter(|(_, unfit)| unfit.trouble != Trouble::Stopping) {
                if let Some(record) = self.records.get_mut(&(*chain, *node)) {
                    record.begin_probation(unfit.trouble, now);
                }
            }
        }
    }

    /// The unfit nodes of a chain, among those that have reported lately. `invited` is the joiner and since when it is wanted as a member.
    /// A trouble counts when it has lasted for `lasting`.
    pub fn judge(
        &mut self,
        state: &State,
        number: u32,
        invited: Option<(NodeId, Instant)>,
        lasting: Duration,
        now: Instant,
    ) -> BTreeMap<NodeId, Unfit> {
        let Some(case) = self.case(state, number, invited, now) else { return BTreeMap::new() };
        let troubles = case.troubles();
        let is_doubtful = |node: NodeId, seen: &Seen<'_>| {
            let blames_disk =
                matches!(self.records[&(number, node)].trouble, Some(Trouble::SlowDisk | Trouble::HangingDisk));
            blames_disk && case.sync_limit(node, seen).is_some_and(|limit| seen.report.pace.sync > limit)
        };
        let judged: Vec<_> = case.seen.iter().map(|(node, seen)| (*node, is_doubtful(*node, seen))).collect();
        let waits_for_all = case.waits_for_all();
        let unfit = |(node, is_doubtful)| {
            let record = self.records.get_mut(&(number, node))?;
            record.trouble.take_if(|trouble| waits_for_all && *trouble == Trouble::Distance);
            Some((node, record.adopt(troubles.get(&node).copied(), lasting, is_doubtful)?))
        };
        judged.into_iter().filter_map(unfit).collect()
    }

    fn case<'a>(
        &'a self,
        state: &'a State,
        number: u32,
        invited: Option<(NodeId, Instant)>,
        now: Instant,
    ) -> Option<Case<'a>> {
        let records = self.records.range((number, NodeId(0))..=(number, NodeId(u32::MAX)));
        // A joiner on probation that falls silent must stay unfit until it is removed.
        let counts_for = |record: &Record| if record.trouble.is_some() { Probation::FIRST } else { REPORT_COUNTS_FOR };
        let counts = |record: &Record| !record.has_lapsed && now - record.heard < counts_for(record);
        let seen = records.filter(|(_, record)| counts(record)).map(|((_, node), record)| {
            let invited_since = invited.filter(|(joiner, _)| joiner == node).map(|(_, since)| since);
            let stuck_for = invited_since.map_or(Duration::ZERO, |since| now - since.max(record.progressed));
            let (report, longest_sync) = (&record.report, record.syncs.longest());
            (*node, Seen { report, longest_sync, stuck_for, was_unfit: record.trouble.is_some() })
        });
        Some(Case { mutant: self.mutant, ..Case::of(state, number, seen.collect())? })
    }

    /// The pairs of nodes of which one sends to the other through a third, in order.
    pub fn detours(&self, now: Instant) -> Vec<(NodeId, NodeId)> {
        let mut pairs = Vec::new();
        for ((_, node), record) in self.records.iter().filter(|(_, record)| now - record.heard < REPORT_COUNTS_FOR) {
            pairs.extend(
                record.report.condition.reach.detoured.iter().map(|other| (*node.min(other), *node.max(other))),
            );
        }
        pairs.sort_unstable();
        pairs.dedup();
        pairs
    }

    /// Whether a mesh runs, and no fit node other than `me` has just said that it misses `node`. If no such node is heard at all, the links
    /// of `me` are the likelier fault.
    pub fn is_vouched_for(&self, chain: u32, node: NodeId, me: NodeId, now: Instant) -> bool {
        let records = self.records.range((chain, NodeId(0))..=(chain, NodeId(u32::MAX)));
        let has_mesh = records.clone().any(|(_, record)| record.report.condition.reach.overdue.is_some());
        let witnesses = records.filter(|((_, other), record)| {
            ![node, me].contains(other) && record.trouble.is_none() && now - record.heard < VOUCHES_FOR
        });
        let mut said = witnesses.filter_map(|(_, record)| record.report.condition.reach.overdue.as_ref());
        has_mesh && said.all(|overdue| !overdue.contains(&node))
    }

    /// Whether a majority of the nodes has just said that it reaches a majority, and `node` on no route. Small requests may still come from
    /// that node, but they prove nothing. Two of the witnesses must be in the chain, so that one is a member with which it can go on.
    pub fn is_unreached(&self, chain: u32, node: NodeId, now: Instant) -> bool {
        let records = self.records.range((chain, NodeId(0))..=(chain, NodeId(u32::MAX)));
        let heard = records.filter(|(_, record)| now - record.heard < REPORT_COUNTS_FOR);
        let half = heard.clone().count() / 2;
        let witnesses = heard.clone().map(|(_, record)| record).filter(|record| {
            let unreached = &record.report.condition.reach.unreached;
            let missed = heard.clone().filter(|((_, other), _)| unreached.contains(other));
            unreached.contains(&node) && now - record.heard < VOUCHES_FOR && missed.count() <= half
        });
        witnesses.clone().count() > half
            && witnesses.filter(|record| record.report.prefix_len > 0).count() >= 2
            && self.mutant != Some(Mutant::HearsTheUnreached)
    }

    /// What the tail of a chain has said under this configuration.
    pub fn of_tail(&self, chain: u32, configuration: &Configuration) -> Option<&Report> {
        let report = &self.records.get(&(chain, configuration.tail()))?.report;
        (report.prefix_len == configuration.prefix_len()).then_some(report)
    }

    /// The median sync of the other nodes.
    pub fn usual_sync(&self, state: &State, chain: u32, node: NodeId, now: Instant) -> Option<Duration> {
        Some(self.case(state, chain, None, now)?.usual_without(node)?.sync)
    }

    /// When a node last reported, and how long its syncs took then.
    pub fn last_sync(&self, chain: u32, node: NodeId) -> Option<(Instant, Duration)> {
        let Record { report, heard, .. } = self.records.get(&(chain, node))?;
        Some((*heard, report.pace.sync.max(report.pace.sync_sustained.unwrap_or_default())))
    }

    /// The round trip between a node and the deciding swami; zero if it is not known.
    pub fn round_trip(&self, chain: u32, node: NodeId) -> Duration {
        self.records.get(&(chain, node)).map_or(Duration::ZERO, |record| record.report.pace.round_trip)
    }
}

#[cfg(test)]
mod tests;
