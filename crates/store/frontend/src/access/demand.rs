//! What a client's request takes of the rates and quotas of `tenants`.

use bytes::Bytes;
use quorate_kv::{Command, Op, Put, Span, Txn};

use crate::auth::Action;
use crate::cluster::Topology;
use crate::request::{LockRequest, Request, spans_of, spans_of_command};
use crate::tenants::Demand;

/// `None` if the action is never refused: a client must be able to keep or give up a lock or a lease, and an operator to free space.
pub(super) fn demand_of(topology: &Topology, action: Action<'_>) -> Option<Demand> {
    let queued;
    let (spans, puts) = match action {
        Action::Request(Request::Unlock(_) | Request::Resign(_) | Request::RevokeLease(_) | Request::RenewLease(_)) => {
            return None;
        }
        Action::Command(Command::Compact(_)) | Action::Request(Request::Change(Command::Compact(_))) => return None,
        Action::Command(command) | Action::Request(Request::Change(command)) => {
            (spans_of_command(command), puts_of(command))
        }
        Action::Request(Request::Read(txn, _)) => (spans_of(txn), Vec::new()),
        Action::Request(
            request @ (Request::Lock(LockRequest { value, .. })
            | Request::Campaign { value, .. }
            | Request::Proclaim(_, value)),
        ) => {
            queued = Put::new(request.key(), value.clone());
            (vec![Span::Key(request.key())], vec![&queued])
        }
        Action::Request(request) => (vec![Span::Key(request.key())], Vec::new()),
        Action::Read(span) => (vec![span.clone()], Vec::new()),
        _ => return None,
    };
    let mut demand = Demand::default();
    for span in &spans {
        demand.keyspaces.extend(keyspaces_of(topology, span));
    }
    demand.keyspaces.sort_unstable();
    demand.keyspaces.dedup();
    for put in puts {
        demand.growing.extend(topology.number_of(&Span::Key(put.key.clone())));
        demand.written_bytes += put.key.len() + put.value.len();
    }
    Some(demand)
}

/// A range over several keyspaces counts for each of them, or it would be a way around their rates.
fn keyspaces_of(topology: &Topology, span: &Span) -> Vec<u32> {
    if let Ok(number) = topology.number_of(span) {
        return vec![number];
    }
    let mounts = topology.mounts.all();
    let begins_within = |prefix: &Bytes| Span::Key(prefix.clone()).meets(span);
    let met = mounts.iter().filter(|mount| !mount.is_internal() && begins_within(&mount.prefix));
    met.map(|mount| mount.number).chain(topology.number_of(&Span::Key(span.start().clone()))).collect()
}

fn puts_of(command: &Command) -> Vec<&Put> {
    match command {
        Command::Put(put) => vec![put],
        Command::Txn(txn) => puts_in(txn),
        _ => Vec::new(),
    }
}

fn puts_in(txn: &Txn) -> Vec<&Put> {
    let puts = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
        Op::Put(put) => vec![put],
        Op::Txn(nested) => puts_in(nested),
        Op::Range(_) | Op::Delete(_) => Vec::new(),
    });
    puts.collect()
}
