//! Watches, leases and locks also work at nodes that do not hold the keyspace, while members come and go. Needs processes and ports.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::cluster::{Cluster, Node, PATIENCE, quorate, run, until};
use crate::kernel_members::{chain, members};
use crate::support::{Watching, fill, of_all, of_key, of_prefix, soon};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::v3electionpb::election_client::ElectionClient;
use quorate_etcd_messages::v3electionpb::{CampaignRequest, LeaderRequest, ResignRequest};
use quorate_etcd_messages::v3lockpb::lock_client::LockClient;
use quorate_etcd_messages::v3lockpb::{LockRequest, UnlockRequest};

/// Waits until the chain has `count` members and no joiner, and returns the members.
fn settled(node: &Node, count: usize) -> Vec<usize> {
    until("the chain has its members", || {
        let chain = chain(node)?;
        let members: Vec<_> = chain.members.iter().map(|member| member.node as usize).collect();
        (members.len() == count && chain.joiner.is_none()).then_some(members)
    })
}

/// Writes at a member other than `gone`, and notes what was written.
async fn write(cluster: &Cluster, gone: usize, written: &mut Vec<String>) {
    for _ in 0..5 {
        let members = until("somebody knows the members", || chain(&cluster.nodes[4])).members;
        let stays = members.iter().map(|member| member.node as usize).find(|node| *node != gone);
        let key = format!("{:03}", written.len());
        let stays = &cluster.nodes[stays.expect("one is left") - 1];
        stays.put(&key, "v").await.expect("a put at a member that stays");
        written.push(key);
    }
}

async fn watched(node: &Node, start_revision: i64) -> Watching {
    let mut watching = Watching::over(node.channel()).await;
    watching.create(of_all(start_revision)).await;
    watching.created().await;
    watching
}

/// Asserts that the watcher gets each key of `written` once, in order.
async fn hears(watching: &mut Watching, written: &[String]) {
    let mut heard = Vec::new();
    while heard.len() < written.len() {
        let events = watching.next().await.events;
        heard.extend(events.into_iter().map(|event| event.kv.expect("a key").key));
    }
    assert_eq!(heard, written);
}

/// Nodes 4 and 5 are outside at first, take the places of members that are killed, and lose them again.
#[tokio::test]
async fn a_watch_outside_the_chain_is_complete_while_members_are_killed_and_rejoin() {
    let mut cluster = Cluster::started("outside", 5, "").await;
    quorate(&cluster.nodes[0], &["chain", "resize", "3"]);
    members(&cluster.nodes[0], &[1, 2, 3]);
    settled(&cluster.nodes[4], 3);
    let mut outside = [watched(&cluster.nodes[3], 0).await, watched(&cluster.nodes[4], 0).await];
    let mut written = Vec::new();
    write(&cluster, 0, &mut written).await;
    for gone in 1..=3 {
        cluster.nodes[gone - 1].kill();
        write(&cluster, gone, &mut written).await;
        cluster.nodes[gone - 1].start();
        write(&cluster, gone, &mut written).await;
        settled(&cluster.nodes[4], 3);
    }
    let stays = settled(&cluster.nodes[4], 3);
    let mut inside = watched(&cluster.nodes[stays[2] - 1], 1).await;
    quorate(&cluster.nodes[0], &["chain", "resize", "1"]);
    assert_eq!(settled(&cluster.nodes[4], 1), stays[..1], "the others have no part any more");
    write(&cluster, 0, &mut written).await;
    quorate(&cluster.nodes[0], &["chain", "resize", "3"]);
    settled(&cluster.nodes[4], 3);
    write(&cluster, 0, &mut written).await;
    for watching in outside.iter_mut().chain([&mut inside]) {
        hears(watching, &written).await;
    }
}

/// Three nodes, of which one has the default keyspace.
async fn of_one(name: &str) -> Cluster {
    let cluster = Cluster::started(name, 3, "").await;
    quorate(&cluster.nodes[0], &["chain", "resize", "1"]);
    members(&cluster.nodes[0], &[1]);
    until("the last one knows", || (chain(&cluster.nodes[2])?.own.standing == "none").then_some(()));
    cluster
}

#[tokio::test]
async fn the_long_answers_of_a_deletion_reach_a_node_outside_the_chain_whole() {
    const KEYS: usize = 1_200;
    let cluster = of_one("long").await;
    let (inside, outside) = (&cluster.nodes[0], &cluster.nodes[2]);
    fill(inside.kv().await, "k", KEYS, 2 << 10).await; // so much that other threads encode and decode the answers
    let mut watching = Watching::over(outside.channel()).await;
    watching.create(pb::WatchCreateRequest { prev_kv: true, ..of_prefix("k") }).await;
    watching.created().await;
    let delete = pb::DeleteRangeRequest { key: "k/".into(), range_end: "k0".into(), prev_kv: true };
    let deleted = soon(outside.kv().await.delete_range(delete)).await.expect("a deletion").into_inner().prev_kvs;
    assert_eq!(deleted.len(), KEYS);
    assert!(watching.next().await.events.into_iter().filter_map(|event| event.prev_kv).eq(deleted));
}

