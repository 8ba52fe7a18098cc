//! Long polls and server-sent events.

use std::time::Duration;

use quorate_frontend::Limits;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::TcpStream;

use super::{answer, call, compact, get, send, watched_by};
use crate::support::{Server, soon, start, start_with};

#[tokio::test]
async fn a_long_poll_answers_when_the_key_has_changed() {
    let server = start().await;
    server.put("a", "1").await;
    let waiting = send(&server, "GET /v1/kv/a?wait=600", &["if-none-match: \"2\""], b"").await;
    watched_by(&server, 1).await;
    server.put("b", "of no interest").await;
    server.put("a", "2").await;
    let changed = answer(waiting).await;
    assert_eq!((changed.found(), &changed.body[..]), ((200, "\"4\""), &b"2"[..]));
    assert_eq!(get(&server, "/v1/kv/a?after=2&wait=600").await.found(), (200, "\"4\""), "it has changed already");
    assert_eq!(get(&server, "/v1/kv/a?after=4&wait=0").await.found(), (304, "\"4\""), "the time is over");

    let waiting = send(&server, "GET /v1/kv/a?after=4&wait=600", &[], b"").await;
    watched_by(&server, 1).await;
    server.delete("a").await;
    let gone = answer(waiting).await;
    assert_eq!((gone.status, &gone.json()["revision"]), (404, &json!(5)), "to be deleted is a change");
    assert_eq!(get(&server, "/v1/kv/a?after=4&wait=600").await.status, 404, "and was one");
    assert_eq!(call(&server, "GET /v1/kv/a?wait=600", &["if-none-match: \"4\""], "").await.status, 404);

    let waiting = send(&server, "GET /v1/kv/a?after=5&wait=600", &[], b"").await;
    watched_by(&server, 1).await;
    server.put("a", "3").await;
    assert_eq!(answer(waiting).await.found(), (200, "\"6\""), "it is there again");
    watched_by(&server, 0).await;
}

/// A stream of server-sent events.
struct Events {
    lines: Lines<BufReader<TcpStream>>,
    /// The id that a client would send when it reconnects.
    last_id: String,
}

impl Events {
    async fn open(server: &Server, path: &str, headers: &[&str]) -> Self {
        let socket = send(server, &format!("GET {path}"), headers, b"").await;
        let mut events = Self { lines: BufReader::new(socket).lines(), last_id: String::new() };
        assert!(events.line().await.contains(" 200 "));
        while events.last_id.is_empty() {
            events.line().await; // the watch has started once the server sends an id
        }
        events
    }

    async fn line(&mut self) -> String {
        let line = soon(self.lines.next_line()).await.expect("a line").expect("no end");
        if let Some(id) = line.strip_prefix("id: ") {
            id.clone_into(&mut self.last_id);
        }
        line
    }

    /// The next event's type and data.
    async fn next(&mut self) -> (String, Value) {
        let mut kind = String::new();
        loop {
            let line = self.line().await;
            if let Some(data) = line.strip_prefix("data: ") {
                return (kind, serde_json::from_str(data).expect("JSON"));
            }
            kind = line.strip_prefix("event: ").unwrap_or_default().to_owned();
        }
    }
}

#[tokio::test]
async fn each_change_is_an_event_and_a_client_that_comes_back_misses_none() {
    let server = start().await;
    server.put("/o/0", "before").await;
    let mut events = Events::open(&server, "/v1/watch?prefix=/o/", &[]).await;
    assert_eq!(events.last_id, "2", "it begins now, and says when that is");
    server.put("other", "").await;
    server.put("/o/1", "new").await;
    let put = json!({"type": "put", "key": "/o/1", "value": "new", "revision": 4, "created": 4, "version": 1});
    assert_eq!(events.next().await, (String::new(), put));
    server.delete("/o/1").await;
    let delete = json!({"type": "delete", "key": "/o/1", "revision": 5});
    assert_eq!((events.next().await.1, &events.last_id[..]), (delete, "5"));
    let txn = json!({"then": ["put /o/2 a", "put /o/3 b"]});
    assert_eq!(call(&server, "POST /v1/txn", &[], txn.to_string()).await.status, 200);
    assert_eq!((&events.next().await.1["key"], &events.last_id[..]), (&json!("/o/2"), "5"), "there is more of that");
    drop(events);

    server.put("/o/4", "meanwhile").await;
    let mut events = Events::open(&server, "/v1/watch?prefix=/o/&after=1", &["last-event-id: 5"]).await;
    for (key, id) in [("/o/2", "5"), ("/o/3", "6"), ("/o/4", "7")] {
        assert_eq!((&events.next().await.1["key"], &events.last_id[..]), (&json!(key), id));
    }
    drop(events);
    let mut events = Events::open(&server, "/v1/watch?after=0", &[]).await;
    assert_eq!(events.next().await.1["key"], "/o/0", "from the first on");
    drop(events);
    watched_by(&server, 0).await;
}

#[tokio::test]
async fn a_watch_of_one_key_leaves_out_the_keys_that_begin_with_it() {
    let server = start().await;
    let mut events = Events::open(&server, "/v1/watch?key=job", &[]).await;
    server.put("jobs", "other").await;
    server.put("job", "this").await;
    assert_eq!(events.next().await.1["value"], "this");
    for request in ["GET /v1/watch?key=job&prefix=j", "GET /v1/watch?key="] {
        assert_eq!(call(&server, request, &[], String::new()).await.status, 400, "{request}");
    }
}

#[tokio::test]
async fn the_event_id_of_an_idle_watch_advances_to_the_current_revision() {
    let limits = Limits { progress_interval: Duration::from_millis(1), ..Limits::default() };
    let server = start_with(1, limits).await;
    let mut events = Events::open(&server, "/v1/watch?prefix=/o/", &[]).await;
    server.put("other", "").await;
    while events.last_id != "2" {
        assert!(!events.line().await.starts_with("data"), "nothing happened to its keys");
    }
}

#[tokio::test]
async fn a_watch_from_a_compacted_revision_does_not_start() {
    let server = start().await;
    for value in ["1", "2", "3"] {
        server.put("a", value).await;
    }
    compact(&server, 4).await;
    // After a 200, a browser would reconnect when the stream ends. A client may also bring a revision from the keyspace that had the keys
    // before, and must not wait for that revision here.
    for (path, last_id) in
        [("/v1/watch?after=1", ""), ("/v1/watch", "last-event-id: 2"), ("/v1/watch", "last-event-id: 50000")]
    {
        let answer = call(&server, &format!("GET {path}"), &[last_id][usize::from(last_id.is_empty())..], "").await;
        answer.refuses(410, "read the keys again");
        assert_eq!(answer.json()["compacted"], 4, "{path} {last_id}");
    }
    let mut events = Events::open(&server, "/v1/watch?after=3", &[]).await;
    assert_eq!(events.next().await.1["revision"], 4, "what is known is told");
    server.put("a", "4").await;
    assert_eq!(events.next().await.1["revision"], 5);
    let later = call(&server, "GET /v1/kv/a?wait=60&after=50000", &[], "").await;
    assert_eq!((later.status, &later.body[..]), (200, &b"4"[..]));
}
