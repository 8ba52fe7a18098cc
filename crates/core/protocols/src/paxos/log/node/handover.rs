//! Handover: a leader through which work does not get lets another member lead, since every write waits for the leader's disk and links.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | leader | a sync hangs, or its syncs were far slower for two seconds | stops leading, and stands aside | members: HandOver, or the heir: Nudge |
//! | leader | its links to a majority begin to lose messages | the same | the same |
//! | leader | its node is stopping, or says StepAside | the same | the same |
//! | member | HandOver | its grant is the heir's; the heir campaigns | members: Prepare |
//! | heir | Nudge, from the leader | campaigns as soon as its grant has ended | members: Prepare |
//! | member | a claim to lead or a refusal, from a node that it does not reach well | ignores it, if it reaches a majority without that node | |
//!
//! A leader compares its syncs with the time in which the others vote. It stays unless a majority without it is far quicker, so nothing
//! moves when all disks are slow or when the majority needs the leader's disk anyway. A member that stands aside campaigns only when
//! nobody else has led for long. Nothing moves the lead back to a member that has recovered, so the lead does not flap.
//!
//! **Why a grant may pass to the heir.**
//! 1. The leader has stopped leading before it sends `HandOver`, and never leads in that ballot again. So it answers no more reads under the
//!    lease, and it tells its observer that the lease is over.
//! 2. A member passes on only a grant of that ballot: it has promised any later ballot before it has granted a lease in it.
//! 3. The leader's own grant passes too, so it does not lead again while its observer may still count on the old lease.
//!
//! A swami has granted leases of its own under the lease of the `_system` log. So that log's leader sends `Nudge`, and nobody leads until its
//! lease has ended. If that lease is longer than the fixed term, a leader that is not stopping first lets it run down, and serves meanwhile.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.10 (leadership transfer).

use core::cmp::Reverse;
use core::time::Duration;

use quorate_model::{Context, Feature, Instant, Machine, NodeId};

use super::super::super::ballot::Ballot;
use super::super::leader::Phase;
use super::super::message::PeerMessage;
use super::pace::Follower;
use super::{Mutant, Node};
use crate::operation::{Condition, hanging_sync_limit, slow_sync_limit};

/// How long all syncs have to be far slower. A shorter spell costs less than an election.
const SLOW_FOR: Duration = Duration::from_secs(2);

/// How long a member stands aside.
const ASIDE_FOR: Duration = Duration::from_secs(10);

/// What a member knows about its own slowness.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Handover {
    /// When the first began of an unbroken series of syncs that were far slower.
    slow_since: Option<Instant>,
    aside_until: Instant,
    /// When the links to a majority were last known to be in trouble.
    hindered_at: Option<Instant>,
    /// The last ballot whose leader has given up its lease.
    given_up: Option<Ballot>,
    /// The ballot in which we lead only until our lease has run down.
    ending: Option<Ballot>,
}

impl<M: Machine> Node<M> {
    /// Whether we leave it to the others to lead.
    pub(super) fn stands_aside(&self, now: Instant) -> bool {
        self.pace.as_ref().is_some_and(|pace| now < pace.handover.aside_until)
    }

    /// The host tells the condition of the node. A swami still has to give up the places of a stopping node, so a lease that cannot be
    /// released waits for `StepAside`.
    pub(super) fn on_condition(&mut self, condition: Condition, cx: &mut Context<'_, Self>) {
        let (begins_to_stop, shunned) = (condition.is_stopping && !self.condition.is_stopping, self.shuns_leader());
        let (was_hindered, was_strained) = (self.is_hindered(), self.is_strained());
        let has_worked = self.is_leader_at_work(cx) && !self.is_called();
        self.condition = condition;
        if let Some(pace) = self.pace.as_mut().filter(|_| was_hindered) {
            pace.handover.hindered_at = Some(cx.now);
        }
        if begins_to_stop && self.options.releases_lease && !self.breaks(Mutant::LeadsThoughStopping) {
            self.step_aside(cx);
        }
        if self.is_strained() && !was_strained && matches!(self.phase, Phase::Leading(_)) {
            self.step_aside(cx);
        }
        if self.shuns_leader() != shunned || (has_worked && !self.is_leader_at_work(cx)) {
            self.restart_wait();
        }
    }

