//! Snapshots of a table in the storage engine, which are read without a lock.
//!
//! The engine's own reads share a lock with its writer, which holds the lock while it syncs the list of its files. On a busy disk, that
//! takes up to a second. A host that waits for one key meanwhile renews no lease. So a snapshot keeps the files of a checkpoint and reads
//! them directly. These files never change: merging replaces them by others and deletes each one when no snapshot has it. Dropping the last
//! snapshot with a file would delete the file, which takes half a second on some disks, so the flusher's thread does that.

use std::ops::Bound;
use std::sync::Weak;

use bytes::{Buf as _, Bytes};
use fjall::{AbstractTree as _, AnyTree, Database, Keyspace, UserKey, UserValue};
use lsm_tree::Tree;
use lsm_tree::table::filter::standard_bloom;

use super::flusher::Shared;
use super::long_values::{SUM_PREFIX, Stored, ValueFiles};
use super::prefetch::Prefetched;
use super::slow_release::SlowRelease;
use super::{ENTRY_PREFIX, KEY_BYTES_MAX};

/// A range of the engine's keys.
pub(super) type Bounds = (Bound<Bytes>, Bound<Bytes>);

type Found = Result<Option<UserValue>, fjall::Error>;
type Entries = Box<dyn DoubleEndedIterator<Item = Result<(UserKey, UserValue), fjall::Error>>>;
type Get = dyn Fn(&[u8]) -> Found + Send + Sync;
type Range = dyn Fn(&Bounds) -> Entries + Send + Sync;

/// The files of a checkpoint. The engine does not export their type, so closures hold them.
struct Files {
    get: Box<Get>,
    range: Box<Range>,
    values: ValueFiles,
    /// Dropped after the closures, which may delete files.
    release: SlowRelease,
    /// Dropped last, so that no other process opens the folder before obsolete files are deleted.
    keyspace: Keyspace,
}

impl Drop for Files {
    fn drop(&mut self) {
        self.release = SlowRelease::of_outdated(&self.keyspace);
    }
}

/// The content of a table at one checkpoint. The default is empty.
#[derive(Default)]
pub(super) struct EngineSnapshot {
    /// `None` for a blank table.
    files: Option<Files>,
    flusher: Weak<Shared>,
    pub(super) prefetched: Prefetched,
}

impl EngineSnapshot {
    /// A snapshot of `keyspace`, whose long values are in `values` or have yet to be opened. This may wait for the disk. `flusher` deletes
    /// the files in the end.
    pub(super) fn of(
        database: &Database,
        keyspace: &Keyspace,
        values: Option<ValueFiles>,
        flusher: Weak<Shared>,
    ) -> Result<Self, fjall::Error> {
        let AnyTree::Standard(tree) = &keyspace.tree else {
            unreachable!("no table stores its values separately from its keys")
        };
        // While this snapshot of the engine exists, no merge drops what it sees, so `version` and `whole` have the same content.
        let snapshot = database.snapshot();
        let seqno = snapshot.seqno();
        let whole = tree.get_version_history_lock().get_version_for_snapshot(seqno);
        let range = move |bounds: &Bounds| {
            let entries = Tree::create_internal_range(whole.clone(), bounds, seqno, None);
            Box::new(entries.map(|entry| Ok(entry.map(|entry| (entry.key.user_key, entry.value))?))) as Entries
        };
        let sums = || range(&(Bound::Included(Bytes::from_static(&[SUM_PREFIX])), Bound::Unbounded));
        let values = values.map_or_else(|| ValueFiles::open(keyspace.path(), sums()), Ok)?;
        let version = tree.current_version();
        let get = move |key: &[u8]| {
            let hash = standard_bloom::Builder::get_hash(key);
            let runs = version.iter_levels().flat_map(|level| level.iter());
            for table in runs.filter_map(|run| run.get_for_key(key)) {
                if let Some(entry) = table.get(key, seqno, hash)? {
                    return Ok((!entry.is_tombstone()).then_some(entry.value));
                }
            }
            Ok(None)
        };
        let (release, keyspace) = (SlowRelease::default(), keyspace.clone());
        let files = Files { get: Box::new(get), range: Box::new(range), values, release, keyspace };
        Ok(Self { files: Some(files), flusher, prefetched: Prefetched::default() })
    }

    /// What the engine holds for its key `key`.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Stored>, fjall::Error> {
        let found = self.files.as_ref().map_or(Ok(None), |files| (files.get)(key))?;
        Ok(found.map(|value| Stored::of_entry(value.into())))
    }

    /// The table's entries within `bounds`, in order, and with the table's keys.
    pub(super) fn range(
        &self,
        bounds: &Bounds,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Stored), fjall::Error>> + use<> {
        let none = || Box::new(std::iter::empty()) as Entries;
        self.files.as_ref().map_or_else(none, |files| (files.range)(bounds)).map(|entry| {
            let (key, value) = entry?;
            let mut key = Bytes::from(key);
            key.advance(1);
            Ok((key, Stored::of_entry(value.into())))
        })
    }

    pub(super) fn values(&self) -> &ValueFiles {
        static NONE: ValueFiles = ValueFiles::NONE;
        self.files.as_ref().map_or(&NONE, |files| &files.values)
    }

    /// Reads a value if it lies apart.
    pub(super) fn whole(&self, value: Stored) -> Result<Bytes, fjall::Error> {
        match value {
            Stored::Whole(value) => Ok(value),
            Stored::Apart(reference) => self.values().read(&reference),
        }
    }

    /// The value of the engine's key `key`.
    pub(super) fn get_whole(&self, key: &[u8]) -> Result<Option<Bytes>, fjall::Error> {
        self.get(key)?.map(|value| self.whole(value)).transpose()
    }

    /// Reads every long value.
    pub(super) fn verify_values(&self) -> Result<(), fjall::Error> {
        if self.values().is_empty() {
            return Ok(());
        }
        self.range(&entry_bounds(&[], None)).try_for_each(|entry| self.whole(entry?.1).map(drop))
    }
}

impl Drop for EngineSnapshot {
    fn drop(&mut self) {
        if let (Some(files), Some(flusher)) = (self.files.take(), self.flusher.upgrade()) {
            flusher.free_later([files]);
        }
    }
}

/// The engine's key for a key of a table.
pub(super) fn entry_key(key: &[u8]) -> Bytes {
    [&[ENTRY_PREFIX], key].concat().into()
}

/// The range in the engine's keys. The engine accepts no bound that is much longer than a key. So a longer bound is cut to the length of
/// the longest key: a key that comes after the cut bound also comes after the whole one.
pub(super) fn entry_bounds(from: &[u8], end: Option<&[u8]>) -> Bounds {
    let cut = |key: &[u8]| key.get(..KEY_BYTES_MAX).filter(|_| key.len() > KEY_BYTES_MAX).map(entry_key);
    let lower = cut(from).map_or_else(|| Bound::Included(entry_key(from)), Bound::Excluded);
    let upper = match end {
        None => Bound::Excluded(Bytes::from_static(&[ENTRY_PREFIX + 1])),
        Some(end) => cut(end).map_or_else(|| Bound::Excluded(entry_key(end)), Bound::Included),
    };
    (lower, upper)
}
