//! Which user the credentials of a caller prove, and the record of those that prove none.

use std::sync::atomic::Ordering;

use quorate_control::auth::{ROOT, Refusal};

use super::Auth;
use super::audit::{Event, describe_need};
use super::needs::Need;
use super::policy::{Policy, Subject};
use crate::error::{Error, Pending};
use crate::request::{Caller, Credentials, author_text};

/// What the credentials of a caller prove.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Identity {
    /// Authentication is off, so the caller may do everything.
    Unchecked,
    /// Authentication is on, and the caller has no credentials.
    Anonymous,
    /// A user.
    User {
        /// Its name.
        name: String,
        /// Its roles.
        roles: Vec<String>,
        /// Whether it has the role that may do everything.
        is_root: bool,
    },
}

impl Auth {
    /// The identity of the caller. A node without a majority answers from the last users that it knows.
    ///
    /// # Errors
    /// When there are credentials that prove no user, and [`Error::NoLeader`] if this node cannot tell.
    pub fn identity_of<'a>(&'a self, caller: &'a Caller) -> Pending<'a, Identity> {
        Box::pin(async move {
            if self.is_off() {
                return Ok(Identity::Unchecked);
            }
            let policy = match self.last_known_policy().await {
                Some(policy) => policy,
                None => self.replica.current().await?,
            };
            if !policy.table.is_enabled() {
                return Ok(Identity::Unchecked);
            }
            if matches!(caller.credentials, Credentials::None) {
                return Ok(Identity::Anonymous);
            }
            let Subject { name, user, .. } = self.identify(&policy, caller, &Need::User)?;
            let roles = user.roles.iter().cloned().collect();
            Ok(Identity::User { name: name.to_owned(), roles, is_root: user.roles.contains(ROOT) })
        })
    }

    /// What identifies the caller's user as the author of a workflow; `None` while authentication is off.
    ///
    /// # Errors
    /// When the credentials prove no user, and [`Error::NoLeader`] if this node cannot tell.
    pub fn author_of<'a>(&'a self, caller: &'a Caller) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            if self.is_off() {
                return Ok(None);
            }
            let policy = self.replica.current().await?;
            let subject = policy.table.is_enabled().then(|| self.identify(&policy, caller, &Need::User)).transpose()?;
            Ok(subject.map(|subject| author_text(subject.name, subject.user.serial)))
        })
    }

    /// The name of the caller's user, by the newest users that this node knows. It is for counting, and allows nothing.
    #[must_use]
    pub fn name_of(&self, caller: &Caller) -> Option<String> {
        let policy = self.replica.newest();
        let subject = policy.table.is_enabled().then(|| self.subject(&policy, caller))?;
        Some(subject.ok()?.name.to_owned())
    }

    /// The user whom the caller's credentials prove.
    pub(crate) fn subject<'p>(&self, policy: &'p Policy, caller: &Caller) -> Result<Subject<'p>, Error> {
        match &caller.credentials {
            Credentials::None | Credentials::Node => Err(Error::NoCredentials),
            Credentials::Token(token) => self.tokens.verify(policy, token),
            Credentials::Certificate(name) => policy.subject(name).ok_or(Error::PermissionDenied),
            Credentials::Author(name, serial) => {
                policy.subject(name).filter(|it| it.user.serial == *serial).ok_or(Error::PermissionDenied)
            }
            Credentials::AccessKey(id) => policy.owner_of(id).ok_or(Error::InvalidSignature),
        }
    }

    /// The same, and records a refusal.
    pub(crate) fn identify<'p>(
        &self,
        policy: &'p Policy,
        caller: &Caller,
        need: &Need<'_>,
    ) -> Result<Subject<'p>, Error> {
        self.subject(policy, caller).map_err(|error| match (&caller.credentials, need) {
            (Credentials::Certificate(name), Need::Root(_)) => {
                self.refuse(caller, name, need, Error::Users(Refusal::UserNotFound))
            }
            (Credentials::Certificate(name) | Credentials::Author(name, _), _) => {
                self.refuse(caller, name, need, error)
            }
            _ => self.refuse(caller, "", need, error),
        })
    }

    /// The client hears only "user name is empty", although its user has named one. So the log explains it, once.
    pub(crate) fn advise_on_member_list(&self) {
        if !self.has_advised_on_member_list.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "a client asked for the list of members without logging in, and was refused. `etcdctl --cluster` and Patroni 3 do so even \
                 when they are given a user: start the nodes with --public-member-list for them"
            );
        }
    }

    /// Records a refusal, and returns its error.
    pub(crate) fn refuse(&self, caller: &Caller, user: &str, need: &Need<'_>, error: Error) -> Error {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        self.audit.write(Event::Refusal, caller, user, describe_need(need), Some(&error));
        error
    }
}
