//! The check of one request. The refusals come in etcd's order: an invalid token, no user, an unknown user, a missing permission.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use quorate_control::auth::{Resource, Verb};
use quorate_model::Wire as _;
use quorate_runtime::clock;
use ring::digest;

use crate::auth::{Action, Auth, Event, Need, describe_need, needs};
use crate::cluster::Topology;
use crate::error::Error;
use crate::request::{Call, Caller, Credentials, Fits, Reply, Request, typed};
use crate::route::Router;

/// The first byte of the operation ids of users. No header can contain it, and the ids of nodes begin with 0.
const ID_OF_USER: u8 = 1;

/// The one place in which the permissions for a request are checked. The requests of clients reach the router only with the [`Call`] that
/// [`Gate::authorize`] returns.
pub struct Gate {
    pub(super) auth: Arc<Auth>,
    pub(super) topology: Arc<Topology>,
    pub(super) router: Arc<Router>,
}

impl Gate {
    pub(crate) fn new(auth: Arc<Auth>, topology: Arc<Topology>, router: Arc<Router>) -> Self {
        Self { auth, topology, router }
    }

    /// Checks that the caller may do this. Returns the call with which the node carries the action out, and which is not checked again.
    ///
    /// # Errors
    /// When credentials or a permission are missing, and [`Error::NoLeader`] if this node cannot tell.
    pub async fn authorize(&self, call: &Call, action: Action<'_>) -> Result<Call, Error> {
        let is_free = self.auth.is_off() || call.caller.is_node() || matches!(action, Action::Public);
        let operation_id = if is_free { call.operation_id.clone() } else { self.check(call, action).await? };
        Ok(Call { caller: Caller::NODE, operation_id, ..*call })
    }

    /// Checks a request, and answers it at this node or at a member of its keyspace.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn answer<'a>(&'a self, call: &'a Call, request: Request) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move {
            let call = self.authorize(call, Action::Request(&request)).await?;
            self.router.answer(&call, &request).await
        })
    }

    /// The same, with the type of reply that the request has.
    pub(crate) fn ask<'a, T: Fits<Reply> + 'a>(
        &'a self,
        call: &'a Call,
        request: Request,
    ) -> BoxFuture<'a, Result<T, Error>> {
        Box::pin(self.answer(call, request).map(|reply| typed(reply?)))
    }

    /// Waits until the caller may not do this any more, and returns why.
    pub(crate) async fn until_refused(&self, call: &Call, action: Action<'_>) -> Error {
        let mut changes = self.auth.replica.changes();
        loop {
            if let Err(error) = self.authorize(call, action).await {
                return error;
            }
            let _ = changes.changed().await; // the replica holds the sender
        }
    }

    /// Returns the operation id under which the store remembers the answer.
    fn check<'a>(&'a self, call: &'a Call, action: Action<'a>) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            if matches!(action, Action::ListMembers) && self.auth.is_member_list_public {
                return Ok(None);
            }
            let (auth, caller) = (&self.auth, &call.caller);
            let needs = needs(action);
            if matches!(action, Action::Status | Action::ListMembers | Action::List(Resource::Node)) {
                if self.knows_no_cluster() {
                    return Ok(None); // an operator must be able to see why a cluster is not founded
                }
                if let Some(policy) = auth.last_known_policy().await {
                    match auth.subject(&policy, caller) {
                        Ok(subject) if needs.iter().all(|need| subject.has(need)) => return Ok(None),
                        Err(error @ Error::NoCredentials) => return Err(auth.refuse(caller, "", &Need::User, error)),
                        _ => {} // the present table may allow it
                    }
                }
            }
            let policy = auth.replica.current().await?;
            if !policy.table.is_enabled() || (needs.is_empty() && matches!(caller.credentials, Credentials::None)) {
                return Ok(call.operation_id.clone());
            }
            if matches!((action, &caller.credentials), (Action::ListMembers, Credentials::None)) {
                auth.advise_on_member_list();
            }
            let subject = auth.identify(&policy, caller, needs.first().unwrap_or(&Need::User))?;
            let mut leases_checked = Vec::new();
            let began = clock::now();
            for need in &needs {
                if !subject.has(need) && !leases_checked.contains(&need) {
                    if clock::now().since(began) > self.topology.patience() {
                        return Err(Error::TooManyRequests);
                    }
                    if !self.has_leased_keys(subject, need).await? {
                        return Err(auth.refuse(caller, subject.name, need, Error::PermissionDenied));
                    }
                    leases_checked.push(need);
                }
            }
            if let Some(need @ (Need::Root(_) | Need::Grant(Verb::Change, ..))) = needs.first() {
                auth.audit.write(Event::Admin, caller, subject.name, describe_need(need), None);
            }
            Ok(call.operation_id.clone().map(|id| id_of_user(subject.name, id)))
        })
    }

    /// Whether this node has never heard a decision of its cluster.
    fn knows_no_cluster(&self) -> bool {
        self.topology.state().revision == 0 && !self.auth.replica.newest().table.is_enabled()
    }
}

/// Each user has ids of their own, so nobody gets another user's remembered answer, or uses up another user's id.
fn id_of_user(user: &str, id: Bytes) -> Bytes {
    let hash = digest::digest(&digest::SHA256, &(user.to_owned(), id).to_bytes());
    [&[ID_OF_USER][..], hash.as_ref()].concat().into()
}
