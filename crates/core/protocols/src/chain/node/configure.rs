//! Moving to a longer configuration prefix. Each node does that when it hears of the prefix.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | node | Configure | if it is longer: appends it, resets its links, sends `Hello` again | swamis, or only the sender if it is not longer: ActsOn |
//! | node outside the chain | Configure, by which it is a member | nothing: its disk was lost | swamis: Empty |
//! | node | Offer of a new join, to another epoch | nothing: a lost disk may have begun the join | |
//! | node | a message with a longer prefix | nothing | swamis, once: ActsOn, with that prefix |
//! | node | a message with a shorter prefix, except Propose | nothing | |
//! | node that is not a member | Order, Read | nothing, unless it accepted it as a member (`in_flight`) | own client: Refused |
//! | joiner | Forward | appends it | tail, once it is on disk: Holds |
//! | tail | Holds, from an invited joiner that has caught up | appends CaughtUp: commits wait for the joiner | swamis: ActsOn |
//!
//! A node writes a configuration to disk before it sends anything about entries under it, so a restart never takes back what it has
//! acknowledged. Requests for leases and confirmations do not wait: they hold for this epoch only (`lease`, `confirm`). In the move it forgets which entries are durable on the members before it, and they report that again under the new prefix.
//!
//! **A member that has joined stays joined after the move.** In this epoch it has every entry that the nodes behind it have, because their
//! entries come through it. A joiner that this one change put behind it has only committed ones. So the member need not ask its
//! successor first, and the head goes on ordering at once. A planned change stalls clients only for one record and one `Hello`. A node does ask if it missed
//! a change, or if a node that was before it is now behind it.
//!
//! **The tail treats a joiner like a successor.** It forwards entries to the joiner, and after a restart asks the joiner for the entries
//! that it lost. The only difference is that commits do not wait for the joiner until it has caught up. From then on they do, and the tail
//! reports that to the swamis. So all committed entries are on the joiner's disk when it is admitted.

use alloc::vec::Vec;

use quorate_model::{Context, Feature, Machine, NodeId, Pid};

use super::super::configuration::Configuration;
use super::super::link::Stamp;
use super::super::membership;
use super::super::message::{Cursor, PeerMessage, Record};
use super::position::Position;
use super::{Fault, Mutant, Node};
use crate::operation::LocalMessage;

/// After a move, the first pause is the usual one divided by this, because nodes that have not moved yet drop our messages.
const AFTER_MOVE: u32 = 16;

/// Commits start to wait for a joiner once it lacks at most this many entries, or comes no closer. They stall while it fetches these.
const LAG_LEN_MAX: u64 = 1_024;

impl<M: Machine> Node<M> {
    /// Reports to `swamis` which configuration this node has, and when a joiner may be admitted.
    #[must_use]
    pub fn configured_by(mut self, swamis: Vec<Pid>) -> Self {
        self.swamis = swamis;
        self
    }

    /// Replaces the list of swamis.
    pub(super) fn on_swamis(&mut self, swamis: Vec<Pid>, cx: &mut Context<'_, Self>) {
        self.swamis = swamis;
        self.tell_swamis(cx);
        self.renew_lease(cx);
    }

    /// All swamis, or `only` this one if it is among them.
    pub(super) fn swamis_or_only(&self, only: Option<Pid>) -> &[Pid] {
        self.swamis.iter().find(|swami| Some(**swami) == only).map_or(&self.swamis[..], core::slice::from_ref)
    }

    /// Handles a message from a swami.
    pub(super) fn on_membership(&mut self, from: Pid, message: membership::Message, cx: &mut Context<'_, Self>) {
        self.note_answerer(from, cx);
        match message {
            membership::Message::Configure(configuration) if self.may_be_for_lost_disk(&configuration) => {}
            membership::Message::Configure(configuration) => self.on_configure(from, configuration, cx),
            membership::Message::Offer { configuration, epoch } => self.on_offer(from, configuration, epoch, cx),
            membership::Message::Granted { asked, term } => self.on_granted(asked, term, cx),
            membership::Message::Retire { revision } => self.on_retire(from, revision, cx),
            membership::Message::Invite { prefix_len } => {
                self.invited = self.invited.max(prefix_len);
                self.let_joiner_catch_up(cx);
            }
            _ => {} // for a swami
        }
    }

