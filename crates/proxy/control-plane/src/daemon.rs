//! A proxy that serves the services of a cluster, and tells the cluster where its reports are, and what it has decided.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::LocalBoxFuture;
use quorate_cluster_client::{Cluster, EventSender, Lease};
use quorate_events::{self as events, Backlog, Kind, Notice, Source};
use quorate_meter::host;
use quorate_proxy::{Following, Proxy};
use quorate_service_catalog::effect::Scope;
use quorate_service_catalog::stored::{PROXIES_PREFIX, RunningProxy, SERVICES_PREFIX, Taken};
use quorate_service_catalog::{Catalog, ListenAddress, Problem, ProxySettings};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::certificates::ClusterStore;
use crate::fallback::{self, Fallbacks};
use crate::follow::{Origin, ServiceFollower, View};
use crate::last_known::LastKnown;
use crate::taken;

/// How long a proxy that has died stays in the list of proxies.
const LEASE_TTL: Duration = Duration::from_secs(10);
/// How long a proxy that has stored services waits for the cluster before it serves them.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Changes that come within this time are put into force together.
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
/// How often a service with a problem is tried again, since a port may have become free or a file may have arrived.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The least time between two writes of the proxy's key.
const TELL_INTERVAL: Duration = Duration::from_millis(100);

/// A proxy of a cluster, before it runs.
pub struct Daemon {
    /// Has the services.
    pub cluster: Cluster,
    /// Without an admin port, the proxy opens one on loopback.
    pub settings: ProxySettings,
    /// Where others reach the admin port, if that is not an address of this machine.
    pub advertised_admin: Option<String>,
}

impl Daemon {
    /// Runs the proxy until it has drained.
    ///
    /// # Errors
    /// When it cannot start, or cannot take over from a running proxy.
    pub fn run(mut self) -> LocalBoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            self.settings.admin.get_or_insert(ListenAddress { ip: Some(Ipv4Addr::LOCALHOST.into()), port: 0 });
            quorate_proxy::warnings_of_flags(&self.settings).iter().for_each(|warning| tracing::warn!("{warning}"));
            let file = LastKnown::open(&self.settings, &self.cluster)?;
            let (stored, fallbacks) = file.as_ref().and_then(LastKnown::read).unzip();
            let (follower, views) = ServiceFollower::new(&self.cluster, stored);
            tokio::select! {
                outcome = self.start(views, file, fallbacks.unwrap_or_default()) => outcome,
                never = follower.run() => match never {},
            }
        })
    }

    async fn start(
        &self,
        mut views: watch::Receiver<View>,
        file: Option<LastKnown>,
        fallbacks: Fallbacks,
    ) -> anyhow::Result<()> {
        let is_stored = views.borrow().origin == Origin::Stored;
        if is_stored {
            timeout(FIRST_ANSWER_WITHIN, until_answered(&mut views, Duration::MAX)).await.unwrap_or(Ok(()))?;
        } else {
            until_answered(&mut views, self.cluster.timeout()).await?;
        }
        let proxy = Proxy::start(self.settings.clone()).await?;
        // The running proxy may know more than it could store.
        if is_stored && proxy.is_successor().await {
            let answered = until_answered(&mut views, self.cluster.timeout()).await;
            answered.context("cannot take over, so the running proxy goes on")?;
        }
        proxy.share_certificates(Arc::new(ClusterStore::new(&self.cluster, name(&proxy), self.settings.clone()))).await;
        let backlog = quorate_proxy::events::backlog();
        let source = Source { daemon: events::Daemon::Proxy, name: name(&proxy) };
        let sender = EventSender::new(&self.cluster, source, backlog.clone());
        let (fallbacks, fallbacks_for_file) = watch::channel(fallbacks);
        let updater = Updater {
            fallbacks,
            taken: watch::Sender::default(),
            proxy: &proxy,
            views: views.clone(),
            problems: BTreeSet::new(),
            refused: BTreeMap::new(),
            is_from_state: false,
            backlog,
        };
        let stored = async {
            let Some(file) = &file else { return std::future::pending().await };
            file.keep(views.clone(), fallbacks_for_file, proxy.counters()).await
        };
        let outcome = tokio::select! {
            outcome = self.serve(updater) => outcome,
            never = sender.run() => match never {},
            never = stored => match never {},
            never = crate::elections::follow(&self.cluster, &proxy) => match never {},
        };
        sender.flush().await;
        outcome
    }

    async fn serve(&self, mut updater: Updater<'_>) -> anyhow::Result<()> {
        let proxy = updater.proxy;
        updater.check_takeover().await?;
        updater.apply().await;
        if proxy.is_draining() {
            return Ok(()); // it was stopped before it took over
        }
        if !proxy.is_serving() {
            bail!(
                "cannot take over all services, so the running proxy goes on. Mend the problems above, and start again"
            );
        }
        let (mut lease, taken) = (Lease::new(&self.cluster, LEASE_TTL), updater.taken.subscribe());
        tokio::select! {
            () = proxy.clone().until_drained() => {}
            never = updater.run() => match never {},
            never = self.stay_registered(proxy, &mut lease, taken) => match never {},
        }
        lease.revoke().await;
        Ok(())
    }

    async fn stay_registered(&self, proxy: &Proxy, lease: &mut Lease, mut taken: watch::Receiver<Taken>) -> Infallible {
        let key = format!("{PROXIES_PREFIX}{}", name(proxy));
        loop {
            let told = taken.borrow_and_update().clone();
            let failure = self.renew(proxy, lease, &key, told).await.err();
            let news = async {
                sleep(TELL_INTERVAL).await;
                taken.changed().await
            };
            tokio::select! {
                () = lease.pause(failure.map(|why| format!("{why:#}"))) => {}
                Ok(()) = news => {}
            }
        }
    }

    /// Renews the lease, and writes the proxy's key if it is missing or out of date.
    async fn renew(&self, proxy: &Proxy, lease: &mut Lease, key: &str, taken: Taken) -> anyhow::Result<()> {
        let (_, found) = lease.renew(key).await?;
        let found = found.and_then(|found| serde_json::from_slice::<RunningProxy>(&found.value).ok());
        let admin = match (&found, &self.advertised_admin) {
            (Some(found), _) if found.taken.as_ref() == Some(&taken) => return Ok(()),
            (Some(RunningProxy { admin, .. }), _) | (None, Some(admin)) => admin.clone(),
            (None, None) => {
                let bound = proxy.admin_address().context("there is no admin port")?;
                reachable(bound, &self.cluster).await?.to_string()
            }
        };
        let running = RunningProxy { host: host(), admin, token: proxy.admin().token.clone(), taken: Some(taken) };
        lease.put(key, serde_json::to_string(&running)?).await?;
        if found.is_none() {
            tracing::info!("registered as {key}, with the admin address {}", running.admin);
        }
        Ok(())
    }
}

