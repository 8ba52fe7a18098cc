//! Replies in the store's own types, and their encoding between nodes.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use quorate_kv::lock::Place;
use quorate_kv::share::Page;
use quorate_kv::{Alarm, Answer, Done, Event, Found, KeyValue, LeaseId, OpDone, Revision, TxnDone};
use quorate_model::{DecodeError, Reader, Wire, Writer, wire_enum, wire_struct};
use quorate_node::keyspace::LeaseTime;

use super::browse::{History, Names};
use super::maintenance::Checksum;
use super::queues::LockQueues;
use super::versions::VersionsReply;
use crate::error::Error;
use crate::limits::MemoryPermit;

/// Encoding no more than this many bytes, or this many small keys, takes about a millisecond.
const SHORT_BYTES_MAX: usize = 256 << 10;
const SHORT_LEN_MAX: usize = 4_096;

/// The reply to a [`Request`](super::Request). The revision is the store's revision at the time of the reply.
pub enum Reply {
    /// The keys.
    Range(RangeReply),
    /// The results of a transaction that wrote nothing.
    Read(TxnReply),
    /// The result of a write.
    Changed(Revision, Done),
    /// The granted lease, with its term in milliseconds.
    Granted(Revision, LeaseId, i64),
    /// The request was carried out, and has no other result.
    At(Revision),
    /// The time of a lease, if the lease exists, and its keys.
    TimeToLive(Revision, Option<LeaseTime>, Vec<Bytes>),
    /// All leases.
    Leases(Revision, Vec<LeaseId>),
    /// A page of names.
    Names(Names),
    /// A page of the changes of a key.
    History(History),
    /// The number of all leases, and some of them with their terms in milliseconds.
    Terms(u64, Vec<(LeaseId, i64)>),
    /// Keys of a lease.
    LeaseKeys(Vec<Bytes>),
    /// Places in the queues of locks.
    Places(Vec<KeyValue>),
    /// A page of locks.
    Queues(LockQueues),
    /// The queue place with which the client now holds a lock, or leads an election.
    Holds(Revision, Place),
    /// The leader's key, whose value the leader proclaims.
    Leader(Revision, KeyValue),
    /// A shard's answer to a resharder's command.
    Resharded(Answer),
    /// A page of keys that leave a shard.
    Leaving(Page),
    /// The alarms that are raised, or those that were lowered.
    Alarms(Vec<Alarm>),
    /// Whether the user has the permissions.
    Allowed(bool),
    /// The runs of transactions whose branches are prepared.
    Runs(Vec<Bytes>),
    /// The changes of an internal keyspace up to this revision.
    Changes(Revision, Vec<Event>),
    /// The term of the renewed lease in milliseconds, if the lease exists.
    Renewed(Revision, Option<i64>),
    /// A checksum of a store.
    Checksum(Checksum),
    /// What was read of a base.
    Versions(Box<VersionsReply>),
}

/// The reply to a range request.
pub enum RangeReply {
    /// The whole answer, in memory.
    Whole(WholeRange),
    /// An answer that is too large for memory. It is produced while the client reads it.
    Streamed(StreamedRange),
}

/// The result of a range in memory.
#[derive(Debug, Default)]
pub struct WholeRange {
    /// The store's revision; 0 if the keys come from several shards, which have no common revision.
    pub revision: Revision,
    /// The keys.
    pub found: Found,
    /// Its part of the memory for answers.
    pub permit: Option<MemoryPermit>,
    /// Whether to write it out takes long, too.
    pub is_slow_to_encode: bool,
}

/// The result of a transaction.
#[derive(Debug)]
pub struct TxnReply {
    /// The store's revision.
    pub revision: Revision,
    /// The results of its operations.
    pub done: TxnDone,
    /// Its part of the memory for answers.
    pub permit: Option<MemoryPermit>,
    /// Whether to write it out takes long, too.
    pub is_slow_to_encode: bool,
}

/// The store's revision after a write, the result of the write, and the memory that is reserved for the result.
pub type Written<T> = (Revision, T, Option<MemoryPermit>);

/// What a deletion has done.
#[derive(Debug)]
pub struct Deleted {
    /// The store's revision afterwards; 0 if the keys were in several shards.
    pub revision: Revision,
    /// How many keys it has deleted.
    pub count: u64,
    /// Those keys as they were, if the request has asked for them.
    pub previous: Vec<KeyValue>,
    /// The memory that is reserved for them.
    pub permit: Option<MemoryPermit>,
}

/// The store's revision, the granted lease, and its term in milliseconds.
pub type Granted = (Revision, LeaseId, i64);

/// A new leader, or a new value that the leader proclaims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderEvent {
    /// The store's revision.
    pub revision: Revision,
    /// The leader's key.
    pub leader: KeyValue,
}

