//! Locks: the client with the first place in a [queue](super::queue) holds the lock. If a client says that it holds
//! other locks, it is refused a lock for which it would wait in a cycle of clients that wait for each other.

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use quorate_client::api::Saying;
use quorate_kv::lock::{Place, deadlock};
use quorate_kv::{Command, Delete, KeyValue, LeaseId, Span};
use quorate_node::parse;

use super::queue::{Queue, Waiter};
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{Reply, TurnRequest};
use crate::stores::{Store, Stores, read_offloaded};

/// Waits until a place is the first of its queue. This changes nothing.
pub(super) async fn turn(stores: &Arc<Stores>, waiter: Waiter<'_>, request: &TurnRequest) -> Result<Reply, Declined> {
    let TurnRequest { place, seeks_deadlock, waits } = request;
    let queue = Queue::holding(stores, Span::prefix(place.queue.clone()))?;
    if *seeks_deadlock && let Some(names) = find_deadlock(&queue.store, place).await? {
        return Err(Error::Deadlock(names).into());
    }
    if !waits && place.ahead(&queue.store.view_from(place.created).await?).is_some() {
        return Err(Error::LockHeld.into());
    }
    Ok(Reply::Holds(queue.wait_for_turn(place, waiter).await?, place.clone()))
}

pub(super) async fn unlock(stores: &Stores, key: &Bytes) -> Result<Reply, Declined> {
    if key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    let span = Span::Key(key.clone());
    let store = stores.store_of(slice::from_ref(&span))?;
    let (revision, _) = stores.propose(&store, Command::Delete(Delete { span, prev_kv: false })).await?;
    Ok(Reply::At(revision))
}

/// If `place` completes a cycle of clients that wait for each other: the names of their locks. This searches the
/// whole keyspace.
async fn find_deadlock(store: &Store, place: &Place) -> Result<Option<Vec<Bytes>>, Declined> {
    let view = store.view_from(place.created).await?;
    let place = place.clone();
    Ok(read_offloaded(&view, move |view| deadlock(view, &place, within)).await?)
}

/// The leases of the other locks that a client holds. The client lists them in the value of its key.
fn within(kv: &KeyValue) -> Vec<LeaseId> {
    let says = serde_json::from_slice::<Saying>(&kv.value).unwrap_or_default();
    says.within.split(',').filter_map(|lease| parse::lease(lease).ok()).collect()
}
