//! As a candidate: phase 1, once for all slots.
//!
//! A member tries to lead when it gets a request and knows no leader, or when the leader does not answer in time. Only an observed log
//! (`observe`) has heartbeats. Any other log is silent while it is idle, and notices a failed leader at the next request. A refused
//! candidate waits for its rival to lead, for a random time that grows with each attempt, and then tries again.

use alloc::collections::BTreeMap;
use alloc::vec;
use core::mem;

use quorate_model::{Context, Machine, NodeId, Pid, Service};

use super::super::super::ballot::Ballot;
use super::super::leader::{Phase, Preparing, Proposals};
use super::super::message::{Order, PeerMessage, Votes};
use super::{Mutant, Node};
use crate::operation::{Entry, OperationState};

impl<M: Machine> Node<M> {
    /// Handles a request to order `entry`.
    pub(super) fn on_propose(&mut self, from: Pid, entry: Entry<Order<M::Command>>, cx: &mut Context<'_, Self>) {
        let is_forwarded = from.service != Service::Client;
        if !is_forwarded {
            self.client_epoch = entry.operation.epoch;
        }
        match self.replica.sessions.known(entry.operation) {
            OperationState::Applied(Some(outcome)) if !is_forwarded => {
                return self.send_applied(vec![(entry.operation, outcome.clone().answer())], cx);
            }
            OperationState::Applied(_) | OperationState::Over
                if is_forwarded && !self.breaks(Mutant::ForgetsSessions) =>
            {
                return self.on_nudge(from, self.replica.applied, cx); // its own member answers, once it knows
            }
            OperationState::Applied(None) if !self.breaks(Mutant::ForgetsSessions) => {
                // The operation was applied in a snapshot, whose sender had not kept the answer.
                return self.send_applied(vec![(entry.operation, None)], cx);
            }
            OperationState::Over if !self.breaks(Mutant::ForgetsSessions) => return, // it was answered
            _ => {}
        }
        let must_lead = self.must_lead_for(from);
        match &self.phase {
            Phase::Leading(_) => {
                self.queue(entry);
                if is_forwarded {
                    self.add_listener(from.node, cx);
                }
                self.order(cx);
            }
            Phase::Preparing(_) => self.queue(entry),
            Phase::Following if must_lead => {
                self.campaign_if_fresh(cx);
                self.queue(entry); // dropped if a lease forbids the campaign; the client retries
                self.order(cx);
            }
            Phase::Following if is_forwarded => self.refuse(from, Ballot::default(), cx),
            Phase::Following => {
                self.asked = true;
                self.send_guide(PeerMessage::Propose { entry }, cx);
            }
        }
    }

    /// Whether we must lead to serve `asker`. We are a member, and either know no leader, or the request comes from the leader that we
    /// know, which therefore no longer leads.
    pub(super) fn must_lead_for(&self, asker: Pid) -> bool {
        self.is_member() && self.guide().is_none_or(|guide| guide == asker.node)
    }

    /// Campaigns at once, unless we have tried since we last heard from a leader. Then we wait for the alarm, or two candidates under load
    /// would refuse each other for ever.
    pub(super) fn campaign_if_fresh(&mut self, cx: &mut Context<'_, Self>) {
        if self.attempts == 0 && !self.stands_aside(cx.now) {
            self.campaign(cx);
            self.campaign_after_grant(cx);
        } else {
            self.behind = true;
        }
    }

    /// Tries to lead, in a ballot above all that we know of.
    pub(super) fn campaign(&mut self, cx: &mut Context<'_, Self>) {
        if self.may_not_promise(self.me, cx) || !(self.has_space() || self.is_alone()) {
            self.behind = true; // try again later
            return;
        }
        self.attempts = self.attempts.saturating_add(1);
        if let Some(pace) = &mut self.pace {
            pace.candidate = None;
        }
        (self.asked, self.behind) = (false, false); // clients retry their open requests
        let ballot = self.highest().next_of(self.me);
        let proposals = match mem::replace(&mut self.phase, Phase::Following) {
            Phase::Leading(leading) => leading.proposals.for_next_ballot(),
            _ => Proposals::new(),
        };
        self.promise(ballot, cx); // the promise is durable, so no ballot is begun twice
        self.begin_phase_one(ballot, proposals, 0, cx);
    }

    /// Whether one message cannot catch up a node that has applied the log up to `applied`: it lacks slots that we have forgotten, or that
    /// former members decided, or too many. Our votes beyond the chosen slots are at most one window.
    pub(super) fn lags_too_far(&self, applied: u64) -> bool {
        let mut weight = 0;
        applied < self.acceptor.base().max(self.replica.members.since())
            || self.applied_after(applied).any(|(_, item)| {
                weight += Self::weight(item);
                weight > self.options.told_weight_max
            })
    }

