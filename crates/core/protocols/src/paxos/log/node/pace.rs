//! Pace: a member of an observed log measures its links and disks, so that their speed decides how soon an answer comes and never whether.
//!
//! | who       | measures                              | and uses it for                                                   |
//! |-----------|---------------------------------------|-------------------------------------------------------------------|
//! | leader    | its rounds of `Confirm`               | the term of its lease (`term`)                                    |
//! | leader    | how long each member takes to vote    | when to send slots again; whether to hand over (`handover`)       |
//! | any       | its own syncs, by a message to itself | which term is on its disk; whether to hand over                   |
//! | follower  | the leader's silences                 | how long to wait for it (`observe`)                               |
//! | receiver  | how long a page of a snapshot takes   | when to ask for it again                                          |
//!
//! **Heartbeats wait for no vote.** `Confirm`, its answers and `Leads` depend on the promise and on the set of members, and on no other
//! record. `Pace::loose_count` counts the records since these last changed.
//!
//! **A backlog takes longer than a vote.** A member that returns gets many megabytes at once, about which the times of its earlier votes
//! say nothing. The leader allows time for their size, and meanwhile neither its alarm nor the member's `Nudge` makes it send them again.
//!
//! **An election takes as long as it needs.** A candidate repeats `Prepare` to all members, and a member that hears it does not campaign.
//! So nobody has to guess how long two syncs and a round trip take. The member repeats its `Promise`, which may be large, ever more seldom.

use alloc::collections::BTreeMap;
use core::time::Duration;

use quorate_model::time::Latency;
use quorate_model::{Context, Instant, Machine, NodeId};

use super::super::super::ballot::Ballot;
use super::super::leader::Phase;
use super::Node;
use super::handover::Handover;
use crate::operation::{LocalMessage, SyncTimer};

/// The longest pause before a member repeats its `Promise`.
const PROMISE_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time of a sync that takes less is of no interest.
const SYNC_QUICK: Duration = Duration::from_millis(10);

/// A member is expected to take at least this many bytes of a backlog in a millisecond.
const BACKLOG_BYTES_PER_MILLI: u64 = 4 << 10;

/// The most time that is allowed for a backlog after its last part was sent. A backlog that was lost is sent again this much later.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(1);

/// What a member has measured.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Pace {
    /// Our rounds of `Confirm`, until a quorum had answered.
    pub rounds: Latency,
    /// The pages of snapshots, and since when we wait for the next.
    pub pages: Latency,
    pub page_asked: Option<Instant>,
    /// The nodes that we send slots to, while we lead.
    pub followers: BTreeMap<NodeId, Follower>,
    /// Our own syncs, and how long the last one took unless it was quick.
    pub sync: SyncTimer,
    last_sync: Duration,
    /// The term that is on disk when the sync ends that is being timed.
    pub syncing_term: Duration,
    /// How many of our newest records change neither the promise nor the members.
    pub loose_count: usize,
    pub handover: Handover,
    /// The candidate that we promised last, until a leader is heard.
    pub candidate: Option<Candidate>,
    /// The ballot of the last leader that our client was told of.
    announced: Ballot,
}

/// How quick another node is, as the leader sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Follower {
    /// From sending a slot until the node holds it.
    votes: Latency,
    /// The longer of the two newest samples of `votes`.
    newest_votes: Duration,
    /// The slot that is being timed, and since when.
    timed: Option<(u64, Instant)>,
    /// Until when it may be busy with the backlog that we sent.
    busy_until: Instant,
    /// When it last answered a round, even an old one.
    pub confirmed_at: Option<Instant>,
    /// The newest round that it has answered.
    pub confirmed_round: u64,
}

/// A candidate that has our promise.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Candidate {
    ballot: Ballot,
    since: Instant,
    /// When we answer its `Prepare` again.
    answer_at: Instant,
}

impl Follower {
    /// Whether a vote of it has been timed in this lead. Until one has, all disks may be slow alike.
    pub fn is_measured(&self) -> bool {
        !self.newest_votes.is_zero()
    }

    /// How long its votes take now. Older samples do not count: under a slow leader, it would take long to push them out.
    pub fn vote_time(&self, now: Instant) -> Duration {
        let waited = self.timed.map_or(Duration::ZERO, |(_, since)| now - since);
        self.newest_votes.max(waited)
    }
}

