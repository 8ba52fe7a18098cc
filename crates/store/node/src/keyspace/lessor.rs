//! The lessor keeps the time of leases on the head, by the head's own clock. It learns of grants and revocations from the log.
//!
//! After a restart, the head knows all leases only when it has applied everything that it found in its log. Until then it answers no
//! question about a lease, and then each lease gets its full term. A head that was suspended for long does the same, because its clients
//! could not reach it. A refused grant changes nothing. For each lease, at most one command that revokes it is in flight.
//!
//! Clients take "not found" as final. So the lessor says it only if the store lacks the lease, the log has no grant of it, and the head's
//! log has all that any member has. Otherwise the answer is unknown, and the question waits.
//!
//! A new head reads the leases from the store in pieces, and a lease that a client asks for at once.
//!
//! **A deposed leader ends no lease.** Under consensus, a command that a leader proposed just before it was cut off can enter the log much
//! later: its node sends it again to the next leader. That leader may have renewed the lease meanwhile. So a leader of the default keyspace
//! first *takes over*, with a command, and keeps no time before that is applied. It ends leases with `LeaseExpire`, which names the last
//! takeover in its store.
//! 1. An expiry that is ordered before the takeover is applied before the new leader answers for the lease.
//! 2. An expiry of an earlier leader that is ordered after the takeover names an earlier one, and the store refuses it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_kv::{AlarmKind, Command, Expiry, LeaseId};
use quorate_model::Instant;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::log_adapter::Member;
use super::peer_rpc::Unconfirmed;
use super::{LeaseTime, View};

/// How many revocations may be in flight at once, so that writes do not wait behind the end of 100,000 leases.
const REVOCATIONS_MAX: usize = 500;
/// No further revocation is ordered while those in flight have this much work, in keys. Members may apply them all in one step.
const REVOKED_KEYS_MAX: usize = 2_000;
/// How many leases a new head reads from the store in one step.
const READ_AT_ONCE: usize = 2_000;
/// A head that had no proof of its place for this long, beyond the time that a proof takes, was suspended or cut off.
const SUSPENDED_AFTER: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Lessor {
    /// `None` while this node is not the head, or does not know all leases.
    expiry: Option<Expiry>,
    /// The id from which the leases of the store are still to be read.
    unread: Option<LeaseId>,
    /// The index up to which grants and revocations were read from the log.
    seen: u64,
    /// The leases that a command in flight revokes, each with the work of that.
    revoking: BTreeMap<LeaseId, usize>,
    /// The last moment at which this node was certainly the head, and looked at the leases.
    checked_at: Option<Instant>,
    /// Answers that may leave only if this node is still the head. They are dropped with the lessor when it is not.
    pub unconfirmed: Unconfirmed,
    takeover: Takeover,
}

/// How far a lessor is with its takeover.
#[derive(Debug, Default)]
enum Takeover {
    /// It is applied, or the lessor needs none.
    #[default]
    Done,
    Due,
    Proposed(oneshot::Receiver<()>),
}

impl Lessor {
    /// A lessor that keeps no time before it has taken over.
    pub fn taking_over() -> Self {
        Self { takeover: Takeover::Due, ..Self::default() }
    }

    /// Where to say that the takeover is applied, if the caller has to propose one now.
    pub fn take_over(&mut self) -> Option<oneshot::Sender<()>> {
        if let Takeover::Proposed(applied) = &mut self.takeover {
            match applied.try_recv() {
                Ok(()) => self.takeover = Takeover::Done,
                Err(TryRecvError::Closed) => self.takeover = Takeover::Due,
                Err(TryRecvError::Empty) => {}
            }
        }
        let Takeover::Due = self.takeover else { return None };
        let (sender, applied) = oneshot::channel();
        self.takeover = Takeover::Proposed(applied);
        Some(sender)
    }

    /// Reads the grants and revocations that were applied since the last call.
    pub fn update(&mut self, member: Member<'_>, now: Instant) {
        let (standing, view) = (member.standing(), member.machine().view());
        let Some(expiry) = &mut self.expiry else {
            if standing.is_up_to_date && matches!(self.takeover, Takeover::Done) {
                (self.expiry, self.unread) = (Some(Expiry::default()), Some(LeaseId(i64::MIN)));
                self.seen = standing.applied;
                self.read_more(view, now);
            }
            return;
        };
        // Leases that exist after a revocation: a prepared transaction held it up, a takeover came between, or a grant of the same id follows.
        let mut surviving = BTreeSet::new();
        let is_corrupt = || view.alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        for (index, command) in member.applied_after(self.seen) {
            self.seen = index;
            match *command {
                Command::LeaseGrant { id, .. } if surviving.remove(&id) || expiry.granted_ms(id).is_none() => {
                    if let Some(term_ms) = view.lease(id) {
                        expiry.granted(id, term_ms, now);
                    }
                }
                Command::LeaseProlong { id, .. } => {
                    if let Some(term_ms) = view.lease(id) {
                        expiry.granted(id, term_ms, now);
                    }
                }
                Command::LeaseRevoke(id) | Command::LeaseExpire { id, .. }
                    if view.lease(id).is_some() && !is_corrupt() =>
                {
                    surviving.insert(id);
                    expiry.postponed(id, now);
                }
                Command::LeaseRevoke(id) | Command::LeaseExpire { id, .. } => {
                    expiry.revoked(id);
                    // An alarm refused the revocation: the lease continues, and has to expire once more.
                    if let Some(term_ms) = view.lease(id) {
                        expiry.granted(id, term_ms, now);
                    }
                }
                _ => {}
            }
        }
    }