    /// Adopts a configuration, if its prefix is longer than ours.
    fn on_configure(&mut self, from: Pid, next: Configuration, cx: &mut Context<'_, Self>) {
        let is_outside = matches!(self.position, Position::Outside);
        if next.is_member(self.me) && is_outside && !self.breaks(Mutant::TakesLostPlace) {
            // We are listed as a member but have no record of joining, so our disk was lost. We get no lease, so the swami removes us, and
            // then we join again. A swami that has no copy to spare needs our word that we have nothing.
            if Feature::LeastCopies.is_on(self.level) {
                let empty = membership::Message::Empty { prefix_len: next.prefix_len() };
                for swami in &self.swamis {
                    cx.send(*swami, PeerMessage::Membership(empty.clone()).into());
                }
            }
            return;
        }
        let is_news = next.prefix_len() > self.configuration.prefix_len();
        if is_news {
            let keeps_place = self.configuration.keeps_before(self.me, &next) || self.breaks(Mutant::KeepsAnyPlace);
            self.joined = self.joined && keeps_place && self.fault.is_none();
            self.mark(cx);
            let abandons_copy = self.abandons_copy(&next);
            cx.append(self, Record::Configured(next));
            if abandons_copy {
                cx.append(self, Record::Discarded);
            }
            self.replaced_machine = None; // only a replay needs it
            self.move_to_configuration(cx);
        }
        self.tell_configuration((!is_news).then_some(from), cx);
    }

    /// Adopts a configuration in which we are the joiner, if this disk has begun that join or may begin it. Otherwise we get no lease, so
    /// the swami removes us as the joiner, and lets us join anew.
    fn on_offer(&mut self, from: Pid, next: Configuration, epoch: Option<u64>, cx: &mut Context<'_, Self>) {
        if next.has_same_joiner(&self.configuration) || epoch == Some(self.epoch) || self.breaks(Mutant::TakesAnyJoin) {
            self.on_configure(from, next, cx);
        }
    }

    /// Whether `next` has a join of ours that may be older than our disk. Below the level of offers there is only this estimate: a swami
    /// chooses a spare that has adopted its configuration, so a disk that knows only the founding one was not chosen, unless the join is the
    /// first change.
    fn may_be_for_lost_disk(&self, next: &Configuration) -> bool {
        let swami_replaces_us = self.wanted_term().is_some() && self.options.joins_time_out;
        let is_new = matches!(self.position, Position::Outside) && self.configuration.prefix_len() == 1;
        let is_later_join = next.joiner() == Some(self.me) && next.prefix_len() > 2;
        swami_replaces_us && is_new && is_later_join && !self.breaks(Mutant::TakesAnyJoin)
    }

    /// Adopts `next`. A node that begins to join keeps at most its committed entries (`resume`).
    pub(super) fn follow(&mut self, next: Configuration) {
        if next.prefix_len() <= self.configuration.prefix_len() {
            return;
        }
        let is_joiner = next.joiner() == Some(self.me);
        let begins_to_join = is_joiner && !next.has_same_joiner(&self.configuration);
        self.note_absence(&next);
        self.configuration = next;
        self.marks.is_unconfirmed &= is_joiner;
        if begins_to_join {
            self.keep_committed();
        }
    }

    /// Begins to act on the configuration.
    fn move_to_configuration(&mut self, cx: &mut Context<'_, Self>) {
        // All further messages depend on the configuration, and so on all records before it.
        self.recent_records.clear();
        self.unconfirmed.clear();
        self.retry.pause = self.options.retry_after / AFTER_MOVE;
        // Our log has all entries that the previous tail committed. Other entries are not committed, and may never be.
        self.read_barrier = self.log.last();
        self.take_position();
        match self.fault {
            // These faults end only when we are a joiner, which gets what it lacks.
            Some(Fault::LostOwn { .. } | Fault::CannotCopy) if !matches!(self.position, Position::Joiner(_)) => {
                self.joined = false;
            }
            _ => {
                self.fault = None;
                self.joined = self.joined || self.knows_log_alone();
            }
        }
        self.nudge(cx);
        self.ask_to_identify(cx);
        self.send_hello(cx);
        self.order(cx);
        self.report_durable(cx);
        self.ask_tail_again(cx);
        self.answer_waiting(cx);
        self.renew_lease(cx);
        cx.send(cx.own_client(), LocalMessage::Moved.into());
    }

