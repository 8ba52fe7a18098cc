//! What clients see on their connections when their node is cut off or stalls. Needs processes and ports.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_etcd_messages::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_etcd_messages::etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient};
use rustix::process::{Resource, Signal, getrlimit};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, Node, until};
use crate::support::{Watching, of_all, of_key, soon};

/// A request of a client that requires a leader.
fn led<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

/// Opens a watch and a stream of renewals that require a leader, and returns the errors with which they end.
async fn streams_end(node: &Node) -> [Status; 2] {
    let create = RequestUnion::CreateRequest(of_all(0));
    let wishes = tokio_stream::StreamExt::chain(
        tokio_stream::once(pb::WatchRequest { request_union: Some(create) }),
        tokio_stream::pending(),
    );
    let mut watch = WatchClient::new(node.channel()).watch(led(wishes)).await.expect("a stream").into_inner();
    assert!(watch.message().await.expect("no error").expect("no end").created);
    let mut renewals = LeaseClient::new(node.channel());
    let mut renewals = renewals.lease_keep_alive(led(tokio_stream::pending())).await.expect("a stream").into_inner();
    let watched = async { watch.message().await.expect_err("nothing happens") };
    let renewed = async { renewals.message().await.expect_err("nothing was asked") };
    let (watched, renewed) = soon(async { tokio::join!(watched, renewed) }).await;
    [watched, renewed]
}

#[tokio::test]
async fn a_client_that_requires_a_leader_is_told_soon_that_its_node_is_cut_off() {
    let cluster = Cluster::started("cut", 3, "").await;
    let [alone, others @ ..] = &cluster.nodes[..] else { panic!("three nodes") };
    let mut patient = Watching::over(alone.channel()).await;
    patient.create(of_all(0)).await;
    patient.created().await;
    let streams = streams_end(alone);
    tokio::pin!(streams);
    // The streams stay open while the node is not cut off.
    tokio::time::timeout(Duration::from_secs(4), &mut streams).await.expect_err("somebody orders writes");

    others.iter().for_each(|node| node.signal(Signal::STOP));
    let cut = Instant::now();
    for status in streams.await {
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
    let told = cut.elapsed();
    assert!(Duration::from_secs(2) < told && told < Duration::from_secs(10), "{told:?}");
    let refused = WatchClient::new(alone.channel()).watch(led(tokio_stream::pending())).await;
    assert_eq!(refused.expect_err("nobody orders writes").message(), "etcdserver: no leader");

    others.iter().for_each(|node| node.signal(Signal::CONT));
    let revision = alone.put("a", "after").await.expect("a put");
    let heard = patient.next().await;
    assert_eq!(heard.header.expect("a header").revision, revision, "whoever requires no leader goes on listening");
}

/// When the node resumes, it finds one reset stream for each call that the client cancelled during the stall.
#[tokio::test]
async fn a_watch_survives_a_stall_in_which_its_client_cancels_many_calls() {
    const GIVEN_UP: usize = 500;
    let mut cluster = Cluster::started("stall", 1, "").await;
    let node = &mut cluster.nodes[0];
    let channel = node.channel();
    let mut watching = Watching::over(channel.clone()).await;
    watching.create(of_key("after", 0)).await;
    watching.created().await;
    node.signal(Signal::STOP);
    let puts =
        (0..GIVEN_UP).map(|at| {
            let put = pb::PutRequest { key: format!("during/{at}").into(), ..Default::default() };
            let mut client = KvClient::new(channel.clone());
            async move {
                tokio::time::timeout(Duration::from_millis(200), client.put(put)).await.expect_err("it stands still")
            }
        });
    futures_util::future::join_all(puts).await;
    node.signal(Signal::CONT);
    let put = pb::PutRequest { key: "after".into(), ..Default::default() };
    let done = soon(KvClient::new(channel).put(put)).await.expect("a put on the same connection").into_inner();
    let heard = watching.next().await;
    assert_eq!(heard.header.expect("a header").revision, done.header.expect("a header").revision);
}

/// A node exits if it has no file descriptor left for a checkpoint.
#[tokio::test]
async fn a_node_refuses_clients_before_it_runs_out_of_file_descriptors() {
    const FILES: u64 = 300;
    let mut cluster = Cluster::started("files", 1, "checkpoint_bytes = 1048576\n").await;
    let node = &mut cluster.nodes[0];
    let allowed = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    assert_eq!(node.counter("process_max_fds"), allowed, "it takes all that it may have");
    let mut kv = node.kv().await;
    let put = || pb::PutRequest { key: "a".into(), value: vec![7; 100_000].into(), ..Default::default() };
    kv.put(put()).await.expect("a put");

    node.bound(Resource::Nofile, FILES);
    let client = &node.settings.members[0].0;
    let mut connections = Vec::new();
    until("a client finds no place", || {
        let mut connection = TcpStream::connect(client).expect("it listens");
        connection.set_read_timeout(Some(Duration::from_millis(20))).expect("not zero");
        // Unlike `read`, this is not ended by a signal, as when the node of another test exits.
        let is_open = matches!(connection.read_exact(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock);
        connections.push(connection);
        (!is_open).then_some(())
    });
    assert!(connections.len() > 50, "there are places for many: {}", connections.len());
    node.says("raise LimitNOFILE");
    for _ in 0..100 {
        kv.put(put()).await.expect("a put, of which some begin a checkpoint");
    }
    connections.clear();
    node.serves().await;
    let stored = || (node.counter("quorate_store_checkpoint_index") > 50).then_some(());
    until("the store is on disk anew", stored);
}
