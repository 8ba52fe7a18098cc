//! Retention: members keep entries that they no longer need themselves, so that a node that returns can resume (`resume`).
//!
//! | when | a member keeps the newest entries up to |
//! |------|-----------------------------------------|
//! | always | `kept_weight_max`: the mark of a node that stops now is somewhat behind |
//! | from when a node leaves until the chain has its length again | `absent_weight_max` |
//! | once more than that was written since the last node left | `kept_weight_max` again: that node needs a snapshot anyway |
//!
//! Every member does this, since any of them may be the tail when the node returns. These weights include the memory that an entry takes
//! beside its command. Only the host knows whether the node is missed, and how many other chains miss one, so it sets `absent_weight_max`.
//!
//! **A restart loses none of them.** The host does not cut the log on disk while a node is absent ([`Node::kept_for_absent`]), and a replay
//! collects the entries that the checkpoint already covers. They count only if they reach the checkpoint without a gap.
//!
//! Rejected: writing the kept entries into each new log. Writes wait while the log is cut.

use quorate_model::Machine;

use super::super::configuration::Configuration;
use super::super::log::Log;
use super::super::message::Entry;
use super::pass::PART_WEIGHT_MAX;
use super::{Mutant, Node};

/// See the module. The parameter is the commands of a machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Retention<C> {
    absence: Option<Absence>,
    /// During replay: the newest entries without a gap that the machine's own storage covers.
    earlier: Option<Log<C>>,
}

/// A node has left, and may return.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Absence {
    /// How many nodes the chain had before.
    replica_count: usize,
    /// Our last index when the last node left. That node has no later entry.
    since: u64,
}

impl<C: Clone> Retention<C> {
    pub fn new() -> Self {
        Self { absence: None, earlier: None }
    }

    /// The collected entries after `index` may not be the chain's.
    pub fn truncate_earlier(&mut self, index: u64) {
        self.earlier.take_if(|earlier| earlier.base() > index);
        if let Some(earlier) = &mut self.earlier {
            earlier.truncate(index);
        }
    }

    /// None of the collected entries counts.
    pub fn drop_earlier(&mut self) {
        self.earlier = None;
    }
}

impl<M: Machine> Node<M> {
    /// While we keep entries for a node that has left: their largest size, in bytes. Up to that size the log on disk should not be cut.
    #[must_use]
    pub fn kept_for_absent(&self) -> Option<usize> {
        self.retention.absence.map(|_| self.options.absent_weight_max)
    }

    /// Keeps no more than `bytes` from now on, also if no commit follows.
    pub(super) fn keep(&mut self, bytes: usize) {
        let before = core::mem::replace(&mut self.options.kept_weight_max, bytes);
        if bytes < before {
            self.forget(self.machine.stored().unwrap_or(self.applied).min(self.applied));
            self.log.shrink();
        }
    }

    /// Notes whether the configuration `next`, which we are about to adopt, lacks a node.
    pub(super) fn note_absence(&mut self, next: &Configuration) {
        let has_left = |node| next.replicas().all(|other| other != node);
        let absence = &mut self.retention.absence;
        if self.marks.newest.is_some() && self.configuration.replicas().any(has_left) {
            let earlier_count = absence.map_or(0, |absence| absence.replica_count);
            let replica_count = self.configuration.replicas().count().max(earlier_count);
            *absence = Some(Absence { replica_count, since: self.log.last() });
        }
        absence.take_if(|absence| next.members().len() >= absence.replica_count);
    }

    /// The last index, up to `index`, that no returning node is expected to need.
    pub(super) fn unretained(&mut self, index: u64) -> u64 {
        if !self.may_resume() {
            return index;
        }
        self.retention.absence.take_if(|absence| absence.since < self.log.base());
        let absent = self.kept_for_absent().filter(|_| !self.breaks(Mutant::KeepsNothingForAbsent));
        let bytes_max = self.options.kept_weight_max.max(absent.unwrap_or(0));
        // The last committed entry stays for the next mark.
        index.min(self.log.base_within(bytes_max)).min(self.committed.saturating_sub(1))
    }

    /// During replay, collects those `entries` that the log does not take because a checkpoint covers them. They start at index `first`.
    pub(super) fn collect_earlier(&mut self, first: u64, entries: &[Entry<M::Command>]) {
        let covered_len = usize::try_from((self.log.base() + 1).saturating_sub(first)).unwrap_or(usize::MAX);
        if covered_len == 0 || first == 0 || self.marks.newest.is_none() {
            return;
        }
        self.retention.earlier.take_if(|earlier| earlier.last() + 1 != first);
        let earlier = self.retention.earlier.get_or_insert_with(|| Log::new(first - 1));
        earlier.extend(first, &entries[..covered_len.min(entries.len())].into(), M::weight);
        earlier.forget(earlier.base_within(self.options.kept_weight_max.max(self.options.absent_weight_max)));
    }

    /// After replay, puts the collected entries before the log.
    pub(super) fn restore_earlier(&mut self) {
        if let Some(earlier) = self.retention.earlier.take().filter(|_| !self.breaks(Mutant::RestartsFromCheckpoint)) {
            self.log.prepend(earlier);
        }
    }

    /// The index after which a new log on disk begins, if the machine's state covers the entries up to `index`. It repeats a few of these,
    /// because the marks of other members are a little behind.
    pub(super) fn rewritten_after(&self, index: u64) -> u64 {
        if self.marks.newest.is_none() {
            return index;
        }
        let after = self.log.bytes_after(index);
        index.min(self.log.base_within(after + PART_WEIGHT_MAX.min(self.options.kept_weight_max)))
    }
}
