//! `quorate dev`: a cluster on this machine, for trying things out.
//!
//! It starts one process for each node, which runs the code of `quorate serve`, and supervises them: when a node dies, `dev` starts it
//! again. When `dev` ends, the nodes end, too.
//!
//! | module | has |
//! |--------|-----|
//! | `node`, `launcher` | the process of a node |
//! | `settings`, `databases` | the nodes' table `[workflows]`, from flags and from earlier starts |
//! | `faults` | killing, pausing, slowing down and cutting off |
//! | `line`, `control` | how a request for a fault gets from a node to `dev`, and the fault back to the node |
//! | `demo`, `tour` | `--demo`: a small shop on the cluster, and the steps that break it |
//! | `jlb`, `tunnel` | `--jlb`: a fleet in network namespaces, and how the demo reaches one |
//!
//! A cluster registers its nodes with their addresses, so old data can be used only on the same ports. Other ports, or another number of
//! nodes, make another cluster with a folder of its own.

mod announcement;
mod certificates;
mod control;
mod databases;
mod demo;
mod faults;
mod jlb;
mod launcher;
mod line;
mod node;
mod settings;
mod tour;
mod tunnel;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http::Method;
use quorate_client::http::Connections;
use quorate_cluster_client::{Cluster, Credentials};
use quorate_command_line::mention;
use quorate_gateway::v1::{CHAINS_PATH, ChainList};
use quorate_node::config::{
    Bounds, Config, DefaultKeyspace, GossipKey, KeyspaceConfig, MemberConfig, PeerTlsConfig, WorkflowsConfig,
};
use quorate_node::{bootstrap, folder};
use quorate_server::interrupted;
use quorate_timing::duration::milliseconds;
use quorate_workflow_host::DEFAULT_ACCOUNT;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};

use announcement::{announce, suggest};
use certificates::DevCertificates;
use control::{ANSWER_GRACE, Change, Control, FaultList, Order, Orders, ShownFault};
use demo::Demo;
use faults::Faults;
use launcher::Launcher;
use line::DevEnd;
use node::Node;
use settings::Settings;
use tour::Tour;

pub use faults::command::{FaultCommand, fault};
pub use jlb::greet;
pub use line::{LineArgs, attach_node};
pub use tour::command::{TourArgs, tour};
pub use tour::holder::{HolderArgs, hold};

/// The distance between the ports of two nodes.
const PORT_STEP: u16 = 10_000;
/// The highest `--port`. The fifth node's ports are 50000 higher, and ports end at 65535.
const PORT_MAX: u16 = 15_000;
/// How long the first node may take until it serves.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `dev` waits for the other nodes after the first one is ready. A node that was removed from the cluster never is.
const ALL_READY_TIMEOUT: Duration = Duration::from_secs(8);
/// How often `dev` asks whether its nodes are ready.
const READY_INTERVAL: Duration = Duration::from_millis(20);
/// How often it looks after them from then on.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node that has asked for its own end may take to pass the answer on. It never does if its client has left.
const RELAYED_WITHIN: Duration = Duration::from_secs(5);
/// The port that clients try first.
const PORT: u16 = 2379;
/// The default number of nodes.
const NODE_COUNT: u16 = 3;

/// Starts a cluster on this machine.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate dev                        three nodes, data kept between runs
  quorate dev --demo                 with a small shop that uses every system, and a tour: see `quorate tour`
  quorate dev --ephemeral            data thrown away at the end
  quorate dev --tls                  with certificates of its own; prints how to use them
  quorate dev --nodes 1 --port 4001  one node on port 4001
  quorate dev --listen 0.0.0.0       other machines reach it, as a container needs
  quorate dev --database shop=postgresql://ann@localhost/shop
                                     workflows may commit to this database
  quorate dev --aws-endpoint http://127.0.0.1:5000 --lambda-endpoint http://127.0.0.1:3001
                                     tasks call moto and local functions, also after later starts
  quorate dev --unset aws            tasks call no service of AWS
  quorate dev --jlb                  a packet balancer of nine machines, in a network of its own")]