/// Waits until the cluster has listed the services. Fails if it refuses that, or at a failure after `patience`.
async fn until_answered(views: &mut watch::Receiver<View>, patience: Duration) -> anyhow::Result<()> {
    let is_answered = |view: &View| view.origin == Origin::Cluster || view.is_refused;
    let _ = timeout(patience, views.wait_for(is_answered)).await;
    // A long list may still be arriving.
    let view = views.wait_for(|view| is_answered(view) || view.outage.is_some()).await?;
    match &view.outage {
        _ if view.origin == Origin::Cluster => Ok(()),
        Some(why) if view.is_refused => bail!("cannot read the keys with the prefix {SERVICES_PREFIX}: {why}"),
        why => bail!(
            "cannot read the services: {}. Without a cluster, say --to or --config",
            why.as_deref().unwrap_or_default()
        ),
    }
}

/// Processes in containers may have the same host name and process id.
fn name(proxy: &Proxy) -> String {
    format!("{}-{}", host(), proxy.admin().instance)
}

/// Puts the follower's views into force.
struct Updater<'a> {
    proxy: &'a Proxy,
    views: watch::Receiver<View>,
    fallbacks: watch::Sender<Fallbacks>,
    taken: watch::Sender<Taken>,
    /// Those that are logged already.
    problems: BTreeSet<String>,
    /// The first problem of each service that has one.
    refused: BTreeMap<String, Problem>,
    /// Whether the services in force come from the state folder.
    is_from_state: bool,
    backlog: Backlog,
}

