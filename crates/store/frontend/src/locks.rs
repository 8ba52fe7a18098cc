//! Clients' requests about locks. The node that has the lock's keys keeps its queue (`local/locks`).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_kv::Revision;
use quorate_kv::lock::Place;

use crate::access::Gate;
use crate::error::Error;
use crate::leases::Leases;
use crate::request::{Call, LockRequest, Request};

/// Takes and releases locks for clients.
pub struct Locks {
    pub(crate) gate: Arc<Gate>,
    pub(crate) leases: Leases,
}

impl Locks {
    /// Waits for a lock. If the request has no lease, the node grants one. The returned place has the fence: the
    /// revision that created the place's key.
    ///
    /// # Errors
    /// [`Error::LockHeld`] if the time that the client wanted to wait is over, [`Error::Deadlock`] if the clients would
    /// wait for each other forever; see [`Error`].
    pub fn lock<'a>(
        &'a self,
        call: &'a Call,
        mut request: LockRequest,
    ) -> BoxFuture<'a, Result<(Revision, Place), Error>> {
        Box::pin(async move {
            request.lease = self.leases.given_or_new(call, request.lease).await?;
            self.gate.ask(call, Request::Lock(request)).await
        })
    }

    /// Releases a lock, or leaves its queue.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn unlock<'a>(&'a self, call: &'a Call, key: Bytes) -> BoxFuture<'a, Result<Revision, Error>> {
        self.gate.ask(call, Request::Unlock(key))
    }
}
