//! Keyspaces of every kind, as a user creates them: what each kind does while a node is down, and which requests it refuses.

use crate::cluster::{Cluster, Node, exchange, quorate, run, until};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::v3lockpb::lock_client::LockClient;
use quorate_etcd_messages::v3lockpb::{LockRequest, UnlockRequest};

fn refused(node: &Node, arguments: &[&str], why: &str) {
    let (succeeds, said) = run(node, arguments);
    assert!(!succeeds && said.contains(why), "{arguments:?}: {said}");
}

/// The values under a prefix, once the node serves it, in the order of their keys.
fn values(node: &Node, prefix: &str) -> Vec<String> {
    until(&format!("node {} serves {prefix}", node.id), || {
        let (succeeds, said) = run(node, &["get", "--prefix", prefix]);
        succeeds.then(|| said.lines().skip(1).step_by(2).map(str::to_owned).collect())
    })
}

async fn with(name: &str, kind: &str) -> Cluster {
    let cluster = Cluster::started(name, 3, "").await;
    quorate(&cluster.nodes[0], &["keyspace", "create", "k", "--prefix", "/k/", "--replication", kind]);
    cluster
}

/// Writes and reads at all nodes, kills each in turn and starts it again, then all at once.
async fn outlives_each_node(cluster: &mut Cluster) {
    for node in &cluster.nodes {
        until("a write at each node", || run(node, &["put", &format!("/k/{}", node.id), "at first"]).0.then_some(()));
    }
    for node in &cluster.nodes {
        assert_eq!(values(node, "/k/"), ["at first"; 3], "node {} reads what others wrote", node.id);
    }
    for gone in 0..3 {
        cluster.nodes[gone].kill();
        let stays = &cluster.nodes[(gone + 1) % 3];
        let key = format!("/k/{}", gone + 1);
        until("a write without one of them", || run(stays, &["put", &key, "later"]).0.then_some(()));
        cluster.nodes[gone].start();
        until("it reads what it missed", || (values(&cluster.nodes[gone], &key) == ["later"]).then_some(()));
    }
    quorate(&cluster.nodes[1], &["del", "/k/1"]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &cluster.nodes {
        assert_eq!(values(node, "/k/"), ["later"; 2], "node {} after all were down", node.id);
    }
    survives_a_lost_log(cluster);
}

/// A node that lost its log must not act as a new node. Together with a node that missed a write, it would form a majority that does not
/// know the write.
fn survives_a_lost_log(cluster: &mut Cluster) {
    cluster.nodes[0].kill();
    until("a write that one misses", || run(&cluster.nodes[1], &["put", "/k/3", "kept"]).0.then_some(()));
    cluster.nodes.iter_mut().for_each(Node::kill);
    std::fs::remove_dir_all(cluster.nodes[1].settings.data.join("keyspaces/1/log")).expect("its log");
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    let (succeeds, said) = run(&cluster.nodes[0], &["get", "/k/3", "--timeout-s", "2"]);
    assert!(!succeeds, "neither knows of the last write: {said}");
    cluster.nodes[2].start();
    assert_eq!(values(&cluster.nodes[0], "/k/3"), ["kept"]);
}

#[tokio::test]
async fn a_consensus_keyspace_outlives_each_node_and_has_transactions() {
    let mut cluster = with("consensus", "consensus").await;
    outlives_each_node(&mut cluster).await;
    let txn = ["txn", "--if", "version(/k/x) = 0", "--then", "put /k/x new", "--else", "get /k/x"];
    quorate(&cluster.nodes[0], &txn);
    quorate(&cluster.nodes[1], &txn);
    assert_eq!(values(&cluster.nodes[2], "/k/x"), ["new"]);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    assert!(!run(&cluster.nodes[2], &["put", "/k/y", "alone", "--timeout-s", "1"]).0, "one of three decides nothing");
}

#[tokio::test]
async fn registers_on_quorums_outlive_each_node_and_say_what_they_cannot_do() {
    let mut cluster = with("quorum", "quorum").await;
    outlives_each_node(&mut cluster).await;
    let node = &cluster.nodes[0];
    refused(node, &["txn", "--if", "version(/k/x) = 0", "--then", "put /k/x new"], "of the kind `quorum`");
    refused(node, &["watch", "/k/x"], "of the kind `quorum`");
    refused(node, &["lock", "/k/l", "--", "true"], "of the kind `quorum`");
    refused(node, &["keyspace", "create", "in", "--prefix", "/k/in/"], "cannot give some away");
    let first = node.page("/v1/kv?prefix=/k/&limit=1").expect("a page");
    let next =
        first.split_once("\"next\":\"").and_then(|(_, next)| Some(next.split_once('"')?.0)).expect("there is more");
    assert!(node.page(next).expect("a page").contains("\"keys\":[{"), "{next}");
    assert_eq!(quorate(node, &["del", "--prefix", "/k/"]).trim(), "2");
    assert_eq!(values(&cluster.nodes[2], "/k/"), [""; 0]);

    // A node that lost its disk gets a copy and counts towards quorums again, so that another node may fail afterwards.
    quorate(&cluster.nodes[0], &["put", "/k/x", "kept"]);
    cluster.nodes[1].kill();
    std::fs::remove_dir_all(cluster.nodes[1].settings.data.join("keyspaces/1")).expect("its folder");
    cluster.nodes[1].start();
    assert_eq!(values(&cluster.nodes[1], "/k/x"), ["kept"]);
    until("it has copied all", || {
        cluster.nodes[1].page("/metrics")?.contains("quorate_registers_whole{keyspace=\"k\"} 1").then_some(())
    });
    cluster.nodes[0].kill();
    assert_eq!(values(&cluster.nodes[2], "/k/x"), ["kept"]);
}

/// Leases live in the default keyspace. When a lease ends, its keys are deleted in every keyspace that has a log.
#[tokio::test]
async fn leases_and_locks_work_in_a_second_chain() {
    hold_leases(&with("leased", "chain").await).await;
}

#[tokio::test]
async fn leases_and_locks_work_in_a_consensus_keyspace() {
    hold_leases(&with("decided", "consensus").await).await;
}

async fn hold_leases(cluster: &Cluster) {
    let mut lease = cluster.nodes[0].lease();
    let mut grant = async |ttl| {
        let granted = lease.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await;
        granted.expect("a lease").into_inner().id
    };
    let (short, long) = (grant(2).await, grant(600).await);
    let mut kv = cluster.nodes[1].kv().await;
    for (key, lease) in [("/k/short", short), ("/k/long", long)] {
        let put = pb::PutRequest { key: key.into(), value: key.into(), lease, ..Default::default() };
        kv.put(put).await.expect("a key with a lease");
    }
    until("a key goes with its lease", || (values(&cluster.nodes[2], "/k/") == ["/k/long"]).then_some(()));

    let mut lock = LockClient::new(cluster.nodes[2].channel());
    let request = LockRequest { name: "/k/lock".into(), lease: long };
    let held = lock.lock(request).await.expect("the lock").into_inner().key;
    let mut other = LockClient::new(cluster.nodes[0].channel());
    let wait = other.lock(LockRequest { name: "/k/lock".into(), lease: 0 });
    let (next, given) = tokio::join!(wait, lock.unlock(UnlockRequest { key: held }));
    given.expect("given back");
    assert!(next.expect("the lock").into_inner().key.starts_with(b"/k/lock/"));

    let revoke = pb::LeaseRevokeRequest { id: long };
    cluster.nodes[1].lease().lease_revoke(revoke).await.expect("revoked");
    until("a key goes with its lease", || values(&cluster.nodes[0], "/k/long").is_empty().then_some(()));
}

/// Each gossip replica answers on its own, and all replicas converge.
#[tokio::test]
async fn a_gossip_store_answers_alone_and_converges() {
    let mut cluster = with("gossip", "gossip").await;
    for node in &cluster.nodes {
        until("a write at each node", || run(node, &["put", &format!("/k/{}", node.id), "at first"]).0.then_some(()));
    }
    for node in &cluster.nodes {
        until("all writes are everywhere", || (values(node, "/k/") == ["at first"; 3]).then_some(()));
    }
    refused(&cluster.nodes[0], &["txn", "--then", "put /k/x 1"], "of the kind `gossip`");
    until("it shows how late writes come", || {
        cluster.nodes[0].page("/metrics")?.contains("lag_ms_count{keyspace=\"k\"}").then_some(())
    });
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    quorate(&cluster.nodes[0], &["put", "/k/1", "alone"]);
    assert_eq!(quorate(&cluster.nodes[0], &["del", "/k/2"]).trim(), "1");
    cluster.nodes[0].kill();
    cluster.nodes.iter_mut().for_each(Node::start);
    // Check the node's own replica through its metrics, because a node that has just started forwards reads.
    let holds_two =
        |node: &Node| node.page("/metrics")?.contains("quorate_keyspace_keys{keyspace=\"k\"} 2").then_some(());
    for node in &cluster.nodes {
        until("what one wrote alone is everywhere", || holds_two(node));
        until("it is read", || (values(node, "/k/") == ["alone", "at first"]).then_some(()));
    }

    // A node that lost its disk forwards reads until its replica is filled, so clients never miss a key.
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(cluster.nodes[2].settings.data.join("keyspaces/1")).expect("its folder");
    cluster.nodes[2].start();
    until("it is filled", || {
        let (succeeds, said) = run(&cluster.nodes[2], &["get", "/k/1", "--timeout-s", "1"]);
        assert!(!succeeds || said.contains("alone"), "{said}");
        holds_two(&cluster.nodes[2])
    });
    until("it answers itself", || {
        let page = cluster.nodes[2].page("/v1/keyspaces/k")?;
        page.contains("\"revision\":").then_some(())
    });
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    until("it answers alone", || (values(&cluster.nodes[2], "/k/") == ["alone", "at first"]).then_some(()));
}

#[tokio::test]
async fn a_keyspace_of_any_kind_refuses_puts_over_its_quota() {
    let cluster = Cluster::started("quotas", 1, "quota_bytes = 200000").await;
    let (node, value) = (&cluster.nodes[0], "x".repeat(20_000));
    for kind in ["chain", "consensus", "quorum", "gossip", "local"] {
        let prefix = format!("/{kind}/");
        quorate(node, &["keyspace", "create", kind, "--prefix", &prefix, "--replication", kind, "--nodes", "1"]);
        let taken = (0..20).take_while(|number| {
            let (succeeds, said) = run(node, &["put", &format!("{prefix}{number}"), &value]);
            assert!(succeeds || said.contains("database space exceeded"), "{kind}: {said}");
            succeeds
        });
        assert!((9..=11).contains(&taken.count()), "{kind}");
        quorate(node, &["del", &format!("{prefix}0")]);
    }
}

#[tokio::test]
async fn http_behaves_the_same_at_a_node_that_does_not_hold_the_keyspace() {
    let cluster = Cluster::started("apart", 3, "").await;
    let node = &cluster.nodes[2];
    let get = |path: &str, tag: &str| {
        let request = format!("GET /v1/kv/{path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{tag}\r\n");
        String::from_utf8(exchange(&node.settings.members[2].0, request.as_bytes()).expect("an answer")).expect("text")
    };
    for kind in ["chain", "gossip", "quorum"] {
        let key = format!("/{kind}/a");
        let create = ["keyspace", "create", kind, "--prefix", &format!("/{kind}/"), "--replication", kind, "--on", "1"];
        quorate(node, &create);
        until("a write", || run(node, &["put", &key, "there"]).0.then_some(()));
        let found = get(&key, "");
        let tag = found.lines().find(|line| line.starts_with("etag: "));
        assert!(found.ends_with("there"), "{kind}: {found}");
        if kind == "quorum" {
            assert_eq!(tag, None, "two values may have the same revision");
            assert!(get(&format!("{key}?wait=1"), "").contains("409"), "registers cannot be watched");
        } else {
            let known = format!("{}\r\n", tag.expect("a tag").replace("etag", "if-none-match"));
            for path in [key.clone(), format!("{key}?wait=1")] {
                let same = get(&path, &known);
                assert!(same.contains("304"), "{path}: {same}");
            }
        }
        let shown = quorate(node, &["keyspace", "show", kind]);
        assert!(shown.lines().count() == 2 && shown.contains(kind), "{shown}");
    }
}
