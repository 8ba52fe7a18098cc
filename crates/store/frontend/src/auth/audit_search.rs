//! Reads a file of the audit log backwards, a bounded part at a time.
//!
//! A position names its file by the inode, so it stays right when the file is renamed. Rejected: a time as the position. Lines are not
//! strictly in the order of their times, and each page would have to read all newer lines again.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Auth;
use super::audit::{AuditFile, Event};

/// How much one search reads. No line is longer than a block.
const BLOCK_BYTES: u64 = 64 << 10;
const BLOCKS_MAX: usize = 64;

/// A line of the audit log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When it was written, in milliseconds since 1970.
    pub time_ms: u64,
    /// What it is about.
    pub event: Event,
    /// Where the client's connection came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// What the client wanted.
    pub what: String,
    /// The client's user; empty if it is not known.
    pub user: String,
    /// `ok`, or the refusal.
    pub outcome: String,
}

/// Which lines are wanted. The default matches all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditFilter {
    /// Only those about this.
    pub event: Option<Event>,
    /// Only those of this user.
    pub user: Option<String>,
    /// Only those with this text in `what`, `outcome` or `address`. It is in lower case, and matches any case.
    pub search: Option<String>,
    /// The search ends at the first line from before this time, in milliseconds since 1970.
    pub since_ms: u64,
}

/// Where a search goes on: with the line that ends here.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditPosition {
    /// The inode of the file.
    pub inode: u64,
    /// A number of bytes from its beginning.
    pub offset: u64,
}

/// What one search has found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditLines {
    /// The lines, newest first, each with the position at which a search would find it first.
    pub found: Vec<(AuditEntry, AuditPosition)>,
    /// Where the search stopped, and the time of the last line that it read. `None` if nothing older is wanted or left.
    pub rest: Option<(AuditPosition, u64)>,
}

impl Auth {
    /// Finds up to `limit` lines from `from` on, by default from the newest. It blocks, and the caller has checked permissions.
    ///
    /// # Errors
    /// When the log goes to standard error, or cannot be read.
    pub fn search_audit(
        &self,
        file: AuditFile,
        from: Option<AuditPosition>,
        filter: &AuditFilter,
        limit: usize,
    ) -> io::Result<AuditLines> {
        let paths = self.audit.paths(file).ok_or_else(|| io::Error::other("it goes to standard error"))?;
        search(&paths, from, filter, limit)
    }
}

fn search(
    paths: &[PathBuf],
    from: Option<AuditPosition>,
    filter: &AuditFilter,
    limit: usize,
) -> io::Result<AuditLines> {
    let (mut found, mut blocks, mut time_ms) = (Vec::new(), 0, u64::MAX);
    for (file, AuditPosition { inode, mut offset }) in files_from(paths, from)? {
        while offset > 0 {
            if blocks == BLOCKS_MAX {
                return Ok(AuditLines { found, rest: Some((AuditPosition { inode, offset }, time_ms)) });
            }
            blocks += 1;
            for line in lines_before(&file, offset)?.split_inclusive(|byte| *byte == b'\n').rev() {
                let position = AuditPosition { inode, offset };
                offset -= line.len() as u64;
                // A full disk may have torn a line.
                let Ok(entry) = serde_json::from_slice::<AuditEntry>(line) else { continue };
                time_ms = entry.time_ms;
                if time_ms < filter.since_ms {
                    return Ok(AuditLines { found, rest: None });
                }
                if !filter.matches(&entry) {
                    continue;
                }
                if found.len() == limit {
                    return Ok(AuditLines { found, rest: Some((position, time_ms)) });
                }
                found.push((entry, position));
            }
        }
    }
    Ok(AuditLines { found, rest: None })
}

/// The files that are left to read, each with the position at which to begin. None is left if the file of `from` was replaced.
fn files_from(paths: &[PathBuf], from: Option<AuditPosition>) -> io::Result<Vec<(File, AuditPosition)>> {
    let mut files: Vec<(File, AuditPosition)> = Vec::new();
    for path in paths {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let about = file.metadata()?;
        let (inode, length) = (about.ino(), about.len());
        let offset = match from {
            // The file was renamed between the two calls of `open`.
            _ if files.iter().any(|(_, earlier)| earlier.inode == inode) => continue,
            Some(from) if from.inode == inode => from.offset.min(length),
            Some(_) if files.is_empty() => continue,
            _ => length,
        };
        files.push((file, AuditPosition { inode, offset }));
    }
    Ok(files)
}

/// The whole lines in the block that ends at `end`, or all of the block if it has none.
fn lines_before(file: &File, end: u64) -> io::Result<Vec<u8>> {
    let start = end.saturating_sub(BLOCK_BYTES);
    let mut block = vec![0; (end - start) as usize];
    file.read_exact_at(&mut block, start)?;
    let torn_len = block.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
    block.drain(..torn_len.filter(|len| start > 0 && *len < block.len()).unwrap_or(0));
    Ok(block)
}

impl AuditFilter {
    fn matches(&self, entry: &AuditEntry) -> bool {
        let mut texts = [&entry.what, &entry.outcome].into_iter().chain(&entry.address);
        self.event.is_none_or(|event| event == entry.event)
            && self.user.as_ref().is_none_or(|user| *user == entry.user)
            && self.search.as_ref().is_none_or(|search| texts.any(|text| text.to_lowercase().contains(search)))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::ops::Range;

    use super::*;

    fn lines(times: Range<u64>) -> String {
        let line = |time_ms| {
            let what = "x".repeat(1_000);
            format!(r#"{{"time_ms":{time_ms},"event":"login","what":"{what}","user":"u{time_ms}","outcome":"ok"}}"#)
        };
        times.map(|time_ms| line(time_ms) + "\n").collect()
    }

    #[test]
    fn pages_have_each_line_once_though_the_file_is_renamed_or_torn() {
        let folder = tempfile::tempdir().expect("a folder");
        let paths = ["audit.log", "audit.log.1"].map(|name| folder.path().join(name));
        let garbage = "?".repeat(3 * BLOCK_BYTES as usize);
        fs::write(&paths[0], format!("{}{garbage}\n{}{{\"time_ms", lines(0..100), lines(100..300))).expect("written");
        let mut page = search(&paths, None, &AuditFilter::default(), 70).expect("read");
        fs::rename(&paths[0], &paths[1]).expect("renamed");
        fs::write(&paths[0], lines(300..310)).expect("written");
        let mut times = Vec::new();
        loop {
            times.extend(page.found.iter().map(|(entry, _)| entry.time_ms));
            let Some((position, _)) = page.rest else { break };
            page = search(&paths, Some(position), &AuditFilter::default(), 70).expect("read");
        }
        assert_eq!(times, Vec::from_iter((0..300).rev()));
        let recent = search(&paths, None, &AuditFilter { since_ms: 295, ..AuditFilter::default() }, 70).expect("read");
        assert_eq!((recent.found.len(), recent.rest), (15, None));
    }

    #[test]
    fn a_search_for_a_rare_line_stops_at_its_bound_and_goes_on_there() {
        let folder = tempfile::tempdir().expect("a folder");
        let paths = [folder.path().join("audit.log")];
        fs::write(&paths[0], lines(0..5_000)).expect("written");
        let filter = AuditFilter { user: Some("u7".to_owned()), ..AuditFilter::default() };
        let first = search(&paths, None, &filter, 10).expect("read");
        assert!(first.found.is_empty());
        let second = search(&paths, first.rest.map(|(position, _)| position), &filter, 10).expect("read");
        assert_eq!((second.found[0].0.time_ms, second.rest), (7, None));
    }
}
