//! The store's commands and answers: those of etcd as our own types, so that the machine knows no wire format.
//!
//! A [`Command`] is an entry of the log, and changes the store. A read never enters the log: it gets a [`View`](super::View), which is the
//! store at one revision, and reads from that.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::prepared::{Branch, Commit};
use super::share::Reshard;

/// The number of changes of the store so far. A new store is at 1, and the first write makes it 2.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Revision(pub u64);

/// The id of a lease; 0 is none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LeaseId(pub i64);

/// A set of keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Span {
    /// One key.
    Key(Bytes),
    /// All keys from the first one to before the second one.
    Range(Bytes, Bytes),
    /// All keys from this one on. From the empty key on: all keys.
    From(Bytes),
}

/// One version of a key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The revision that created the key. A deleted key is created anew by its next put.
    pub create_revision: Revision,
    /// The revision that created this version.
    pub mod_revision: Revision,
    /// How many writes the key had since it was created, this one included.
    pub version: u64,
    /// The value.
    pub value: Bytes,
    /// The lease with which the key is deleted; 0 is none.
    pub lease: LeaseId,
}

/// Writes a key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Put {
    /// The key, which is not empty.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease to attach the key to; 0 detaches it.
    pub lease: LeaseId,
    /// Whether to answer with the previous version.
    pub prev_kv: bool,
    /// Keep the present value.
    pub ignore_value: bool,
    /// Keep the present lease.
    pub ignore_lease: bool,
}

impl Put {
    /// Puts `value` at `key`, without a lease.
    #[must_use]
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), ..Self::default() }
    }
}

/// Deletes keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Delete {
    /// Which keys.
    pub span: Span,
    /// Whether to answer with the previous versions.
    pub prev_kv: bool,
}

/// What a range is sorted by.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The revision that created the key.
    Create,
    /// The revision of the last write.
    Mod,
    /// The value.
    Value,
}

/// In which order a range is sorted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum SortOrder {
    /// By key: as stored. By any other target: ascending.
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// Reads keys. A bound of 0 is none. Start from [`Range::of`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Range {
    /// Which keys.
    pub span: Span,
    /// At which revision; 0 is the present one.
    pub revision: Revision,
    /// At most this many; 0 is all.
    pub limit: u64,
    /// In which order.
    pub sort_order: SortOrder,
    /// What to sort by.
    pub sort_target: SortTarget,
    /// Leave the values out.
    pub keys_only: bool,
    /// Only count the keys.
    pub count_only: bool,
    /// Only keys last written at or after this revision.
    pub min_mod_revision: Revision,
    /// Only keys last written at or before this revision.
    pub max_mod_revision: Revision,
    /// Only keys created at or after this revision.
    pub min_create_revision: Revision,
    /// Only keys created at or before this revision.
    pub max_create_revision: Revision,
}

impl Range {
    /// All of `span` at the present revision, sorted by key.
    #[must_use]
    pub fn of(span: Span) -> Self {
        Self {
            span,
            revision: Revision(0),
            limit: 0,
            sort_order: SortOrder::None,
            sort_target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: Revision(0),
            max_mod_revision: Revision(0),
            min_create_revision: Revision(0),
            max_create_revision: Revision(0),
        }
    }
}

/// The answer to a range.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Found {
    /// The keys, in the requested order.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit left some out.
    pub more: bool,
    /// How many keys the span has, regardless of limit and filters.
    pub count: u64,
}

/// The result that a comparison must have.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Comparison {
    /// The present value equals the operand.
    Equal,
    /// It is greater.
    Greater,
    /// It is less.
    Less,
    /// It is different.
    NotEqual,
}

/// What to compare, and the operand.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Operand {
    /// The version; 0 when the key is missing.
    Version(i64),
    /// The revision that created the key; 0 when the key is missing.
    Create(i64),
    /// The revision of the last write; 0 when the key is missing.
    Mod(i64),
    /// The value. When the key is missing, the condition is false whatever its comparison.
    Value(Bytes),
    /// The lease; 0 when the key is missing.
    Lease(i64),
}

/// One condition of a transaction; it must hold for every key of the span.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Compare {
    /// Which keys.
    pub span: Span,
    /// The result that it must have.
    pub result: Comparison,
    /// What to compare.
    pub operand: Operand,
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Op {
    /// Read keys, including the effects of earlier operations of the transaction.
    Range(Range),
    /// Write a key.
    Put(Put),
    /// Delete keys.
    Delete(Delete),
    /// An inner transaction.
    Txn(Txn),
}

/// If all conditions hold, do all of `success`, otherwise all of `failure`, at one revision.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Txn {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// What to do when they hold.
    pub success: Vec<Op>,
    /// What to do when one does not.
    pub failure: Vec<Op>,
}

/// Why a store accepts no writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AlarmKind {
    /// It exceeds its quota.
    NoSpace,
    /// Replicas differ.
    Corrupt,
}

/// A raised alarm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Alarm {
    /// The member that raised it.
    pub member: u64,
    /// The reason.
    pub kind: AlarmKind,
}

