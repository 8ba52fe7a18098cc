//! Keyspaces of every kind move to other nodes while clients write. Afterwards their former nodes are killed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use crate::cluster::{Cluster, Node, PATIENCE, quorate, run, until};
use quorate_etcd_messages::etcdserverpb::PutRequest;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_gateway::v1::{KeyspaceList, KeyspaceRow};
use tonic::transport::Endpoint;

/// Writes one key after the other at a node, until it is stopped.
struct Writer {
    count: Arc<AtomicUsize>,
    stops: Arc<AtomicBool>,
    /// Returns the acknowledged keys and the refused keys.
    thread: JoinHandle<(Vec<String>, Vec<String>)>,
}

impl Writer {
    /// Several writers may use the same node; `lane` keeps their keys apart.
    fn at(node: &Node, lane: usize) -> Self {
        let (count, stops) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let (counted, stopped, id) = (Arc::clone(&count), Arc::clone(&stops), node.id);
        let url = format!("http://{}", node.settings.members[id - 1].0);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let channel = Endpoint::from_shared(url).expect("a URL").timeout(PATIENCE).connect_lazy();
                let (mut kv, mut written, mut refused) = (KvClient::new(channel), Vec::new(), Vec::new());
                while !stopped.load(Ordering::Relaxed) {
                    let key = format!("/k/{id}/{lane}/{}", written.len() + refused.len());
                    let put = PutRequest { key: key.clone().into(), value: "v".into(), ..Default::default() };
                    match kv.put(put).await {
                        Ok(_) => written.push(key),
                        Err(status) => refused.push(format!("{key}: {status}")),
                    }
                    counted.fetch_add(1, Ordering::Relaxed);
                }
                (written, refused)
            })
        });
        Self { count, stops, thread }
    }

    fn writes_on(&self) {
        let enough = self.count.load(Ordering::Relaxed) + 30;
        until("it writes on", || (self.count.load(Ordering::Relaxed) >= enough).then_some(()));
    }

    fn stop(self) -> (Vec<String>, Vec<String>) {
        self.stops.store(true, Ordering::Relaxed);
        self.thread.join().expect("it writes")
    }
}

/// The keyspaces, as a node knows them.
fn rows(node: &Node) -> Vec<KeyspaceRow> {
    let said = quorate(node, &["keyspace", "list", "--output", "json"]);
    serde_json::from_str::<KeyspaceList>(&said).expect("a list").keyspaces
}

/// Waits until the keyspace `k` is on these nodes.
fn is_on(node: &Node, nodes: &[usize]) {
    until(&format!("k is on {nodes:?}"), || {
        let row = rows(node).into_iter().find(|row| row.name == "k")?;
        let held: BTreeSet<_> = row.nodes.iter().map(|node| *node as usize).collect();
        (row.moves_to.is_empty() && held == nodes.iter().copied().collect()).then_some(())
    });
}

fn keys(node: &Node) -> Option<BTreeSet<String>> {
    let (succeeds, said) = run(node, &["get", "--prefix", "/k/"]);
    succeeds.then(|| said.lines().step_by(2).map(str::to_owned).collect())
}