/// The keys of a streamed answer, page by page.
pub type Pages = BoxStream<'static, Result<Vec<KeyValue>, Error>>;

/// An answer that is read from the store while the client receives it.
pub struct StreamedRange {
    /// What is known before the keys are sent.
    pub outline: Outline,
    /// Its keys.
    pub pages: Pages,
}

/// What is known of a streamed answer before its keys are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// The store's revision.
    pub revision: Revision,
    /// How many keys the span contains, regardless of limit and filters.
    pub count: u64,
    /// Whether the limit left out some keys.
    pub more: bool,
    /// The total length of the keys as encoded in etcd's response message.
    pub message_bytes: u64,
}

impl RangeReply {
    /// The whole answer in memory, for a caller that does not accept a stream.
    pub(crate) async fn whole(self) -> Result<WholeRange, Error> {
        match self {
            Self::Whole(whole) => Ok(whole),
            Self::Streamed(StreamedRange { outline: Outline { revision, count, more, .. }, pages }) => {
                let kvs = pages.try_concat().await?;
                Ok(WholeRange::held(revision, Found { kvs, more, count }, None))
            }
        }
    }
}

impl WholeRange {
    /// An answer that is large unless it has a single value.
    pub(crate) fn held(revision: Revision, found: Found, permit: Option<MemoryPermit>) -> Self {
        let is_slow_to_encode = found.kvs.len() > 1; // a single value is quick to encode, whatever its size
        Self { revision, found, permit, is_slow_to_encode }
    }

    /// An answer that holds no memory yet, such as one from another node.
    pub fn received(revision: Revision, found: Found) -> Self {
        Self { revision, is_slow_to_encode: are_slow_to_encode(&found.kvs), found, permit: None }
    }
}

impl TxnReply {
    /// The reply to a transaction that went through the log, or that another node answered.
    pub(crate) fn written(revision: Revision, done: TxnDone, permit: Option<MemoryPermit>) -> Self {
        Self { revision, is_slow_to_encode: is_txn_slow_to_encode(&done), done, permit }
    }
}

/// Whether encoding these keys takes so long that another thread should do it.
#[must_use]
pub fn are_slow_to_encode(kvs: &[KeyValue]) -> bool {
    kvs.len() > SHORT_LEN_MAX || kvs.len() > 1 && kvs_bytes(kvs) > SHORT_BYTES_MAX
}

/// The same for the result of a transaction.
pub(crate) fn is_txn_slow_to_encode(done: &TxnDone) -> bool {
    txn_bytes(done) > SHORT_BYTES_MAX
}

pub(crate) fn txn_bytes(done: &TxnDone) -> usize {
    let bytes = |answer: &OpDone| match answer {
        OpDone::Range(found) => kvs_bytes(&found.kvs),
        OpDone::Txn(done) => txn_bytes(done),
        OpDone::Put(previous) => kvs_bytes(previous.as_slice()),
        OpDone::Delete(_, previous) => kvs_bytes(previous),
    };
    done.answers.iter().map(bytes).sum()
}

pub(crate) fn kvs_bytes(kvs: &[KeyValue]) -> usize {
    kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

wire_struct!(Outline { revision, count, more, message_bytes });

wire_enum! { Reply, "reply",
    1 => Range(reply), 2 => Read(reply), 3 => Changed(revision, done), 4 => Granted(revision, lease, term_ms), 5 => At(revision),
    6 => TimeToLive(revision, time, keys), 7 => Leases(revision, leases), 8 => Holds(revision, place),
    9 => Leader(revision, leader), 10 => Resharded(answer), 11 => Leaving(page), 12 => Alarms(alarms),
    20 => Names(names), 21 => History(history), 22 => Terms(count, terms), 23 => LeaseKeys(keys), 24 => Places(places),
    25 => Queues(page),
    40 => Allowed(is_allowed), 50 => Changes(revision, events),
    60 => Runs(runs),
    70 => Renewed(revision, term_ms), 71 => Checksum(checksum), 72 => Versions(reply),
}

// The message of a streamed range has only the outline. The keys follow in further messages.
wire_enum! { RangeReply, "reply to a range", 1 => Whole(whole), 2 => Streamed(streamed), }

impl Wire for StreamedRange {
    fn encode(&self, out: &mut Writer) {
        self.outline.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { outline: Wire::decode(input)?, pages: Box::pin(futures_util::stream::empty()) })
    }
}

impl Wire for WholeRange {
    fn encode(&self, out: &mut Writer) {
        self.revision.encode(out);
        self.found.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::received(Wire::decode(input)?, Wire::decode(input)?))
    }
}

impl Wire for TxnReply {
    fn encode(&self, out: &mut Writer) {
        self.revision.encode(out);
        self.done.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::written(Wire::decode(input)?, Wire::decode(input)?, None))
    }
}

wire_struct!(LeaderEvent { revision, leader });
