//! Catching up: a node that starts, or returns to its chain, has the data of the time when it stopped, and cannot know how old that is. So
//! it sends one linearizable read. The answer comes when another node has said how far the log is committed, and this node has applied
//! everything up to there. Before that, the node answers no request from its own view.
//!
//! A node that is cut off later continues to answer requests that accept old data: it has never shown anything newer to a client.

use std::time::Duration;

use quorate_kv::{Query, Revision, Span};
use quorate_model::Instant;
use quorate_protocols::chain::Request;
use quorate_runtime::host::AdapterContext;
use tokio::sync::watch;

use super::{Chore, PendingRequest, Replica, Requests, Role, Standing, View};

/// How long to wait before a read that was refused is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How far the node has caught up.
pub(super) struct CatchUp {
    is_done: bool,
    /// When the next read may be sent.
    due: Instant,
    /// The newest revision of the store, whether or not clients may see it.
    reached: Revision,
    /// Where clients see the revision.
    revisions: watch::Sender<Revision>,
}

impl CatchUp {
    /// Shows clients the revision 0 until the node has caught up.
    pub fn new(revisions: watch::Sender<Revision>) -> Self {
        revisions.send_replace(Revision(0));
        Self { is_done: false, due: Instant::default(), reached: Revision::default(), revisions }
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Sends the read, unless the node has caught up.
    pub fn ask(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        standing: Standing,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        if !standing.has_place || standing.is_joining {
            self.is_done = false; // the other members continue without this node
            return;
        }
        if !self.is_done && cx.now >= self.due && requests.begin(Chore::CatchUp) {
            self.due = cx.now + RETRY_DELAY;
            requests.request(
                replica,
                PendingRequest::Chore(Chore::CatchUp),
                Request::Query(Query(vec![Span::all()])),
                cx,
            );
        }
    }

    /// The read was answered: the store has everything that was committed when it was sent.
    pub fn on_caught_up(&mut self, view: &View) {
        self.is_done = true;
        self.on_revision(view.revision().max(self.reached));
    }

    /// The store has reached this revision. Clients see it only if the node has caught up.
    pub fn on_revision(&mut self, revision: Revision) {
        self.reached = revision;
        if self.is_done {
            self.revisions.send_replace(revision);
        }
    }
}
