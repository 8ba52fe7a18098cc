//! Read leases: a node that does not know that it was removed from the chain must not answer reads from its stale state.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | node | start, a new configuration, condition or route | nothing | each swami: Renew, with a reading of its own clock |
//! | node | alarm | nothing | each swami, or outside the default chain mostly just the one that has answered: Renew |
//! | node | Granted | may read for the term, counted from when it asked | |
//! | node | a read, and has no lease | asks the other nodes (`confirm`); below feature level 5 it drops the read, and its client asks again | |
//! | node | Retire | gives up its lease, and all grants that may still be in flight | that swami: Retired |
//!
//! A swami stops granting leases to a node that it wants to remove. It removes the node when the node has given up its leases, or when the
//! term of the last one plus the possible clock drift has passed on the swami's clock. The node counts a lease from its request, so the
//! lease ends at the node before it ends at the swami. Writes need no lease: they are safe because every member acknowledges them from its
//! disk.
//!
//! The swamis that do not decide listen only to be ready for a takeover. For that they need every request of the default chain, and only
//! a few of the others, so an awake keyspace costs about the same however many swamis there are.
//!
//! Rejected: stopping at half the term, as lock holders do to finish their work. A read is over at once, and the term is only a few
//! renewals long.
//!
//! Source: Gray and Cheriton, "Leases", SOSP 1989.

use alloc::boxed::Box;
use core::time::Duration;

use quorate_model::Feature;
use quorate_model::time::Staleness;
use quorate_model::{Context, Instant, Machine, Pid};

use super::super::membership::{self, Asked};
use super::super::message::{PeerMessage, Timer};
use super::position::Position;
use super::{Fault, Mutant, Node};
use crate::operation::{Condition, Read};

/// How often per term a node renews its lease. Two requests may be lost.
const RENEWALS_PER_TERM: u32 = 3;

/// For this long after its arrival, a grant proves that we receive messages.
const ANSWERED_FOR: Duration = Duration::from_secs(1);

/// The most requests in a row that only one swami gets. The others need a report that is less than a second old.
const UNSHARED_COUNT_MAX: u32 = 9;

/// The leases that the node asked for in this epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ReadLease {
    /// The newest granted lease: when we requested it, and its term.
    granted: Option<(Instant, Duration)>,
    /// Leases that we asked for up to here are given up.
    given_up: Option<Instant>,
    /// When the newest grant arrived.
    answered: Option<Instant>,
    /// The swami that has spoken since the last request, if the next one may go to it alone.
    answerer: Option<Pid>,
    /// How many requests in a row have gone to one swami.
    unshared_count: u32,
}

impl ReadLease {
    fn is_answered(&self, now: Instant) -> bool {
        self.answered.is_some_and(|answered| now - answered < ANSWERED_FOR)
    }

    /// Whether we hold a lease that we have told a swami we gave up.
    pub fn is_held_after_retiring(&self) -> bool {
        self.granted.zip(self.given_up).is_some_and(|((asked, _), given_up)| asked <= given_up)
    }
}

impl<M: Machine> Node<M> {
    /// The term of the leases that we ask for, if we ask for any.
    pub(super) fn wanted_term(&self) -> Option<Duration> {
        self.options.lease_term.filter(|term| !term.is_zero())
    }

    /// Requests a lease from all swamis.
    pub(super) fn renew_lease(&mut self, cx: &mut Context<'_, Self>) {
        self.renew_lease_at(None, cx);
    }

    /// Notes that `swami` decides, as far as we know.
    pub(super) fn note_answerer(&mut self, swami: Pid, cx: &Context<'_, Self>) {
        let may_ask_one = cx.me.shard != 0 && Feature::Mesh.is_on(self.level);
        self.read_lease.answerer = may_ask_one.then_some(swami);
    }

    /// The next request is due.
    pub(super) fn on_renewal_due(&mut self, cx: &mut Context<'_, Self>) {
        let ReadLease { answerer, unshared_count, .. } = self.read_lease;
        self.renew_lease_at(answerer.filter(|_| unshared_count < UNSHARED_COUNT_MAX), cx);
    }

    /// Requests a lease from `only` this swami or from all, and sets the alarm for the next request.
    fn renew_lease_at(&mut self, only: Option<Pid>, cx: &mut Context<'_, Self>) {
        let Some(term) = self.wanted_term() else { return };
        self.read_lease.answerer = None;
        self.read_lease.unshared_count = only.map_or(0, |_| self.read_lease.unshared_count + 1);
        self.keep_timing(cx);
        let Some(request) = self.lease_request(cx.me.shard, cx.now) else { return cx.set(Timer::Renew, term..term) };
        // A lease depends on no entry, so a slow disk does not delay the request.
        for swami in self.swamis_or_only(only) {
            cx.send_without(self.syncs.records_after_epoch(), *swami, PeerMessage::Membership(request.clone()).into());
        }
        cx.set(Timer::Renew, term / RENEWALS_PER_TERM..term / RENEWALS_PER_TERM);
    }

