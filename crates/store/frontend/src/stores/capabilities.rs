//! What each kind of keyspace supports.
//!
//! Keyspaces on a log support everything that etcd does. Quorum registers and gossiping replicas support less, and
//! their errors name the kinds that support more.

use std::collections::BTreeSet;

use quorate_kv::{Command, LeaseId, Op};

use crate::error::Error;

/// What registers support, for error texts.
pub(crate) const REGISTERS_CAN: &str = "get keys in their order, put them and delete them";

/// The kinds of keyspaces that support a request that another kind refuses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Others {
    /// All other kinds.
    All,
    /// The kinds whose writes go through a log.
    OnLogs,
}

/// The error for a request that keyspaces of `kind` do not support. It names what they support, and which kinds support
/// the request.
pub(crate) fn unsupported(name: &str, kind: &str, can: &str, others: Others) -> Error {
    let others = match others {
        Others::All => "`chain`, `consensus`, `local` and `gossip`",
        Others::OnLogs => "`chain`, `consensus` and `local`",
    };
    Error::Unsupported { name: name.to_owned(), kind: kind.to_owned(), can: can.to_owned(), others: others.to_owned() }
}

/// The error for an operation id in a keyspace of `kind`. Without a log, the keyspace cannot tell that an operation was
/// done before.
pub(crate) fn takes_no_operation_ids(name: &str, kind: &str) -> Error {
    Error::OperationIdsUnsupported { name: name.to_owned(), kind: kind.to_owned() }
}

/// The leases to which a command attaches keys.
pub(crate) fn leases_of(command: &Command) -> BTreeSet<LeaseId> {
    fn collect(op: &Op, leases: &mut BTreeSet<LeaseId>) {
        match op {
            Op::Put(put) => drop(leases.insert(put.lease)),
            Op::Txn(txn) => txn.success.iter().chain(&txn.failure).for_each(|op| collect(op, leases)),
            Op::Range(_) | Op::Delete(_) => {}
        }
    }
    let mut leases = BTreeSet::new();
    match command {
        Command::Put(put) => drop(leases.insert(put.lease)),
        Command::Txn(txn) => txn.success.iter().chain(&txn.failure).for_each(|op| collect(op, &mut leases)),
        Command::Once { command, .. } => return leases_of(command),
        _ => {}
    }
    leases.remove(&LeaseId(0));
    leases
}
