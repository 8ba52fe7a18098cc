//! `/v1`: keys and values for clients that speak only HTTP. The tests write raw HTTP/1.1.

use std::time::Duration;

use crate::support::{Server, soon, start, start_with};
use quorate_frontend::Limits;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

/// A response: its status, its headers with lowercase names, and its body.
pub struct Answer {
    pub status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(its, _)| its == name).map_or("", |(_, value)| value)
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }

    /// The status and the ETag.
    fn found(&self) -> (u16, &str) {
        (self.status, self.header("etag"))
    }

    /// Asserts that the response has this status and an error that contains `why`.
    fn refuses(&self, status: u16, why: &str) {
        let said = self.json();
        let error = said["error"].as_str().expect("an error");
        assert!(self.status == status && error.contains(why), "{} {error}, not {status} {why}", self.status);
    }
}

/// Sends a request like `PUT /v1/kv/a` with headers like `if-match: 7`.
async fn send(server: &Server, request: &str, headers: &[&str], body: &[u8]) -> TcpStream {
    let mut socket = soon(TcpStream::connect(server.address)).await.expect("it listens");
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n");
    soon(socket.write_all(&[head.as_bytes(), body].concat())).await.expect("sent");
    socket
}

async fn answer(mut socket: TcpStream) -> Answer {
    let mut bytes = Vec::new();
    soon(socket.read_to_end(&mut bytes)).await.expect("an answer");
    let end = bytes.windows(4).position(|part| part == b"\r\n\r\n").expect("a head and a body");
    let head = String::from_utf8(bytes[..end].to_vec()).expect("a head is text");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let headers = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    Answer { status, headers, body: bytes[end + 4..].to_vec() }
}

pub async fn call(server: &Server, request: &str, headers: &[&str], body: impl AsRef<[u8]>) -> Answer {
    answer(send(server, request, headers, body.as_ref()).await).await
}

async fn get(server: &Server, path: &str) -> Answer {
    call(server, &format!("GET {path}"), &[], "").await
}

/// Waits until the server has `count` watchers.
async fn watched_by(server: &Server, count: u32) {
    let line = format!("etcd_debugging_mvcc_watcher_total {count}\n");
    soon(async { while !server.page("/metrics").await.contains(&line) {} }).await;
}

#[tokio::test]
async fn the_body_is_the_value_and_the_etag_is_its_revision() {
    let server = start().await;
    let put = call(&server, "PUT /v1/kv/a", &[], b"\xff\0bytes").await;
    assert_eq!((put.found(), put.json()), ((200, "\"2\""), json!({"revision": 2})));
    let raw = get(&server, "/v1/kv/a").await;
    assert_eq!((raw.found(), &raw.body[..]), ((200, "\"2\""), &b"\xff\0bytes"[..]));
    assert_eq!(raw.header("content-type"), "application/octet-stream");
    assert_eq!((raw.header("x-quorate-created"), raw.header("x-quorate-version")), ("2", "1"));
    let head = call(&server, "HEAD /v1/kv/a", &[], "").await;
    assert_eq!((head.found(), head.header("content-length"), head.body.len()), ((200, "\"2\""), "7", 0));
    let row = call(&server, "GET /v1/kv/a", &["accept: application/json"], "").await;
    assert_eq!(row.header("etag"), "\"02\"", "another form has another tag, of the same revision");
    assert_eq!(
        row.json(),
        json!({"key": "a", "value_base64": "/wBieXRlcw==", "revision": 2, "created": 2, "version": 1})
    );

    let same = call(&server, "GET /v1/kv/a", &["if-none-match: \"2\""], "").await;
    assert_eq!((same.found(), same.body.len()), ((304, "\"2\""), 0));
    // A tag from the future does not match: the cluster may have been recreated with lower revisions.
    assert_eq!(call(&server, "GET /v1/kv/a", &["if-none-match: \"9\""], "").await.status, 200);
    let deleted = call(&server, "DELETE /v1/kv/a", &[], "").await.json();
    assert_eq!(deleted, json!({"revision": 3, "deleted": 1}));
    assert_eq!(call(&server, "DELETE /v1/kv/a", &[], "").await.json(), json!({"revision": 3, "deleted": 0}));
    let missing = get(&server, "/v1/kv/a").await;
    missing.refuses(404, "not there");
    assert_eq!(missing.json()["revision"], 3);
}

