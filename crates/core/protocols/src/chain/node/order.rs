//! Ordering: the head gives each new operation the next index; other members send proposals on to it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use quorate_model::{Context, Machine};

use super::super::message::{Batch, Entry, OperationId, PeerMessage, Record, Timer};
use super::position::Upstream;
use super::{Mutant, Node};
use crate::operation::{LocalMessage, OperationState};

/// The commands that a member accepted for ordering, as the head or before it became the head.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Proposals<C> {
    pub waiting: BTreeMap<OperationId, Entry<C>>,
    /// The weight of the commands that the head took and that are not committed, whether they wait or are ordered.
    pub uncommitted_weight: usize,
}

impl<C> Proposals<C> {
    pub fn new() -> Self {
        Self { waiting: BTreeMap::new(), uncommitted_weight: 0 }
    }

    fn add(&mut self, entry: Entry<C>, weight: usize) {
        self.uncommitted_weight += weight;
        self.waiting.insert(entry.operation, entry);
    }
}

impl<M: Machine> Node<M> {
    /// Handles a request to order `entry`. With `needs_answer`, the proposing node does not apply the entry itself, so we must answer its
    /// client.
    pub(super) fn on_propose(&mut self, entry: Entry<M::Command>, needs_answer: bool, cx: &mut Context<'_, Self>) {
        if self.refuses(&entry, cx) {
            return;
        }
        let operation = entry.operation;
        let is_own = operation.owner == self.me;
        let mut needs_answer = needs_answer || (is_own && !self.is_member());
        match self.sessions.known(operation) {
            OperationState::Applied(Some(answer)) => {
                let answers = alloc::vec![(operation, Some(answer.clone()))];
                return cx.send(cx.own_client(), LocalMessage::Applied(answers).into());
            }
            OperationState::Applied(None) if !self.breaks(Mutant::ForgetsSessions) => {
                // Our own client's operation was applied while we were not a member. Other members may have kept the answer.
                needs_answer |= is_own && !self.swamis.is_empty();
                if !needs_answer || self.answer_for(operation, cx) {
                    return; // else its own node answers
                }
            }
            OperationState::Over if !self.breaks(Mutant::ForgetsSessions) => return,
            _ => {}
        }
        if self.is_member() && !self.has_space() {
            return; // it will be proposed again
        }
        if !self.is_head() {
            let head = cx.peer(self.configuration.head());
            let configuration = self.configuration.prefix_len();
            return cx.send(head, PeerMessage::Propose { configuration, entry, needs_answer }.into());
        }
        if !self.joined {
            if !self.swamis.is_empty() {
                self.keep_for_later(entry); // we have just become the head
            }
            return; // it will be proposed again
        }
        let has_index = self.unapplied.contains(&operation) && !self.breaks(Mutant::ForgetsSessions);
        if !has_index {
            self.take_proposal(entry, cx);
        }
    }

    /// As the head, queues a new command, unless too much is uncommitted.
    fn take_proposal(&mut self, entry: Entry<M::Command>, cx: &mut Context<'_, Self>) {
        let weight = M::weight(&entry.command);
        let is_too_much = self.is_too_much(weight);
        let Some(member) = self.position.member_mut() else { return };
        let Upstream::Head { backpressure } = &mut member.upstream else { return };
        if member.proposals.waiting.contains_key(&entry.operation) {
            return;
        }
        // After one dropped command we drop all, or large commands would starve behind small ones that still fit.
        *backpressure |= is_too_much;
        if *backpressure {
            return; // it will be proposed again
        }
        let is_first = member.proposals.waiting.is_empty();
        member.proposals.add(entry, weight);
        if !self.options.batching {
            self.order(cx);
        } else if is_first {
            cx.set(Timer::Order, Duration::ZERO..Duration::ZERO);
        }
    }

    /// Queues `entry` until we have adopted the next configuration and joined, since we may be the head then.
    pub(super) fn keep_for_later(&mut self, entry: Entry<M::Command>) {
        let has_space = self.has_space();
        let Some(member) = self.position.member_mut() else { return };
        let (proposals, weight) = (&mut member.proposals, M::weight(&entry.command));
        let fits = proposals.waiting.len() < self.options.uncommitted_len_max
            && proposals.uncommitted_weight + weight <= self.options.uncommitted_weight_max;
        if has_space && fits && !proposals.waiting.contains_key(&entry.operation) {
            proposals.add(entry, weight);
        }
    }

    /// As the head, assigns the next indexes to the waiting commands.
    pub(super) fn order(&mut self, cx: &mut Context<'_, Self>) {
        if !self.joined || !self.is_head() {
            return; // the commands stay queued
        }
        let Some(member) = self.position.member_mut() else { return };
        let mut waiting = mem::take(&mut member.proposals.waiting).into_values().peekable();
        while waiting.peek().is_some() {
            let mut weight = 0;
            let mut batch = Vec::new();
            while let Some(entry) = waiting.next_if(|entry| {
                weight += M::weight(&entry.command);
                weight <= self.options.batch_weight_max || batch.is_empty()
            }) {
                batch.push(entry);
            }
            self.take(batch.into(), cx);
        }
    }

    /// Accepts new entries. Forwards them before it writes them, so that both disks work in parallel.
    pub(super) fn take(&mut self, entries: Batch<M::Command>, cx: &mut Context<'_, Self>) {
        let first = self.log.last() + 1;
        self.send_forward(first, &entries, cx);
        self.write(first, entries, cx);
        if self.breaks(Mutant::ReadsUncommitted) {
            self.apply_up_to(self.log.last(), cx);
        }
        self.report_durable(cx);
    }

    /// Writes entries into the log.
    pub(super) fn write(&mut self, first: u64, entries: Batch<M::Command>, cx: &mut Context<'_, Self>) {
        entries.iter().for_each(|entry| self.machine.prefetch(&entry.command));
        self.mark_beside_entries(cx);
        cx.append(self, Record::Entries { first, entries });
        self.recent_records.add(first);
    }
}