    /// Handles a candidate that lags too far for a promise. We try to lead and catch it up. If we cannot lead, we offer it a snapshot.
    pub(super) fn lead_instead(&mut self, candidate: Pid, ballot: Ballot, cx: &mut Context<'_, Self>) {
        if !self.is_member() || !self.has_space() {
            return self.offer(candidate, cx);
        }
        self.seen = self.seen.max(ballot);
        self.campaign_if_fresh(cx);
    }

    /// Begins phase 1 of `ballot` with the current members, for the first time or after a change. The ballot has had `round_count` rounds
    /// of `Confirm`, whose answers may still arrive.
    pub(super) fn begin_phase_one(
        &mut self,
        ballot: Ballot,
        proposals: Proposals<M::Command>,
        round_count: u64,
        cx: &mut Context<'_, Self>,
    ) {
        if let Some(pace) = &mut self.pace {
            pace.loose_count = 0; // a change of members counts only when our vote for it is on disk
        }
        let applied = self.replica.applied;
        let recovered = self.acceptor.after(applied).map(|(slot, vote)| (slot, vote.clone())).collect();
        let promises = BTreeMap::from([(self.me, applied)]);
        self.phase = Phase::Preparing(Preparing { ballot, promises, recovered, proposals, round_count });
        self.ask_for_promises(cx);
    }

    /// Sends `Prepare` to the members that have not promised, and to the others as a heartbeat (`pace`). After a change of members, the
    /// promises that we have may already be a quorum.
    pub(super) fn ask_for_promises(&mut self, cx: &mut Context<'_, Self>) {
        let Phase::Preparing(preparing) = &self.phase else { return };
        let message = PeerMessage::Prepare { ballot: preparing.ballot, applied: self.replica.applied };
        for &node in self.replica.members.nodes().iter().filter(|_| self.is_member()) {
            if !preparing.promises.contains_key(&node) || (self.pace.is_some() && node != self.me) {
                cx.send(cx.peer(node), message.clone().into());
            }
        }
        self.lead_if_promised(cx);
    }

    /// Stops the campaign, because we are not a member. `recall` relies on only members leading. We keep nudging the members, which may not
    /// know that they are members, until one of them leads.
    fn step_down(&mut self, cx: &mut Context<'_, Self>) {
        self.phase = Phase::Following;
        self.behind = true;
        self.nudge(cx);
    }

    /// A member promises.
    pub(super) fn on_promise(
        &mut self,
        member: NodeId,
        ballot: Ballot,
        applied: u64,
        votes: Votes<M::Command>,
        cx: &mut Context<'_, Self>,
    ) {
        let Phase::Preparing(preparing) = &mut self.phase else { return }; // phase 1 is over
        if ballot != preparing.ballot {
            return; // of an attempt that is over
        }
        preparing.promises.insert(member, applied);
        for (slot, vote) in votes {
            preparing.recover(slot, vote);
        }
        self.lead_if_promised(cx);
    }

    fn lead_if_promised(&mut self, cx: &mut Context<'_, Self>) {
        if matches!(self.phase, Phase::Preparing(_)) && !self.is_member() {
            return self.step_down(cx);
        }
        let Phase::Preparing(preparing) = &self.phase else { return };
        if self.awaits_copy() {
            return; // asked again when it is durable
        }
        if !self.may_change_members(cx.now) && preparing.recovered.values().any(|vote| vote.item.changes_members()) {
            return; // step 5 of `term`; tried again at the alarm
        }
        let members = self.replica.members.nodes();
        let promised = members.iter().filter(|node| preparing.promises.contains_key(node)).count();
        if promised < self.quorum() {
            return;
        }
        if let Phase::Preparing(preparing) = mem::replace(&mut self.phase, Phase::Following) {
            self.lead(preparing, cx);
        }
    }

    /// Another node knows a ballot above ours, or above that of the node that we asked.
    pub(super) fn on_refused(&mut self, ballot: Ballot, higher: Ballot, cx: &mut Context<'_, Self>) {
        let is_news = higher > self.highest();
        self.seen = self.seen.max(higher);
        match self.phase.ballot() {
            // No other node can lead during our lease, so the higher ballot is a failed attempt. We outbid it at once, to avoid a stall.
            Some(ours) if ours == ballot && higher > ours && self.leads_by_lease(cx) => self.campaign(cx),
            Some(ours) if ours == ballot && higher > ours => {
                self.phase = Phase::Following;
                self.behind = true;
                self.nudge(cx);
            }
            None if is_news && self.behind => self.nudge(cx),
            _ => {} // of a ballot that is over
        }
    }
}