#[tokio::test]
async fn any_key_can_be_written_as_a_path() {
    let server = start().await;
    for (path, key) in [
        ("plain", &b"plain"[..]),
        ("/orders/1", b"/orders/1"),
        ("%2Forders%2F2/", b"/orders/2/"),
        ("a%20b+c%3Fd%25", b"a b+c?d%"),
        ("gr%C3%BC%C3%9Fe", "grüße".as_bytes()),
        ("%FF%00", b"\xff\0"),
    ] {
        assert_eq!(call(&server, &format!("PUT /v1/kv/{path}"), &[], key).await.status, 200, "{path}");
        assert_eq!(get(&server, &format!("/v1/kv/{path}")).await.body, key, "{path}");
        let request = quorate_etcd_messages::etcdserverpb::RangeRequest { key: key.into(), ..Default::default() };
        let found = soon(server.kv().range(request)).await.expect("a range").into_inner();
        assert_eq!(found.kvs[0].value, key, "{path} is that key to other clients, too");
    }
}

#[tokio::test]
async fn a_write_with_a_condition_happens_only_while_it_holds() {
    let server = start().await;
    let put = async |condition: &str, value: &str| call(&server, "PUT /v1/kv/a", &[condition], value).await;
    let lost = put("if-match: \"7\"", "none").await;
    lost.refuses(412, "not there");
    assert_eq!((lost.found(), &lost.json()["revision"]), ((412, ""), &json!(0)));
    assert_eq!(put("if-match: *", "none").await.status, 412);
    assert_eq!(put("if-none-match: *", "first").await.found(), (200, "\"2\""));
    let lost = put("if-none-match: *", "second").await;
    lost.refuses(412, "at revision 2");
    assert_eq!((lost.found(), &lost.json()["revision"]), ((412, "\"2\""), &json!(2)));
    assert_eq!(put("if-match: \"2\"", "third").await.found(), (200, "\"3\""));
    assert_eq!(put("if-match: \"2\"", "late").await.found(), (412, "\"3\""));
    assert_eq!(put("if-match: W/\"3\"", "by a proxy").await.found(), (200, "\"4\""));
    assert_eq!(put("if-match: 4", "by a shell").await.found(), (200, "\"5\""));
    for wrong in ["if-match: abc", "if-match: -1", "if-none-match: "] {
        put(wrong, "none").await.refuses(400, "is one revision or several");
    }
    assert_eq!(get(&server, "/v1/kv/a").await.body, b"by a shell");

    assert_eq!(call(&server, "DELETE /v1/kv/a", &["if-match: 4"], "").await.found(), (412, "\"5\""));
    let deleted = call(&server, "DELETE /v1/kv/a", &["if-match: 5"], "").await;
    assert_eq!(deleted.json(), json!({"revision": 6, "deleted": 1}));
}

#[tokio::test]
async fn conditions_take_lists() {
    let server = start().await;
    let put = async |conditions: &[&str]| call(&server, "PUT /v1/kv/a", conditions, "").await;
    assert_eq!(put(&["if-match: \"1\", \"2\""]).await.status, 412, "it is not there");
    assert_eq!(put(&["if-none-match: \"1\", \"2\""]).await.found(), (200, "\"2\""));
    assert_eq!(put(&["if-match: \"7\", W/\"2\""]).await.found(), (200, "\"3\""));
    assert_eq!(
        put(&["if-match: \"7\"", "if-match: \"03\""]).await.found(),
        (200, "\"4\""),
        "in two lines, and of JSON"
    );
    for lost in [&["if-match: \"2\", \"3\""][..], &["if-match: \"of another\""], &["if-none-match: \"3\", \"4\""]] {
        let answer = put(lost).await;
        answer.refuses(412, "at revision 4");
        assert_eq!(answer.found(), (412, "\"4\""), "{lost:?}");
    }
    assert_eq!(
        put(&["if-match: \"3\", \"4\"", "if-none-match: \"4\""]).await.status,
        412,
        "both hold, or nothing is done"
    );
    let once = &["if-match: \"3\", \"4\"", "idempotency-key: 1"];
    assert_eq!([put(once).await.found(), put(once).await.found()], [(200, "\"5\""); 2]);
    let deleted = call(&server, "DELETE /v1/kv/a", &["if-match: \"4\", \"5\""], "").await;
    assert_eq!(deleted.json(), json!({"revision": 6, "deleted": 1}));

    for version in ["1", "2", "3"] {
        assert_eq!(call(&server, "PUT /v1/versions/b", &[], version).await.status, 200);
    }
    assert_eq!(call(&server, "PUT /v1/versions/b", &["if-match: \"1\", \"2\""], "4").await.status, 409);
    assert_eq!(call(&server, "PUT /v1/versions/b", &["if-match: \"1\", \"3\""], "4").await.found(), (200, "\"4\""));
}

