//! `quorate dev`: a cluster on this machine, for trying things out.
//!
//! It starts one `quorate serve` process for each node, the same program that runs in production, and supervises them: when a node dies,
//! `dev` starts it again. When `dev` ends, the nodes end, too.
//!
//! A cluster registers its nodes with their addresses, so old data can be used only on the same ports. Other ports, or another number of
//! nodes, make another cluster with a folder of its own.

mod certificates;
mod databases;
mod jlb;
mod launcher;

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http::Method;
use quorate_client::http::Connections;
use quorate_node::config::{Bounds, Config, GossipKey, KeyspaceConfig, MemberConfig, PeerTlsConfig, WorkflowsConfig};
use quorate_node::{bootstrap, folder};
use quorate_server::interrupted;
use quorate_timing::Backoff;
use quorate_timing::duration::milliseconds;
use quorate_workflow_host::Workflows;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::operate::chain;
use crate::cli::shared::{aside, mention};
use certificates::DevCertificates;
use launcher::Launcher;

pub use jlb::greet;

/// The distance between the ports of two nodes.
const PORT_STEP: u16 = 10_000;
/// How long the first node may take until it serves.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `dev` waits for the other nodes after the first one is ready. A node that was removed from the cluster never is.
const ALL_READY_TIMEOUT: Duration = Duration::from_secs(8);
/// When every node has died this often in a row, `dev` gives up.
const DEATHS_MAX: u32 = 5;
/// A node that has run for this long has started well, and its earlier deaths do not count.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The pauses before a node is started again.
const RESTART_PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(30));
/// The port that clients try first.
const PORT: u16 = 2379;
/// The default number of nodes.
const NODE_COUNT: u16 = 3;

/// Starts a cluster on this machine.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate dev                        three nodes, data kept between runs
  quorate dev --ephemeral            data thrown away at the end
  quorate dev --tls                  with certificates of its own; prints how to use them
  quorate dev --nodes 1 --port 4001  one node on port 4001
  quorate dev --database shop=postgresql://ann@localhost/shop
                                     workflows may commit to this database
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
    /// other nodes.
    #[arg(long, default_value_t = PORT, value_parser = clap::value_parser!(u16).range(1..=15_000))]
    port: u16,
    /// Answer linearizable reads, watches and writes within this time, or call the outcome unknown.
    #[arg(long = "patience", alias = "patience-ms", default_value = "7s", value_parser = milliseconds)]
    patience_ms: u64,
    /// A PostgreSQL database that workflows may name, with its connection string. May be repeated.
    #[arg(long = "database", value_name = "NAME=URL")]
    databases: Vec<String>,
    /// Start a fleet of JLB instead: ingresses, trackers, hosts and an egress, in network namespaces.
    #[arg(long, conflicts_with_all = ["nodes", "data", "tls", "port", "databases"])]
    jlb: bool,
    #[command(flatten)]
    auto_compaction: KeyspaceConfig,
}

/// Runs the cluster until it is interrupted.
///
/// # Errors
/// When a port is taken, the data cannot be written, or a node does not come up.
pub async fn run(args: DevArgs) -> anyhow::Result<()> {
    if args.jlb {
        return jlb::run().await;
    }
    Workflows::check(&workflows(&args)?).map_err(anyhow::Error::msg)?;
    let temporary =
        if args.ephemeral { Some(tempfile::tempdir().context("cannot make a temporary folder")?) } else { None };
    let data = match (&temporary, &args.data) {
        (Some(folder), _) => folder.path().to_path_buf(),
        (None, Some(data)) => data.clone(),
        (None, None) => default_data(args.nodes, args.port)?,
    };
    let members: Vec<_> = (0..args.nodes).map(|at| member(&args, at)).collect();
    check_ports(&members)?;
    let key = existing_key(&data, &members).unwrap_or_else(GossipKey::drawn);
    let tls = args.tls.then(|| DevCertificates::prepare(&data)).transpose()?;
    let home = Home { founded: data.join("founded"), data, is_ephemeral: args.ephemeral, key, tls };
    let prints_all = Arc::new(AtomicBool::new(false));
    let mut nodes = Vec::new();
    for member in &members {
        let config = write_config(&args, &home, &members, member)?;
        let launcher = Launcher { config, founded: home.founded.clone(), prints_all: Arc::clone(&prints_all) };
        nodes.push(Node::start(member.clone(), launcher)?);
    }
    let outcome = tokio::select! {
        outcome = watch_over(&mut nodes, &home) => outcome,
        () = interrupted() => {
            mention!("\nstopping");
            Ok(())
        }
    };
    prints_all.store(false, Ordering::Relaxed); // it is no news that the nodes leave now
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
}

