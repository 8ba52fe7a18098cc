//! What a node does without being asked: it compacts, forgets operation ids, keeps its quota, and counts the runs of its store.
//! It follows the settings of the cluster in that, whatever its own file says.

use std::fs;

use crate::cluster::{Cluster, Node, exchange, quorate, run, until};
use crate::kernel_members::members;

/// A period that is longer than a keyspace stays awake after a request, and the number of wakes within which it must have an effect.
const PERIOD: &str = "\"12s\"";
const WAKES_MAX: usize = 6;

async fn compacting(retention: &str) -> Cluster {
    let mut cluster = Cluster::new("compacting", 1, "");
    cluster.nodes[0].settings.listen = format!("auto_compaction_retention = {retention}");
    cluster.nodes[0].start();
    cluster.nodes[0].serves().await;
    cluster
}

fn is_compacted(node: &Node, key: &str) -> bool {
    run(node, &["get", key, "--rev", "2"]).1.contains("compacted")
}

/// Creates a keyspace for `/k/` with some versions. Then lets it sleep before each call of `is_done`, which wakes it.
fn comes_true_between_sleeps(cluster: &Cluster, mut is_done: impl FnMut(&Node) -> bool) {
    let node = &cluster.nodes[0];
    quorate(node, &["keyspace", "create", "k", "--prefix", "/k/"]);
    for value in ["1", "2", "3"] {
        until("a put", || run(node, &["put", "/k/a", value]).0.then_some(()));
    }
    let after_sleep = |_| {
        until("the keyspace sleeps", || (!cluster.nodes.iter().any(runs_keyspace)).then_some(()));
        is_done(node)
    };
    assert!((0..WAKES_MAX).any(after_sleep), "the period begins again at each wake");
}

fn runs_keyspace(node: &Node) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid().as_raw_nonzero())).expect("the node runs");
    threads.flatten().any(|thread| fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"keyspace-1\n"))
}

#[tokio::test]
async fn a_running_node_forgets_old_versions() {
    let cluster = compacting("\"1s\"").await;
    let node = &cluster.nodes[0];
    for value in ["1", "2", "3"] {
        quorate(node, &["put", "a", value]);
    }
    until("the first version is gone", || is_compacted(node, "a").then_some(()));
    assert_eq!(quorate(node, &["get", "a"]), "a\n3\n");
}

#[tokio::test]
async fn a_keyspace_that_mostly_sleeps_is_compacted() {
    comes_true_between_sleeps(&compacting(PERIOD).await, |node| is_compacted(node, "/k/a"));
}

#[tokio::test]
async fn a_keyspace_that_mostly_sleeps_forgets_operation_ids() {
    let cluster = Cluster::started("forgetting", 1, &format!("idempotency_ttl_ms = {PERIOD}")).await;
    let put = b"PUT /v1/kv/%2Fk%2Fb HTTP/1.1\r\nHost: test\r\nIdempotency-Key: 7\r\nContent-Length: 1\r\nConnection: close\r\n\r\n1";
    let mut applied_count = 0;
    comes_true_between_sleeps(&cluster, |node| {
        quorate(node, &["del", "/k/b"]);
        exchange(&node.settings.members[0].0, put).expect("an answer");
        applied_count += usize::from(quorate(node, &["get", "/k/b"]) == "/k/b\n1\n");
        applied_count == 2
    });
}

#[tokio::test]
async fn a_metric_counts_the_runs_of_the_store() {
    let cluster = Cluster::started("runs", 1, "checkpoint_bytes = 200000").await;
    let node = &cluster.nodes[0];
    assert!(node.counter("quorate_store_runs") < 2);
    until("checkpoints add runs", || {
        quorate(node, &["put", "a", &"x".repeat(50_000)]);
        (node.counter("quorate_store_runs") >= 2).then_some(())
    });
}

fn shows(node: &Node, words: &[&str]) {
    until(&format!("the settings have {words:?}"), || {
        let (_, said) = run(node, &["settings", "show"]);
        said.lines().any(|line| line.split_whitespace().eq(words.iter().copied())).then_some(())
    });
}

