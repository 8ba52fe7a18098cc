//! The term of the lease follows the round trip to a majority. A member honours the term that it has granted, also after a restart.
//!
//! | at     | event                                       | does                            | sends                               |
//! |--------|---------------------------------------------|---------------------------------|-------------------------------------|
//! | leader | a round begins, and rounds are slow         |                                 | members: Renew, with a longer term  |
//! | member | Renew                                       | grants what its disk covers     | leader: Renewed, with that term     |
//! | member | Renew, for more than it has recorded        | appends Term                    | itself: Synced                      |
//! | member | Renew or Confirm, for far less, for a while | appends a shorter Term          |                                     |
//! | leader | Renewed or Confirmed, quorum                | counts on the shortest of these |                                     |
//!
//! `Confirm` and `Confirmed` stand for the *fixed term* of [`NodeOptions::lease`](super::NodeOptions::lease), which all releases know and
//! which needs no record. A leader asks for more only from feature level 5 on.
//!
//! **Why members need not agree on a term.**
//! 1. A leader counts only on what the members of its quorum said that they granted, never on what it asked for.
//! 2. A member grants more than the fixed term only as far as a `Term` on its disk covers it, and after a restart it waits for that term.
//!    It does not wait for its disk before it answers: meanwhile it grants less.
//! 3. A member records a shorter term only when that covers the rest of its grant.
//! 4. A member that lost its disk waits for the longest term that it could have granted. It finishes its recall only when that wait is
//!    over or recorded.
//! 5. New members do not know what former members granted, and wait only for the fixed term (`observe`). So a leader proposes a change of
//!    members only when no more than the fixed term is left of its lease, and asks for no more while a change waits.
//!
//! Rejected: a term that the log decides, since a log without a leader decides nothing; waiting for the longest term after every restart,
//! since that would slow down each start on a fast network.

use core::time::Duration;

use quorate_model::{Context, Feature, Instant, Machine, NodeId};

use super::super::leader::Phase;
use super::super::lease::{Grant, Lease};
use super::super::message::Record;
use super::{Mutant, Node};

/// A term is this many round trips. A lease counts from the start of one round and is renewed at the end of the next, which uses up two.
/// Two are left for the observer's own leases, and one for round trips that take longer than usual.
const ROUND_TRIPS_PER_TERM: u32 = 5;

/// A member records this multiple of the term that it is asked for, so that small changes cost no write.
const RESERVE: u32 = 2;

/// How long a recorded term stays after it was last needed.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// What a member knows about terms beyond the fixed one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Terms {
    /// Durable: the term of the last `Term` record.
    pub recorded: Duration,
    /// The part of `recorded` that is known to be on disk.
    pub synced: Duration,
    /// When a leader last asked for about as much as is recorded.
    needed_at: Instant,
    /// When the last lease ends that our observer was told of, in any ballot of this epoch.
    pub told_until: Instant,
}

