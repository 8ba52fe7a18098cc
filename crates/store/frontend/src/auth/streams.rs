//! Streams end with their permission. A watch stream checks all its watchers again whenever the policy has changed, before it sends
//! anything else, and it sends nothing while its node has no valid policy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::{BoxFuture, FutureExt as _};
use quorate_kv::Span;

use super::Auth;
use super::needs::{Action, needs};
use super::policy::{Policy, Subject};
use crate::error::Error;
use crate::request::{Caller, NO_WATCH_ID, WatchAnswer};

/// The number of a watcher's keyspace, and its id.
type WatcherId = (u32, i64);

/// The permissions of one client's watch stream.
pub(crate) struct WatchGuard {
    auth: Arc<Auth>,
    caller: Caller,
    /// The policy under which all `watchers` are allowed.
    policy: Arc<Policy>,
    watchers: BTreeMap<WatcherId, Span>,
    /// The keys of the watcher that is being created, and the policy that allowed them. A stream creates one at a time.
    creating: Option<(Span, Arc<Policy>)>,
    /// The watchers that the stream has to end.
    revoked: Vec<(WatcherId, Error)>,
    /// Whether answers may still be queued for watchers that were revoked.
    has_revoked: bool,
    /// Wakes the stream when the policy changes.
    change: BoxFuture<'static, ()>,
    renewal: Option<BoxFuture<'static, Result<Arc<Policy>, Error>>>,
}

impl WatchGuard {
    /// A node's own streams need no guard.
    pub fn new(auth: &Arc<Auth>, caller: &Caller) -> Option<Self> {
        (!caller.is_node()).then(|| Self {
            auth: Arc::clone(auth),
            caller: caller.clone(),
            policy: auth.replica.newest(),
            watchers: BTreeMap::new(),
            creating: None,
            revoked: Vec::new(),
            has_revoked: false,
            change: next_change(auth),
            renewal: None,
        })
    }

    /// Waits for a valid policy, and returns a watcher that has lost its permission. The stream may go on when there is none.
    pub fn poll_revoked(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<(WatcherId, Error)>, Error>> {
        while self.change.poll_unpin(cx).is_ready() {
            self.change = next_change(&self.auth);
        }
        let policy = self.auth.replica.valid().map(Ok).map_or_else(|| self.poll_renewal(cx), Poll::Ready);
        let policy = ready!(policy);
        self.renewal = None;
        let policy = policy?;
        if !Arc::ptr_eq(&policy, &self.policy) {
            self.policy = Arc::clone(&policy);
            let subject = self.auth.subject(&policy, &self.caller).ok();
            for (id, span) in std::mem::take(&mut self.watchers) {
                let allowed = self.check(subject, &span);
                self.keep_if(allowed, id, span);
            }
        }
        Poll::Ready(Ok(self.revoked.pop()))
    }

    fn poll_renewal(&mut self, cx: &mut Context<'_>) -> Poll<Result<Arc<Policy>, Error>> {
        let auth = Arc::clone(&self.auth);
        self.renewal.get_or_insert_with(|| async move { auth.replica.current().await }.boxed()).poll_unpin(cx)
    }

    /// Whether a watcher lost its permission, and none is left.
    pub fn has_revoked_all(&self) -> bool {
        self.has_revoked && self.watchers.is_empty() && self.creating.is_none()
    }

    /// Checks the request for a new watcher.
    pub fn on_create(&mut self, span: &Span) -> Result<(), Error> {
        self.check(None, span)?;
        self.creating = Some((span.clone(), Arc::clone(&self.policy)));
        Ok(())
    }

    /// Notes an answer from a keyspace, and returns whether the client may have it.
    pub fn on_answer(&mut self, keyspace: u32, answer: &WatchAnswer) -> bool {
        let id = (keyspace, answer.watch_id);
        if answer.created {
            if let Some((span, policy)) = self.creating.take().filter(|_| answer.end.is_none()) {
                let allowed = if Arc::ptr_eq(&policy, &self.policy) { Ok(()) } else { self.check(None, &span) };
                self.keep_if(allowed, id, span);
            }
            return true;
        }
        let is_unchecked = !self.has_revoked && !self.policy.table.is_enabled();
        if answer.end.is_some() {
            return self.watchers.remove(&id).is_some() || is_unchecked;
        }
        is_unchecked
            || match self.watchers.get(&id) {
                // The keys count too, since a client can give one id to two watchers while their keyspace moves.
                Some(span) => answer.events.are_within(span),
                None => answer.watch_id == NO_WATCH_ID && answer.events.is_empty(),
            }
    }

    fn keep_if(&mut self, allowed: Result<(), Error>, id: WatcherId, span: Span) {
        self.has_revoked |= allowed.is_err();
        match allowed {
            Ok(()) => drop(self.watchers.insert(id, span)),
            Err(error) => self.revoked.push((id, error)),
        }
    }

    /// `known` saves verifying the same token for each watcher.
    fn check(&self, known: Option<Subject<'_>>, span: &Span) -> Result<(), Error> {
        if !self.policy.table.is_enabled() {
            return Ok(());
        }
        for need in needs(Action::Read(span)) {
            let subject = known.map_or_else(|| self.auth.identify(&self.policy, &self.caller, &need), Ok)?;
            if !subject.has(&need) {
                return Err(self.auth.refuse(&self.caller, subject.name, &need, Error::PermissionDenied));
            }
        }
        Ok(())
    }
}

fn next_change(auth: &Auth) -> BoxFuture<'static, ()> {
    let mut changes = auth.replica.changes();
    async move { changes.changed().await.expect("the guard holds the sender") }.boxed()
}
