//! The heads of a large table's present versions: all that a put needs to know of the version that it replaces, at about 25 bytes beside
//! each key. So a put searches no file for a key that was written since the table was opened.
//!
//! It is only a cache. The flusher notes each change before it publishes the checkpoint. A snapshot of the table that has begun that
//! checkpoint finds these changes in memory first, so for it every head here is the right one. Older snapshots get none.
//!
//! Rejected: a hash table with an allocation for each key, which takes twice the memory, and stops readers while it grows. Buckets are
//! byte strings here, and are split one at a time. Source: Litwin, "Linear Hashing", VLDB 1980.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;
use quorate_kv::Head;

use super::resident::Allowance;

/// The average size of a bucket.
const BUCKET_BYTES: usize = 512;
/// A bucket counts so much more than it has: its place in the list, and what the allocator adds.
const OVERHEAD_BYTES: usize = 128;

/// See the module.
pub(super) struct Heads(RwLock<Buckets>);

struct Buckets {
    /// Each has entries, oldest first: the lengths of the key, of the head's start and of the value, then the key and the start.
    list: Vec<Box<[u8]>>,
    hasher: RandomState,
    bytes: usize,
    allowance: Arc<Allowance>,
    /// The last checkpoint of which a change was noted.
    checkpoint: u64,
}

const LENGTHS_BYTES: usize = 6;

fn entries(mut bucket: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let [key_len, start_len, ..] = *bucket else { return None };
        bucket.split_off(..LENGTHS_BYTES + usize::from(key_len) + usize::from(start_len))
    })
}

fn key_of(entry: &[u8]) -> &[u8] {
    &entry[LENGTHS_BYTES..][..usize::from(entry[0])]
}

/// `None` if the key is too long for an entry.
fn entry_of(key: &[u8], head: &Head) -> Option<Vec<u8>> {
    let lengths = [u8::try_from(key.len()).ok()?, u8::try_from(head.start.len()).ok()?];
    Some([&lengths[..], &u32::try_from(head.len).ok()?.to_le_bytes(), key, &head.start].concat())
}

impl Heads {
    pub fn new(allowance: Arc<Allowance>) -> Self {
        let list = vec![Box::default()];
        Self(RwLock::new(Buckets { list, hasher: RandomState::new(), bytes: 0, allowance, checkpoint: 0 }))
    }

    /// The head of `key`, for a table that has begun the checkpoint `begun` and has no change of the key in memory. Never waits.
    pub fn get(&self, key: &[u8], begun: u64) -> Option<Head> {
        let buckets = self.0.try_read().ok().filter(|buckets| buckets.bytes > 0 && buckets.checkpoint <= begun)?;
        let entry = entries(&buckets.list[buckets.place(key)]).find(|entry| key_of(entry) == key)?;
        let len = u32::from_le_bytes([entry[2], entry[3], entry[4], entry[5]]) as usize;
        Some(Head { start: Bytes::copy_from_slice(&entry[LENGTHS_BYTES + key.len()..]), len })
    }

    /// `checkpoint` changes `key`. If there is no room for its new `head`, the older entries of its bucket go.
    pub fn note(&self, key: &[u8], head: Option<&Head>, checkpoint: u64) {
        let mut buckets = self.0.write().unwrap_or_else(PoisonError::into_inner);
        buckets.checkpoint = checkpoint;
        if head.is_none() && buckets.bytes == 0 {
            return;
        }
        let (place, new) = (buckets.place(key), head.and_then(|head| entry_of(key, head)));
        let old = std::mem::take(&mut buckets.list[place]);
        let all = Vec::from_iter(entries(&old).filter(|entry| key_of(entry) != key).chain(new.as_deref()));
        let (mut kept, other_bytes) = (&all[..], buckets.bytes - old.len());
        while !buckets.resize(other_bytes + kept.iter().map(|entry| entry.len()).sum::<usize>()) {
            kept = &kept[1..];
        }
        buckets.list[place] = kept.concat().into();
        if buckets.bytes > buckets.list.len() * BUCKET_BYTES {
            buckets.split();
        }
    }
}

impl Buckets {
    /// The last so many bits of the hash, or one less if that bucket does not exist yet.
    fn place(&self, key: &[u8]) -> usize {
        let count = self.list.len().next_power_of_two();
        let place = self.hasher.hash_one(key) as usize % count;
        if place < self.list.len() { place } else { place - count / 2 }
    }

    fn split(&mut self) {
        let new_place = self.list.len();
        self.list.push(Box::default());
        let old_place = new_place - self.list.len().next_power_of_two() / 2;
        let old = std::mem::take(&mut self.list[old_place]);
        let (moved, left): (Vec<_>, Vec<_>) = entries(&old).partition(|entry| self.place(key_of(entry)) == new_place);
        self.list[new_place] = moved.concat().into();
        self.list[old_place] = left.concat().into();
    }

    /// Returns whether the allowance has room for so many bytes of entries. It always has for fewer than before.
    fn resize(&mut self, bytes: usize) -> bool {
        let counted = |bytes: usize| (bytes + bytes * OVERHEAD_BYTES / BUCKET_BYTES) as u64;
        let fits = self.allowance.exchange(counted(self.bytes), counted(bytes));
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for Buckets {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn a_head_is_the_last_one_noted_and_is_missing_only_without_room() {
        for (bytes_max, has_room) in [(10 << 20, true), (20_000, false), (0, false)] {
            let (allowance, mut random) = (Allowance::of(bytes_max), ChaCha8Rng::seed_from_u64(bytes_max));
            let (heads, mut noted) = (Heads::new(Arc::clone(&allowance)), HashMap::new());
            for len in 0..20_000_usize {
                let key = random.random_range(0..3_000).to_string().repeat(random.random_range(1..3));
                let head = random.random_ratio(4, 5).then(|| Head { start: len.to_string().into(), len });
                heads.note(key.as_bytes(), head.as_ref(), 7);
                noted.insert(key, head);
                assert!(allowance.taken_bytes() <= bytes_max);
            }
            for (key, head) in &noted {
                let found = heads.get(key.as_bytes(), 7);
                assert!(found == *head || (found.is_none() && !has_room), "{key}: {found:?} instead of {head:?}");
                assert_eq!(heads.get(key.as_bytes(), 6), None, "an older snapshot has other versions");
            }
            assert!(has_room || allowance.taken_bytes() >= bytes_max / 10 * 9);
            drop(heads);
            assert_eq!(allowance.taken_bytes(), 0);
        }
    }
}
