//! Locks: the client with the first place in a [queue](super::queue) holds the lock. If a client says that it holds
//! other locks, it is refused a lock for which it would wait in a cycle of clients that wait for each other.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::api::Saying;
use quorate_kv::lock::{Place, QueueRequest, deadlock};
use quorate_kv::{Command, Delete, KeyValue, LeaseId, Span};
use quorate_node::parse;
use tokio::time::timeout;

use super::queue::{Queue, Waiter, Withdraw};
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{LockRequest, Reply};
use crate::stores::{Store, Stores, read_offloaded};

pub(super) async fn lock(stores: &Arc<Stores>, waiter: Waiter<'_>, request: &LockRequest) -> Result<Reply, Declined> {
    let LockRequest { name, lease, mode, value, has_other_locks, is_resumable, wait_ms } = request;
    let claim = QueueRequest::lock(name, *lease, *mode, value.clone());
    let mut queue = Queue::named(stores, name)?;
    let (place, there) = queue.join(&claim).await?;
    // If this client disconnects, delete its place, with two exceptions. A place that existed already belongs to an
    // earlier call, and may hold the lock. A client that named its place deletes it itself, or continues to wait,
    // perhaps at another node, so that place stays until its lease ends.
    let withdraw = (there.is_none() && !is_resumable).then(|| Withdraw::on_drop(&queue, &place));
    // Only a client that holds other locks can complete a cycle, and such a client says that it does.
    if there.is_none()
        && *has_other_locks
        && let Some(names) = find_deadlock(&queue.store, &place).await?
    {
        queue.leave(&place).await?;
        return Err(Error::Deadlock(names).into());
    }
    if *wait_ms == Some(0) && place.ahead(&queue.store.view_from(place.created).await?).is_some() {
        queue.leave(&place).await?;
        return Err(Error::LockHeld.into());
    }
    let waiting = queue.wait_for_turn(&place, waiter);
    let turned = match wait_ms.filter(|wait_ms| *wait_ms > 0) {
        Some(wait_ms) => timeout(Duration::from_millis(wait_ms), waiting).await.map_err(|_| Error::LockHeld)?,
        None => waiting.await,
    };
    if let Some(withdraw) = withdraw {
        withdraw.on_ended(&turned).await;
    }
    Ok(Reply::Holds(turned?, place))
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
