//! Lag: how long writes take from another replica to this one, by the clocks of both. Only metrics use it.

/// For each of these bounds, the metrics count the entries that were at most so late. A push takes up to the first three, depending on the
/// distance, and a comparison up to the next two. Entries are later only if a replica was away.
const BOUNDS_MS: [u64; 7] = [10, 50, 200, 1_000, 5_000, 60_000, 3_600_000];

/// How late the entries of other replicas arrived. Entries that fill an empty replica are as late as they are old.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Lag {
    /// How many arrived since the replica started.
    pub count: u64,
    /// The sum of their lags.
    pub sum_ms: u64,
    /// The longest lag.
    pub max_ms: u64,
}

/// The same, and how many entries were later than each bound.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Lags {
    pub all: Lag,
    /// How many entries were later than each bound. An entry that was in time changes nothing here. So this adds no states where the
    /// explorer visits all of them, with clocks that hardly move.
    later: [u64; BOUNDS_MS.len()],
}

impl Lags {
    pub fn note(&mut self, lag_ms: u64) {
        self.all.count += 1;
        self.all.sum_ms = self.all.sum_ms.saturating_add(lag_ms);
        self.all.max_ms = self.all.max_ms.max(lag_ms);
        for (bound_ms, later) in BOUNDS_MS.into_iter().zip(&mut self.later) {
            *later += u64::from(lag_ms > bound_ms);
        }
    }

    /// Each bound in milliseconds, with the number of entries that were at most so late.
    pub fn up_to(&self) -> impl Iterator<Item = (u64, u64)> {
        let count = self.all.count;
        BOUNDS_MS.into_iter().zip(self.later).map(move |(bound_ms, later)| (bound_ms, count - later))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn an_entry_counts_for_each_bound_that_it_did_not_exceed() {
        let mut lags = Lags::default();
        for lag_ms in [0, 10, 11, 1_000, 1_001, u64::MAX] {
            lags.note(lag_ms);
        }
        let up_to: Vec<_> = lags.up_to().collect();
        assert_eq!(up_to, [(10, 2), (50, 3), (200, 3), (1_000, 4), (5_000, 5), (60_000, 5), (3_600_000, 5)]);
        assert_eq!(lags.all.count, 6, "the last one was later than all bounds");
    }
}
