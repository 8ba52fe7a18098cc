//! Requests and replies in the store's own types. An API creates a [`Request`] from its client's message. A node that
//! cannot answer a request sends it to a node that can, in the encoding at the end of this file.
//!
//! | file | what |
//! |------|------|
//! | `reply`, `typed` | all replies; the type in which each reaches the code that asked |
//! | `caller` | who a request claims to come from |
//! | `browse` | pages of names, of a key's history, and of what leases hold |
//! | `maintenance`, `versions` | alarms, compaction and checksums of a store; reads of a base |
//! | `of_nodes` | requests that only nodes send |
//! | `watch`, `events` | the requests and answers of streams |

mod browse;
mod caller;
mod events;
mod maintenance;
mod of_nodes;
mod queues;
mod reply;
mod typed;
mod versions;
mod watch;

use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_kv::lock::{Mode, Place};
use quorate_kv::share::{Copied, Leaving};
use quorate_kv::version::Versions;
use quorate_kv::{Alarm, Command, LeaseId, Op, Range, Reshard, Span, Txn};
use quorate_model::{Feature, wire_enum, wire_struct};
use quorate_node::keyspace::View;

pub(crate) use browse::{HISTORY_BYTES_MAX, NAMES_BYTES_MAX};
pub use browse::{History, HistoryRequest, LeasedRequest, Listing, Name, Names, NamesRequest, Selection};
pub use caller::{Caller, Connection};
pub(crate) use caller::{Counted, Credentials, Token, author_text};
pub use events::Events;
pub(crate) use events::event_bytes;
pub use maintenance::{Checksum, Maintenance};
pub use of_nodes::{BranchRequest, InternalRequest};
pub(crate) use of_nodes::{LeaseCheck, Right};
pub(crate) use queues::by_lock;
pub use queues::{LockQueue, LockQueues};
pub use reply::Deleted;
pub use reply::{
    Granted, LeaderEvent, Pages, RangeReply, Reply, StreamedRange, TxnReply, WholeRange, are_slow_to_encode,
};
pub(crate) use reply::{Outline, Written, is_txn_slow_to_encode, kvs_bytes, txn_bytes};
pub use typed::{Fits, typed};
pub(crate) use typed::{Locked, expected};
pub use versions::{VersionsFound, VersionsReply, VersionsRequest};
pub(crate) use watch::NO_WATCH_ID;
pub use watch::{Listener, WatchAnswer, WatchEnd, WatchRequest, WatchSpec};

/// The context of a request: the options that its client sent along, and whether another node forwarded it.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Who sent the request; by default a client without credentials.
    pub caller: Caller,
    /// Whether the client wants the request to be refused while there is no leader.
    pub requires_leader: bool,
    /// The id that makes it safe to send a write again: a write with a known id is not applied a second time.
    pub operation_id: Option<Bytes>,
    /// The number of the keyspace that the sender expects here, if another node forwarded the request.
    pub forwarded_for: Option<u32>,
}

impl Call {
    /// The context of a node's own request, which needs no permission.
    #[must_use]
    pub fn of_node() -> Self {
        Self { caller: Caller::NODE, ..Self::default() }
    }
}

