//! Applying chosen slots, on every member.

use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{Context, Machine};

use super::super::leader::Phase;
use super::super::message::{Outcome, Vote};
use super::{Mutant, Node};
use crate::operation::{ANSWER_BYTES_MAX, LocalMessage, OperationId};

impl<M: Machine> Node<M> {
    /// Everything up to `index` is chosen, and our votes hold it.
    pub(super) fn advance(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        if index <= self.replica.applied || self.awaits_copy() {
            return; // the leader repeats the slots after the snapshot
        }
        self.apply_up_to(index, cx);
        if self.copying.as_ref().is_some_and(|copying| copying.is_behind(index)) {
            self.end_copy(cx);
        }
        self.notify_onlooker(cx);
        self.answer_ready(cx);
        while self.records.front().is_some_and(|first| *first <= index) {
            self.records.pop_front();
        }
        self.mark_if_due(cx);
        self.forget();
        self.drop_unused_snapshot(cx.now);
        self.continue_leading(cx);
    }

    /// Tells the onlooker that something was applied.
    pub(super) fn notify_onlooker(&self, cx: &mut Context<'_, Self>) {
        if let Some((onlooker, query)) = &self.onlooker {
            let answer = query.as_ref().map(|query| self.replica.machine.read(query));
            let message = LocalMessage::Observed { mark: self.replica.machine.mark(), answer };
            cx.send_without(self.newer_than(self.replica.applied), *onlooker, message.into());
        }
    }

    /// Applies the log up to `index`, and sends our own client the answers to its commands.
    fn apply_up_to(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        let (mut answers, mut unanswered) = (Vec::new(), Vec::new());
        while self.replica.applied < index {
            let vote = self.acceptor.get(self.replica.applied + 1).expect("we hold a vote for each slot that we apply");
            let (item, operation) = (&vote.item, vote.item.operation());
            let awaited = (self.me, self.client_epoch);
            let is_awaited = operation.is_some_and(|operation| (operation.owner, operation.epoch) == awaited);
            // If no client waits here, only an answer that fits the cache is useful.
            let answer_bytes_max = if is_awaited { usize::MAX } else { ANSWER_BYTES_MAX };
            let done = self.replica.apply(item, answer_bytes_max, self.mutant == Some(Mutant::ForgetsSessions));
            match done {
                Some((operation, Some(outcome))) if operation.owner == self.me => {
                    answers.push((operation, outcome.answer()))
                }
                Some((operation, None)) if operation.owner == self.me => unanswered.push(operation),
                Some((operation, Some(outcome))) if !self.breaks(Mutant::ForgetsOthers) => {
                    let bytes = match &outcome {
                        Outcome::Answer(answer) => M::answer_weight(answer),
                        Outcome::Changed => 0,
                    };
                    self.answers.keep(operation, outcome, bytes, |operation| self.replica.sessions.is_over(operation));
                }
                _ => {}
            }
            let weight = Self::weight(item);
            self.kept_weight += weight;
            if self.knows_terms() {
                self.unmarked_weight += weight;
            }
            if let (Phase::Leading(leading), Some(operation)) = (&mut self.phase, operation) {
                leading.proposals.open.remove(&operation);
            }
        }
        if !answers.is_empty() {
            self.asked = false;
            self.send_applied(answers, cx);
        }
        for operation in unanswered {
            self.send_applied(vec![(operation, None)], cx);
        }
    }

    /// Tells our own client that these operations are applied.
    pub(super) fn send_applied(&self, answers: Vec<(OperationId, Option<M::Answer>)>, cx: &mut Context<'_, Self>) {
        let without = self.newer_than(self.replica.applied);
        cx.send_without(without, cx.own_client(), LocalMessage::Applied(answers).into());
    }

    /// Sets the bounds of the applied items that are kept: they may weigh `bytes`, and their votes may take as much.
    pub(super) fn keep(&mut self, bytes: usize) {
        self.options.kept_weight_max = bytes;
        self.options.kept_len_max = bytes / (2 * size_of::<Vote<M::Command>>()); // their tree is half full
        self.forget();
    }

    /// How many items are applied and kept.
    fn kept_len(&self) -> usize {
        usize::try_from(self.replica.applied - self.acceptor.base()).unwrap_or(usize::MAX)
    }

    /// The weight of those items, and the size of their votes.
    fn kept_bytes(&self) -> usize {
        self.kept_len().saturating_mul(size_of::<Vote<M::Command>>()).saturating_add(self.kept_weight)
    }

    /// Forgets the oldest applied items while they exceed their bounds, unless a restart or an absent member needs them.
    pub(super) fn forget(&mut self) {
        let needed = self.replica.machine.stored().unwrap_or(self.replica.applied);
        while self.acceptor.base() < needed {
            // A node that copies our snapshot needs all slots after it.
            let is_awaited = self.snapshot_out.as_ref().is_some_and(|out| out.is_followed_from(self.acceptor.base()));
            let is_copied = is_awaited && self.kept_bytes() <= self.options.copied_weight_max;
            let fits = self.kept_weight <= self.options.kept_weight_max && self.kept_len() <= self.options.kept_len_max;
            if fits || is_copied || self.keeps_for_absent() {
                return;
            }
            let Some(vote) = self.acceptor.forget_first() else { return };
            self.kept_weight = self.kept_weight.saturating_sub(Self::weight(&vote.item));
        }
    }

    /// Whether we lead, and keep all slots for a member that lacks more than half of those that we hold.
    /// Followers cannot do the same, because they do not know who lags.
    fn keeps_for_absent(&mut self) -> bool {
        let (base, applied, bytes) = (self.acceptor.base(), self.replica.applied, self.kept_bytes());
        if !self.knows_terms() {
            return false;
        }
        let Phase::Leading(leading) = &mut self.phase else { return false };
        let mut keeps = false;
        for (node, peer) in &mut leading.peers {
            if self.replica.members.contains(*node) && peer.applied < base.midpoint(applied) {
                peer.is_given_up |= bytes > self.options.absent_weight_max;
                keeps |= !peer.is_given_up;
            }
        }
        keeps
    }
}
