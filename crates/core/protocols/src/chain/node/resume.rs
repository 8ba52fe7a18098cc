//! Resuming: a node that returns to its chain keeps the entries that it knows to be committed, and gets only the rest of the log.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | member, joiner | enough was committed, or the configuration changes | appends a [`Mark`] | |
//! | node with a mark | Configure, by which it begins to join | drops its entries after the mark | tail: Identify |
//! | node without a mark | the same | discards all that it holds | |
//! | tail | Identify | nothing | joiner: Identified |
//! | joiner | Identified, with the operation of its mark | appends Resumed | tail: Welcome |
//! | joiner | Identified, with another operation or none | appends Discarded, and copies a snapshot | tail: Welcome |
//! | tail | Welcome, after a copy | nothing | joiner: Identified, which gives the copy its first mark |
//!
//! **Why the joiner's log never differs from the chain's.**
//! 1. It keeps only committed entries. Every later member has these, whereas the chain may have given later indexes to other entries.
//! 2. A mark is only written by a node that has a place in the chain. So a store that was found without its log has none.
//! 3. An operator may have put an old copy of the last member's folder back. Then the chain has used even committed indexes again, but for
//!    other operations, because epochs never repeat. So the joiner compares the operation of its mark with the tail's.
//! 4. The joiner sends no `Welcome`, and takes no entries, until the outcome is on its disk. It never asks again in this join, so it never
//!    discards entries that it has reported.
//!
//! Marks are written lazily and no message waits for one. A stale mark costs only the entries after it, which are sent again.
//!
//! Rejected: keeping only the last checkpoint, which needs no marks. The tail would send tens of megabytes for one missed write.

use quorate_model::{Context, Feature, Machine};

use super::super::configuration::Configuration;
use super::super::log::Log;
use super::super::message::{Mark, OperationId, PeerMessage, Record};
use super::position::Position;
use super::{Mutant, Node};
use crate::operation::Sessions;

/// A commit writes a mark when this share of `kept_weight_max` is unmarked, so other members still hold the entries after the mark.
const UNMARKED_SHARE: usize = 4;
/// Beside new entries a mark costs no sync, so this much smaller share is enough.
const UNMARKED_SHARE_BESIDE_ENTRIES: usize = 1_024;

/// What the records say about commits.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Marks {
    /// The newest mark.
    pub newest: Option<Mark>,
    /// The mark of the snapshot with which the log begins. The log does not hold its entry.
    pub of_base: Option<Mark>,
    /// We are the joiner, and the tail has not said yet whether it has the entry of our newest mark.
    pub is_unconfirmed: bool,
}

impl<M: Machine> Node<M> {
    /// Whether all nodes know marks and probes. A mark in the log proves that before the host has told us the level.
    pub(super) fn may_resume(&self) -> bool {
        Feature::LeastCopies.is_on(self.level) || self.marks.newest.is_some()
    }

    /// The operation at `index`, if we know it.
    fn operation_at(&self, index: u64) -> Option<OperationId> {
        let marked = || self.marks.newest.iter().chain(&self.marks.of_base).find(|mark| mark.index == index);
        self.log.get(index).map(|entry| entry.operation).or_else(|| Some(marked()?.operation))
    }

    /// A mark of the commit index, if it is news and we may write one.
    pub(super) fn next_mark(&self) -> Option<Mark> {
        let index = if self.breaks(Mutant::MarksUncommitted) { self.log.last() } else { self.committed };
        let is_news = match self.marks.newest {
            Some(newest) => newest.index < index && !self.marks.is_unconfirmed,
            None => self.may_resume() && !matches!(self.position, Position::Outside), // 2
        };
        Some(Mark { index, operation: self.operation_at(index).filter(|_| is_news)? })
    }

    /// Marks the commit index, unless it is marked.
    pub(super) fn mark(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(mark) = self.next_mark() {
            self.append_aside(Record::Committed(mark), cx);
        }
    }

    /// Marks the commit index before new entries are appended, if that is worth a record.
    pub(super) fn mark_beside_entries(&mut self, cx: &mut Context<'_, Self>) {
        self.mark_beyond(self.options.kept_weight_max / UNMARKED_SHARE_BESIDE_ENTRIES, cx);
    }

    /// Marks the commit index after a step, if that is worth a sync.
    pub(super) fn mark_if_due(&mut self, cx: &mut Context<'_, Self>) {
        self.mark_beyond(self.options.kept_weight_max / UNMARKED_SHARE, cx);
    }

    fn mark_beyond(&mut self, unmarked_bytes_max: usize, cx: &mut Context<'_, Self>) {
        let uncommitted_bytes = self.log.bytes_after(self.committed);
        let is_stale = |newest: Mark| self.log.bytes_after(newest.index) >= uncommitted_bytes + unmarked_bytes_max;
        if self.has_space() && self.marks.newest.is_none_or(is_stale) {
            self.mark(cx);
        }
    }

