//! Founds, supervises, waits for and replaces the nodes of the lab.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_gateway::v1::ChainList;
use quorate_node::config::GossipKey;
use quorate_node::config::{Bounds, Config, MemberConfig};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::disk;
use super::faults::Fault;
use super::network::Network;
use super::node::Node;
use super::shell::read;
use crate::history::Run;

/// The number of nodes at any time.
pub const NODE_COUNT: u32 = 5;
/// The number of nodes in a whole run: each founder is replaced once.
pub const NODE_COUNT_ALL: u32 = 2 * NODE_COUNT;
/// How long the cluster may take to become whole on a busy machine: a join copies the whole store.
const WHOLE_WITHIN: Duration = Duration::from_secs(120);
/// The pause between two polls of the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The first port that a cluster on loopback tries. It is below the ephemeral range.
const PORTS_FROM: u16 = 12_000;

/// The lab's nodes, network and folder. They are torn down in the order of the fields.
pub struct Lab {
    /// All current and future nodes, by number.
    pub nodes: Vec<Node>,
    /// The network, unless all nodes are on loopback.
    pub network: Option<Network>,
    /// Chooses the next victim and the duration of its fault.
    pub chance: ChaCha8Rng,
    /// The state that the clients share.
    pub run: Option<Arc<Run>>,
    /// Which nodes are part of the cluster.
    pub here: BTreeSet<u32>,
    /// Descriptions of the nodes that exited on their own since the current fault began.
    pub ended: Vec<String>,
    program: PathBuf,
    home: TempDir,
}

impl Lab {
    /// Prepares networks and disks, and starts no node yet.
    ///
    /// # Errors
    /// When they cannot be made.
    pub async fn build(program: PathBuf, chance: ChaCha8Rng) -> anyhow::Result<Self> {
        let home = tempfile::Builder::new().prefix("quorate-lab-").tempdir().context("no temporary folder")?;
        let is_root = rustix::process::geteuid().is_root();
        let network = if is_root { Some(Network::build(NODE_COUNT_ALL).await?) } else { None };
        let mut ports = free_ports()?;
        let mut nodes = Vec::new();
        for number in 1..=NODE_COUNT_ALL {
            let addresses = match &network {
                Some(network) => [2379, 2380].map(|port| format!("{}:{port}", network.address(number))),
                None => [(); 2].map(|()| format!("127.0.0.1:{}", ports.next().unwrap_or_default())),
            };
            let space = network.as_ref().map(|network| network.space(number));
            nodes.push(Node::new(home.path(), number, addresses, space));
        }
        let here = (1..=NODE_COUNT).collect();
        Ok(Self { nodes, network, chance, run: None, here, ended: Vec::new(), program, home })
    }

