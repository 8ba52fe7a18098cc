//! Hashed keyspaces as a user creates them: the keys are spread over shards, and clients use them as one keyspace.

use std::process::Stdio;
use std::time::Duration;

use crate::cluster::{Cluster, Node, PATIENCE, program, quorate, run, until};
use futures_util::future::join_all;
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_client::KvClient};
use quorate_gateway::v1::KeyspaceList;

/// The output of a command, retried until the node serves the keyspace. A busy node may drop out of its chain for a moment.
fn said(node: &Node, arguments: &[&str]) -> Vec<String> {
    until(&format!("node {} answers {arguments:?}", node.id), || {
        let (succeeds, said) = run(node, arguments);
        succeeds.then(|| said.lines().map(str::to_owned).collect())
    })
}

fn refused(node: &Node, arguments: &[&str], why: &str) {
    let (succeeds, said) = run(node, arguments);
    assert!(!succeeds && said.contains(why), "{arguments:?}: {said}");
}

/// The keys of one day, in order.
fn day() -> Vec<String> {
    (10..50).map(|name| format!("/logs/2026-12-17/{name}")).collect()
}

#[tokio::test]
async fn the_keys_of_a_hashed_keyspace_are_in_all_shards_and_read_in_order_at_any_node() {
    let mut cluster = Cluster::started("hashed", 3, "").await;
    let create = ["keyspace", "create", "logs", "--prefix", "/logs/", "--layout", "hashed", "--shards", "4"];
    quorate(&cluster.nodes[0], &create);
    // A node that learns of the keyspace late also reads from all shards.
    assert_eq!(said(&cluster.nodes[1], &["get", "--prefix", "/logs/"]), [""; 0]);
    for (key, node) in day().iter().zip(cluster.nodes.iter().cycle()) {
        said(node, &["put", key, &node.id.to_string()]);
    }
    let list = quorate(&cluster.nodes[2], &["keyspace", "show", "logs", "--output", "json"]);
    let list: KeyspaceList = serde_json::from_str(&list).expect("a list");
    let names: Vec<_> = list.keyspaces.iter().map(|row| &*row.name).collect();
    assert_eq!(names, ["logs:0", "logs:1", "logs:2", "logs:3"]);
    let revisions: Vec<_> = list.keyspaces.iter().map(|row| row.revision.expect("it is here")).collect();
    assert!(revisions.iter().all(|revision| *revision > 1), "each shard has some of the day: {revisions:?}");

    let all = ["get", "--prefix", "/logs/", "--keys-only"];
    for node in &cluster.nodes {
        assert_eq!(said(node, &all), day(), "node {}", node.id);
        assert_eq!(said(node, &[&all[..], &["--limit", "7"]].concat()), day()[..7]);
        assert_eq!(said(node, &["get", "--prefix", "/logs/", "--count-only"]), ["40"]);
    }
    let mut paged = Vec::new();
    let mut next = Some("/v1/kv?prefix=/logs/&limit=15".to_owned());
    while let Some(path) = next {
        let page = cluster.nodes[0].page(&path).expect("a page");
        let (_, body) = page.split_once("\r\n\r\n").expect("a body");
        let body: serde_json::Value = serde_json::from_str(body).expect("JSON");
        paged.extend(body["keys"].as_array().expect("keys").iter().map(|key| key["key"].as_str().map(str::to_owned)));
        next = body["next"].as_str().map(str::to_owned);
    }
    assert_eq!(paged.into_iter().flatten().collect::<Vec<_>>(), day(), "page by page");

    let node = &cluster.nodes[0];
    refused(node, &["watch", "--prefix", "/logs/"], "keyspace logs is hashed");
    refused(node, &["get", "--prefix", "/logs/", "--rev", "2"], "without a revision");
    refused(node, &["get", "--prefix", "/", "--rev", "2"], "in several keyspaces, default and logs");
    refused(node, &["keyspace", "compact", "logs", "2"], "name logs:0 or logs:1");
    refused(node, &["keyspace", "create", "in", "--prefix", "/logs/in/"], "cannot give some away");
    refused(node, &["keyspace", "create", "no", "--prefix", "/no/", "--shards", "2"], "layout `hashed`");
    let put = |key: &String| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: key.clone().into(),
            ..Default::default()
        })),
    };
    let txn = pb::TxnRequest { success: day().iter().map(put).collect(), ..Default::default() };
    node.kv().await.txn(txn).await.expect("all shards change at once");
    quorate(node, &["txn", "--if", "version(/logs/one) = 0", "--then", "put /logs/one 1"]);
    quorate(node, &["keyspace", "compact", "logs:0", "2"]);

    assert_eq!(said(node, &["del", "--prefix", "/logs/2026-12-17/1"]), ["10"]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    let left = [&day()[10..], &["/logs/one".to_owned()]].concat();
    for node in &cluster.nodes {
        assert_eq!(said(node, &all), left, "node {} after all were down", node.id);
    }
    quorate(&cluster.nodes[1], &["keyspace", "delete", "logs", "--yes"]);
    assert_eq!(said(&cluster.nodes[1], &all), [""; 0], "the default keyspace never had any of them");
}