/// A request that any member of the keyspace can answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Reads keys.
    Range(RangeRequest),
    /// Runs a transaction that writes nothing. With `true` (serializable) this node may answer from its own copy, which
    /// may be stale.
    Read(Txn, bool),
    /// Changes keys, or compacts old versions of them.
    Change(Command),
    /// Grants a lease.
    GrantLease {
        /// The lease's id; 0 lets the node choose one.
        id: LeaseId,
        /// Its term in milliseconds.
        term_ms: i64,
        /// If the lease exists already: whether to extend it to at least this term, instead of refusing the request.
        prolongs: bool,
    },
    /// Revokes a lease, and deletes its keys.
    RevokeLease(LeaseId),
    /// Reads the remaining time of a lease; with `true` also the lease's keys.
    TimeToLive(LeaseId, bool),
    /// All leases.
    Leases,
    /// Waits until the client holds a lock. Ends with `LockHeld` when its time to wait is over, and with `Deadlock` if it would wait for ever.
    Lock(LockRequest),
    /// Releases a lock, or leaves its queue; names the key of the client's place in the queue.
    Unlock(Bytes),
    /// Waits until the owner of the lease leads an election.
    Campaign {
        /// The election's name.
        name: Bytes,
        /// The candidate's lease.
        lease: LeaseId,
        /// The value that the candidate proclaims once it leads.
        value: Bytes,
    },
    /// Replaces the value that the leader with this place proclaims.
    Proclaim(Place, Bytes),
    /// Reads the leader of an election.
    Leader(Bytes),
    /// Makes the leader with this place step down.
    Resign(Place),
    /// Moves keys between the shards of a hashed keyspace.
    Reshard(Shard, ReshardRequest),
    /// Lists the CORRUPT alarms of the keyspace with this number.
    CorruptAlarms(u32),
    /// Lowers an alarm of the keyspace with this number.
    LowerAlarm(u32, Alarm),
    /// Makes the node read the users and roles again. From feature level 3 on.
    RefreshUsers,
    /// Lists the names of keys. From feature level 8 on.
    Names(Box<NamesRequest>),
    /// Reads the changes of a key. From feature level 8 on.
    History(HistoryRequest),
    /// Asks the keyspace with this number about its leases. From feature level 8 on.
    Leased(u32, LeasedRequest),
    /// Checks a user's permissions on the keys of a lease. From feature level 3 on.
    CheckLease(LeaseCheck),
    /// A step of two-phase commit in the keyspace with this number. From feature level 4 on.
    Branch(u32, BranchRequest),
    /// A request to the internal keyspace with this number. From feature level 4 on.
    Internal(u32, InternalRequest),
    /// Renews a lease. From feature level 15 on.
    RenewLease(LeaseId),
    /// A request about the store of the keyspace with this number. From feature level 15 on.
    Maintain(u32, Maintenance),
    /// Reads the base with this name. From feature level 15 on.
    Versions(Bytes, VersionsRequest),
    /// The step of a lock or a campaign that waits. From feature level 15 on.
    Turn(Box<TurnRequest>),
}

/// Reads keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeRequest {
    /// The range, and how to filter and sort it.
    pub range: Range,
    /// Whether this node may answer from its own copy, which may be stale.
    pub serializable: bool,
    /// Ends the answer after about this many bytes. The answer then says that there are more keys.
    pub page_bytes: Option<u64>,
    /// Whether a large answer may be streamed instead of being held in memory.
    pub accepts_stream: bool,
    /// Restricts the request to one shard of a hashed keyspace.
    pub shard: Option<Shard>,
}

impl RangeRequest {
    /// A linearizable read of `range` that returns the whole answer at once.
    #[must_use]
    pub fn new(range: Range) -> Self {
        Self { range, serializable: false, page_bytes: None, accepts_stream: false, shard: None }
    }
}

/// One shard of a hashed keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shard {
    /// The number of the keyspace that stores the shard.
    pub number: u32,
    /// The number of shards that the sender knows of.
    pub count: u32,
}

impl Shard {
    /// Whether this view has exactly the keys that its shard should have if there are `count` shards.
    pub(crate) fn is_answered_by(self, view: &View) -> bool {
        NonZeroU32::new(self.count).is_some_and(|count| view.is_shard_of(count))
    }
}

/// A request for a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockRequest {
    /// The lock's name.
    pub name: Bytes,
    /// The lease that is to hold the lock.
    pub lease: LeaseId,
    /// Exclusive, or shared with other holders.
    pub mode: Mode,
    /// A value that other clients can read while this client holds the lock or waits for it.
    pub value: Bytes,
    /// Whether the client holds other locks. Only such a client can complete a cycle of clients that wait for each
    /// other.
    pub has_other_locks: bool,
    /// Whether the client can find its place in the queue again, to continue waiting or to give it up. If so, the place
    /// survives a lost connection.
    pub is_resumable: bool,
    /// How long to wait, in milliseconds; `None` waits without a limit.
    pub wait_ms: Option<u64>,
}

