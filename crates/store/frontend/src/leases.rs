//! Leases are granted and revoked through the log. The node that orders the log measures their time.

use bytes::Bytes;
use quorate_kv::lease::KEYS_AT_ONCE;
use quorate_kv::{Command, Done, LeaseId, Refused, Revision};

use super::auth::Action;
use super::reads::read_offloaded;
use super::two_phase_commit::propose_in_turn;
use super::{Call, Error, Frontend, Reply, Request};
use quorate_node::keyspace::{Keyspace, LeaseTime, Refusal, View};
use quorate_node::mounts::Mount;

/// The shortest term of a lease in milliseconds. Its owner must be able to renew it several times within the term.
pub const TERM_MS_MIN: i64 = 200;

/// How many random ids may turn out to be taken before a grant fails.
const NAMES_MAX: usize = 8;

/// How many keys are checked against a user's permissions before other tasks get a turn.
const AUTHORIZED_AT_ONCE: usize = 8_192;

/// The time of a lease, and its keys if they were requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimeToLive {
    /// The store's revision.
    pub revision: Revision,
    /// `None` if the lease does not exist.
    pub time: Option<LeaseTime>,
    /// The keys that are deleted when the lease ends.
    pub keys: Vec<Bytes>,
}

impl Frontend {
    /// Grants a lease. With the id 0 the node chooses an id. If the lease exists already, it gets the new term if
    /// `prolongs`, and the request is refused otherwise. Returns the lease's id and its term in milliseconds.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn grant_lease(
        &self,
        call: &Call,
        id: LeaseId,
        term_ms: i64,
        prolongs: bool,
    ) -> Result<(Revision, LeaseId, i64), Error> {
        match self.answer_or_forward(call, Request::GrantLease { id, term_ms, prolongs }).await? {
            Reply::Granted(revision, lease, term_ms) => Ok((revision, lease, term_ms)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Revokes a lease, and deletes its keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn revoke_lease(&self, call: &Call, lease: LeaseId) -> Result<Revision, Error> {
        match self.answer_or_forward(call, Request::RevokeLease(lease)).await? {
            Reply::At(revision) => Ok(revision),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Reads the remaining time of a lease and, if `with_keys`, its keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn time_to_live(&self, call: &Call, lease: LeaseId, with_keys: bool) -> Result<TimeToLive, Error> {
        match self.answer_or_forward(call, Request::TimeToLive(lease, with_keys)).await? {
            Reply::TimeToLive(revision, time, keys) => {
                // The lease may have got more keys since the check.
                for piece in keys.chunks(AUTHORIZED_AT_ONCE) {
                    self.authorize(call, Action::ReadKeys(piece)).await?;
                    tokio::task::yield_now().await;
                }
                let time = time.map(|(granted_ms, remaining_ms)| LeaseTime { granted_ms, remaining_ms });
                Ok(TimeToLive { revision, time, keys })
            }
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Renews a lease, and returns its term in milliseconds; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn keep_alive(&self, call: &Call, lease: LeaseId) -> Result<Option<i64>, Error> {
        self.authorize(call, Action::KeepAlive(lease)).await?;
        Ok(self.leases.keep_alive(lease).await?)
    }

    /// Lists all leases.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn all_leases(&self, call: &Call) -> Result<(Revision, Vec<LeaseId>), Error> {
        match self.answer_or_forward(call, Request::Leases).await? {
            Reply::Leases(revision, leases) => Ok((revision, leases)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    pub(super) async fn grant_locally(&self, id: LeaseId, term_ms: i64, prolongs: bool) -> Result<Reply, Error> {
        for _ in 0..NAMES_MAX {
            let chosen = if id == LeaseId(0) { fresh_id()? } else { id };
            let mut answer = self.leases.propose(Command::LeaseGrant { id: chosen, term_ms }).await?;
            if prolongs && answer.outcome == Err(Refused::LeaseExists) {
                answer = self.leases.propose(Command::LeaseProlong { id: chosen, term_ms }).await?;
            }
            match answer.outcome {
                Ok(Done::LeaseGranted(term_ms)) => return Ok(Reply::Granted(answer.revision, chosen, term_ms)),
                Ok(_) => return Err(Error::UnexpectedReply),
                Err(Refused::LeaseExists) if id == LeaseId(0) => {}
                Err(refused) => return Err(refused.into()),
            }
        }
        Err(Error::LeaseExists)
    }

    pub(super) async fn revoke_locally(&self, lease: LeaseId) -> Result<Reply, Error> {
        let (revision, _) = self.propose(Command::LeaseRevoke(lease)).await?;
        for keyspace in self.keyspaces_with_shadow(lease).await {
            // If this fails, the keyspace will find out by itself that the lease is gone.
            let _ = propose_in_turn(&keyspace, &Command::LeaseRevoke(lease), keyspace.patience()).await;
        }
        Ok(Reply::At(revision))
    }

    pub(super) async fn time_to_live_locally(&self, lease: LeaseId, with_keys: bool) -> Result<Reply, Error> {
        let time = self.keyspace.remaining(lease).await?;
        let view = if with_keys { self.view_of_all().await? } else { self.local_view().await? };
        let mut keys = Vec::new();
        if with_keys && time.is_some() {
            keys = keys_of(&view, lease).await?;
            for keyspace in self.keyspaces_with_shadow(lease).await {
                keys.extend(keys_of(&keyspace.read(Vec::new()).await?, lease).await?);
            }
        }
        Ok(Reply::TimeToLive(view.revision(), time.map(|time| (time.granted_ms, time.remaining_ms)), keys))
    }

    pub(super) async fn leases_locally(&self) -> Result<Reply, Error> {
        let view = self.view_of_all().await?;
        let leases = read_offloaded(&view, |view| view.leases().into_iter().map(|(id, _)| id).collect()).await?;
        Ok(Reply::Leases(view.revision(), leases))
    }

    /// The other keyspaces that have a shadow of the lease, as far as this node knows.
    async fn keyspaces_with_shadow(&self, lease: LeaseId) -> Vec<Keyspace> {
        let mut shadowing = Vec::new();
        for keyspace in self.mounts.all().iter().filter(|mount| !mount.is_internal()).filter_map(Mount::keyspace) {
            let shadows = match keyspace.look().await {
                Ok(view) => view.lease(lease).is_some(),
                Err(refusal) => refusal == Refusal::Behind, // it may have one: this node's copy is stale
            };
            if shadows {
                shadowing.push(keyspace.clone());
            }
        }
        shadowing
    }
}

/// The keys of a lease. If they are many, another thread reads them.
async fn keys_of(view: &View, lease: LeaseId) -> Result<Vec<Bytes>, Error> {
    if view.revocation_work(lease) < KEYS_AT_ONCE {
        return Ok(view.lease_keys(lease));
    }
    read_offloaded(view, move |view| view.lease_keys(lease)).await
}

/// A random positive id.
fn fresh_id() -> Result<LeaseId, Error> {
    // The machine has no randomness at present; the client may try again.
    let chance = getrandom::u64().map_err(|_| Error::TooManyRequests)?;
    Ok(LeaseId(i64::try_from(chance >> 1).expect("63 bits fit").max(1)))
}