    /// The host tells the condition of the node, and the swamis hear of it at once.
    pub(super) fn on_condition(&mut self, condition: Condition, cx: &mut Context<'_, Self>) {
        // Overdue or late answers and long batches come and go on a busy machine, and the next request tells of them soon enough.
        self.condition.reach.overdue.clone_from(&condition.reach.overdue);
        self.condition.reach.strained.clone_from(&condition.reach.strained);
        self.condition.reach.late.clone_from(&condition.reach.late);
        self.condition.reach.working.clone_from(&condition.reach.working);
        if self.condition != condition {
            self.condition = condition;
            self.renew_lease(cx);
        }
    }

    /// What to send to the swamis. A member that has lost its data asks for no lease: the swami then removes it, and it may join again.
    fn lease_request(&self, keyspace: u32, now: Instant) -> Option<membership::Message> {
        let has_level = Feature::LeastCopies.is_on(self.level);
        // A node outside the chain asks too, so that the swami knows that it is available. Its disk may have been lost, so it claims no
        // configuration.
        let is_outside = matches!(self.position, Position::Outside);
        let prefix_len = if is_outside { 0 } else { self.configuration.prefix_len() };
        if self.is_member() && matches!(self.fault, Some(Fault::LostOwn { .. } | Fault::CannotCopy)) {
            return has_level.then_some(membership::Message::Empty { prefix_len });
        }
        if !Feature::Mesh.is_on(self.level) && self.syncs.hangs(now) {
            return None; // the swami may be of the previous release, which removes only a silent member
        }
        let asked = Asked { epoch: self.epoch, at: now };
        let is_answered = self.read_lease.is_answered(now);
        Some(if Feature::Mesh.is_on(self.level) {
            membership::Message::Report(Box::new(self.report(keyspace, asked, prefix_len)))
        } else if has_level {
            membership::Message::RenewAt { asked, prefix_len, is_answered, pace: self.pace(now), makes_way: false }
        } else {
            membership::Message::Renew { asked, prefix_len, is_answered }
        })
    }

    /// A lease that we asked for was granted.
    pub(super) fn on_granted(&mut self, asked: Asked, term: Duration, cx: &mut Context<'_, Self>) {
        let is_given_up = self.read_lease.given_up.is_some_and(|up_to| asked.at <= up_to);
        if asked.epoch != self.epoch || (is_given_up && !self.breaks(Mutant::TakesRetiredLease)) {
            return; // asked for by an earlier epoch, or before we gave it up
        }
        self.round_trips.add(cx.now - asked.at, cx.now);
        self.read_lease.answered = Some(cx.now);
        let asked = if self.breaks(Mutant::CountsFromGrant) { cx.now } else { asked.at };
        // An older grant that arrives late changes nothing.
        if self.read_lease.granted.is_none_or(|(known, _)| known <= asked) {
            self.read_lease.granted = Some((asked, term));
        }
        if self.unconfirmed.waits() && self.may_read(cx.now) {
            self.confirm_by_lease(cx);
        }
    }

    /// Gives up all leases, because the swami is about to remove us.
    pub(super) fn on_retire(&mut self, swami: Pid, revision: u64, cx: &mut Context<'_, Self>) {
        self.read_lease = ReadLease { granted: None, given_up: Some(cx.now), ..self.read_lease };
        let retired = PeerMessage::Membership(membership::Message::Retired { revision });
        cx.send_without(self.syncs.records_after_epoch(), swami, retired.into());
    }

    /// How much is left of the lease; zero if there is none.
    #[must_use]
    pub fn read_lease_left(&self, now: Instant) -> Duration {
        self.read_lease.granted.map_or(Duration::ZERO, |(asked, term)| Staleness::proven(asked).remaining(term, now))
    }

    fn may_read(&self, now: Instant) -> bool {
        let has_lease = self.options.lease_term.is_none() || self.read_lease_left(now) > Duration::ZERO;
        self.is_member() && (has_lease || self.breaks(Mutant::ReadsAfterLease))
    }

    /// Answers a read: at once under a lease, and else when the other nodes have confirmed that we are a member.
    pub(super) fn serve(&mut self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        if self.may_read(cx.now) {
            self.answer_read(read, cx);
        } else if Feature::LeastCopies.is_on(self.level) && !self.breaks(Mutant::NeedsLease) {
            self.confirm(read, cx);
        }
    }
}
