//! `quorate serve`: runs one node.

mod check;
mod exposure;
mod listen;
mod peers;
mod workflows;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use futures_util::FutureExt as _;
use quorate_runtime::net::{Exchange, LinkChange};
use tokio::net::TcpListener;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::client::NodeRole;
use super::restart::restart;
use super::{DIE_WITH_PARENT, Output};
use listen::{listen, listen_for_metrics};
use quorate_etcd::previous;
use quorate_frontend::auth::Auth;
use quorate_frontend::peers::ClientPorts;
use quorate_frontend::{Cluster, Frontend, Limits, Member, NodeParts, serve_nodes};
use quorate_gateway::{ClientTls, serve as serve_gateway, serve_metrics};
use quorate_node::bootstrap;
use quorate_node::config::GossipKey;
use quorate_node::config::{AuthConfig, Config, KeyspaceConfig, PeerTlsConfig};
use quorate_node::files;
use quorate_node::folder;
use quorate_node::keyspace::{Keyspace, Message};
use quorate_node::membership::{Membership, Standing};
use quorate_node::metrics::Metrics;
use quorate_node::mounts::{KeyspaceSupervisor, Mounts};
use quorate_node::node::{Node, OutOfRoom};
use quorate_node::peer_tls::PeerTls;
use quorate_node::recovery;
use quorate_node::repair::{self, SetAside};
use quorate_workflow_host::Workflows;

/// How long calls may go on after the node was told to stop.
const STOP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Runs one node.
#[derive(clap::Args, Debug)]
#[command(after_help = include_str!("serve/help.txt"))]
pub struct ServeArgs {
    /// The configuration file.
    #[arg(long, value_parser = folder::named)]
    config: PathBuf,
    /// If the data folder is empty, found the cluster with the other nodes of the configuration. Refused when one of them has met this node.
    #[arg(long)]
    found: bool,
    /// Check the configuration and the files that it names, explain it, and start nothing.
    #[arg(long)]
    check: bool,
    /// How --check prints.
    #[arg(long, value_enum, default_value_t, requires = "check")]
    output: Output,
    /// Also be a machine of JLB: a role with its flags, like tracker or 'host-agent --serve 203.0.113.1:80'.
    #[arg(long, value_name = "ROLE")]
    jlb: Option<String>,
    #[command(flatten)]
    exposure: exposure::ExposureArgs,
    #[command(flatten)]
    auto_compaction: KeyspaceConfig,
    #[command(flatten, next_help_heading = "TLS between nodes")]
    peer_tls: PeerTlsConfig,
    #[command(flatten)]
    auth: AuthConfig,
}

/// Runs the node until it is told to stop.
///
/// # Errors
/// When the configuration is wrong, a port is taken, the data folder is not this node's or is damaged, or the node fails.
pub fn run(args: &ServeArgs) -> anyhow::Result<()> {
    if std::env::var_os(DIE_WITH_PARENT).is_some() {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
            .context("cannot ask to die with the parent")?;
    }
    // The kernel fills a huge page with zeros, which can take milliseconds in some virtual machines. Meanwhile the one thread that all
    // clients wait for stands still. A kernel that cannot turn huge pages off is no reason not to serve.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    log_broken_invariants();
    files::raise();
    let mut config = Config::read(&args.config)?;
    if !args.check && recovery::finish_replacement(&config.data)? {
        config = Config::read(&args.config)?; // it may be among the files that were replaced
    }
    config.peer_tls = config.peer_tls.with_flags(&args.peer_tls)?;
    config.auth = args.auth.clone().or(config.auth);
    let config = config.with_auto_compaction(&args.auto_compaction)?;
    let config = args.exposure.apply(config)?;
    let report = check::Report::of(&config, &args.config)?;
    let role = args.jlb.as_deref().map(|line| NodeRole::read(line, &config.me().client)).transpose()?;
    if args.check {
        return report.print(args.output);
    }
    report.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    role.into_iter().for_each(NodeRole::start);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let local = tokio::task::LocalSet::new();
    let began = Instant::now();
    let outcome = local.block_on(&runtime, serve(config, args));
    drop(local); // this also drops everything that holds the node's folder open
    match outcome {
        Err(failure) if failure.is::<OutOfRoom>() || failure.is::<SetAside>() => {
            runtime.block_on(restart(&failure, began.elapsed()))
        }
        outcome => outcome,
    }
}

/// Logs a broken invariant in one line, on whichever thread it is found. The host and [`Node::open`] then end the node.
fn log_broken_invariants() {
    std::panic::set_hook(Box::new(|broken| {
        let place = broken.location().map(ToString::to_string).unwrap_or_default();
        let text = broken.payload_as_str().unwrap_or("no message");
        tracing::error!("a broken invariant at {place}: {text}");
    }));
}

