//! Locks: the client with the first place in a [queue](super::queue) holds the lock. If a client says that it holds
//! other locks, it is refused a lock for which it would wait in a cycle of clients that wait for each other.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::api::Saying;
use quorate_kv::lock::{Claim, Place, deadlock};
use quorate_kv::{Command, Delete, KeyValue, LeaseId, Revision, Span};
use tokio::time::timeout;

use super::queue::Withdraw;
use super::reads::read_offloaded;
use super::{Call, Error, Frontend, LockRequest, Reply, Request};
use quorate_node::parse;

impl Frontend {
    /// Waits for a lock. If the request has no lease, the node grants one. The returned place has the fence: the
    /// revision that created the place's key.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time that the client wanted to wait is over, [`Error::Deadlock`] if the clients would
    /// wait for each other forever; see [`Error`].
    pub async fn lock(&self, call: &Call, mut request: LockRequest) -> Result<(Revision, Place), Error> {
        request.lease = self.lease_or_new(call, request.lease).await?;
        match self.answer_or_forward(call, Request::Lock(request)).await? {
            Reply::Holds(revision, place) => Ok((revision, place)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Releases a lock, or leaves its queue.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn unlock(&self, call: &Call, key: Bytes) -> Result<Revision, Error> {
        match self.answer_or_forward(call, Request::Unlock(key)).await? {
            Reply::At(revision) => Ok(revision),
            _ => Err(Error::UnexpectedReply),
        }
    }

    pub(super) async fn lock_locally(&self, request: &LockRequest) -> Result<Reply, Error> {
        let LockRequest { name, lease, mode, value, has_other_locks, is_resumable, wait_ms } = request;
        let claim = Claim::lock(name, *lease, *mode, value.clone());
        let (frontend, place, there) = self.frontend_of_queue(name)?.join(&claim).await?;
        // If this client disconnects, delete its place, with two exceptions. A place that existed already belongs to an
        // earlier call, and may hold the lock. A client that named its place deletes it itself, or continues to wait,
        // perhaps at another node, so that place stays until its lease ends.
        let withdraw = (there.is_none() && !is_resumable).then(|| Withdraw::on_drop(&frontend, &place));
        // Only a client that holds other locks can complete a cycle, and such a client says that it does.
        if there.is_none()
            && *has_other_locks
            && let Some(names) = frontend.deadlock(&place).await?
        {
            frontend.leave(&place).await?;
            return Err(Error::Deadlock(names));
        }
        if *wait_ms == Some(0) && place.ahead(&frontend.view_from(place.created).await?).is_some() {
            frontend.leave(&place).await?;
            return Err(Error::LockHeld);
        }
        let revision = match wait_ms.filter(|wait_ms| *wait_ms > 0) {
            Some(wait_ms) => {
                let turned = timeout(Duration::from_millis(wait_ms), frontend.wait_for_turn(&place)).await;
                turned.map_err(|_| Error::LockHeld)??
            }
            None => frontend.wait_for_turn(&place).await?,
        };
        if let Some(withdraw) = withdraw {
            withdraw.disarm();
        }
        Ok(Reply::Holds(revision, place))
    }

    pub(super) async fn unlock_locally(&self, key: &Bytes) -> Result<Reply, Error> {
        if key.is_empty() {
            return Err(Error::EmptyKey);
        }
        let delete = Command::Delete(Delete { span: Span::Key(key.clone()), prev_kv: false });
        let (revision, _) = self.frontend_of_place(key)?.propose(delete).await?;
        Ok(Reply::At(revision))
    }

    /// If `place` completes a cycle of clients that wait for each other: the names of their locks. This searches the
    /// whole keyspace.
    async fn deadlock(&self, place: &Place) -> Result<Option<Vec<Bytes>>, Error> {
        let (view, place) = (self.view_from(place.created).await?, place.clone());
        read_offloaded(&view, move |view| deadlock(view, &place, within)).await
    }
}

/// The leases of the other locks that a client holds. The client lists them in the value of its key.
fn within(kv: &KeyValue) -> Vec<LeaseId> {
    let says = serde_json::from_slice::<Saying>(&kv.value).unwrap_or_default();
    says.within.split(',').filter_map(|lease| parse::lease(lease).ok()).collect()
}
