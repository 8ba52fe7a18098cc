//! The records of automatic certificates, as keys of the cluster.
//!
//! | key                           | has                                                                    |
//! |-------------------------------|------------------------------------------------------------------------|
//! | `quorate/acme/NAME/record`    | the account, the open order and the certificate, with their keys       |
//! | `quorate/acme/NAME/lock/…`    | the lock of the proxy that orders; its fence guards each write         |
//! | `quorate/acme/_account-…/…`   | the same two for an account that services share                        |
//! | `quorate/acme/_proxies/PROXY` | the revision up to which this proxy knows all records, with a lease    |
//!
//! Proxies of 0.2.0 have such a key for each service, below `quorate/acme/NAME/proxies/`.
//!
//! The prefix lies outside `quorate/services/` and `quorate/proxies/`, which operators of services may read. A proxy touches it only
//! while it serves an automatic certificate, so other proxies need no permission for it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_acme::{RecordStore, Records, Store, Turn};
use quorate_client::{Client, Entry, Lock};
use quorate_cluster_client::{Cluster, Follower, Lease, Update};
use quorate_etcd_messages::mvccpb::{KeyValue, event::EventType};
use quorate_service_catalog::stored::settings_key;
use quorate_service_catalog::{Acme, ProxySettings, Service, check_name};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

/// How the keys of all certificates begin.
const PREFIX: &str = "quorate/acme/";
/// How the keys begin in which proxies say what they know.
const CONFIRMATIONS_PREFIX: &str = "quorate/acme/_proxies/";
/// How long a proxy that has died holds up an order, by its lock or by its silence about a challenge.
const TERM: Duration = Duration::from_secs(5);
/// How often the proxy that orders looks whether the others know the challenges.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a refusal, which lasts until a permission is granted.
const REFUSAL_PAUSE: Duration = Duration::from_secs(2);

/// The certificates of a cluster, as one proxy sees them.
#[derive(Clone)]
pub(crate) struct ClusterStore(Arc<Link>);

struct Link {
    cluster: Cluster,
    client: Client,
    /// The name of this proxy.
    proxy: String,
    settings: ProxySettings,
    records: Records,
    /// The revision up to which `records` is current.
    known: watch::Sender<Option<u64>>,
}

impl ClusterStore {
    pub fn new(cluster: &Cluster, proxy: String, settings: ProxySettings) -> Self {
        let (client, records, known) = (cluster.client(), Records::default(), watch::Sender::new(None));
        Self(Arc::new(Link { cluster: cluster.clone(), client, proxy, settings, records, known }))
    }
}

impl Store for ClusterStore {
    fn records(&self) -> &Records {
        &self.0.records
    }

    fn follow(&self) -> BoxFuture<'_, Infallible> {
        Box::pin(async move {
            tokio::select! {
                never = self.0.follow_records() => never,
                never = self.0.confirm() => never,
            }
        })
    }

    fn place(&self, name: &str) -> Arc<dyn RecordStore> {
        Arc::new(Keys { link: Arc::clone(&self.0), name: name.to_owned() })
    }
}

