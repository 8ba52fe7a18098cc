//! Frees the space of long values that were removed from between others.
//!
//! A file without references is simply deleted. If the files still take more than twice what is needed of them, a *round* begins. It goes
//! through all entries, and moves the values out of each file that is less than half needed. Each checkpoint takes a part of that work.
//! A value counts as needed once for each reference, so twice until a compaction has removed the change of a present version.
//!
//! A round waits until it frees at least as much as the entries take, so its work is proportional to the removals.

use std::collections::BTreeSet;

use bytes::Bytes;
use fjall::Error;

use super::{Stored, ValueFiles};
use crate::merge::Change;

/// The files of long values may take this much, or the size of all entries, beyond twice what is needed of them.
const SLACK_BYTES: u64 = 8 << 20;
/// A checkpoint moves about so many bytes, or as many as it has changed.
const MOVED_BYTES: u64 = 32 << 20;
/// And it looks at one entry for so many of these bytes.
const BYTES_PER_LOOK: u64 = 256;

/// The round that is under way in one table, if any. After a restart it begins anew.
#[derive(Default)]
pub(crate) struct Cleaner {
    /// The files that it empties.
    pub files: BTreeSet<u32>,
    /// The key from which it goes on.
    pub next_key: Bytes,
    is_through: bool,
}

impl Cleaner {
    /// Begins a round if one is due, or ends one that has nothing left to do. Returns whether a round is under way.
    pub fn review(&mut self, files: &ValueFiles, entry_bytes: u64) -> bool {
        self.files.retain(|number| !self.is_through && files.by_number.contains_key(number));
        let needed: u64 = files.by_number.values().map(|used| used.referenced_bytes.min(used.bytes)).sum();
        if self.files.is_empty() && files.bytes() > 2 * needed + SLACK_BYTES.max(entry_bytes) {
            let sparse = files.by_number.iter().filter(|(_, used)| 2 * used.referenced_bytes < used.bytes);
            *self = Self { files: sparse.map(|(number, _)| *number).collect(), ..Self::default() };
        }
        !self.files.is_empty()
    }

    /// Which values a checkpoint of `changed_bytes` moves, of the `entries` from `next_key` on. `None` if the disk's `room` is too small for
    /// the very next one.
    pub fn choose(
        &mut self,
        entries: impl Iterator<Item = Result<(Bytes, Stored), Error>>,
        changed_bytes: u64,
        room: u64,
    ) -> Result<Option<Vec<Change>>, Error> {
        let (mut chosen, mut moved_bytes) = (Vec::new(), 0);
        for (looks, entry) in (0..).zip(entries) {
            let (key, value) = entry?;
            let moved = match value {
                Stored::Apart(reference) if self.files.contains(&reference.file()) => Some(reference),
                _ => None,
            };
            let has_done_enough = moved_bytes + looks * BYTES_PER_LOOK >= MOVED_BYTES.max(changed_bytes);
            moved_bytes += moved.as_ref().map_or(0, |reference| reference.len() as u64 + BYTES_PER_LOOK);
            if has_done_enough || moved_bytes > room {
                self.next_key = Bytes::copy_from_slice(&key);
                return Ok((looks > 0).then_some(chosen));
            }
            chosen.extend(moved.map(|moved| (Bytes::copy_from_slice(&key), Some(Stored::Apart(moved.detached())))));
        }
        self.is_through = true;
        Ok(Some(chosen))
    }
}
