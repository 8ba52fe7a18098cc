//! Which of n shards holds a key: consistent hashing. When a shard is added, it takes a fair share of the keys from each other shard, and
//! no key moves between the others.
//!
//! | method               | needs to know     | time a key | balance             | which shard can be removed |
//! |----------------------|-------------------|------------|---------------------|--------------------|
//! | remainder of a hash  | how many          | 1          | exact               | none: all keys move |
//! | **jump**             | how many          | log n      | exact               | the last           |
//! | rendezvous           | the name of each  | n          | exact               | any                |
//! | ring                 | some 100 points each | log n   | some 10 % off       | any                |
//! | maglev               | a table           | 1          | exact               | any, and a few keys of other shards move |
//!
//! Jump suits shards that are numbered and do not fail one by one. Shards of stored keys are like that: each is replicated, and when their
//! number falls, the last one is emptied first. Servers behind a load balancer can fail at any moment, so they need another method.
//!
//! Source: Lamping and Veach, "A Fast, Minimal Memory, Consistent Hash Algorithm", 2014. The paper divides in floating point; this code
//! divides integers, which every machine rounds alike.

use core::num::NonZeroU32;

use super::hash;
use crate::{DecodeError, Reader, Wire, Writer, wire_struct};

/// One of the shards that keys are spread over.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Shard {
    /// Its index, counted from 0.
    pub index: u32,
    /// How many there are.
    pub count: NonZeroU32,
}

impl Shard {
    /// Whether this shard holds `key`.
    #[must_use]
    pub fn has(self, key: &[u8]) -> bool {
        shard(key, self.count) == self.index
    }
}

/// The index, counted from 0, of the shard that holds `key`.
#[must_use]
pub fn shard(key: &[u8], shard_count: NonZeroU32) -> u32 {
    KeyHash::of(key).shard(shard_count)
}

/// The hash of a key. It is enough to find the key's shard, whatever the number of shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The hash of `key`.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(hash(key))
    }

    /// The index, counted from 0, of the shard that holds the key.
    #[must_use]
    pub fn shard(self, shard_count: NonZeroU32) -> u32 {
        jump(self.0, shard_count)
    }
}

wire_struct!(KeyHash { 0 });

/// The shard of a key. Imagine that shards are added one by one: the key stays where it is, or jumps to the new shard. Where it jumps next
/// follows from the hash alone, so it does not depend on how many shards there will be.
fn jump(hash: u64, shard_count: NonZeroU32) -> u32 {
    let (mut at, mut next, mut draw) = (0, 0, hash);
    while next < u64::from(shard_count.get()) {
        at = next;
        draw = draw.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        // `at` is below 2^32 and the divisor at most 2^31: this does not overflow, and `next` is always greater than `at`.
        next = ((at + 1) << 31) / ((draw >> 33) + 1);
    }
    u32::try_from(at).expect("it is less than the number of shards")
}

impl Wire for Shard {
    fn encode(&self, out: &mut Writer) {
        self.index.encode(out);
        self.count.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (index, count) = (u32::decode(input)?, NonZeroU32::decode(input)?);
        if index < count.get() { Ok(Self { index, count }) } else { Err(DecodeError::Malformed("shard")) }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    fn count(shards: u32) -> NonZeroU32 {
        NonZeroU32::new(shards).expect("tests have shards")
    }

    /// The keys that a database gets in one day.
    fn keys() -> Vec<Vec<u8>> {
        (0..40_000).map(|name| format!("orders/2026-12-17/{name}").into_bytes()).collect()
    }

    #[test]
    fn no_shard_gets_much_more_than_its_share_of_one_day() {
        for shards in [1, 2, 3, 8, 50] {
            let mut held = vec![0_u32; shards as usize];
            keys().iter().for_each(|key| held[shard(key, count(shards)) as usize] += 1);
            let fair = 40_000 / shards;
            // Four standard deviations of what chance would do.
            let bound = 4 * fair.isqrt();
            assert!(held.iter().all(|held| held.abs_diff(fair) <= bound), "{shards} shards: {held:?}");
        }
    }

    #[test]
    fn one_more_shard_takes_its_share_and_no_key_moves_between_the_others() {
        for shards in 1..40 {
            let mut moved = 0_u32;
            for key in keys() {
                let (before, after) = (shard(&key, count(shards)), shard(&key, count(shards + 1)));
                assert!(after == before || after == shards, "from {before} to {after} of {shards} and one more");
                moved += u32::from(after != before);
            }
            let fair = 40_000 / (shards + 1);
            assert!(moved.abs_diff(fair) <= 4 * fair.isqrt(), "{moved} moved to shard {shards}");
        }
    }

    #[test]
    fn an_index_beyond_the_number_of_shards_is_refused() {
        let last = Shard { index: 4, count: count(5) };
        assert_eq!(Shard::from_bytes(last.to_bytes()), Ok(last));
        for numbers in [(0_u32, 0_u32), (5, 5)] {
            assert!(Shard::from_bytes(numbers.to_bytes()).is_err(), "{numbers:?}");
        }
    }

    #[test]
    fn keys_jump_as_in_the_paper() {
        // The paper's own code.
        let published = |mut key: u64, buckets: i64| {
            let (mut b, mut j) = (-1_i64, 0_i64);
            while j < buckets {
                b = j;
                key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
                j = ((b + 1) as f64 * ((1_i64 << 31) as f64 / ((key >> 33) + 1) as f64)) as i64;
            }
            b
        };
        for key in keys() {
            assert_eq!(i64::from(jump(hash(&key), count(1000))), published(hash(&key), 1000));
        }
    }

    #[test]
    fn a_key_always_has_the_same_shard_up_to_the_largest_number_of_shards() {
        let key = b"orders/2026-12-17/17";
        assert_eq!([1, 8, 9, 1000, u32::MAX].map(|shards| shard(key, count(shards))), [0, 1, 1, 662, 245_029_672]);
    }
}