impl Link {
    async fn follow_records(&self) -> Infallible {
        let (mut follower, mut listed) = (Follower::prefix(&self.cluster, PREFIX.into()), BTreeSet::new());
        loop {
            match follower.next_update().await {
                Ok(Update::Page(page)) => listed.extend(page.iter().filter_map(|kv| self.on_key(kv, EventType::Put))),
                Ok(Update::Listed { last, revision }) => {
                    listed.extend(last.iter().filter_map(|kv| self.on_key(kv, EventType::Put)));
                    self.records.on_listed(&std::mem::take(&mut listed));
                    self.known.send_replace(Some(revision.unsigned_abs()));
                }
                Ok(Update::Changed(events)) => {
                    for (kv, kind) in events.iter().filter_map(|event| Some((event.kv.as_ref()?, event.r#type()))) {
                        // Confirming a confirmation would never end.
                        if self.on_key(kv, kind).is_some() {
                            self.known.send_replace(Some(kv.mod_revision.unsigned_abs()));
                        }
                    }
                }
                Err(error) => {
                    listed.clear();
                    // The follower of the services reports any other outage.
                    if error.is_lasting() {
                        self.records.on_unreadable(without_permission(&error));
                        sleep(REFUSAL_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Passes the record of a service on, and returns the service's name.
    fn on_key(&self, kv: &KeyValue, kind: EventType) -> Option<String> {
        let key = str::from_utf8(&kv.key).ok()?;
        let service = key.strip_prefix(PREFIX)?.strip_suffix("/record")?;
        check_name(service).ok()?;
        self.records.on_record(service, key, Ok((kind == EventType::Put).then_some(&kv.value[..])));
        Some(service.to_owned())
    }

    /// Tells the proxy that orders which revision this one knows.
    async fn confirm(&self) -> Infallible {
        let (key, mut known) = (format!("{CONFIRMATIONS_PREFIX}{}", self.proxy), self.known.subscribe());
        let _ = known.wait_for(Option::is_some).await; // `self` has the sender
        let mut lease = Lease::new(&self.cluster, TERM);
        loop {
            let revision = known.borrow_and_update().unwrap_or(0).to_string();
            let confirmed = match lease.renew(&key).await {
                Ok((id, Some(stored))) if stored.lease == id && stored.value == revision.as_bytes() => Ok(()),
                Ok(_) => lease.put(&key, revision).await,
                Err(error) => Err(error),
            };
            let news = async {
                sleep(LOOK_INTERVAL / 2).await; // one confirmation serves many orders
                known.changed().await
            };
            tokio::select! {
                () = lease.pause(confirmed.err().map(|error| format!("{key}: {error}"))) => {}
                _ = news => {}
            }
        }
    }
}

/// The keys of one service or account.
struct Keys {
    link: Arc<Link>,
    name: String,
}

impl Keys {
    fn key(&self, rest: &str) -> String {
        format!("{PREFIX}{}/{rest}", self.name)
    }
}

impl RecordStore for Keys {
    fn name(&self) -> String {
        self.key("record")
    }

    fn lock(&self) -> BoxFuture<'_, Result<Box<dyn Turn + '_>, String>> {
        Box::pin(async move {
            let request = self.link.client.lock(self.key("lock")).duration(TERM);
            let lock = request.owner(&self.link.proxy).reason("orders a certificate").hold().await.map_err(explain)?;
            Ok(Box::new(Locked { keys: self, lock, revision: 0 }) as Box<dyn Turn>)
        })
    }

    /// A proxy may serve settings that are out of date. Two proxies with different domains would replace each other's certificate.
    fn check_current<'a>(&'a self, settings: &'a Acme) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let stored = self.link.client.get(settings_key(&self.name)).await.map_err(explain)?;
            let stored: Value = serde_json::from_slice(&stored.unwrap_or_default()).unwrap_or_default();
            // Its other settings may be of a later release.
            let deciding =
                ["hosts", "listen", "tls"].into_iter().filter_map(|key| Some((key, stored.get(key)?.clone())));
            let mut service: Service = serde_json::from_value(Value::from_iter(deciding)).unwrap_or_default();
            service.complete(&self.link.settings);
            if service.tls.and_then(|tls| tls.acme).as_deref() == Some(settings) {
                return Ok(());
            }
            Err("this proxy does not serve the stored `tls.acme`, so it leaves the order to others".to_owned())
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
            let entry = self.keys.link.client.entry(self.keys.name()).await.map_err(explain)?;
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
            let _ = self.keys.link.known.subscribe().wait_for(|known| is_current(*known)).await;
            for proxies in [CONFIRMATIONS_PREFIX, &self.keys.key("proxies/")] {
                while !self.keys.link.client.entries(proxies).await.map_err(explain)?.entries.iter().all(has_confirmed)
                {
                    sleep(LOOK_INTERVAL).await;
                }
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