impl LockRequest {
    /// The request of an etcd client: an exclusive lock, without a time limit.
    #[must_use]
    pub fn new(name: Bytes, lease: LeaseId) -> Self {
        let (mode, value) = (Mode::Exclusive, Bytes::new());
        Self { name, lease, mode, value, has_other_locks: false, is_resumable: false, wait_ms: None }
    }
}

/// A wait until a place is the first of its queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TurnRequest {
    pub(crate) place: Place,
    /// Whether to refuse a place that completes a cycle of clients that wait for each other.
    pub(crate) seeks_deadlock: bool,
    /// If not, a place that is not the first is refused at once.
    pub(crate) waits: bool,
}

/// What the resharder (see `resharder`) sends to a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReshardRequest {
    /// A command to the shard. Only the resharder with the newest claim (the number) is obeyed.
    Order(u64, Reshard),
    /// Reads the next page of keys that leave the shard.
    Leaving(Leaving, Copied),
}

/// Whether a request may be sent to a second node when its outcome at the first one is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// Yes: the request changes nothing, or does no harm if it is done twice.
    Freely,
    /// Only with an operation id, which keeps it from being applied twice.
    WithId,
    /// No: the first copy could arrive late, and undo what happened after the second one.
    Never,
}

impl Request {
    /// Whether the request may be sent to a second node.
    #[must_use]
    pub fn retry(&self) -> Retry {
        match self {
            Self::Range(_)
            | Self::Read(..)
            | Self::TimeToLive(..)
            | Self::Leases
            | Self::Names(_)
            | Self::History(_)
            | Self::Leased(..)
            | Self::Leader(_)
            | Self::RefreshUsers
            | Self::CheckLease(_)
            | Self::RenewLease(_)
            | Self::Versions(..)
            | Self::Turn(_)
            | Self::Maintain(
                _,
                Maintenance::Alarms | Maintenance::Defragment | Maintenance::Hash | Maintenance::HashHistory(_),
            )
            | Self::CorruptAlarms(_) => Retry::Freely,
            Self::Internal(_, InternalRequest::Change(Command::Txn(_))) => Retry::WithId,
            // A second copy of a Prepare could arrive after the commit, and be committed again.
            Self::Branch(_, BranchRequest::Prepare(_)) | Self::Internal(_, InternalRequest::Change(_)) => Retry::Never,
            Self::Branch(..) | Self::Internal(..) => Retry::Freely,
            Self::Change(Command::Put(_) | Command::Delete(_) | Command::Txn(_)) => Retry::WithId,
            Self::Change(_)
            | Self::GrantLease { .. }
            | Self::RevokeLease(_)
            | Self::Lock(_)
            | Self::Unlock(_)
            | Self::Campaign { .. }
            | Self::Proclaim(..)
            | Self::Resign(_)
            | Self::Reshard(..)
            | Self::Maintain(_, Maintenance::RaiseAlarm(_) | Maintenance::LowerAlarm(_) | Maintenance::Compact(_))
            | Self::LowerAlarm(..) => Retry::Never,
        }
    }

    /// Whether other nodes may get the request while the cluster has this feature level. The senders of older requests check it themselves.
    pub(crate) fn is_known_at(&self, level: u32) -> bool {
        Feature::RoutedRequests.is_on(level)
            || !matches!(self, Self::RenewLease(_) | Self::Maintain(..) | Self::Versions(..) | Self::Turn(_))
    }

