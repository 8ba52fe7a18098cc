//! What the clients do when a node is slow, fails or hangs up. The nodes here answer from a script.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::{Change, Client, Error};
use quorate_cluster_client::{Cluster, Credentials, Follower, Update};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::support::{PATIENCE, soon, start};

/// After how long a node answers, with which status and which body.
type Answer = (Duration, u16, &'static str);

const AT_ONCE: Duration = Duration::ZERO;
const FAILS: Answer = (AT_ONCE, 500, r#"{"error": "the disk has failed"}"#);
const WRITES: Answer = (AT_ONCE, 200, r#"{"revision": 7}"#);
/// The grant takes more than a third of the lease's duration.
const GRANTS_SLOWLY: Answer = (Duration::from_millis(2_100), 200, r#"{"ID": "5", "TTL": "6"}"#);

/// A node that gives its answers in order, and then declines everything.
struct ScriptedNode {
    address: String,
    script: Mutex<VecDeque<Answer>>,
    /// The path of each request, and its operation id.
    asked: Mutex<Vec<(String, Option<String>)>>,
}

impl ScriptedNode {
    async fn start(script: &[Answer]) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let script = Mutex::new(script.iter().copied().collect());
        let node = Arc::new(Self { address, script, asked: Mutex::default() });
        let serving = Arc::clone(&node);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&serving).serve(BufReader::new(socket)));
            }
        });
        node
    }

    /// Returns when the client hangs up.
    async fn serve(self: Arc<Self>, mut socket: BufReader<TcpStream>) -> Option<()> {
        loop {
            let mut head = String::new();
            while socket.read_line(&mut head).await.ok()? > "\r\n".len() {}
            let path = head.split(' ').nth(1)?.to_owned();
            let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
            let length = header("content-length").map_or(0, |length| length.parse().expect("a number"));
            socket.read_exact(&mut vec![0; length]).await.ok()?;

            let (delay, status, body) = self.answer(path, header("idempotency-key"));
            tokio::time::sleep(delay).await;
            let answer = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            socket.write_all(answer.as_bytes()).await.ok()?;
        }
    }

    fn answer(&self, path: String, id: Option<&str>) -> Answer {
        if path == "/version" {
            return (AT_ONCE, 200, ""); // the client asks whether the node runs
        }
        self.asked.lock().expect("no panic").push((path, id.map(str::to_owned)));
        self.script.lock().expect("no panic").pop_front().unwrap_or((AT_ONCE, 503, ""))
    }

    fn paths(&self) -> Vec<String> {
        self.asked.lock().expect("no panic").iter().map(|(path, _)| path.clone()).collect()
    }

    fn ids(&self) -> Vec<Option<String>> {
        self.asked.lock().expect("no panic").iter().map(|(_, id)| id.clone()).collect()
    }
}