/// A node and its process.
struct Node {
    member: MemberConfig,
    launcher: Launcher,
    child: Child,
    /// The task that prints the node's log until the node ends; `None` once `dev` has waited for that.
    log_printer: Option<JoinHandle<()>>,
    began: Instant,
    /// How often in a row it died without being killed.
    deaths: u32,
    /// When to start it again, while it does not run.
    restart_at: Option<Instant>,
}

impl Node {
    fn start(member: MemberConfig, launcher: Launcher) -> anyhow::Result<Self> {
        let (child, log_printer) = launcher.start(&member.name())?;
        let log_printer = Some(log_printer);
        Ok(Self { member, launcher, child, log_printer, began: Instant::now(), deaths: 0, restart_at: None })
    }

    async fn wait_until_stopped(&mut self) {
        if timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            tracing::warn!("{} does not stop within {} s; killing it", self.member.name(), STOP_TIMEOUT.as_secs());
            let _ = self.child.kill().await; // it may have ended a moment ago
        }
        self.finish_log().await;
    }

    /// Waits until the log of a node that has ended is printed.
    async fn finish_log(&mut self) {
        if let Some(log_printer) = self.log_printer.take() {
            let _ = timeout(STOP_TIMEOUT, log_printer).await; // a descendant of the node that holds its output open is not waited for
        }
    }

    /// If the node has died, starts it again after a pause, however often that happens. The other nodes go on meanwhile.
    async fn restart_if_dead(&mut self, has_served: bool) -> anyhow::Result<()> {
        if let Some(restart_at) = self.restart_at {
            if Instant::now() >= restart_at {
                let (child, log_printer) = self.launcher.start(&self.member.name())?;
                (self.child, self.log_printer, self.began, self.restart_at) =
                    (child, Some(log_printer), Instant::now(), None);
            }
            return Ok(());
        }
        let Some(status) = self.child.try_wait().context("cannot ask after a node")? else { return Ok(()) };
        self.finish_log().await;
        if self.began.elapsed() > STABLE_AFTER {
            self.deaths = 0;
        }
        // A node that is killed from outside is not at fault, so only other deaths count.
        self.deaths += u32::from(status.signal().is_none());
        self.restart_at = Some(Instant::now() + RESTART_PAUSES.pause_after(self.deaths));
        let name = self.member.name();
        if has_served || self.deaths == 0 {
            mention!("{name} died with {status}; starting it again");
        } else if self.deaths == 1 {
            aside(&format!("{}; trying again", self.why_it_ended(has_served)));
        }
        Ok(())
    }

    /// Whether the node would most likely die of the same cause again.
    fn is_failing(&self, has_served: bool) -> bool {
        self.restart_at.is_some() && self.deaths >= if has_served { DEATHS_MAX } else { 1 }
    }

    fn why_it_ended(&self, has_served: bool) -> String {
        let name = self.member.name();
        if has_served {
            return format!("{name} died {} times in a row; what it said is above", self.deaths);
        }
        let folder = self.launcher.config.parent().unwrap_or(Path::new("")).display();
        format!(
            "{name} cannot start; what it said is above. Should its data be lost, delete {folder}: it is copied to by the other nodes, \
             if there are any"
        )
    }
}

