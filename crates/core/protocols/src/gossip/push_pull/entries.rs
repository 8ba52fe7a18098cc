//! The entries of a replica, in the order of the hashes of their keys, with a sum for each range of hashes. Replicas with the same entries
//! have the same sums, and others find the differences with a few numbers.
//!
//! | part | how many | what it is |
//! |------|----------|----|
//! | place | one for each key | the hash of the key, 64 bits |
//! | range | 4,096 | the places with the same first 12 bits |
//! | group | 64 | 64 ranges |
//!
//! Each entry has a hash over its place, its stamp and its value, and a sum adds these hashes. So inserting an entry changes one sum. Two
//! different ranges have the same sum with a probability of 1 to 2^64, and only until the next write in the range.
//!
//! Rejected: a tree that grows with the number of keys. Even with a hundred million keys, a range has only 24,000, and comparing one costs
//! 200 KB.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use quorate_model::time::HybridTime;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::message::{Held, Sum};
use super::{Datum, Stamp};

/// The number of groups, and of ranges in each group.
const GROUP_COUNT: u32 = 64;
/// By how many bits a place is shifted to get its range.
const RANGE_SHIFT: u32 = 52;

/// The entries of a replica, with their sums.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Entries<K, V> {
    held: BTreeMap<(u64, K), Held<V>>,
    /// The sum of each range that is not empty.
    sums: BTreeMap<u32, Sum>,
    /// The tombstones, oldest first.
    tombstones: BTreeSet<(Stamp, K)>,
}

impl<K: Ord, V> Default for Entries<K, V> {
    fn default() -> Self {
        Self { held: BTreeMap::new(), sums: BTreeMap::new(), tombstones: BTreeSet::new() }
    }
}

fn place_of<K: Datum>(key: &K) -> u64 {
    xxh3_64(key.bytes().as_ref())
}

fn range_of(place: u64) -> u32 {
    (place >> RANGE_SHIFT) as u32
}

/// The last place of a range.
pub(super) fn end_of(range: u32) -> u64 {
    u64::from(range) << RANGE_SHIFT | ((1 << RANGE_SHIFT) - 1)
}

fn hash_of<V: Datum>(place: u64, Held { stamp, value, .. }: &Held<V>) -> Sum {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&stamp.time.wall_ms.to_le_bytes());
    bytes[8..12].copy_from_slice(&stamp.time.counter.to_le_bytes());
    bytes[12..].copy_from_slice(&stamp.node.0.to_le_bytes());
    let tombstone = xxh3_64_with_seed(&bytes, place);
    Sum(value.as_ref().map_or(tombstone, |value| xxh3_64_with_seed(value.bytes().as_ref(), tombstone)))
}

impl<K: Datum, V: Datum> Entries<K, V> {
    pub fn get(&self, key: &K) -> Option<&Held<V>> {
        self.held.get(&(place_of(key), key.clone()))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &Held<V>)> {
        self.held.iter().map(|((_, key), held)| (key, held))
    }

    /// How many entries have a value.
    pub fn live_len(&self) -> usize {
        self.held.len() - self.tombstones.len()
    }

    pub fn tombstones_len(&self) -> usize {
        self.tombstones.len()
    }

    /// Whether there is a tombstone with a stamp up to `time`.
    pub fn has_tombstone_up_to(&self, time: HybridTime) -> bool {
        self.tombstones.first().is_some_and(|(stamp, _)| stamp.time <= time)
    }

    /// Inserts an entry, or replaces the one with its key.
    pub fn put(&mut self, key: K, held: Held<V>) {
        self.remove(&key);
        let place = place_of(&key);
        self.change(place, |sum| sum.0.wrapping_add(hash_of(place, &held).0));
        if held.value.is_none() {
            self.tombstones.insert((held.stamp, key.clone()));
        }
        self.held.insert((place, key), held);
    }

    /// Forgets the tombstones with stamps up to `time`.
    pub fn forget_up_to(&mut self, time: HybridTime) {
        while self.has_tombstone_up_to(time)
            && let Some((_, key)) = self.tombstones.pop_first()
        {
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &K) {
        let place = place_of(key);
        let Some(held) = self.held.remove(&(place, key.clone())) else { return };
        self.change(place, |sum| sum.0.wrapping_sub(hash_of(place, &held).0));
        if held.value.is_none() {
            self.tombstones.remove(&(held.stamp, key.clone()));
        }
    }

    fn change(&mut self, place: u64, change: impl FnOnce(Sum) -> u64) {
        let range = range_of(place);
        let sum = Sum(change(self.sums.get(&range).copied().unwrap_or_default()));
        if sum == Sum::default() {
            self.sums.remove(&range);
        } else {
            self.sums.insert(range, sum);
        }
    }

    /// The sum of all entries.
    pub fn sum(&self) -> Sum {
        self.sums.values().copied().sum()
    }

    /// The sum of each group.
    pub fn group_sums(&self) -> Vec<Sum> {
        (0..GROUP_COUNT).map(|group| self.in_group(group).map(|(_, sum)| sum).sum()).collect()
    }

    /// The sums of the ranges in those groups whose sums differ from `others`.
    pub fn sums_unlike(&self, others: &[Sum]) -> BTreeMap<u32, Sum> {
        let groups = (0..).zip(self.group_sums());
        let unlike = groups.filter(|(group, sum)| others.get(*group as usize) != Some(sum));
        unlike.flat_map(|(group, _)| self.in_group(group)).collect()
    }

    fn in_group(&self, group: u32) -> impl Iterator<Item = (u32, Sum)> {
        let ranges = group * GROUP_COUNT..(group + 1) * GROUP_COUNT;
        self.sums.range(ranges).map(|(range, sum)| (*range, *sum))
    }

    /// The ranges whose sums differ from `others`. Ranges that are empty there are left out.
    pub fn ranges_unlike(&self, others: &BTreeMap<u32, Sum>) -> BTreeSet<u32> {
        others.iter().filter(|(range, sum)| self.sums.get(range) != Some(sum)).map(|(range, _)| *range).collect()
    }

    /// The entries of a range from a place on, each with its place and hash.
    pub fn within(&self, range: u32, from: u64) -> impl Iterator<Item = (u64, Sum, &K, &Held<V>)> {
        let first = (from.max(end_of(range) - end_of(0)), K::default());
        let entries = self.held.range(first..).take_while(move |((place, _), _)| *place <= end_of(range));
        entries.map(|((place, key), held)| (*place, hash_of(*place, held), key, held))
    }

    /// The hashes of the entries of a range from a place on.
    pub fn hashes(&self, range: u32, from: u64) -> Vec<Sum> {
        self.within(range, from).map(|(_, hash, ..)| hash).collect()
    }
}
