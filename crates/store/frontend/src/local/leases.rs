//! Leases are granted and revoked through the log. The node that orders the log measures their time.

use bytes::Bytes;
use quorate_kv::lease::KEYS_AT_ONCE;
use quorate_kv::lock;
use quorate_kv::{Command, KeyValue, LeaseId, Refused};
use quorate_model::Feature;
use quorate_node::keyspace::{Keyspace, Refusal, View};
use quorate_node::mounts::Mount;

use crate::auth::random;
use crate::cluster::Topology;
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{LeasedRequest, LockQueues, NAMES_BYTES_MAX, Reply, by_lock, typed};
use crate::stores::{Stores, propose_in_turn, read_offloaded};

/// How many random ids may turn out to be taken before a grant fails.
const NAMES_MAX: usize = 8;

pub(super) async fn grant(stores: &Stores, id: LeaseId, term_ms: i64, prolongs: bool) -> Result<Reply, Declined> {
    let keyspace = &stores.default_store().keyspace;
    for _ in 0..NAMES_MAX {
        let chosen = if id == LeaseId(0) { fresh_id()? } else { id };
        let mut answer = keyspace.propose(Command::LeaseGrant { id: chosen, term_ms }).await?;
        if prolongs && answer.outcome == Err(Refused::LeaseExists) {
            answer = keyspace.propose(Command::LeaseProlong { id: chosen, term_ms }).await?;
        }
        match answer.outcome {
            Ok(granted) => return Ok(Reply::Granted(answer.revision, chosen, typed(granted)?)),
            Err(Refused::LeaseExists) if id == LeaseId(0) => {}
            Err(refused) => return Err(refused.into()),
        }
    }
    Err(Error::LeaseExists.into())
}

pub(super) async fn revoke(stores: &Stores, topology: &Topology, lease: LeaseId) -> Result<Reply, Declined> {
    let (revision, _) = stores.propose(stores.default_store(), Command::LeaseRevoke(lease)).await?;
    for keyspace in keyspaces_with_shadow(topology, lease).await {
        // If this fails, the keyspace will find out by itself that the lease is gone.
        let _ = propose_in_turn(&keyspace, &Command::LeaseRevoke(lease), keyspace.patience()).await;
    }
    Ok(Reply::At(revision))
}

pub(super) async fn renew(topology: &Topology, lease: LeaseId) -> Result<Reply, Declined> {
    let revision = topology.keyspace.revision(); // a client may conclude that the lease lived at this revision
    let term_ms = while_member(topology, topology.keyspace.keep_alive(lease)).await?;
    Ok(Reply::Renewed(revision, term_ms))
}

/// Waits for the head's answer about a lease for as long as this node is a member. A node that is none may have left because it does not
/// reach the head, so it asks through a member, as for a write.
async fn while_member<T>(topology: &Topology, asking: impl Future<Output = Result<T, Refusal>>) -> Result<T, Declined> {
    tokio::select! {
        biased;
        () = topology.until_left(0, topology.me()), if Feature::RoutedRequests.is_on(topology.level()) => Err(Declined::NotHere),
        answer = asking => Ok(answer?),
    }
}

pub(super) async fn time_to_live(
    stores: &Stores,
    topology: &Topology,
    lease: LeaseId,
    with_keys: bool,
) -> Result<Reply, Declined> {
    let store = stores.default_store();
    let time = while_member(topology, store.keyspace.remaining(lease)).await?;
    let view = if with_keys { store.view_of_all().await? } else { store.local_view().await? };
    let mut keys = Vec::new();
    if with_keys && time.is_some() {
        keys = keys_of(&view, lease).await?;
        for keyspace in keyspaces_with_shadow(topology, lease).await {
            let view = keyspace.read(Vec::new()).await?;
            keys.extend(keys_of(&view, lease).await?);
        }
    }
    Ok(Reply::TimeToLive(view.revision(), time, keys))
}

pub(super) async fn list(stores: &Stores) -> Result<Reply, Declined> {
    let view = stores.default_store().view_of_all().await?;
    let leases = read_offloaded(&view, |view| view.leases().into_iter().map(|(id, _)| id).collect()).await?;
    Ok(Reply::Leases(view.revision(), leases))
}

pub(super) async fn answer(stores: &Stores, number: u32, request: &LeasedRequest) -> Result<Reply, Declined> {
    let view = stores.for_number(number)?.view_of_all().await?;
    Ok(match request.clone() {
        LeasedRequest::Terms(from, len_max) => {
            let terms = read_offloaded(&view, move |view| view.leases_from(from, len_max as usize)).await?;
            Reply::Terms(view.lease_count(), terms)
        }
        LeasedRequest::AllKeys(lease) => Reply::LeaseKeys(keys_of(&view, lease).await?),
        LeasedRequest::Keys(lease, from, len_max) => {
            Reply::LeaseKeys(read_offloaded(&view, move |view| page_of_keys(view, lease, &from, len_max)).await?)
        }
        LeasedRequest::Places { prefix, from, len_max } => {
            Reply::Places(read_offloaded(&view, move |view| places(view, &prefix, &from, len_max)).await?)
        }
        LeasedRequest::Queues { prefix, from, len_max } => {
            let read = move |view: &View| LockQueues::of(lock::places(view, &prefix), &from, len_max);
            Reply::Queues(read_offloaded(&view, read).await?)
        }
    })
}

/// The first keys of a lease from a key on. A page that is full of bytes gets one more key, so that its reader sees that it is not the last.
fn page_of_keys(view: &View, lease: LeaseId, from: &[u8], len_max: u32) -> Vec<Bytes> {
    let (mut keys, mut bytes, mut from) = (Vec::new(), 0, from.to_vec());
    while keys.len() < len_max as usize
        && let Some(key) = view.next_lease_key(lease, &from)
    {
        keys.push(Bytes::copy_from_slice(&key));
        if bytes >= NAMES_BYTES_MAX {
            break;
        }
        bytes += key.len();
        from = [&key[..], b"\0"].concat();
    }
    keys
}

/// The places of the first `len_max` locks from the name `from` on.
fn places(view: &View, prefix: &[u8], from: &[u8], len_max: u32) -> Vec<KeyValue> {
    let queues = by_lock(lock::places(view, prefix), from);
    queues.into_values().take(len_max as usize).flatten().collect()
}

/// The other keyspaces that have a shadow of the lease, as far as this node knows.
async fn keyspaces_with_shadow(topology: &Topology, lease: LeaseId) -> Vec<Keyspace> {
    let mut shadowing = Vec::new();
    for keyspace in topology.mounts.all().iter().filter(|mount| !mount.is_internal()).filter_map(Mount::keyspace) {
        let shadows = match keyspace.look().await {
            Ok(view) => view.lease(lease).is_some(),
            Err(refusal) => refusal == Refusal::Behind, // it may have one: this node's copy is stale
        };
        if shadows {
            shadowing.push(keyspace.clone());
        }
    }
    shadowing
}

/// The keys of a lease. If they are many, another thread reads them.
async fn keys_of(view: &View, lease: LeaseId) -> Result<Vec<Bytes>, Error> {
    if view.revocation_work(lease) < KEYS_AT_ONCE {
        return Ok(view.lease_keys(lease));
    }
    read_offloaded(view, move |view| view.lease_keys(lease)).await
}

/// A random positive id. In decimal it has more than 16 digits, so nobody can take it for a hexadecimal one.
fn fresh_id() -> Result<LeaseId, Error> {
    let chance = u64::from_le_bytes(random()?);
    Ok(LeaseId(i64::try_from(chance >> 1).expect("63 bits fit") | 1 << 56))
}
