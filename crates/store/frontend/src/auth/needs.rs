//! The one function from a request to the permissions that it needs, for all APIs. The rules for etcd's requests are those of etcd 3.7.1.
//!
//! The matches on actions and requests here, and on RPCs and routes in `gateway`, have no last arm for the rest. So a new request does not
//! compile until somebody has decided who may send it.

use bytes::Bytes;
use quorate_control::auth::{Resource, Verb};
use quorate_kv::lock::{QueueRequest, queue_of};
use quorate_kv::{Command, Delete, LeaseId, Op, Put, Span, Txn};

use crate::request::{Request, Right};

/// Something that a client wants to do.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// Something that anybody may do.
    Public,
    /// Something that any user may do.
    Use,
    /// Read the status of this node.
    Status,
    /// Read etcd's list of members.
    ListMembers,
    /// Something with this name that only the role `root` may do.
    Administer(&'static str),
    /// Something with this name that changes no data, such as a debug bundle. It needs the role `root`, which a node without a majority checks against the last users that it knows.
    Diagnose(&'static str),
    /// A request to a keyspace.
    Request(&'a Request),
    /// A write.
    Command(&'a Command),
    /// Get or watch these keys.
    Read(&'a Span),
    /// Learn the names of these keys.
    ReadKeys(&'a [Bytes]),
    /// Read and write the keys with this name and a slash before them: the queue of a lock, or the versions of a base.
    ChangeBelow(&'a [u8]),
    /// Read these keys.
    ReadBelow(&'a [u8]),
    /// Look at a user.
    ShowUser(&'a str),
    /// Look at a role.
    ShowRole(&'a str),
    /// List all keyspaces or nodes.
    List(Resource),
    /// See or change the keyspace or the node with this name.
    On(Verb, Resource, &'a str),
    /// Create a keyspace with this name and this prefix.
    CreateKeyspace(&'a str, &'a str),
}

/// A permission.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Need<'a> {
    /// To be any user.
    User,
    /// The role `root`, for what the text names.
    Root(&'static str),
    /// To be this user.
    IsUser(&'a str),
    HasRole(&'a str),
    Keys(Right, Span),
    /// The right on all keys of a lease, or of all leases.
    LeasedKeys(Right, Option<LeaseId>),
    /// To write all keys of a lease, whose end is about to be changed.
    LeaseEnd(LeaseId),
    /// A grant on one thing, or on all of a kind.
    Grant(Verb, Resource, Option<&'a str>),
}

/// All permissions that an action needs.
pub(crate) fn needs(action: Action<'_>) -> Vec<Need<'_>> {
    match action {
        Action::Public => Vec::new(),
        Action::Use | Action::Status | Action::ListMembers => vec![Need::User],
        Action::Administer(what) | Action::Diagnose(what) => vec![Need::Root(what)],
        Action::Request(request) => of_request(request),
        Action::Command(command) => of_command(command),
        Action::Read(span) => vec![read(span.clone())],
        Action::ReadKeys(keys) => keys.iter().cloned().map(Span::Key).map(read).collect(),
        Action::ReadBelow(name) => vec![read(below(name))],
        Action::ChangeBelow(name) => vec![write(below(name)), read(below(name))],
        Action::ShowUser(name) => vec![Need::IsUser(name)],
        Action::ShowRole(name) => vec![Need::HasRole(name)],
        Action::List(resource) => vec![Need::Grant(Verb::See, resource, None)],
        Action::On(verb, resource, name) => vec![Need::Grant(verb, resource, Some(name))],
        Action::CreateKeyspace(name, prefix) => {
            // A keyspace counts and hides the keys that had its prefix before.
            let keys = Span::prefix(Bytes::copy_from_slice(prefix.as_bytes()));
            vec![Need::Grant(Verb::Change, Resource::Keyspace, Some(name)), write(keys.clone()), read(keys)]
        }
    }
}

fn of_request(request: &Request) -> Vec<Need<'static>> {
    let join = |name: &Bytes, claim: QueueRequest| [of_txn(&claim.join()), vec![read(below(name))]].concat();
    match request {
        Request::Range(request) => vec![read(request.range.span.clone())],
        Request::Names(request) => vec![read(request.span.clone())],
        Request::History(request) => vec![read(Span::Key(request.key.clone()))],
        Request::Read(txn, _) => of_txn(txn),
        Request::Change(command) => of_command(command),
        Request::GrantLease { prolongs: false, .. } | Request::TimeToLive(_, false) => vec![Need::User],
        Request::GrantLease { id, prolongs: true, .. } => vec![Need::LeaseEnd(*id)],
        Request::RenewLease(lease) => vec![Need::LeasedKeys(Right::Write, Some(*lease))],
        Request::RevokeLease(lease) => vec![Need::LeaseEnd(*lease)],
        Request::TimeToLive(lease, true) => vec![Need::LeasedKeys(Right::Read, Some(*lease))],
        Request::Leases => vec![Need::LeasedKeys(Right::Read, None)],
        Request::Lock(lock) => join(&lock.name, QueueRequest::lock(&lock.name, lock.lease, lock.mode, Bytes::new())),
        Request::Campaign { name, lease, .. } => join(name, QueueRequest::election(name, *lease, Bytes::new())),
        Request::Unlock(key) => vec![write(Span::Key(key.clone()))],
        Request::Proclaim(place, value) => of_txn(&place.proclaim(value.clone())),
        Request::Resign(place) => of_txn(&place.leave()),
        Request::Leader(name) | Request::Versions(name, _) => vec![read(below(name))],
        Request::Reshard(..)
        | Request::Leased(..)
        | Request::CorruptAlarms(_)
        | Request::LowerAlarm(..)
        | Request::Maintain(..)
        | Request::Turn(_)
        | Request::RefreshUsers
        | Request::Branch(..)
        | Request::Internal(..)
        | Request::CheckLease(_) => vec![Need::Root("a request of nodes")],
    }
}

fn of_command(command: &Command) -> Vec<Need<'static>> {
    match command {
        Command::Put(put) => of_put(put),
        Command::Delete(delete) => of_delete(delete),
        Command::Txn(txn) => [of_txn(txn), vec![Need::User]].concat(), // even an empty one takes room in the log
        Command::Compact(_) => vec![Need::Root("Compact")],
        _ => vec![Need::Root("a command of nodes")], // no API makes the store's other commands
    }
}

/// Both branches count, whichever is taken, and so do nested transactions.
fn of_txn(txn: &Txn) -> Vec<Need<'static>> {
    let operations = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
        Op::Range(range) => vec![read(range.span.clone())],
        Op::Put(put) => of_put(put),
        Op::Delete(delete) => of_delete(delete),
        Op::Txn(nested) => of_txn(nested),
    });
    txn.compare.iter().map(|compare| read(compare.span.clone())).chain(operations).collect()
}

fn of_put(put: &Put) -> Vec<Need<'static>> {
    let mut needs = vec![write(Span::Key(put.key.clone()))];
    needs.extend((put.lease != LeaseId(0)).then_some(Need::LeasedKeys(Right::Write, Some(put.lease))));
    needs.extend(put.prev_kv.then(|| read(Span::Key(put.key.clone()))));
    needs
}

fn of_delete(delete: &Delete) -> Vec<Need<'static>> {
    let mut needs = vec![write(delete.span.clone())];
    needs.extend(delete.prev_kv.then(|| read(delete.span.clone())));
    needs
}

fn read(span: Span) -> Need<'static> {
    Need::Keys(Right::Read, span)
}

fn write(span: Span) -> Need<'static> {
    Need::Keys(Right::Write, span)
}

fn below(name: &[u8]) -> Span {
    Span::prefix(queue_of(name))
}
