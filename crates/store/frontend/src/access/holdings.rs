//! What leases hold: their keys, and their places in the queues of locks. These may be in any keyspace, so each one is asked, at this node or
//! at a member. Not asked are keyspaces that sleep, since they have no leases.
//!
//! A page names the keyspaces that did not answer, so that one failed keyspace does not hide the others. etcd's `LeaseTimeToLive` has no
//! field for that, and fails instead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use quorate_control::swami::{DEFAULT, State};
use quorate_kv::{KeyValue, LeaseId, Revision, Span};
use quorate_node::keyspace::LeaseTime;
use tokio::time::timeout;

use super::gate::Gate;
use crate::auth::Action;
use crate::error::{Error, Pending};
use crate::request::{BROWSE_LEVEL, Call, Fits, LeasedRequest, NAMES_BYTES_MAX, Reply, Request, typed};

/// How long a keyspace other than the default one may take to answer for a page, on a fast network.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long the `_system` log may take to confirm that a keyspace still sleeps.
const CONFIRM_WITHIN: Duration = Duration::from_millis(500);
/// How many keys are checked against a user's permissions before other tasks get a turn.
const CHECKED_AT_ONCE: usize = 8_192;

/// A page of the keys of a lease.
#[derive(Debug)]
pub struct LeaseKeys {
    /// In their order.
    pub keys: Vec<Bytes>,
    /// Whether further keys follow.
    pub more: bool,
    /// The keyspaces that did not answer.
    pub unreached: BTreeSet<String>,
}

