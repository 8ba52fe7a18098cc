//! Leases on a chain of real processes that are killed: none ends before its time, and none lives for ever.
//!
//! The tests count a term from the client's request until a watcher sees its end, so a stall can only make a lease look longer. Lower
//! bounds are therefore exact, and the upper bound is the test's timeout. Needs processes and ports.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Node, PATIENCE};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::{Event, event};
use tokio::time::{interval, timeout};
use tonic::{Code, Status, Streaming};

const LEASE: i64 = 77;
/// The shortest and the longest term, in seconds.
const TERM_S: (u64, u64) = (4, 40);

/// Three nodes, and a term that is much longer than a node takes to come back on this machine, in seconds.
async fn started(name: &str) -> (Cluster, i64) {
    let began = Instant::now();
    let cluster = Cluster::started(name, 3, "").await;
    let term_s = (3 * began.elapsed().as_secs()).clamp(TERM_S.0, TERM_S.1);
    (cluster, term_s.cast_signed())
}

fn term(term_s: i64) -> Duration {
    Duration::from_secs(term_s.cast_unsigned())
}

/// Grants [`LEASE`] through a node and attaches `keys` to it. Returns when the lease was requested.
async fn grant(node: &Node, term_s: i64, keys: &[&str]) -> Instant {
    let asked = Instant::now();
    let request = pb::LeaseGrantRequest { ttl: term_s, id: LEASE };
    let granted = node.lease().lease_grant(request).await.expect("a lease").into_inner();
    assert_eq!(granted.ttl, term_s);
    for key in keys {
        let request = pb::PutRequest { key: key.as_bytes().to_vec().into(), lease: LEASE, ..Default::default() };
        node.kv().await.put(request).await.expect("a put");
    }
    asked
}

/// Renews [`LEASE`]. Returns its new TTL, or 0 if the lease does not exist.
async fn renew(node: &Node) -> Result<i64, Status> {
    let wishes = tokio_stream::once(pb::LeaseKeepAliveRequest { id: LEASE });
    let mut answers = node.lease().lease_keep_alive(wishes).await?.into_inner();
    let answer = answers.message().await?;
    Ok(answer.ok_or_else(|| Status::unavailable("the stream ended"))?.ttl)
}

async fn time(node: &Node) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    node.lease().lease_time_to_live(request).await.expect("an answer").into_inner()
}

async fn leases(node: &Node) -> Vec<i64> {
    let request = pb::LeaseLeasesRequest {};
    let answer = node.lease().lease_leases(request).await.expect("an answer").into_inner();
    answer.leases.iter().map(|lease| lease.id).collect()
}

/// The next events of a watcher, as `-key` or `+key` with the revision, and the time of their arrival.
async fn heard(watching: &mut Streaming<pb::WatchResponse>) -> (Vec<(String, i64)>, Instant) {
    let answer = timeout(PATIENCE, watching.message()).await.expect("something happens");
    let answer = answer.expect("no error").expect("no end");
    let told = |event: Event| {
        let sign = if event.r#type() == event::EventType::Delete { '-' } else { '+' };
        let kv = event.kv.expect("a key");
        (format!("{sign}{}", String::from_utf8_lossy(&kv.key)), kv.mod_revision)
    };
    (answer.events.into_iter().map(told).collect(), Instant::now())
}

/// [`LEASE`] ends with `keys`, at one revision, once, and not before `earliest`; then all nodes agree that it is gone.
async fn ends_once(cluster: &Cluster, watching: &mut Streaming<pb::WatchResponse>, keys: &[&str], earliest: Instant) {
    let (events, at) = heard(watching).await;
    let revision = events.first().expect("events").1;
    let expected: Vec<_> = keys.iter().map(|key| (format!("-{key}"), revision)).collect();
    assert_eq!(events, expected);
    assert!(at >= earliest, "it ended {:?} too early", earliest - at);
    let fence = cluster.nodes[0].put("fence", "").await.expect("a put");
    assert_eq!(heard(watching).await.0, [("+fence".to_owned(), fence)], "nothing else happened");
    assert_eq!(fence, revision + 1, "it ended once");
    for node in &cluster.nodes {
        assert_eq!(node.keys().await, ["fence"], "node {}", node.id);
        assert_eq!(leases(node).await, [0; 0], "node {}", node.id);
        assert_eq!(time(node).await.ttl, -1, "node {}", node.id);
        assert_eq!(renew(node).await.expect("an answer"), 0, "node {}", node.id);
    }
}

