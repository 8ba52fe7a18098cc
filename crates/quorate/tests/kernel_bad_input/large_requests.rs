//! Single requests that must not take a node down, by their work, their memory, or what they put into the log.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate_etcd_messages::etcdserverpb::{self as pb, range_request::SortTarget};
use rustix::process::Resource;

use crate::cluster::{Cluster, PATIENCE};

/// A node that has 32 MiB for long answers, and so many values of 1 MiB under `k/`.
async fn small_node(name: &str, values: u8) -> Cluster {
    let cluster = Cluster::started(name, 1, "").await;
    cluster.nodes[0].bound(Resource::Rss, 256 << 20);
    for number in 0..values {
        cluster.nodes[0].put(&format!("k/{number:02}"), vec![b'z' - number; 1 << 20]).await.expect("it is written");
    }
    cluster
}

#[tokio::test]
async fn a_range_beyond_the_memory_for_answers_is_streamed_unless_all_its_values_must_be_sorted() {
    let cluster = small_node("sorted", 36).await;
    let mut kv = cluster.nodes[0].kv().await.max_decoding_message_size(usize::MAX);
    let by = |target: SortTarget, limit| pb::RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        sort_target: target.into(),
        limit,
        ..Default::default()
    };
    for target in [SortTarget::Key, SortTarget::Mod] {
        assert_eq!(kv.range(by(target, 0)).await.expect("it is streamed").get_ref().kvs.len(), 36);
    }
    let refused = kv.range(by(SortTarget::Value, 0)).await.map(drop).expect_err("the values do not fit");
    assert!(refused.message().contains("too long for this node's memory"), "{refused}");
    let least = kv.range(by(SortTarget::Value, 1)).await.expect("a few values fit").into_inner();
    assert_eq!((&least.kvs[0].key[..], least.more, least.count), (&b"k/35"[..], true, 36));
}

#[tokio::test]
async fn the_unread_answer_of_a_write_keeps_its_memory_and_the_next_long_write_is_refused() {
    let cluster = small_node("unread", 12).await;
    let node = &cluster.nodes[0];
    let txn = r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_range":{"key":"ay8=","range_end":"azA="}}]}"#;
    let mut slow = TcpStream::connect(&node.settings.members[0].0).expect("it listens");
    slow.set_read_timeout(Some(PATIENCE)).expect("the time is not zero");
    write!(slow, "POST /v3/kv/txn HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{txn}", txn.len())
        .expect("sent");
    let mut status = [0; 12];
    slow.read_exact(&mut status).expect("the answer begins");
    assert_eq!(&status, b"HTTP/1.1 200");

    let mut kv = node.kv().await.max_decoding_message_size(usize::MAX);
    let delete = pb::DeleteRangeRequest { key: "k/".into(), range_end: "k0".into(), prev_kv: true };
    let refused = kv.delete_range(delete.clone()).await.map(drop).expect_err("the memory is taken");
    assert!(refused.message().contains("too many requests"), "{refused}");
    let short = pb::PutRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    kv.put(short).await.expect("a short answer does not wait for long ones");
    drop(slow);
    assert_eq!(kv.delete_range(delete).await.expect("the memory is free").get_ref().prev_kvs.len(), 12);
}

#[tokio::test]
async fn a_compaction_with_an_operation_id_leaves_a_log_that_can_be_read() {
    let mut cluster = Cluster::started("compact-id", 1, "").await;
    let node = &mut cluster.nodes[0];
    let revision = node.put("a", "1").await.expect("it is written");
    let mut compact = tonic::Request::new(pb::CompactionRequest { revision, physical: false });
    compact.metadata_mut().insert("quorate-operation-id", "17".parse().expect("it is text"));
    node.kv().await.compact(compact).await.expect("the id is ignored");
    node.put("b", "2").await.expect("it is written");
    node.kill();
    node.start();
    node.serves().await;
    assert_eq!(node.keys().await, ["a", "b"]);
}
