//! Removes segments that a compaction has replaced, without delaying the log.
//!
//! Removing a file of many megabytes may take a second on a busy disk. So the log only renames an obsolete segment, which takes it out of
//! the log, and a thread removes the file. Opening a log removes the files that a crash left.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use super::disk::Disk;
use super::error::{segment_name, segment_number};
use crate::background::{Priority, lower_priority};

/// The end of the name of an obsolete segment.
const SUFFIX: &str = ".spent";

/// The threads that remove segments.
#[derive(Default)]
pub(super) struct ObsoleteSegments {
    removing: Vec<JoinHandle<()>>,
}

impl ObsoleteSegments {
    /// Takes segment `number` out of the log. This is durable after [`Disk::sync_names`].
    pub(super) fn retire(disk: &dyn Disk, number: u64) -> io::Result<()> {
        let name = segment_name(number);
        disk.rename(&name, &format!("{name}{SUFFIX}"))
    }

    /// Removes all obsolete segments, on a thread of its own if `in_background`.
    pub(super) fn remove(&mut self, disk: &Arc<dyn Disk>, in_background: bool) {
        self.removing.retain(|thread| !thread.is_finished());
        let disk = Arc::clone(disk);
        let remove = move || {
            if let Err(error) = remove_all(&*disk) {
                tracing::warn!(folder = disk.display(), %error, "cannot remove obsolete segments of the log: they take space");
            }
        };
        if !in_background {
            return remove();
        }
        let remove = move || {
            lower_priority(Priority::Lowest);
            remove();
        };
        // If no thread can start, the files stay until the next compaction.
        self.removing.extend(std::thread::Builder::new().name("wal-remove".to_owned()).spawn(remove));
    }
}

impl Drop for ObsoleteSegments {
    fn drop(&mut self) {
        // The threads write to the folder, so they must end before the lock of the folder is released.
        for thread in self.removing.drain(..) {
            let _ = thread.join();
        }
    }
}

fn remove_all(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.names()?;
    let is_obsolete = |name: &&String| name.strip_suffix(SUFFIX).and_then(segment_number).is_some();
    for name in names.iter().filter(is_obsolete) {
        match disk.discard(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {} // the thread of an earlier compaction has removed it
            other => other?,
        }
    }
    Ok(())
}
