//! Nodes that should not be there: a second one with the same identity, one of another cluster, and one that was removed.

use std::process::Command;

use crate::cluster::{Cluster, Node, addresses, exchange, run, until};
use quorate_etcd_messages::etcdserverpb::RangeRequest;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

#[tokio::test]
async fn a_second_node_with_the_same_identity_is_refused_and_the_cluster_goes_on() {
    let mut cluster = Cluster::started("twins", 3, "").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");
    let mut settings = cluster.nodes[1].settings.clone();
    let own = addresses(2);
    settings.members[1] = (own[0].clone(), own[1].clone());
    settings.data = cluster.folder.path().join("twin");
    let mut twin = Node::new(cluster.folder.path(), "twin", settings);
    // Pretend that the twin has run before. Otherwise the cluster refuses it as a new node, and it exits.
    std::fs::create_dir(&twin.settings.data).expect("a folder");
    std::fs::write(twin.settings.data.join("begun"), "").expect("a file");
    twin.start();
    twin.says("two processes run as node 2: stop one of them");
    let neighbours = [0, 2];
    for at in neighbours {
        cluster.nodes[at].says("two processes run as node 2: stop one of them");
        assert!(cluster.nodes[at].counter("quorate_net_refused_total") > 0);
    }
    assert!(twin.everything(0, true).await.is_err(), "it has nothing and nobody told it that this is right");
    for node in &cluster.nodes[..3] {
        node.put("after", "2").await.expect("a put");
        assert_eq!(node.keys().await, ["after", "before"]);
    }
    twin.stop();
    // The real node 2 can restart at any time.
    cluster.nodes[1].stop();
    cluster.nodes[1].start();
    cluster.nodes[1].serves().await;
    assert_eq!(cluster.nodes[1].keys().await, ["after", "before"]);
}

#[tokio::test]
async fn a_client_or_node_that_dials_the_wrong_port_is_told_the_right_one() {
    let cluster = Cluster::started("ports", 1, "").await;
    let (clients, peers) = cluster.nodes[0].settings.members[0].clone();
    const WHY: &str = "this port is for other nodes";
    for request in ["GET /version HTTP/1.1\r\n\r\n", "POST /v3/kv/put HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}"] {
        let answer = exchange(&peers, request.as_bytes()).expect("an answer");
        let answer = String::from_utf8(answer).expect("text");
        assert!(answer.starts_with("HTTP/1.1 421 ") && answer.contains(WHY), "{answer}");
    }
    let channel = Endpoint::from_shared(format!("http://{peers}")).expect("an address").connect_lazy();
    let refused = KvClient::new(channel).range(RangeRequest { key: "a".into(), ..Default::default() }).await;
    let refused = refused.expect_err("it serves no clients");
    assert!(refused.code() == Code::FailedPrecondition && refused.message().contains(WHY), "{refused}");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(["get", "a", "--endpoints", &peers]).output();
    let said = String::from_utf8(output.expect("the program starts").stderr).expect("text");
    assert!(said.contains(WHY), "{said}");
    cluster.nodes[0].says("a client dialed the port for other nodes");

    // A second node whose configuration has the client port as the peer address.
    let mut settings = cluster.nodes[0].settings.clone();
    let own = addresses(3);
    settings.members = vec![(own[0].clone(), clients), (own[1].clone(), own[2].clone())];
    (settings.node, settings.data) = (2, cluster.folder.path().join("misled"));
    let mut misled = Node::new(cluster.folder.path(), "misled", settings);
    misled.start();
    misled.says("a port for clients answers there: correct the peer's address");
    cluster.nodes[0].put("a", "1").await.expect("a put");
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused_and_the_cluster_goes_on() {
    let mut cluster = Cluster::started("ours", 3, "").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");
    let mut settings = cluster.nodes[2].settings.clone();
    let own = addresses(2);
    settings.cluster = "theirs".into();
    settings.members[2] = (own[0].clone(), own[1].clone());
    settings.data = cluster.folder.path().join("stranger");
    let mut stranger = Node::new(cluster.folder.path(), "stranger", settings);
    stranger.start();
    let why = r#"node 3 belongs to cluster \"theirs\", this one to \"ours\""#; // the log quotes a field, and escapes its quotes
    stranger.says(why);
    for at in [0, 1] {
        cluster.nodes[at].says(why);
        let refused = cluster.nodes[at].counter("quorate_net_refused_total");
        until("it is counted again and again", || {
            (cluster.nodes[at].counter("quorate_net_refused_total") > refused).then_some(())
        });
        let lines = cluster.nodes[at].said().lines().filter(|line| line.contains(why)).count();
        assert_eq!(lines, 1, "each refusal is logged once");
    }
    for node in &mut cluster.nodes {
        node.put("after", "2").await.expect("a put");
        assert_eq!(node.keys().await, ["after", "before"]);
    }
}

#[tokio::test]
async fn a_removed_node_that_still_talks_is_refused_and_counted_and_the_cluster_goes_on() {
    let mut cluster = Cluster::started("removed", 3, "patience_ms = 6000").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");
    let quorate = |endpoint: &str, words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let output = command.args(words).args(["--endpoints", endpoint]).output().expect("the program starts");
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let endpoint = cluster.nodes[0].settings.members[0].0.clone();
    quorate(&endpoint, &["chain", "resize", "2"]);
    quorate(&endpoint, &["node", "remove", "3"]);
    until("node 3 is forgotten", || {
        let page = cluster.nodes[0].page("/v1/chains")?;
        (!page.contains("\"node\":3,\"peer\"") && !page.contains("{\"node\":3}")).then_some(())
    });
    // Node 3 was told of its removal but keeps dialing the others, also after a restart.
    for _ in 0..2 {
        for at in [0, 1] {
            let refused = cluster.nodes[at].counter("quorate_net_refused_total");
            until("its links are refused, and counted", || {
                (cluster.nodes[at].counter("quorate_net_refused_total") > refused).then_some(())
            });
            cluster.nodes[at].says("node 3 is not known to this one");
        }
        // Only a node of the cluster can change the cluster. Node 3 says so before the request times out.
        until("it knows that it was removed", || {
            run(&cluster.nodes[2], &["chain", "resize", "2", "--timeout-s", "1"])
                .1
                .contains("ask another one")
                .then_some(())
        });
        let refusal = cluster.nodes[2].put("by others", "1").await.expect_err("it passes nothing on");
        assert!(format!("{refusal:?}").contains("this node was removed"), "{refusal:?}");
        for at in [0, 1] {
            cluster.nodes[at].put("after", "2").await.expect("a put");
            assert_eq!(cluster.nodes[at].keys().await, ["after", "before"]);
        }
        cluster.nodes[2].kill();
        cluster.nodes[2].start();
        cluster.nodes[2].says("serves clients on");
    }
}
