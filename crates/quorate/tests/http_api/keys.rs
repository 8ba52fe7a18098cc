//! Values, paths, pages, leases and errors.

use quorate_frontend::Limits;
use serde_json::{Value, json};

use super::{call, compact, get};
use crate::support::{soon, start, start_with};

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
    let bounds = quorate_node::config::Bounds { request_bytes_max: Some(1_000), ..Default::default() };
    let limits = Limits { requests: quorate_frontend::RequestLimits::of(&bounds), ..Limits::default() };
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