#[tokio::test]
async fn a_lease_counts_from_its_request_so_a_slow_grant_is_renewed_before_it_is_used() {
    let node = ScriptedNode::start(&[GRANTS_SLOWLY, (AT_ONCE, 200, r#"{"result": {"TTL": "6"}}"#)]).await;
    let lease = soon(Client::new([&node.address]).lease(Duration::from_secs(6))).await.expect("it was renewed");
    assert_eq!(lease.id(), 5);
    assert_eq!(node.paths(), ["/v3/lease/grant", "/v3/lease/keepalive"]);
}

#[tokio::test]
async fn a_lease_that_ran_out_during_its_grant_is_not_handed_out() {
    let node = ScriptedNode::start(&[GRANTS_SLOWLY, (AT_ONCE, 200, r#"{"result": {}}"#)]).await;
    let lease = soon(Client::new([&node.address]).lease(Duration::from_secs(6))).await;
    assert!(matches!(lease, Err(Error::Unreachable(_))), "{lease:?}");
}

#[tokio::test]
async fn a_write_that_gets_status_500_is_unknown_and_is_not_sent_to_that_node_again() {
    let node = ScriptedNode::start(&[FAILS, WRITES]).await;
    let written = soon(Client::new([&node.address]).put("a", "1")).await;
    assert!(matches!(written, Err(Error::Unknown(_))), "{written:?}");
    assert_eq!(node.paths(), ["/v1/kv/a"]);
}

#[tokio::test]
async fn after_status_500_only_a_write_with_an_operation_id_goes_to_another_node() {
    let first = ScriptedNode::start(&[FAILS]).await;
    let second = ScriptedNode::start(&[WRITES]).await;
    assert_eq!(soon(Client::new([&first.address, &second.address]).put("a", "1")).await, Ok(7));
    assert!(matches!(&first.ids()[..], [Some(_)]));
    assert_eq!(first.ids(), second.ids());

    let takes_no_ids = (AT_ONCE, 409, r#"{"error": "this keyspace takes no operation ids"}"#);
    let first = ScriptedNode::start(&[takes_no_ids, FAILS]).await;
    let second = ScriptedNode::start(&[WRITES]).await;
    let written = soon(Client::new([&first.address, &second.address]).put("a", "1")).await;
    assert!(matches!(written, Err(Error::Unknown(_))), "{written:?}");
    assert!(matches!(&first.ids()[..], [Some(_), None]));
    assert!(second.paths().is_empty());
}

#[tokio::test]
async fn a_watch_goes_on_at_the_next_node_after_the_last_whole_revision() {
    let cut_in_revision_7 = concat!(
        "id: 5\n\n",
        "id: 6\ndata: {\"type\":\"delete\",\"key\":\"a\",\"revision\":6}\n\n",
        "data: {\"type\":\"delete\",\"key\":\"b\",\"revision\":7}\n\n",
    );
    let revision_7 = concat!(
        "data: {\"type\":\"delete\",\"key\":\"b\",\"revision\":7}\n\n",
        "id: 7\ndata: {\"type\":\"delete\",\"key\":\"c\",\"revision\":7}\n\n",
    );
    let first = ScriptedNode::start(&[(AT_ONCE, 200, cut_in_revision_7)]).await;
    let second = ScriptedNode::start(&[(AT_ONCE, 200, revision_7)]).await;
    let client = Client::new([&first.address, &second.address]);
    let mut watch = soon(client.watch_prefix("", None)).await.expect("a watch");
    for (key, revision) in [("a", 6), ("b", 7), ("c", 7)] {
        assert_eq!(soon(watch.next()).await, Ok(Change::Deleted { key: key.into(), revision }));
    }
    assert_eq!(second.paths(), ["/v1/watch?prefix=&after=6"]);
}

#[tokio::test]
async fn a_follower_lists_again_at_the_next_node_and_goes_on() {
    let server = start().await;
    let (first, relay) = relay_to(server.address).await;
    let cluster = Cluster::new(&[first, server.address.to_string()], &Credentials::default(), PATIENCE);
    let mut follower = Follower::prefix(&cluster, "k/".into());
    assert!(matches!(soon(follower.next_update()).await, Ok(Update::Listed { last, .. }) if last.is_empty()));
    server.put("k/1", "watched").await;
    assert_eq!(next_changed_key(&mut follower).await, "k/1");

    relay.abort();
    soon(async { while follower.next_update().await.is_ok() {} }).await;
    server.put("k/2", "written while nobody watched").await;
    assert!(matches!(soon(follower.next_update()).await, Ok(Update::Listed { last, .. }) if last.len() == 2));
    server.put("k/3", "watched again").await;
    assert_eq!(next_changed_key(&mut follower).await, "k/3");
}

async fn next_changed_key(follower: &mut Follower) -> bytes::Bytes {
    loop {
        let update = soon(follower.next_update()).await;
        let Ok(Update::Changed(mut events)) = update else { panic!("no change: {update:?}") };
        if let Some(event) = events.pop() {
            return event.kv.expect("a key").key;
        }
    }
}

/// Another address of a node. It fails with all its connections when its task is aborted.
async fn relay_to(node: SocketAddr) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let relay = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(node).await.expect("it listens");
            connections.spawn(async move { copy_bidirectional(&mut client, &mut node).await });
        }
    });
    (address, relay)
}