#[tokio::test]
async fn a_watch_stream_outside_the_chain_supports_every_feature() {
    let cluster = of_one("streams").await;
    let (inside, outside) = (&cluster.nodes[0], &cluster.nodes[2]);
    let mut watching = Watching::over(outside.channel()).await;
    let named = pb::WatchCreateRequest { watch_id: 7, prev_kv: true, ..of_key("a", 0) };
    watching.create(named.clone()).await;
    assert_eq!(watching.created().await.watch_id, 7);
    watching.create(named).await;
    let refused = watching.next().await;
    assert!(refused.canceled && refused.cancel_reason.contains("duplicate watch ID"), "{refused:?}");

    inside.put("a", "1").await.expect("a put");
    let revision = inside.put("a", "2").await.expect("a put");
    let mut events = watching.next().await.events;
    if events.len() == 1 {
        events.extend(watching.next().await.events);
    }
    assert_eq!(events[1].prev_kv.as_ref().map(|kv| &kv.value[..]), Some(&b"1"[..]));
    watching.progress().await;
    let progress = watching.next().await;
    assert_eq!((progress.watch_id, progress.header.expect("a header").revision), (-1, revision));

    // Another keyspace, on the same stream and on another node.
    quorate(inside, &["keyspace", "create", "s", "--prefix", "/s/", "--replication", "local", "--on", "2"]);
    until("the keyspace takes a write", || run(inside, &["put", "/s/a", "0"]).0.then_some(()));
    let other = loop {
        watching.create(of_key("/s/a", 0)).await;
        let made = watching.next().await;
        if !made.canceled {
            break made.watch_id;
        } // otherwise the node does not know the keyspace yet
    };
    quorate(inside, &["put", "/s/a", "1"]);
    let heard = watching.next().await;
    assert_eq!((heard.watch_id, heard.events.len()), (other, 1));

    watching.cancel(7).await;
    let cancelled = watching.next().await;
    assert!(cancelled.canceled && cancelled.watch_id == 7, "{cancelled:?}");
    let compact = pb::CompactionRequest { revision, physical: true };
    soon(outside.kv().await.compact(compact)).await.expect("a compaction");
    watching.create(of_key("a", 1)).await;
    watching.created().await;
    assert_eq!(watching.next().await.compact_revision, revision);

    // Over HTTP: server-sent events, and a long poll.
    let after = format!("/v1/watch?prefix=a&after={}", revision - 1);
    assert!(first_event(outside, &after).contains(r#""value":"2""#));
    let news = format!("/v1/kv/a?after={revision}&wait=60");
    std::thread::scope(|scope| {
        let polled = scope.spawn(|| outside.page(&news));
        quorate(inside, &["put", "a", "3"]);
        assert!(polled.join().expect("no panic").expect("an answer").ends_with("\r\n\r\n3"));
    });
}

/// The first of a stream of server-sent events.
fn first_event(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(&node.settings.members[node.id - 1].0).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("not zero");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").expect("sent");
    let lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
    lines.into_iter().find(|line| line.starts_with("data: ")).expect("an event")
}

#[tokio::test]
async fn leases_locks_and_elections_work_outside_the_chain() {
    let cluster = of_one("locks").await;
    let (inside, outside) = (&cluster.nodes[0], &cluster.nodes[2]);
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    let lease = soon(outside.lease().lease_grant(grant)).await.expect("a lease").into_inner().id;
    let renewals = tokio_stream::once(pb::LeaseKeepAliveRequest { id: lease });
    let renewed =
        soon(outside.lease().lease_keep_alive(renewals)).await.expect("a stream").into_inner().message().await;
    assert_eq!(renewed.expect("no error").expect("an answer").ttl, 600);

    let (mut here, mut there) = (LockClient::new(inside.channel()), LockClient::new(outside.channel()));
    let held = soon(there.lock(LockRequest { name: "l".into(), lease })).await.expect("the lock").into_inner().key;
    let time = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
    let time = soon(outside.lease().lease_time_to_live(time)).await.expect("its time").into_inner();
    assert_eq!(time.keys, std::slice::from_ref(&held));
    let (next, given) = tokio::join!(
        soon(here.lock(LockRequest { name: "l".into(), lease: 0 })),
        soon(there.unlock(UnlockRequest { key: held })),
    );
    given.expect("given back");
    next.expect("the lock");

    let mut election = ElectionClient::new(outside.channel());
    let name = bytes::Bytes::from("e");
    let campaign = CampaignRequest { name: name.clone(), lease, value: "me".into() };
    let leader = soon(election.campaign(campaign)).await.expect("elected").into_inner().leader;
    let observed = soon(election.observe(LeaderRequest { name })).await.expect("a stream").into_inner().message().await;
    assert_eq!(observed.expect("no error").expect("a leader").kv.expect("its key").value, "me");
    soon(election.resign(ResignRequest { leader })).await.expect("resigned");
    soon(outside.lease().lease_revoke(pb::LeaseRevokeRequest { id: lease })).await.expect("revoked");
}
