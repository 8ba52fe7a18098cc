//! The engine's list of its keyspaces, which is a tree like them.
//!
//! The engine keeps each deleted keyspace in the list for ever. It rewrites the list at each change, and removes the earlier versions only
//! when it opens the folder. Left alone, the list would take space with the square of the copies that a running node has got.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use fjall::Keyspace;
use lsm_tree::{AbstractTree as _, Config, DescriptorTable, SeqNo, SequenceNumberCounter, TreeId};
use xxhash_rust::xxh3::xxh3_128;

use super::{partitions, verify};

const FOLDER: &str = "keyspaces/0";
/// From this size on, the list is rid of the deleted keyspaces. Each of them takes about 2 KiB.
const LIST_BYTES_MAX: u64 = 64 << 10;

/// The highest id of a table's tree so far. The engine counts the trees of a process, and does not tell the id of a list.
static LATEST_TREE: AtomicU64 = AtomicU64::new(0);

/// A store that is opened after this call has no tree with a lower id.
pub(super) fn latest_tree() -> TreeId {
    LATEST_TREE.load(Ordering::Relaxed)
}

/// Rids the list of deleted keyspaces, and returns the first sequence number that the list has not used. Call it before the engine opens
/// the folder.
///
/// The engine goes on from the highest number in its keyspaces, and overlooks the list. It also gives a new keyspace the id of a deleted
/// one. With a lower number than the deletion, the new keyspace counts as deleted at a later start, and the engine removes its files.
pub(super) fn prepare(folder: &Path) -> Result<SeqNo, fjall::Error> {
    let (list, numbers) = (folder.join(FOLDER), SequenceNumberCounter::default());
    if !list.join("current").exists() {
        return Ok(0);
    }
    let list = Config::new(list, numbers.clone(), SequenceNumberCounter::default()).open()?;
    numbers.fetch_max(list.get_highest_seqno().map_or(0, |highest| highest + 1));
    if let Err(error) = partitions::turn_on(&list) {
        tracing::warn!("the tables in {} keep their indexes in one piece: {error}", folder.display());
    }
    if list.disk_space() > LIST_BYTES_MAX
        && let Err(error) = list.major_compact(u64::MAX, SeqNo::MAX)
    {
        tracing::warn!("the list of tables in {} stays as long as it is: {error}", folder.display()); // the disk may be full
    }
    Ok(numbers.get())
}

/// The list of a store that is open.
pub(super) struct KeyspaceList {
    folder: PathBuf,
    /// One of these is the list's.
    trees: Range<TreeId>,
    open_files: Option<Arc<DescriptorTable>>,
}

impl KeyspaceList {
    /// The list of the store in `folder`, which has `keyspace`. `earlier` is what [`latest_tree`] said before the store was opened.
    pub(super) fn new(folder: &Path, earlier: TreeId, keyspace: &Keyspace) -> Self {
        let tree = &keyspace.tree;
        LATEST_TREE.fetch_max(tree.id(), Ordering::Relaxed);
        let open_files = tree.tree_config().descriptor_table.clone();
        Self { folder: folder.join(FOLDER), trees: earlier..tree.id(), open_files }
    }

    /// Removes and closes the files that only earlier versions need.
    pub(super) fn sweep(&self) {
        if let Err(error) = self.remove_outdated() {
            tracing::warn!("outdated files stay in {} until the store is opened again: {error}", self.folder.display());
        }
    }

    /// *The engine needs no file that this removes.* (1) It reads only its newest version. That is the one that `current` names, or the one
    /// before it if the sync after the renaming failed, so both stay. (2) It makes one version at a time, from the newest one and from files
    /// with higher numbers than any before.
    fn remove_outdated(&self) -> io::Result<()> {
        let unreadable = || io::Error::other("a list of files cannot be read");
        let (current, checksum) = verify::pointer_of(&fs::read(self.folder.join("current"))?).ok_or_else(unreadable)?;
        let oldest = current.saturating_sub(1);
        let mut needed = Vec::new();
        for version in oldest..=current {
            let path = self.folder.join(format!("v{version}"));
            let bytes = fs::read(&path)?;
            let is_intact = version != current || xxh3_128(&bytes) == checksum;
            let tables = verify::tables_in(&path, &bytes).filter(|_| is_intact).ok_or_else(unreadable)?;
            needed.extend(tables.into_iter().map(|(table, _)| table));
        }
        let newest = needed.iter().copied().max().unwrap_or(0);
        for (table, path) in numbered(&self.folder.join("tables"), "")? {
            if table < newest && !needed.contains(&table) {
                fs::remove_file(path)?;
                if let Some(open_files) = &self.open_files {
                    self.trees.clone().for_each(|tree| open_files.remove_for_table(&(tree, table).into()));
                }
            }
        }
        let mut outdated = numbered(&self.folder, "v")?.filter(|(version, _)| *version < oldest);
        outdated.try_for_each(|(_, path)| fs::remove_file(path))
    }
}

/// The files in `folder` whose names are `prefix` and a number.
fn numbered(folder: &Path, prefix: &'static str) -> io::Result<impl Iterator<Item = (u64, PathBuf)> + use<>> {
    let entries = fs::read_dir(folder)?.filter_map(Result::ok);
    Ok(entries
        .filter_map(move |entry| Some((entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()?, entry.path()))))
}
