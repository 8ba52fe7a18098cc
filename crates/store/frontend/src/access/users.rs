//! Reads and changes users and roles. `auth/replica` argues why a change waits for the other nodes.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::{BoxFuture, join_all};
use quorate_control::auth::{Access, Change, KeyRange, ROOT, Refusal, Role, Secret, Status, Table};
use quorate_control::swami::{Answer, Command, State};
use quorate_model::{Feature, NodeId};
use quorate_node::membership::{Membership, Standing};
use quorate_runtime::clock;
use tokio::time::{sleep, timeout};

use crate::auth::{Auth, Event, Need, TERM_WITH_DRIFT, describe_change, random};
use crate::cluster::Topology;
use crate::error::{Error, Pending};
use crate::peers::{Outcome, Peers, Traffic};
use crate::request::{Call, Caller, Request};

/// How long the status waits for the newest revision while authentication is off.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);
/// Each change copies the table on the thread that renews the leases of chains, so only a few run at once.
const CHANGES_AT_ONCE_MAX: usize = 4;
/// The pause before a node is asked again whether it has read a change.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The users and roles of the cluster. Changes are for root alone, which each change checks.
#[derive(Clone)]
pub struct Users {
    pub(crate) auth: Arc<Auth>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) peers: Arc<Peers>,
}

impl Users {
    /// Keeps this node's copy of the users and roles valid. One gateway of each node runs this, for as long as the node runs.
    pub fn follow(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move { this.auth.follow(&this.topology).await })
    }

    /// The users and roles, with every change that was answered before. The caller checks who may see them.
    ///
    /// # Errors
    /// When the `_system` log does not answer.
    pub fn table(&self) -> Pending<'_, Arc<Table>> {
        Box::pin(async move { Ok(Arc::clone(&self.auth.replica.refresh(&self.topology.keyspace).await?.auth)) })
    }

    /// What the role with this name may do with keys, as all APIs show it: `root` has all keys, whatever it was granted.
    #[must_use]
    pub fn permissions(name: &str, role: &Role) -> Vec<(KeyRange, Access)> {
        if name == ROOT {
            return vec![(KeyRange { key: "".into(), range_end: "\0".into() }, Access::ReadWrite)];
        }
        role.permissions.clone().into_iter().collect()
    }

    /// Whether authentication is on, and the revision of the users. Anybody may ask, so while it is on, the `_system` log is not read.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this node cannot tell.
    pub fn status(&self) -> Pending<'_, (bool, u64)> {
        Box::pin(async move {
            if self.auth.is_off() {
                let _ = timeout(STATUS_WAIT_MAX + self.auth.replica.allowance(), self.table()).await; // without a majority, the revision may be old
            }
            let policy = self.auth.replica.current().await?;
            Ok((policy.table.is_enabled(), policy.table.revision))
        })
    }

    /// Makes a change, and returns when no node uses an older table.
    ///
    /// # Errors
    /// [`Error::Users`] if the change is refused; see [`Error`].
    pub fn change<'a>(&'a self, caller: &'a Caller, change: Change) -> Pending<'a, ()> {
        Box::pin(async move {
            let this = self.clone();
            let what = describe_change(&change);
            let changing = async move {
                let disables = change == Change::Disable;
                if disables && this.table().await?.status == Status::Off {
                    return Ok(()); // at any feature level
                }
                let state = this.commit(change).await?;
                if disables || state.auth.status != Status::Off {
                    this.spread(&state).await;
                }
                Ok(())
            };
            self.audited(caller, what, Box::pin(changing)).await
        })
    }

    /// Turns authentication on.
    ///
    /// # Errors
    /// [`Error::NodeSilent`] if a node does not answer, [`Error::Users`] if there is no root user; see [`Error`].
    pub fn enable_auth<'a>(&'a self, caller: &'a Caller) -> Pending<'a, ()> {
        Box::pin(async move {
            let this = self.clone();
            let prepare = Change::Prepare(u64::from_le_bytes(random()?));
            self.audited(caller, describe_change(&prepare), Box::pin(async move { this.enable(prepare).await })).await
        })
    }

    /// Gives a user a new access key. Returns its id and its secret.
    ///
    /// # Errors
    /// As for [`Users::change`].
    pub fn add_access_key<'a>(&'a self, caller: &'a Caller, user: String) -> Pending<'a, (String, String)> {
        Box::pin(async move {
            let id = format!("QKEY{:016X}", u64::from_le_bytes(random()?));
            let secret = URL_SAFE_NO_PAD.encode(random::<30>()?);
            self.change(caller, Change::AddAccessKey(user, id.clone(), Secret(secret.clone().into()))).await?;
            Ok((id, secret))
        })
    }

    async fn enable(&self, prepare: Change) -> Result<(), Error> {
        self.table().await?.after(&prepare)?; // etcd's refusals come first, at any feature level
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
            _ => Feature::Users.level(),
        };
        if !self.topology.reaches_level(level).await {
            return Err(Refusal::Level.into());
        }
        if let Answer::AuthRefused(refusal) = self.topology.decide(Command::Auth(Box::new(change))).await? {
            return Err(refusal.into());
        }
        // Any other error would say that nothing was done.
        self.auth.replica.refresh(&self.topology.keyspace).await.map_err(|_| Error::TimedOut)
    }

    /// Returns when no node of `state` has a lease on an older table. Lists the nodes that may still have the mark "off".
    pub(super) async fn spread(&self, state: &State) -> Vec<NodeId> {
        let mut asked = Vec::new();
        for (&node, registered) in &state.nodes {
            let has_begun = registered.has_begun();
            asked.push(async move {
                let is_silent = tokio::select! {
                    () = self.until_refreshed(node) => false,
                    () = self.until_given_up(node, &state.auth.status) => true,
                };
                (is_silent && has_begun).then_some(node)
            });
        }
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns when the lease of `node` is over. But enabling fails without the node's answer, which needs a sync of its disk. So it waits
    /// on for a node that is alive.
    async fn until_given_up(&self, node: NodeId, status: &Status) {
        let began = clock::now();
        sleep(TERM_WITH_DRIFT).await;
        let is_alive = || {
            let known_nodes = self.topology.membership.as_ref().map(Membership::known_nodes);
            known_nodes
                .is_some_and(|known_nodes| known_nodes.get(node).is_some_and(|known| known.standing == Standing::Alive))
        };
        while matches!(status, Status::Prepared(_))
            && is_alive()
            && clock::now().since(began) < self.topology.patience()
        {
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn until_refreshed(&self, node: NodeId) {
        loop {
            let has_read = if node == self.topology.me() {
                self.auth.read_again(&self.topology).await.is_ok()
            } else {
                let outcome =
                    self.peers.send(node, Traffic::Repeatable, &Call::of_node(), &Request::RefreshUsers).await;
                matches!(outcome, Outcome::Answered(Ok(_)))
            };
            if has_read {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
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
    async fn audited(&self, caller: &Caller, what: String, change: Pending<'static, ()>) -> Result<(), Error> {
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