    /// Whether we reach a majority of the members well.
    fn reaches_quorum(&self) -> bool {
        let reached = self.replica.members.nodes().iter().filter(|node| !self.condition.reach.unreached.contains(node));
        reached.count() >= self.quorum()
    }

    /// The same, if a mesh says so.
    pub(super) fn is_sure_of_quorum(&self) -> bool {
        self.condition.reach.overdue.is_some() && self.reaches_quorum()
    }

    /// Whether our links to a majority are late, or lose messages.
    fn is_hindered(&self) -> bool {
        let reach = &self.condition.reach;
        let is_well =
            |node: &&NodeId| !reach.unreached.iter().chain(reach.overdue.iter().flatten()).any(|it| it == *node);
        self.replica.members.nodes().iter().filter(is_well).count() < self.quorum()
    }

    /// Whether our own links to a majority lose messages. The others need longer to find that out, since each first tries the links of all.
    fn is_strained(&self) -> bool {
        let sound = self.replica.members.nodes().iter().filter(|node| !self.condition.reach.strained.contains(node));
        sound.count() < self.quorum() && !self.breaks(Mutant::LeadsThoughStrained)
    }

    /// Whether our links may have delayed a round that began at `since`. Such a round does not lengthen the lease, for which the others would have to
    /// wait before they can do without us.
    pub(super) fn was_hindered(&self, since: Instant) -> bool {
        self.is_hindered() || self.pace.as_ref().is_some_and(|pace| pace.handover.hindered_at >= Some(since))
    }

    /// Whether we reach a majority well, and not `node`.
    pub(super) fn shuns(&self, node: NodeId) -> bool {
        self.condition.reach.unreached.contains(&node)
            && self.reaches_quorum()
            && !self.breaks(Mutant::FollowsUnreached)
    }

    pub(super) fn shuns_leader(&self) -> bool {
        self.followed().is_some_and(|ballot| self.shuns(ballot.node))
    }

    /// Whether the leader is silent only because its loop is at work.
    pub(super) fn is_leader_at_work(&self, cx: &Context<'_, Self>) -> bool {
        let works = |ballot: Ballot| self.condition.reach.working.contains(&(ballot.node, cx.me.shard));
        self.followed().is_some_and(|ballot| works(ballot) && !self.is_given_up(ballot)) && !self.shuns_leader()
    }

    /// A sync that began at `since` has ended.
    pub(super) fn judge_finished_sync(&mut self, since: Instant, cx: &mut Context<'_, Self>) {
        if !self.judge_sync(since, cx)
            && let Some(pace) = &mut self.pace
        {
            pace.handover.slow_since = None;
        }
    }

    /// Returns whether the sync that began at `since` is far slower already, and hands over if that has gone on for too long.
    pub(super) fn judge_sync(&mut self, since: Instant, cx: &mut Context<'_, Self>) -> bool {
        if !self.is_far_slower(cx.now - since, slow_sync_limit, cx.now) {
            return false;
        }
        let slow_since = self.pace.as_mut().map(|pace| *pace.handover.slow_since.get_or_insert(since));
        let is_sustained = slow_since.is_some_and(|since| cx.now - since >= SLOW_FOR);
        let took = cx.now - since;
        let hangs = took >= self.options.patience_min && self.is_far_slower(took, hanging_sync_limit, cx.now);
        if (is_sustained || hangs) && !self.breaks(Mutant::LeadsThoughSlow) {
            self.step_aside(cx);
        }
        true
    }

    /// Whether a majority without us syncs far sooner than in `took`, by a `limit` of their syncs and the round trip.
    fn is_far_slower(&self, took: Duration, limit: fn(Duration, Duration) -> Duration, now: Instant) -> bool {
        let Some(pace) = &self.pace else { return false };
        let round_trip = pace.rounds.usual();
        let is_quick = |(_, follower): &(NodeId, &Follower)| {
            took > limit(follower.vote_time(now).saturating_sub(round_trip), round_trip)
        };
        let quick = || self.responsive(now).filter(is_quick);
        let is_known = quick().any(|(_, follower)| follower.is_measured()) || self.breaks(Mutant::TrustsUntimed);
        quick().count() >= self.quorum() && is_known
    }