fn listed(nodes: &[usize]) -> String {
    nodes.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

/// Moves a keyspace while clients write at nodes 3 and 5. One of the target nodes is killed and restarted meanwhile.
async fn moves(kind: &str, from: &[usize], to: &[usize]) {
    let mut cluster = Cluster::started(&format!("moving-{kind}"), 5, "").await;
    let create = ["keyspace", "create", "k", "--prefix", "/k/", "--replication", kind, "--on", &listed(from)];
    quorate(&cluster.nodes[0], &create);
    until("it can be written to", || run(&cluster.nodes[4], &["put", "/k/first", "v"]).0.then_some(()));
    let writers = [Writer::at(&cluster.nodes[2], 0), Writer::at(&cluster.nodes[4], 0)];
    writers.iter().for_each(Writer::writes_on);

    quorate(&cluster.nodes[1], &["keyspace", "move", "k", "--on", &listed(to)]);
    cluster.nodes[3].kill();
    cluster.nodes[3].start();
    is_on(&cluster.nodes[2], to);
    writers.iter().for_each(Writer::writes_on);
    let mut written = BTreeSet::from(["/k/first".to_owned()]);
    for writer in writers {
        let (acknowledged, refused) = writer.stop();
        // A node that joins or leaves a chain may not learn the outcome of a write in flight.
        let is_known = |refused: &&String| kind != "chain" || !refused.contains("request timed out");
        assert_eq!(refused.iter().filter(is_known).collect::<Vec<_>>(), [""; 0], "a write is late at most");
        written.extend(acknowledged);
    }

    for node in from.iter().filter(|node| !to.contains(node)) {
        cluster.nodes[node - 1].kill();
    }
    for node in &cluster.nodes[2..] {
        until(&format!("all is there at node {}", node.id), || keys(node)?.is_superset(&written).then_some(()));
    }
    until("it is written to", || run(&cluster.nodes[4], &["put", "/k/last", "v"]).0.then_some(()));

    // The new nodes need none of the former ones to start again.
    cluster.nodes[2..].iter_mut().for_each(Node::kill);
    cluster.nodes[2..].iter_mut().for_each(Node::start);
    until("all is there after a restart", || keys(&cluster.nodes[4])?.is_superset(&written).then_some(()));
}

#[tokio::test]
async fn a_chain_moves_while_it_is_written_to() {
    moves("chain", &[1, 2, 3], &[3, 4, 5]).await;
}

#[tokio::test]
async fn registers_move_while_they_are_written_to() {
    moves("quorum", &[1, 2, 3], &[3, 4, 5]).await;
}

#[tokio::test]
async fn a_consensus_keyspace_moves_while_it_is_written_to() {
    moves("consensus", &[1, 2, 3], &[3, 4, 5]).await;
}

#[tokio::test]
async fn a_gossip_store_moves_while_it_is_written_to() {
    moves("gossip", &[1, 2, 3], &[3, 4, 5]).await;
}

#[tokio::test]
async fn newcomers_to_a_gossip_store_do_not_fill_each_other_with_nothing() {
    let cluster = Cluster::started("gossip-newcomers", 5, "").await;
    let first = &cluster.nodes[0];
    quorate(first, &["keyspace", "create", "k", "--prefix", "/k/", "--replication", "gossip", "--on", "1"]);
    until("it can be written to", || run(first, &["put", "/k/first", "v"]).0.then_some(()));
    quorate(first, &["keyspace", "move", "k", "--on", "2,3,4,5"]);
    until("it has moved", || {
        for node in &cluster.nodes[1..] {
            assert!(keys(node).is_none_or(|keys| keys.contains("/k/first")), "node {} answers with nothing", node.id);
        }
        rows(first).iter().any(|row| row.name == "k" && row.moves_to.is_empty()).then_some(())
    });
}

#[tokio::test]
async fn a_keyspace_on_one_node_moves_to_another_while_it_is_written_to() {
    moves("local", &[1], &[4]).await;
}

/// Kills the nodes of a keyspace one after the other, while clients write at a node that does not hold the keyspace.
async fn outlives_its_nodes(kind: &str, bounds: &str) {
    let mut cluster = Cluster::started(&format!("relay-{kind}"), 4, bounds).await;
    quorate(&cluster.nodes[0], &["keyspace", "create", "k", "--prefix", "/k/", "--replication", kind, "--on", "1,2,3"]);
    until("it can be written to", || run(&cluster.nodes[3], &["put", "/k/first", "v"]).0.then_some(()));
    let writers: [_; 4] = std::array::from_fn(|lane| Writer::at(&cluster.nodes[3], lane));
    for killed in &mut cluster.nodes[..3] {
        writers.iter().for_each(Writer::writes_on);
        killed.kill();
        writers.iter().for_each(Writer::writes_on);
        killed.start();
        killed.serves().await;
    }
    for writer in writers {
        assert_eq!(writer.stop().1, [""; 0], "a write is late at most");
    }
    let said = quorate(&cluster.nodes[3], &["get", "--prefix", "/k/", "--output", "json"]);
    let all: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let is_twice = |kv: &&serde_json::Value| kv["version"] != "1";
    let twice: Vec<_> = all["kvs"].as_array().expect("keys").iter().filter(is_twice).collect();
    assert!(twice.is_empty(), "each was written once: {twice:?}");
}

#[tokio::test]
async fn forwarded_writes_survive_the_crash_of_each_node_of_a_chain() {
    outlives_its_nodes("chain", "").await;
}

#[tokio::test]
async fn forwarded_writes_survive_the_crash_of_each_node_of_a_consensus_keyspace() {
    outlives_its_nodes("consensus", "read_rounds = true\n").await;
}

/// Keyspaces of every kind move away from a removed node. A node keeps a keyspace only if no other node can take over.
#[tokio::test]
async fn a_removed_node_hands_its_keyspaces_to_other_nodes() {
    let mut cluster = Cluster::started("removed", 4, "").await;
    let kinds = [("consensus", "1,2,3"), ("quorum", "1,2,3"), ("gossip", "1,2,3"), ("local", "1")];
    for (kind, on) in kinds {
        let prefix = format!("/{kind}/");
        let create = ["keyspace", "create", kind, "--prefix", &prefix, "--replication", kind, "--on", on];
        quorate(&cluster.nodes[0], &create);
        until("it can be written to", || run(&cluster.nodes[3], &["put", &prefix, kind]).0.then_some(()));
    }
    quorate(&cluster.nodes[1], &["node", "remove", "1"]);
    until("node 1 has nothing any more", || {
        let rows = rows(&cluster.nodes[1]);
        rows.iter().all(|row| row.moves_to.is_empty() && !row.nodes.contains(&1)).then_some(())
    });
    cluster.nodes[0].kill();
    for (kind, _) in kinds {
        until("what it had is there", || {
            run(&cluster.nodes[1], &["get", &format!("/{kind}/")])
                .1
                .lines()
                .nth(1)
                .filter(|value| *value == kind)
                .map(drop)
        });
    }
    let (succeeds, said) = run(&cluster.nodes[1], &["node", "drain", "2"]);
    assert!(!succeeds && said.contains("no other node could take over: consensus, quorum, gossip"), "{said}");
}
