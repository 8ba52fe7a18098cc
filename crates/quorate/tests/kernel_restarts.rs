//! A restarted node never serves stale data, and receives only what it missed.

use quorate_etcd_messages::etcdserverpb as pb;
use quorate_model::LEVEL_MAX;

use crate::cluster::{Cluster, Node, until};
use crate::kernel_members::chain;

fn await_member_count(node: &Node, count: usize) {
    until(&format!("node {} serves in a chain of {count}", node.id), || {
        chain(node).filter(|chain| chain.members.len() == count && chain.joiner.is_none() && chain.own.serving)
    });
}

/// The other members make several checkpoints while the node is away, and both restart, as in an upgrade.
#[tokio::test]
async fn a_member_that_returns_receives_little_more_than_it_missed() {
    const VALUE_BYTES: u64 = 100_000;
    const MISSED_COUNT: u64 = 15;
    let value = || vec![b'v'; VALUE_BYTES as usize];
    let mut cluster = Cluster::started("returns", 3, "checkpoint_bytes = 500000").await;
    for node in &cluster.nodes {
        until("the level rises", || (node.counter("quorate_feature_level") == u64::from(LEVEL_MAX)).then_some(()));
    }
    for number in 0..30 {
        cluster.nodes[0].put(&format!("before {number}"), value()).await.expect("a put");
    }
    // A log that is cut before the node is missed keeps only its last 64 KiB on disk, so the node's mark must be that near.
    for _ in 0..5 {
        cluster.nodes[0].put("before 0", vec![b'v'; 17_000]).await.expect("a put");
    }
    await_member_count(&cluster.nodes[2], 3);
    cluster.nodes[2].kill();
    await_member_count(&cluster.nodes[0], 2);
    for number in 0..MISSED_COUNT {
        cluster.nodes[0].put(&format!("missed {number}"), value()).await.expect("a put");
    }
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    let back = &mut cluster.nodes[2];
    back.serves().await;
    await_member_count(back, 3);
    assert_eq!(back.keys().await.len() as u64, 30 + MISSED_COUNT);
    let received = back.counter("quorate_net_received_bytes_total");
    assert!(received < 2 * MISSED_COUNT * VALUE_BYTES, "{received} bytes");
}

/// The node must not present its old data, or an empty store, as current.
#[tokio::test]
async fn a_node_that_restarts_alone_says_that_it_is_behind_and_serves_nothing_stale() {
    let mut cluster = Cluster::started("past", 3, "").await;
    cluster.nodes[0].put("key", "old").await.expect("a put");
    cluster.nodes[0].stop();
    cluster.nodes[1].put("key", "new").await.expect("a put");
    cluster.nodes[1..].iter_mut().for_each(Node::stop);

    let (first, others) = cluster.nodes.split_first_mut().expect("three nodes");
    first.start();
    first.says("serves clients on");
    first.everything(0, true).await.expect_err("what it has may be old");
    first.maintenance().hash_kv(pb::HashKvRequest { revision: 0 }).await.expect_err("so is its hash");
    let refusal = first.maintenance().status(pb::StatusRequest {}).await.expect_err("its revision would go back");
    assert_eq!(refusal.message(), "etcdserver: no leader");
    let mut request = tonic::Request::new(pb::StatusRequest {});
    request.metadata_mut().insert(quorate_etcd_messages::metadata::TAKES_NO_REVISION, "true".parse().expect("ASCII"));
    let status = first.maintenance().status(request).await.expect("it says how it is").into_inner();
    assert_eq!(status.header.expect("a header").revision, 0, "{:?}", status.errors);
    assert!(status.errors.iter().any(|error| error.contains("catching up")), "{:?}", status.errors);
    let metrics = first.page("/metrics").expect("a page");
    assert!(!metrics.contains("mvcc_current_revision") && metrics.contains("etcd_server_has_leader 0"), "{metrics}");
    assert!(first.page("/livez").is_some_and(|page| page.contains(" 200 ")), "to start it again would not help");
    assert!(first.page("/readyz").is_some_and(|page| page.contains(" 503 ")));

    others.iter_mut().for_each(Node::start);
    first.serves().await;
    assert_eq!(first.everything(0, true).await.expect("it has caught up"), [("key".to_owned(), b"new".to_vec())]);
}

#[tokio::test]
async fn a_new_watch_at_a_restarted_node_gets_no_old_changes() {
    let mut cluster = Cluster::started("replayed", 3, "").await;
    for round in 0..3 {
        cluster.nodes[round].kill();
        let stays = (round + 1) % 3;
        let mut last = 0;
        for number in 0..20 {
            last = cluster.nodes[stays].put("missed", format!("{round}-{number}")).await.expect("a put");
        }
        cluster.nodes[round].start();
        until("it answers", || cluster.nodes[round].page("/version"));
        let mut changes = cluster.nodes[round].watch().await;
        let read = cluster.nodes[round].everything(0, true).await.expect("it or another one answers");
        assert!(read.contains(&("missed".to_owned(), format!("{round}-19").into_bytes())), "{read:?}");
        let after = cluster.nodes[stays].put("after", "1").await.expect("a put");
        let first = changes.message().await.expect("no error").expect("no end");
        let revisions: Vec<_> = first.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)).collect();
        assert_eq!(revisions, [after], "the last before it was {last}");
        cluster.nodes[round].serves().await;
    }
}
