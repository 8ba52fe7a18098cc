//! Long values lie in files of their own, and the engine's entries only refer to them.
//!
//! The engine writes an entry again at each merge, and reads a whole block to find one key. A reference keeps both cheap. A present version
//! and its change share one value.
//!
//! | where | content |
//! |-------|---------|
//! | the engine's key 1, a key of the table | its value, or a [`Reference`] |
//! | the engine's key 2, the number of a file | the sum of the lengths in all references to that file |
//! | `long-values/NUMBER`, beside the engine's `tables` | values, one after the other |
//!
//! `writer` adds the values of a checkpoint, and `cleaner` empties the files that hold little.
//!
//! *A crash leaves no reference without its value.* (1) Bytes are only appended, each checkpoint's from a new page on, and synced before
//! the run that refers to them. (2) The sums change in the same run as the references. (3) A file is deleted only after a durable run has
//! removed its sum, and when no snapshot has it. (4) So a file without a sum is a leftover, which opening the table deletes.
//!
//! Source: Lu et al., "WiscKey: Separating Keys from Values in SSD-conscious Storage", FAST 2016.
//!
//! Rejected: the engine's own separation of large values. It reads them under the lock that its writer holds during a sync, so a read could
//! stop the renewal of leases. It also stores a value once for each key.

mod cleaner;
mod reference;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fjall::{Error, UserKey, UserValue};

use super::slow_release::SlowRelease;
pub(super) use cleaner::Cleaner;
pub(super) use reference::{Reference, Stored};
pub(super) use writer::Writer;

use super::ENTRY_PREFIX;

/// The name of the folder with a table's long values. A copy of a closed store may share its files by hard links.
pub const LONG_VALUES: &str = "long-values";

/// The byte before the number of a file, in the engine's key of its sum.
pub(super) const SUM_PREFIX: u8 = ENTRY_PREFIX + 1;

/// A file does not have what was written to it.
#[derive(Debug, thiserror::Error)]
#[error("{}: {what}", file.display())]
pub(super) struct Damage {
    pub file: PathBuf,
    pub what: &'static str,
}

fn damage(file: &Path, what: &'static str) -> Error {
    io::Error::new(ErrorKind::InvalidData, Damage { file: file.to_owned(), what }).into()
}

/// The files of a table at one checkpoint.
#[derive(Clone)]
pub(super) struct ValueFiles {
    by_number: BTreeMap<u32, Use>,
    /// No file has this number or a higher one, also none that only older snapshots have.
    next_number: u32,
}

/// A file, and what a checkpoint needs of it.
#[derive(Clone)]
struct Use {
    file: Arc<ValueFile>,
    bytes: u64,
    /// A value counts once for each reference.
    referenced_bytes: u64,
}

struct ValueFile {
    path: PathBuf,
    file: File,
    is_obsolete: AtomicBool,
}

impl Drop for ValueFile {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            let _release = SlowRelease::of([self.path.clone()]);
            let _ = std::fs::remove_file(&self.path); // or the next start does
        }
    }
}

impl ValueFiles {
    pub const NONE: Self = Self { by_number: BTreeMap::new(), next_number: 0 };

    /// Opens the files that have `sums` in the engine's keyspace in the folder `keyspace`, and deletes all others.
    pub fn open(
        keyspace: &Path,
        sums: impl Iterator<Item = Result<(UserKey, UserValue), Error>>,
    ) -> Result<Self, Error> {
        let (folder, mut by_number) = (keyspace.join(LONG_VALUES), BTreeMap::new());
        for sum in sums {
            let (key, sum) = sum?;
            let (Ok(number), Ok(sum)) = (key[1..].try_into(), (*sum).try_into()) else {
                return Err(damage(&folder, "the list of its files is malformed"));
            };
            let number = u32::from_be_bytes(number);
            let path = folder.join(number.to_string());
            let file = match File::options().read(true).append(true).open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Err(damage(&path, "it is missing")),
                opened => opened?,
            };
            let bytes = file.metadata()?.len();
            let file = Arc::new(ValueFile { path, file, is_obsolete: false.into() });
            by_number.insert(number, Use { file, bytes, referenced_bytes: u64::from_be_bytes(sum) });
        }
        for entry in std::fs::read_dir(&folder).into_iter().flatten() {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
            if number.is_some_and(|number| !by_number.contains_key(&number)) {
                File::open(keyspace)?.sync_all()?; // the last process may have ended before it synced the run without this file
                std::fs::remove_file(entry.path())?;
            }
        }
        let next_number = by_number.last_key_value().map_or(0, |(number, _)| number + 1);
        Ok(Self { by_number, next_number })
    }

    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    fn bytes(&self) -> u64 {
        self.by_number.values().map(|used| used.bytes).sum()
    }

    /// Reads and verifies a value. This takes no lock.
    pub fn read(&self, reference: &Reference) -> Result<Bytes, Error> {
        let ValueFile { path, file, .. } = &*self.by_number.get(&reference.file()).ok_or(Error::Unrecoverable)?.file;
        let mut value = vec![0; reference.len()];
        match file.read_exact_at(&mut value, reference.offset()) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(damage(path, "it is too short")),
            Err(error) => Err(error.into()),
            Ok(()) if reference.has_checksum_of(&value) => Ok(value.into()),
            Ok(()) => Err(damage(path, "a value does not pass its checksum")),
        }
    }

    /// A checkpoint with the files `newer` is durable. Each other file is deleted with the last snapshot that has it. Returns whether there
    /// are any.
    pub fn give_way_to(&self, newer: &Self) -> bool {
        let gone = self.by_number.iter().filter(|(number, _)| !newer.by_number.contains_key(number));
        gone.map(|(_, used)| used.file.is_obsolete.store(true, Ordering::Relaxed)).count() > 0
    }
}