pub struct DevArgs {
    /// How many nodes.
    #[arg(long, default_value_t = NODE_COUNT, value_parser = clap::value_parser!(u16).range(1..=5))]
    nodes: u16,
    /// Where to keep the data, in one folder for each node. By default, each number of nodes and each port has a place of its own in the
    /// user's data folder.
    #[arg(long, conflicts_with = "ephemeral", value_parser = folder::named)]
    data: Option<PathBuf>,
    /// Keep nothing: the data lies in a temporary folder and is deleted at the end.
    #[arg(long)]
    ephemeral: bool,
    /// Use TLS for clients and between the nodes. The certificates are made in the data folder, and clients need one.
    #[arg(long)]
    tls: bool,
    /// The first node's port for clients. The second node's is 20000 above it, and each further one 10000 more; the port after each is for
    /// other nodes. It is at most 15000, so that the ports of five nodes stay below 65536.
    #[arg(long, default_value_t = PORT, value_parser = first_port)]
    port: u16,
    /// Listen for clients on this address, like 0.0.0.0 in a container. Without --tls, anybody who reaches it may do anything; with it,
    /// clients must reach it as `localhost`.
    #[arg(long, value_name = "IP", conflicts_with = "jlb")]
    listen: Option<IpAddr>,
    /// How a new cluster replicates its default keyspace. Later starts keep it.
    #[arg(long, value_name = "KIND", conflicts_with_all = ["demo", "jlb"])]
    default_keyspace: Option<DefaultKeyspace>,
    /// Answer linearizable reads, watches and writes within this time, or call the outcome unknown.
    #[arg(long = "patience", alias = "patience-ms", default_value = "7s", value_parser = milliseconds)]
    patience_ms: u64,
    /// Start a fleet of JLB instead: ingresses, trackers, hosts and an egress, in network namespaces.
    #[arg(long, conflicts_with_all = ["nodes", "data", "tls", "port", "workflow_settings"])]
    jlb: bool,
    /// With --jlb: use the demo's cluster, whose sockets are in this folder.
    #[arg(long, hide = true, requires = "jlb")]
    tunnel: Option<PathBuf>,
    /// Also start a small shop with sample data, workflows, a proxy and some load, and offer a guided tour of faults.
    #[arg(long, conflicts_with_all = ["nodes", "tls", "jlb"])]
    demo: bool,
    #[command(flatten)]
    auto_compaction: KeyspaceConfig,
    #[command(flatten)]
    workflows: Settings,
}

/// Runs the cluster until it is interrupted.
///
/// # Errors
/// When a port is taken, the data cannot be written, or a node does not come up.
pub async fn run(args: DevArgs) -> anyhow::Result<()> {
    if args.jlb {
        return jlb::run(args.tunnel.as_deref()).await;
    }
    LocalSet::new().run_until(run_cluster(args)).await
}

