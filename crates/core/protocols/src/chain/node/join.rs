//! Joining after a start: a node asks its successor for the entries that it lost, before it answers its predecessor.

use quorate_model::{Context, Machine};

use super::super::link::{Receiver, Stamp, Successor};
use super::super::message::{Batch, PeerMessage, Record};
use super::position::{Downstream, Progress};
use super::{Fault, Mutant, Node};

impl<M: Machine> Node<M> {
    pub(super) fn start(&mut self, cx: &mut Context<'_, Self>) {
        assert!(self.lacks().is_none(), "the store holds less than the log forgot");
        self.replaced_machine = None; // only the replay needed it
        let epoch = self.epoch + 1;
        cx.append(self, Record::Epoch(epoch)); // no message of this epoch leaves before its number is on disk
        self.restore_earlier();
        if let Some(mark) = self.marks.newest {
            self.commit(mark.index, cx); // now, and not later while a lease runs
        }
        self.time_records(cx);
        self.read_barrier = self.log.last();
        self.take_position();
        self.joined = self.knows_log_alone() || self.breaks(Mutant::OrdersBeforeJoined);
        self.nudge(cx);
        self.ask_to_identify(cx);
        self.send_hello(cx);
        self.observe(cx);
        self.report_durable(cx);
        self.renew_lease(cx);
    }

    /// Asks the predecessor to say `Hello`, unless it did.
    pub(super) fn nudge(&self, cx: &mut Context<'_, Self>) {
        if self.position.predecessor().is_some_and(|predecessor| predecessor.epoch.is_none())
            && let Some(predecessor) = self.predecessor(cx)
        {
            cx.send(predecessor, PeerMessage::Nudge { stamp: self.stamp(None) }.into());
        }
    }

    /// Sends `Hello` to the next node, which answers with its last index and the entries that we lack.
    pub(super) fn send_hello(&self, cx: &mut Context<'_, Self>) {
        if let Some(receiver) = self.receiver(cx) {
            let (last, committed) = (self.log.last(), self.committed);
            cx.send(receiver, PeerMessage::Hello { stamp: self.stamp(None), last, committed }.into());
        }
    }

    /// The epoch of the node that we pass entries to, once it sent `Welcome`.
    fn receiver_epoch(&self) -> Option<u64> {
        self.position.receiver().and_then(|receiver| receiver.epoch)
    }

    /// The next node has restarted.
    pub(super) fn on_nudge(&mut self, stamp: Stamp, cx: &mut Context<'_, Self>) {
        if self.receiver_epoch().is_some_and(|known| known >= stamp.epoch) {
            return; // we know this epoch already
        }
        if let Some(successor) = self.position.successor_mut() {
            *successor = Successor::default();
        }
        self.forget_progress();
        self.retry.pause = self.options.retry_after;
        self.send_hello(cx);
    }

    /// Forgets the progress that the joiner reported in an earlier epoch.
    fn forget_progress(&mut self) {
        if let Some(joiner) = self.position.newcomer_mut() {
            (joiner.receiver, joiner.progress) = (Receiver::default(), Progress::default());
        }
    }

    /// Asks for a new `Hello` if the predecessor addressed an earlier epoch of ours, or has a later epoch than we know.
    pub(super) fn on_other_epoch(&self, stamp: Stamp, cx: &mut Context<'_, Self>) {
        let known = self.position.predecessor().and_then(|predecessor| predecessor.epoch);
        let is_later = known.is_none_or(|known| known < stamp.epoch);
        if let (Some(predecessor), true) = (self.predecessor(cx), is_later || stamp.peer_epoch < self.epoch) {
            cx.send(predecessor, PeerMessage::Nudge { stamp: self.stamp(None) }.into());
        }
    }

    /// From now on we accept messages only from this epoch of the predecessor.
    pub(super) fn on_hello(&mut self, stamp: Stamp, last: u64, committed: u64, cx: &mut Context<'_, Self>) {
        let is_member = self.is_member();
        let Some(predecessor) = self.position.predecessor_mut() else { return };
        if predecessor.epoch.is_some_and(|known| known > stamp.epoch) {
            return; // of an earlier epoch
        }
        let before = predecessor.epoch.replace(stamp.epoch);
        predecessor.unanswered_hello = Some(last);
        if is_member {
            predecessor.committed = predecessor.committed.max(committed); // a joiner need not have it
        }
        if before.is_none() && is_member {
            // Our disk may have been lost, so an earlier epoch of ours may have committed any entry that the predecessor has.
            self.read_barrier = self.read_barrier.max(last);
        }
        if before != Some(stamp.epoch) {
            self.end_copy();
        }
        self.welcome(cx);
        // The predecessor dropped our `Committed` if it had not moved yet.
        let is_news = committed < self.committed && !self.swamis.is_empty();
        if is_member && (is_news || (!self.joined && self.may_be_timed())) {
            self.repeat_commit(cx);
        }
        self.answer_waiting(cx);
    }

