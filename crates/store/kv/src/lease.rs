//! Leases: keys that are deleted together.
//!
//! A lease and its keys are replicated state, but its remaining time is not. Only the head measures time, by its own clock
//! ([`Expiry`](super::expiry::Expiry)): when a term is over, the head orders a revocation like any other command. So replicas never compare
//! clocks, and a lease may live longer than its term, but never shorter.
//!
//! Since feature level 5, all keys of a lease are deleted at the same place. So each member may choose by itself whether it buries them at
//! once, or leaves a range tombstone: no answer and no hash depends on that.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::{Feature, Wire};

use super::budget::{PAGES_AT_ONCE, pages};
use super::command::{LeaseId, Refused, Revision, Span};
use super::layout::{self, Bounds, LEASED_HEAD_BYTES, Place};
use super::mvcc::Step;
use super::table::{Table, decoded};
use super::view::View;

/// The keys of a lease are buried at once if there are no more than this. Tests use a small number, so that they have range tombstones.
pub const KEYS_AT_ONCE: usize = if cfg!(test) { 2 } else { 256 };

/// The longest term in seconds. Source: etcd's lessor.
pub const TERM_S_MAX: i64 = 9_000_000_000;

const TERM_MS_MAX: i64 = TERM_S_MAX * 1_000;

/// Why a term was refused. Nothing happened.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TermError {
    /// It is longer than [`TERM_S_MAX`]. Ask for less.
    TooLong,
}

/// The shortest term in seconds: one and a half times the time after which a head is replaced, rounded up, so that a lease outlives a
/// change of heads. etcd's default of 1 s makes it 2.
#[must_use]
pub fn floor_s(failover: core::time::Duration) -> i64 {
    let millis = failover.as_millis().saturating_mul(3).div_ceil(2);
    i64::try_from(millis.div_ceil(1000)).unwrap_or(TERM_S_MAX).clamp(1, TERM_S_MAX)
}

/// The term that is granted to a client that asks for `asked_s`.
///
/// # Errors
/// When it is too long.
pub fn term_s(asked_s: i64, floor_s: i64) -> Result<i64, TermError> {
    if asked_s > TERM_S_MAX { Err(TermError::TooLong) } else { Ok(asked_s.max(floor_s)) }
}