impl Gate {
    /// The number of all leases, and at most `len_max` of them from an id on, each with its term in milliseconds.
    pub fn leases<'a>(
        &'a self,
        call: &'a Call,
        from: LeaseId,
        len_max: u32,
    ) -> Pending<'a, (u64, Vec<(LeaseId, i64)>)> {
        Box::pin(async move {
            self.authorize(call, Action::Request(&Request::Leases)).await?;
            self.router.browse(Request::Leased(0, LeasedRequest::Terms(from, len_max))).await
        })
    }

    /// At most `len_max` keys of a lease, from a key on.
    pub fn lease_keys<'a>(
        &'a self,
        call: &'a Call,
        lease: LeaseId,
        from: Bytes,
        len_max: u32,
    ) -> Pending<'a, LeaseKeys> {
        Box::pin(async move {
            self.authorize(call, Action::Request(&Request::TimeToLive(lease, true))).await?;
            // Each keyspace sends one key more than fits a page, which shows whether more follow.
            let request = LeasedRequest::Keys(lease, from, len_max.saturating_add(1));
            let (all, unreached) = self.gather::<Bytes>(&Span::all(), &request).await;
            let (mut page, mut bytes) = (LeaseKeys { keys: Vec::new(), more: false, unreached }, 0);
            for key in BTreeSet::from_iter(all) {
                page.more = page.keys.len() >= len_max as usize || bytes >= NAMES_BYTES_MAX;
                if page.more {
                    break;
                }
                bytes += key.len();
                page.keys.push(key);
            }
            self.authorize(call, Action::ReadKeys(&page.keys)).await?; // the lease may have got more keys since the check
            Ok(page)
        })
    }

    /// The places with a prefix in the queues of locks, and the keyspaces that did not answer. Each keyspace contributes its first `len_max`
    /// locks from the name `from` on.
    pub fn places<'a>(
        &'a self,
        call: &'a Call,
        prefix: Bytes,
        from: Bytes,
        len_max: u32,
    ) -> Pending<'a, (Vec<KeyValue>, BTreeSet<String>)> {
        Box::pin(async move {
            let span = Span::prefix(prefix.clone());
            self.authorize(call, Action::Read(&span)).await?;
            Ok(self.gather(&span, &LeasedRequest::Places { prefix, from, len_max }).await)
        })
    }

    /// The store's revision, the time of a lease if it exists, and all its keys. Below feature level 8, these are only the keys in the
    /// keyspaces that the answering node holds.
    pub fn lease_with_keys<'a>(
        &'a self,
        call: &'a Call,
        lease: LeaseId,
    ) -> Pending<'a, (Revision, Option<LeaseTime>, Vec<Bytes>)> {
        Box::pin(async move {
            let (request, may_ask) = (Request::TimeToLive(lease, true), self.topology.level() >= BROWSE_LEVEL);
            let mut keyspaces = if may_ask { self.keyspaces_with_leases(&Span::all()).await } else { Vec::new() };
            if keyspaces.len() <= 1 {
                return self.ask(call, request).await;
            }
            let checked = self.authorize(call, Action::Request(&request)).await?;
            let (revision, time, _): (Revision, Option<LeaseTime>, Vec<Bytes>) =
                self.ask(&checked, Request::TimeToLive(lease, false)).await?;
            keyspaces.retain(|_| time.is_some());
            let asked: Vec<_> =
                keyspaces.into_iter().map(|(number, name)| self.all_keys(number, name, lease)).collect();
            let keys: Vec<_> = try_join_all(asked).await?.into_iter().flatten().collect();
            // The lease may have got more keys since the check.
            for piece in keys.chunks(CHECKED_AT_ONCE) {
                self.authorize(call, Action::ReadKeys(piece)).await?;
                tokio::task::yield_now().await;
            }
            Ok((revision, time, keys))
        })
    }

    async fn all_keys(&self, number: u32, name: String, lease: LeaseId) -> Result<Vec<Bytes>, Error> {
        self.router.ask(Request::Leased(number, LeasedRequest::AllKeys(lease))).await.map_err(|error| match error {
            Error::NoLeader if number > 0 => Error::KeyspaceLeaderless(name),
            Error::TimedOut if number > 0 => Error::KeyspaceTimedOut(name),
            error => error,
        })
    }

    /// Joins the answers of all keyspaces that may have leased keys in `span`, and names those that gave none.
    async fn gather<T>(&self, span: &Span, request: &LeasedRequest) -> (Vec<T>, BTreeSet<String>)
    where
        Vec<T>: Fits<Reply>,
    {
        let keyspaces = self.keyspaces_with_leases(span).await;
        let asked: Vec<_> = keyspaces.iter().map(|(number, _)| self.ask_briefly(*number, request.clone())).collect();
        let answers = join_all(asked).await;
        let (mut found, mut unreached) = (Vec::new(), BTreeSet::new());
        for ((_, name), answer) in keyspaces.into_iter().zip(answers) {
            match answer.and_then(typed::<_, Vec<T>>) {
                Ok(part) => found.extend(part),
                Err(_) => drop(unreached.insert(name)),
            }
        }
        (found, unreached)
    }

    async fn ask_briefly(&self, number: u32, request: LeasedRequest) -> Result<Reply, Error> {
        let asking = self.router.answer_browsing(Request::Leased(number, request));
        if number == 0 {
            return asking.await;
        }
        timeout(ANSWER_WITHIN + self.auth.replica.allowance(), asking).await.unwrap_or(Err(Error::TimedOut))
    }

    /// The numbers and names of the keyspaces that may have leased keys in `span`. The default one is the first.
    async fn keyspaces_with_leases(&self, span: &Span) -> Vec<(u32, String)> {
        let mut state = self.topology.state();
        // This node may not have heard that a keyspace was woken a moment ago.
        if self.candidates(&state, span).iter().any(|(number, _)| state.sleeps(*number))
            && let Ok(Ok(newest)) =
                timeout(CONFIRM_WITHIN + self.auth.replica.allowance(), self.topology.newest_state()).await
        {
            state = Arc::from(newest);
        }
        let awake = self.candidates(&state, span).into_iter().filter(|(number, _)| !state.sleeps(*number));
        std::iter::once((0, DEFAULT.to_owned())).chain(awake).collect()
    }

    /// The other keyspaces with keys in `span` whose kind has leases.
    fn candidates(&self, state: &State, span: &Span) -> Vec<(u32, String)> {
        let candidates = state.keyspaces.iter().filter(|(number, keyspace)| {
            let has_leases = !keyspace.is_internal() && self.topology.mounts.is_on_log(**number);
            has_leases && Span::prefix(keyspace.prefix.clone()).meets(span)
        });
        candidates.map(|(number, keyspace)| (*number, keyspace.called().to_owned())).collect()
    }
}
