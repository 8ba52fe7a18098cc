//! An observed log has a leader even without requests. Each member tells an *observer* on its node while it leads, so that the observer can
//! act under the leader's lease.
//!
//! | at       | event                                       | does          | sends            |
//! |----------|---------------------------------------------|---------------|------------------|
//! | follower | no leader and no candidate for its patience | tries to lead | members: Prepare |
//! | leader   | alarm, every third of the term              | opens a round | members: Confirm |
//! | leader   | Confirmed, quorum                           |               | observer: Leads  |
//!
//! This needs no disk writes: a round only checks the members' promises.
//!
//! **What the observer may rely on.** `Leads` carries a time on this node's clock. No other member leads before that time, even if `Leads`
//! arrives late and this member has stopped leading. (Where a leader may release its lease, the observer must also see that this member
//! still leads: `handover`.)
//! 1. A quorum has granted the lease. Each member counts from the arrival of the request, and adds the possible clock drift. The leader
//!    counts from before it sent the request ([`super::super::lease`]).
//! 2. A change of members voids the grants, because the old members no longer decide. So the next leader sends `Leads` only when a whole
//!    lease has passed since it learned of the change. That is enough, because the last round that counts under the old members began
//!    before the change was chosen: a leader that has proposed a change, its own or one from phase 1, sends no `Leads` until it knows the
//!    outcome. A member that restarts waits just as long before it promises anything.
//!
//! **When a follower tries to lead.** No candidate can win while a quorum is bound by its grants, and all members gave their last grants at
//! about the same time. So a follower waits until its own grant ends, and then for a short random time. Usually one follower is first. If
//! two collide, the higher ballot wins with the other's promise. A member whose grant lasts a little longer does not answer, and the
//! candidate soon asks again. After a failed attempt a candidate backs off as in any log (`campaign`). A follower that stood still
//! itself first reads the messages that came meanwhile, and none tries while the mesh says that the leader is at work.
//!
//! Source: Gray and Cheriton, "Leases", SOSP 1989.

use alloc::boxed::Box;
use core::mem;
use core::ops::Range;
use core::time::Duration;

use quorate_model::time::Punctuality;
use quorate_model::{Context, Instant, Machine, Pid};

use super::super::super::ballot::Ballot;
use super::super::leader::Phase;
use super::super::message::Timer;
use super::{Mutant, Node, Waiting};
use crate::operation::LocalMessage;

/// The random delay before the first attempt to lead is at most the patience divided by this.
const CHANCE: u32 = 8;

/// A candidate repeats `Prepare` after the usual pause divided by this.
const SOONER: u32 = 4;

/// The observer, and the state that we keep for it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Observer {
    pid: Pid,
    /// Whether we led after the last step.
    leads: bool,
    /// The slot of the last change of members that we noticed, and when we noticed it, if that was in this epoch.
    since: u64,
    changed: Option<Instant>,
    /// The leader that was heard last, and how punctual it is.
    leader: Option<(Ballot, Punctuality)>,
    /// Why we wait for a leader, and when that wait ends at the latest. Only a member that measures (`pace`) keeps them.
    wait: Wait,
    due: Option<Instant>,
}

/// Why a follower waits before it tries to lead.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Wait {
    /// The leader may only be slow.
    Patient,
    /// The leader has given up, and only our grant holds us back.
    Called,
    /// Our patience ended while we stood still.
    Awoken,
}

impl<M: Machine> Node<M> {
    /// Tells `observer`, a process on this node, while this member leads. Either all members of a log are observed, or none.
    ///
    /// # Panics
    /// If the log has no leases. Without a lease, a member cannot know that it still leads.
    #[must_use]
    pub fn observed_by(mut self, observer: Pid) -> Self {
        assert!(self.options.lease.is_some(), "an observed log needs leases");
        let wait = Wait::Patient;
        self.observer =
            Some(Observer { pid: observer, leads: false, since: 0, changed: None, leader: None, wait, due: None });
        self.pace = self.options.patience_max.map(|_| Box::default());
        self
    }

    /// Notes the replayed members, so that they do not count as a new change.
    pub(super) fn observe_start(&mut self) {
        let since = self.replica.members.since();
        if let Some(observer) = &mut self.observer {
            observer.since = since;
        }
    }

