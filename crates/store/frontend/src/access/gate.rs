//! The check of one request. The refusals come in etcd's order: an invalid token, no user, an unknown user, a missing permission.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_control::auth::{Resource, Verb};
use quorate_kv::{LeaseId, Revision, Span};
use quorate_logging::Stage;
use quorate_model::Wire as _;
use quorate_node::keyspace::LeaseTime;
use quorate_runtime::clock;
use ring::digest;
use tokio::time::sleep;

use super::demand::demand_of;
use crate::auth::{Action, Auth, Event, Need, Subject, describe_need, needs};
use crate::cluster::Topology;
use crate::error::{Error, Pending};
use crate::request::{Call, Caller, Counted, Credentials, Fits, Granted, LockRequest, Reply, Request, typed};
use crate::route::Router;
use crate::tenants::{Demand, Tenants};

/// The shortest term of a lease in milliseconds. Its owner must be able to renew it several times within the term.
pub const TERM_MS_MIN: i64 = 200;
/// The term of a lease that the node grants because the client named none. The same as etcd's.
const LEASE_TERM_MS: i64 = 60_000;
/// The pause between two attempts to end a lease that no client knows.
const ABANDON_PAUSE: Duration = Duration::from_secs(1);
/// How many keys are checked against a user's permissions before other tasks get a turn.
const AUTHORIZED_AT_ONCE: usize = 8_192;
/// The first byte of the operation ids of users. No header can contain it, and the ids of nodes begin with 0.
const ID_OF_USER: u8 = 1;

/// The one place in which the permissions for a request are checked. The requests of clients reach the router only with the [`Call`] that
/// [`Gate::authorize`] returns.
pub struct Gate {
    pub(crate) auth: Arc<Auth>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) router: Arc<Router>,
    pub(crate) tenants: Arc<Tenants>,
}

impl Gate {
    /// Checks that the caller may do this. Returns the call with which the node carries the action out, and which is not checked again.
    ///
    /// # Errors
    /// When credentials or a permission are missing, or a write is too large; [`Error::NoLeader`] if this node cannot tell.
    pub async fn authorize(&self, call: &Call, action: Action<'_>) -> Result<Call, Error> {
        if let Action::Command(command) | Action::Request(Request::Change(command)) = action
            && !call.caller.is_node()
            && command.payload_bytes() > self.topology.request_limits.bytes_max()
        {
            return Err(Error::RequestTooLarge);
        }
        let is_free = self.auth.is_off() || call.caller.is_node() || matches!(action, Action::Public);
        let operation_id = if is_free { call.operation_id.clone() } else { self.check(call, action).await? };
        Ok(Call { caller: Caller::NODE, operation_id, ..*call })
    }

    /// Whether the caller may do this. Unlike a refusal, a no is not recorded.
    pub async fn allows(&self, caller: &Caller, action: Action<'_>) -> bool {
        if self.auth.is_off() || caller.is_node() {
            return true;
        }
        let Ok(policy) = self.auth.replica.current().await else { return false };
        let has_all = |subject: Subject<'_>| needs(action).iter().all(|need| subject.has(need));
        !policy.table.is_enabled() || self.auth.subject(&policy, caller).is_ok_and(has_all)
    }

    /// Counts a request with so many bytes to store for the rate of its user, whatever it asks. Each API does that before any handler runs.
    /// Returns the caller for the request's steps.
    ///
    /// # Errors
    /// [`Error::OverRate`].
    pub fn enter(&self, caller: Caller, written_bytes: usize) -> Result<Caller, Error> {
        if caller.counted != Counted::Not || !self.tenants.has_limited_users() {
            return Ok(caller);
        }
        self.count(&caller, &Demand { written_bytes, ..Demand::default() })?;
        Ok(Caller { counted: Counted::ForUser, ..caller })
    }

    /// Refuses a user whose quota is used up, for a request that stores something outside the user's keyspaces.
    ///
    /// # Errors
    /// [`Error::UserOverQuota`].
    pub fn check_quota(&self, caller: &Caller) -> Result<(), Error> {
        self.limited_user(caller).map_or(Ok(()), |user| self.tenants.check_quota(&user))
    }

    /// Like [`Gate::authorize`], and then counts the action for the rates and quotas of its keyspaces and its user.
    ///
    /// # Errors
    /// When a rate or a quota refuses it; and as for [`Gate::authorize`].
    pub async fn admit(&self, call: &Call, action: Action<'_>) -> Result<Call, Error> {
        let checked = self.authorize(call, action).await?;
        self.count_action(&call.caller, action)?;
        Ok(checked)
    }

    /// Waits until the rates allow a new watcher. Clients give up a watcher that is refused, and they create all again after a restart.
    pub(crate) async fn pace_watcher(&self, caller: &Caller, span: &Span) {
        while let Err(Error::OverRate { wait_ms, .. }) = self.count_action(caller, Action::Read(span)) {
            sleep(Duration::from_millis(wait_ms.into())).await;
        }
    }

    fn count_action(&self, caller: &Caller, action: Action<'_>) -> Result<(), Error> {
        let demand = (self.tenants.has_limits() && caller.is_counted()).then(|| demand_of(&self.topology, action));
        demand.flatten().map_or(Ok(()), |demand| self.count(caller, &demand))
    }