#[tokio::test]
async fn a_lease_outlives_its_head_and_then_has_its_full_term() {
    let (mut cluster, term_s) = started("outlives").await;
    grant(&cluster.nodes[2], term_s, &["a", "b"]).await;
    let mut watching = cluster.nodes[1].watch().await;
    // No client can renew the lease until there is a new head, so the time until then does not count.
    let killed = Instant::now();
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.nodes[0].serves().await;
    ends_once(&cluster, &mut watching, &["a", "b"], killed + term(term_s)).await;
}

#[tokio::test]
async fn a_lease_that_is_renewed_after_its_head_came_back_stays() {
    let (mut cluster, term_s) = started("renewed").await;
    grant(&cluster.nodes[1], term_s, &["a"]).await;
    let mut watching = cluster.nodes[1].watch().await;
    let mut renewed = Instant::now();
    for _ in 0..3 {
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.nodes[0].serves().await;
        renewed = Instant::now();
        assert_eq!(renew(&cluster.nodes[2]).await.expect("an answer"), term_s);
    }
    ends_once(&cluster, &mut watching, &["a"], renewed + term(term_s)).await;
}

#[tokio::test]
async fn a_lease_that_is_renewed_only_through_another_node_stays() {
    let (cluster, term_s) = started("another").await;
    let mut renewed = grant(&cluster.nodes[1], term_s, &["a"]).await;
    let mut watching = cluster.nodes[1].watch().await;
    let until = renewed + 3 * term(term_s);
    let mut pace = interval(term(term_s) / 4);
    while renewed < until {
        pace.tick().await;
        renewed = Instant::now();
        assert_eq!(renew(&cluster.nodes[2]).await.expect("an answer"), term_s);
        assert_eq!(cluster.nodes[0].keys().await, ["a"]);
    }
    ends_once(&cluster, &mut watching, &["a"], renewed + term(term_s)).await;
}

#[tokio::test]
async fn a_lease_expires_once_after_the_node_that_renewed_it_died() {
    let (mut cluster, term_s) = started("died").await;
    grant(&cluster.nodes[1], term_s, &["a", "b", "c"]).await;
    let mut watching = cluster.nodes[2].watch().await;
    let renewed = Instant::now();
    assert_eq!(renew(&cluster.nodes[1]).await.expect("an answer"), term_s);
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.nodes[1].serves().await;
    ends_once(&cluster, &mut watching, &["a", "b", "c"], renewed + term(term_s)).await;
}

#[tokio::test]
async fn a_lease_that_is_revoked_while_it_is_renewed_elsewhere_is_gone() {
    let cluster = Cluster::started("revoked", 3, "").await;
    grant(&cluster.nodes[0], 60, &["a", "b"]).await;
    let mut watching = cluster.nodes[0].watch().await;
    let renewed = Cell::new(0);
    let renewals = async {
        while renew(&cluster.nodes[2]).await.expect("an answer") != 0 {
            renewed.set(renewed.get() + 1);
        }
    };
    let revoked = async {
        while renewed.get() < 3 {
            assert_eq!(time(&cluster.nodes[1]).await.keys.len(), 2);
        }
        let request = pb::LeaseRevokeRequest { id: LEASE };
        cluster.nodes[1].lease().lease_revoke(request).await.expect("revoked");
    };
    let before = Instant::now();
    timeout(PATIENCE, async { tokio::join!(renewals, revoked) }).await.expect("it ends");
    ends_once(&cluster, &mut watching, &["a", "b"], before).await;
    let again = cluster.nodes[2].lease().lease_revoke(pb::LeaseRevokeRequest { id: LEASE }).await;
    assert_eq!(again.expect_err("it is gone").code(), Code::NotFound);
}