    /// Answers the predecessor's `Hello`, once we know our own log.
    pub(super) fn welcome(&mut self, cx: &mut Context<'_, Self>) {
        let last = self.log.last();
        let Some(predecessor) = self.position.predecessor_mut().filter(|_| self.joined) else { return };
        if predecessor.committed > last {
            self.fault = Some(Fault::LostOwn { last, committed: predecessor.committed });
            return;
        }
        let Some(known) = predecessor.unanswered_hello.take() else { return };
        let entries = self.log.batch_after(known, self.options.batch_weight_max, M::weight);
        self.send_welcome(known.max(self.log.base()) + 1, entries, cx);
    }

    /// Reports our last index, so that the predecessor sends the entries after it.
    pub(super) fn report_last_index(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(predecessor) = self.position.predecessor_mut() {
            predecessor.unanswered_hello = Some(self.log.last());
            self.welcome(cx);
        }
    }

    /// Reports our last index without entries, since the predecessor did not ask for any. If it lacks some, it will ask.
    pub(super) fn welcome_with_nothing(&mut self, cx: &mut Context<'_, Self>) {
        let is_well = self.joined && self.fault.is_none();
        if let Some(predecessor) = self.position.predecessor_mut().filter(|_| is_well) {
            predecessor.unanswered_hello = None;
            self.send_welcome(0, Batch::default(), cx);
        }
    }

    fn send_welcome(&self, first: u64, entries: Batch<M::Command>, cx: &mut Context<'_, Self>) {
        if let (Some(to), Some(known)) = (self.predecessor(cx), self.position.predecessor()) {
            let (last, stamp) = (self.log.last(), self.stamp(known.epoch));
            cx.send(to, PeerMessage::Welcome { stamp, last, first, entries }.into());
        }
    }

    /// The next node reports its last index, and sends the entries that we lack.
    pub(super) fn on_welcome(
        &mut self,
        stamp: Stamp,
        last: u64,
        first: u64,
        entries: &Batch<M::Command>,
        cx: &mut Context<'_, Self>,
    ) {
        if stamp.peer_epoch != self.epoch {
            return self.on_nudge(stamp, cx); // to an earlier epoch of ours; from an unknown one if its nudge was lost
        }
        let known = self.receiver_epoch();
        if known.is_some_and(|known| known > stamp.epoch) {
            return; // from an earlier epoch
        }
        if known == Some(stamp.epoch) && self.streams_log() && !self.breaks(Mutant::RepeatsWhenSilent) {
            if last > self.committed {
                self.tell_joiner(cx); // `on_progress` does so in the other case
            }
            return self.on_progress(last, cx); // later entries may be on their way: a probe finds out
        }
        if !self.joined && last > self.log.last() && !self.take_back(last, first, entries, cx) {
            return;
        }
        if self.own_joiner().is_some() {
            if last < self.log.base() {
                (self.joined, self.fault) = (true, None);
                self.forget_progress();
                self.welcome(cx);
                return self.send_snapshot(stamp, cx);
            }
        } else if last < self.committed {
            if known == Some(stamp.epoch) && !self.breaks(Mutant::TakesLateWelcomes) {
                return; // a late message, from before it received our newer entries
            }
            self.fault = Some(Fault::LostBySuccessor { last, committed: self.committed });
            return;
        }
        (self.joined, self.fault) = (true, None);
        if self.may_resume() && self.position.newcomer().is_some_and(|joiner| joiner.snapshot_out.is_some()) {
            self.identify(last, cx);
        }
        self.link_to_receiver(stamp.epoch, last);
        self.tell_joiner(cx);
        self.welcome(cx);
        self.pass(cx);
        self.order(cx);
        self.report_durable(cx);
        self.let_joiner_catch_up(cx);
    }

    /// Appends the entries that we lost and the successor has. They start at index `first`. Returns whether our log now reaches `last`.
    fn take_back(&mut self, last: u64, first: u64, entries: &Batch<M::Command>, cx: &mut Context<'_, Self>) -> bool {
        let next = self.log.last() + 1;
        let known = usize::try_from(next.saturating_sub(first)).unwrap_or(usize::MAX);
        if first > next {
            // No node holds what we lack.
            self.fault = Some(Fault::LostOwn { last: self.log.last(), committed: first - 1 });
            return false;
        }
        if known >= entries.len() {
            self.send_hello(cx); // an answer to an earlier `Hello`; ask from where we are
            return false;
        }
        if !self.has_space() {
            return false; // asked again by the alarm, since we have not joined
        }
        self.write(next, entries[known..].into(), cx);
        self.weigh_uncommitted();
        let is_all = last <= self.log.last();
        if !is_all {
            self.send_hello(cx);
        }
        is_all
    }

    /// From now on we pass entries to this epoch of the next node, whose log ends at `last`.
    fn link_to_receiver(&mut self, epoch: u64, last: u64) {
        let receiver = Receiver { epoch: Some(epoch), sent: last.min(self.log.last()) };
        let catches_up_at = self.maybe_committed();
        match self.position.member_mut().map(|member| &mut member.downstream) {
            Some(Downstream::Successor(successor)) => *successor = Successor { receiver, reported: 0 },
            Some(Downstream::Tail(tail)) => {
                if let Some(joiner) = &mut tail.joiner {
                    // The joiner's `Welcome` left only after its whole log was on disk.
                    joiner.progress = Progress { has: last, catches_up_at, ..Progress::default() };
                    (joiner.receiver, joiner.snapshot_out) = (receiver, None);
                }
            }
            None => {} // nobody is behind us
        }
    }
}
