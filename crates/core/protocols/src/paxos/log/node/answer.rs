//! Reads: a member answers a read when it has applied the log up to a *read index*, which it gets from the leader.
//!
//! The leader first asks a quorum whether it still leads, unless it holds a lease. All waiting reads share one request and one round. A
//! write that was acknowledged before the round began was chosen in this ballot or a lower one: if a quorum had voted in a higher ballot, a
//! member of the round's quorum would have promised that ballot and refused. In phase 1 the leader found all slots that lower ballots may
//! have chosen, and they end at its read barrier. If it found a change of members there, it answers only after it has repeated phase 1 with
//! the new members.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use quorate_model::{Context, Machine, NodeId, Pid};

use super::super::super::ballot::Ballot;
use super::super::leader::{Phase, Round};
use super::super::message::PeerMessage;
use super::{Mutant, Node};
use crate::operation::{LocalMessage, OperationId, Read};

impl<M: Machine> Node<M> {
    /// Our own client wants to read.
    pub(super) fn on_read(&mut self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        // When the client retries a read, we repeat our request.
        let is_new = self.reads.wait(read);
        let request = if is_new { self.reads.next_request(|last| last) } else { self.reads.open_request() };
        if let Some(request) = request {
            self.request_read_index(request, cx);
        }
    }

    /// Asks the leader how far the log must be applied.
    pub(super) fn request_read_index(&mut self, request: OperationId, cx: &mut Context<'_, Self>) {
        match &self.phase {
            Phase::Leading(_) => self.on_read_index(cx.me, request, cx),
            Phase::Preparing(_) => {} // asked when we lead
            Phase::Following if self.must_lead_for(cx.me) => self.campaign_if_fresh(cx),
            Phase::Following => {
                self.asked = true;
                self.send_guide(PeerMessage::ReadIndex { operation: request }, cx);
            }
        }
    }

    /// A member asks how far the log must be applied for its reads.
    pub(super) fn on_read_index(&mut self, from: Pid, request: OperationId, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &self.phase else {
            return match &self.phase {
                Phase::Following if self.must_lead_for(from) => self.campaign_if_fresh(cx),
                Phase::Following => self.refuse(from, Ballot::default(), cx),
                _ => {} // it will ask again
            };
        };
        // The slots from phase 1 may end with a change of members, and the new members may have chosen more slots since.
        if self.pending_change(leading).is_some() && !self.breaks(Mutant::ReadsDuringChange) {
            return; // asked again when it is chosen
        }
        let Phase::Leading(leading) = &mut self.phase else { return };
        let index = leading.read_barrier.max(self.replica.applied);
        let left = leading.lease_left(cx.now);
        let round = &mut leading.round;
        let has_lease = !left.is_zero() && !self.options.read_rounds;
        let is_sure = has_lease || self.mutant == Some(Mutant::ReadsUnconfirmed);
        if !is_sure && !round.waiting.contains(&(from, request)) && !round.askers.contains(&(from, request)) {
            round.waiting.push((from, request));
        }
        // A lease that is half over is renewed before it ends.
        let is_due = !is_sure || self.options.lease.is_some_and(|lease| left < lease.term / 2);
        if is_due && !round.is_open {
            self.open_round(cx);
        }
        if from.node != self.me {
            self.add_listener(from.node, cx);
        }
        if is_sure {
            self.send_read_index_reply(from, request, index, cx);
        }
    }

    /// Whether a quorum is bound to let nobody else lead.
    pub(super) fn leads_by_lease(&self, cx: &Context<'_, Self>) -> bool {
        matches!(&self.phase, Phase::Leading(leading) if !leading.lease_left(cx.now).is_zero())
    }

    /// Begins a round for all waiting requests. It replaces an open round, since a later round serves its requests too.
    pub(super) fn open_round(&mut self, cx: &mut Context<'_, Self>) {
        let term = self.wanted_term();
        let own = self.grant_lease(self.me, term, cx);
        let applied = self.replica.applied;
        let Phase::Leading(leading) = &mut self.phase else { return };
        let mut askers = mem::take(&mut leading.round.askers);
        askers.append(&mut leading.round.waiting);
        leading.round = Round {
            number: leading.round.number + 1,
            is_open: true,
            asked: cx.now,
            index: leading.read_barrier.max(applied),
            term,
            confirmed: BTreeMap::from([(self.me, own)]),
            askers,
            waiting: Vec::new(),
        };
        self.confirm_again(cx);
        self.close_round(cx);
    }

