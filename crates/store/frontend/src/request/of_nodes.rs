//! The requests that only nodes send: to internal keyspaces, of coordinators, and about the permissions on a lease.

use bytes::Bytes;
use quorate_kv::prepared::{Branch, Commit};
use quorate_kv::{Command, LeaseId, Revision, Span, Txn};
use quorate_model::{wire_enum, wire_struct};

/// A request to an internal keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InternalRequest {
    /// A linearizable transaction that writes nothing.
    Read(Txn),
    /// A transaction or a compaction.
    Change(Command),
    /// The changes of these keys from this revision on.
    Changes(Span, Revision),
}

/// A request of a coordinator to a keyspace. From feature level 4 on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BranchRequest {
    /// Stores a branch, and locks its keys.
    Prepare(Box<Branch>),
    /// Reads what operations of a prepared branch will answer.
    Rehearse {
        /// The id of the run.
        run: Bytes,
        /// The indexes of the operations.
        chosen: Vec<u32>,
    },
    /// Commits or aborts a branch.
    Finish {
        /// The id of the run.
        run: Bytes,
        /// What to commit; `None` aborts.
        commit: Option<Commit>,
    },
    /// Lists the runs that are prepared.
    List,
}

/// Asks whether a user has a right on all keys that a lease has in one keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseCheck {
    pub(crate) keyspace: u32,
    pub(crate) user: String,
    pub(crate) right: Right,
    /// `None` means all leases.
    pub(crate) lease: Option<LeaseId>,
    pub(crate) is_required: bool,
}

/// The two things that a user may do with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Right {
    Read,
    Write,
}

wire_enum! { InternalRequest, "request to an internal keyspace", 1 => Read(txn), 2 => Change(command), 3 => Changes(span, from), }

wire_enum! { BranchRequest, "request of a coordinator",
    1 => Prepare(branch), 2 => Rehearse { run, chosen }, 3 => Finish { run, commit }, 4 => List,
}

wire_struct!(LeaseCheck { keyspace, user, right, lease, is_required });

wire_enum! { Right, "right", 1 => Read, 2 => Write, }