#[tokio::test]
async fn requests_for_shards_on_other_nodes_are_forwarded() {
    let cluster = Cluster::started("apart", 3, "").await;
    let create = ["keyspace", "create", "k", "--prefix", "/k/", "--replication", "local", "--layout", "hashed"];
    quorate(&cluster.nodes[0], &[&create[..], &["--shards", "3"]].concat());
    let keys: Vec<_> = (10..30).map(|name| format!("/k/{name}")).collect();
    for (key, node) in keys.iter().zip(cluster.nodes.iter().cycle()) {
        said(node, &["put", key, "v"]);
    }
    for node in &cluster.nodes {
        assert_eq!(said(node, &["get", "--prefix", "/k/", "--keys-only"]), keys, "node {}", node.id);
    }
    assert_eq!(said(&cluster.nodes[1], &["del", "--prefix", "/k/"]), ["20"]);
    assert_eq!(said(&cluster.nodes[2], &["get", "--prefix", "/k/", "--count-only"]), ["0"]);
}

#[tokio::test]
async fn internal_requests_are_refused_on_the_client_port() {
    let cluster = Cluster::started("private", 1, "").await;
    let node = &cluster.nodes[0];
    quorate(node, &["keyspace", "create", "k", "--prefix", "/k/", "--layout", "hashed", "--shards", "2"]);
    said(node, &["put", "/k/a", "v"]);
    let address = format!("http://{}", node.settings.members[0].0);
    let channel = tonic::transport::Endpoint::from_shared(address).expect("an address").connect_lazy();
    let mut kv = KvClient::new(channel);
    let mut request = tonic::Request::new(pb::RangeRequest { key: "/k/a".into(), ..Default::default() });
    request.metadata_mut().insert("quorate-passed-on", 1.into());
    let refusal = kv.range(request).await.expect_err("it is refused");
    assert!(refusal.message().contains("nodes forward requests on their own port"), "{refusal}");
}

/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(20);

/// A client that writes one key repeatedly. Each value is the version that the write creates.
struct Writer {
    key: String,
    last: i64,
    revision: i64,
}

