//! Reads and changes users and roles. `replica` argues why a change waits for the other nodes.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_control::auth::{Change, LEVEL, Refusal, Secret, Status, Table};
use quorate_control::swami::{Answer, Command, State};
use quorate_protocols::paxos::log::Request;
use tokio::time::timeout;

use super::audit::{Event, describe_change};
use super::needs::Need;
use super::{Caller, random};
use crate::kv::REROUTE_WAIT_MAX;
use crate::{Error, Frontend};

/// How long the status waits for the newest revision while authentication is off.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);
/// Each change copies the table on the thread that renews the leases of chains, so only a few run at once.
const CHANGES_AT_ONCE_MAX: usize = 4;

impl Frontend {
    /// The users and roles, with every change that was answered before. The caller checks who may see them.
    ///
    /// # Errors
    /// When the `_system` log does not answer.
    pub async fn users(&self) -> Result<Arc<Table>, Error> {
        Ok(Arc::clone(&self.auth.replica.refresh(&self.leases).await?.auth))
    }

    /// Whether authentication is on, and the revision of the users. Anybody may ask, so while it is on, the `_system` log is not read.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this node cannot tell.
    pub async fn auth_status(&self) -> Result<(bool, u64), Error> {
        if self.auth.is_off() {
            let _ = timeout(STATUS_WAIT_MAX + self.auth.replica.allowance(), self.users()).await; // without a majority, the revision may be old
        }
        let policy = self.auth.replica.current().await?;
        Ok((policy.table.is_enabled(), policy.table.revision))
    }

    /// Makes a change, and returns when no node uses an older table.
    ///
    /// # Errors
    /// [`Error::Users`] if the change is refused; see [`Error`].
    pub async fn change_users(&self, caller: &Caller, change: Change) -> Result<(), Error> {
        let (frontend, what) = (self.clone(), describe_change(&change));
        self.audited(caller, what, async move {
            let disables = change == Change::Disable;
            if disables && frontend.users().await?.status == Status::Off {
                return Ok(()); // at any feature level
            }
            let state = frontend.commit(change).await?;
            if disables || state.auth.status != Status::Off {
                frontend.spread(&state).await;
            }
            Ok(())
        })
        .await
    }

    /// Turns authentication on.
    ///
    /// # Errors
    /// [`Error::NodeSilent`] if a node does not answer, [`Error::Users`] if there is no root user; see [`Error`].
    pub async fn enable_auth(&self, caller: &Caller) -> Result<(), Error> {
        let (frontend, prepare) = (self.clone(), Change::Prepare(u64::from_le_bytes(random()?)));
        self.audited(caller, describe_change(&prepare), async move { frontend.enable(prepare).await }).await
    }

    /// Gives a user a new access key. Returns its id and its secret.
    ///
    /// # Errors
    /// As for [`Frontend::change_users`].
    pub async fn add_access_key(&self, caller: &Caller, user: String) -> Result<(String, String), Error> {
        let id = format!("QKEY{:016X}", u64::from_le_bytes(random()?));
        let secret = URL_SAFE_NO_PAD.encode(random::<30>()?);
        self.change_users(caller, Change::AddAccessKey(user, id.clone(), Secret(secret.clone().into()))).await?;
        Ok((id, secret))
    }

    async fn enable(&self, prepare: Change) -> Result<(), Error> {
        self.users().await?.after(&prepare)?; // etcd's refusals come first, at any feature level
        let state = self.commit(prepare).await?;
        let silent = self.spread(&state).await;
        let attempt = match state.auth.status {
            Status::Prepared(attempt) => attempt,
            Status::On { .. } => return Ok(()),
            Status::Off => return Err(Refusal::NotPrepared.into()),
        };
        let enabled = match silent.first() {
            Some(node) => Err(Error::NodeSilent(node.0)),
            None => self.commit(Change::Enable(attempt, Secret(random::<32>()?.to_vec().into()))).await,
        };
        match &enabled {
            Ok(state) => drop(self.spread(state).await),
            Err(_) => drop(self.commit(Change::Abandon(attempt)).await?),
        }
        enabled.map(drop)
    }

    /// Returns a state that has the change.
    pub(super) async fn commit(&self, change: Change) -> Result<Arc<State>, Error> {
        let level = match &change {
            Change::AddGrant(_, grant) | Change::RemoveGrant(_, grant) => grant.level(),
            _ => LEVEL,
        };
        let mut directory = self.mounts.directory();
        // A cluster that was just founded or upgraded reaches the level in a moment.
        let reached = timeout(REROUTE_WAIT_MAX, directory.wait_for(|directory| directory.state.level >= level));
        if !reached.await.is_ok_and(|reached| reached.is_ok()) {
            return Err(Refusal::Level.into());
        }
        if let Answer::AuthRefused(refusal) = self.decide(Request::Command(Command::Auth(Box::new(change)))).await? {
            return Err(refusal.into());
        }
        // Any other error would say that nothing was done.
        self.auth.replica.refresh(&self.leases).await.map_err(|_| Error::TimedOut)
    }

    /// The caller's name, if the caller may still change users. The first check saw only headers, and a client can delay the rest.
    async fn root_user(&self, caller: &Caller) -> Result<String, Error> {
        let (policy, need) = (self.auth.replica.current().await?, Need::Root("change users"));
        if !policy.table.is_enabled() {
            return Ok(String::new());
        }
        let subject = self.auth.identify(&policy, caller, &need)?;
        if !subject.has(&need) {
            return Err(self.auth.refuse(caller, subject.name, &need, Error::PermissionDenied));
        }
        Ok(subject.name.to_owned())
    }

    /// Completes a change and records it, even if its client disconnects.
    async fn audited(
        &self,
        caller: &Caller,
        what: String,
        change: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<(), Error> {
        static RUNNING: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(CHANGES_AT_ONCE_MAX);
        let permit = RUNNING.acquire().await.expect("it is never closed");
        let (auth, caller) = (Arc::clone(&self.auth), caller.clone());
        let user = self.root_user(&caller).await?;
        let task = tokio::spawn(async move {
            let done = change.await;
            drop(permit);
            if done.is_ok() {
                tracing::info!(by = ?user, "users and roles changed: {what}");
            }
            auth.audit.write(Event::Change, &caller, &user, what, done.as_ref().err());
            done
        });
        task.await.map_err(|_| Error::TimedOut)?
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Users(refusal)
    }
}