    /// Appends a record on which no message about the present entries depends, and no renewal of the lease.
    fn append_aside(&mut self, record: Record<M>, cx: &mut Context<'_, Self>) {
        cx.append(self, record);
        self.recent_records.add(self.log.last() + 1);
    }

    pub(super) fn replay_mark(&mut self, mark: Mark) {
        self.marks.newest = Some(mark);
        if mark.index <= self.log.base() {
            self.marks.of_base = Some(mark);
        }
    }

    /// We begin to join: drops the entries that the chain may have replaced.
    pub(super) fn keep_committed(&mut self) {
        let Some(mark) = self.marks.newest else {
            if !self.breaks(Mutant::JoinsWithOldLog) {
                self.discard();
            }
            return;
        };
        self.marks.is_unconfirmed = true;
        if self.breaks(Mutant::ResumesWithUncommitted) {
            return;
        }
        // 1. A checkpoint may be newer than the mark, and holds only committed entries too.
        self.log.truncate(mark.index.max(self.applied));
        self.retention.truncate_earlier(mark.index);
        self.full_at = self.full_at.map(|at| at.min(self.log.last()));
        self.unapplied = self.log.after(self.applied).map(|entry| entry.operation).collect();
    }

    /// Discards the machine and the log.
    pub(super) fn discard(&mut self) {
        self.marks = Marks::default();
        self.retention.drop_earlier();
        if self.log.last() == 0 && self.applied == 0 {
            return;
        }
        // Derive the blank machine from the replaced one, if there is one, so that its storage survives. It may hold the snapshot that
        // completed this join.
        let replaced = self.replaced_machine.as_ref().filter(|_| !self.breaks(Mutant::ForgetsReplacedMachine));
        let blank = replaced.unwrap_or(&self.machine).blank();
        let held = core::mem::replace(&mut self.machine, blank);
        self.replaced_machine.get_or_insert(held);
        (self.log, self.sessions) = (Log::new(0), Sessions::new(self.me));
        (self.applied, self.committed, self.retry.committed, self.read_barrier) = (0, 0, 0, 0);
        self.full_at = self.full_at.map(|_| 0);
        self.unapplied.clear();
        self.missing = None;
        if let Position::Joiner(joiner) = &mut self.position {
            joiner.snapshot_in = None;
        }
    }

    /// Whether `next` ends our join while a copy becomes durable. A restart would find that copy in place of our machine, so we must not
    /// resume from the machine.
    pub(super) fn abandons_copy(&self, next: &Configuration) -> bool {
        self.awaits_copy()
            && self.marks.newest.is_some()
            && !next.has_same_joiner(&self.configuration)
            && !next.is_member(self.me)
            && !self.breaks(Mutant::ResumesBesideCopy)
    }

    /// Asks the tail which operation it has at our mark, unless it has said so.
    pub(super) fn ask_to_identify(&self, cx: &mut Context<'_, Self>) {
        let mark = self.marks.newest.filter(|_| self.marks.is_unconfirmed);
        if let (Some(Mark { index, .. }), Some(tail)) = (mark, self.predecessor(cx)) {
            cx.send(tail, PeerMessage::Identify { index, stamp: self.stamp(None) }.into());
        }
    }

    /// Tells the joiner which operation we have at `index`. That never changes, so the answer holds for all epochs.
    pub(super) fn identify(&self, index: u64, cx: &mut Context<'_, Self>) {
        if let Some(joiner) = self.own_joiner().filter(|_| self.fault.is_none()) {
            let message =
                PeerMessage::Identified { index, operation: self.operation_at(index), stamp: self.stamp(None) };
            cx.send(cx.peer(joiner), message.into());
        }
    }

    /// The tail says which operation it has at `index`.
    pub(super) fn on_identified(&mut self, index: u64, operation: Option<OperationId>, cx: &mut Context<'_, Self>) {
        match (self.marks.newest, operation) {
            (Some(mark), _) if self.marks.is_unconfirmed && mark.index == index => {
                let is_ours = operation == Some(mark.operation) || self.breaks(Mutant::ResumesAnyHistory); // 3
                self.append_aside(if is_ours { Record::Resumed } else { Record::Discarded }, cx);
                self.replaced_machine = None; // only a replay needs it
                self.joined = true;
                self.welcome(cx); // 4: it waits for the record
            }
            (newest, Some(operation))
                if !self.marks.is_unconfirmed
                    && index == self.committed
                    && newest.is_none_or(|newest| newest.index < index) =>
            {
                self.append_aside(Record::Committed(Mark { index, operation }), cx);
            }
            _ => {} // a late answer, or we can write a mark ourselves
        }
    }
}