/// Writes new keys below `prefix` until the quota refuses one, which must be long before 100 are written.
fn fills_up(node: &Node, prefix: &str) {
    let (value, mut written) = ("v".repeat(50_000), 0);
    until(&format!("{prefix} is full"), || {
        let (succeeds, said) = run(node, &["put", &format!("{prefix}{written}"), &value]);
        written += usize::from(succeeds);
        assert!(written < 100, "{prefix} has no quota");
        said.contains("space exceeded").then_some(())
    });
}

#[tokio::test]
async fn a_joined_node_compacts_and_keeps_the_quota_as_the_head() {
    let mut cluster = Cluster::new("joined", 2, "quota_bytes = 200000");
    let [founder, joined] = &mut cluster.nodes[..] else { unreachable!("there are two") };
    let (client, peer) = founder.settings.members.pop().expect("two members");
    founder.settings.listen = "auto_compaction_retention = \"200ms\"".to_owned();
    founder.start();
    founder.serves().await;
    shows(founder, &["quota_bytes", "*", "200000", "files"]);
    let data = joined.settings.data.clone();
    let folder = data.to_str().expect("a path of letters");
    quorate(founder, &["node", "join", "--data", folder, "--client", &client, "--peer", &peer]);
    joined.start_with(&fs::read_to_string(data.join("quorate.toml")).expect("it was written"));
    quorate(founder, &["chain", "resize", "2"]);
    members(joined, &[1, 2]);
    quorate(joined, &["chain", "lead", "2"]);
    members(joined, &[2, 1]);
    let first = joined.put("a", "1").await.expect("a put").to_string();
    joined.put("a", "2").await.expect("a put");
    until("it compacts", || run(joined, &["get", "a", "--rev", &first]).1.contains("compacted").then_some(()));
    fills_up(joined, "big");
    assert_eq!(joined.counter("etcd_server_quota_backend_bytes"), 200_000);
    let shown = quorate(joined, &["status"]).replace("warning: the cluster can lose nothing", "");
    assert!(!shown.contains("warning"), "its file need not repeat anything: {shown}");
}

#[tokio::test]
async fn a_command_changes_the_quota_of_running_keyspaces_and_outlasts_the_file() {
    let mut cluster = Cluster::started("commanded", 1, "quota_bytes = 90000000").await;
    let node = &mut cluster.nodes[0];
    for kind in ["chain", "quorum", "gossip"] {
        let prefix = format!("/{kind}/");
        quorate(node, &["keyspace", "create", kind, "--prefix", &prefix, "--replication", kind, "--on", "1"]);
        quorate(node, &["settings", "set", "quota_bytes", "40000", "--keyspace", kind]);
        fills_up(node, &prefix);
        quorate(node, &["settings", "set", "quota_bytes", "0", "--keyspace", kind]);
        until("there is room again", || run(node, &["put", &format!("{prefix}a"), "1"]).0.then_some(()));
    }
    for (wrong, why) in [
        (&["quota_bytes", "much"][..], "no number of bytes"),
        (&["quota_bytes", "1", "--keyspace", "absent"], "there is no keyspace absent"),
        (&["failover_min_ms", "1s", "--keyspace", "chain"], "holds for the whole cluster"),
    ] {
        let (succeeds, said) = run(node, &[&["settings", "set"], wrong].concat());
        assert!(!succeeds && said.contains(why), "{said}");
    }
    quorate(node, &["keyspace", "delete", "gossip", "--yes"]);
    let unset = ["settings", "unset", "quota_bytes", "--keyspace", "gossip"];
    quorate(node, &unset); // its value has outlived it
    let (succeeds, said) = run(node, &unset);
    assert!(!succeeds && said.contains("there is no keyspace gossip"), "{said}");

    quorate(node, &["settings", "set", "quota_bytes", "70000000"]);
    let difference = "the file of node 1 differs: `quota_bytes` is 90000000 there, and 70000000 in the cluster";
    node.says(difference);
    assert!(quorate(node, &["status"]).contains(difference));
    assert_eq!(node.counter("quorate_settings_differences"), 1);
    node.stop();
    node.settings.bounds = "quota_bytes = 80000000".to_owned();
    node.start();
    node.says("is 80000000 there, and 70000000 in the cluster");
    quorate(node, &["settings", "unset", "quota_bytes"]);
    shows(node, &["quota_bytes", "*", "80000000", "files"]);
}
