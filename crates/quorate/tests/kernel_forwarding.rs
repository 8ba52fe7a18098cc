//! Requests that one node forwards to another, while that other node stalls or stops. Needs processes and ports.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_client::KvClient};
use quorate_etcd_messages::v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient};
use quorate_model::LEVEL_MAX;
use rustix::process::Signal;
use tokio::time::timeout;

use crate::cluster::{Cluster, Node, exchange, quorate, until};
use crate::support::{Watching, of_key, soon};

/// Three nodes at a feature level, of which only node 3 has the keys below `far/`.
async fn cluster_at(level: u32, name: &str) -> Cluster {
    let mut cluster = Cluster::new(name, 3, "");
    for node in &mut cluster.nodes {
        node.settings.listen = format!("feature_level_max = {level}\n");
        node.start();
    }
    for node in &mut cluster.nodes {
        node.serves().await;
        until("the level is reached", || (node.counter("quorate_feature_level") == u64::from(level)).then_some(()));
    }
    quorate(
        &cluster.nodes[0],
        &["keyspace", "create", "far", "--prefix", "far/", "--replication", "local", "--on", "3"],
    );
    cluster
}

async fn lock_request(node: &Node) -> LockRequest {
    let lease = node.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.expect("a lease");
    LockRequest { name: "far/lock".into(), lease: lease.into_inner().id }
}

/// Waits until the queue of the lock has two places.
async fn until_one_waits(node: &Node) {
    let queue = pb::RangeRequest { key: "far/lock/".into(), range_end: "far/lock0".into(), ..Default::default() };
    let mut kv = node.kv().await;
    soon(async { while kv.range(queue.clone()).await.expect("the queue").into_inner().count < 2 {} }).await;
}

#[tokio::test]
async fn a_forwarded_lock_request_outlasts_a_stall_in_which_clients_cancel_many_calls() {
    let cluster = cluster_at(LEVEL_MAX, "forwarded-stall").await;
    let [near, _, far] = &cluster.nodes[..] else { panic!("three nodes") };
    let channel = near.channel();
    let (mut holder, mut waiter) = (LockClient::new(channel.clone()), LockClient::new(channel.clone()));
    let key = soon(holder.lock(lock_request(near).await)).await.expect("it is free").into_inner().key;
    let request = lock_request(near).await;
    let waiting = tokio::spawn(async move { waiter.lock(request).await });
    until_one_waits(near).await;

    far.signal(Signal::STOP);
    join_all((0..200).map(async |_| {
        let get = pb::RangeRequest { key: "far/a".into(), ..Default::default() };
        timeout(Duration::from_millis(500), KvClient::new(channel.clone()).range(get)).await.expect_err("it stalls")
    }))
    .await;
    // This follows the cancellations on their connection, so the near node has passed them on when it answers.
    KvClient::new(channel).put(pb::PutRequest { key: "near".into(), ..Default::default() }).await.expect("a put");
    far.signal(Signal::CONT);
    soon(holder.unlock(UnlockRequest { key })).await.expect("the holder releases the lock");
    soon(waiting).await.expect("no panic").expect("the waiting client gets the lock");
}

#[tokio::test]
async fn a_node_that_is_stopped_answers_the_requests_that_were_forwarded_to_it() {
    let mut cluster = cluster_at(LEVEL_MAX, "forwarded-stop").await;
    let [near, _, far] = &mut cluster.nodes[..] else { panic!("three nodes") };
    LockClient::new(near.channel()).lock(lock_request(near).await).await.expect("it is free");
    let address = near.settings.members[0].0.clone();
    let body = r#"{"wait_ms": 1000}"#;
    let request = format!("POST /v1/locks/far/lock HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let waiting = std::thread::spawn(move || exchange(&address, request.as_bytes()));
    until_one_waits(near).await;
    far.stop();
    let answer = String::from_utf8(waiting.join().expect("no panic").expect("an answer")).expect("text");
    // The wait ends without the lock. The near node then looks up the holder, which fails if the far node is gone by then.
    assert!(answer.contains(" 409 ") || answer.contains(" 503 "), "the outcome is known: {answer}");
}

#[tokio::test]
async fn long_answers_and_refusals_are_forwarded_at_the_lowest_and_the_highest_level() {
    for level in [0, LEVEL_MAX] {
        let cluster = cluster_at(level, "forwarded-long").await;
        let near = &cluster.nodes[0];
        for at in 0..3 {
            near.put(&format!("far/{at}"), vec![7; 1 << 20]).await.expect("a put");
        }
        let all = pb::RangeRequest { key: "far/".into(), range_end: "far0".into(), ..Default::default() };
        let found = near.kv().await.range(all.clone()).await.expect("a range").into_inner();
        assert_eq!(found.kvs.iter().map(|kv| kv.value.len()).collect::<Vec<_>>(), [1 << 20; 3]);
        let refused =
            near.kv().await.range(pb::RangeRequest { revision: 99, ..all }).await.expect_err("no such revision");
        assert_eq!(refused.message(), "etcdserver: mvcc: required revision is a future revision");
    }
}

/// Go's client gives up a watcher for good that was refused.
#[tokio::test]
async fn a_new_watcher_waits_for_a_keyspace_that_nobody_serves() {
    let mut cluster = cluster_at(LEVEL_MAX, "awaited").await;
    cluster.nodes[0].put("far/a", "1").await.expect("a put");
    cluster.nodes[2].kill();
    let mut watching = Watching::over(cluster.nodes[0].channel()).await;
    watching.create(of_key("far/a", 1)).await;
    timeout(Duration::from_millis(3_300), watching.next()).await.expect_err("nobody has the key");
    cluster.nodes[2].start();
    watching.created().await;
    assert_eq!(watching.next().await.events.len(), 1);
}

/// A connection to a distant node takes longer than a request waits for it at first. At level 4, no connection is open before a request.
#[tokio::test]
async fn a_request_is_forwarded_over_a_connection_that_opens_slowly() {
    let cluster = cluster_at(4, "slow-dial").await;
    let [_, near, far] = &cluster.nodes[..] else { panic!("three nodes") };
    far.put("far/a", "1").await.expect("a put");
    until("the keyspace is known", || near.page("/v1/keyspaces").filter(|page| page.contains("far/")));
    let mut kv = near.kv().await;
    far.signal(Signal::STOP);
    let mut read = std::pin::pin!(kv.range(pb::RangeRequest { key: "far/a".into(), ..Default::default() }));
    timeout(Duration::from_millis(800), &mut read).await.expect_err("the node stands still");
    far.signal(Signal::CONT);
    assert_eq!(soon(read).await.expect("an answer").into_inner().count, 1);
}
