//! The write-ahead log. After a crash it returns the records that processes have appended: every record that was called durable, in order,
//! and nothing that was never appended.
//!
//! ```text
//! host thread                         log thread                        disk
//! append append append -> submit ---> one write, one fdatasync -------> batch
//! append append append -> submit ---> (collected during the sync)
//!            notify, durable() <----- sequence number
//! ```
//!
//! | file | content |
//! |------|---------|
//! | `group_commit` | the log as a host uses it: append, submit, learn what is durable |
//! | `log`(self::Log) | the log itself, without a thread: batches, segments, compaction |
//! | `write_buffer` | records that wait to be written |
//! | `appender` | writes batches to the end of a segment |
//! | `next_segment` | prepares the next segment ahead of time |
//! | `obsolete` | removes segments that a compaction replaced |
//! | `format` | the bytes of a segment |
//! | `recover` | reads a log back, and tells a torn end from damage |
//! | `migration` | logs of earlier releases |
//! | `inspect` | reads a log without opening it |
//! | `disk`, `memory` | the real disk, and one in memory that can crash in every way a real one can |
//!
//! All processes of a node share one log, so that one sync serves all of them. Each process has a *stream* number, which marks its records.
//!
//! A failed write or sync is final ([`WalError`]). After a failed sync, the kernel may return a page from memory that is on no disk.
//! Source: Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020.

mod appender;
pub mod disk;
mod error;
pub mod format;
mod group_commit;
mod identity;
pub mod inspect;
mod log;
pub mod memory;
pub mod migration;
mod next_segment;
mod obsolete;
mod recover;
mod write_buffer;

pub use disk::{Disk, Folder};
pub use error::{Damage, OpenError, WalError, segment_name, segment_number};
pub use group_commit::Wal;
pub(crate) use identity::read_frame;
pub use identity::{FolderIdentity, Identity};
pub use log::{Log, Recovered};
pub use migration::{FORMATS, Format};
pub use recover::Torn;
pub use write_buffer::WriteBuffer;

/// The sizes and formats of a log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The length of a segment file. The first segment is shorter, and a segment for a larger record is longer.
    pub segment_bytes: u64,
    /// The most bytes of records that are written between two syncs, except for a single larger record.
    pub batch_bytes_max: usize,
    /// The most bytes that the log should take. [`Wal::is_full`] says so when only [`Options::reserve_bytes`] of them are left.
    pub bytes_max: u64,
    /// The part of `bytes_max` that is kept free for a compaction.
    pub reserve_bytes: u64,
    /// Whether space is prepared before it is needed, and threads of their own make the next segment and remove old ones.
    pub prepare_ahead: bool,
    /// The number of a new folder. `None`: a random one.
    pub folder: Option<u64>,
    /// The formats that the log may have, oldest first.
    pub formats: &'static [Format],
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 16 << 20,
            batch_bytes_max: 4 << 20,
            bytes_max: 1 << 30,
            reserve_bytes: 256 << 20,
            prepare_ahead: true,
            folder: None,
            formats: FORMATS,
        }
    }
}
