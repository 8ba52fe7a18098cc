//! Frees the disk space of entries that were removed from a table.
//!
//! The storage engine writes a tombstone for each removal. It drops the tombstone and the removed entry when it merges both into the last
//! level. If little is written afterwards, that never happens, and a table that was emptied keeps its size. So when many entries of a table
//! are tombstones, this module merges all files of the table into the last level. The work is proportional to the number of removals: a
//! merge rewrites only a few entries for each of them, however large the table is.
//!
//! The merge runs on a thread of its own. Checkpoints continue meanwhile, and other merges wait. The old files are deleted when no snapshot
//! has them; see [`Store::reclaimed`](super::Store).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fjall::{AbstractTree as _, Keyspace};

use super::flusher::{FailsWithThread, Shared};
use quorate_runtime::background::{Priority, lower_priority};

/// Smaller tables are not merged.
const TABLE_BYTES_MIN: u64 = 32 << 20;
/// A table is merged if at least one of so many entries is a tombstone.
const ENTRIES_PER_TOMBSTONE: u64 = 4;

impl Shared {
    /// Starts merging all files of `table`, if that frees enough space.
    pub(super) fn reclaim_if_due(self: &Arc<Self>, table: &Keyspace) {
        let (bytes, entries) = (table.disk_space(), table.tree.approximate_len() as u64);
        let tombstones = table.tree.tombstone_count();
        if bytes < TABLE_BYTES_MIN || tombstones * ENTRIES_PER_TOMBSTONE < entries {
            return;
        }
        // Each tombstone is dropped together with one entry. The other entries are assumed to have the average size.
        let kept_share = entries.saturating_sub(2 * tombstones) as f64 / entries as f64;
        let kept_bytes = (bytes as f64 * kept_share) as u64;
        if !self.disk_space.has(kept_bytes) {
            return; // the next checkpoint tries again
        }
        let (shared, table) = (Arc::clone(self), table.clone());
        let reclaim = move || {
            lower_priority(Priority::Lowest);
            let _fails = FailsWithThread(&shared);
            shared.disk_space.set_merge_bytes(kept_bytes);
            let outcome = table.major_compact();
            shared.disk_space.set_merge_bytes(table.disk_space());
            shared.reclaimed.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
            shared.end_merge(outcome);
        };
        self.reclaiming.start("store-reclaim", reclaim);
    }
}
