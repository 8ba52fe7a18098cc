//! What a node learns of a link whose peer goes away and returns.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::NodeId;
use quorate_runtime::net::LinkChange;
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::{FROM, Links, TO, config, pair, receive, run, until};

#[test]
fn a_link_comes_back_when_its_peer_does() {
    run(async {
        let (mut one, two, [a, b]) = pair(|_| {}).await;
        let mut changes = one.exchange().link_changes();
        drop(two);
        let change = changes.recv().await.expect("a subscriber gets each change");
        assert_eq!(change, LinkChange { node: NodeId(2), is_up: false });
        until(|| !one.is_up(NodeId(2))).await;
        let listener = TcpListener::bind(b).await.expect("the port is free again");
        let mut two = Links::start(config(2, &[a, b]), listener, Arc::new(Notify::new()));
        until(|| one.is_up(NodeId(2))).await;
        until(|| changes.try_recv().is_ok_and(|change| change.is_up)).await;
        one.send(FROM, TO, &Bytes::from_static(b"again"));
        one.flush();
        assert_eq!(receive(&mut two, 1).await[0].message, "again");
    });
}