#[tokio::test]
async fn the_raw_and_json_forms_of_a_value_have_different_etags() {
    let server = start().await;
    server.put("a", "1").await;
    let get =
        async |path: &str, headers: &[&str]| call(&server, &format!("GET /v1/kv/a{path}"), headers, "").await.status;
    let json = "accept: application/json";
    for (known, raw_status, json_status) in [
        ("if-none-match: \"2\"", 304, 200),
        ("if-none-match: \"02\"", 200, 304),
        ("if-none-match: \"7\", W/\"2\", \"02\"", 304, 304),
        ("if-none-match: 2", 304, 304),
        ("if-none-match: *", 304, 304),
        ("if-none-match: \"7\", \"of another\"", 200, 200),
    ] {
        assert_eq!((get("", &[known]).await, get("", &[known, json]).await), (raw_status, json_status), "{known}");
    }
    assert_eq!(get("?wait=0", &["if-none-match: \"2\"", json]).await, 304, "who waits for a revision is no cache");
}

#[tokio::test]
async fn a_write_with_an_idempotency_key_is_done_once_and_answered_each_time() {
    let server = start().await;
    let writes = [
        ("PUT /v1/kv/a", vec!["idempotency-key: put"], "1"),
        ("PUT /v1/kv/a", vec!["idempotency-key: changed", "if-match: 2"], "2"),
        ("DELETE /v1/kv/a", vec!["idempotency-key: gone"], ""),
        ("POST /v1/txn", vec!["idempotency-key: txn"], r#"{"then": ["put a 3", "get a"]}"#),
    ];
    let mut rounds = Vec::new();
    for _ in 0..2 {
        let mut answers = Vec::new();
        for (request, headers, body) in &writes {
            let answer = call(&server, request, headers, body).await;
            answers.push((answer.status, answer.header("etag").to_owned(), answer.json()));
        }
        rounds.push(answers);
    }
    assert!(rounds[0] == rounds[1] && rounds[0].iter().all(|answer| answer.0 == 200), "{rounds:?}");
    assert_eq!(get(&server, "/v1/kv/a").await.found(), (200, "\"5\""));

    // The quotes belong to the header's syntax, not to the key.
    let other = call(&server, "PUT /v1/kv/a", &["idempotency-key: \"put\""], "2").await;
    other.refuses(422, "given to another command");
    call(&server, "PUT /v1/kv/a", &["idempotency-key: "], "2").await.refuses(400, "1 to 64 bytes");
    call(&server, "POST /v1/keyspaces", &["idempotency-key: 1"], "{}").await.refuses(400, "leave it out");
}

#[tokio::test]
async fn concurrent_conditional_writes_lose_no_update() {
    let server = start().await;
    call(&server, "PUT /v1/kv/count", &[], "0").await;
    let add = async || {
        for _ in 0..20 {
            loop {
                let seen = get(&server, "/v1/kv/count").await;
                let count: u32 = std::str::from_utf8(&seen.body).expect("text").parse().expect("a count");
                let condition = format!("if-match: {}", seen.header("etag"));
                let put = call(&server, "PUT /v1/kv/count", &[&condition], (count + 1).to_string()).await;
                if put.status == 200 {
                    break;
                }
                assert_eq!(put.status, 412);
            }
        }
    };
    tokio::join!(add(), add(), add(), add());
    assert_eq!(get(&server, "/v1/kv/count").await.body, b"80");
}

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

#[tokio::test]
async fn pages_show_all_keys_at_one_revision() {
    let server = start().await;
    for n in 0..25 {
        server.put(format!("/o/{n:02}"), "old").await;
    }
    server.put("other", "").await;
    let (mut path, mut keys) = ("/v1/kv?prefix=%2Fo/&limit=10".to_owned(), Vec::new());
    loop {
        let page = get(&server, &path).await.json();
        assert_eq!(page["revision"], 27);
        keys.extend(page["keys"].as_array().expect("keys").clone());
        let Some(next) = page["next"].as_str() else { break };
        path = next.to_owned();
        server.put("/o/03x", "new").await; // must not appear on a later page
        server.put(format!("/o/{:02}", keys.len() + 2), "new").await;
    }
    assert_eq!(keys.len(), 25);
    for (n, row) in keys.iter().enumerate() {
        assert_eq!((&row["key"], &row["value"]), (&json!(format!("/o/{n:02}")), &json!("old")));
    }
    assert_eq!(get(&server, "/v1/kv?limit=1000").await.json()["keys"].as_array().expect("keys").len(), 27);
    get(&server, "/v1/kv?prefix=b&after=a").await.refuses(400, "has the prefix");
    get(&server, "/v1/kv?limit=0").await.refuses(400, "from 1 to 1000");
    compact(&server, 28).await;
    get(&server, &path).await.refuses(410, "compacted");
}

#[tokio::test]
async fn a_page_of_long_values_ends_early_and_none_is_left_out() {
    let server = start().await;
    for key in ["a", "b", "\u{7f}&=+ %"] {
        server.put(key, vec![b'x'; 600 << 10]).await;
    }
    let first = get(&server, "/v1/kv").await.json();
    assert_eq!(first["keys"].as_array().expect("keys").len(), 2);
    let second = get(&server, first["next"].as_str().expect("more")).await.json();
    assert_eq!((&second["keys"][0]["key"], &second["next"]), (&json!("\u{7f}&=+ %"), &Value::Null));
    server.put("\u{7f}&=+ %2", "").await;
    let by_key = get(&server, "/v1/kv?prefix=%7F%26%3D%2B+%25&limit=1").await.json();
    let last = get(&server, by_key["next"].as_str().expect("more")).await.json();
    assert_eq!(last["keys"][0]["key"], "\u{7f}&=+ %2");
}

async fn compact(server: &Server, revision: i64) {
    let request = quorate_etcd_messages::etcdserverpb::CompactionRequest { revision, physical: false };
    soon(server.kv().compact(request)).await.expect("a compaction");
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

#[tokio::test]
async fn a_transaction_is_written_as_on_the_command_line() {
    let server = start().await;
    let take = json!({"if": ["version(lock) = 0"], "then": ["put lock 'by me'"], "else": ["get lock", "del nothing"]});
    let txn = async || call(&server, "POST /v1/txn", &[], take.to_string()).await.json();
    assert_eq!(txn().await, json!({"succeeded": true, "revision": 2, "answers": [{"put": 1}]}));
    let row = json!({"key": "lock", "value": "by me", "revision": 2, "created": 2, "version": 1});
    let answers = json!([{"keys": [row]}, {"deleted": 0}]);
    assert_eq!(txn().await, json!({"succeeded": false, "revision": 2, "answers": answers}));
    for (wrong, why) in [
        (json!({"if": ["lock = 0"]}), "`lock = 0` is not a condition"),
        (json!({"then": ["set lock"]}), "`set lock` is not an operation"),
        (json!({"than": []}), "unknown field `than`"),
        (json!({"then": ["put a 1", "put a 2"]}), "may write a key once"),
    ] {
        call(&server, "POST /v1/txn", &[], wrong.to_string()).await.refuses(400, why);
    }
}

#[tokio::test]
async fn a_key_dies_with_its_lease() {
    let server = start().await;
    call(&server, "PUT /v1/kv/a?lease=1f", &[], "").await.refuses(404, "lease not found");
    call(&server, "PUT /v1/kv/a?lease=x", &[], "").await.refuses(400, "hexadecimal");
    call(&server, "POST /v3/lease/grant", &[], json!({"TTL": 60, "ID": 31}).to_string()).await;
    assert_eq!(call(&server, "PUT /v1/kv/a?lease=1f", &["if-none-match: *"], "").await.status, 200);
    assert_eq!(get(&server, "/v1/kv/a").await.header("x-quorate-lease"), "1f");
    call(&server, "POST /v3/lease/revoke", &[], json!({"ID": 31}).to_string()).await;
    assert_eq!(get(&server, "/v1/kv/a").await.status, 404);
}

#[tokio::test]
async fn an_error_says_which_side_must_act_and_what_to_do() {
    let limits = Limits { request_bytes_max: 1_000, ..Limits::default() };
    let server = start_with(1, limits).await;
    get(&server, "/v1/kvs").await.refuses(404, "/v1/openapi.json");
    get(&server, "/v1/kv/").await.refuses(404, "there is no /v1/kv/");
    get(&server, "/v1/kv/a?wiat=1").await.refuses(400, "no parameter `wiat`");
    get(&server, "/v1/kv/a?wait=601").await.refuses(400, "from 0 to 600");
    let wrong = call(&server, "POST /v1/kv/a", &[], "").await;
    wrong.refuses(405, "takes GET, PUT, DELETE");
    assert_eq!(wrong.header("allow"), "GET, PUT, DELETE");
    call(&server, "PUT /v1/kv/a", &[], [0; 1_001]).await.refuses(413, "1000 bytes");
    call(&server, "PUT /v1/kv/a", &[], [0; 1_000]).await.refuses(413, "too large"); // the key counts too
    call(&server, "PUT /v1/kv/a", &["if-none-match: *"], [0; 1_000]).await.refuses(413, "too large");
    call(&server, "PUT /v1/kv/a", &["origin: http://elsewhere"], "").await.refuses(403, "another site");
    assert_eq!(call(&server, "PUT /v1/kv/a", &["origin: http://test"], "").await.status, 200);
    get(&server, "/v1/chains").await.refuses(503, ""); // this store has no swami
    get(&server, "/v1/nodes").await.refuses(404, "does not gossip");

    let busy = start_with(1, Limits { calls_max: 0, ..Limits::default() }).await;
    get(&busy, "/v1/kv/a").await.refuses(429, "try again later");
    call(&busy, "PUT /v1/kv/a", &[], "").await.refuses(429, "Nothing was done");
}