impl Updater<'_> {
    /// A running proxy may serve the last settings that it could read, and this one would close their ports.
    async fn check_takeover(&self) -> anyhow::Result<()> {
        let (catalog, unreadable) = self.views.borrow().mirror.catalog();
        if let Some(problem) = unreadable.iter().find(|problem| !catalog.services.contains_key(&problem.service))
            && self.proxy.is_successor().await
        {
            bail!("cannot take over, so the running proxy goes on: {problem}");
        }
        Ok(())
    }

    async fn run(mut self) -> Infallible {
        loop {
            let pause = if self.proxy.table().problems.is_empty() { Duration::MAX } else { RETRY_INTERVAL };
            let _ = timeout(pause, self.views.changed()).await; // either is a reason to go on
            self.apply().await;
            sleep(CHANGE_INTERVAL).await;
        }
    }

    /// Gives the newest view to the proxy, and logs the problems that are new.
    async fn apply(&mut self) {
        let ((catalog, unreadable), outage, is_from_state) = {
            let view = self.views.borrow_and_update();
            (view.mirror.catalog(), outage_of(&view), view.origin == Origin::Stored)
        };
        if std::mem::replace(&mut self.is_from_state, is_from_state) && !is_from_state {
            tracing::info!("the cluster has answered, and its services replace the stored ones");
        }
        let (revision, revisions) = (self.views.borrow().revision, catalog.revisions.clone());
        let warnings = catalog.findings(Scope::Cluster).all();
        let mut earlier = self.fallbacks.borrow().clone();
        earlier.retain(|name, fallback| is_from_state || revisions.get(name) == Some(&fallback.refused_revision));
        let refused = self.apply_or_keep(catalog, earlier).await;
        if !is_from_state && self.proxy.is_serving() {
            let fallbacks = fallback::in_force(&self.proxy.table(), unreadable.iter().chain(&refused), &revisions);
            self.fallbacks.send_if_modified(|before| std::mem::replace(before, fallbacks.clone()) != fallbacks);
        }
        let troubled = unreadable.iter().chain(&refused);
        if let Some(taken) = taken::of(&self.views.borrow(), revision, &self.proxy.table(), troubled) {
            self.taken.send_if_modified(|before| std::mem::replace(before, taken.clone()) != taken);
        }
        let mut problems: BTreeSet<_> =
            unreadable.iter().chain(&refused).chain(&warnings).map(Problem::to_string).collect();
        problems.extend(outage.clone());
        for problem in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
        }
        self.problems = problems;
        self.record_refusals(unreadable.iter().chain(&refused));
        self.proxy.admin().on_cluster(Following { unreadable, outage, is_from_state });
    }

    /// Puts `catalog` into force, and the `earlier` version of each missing service that is refused.
    async fn apply_or_keep(&self, mut catalog: Catalog, mut earlier: Fallbacks) -> Vec<Problem> {
        for (name, fallback) in &earlier {
            catalog.revisions.remove(name); // it must not get a host now that it was refused before a restart
            catalog.services.entry(name.clone()).or_insert_with(|| fallback.service.clone()); // its settings cannot be read
        }
        let is_missing = |name: &String| !self.proxy.table().services.contains_key(name);
        earlier.retain(|name, _| is_missing(name));
        if !earlier.is_empty() {
            let refused = self.proxy.apply(catalog.clone()).await;
            earlier.retain(|name, _| refused.iter().any(|problem| problem.service == *name));
            if earlier.is_empty() || !self.proxy.is_serving() {
                return refused;
            }
            let mut before = catalog.clone();
            before.services.extend(earlier.into_iter().map(|(name, fallback)| (name, fallback.service)));
            self.proxy.apply(before).await;
        }
        self.proxy.apply(catalog).await
    }

    fn record_refusals<'p>(&mut self, problems: impl Iterator<Item = &'p Problem>) {
        let mut refused = BTreeMap::new();
        for problem in problems {
            refused.entry(problem.service.clone()).or_insert_with(|| problem.clone());
        }
        let add = |kind, service: &str, what: &str, reason: &str| {
            let subject = format!("the configuration of service {service}");
            self.backlog.add(&subject, Notice::new(kind, format!("{subject} {what}")).service(service).because(reason));
        };
        for problem in refused.values().filter(|problem| self.refused.get(&problem.service) != Some(problem)) {
            add(Kind::ServiceRefused, &problem.service, "is refused", &without_values(problem));
        }
        let table = self.proxy.table();
        let mended = self.refused.keys().filter(|service| !refused.contains_key(*service));
        for service in mended.filter(|service| table.services.contains_key(*service)) {
            add(Kind::ServiceAccepted, service, "is in force", "its problem is gone");
        }
        self.refused = refused;
    }
}

/// Why the services of a view may be out of date.
fn outage_of(view: &View) -> Option<String> {
    let stored = "the cluster has not answered since the start, so it serves the stored services that it knew last";
    match (view.origin, &view.outage) {
        (Origin::Stored, None) => Some(stored.to_owned()),
        (Origin::Stored, Some(why)) => Some(format!("{stored}: {why}")),
        (_, why) => Some(format!("it has lost the cluster, and serves what it read last: {}", why.as_ref()?)),
    }
}

/// A problem for readers that may not read the service. Its message may quote a secret, such as the header of a route, or a private key
/// that was given in place of its path. Only those about `listen` are known to hold nothing but addresses and names.
fn without_values(Problem { service, key, message }: &Problem) -> String {
    match key.as_str() {
        "listen" => message.clone(),
        "" => format!("one of its keys cannot be used; `quorate service show {service}` says why"),
        _ => format!("its setting `{key}` cannot be used; `quorate service show {service}` says why"),
    }
}

/// For a port on all addresses, the address from which this machine reaches the cluster.
async fn reachable(bound: SocketAddr, cluster: &Cluster) -> anyhow::Result<SocketAddr> {
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }
    for endpoint in cluster.endpoints() {
        let endpoint = endpoint.split_once("://").map_or(&**endpoint, |(_, address)| address);
        let nodes = tokio::net::lookup_host(endpoint).await.into_iter().flatten();
        for node in nodes.filter(|node| node.is_ipv4() || bound.is_ipv6()) {
            let any: IpAddr = if node.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            // Connecting a UDP socket chooses a route, and sends nothing.
            if let Ok(socket) = UdpSocket::bind((any, 0)).await
                && socket.connect(node).await.is_ok()
            {
                return Ok(SocketAddr::new(socket.local_addr()?.ip(), bound.port()));
            }
        }
    }
    bail!("cannot tell where others reach this machine: say --advertise-admin HOST:PORT")
}
