//! Rate limits, by the generic cell rate algorithm: a client's whole state is the time at which it will have its full burst again.
//!
//! All limits of the process share one table, under a keyed hash of the limit's id and the client. So memory has one bound however
//! many limits there are, all threads count together, and a new configuration finds the counts of the previous one.
//!
//! The table is set-associative, like a processor's cache. A newcomer to a full set replaces the entry that is nearest to its full
//! burst. So made-up clients cannot lock anybody out, and the clients that have used the most are the last to be forgotten.
//!
//! Rejected: refusing newcomers when the table is full, and forgetting the least recently used, which is a client that waits as told.
//! Source: ITU-T I.371, annex A.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_service_catalog::rules::RateLimit;

const SETS: usize = 16_384;
const ENTRIES_PER_SET_MAX: usize = 16;

static TABLE: LazyLock<Table> = LazyLock::new(|| Table::new(SETS));

/// One rule `rate_limit`.
pub(super) struct Limiter {
    /// Tells this limit's entries from those of others.
    id: u64,
    pace: Pace,
}

#[derive(Clone, Copy, PartialEq)]
struct Pace {
    /// What one request costs.
    interval_ns: u64,
    /// How far a client may be ahead and still pass.
    tolerance_ns: u64,
}

impl Limiter {
    /// It goes on with the counts of `previous`, if that has the same pace.
    pub fn new(limit: &RateLimit, previous: Option<&Self>) -> Self {
        let interval_ns = limit.rate.period.as_nanos() as u64 / u64::from(limit.rate.count);
        let burst = limit.burst.unwrap_or(limit.rate.count);
        let pace = Pace { interval_ns, tolerance_ns: interval_ns.saturating_mul(burst.saturating_sub(1).into()) };
        let id = previous.filter(|previous| previous.pace == pace).map_or_else(rand::random, |previous| previous.id);
        Self { id, pace }
    }

    /// Counts a request, or says how long the client has to wait. A refused request does not count.
    pub fn admit(&self, client: impl Hash) -> Result<(), Duration> {
        let table = &*TABLE;
        table.admit(table.hasher.hash_one((self.id, client)), self.pace, table.began.elapsed().as_nanos() as u64)
    }
}

struct Table {
    hasher: RandomState,
    began: Instant,
    sets: Box<[Mutex<Vec<Entry>>]>,
}

struct Entry {
    key: u64,
    rested_at_ns: u64,
}

impl Table {
    fn new(sets: usize) -> Self {
        Self { hasher: RandomState::new(), began: Instant::now(), sets: (0..sets).map(|_| Mutex::default()).collect() }
    }

    fn admit(&self, key: u64, pace: Pace, now_ns: u64) -> Result<(), Duration> {
        let mut set = self.sets[key as usize % self.sets.len()].lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = set.iter_mut().find(|entry| entry.key == key) {
            let ahead_ns = entry.rested_at_ns.saturating_sub(now_ns);
            if ahead_ns > pace.tolerance_ns {
                return Err(Duration::from_nanos(ahead_ns - pace.tolerance_ns));
            }
            entry.rested_at_ns = entry.rested_at_ns.max(now_ns).saturating_add(pace.interval_ns);
            return Ok(());
        }
        let newcomer = Entry { key, rested_at_ns: now_ns + pace.interval_ns };
        let is_full = set.len() == ENTRIES_PER_SET_MAX;
        match set.iter_mut().min_by_key(|entry| entry.rested_at_ns) {
            Some(entry) if is_full || entry.rested_at_ns <= now_ns => *entry = newcomer,
            _ => set.push(newcomer),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One request in 10 ns, and three at once.
    const PACE: Pace = Pace { interval_ns: 10, tolerance_ns: 20 };

    #[test]
    fn a_client_gets_its_burst_and_then_the_rate() {
        let table = Table::new(1);
        let passed = |now_ns| (0..9).filter(|_| table.admit(1, PACE, now_ns).is_ok()).count();
        assert_eq!([0, 9, 10, 30, 1_000].map(passed), [3, 0, 1, 2, 3]);
        assert_eq!(table.admit(1, PACE, 1_004), Err(Duration::from_nanos(6)));
    }

    #[test]
    fn a_flood_of_newcomers_passes_and_frees_no_client_that_is_at_its_limit() {
        let table = Table::new(1);
        while table.admit(0, PACE, 0).is_ok() {}
        assert!((1..1_000).all(|key| table.admit(key, PACE, 1).is_ok()));
        assert!(table.admit(0, PACE, 2).is_err());
        assert_eq!(table.sets[0].lock().expect("nothing panicked").len(), ENTRIES_PER_SET_MAX);
    }
}
