//! Keeps the levels of a table in proportion, so that a few small runs are not merged with all of it.
//!
//! The storage engine merges four runs into a first level of up to 256 MiB, however small they are. A run of references to long values
//! has less than one MiB. So the store merges first, with three runs, into a smaller first level. Files of the history, which only grows at
//! its end, then move down without being written again. The engine's own merges remain for larger tables, and for the time when this thread
//! is behind.
//!
//! A byte of a run costs *first level / runs* when it enters the first level, and *table / first level* when it leaves. The sum is least
//! near the geometric mean of the runs and the table, so the first level has about that size: at least a tenth of the table, and at most
//! the engine's. It follows the runs that wait now, so it shrinks when they do.
//!
//! *Two merges at once leave each level one run.* A merge would overlap a file only if that entered its upper level after it began, and
//! then moved on. (1) The store merges only while the table has no more than two levels, and neither it nor the engine adds a third to
//! a table of this size. (2) So files enter the upper level only from the runs, and those wait while that level is being merged.

use std::ops::Range;
use std::sync::Arc;

use fjall::{AbstractTree as _, Keyspace};
use lsm_tree::compaction::Leveled;

use super::flusher::{FailsWithThread, Shared};

/// A smaller table is merged as a whole in a moment. In a larger one, the engine's first level is in proportion.
const TABLE_BYTES: Range<u64> = 32 << 20..2 << 30;
/// The engine's levels between the runs and the last two.
const UPPER_LEVELS: Range<usize> = 1..5;
/// So many runs begin a merge, and the first level has so many files.
const RUN_COUNT: u8 = 3;
/// A file has at least this share of its table.
const FILE_SHARE: u8 = 32;
/// With larger files, the first level would exceed the engine's.
const FILE_BYTES: Range<u64> = 4 << 20..(256 << 20) / RUN_COUNT as u64;

fn file_bytes(table_bytes: u64, run_bytes: u64) -> u64 {
    let balanced = table_bytes.saturating_mul(run_bytes).isqrt() / 2; // three such files are near the mean for three runs
    balanced.max(table_bytes / u64::from(FILE_SHARE)).clamp(FILE_BYTES.start, FILE_BYTES.end)
}

/// How the store merges `table`, unless that is left to the engine.
fn strategy_for(table: &Keyspace, run_bytes: u64) -> Option<Leveled> {
    let bytes = table.disk_space();
    let has_two_levels = UPPER_LEVELS.into_iter().all(|level| table.tree.level_table_count(level) == Some(0));
    (TABLE_BYTES.contains(&bytes) && has_two_levels).then(|| {
        Leveled::default()
            .with_l0_threshold(RUN_COUNT)
            .with_table_target_size(file_bytes(bytes, run_bytes))
            .with_level_ratio_policy(vec![FILE_SHARE.into()]) // the last level is never full
    })
}

impl Shared {
    /// Starts the merges that a new run of `table` has made due.
    pub(super) fn balance_levels(self: &Arc<Self>, table: &Keyspace) {
        let version = table.tree.current_version();
        let runs = version.level(0).expect("a table has seven levels");
        let run_bytes = runs.size() / runs.run_count().max(1) as u64;
        if strategy_for(table, run_bytes).is_some() {
            let (shared, table) = (Arc::clone(self), table.clone());
            self.balancing.start("store-merge", move || shared.end_merge(shared.merge_levels(&table, run_bytes)));
        }
    }

    fn merge_levels(&self, table: &Keyspace, run_bytes: u64) -> Result<(), fjall::Error> {
        let _fails = FailsWithThread(self);
        while let Some(strategy) = strategy_for(table, run_bytes).filter(|_| !self.disk_space.is_closing()) {
            let before = table.tree.current_version().id();
            let needed_from = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
            // The engine reports its own merges like this too, so a restart of the store is tried in both cases.
            table.tree.compact(Arc::new(strategy), needed_from).map_err(|_| fjall::Error::Poisoned)?;
            if table.tree.current_version().id() == before {
                break;
            }
        }
        Ok(())
    }

    /// Fails the store if a merge has failed. One that closing has ended starts again after a restart.
    pub(super) fn end_merge(&self, outcome: Result<(), fjall::Error>) {
        if let Err(error) = outcome
            && !self.disk_space.is_closing()
        {
            self.fail(&error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use quorate_kv::Table as _;

    use super::*;
    use crate::{Store, StoreOptions};

    const KEY_COUNT: u32 = 40_000;

    #[test]
    fn small_runs_leave_a_large_table_alone_and_no_change_is_lost() -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::TempDir::new()?;
        let store = Store::open(folder.path(), &StoreOptions::default())?;
        let mut table = store.table("t")?;
        let shared = &store.flusher.shared;
        let engine = shared.database.keyspace("t", fjall::KeyspaceCreateOptions::default)?;
        let mut change = |turn: u32, step: usize| {
            (0..KEY_COUNT).step_by(step).for_each(|key| table.insert_at(&key.to_be_bytes(), value(key, turn)));
            table.checkpoint(turn.into(), Bytes::new());
            let began = Instant::now();
            while table.checkpoints_waiting() > 0 || shared.balancing.is_busy() {
                assert!(began.elapsed().as_secs() < 100 && store.failure().is_none(), "{:?}", store.failure());
                std::thread::yield_now();
            }
        };
        let has_first_file =
            || engine.tree.current_version().iter_tables().any(|file| file.metadata.file_size > 32 << 20);

        change(1, 1);
        (2..20).for_each(|turn| change(turn, 100));
        assert!(has_first_file(), "runs of 400 entries have made the table write all of its entries again");
        (20..23).for_each(|turn| change(turn, 2));
        assert!(has_first_file(), "the first level has no room for runs of this size");
        (23..26).for_each(|turn| change(turn, 100));
        assert!(!has_first_file(), "half of its entries are outdated");
        assert!(strategy_for(&engine, 0).is_some(), "it has more than two levels");

        drop((engine, table, store));
        let table = Store::open(folder.path(), &StoreOptions::default())?.table("t")?;
        let last_turn = |key| [(100, 25), (2, 22)].iter().find(|(step, _)| key % step == 0).map_or(1, |it| it.1);
        let expected = (0..KEY_COUNT).map(|key| value(key, last_turn(key)));
        assert!(table.range(b"", None).map(|(_, value)| value).eq(expected));
        Ok(())
    }

    /// A kilobyte that does not compress.
    fn value(key: u32, turn: u32) -> Bytes {
        let word = |place: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&key.to_be_bytes(), u64::from(turn) << 8 | place);
        (0..128).flat_map(|place| word(place).to_le_bytes()).collect()
    }
}