/// A change of the store, as an entry of the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// Write a key.
    Put(Put),
    /// Delete keys.
    Delete(Delete),
    /// A transaction that may write.
    Txn(Txn),
    /// Forget versions that were superseded at or before the revision.
    Compact(Revision),
    /// Make a lease. The proposer chose an id that is not 0, checked the term, and raised it to the minimum.
    LeaseGrant {
        /// Its id.
        id: LeaseId,
        /// Its term in milliseconds.
        term_ms: i64,
    },
    /// Make a lease last at least this long after each renewal.
    LeaseProlong {
        /// Its id.
        id: LeaseId,
        /// The term in milliseconds.
        term_ms: i64,
    },
    /// End a lease and delete its keys, in their order, at one revision.
    LeaseRevoke(LeaseId),
    /// A new leader keeps the time of leases from here on. Exists since feature level 15.
    LeaseTakeOver,
    /// Revoke a lease that has run out, unless a leader has taken over since. Exists since feature level 15.
    LeaseExpire {
        /// Its id.
        id: LeaseId,
        /// The index of the last [`Command::LeaseTakeOver`] at the time when the lease ran out.
        taken_over_at: u64,
    },
    /// Raise an alarm.
    AlarmRaise(Alarm),
    /// Lower an alarm.
    AlarmLower(Alarm),
    /// From here on, another keyspace has the keys with this prefix, and no command touches them here.
    Mount {
        /// What the keys begin with.
        prefix: Bytes,
        /// The number of the keyspace.
        keyspace: u32,
    },
    /// Changes which keys the store has, as one shard of a keyspace whose number of shards changes.
    Reshard {
        /// The claim of the node that gives the order. Claims grow, and orders of an earlier claim are refused.
        claim: u64,
        /// What to do.
        step: Reshard,
    },
    /// That keyspace is gone, and this store has the keys again.
    Unmount {
        /// What the keys begin with.
        prefix: Bytes,
        /// The number of the keyspace.
        keyspace: u32,
    },
    /// A put, a deletion or a transaction that is done once, however often it is sent (see [`once`](super::once)).
    Once {
        /// The id that its client chose.
        id: Bytes,
        /// What to do.
        command: Box<Self>,
    },
    /// Forget the oldest ids, up to this number: their time is over.
    Forget(u64),
    /// From here on, all members treat commands according to this feature level. See [`quorate_model::level`].
    Level(u32),
    /// Each member keeps a view of the store as it is here, so that members can compare their stores. Exists since feature level 1.
    Compare,
    /// Stores a branch of a transaction over several stores, and locks its keys. Exists since feature level 4.
    Prepare(Box<Branch>),
    /// Ends the branch of a run, if it is prepared. Exists since feature level 4.
    Finish {
        /// The id of the run.
        run: Bytes,
        /// What to commit; `None` aborts.
        commit: Option<Commit>,
    },
}

/// The answer to one operation of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum OpDone {
    /// A range.
    Range(Found),
    /// A put, with the previous version if it was requested.
    Put(Option<KeyValue>),
    /// A deletion: how many keys, and their previous versions if they were requested.
    Delete(u64, Vec<KeyValue>),
    /// An inner transaction.
    Txn(TxnDone),
}

/// The answer to a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct TxnDone {
    /// Whether the conditions held.
    pub succeeded: bool,
    /// One answer for each operation of the branch that was done.
    pub answers: Vec<OpDone>,
}

/// The result of a command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Done {
    /// A put, with the previous version if it was requested.
    Put(Option<KeyValue>),
    /// A deletion: how many keys, and their previous versions if they were requested.
    Delete(u64, Vec<KeyValue>),
    /// A transaction.
    Txn(TxnDone),
    /// Superseded versions are forgotten.
    Compacted,
    /// The lease exists, with its term in milliseconds.
    LeaseGranted(i64),
    /// The lease is gone.
    LeaseRevoked,
    /// The alarm that is raised now, or that was lowered. Empty when the alarm to lower was not raised.
    Alarms(Vec<Alarm>),
    /// The store knows which keyspace has the keys with the prefix.
    Mounted,
    /// The ids are forgotten.
    Forgotten,
    /// The store is at the feature level.
    Levelled,
    /// There is a view of the store to compare.
    ViewStored,
    /// Expiries of earlier leaders are refused from here on.
    LeasesTakenOver,
    /// The order of a resharding is done.
    Resharded {
        /// Whether the store has deleted all keys that belong to other shards.
        is_swept: bool,
    },
    /// The branch is prepared; whether each of its conditions holds.
    Prepared(Vec<bool>),
    /// The branch is not prepared any more.
    Finished,
}

/// Why a command or a read was refused. The store did not change. The texts and codes are etcd's, since clients match them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refused {
    /// A key is empty.
    EmptyKey,
    /// `ignore_value` or `ignore_lease` on a missing key.
    KeyNotFound,
    /// `ignore_value` with a value.
    ValueProvided,
    /// `ignore_lease` with a lease.
    LeaseProvided,
    /// More operations than allowed.
    TooManyOps,
    /// One transaction changes a key twice.
    DuplicateKey,
    /// The revision is compacted.
    Compacted,
    /// The store has not reached the revision.
    FutureRevision,
    /// There is no lease with this id.
    LeaseNotFound,
    /// There is a lease with this id.
    LeaseExists,
    /// The store exceeds its quota.
    NoSpace,
    /// Replicas differ, so nothing is written until they are repaired.
    Corrupt,
    /// A key is in another keyspace.
    Elsewhere,
    /// An operation's id is empty or too long.
    WrongId,
    /// The id belongs to another command.
    OtherCommand,
    /// At present, no more ids can be remembered.
    TooManyIds,
    /// The answer is too long to be remembered.
    LongAnswer,
    /// A node with a later claim moves keys between shards, or a later leader keeps the time of leases.
    Superseded,
    /// The conditions of a transaction, or a command with an id, read too much. Refused since feature level 1.
    ReadsTooMuch,
    /// A prepared branch has to end first. Send the command again then.
    Prepared,
    /// The store has not reached the feature level of the command.
    Early,
}

/// The answer to a command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Answer {
    /// The store's revision after the command.
    pub revision: Revision,
    /// What the command did, or why it was refused.
    pub outcome: Result<Done, Refused>,
}