impl Writer {
    /// Writes the next value, whatever fails meanwhile, and reads it at another node.
    async fn step(&mut self, nodes: &[Node], mut turn: usize) {
        let next = self.last + 1;
        loop {
            turn += 1;
            // A write that failed may still have been applied. Then the condition of the retry fails, and the read shows the value.
            match nodes[turn % nodes.len()].kv().await.txn(self.write()).await {
                Ok(_) => break,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
        let range = pb::RangeRequest { key: self.key.clone().into(), ..Default::default() };
        let found = loop {
            turn += 1;
            match nodes[turn % nodes.len()].kv().await.range(range.clone()).await {
                Ok(found) => break found.into_inner().kvs,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        };
        let Self { key, revision, .. } = &*self;
        let kv = found.first().unwrap_or_else(|| panic!("{key} is gone"));
        assert_eq!((&*kv.value, kv.version), (next.to_string().as_bytes(), next), "{key} is as it was written last");
        assert!(kv.mod_revision > *revision, "{key} is at revision {}, after {revision}", kv.mod_revision);
        (self.last, self.revision) = (next, kv.mod_revision);
    }

    /// Writes the next value if the last one is there.
    fn write(&self) -> pb::TxnRequest {
        let compare = pb::Compare {
            key: self.key.clone().into(),
            target_union: Some(pb::compare::TargetUnion::Version(self.last)),
            ..Default::default() // the default comparison is equality
        };
        let value = (self.last + 1).to_string().into();
        let put = pb::PutRequest { key: self.key.clone().into(), value, ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
        pb::TxnRequest { compare: vec![compare], success, ..Default::default() }
    }
}

/// Lets each writer write, and then reads all keys at once.
async fn load(writers: &mut [Writer], nodes: &[Node], turn: usize) {
    let steps = join_all(writers.iter_mut().map(|writer| writer.step(nodes, turn)));
    tokio::time::timeout(PATIENCE, steps).await.expect("each write is done in time");
    let all = pb::RangeRequest { key: "/logs/".into(), range_end: "/logs0".into(), ..Default::default() };
    if let Ok(found) = nodes[turn % nodes.len()].kv().await.range(all).await {
        let found: Vec<_> = found.into_inner().kvs.into_iter().map(|kv| (kv.key, kv.version)).collect();
        let there: Vec<_> = writers.iter().map(|writer| (writer.key.clone().into(), writer.last)).collect();
        assert_eq!(found, there, "each key is there once, as it was written last");
    }
}

/// The number of shards goes up and down under load, while the node that moves the keys is killed.
#[tokio::test]
async fn the_number_of_shards_changes_under_load_and_no_write_is_lost() {
    const TURNS_DOWN: usize = 3;
    let mut cluster = Cluster::started("resharded", 3, "").await;
    let create = ["keyspace", "create", "logs", "--prefix", "/logs/", "--layout", "hashed", "--shards", "2"];
    quorate(&cluster.nodes[2], &create);
    let writer = |name| Writer { key: format!("/logs/{name}"), last: 0, revision: 0 };
    let mut writers: Vec<_> = (10..40).map(writer).collect();
    let mut turn = 0;
    for (shards, is_killed) in [(5, false), (3, true), (4, true)] {
        let mut killed_at = None;
        let (wish, done) = (shards.to_string(), format!("has {shards} shards now"));
        loop {
            let mut wish = program(&cluster.nodes[2], &["keyspace", "reshard", "logs", "--shards", &wish]);
            let mut wished = wish.stdout(Stdio::piped()).spawn().expect("the program starts");
            while wished.try_wait().expect("it is ours").is_none() {
                turn += 1;
                load(&mut writers, &cluster.nodes, turn).await;
                match killed_at {
                    None if is_killed => {
                        cluster.nodes[0].kill(); // it heads the first shard, and so moves the keys
                        killed_at = Some(turn);
                    }
                    Some(at) if turn == at + TURNS_DOWN => cluster.nodes[0].start(),
                    _ => {}
                }
            }
            let output = wished.wait_with_output().expect("it has ended");
            if String::from_utf8_lossy(&output.stdout).contains(&done) {
                break;
            }
        }
        if killed_at.is_some_and(|at| turn < at + TURNS_DOWN) {
            cluster.nodes[0].start();
        }
        load(&mut writers, &cluster.nodes, turn).await;
        let list = said(&cluster.nodes[2], &["keyspace", "show", "logs", "--output", "json"]);
        let list: KeyspaceList = serde_json::from_str(&list[0]).expect("a list");
        let counts: Vec<_> = list.keyspaces.iter().map(|row| row.shard.map(|shard| shard.count)).collect();
        assert_eq!(counts, vec![Some(shards); shards as usize]);
        until("each key is held by one shard alone", || {
            let page = cluster.nodes[2].page("/metrics")?;
            let held = page.lines().filter_map(|line| line.strip_prefix("quorate_keyspace_keys{keyspace=\"logs:"));
            let held = held.filter_map(|line| line.split_once(' ')?.1.parse::<usize>().ok());
            (held.sum::<usize>() == writers.len()).then_some(())
        });
    }
}
