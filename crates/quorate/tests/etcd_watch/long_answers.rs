//! A revision with many events does not keep the gateway's thread busy, which a keyspace's loop may share.

use std::sync::mpsc;

use futures_util::{SinkExt as _, StreamExt as _, stream};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Call, Listener, WatchRequest, WatchSpec};
use quorate_kv::{Revision, Span};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;

use crate::support::{Server, fill, of_prefix, soon, start};

/// A client that watches, and ends with the number of deletions in the first revision that it gets.
type Client = JoinHandle<usize>;

async fn delete(server: &Server, prefix: &str) -> i64 {
    let pb::WatchCreateRequest { key, range_end, .. } = of_prefix(prefix);
    let deleted = soon(server.kv().delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false })).await;
    deleted.expect("a deletion").into_inner().header.expect("a header").revision
}

async fn over_grpc(server: &Server, create: pb::WatchCreateRequest) -> Client {
    let mut watching = server.watch().await;
    watching.create(create).await;
    watching.created().await;
    tokio::spawn(async move {
        let mut count = 0;
        loop {
            let answer = watching.next().await;
            count += answer.events.len();
            if !answer.fragment {
                return count;
            }
        }
    })
}

/// Sends a request and reads the first line of the answer's body. With HTTP/1.0, the body has no chunks.
async fn lines(server: &Server, request: &str) -> tokio::io::Lines<BufReader<TcpStream>> {
    let mut socket = soon(TcpStream::connect(server.address)).await.expect("it listens");
    socket.write_all(request.as_bytes()).await.expect("sent");
    let mut lines = BufReader::new(socket).lines();
    while !soon(lines.next_line()).await.expect("no error").expect("a header").is_empty() {}
    soon(lines.next_line()).await.expect("no error").expect("the watcher is created");
    lines
}

fn json_request(prefix: &str) -> String {
    json!({"create_request": of_prefix(prefix)}).to_string()
}

