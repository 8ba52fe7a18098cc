//! The index and the filter of each file are written in partitions of one block.
//!
//! By default the engine writes them in one piece of some 100 KB, and reads and verifies all of it for one key if it is not in the cache.
//! With partitions, a small cache costs each read a block or two. The engine reads both forms.

use fjall::KeyspaceCreateOptions;
use fjall::config::PartitioningPolicy;
use lsm_tree::{AbstractTree as _, AnyTree, Guard as _, SeqNo};

/// How the keys of both settings begin and end in the engine's list of keyspaces.
const SETTING: (&[u8], &[u8]) = (b"c", b"_block_partitioning_policy");
/// `PartitioningPolicy::all(true)` in that list.
const ALWAYS: &[u8] = &[1, 1];

/// The options of a new keyspace of the engine.
pub(super) fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
}

/// Gives these options to the keyspaces that an earlier release has put into `list`, in one atomic step.
pub(super) fn turn_on(list: &AnyTree) -> lsm_tree::Result<()> {
    let mut keys = Vec::new();
    for entry in list.prefix(SETTING.0, SeqNo::MAX, None) {
        let (key, value) = entry.into_inner()?;
        if key.ends_with(SETTING.1) && *value != *ALWAYS {
            keys.push(key);
        }
    }
    if keys.is_empty() {
        return Ok(());
    }
    let mut run = list.ingestion()?;
    keys.into_iter().try_for_each(|key| run.write(key, ALWAYS))?;
    run.finish()
}

#[cfg(test)]
mod tests {
    use quorate_kv::Table as _;

    use super::*;
    use crate::engine_snapshot::entry_key;
    use crate::{Store, StoreOptions};

    #[test]
    fn a_table_of_an_earlier_release_gets_partitions_and_keeps_its_entries() -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::TempDir::new()?;
        {
            let database = fjall::Database::builder(folder.path()).open()?;
            let old = database.keyspace("kv", KeyspaceCreateOptions::default)?;
            let mut run = old.start_ingestion()?;
            run.write(entry_key(&[0]), "v")?;
            run.finish()?;
        }
        for start in 1..4_u8 {
            let store = Store::open(folder.path(), &StoreOptions::default())?;
            let mut table = store.table("kv")?;
            assert!((0..start).all(|key| table.get(&[key]).is_some()), "start {start}");
            let opened = store.flusher.shared.database.keyspace("kv", KeyspaceCreateOptions::default)?;
            assert!(opened.config.index_block_partitioning_policy[0]);
            assert!(opened.config.filter_block_partitioning_policy[0]);
            table.insert_at(&[start], "v".into());
            table.checkpoint(start.into(), "".into());
        }
        Ok(())
    }
}
