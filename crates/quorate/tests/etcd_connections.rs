//! How a gateway serves a single client connection.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_frontend::{Call, Cluster, Error, Frontend, Limits, Listener, NodeParts, WatchRequest, WatchSpec};
use quorate_kv::Span;

use crate::support::{PATIENCE, Watching, of_key, soon, start, store};

/// jetcd opens a stream for each watch.
#[tokio::test]
async fn a_connection_with_thousands_of_watches_still_serves_calls() {
    let server = start().await;
    let mut watching = Vec::new();
    for at in 0..2_100 {
        let stream = Watching::over(server.channel.clone()).await;
        stream.create(of_key(&format!("{at}"), 0)).await;
        watching.push(stream);
    }
    for stream in &mut watching {
        stream.created().await;
    }
    let revision = server.put("2099", "1").await;
    let heard = watching[2_099].next().await;
    assert_eq!(heard.header.expect("a header").revision, revision);
}

/// A gateway encodes an answer that exceeds its buffer while the client reads it.
#[tokio::test]
async fn a_long_range_returns_the_same_as_reads_of_single_keys() {
    const KEYS: usize = 60;
    let server = start().await;
    let mut each = Vec::new();
    for at in 0..KEYS {
        let key = format!("k{at:02}");
        server.put(key.clone(), vec![7; 50_000 + at]).await;
        let one = pb::RangeRequest { key: key.into(), ..Default::default() };
        each.extend(soon(server.kv().range(one)).await.expect("a key").into_inner().kvs);
    }
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let whole = soon(server.kv().range(all.clone())).await.expect("keys").into_inner();
    assert!(whole.kvs == each, "{} keys", whole.kvs.len());
    assert_eq!((whole.count, whole.more), (KEYS as i64, false));
    let past = pb::RangeRequest { revision: each[54].mod_revision, ..all.clone() };
    assert!(soon(server.kv().range(past)).await.expect("keys").get_ref().kvs == each[..55]);

    let newest = pb::RangeRequest {
        sort_target: SortTarget::Mod as i32,
        sort_order: SortOrder::Descend as i32,
        limit: 50,
        ..all
    };
    let newest = soon(server.kv().range(newest)).await.expect("keys").into_inner();
    each.reverse();
    assert!(newest.kvs == each[..50], "{} keys", newest.kvs.len());
    assert_eq!((newest.count, newest.more), (KEYS as i64, true));
}

/// Go's client sends a DATA frame for each of its leases.
#[tokio::test]
async fn each_renewal_of_a_burst_is_answered() {
    const RENEWALS: usize = 20_000;
    let server = start().await;
    let lease = soon(server.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 1 })).await.expect("a lease");
    let pb::LeaseGrantResponse { header, id, ttl, .. } = lease.into_inner();
    let framed = |message: Vec<u8>| [&[0, 0, 0, 0, u8::try_from(message.len()).expect("short")], &message[..]].concat();
    let renewal = Bytes::from(framed(pb::LeaseKeepAliveRequest { id }.encode_to_vec()));
    let answer = framed(pb::LeaseKeepAliveResponse { header, id, ttl }.encode_to_vec());

    let socket = tokio::net::TcpStream::connect(server.address).await.expect("it listens");
    let mut client = h2::client::Builder::new();
    client.initial_window_size(1 << 30).initial_connection_window_size(1 << 30);
    let (mut client, connection) = client.handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = http::Request::post("http://node/etcdserverpb.Lease/LeaseKeepAlive");
    let request = request.header("content-type", "application/grpc").body(()).expect("a request");
    let (response, mut renewals) = client.send_request(request, false).expect("a stream");
    let mut answers = soon(response).await.expect("a response").into_body();
    for count in 1..=RENEWALS {
        renewals.send_data(renewal.clone(), count == RENEWALS).expect("the stream is open");
    }
    let mut received = Vec::new();
    while let Some(frame) = soon(answers.data()).await {
        received.extend(frame.expect("the connection stays open"));
    }
    assert!(received == answer.repeat(RENEWALS), "{} answers", received.len() / answer.len());
}

/// The tests of npm's etcd3 drop an answer's bytes and go on, which works only while answers leave the table of headers as it is.
#[tokio::test]
async fn over_http2_a_page_has_a_date_and_a_grpc_answer_has_none() {
    let server = start().await;
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let answer = soon(server.kv().range(range)).await.expect("an answer");
    assert!(!answer.metadata().contains_key("date"));

    let socket = tokio::net::TcpStream::connect(server.address).await.expect("it listens");
    let (mut client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = http::Request::get("http://localhost/version").body(()).expect("a request");
    let (page, _) = client.send_request(request, true).expect("a stream");
    let page = soon(page).await.expect("a response");
    assert_eq!(page.status(), 200);
    assert!(page.headers().contains_key("date"));
}

#[tokio::test]
async fn a_call_with_long_metadata_is_answered() {
    let server = start().await;
    let mut request = tonic::Request::new(pb::RangeRequest { key: "a".into(), ..Default::default() });
    request.metadata_mut().insert("baggage", "b".repeat(40_000).parse().expect("text"));
    soon(server.kv().range(request)).await.expect("an answer");
}

/// The server of forwarded requests reads on after an error.
#[tokio::test]
async fn a_watch_stream_ends_after_its_error() {
    let cluster = Cluster { name: "test".to_owned(), keyed: false, id: 9, member_id: 7, members: Vec::new() };
    let frontend =
        Frontend::new(store::start(1, PATIENCE), cluster, Limits::default(), Arc::default(), NodeParts::default());
    let requests = stream::iter([Ok(WatchRequest::Create(WatchSpec::new(Span::all())))]);
    let of_another_keyspace = Listener { requires_leader: false, forwarded_for: Some(5) };
    let answers =
        frontend.watches.open(&Call::of_node(), Box::pin(requests), of_another_keyspace).await.expect("a stream");
    assert_eq!(soon(answers.collect::<Vec<_>>()).await, [Err(Error::NoLeader)]);
}