    /// A message with a longer prefix arrived.
    pub(super) fn on_longer_prefix(&mut self, prefix_len: u64, cx: &mut Context<'_, Self>) {
        if prefix_len > self.heard_len {
            self.heard_len = prefix_len;
            self.tell_swamis(cx);
        }
    }

    /// Whether we have heard of a longer prefix than ours.
    pub(super) fn is_behind(&self) -> bool {
        self.heard_len > self.configuration.prefix_len()
    }

    /// Reports our configuration to all swamis.
    pub(super) fn tell_swamis(&self, cx: &mut Context<'_, Self>) {
        self.tell_configuration(None, cx);
    }

    fn tell_configuration(&self, only: Option<Pid>, cx: &mut Context<'_, Self>) {
        let prefix_len = self.configuration.prefix_len();
        let heard_len = self.heard_len.max(prefix_len);
        for swami in self.swamis_or_only(only) {
            let message = membership::Message::ActsOn { prefix_len, heard_len, caught_up: self.has_joiner_caught_up() };
            cx.send(*swami, PeerMessage::Membership(message).into());
        }
    }

    /// The joiner, if we are the tail.
    pub(super) fn own_joiner(&self) -> Option<NodeId> {
        self.configuration.joiner().filter(|_| self.is_tail())
    }

    /// As the joiner, reports the last index on our disk to the tail.
    pub(super) fn report_disk(&mut self, cx: &mut Context<'_, Self>) {
        let index = self.log.last();
        let Position::Joiner(joiner) = &mut self.position else { return };
        let epoch = joiner.predecessor.epoch;
        if epoch.is_some() && index > joiner.reported && self.joined {
            joiner.reported = index;
            if let Some(tail) = self.predecessor(cx) {
                cx.send(tail, PeerMessage::Holds { index, stamp: self.stamp(epoch) }.into());
            }
        }
    }

    /// The joiner reports the last index on its disk to us, the tail.
    pub(super) fn on_holds(&mut self, from: Pid, stamp: Stamp, index: u64, cx: &mut Context<'_, Self>) {
        let is_joiner = self.own_joiner() == Some(from.node);
        let Some(joiner) = self.position.newcomer().filter(|_| is_joiner) else { return };
        if joiner.receiver.epoch != Some(stamp.epoch) {
            return; // of an earlier epoch, or before its `Welcome`
        }
        self.on_progress(index, cx);
    }

    /// The joiner has everything up to `index` on its disk.
    pub(super) fn on_progress(&mut self, index: u64, cx: &mut Context<'_, Self>) {
        let (streams, last) = (self.may_resume(), self.log.last());
        let Some(joiner) = self.position.newcomer_mut() else { return };
        joiner.progress.has = joiner.progress.has.max(index);
        if streams {
            joiner.receiver.sent = joiner.receiver.sent.max(index.min(last));
        }
        if index <= self.committed {
            self.tell_joiner(cx);
        }
        self.pass(cx);
        self.report_durable(cx);
        self.let_joiner_catch_up(cx);
    }

    /// Checks the joiner's progress. Once it is close, commits wait for it. Once it has all committed entries, the swamis may admit it.
    pub(super) fn let_joiner_catch_up(&mut self, cx: &mut Context<'_, Self>) {
        let waits = self.commits_wait_for_joiner();
        let is_invited = self.is_joiner_invited();
        let compares_rounds = self.may_resume() && !self.breaks(Mutant::AwaitsFixedLag);
        let Some(joiner) = self.position.newcomer_mut().filter(|joiner| joiner.receiver.epoch.is_some()) else {
            return;
        };
        let progress = &mut joiner.progress;
        if is_invited && !waits && progress.has >= progress.catches_up_at {
            // A joiner that gets each entry at once still lags by the writes of a round trip and a sync, which may be any number.
            let lag_len = self.committed.saturating_sub(progress.has);
            let is_steady =
                joiner.receiver.sent >= self.committed && progress.lag_len.is_some_and(|it| lag_len > it / 2);
            if lag_len > LAG_LEN_MAX && !is_steady {
                progress.catches_up_at = self.committed;
                progress.lag_len = compares_rounds.then_some(lag_len);
            } else {
                cx.append(self, Record::CaughtUp(self.configuration.prefix_len()));
            }
        }
        let has_caught_up = self.has_joiner_caught_up();
        if let Some(joiner) = self.position.newcomer_mut().filter(|joiner| has_caught_up && !joiner.said_caught_up) {
            joiner.said_caught_up = true;
            self.tell_swamis(cx);
        }
    }