async fn run_cluster(args: DevArgs) -> anyhow::Result<()> {
    let temporary =
        if args.ephemeral { Some(tempfile::tempdir().context("cannot make a temporary folder")?) } else { None };
    let data = match (&temporary, &args.data) {
        (Some(folder), _) => folder.path().to_path_buf(),
        (None, Some(data)) => data.clone(),
        (None, None) => default_data(&args)?,
    };
    let members: Vec<_> = (0..args.nodes).map(|at| member(&args, at)).collect();
    let node_files: Vec<_> = members.iter().map(|member| data.join(member.name()).join("quorate.toml")).collect();
    let workflows = args.workflows.resolve(&node_files)?;
    if args.demo && workflows.account_id.as_ref().is_some_and(|account| account != DEFAULT_ACCOUNT) {
        bail!("the demo's workflows are in the account {DEFAULT_ACCOUNT}: start it with --unset account_id");
    }
    check_ports(&members)?;
    if let Some(ip) = args.listen.filter(|ip| !ip.is_loopback() && !args.tls) {
        mention!("warning: anybody who reaches {ip} may read and write all keys, and cause faults");
    }
    let key = existing_key(&node_files).unwrap_or_else(GossipKey::drawn);
    let tls = args.tls.then(|| DevCertificates::prepare(&data)).transpose()?;
    let demo = args.demo.then(|| Demo::new(&members)).transpose()?.map(Rc::new);
    let home = Home { founded: data.join("founded"), data, is_ephemeral: args.ephemeral, key, tls, demo, workflows };
    let (orders, ordered) = mpsc::channel(1);
    let orders = Orders(orders);
    let tour = home.demo.clone().map(|demo| Rc::new(Tour::new(demo, orders.clone())));
    let control = Control { orders, tour };
    let prints_all = Arc::new(AtomicBool::new(false));
    let gate = home.demo.as_ref().map(|demo| demo.gate.local_addr()).transpose()?;
    let mut nodes = Vec::new();
    for member in &members {
        let config = write_config(&args, &home, &members, member)?;
        let (wanted, applied, relayed) = Default::default();
        let line = DevEnd { node: member.id, control: control.clone(), wanted, applied, relayed };
        let launcher =
            Launcher { config, founded: home.founded.clone(), prints_all: Arc::clone(&prints_all), line, gate };
        nodes.push(Node::start(member.clone(), launcher)?);
    }
    let outcome = tokio::select! {
        outcome = serve(&mut nodes, &home, Faults::new(&members), ordered) => outcome,
        () = interrupted() => {
            mention!("\nstopping");
            Ok(())
        }
    };
    prints_all.store(false, Ordering::Relaxed); // it is no news that the nodes leave now
    if let Some(tour) = &control.tour {
        tour.stop();
    }
    if let Some(demo) = &home.demo {
        demo.stop().await;
    }
    // All nodes are asked first, so that they end sooner, and so that those that are left do not remove the others from the chain.
    nodes.iter().for_each(|node| ask_to_stop(&node.child));
    for node in &mut nodes {
        node.wait_until_stopped().await;
    }
    outcome
}

/// The data folder of the cluster, and what all nodes share.
struct Home {
    data: PathBuf,
    /// See [`Launcher::founded`].
    founded: PathBuf,
    is_ephemeral: bool,
    key: GossipKey,
    tls: Option<DevCertificates>,
    demo: Option<Rc<Demo>>,
    workflows: WorkflowsConfig,
}

/// Waits for the nodes, says where they are, and then looks after them and the demo.
async fn serve(nodes: &mut [Node], home: &Home, faults: Faults, ordered: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    let credentials = home.tls.as_ref().map(DevCertificates::client).transpose()?.unwrap_or_default();
    let started = Instant::now();
    let ready = until_ready(nodes, home, &Connections::secured(credentials.security())).await?;
    std::fs::write(&home.founded, "").with_context(|| format!("cannot write {}", home.founded.display()))?;
    // The demo makes so many keyspaces that their lines would push its own words off the screen.
    nodes.iter().for_each(|node| node.launcher.prints_all.store(home.demo.is_none(), Ordering::Relaxed));
    let places = places(&ready, &credentials).await;
    announce(nodes, places.as_ref(), home, started.elapsed());
    let Some(demo) = &home.demo else {
        suggest(nodes, home);
        return watch_over(nodes, faults, ordered).await;
    };
    tokio::try_join!(demo.start(), watch_over(nodes, faults, ordered)).map(drop)
}

/// Waits until all nodes are ready, or some are and the others take too long. Returns the address of one that is.
async fn until_ready(nodes: &mut [Node], home: &Home, connections: &Connections) -> anyhow::Result<String> {
    let started = Instant::now();
    let mut first_ready = None;
    loop {
        restart_the_dead(nodes, false).await?;
        let mut ready = Vec::new();
        for node in nodes.iter() {
            if is_ready(connections, &node.member.client).await {
                ready.push(&node.member.client);
            }
        }
        if let Some(&some) = ready.first() {
            let waited = first_ready.get_or_insert_with(Instant::now).elapsed();
            if waited > ALL_READY_TIMEOUT || ready.len() == nodes.len() {
                return Ok(some.clone());
            }
        } else if started.elapsed() > READY_TIMEOUT {
            bail!(
                "none of these nodes is ready after {} s; what they said is above. If nothing in {} is needed any more, delete it to \
                 begin anew",
                READY_TIMEOUT.as_secs(),
                home.data.display()
            );
        }
        sleep(READY_INTERVAL).await;
    }
}