async fn watch_over(nodes: &mut [Node], home: &Home) -> anyhow::Result<()> {
    let Home { data, founded, tls, .. } = home;
    let credentials = tls.as_ref().map(DevCertificates::client).transpose()?.unwrap_or_default();
    let started = Instant::now();
    let mut first_ready = None;
    let mut announced = false;
    loop {
        for node in nodes.iter_mut() {
            node.restart_if_dead(announced).await?;
        }
        if nodes.iter().all(|node| node.is_failing(announced)) {
            bail!("{}", nodes[0].why_it_ended(announced));
        }
        if !announced {
            let connections = Connections::secured(credentials.security());
            let mut ready = Vec::new();
            for node in nodes.iter() {
                if is_ready(&connections, &node.member.client).await {
                    ready.push(node.member.client.clone());
                }
            }
            if !ready.is_empty() {
                first_ready.get_or_insert_with(Instant::now);
            }
            let waited = first_ready.is_some_and(|first| first.elapsed() > ALL_READY_TIMEOUT);
            if let Some(some) = ready.first().filter(|_| waited || ready.len() == nodes.len()) {
                announced = true;
                std::fs::write(founded, "").with_context(|| format!("cannot write {}", founded.display()))?;
                nodes.iter().for_each(|node| node.launcher.prints_all.store(true, Ordering::Relaxed));
                let places = chain::places(some, &credentials).await;
                announce(nodes, places.as_ref(), home, started.elapsed());
            } else if started.elapsed() > READY_TIMEOUT && ready.is_empty() {
                bail!(
                    "none of these nodes is ready after {} s; what they said is above. If nothing in {} is needed any more, delete it to \
                     begin anew",
                    READY_TIMEOUT.as_secs(),
                    data.display()
                );
            }
        }
        sleep(Duration::from_millis(if announced { 100 } else { 20 })).await;
    }
}

/// Prints where the cluster is and what to try. `places` is the place of each node in the chain, if the cluster tells.
fn announce(nodes: &[Node], places: Option<&BTreeMap<u32, &'static str>>, home: &Home, took: Duration) {
    let (scheme, prefix, curl) = match home.tls {
        Some(_) => {
            ("https", "https://", r#"curl --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY""#)
        }
        None => ("http", "", "curl"),
    };
    let endpoints: Vec<_> = nodes.iter().map(|node| format!("{prefix}{}", node.member.client)).collect();
    let endpoints = endpoints.join(",");
    let count = if nodes.len() == 1 { "1 node".to_owned() } else { format!("{} nodes", nodes.len()) };
    mention!("\nQuorate is ready: {count} in {:.1} s\n", took.as_secs_f64());
    for Node { member, .. } in nodes {
        let place = match places.map(|places| places.get(&member.id)) {
            Some(Some(place)) => place,
            Some(None) => "removed: no node of this cluster any more",
            None => "place unknown; if authentication is on, commands need --user",
        };
        mention!("  {}  {scheme}://{}  ({place})", member.name(), member.client);
    }
    let last = nodes.last().expect("a cluster has at least one node");
    let kept = if home.is_ephemeral { "deleted at the end" } else { "kept" };
    mention!("\n  data: {} ({kept})", home.data.display());
    mention!("  console: {scheme}://{}/console/", nodes[0].member.client);
    mention!("\nTry, in another terminal:");
    if let Some(folder) = folder_not_on_path() {
        mention!("  export PATH=$PATH:{}", folder.display());
    }
    for export in home.tls.iter().flat_map(DevCertificates::exports) {
        mention!("  {export}");
    }
    mention!(
        "  export QUORATE_ENDPOINTS={endpoints}
  export ETCDCTL_ENDPOINTS=$QUORATE_ENDPOINTS
  quorate put greeting hello           or  etcdctl put greeting hello
  quorate get greeting                 or  etcdctl get greeting
  quorate watch greeting               prints each change until Ctrl-C
  quorate lock jobs -- sleep 5         runs it while a lock is held; quorate lock list
  quorate status                       who is head, who is tail, how far
  quorate node list                    who is there, as one node knows
  quorate chain show                   who is in the chain, how far each is, what is left of its lease
  {curl} -s {scheme}://{first}/health
  kill -9 {pid}                        {name} dies and comes back; nothing acknowledged is lost

Workflows, with boto3 or the AWS CLI:
  export AWS_ENDPOINT_URL_SFN={scheme}://{first} AWS_DISABLE_HOST_PREFIX_INJECTION=true
  export AWS_ACCESS_KEY_ID=dev AWS_SECRET_ACCESS_KEY=dev AWS_DEFAULT_REGION=us-east-1
  aws stepfunctions list-state-machines    or  quorate workflow --help

Ctrl-C stops the cluster.",
        first = nodes[0].member.client,
        name = last.member.name(),
        pid = last.child.id().unwrap_or_default(),
    );
}

/// The folder of this program, if a shell would not find `quorate` on its path.
fn folder_not_on_path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = std::env::split_paths(&path).any(|folder| folder.join("quorate").is_file());
    let program = std::env::current_exe().ok().filter(|program| !is_found && program.ends_with("quorate"))?;
    program.parent().map(Path::to_path_buf)
}

