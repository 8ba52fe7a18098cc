//! Weighted rendezvous hashing: each candidate draws a lot for a key, and the best lot wins.
//!
//! A lot depends only on the key and the candidate. So all balancers agree whatever the order of their lists, and a key moves only to a
//! candidate that came or from one that left. A draw asks every candidate, so [`Owners`] sorts keys into buckets and remembers the
//! winner of each bucket when it is first needed.
//!
//! Rejected: jump hashing, which the shards of a keyspace use, since it can only remove the last candidate; a ring or a Maglev table,
//! since each change of the targets would stop all requests while it is built.
//! Source: Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", 1998; with weights, Schindelhauer and Schomaker,
//! "Weighted Distributed Hash Tables", 2005.

use alloc::vec::Vec;

/// Balancers of different releases must agree on this, and on [`mix`].
const BUCKETS: usize = 1 << 16;
const UNKNOWN: u16 = u16::MAX;

/// The owners of all keys.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// The key and the weight of each candidate.
    candidates: Vec<(u64, u32)>,
    /// By bucket; empty without candidates.
    winners: Vec<u16>,
}

impl Owners {
    pub fn configure(&mut self, candidates: Vec<(u64, u32)>) {
        if candidates != self.candidates {
            self.winners = alloc::vec![UNKNOWN; if candidates.is_empty() { 0 } else { BUCKETS }];
            self.candidates = candidates;
        }
    }

    /// The position of the candidate that is a key's first, second, ... choice. One candidate can be several choices.
    pub fn choice(&mut self, key: u64, rank: u64) -> Option<usize> {
        let bucket = mix(mix(key).wrapping_add(rank)) as usize % BUCKETS;
        let known = self.winners.get_mut(bucket)?;
        if *known != UNKNOWN {
            return Some(usize::from(*known));
        }
        let winner = winner(bucket as u64, self.candidates.iter().copied())?;
        *known = u16::try_from(winner).unwrap_or(UNKNOWN);
        Some(winner)
    }
}

/// The position of the candidate that wins `key`; `None` if all weights are 0.
pub(crate) fn winner(key: u64, candidates: impl Iterator<Item = (u64, u32)>) -> Option<usize> {
    let key = mix(key);
    let (mut best, mut winner) = (f64::MAX, None);
    for (position, (candidate, weight)) in candidates.enumerate() {
        let uniform = (mix(key ^ candidate) >> 11) as f64 / (1u64 << 53) as f64;
        let weight = f64::from(weight);
        // The lot is exponentially distributed, and at least `uniform / weight`. That spares most candidates the logarithm.
        if uniform < best * weight {
            let lot = -libm::log1p(-uniform) / weight;
            if lot < best {
                (best, winner) = (lot, Some(position));
            }
        }
    }
    winner
}

/// One step of SplitMix64: each bit of the result depends on all bits of `value`.
pub(crate) fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
