//! Requests that are too large: the node refuses them with etcd's error text where there is one, and keeps running.

use quorate_etcd_messages::etcdserverpb::request_op::Request;
use quorate_etcd_messages::etcdserverpb::{self as pb, DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest};
use tonic::{Code, Status};

use crate::cluster::{Cluster, Node};

const TOO_LARGE: &str = "etcdserver: request is too large";
const LONG_KEY: &str = "quorate: a key may have 59936 bytes: put what is longer into a value";
const TOO_MANY_OPS: &str = "etcdserver: too many operations in txn request";

fn put(key: impl Into<Vec<u8>>) -> RequestOp {
    let put = pb::PutRequest { key: key.into().into(), ..Default::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

async fn txn(node: &Node, request: TxnRequest) -> Result<(), Status> {
    node.kv().await.txn(request).await.map(drop)
}

fn refused(what: &str, outcome: Result<(), Status>, code: Code, text: &str) {
    let status = outcome.expect_err(what);
    assert_eq!((status.code(), status.message()), (code, text), "{what}");
}

/// Transactions within transactions.
fn nested(depth: usize) -> TxnRequest {
    (0..depth).fold(TxnRequest { success: vec![put("deep")], ..Default::default() }, |inner, _| TxnRequest {
        success: vec![RequestOp { request: Some(Request::RequestTxn(inner)) }],
        ..Default::default()
    })
}

#[tokio::test]
async fn a_request_that_is_too_large_is_refused_in_etcds_words_and_changes_nothing() {
    let mut cluster = Cluster::started("requests", 3, "").await;
    for node in &cluster.nodes {
        node.put("kept", "1").await.expect("a put");
        let value = vec![b'x'; (16 << 20) / 10]; // 1.6 MiB
        refused("a large value", node.put("large", value).await.map(drop), Code::InvalidArgument, TOO_LARGE);
        let long = "k".repeat(60_000);
        refused("a long key", node.put(&long, "1").await.map(drop), Code::InvalidArgument, LONG_KEY);
        let within = TxnRequest { success: vec![put("short"), put(long)], ..Default::default() };
        refused("a long key in a txn", txn(node, within).await, Code::InvalidArgument, LONG_KEY);
        let many = TxnRequest { success: (0..129).map(|at| put(format!("op{at}"))).collect(), ..Default::default() };
        refused("many operations", txn(node, many).await, Code::InvalidArgument, TOO_MANY_OPS);
        // etcd sets no limit on nesting. But if one node can decode a transaction, all nodes must be able to.
        for depth in [3, 30, 60, 90, 200] {
            let outcome = txn(node, nested(depth)).await;
            match outcome {
                Ok(()) => assert!(depth < 100, "{depth}"),
                Err(status) => {
                    assert!(depth > 3, "{status:?}");
                    assert!(matches!(status.code(), Code::InvalidArgument | Code::Internal), "{depth}: {status:?}");
                }
            }
        }
        // No key can be this long, but the bound of a range can, and keys still sort before or after it.
        let long = bytes::Bytes::from("k".repeat(70_000));
        let range = RangeRequest { key: "a".into(), range_end: long.clone(), ..Default::default() };
        let found = node.kv().await.range(range).await.expect("a long end").into_inner().count;
        assert_eq!(found, 2);
        let delete = DeleteRangeRequest { key: long, range_end: "l".into(), ..Default::default() };
        let deleted = node.kv().await.delete_range(delete).await.expect("a long start").into_inner().deleted;
        assert_eq!(deleted, 0);
        let huge = node.put("huge", vec![b'x'; 64 << 20]).await.expect_err("64 MiB");
        assert!(matches!(huge.code(), Code::OutOfRange | Code::ResourceExhausted | Code::InvalidArgument), "{huge:?}");
        assert_eq!(node.keys().await, ["deep", "kept"]);
    }
    for node in &mut cluster.nodes {
        node.stop();
    }
}
