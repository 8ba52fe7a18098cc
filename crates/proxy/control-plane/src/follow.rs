//! A copy of the cluster's services and targets that stays current. The cluster's client lists and watches the keys; this applies them.

use std::convert::Infallible;

use quorate_cluster_client::{Cluster, Error, Follower, Update};
use quorate_etcd_messages::mvccpb::{Event, KeyValue, event::EventType};
use quorate_service_catalog::stored::{Mirror, SERVICES_PREFIX};
use tokio::sync::watch;

/// What a proxy knows of the cluster.
#[derive(Default)]
pub(crate) struct View {
    pub mirror: Mirror,
    /// Why the copy may be out of date.
    pub outage: Option<String>,
    /// Whether the outage is a refusal, which waiting does not end.
    pub is_refused: bool,
    pub origin: Origin,
    /// How many lists and changes the cluster has sent.
    pub updates: u64,
    /// Of the last of them.
    pub revision: u64,
}

/// Where the services of a [`View`] come from.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Origin {
    /// The cluster has not answered yet, and nothing is stored.
    #[default]
    Nowhere,
    /// The cluster has not answered yet.
    Stored,
    Cluster,
}

/// Keeps a [`View`] current.
pub(crate) struct ServiceFollower {
    keys: Follower,
    view: watch::Sender<View>,
    /// The pages of an unfinished list. The view changes only when the list is whole.
    listing: Mirror,
}

impl ServiceFollower {
    /// A follower whose view has the `stored` services until the cluster answers.
    pub fn new(cluster: &Cluster, stored: Option<Mirror>) -> (Self, watch::Receiver<View>) {
        let first = stored.map(|mirror| View { mirror, origin: Origin::Stored, ..View::default() });
        let (view, views) = watch::channel(first.unwrap_or_default());
        let keys = Follower::prefix(cluster, SERVICES_PREFIX.into());
        (Self { keys, view, listing: Mirror::default() }, views)
    }

    /// Follows the cluster for ever.
    pub async fn run(mut self) -> Infallible {
        loop {
            let had_failed = self.view.borrow().outage.is_some();
            match self.advance().await {
                Ok(Some(revision)) if had_failed => {
                    tracing::info!("following the cluster again, from revision {revision}");
                }
                Ok(_) => {}
                Err(error) => self.on_outage(&error),
            }
        }
    }

    /// Applies the next update. If that completes a list, returns its revision.
    async fn advance(&mut self) -> Result<Option<i64>, Error> {
        match self.keys.next_update().await {
            Ok(Update::Page(page)) => self.on_page(&page),
            Ok(Update::Listed { last, revision }) => {
                self.on_page(&last);
                let mut mirror = std::mem::take(&mut self.listing);
                // Nothing of the file outlasts the first answer: it may be old, or of an earlier cluster at these addresses.
                if self.view.borrow().origin == Origin::Cluster {
                    mirror.inherit(&self.view.borrow().mirror);
                }
                let updates = self.view.borrow().updates + 1;
                let view = View { mirror, origin: Origin::Cluster, updates, ..View::default() };
                self.view.send_replace(View { revision: revision.unsigned_abs(), ..view });
                return Ok(Some(revision));
            }
            Ok(Update::Changed(events)) => self.on_changes(&events),
            Err(error) => {
                self.listing = Mirror::default();
                return Err(error);
            }
        }
        Ok(None)
    }

    fn on_page(&mut self, page: &[KeyValue]) {
        for kv in page {
            put(&mut self.listing, kv);
        }
    }

    /// A new target arrives here, as the put of its key.
    fn on_changes(&mut self, events: &[Event]) {
        self.view.send_if_modified(|view| {
            for event in events {
                view.revision = event.kv.as_ref().map_or(view.revision, |kv| kv.mod_revision.unsigned_abs());
                match (event.r#type(), &event.kv) {
                    (EventType::Put, Some(kv)) => put(&mut view.mirror, kv),
                    (EventType::Delete, Some(kv)) => view.mirror.delete(&kv.key),
                    (_, None) => {}
                }
            }
            view.updates += u64::from(!events.is_empty());
            !events.is_empty()
        });
        let has_deleted = events.iter().any(|event| event.r#type() == EventType::Delete);
        if has_deleted && self.view.borrow().mirror.has_left_out() {
            self.keys.list_again(); // there may be room now for the keys that were left out
        }
    }

    fn on_outage(&self, error: &Error) {
        self.view.send_if_modified(|view| {
            let is_news = view.outage.is_none() || (error.is_lasting() && !view.is_refused);
            if is_news {
                (view.outage, view.is_refused) = (Some(error.to_string()), error.is_lasting());
            }
            is_news
        });
    }
}

fn put(mirror: &mut Mirror, kv: &KeyValue) {
    mirror.put(&kv.key, &kv.value, kv.mod_revision.unsigned_abs(), kv.lease);
}