impl<M: Machine> Node<M> {
    /// The member as if its host had told it that the cluster has reached the feature level `level`.
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        self.on_level(level);
        self
    }

    /// The latest time that the member has sent its observer in `Leads`.
    #[must_use]
    pub fn leads_until(&self) -> Instant {
        self.terms.told_until
    }

    pub(super) fn on_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    /// Whether the cluster has reached [`Feature::PaxosTerms`].
    pub(super) fn knows_terms(&self) -> bool {
        Feature::PaxosTerms.is_on(self.level)
    }

    /// The term that `Confirm` stands for; zero in a log without leases.
    pub(super) fn fixed_term(&self) -> Duration {
        self.options.lease.map_or(Duration::ZERO, |lease| lease.term)
    }

    /// The longest term that we ask for or grant.
    pub(super) fn term_max(&self) -> Duration {
        if self.pace.is_some() { self.options.term_max.max(self.fixed_term()) } else { self.fixed_term() }
    }

    /// How long a grant of `term` binds us.
    fn bound_of(&self, term: Duration) -> Duration {
        match self.options.lease {
            Some(_) if self.breaks(Mutant::IgnoresDrift) => term,
            Some(lease) => Lease { term, ..lease }.bound(),
            None => Duration::ZERO,
        }
    }

    /// After a restart: binds us for as long as a grant of an earlier epoch may last (steps 2 and 4).
    pub(super) fn honour_forgotten_grant(&mut self, now: Instant) {
        if self.options.lease.is_none() || self.breaks(Mutant::ForgetsGrant) {
            return;
        }
        let term = match self.remembers() {
            _ if self.breaks(Mutant::ForgetsTerm) => self.fixed_term(),
            true => self.terms.recorded.max(self.fixed_term()),
            false => self.term_max(),
        };
        self.grant = Some(Grant { holder: None, until: now + self.bound_of(term) });
    }

    /// Step 4: whether a restart would honour the rest of our grant. Records a term for that, if the cluster's level allows it.
    pub(super) fn cover_grant(&mut self, cx: &mut Context<'_, Self>) -> bool {
        if self.is_grant_within(self.terms.recorded.max(self.fixed_term()), cx.now) {
            return true;
        }
        if self.knows_terms() {
            self.terms.needed_at = cx.now;
            self.record_term(self.term_max(), cx);
        }
        self.knows_terms()
    }

    fn is_grant_within(&self, term: Duration, now: Instant) -> bool {
        self.grant.is_none_or(|grant| grant.until <= now + self.bound_of(term))
    }

    /// The term that we ask for as the leader.
    pub(super) fn wanted_term(&self) -> Duration {
        let (Some(pace), Phase::Leading(leading)) = (&self.pace, &self.phase) else { return self.fixed_term() };
        let is_changing = leading.proposals.is_change_next() || self.pending_change(leading).is_some();
        if !self.knows_terms() || is_changing || self.is_ending() || self.breaks(Mutant::KeepsFixedTerm) {
            return self.fixed_term();
        }
        (pace.rounds.usual() * ROUND_TRIPS_PER_TERM).clamp(self.fixed_term(), self.term_max())
    }

    /// Step 5: whether our leases end soon enough for a change of members.
    pub(super) fn may_change_members(&self, now: Instant) -> bool {
        self.has_short_lease(now) || self.breaks(Mutant::ChangesUnderLongLease)
    }

    /// Whether no more than the fixed term is left of our leases.
    pub(super) fn has_short_lease(&self, now: Instant) -> bool {
        self.terms.told_until <= now + self.fixed_term()
    }

    /// Grants a lease of at most `wanted`, counted from now, and returns its term. While it lasts, we answer `Prepare` only for `holder`.
    pub(super) fn grant_lease(&mut self, holder: NodeId, wanted: Duration, cx: &mut Context<'_, Self>) -> Duration {
        if self.options.lease.is_none() {
            return Duration::ZERO;
        }
        let wanted = wanted.clamp(self.fixed_term(), self.term_max());
        self.adjust_record(wanted, cx);
        // Step 2.
        let covered = if self.breaks(Mutant::GrantsUnsyncedTerm) { self.terms.recorded } else { self.terms.synced };
        let term = wanted.min(covered).max(self.fixed_term());
        let earlier = self.grant.filter(|_| !self.breaks(Mutant::ShortensGrant)).map(|grant| grant.until);
        let until = earlier.unwrap_or_default().max(cx.now + self.bound_of(term));
        self.grant = Some(Grant { holder: Some(holder), until });
        term
    }

    /// Records a longer term if `wanted` needs one, and a shorter one if the recorded term has long been far too long.
    fn adjust_record(&mut self, wanted: Duration, cx: &mut Context<'_, Self>) {
        let (fixed, recorded) = (self.fixed_term(), self.terms.recorded);
        if wanted == fixed && recorded <= fixed {
            return;
        }
        let fitting = if wanted == fixed { fixed } else { (wanted * RESERVE).min(self.term_max()) };
        let is_far_too_long = wanted == fixed || fitting * RESERVE <= recorded;
        if !is_far_too_long {
            self.terms.needed_at = cx.now;
        }
        let is_unused = is_far_too_long && cx.now >= self.terms.needed_at + KEPT_FOR;
        // Step 3.
        if wanted > recorded || (is_unused && self.is_grant_within(fitting, cx.now)) {
            self.record_term(fitting, cx);
        }
    }

    fn record_term(&mut self, term: Duration, cx: &mut Context<'_, Self>) {
        self.terms.synced = self.terms.synced.min(term);
        if let Some(pace) = &mut self.pace {
            pace.syncing_term = pace.syncing_term.min(term);
        }
        self.append(Record::Term(term), cx);
    }
}