impl<M: Machine> Node<M> {
    /// After each step: times our next sync and the members' votes, and lets our client retry at once when there is a new leader.
    pub(super) fn update_pace(&mut self, cx: &mut Context<'_, Self>) {
        let (term, term_max, followed) = (self.terms.recorded, self.term_max(), self.followed());
        let Some(pace) = &mut self.pace else { return };
        if let Some(sent) = pace.sync.begin(cx.now) {
            pace.syncing_term = term;
            cx.send(cx.me, LocalMessage::Synced { sent }.into());
        } else if let Some(sent) = pace.sync.repeat(term_max, cx.now) {
            cx.send(cx.me, LocalMessage::Synced { sent }.into());
        }
        let mut leader = followed.unwrap_or_default();
        if let Phase::Leading(leading) = &self.phase {
            leader = leading.ballot;
            for (node, peer) in &leading.peers {
                let follower = pace.followers.entry(*node).or_default();
                if let Some((_, since)) = follower.timed.take_if(|(slot, _)| *slot <= peer.held) {
                    follower.newest_votes = follower.votes.last().max(cx.now - since);
                    follower.votes.note(cx.now - since);
                }
                // A slot that we have not sent says nothing about the node: our probe of it may be waiting for our own disk.
                if let Some(sent) = peer.sent.filter(|sent| peer.held < *sent) {
                    follower.timed.get_or_insert((sent, cx.now));
                }
            }
        } else {
            pace.followers.clear();
        }
        if leader > pace.announced {
            pace.announced = leader;
            cx.send_without(pace.loose_count, cx.own_client(), LocalMessage::Moved.into());
        }
    }

    /// The records that we had appended at `since` are on disk.
    pub(super) fn on_synced(&mut self, since: Instant, cx: &mut Context<'_, Self>) {
        if let Some(pace) = &mut self.pace
            && let Some(took) = pace.sync.end(since, cx.now)
        {
            pace.last_sync = if took < SYNC_QUICK { Duration::ZERO } else { took };
            self.terms.synced = pace.syncing_term;
            let since = pace.sync.counted_from(since);
            self.judge_finished_sync(since, cx);
        }
    }

    /// How long its last sync took, and for how long the present one has lasted.
    #[must_use]
    pub fn sync_times(&self, now: Instant) -> (Duration, Duration) {
        let waited = |pace: &Pace| pace.sync.waiting_since().map_or(Duration::ZERO, |since| now - since);
        self.pace.as_ref().map(|pace| (pace.last_sync, waited(pace))).unwrap_or_default()
    }

    /// We have sent `node` a backlog of this weight: slots that it did not get when they were ordered.
    pub(super) fn note_backlog(&mut self, node: NodeId, weight: usize, now: Instant) {
        let takes = Duration::from_millis(weight as u64 / BACKLOG_BYTES_PER_MILLI);
        if let Some(pace) = self.pace.as_mut().filter(|_| !takes.is_zero()) {
            let follower = pace.followers.entry(node).or_default();
            follower.busy_until = (follower.busy_until.max(now) + takes).min(now + BACKLOG_TIME_MAX);
        }
    }

    /// Whether we lead, and `node` may still be busy with a backlog that it has not acknowledged.
    pub(super) fn is_catching_up(&self, node: NodeId, now: Instant) -> bool {
        let (Some(pace), Phase::Leading(leading)) = (&self.pace, &self.phase) else { return false };
        let is_awaited = leading.peers.get(&node).is_some_and(|peer| peer.sent.is_some() && !peer.in_flight.is_empty());
        is_awaited && pace.followers.get(&node).is_some_and(|follower| now < follower.busy_until)
    }

    /// Whether the votes of `node` may still be on their way, so that it is too early to send it the slots again.
    pub(super) fn is_in_time(&self, node: NodeId, now: Instant) -> bool {
        let Some(follower) = self.pace.as_ref().and_then(|pace| pace.followers.get(&node)) else { return false };
        follower.timed.is_none_or(|(_, since)| now - since < self.overdue_after(&follower.votes))
            || self.is_catching_up(node, now)
    }

    /// How long to wait for an answer with this latency before we ask again.
    pub(super) fn overdue_after(&self, latency: &Latency) -> Duration {
        latency.overdue_after().min(self.term_max()).max(self.options.retry_after)
    }

    /// We have promised `ballot`, whose candidate asks for the first time or again. Waits for it, and returns whether to answer.
    pub(super) fn note_candidate(&mut self, ballot: Ballot, now: Instant) -> bool {
        let Some(pace) = &mut self.pace else {
            self.restart_wait();
            return true;
        };
        let known = pace.candidate.filter(|candidate| candidate.ballot == ballot);
        let candidate = pace.candidate.insert(known.unwrap_or(Candidate { ballot, since: now, answer_at: now }));
        let waited = now - candidate.since;
        let answers = now >= candidate.answer_at;
        if answers {
            candidate.answer_at = now + waited.min(PROMISE_PAUSE_MAX);
        }
        self.restart_wait();
        answers
    }
}
