//! Handover: a leader whose disk stays far slower than the others' lets a quick member lead, since every write waits for the leader's disk.
//!
//! | at     | event                                          | does                                    | sends                      |
//! |--------|------------------------------------------------|-----------------------------------------|----------------------------|
//! | leader | its syncs were far slower for two seconds      | stops leading, and stands aside         | the quickest member: Nudge |
//! | leader | StepAside, from its node                       | the same                                | the same                   |
//! | member | Nudge, from the leader                         | campaigns as soon as its grant has ended | members: Prepare          |
//!
//! A leader compares its syncs with the time in which the others vote. It stays unless a majority without it is far quicker, so nothing
//! moves when all disks are slow or when the majority needs the leader's disk anyway. A member that stands aside campaigns only when
//! nobody else has led for long. Nothing moves the lead back to a member that has recovered, so the lead does not flap.
//!
//! The leader cannot give up its lease, since its observer has been told of it. So nobody leads until the lease has ended.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.10 (leadership transfer).

use core::time::Duration;

use quorate_model::{Context, Instant, Machine, NodeId};

use super::super::leader::Phase;
use super::super::message::PeerMessage;
use super::pace::Follower;
use super::{Mutant, Node};
use crate::operation::slow_sync_limit;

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
}

impl<M: Machine> Node<M> {
    /// Whether we leave it to the others to lead.
    pub(super) fn stands_aside(&self, now: Instant) -> bool {
        self.pace.as_ref().is_some_and(|pace| now < pace.handover.aside_until)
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
        if !self.is_far_slower(cx.now - since, cx.now) {
            return false;
        }
        let slow_since = self.pace.as_mut().map(|pace| *pace.handover.slow_since.get_or_insert(since));
        if slow_since.is_some_and(|since| cx.now - since >= SLOW_FOR) && !self.breaks(Mutant::LeadsThoughSlow) {
            self.step_aside(cx);
        }
        true
    }

    /// Whether a majority without us syncs far sooner than in `took`.
    fn is_far_slower(&self, took: Duration, now: Instant) -> bool {
        let Some(pace) = &self.pace else { return false };
        let round_trip = pace.rounds.usual();
        let is_quick = |(_, follower): &(NodeId, &Follower)| {
            took > slow_sync_limit(follower.vote_time(now).saturating_sub(round_trip), round_trip)
        };
        self.responsive(now).filter(is_quick).count() >= self.quorum()
    }

    /// The other members that have answered a round lately. None, unless we lead.
    fn responsive(&self, now: Instant) -> impl Iterator<Item = (NodeId, &Follower)> {
        let followers = self.pace.iter().flat_map(|pace| &pace.followers);
        let answers = move |follower: &Follower| follower.confirmed_at.is_some_and(|at| now - at <= self.fixed_term());
        let members = followers.filter(|(node, _)| self.replica.members.contains(**node));
        members.filter(move |(_, follower)| answers(follower)).map(|(node, follower)| (*node, follower))
    }

    /// Lets the quickest member lead, if we lead and another member answers. A member that does not lead only stands aside.
    pub(super) fn step_aside(&mut self, cx: &mut Context<'_, Self>) {
        let quickest = self.responsive(cx.now).min_by_key(|(_, follower)| follower.vote_time(cx.now));
        let heir = quickest.map(|(node, _)| node);
        match (&self.phase, heir) {
            (Phase::Leading(_), Some(heir)) => {
                let message = PeerMessage::Nudge { applied: self.replica.applied };
                cx.send_without(self.newer_than(0), cx.peer(heir), message.into());
                self.stand_aside(cx.now);
            }
            (Phase::Following, _) if !self.is_alone() => self.stand_aside(cx.now),
            _ => {} // nobody else can lead now
        }
    }

    /// Stops leading, and leaves the next election to the others.
    pub(super) fn stand_aside(&mut self, now: Instant) {
        let Some(pace) = &mut self.pace else { return };
        pace.handover = Handover { slow_since: None, aside_until: now + ASIDE_FOR };
        if matches!(self.phase, Phase::Leading(_)) {
            self.phase = Phase::Following;
            self.behind = true;
        }
    }
}