    /// One of the request's keys, by which its keyspace is found: all of its keys are in one keyspace. A request
    /// without keys goes to the default keyspace, which holds all leases and is the only one that this compaction
    /// request applies to.
    #[must_use]
    pub fn key(&self) -> Bytes {
        match self {
            Self::Range(request) => request.range.span.start().clone(),
            Self::Names(request) => request.span.start().clone(),
            Self::History(request) => request.key.clone(),
            Self::Read(txn, _) => first_key(&spans_of(txn)),
            Self::Change(command) => first_key(&spans_of_command(command)),
            Self::GrantLease { .. } | Self::RevokeLease(_) | Self::TimeToLive(..) | Self::Leases | Self::Leased(..) => {
                Bytes::new()
            }
            Self::Lock(LockRequest { name, .. }) | Self::Campaign { name, .. } | Self::Leader(name) => {
                quorate_kv::lock::queue_of(name)
            }
            Self::Versions(name, _) => Versions::of(name.clone()).span().start().clone(),
            Self::RenewLease(_) | Self::Maintain(..) => Bytes::new(),
            Self::Unlock(key) => key.clone(),
            Self::Turn(request) => request.place.key.clone(),
            Self::Proclaim(place, _) | Self::Resign(place) => place.key.clone(),
            Self::Reshard(..) | Self::CorruptAlarms(_) | Self::LowerAlarm(..) => Bytes::new(),
            Self::RefreshUsers | Self::CheckLease(_) | Self::Branch(..) | Self::Internal(..) => Bytes::new(),
        }
    }

    /// The shard that the request is restricted to, if any.
    #[must_use]
    pub fn shard(&self) -> Option<Shard> {
        match self {
            Self::Range(request) => request.shard,
            Self::Names(request) => request.shard,
            Self::Reshard(shard, _) => Some(*shard),
            _ => None,
        }
    }
}

fn first_key(spans: &[Span]) -> Bytes {
    spans.first().map(|span| span.start().clone()).unwrap_or_default()
}

/// All keys that a transaction compares, reads or writes.
#[must_use]
pub fn spans_of(txn: &Txn) -> Vec<Span> {
    let mut spans: Vec<Span> = txn.compare.iter().map(|compare| compare.span.clone()).collect();
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Range(range) => spans.push(range.span.clone()),
            Op::Put(put) => spans.push(Span::Key(put.key.clone())),
            Op::Delete(delete) => spans.push(delete.span.clone()),
            Op::Txn(txn) => spans.extend(spans_of(txn)),
        }
    }
    spans
}

wire_struct!(LockRequest { name, lease, mode, value, has_other_locks, is_resumable, wait_ms });
wire_struct!(TurnRequest { place, seeks_deadlock, waits });
wire_struct!(Call { caller, requires_leader, operation_id, forwarded_for });

wire_enum! { Request, "request",
    1 => Range(request), 2 => Read(txn, serializable), 3 => Change(command), 4 => GrantLease { id, term_ms, prolongs },
    5 => RevokeLease(lease), 6 => TimeToLive(lease, keys), 7 => Leases, 8 => Lock(request), 9 => Unlock(key),
    10 => Campaign { name, lease, value }, 11 => Proclaim(place, value), 12 => Leader(name),
    13 => Resign(place), 14 => Reshard(shard, request), 15 => CorruptAlarms(number), 16 => LowerAlarm(number, alarm),
    20 => Names(request), 21 => History(request), 22 => Leased(number, request),
    40 => RefreshUsers, 41 => CheckLease(check), 50 => Internal(number, request),
    60 => Branch(number, request),
    70 => RenewLease(lease), 71 => Maintain(number, request), 72 => Versions(name, request), 73 => Turn(request),
}

wire_struct!(RangeRequest { range, serializable, page_bytes, accepts_stream, shard });
wire_struct!(Shard { number, count });

wire_enum! { ReshardRequest, "request of a resharder", 1 => Order(claim, order), 2 => Leaving(leaving, copied), }

/// All keys that a write compares, reads or writes.
pub(crate) fn spans_of_command(command: &Command) -> Vec<Span> {
    match command {
        Command::Put(put) => vec![Span::Key(put.key.clone())],
        Command::Delete(delete) => vec![delete.span.clone()],
        Command::Txn(txn) => spans_of(txn),
        Command::Once { command, .. } => spans_of_command(command),
        _ => Vec::new(),
    }
}
