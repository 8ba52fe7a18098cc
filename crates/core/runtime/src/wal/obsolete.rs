//! Removes segments that a compaction has replaced, without delaying the log.
//!
//! Removing a file of many megabytes may take a second on a busy disk. So the log only renames the segment before its base, and a thread
//! does the rest. Opening a log removes the files that a crash left.
//!
//! Rejected: using the files again for new segments. It made puts no faster, even where the file system tells the disk which space is free.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use super::disk::Disk;
use super::error::{segment_name, segment_number};
use crate::background::{Priority, lower_priority};

/// The end of the name of an obsolete segment.
const SUFFIX: &str = ".spent";

/// The thread that removes segments.
#[derive(Default)]
pub(super) struct ObsoleteSegments {
    removing: Option<JoinHandle<()>>,
}

impl ObsoleteSegments {
    /// Takes segment `number` out of the log, durably. Recovery then passes over all before it.
    pub(super) fn make_gap(disk: &dyn Disk, number: u64) -> io::Result<()> {
        retire(disk, number)?;
        disk.sync_names()
    }

    /// Removes all segments before the gap at `gap`, and all files that are out of the log, after what earlier calls remove. A thread of
    /// its own does that if `in_background`.
    pub(super) fn remove(&mut self, disk: &Arc<dyn Disk>, gap: u64, in_background: bool) {
        let (disk, earlier) = (Arc::clone(disk), self.removing.take());
        let remove = move || {
            let _ = earlier.map(JoinHandle::join);
            if let Err(error) = remove_all(&*disk, gap) {
                tracing::warn!(folder = disk.display(), %error, "cannot remove obsolete segments of the log: they take space");
            }
        };
        if !in_background {
            return remove();
        }
        let remove = move || {
            lower_priority(Priority::Low);
            remove();
        };
        // If no thread can start, the files stay until the next compaction.
        self.removing = std::thread::Builder::new().name("wal-remove".to_owned()).spawn(remove).ok();
    }
}

impl Drop for ObsoleteSegments {
    fn drop(&mut self) {
        // The thread writes to the folder, so it must end before the lock of the folder is released.
        let _ = self.removing.take().map(JoinHandle::join);
    }
}

fn retire(disk: &dyn Disk, number: u64) -> io::Result<()> {
    disk.rename(&segment_name(number), &(segment_name(number) + SUFFIX))
}

fn remove_all(disk: &dyn Disk, gap: u64) -> io::Result<()> {
    for number in disk.names()?.iter().filter_map(|name| segment_number(name)).filter(|number| *number < gap) {
        retire(disk, number)?;
    }
    let names = disk.names()?;
    let is_obsolete = |name: &&String| name.strip_suffix(SUFFIX).and_then(segment_number).is_some();
    if names.iter().any(|name| is_obsolete(&name)) {
        disk.sync_names()?; // a part of a file must not come back as a segment
    }
    names.iter().filter(is_obsolete).try_for_each(|name| disk.discard(name))
}