    /// Restarts the wait for a leader, because a node leads or is about to. A member that recalls keeps its alarm. Otherwise it would only
    /// ever ask the leader and never finish, and the next member in that state would stop the log.
    pub(super) fn restart_wait(&mut self) {
        if let Some(observer) = &mut self.observer {
            observer.wait = Wait::Patient;
        }
        if self.observer.is_some() && self.waiting == Some(Waiting::Leader) && !self.is_amnesic() {
            self.waiting = None;
        }
    }

    /// Notes a message from the leader of `ballot`, and restarts the wait. If that leader has called us to lead, its call has overtaken
    /// the message, and still holds.
    pub(super) fn note_leader(&mut self, ballot: Ballot, now: Instant) {
        let is_called = self.is_called() && !self.breaks(Mutant::ForgetsCall);
        self.restart_wait();
        let (Some(observer), Some(pace)) = (&mut self.observer, &mut self.pace) else { return };
        pace.candidate = None;
        match &mut observer.leader {
            Some((known, punctuality)) if *known == ballot => {
                punctuality.hear(now);
                observer.wait = if is_called { Wait::Called } else { Wait::Patient };
            }
            leader => *leader = Some((ballot, Punctuality::first_heard(now))),
        }
    }

    /// Whether the leader has given up, and asked us to lead.
    pub(super) fn is_called(&self) -> bool {
        self.observer.is_some_and(|observer| observer.wait == Wait::Called)
    }

    /// The ballot of the leader that was heard last, in a log that measures.
    pub(super) fn followed(&self) -> Option<Ballot> {
        self.observer.as_ref()?.leader.map(|(ballot, _)| ballot)
    }

    /// We are asked to lead. If our grant forbids that, we try as soon as it has ended.
    pub(super) fn campaign_after_grant(&mut self, cx: &Context<'_, Self>) {
        let is_bound = self.pace.is_some() && self.may_not_promise(self.me, cx);
        if let Some(observer) = self.observer.as_mut().filter(|observer| is_bound && observer.wait != Wait::Called) {
            observer.wait = Wait::Called;
            self.waiting = None;
        }
    }

    /// Sets the alarm at which we try to lead, after the patience has doubled `doublings` times.
    pub(super) fn await_leader(&mut self, doublings: u32, cx: &mut Context<'_, Self>) {
        let wait = self.wait_for_leader(doublings, cx.now);
        if let (Some(observer), Some(_)) = (&mut self.observer, &self.pace) {
            observer.due = Some(cx.now + wait.end);
        }
        cx.set(Timer::Retry, wait);
    }

    /// The alarm rang. Returns whether it is so late that we stood still, and have not yet waited once more for that reason.
    pub(super) fn end_wait(&mut self, now: Instant) -> bool {
        let late_after = self.options.retry_after / SOONER;
        let Some(observer) = &mut self.observer else { return false };
        let is_late = observer.due.take().is_some_and(|due| now > due + late_after);
        let was_patient = mem::replace(&mut observer.wait, Wait::Patient) == Wait::Patient;
        let waits_again = is_late && was_patient && matches!(self.phase, Phase::Following);
        if waits_again {
            observer.wait = Wait::Awoken;
        }
        waits_again
    }

    /// The range of the random wait before we try to lead.
    fn wait_for_leader(&self, doublings: u32, now: Instant) -> Range<Duration> {
        let patience = self.patience() * (1 << doublings);
        let Some(observer) = &self.observer else { return patience..patience * 2 };
        if !self.is_member() && self.pace.is_some() {
            return self.options.patience..self.options.patience * 2; // it only asks again, which no grant forbids
        }
        let granted = self.grant.map_or(Duration::ZERO, |grant| grant.until - now);
        let has_promised = self.pace.as_ref().is_none_or(|pace| pace.candidate.is_some());
        let least = match observer.wait {
            Wait::Called => return granted..granted + self.options.retry_after / CHANCE,
            Wait::Awoken => return self.options.retry_after / 2..self.options.retry_after,
            // The others wait for the longest patience at most.
            Wait::Patient if self.stands_aside(now) => {
                patience.max(granted) + self.options.patience_max.unwrap_or_default()
            }
            Wait::Patient if doublings > 0 => return patience..patience * 2,
            Wait::Patient if self.shuns_leader() && (!has_promised || self.breaks(Mutant::HurriesPastCandidate)) => {
                let silence = observer.leader.map_or(Duration::ZERO, |(_, leader)| now - leader.heard());
                patience.saturating_sub(silence).max(granted)
            }
            Wait::Patient => patience.max(granted),
        };
        least..least + patience / CHANCE
    }

