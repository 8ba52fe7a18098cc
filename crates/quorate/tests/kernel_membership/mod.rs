//! Membership on real sockets: members in this process, a stranger that sends arbitrary datagrams, and real nodes that are killed, stopped
//! and restarted. Needs ports and processes.

mod keys;
mod lives;
mod nodes;
mod strangers;

use std::path::Path;
use std::time::{Duration, Instant};

use crate::cluster::{PATIENCE, addresses};
use quorate_model::NodeId;
use quorate_node::config::GossipKey;
use quorate_node::config::{Bounds, Config, MemberConfig};
use quorate_node::membership::{KnownNodes, Membership, Standing};
use tempfile::TempDir;
use tokio::time::timeout;

/// The configurations of a cluster whose nodes run only gossip.
struct Plan {
    folder: TempDir,
    members: Vec<MemberConfig>,
    cluster: String,
    keys: Vec<GossipKey>,
}

impl Plan {
    /// `count` nodes, with addresses of their own.
    fn new(count: usize) -> Self {
        let addresses = addresses(2 * count);
        let member = |(at, pair): (usize, &[String])| MemberConfig {
            id: at as u32 + 1,
            name: None,
            client: pair[0].clone(),
            peer: pair[1].clone(),
        };
        let members = addresses.chunks(2).enumerate().map(member).collect();
        let folder = tempfile::tempdir().expect("a temporary folder");
        Self { folder, members, cluster: "members".to_owned(), keys: Vec::new() }
    }

    fn data(&self, node: u32) -> std::path::PathBuf {
        self.folder.path().join(format!("data-{node}"))
    }

    fn peer(&self, node: u32) -> std::net::SocketAddr {
        self.members[node as usize - 1].peer.parse().expect("an address")
    }

    /// Starts member `node`. The member stops when its handle is dropped.
    async fn start(&self, node: u32) -> Membership {
        let config = Config {
            default_keyspace: None,
            chain: None,
            system: None,
            cluster: self.cluster.clone(),
            node,
            data: self.data(node),
            listen_client: None,
            listen_client_urls: Vec::new(),
            advertise_client_urls: Vec::new(),
            etcd_version: None,
            listen_peer: None,
            listen_metrics: Vec::new(),
            insecure: false,
            hosts: Vec::new(),
            client_tls: Default::default(),
            zone: format!("zone-{node}"),
            roles: Default::default(),
            auto_compaction_mode: None,
            auto_compaction_retention: None,
            keyspaces: Default::default(),
            backup: Default::default(),
            workflows: Default::default(),
            gossip_keys: self.keys.clone(),
            peer_tls: Default::default(),
            sites: Vec::new(),
            feature_level_max: None,
            auth: Default::default(),
            bounds: Bounds::default(),
            members: self.members.clone(),
        };
        let started = Instant::now();
        loop {
            match Membership::start(&config, self.peer(node)).await {
                Ok((membership, _)) => return membership,
                // The member's previous epoch holds the port until its thread has ended.
                Err(error) if started.elapsed() < PATIENCE && format!("{error:#}").contains("in use") => {
                    tokio::task::yield_now().await;
                }
                Err(error) => panic!("member {node} does not start: {error:#}"),
            }
        }
    }

    async fn start_all(&self) -> Vec<Membership> {
        let mut members = Vec::new();
        for node in 1..=self.members.len() as u32 {
            members.push(self.start(node).await);
        }
        for member in &members {
            holds(member, "all are alive", |known_nodes| known_nodes.count(Standing::Alive) == self.members.len())
                .await;
        }
        members
    }
}

/// Waits until the nodes that `member` knows satisfy `condition`.
async fn holds(member: &Membership, what: &str, condition: impl Fn(&KnownNodes) -> bool) {
    let mut known_nodes = member.watch();
    let waited = timeout(PATIENCE, known_nodes.wait_for(|known_nodes| condition(known_nodes))).await;
    let is_so = waited.is_ok_and(|changed| changed.is_ok());
    assert!(is_so, "node {} does not come to hold that {what}: {:?}", member.me().0, member.known_nodes());
}

fn stands(known_nodes: &KnownNodes, node: u32) -> Option<Standing> {
    known_nodes.get(NodeId(node)).map(|known| known.standing)
}

fn life(member: &Membership, node: u32) -> u64 {
    member.known_nodes().get(NodeId(node)).map_or(0, |known| known.incarnation.epoch)
}

/// Polls until `condition` holds.
async fn comes_true(what: &str, condition: impl Fn() -> bool) {
    let ended = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < ended, "this does not come true: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn damage(path: &Path) {
    let mut bytes = std::fs::read(path).expect("it is there");
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    std::fs::write(path, bytes).expect("it can be written");
}