    /// Sends `Confirm` to the members that have not confirmed this round. Where a round may be long, the others get it as a heartbeat.
    pub(super) fn confirm_again(&mut self, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &self.phase else { return };
        let round = &leading.round;
        let is_due = |node: &&NodeId| !round.confirmed.contains_key(node) || (self.pace.is_some() && **node != self.me);
        for &node in self.replica.members.nodes().iter().filter(|_| round.is_open).filter(is_due) {
            let message = if round.term > self.fixed_term() {
                PeerMessage::Renew { ballot: leading.ballot, round: round.number, term: round.term }
            } else {
                PeerMessage::Confirm { ballot: leading.ballot, round: round.number }
            };
            cx.send_without(self.newer_than(0), cx.peer(node), message.into());
        }
    }

    /// A member says that we still lead, and that it has granted a lease of `term`.
    pub(super) fn on_confirmed(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        number: u64,
        term: Duration,
        cx: &mut Context<'_, Self>,
    ) {
        let Phase::Leading(leading) = &mut self.phase else { return };
        if leading.ballot != ballot {
            return;
        }
        if let Some(follower) = self.pace.as_mut().and_then(|pace| pace.followers.get_mut(&node)) {
            follower.confirmed_at = Some(cx.now);
            follower.confirmed_round = follower.confirmed_round.max(number);
        }
        if leading.round.number == number {
            leading.round.confirmed.insert(node, term);
            self.close_round(cx);
        }
    }

    fn close_round(&mut self, cx: &mut Context<'_, Self>) {
        let quorum = self.quorum();
        let counts_from_grant = self.breaks(Mutant::CountsLeaseFromGrant);
        let counts_on_wanted = self.breaks(Mutant::CountsOnWantedTerm);
        let members = self.replica.members.nodes();
        let Phase::Leading(leading) = &mut self.phase else { return };
        let round = &mut leading.round;
        let granted = || members.iter().filter_map(|node| round.confirmed.get(node).copied());
        if !round.is_open || granted().count() < quorum {
            return;
        }
        // Step 1 of `term`.
        let term = if counts_on_wanted { round.term } else { granted().fold(round.term, Duration::min) };
        round.is_open = false;
        let (asked, took) = (round.asked, cx.now - round.asked);
        let until = if counts_from_grant { cx.now + term } else { round.asked + term };
        leading.leased_until = leading.leased_until.max(Some(until));
        let was_hindered = self.was_hindered(asked) && !self.breaks(Mutant::CountsHinderedRounds);
        if let Some(pace) = self.pace.as_mut().filter(|_| !was_hindered) {
            pace.rounds.note(took);
        }
        self.tell_leads(until, cx);
        let is_next_due = self.pace.is_some() && took > self.fixed_term() / 3;
        let Phase::Leading(leading) = &mut self.phase else { return };
        let round = &mut leading.round;
        let (index, askers) = (round.index, mem::take(&mut round.askers));
        if !round.waiting.is_empty() || is_next_due {
            self.open_round(cx);
        }
        for (asker, request) in askers {
            self.send_read_index_reply(asker, request, index, cx);
        }
    }

    fn send_read_index_reply(&mut self, to: Pid, request: OperationId, index: u64, cx: &mut Context<'_, Self>) {
        if to == cx.me {
            return self.on_read_index_reply(request, index, cx);
        }
        cx.send_without(self.newer_than(index), to, PeerMessage::ReadIndexReply { operation: request, index }.into());
    }

    /// The leader says how far the log must be applied for our reads.
    pub(super) fn on_read_index_reply(&mut self, request: OperationId, index: u64, cx: &mut Context<'_, Self>) {
        self.asked = false;
        self.reads.on_answer(request, index);
        if let Some(next) = self.reads.next_request(|last| last) {
            self.request_read_index(next, cx);
        }
        self.answer_ready(cx);
    }

    /// Answers the reads whose index is applied now.
    pub(super) fn answer_ready(&mut self, cx: &mut Context<'_, Self>) {
        for read in self.reads.ready(self.replica.applied) {
            self.answer_read(read, cx);
        }
    }

    pub(super) fn answer_read(&self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        let answer = self.replica.machine.read(&read.query);
        let message = LocalMessage::ReadDone { operation: read.operation, answer };
        cx.send_without(self.newer_than(self.replica.applied), cx.own_client(), message.into());
    }
}
