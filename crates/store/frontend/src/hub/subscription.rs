//! The interface of one stream to the hub: the stream creates and cancels its watchers here, and takes the answers that
//! were queued for it.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_kv::Revision;
use quorate_node::keyspace::{InUse, Views};

use super::Hub;
use crate::declined::Declined;
use crate::error::Error;
use crate::request::{WatchAnswer, WatchEnd, WatchSpec};

/// One stream's registration at the hub. Dropping it removes the stream's watchers.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(super) hub: Arc<Hub>,
    pub(super) stream: u64,
    /// Makes the keyspace publish its views for as long as this exists.
    pub(super) _views: Views,
    pub(super) in_use: Option<InUse>,
}

impl Subscription {
    /// Lets the keyspace sleep. For a stream that can wait until it wakes.
    pub fn allow_sleep(&mut self) {
        self.in_use = None;
    }

    /// Adds a watcher, and queues the answer to the request.
    pub fn create(&self, spec: WatchSpec) {
        self.hub.refreshed_state().create(self.stream, spec);
    }

    /// Queues the answer to an invalid request.
    pub fn refuse(&self, error: Error) {
        self.hub.refreshed_state().refuse(self.stream, error);
    }

    /// Removes a watcher, and queues the answer to the request. Does nothing if there is no such watcher.
    pub fn cancel(&self, watch_id: i64) {
        self.hub.refreshed_state().end(self.stream, watch_id, WatchEnd::Cancelled);
    }

    /// Answers a progress request: queues the store's revision as soon as all watchers of the stream have received
    /// everything up to it. If the stream also has watchers of other keyspaces (`is_shared`), each watcher gets an
    /// answer of its own, because each keyspace counts its own revisions.
    pub fn progress(&self, is_shared: bool) {
        let mut state = self.hub.refreshed_state();
        state.outbox(self.stream).is_shared = is_shared;
        state.progress(self.stream);
    }

    /// Whether it belongs to `hub`.
    pub fn is_of(&self, hub: &Arc<Hub>) -> bool {
        Arc::ptr_eq(&self.hub, hub)
    }

    /// Whether the stream has watchers in this keyspace.
    pub fn is_watched(&self) -> bool {
        !self.hub.state().outbox(self.stream).watchers.is_empty()
    }

    /// Whether all answers have been sent, and no more will follow.
    pub fn has_ended(&self) -> bool {
        let mut state = self.hub.state();
        let is_over = state.has_ended || !state.is_member;
        let outbox = state.outbox(self.stream);
        is_over && outbox.is_empty() && outbox.watchers.is_empty()
    }

    /// If this node is not a member of the keyspace any more, and all queued answers have been sent: removes the
    /// watchers and returns them, each with the revision from which it is to continue at another node.
    pub fn watchers_to_move(&self) -> Vec<WatchSpec> {
        let mut state = self.hub.state();
        if state.is_member || state.fan_out.is_some() || !state.outbox(self.stream).is_empty() {
            return Vec::new();
        }
        let reached = state.revision;
        let watchers = state.release(self.stream).into_iter();
        let specs = watchers.map(|(watch_id, watcher)| {
            let next = if watcher.current { watcher.next.max(Revision(reached.0 + 1)) } else { watcher.next };
            WatchSpec { watch_id, start: Some(next), ..watcher.spec }
        });
        specs.collect()
    }

    /// Queues the store's revision for each watcher that asked for progress notices and has received nothing since the
    /// last one.
    pub fn notify_progress(&self) {
        self.hub.refreshed_state().notify_progress(self.stream);
    }

    /// The next answer.
    pub fn poll(&self, cx: &mut Context<'_>) -> Poll<WatchAnswer> {
        let mut state = self.hub.state();
        if state.outbox(self.stream).is_empty() {
            state.catch_up(self.stream);
        }
        let outbox = state.outbox(self.stream);
        match outbox.pop() {
            Some(answer) => Poll::Ready(answer),
            None => {
                outbox.wait(cx.waker());
                if !outbox.behind.is_empty() {
                    // There is more history to read. This wakes the task only after sockets, timers and the keyspace's loop have had a
                    // turn. A task that wakes itself runs dozens of times before them.
                    let _ = pin!(tokio::task::yield_now()).poll(cx);
                }
                Poll::Pending
            }
        }
    }

    /// Whether so many answers wait to be sent that no further requests of the client should be read (backpressure).
    pub fn is_full(&self) -> bool {
        self.hub.state().outbox(self.stream).is_full()
    }

    /// The next answer.
    ///
    /// # Errors
    /// [`Declined::NotHere`] if this node is not a member of the keyspace: another node can answer.
    pub async fn next(&self) -> Result<WatchAnswer, Declined> {
        std::future::poll_fn(|cx| match self.poll(cx) {
            Poll::Pending if !self.hub.is_member() => Poll::Ready(Err(Declined::NotHere)),
            polled => polled.map(Ok),
        })
        .await
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.state().close(self.stream);
    }
}
