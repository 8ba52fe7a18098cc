//! The generations of a table: a copy from another node is written beside the table that it will replace.
//!
//! Each generation is a keyspace of the engine. The newest generation with a marker is the table. *A crash leaves the old table or the
//! complete copy.* (1) When a table is opened, the newest generation with a marker is used, and all others are deleted. (2) A copy gets its
//! marker with its last part, and both become durable together, as in any checkpoint. (3) The copy contains everything that may be written
//! to the old table meanwhile, because it is a copy of a later state.
//!
//! To create or delete a generation takes space and a dozen syncs, for which the host must not wait. So the flusher does both before the
//! next checkpoint, and deletes as soon as there is a little space. Only a copy that this process has abandoned after writing to it is
//! deleted at once, since it may have a marker.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fjall::{Database, Keyspace, Readable};
use lsm_tree::{AbstractTree as _, TreeId};

use super::flusher::{Shared, StoredTable};
use super::keyspace_list::KeyspaceList;
use super::{MARKER_KEY, partitions};

/// All generations of one table.
pub(super) struct Generations {
    database: Database,
    list: KeyspaceList,
    name: String,
    newest: Mutex<Newest>,
}

struct Newest {
    generation: u64,
    /// The generation beside which the newest one is.
    current: u64,
    /// The generations that exist: those that are in use, and those that wait for their deletion.
    kept: Vec<(u64, Keyspace)>,
    outdated: Vec<Keyspace>,
}

impl Newest {
    fn wants(&self, generation: u64) -> bool {
        [self.current, self.generation].contains(&generation)
    }
}

impl Generations {
    /// Opens the table `name`. Returns its generations, and the number and keyspace of the current one. Deletes all others. On a full
    /// disk, a table that has only incomplete copies gets no keyspace yet.
    pub(super) fn open(
        flusher: &Shared,
        earlier: TreeId,
        name: &str,
    ) -> Result<(Self, u64, Option<Keyspace>), fjall::Error> {
        let database = flusher.database.clone();
        let names = database.list_keyspace_names();
        let mut generations: Vec<u64> = names.iter().filter_map(|found| generation_of(found, name)).collect();
        generations.sort_unstable();
        let newest = generations.last().copied().unwrap_or(0);
        let (mut table, mut outdated, snapshot) = (None, Vec::new(), database.snapshot());
        for generation in generations.into_iter().rev() {
            let keyspace = database.keyspace(&keyspace_name(name, generation), partitions::options)?;
            let is_current = table.is_none() && (generation == 0 || snapshot.get(&keyspace, MARKER_KEY)?.is_some());
            if is_current {
                table = Some((generation, keyspace));
            } else if flusher.disk_space.has_for_deletion() {
                drop(delete(&database, keyspace)?);
            } else {
                outdated.push(keyspace);
            }
        }
        let (generation, keyspace) = match table {
            Some((generation, keyspace)) => (generation, Some(keyspace)),
            None if outdated.is_empty() => (0, Some(database.keyspace(name, partitions::options)?)),
            None => (0, None),
        };
        let any = keyspace.as_ref().unwrap_or_else(|| &outdated[0]);
        let list = KeyspaceList::new(Path::new(&*flusher.folder), earlier, any);
        let kept = keyspace.iter().map(|keyspace| (generation, keyspace.clone())).collect();
        let newest = Mutex::new(Newest { generation: newest, current: generation, kept, outdated });
        Ok((Self { database, list, name: name.to_owned(), newest }, generation, keyspace))
    }

    /// Returns an empty generation beside the generation `current`, and gives up all others. Nothing is written to it before their deletion
    /// is durable. Dropping the last handle of a keyspace deletes its files, which takes a while, so the flusher does that.
    pub(super) fn blank(
        self: &Arc<Self>,
        current: u64,
        flusher: &Arc<Shared>,
    ) -> Result<(u64, Arc<StoredTable>), fjall::Error> {
        let mut newest = self.newest();
        newest.current = current;
        for (generation, keyspace) in std::mem::take(&mut newest.kept) {
            if generation == current {
                newest.kept.push((generation, keyspace));
            } else if generation < current {
                newest.outdated.push(keyspace);
            } else {
                flusher.free_later([delete(&self.database, keyspace)?]);
            }
        }
        newest.generation += 1;
        Ok((newest.generation, Arc::new(StoredTable::blank(Arc::downgrade(self), newest.generation))))
    }

    /// Deletes the outdated generations, unless the disk is too full even for that. For the flusher's thread.
    pub(super) fn delete_outdated(&self, flusher: &Shared) -> Result<(), fjall::Error> {
        if self.newest().outdated.is_empty() || !flusher.disk_space.has_for_deletion() {
            return Ok(());
        }
        let outdated = std::mem::take(&mut self.newest().outdated);
        outdated.into_iter().try_for_each(|keyspace| delete(&self.database, keyspace).map(drop))
    }

    /// Gives `table` its keyspace, if it has none. Does nothing for a copy that was abandoned. For the flusher's thread.
    pub(super) fn create(&self, generation: u64, table: &StoredTable) -> Result<(), fjall::Error> {
        if table.keyspace.get().is_some() || !self.newest().wants(generation) {
            return Ok(());
        }
        let keyspace = self.database.keyspace(&keyspace_name(&self.name, generation), partitions::options)?;
        self.list.sweep();
        let mut newest = self.newest();
        if newest.wants(generation) {
            newest.kept.push((generation, table.keyspace.get_or_init(|| keyspace).clone()));
        } else {
            newest.outdated.push(keyspace); // it was abandoned meanwhile, and gets no marker
        }
        Ok(())
    }

    /// The host takes this lock too, so the flusher never holds it while it waits for the disk.
    fn newest(&self) -> MutexGuard<'_, Newest> {
        // A panic with the lock at most forgets some generations, which the next start deletes.
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn delete(database: &Database, keyspace: Keyspace) -> Result<Deleted, fjall::Error> {
    database.delete_keyspace(keyspace.clone())?;
    Ok(Deleted(keyspace))
}

/// A deleted generation, whose files are closed when this is dropped. The engine removes them but leaves them in its cache of open files,
/// and an open file keeps its space on the disk. A read that has outlasted a whole copy may open one again, which then stays in that cache.
struct Deleted(Keyspace);

impl Drop for Deleted {
    fn drop(&mut self) {
        let tree = &self.0.tree;
        let Some(open_files) = &tree.tree_config().descriptor_table else { return };
        for file in tree.current_version().iter_tables() {
            open_files.remove_for_table(&(tree.id(), file.id()).into());
        }
    }
}

fn keyspace_name(name: &str, generation: u64) -> String {
    if generation == 0 { name.to_owned() } else { format!("{name}@{generation}") }
}

fn generation_of(found: &str, name: &str) -> Option<u64> {
    let rest = found.strip_prefix(name)?;
    if rest.is_empty() { Some(0) } else { rest.strip_prefix('@')?.parse().ok() }
}
