//! The check of one request. The refusals come in etcd's order: an invalid token, no user, an unknown user, a missing permission.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_control::auth::{Refusal, Resource, Verb};
use quorate_model::Wire as _;
use quorate_runtime::clock;
use ring::digest;

use super::audit::{Event, describe_need};
use super::caller::Credentials;
use super::needs::{Need, needs};
use super::policy::{Policy, Subject};
use super::{Action, Auth, Caller};
use crate::{Call, Error, Frontend};

/// The first byte of the operation ids of users. No header can contain it, and the ids of nodes begin with 0.
const ID_OF_USER: u8 = 1;

impl Frontend {
    /// Checks that the caller may do this. Returns the call with which the node carries the action out, and which is not checked again.
    ///
    /// # Errors
    /// When credentials or a permission are missing, and [`Error::NoLeader`] if this node cannot tell.
    pub async fn authorize(&self, call: &Call, action: Action<'_>) -> Result<Call, Error> {
        let is_free = self.auth.is_off() || call.caller.is_node() || matches!(action, Action::Public);
        let operation_id = if is_free { call.operation_id.clone() } else { Box::pin(self.check(call, action)).await? };
        Ok(Call { caller: Caller::NODE, operation_id, ..*call })
    }

    /// The name of the caller's user; `None` while authentication is off.
    ///
    /// # Errors
    /// When the credentials prove no user, and [`Error::NoLeader`] if this node cannot tell.
    pub async fn user_of(&self, caller: &Caller) -> Result<Option<String>, Error> {
        if self.auth.is_off() {
            return Ok(None);
        }
        let policy = self.auth.replica.current().await?;
        let identify = || self.auth.identify(&policy, caller, &Need::User).map(|subject| subject.name.to_owned());
        policy.table.is_enabled().then(identify).transpose()
    }

    /// Returns the operation id under which the store remembers the answer.
    async fn check(&self, call: &Call, action: Action<'_>) -> Result<Option<Bytes>, Error> {
        if matches!(action, Action::ListMembers) && self.auth.is_member_list_public {
            return Ok(None);
        }
        let (auth, caller, needs) = (&self.auth, &call.caller, needs(action));
        if matches!(action, Action::Status | Action::ListMembers | Action::List(Resource::Node)) {
            if self.knows_no_cluster() {
                return Ok(None); // an operator must be able to see why a cluster is not founded
            }
            if let Some(policy) = self.last_known_policy().await {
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
        let (mut leases_checked, began) = (Vec::new(), clock::now());
        for need in &needs {
            if !subject.has(need) && !leases_checked.contains(&need) {
                if clock::now().since(began) > self.leases.patience() {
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
    }

    /// Whether this node has never heard a decision of its cluster.
    fn knows_no_cluster(&self) -> bool {
        self.mounts.directory().borrow().state.revision == 0 && !self.auth.replica.newest().table.is_enabled()
    }
}

impl Auth {
    /// The user whom the caller's credentials prove.
    pub(super) fn subject<'p>(&self, policy: &'p Policy, caller: &Caller) -> Result<Subject<'p>, Error> {
        match &caller.credentials {
            Credentials::None | Credentials::Node => Err(Error::NoCredentials),
            Credentials::Token(token) => self.tokens.verify(policy, token),
            Credentials::Certificate(name) => policy.subject(name).ok_or(Error::PermissionDenied),
            Credentials::AccessKey(id) => policy.owner_of(id).ok_or(Error::InvalidSignature),
        }
    }

    /// The same, and records a refusal.
    pub(super) fn identify<'p>(
        &self,
        policy: &'p Policy,
        caller: &Caller,
        need: &Need<'_>,
    ) -> Result<Subject<'p>, Error> {
        self.subject(policy, caller).map_err(|error| match (&caller.credentials, need) {
            (Credentials::Certificate(name), Need::Root(_)) => {
                self.refuse(caller, name, need, Error::Users(Refusal::UserNotFound))
            }
            (Credentials::Certificate(name), _) => self.refuse(caller, name, need, error),
            _ => self.refuse(caller, "", need, error),
        })
    }

    /// The client hears only "user name is empty", although its user has named one. So the log explains it, once.
    fn advise_on_member_list(&self) {
        if !self.has_advised_on_member_list.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "a client asked for the list of members without logging in, and was refused. `etcdctl --cluster` and Patroni 3 do so even \
                 when they are given a user: start the nodes with --public-member-list for them"
            );
        }
    }

    /// Records a refusal, and returns its error.
    pub(super) fn refuse(&self, caller: &Caller, user: &str, need: &Need<'_>, error: Error) -> Error {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        self.audit.write(Event::Refusal, caller, user, describe_need(need), Some(&error));
        error
    }
}

/// Each user has ids of their own, so nobody gets another user's remembered answer, or uses up another user's id.
fn id_of_user(user: &str, id: Bytes) -> Bytes {
    let hash = digest::digest(&digest::SHA256, &(user.to_owned(), id).to_bytes());
    [&[ID_OF_USER][..], hash.as_ref()].concat().into()
}
