//! The resident entries: a complete copy in memory of a table's present versions, for as long as they are few.
//!
//! Keys that are written again and again are in every sorted run. A range would step over all of their old versions, and after each
//! checkpoint a put would search the files for its key. The copy answers both alone. It is only a cache: all changes also take the usual
//! way to the disk. A table whose copy does not fit any more drops it, and tries again when it is opened next.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_kv::{CURRENT, Overlay};

/// What an entry takes besides its key and value.
const ENTRY_BYTES: usize = 96;
/// A table leaves this part of its own size free. So the largest one runs out of room first, and the others keep their copies.
const FREE_PART: u64 = 8;

/// The memory that all tables together have for resident entries, or for [heads](super::heads).
pub(super) struct Allowance {
    bytes_max: u64,
    taken_bytes: AtomicU64,
}

impl Allowance {
    pub(super) fn of(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes_max, taken_bytes: 0.into() })
    }

    pub(super) fn taken_bytes(&self) -> u64 {
        self.taken_bytes.load(Ordering::Relaxed)
    }

    /// Takes `after` bytes in place of `before`. Returns whether there was room.
    pub(super) fn exchange(&self, before: u64, after: u64) -> bool {
        let changed = |taken: u64| Some(taken - before + after).filter(|taken| *taken <= self.bytes_max);
        self.taken_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, changed).is_ok()
    }
}

/// The most that a table or any of its snapshots has needed since its last checkpoint. The last of them gives it back.
struct Claim {
    allowance: Arc<Allowance>,
    bytes: AtomicU64,
}

impl Claim {
    /// Returns whether there was room.
    fn grow_to(&self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes.load(Ordering::Relaxed));
        if more == 0 {
            return true;
        }
        let Allowance { bytes_max, taken_bytes } = &*self.allowance;
        let grown = |taken: u64| Some(taken + more).filter(|taken| taken + bytes / FREE_PART <= *bytes_max);
        let fits = taken_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_ok();
        if fits {
            self.bytes.fetch_add(more, Ordering::Relaxed);
        }
        fits
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.allowance.taken_bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

/// See the module. A clone is a snapshot.
#[derive(Clone)]
pub(super) struct Resident {
    /// None of them is a removal.
    pub(super) entries: Overlay,
    bytes: u64,
    claim: Arc<Claim>,
}

impl Resident {
    /// The bounds of the keys that it has.
    pub(super) const FROM: &[u8] = &[CURRENT];
    pub(super) const END: &[u8] = &[CURRENT + 1];

    pub(super) fn new(allowance: &Arc<Allowance>) -> Self {
        let claim = Arc::new(Claim { allowance: Arc::clone(allowance), bytes: 0.into() });
        Self { entries: Overlay::default(), bytes: 0, claim }
    }

    pub(super) fn covers(key: &[u8]) -> bool {
        key.first() == Some(&CURRENT)
    }

    /// Gives back the memory of entries that are gone.
    pub(super) fn shrink(&self) {
        let before = self.claim.bytes.fetch_min(self.bytes, Ordering::Relaxed);
        self.claim.allowance.taken_bytes.fetch_sub(before.saturating_sub(self.bytes), Ordering::Relaxed);
    }

    /// Inserts or removes an entry. Returns whether all entries still fit.
    pub(super) fn change(&mut self, key: &[u8], value: Option<Bytes>) -> bool {
        let size = |value: &Option<Bytes>| value.as_ref().map_or(0, |it| (ENTRY_BYTES + key.len() + it.len()) as u64);
        self.bytes = self.bytes + size(&value) - self.entries.get(key).map_or(0, size);
        match value {
            Some(_) => self.entries.insert(key, value),
            None => self.entries.forget(key),
        }
        self.claim.grow_to(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_table_leaves_room_for_a_small_one_and_all_memory_comes_back() {
        let allowance = Allowance::of(100_000);
        let (mut large, mut small) = (Resident::new(&allowance), Resident::new(&allowance));
        assert!(!(0..1000_u32).all(|key| large.change(&key.to_be_bytes(), Some("v".into()))));
        assert!(small.change(b"k", Some(vec![0; 5000].into())));
        assert!(small.change(b"k", None));
        small.shrink();
        drop(large);
        assert_eq!(allowance.taken_bytes(), 0);
    }
}