async fn serve(config: Config, args: &ServeArgs) -> anyhow::Result<()> {
    let backups = config.backup.destination(&config.cluster)?;
    let (stop, stopped) = watch::channel(false);
    let cannot_start = || format!("node {} cannot start from {}", config.node, config.data.display());
    folder::check_owner(&config.data, &config.cluster, config.node_id()).with_context(cannot_start)?;
    let peer_tls = PeerTls::open(&config).with_context(cannot_start)?;
    let security = peer_tls.security();
    let auth = Arc::new(Auth::new(&config.auth, &config.data)?);
    if args.found {
        // This comes before the node listens: founders that start together would otherwise all wait for each other.
        bootstrap::ask_whether_it_founds(&config, security).await.with_context(cannot_start)?;
    }
    let peers = listen(config.peer_address(), false).await?;
    if args.found {
        bootstrap::listen_before_founding(&config, &peers).await.with_context(cannot_start)?;
    }
    // The client port is shared among the threads of this process only. If it can be opened unshared, no other process has it.
    drop(listen(config.client_address(), false).await?);
    let clients = listen(config.client_address(), true).await?;
    let client_tls = ClientTls::start(&config).with_context(cannot_start)?;
    let metrics_ports = listen_for_metrics(&config, client_tls.as_ref()).await?;
    let listens_at = peers.local_addr().context("the socket for other nodes is broken")?;
    let founds = bootstrap::ask_whether_new(&config, security).await.with_context(cannot_start)? && args.found;
    let node = match Node::open(&config, peers, security, founds) {
        Ok(node) => node,
        Err(error) => {
            let error = repair::repaired(&config, security, error).await;
            return if error.is::<SetAside>() { Err(error) } else { Err(error).with_context(cannot_start) };
        }
    };
    let config = node.config().clone();
    let keyed = Config { gossip_keys: peer_tls.gossip_keys(), ..config.clone() };
    let (membership, gossip) = Membership::start(&keyed, listens_at).await.with_context(cannot_start)?;
    tokio::task::spawn_local(report_reachable_nodes(membership.clone(), node.keyspace()));
    tokio::task::spawn_local(report_links(node.exchange(), membership.clone()));
    let (supervisor, mounts) = KeyspaceSupervisor::new(&config, node.exchange(), node.directory(), node.keyspace());
    let metrics = Arc::new(Metrics::default());
    metrics.also(node.metrics());
    let (directory, roster) = (node.directory(), membership.watch());
    metrics.also(move |out| {
        let roster = roster.borrow().clone();
        let is_dead =
            |node| roster.get(node).is_some_and(|entry| matches!(entry.standing, Standing::Dead | Standing::Left));
        directory.borrow().put_metrics(is_dead, out);
    });
    let known = membership.clone();
    metrics.also(move |metrics| known.put_metrics(metrics));
    if let Some(tls) = client_tls.clone() {
        metrics.also(move |metrics| tls.put_metrics(metrics));
    }
    let counted = Arc::clone(&auth);
    metrics.also(move |metrics| counted.put_metrics(metrics));
    let mut threads = Vec::new();
    let first = GatewayParts {
        keyspace: node.keyspace(),
        cluster: cluster(&config),
        limits: limits(&config),
        metrics,
        address: config.client_address().to_owned(),
        client_tls,
        membership: membership.clone(),
        mounts,
        auth,
        exchange: node.exchange(),
        as_client: previous::nodes(),
    };
    let workflows = workflows::start(&config, &first)?;
    for _ in 1..config.bounds.gateway_thread_count() {
        let (gateway, workflows) = (first.clone(), workflows.clone());
        let stopped = stopped.clone();
        threads.push(std::thread::spawn(move || {
            if let Err(error) = run_gateway(&gateway, workflows, stopped) {
                tracing::error!("a gateway thread ended: {error:#}");
            }
        }));
    }
    let frontend = first.frontend();
    peers::start(args, &node, &peer_tls, &membership, frontend.clone());
    tokio::task::spawn_local(frontend.users.follow());
    tokio::task::spawn_local(frontend.transactions.recover());
    tokio::task::spawn_local(frontend.resharder.run(node.directory()));
    for (listener, tls) in metrics_ports {
        tokio::task::spawn_local(serve_metrics(listener, frontend.clone(), tls));
    }
    if let Some(destination) = backups {
        let begun_s = folder::begun_s(&config.data);
        tokio::task::spawn_local(frontend.snapshots.clone().back_up_regularly(
            config.backup.clone(),
            destination,
            begun_s,
        ));
    }
    let gateway = tokio::task::spawn_local(first.serve(clients, frontend, workflows, stopped.clone()));
    tracing::info!(
        "node {} of cluster {} serves clients on {} and nodes on {}; its data lies in {}",
        config.node,
        config.cluster,
        config.client_address(),
        config.peer_address(),
        config.data.display()
    );
    let (halt, halted) = watch::channel(false);
    let supervising = tokio::task::spawn_local(supervisor.run(until_stopped(halted.clone())));
    tokio::task::spawn_local(super::systemd::report(node.keyspace()));
    let running = node.run(until_stopped(halted));
    tokio::pin!(running, gateway, gossip);
    let outcome = tokio::select! {
        outcome = &mut running => outcome,
        outcome = &mut gateway => {
            outcome.context("the gateway broke").and_then(|outcome| outcome.context("the gateway failed"))
        }
        outcome = &mut gossip => outcome.context("the node failed"),
        () = interrupted() => {
            // First the other nodes hear that this node leaves, and running calls get their answers. Then the log writes what waits.
            let _ = stop.send(true); // without a receiver there is nobody to stop
            let drained = async {
                let answered = tokio::time::timeout(STOP_TIMEOUT, &mut gateway);
                let _ = tokio::join!(answered, membership.leave()).0; // calls that are not done by then are cut off
                let _ = halt.send(true); // as above
            };
            tokio::join!(drained, &mut running).1
        }
    };
    // If all threads have ended, nobody receives this, and nobody has to.
    let _ = (stop.send(true), halt.send(true));
    if supervising.await.is_err() {
        tracing::error!("the supervisor of keyspaces broke");
    }
    for thread in threads {
        if thread.join().is_err() {
            tracing::error!("a gateway thread broke");
        }
    }
    outcome
}

