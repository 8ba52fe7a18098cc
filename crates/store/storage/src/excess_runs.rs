//! Repairs tables with more sorted runs than the storage engine can count.
//!
//! The engine stores the number of runs in a level as one byte. A table gets more than 255 runs if the engine stops merging and the store
//! does not notice. This release prevents that (`runs`), but it also opens folders of releases that did not. The engine takes the list of
//! files of such a table for damaged, although the list passes its checksum and names every file. This module writes a new list, in which
//! the excess runs are in the empty levels below the first one. The order of the runs stays the same, and only their order matters.
//!
//! | step | what a crash after it leaves |
//! |------|------------------------------|
//! | write the new list beside the old one | the old list |
//! | let `current` name the new list | a list that can be read, with several runs in levels that should have one |
//! | let the engine merge all runs, before anything else happens | a normal table |

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use fjall::AbstractTree as _;
use lsm_tree::{Config, SeqNo, SequenceNumberCounter};
use xxhash_rust::xxh3::xxh3_128;

use super::verify::{directory, keyspaces, pointer_of, section_of, take};

/// The most runs of a level that the engine can read.
const LEVEL_RUNS_MAX: usize = u8::MAX as usize;
/// The size of the files that the merge writes.
const TABLE_BYTES: u64 = 64 << 20;
/// The size of a file's entry in a list: the number of the file, the kind and value of its checksum, and its sequence number.
const LISTED_BYTES: usize = 8 + 1 + 16 + 8;

/// For each level, the runs as the list has them.
type Levels<'a> = Vec<Vec<&'a [u8]>>;

/// Ensures that the engine can read the lists of all tables in `folder`. Ignores damaged lists, which `verify` reports.
pub(super) fn repair(folder: &Path) -> fjall::Result<()> {
    for keyspace in keyspaces(folder) {
        let Some((version, list, from, bytes)) = list_of(&keyspace) else { continue };
        let Some(levels) = levels_of(&list[from..from + bytes]) else { continue };
        let is_readable = levels[0].len() <= LEVEL_RUNS_MAX;
        if is_readable && levels[1..].iter().all(|level| level.len() <= 1) {
            continue;
        }
        let run_count = levels.iter().map(Vec::len).sum::<usize>();
        tracing::warn!(
            "{} has {run_count} files to merge, too many for the engine: merging them now",
            keyspace.display()
        );
        if !is_readable {
            let Some(spread) = spread(levels) else { continue };
            let mut list = list.clone();
            list[from..from + bytes].copy_from_slice(&section(&spread));
            replace(&keyspace, version + 1, &list)?;
        }
        let numbers = SequenceNumberCounter::default;
        let tree = Config::new(&keyspace, numbers(), numbers()).open()?;
        tree.major_compact(TABLE_BYTES, SeqNo::MAX)?;
    }
    Ok(())
}

/// The current list of files: its number, its bytes, and the offset and length of the section with the levels.
fn list_of(keyspace: &Path) -> Option<(u64, Vec<u8>, usize, usize)> {
    let (version, wanted) = pointer_of(&fs::read(keyspace.join("current")).ok()?)?;
    let path = keyspace.join(format!("v{version}"));
    let list = fs::read(&path).ok().filter(|list| xxh3_128(list) == wanted)?;
    let (from, bytes) = section_of(&directory(&File::open(path).ok()?)?, b"tables")?;
    list.get(from..from.checked_add(bytes)?)?;
    Some((version, list, from, bytes))
}

/// Decodes the levels. The number of runs in the first level may be too small by a multiple of 256.
fn levels_of(section: &[u8]) -> Option<Levels<'_>> {
    let run_count_max = section.len() / (size_of::<u32>() + LISTED_BYTES);
    (0..=run_count_max / 256).find_map(|wraps| {
        let mut rest = section;
        let level_count = take::<1>(&mut rest)?[0];
        let mut levels = Levels::new();
        for level in 0..level_count {
            let more = if level == 0 { wraps * 256 } else { 0 };
            let run_count = usize::from(take::<1>(&mut rest)?[0]) + more;
            levels.push((0..run_count).map(|_| run_of(&mut rest)).collect::<Option<_>>()?);
        }
        (rest.is_empty() && !levels.is_empty()).then_some(levels)
    })
}

fn run_of<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let table_count = u32::from_le_bytes(*rest.first_chunk()?) as usize;
    let (run, after) = rest.split_at_checked(table_count.checked_mul(LISTED_BYTES)?.checked_add(size_of::<u32>())?)?;
    *rest = after;
    Some(run)
}

/// Moves excess runs of the first level to the empty levels below it, in the same order. Returns `None` if these levels cannot hold them.
fn spread(mut levels: Levels<'_>) -> Option<Levels<'_>> {
    let mut runs = std::mem::take(&mut levels[0]);
    for level in &mut levels {
        if !level.is_empty() {
            break;
        }
        let left = runs.split_off(runs.len().min(LEVEL_RUNS_MAX));
        *level = std::mem::replace(&mut runs, left);
    }
    runs.is_empty().then_some(levels)
}

fn section(levels: &Levels<'_>) -> Vec<u8> {
    let mut out = vec![levels.len() as u8];
    for level in levels {
        out.push(level.len() as u8);
        level.iter().for_each(|run| out.extend_from_slice(run));
    }
    out
}

/// Replaces the current list by `list`.
fn replace(keyspace: &Path, version: u64, list: &[u8]) -> io::Result<()> {
    let write = |name: &str, bytes: &[u8]| {
        let mut file = File::create(keyspace.join(name))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        File::open(keyspace)?.sync_all()
    };
    write(&format!("v{version}"), list)?;
    let pointer = [&version.to_le_bytes()[..], &xxh3_128(list).to_le_bytes(), &[0]].concat();
    write("v.new", &pointer)?; // the engine removes files whose names begin with `v`, unless they are current
    fs::rename(keyspace.join("v.new"), keyspace.join("current"))?;
    File::open(keyspace)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_keep_their_order_when_they_are_spread() {
        let names: Vec<[u8; 2]> = (0..600_u16).map(u16::to_be_bytes).collect();
        let runs = |range: std::ops::Range<usize>| names[range].iter().map(|name| &name[..]).collect::<Vec<_>>();
        let full = vec![runs(0..599), vec![], vec![], vec![], runs(599..600)];
        let spread_out = spread(full).expect("three levels are empty");
        assert_eq!(spread_out.iter().map(Vec::len).collect::<Vec<_>>(), [255, 255, 89, 0, 1]);
        assert_eq!(spread_out.concat(), runs(0..600));
        assert_eq!(spread(vec![runs(0..599), vec![], runs(599..600)]), None, "the levels cannot hold the last run");
    }
}