#[tokio::test]
async fn all_nodes_report_the_same_about_a_lease() {
    const LONG_S: i64 = 600;
    let cluster = Cluster::started("same", 3, "").await;
    let mut asked = grant(&cluster.nodes[1], LONG_S, &["a", "b"]).await;
    for renewing in &cluster.nodes {
        for node in &cluster.nodes {
            let said = time(node).await;
            let elapsed_s = i64::try_from(asked.elapsed().as_secs()).expect("a short time") + 1;
            assert!((LONG_S - elapsed_s..=LONG_S).contains(&said.ttl), "node {}: {said:?}", node.id);
            assert_eq!((said.id, said.granted_ttl), (LEASE, LONG_S), "node {}", node.id);
            assert_eq!(said.keys, ["a", "b"], "node {}", node.id);
            assert_eq!(leases(node).await, [LEASE], "node {}", node.id);
        }
        asked = Instant::now();
        assert_eq!(renew(renewing).await.expect("an answer"), LONG_S);
    }
}

#[tokio::test]
async fn a_new_lease_can_be_renewed_at_once_at_any_node() {
    let cluster = Cluster::started("new-leases", 3, "").await;
    for node in &cluster.nodes {
        let (mut lease, ids) = (node.lease(), 1_000 * node.id as i64..);
        for id in ids.take(100) {
            lease.lease_grant(pb::LeaseGrantRequest { ttl: 60, id }).await.expect("a lease");
            let wishes = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
            let mut answers = lease.lease_keep_alive(wishes).await.expect("a stream").into_inner();
            let renewed = answers.message().await.expect("no error").expect("an answer");
            assert_eq!(renewed.ttl, 60, "lease {id} was granted by node {}", node.id);
        }
    }
}

/// Grants a lease, and at once asks for it in all ways at `asked`. Requests may fail, but none may miss the lease.
async fn grant_and_ask(granting: &Node, asked: &Node) {
    let Ok(granted) = granting.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await else { return };
    let (id, node) = (granted.into_inner().id, asked.id);
    let renewal = async {
        let wishes = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        let answer = asked.lease().lease_keep_alive(wishes).await.ok()?.into_inner().message().await.ok()??;
        Some(answer.ttl > 0)
    };
    let time = async {
        let answer = asked.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true }).await.ok()?;
        Some(answer.into_inner().ttl > 0)
    };
    let list = async {
        let answer = asked.lease().lease_leases(pb::LeaseLeasesRequest {}).await.ok()?;
        Some(answer.into_inner().leases.iter().any(|lease| lease.id == id))
    };
    let put = async {
        let request = pb::PutRequest { key: b"k".to_vec().into(), lease: id, ..Default::default() };
        Some(asked.kv().await.put(request).await.err()?.code() != Code::NotFound)
    };
    let found: [Option<bool>; 4] = tokio::join!(renewal, time, list, put).into();
    assert!(!found.contains(&Some(false)), "at node {node}, renewal, time, list and put found the lease: {found:?}");
    let _ = granting.lease().lease_revoke(pb::LeaseRevokeRequest { id }).await; // it keeps the list short
}

#[tokio::test]
async fn a_new_lease_is_found_while_the_tail_or_the_head_leaves_and_returns() {
    let mut cluster = Cluster::started("returning", 3, "").await;
    for restarted in [2, 0] {
        let mut node = cluster.nodes.remove(restarted);
        let is_back = Cell::new(false);
        let (others, is_over) = (&cluster.nodes, &is_back);
        let clients = (0..16).map(|client| async move {
            while !is_over.get() {
                grant_and_ask(&others[client % 2], &others[client / 2 % 2]).await;
            }
        });
        let restart = async {
            node.kill();
            while others[0].put("without", "it").await.is_err() {}
            node.start();
            node.serves().await;
            is_back.set(true);
        };
        let all = async { tokio::join!(futures_util::future::join_all(clients), restart) };
        timeout(2 * PATIENCE, all).await.expect("the node returns");
        cluster.nodes.insert(restarted, node);
    }
}
