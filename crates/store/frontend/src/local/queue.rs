//! The queue behind locks and elections: keys under a common prefix, in the order of their creation. The owner of the
//! first key holds the lock, or leads the election.
//!
//! Each client waits only for the place before its own, so a release wakes one client instead of all of them. The hub
//! wakes it with the event itself. If its lease ends while it waits, it gets an error at once.
//!
//! The order is safe for three reasons. (1) A key's place is its creation revision, which the log assigns. (2) All
//! places before a key existed when the key was created, so a view that contains the key shows all of them. (3) A key
//! that has disappeared from one view never comes back at its old place. So local views, which may be stale, are
//! sufficient while a client waits. Only the last check, whether the client's own key still exists, needs a
//! linearizable view.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::lock::{Place, holder, queue_of};
use quorate_kv::{Command, KeyValue, LeaseId, Revision, Span};

use crate::declined::Declined;
use crate::error::Error;
use crate::request::{Call, WatchSpec};
use crate::stop::Stop;
use crate::stores::{Store, Stores};

/// How soon to try again if the outcome of a lease renewal is unknown.
const RENEW_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A queue, in the store that has its keys.
#[derive(Clone)]
pub(crate) struct Queue {
    stores: Arc<Stores>,
    pub store: Arc<Store>,
}

/// The call that waits in a queue, and the stop of this node, which ends the wait.
#[derive(Clone, Copy)]
pub(super) struct Waiter<'w> {
    pub call: &'w Call,
    pub stop: &'w Stop,
}

impl Queue {
    /// The queue with this name.
    pub fn named(stores: &Arc<Stores>, name: &[u8]) -> Result<Self, Declined> {
        Self::holding(stores, Span::prefix(queue_of(name)))
    }

    /// The queue whose places include the keys of `span`.
    pub(super) fn holding(stores: &Arc<Stores>, span: Span) -> Result<Self, Declined> {
        Ok(Self { stores: Arc::clone(stores), store: stores.store_of(&[span])? })
    }

    /// Waits until `place` is the first of its queue, and renews its lease meanwhile, as etcd does. Returns the store's
    /// revision at that time.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the place's key is gone. When this node stops, a forwarded call goes on at another member, and any other
    /// one ends with [`Error::Stopped`].
    pub(super) async fn wait_for_turn(&self, place: &Place, waiter: Waiter<'_>) -> Result<Revision, Declined> {
        tokio::select! {
            turned = self.wait_until_first(place, waiter) => turned,
            expired = self.renew_until_gone(place.lease) => Err(expired.into()),
        }
    }

    /// Renews a lease until the lease is gone.
    async fn renew_until_gone(&self, lease: LeaseId) -> Error {
        loop {
            let pause = match self.stores.default_store().keyspace.keep_alive(lease).await {
                Ok(Some(term_ms)) => Duration::from_millis(term_ms.unsigned_abs()) / 3,
                Ok(None) => return Error::SessionExpired,
                Err(_) => RENEW_RETRY_INTERVAL, // perhaps the chain is getting a new head
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn wait_until_first(&self, place: &Place, waiter: Waiter<'_>) -> Result<Revision, Declined> {
        let mut view = self.store.view_from(place.created).await?;
        loop {
            if !place.still_stands(&view) {
                return Err(Error::SessionExpired.into());
            }
            let Some(ahead) = place.ahead(&view) else { break };
            let subscription = self.store.hub.open().await?;
            subscription.create(deletion(OWN, place.key.clone(), view.revision()));
            subscription.create(deletion(AHEAD, ahead.key, view.revision()));
            loop {
                let answer = tokio::select! {
                    biased;
                    () = waiter.stop.begun() => return Err(waiter.on_stop()),
                    answer = subscription.next() => answer?,
                };
                if answer.end.is_some() || !answer.events.is_empty() {
                    break; // one of the keys is gone, or the watch ended because history was compacted: check again
                }
            }
            view = self.store.local_view().await?;
        }
        let view = self.stores.view(&self.store, &[Span::Key(place.key.clone())]).await?;
        if place.still_stands(&view) { Ok(view.revision()) } else { Err(Error::SessionExpired.into()) }
    }

    /// The key of the first place of the queue `name`, and the revision at which it was read.
    pub async fn first(&self, name: &[u8]) -> Result<(Revision, Option<KeyValue>), Declined> {
        let view = self.stores.view(&self.store, &[Span::prefix(queue_of(name))]).await?;
        Ok((view.revision(), holder(&view, name)))
    }

    /// Leaves the queue, unless the place was lost already. Returns the store's revision.
    pub(super) async fn leave(&self, place: &Place) -> Result<Revision, Declined> {
        let (revision, _) = self.stores.propose(&self.store, Command::Txn(place.leave())).await?;
        Ok(revision)
    }
}

impl Waiter<'_> {
    fn on_stop(self) -> Declined {
        if self.call.forwarded_for.is_some() { Declined::NotHere } else { Error::Stopped.into() }
    }
}

/// The id of the watcher of the client's own key.
const OWN: i64 = 1;
/// The id of the watcher of the key before it.
const AHEAD: i64 = 2;

fn deletion(watch_id: i64, key: Bytes, seen: Revision) -> WatchSpec {
    WatchSpec { watch_id, puts: false, ..WatchSpec::after(Span::Key(key), seen) }
}