    /// How long to wait before asking for promises again.
    pub(super) fn wait_for_promises(&self) -> Range<Duration> {
        let retry_after = self.options.retry_after;
        let least = if self.observer.is_some() { retry_after / SOONER } else { retry_after };
        least..least * 2
    }

    /// How long to wait for a leader. The pauses of one that we do not reach well were the fault of its links, and earn it no time.
    fn patience(&self) -> Duration {
        let leader = self.observer.as_ref().and_then(|observer| observer.leader);
        match (leader, self.options.patience_max) {
            (Some(_), Some(_)) if self.shuns_leader() => self.options.patience.max(self.options.patience_min),
            (Some((_, leader)), Some(max)) => {
                self.options.patience.max(leader.patience().min(max)).max(self.options.patience_min)
            }
            _ => self.options.patience,
        }
    }

    /// After each step: notes a change of members, and starts or stops the rounds if we began or ceased to lead.
    pub(super) fn update_observer(&mut self, cx: &mut Context<'_, Self>) {
        let since = self.replica.members.since();
        let (Some(observer), Some(lease)) = (&mut self.observer, self.options.lease) else { return };
        if observer.since != since {
            observer.since = since;
            observer.changed = Some(cx.now);
        }
        let leads = matches!(self.phase, Phase::Leading(_));
        if observer.leads == leads {
            return;
        }
        observer.leads = leads;
        if leads {
            cx.set(Timer::Confirm, lease.term / 3..lease.term / 3);
            self.ask_round(cx);
        } else {
            cx.stop(Timer::Confirm);
        }
    }

    /// It is time to confirm that we lead.
    pub(super) fn confirm_lead(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(lease) = self.options.lease {
            cx.set(Timer::Confirm, lease.term / 3..lease.term / 3);
        }
        if self.is_ending() {
            self.step_aside(cx);
        }
        self.ask_round(cx);
        if let Some(pace) = &self.pace {
            if let Some(since) = pace.sync.waiting_since() {
                self.judge_sync(since, cx);
            }
            self.order(cx); // a change of members may have waited for our lease to run down
        }
    }

    fn ask_round(&mut self, cx: &mut Context<'_, Self>) {
        let (Phase::Leading(leading), Some(lease)) = (&self.phase, self.options.lease) else { return };
        let round = &leading.round;
        let age = cx.now - round.asked;
        match &self.pace {
            _ if !round.is_open => self.open_round(cx),
            None if age >= lease.term => self.open_round(cx), // a round that is older than the lease would prove nothing
            Some(_) if age >= self.term_max() && !self.is_sure_of_quorum() => self.stand_aside(cx.now), // the others have gone on
            // A round that outlasts its lease still answers reads, and measures the round trip.
            _ => self.confirm_again(cx),
        }
    }

    /// Tells the observer that we have given up our lease.
    pub(super) fn tell_lead_is_over(&mut self, cx: &mut Context<'_, Self>) {
        self.terms.told_until = self.terms.told_until.min(cx.now);
        if let Some(observer) = self.observer {
            cx.send_without(self.newer_than(0), observer.pid, LocalMessage::Leads { until: cx.now }.into());
        }
    }

    /// Tells the observer that a quorum has confirmed our lead, with a lease that ends at `until`.
    pub(super) fn tell_leads(&mut self, until: Instant, cx: &mut Context<'_, Self>) {
        let (Some(observer), Some(lease)) = (self.observer, self.options.lease) else { return };
        let since = self.replica.members.since();
        let changed = if observer.since == since { observer.changed } else { Some(cx.now) };
        let is_over = changed.is_none_or(|changed| cx.now >= changed + lease.bound());
        let is_changing = matches!(&self.phase, Phase::Leading(leading) if self.pending_change(leading).is_some());
        if (is_over || self.breaks(Mutant::LeadsAfterChange))
            && (!is_changing || self.breaks(Mutant::LeadsDuringChange))
        {
            self.terms.told_until = self.terms.told_until.max(until);
            cx.send_without(self.newer_than(0), observer.pid, LocalMessage::Leads { until }.into());
        }
    }
}