    /// Gives some of the leases that are still unread their full term.
    fn read_more(&mut self, view: &View, now: Instant) {
        let (Some(expiry), Some(first)) = (&mut self.expiry, self.unread) else { return };
        let mut leases = view.leases_from(first, READ_AT_ONCE + 1).into_iter();
        for (id, term_ms) in leases.by_ref().take(READ_AT_ONCE) {
            if expiry.granted_ms(id).is_none() {
                expiry.granted(id, term_ms, now);
            }
        }
        self.unread = leases.next().map(|(id, _)| id);
    }

    /// The times of the leases, which include `lease` if the store has it. `None` if they are unknown.
    fn expiry_with(&mut self, lease: LeaseId, member: Member<'_>, now: Instant) -> Option<&mut Expiry> {
        self.update(member, now); // a command of the same batch may have granted the lease
        let expiry = self.expiry.as_mut()?;
        if expiry.granted_ms(lease).is_none()
            && let Some(term_ms) = member.machine().view().lease(lease)
        {
            expiry.granted(lease, term_ms, now);
        }
        Some(expiry)
    }

    /// Renews a lease and returns its term in milliseconds: `Some(None)` if the lease does not exist, `None` if that is unknown.
    pub fn renew(&mut self, lease: LeaseId, member: Member<'_>, now: Instant) -> Option<Option<i64>> {
        match self.expiry_with(lease, member, now)?.renewed(lease, now) {
            Some(_) if self.revoking.contains_key(&lease) => None, // it got a new term, but the revocation may still end it
            None if may_be_granted(lease, member) => None,
            renewed => Some(renewed),
        }
    }

    /// How long a lease has left: `Some(None)` if the lease does not exist, `None` if that is unknown.
    pub fn time(&mut self, lease: LeaseId, member: Member<'_>, now: Instant) -> Option<Option<LeaseTime>> {
        let expiry = self.expiry_with(lease, member, now)?;
        let time = expiry.granted_ms(lease).zip(expiry.remaining(lease, now)).map(|(granted_ms, remaining)| {
            LeaseTime { granted_ms, remaining_ms: i64::try_from(remaining.as_millis()).unwrap_or(i64::MAX) }
        });
        (time.is_some() || !may_be_granted(lease, member)).then_some(time)
    }

    /// The leases that had expired at `proven_at`, when this node was certainly the head, and are not being revoked. The caller revokes them.
    pub fn due(&mut self, view: &View, proven_at: Instant, now: Instant) -> Vec<LeaseId> {
        let before = self.checked_at.unwrap_or(proven_at);
        self.checked_at = Some(proven_at.max(before));
        if proven_at.since(before) > SUSPENDED_AFTER + self.unconfirmed.usual_time() * 2 {
            self.expiry = None; // no client could renew, so all leases get their full term again
        }
        self.read_more(view, now);
        let Some(expiry) = &mut self.expiry else { return Vec::new() };
        take_due(expiry, &mut self.revoking, proven_at, |lease| view.revocation_work(lease))
    }

    /// If there are leases to end some time: since when the lessor has not looked at them.
    pub fn unchecked_since(&self) -> Option<Instant> {
        self.next().map(|_| self.checked_at.unwrap_or_default())
    }

    /// When [`Lessor::due`] has something to do next.
    pub fn next(&self) -> Option<Instant> {
        let expiry = self.expiry.as_ref()?;
        if self.unread.is_some() { Some(Instant::default()) } else { expiry.next() }
    }

    /// An expired lease continues for at least `left`.
    pub fn extend(&mut self, lease: LeaseId, left: Duration, now: Instant) {
        self.revoking.remove(&lease);
        if let Some(expiry) = &mut self.expiry {
            expiry.extended(lease, left, now);
        }
    }

    /// The command that revokes a lease was applied or refused.
    pub fn ended(&mut self, lease: LeaseId) {
        self.revoking.remove(&lease);
    }
}

/// Whether a client may know of a grant that the store has not applied.
fn may_be_granted(lease: LeaseId, member: Member<'_>) -> bool {
    !member.standing().is_up_to_date || member.is_granting(lease)
}

/// Adds expired leases to `revoking`, as far as its limits allow, and returns them.
fn take_due(
    expiry: &mut Expiry,
    revoking: &mut BTreeMap<LeaseId, usize>,
    now: Instant,
    work_of: impl Fn(LeaseId) -> usize,
) -> Vec<LeaseId> {
    let (mut due, mut work) = (Vec::new(), revoking.values().sum::<usize>());
    for _ in revoking.len()..REVOCATIONS_MAX {
        if work >= REVOKED_KEYS_MAX || expiry.next().is_none_or(|next| next > now) {
            break;
        }
        if let Some(lease) = expiry.due(now, 1).pop().filter(|lease| !revoking.contains_key(lease)) {
            work += *revoking.entry(lease).or_insert(work_of(lease));
            due.push(lease);
        }
    }
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_that_end_at_once_are_revoked_in_rounds_of_bounded_work() {
        for (keys, round_len) in [(1, REVOCATIONS_MAX), (200, REVOKED_KEYS_MAX / 200)] {
            let mut expiry = Expiry::began((1..=1_000).map(|id| (LeaseId(id), 1)), Instant(0));
            let (mut revoking, now) = (BTreeMap::new(), Instant(0) + Duration::from_secs(1));
            for _ in 0..1_000 / round_len {
                assert_eq!(take_due(&mut expiry, &mut revoking, now, |_| keys).len(), round_len);
                assert_eq!(take_due(&mut expiry, &mut revoking, now, |_| keys), [], "the round is in flight");
                std::mem::take(&mut revoking).into_keys().for_each(|lease| expiry.revoked(lease));
            }
            assert_eq!(expiry.next(), None);
        }
    }
}
