//! The errors of a log, and what to do about them.

use std::io;

use super::format::WalPosition;

/// The disk returns other bytes than were written and synced. Nothing on disk has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize)]
#[error(
    "damaged log: {file} at byte {offset}: {what}. Nothing was cut. Put back a copy of the data folder that was made after the \
     node last stopped; or, if other nodes of its cluster run, start it with an empty one: it is copied to"
)]
pub struct Damage {
    /// The segment file.
    pub file: String,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// What is wrong there.
    pub what: String,
}

impl Damage {
    pub(super) fn at(place: WalPosition, what: impl Into<String>) -> Self {
        Self { file: segment_name(place.segment), offset: place.offset, what: what.into() }
    }
}

/// Why a log did not open. Nothing on disk has changed, except perhaps with [`OpenError::Io`].
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the folder open.
    #[error("the data folder {folder} is in use by another process: stop it, or give this one a folder of its own")]
    Locked {
        /// The folder.
        folder: String,
    },
    /// The folder belongs to another cluster.
    #[error("the data folder {folder} belongs to cluster {found:?}, not to {wanted:?}: give this node another folder")]
    OtherCluster {
        /// The folder.
        folder: String,
        /// The cluster that the folder belongs to.
        found: String,
        /// The cluster of this node.
        wanted: String,
    },
    /// The folder belongs to another node.
    #[error("the data folder {folder} belongs to node {found}, not to node {wanted}: give this node another folder")]
    OtherNode {
        /// The folder.
        folder: String,
        /// The node that the folder belongs to.
        found: u32,
        /// This node.
        wanted: u32,
    },
    /// A release wrote the folder in a format that this build does not know.
    #[error(
        "the data folder {folder} has format {found}, but this release reads {known}: run the release that wrote \
         it, or a newer one"
    )]
    Format {
        /// The folder.
        folder: String,
        /// Its format.
        found: u32,
        /// The formats that this build reads.
        known: String,
    },
    /// The identity file, which says to which node the folder belongs, is damaged or missing.
    #[error("the identity file of {folder} is {what}: the folder may be any node's. Put the file back from a copy")]
    Identity {
        /// The folder.
        folder: String,
        /// What is wrong with it.
        what: String,
    },
    /// The log is damaged.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The disk failed. If it failed while a torn end was being cut off, the next start does that.
    #[error("cannot {doing} in {folder}: {source}")]
    Io {
        /// The folder.
        folder: String,
        /// The operation that failed.
        doing: String,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Why a log has ended. This is final: the log writes nothing more and repeats nothing. Records that were not durable may or may not be on
/// the disk. Start the node again: it reads what the disk has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// The disk is full.
    #[error("the disk is full: could not {doing} {file}. The log has ended; make room and start again")]
    Full {
        /// The operation that failed.
        doing: &'static str,
        /// The file.
        file: String,
    },
    /// The disk failed to write or to sync.
    #[error("could not {doing} {file}: {message}. The log has ended; check the disk, then start again")]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The file.
        file: String,
        /// The error of the operating system.
        message: String,
    },
    /// The thread that writes the log panicked.
    #[error("the log's thread has ended. Start again")]
    ThreadEnded,
}

impl WalError {
    pub(super) fn new(doing: &'static str, file: String, source: &io::Error) -> Self {
        if source.kind() == io::ErrorKind::StorageFull || source.kind() == io::ErrorKind::QuotaExceeded {
            Self::Full { doing, file }
        } else {
            Self::Io { doing, file, message: source.to_string() }
        }
    }
}

/// The name of a segment's file.
#[must_use]
pub fn segment_name(segment: u64) -> String {
    format!("{segment:016}.wal")
}

/// The number of the segment whose file is `name`. `None` if `name` is not the name of a segment.
#[must_use]
pub fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    (digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok())?
}