/// Starts nodes again that have died, and carries out the orders about faults.
async fn watch_over(nodes: &mut [Node], mut faults: Faults, mut ordered: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            Some(order) = ordered.recv() => on_order(nodes, &mut faults, order).await,
            () = sleep(LOOK_INTERVAL) => {}
        }
        faults.expire(Instant::now());
        enforce(nodes, &faults).await;
        restart_the_dead(nodes, true).await?;
    }
}

async fn on_order(nodes: &mut [Node], faults: &mut Faults, Order { change, asked, answer }: Order) {
    let changed = match change {
        Change::None => Ok(()),
        Change::Add(fault) => faults.add(fault, Instant::now()).inspect(|()| mention!("fault: {fault}")),
        Change::Heal(node) => faults.heal(node),
    };
    let shown = faults.list(Instant::now()).into_iter().map(|fault| ShownFault { message: fault.to_string(), fault });
    let list = changed.map(|()| FaultList { asked, node_count: faults.node_count(), faults: shown.collect() });
    let stops_asked = matches!(change, Change::Add(fault) if fault.node == asked && fault.kind.stops_node());
    if !stops_asked {
        enforce(nodes, faults).await;
    }
    let mut relayed = nodes[asked as usize - 1].launcher.line.relayed.subscribe();
    let _ = answer.send(list); // the node may have ended
    if stops_asked {
        let _ = timeout(RELAYED_WITHIN, relayed.changed()).await;
        sleep(ANSWER_GRACE).await;
    }
}

async fn enforce(nodes: &mut [Node], faults: &Faults) {
    for node in nodes {
        node.obey(faults).await;
    }
}

async fn restart_the_dead(nodes: &mut [Node], has_served: bool) -> anyhow::Result<()> {
    for node in nodes.iter_mut() {
        node.restart_if_dead(has_served).await?;
    }
    if nodes.iter().all(|node| node.is_failing(has_served)) {
        bail!("{}", nodes[0].why_it_ended(has_served));
    }
    Ok(())
}

/// Whether the node at `address` is ready.
async fn is_ready(connections: &Connections, address: &str) -> bool {
    let answer = connections.ask(address, &Method::GET, "/readyz", Bytes::new(), Duration::from_secs(1)).await;
    answer.is_ok_and(|answer| answer.status().is_success())
}

/// Asks a process to stop, also one that is paused.
fn ask_to_stop(child: &Child) {
    signal(child, Signal::TERM);
    signal(child, Signal::CONT);
}

/// The process may have ended before, which is fine.
fn signal(child: &Child, signal: Signal) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let _ = kill_process(pid, signal);
    }
}

fn default_data(&DevArgs { nodes: node_count, port, demo, .. }: &DevArgs) -> anyhow::Result<PathBuf> {
    let base = std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".local/share")))
        .context("neither XDG_DATA_HOME nor HOME is set: say where the data goes with --data, or use --ephemeral")?;
    let mut name = if demo { "demo" } else { "dev" }.to_owned();
    if node_count != NODE_COUNT {
        name += &format!("-{node_count}");
    }
    if port != PORT {
        name += &format!("-port-{port}");
    }
    Ok(base.join("quorate").join(name))
}

/// Takes the value of `--port`.
fn first_port(text: &str) -> Result<u16, String> {
    let port = text.parse::<u16>().ok().filter(|port| (1..=PORT_MAX).contains(port));
    port.ok_or_else(|| {
        format!(
            "choose a port from 1 to {PORT_MAX}: further nodes get ports up to 50001 above it, and ports end at 65535"
        )
    })
}

fn member(args: &DevArgs, at: u16) -> MemberConfig {
    let client = if at == 0 { args.port } else { args.port + (at + 1) * PORT_STEP };
    MemberConfig {
        id: u32::from(at) + 1,
        name: None,
        client: format!("127.0.0.1:{client}"),
        peer: format!("127.0.0.1:{}", client + 1),
    }
}

/// Where a node listens with `--listen`. `dev` itself reaches it on loopback.
fn client_urls(args: &DevArgs, me: &MemberConfig, ip: IpAddr) -> Vec<String> {
    let loopback: SocketAddr = me.client.parse().expect("we wrote the address ourselves");
    let addresses = [Some(SocketAddr::new(ip, loopback.port())), (!ip.is_unspecified()).then_some(loopback)];
    let scheme = if args.tls { "https" } else { "http" };
    addresses.into_iter().flatten().map(|address| format!("{scheme}://{address}")).collect()
}