    /// Counts a request that takes several steps, before the first. Returns the caller for all steps, so that none is refused halfway.
    ///
    /// # Errors
    /// When a rate or a quota refuses it; and as for [`Gate::authorize`].
    pub async fn admit_ahead(&self, call: &Call, request: &Request) -> Result<Caller, Error> {
        if self.tenants.has_limits() && call.caller.is_counted() {
            self.admit(call, Action::Request(request)).await?;
        }
        Ok(call.caller.clone().admitted())
    }

    fn count(&self, caller: &Caller, demand: &Demand) -> Result<(), Error> {
        self.tenants.admit(self.limited_user(caller).as_deref(), demand, caller.counted)
    }

    fn limited_user(&self, caller: &Caller) -> Option<String> {
        self.tenants.has_limited_users().then(|| self.auth.name_of(caller))?
    }

    /// Checks a request, and answers it at this node or at a member of its keyspace. A lock or a campaign without a lease gets a new one.
    /// A client that repeats its request with the same lease, perhaps at another node, finds its place again.
    pub fn answer<'a>(&'a self, call: &'a Call, mut request: Request) -> Pending<'a, Reply> {
        Box::pin(async move {
            let call = &Call { caller: self.admit_ahead(call, &request).await?, ..call.clone() };
            let mut granted = None;
            if let Request::Lock(LockRequest { lease, .. }) | Request::Campaign { lease, .. } = &mut request
                && *lease == LeaseId(0)
            {
                let grant = Request::GrantLease { id: LeaseId(0), term_ms: LEASE_TERM_MS, prolongs: false };
                (_, *lease, _) = self.ask::<Granted>(call, grant).await?;
                granted = Some(*lease);
            }
            let checked = self.authorize(call, Action::Request(&request)).await?;
            let answered = self.router.answer(&checked, &request).await;
            if let (Some(lease), Err(_)) = (granted, &answered) {
                self.abandon(lease);
            }
            let reply = answered?;
            if let Reply::TimeToLive(_, _, keys) = &reply {
                // The lease may have got more keys since the check.
                for piece in keys.chunks(AUTHORIZED_AT_ONCE) {
                    self.authorize(call, Action::ReadKeys(piece)).await?;
                    tokio::task::yield_now().await;
                }
            }
            Ok(reply)
        })
    }

    /// The same, with the type of reply that the request has.
    pub async fn ask<T: Fits<Reply>>(&self, call: &Call, request: Request) -> Result<T, Error> {
        typed(self.answer(call, request).await?)
    }

    /// Ends a lease that no client knows, as soon as a member answers. Otherwise its place in a queue would block others for a
    /// whole term, which begins anew after an outage. No more leases are granted while no member answers, so these tasks do not pile up.
    pub fn abandon(&self, lease: LeaseId) {
        let router = Arc::clone(&self.router);
        tokio::spawn(async move {
            let (call, revoke) = (Call::of_node(), Request::RevokeLease(lease));
            while matches!(router.answer(&call, &revoke).await, Err(Error::NoLeader | Error::TimedOut)) {
                sleep(ABANDON_PAUSE).await;
            }
        });
    }

    /// Renews a lease. Returns the store's revision, and the lease's term in milliseconds; `None` if it does not exist.
    pub fn keep_alive<'a>(&'a self, call: &'a Call, lease: LeaseId) -> Pending<'a, (Revision, Option<i64>)> {
        // A stream of renewals outlasts a moment without a leader: see `LeaderStatus::required_for`.
        let call = Call { requires_leader: false, ..call.clone() };
        Box::pin(async move { self.ask(&call, Request::RenewLease(lease)).await })
    }

    /// How long a lease has left; `None` if it does not exist. For a caller whose permissions were checked.
    pub fn remaining(&self, lease: LeaseId) -> Pending<'_, Option<LeaseTime>> {
        Box::pin(async move {
            let (_, time, _): (Revision, _, Vec<Bytes>) = self.router.ask(Request::TimeToLive(lease, false)).await?;
            Ok(time)
        })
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
    fn check<'a>(&'a self, call: &'a Call, action: Action<'a>) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            if matches!(action, Action::ListMembers) && self.auth.is_member_list_public {
                return Ok(None);
            }
            let _stage = Stage::Auth.enter();
            let (auth, caller) = (&self.auth, &call.caller);
            let needs = needs(action);
            let is_overview = matches!(action, Action::Status | Action::ListMembers | Action::List(Resource::Node));
            if is_overview || matches!(action, Action::Diagnose(_)) {
                if is_overview && self.knows_no_cluster() {
                    return Ok(None); // an operator must be able to see why a cluster is not founded
                }
                if let Some(policy) = auth.last_known_policy().await {
                    match auth.subject(&policy, caller) {
                        Ok(subject) if needs.iter().all(|need| subject.has(need)) => {
                            self.audit_right(caller, subject.name, &needs);
                            return Ok(None);
                        }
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
            self.audit_right(caller, subject.name, &needs);
            Ok(call.operation_id.clone().map(|id| id_of_user(subject.name, id)))
        })
    }

    /// Records the use of an operator's right, if `needs` begin with one.
    fn audit_right(&self, caller: &Caller, user: &str, needs: &[Need<'_>]) {
        if let Some(need @ (Need::Root(_) | Need::Grant(Verb::Change, ..))) = needs.first() {
            self.auth.audit.write(Event::Admin, caller, user, describe_need(need), None);
        }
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