/// What a gateway needs, on any thread.
#[derive(Clone)]
struct GatewayParts {
    keyspace: Keyspace,
    cluster: Cluster,
    limits: Limits,
    metrics: Arc<Metrics>,
    address: String,
    client_tls: Option<ClientTls>,
    membership: Membership,
    mounts: Mounts,
    auth: Arc<Auth>,
    exchange: Exchange<Message>,
    as_client: Arc<dyn ClientPorts>,
}

impl GatewayParts {
    fn frontend(&self) -> Frontend {
        let node = NodeParts {
            mounts: self.mounts.clone(),
            membership: Some(self.membership.clone()),
            auth: Arc::clone(&self.auth),
            exchange: Some(self.exchange.clone()),
            client_ports: Some(Arc::clone(&self.as_client)),
        };
        Frontend::new(self.keyspace.clone(), self.cluster.clone(), self.limits.clone(), Arc::clone(&self.metrics), node)
    }

    /// Serves clients and other nodes until the node is stopped.
    fn serve(
        &self,
        clients: TcpListener,
        frontend: Frontend,
        workflows: Workflows,
        stopped: watch::Receiver<bool>,
    ) -> impl Future<Output = std::io::Result<()>> + use<> {
        let nodes = serve_nodes(frontend.clone(), self.exchange.clone(), stopped.clone()).map(Ok);
        let clients =
            serve_gateway(clients, frontend, Some(workflows), self.client_tls.clone(), until_stopped(stopped).boxed());
        async move { tokio::try_join!(clients, nodes).map(drop) }
    }
}

fn limits(config: &Config) -> Limits {
    Limits {
        progress_interval: std::time::Duration::from_millis(config.bounds.progress_ms.max(100)),
        staging: config.backup.staging.clone().unwrap_or_else(|| config.data.clone()),
        quota_bytes: config.bounds.quota_bytes,
        connections_max: Limits::default().connections_max * config.bounds.gateway_thread_count(),
        sites: config.sites.clone(),
        hosts: exposure::hosts(config),
        checks_host_of_programs: !config.hosts.is_empty() || exposure::has_safe_defaults(config),
        ..Limits::default()
    }
}

fn run_gateway(parts: &GatewayParts, workflows: Workflows, stopped: watch::Receiver<bool>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async {
        let listener = listen(&parts.address, true).await?;
        parts.serve(listener, parts.frontend(), workflows, stopped).await.context("a gateway failed")
    })
}

fn cluster(config: &Config) -> Cluster {
    let member = |member: &quorate_node::config::MemberConfig| Member {
        id: member.id.into(),
        name: member.name(),
        peer_urls: vec![format!("http://{}", member.peer)],
        client_urls: vec![format!("{}://{}", config.client_tls.scheme(), member.client)],
    };
    Cluster {
        name: config.cluster.clone(),
        keyed: config.gossip_keys.iter().any(|key| *key != GossipKey::PUBLIC),
        id: config.cluster_id(),
        member_id: config.node.into(),
        members: config.members.iter().map(member).collect(),
    }
}

async fn until_stopped(mut stopped: watch::Receiver<bool>) {
    // An error means that the sender is gone, which also means to stop.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Tells the keyspace which nodes gossip reaches. The swami takes that as advice when it decides on the members of chains.
async fn report_reachable_nodes(membership: Membership, keyspace: Keyspace) {
    let mut changes = membership.changes();
    while let Some(change) = changes.next().await {
        keyspace.reaches(change.node, change.standing == Standing::Alive).await;
    }
}

/// Tells gossip which nodes are connected, and at which address, so that a node that was cut off or has moved is found again soon.
async fn report_links(exchange: Exchange<Message>, membership: Membership) {
    let mut changes = exchange.link_changes();
    loop {
        match changes.recv().await {
            Ok(LinkChange { node, is_up: true }) => membership.linked(node, exchange.last_address(node)).await,
            Ok(_) | Err(RecvError::Lagged(_)) => {} // gossip finds out by itself
            Err(RecvError::Closed) => return,
        }
    }
}

pub(super) async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}
