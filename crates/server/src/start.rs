//! What happens when a node starts, from its ports to the line that says that it serves.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use futures_util::FutureExt as _;
use quorate_frontend::auth::Auth;
use quorate_frontend::snapshot::SharedSchedule;
use quorate_frontend::{NodeParts, Stop, Tenants};
use quorate_gateway::{ClientTls, Listener, serve_metrics};
use quorate_node::anchor::Anchor;
use quorate_node::config::Config;
use quorate_node::membership::Membership;
use quorate_node::mounts::KeyspaceSupervisor;
use quorate_node::node::Node;
use quorate_node::peer_tls::PeerTls;
use quorate_node::repair::{self, SetAside};
use quorate_node::{bootstrap, folder, sampler};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::spawn_local;

use crate::gateway::{self, GatewayParts};
use crate::listen::{listen, listen_for_clients, listen_for_metrics};
use crate::running::Running;
use crate::{Launch, Server, journal, metrics, systemd, tasks, workflows};

/// Starts all parts of the node. Its first loop begins with [`Running::run`].
pub(crate) async fn start(server: &Server, launch: &Launch) -> anyhow::Result<Running> {
    let file = &server.config;
    let backups = file.backup.destination(&file.cluster)?;
    folder::check_owner(&file.data, &file.identity()).with_context(|| cannot_start(file))?;
    let peer_tls = PeerTls::open(file).with_context(|| cannot_start(file))?;
    let auth = Arc::new(Auth::new(&file.auth, &file.data)?);
    let ports = Ports::open(file, &peer_tls, launch).await?;
    let (stop_loops, loops_stopped) = watch::channel(false);
    let node = open_node(file, &peer_tls, ports.peers, launch, loops_stopped.clone()).await?;

    // From here on, the members are those that the data folder names.
    let config = node.config.clone();
    journal::start(&config)?;
    let keyed = Config { gossip_keys: peer_tls.gossip_keys(), ..config.clone() };
    let (membership, gossip) =
        Membership::start(&keyed, ports.peer_address).await.with_context(|| cannot_start(file))?;
    tasks::link_gossip(&node, &membership);
    let memory = Arc::clone(&node.memory);
    let (supervisor, mounts) =
        KeyspaceSupervisor::new(&config, node.exchange.clone(), node.directory.clone(), node.keyspace.clone(), memory);
    metrics::add(&node, membership.clone(), peer_tls.clone(), ports.client_tls.clone(), Arc::clone(&auth));
    let tenants = Arc::<Tenants>::default();
    let measured = Arc::clone(&tenants);
    node.metrics.also(move |page| measured.put_metrics(page));

    let (stop_gateways, gateways_stopped) = watch::channel(false);
    let parts = GatewayParts {
        keyspace: node.keyspace.clone(),
        cluster: gateway::cluster(&config),
        limits: gateway::limits(&config),
        metrics: Arc::clone(&node.metrics),
        exchange: node.exchange.clone(),
        node: NodeParts {
            config: Some(Arc::new(config.clone())),
            schedule: SharedSchedule::default(),
            mounts,
            membership: Some(membership.clone()),
            auth,
            tenants,
            exchange: Some(node.exchange.clone()),
            stop: Stop::new(gateways_stopped),
        },
    };
    let workflows = workflows::start(&config, &parts, launch.jsonata_arguments.clone())?;
    let frontend = parts.frontend();
    tasks::start(server, &node, &peer_tls, &membership, &frontend);
    let anchor = Anchor::of(&config.data);
    let sampler = sampler::run(node.metrics.clone(), node.keyspace.clone(), frontend.mounts.clone(), anchor);
    for (listener, tls) in ports.metrics {
        spawn_local(serve_metrics(listener, frontend.clone(), tls));
    }
    if let Some(destination) = backups {
        let begun_s = folder::begun_s(&config.data);
        spawn_local(frontend.snapshots.clone().back_up_regularly(config.backup.clone(), destination, begun_s));
    }
    let (gateway, threads) =
        parts.start(ports.clients, frontend, workflows.clone()).with_context(|| cannot_start(file))?;
    let gateway = spawn_local(gateway);
    tracing::info!(
        "node {} of cluster {} serves clients on {} and nodes on {}; its data lies in {}",
        config.node,
        config.cluster,
        Vec::from_iter(config.client_ports().iter().map(|port| port.socket.to_string())).join(", "),
        config.peer_address(),
        config.data.display()
    );

    let supervisor = spawn_local(supervisor.run(loops_stopped));
    spawn_local(systemd::report(node.keyspace.clone()));
    let gossip = gossip.map(|outcome| outcome.context("the node failed")).boxed_local();
    let (first_loop, system) = (node.first_loop, node.keyspace);
    Ok(Running {
        first_loop,
        system,
        exchange: node.exchange,
        directory: node.directory,
        membership,
        workflows,
        failover_min: config.bounds.failover_min(),
        gossip,
        sampler,
        gateway,
        threads,
        supervisor,
        stop_gateways,
        stop_loops,
    })
}

/// The open ports of a node.
struct Ports {
    peers: TcpListener,
    peer_address: SocketAddr,
    /// The listeners of each gateway.
    clients: Vec<Vec<Listener>>,
    client_tls: Option<ClientTls>,
    metrics: Vec<(TcpListener, Option<ClientTls>)>,
}

impl Ports {
    async fn open(config: &Config, peer_tls: &PeerTls, launch: &Launch) -> anyhow::Result<Self> {
        if launch.may_found {
            // This comes before the node listens: founders that start together would otherwise all wait for each other.
            bootstrap::ask_whether_it_founds(config, peer_tls.security())
                .await
                .with_context(|| cannot_start(config))?;
        }
        let peers = listen(config.peer_address(), false).await?;
        if launch.may_found {
            let is_ours = |cluster: &str| cluster == config.cluster;
            bootstrap::listen_before_founding(config, &peers, &is_ours).await.with_context(|| cannot_start(config))?;
        }
        let client_tls = ClientTls::start(config).with_context(|| cannot_start(config))?;
        let clients = listen_for_clients(config, client_tls.as_ref()).await?;
        let metrics = listen_for_metrics(config, client_tls.as_ref()).await?;
        let peer_address = peers.local_addr().context("the socket for other nodes is broken")?;
        Ok(Self { peers, peer_address, clients, client_tls, metrics })
    }
}

/// Opens the data folder. If damaged files are set aside instead, the error is [`SetAside`], and the next start copies the data.
async fn open_node(
    config: &Config,
    peer_tls: &PeerTls,
    peers: TcpListener,
    launch: &Launch,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<Node> {
    let security = peer_tls.security();
    let is_new = bootstrap::ask_whether_new(config, security).await.with_context(|| cannot_start(config))?;
    let error = match Node::open(config, peers, security, is_new && launch.may_found, stopped) {
        Ok(node) => return Ok(node),
        Err(error) => repair::repaired(config, security, error).await,
    };
    Err(if error.is::<SetAside>() { error } else { error.context(cannot_start(config)) })
}

fn cannot_start(config: &Config) -> String {
    format!("node {} cannot start from {}", config.node, config.data.display())
}