/// Whether the node at `address` is ready.
async fn is_ready(connections: &Connections, address: &str) -> bool {
    let answer = connections.ask(address, &Method::GET, "/readyz", Bytes::new(), Duration::from_secs(1)).await;
    answer.is_ok_and(|answer| answer.status().is_success())
}

/// Asks a process to stop. It may have ended before, which is fine.
fn ask_to_stop(child: &Child) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let _ = kill_process(pid, Signal::TERM);
    }
}

fn default_data(node_count: u16, port: u16) -> anyhow::Result<PathBuf> {
    let base = std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".local/share")))
        .context("neither XDG_DATA_HOME nor HOME is set: say where the data goes with --data, or use --ephemeral")?;
    let mut name = "dev".to_owned();
    if node_count != NODE_COUNT {
        name += &format!("-{node_count}");
    }
    if port != PORT {
        name += &format!("-port-{port}");
    }
    Ok(base.join("quorate").join(name))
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

/// The gossip key of the cluster that is in `data` from before. Nodes that joined that cluster later have the key, too.
fn existing_key(data: &Path, members: &[MemberConfig]) -> Option<GossipKey> {
    let configs = members.iter().map(|member| data.join(member.name()).join("quorate.toml"));
    configs.filter_map(|path| Config::read(&path).ok()).find_map(|config| config.gossip_keys.first().copied())
}

fn workflows(args: &DevArgs) -> anyhow::Result<WorkflowsConfig> {
    Ok(WorkflowsConfig {
        http_allowed: ["http://127.0.0.1:*", "http://localhost:*"].map(str::to_owned).into(),
        databases: databases::parse(&args.databases)?,
        ..WorkflowsConfig::default()
    })
}

fn write_config(args: &DevArgs, home: &Home, members: &[MemberConfig], me: &MemberConfig) -> anyhow::Result<PathBuf> {
    let Home { data, key, tls, .. } = home;
    let folder = data.join(me.name());
    folder::make_private(&folder).with_context(|| format!("cannot make the folder {}", folder.display()))?;
    let path = folder.join("quorate.toml");
    let before = Config::read(&path).ok().filter(|_| bootstrap::was_told(&folder));
    if let Some(before) = before.filter(|before| before.members != members) {
        let port = before.members[0].client.rsplit_once(':').map_or("", |(_, port)| port);
        bail!(
            "{} holds a cluster of another kind: start it with --nodes {} --port {port}, or name another folder with --data",
            data.display(),
            before.members.len()
        );
    }
    let config = Config {
        cluster: format!("dev-{}", members.len()),
        node: me.id,
        data: folder.clone(),
        client_tls: tls.as_ref().map(DevCertificates::server).unwrap_or_default(),
        gossip_keys: vec![*key],
        peer_tls: PeerTlsConfig { secret: tls.as_ref().map(|_| (*key).into()), ..PeerTlsConfig::default() },
        auto_compaction_mode: args.auto_compaction.auto_compaction_mode,
        auto_compaction_retention: args.auto_compaction.auto_compaction_retention.clone(),
        workflows: workflows(args)?,
        bounds: Bounds { request_timeout_ms: args.patience_ms, ..Bounds::default() },
        members: members.to_vec(),
        ..Config::default()
    };
    config.write(&path)?;
    Ok(path)
}