async fn over_json(server: &Server, prefix: &str) -> Client {
    let body = json_request(prefix);
    let request = format!("POST /v3/watch HTTP/1.0\r\nHost: test\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut lines = lines(server, &request).await;
    tokio::spawn(
        async move { lines.next_line().await.expect("no error").expect("a line").matches("\"DELETE\"").count() },
    )
}

async fn over_websocket(server: &Server, prefix: &str) -> Client {
    let socket = soon(TcpStream::connect(server.address)).await.expect("it listens");
    let (mut socket, _) = soon(client_async(format!("ws://{}/v3/watch", server.address), socket)).await.expect("open");
    socket.send(Message::text(json_request(prefix))).await.expect("sent");
    soon(socket.next()).await.expect("no end").expect("the watcher is created");
    tokio::spawn(async move {
        let message = socket.next().await.expect("no end").expect("no error");
        message.to_text().expect("text").matches("\"DELETE\"").count()
    })
}

async fn over_server_sent_events(server: &Server, prefix: &str) -> Client {
    let mut lines = lines(server, &format!("GET /v1/watch?prefix={prefix} HTTP/1.0\r\nHost: test\r\n\r\n")).await;
    tokio::spawn(async move {
        let mut count = 0;
        loop {
            let line = lines.next_line().await.expect("no error").expect("a line");
            if line.starts_with("id:") && count > 0 {
                return count + 1; // only the last event of a revision has an id
            }
            count += usize::from(line.starts_with("data:"));
        }
    })
}

async fn clients(server: &Server, prefix: &str) -> [(&'static str, Client); 5] {
    let in_fragments = pb::WatchCreateRequest { fragment: true, prev_kv: true, ..of_prefix(prefix) };
    [
        ("gRPC", over_grpc(server, of_prefix(prefix)).await),
        ("gRPC in fragments", over_grpc(server, in_fragments).await),
        ("JSON", over_json(server, prefix).await),
        ("WebSocket", over_websocket(server, prefix).await),
        ("server-sent events", over_server_sent_events(server, prefix).await),
    ]
}

#[test]
fn a_long_answer_of_any_api_waits_for_another_thread_while_the_gateway_serves_others() {
    const MANY: usize = 5_000;
    const FEW: usize = 500;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(async {
        let server = start().await;
        let many = "m".repeat(250); // so that the answer has several fragments, also on a WebSocket
        fill(server.kv(), &many, MANY, 0).await;
        fill(server.kv(), "few", FEW, 0).await;
        let of_many = clients(&server, &many).await;
        let of_few = clients(&server, "few").await;

        let (release, released) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv()); // occupies the only other thread
        delete(&server, &many).await;
        delete(&server, "few").await;
        for (api, client) in of_few {
            assert_eq!(soon(client).await.expect("it ends"), FEW, "{api}");
        }
        for _ in 0..100 {
            server.put("other", "v").await;
        }
        for (api, client) in &of_many {
            assert!(!client.is_finished(), "the gateway's own thread has encoded the answer for {api}");
        }

        drop(release);
        for (api, client) in of_many {
            assert_eq!(soon(client).await.expect("it ends"), MANY, "{api}");
        }
    });
}

/// Lets `watcher_count` watchers read the deletion of `key_count` keys from history. Returns how many turns the runtime's main future
/// has got meanwhile, which is where a node runs its first loop.
async fn turns_while_catching_up(key_count: usize, watcher_count: usize) -> usize {
    let server = start().await;
    fill(server.kv(), "k", key_count, 0).await;
    let start = Some(Revision(delete(&server, "k").await.unsigned_abs()));
    let create = Ok(WatchRequest::Create(WatchSpec { start, ..WatchSpec::new(Span::all()) }));
    let requests = stream::iter(vec![create; watcher_count]);
    let opened = server.frontend.watches.open(&Call::default(), Box::pin(requests), Listener::default()).await;
    let mut answers = opened.expect("a stream");
    let reading = tokio::spawn(async move {
        let mut count = 0;
        while count < key_count * watcher_count {
            count += soon(answers.next()).await.expect("no end").expect("no error").events.len();
        }
    });
    let mut turns = 0;
    while !reading.is_finished() {
        tokio::task::yield_now().await;
        turns += 1;
    }
    reading.await.expect("all events arrive");
    turns
}

#[tokio::test]
async fn the_loop_gets_turns_while_a_watcher_reads_a_large_revision_from_history() {
    let turns = turns_while_catching_up(12_000, 1).await;
    assert!(turns >= 5, "{turns} turns");
}

#[tokio::test]
async fn the_loop_gets_turns_while_many_watchers_get_the_same_events() {
    let turns = turns_while_catching_up(1_000, 60).await;
    assert!(turns >= 5, "{turns} turns");
}

#[tokio::test]
async fn a_watcher_catches_up_while_others_on_its_stream_come_and_go() {
    const KEY_COUNT: usize = 12_000;
    let server = start().await;
    fill(server.kv(), "k", KEY_COUNT, 0).await;
    let start = Some(Revision(delete(&server, "k").await.unsigned_abs()));
    let create = |watch_id, start| WatchRequest::Create(WatchSpec { start, watch_id, ..WatchSpec::new(Span::all()) });
    let others = stream::iter([create(2, None), WatchRequest::Cancel(2)]).cycle().then(async |request| {
        tokio::task::yield_now().await;
        request
    });
    let requests = Box::pin(stream::iter([create(1, start)]).chain(others).map(Ok));
    let opened = server.frontend.watches.open(&Call::default(), Box::pin(requests), Listener::default()).await;
    let mut answers = opened.expect("a stream");
    for _ in 0..2_000 {
        let answer = soon(answers.next()).await.expect("no end").expect("no error");
        if !answer.events.is_empty() {
            return assert_eq!((answer.watch_id, answer.events.len()), (1, KEY_COUNT));
        }
    }
    panic!("each cancellation has begun the reading anew");
}
