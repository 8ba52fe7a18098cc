//! Passing on: entries run from the head to the tail, commits run back, and each node applies the committed entries. A joiner behind the
//! tail gets entries too. The tail sends it only a window of entries beyond those on its disk (`stream`).

use alloc::vec;
use alloc::vec::Vec;

use quorate_model::{Context, Feature, Machine};

use super::super::link::Receiver;
use super::super::message::{Batch, PeerMessage};
use super::position::{Downstream, Position, Upstream};
use super::stream::BURST_LEN_MAX;
use super::{Mutant, Node};
use crate::operation::{LocalMessage, OperationState};

/// The weight of one message to a joiner, unless it lacks more than [`PARTS_LEN`] such parts. Compaction writes records of this weight too:
/// longer ones need fresh memory, which costs more time than they save.
pub(super) const PART_WEIGHT_MAX: usize = 64 << 10;
const PARTS_LEN: u64 = 16;

impl<M: Machine> Node<M> {
    /// Forwards entries to the next node, if we have sent it all earlier ones. Otherwise it gets them after it has reported its last index.
    pub(super) fn send_forward(&mut self, first: u64, entries: &Batch<M::Command>, cx: &mut Context<'_, Self>) {
        if self.may_resume() && self.is_window_full() {
            return;
        }
        let has_all_before = |receiver: &&mut Receiver| receiver.epoch.is_some() && receiver.sent + 1 == first;
        let Some(receiver) = self.position.receiver_mut().filter(has_all_before) else { return };
        receiver.sent = first + entries.len() as u64 - 1;
        self.forward(first, entries.clone(), cx);
    }

    /// Sends entries to the next node, whether or not they are on our own disk: only `Durable` claims that.
    fn forward(&self, first: u64, entries: Batch<M::Command>, cx: &mut Context<'_, Self>) {
        let epoch = self.position.receiver().and_then(|receiver| receiver.epoch);
        if let Some(to) = self.receiver(cx) {
            let message = PeerMessage::Forward { first, entries, stamp: self.stamp(epoch) };
            cx.send_without(self.recent_records.len(), to, message.into());
        }
    }

    /// Sends the next node all entries that we have not sent yet.
    pub(super) fn pass(&mut self, cx: &mut Context<'_, Self>) {
        let mut burst_len = 0;
        while let Some(receiver) = self.position.receiver().filter(|receiver| receiver.epoch.is_some())
            && (self.log.base()..self.log.last()).contains(&receiver.sent)
        {
            let sent = receiver.sent;
            if self.is_window_full() || (burst_len == BURST_LEN_MAX && self.own_joiner().is_some()) {
                return; // continue when the joiner has acknowledged a message
            }
            burst_len += 1;
            let entries = self.log.batch_after(sent, self.part_weight_max(sent), M::weight);
            self.send_forward(sent + 1, &entries, cx);
        }
    }

    /// The weight of the next message to a node that has been sent all entries up to `sent`. A joiner gets small messages unless it is far
    /// behind, because a long message stalls all clients for some milliseconds.
    fn part_weight_max(&self, sent: u64) -> usize {
        let weight_max = self.options.batch_weight_max;
        if self.own_joiner().is_none() {
            return weight_max;
        }
        let lacked = (self.log.last() - sent) / PARTS_LEN;
        weight_max.min(PART_WEIGHT_MAX.max(self.log.weight_between(sent, sent + lacked)))
    }

    /// Resends one message of uncommitted entries, because no commit came for a while and a message may have been lost. If commits wait for
    /// a joiner, `remind_joiner` does the retry.
    pub(super) fn pass_again(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(successor) = self.position.successor_mut() {
            successor.reported = 0;
            let entries = self.log.batch_after(self.committed, self.options.batch_weight_max, M::weight);
            self.forward(self.committed + 1, entries, cx);
            self.report_durable(cx);
        }
    }

    /// Reports our last index, which makes the predecessor repeat its `Durable`. That message may have been lost, and a predecessor that
    /// already knows of the commit does not retry by itself.
    pub(super) fn ask_what_is_durable(&mut self, cx: &mut Context<'_, Self>) {
        let Some(predecessor) = self.position.predecessor() else { return };
        if predecessor.epoch.is_some() && predecessor.durable < self.log.last() {
            if self.swamis.is_empty() {
                self.report_last_index(cx); // a predecessor that considers entries lost asks again by itself
            } else {
                self.welcome_with_nothing(cx);
            }
        }
    }

