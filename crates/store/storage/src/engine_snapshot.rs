//! Snapshots of a table in the storage engine, which are read without a lock.
//!
//! The engine's own reads share a lock with its writer, which holds the lock while it syncs the list of its files. On a busy disk, that
//! takes up to a second. A host that waits for one key meanwhile renews no lease. So a snapshot keeps the files of a checkpoint and reads
//! them directly. These files never change: merging replaces them by others and deletes each one when no snapshot has it. Dropping the last
//! snapshot with a file would delete the file, which takes half a second on some disks, so the flusher's thread does that.

use std::sync::{Arc, Weak};

use fjall::{AbstractTree as _, AnyTree, Database, Keyspace, UserKey, UserValue};
use lsm_tree::Tree;
use lsm_tree::table::filter::standard_bloom;

use super::flusher::Shared;
use super::pieces::{Bounds, Lengths};
use super::prefetch::Prefetched;

type Found = Result<Option<UserValue>, fjall::Error>;
type Entries = Box<dyn DoubleEndedIterator<Item = Result<(UserKey, UserValue), fjall::Error>>>;
type Get = dyn Fn(&[u8]) -> Found + Send + Sync;
type Range = dyn Fn(&Bounds) -> Entries + Send + Sync;

/// The files of a checkpoint. The engine does not export their type, so closures hold them.
struct Files {
    get: Box<Get>,
    range: Box<Range>,
    /// Dropped last, so that no other process opens the folder before obsolete files are deleted.
    _open: Keyspace,
}

/// The content of a table at one checkpoint. The default is empty.
#[derive(Default)]
pub(super) struct EngineSnapshot {
    /// `None` for a blank table.
    files: Option<Files>,
    flusher: Weak<Shared>,
    pub(super) lengths: Arc<Lengths>,
    pub(super) prefetched: Prefetched,
}

impl EngineSnapshot {
    /// A snapshot of `keyspace`. This may wait for the disk. `flusher` deletes the files in the end.
    pub(super) fn of(database: &Database, keyspace: &Keyspace, flusher: Weak<Shared>) -> Result<Self, fjall::Error> {
        let AnyTree::Standard(tree) = &keyspace.tree else {
            unreachable!("no table stores its values separately from its keys")
        };
        // While this snapshot of the engine exists, no merge drops what it sees, so `version` and `whole` have the same content.
        let snapshot = database.snapshot();
        let seqno = snapshot.seqno();
        let whole = tree.get_version_history_lock().get_version_for_snapshot(seqno);
        let stored = Arc::new(move |bounds: &Bounds| {
            let entries = Tree::create_internal_range(whole.clone(), bounds, seqno, None);
            Box::new(entries.map(|entry| Ok(entry.map(|entry| (entry.key.user_key, entry.value))?))) as Entries
        });
        let lengths = Arc::new(Lengths::read(&*stored)?);
        let (version, pieces) = (tree.current_version(), (Arc::clone(&lengths), Arc::clone(&stored)));
        let get = move |key: &[u8]| {
            let hash = standard_bloom::Builder::get_hash(key);
            let runs = version.iter_levels().flat_map(|level| level.iter());
            for table in runs.filter_map(|run| run.get_for_key(key)) {
                if let Some(entry) = table.get(key, seqno, hash)? {
                    let value = (!entry.is_tombstone()).then_some(entry.value);
                    return value.map(|value| pieces.0.complete(key, value, &*pieces.1)).transpose();
                }
            }
            Ok(None)
        };
        let for_range = Arc::clone(&lengths);
        let range = move |bounds: &Bounds| {
            let entries = stored(bounds);
            if for_range.is_empty() {
                return entries;
            }
            let (lengths, stored) = (Arc::clone(&for_range), Arc::clone(&stored));
            Box::new(entries.map(move |entry| {
                let (key, value) = entry?;
                let value = lengths.complete(&key, value, &*stored)?;
                Ok((key, value))
            })) as Entries
        };
        let files = Files { get: Box::new(get), range: Box::new(range), _open: keyspace.clone() };
        Ok(Self { files: Some(files), flusher, lengths, prefetched: Prefetched::default() })
    }

    /// The value of the engine's key `key`.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<UserValue>, fjall::Error> {
        self.files.as_ref().map_or(Ok(None), |files| (files.get)(key))
    }

    /// The entries within `bounds`, in the order of their keys.
    pub(super) fn range(
        &self,
        bounds: &Bounds,
    ) -> impl DoubleEndedIterator<Item = Result<(UserKey, UserValue), fjall::Error>> + use<> {
        let none = || Box::new(std::iter::empty()) as Entries;
        self.files.as_ref().map_or_else(none, |files| (files.range)(bounds))
    }
}

impl Drop for EngineSnapshot {
    fn drop(&mut self) {
        if let (Some(files), Some(flusher)) = (self.files.take(), self.flusher.upgrade()) {
            flusher.free_later([files]);
        }
    }
}
