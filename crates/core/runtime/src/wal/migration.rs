//! The formats of the log, and the migration of a log that an earlier release wrote.
//!
//! Each segment names its format, and the identity file names the latest one. When a log is opened, the records of older segments are
//! converted to the latest format before processes replay them. New records are written to new segments in the latest format of records, and the next
//! compaction replaces the old segments. So no record is written twice, and the first start after an upgrade takes no longer than others.
//!
//! | step | a crash after it leaves |
//! |------|-------------------------|
//! | the identity file names the new format, by an atomic rename | old segments, which this release reads. Earlier ones refuse it |
//! | a segment of the new format starts after the old ones | the same, or segments of both formats |
//! | a compaction writes a base in the new format and removes all older segments | the old chain or the base, as after any compaction |
//!
//! *To add a format*: append it to [`FORMATS`], with a function that converts a record of the format before. While the nodes of a cluster
//! are upgraded one by one, it must be possible to go back to the old release. So the code that opens a log must pass only the formats that
//! the cluster's feature level allows, in [`Options::formats`](super::Options).

use bytes::Bytes;

use super::error::{OpenError, WalError};
use super::format::{FORMAT_VERSION, SECTOR_BYTES};
use super::identity::{FolderIdentity, io_error};
use super::log::Log;

/// A format of the log.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The number of the format: one more than that of the format before.
    pub version: u32,
    /// Converts a record of a stream from the format before to this one.
    pub upgrade: fn(u64, Bytes) -> Bytes,
}

/// The format of a log that may need the segments before its last base. Its records and segments are those of the format before, so a log
/// gets it only with [`Log::compact_ahead`].
pub(super) const AHEAD_FORMAT: u32 = FORMAT_VERSION + 1;

/// The formats that this build reads, oldest first.
pub const FORMATS: &[Format] = &[
    Format { version: FORMAT_VERSION, upgrade: |_, record| record },
    Format { version: AHEAD_FORMAT, upgrade: |_, record| record },
];

/// The number of the latest format.
pub(super) fn newest(formats: &[Format]) -> u32 {
    formats.last().expect("a build reads some format").version
}

/// The number of the format for new logs and new segments.
pub(super) fn initial(formats: &[Format]) -> u32 {
    match newest(formats) {
        AHEAD_FORMAT => FORMAT_VERSION,
        newest => newest,
    }
}

/// Converts a record from format `from` to the newest one.
pub(super) fn upgraded(formats: &[Format], from: u32, stream: u64, record: Bytes) -> Bytes {
    let later = formats.iter().filter(|format| format.version > from);
    later.fold(record, |record, format| (format.upgrade)(stream, record))
}

impl Log {
    /// Ensures that new records go into segments of the newest format. `last` is the format of the last segment.
    pub(super) fn migrate(&mut self, last: u32) -> Result<(), OpenError> {
        let format = initial(self.options.formats);
        self.raise_format(format).map_err(|source| io_error(&*self.disk, "write the identity file", source))?;
        if last < format {
            let begun = self.roll(false, SECTOR_BYTES);
            begun.map_err(|error: WalError| io_error(&*self.disk, "begin a segment", std::io::Error::other(error)))?;
        }
        Ok(())
    }

    /// Makes releases that do not know `format` refuse the log.
    pub(super) fn raise_format(&mut self, format: u32) -> std::io::Result<()> {
        let had = self.identity.format;
        if had < format {
            tracing::debug!("the log in {} goes on in format {format}; it had {had}", self.disk.display());
            FolderIdentity { format, ..self.identity.clone() }.replace_file(&*self.disk)?;
            self.identity.format = format;
        }
        Ok(())
    }
}
