//! Verifies the metadata of the storage engine before the engine opens it. The engine trusts these bytes: after one flipped bit in a list
//! of tables, it may open fewer tables without an error, and after one in a length, it may ask for more memory than there is.
//!
//! | file of a keyspace | content | how it is verified |
//! |--------------------|---------|--------------------|
//! | `current` | the number and checksum of the current version | by its form, and by the version that it names |
//! | `v7` | the tables, each with its checksum | by the checksum in `current`, over the whole file |
//! | `tables/6` | entries in blocks | here only its end, which has the offsets of the parts; the engine verifies each block that it reads |
//!
//! All this reads few bytes. The checksums of whole tables are computed only after the engine has found damage, to find the damaged file.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::StoreError;

/// The size of the reads for the checksum of a file.
const PART_BYTES: usize = 1 << 20;

/// The largest directory at the end of a file that is read.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// Takes the engine's lock of the store in `folder`, for what is done to its files before the engine opens them. A new store has none.
///
/// # Errors
/// If another process has the store open.
pub(super) fn lock(folder: &Path) -> Result<Option<File>, StoreError> {
    let Ok(file) = File::open(folder.join("lock")) else { return Ok(None) };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(_) => Err(StoreError::Locked(folder.display().to_string())),
    }
}

/// Verifies the metadata of the store in `folder`, which may not exist.
///
/// # Errors
/// If a file is damaged.
pub(super) fn check(folder: &Path) -> Result<(), StoreError> {
    for keyspace in keyspaces(folder) {
        for (table, _) in tables(folder, &keyspace)? {
            // The engine reports missing tables.
            let Ok(file) = File::open(&table) else { continue };
            if directory(&file).is_none() {
                return Err(damaged(folder, &table, "its end does not pass its checksum"));
            }
        }
    }
    Ok(())
}

/// Verifies the checksums of whole tables, and fails with the first damaged file.
pub(super) fn check_whole(folder: &Path) -> Result<(), StoreError> {
    for keyspace in keyspaces(folder) {
        for (table, wanted) in tables(folder, &keyspace)? {
            if checksum(&table).is_ok_and(|found| found != wanted) {
                return Err(damaged(folder, &table, "it does not pass its checksum"));
            }
        }
    }
    Ok(())
}

/// An empty file in the store's folder which says that a read has failed.
const SUSPECT: &str = "suspect";

/// Lets the next start verify whole tables. Otherwise a node with a damaged block would start, and end again at each read of that block.
pub(super) fn suspect(folder: &Path) {
    if let Err(error) = File::create(folder.join(SUSPECT)) {
        tracing::warn!("cannot mark the store in {} for verification: {error}", folder.display());
    }
}

/// Whether a read has failed before this start.
pub(super) fn is_suspect(folder: &Path) -> bool {
    folder.join(SUSPECT).exists()
}

/// All of the store has passed its checksums.
pub(super) fn acquit(folder: &Path) {
    let _ = std::fs::remove_file(folder.join(SUSPECT)); // if it stays, the next start verifies again
}

pub(super) fn damaged(folder: &Path, file: &Path, what: &str) -> StoreError {
    let name = file.strip_prefix(folder).unwrap_or(file).display().to_string();
    StoreError::Damaged { folder: folder.display().to_string(), file: name, what: what.to_owned() }
}

pub(super) fn keyspaces(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder.join("keyspaces")) else { return Vec::new() };
    let mut found: Vec<_> = entries.filter_map(Result::ok).map(|entry| entry.path()).collect();
    found.sort();
    found
}

/// The tables of a keyspace, each with its checksum.
fn tables(folder: &Path, keyspace: &Path) -> Result<Vec<(PathBuf, u128)>, StoreError> {
    let current = keyspace.join("current");
    let Ok(pointer) = std::fs::read(&current) else {
        return Ok(Vec::new()); // a crash interrupted the creation of the keyspace, which the engine repairs
    };
    let Some((version, wanted)) = pointer_of(&pointer) else {
        return Err(damaged(folder, &current, "it names no version"));
    };
    let version = keyspace.join(format!("v{version}"));
    let bytes = match std::fs::read(&version) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damaged(folder, &current, &format!("there is no {}", version.display())));
        }
        Err(error) => {
            let message = format!("cannot read {}: {error}", version.display());
            return Err(StoreError::Engine(folder.display().to_string(), message));
        }
    };
    if xxh3_128(&bytes) != wanted {
        return Err(damaged(folder, &version, "it does not pass the checksum in `current`"));
    }
    let Some(tables) = tables_in(&version, &bytes) else {
        return Err(damaged(folder, &version, "it lists no tables"));
    };
    let path_of = |id: u64| keyspace.join("tables").join(id.to_string());
    Ok(tables.into_iter().map(|(id, sum)| (path_of(id), sum)).collect())
}