    /// The predecessor sends entries, the first of them at index `first`.
    pub(super) fn on_forward(&mut self, first: u64, entries: &Batch<M::Command>, cx: &mut Context<'_, Self>) {
        if self.awaits_copy() {
            return; // it will be sent again, if the copy lacks it
        }
        let next = self.log.last() + 1;
        let known = usize::try_from(next.saturating_sub(first)).unwrap_or(usize::MAX);
        let fitting = self.fitting_len(first, entries.len());
        if known < entries.len() && known >= fitting {
            if self.may_be_timed() {
                self.repeat_commit(cx);
            }
            return; // we are full, so asking for the entries now is useless; they will be resent
        }
        let entries = if fitting < entries.len() { &entries[..fitting].into() } else { entries };
        if first > next {
            return self.report_last_index(cx); // a gap
        }
        if known < entries.len() {
            self.end_copy();
        }
        match if self.breaks(Mutant::ReordersOnResend) { 0 } else { known } {
            0 => self.take(entries.clone(), cx),
            known if known < entries.len() => self.take(entries[known..].into(), cx),
            _ => self.repeat_report(cx),
        }
        self.report_durable(cx);
    }

    /// The predecessor sent only known entries, so it has missed our `Committed`, or our `Holds` if we are the joiner.
    fn repeat_report(&mut self, cx: &mut Context<'_, Self>) {
        match &mut self.position {
            Position::Joiner(joiner) => joiner.reported = 0,
            _ => self.repeat_commit(cx),
        }
    }

    /// Tells the predecessor again how far the tail has committed.
    pub(super) fn repeat_commit(&self, cx: &mut Context<'_, Self>) {
        if self.committed > 0 || self.may_be_timed() {
            self.send_committed(cx);
        }
    }

    /// Whether the predecessor may be of the previous release, which gives up its place if we do not answer.
    pub(super) fn may_be_timed(&self) -> bool {
        self.options.joins_time_out && !Feature::Mesh.is_on(self.level)
    }

    fn send_committed(&self, cx: &mut Context<'_, Self>) {
        if let (Some(known), Some(to)) = (self.position.predecessor(), self.predecessor(cx)) {
            let message = PeerMessage::Committed { index: self.committed, stamp: self.stamp(known.epoch) };
            cx.send_without(self.records_beyond(self.committed), to, message.into());
        }
    }

    /// How many of our newest records hold only entries beyond `index`. A message about the entries up to `index` does not depend on them.
    pub(super) fn records_beyond(&self, index: u64) -> usize {
        if self.breaks(Mutant::AcknowledgesBeforeDurable) { usize::MAX } else { self.recent_records.len_beyond(index) }
    }

    /// The last index that is on the disks of all members from the head to us, once our pending records are written. A message that reports
    /// it waits for these records.
    fn durable_up_to(&self) -> u64 {
        if self.configuration.is_held() && self.is_tail() && !self.breaks(Mutant::CommitsWhileHeld) {
            return self.committed; // the members are too few to acknowledge anything
        }
        let last = self.log.last();
        let durable = match self.position.predecessor() {
            Some(predecessor) if !self.breaks(Mutant::CommitsAtTailAlone) => {
                predecessor.durable.min(last).max(self.committed) // what is committed is on every disk
            }
            _ => last,
        };
        let joiner = self.position.newcomer().filter(|_| self.commits_wait_for_joiner());
        joiner.map_or(durable, |joiner| durable.min(joiner.progress.has))
    }

    /// All members from the head to the predecessor have everything up to `index` on disk.
    pub(super) fn on_durable(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        if let Some(predecessor) = self.position.predecessor_mut() {
            predecessor.durable = predecessor.durable.max(index);
        }
        self.report_durable(cx);
    }

