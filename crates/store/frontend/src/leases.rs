//! Clients' requests about leases.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_kv::{LeaseId, Revision};
use quorate_node::keyspace::Keyspace;

use crate::access::Gate;
use crate::auth::Action;
use crate::error::Error;
use crate::request::{Call, Request, TimeToLive};

/// The shortest term of a lease in milliseconds. Its owner must be able to renew it several times within the term.
pub const TERM_MS_MIN: i64 = 200;
/// How many keys are checked against a user's permissions before other tasks get a turn.
const AUTHORIZED_AT_ONCE: usize = 8_192;
/// The term of a lease that the node grants because the client named none. The same as etcd's.
const LEASE_TERM_MS: i64 = 60_000;

/// Grants, renews and revokes leases for clients.
#[derive(Clone)]
pub struct Leases {
    pub(crate) gate: Arc<Gate>,
    /// The default keyspace, which holds all leases.
    pub(crate) keyspace: Keyspace,
}

impl Leases {
    /// Grants a lease. With the id 0 the node chooses an id. If the lease exists already, it gets the new term if
    /// `prolongs`, and the request is refused otherwise. Returns the lease's id and its term in milliseconds.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn grant<'a>(
        &'a self,
        call: &'a Call,
        id: LeaseId,
        term_ms: i64,
        prolongs: bool,
    ) -> BoxFuture<'a, Result<(Revision, LeaseId, i64), Error>> {
        self.gate.ask(call, Request::GrantLease { id, term_ms, prolongs })
    }

    /// Returns `lease`, or grants a new one if it is 0. A client that repeats its request with the same lease, perhaps
    /// at another node, finds its place again.
    pub(crate) async fn given_or_new(&self, call: &Call, lease: LeaseId) -> Result<LeaseId, Error> {
        match lease {
            LeaseId(0) => Ok(self.grant(call, lease, LEASE_TERM_MS, false).await?.1),
            lease => Ok(lease),
        }
    }

    /// Revokes a lease, and deletes its keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn revoke<'a>(&'a self, call: &'a Call, lease: LeaseId) -> BoxFuture<'a, Result<Revision, Error>> {
        self.gate.ask(call, Request::RevokeLease(lease))
    }

    /// Reads the remaining time of a lease and, if `with_keys`, its keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn time_to_live<'a>(
        &'a self,
        call: &'a Call,
        lease: LeaseId,
        with_keys: bool,
    ) -> BoxFuture<'a, Result<TimeToLive, Error>> {
        Box::pin(async move {
            let found: TimeToLive = self.gate.ask(call, Request::TimeToLive(lease, with_keys)).await?;
            // The lease may have got more keys since the check.
            for piece in found.keys.chunks(AUTHORIZED_AT_ONCE) {
                self.gate.authorize(call, Action::ReadKeys(piece)).await?;
                tokio::task::yield_now().await;
            }
            Ok(found)
        })
    }

    /// Renews a lease, and returns its term in milliseconds; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn keep_alive<'a>(&'a self, call: &'a Call, lease: LeaseId) -> BoxFuture<'a, Result<Option<i64>, Error>> {
        Box::pin(async move {
            self.gate.authorize(call, Action::KeepAlive(lease)).await?;
            Ok(self.keyspace.keep_alive(lease).await?)
        })
    }

    /// Lists all leases.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn list<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<(Revision, Vec<LeaseId>), Error>> {
        self.gate.ask(call, Request::Leases)
    }
}
