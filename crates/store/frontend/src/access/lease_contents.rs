//! What leases hold: their keys, and their places in the queues of locks. These may be in any keyspace, so each one is asked, at this node or
//! at a member. Not asked are keyspaces that sleep, since they have no leases.
//!
//! A page names the keyspaces that did not answer, so that one failed keyspace does not hide the others. etcd's `LeaseTimeToLive` has no
//! field for that, and leaves their keys out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_control::auth::{Resource, Verb};
use quorate_control::swami::{DEFAULT, State};
use quorate_kv::{LeaseId, Revision, Span};
use quorate_node::keyspace::LeaseTime;
use quorate_node::mounts::Mount;
use tokio::time::timeout;

use super::gate::Gate;
use crate::auth::{Action, Need};
use crate::error::{Error, Pending};
use crate::offload_message;
use crate::request::{Call, Fits, LeasedRequest, LockQueues, NAMES_BYTES_MAX, Reply, Request, Right, typed};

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
    /// The keyspaces that did not answer, as far as the caller may know them.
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
            self.admit(call, Action::Request(&Request::Leases)).await?;
            self.router.ask(Request::Leased(0, LeasedRequest::Terms(from, len_max))).await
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
            self.admit(call, Action::Request(&Request::TimeToLive(lease, true))).await?;
            // Each keyspace sends one key more than fits a page, which shows whether more follow.
            let request = LeasedRequest::Keys(lease, from, len_max.saturating_add(1));
            let keyspaces = self.keyspaces_with_leases(&Span::all()).await;
            let (all, unreached) = self.gather::<Vec<Bytes>>(keyspaces, &request).await;
            let unreached = self.known_to(call, unreached, DEFAULT).await?;
            let (mut page, mut bytes) = (LeaseKeys { keys: Vec::new(), more: false, unreached }, 0);
            for key in all.into_iter().flatten().collect::<BTreeSet<_>>() {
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

    /// A page of at most `len_max` locks with a prefix from the name `from` on, and the keyspaces that did not answer.
    pub fn locks<'a>(
        &'a self,
        call: &'a Call,
        prefix: Bytes,
        from: Bytes,
        len_max: u32,
    ) -> Pending<'a, (LockQueues, BTreeSet<String>)> {
        Box::pin(async move {
            let span = Span::prefix(prefix.clone());
            self.admit(call, Action::Read(&span)).await?;
            let holder = self.topology.mounts.holding([&Span::Key(prefix.clone())]).ok().flatten();
            let keyspaces = self.keyspaces_with_leases(&span).await;
            let (pages, unreached) = self.gather(keyspaces, &LeasedRequest::Queues { prefix, from, len_max }).await;
            let page = offload_message(move || LockQueues::merge(pages, len_max)).await?;
            let unreached = self.known_to(call, unreached, holder.as_ref().map_or(DEFAULT, Mount::called)).await?;
            Ok((page, unreached))
        })
    }

    /// The store's revision, the time of a lease if it exists, and all its keys. A keyspace that does not answer is skipped.
    pub fn lease_with_keys<'a>(
        &'a self,
        call: &'a Call,
        lease: LeaseId,
    ) -> Pending<'a, (Revision, Option<LeaseTime>, Vec<Bytes>)> {
        Box::pin(async move {
            let (revision, time, mut keys): (Revision, Option<LeaseTime>, Vec<Bytes>) =
                self.ask(call, Request::TimeToLive(lease, true)).await?;
            if time.is_none() {
                return Ok((revision, time, keys));
            }
            // Another node may have answered, so it is not known which keyspaces the answer covers besides the default one.
            let mut others = self.keyspaces_with_leases(&Span::all()).await;
            others.retain(|(number, _)| *number != 0);
            let (further, _) = self.gather::<Vec<Bytes>>(others, &LeasedRequest::AllKeys(lease)).await;
            if further.iter().all(Vec::is_empty) {
                return Ok((revision, time, keys));
            }
            let joining = offload_message(move || {
                keys.extend(further.into_iter().flatten());
                keys.sort_unstable();
                keys.dedup();
                keys
            });
            let keys = joining.await?;
            // The lease may have got more keys since the check.
            for piece in keys.chunks(CHECKED_AT_ONCE) {
                self.authorize(call, Action::ReadKeys(piece)).await?;
                tokio::task::yield_now().await;
            }
            Ok((revision, time, keys))
        })
    }

    /// Those of the keyspaces `names` that the caller may see or read, or that are `readable` or the default one.
    async fn known_to(
        &self,
        call: &Call,
        mut names: BTreeSet<String>,
        readable: &str,
    ) -> Result<BTreeSet<String>, Error> {
        if names.is_empty() || self.auth.is_off() || call.caller.is_node() {
            return Ok(names);
        }
        let policy = self.auth.replica.current().await?;
        if !policy.table.is_enabled() {
            return Ok(names);
        }
        // Not `authorize`, which would write a refusal to the audit log.
        let subject = self.auth.identify(&policy, &call.caller, &Need::User)?;
        let mounts = self.topology.mounts.all();
        names.retain(|name| {
            let mount = mounts.iter().find(|mount| mount.called() == name.as_str());
            [DEFAULT, readable].contains(&name.as_str())
                || subject.has(&Need::Grant(Verb::See, Resource::Keyspace, Some(name.as_str())))
                || mount.is_some_and(|mount| subject.has(&Need::Keys(Right::Read, Span::prefix(mount.prefix.clone()))))
        });
        Ok(names)
    }

    /// The answers of `keyspaces`, and the names of those that gave none.
    async fn gather<T>(&self, keyspaces: Vec<(u32, String)>, request: &LeasedRequest) -> (Vec<T>, BTreeSet<String>)
    where
        T: Fits<Reply>,
    {
        let asked: Vec<_> = keyspaces.iter().map(|(number, _)| self.ask_briefly(*number, request.clone())).collect();
        let answers = join_all(asked).await;
        let (mut found, mut unreached) = (Vec::new(), BTreeSet::new());
        for ((_, name), answer) in keyspaces.into_iter().zip(answers) {
            match answer.and_then(typed::<_, T>) {
                Ok(part) => found.push(part),
                Err(_) => drop(unreached.insert(name)),
            }
        }
        (found, unreached)
    }

    async fn ask_briefly(&self, number: u32, request: LeasedRequest) -> Result<Reply, Error> {
        let call = Call::of_node();
        let request = Request::Leased(number, request);
        let asking = self.router.answer(&call, &request);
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
