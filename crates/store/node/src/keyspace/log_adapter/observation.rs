//! Observation: while somebody watches the keyspace, its member of the log sends a view of the store after each change.

use quorate_kv::Query;
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::AdapterContext;
use tokio::sync::watch;

use super::{Replica, Role, View};

/// See the module.
pub(super) struct Observation {
    views: watch::Sender<View>,
    /// Whether the member of the log was told to send a view after each change.
    is_observing: bool,
}

impl Observation {
    pub fn new(views: watch::Sender<View>) -> Self {
        Self { views, is_observing: false }
    }

    /// Hands a view that the member has sent to the watchers.
    pub fn publish(&self, view: View) {
        self.views.send_replace(view);
    }

    /// Tells the member of the log whether to send a view after each change.
    pub fn update(&mut self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        let wanted = replica.signals.is_observed();
        if wanted != self.is_observing {
            let query = wanted.then(Query::default);
            if replica.send_to_member(LocalMessage::Observe(query), cx).is_ok() {
                self.is_observing = wanted; // else the next tick tries again
            }
        }
    }

    /// Makes sure that no view holds the state of the store before a checkpoint.
    pub fn release_views(&self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        // The last published view holds the old state, and no write may follow. A new view replaces it.
        let _ = replica.send_to_member(LocalMessage::Observe(Some(Query::default())), cx);
        if !self.is_observing {
            let _ = replica.send_to_member(LocalMessage::Observe(None), cx);
        }
    }
}
