//! As an acceptor: promises, votes, and confirms to a leader that it has promised no higher ballot.

use core::time::Duration;

use quorate_model::{Context, Instant, Machine, NodeId, Pid};

use super::super::super::ballot::Ballot;
use super::super::leader::Phase;
use super::super::message::{Batch, PeerMessage, Record};
use super::{Mutant, Node};

/// How far beyond its last applied slot an acceptor votes. A member that lags further gets a snapshot first.
const AHEAD_MAX: u64 = 1 << 20;

impl<M: Machine> Node<M> {
    /// A candidate asks for our promise.
    pub(super) fn on_prepare(&mut self, from: Pid, ballot: Ballot, applied: u64, cx: &mut Context<'_, Self>) {
        if ballot < self.acceptor.promised() {
            return self.refuse(from, ballot, cx);
        }
        if !self.may_decide() {
            return self.reply_with_recall(from, ballot, cx);
        }
        if self.may_not_promise(ballot.node, cx) {
            // The candidate retries until the lease is over. But a former member that does not know of its removal gets no messages from
            // the leader, and would retry for ever.
            if applied < self.replica.members.since() && !self.breaks(Mutant::KeepsFormerMembersWaiting) {
                self.offer(from, cx);
            }
            return;
        }
        if self.lags_too_far(applied) {
            return self.lead_instead(from, ballot, cx);
        }
        self.promise(ballot, cx);
        if !self.note_candidate(ballot, cx.now) {
            return; // our last answer may still be on its way
        }
        let votes = self.acceptor.after(applied).map(|(slot, vote)| (slot, vote.clone())).collect();
        cx.send(from, PeerMessage::Promise { ballot, applied: self.replica.applied, votes }.into());
    }

    /// Promises, and leads in no lower ballot from now on.
    pub(super) fn promise(&mut self, ballot: Ballot, cx: &mut Context<'_, Self>) {
        self.seen = self.seen.max(ballot);
        if self.phase.ballot().is_some_and(|ours| ours < ballot) {
            self.phase = Phase::Following;
        }
        if ballot > self.acceptor.promised() && !self.breaks(Mutant::ForgetsPromise) {
            self.append(Record::Promised(ballot), cx);
        }
    }

    /// Whether a lease that we granted forbids a promise to `candidate`.
    pub(super) fn may_not_promise(&self, candidate: NodeId, cx: &Context<'_, Self>) -> bool {
        self.grant.is_some_and(|grant| grant.forbids(candidate, cx.now))
    }

    pub(super) fn refuse(&self, from: Pid, ballot: Ballot, cx: &mut Context<'_, Self>) {
        cx.send(from, PeerMessage::Refused { ballot, higher: self.highest() }.into());
    }

    /// Notes a message from the leader of `ballot`.
    fn follow_leader(&mut self, ballot: Ballot, now: Instant) {
        self.note_leader(ballot, now);
        // Requests should go to the node that leads. A higher ballot that we saw has failed, or its leader will contact us.
        self.seen = ballot;
        self.attempts = 0;
        if self.phase.ballot().is_some_and(|ours| ours < ballot) {
            self.phase = Phase::Following;
        }
    }

    /// The leader proposes items for the slots from `first` on.
    pub(super) fn on_accept(
        &mut self,
        from: Pid,
        ballot: Ballot,
        first: u64,
        items: &Batch<M::Command>,
        cx: &mut Context<'_, Self>,
    ) {
        if ballot < self.acceptor.promised() {
            return self.refuse(from, ballot, cx);
        }
        if first > self.replica.applied + AHEAD_MAX {
            return; // the next leader would have to fill all slots before it
        }
        self.follow_leader(ballot, cx.now);
        let known = |slot: u64| slot <= self.replica.applied || self.acceptor.voted_in(slot, ballot);
        let old = (first..).zip(items.iter()).take_while(|(slot, _)| known(*slot)).count();
        if old < items.len() && !self.has_space() {
            return; // the leader resends them when we have space again
        }
        if old < items.len() {
            let new = if old == 0 { items.clone() } else { items[old..].into() };
            if self.breaks(Mutant::SaysBeforeDurable) {
                let index = first + items.len() as u64 - 1;
                cx.send(from, PeerMessage::Voted { ballot, index, applied: self.replica.applied }.into());
            }
            self.mark_beside_vote(cx);
            self.append(Record::Voted { ballot, first: first + old as u64, items: new }, cx);
        }
        self.send_voted(from, ballot, cx);
    }

    fn send_voted(&mut self, to: Pid, ballot: Ballot, cx: &mut Context<'_, Self>) {
        let (index, applied) = (self.end_in(ballot), self.replica.applied);
        let message = if self.may_decide() {
            PeerMessage::Voted { ballot, index, applied }
        } else {
            PeerMessage::Held { ballot, index, applied }
        };
        cx.send(to, message.into());
    }

    /// The leader says that everything up to `index` is chosen. In the slots where we voted in its ballot, that is what
    /// we voted for.
    pub(super) fn on_chosen(&mut self, from: Pid, ballot: Ballot, index: u64, cx: &mut Context<'_, Self>) {
        let before = self.replica.applied;
        let held = (before + 1..=index).take_while(|slot| self.acceptor.voted_in(*slot, ballot)).count() as u64;
        self.advance(before + held, cx);
        if ballot < self.acceptor.promised() {
            return self.refuse(from, ballot, cx);
        }
        self.follow_leader(ballot, cx.now);
        let applied = self.replica.applied;
        self.behind &= applied < index;
        if (applied < index && self.has_space()) || applied == before {
            self.send_voted(from, ballot, cx); // we lack something, or the leader does not know what we have
        }
    }

    /// A leader asks whether it still leads, and for a lease of `wanted`.
    pub(super) fn on_confirm(
        &mut self,
        from: Pid,
        ballot: Ballot,
        round: u64,
        wanted: Duration,
        cx: &mut Context<'_, Self>,
    ) {
        if ballot < self.acceptor.promised() {
            return self.refuse(from, ballot, cx);
        }
        self.follow_leader(ballot, cx.now);
        if !self.may_decide() {
            return self.reply_with_recall(from, ballot, cx);
        }
        self.promise(ballot, cx);
        let term = self.grant_lease(ballot.node, wanted, cx);
        let answer = if term > self.fixed_term() {
            PeerMessage::Renewed { ballot, round, term }
        } else {
            PeerMessage::Confirmed { ballot, round }
        };
        // The answer says nothing about votes.
        cx.send_without(self.pace.as_ref().map_or(0, |pace| pace.loose_count), from, answer.into());
        if self.observer.is_some() && self.behind {
            // We never time out while `Confirm` arrives, so we repeat our `Nudge` here. It goes to the sender, which we may not know as a
            // member.
            cx.send_without(self.newer_than(0), from, PeerMessage::Nudge { applied: self.replica.applied }.into());
        }
    }
}