    /// Tells the joiner how far we, the tail, have committed.
    pub(super) fn tell_joiner(&self, cx: &mut Context<'_, Self>) {
        let epoch = self.position.newcomer().and_then(|joiner| joiner.receiver.epoch);
        if let (Some(_), Some(joiner)) = (epoch, self.receiver(cx))
            && self.committed > 0
        {
            let message = PeerMessage::Committed { index: self.committed, stamp: self.stamp(epoch) };
            cx.send_without(self.records_beyond(self.committed), joiner, message.into());
        }
    }

    /// Asks a joiner that makes no progress for its last index, since a message may have been lost.
    pub(super) fn remind_joiner(&mut self, cx: &mut Context<'_, Self>) {
        let lacks_commits = !self.has_joiner_caught_up();
        let Some(joiner) = self.position.newcomer_mut() else { return };
        let has = joiner.progress.has;
        let stands_still = has == core::mem::replace(&mut joiner.progress.had_at_retry, has);
        let waits = self.joined && joiner.receiver.epoch.is_some();
        let (sent, epoch) = (joiner.receiver.sent, joiner.receiver.epoch);
        if waits && stands_still && (has < self.log.last() || lacks_commits) {
            if self.streams_log() && !self.breaks(Mutant::RepeatsWhenSilent) {
                self.probe(Cursor::Log(sent), epoch, cx);
            } else {
                self.send_hello(cx);
            }
        }
        if waits && self.streams_log() {
            self.pass(cx); // the window opens with time too, so that long round trips do not slow the start
        }
    }

    /// Whether our commits, as the tail, wait for the joiner.
    pub(super) fn commits_wait_for_joiner(&self) -> bool {
        self.caught_up == self.configuration.prefix_len()
    }

    /// Whether a swami wants the joiner as a member. A slow joiner is not invited, and only follows.
    fn is_joiner_invited(&self) -> bool {
        let reports_pace = Feature::LeastCopies.is_on(self.level) && self.wanted_term().is_some();
        !reports_pace || self.invited == self.configuration.prefix_len()
    }

    /// An index beyond which nothing is committed, as far as we, the tail, know one.
    fn commit_bound(&self) -> Option<u64> {
        if !Feature::LeastCopies.is_on(self.level) {
            return self.knows_commits().then_some(self.committed);
        }
        // A joiner may have to replace a dead member, without which we cannot find out what is committed.
        let bound = if self.breaks(Mutant::AdmitsBelowBarrier) { self.committed } else { self.maybe_committed() };
        (self.joined && self.fault.is_none()).then_some(bound)
    }

    /// The last index that we or an earlier tail may have committed, and that a joiner therefore needs.
    ///
    /// A commit needs our disk, and a node whose disk was lost starts outside the chain. So our log has every committed entry, unless it
    /// is an older copy that `welcome` has not noticed. Entries that only the predecessor has do not count, because the joiner may have to
    /// replace that predecessor. Reads still wait for them (`on_hello`).
    pub(super) fn maybe_committed(&self) -> u64 {
        let last = if self.breaks(Mutant::AwaitsPredecessorsEntries) { u64::MAX } else { self.log.last() };
        self.committed.max(self.read_barrier.min(last))
    }

    /// Whether the joiner has all committed entries, and all further commits under this prefix wait for it.
    fn has_joiner_caught_up(&self) -> bool {
        match self.position.newcomer() {
            Some(joiner) if joiner.receiver.epoch.is_some() => {
                self.commits_wait_for_joiner() && self.commit_bound().is_some_and(|bound| joiner.progress.has >= bound)
            }
            Some(joiner) => joiner.snapshot_out.is_some() && self.breaks(Mutant::AdmitsEarly),
            None => false,
        }
    }
}
