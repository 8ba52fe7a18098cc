//! Snapshot files, and the places where backups are kept. Everything here blocks.
//!
//! A snapshot is a file of etcd's: a bbolt database, then its SHA-256. What etcd does not know is in buckets that it ignores.
//!
//! | bucket | content |
//! |--------|---------|
//! | `key`, `lease`, `meta` | history, leases and compacted revision of the default keyspace |
//! | `auth`, `authUsers`, `authRoles` | users and roles, as far as etcd has them |
//! | `quorate` | the format, the list of keyspaces, the settings, and users and roles with their grants and access keys |
//! | `quorate/N/key`, `quorate/N/lease` | history and leases of keyspace N, if it is on a log |
//! | `quorate/N/value` | the present value and version of each key, for the kinds `quorum` and `gossip` |
//!
//! Rejected: saving the `_system` log's state. Its nodes, addresses and certificates mean nothing to a restored cluster.

mod bolt;
mod destination;
pub mod entry;
pub mod fuzz;
mod manifest;
mod read;
mod s3;
mod users;
mod write;

use std::io;

pub use destination::{Backup, Destination, check_space};
pub use manifest::{SavedKeyspace, SavedSettings, Totals};
pub use read::{Checksum, Snapshot};
pub use s3::S3Config;
pub use write::{Piece, SnapshotWriter, export_history, export_values};

/// The error for a file that is a snapshot, but cannot be used.
#[must_use]
pub fn damaged(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot is damaged: {why}"))
}

fn ensure(holds: bool, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(damaged(otherwise)) }
}