    /// Reports the durable index to the successor. The tail commits it instead, and a joiner reports the last index on its own disk.
    pub(super) fn report_durable(&mut self, cx: &mut Context<'_, Self>) {
        let Position::Member(member) = &self.position else { return self.report_disk(cx) };
        let index = self.durable_up_to();
        let Downstream::Successor(successor) = &member.downstream else { return self.commit(index, cx) };
        let epoch = successor.receiver.epoch;
        if epoch.is_none() || index <= successor.reported {
            return;
        }
        if let Some(successor) = self.position.successor_mut() {
            successor.reported = index;
        }
        if let Some(to) = self.receiver(cx) {
            let message = PeerMessage::Durable { index, stamp: self.stamp(epoch) };
            cx.send_without(self.records_beyond(index), to, message.into());
        }
    }

    /// Everything up to `index` is committed.
    pub(super) fn commit(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        let index = index.min(self.log.last());
        if index <= self.committed {
            return;
        }
        let came = index - self.committed;
        self.weigh_committed(came);
        self.committed = index;
        self.end_backpressure();
        self.retry.pause = self.options.retry_after;
        self.recent_records.commit(index);
        self.apply_up_to(index, cx);
        if self.is_member() && self.position.predecessor().is_some_and(|predecessor| predecessor.epoch.is_some()) {
            self.send_committed(cx);
        }
        self.tell_joiner(cx);
        self.observe(cx);
        self.answer_waiting(cx);
        match self.machine.stored() {
            Some(stored) => self.forget_some(stored, came),
            None => self.forget(index.min(self.applied)),
        }
    }

    /// Updates the weights before the next `len` entries are committed: the head can accept other commands, and the tail keeps these for a
    /// joiner.
    fn weigh_committed(&mut self, len: u64) {
        let Some(member) = self.position.member_mut() else { return };
        let is_head = matches!(member.upstream, Upstream::Head { .. });
        let joiner = match &mut member.downstream {
            Downstream::Tail(tail) => tail.joiner.as_mut(),
            Downstream::Successor(_) => None,
        };
        if !is_head && joiner.is_none() {
            return;
        }
        let weight = self.log.weight_between(self.committed, self.committed + len);
        if is_head {
            member.proposals.uncommitted_weight -= weight;
        }
        if let Some(joiner) = joiner {
            joiner.kept_weight += weight;
        }
    }

    /// Applies the log up to `index`, and sends our own client the answers to its commands.
    pub(super) fn apply_up_to(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        let (mut answers, mut unanswered) = (Vec::new(), Vec::new());
        for at in self.applied + 1..=index {
            let entry = self.log.get(at).expect("the log holds every committed entry").clone();
            let operation = entry.operation;
            let forgets = self.breaks(Mutant::ForgetsSessions);
            let answer = match self.sessions.known(operation) {
                OperationState::Applied(answer) if !forgets => answer.cloned(),
                OperationState::Over if !forgets => None, // of an epoch that is over: nobody waits
                _ => {
                    let answer = self.machine.apply_for(at, &entry.command, self.answer_bytes_max(operation));
                    self.sessions.remember(operation, entry.done_below, answer.as_ref());
                    match answer {
                        Some(answer) if operation.owner != self.me => {
                            self.keep_answer(operation, answer);
                            None
                        }
                        None if operation.owner == self.me => {
                            unanswered.push(operation);
                            None
                        }
                        answer => answer,
                    }
                }
            };
            if self.breaks(Mutant::AppliesTwice) {
                self.machine.apply(at, &entry.command);
            }
            self.unapplied.remove(&operation);
            self.applied = self.applied.max(at);
            answers.extend(answer.map(|answer| (operation, Some(answer))));
        }
        let without = self.records_beyond(index);
        if !answers.is_empty() {
            cx.send_without(without, cx.own_client(), LocalMessage::Applied(answers).into());
        }
        for operation in unanswered {
            cx.send_without(without, cx.own_client(), LocalMessage::Applied(vec![(operation, None)]).into());
        }
    }

    /// Tells the observer that something was applied.
    pub(super) fn observe(&self, cx: &mut Context<'_, Self>) {
        if let Some((observer, query)) = &self.observer {
            let answer = query.as_ref().map(|query| self.machine.read(query));
            let message = LocalMessage::Observed { mark: self.machine.mark(), answer };
            cx.send_without(self.records_beyond(self.applied), *observer, message.into());
        }
    }
}
