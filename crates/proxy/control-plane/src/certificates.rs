//! The records of automatic certificates, as keys of the cluster.
//!
//! | key                               | has                                                              |
//! |-----------------------------------|------------------------------------------------------------------|
//! | `quorate/acme/NAME/record`        | the account, the open order and the certificate, with their keys |
//! | `quorate/acme/NAME/lock/…`        | the lock of the proxy that orders; its fence guards each write   |
//! | `quorate/acme/NAME/proxies/PROXY` | the revision of the record that this proxy knows, with a lease   |
//!
//! The prefix lies outside `quorate/services/` and `quorate/proxies/`, which operators of services may read. A proxy touches it only
//! while it serves a service with `tls.acme`, so other proxies need no permission for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_acme::{OnChange, RecordStore, Store, Turn};
use quorate_client::{Client, Entry, Lock};
use quorate_cluster_client::{Cluster, Follower, Lease, Update};
use quorate_etcd_messages::mvccpb::{KeyValue, event::EventType};
use quorate_service_catalog::Acme;
use quorate_service_catalog::stored::settings_key;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

/// How the keys of all certificates begin.
const PREFIX: &str = "quorate/acme/";
/// How long a proxy that has died holds up an order, by its lock or by its silence about a challenge.
const TERM: Duration = Duration::from_secs(5);
/// How often the proxy that orders looks whether the others know the challenges.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a refusal, which lasts until a permission is granted.
const REFUSAL_PAUSE: Duration = Duration::from_secs(2);

/// The certificates of a cluster, as one proxy sees them.
pub(crate) struct ClusterStore {
    pub cluster: Cluster,
    /// The name of this proxy.
    pub proxy: String,
}

impl Store for ClusterStore {
    fn place(&self, service: &str) -> Arc<dyn RecordStore> {
        Arc::new(Keys {
            cluster: self.cluster.clone(),
            client: self.cluster.client(),
            proxy: self.proxy.clone(),
            service: service.to_owned(),
            known: watch::Sender::new(None),
        })
    }
}

/// The keys of one service.
struct Keys {
    cluster: Cluster,
    client: Client,
    proxy: String,
    service: String,
    /// The revision of the record that this proxy knows, which is 0 while there is no record.
    known: watch::Sender<Option<u64>>,
}

impl Keys {
    fn key(&self, rest: &str) -> String {
        format!("{PREFIX}{}/{rest}", self.service)
    }

    async fn follow_record(&self, on_change: &OnChange<'_>) -> Infallible {
        let mut follower = Follower::key(&self.cluster, self.name().into());
        let on_record = |record: Option<&KeyValue>| {
            on_change(Ok(record.map(|record| &record.value[..])));
            self.known.send_replace(Some(record.map_or(0, |record| record.mod_revision.unsigned_abs())));
        };
        loop {
            match follower.next_update().await {
                Ok(Update::Listed { last, .. }) => on_record(last.first()),
                Ok(Update::Changed(events)) => {
                    if let Some(event) = events.last() {
                        on_record(event.kv.as_ref().filter(|_| event.r#type() == EventType::Put));
                    }
                }
                Err(error) if error.is_lasting() => {
                    on_change(Err(without_permission(&error)));
                    sleep(REFUSAL_PAUSE).await;
                }
                Ok(Update::Page(_)) | Err(_) => {} // one key has one page, and the follower of the services reports an outage
            }
        }
    }

    /// Tells the proxy that orders which revision this one knows.
    async fn confirm(&self) -> Infallible {
        let (key, mut known) = (self.key(&format!("proxies/{}", self.proxy)), self.known.subscribe());
        let _ = known.wait_for(Option::is_some).await; // `self` has the sender
        let mut lease = Lease::new(&self.cluster, TERM);
        loop {
            let revision = known.borrow_and_update().unwrap_or(0).to_string();
            let confirmed = match lease.renew(&key).await {
                Ok((id, Some(stored))) if stored.lease == id && stored.value == revision.as_bytes() => Ok(()),
                Ok(_) => lease.put(&key, revision).await,
                Err(error) => Err(error),
            };
            tokio::select! {
                () = lease.pause(confirmed.err().map(|error| format!("{key}: {error}"))) => {}
                _ = known.changed() => {}
            }
        }
    }

    /// A proxy may serve settings that are out of date. Two proxies with different domains would replace each other's certificate.
    async fn check_current(&self, settings: &Acme) -> Result<(), String> {
        let stored = self.client.get(settings_key(&self.service)).await.map_err(explain)?;
        let stored: Value = serde_json::from_slice(&stored.unwrap_or_default()).unwrap_or_default();
        let acme = stored.pointer("/tls/acme").and_then(|acme| serde_json::from_value::<Acme>(acme.clone()).ok());
        if acme.as_ref() == Some(settings) {
            return Ok(());
        }
        Err("this proxy does not serve the stored `tls.acme`, so it leaves the order to others".to_owned())
    }
}

impl RecordStore for Keys {
    fn name(&self) -> String {
        self.key("record")
    }

    fn follow<'a>(&'a self, on_change: &'a OnChange<'a>) -> BoxFuture<'a, Infallible> {
        Box::pin(async move {
            tokio::select! {
                never = self.follow_record(on_change) => never,
                never = self.confirm() => never,
            }
        })
    }

    fn lock<'a>(&'a self, settings: &'a Acme) -> BoxFuture<'a, Result<Box<dyn Turn + 'a>, String>> {
        Box::pin(async move {
            let request = self.client.lock(self.key("lock")).duration(TERM);
            let lock = request.owner(&self.proxy).reason("orders a certificate").hold().await.map_err(explain)?;
            self.check_current(settings).await?;
            Ok(Box::new(Locked { keys: self, lock, revision: 0 }) as Box<dyn Turn>)
        })
    }
}

struct Locked<'a> {
    keys: &'a Keys,
    lock: Lock,
    /// Of the record that it has read or written last.
    revision: u64,
}

impl Turn for Locked<'_> {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            let entry = self.keys.client.entry(self.keys.name()).await.map_err(explain)?;
            self.revision = entry.as_ref().map_or(0, |entry| entry.revision);
            Ok(entry.map(|entry| entry.value))
        })
    }

    fn write(&mut self, record: Vec<u8>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.revision = self.lock.fenced().put(self.keys.name(), record).await.map_err(explain)?;
            Ok(())
        })
    }

    fn until_known(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let is_current = |known: Option<u64>| known >= Some(self.revision);
            let has_confirmed = |entry: &Entry| is_current(String::from_utf8_lossy(&entry.value).parse().ok());
            // This proxy may not have a key yet.
            let _ = self.keys.known.subscribe().wait_for(|known| is_current(*known)).await;
            let proxies = self.keys.key("proxies/");
            while !self.keys.client.entries(&proxies).await.map_err(explain)?.entries.iter().all(has_confirmed) {
                sleep(LOOK_INTERVAL).await;
            }
            Ok(())
        })
    }
}

fn explain(error: quorate_client::Error) -> String {
    match error {
        quorate_client::Error::PermissionDenied(_) => without_permission(&error),
        error => error.to_string(),
    }
}

fn without_permission(error: &dyn std::fmt::Display) -> String {
    format!("{error}. Let the proxy's user read and write the prefix {PREFIX}")
}
