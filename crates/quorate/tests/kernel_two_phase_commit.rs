//! Transactions over several keyspaces, on real nodes: they answer as one store would, and keep a total while nodes die and shards change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_etcd_messages::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_etcd_messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd_messages::etcdserverpb::response_op::Response as Done;
use quorate_etcd_messages::etcdserverpb::{self as pb, Compare, RequestOp, TxnRequest, TxnResponse};
use quorate_etcd_messages::mvccpb::KeyValue;
use tonic::Status;
use tonic::transport::Channel;

use crate::cluster::{Cluster, Node, PATIENCE, quorate, run, until};

fn op(op: Op) -> RequestOp {
    RequestOp { request: Some(op) }
}

fn put(key: &str, value: impl ToString) -> RequestOp {
    put_leased(key, value, 0)
}

fn put_leased(key: &str, value: impl ToString, lease: i64) -> RequestOp {
    let (key, value) = (key.to_owned().into(), value.to_string().into());
    op(Op::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() }))
}

fn get(key: &str) -> RequestOp {
    op(Op::RequestRange(pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }))
}

fn has(key: &str, value: impl ToString) -> Compare {
    let (target, target_union) = (CompareTarget::Value.into(), Some(TargetUnion::Value(value.to_string().into())));
    Compare { key: key.to_owned().into(), target, target_union, ..Default::default() }
}

fn all(success: impl IntoIterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest { success: success.into_iter().collect(), ..Default::default() }
}

/// The keys that the ranges of a transaction found, also those of inner transactions.
fn found(done: TxnResponse) -> Vec<KeyValue> {
    let kvs = done.responses.into_iter().flat_map(|done| match done.response {
        Some(Done::ResponseRange(range)) => range.kvs,
        Some(Done::ResponseTxn(inner)) => found(inner),
        _ => Vec::new(),
    });
    kvs.collect()
}

fn number(kv: &KeyValue) -> i64 {
    String::from_utf8_lossy(&kv.value).parse().expect("values are numbers")
}