    /// The other members that have answered a round lately. None, unless we lead.
    fn responsive(&self, now: Instant) -> impl Iterator<Item = (NodeId, &Follower)> {
        let followers = self.pace.iter().flat_map(|pace| &pace.followers);
        let answers = move |follower: &Follower| follower.confirmed_at.is_some_and(|at| now - at <= self.fixed_term());
        let members = followers.filter(|(node, _)| self.replica.members.contains(**node));
        members.filter(move |(_, follower)| answers(follower)).map(|(node, follower)| (*node, follower))
    }

    /// Lets the most advanced member lead, if we lead and another member answers. A member that does not lead only stands aside.
    pub(super) fn step_aside(&mut self, cx: &mut Context<'_, Self>) {
        match (&self.phase, self.heir(cx.now)) {
            (Phase::Leading(leading), Some(heir)) if self.options.releases_lease && Feature::Mesh.is_on(self.level) => {
                self.hand_over(leading.ballot, heir, cx);
            }
            (Phase::Leading(leading), Some(_))
                if !self.has_short_lease(cx.now)
                    && !self.condition.is_stopping
                    && !self.breaks(Mutant::LeavesLongLease) =>
            {
                self.pace.iter_mut().for_each(|pace| pace.handover.ending = Some(leading.ballot));
            }
            (Phase::Leading(_), Some(heir)) => {
                let message = PeerMessage::Nudge { applied: self.replica.applied };
                cx.send_without(self.newer_than(0), cx.peer(heir), message.into());
                self.stand_aside(cx.now);
            }
            (Phase::Following, _) if !self.is_alone() => self.stand_aside(cx.now),
            _ => {} // nobody else can lead now
        }
    }

    /// Whether we lead only until our lease has run down.
    pub(super) fn is_ending(&self) -> bool {
        self.pace.as_ref().and_then(|pace| pace.handover.ending).is_some_and(|it| self.phase.ballot() == Some(it))
    }

    fn heir(&self, now: Instant) -> Option<NodeId> {
        let Phase::Leading(leading) = &self.phase else { return None };
        let rank = |(node, follower): &(NodeId, &Follower)| {
            let held = leading.peers.get(node).map(|peer| peer.held);
            (self.condition.reach.unreached.contains(node), Reverse(held), follower.vote_time(now))
        };
        self.responsive(now).min_by_key(rank).map(|(node, _)| node)
    }

    fn hand_over(&mut self, ballot: Ballot, heir: NodeId, cx: &mut Context<'_, Self>) {
        if !self.breaks(Mutant::LeadsAfterHandOver) {
            self.stand_aside(cx.now); // step 1
            self.tell_lead_is_over(cx);
            self.on_hand_over(self.me, ballot, heir, cx); // step 3
        }
        for &node in self.replica.members.nodes().iter().filter(|node| **node != self.me) {
            cx.send_without(self.newer_than(0), cx.peer(node), PeerMessage::HandOver { ballot, heir }.into());
        }
    }

    /// The leader of `ballot` has given up its lease.
    pub(super) fn on_hand_over(&mut self, from: NodeId, ballot: Ballot, heir: NodeId, cx: &mut Context<'_, Self>) {
        if ballot != self.acceptor.promised() || ballot.node != from {
            return; // step 2
        }
        if let Some(pace) = &mut self.pace {
            pace.handover.given_up = Some(ballot);
        }
        if let Some(grant) = self.grant.as_mut().filter(|grant| grant.holder == Some(from)) {
            grant.holder = Some(heir);
        }
        if heir == self.me && self.is_member() && matches!(self.phase, Phase::Following) {
            self.campaign(cx); // even if we stand aside: nobody else may lead now
        }
    }

    /// Whether the leader of `ballot` has given up its lease. A request that `HandOver` has overtaken must not take the grant back from the heir.
    pub(super) fn is_given_up(&self, ballot: Ballot) -> bool {
        self.pace.as_ref().is_some_and(|pace| pace.handover.given_up == Some(ballot))
    }

    /// Stops leading, and leaves the next election to the others.
    pub(super) fn stand_aside(&mut self, now: Instant) {
        let Some(pace) = &mut self.pace else { return };
        pace.handover = Handover { slow_since: None, aside_until: now + ASIDE_FOR, ..pace.handover };
        if matches!(self.phase, Phase::Leading(_)) {
            self.phase = Phase::Following;
            self.behind = true;
        }
    }
}