    /// Where the cluster runs, for the report.
    pub fn place(&self) -> &'static str {
        if self.network.is_some() { "network namespaces" } else { "loopback" }
    }

    /// The faults that this machine cannot inject, with the reasons.
    pub fn left_out(&self) -> Vec<String> {
        let why = if self.network.is_some() { "this system cannot slow a disk" } else { "it needs root" };
        Fault::ALL.iter().filter(|fault| !self.can(**fault)).map(|fault| format!("{}: {why}", fault.name())).collect()
    }

    /// The faults that this machine can inject.
    pub fn possible(&self) -> Vec<Fault> {
        Fault::ALL.iter().copied().filter(|fault| self.can(*fault)).collect()
    }

    fn can(&self, fault: Fault) -> bool {
        (self.network.is_some() || !fault.needs_root()) && (fault != Fault::SlowDisk || disk::can_be_slow())
    }

    /// The client addresses of all current and future nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Node `number`.
    pub fn node(&mut self, number: u32) -> &mut Node {
        &mut self.nodes[number as usize - 1]
    }

    /// Founds the cluster and waits until it is whole.
    ///
    /// # Errors
    /// When the cluster does not become whole.
    pub async fn found(&mut self) -> anyhow::Result<()> {
        let members = self.nodes[..NODE_COUNT as usize].iter().map(|node| MemberConfig {
            id: node.number,
            name: None,
            client: node.client.clone(),
            peer: node.peer.clone(),
        });
        let members: Vec<_> = members.collect();
        let key = GossipKey::drawn();
        for at in 0..NODE_COUNT as usize {
            self.prepare(at).await?;
            let node = &self.nodes[at];
            std::fs::create_dir_all(&node.data)?;
            let config = Config {
                cluster: "lab".into(),
                node: node.number,
                data: node.data.clone(),
                listen_client: None,
                listen_peer: None,
                listen_metrics: Vec::new(),
                insecure: false,
                hosts: Vec::new(),
                client_tls: Default::default(),
                zone: String::new(),
                roles: None,
                feature_level_max: None,
                auth: Default::default(),
                auto_compaction_mode: None,
                auto_compaction_retention: None,
                keyspaces: Default::default(),
                backup: Default::default(),
                workflows: Default::default(),
                sites: Vec::new(),
                gossip_keys: vec![key],
                peer_tls: Default::default(),
                bounds: Bounds::default(),
                default_keyspace: None,
                chain: None,
                system: None,
                members: members.clone(),
            };
            config.write(&node.config)?;
        }
        for node in &mut self.nodes[..NODE_COUNT as usize] {
            node.start(&self.program)?;
        }
        self.whole().await
    }

    async fn prepare(&mut self, at: usize) -> anyhow::Result<()> {
        match self.network {
            Some(_) => self.nodes[at].mount().await,
            None => Ok(()),
        }
    }

    /// Gives the lab the state that the clients share.
    pub fn takes(&mut self, run: Arc<Run>) {
        self.run = Some(run);
    }

    /// Starts a node.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn start(&mut self, number: u32) -> anyhow::Result<()> {
        self.nodes[number as usize - 1].start(&self.program)
    }

    /// Waits for `lasts`, and meanwhile restarts nodes that exit.
    ///
    /// # Errors
    /// When a node cannot be checked or restarted.
    pub async fn hold(&mut self, lasts: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + lasts;
        while Instant::now() < until {
            self.look_after()?;
            sleep(LOOK_EVERY.min(until.saturating_duration_since(Instant::now()))).await;
        }
        Ok(())
    }

    /// Restarts the nodes that exited on their own.
    ///
    /// # Errors
    /// When a node cannot be started.
    pub fn look_after(&mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            if let Some(status) = node.has_ended()? {
                let end = format!("node {} ended with {status}: {}", node.number, node.last_words());
                if self.ended.last() != Some(&end) {
                    self.ended.push(end); // a node with a full disk exits again at each start
                }
                node.start(&self.program)?;
            }
        }
        Ok(())
    }

    /// Waits until the cluster is whole: all nodes are members, and each says so and serves.
    ///
    /// # Errors
    /// When the cluster is not whole after [`WHOLE_WITHIN`]. The error says what is missing.
    pub async fn whole(&mut self) -> anyhow::Result<()> {
        let until = Instant::now() + WHOLE_WITHIN;
        loop {
            self.look_after()?;
            let Some(missing) = self.missing().await else { return Ok(()) };
            if Instant::now() > until {
                bail!("not whole after {} s: {missing}", WHOLE_WITHIN.as_secs());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn missing(&self) -> Option<String> {
        for node in self.nodes.iter().filter(|node| self.here.contains(&node.number)) {
            let list = node.chains().await;
            if let Some(missing) = list.map_or_else(|| Some("does not answer".into()), |list| lacks(&list, &self.here))
            {
                return Some(format!("node {} {missing}", node.number));
            }
        }
        None
    }

    /// The chains according to the first node that answers.
    ///
    /// # Errors
    /// When none answers.
    pub async fn chains(&self) -> anyhow::Result<ChainList> {
        for node in self.nodes.iter().filter(|node| self.here.contains(&node.number)) {
            if let Some(list) = node.chains().await {
                return Ok(list);
            }
        }
        bail!("no node answers")
    }

    /// Lets a new node take the place of `old`, as a user does it.
    ///
    /// # Errors
    /// When a command fails or the cluster does not become whole.
    pub async fn replace(&mut self, old: u32, drains: bool) -> anyhow::Result<u32> {
        let new = old + NODE_COUNT;
        let at = new as usize - 1;
        self.prepare(at).await?;
        let [first, node] = [&self.nodes[old as usize - 1], &self.nodes[at]];
        let (data, client, peer, keys) = (node.data.display(), &node.client, &node.peer, first.config.display());
        let join = format!("join --data {data} --client {client} --peer {peer} --gossip-keys-from {keys}");
        let said = self.quorate(&join).await?;
        let given = serde_json::from_str::<serde_json::Value>(&said)?["node"].as_u64();
        if given != Some(u64::from(new)) {
            bail!("node {new} was to join, and was given another number: {said}");
        }
        self.start(new)?;
        self.here.insert(new);
        self.set_here(new, true);
        if drains {
            self.quorate(&format!("drain {old}")).await?;
        } else {
            self.quorate(&format!("remove {old}")).await?;
        }
        self.here.remove(&old);
        self.whole().await?;
        if drains {
            self.quorate(&format!("remove {old}")).await?;
            self.whole().await?;
        }
        self.set_here(old, false);
        self.node(old).stop().await?;
        Ok(new)
    }

    fn set_here(&self, number: u32, here: bool) {
        if let Some(run) = &self.run {
            run.set_here(number as usize - 1, here);
        }
    }

    async fn quorate(&self, words: &str) -> anyhow::Result<String> {
        let here = self.nodes.iter().filter(|node| self.here.contains(&node.number));
        let endpoints: Vec<_> = here.map(|node| node.client.as_str()).collect();
        read(&format!("{} node {words} --output json --endpoints {}", self.program.display(), endpoints.join(",")))
            .await
    }

    /// The last log line of each node.
    pub fn last_words(&self) -> String {
        let here = self.nodes.iter().filter(|node| self.here.contains(&node.number));
        here.map(|node| format!("node {} said last: {}\n", node.number, node.last_words())).collect()
    }

    /// Saves each node's `/v1/chains` and `/metrics` next to its log.
    pub async fn take_down_pages(&self) {
        for node in self.nodes.iter().filter(|node| node.runs()) {
            for (name, path) in [("chains", "/v1/chains"), ("metrics", "/metrics")] {
                let page = node.page(path).await.unwrap_or_else(|| "no answer".into());
                // The page only helps with debugging; if it cannot be written, the logs remain.
                let _ = std::fs::write(self.home.path().join(format!("node-{}.{name}", node.number)), page);
            }
        }
    }

    /// Keeps the nodes' logs after the lab is dropped, and returns their folder.
    pub fn keep(&mut self) -> PathBuf {
        self.home.disable_cleanup(true);
        self.home.path().to_owned()
    }
}

/// How a node's `list` differs from a whole cluster of the nodes `here`, if it does.
fn lacks(list: &ChainList, here: &BTreeSet<u32>) -> Option<String> {
    let Some(chain) = list.chains.first() else { return Some("knows of no chain".into()) };
    let members: BTreeSet<_> = chain.members.iter().map(|member| member.node).collect();
    if members != *here {
        return Some(format!("knows the members {members:?}, wanted are {here:?}"));
    }
    // A draining node stays registered, and may still vote, until it is removed.
    let drains: BTreeSet<_> = list.nodes.iter().filter(|row| row.wanted == "draining").map(|row| row.node).collect();
    let registered = list.nodes.iter().map(|row| row.node);
    let strangers: BTreeSet<_> = registered.chain(list.system.iter().copied()).collect();
    if let Some(stranger) = strangers.iter().find(|node| !here.contains(node) && !drains.contains(node)) {
        return Some(format!("knows node {stranger}, wanted are {here:?}"));
    }
    let own = &chain.own;
    let serves = own.serving && own.lease_ms > 0 && chain.joiner.is_none();
    (!serves).then(|| format!("does not serve: {own:?}, joiner {:?}", chain.joiner))
}

/// Ports on loopback that nobody listens on.
fn free_ports() -> anyhow::Result<impl Iterator<Item = u16>> {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let free: Vec<u16> = (PORTS_FROM..PORTS_FROM + 4_000).filter(is_free).take(2 * NODE_COUNT_ALL as usize).collect();
    anyhow::ensure!(free.len() == 2 * NODE_COUNT_ALL as usize, "too few ports are free from {PORTS_FROM} on");
    Ok(free.into_iter())
}