/// Sends a transaction with an operation id, again while the node is unavailable.
async fn txn(node: &Node, id: &str, txn: TxnRequest) -> Result<TxnResponse, Status> {
    let began = Instant::now();
    loop {
        let mut request = tonic::Request::new(txn.clone());
        if !id.is_empty() {
            request.metadata_mut().insert("quorate-operation-id", id.parse().expect("ids are ASCII"));
        }
        match KvClient::new(node.channel()).txn(request).await {
            Err(status) if status.code() == tonic::Code::Unavailable && began.elapsed() < PATIENCE => {}
            done => return done.map(tonic::Response::into_inner),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn values(node: &Node, keys: &[&str]) -> Vec<i64> {
    found(txn(node, "", all(keys.iter().map(|key| get(key)))).await.expect("a read")).iter().map(number).collect()
}

/// Creates a keyspace, and waits until all nodes know it and can commit over several keyspaces.
async fn create(cluster: &Cluster, name: &str, options: &[&str]) {
    let prefix = format!("/{name}/");
    quorate(&cluster.nodes[0], &[&["keyspace", "create", name, "--prefix", &prefix], options].concat());
    for node in &cluster.nodes {
        until("the node knows the keyspace", || {
            let (succeeds, said) = run(node, &["del", "--prefix", &format!("/{name}")]);
            (!succeeds && said.contains("several keyspaces")).then_some(())
        });
    }
}

#[tokio::test]
async fn a_transaction_over_several_keyspaces_answers_as_one_store_would() {
    let cluster = Cluster::started("across", 3, "").await;
    create(&cluster, "a", &["--on", "2"]).await;
    create(&cluster, "b", &["--replication", "consensus"]).await;
    create(&cluster, "q", &["--replication", "quorum"]).await;
    let [one, two, three] = &cluster.nodes[..] else { panic!("three nodes") };
    let keys = ["/a/n", "/b/n", "n"];
    txn(one, "first", all(keys.map(|key| put(key, 1)))).await.expect("three keyspaces");
    assert_eq!(values(three, &keys).await, [1, 1, 1]);

    // Conditions see the keys as they were before, and ranges see the earlier writes.
    let inner =
        TxnRequest { compare: vec![has("/a/n", 2)], success: vec![put("n", 8)], failure: vec![put("n", 3), get("n")] };
    let nested = TxnRequest {
        compare: vec![has("/a/n", 1), has("/b/n", 1)],
        success: vec![get("/a/n"), put("/a/n", 2), op(Op::RequestTxn(inner)), get("/a/n")],
        failure: vec![get("/b/n"), put("/b/n", 9)],
    };
    let done = txn(one, "nested", nested.clone()).await.expect("it commits");
    assert!(done.succeeded);
    let seen: Vec<_> = found(done.clone()).iter().map(|kv| (number(kv), kv.version, kv.mod_revision == 0)).collect();
    assert_eq!(seen, [(1, 1, false), (3, 2, true), (2, 2, true)]);
    assert_eq!(txn(two, "nested", nested.clone()).await.expect("the first answer").responses, done.responses);
    assert_eq!(values(two, &keys).await, [2, 1, 3]);
    assert!(!txn(three, "again", nested).await.expect("it commits").succeeded);
    assert_eq!(values(one, &keys).await, [2, 9, 3]);

    let range = pb::RangeRequest { key: "/".into(), range_end: "0".into(), ..Default::default() };
    for (id, last, why) in [
        ("nested", put("/b/n", 0), "given to another command"),
        ("lease", put_leased("/b/n", 0, 77), "lease not found"),
        ("twice", put("/b/n", 0), ""),
        ("quorum", put("/q/n", 0), "in several keyspaces"),
        ("range", op(Op::RequestRange(range)), "in several keyspaces"),
    ] {
        let ops = [put("/a/n", 0), put("n", 0), last.clone()].into_iter().chain((id == "twice").then_some(last));
        let refused = txn(one, id, all(ops)).await.expect_err(id);
        assert!(refused.message().contains(why), "{id}: {refused}");
    }
    assert_eq!(values(one, &keys).await, [2, 9, 3]);

    let lease =
        one.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.expect("a lease").into_inner().id;
    txn(one, "leased", all(keys.map(|key| put_leased(key, 5, lease)))).await.expect("the lease exists");
    assert_eq!(values(one, &keys).await, [5, 5, 5]);
    two.lease().lease_revoke(pb::LeaseRevokeRequest { id: lease }).await.expect("the lease exists");
    assert_eq!(values(one, &keys).await, [0; 0]);
    quorate(three, &["txn", "--if", "version(/a/x) = 0", "--then", "put /b/x 1"]);
    assert_eq!(values(one, &["/b/x"]).await, [1]);
}

const ACCOUNTS: [&str; 8] = ["own", "/a/1", "/a/2", "/h/1", "/h/2", "/h/3", "/h/4", "/h/5"];
const TOTAL: i64 = 800;

#[derive(Default)]
struct Progress {
    transfers: AtomicU64,
    audits: AtomicU64,
    is_over: AtomicBool,
}

/// Moves 1 between two accounts, if they are still as they were read.
async fn transfer(kv: &mut KvClient<Channel>, turn: usize) -> Result<bool, Status> {
    let from = turn % ACCOUNTS.len();
    let (from, to) = (ACCOUNTS[from], ACCOUNTS[(from + 1 + turn / 8 % 7) % ACCOUNTS.len()]);
    let mut balances = Vec::new();
    for key in [from, to] {
        let range = kv.range(pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }).await?;
        balances.push(number(range.get_ref().kvs.first().expect("no account disappears")));
    }
    let compare = vec![has(from, balances[0]), has(to, balances[1])];
    let txn = TxnRequest { compare, ..all([put(from, balances[0] - 1), put(to, balances[1] + 1)]) };
    Ok(kv.txn(txn).await?.into_inner().succeeded)
}

async fn client(channel: Channel, first_turn: usize, progress: Arc<Progress>) {
    let mut kv = KvClient::new(channel);
    for turn in (first_turn..).take_while(|_| !progress.is_over.load(Relaxed)) {
        let done = if turn % 4 == first_turn % 4 {
            kv.txn(all(ACCOUNTS.map(get))).await.map(|done| {
                assert_eq!(found(done.into_inner()).iter().map(number).sum::<i64>(), TOTAL);
                progress.audits.fetch_add(1, Relaxed)
            })
        } else {
            transfer(&mut kv, turn).await.map(|moved| progress.transfers.fetch_add(moved.into(), Relaxed))
        };
        if done.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "current_thread")]
async fn readers_see_the_right_total_while_nodes_are_killed_and_shards_change() {
    let mut cluster = Cluster::started("transfers", 3, "").await;
    create(&cluster, "a", &["--replication", "consensus"]).await;
    create(&cluster, "h", &["--layout", "hashed", "--shards", "2"]).await;
    txn(&cluster.nodes[0], "open", all(ACCOUNTS.map(|key| put(key, TOTAL / 8)))).await.expect("the accounts");
    let progress = Arc::new(Progress::default());
    let start = |index: usize| tokio::spawn(client(cluster.nodes[index % 3].channel(), index * 13, progress.clone()));
    let mut clients: Vec<_> = (0..6).map(start).collect();
    let mut goes_on = async || {
        let (began, transfers, audits) =
            (Instant::now(), progress.transfers.load(Relaxed), progress.audits.load(Relaxed));
        while progress.transfers.load(Relaxed) < transfers + 10 || progress.audits.load(Relaxed) < audits + 5 {
            assert!(began.elapsed() < PATIENCE, "transfers and audits go on");
            if let Some(ended) = clients.iter_mut().find(|client| client.is_finished()) {
                ended.await.expect("the total is right");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    goes_on().await;
    let mut reshard = crate::cluster::program(&cluster.nodes[0], &["keyspace", "reshard", "h", "--shards", "3"]);
    let resharded = tokio::task::spawn_blocking(move || reshard.output()).await.expect("no panic").expect("it runs");
    assert!(resharded.status.success(), "{resharded:?}");
    // `QUORATE_KILLS=100` makes this a soak test.
    let kills = std::env::var("QUORATE_KILLS").ok().and_then(|kills| kills.parse().ok()).unwrap_or(1);
    for index in (0..3).cycle().take(kills) {
        goes_on().await;
        cluster.nodes[index].kill();
        goes_on().await; // audits need every key, so the survivors have finished the branches of the dead coordinator
        cluster.nodes[index].start();
        cluster.nodes[index].serves().await;
    }
    progress.is_over.store(true, Relaxed);
    for client in clients {
        client.await.expect("the total is right");
    }
    for node in &cluster.nodes {
        assert_eq!(values(node, &ACCOUNTS).await.iter().sum::<i64>(), TOTAL);
    }
    println!("{} transfers, {} audits", progress.transfers.load(Relaxed), progress.audits.load(Relaxed));
}
