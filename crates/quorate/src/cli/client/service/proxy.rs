//! `quorate proxy` with a cluster: serves the cluster's services, and tells the cluster where its reports are.
//!
//! The cluster is not on the path of a request. While it is away, the proxy serves what it read last.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use quorate_proxy::{Options, Proxy};
use quorate_service_catalog::stored::{PROXIES_PREFIX, RunningProxy};
use quorate_service_catalog::{ListenAddress, Problem, split_address};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::follow::{Follower, View};
use super::lease::Lease;
use super::reports::host;
use crate::cli::client::Target;

/// How long a proxy that has died stays in the list of proxies.
const LEASE_TTL: Duration = Duration::from_secs(10);
/// Changes that come within this time are put into force together.
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
/// How often a service with a problem is tried again, since a port may have become free or a file may have arrived.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The flags of `quorate proxy`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate proxy --listen :8080 --to 10.0.0.1:80,10.0.0.2:80
  quorate proxy --listen :5432 --to db-1:5432,db-2:5432 --protocol tcp --policy least-connections
  quorate proxy --config proxy.toml --check
  quorate proxy --config proxy.toml --takeover proxy.sock    run it again to replace the running proxy
  quorate proxy                                              the services of a cluster: see `quorate service --help`
  quorate proxy --endpoints 10.0.0.1:2379 --admin :9900      so that `quorate service show` reaches it from other machines")]
pub struct ProxyArgs {
    #[command(flatten)]
    options: Options,
    /// With a cluster: where others reach --admin, if that is not an address of this machine.
    #[arg(long, value_name = "HOST:PORT", requires = "admin", conflicts_with = "standalone")]
    #[arg(value_parser = |text: &str| split_address(text).map(|_| text.to_owned()))]
    advertise_admin: Option<String>,
}

/// Runs `quorate proxy` until it has drained.
///
/// # Errors
/// When it cannot start.
pub async fn proxy(target: &Target, args: ProxyArgs) -> anyhow::Result<()> {
    if args.options.is_standalone() {
        return Ok(quorate_proxy::run(args.options).await?);
    }
    let mut settings = args.options.settings();
    settings.check().map_err(|(key, why)| anyhow!("--{}: {why}", key.replace('_', "-")))?;
    settings.admin.get_or_insert(ListenAddress { ip: Some(Ipv4Addr::LOCALHOST.into()), port: 0 });
    let (follower, mut views) = Follower::start(target).await?;
    let proxy = Proxy::start(settings).await?;
    let (catalog, unreadable) = views.borrow().mirror.catalog();
    if let Some(problem) = unreadable.iter().find(|problem| !catalog.services.contains_key(&problem.service))
        && proxy.is_successor().await
    {
        // The running proxy may serve the last settings that it could read, and this one would close their ports.
        bail!("cannot take over, so the running proxy goes on: {}", super::plain(&problem.to_string()));
    }
    let mut problems = BTreeSet::new();
    apply(&proxy, &mut views, &mut problems).await;
    if proxy.is_draining() {
        return Ok(()); // it was stopped before it took over
    }
    if !proxy.is_serving() {
        bail!("cannot take over all services, so the running proxy goes on. Mend the problems above, and start again");
    }
    let mut lease = Lease::new(target, LEASE_TTL);
    tokio::select! {
        () = proxy.clone().until_drained() => {}
        never = follower.run() => match never {},
        never = follow(&proxy, views, problems) => match never {},
        never = stay_registered(target, &proxy, args.advertise_admin, &mut lease) => match never {},
    }
    lease.revoke().await;
    Ok(())
}

async fn follow(proxy: &Proxy, mut views: watch::Receiver<View>, mut problems: BTreeSet<String>) -> Infallible {
    loop {
        let pause = if proxy.table().problems.is_empty() { Duration::MAX } else { RETRY_INTERVAL };
        let _ = timeout(pause, views.changed()).await; // either is a reason to go on
        apply(proxy, &mut views, &mut problems).await;
        sleep(CHANGE_INTERVAL).await;
    }
}

/// Puts the newest view into force, and logs the problems that are not among the `known` ones.
async fn apply(proxy: &Proxy, views: &mut watch::Receiver<View>, known: &mut BTreeSet<String>) {
    let ((catalog, unreadable), outage) = {
        let view = views.borrow_and_update();
        let outage =
            view.outage.as_ref().map(|why| format!("it has lost the cluster, and serves what it read last: {why}"));
        (view.mirror.catalog(), outage)
    };
    let refused = proxy.apply(catalog).await;
    let all: BTreeSet<_> = unreadable.iter().chain(&refused).map(Problem::to_string).chain(outage.clone()).collect();
    all.difference(known).for_each(|problem| tracing::warn!("{}", super::plain(problem)));
    *known = all;
    proxy.admin().on_cluster(unreadable, outage);
}

async fn stay_registered(target: &Target, proxy: &Proxy, advertised: Option<String>, lease: &mut Lease) -> Infallible {
    // Processes in containers may have the same host name and process id.
    let key = format!("{PROXIES_PREFIX}{}-{}", host(), proxy.admin().instance());
    loop {
        let outcome = async {
            if lease.renew(&key).await?.1.is_none() {
                let admin = match &advertised {
                    Some(address) => address.clone(),
                    None => {
                        reachable(proxy.admin_address().context("there is no admin port")?, target).await?.to_string()
                    }
                };
                let running = RunningProxy { host: host(), admin, token: proxy.admin().token().to_owned() };
                lease.put(&key, serde_json::to_string(&running)?).await?;
                tracing::info!("registered as {key}, with the admin address {}", running.admin);
            }
            Ok(())
        };
        let outcome = outcome.await;
        lease.pause(outcome).await;
    }
}

/// For a port on all addresses, the address from which this machine reaches the cluster.
async fn reachable(bound: SocketAddr, target: &Target) -> anyhow::Result<SocketAddr> {
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }
    for endpoint in target.endpoints.iter() {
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
