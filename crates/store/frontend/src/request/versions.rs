//! Reads of a base and its details (`kv/version`). Each needs several keys of one view, so it is one request. Writes are plain transactions.

use bytes::Bytes;
use quorate_kv::Txn;
use quorate_kv::version::Version;
use quorate_model::{wire_enum, wire_struct};

/// What to read of a base.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VersionsRequest {
    /// The newest version as a list of one, unless the base of that version is missing.
    Newest,
    /// The base in a version, or in the newest one.
    Base(Option<Version>),
    /// The detail with this name that was written for a version, or the one that was written last.
    Detail(Bytes, Option<Version>),
    /// A page of the versions after this one.
    Versions(Version),
    /// A page of the names after this one of the details that were written for a version, or for the newest one.
    Details(Option<Version>, Bytes),
    /// The transaction that deletes the next details of forgotten versions.
    Sweep,
}

/// What one view has of a base.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionsReply {
    /// The newest version; `None` if there is no base.
    pub newest: Option<Version>,
    /// What was asked for.
    pub found: Option<VersionsFound>,
}

/// What a [`VersionsRequest`] has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VersionsFound {
    /// A base or a detail, with its version.
    Value(Version, Bytes),
    /// Versions, and whether there are more.
    Versions(Vec<Version>, bool),
    /// The names of a version's details, and whether there are more.
    Details(Version, Vec<Bytes>, bool),
    /// The next sweep.
    Sweep(Txn),
}

wire_enum! { VersionsRequest, "request about a base",
    1 => Newest, 2 => Base(version), 3 => Detail(name, version), 4 => Versions(after), 5 => Details(version, after), 6 => Sweep,
}

wire_struct!(VersionsReply { newest, found });

wire_enum! { VersionsFound, "part of a base",
    1 => Value(version, value), 2 => Versions(versions, more), 3 => Details(version, names, more), 4 => Sweep(txn),
}
