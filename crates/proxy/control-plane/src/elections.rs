//! Follows the elections that services name, and tells their backends who leads.
//!
//! A leader goes straight to the backend, and not through the catalog. So it also changes while its service has a problem, and while the
//! proxy drains.
//!
//! | event                                   | the leader                                        |
//! |-----------------------------------------|---------------------------------------------------|
//! | the proxy starts                        | none, until the cluster has listed the candidates |
//! | a list, or a change of a candidate      | the oldest candidate                              |
//! | the watch breaks                        | stays for [`UNCONFIRMED_MAX`], and then none      |
//! | the cluster refuses to list the keys    | none                                              |
//!
//! Rejected: keeping the last leader for as long as the cluster is away, as all other settings are kept. A TCP connection carries no fence,
//! so nothing else would keep clients from a former primary.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::api::token_of;
use quorate_cluster_client::{Cluster, Follower, Update};
use quorate_etcd_messages::mvccpb::KeyValue;
use quorate_etcd_messages::mvccpb::event::EventType;
use quorate_proxy::Proxy;
use quorate_proxy::backend::{Backend, Lead};
use quorate_service_catalog::election::{self, Candidates, Leader};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// How long a leader stays after the watch has broken. That is enough to turn to another node.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5);

/// Follows the elections of whatever services are in force.
pub(crate) async fn follow(cluster: &Cluster, proxy: &Proxy) -> Infallible {
    let mut tables = proxy.tables();
    let mut followed = BTreeMap::<String, Followed>::new();
    loop {
        let mut named = BTreeMap::<String, Vec<Arc<Backend>>>::new();
        for served in tables.borrow_and_update().services.values() {
            if let Some(name) = &served.service.election {
                named.entry(name.clone()).or_default().push(served.backend.clone());
            }
        }
        followed.retain(|name, _| named.contains_key(name));
        for (name, backends) in named {
            let election = followed.entry(name).or_insert_with_key(|name| Followed::start(cluster, name));
            locked(&election.audience).replace(backends);
        }
        tables.changed().await.expect("the proxy has its tables for as long as it exists");
    }
}

/// One election. Dropping it ends the term of its leader at this proxy.
struct Followed {
    audience: Arc<Mutex<Audience>>,
    task: JoinHandle<()>,
}

impl Followed {
    fn start(cluster: &Cluster, name: &str) -> Self {
        let audience = Arc::new(Mutex::new(Audience { name: name.to_owned(), lead: None, backends: Vec::new() }));
        let keys = Follower::prefix(cluster, election::prefix(name).into());
        Self { task: tokio::spawn(observe(name.to_owned(), keys, audience.clone())), audience }
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.task.abort();
        locked(&self.audience).replace(Vec::new());
    }
}

/// The backends that follow one election, and what they were told.
struct Audience {
    name: String,
    /// The lead, or why there is none. `None` before the first answer.
    lead: Option<Result<Lead, String>>,
    backends: Vec<Arc<Backend>>,
}

impl Audience {
    fn replace(&mut self, backends: Vec<Arc<Backend>>) {
        // Connections outlive a service that is deleted, and nobody would tell them of the next leader.
        for gone in self.backends.iter().filter(|old| !backends.iter().any(|new| Arc::ptr_eq(old, new))) {
            gone.on_election(&self.name, Err("the service is not served any more".to_owned()));
        }
        self.backends = backends;
        self.tell();
    }

    fn on_leader(&mut self, leader: Result<Leader, String>) {
        let lead = |Leader { address, fence, key }| Lead { address, fence, token: token_of(fence, &key) };
        self.lead = Some(leader.map(lead));
        self.tell();
    }

    fn tell(&self) {
        let Some(lead) = &self.lead else { return };
        for backend in &self.backends {
            backend.on_election(&self.name, lead.clone());
        }
    }
}

async fn observe(name: String, mut keys: Follower, audience: Arc<Mutex<Audience>>) {
    let tell = |leader| locked(&audience).on_leader(leader);
    let (mut candidates, mut listing) = (Candidates::new(&name), Candidates::new(&name));
    let mut trusted_until = Some(Instant::now() + UNCONFIRMED_MAX);
    let mut is_confirmed = false;
    loop {
        let update = {
            let mut update = pin!(keys.next_update()); // a list must not be dropped in its middle
            match trusted_until {
                None => update.await,
                Some(until) => match timeout_at(until, &mut update).await {
                    Ok(update) => update,
                    Err(_) => {
                        trusted_until = None;
                        tell(Err(format!("the cluster does not say who leads the election {name}")));
                        update.await
                    }
                },
            }
        };
        match update {
            Ok(Update::Page(page)) => page.iter().for_each(|kv| put(&mut listing, kv)),
            Ok(Update::Listed { last, .. }) => {
                last.iter().for_each(|kv| put(&mut listing, kv));
                candidates = std::mem::replace(&mut listing, Candidates::new(&name));
                (trusted_until, is_confirmed) = (None, true);
                tell(candidates.leader());
            }
            Ok(Update::Changed(events)) => {
                for event in &events {
                    match (event.r#type(), &event.kv) {
                        (EventType::Put, Some(kv)) => put(&mut candidates, kv),
                        (EventType::Delete, Some(kv)) => candidates.delete(&kv.key),
                        (_, None) => {}
                    }
                }
                tell(candidates.leader());
                if candidates.is_exhausted() {
                    keys.list_again();
                }
            }
            Err(error) => {
                listing = Candidates::new(&name);
                let was_confirmed = std::mem::take(&mut is_confirmed);
                if was_confirmed {
                    trusted_until = Some(Instant::now() + UNCONFIRMED_MAX);
                } else if error.is_lasting() {
                    trusted_until = None;
                    tell(Err(format!("the proxy needs the permission to read the prefix {name}/: {error}")));
                }
            }
        }
    }
}

fn put(candidates: &mut Candidates, kv: &KeyValue) {
    candidates.put(&kv.key, &kv.value, kv.create_revision.unsigned_abs(), kv.lease);
}

fn locked(audience: &Mutex<Audience>) -> MutexGuard<'_, Audience> {
    audience.lock().unwrap_or_else(PoisonError::into_inner)
}
