//! Typed replies. Between nodes, and from a keyspace's loop, a reply travels as one enum for all requests. The code that asked names the type
//! that it expects, and the table here says which variants give that type. Any other variant is [`Error::UnexpectedReply`].

use bytes::Bytes;
use quorate_control::swami::{self, State};
use quorate_kv::lock::Place;
use quorate_kv::share::Page;
use quorate_kv::{Alarm, Answer, Done, Event, KeyValue, LeaseId, Revision, TxnDone};
use quorate_node::keyspace::{LeaseTime, RegisterAnswer};
use quorate_protocols::abd::{self, Version, Versioned};

use super::browse::{History, Names};
use super::maintenance::Checksum;
use super::queues::LockQueues;
use super::reply::{Granted, LeaderEvent, RangeReply, Reply, TxnReply, Written};
use super::versions::VersionsReply;
use crate::error::Error;

/// The type of some of the variants of the reply `R`.
pub trait Fits<R>: Sized {
    /// `None` if `reply` is another variant.
    fn of(reply: R) -> Option<Self>;
}

/// A reply as the type that its request leads to.
///
/// # Errors
/// When it is the reply to another kind of request.
pub fn typed<R, T: Fits<R>>(reply: R) -> Result<T, Error> {
    expected(T::of(reply))
}

/// A part of a reply that its request promises.
pub(crate) fn expected<T>(part: Option<T>) -> Result<T, Error> {
    part.ok_or(Error::UnexpectedReply)
}

/// What a keyspace says to the branch of a transaction that it is asked to lock.
pub(crate) enum Locked {
    /// The branch is prepared; whether each of its conditions holds.
    Holds(Vec<bool>),
    /// The operation id is known, with this answer.
    Before(TxnDone),
}

macro_rules! table {
    ($reply:ty: $($type:ty { $($variant:pat => $value:expr),+ $(,)? })+) => {$(
        impl Fits<$reply> for $type {
            fn of(reply: $reply) -> Option<Self> {
                match reply {
                    $($variant => Some($value),)+
                    _ => None,
                }
            }
        }
    )+};
}

table! { Reply:
    RangeReply { Reply::Range(reply) => reply }
    TxnReply {
        Reply::Read(reply) => reply,
        Reply::Changed(revision, Done::Txn(done)) => TxnReply::written(revision, done, None),
    }
    Written<Done> { Reply::Changed(revision, done) => (revision, done, None) }
    Revision { Reply::At(revision) => revision }
    Granted { Reply::Granted(revision, lease, term_ms) => (revision, lease, term_ms) }
    (Revision, Vec<LeaseId>) { Reply::Leases(revision, leases) => (revision, leases) }
    (Revision, Option<LeaseTime>, Vec<Bytes>) { Reply::TimeToLive(revision, time, keys) => (revision, time, keys) }
    (Revision, Place) { Reply::Holds(revision, place) => (revision, place) }
    LeaderEvent { Reply::Leader(revision, leader) => LeaderEvent { revision, leader } }
    Answer { Reply::Resharded(answer) => answer }
    Page { Reply::Leaving(page) => page }
    Vec<Alarm> { Reply::Alarms(alarms) => alarms }
    bool { Reply::Allowed(is_allowed) => is_allowed }
    Vec<Bytes> { Reply::Runs(runs) => runs, Reply::LeaseKeys(keys) => keys }
    Names { Reply::Names(names) => names }
    History { Reply::History(history) => history }
    (u64, Vec<(LeaseId, i64)>) { Reply::Terms(count, terms) => (count, terms) }
    Vec<KeyValue> { Reply::Places(places) => places }
    LockQueues { Reply::Queues(page) => page }
    (Revision, Vec<Event>) { Reply::Changes(revision, events) => (revision, events) }
    (Revision, Option<i64>) { Reply::Renewed(revision, term_ms) => (revision, term_ms) }
    (Revision, Vec<Alarm>) { Reply::Changed(revision, Done::Alarms(alarms)) => (revision, alarms) }
    Checksum { Reply::Checksum(checksum) => checksum }
    VersionsReply { Reply::Versions(reply) => *reply }
    Locked {
        Reply::Changed(_, Done::Prepared(holds)) => Locked::Holds(holds),
        Reply::Changed(_, Done::Txn(first)) => Locked::Before(first),
    }
}

table! { Done:
    Option<KeyValue> { Done::Put(previous) => previous }
    (u64, Vec<KeyValue>) { Done::Delete(count, previous) => (count, previous) }
    TxnDone { Done::Txn(done) => done }
    i64 { Done::LeaseGranted(term_ms) => term_ms }
    Vec<Alarm> { Done::Alarms(alarms) => alarms }
    bool { Done::Resharded { is_swept } => is_swept }
}

table! { RegisterAnswer:
    Version { RegisterAnswer::Written(version) => version }
    Versioned<Bytes> { RegisterAnswer::Read(held) => held }
    abd::Page<Bytes, Bytes> { RegisterAnswer::List(page) => page }
}

table! { swami::Answer:
    Box<State> { swami::Answer::Everything(state) => state }
    Result<u64, swami::Refusal> {
        swami::Answer::Done { revision } => Ok(revision),
        swami::Answer::Refused(refusal) => Err(refusal),
    }
}