/// The number and checksum of each table that the file `version` lists, which has the content `bytes`.
pub(super) fn tables_in(version: &Path, bytes: &[u8]) -> Option<Vec<(u64, u128)>> {
    let (from, bytes_len) = section_of(&directory(&File::open(version).ok()?)?, b"tables")?;
    tables_of(bytes.get(from..from.checked_add(bytes_len)?)?)
}

/// Decodes `current`: the number of the version, its checksum, and 0 for the kind of checksum.
pub(super) fn pointer_of(bytes: &[u8]) -> Option<(u64, u128)> {
    let (version, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    (rest == [0]).then(|| (u64::from_le_bytes(*version), u128::from_le_bytes(*checksum)))
}

/// The directory of one of the engine's files. The last bytes of the file have its checksum, offset and length.
pub(super) fn directory(file: &File) -> Option<Vec<u8>> {
    const END_BYTES: u64 = 4 + 1 + 1 + 16 + 8 + 8;
    let file_bytes = file.metadata().ok()?.len();
    let end_at = file_bytes.checked_sub(END_BYTES)?;
    let mut end = [0; END_BYTES as usize];
    file.read_exact_at(&mut end, end_at).ok()?;
    let rest = end.strip_prefix(b"SFA!\x01\x00")?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (at, rest) = rest.split_first_chunk()?;
    let (at, bytes) = (u64::from_le_bytes(*at), u64::from_le_bytes(*rest.first_chunk()?));
    if bytes > LIST_BYTES_MAX || at.checked_add(bytes)? > end_at {
        return None;
    }
    let mut directory = vec![0; bytes as usize];
    file.read_exact_at(&mut directory, at).ok()?;
    (xxh3_128(&directory) == u128::from_le_bytes(*checksum)).then_some(directory)
}

/// The offset and length of the section `name`.
pub(super) fn section_of(directory: &[u8], name: &[u8]) -> Option<(usize, usize)> {
    let mut rest = directory.strip_prefix(b"TOC!")?.split_at_checked(4)?.1;
    loop {
        let (at, after) = rest.split_first_chunk()?;
        let (bytes, after) = after.split_first_chunk()?;
        let (name_bytes, after) = after.split_first_chunk()?;
        let (found, after) = after.split_at_checked(u16::from_le_bytes(*name_bytes).into())?;
        if found == name {
            return Some((u64::from_le_bytes(*at) as usize, u64::from_le_bytes(*bytes) as usize));
        }
        rest = after;
    }
}

/// Decodes the list of tables: levels, which consist of runs, which consist of tables. Each table has a number, the kind and value of its
/// checksum, and a sequence number.
fn tables_of(mut rest: &[u8]) -> Option<Vec<(u64, u128)>> {
    let mut tables = Vec::new();
    let level_count = take::<1>(&mut rest)?[0];
    for _ in 0..level_count {
        let run_count = take::<1>(&mut rest)?[0];
        for _ in 0..run_count {
            let table_count = u32::from_le_bytes(take(&mut rest)?);
            for _ in 0..table_count {
                let id = u64::from_le_bytes(take(&mut rest)?);
                let [0] = take(&mut rest)? else { return None };
                let checksum = u128::from_le_bytes(take(&mut rest)?);
                let _sequence: [u8; 8] = take(&mut rest)?;
                tables.push((id, checksum));
            }
        }
    }
    rest.is_empty().then_some(tables)
}

pub(super) fn take<const LEN: usize>(rest: &mut &[u8]) -> Option<[u8; LEN]> {
    let (head, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*head)
}

fn checksum(path: &Path) -> io::Result<u128> {
    let mut file = File::open(path)?;
    let mut sum = Xxh3Default::new();
    let mut part = vec![0; PART_BYTES];
    while let count @ 1.. = file.read(&mut part)? {
        sum.update(&part[..count]);
    }
    Ok(sum.digest128())
}
