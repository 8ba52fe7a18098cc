//! The queue behind locks and elections: keys under a common prefix, in the order of their creation. The owner of the
//! first key holds the lock, or leads the election.
//!
//! Each client waits only for the place before its own, so a release wakes one client instead of all of them. The hub
//! wakes it with the event itself. If a client disconnects while it waits, its key is deleted. If its lease ends while
//! it waits, it gets an error at once.
//!
//! The order is safe for three reasons. (1) A key's place is its creation revision, which the log assigns. (2) All
//! places before a key existed when the key was created, so a view that contains the key shows all of them. (3) A key
//! that has disappeared from one view never comes back at its old place. So local views, which may be stale, are
//! sufficient while a client waits. Only the last check, whether the client's own key still exists, needs a
//! linearizable view.

use std::time::Duration;

use bytes::Bytes;
use quorate_kv::lock::{Claim, Place};
use quorate_kv::{Command, Done, LeaseId, Revision, Span};

use super::{Call, Error, Frontend, WatchSpec};
use quorate_node::keyspace::View;

/// The term of a lease that the node grants because the client named none. The same as etcd's.
const LEASE_TERM_MS: i64 = 60_000;

/// How soon to try again if the outcome of a lease renewal is unknown.
const RENEW_RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Frontend {
    /// The frontend for the keyspace that has the queue `name`.
    pub(super) fn frontend_of_queue(&self, name: &[u8]) -> Result<Self, Error> {
        Ok(self.store_of([&Span::prefix([name, b"/"].concat().into())])?.into_owned())
    }

    /// The frontend for the keyspace that has `key`, a place in a queue.
    pub(super) fn frontend_of_place(&self, key: &Bytes) -> Result<Self, Error> {
        Ok(self.store_of([&Span::Key(key.clone())])?.into_owned())
    }

    /// Returns `lease`, or grants a new one if it is 0. A client that repeats its request with the same lease, perhaps
    /// at another node, finds its place again.
    pub(super) async fn lease_or_new(&self, call: &Call, lease: LeaseId) -> Result<LeaseId, Error> {
        match lease {
            LeaseId(0) => Ok(self.grant_lease(call, lease, LEASE_TERM_MS, false).await?.1),
            lease => Ok(lease),
        }
    }

    /// Joins a queue. A lease has one place in each queue. If it has one already, this returns that place and the value
    /// of its key. The frontend in the result is that of the place's keyspace, which may have opened during this call.
    ///
    /// If a client disconnects before it learns of its place, the place stays until the lease ends, as in etcd: the
    /// client may have repeated its request at another node, and hold the lock there.
    pub(super) async fn join(&self, claim: &Claim) -> Result<(Self, Place, Option<Bytes>), Error> {
        let join = Command::Txn(claim.join());
        self.check_kind(&join)?;
        let ((revision, Done::Txn(done), _), frontend) = self.propose_with_permit(join).await? else {
            return Err(Error::UnexpectedReply);
        };
        let (place, there) = claim.joined(revision, &done).ok_or(Error::UnexpectedReply)?;
        Ok((frontend.into_owned(), place, there))
    }

    /// Waits until `place` is the first of its queue, and renews its lease meanwhile, as etcd does. Returns the store's
    /// revision at that time.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the place's key is gone.
    pub(super) async fn wait_for_turn(&self, place: &Place) -> Result<Revision, Error> {
        tokio::select! {
            turned = self.wait_until_first(place) => turned,
            expired = self.renew_until_gone(place.lease) => Err(expired),
        }
    }

    /// Renews a lease until the lease is gone.
    async fn renew_until_gone(&self, lease: LeaseId) -> Error {
        loop {
            let pause = match self.leases.keep_alive(lease).await {
                Ok(Some(term_ms)) => Duration::from_millis(term_ms.unsigned_abs()) / 3,
                Ok(None) => return Error::SessionExpired,
                Err(_) => RENEW_RETRY_INTERVAL, // perhaps the chain is getting a new head
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn wait_until_first(&self, place: &Place) -> Result<Revision, Error> {
        let mut view = self.view_from(place.created).await?;
        loop {
            if !place.still_stands(&view) {
                return Err(Error::SessionExpired);
            }
            let Some(ahead) = place.ahead(&view) else { break };
            let subscription = self.hub.open().await?;
            subscription.create(deletion(OWN, place.key.clone(), view.revision()));
            subscription.create(deletion(AHEAD, ahead.key, view.revision()));
            loop {
                let answer = subscription.next().await?;
                if answer.end.is_some() || !answer.events.is_empty() {
                    break; // one of the keys is gone, or the watch ended because history was compacted: check again
                }
            }
            view = self.local_view().await?;
        }
        let view = self.view_for(false, Revision(0), || vec![Span::Key(place.key.clone())]).await?;
        if place.still_stands(&view) { Ok(view.revision()) } else { Err(Error::SessionExpired) }
    }

    /// Waits until this node has applied `revision`, and returns its view.
    pub(super) async fn view_from(&self, revision: Revision) -> Result<View, Error> {
        let mut revisions = self.keyspace.revisions();
        revisions.wait_for(|reached| *reached >= revision).await.map_err(|_| Error::Stopped)?;
        self.local_view().await
    }

    /// Leaves a queue, unless the place was lost already. Returns the store's revision.
    pub(super) async fn leave(&self, place: &Place) -> Result<Revision, Error> {
        Ok(self.propose(Command::Txn(place.leave())).await?.0)
    }
}

/// Makes a client leave the queue if it disconnects while it waits.
pub(super) struct Withdraw {
    waiting: Option<(Frontend, Place)>,
}

impl Withdraw {
    pub fn on_drop(frontend: &Frontend, place: &Place) -> Self {
        Self { waiting: Some((frontend.clone(), place.clone())) }
    }

    pub fn disarm(mut self) {
        self.waiting = None;
    }
}

impl Drop for Withdraw {
    fn drop(&mut self) {
        if let Some((frontend, place)) = self.waiting.take() {
            tokio::spawn(async move {
                // If this fails, the place disappears when its lease ends.
                let _ = frontend.leave(&place).await;
            });
        }
    }
}

/// The id of the watcher of the client's own key.
const OWN: i64 = 1;
/// The id of the watcher of the key before it.
const AHEAD: i64 = 2;

fn deletion(watch_id: i64, key: Bytes, seen: Revision) -> WatchSpec {
    WatchSpec {
        span: Span::Key(key),
        start: Some(Revision(seen.0 + 1)),
        watch_id,
        prev_kv: false,
        puts: false,
        deletes: true,
        progress_notify: false,
        splits: false,
    }
}