fn check_ports(members: &[MemberConfig]) -> anyhow::Result<()> {
    for address in members.iter().flat_map(|member| [&member.client, &member.peer]) {
        let address: SocketAddr = address.parse().expect("we wrote the address ourselves");
        let bound = TcpListener::bind(address).and_then(|_| UdpSocket::bind(address));
        if let Err(error) = bound {
            bail!(
                "port {} cannot be used: {error}. Another cluster may run here: stop it, or choose other ports with --port; the system \
                 gives those from 32768 on to outgoing connections, which a --port below 2700 avoids",
                address.port()
            );
        }
    }
    Ok(())
}

/// The gossip key of the cluster that has left these configurations. Nodes that joined that cluster later have the key, too.
fn existing_key(node_files: &[PathBuf]) -> Option<GossipKey> {
    let mut configs = node_files.iter().filter_map(|path| Config::read(path).ok());
    configs.find_map(|config| config.gossip_keys.first().copied())
}

fn write_config(args: &DevArgs, home: &Home, members: &[MemberConfig], me: &MemberConfig) -> anyhow::Result<PathBuf> {
    let Home { data, key, tls, .. } = home;
    let folder = data.join(me.name());
    folder::make_private(&folder).with_context(|| format!("cannot make the folder {}", folder.display()))?;
    let path = folder.join("quorate.toml");
    let before = Config::read(&path).ok().filter(|_| bootstrap::was_told(&folder));
    let founded = before.as_ref().map(Config::default_replication);
    let replication = args.default_keyspace.map(DefaultKeyspace::replication).or(founded);
    if let Some(founded) = founded.filter(|_| founded != replication) {
        bail!(
            "the default keyspace in {} is of the kind `{}`: leave out --default-keyspace, or name another folder with --data",
            data.display(),
            founded.name()
        );
    }
    if let Some(before) = before.filter(|before| before.members != members) {
        let port = before.members[0].client.rsplit_once(':').map_or("", |(_, port)| port);
        bail!(
            "{} holds a cluster of another kind: start it with --nodes {} --port {port}, or name another folder with --data",
            data.display(),
            before.members.len()
        );
    }
    let is_reachable = |ip: &IpAddr| !ip.is_unspecified() && !args.tls; // the certificate names only loopback
    let config = Config {
        cluster: format!("dev-{}", members.len()),
        node: me.id,
        data: folder.clone(),
        listen_client_urls: args.listen.map(|ip| client_urls(args, me, ip)).unwrap_or_default(),
        advertise_client_urls: args
            .listen
            .filter(is_reachable)
            .map(|ip| client_urls(args, me, ip)[..1].to_vec())
            .unwrap_or_default(),
        insecure: args.listen.is_some(),
        client_tls: tls.as_ref().map(DevCertificates::server).unwrap_or_default(),
        gossip_keys: vec![*key],
        peer_tls: PeerTlsConfig { secret: tls.as_ref().map(|_| (*key).into()), ..PeerTlsConfig::default() },
        auto_compaction_mode: args.auto_compaction.auto_compaction_mode,
        auto_compaction_retention: args.auto_compaction.auto_compaction_retention.clone(),
        workflows: home.workflows.clone(),
        bounds: Bounds { request_timeout_ms: args.patience_ms, ..Bounds::default() },
        default_keyspace: replication.and_then(DefaultKeyspace::setting_for),
        members: members.to_vec(),
        ..Config::default()
    };
    config.write(&path)?;
    Ok(path)
}

/// The place of each registered node in the first chain, by the node's number, as the node at `endpoint` knows it. `None` if
/// that node does not answer.
async fn places(endpoint: &str, credentials: &Credentials) -> Option<BTreeMap<u32, &'static str>> {
    let node = Cluster::new(&[endpoint.to_owned()], credentials, Duration::from_secs(2));
    let list: ChainList = node.get_json(CHAINS_PATH).await.ok()?;
    Some(list.places())
}
