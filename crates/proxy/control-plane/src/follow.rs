//! A copy of the cluster's services and targets that stays current. The cluster's client lists and watches the keys; this applies them.

use std::convert::Infallible;

use anyhow::bail;
use quorate_cluster_client::{Cluster, Error, Follower, Update};
use quorate_etcd_messages::mvccpb::{Event, KeyValue, event::EventType};
use quorate_service_catalog::stored::{Mirror, SERVICES_PREFIX};
use tokio::sync::watch;
use tokio::time::Instant;

/// What a proxy knows of the cluster.
#[derive(Default)]
pub(crate) struct View {
    pub mirror: Mirror,
    /// Why the copy may be out of date.
    pub outage: Option<String>,
}

/// Keeps a [`View`] current.
pub(crate) struct ServiceFollower {
    keys: Follower,
    view: watch::Sender<View>,
    /// The pages of an unfinished list. The view changes only when the list is whole.
    listing: Mirror,
}

impl ServiceFollower {
    /// Reads all services, and tries until the cluster's timeout.
    pub async fn start(cluster: &Cluster) -> anyhow::Result<(Self, watch::Receiver<View>)> {
        let (view, views) = watch::channel(View::default());
        let keys = Follower::prefix(cluster, SERVICES_PREFIX.into());
        let mut follower = Self { keys, view, listing: Mirror::default() };
        let until = Instant::now() + cluster.timeout();
        loop {
            match follower.advance().await {
                Ok(Some(_)) => return Ok((follower, views)),
                Err(error) if error.is_lasting() => {
                    bail!("cannot read the keys with the prefix {SERVICES_PREFIX}: {error}")
                }
                Err(error) if Instant::now() >= until => {
                    bail!("cannot read the services: {error}. Without a cluster, say --to or --config")
                }
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Follows the cluster for ever.
    pub async fn run(mut self) -> Infallible {
        loop {
            match self.advance().await {
                Ok(Some(revision)) => tracing::info!("following the cluster again, from revision {revision}"),
                Ok(None) => {}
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
                mirror.inherit(&self.view.borrow().mirror);
                self.view.send_replace(View { mirror, outage: None });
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
                match (event.r#type(), &event.kv) {
                    (EventType::Put, Some(kv)) => put(&mut view.mirror, kv),
                    (EventType::Delete, Some(kv)) => view.mirror.delete(&kv.key),
                    (_, None) => {}
                }
            }
            !events.is_empty()
        });
        let has_deleted = events.iter().any(|event| event.r#type() == EventType::Delete);
        if has_deleted && self.view.borrow().mirror.has_left_out() {
            self.keys.list_again(); // there may be room now for the keys that were left out
        }
    }

    fn on_outage(&self, error: &Error) {
        self.view.send_if_modified(|view| {
            let is_news = view.outage.is_none();
            view.outage.get_or_insert_with(|| error.to_string());
            is_news
        });
    }
}

fn put(mirror: &mut Mirror, kv: &KeyValue) {
    mirror.put(&kv.key, &kv.value, kv.mod_revision.unsigned_abs(), kv.lease);
}
