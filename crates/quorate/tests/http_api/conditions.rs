//! Conditional writes, idempotency keys and transactions.

use serde_json::json;

use super::{call, get};
use crate::support::start;

#[tokio::test]
async fn a_route_that_has_no_dry_run_does_nothing_when_it_is_asked_for_one() {
    let server = start().await;
    let txn =
        async |query: &str| call(&server, &format!("POST /v1/txn?{query}"), &[], r#"{"then": ["put a 1"]}"#).await;
    for query in ["dry_run=true", "dry_run", "other=1&dry_run=1"] {
        txn(query).await.refuses(400, "no parameter `dry_run`");
    }
    assert_eq!(get(&server, "/v1/kv/a").await.status, 404);
    assert_eq!(txn("dry_run=false&other=1").await.status, 200);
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