impl<T: Table> View<T> {
    /// The keys that are deleted with a lease, in their order.
    #[must_use]
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.present_lease_keys(id, &[]).collect()
    }

    /// The first key of a lease that is not below `from`.
    #[must_use]
    pub fn next_lease_key(&self, id: LeaseId, from: &[u8]) -> Option<Bytes> {
        let mut attached = self.attached(id, from);
        if let Some(key) = attached.by_ref().take(KEYS_AT_ONCE).find(|key| self.is_present(key)) {
            return Some(key);
        }
        // A million deleted keys may follow. The ranks know where the lease has present ones.
        let from = attached.next()?;
        let uncounted = || self.present_lease_keys(id, self.ranks.uncounted()?.max(&from)).next();
        self.ranks.next_of_lease(id, &from, &self.present()).or_else(uncounted)
    }

    /// About how much work it is to end a lease, in keys: from 1 to [`KEYS_AT_ONCE`].
    #[must_use]
    pub fn revocation_work(&self, id: LeaseId) -> usize {
        self.attached(id, &[]).take(KEYS_AT_ONCE).count().max(1)
    }

    pub(crate) fn present_lease_keys(&self, id: LeaseId, from: &[u8]) -> impl Iterator<Item = Bytes> {
        self.attached(id, from).filter(|key| self.is_present(key))
    }

    /// The keys that the table lists for a lease from a key on, including those that are deleted and not buried yet.
    fn attached(&self, id: LeaseId, from: &[u8]) -> impl DoubleEndedIterator<Item = Bytes> {
        let Bounds { from, end } = Bounds::of_lease(id, from);
        self.table.range(&from, Some(&end)).map(|(at, _)| at.slice(LEASED_HEAD_BYTES..))
    }

    /// Whether a key that the table lists for a lease is not deleted.
    fn is_present(&self, key: &[u8]) -> bool {
        self.range_tombstones.is_empty() || self.current_head(key).is_some()
    }

    pub(crate) fn grant(&mut self, id: LeaseId, term_ms: i64) -> Result<i64, Refused> {
        if id == LeaseId(0) {
            return Err(Refused::LeaseNotFound); // 0 means no lease
        }
        if self.lease(id).is_some() {
            return Err(Refused::LeaseExists);
        }
        let term_ms = term_ms.clamp(1, TERM_MS_MAX);
        let term = term_ms.to_bytes();
        self.meta.bytes += (layout::lease(id).len() + term.len()) as u64;
        self.meta.leases += 1;
        self.table.insert_at(&layout::lease(id), term);
        Ok(term_ms)
    }

    /// Gives a lease a longer term, and returns the term that it has then.
    pub(crate) fn prolong(&mut self, id: LeaseId, term_ms: i64) -> Result<i64, Refused> {
        let old = self.table.get(&layout::lease(id)).ok_or(Refused::LeaseNotFound)?;
        let term_ms = self.lease(id).unwrap_or_default().max(term_ms.min(TERM_MS_MAX));
        let term = term_ms.to_bytes();
        self.meta.bytes += term.len() as u64;
        self.meta.bytes -= old.len() as u64;
        self.table.insert_at(&layout::lease(id), term);
        Ok(term_ms)
    }

    /// The index of the last [`Command::LeaseTakeOver`](super::Command::LeaseTakeOver); 0 if there was none.
    #[must_use]
    pub fn leases_taken_over_at(&self) -> u64 {
        self.table.get(layout::TAKEN_OVER).map_or(0, decoded)
    }

    pub(crate) fn take_over_leases(&mut self, index: u64) {
        self.table.insert_at(layout::TAKEN_OVER, index.to_bytes());
    }

    /// Like `revoke`, unless a leader has taken over after `taken_over_at`: that leader may have renewed the lease.
    pub(crate) fn expire(&mut self, id: LeaseId, taken_over_at: u64) -> Result<u32, Refused> {
        if taken_over_at != self.leases_taken_over_at() {
            return Err(Refused::Superseded);
        }
        self.revoke(id)
    }

    /// Ends a lease and deletes its keys, in their order, at one revision. Returns how many it buried at once.
    pub(crate) fn revoke(&mut self, id: LeaseId) -> Result<u32, Refused> {
        let term = self.table.get(&layout::lease(id)).ok_or(Refused::LeaseNotFound)?;
        let written = if Feature::LeaseTombstones.is_on(self.level()) {
            self.delete_together(id)
        } else {
            self.delete_one_by_one(id)
        };
        self.table.remove(&layout::lease(id));
        self.meta.bytes -= (layout::lease(id).len() + term.len()) as u64;
        self.meta.leases -= 1;
        Ok(written)
    }

    /// Gives each key a place of its own, like builds below feature level 5.
    fn delete_one_by_one(&mut self, id: LeaseId) -> u32 {
        let keys = self.lease_keys(id);
        let mut step = Step::begin(self);
        for key in keys {
            step.delete(&Span::Key(key), |_, _| {});
        }
        step.finish()
    }

    fn delete_together(&mut self, id: LeaseId) -> u32 {
        let place = Place { revision: Revision(self.meta.revision.0 + 1), index: 0 };
        let (count, written) = match self.lease_load(id) {
            Load::Light(keys) => {
                let count = keys.len();
                for (key, version) in keys {
                    self.delete_present(&key, version, place);
                }
                (count as u64, count as u32)
            }
            Load::Heavy { first, end } => (self.erase_leased(place, id, &first, &end), 0),
        };
        if count > 0 {
            self.meta.revision = place.revision;
            self.meta.digest = super::hash::fold(self.meta.digest, count); // the command itself is in the digest too
        }
        written
    }

    fn lease_load(&self, id: LeaseId) -> Load {
        let (mut keys, mut read, mut first) = (Vec::new(), 0, None);
        for (index, key) in self.attached(id, &[]).enumerate() {
            let first = first.get_or_insert_with(|| key.clone());
            // A table that counts its keys would also count unburied ones.
            if !T::COUNTS && (index == KEYS_AT_ONCE || read > PAGES_AT_ONCE) {
                let last = self.attached(id, &key).next_back().unwrap_or_else(|| key.clone());
                return Load::Heavy { first: first.clone(), end: layout::concat(&last, b"\0") };
            }
            let Some(version) = layout::with_joined(&[layout::CURRENT], &key, |at| self.table.get(at)) else {
                continue;
            };
            read += pages(version.len());
            if self.is_present(&key) {
                keys.push((key, version));
            }
        }
        Load::Light(keys)
    }
}

/// What a lease carries.
enum Load {
    /// These present keys, with their versions.
    Light(Vec<(Bytes, Bytes)>),
    /// Too much to bury at once. The keys lie from `first` to before `end`.
    Heavy { first: Bytes, end: Bytes },
}
