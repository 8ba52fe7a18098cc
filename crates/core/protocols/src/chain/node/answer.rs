//! Answering reads. The node decides here which reads must wait, and [`crate::operation`] queues them.

use quorate_model::{Context, Machine, Pid};

use super::super::link::Stamp;
use super::super::message::PeerMessage;
use super::position::{Member, Upstream};
use super::{Mutant, Node};
use crate::operation::{LocalMessage, Read};

/// With more uncommitted entries than this, a read asks the tail instead of scanning them: one request that many reads share is cheaper.
const LOOKED_AT_LEN_MAX: u64 = 64;

impl<M: Machine> Node<M> {
    /// Our own client wants to read.
    pub(super) fn on_read(&mut self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        if !self.is_member() {
            return cx.send(cx.own_client(), LocalMessage::Refused(read.operation).into());
        }
        let is_tail = self.is_tail();
        if if is_tail { self.knows_commits() } else { !self.is_dirty(&read.query) } {
            return self.serve(read, cx);
        }
        let Some(member) = self.position.member_mut() else { return };
        if is_tail {
            member.reads.wait_for(self.read_barrier, read); // see `knows_commits`
        } else {
            member.reads.wait(read);
            self.ask_tail(cx);
        }
    }

    /// Whether an entry that is not known to be committed could change the answer.
    fn is_dirty(&self, query: &M::Query) -> bool {
        if self.breaks(Mutant::IgnoresDirty) {
            return false;
        }
        let unapplied_len = self.log.last() - self.applied;
        !self.joined
            || unapplied_len > LOOKED_AT_LEN_MAX
            || self.log.after(self.applied).any(|entry| M::touches(&entry.command, query))
    }

    /// Whether the tail has committed again all that it may have committed in an earlier epoch.
    pub(super) fn knows_commits(&self) -> bool {
        // Until the predecessor's `Hello` arrives, we cannot rule out that our disk was lost.
        let knows_log = match self.position.member().map(|member| &member.upstream) {
            Some(Upstream::Predecessor(predecessor)) => predecessor.epoch.is_some(),
            Some(Upstream::Head { .. }) => true,
            None => false,
        };
        (self.applied >= self.read_barrier && knows_log && self.fault.is_none())
            || self.breaks(Mutant::AnswersBeforeBarrier)
    }

    pub(super) fn answer_read(&self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        let answer = self.machine.read(&read.query);
        let message = LocalMessage::ReadDone { operation: read.operation, answer };
        cx.send_without(self.records_beyond(self.applied), cx.own_client(), message.into());
    }

    /// Asks the tail for its commit index on behalf of all waiting reads, unless an earlier request is still open.
    fn ask_tail(&mut self, cx: &mut Context<'_, Self>) {
        let Some(Member { reads, nonce, .. }) = self.position.member_mut() else { return };
        let next = *nonce + 1;
        if reads.next_request(|_| next).is_some() {
            *nonce = next;
            self.send_read_index(next, cx);
        }
    }

    fn send_read_index(&self, nonce: u64, cx: &mut Context<'_, Self>) {
        let tail = cx.peer(self.configuration.tail());
        let message = PeerMessage::ReadIndex { stamp: self.stamp(None), nonce };
        cx.send_without(self.recent_records.len(), tail, message.into());
    }

    /// Repeats the open request to the tail.
    pub(super) fn ask_tail_again(&self, cx: &mut Context<'_, Self>) {
        if let Some(nonce) = self.position.member().and_then(|member| member.reads.open_request()) {
            self.send_read_index(nonce, cx);
        }
    }

    /// A member asks us, the tail, how far we have committed.
    pub(super) fn on_read_index(&mut self, from: Pid, stamp: Stamp, nonce: u64, cx: &mut Context<'_, Self>) {
        if self.is_tail() && self.knows_commits() {
            self.send_read_index_reply(from, stamp, nonce, cx);
        } else if let Some(tail) = self.position.tail_mut() {
            tail.unanswered.retain(|(asker, ..)| *asker != from); // each member has one open request: its newest
            tail.unanswered.push((from, stamp, nonce));
        }
    }

    fn send_read_index_reply(&self, to: Pid, stamp: Stamp, nonce: u64, cx: &mut Context<'_, Self>) {
        let stamp = self.stamp(Some(stamp.epoch));
        let message = PeerMessage::ReadIndexReply { nonce, index: self.committed, stamp };
        cx.send_without(self.records_beyond(self.committed), to, message.into());
    }

    /// The tail says how far it has committed.
    pub(super) fn on_read_index_reply(&mut self, nonce: u64, index: u64, cx: &mut Context<'_, Self>) {
        if let Some(member) = self.position.member_mut() {
            member.reads.on_answer(nonce, index);
        }
        self.ask_tail(cx); // for reads that came in the meantime
        self.commit(index, cx);
        self.answer_waiting(cx);
    }

    /// Answers the reads whose index is applied now. The tail also answers the members that wait for its commit index.
    pub(super) fn answer_waiting(&mut self, cx: &mut Context<'_, Self>) {
        let applied = self.applied;
        if self.is_tail() && !self.knows_commits() {
            return;
        }
        let Some(member) = self.position.member_mut() else { return };
        for read in member.reads.ready(applied) {
            self.serve(read, cx);
        }
        let unanswered = self.position.tail_mut().map(|tail| core::mem::take(&mut tail.unanswered));
        for (from, stamp, nonce) in unanswered.into_iter().flatten() {
            self.send_read_index_reply(from, stamp, nonce, cx);
        }
    }
}
