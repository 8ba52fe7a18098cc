//! Which nodes found a cluster, how they do it, and that they do it only once.

use crate::cluster::{Cluster, Node, addresses, quorate, run, until};
use crate::kernel_members::chain;

/// If such nodes served each other, some of the clusters would answer reads with stale data.
#[tokio::test]
async fn nodes_that_were_founded_with_different_members_refuse_each_other_and_say_why() {
    let mut cluster = Cluster::new("different", 3, "");
    cluster.nodes[0].settings.members.truncate(1);
    cluster.nodes[0].start();
    cluster.nodes[0].serves().await;
    for node in &mut cluster.nodes[1..] {
        node.start();
    }
    for node in &cluster.nodes {
        node.says("with the chain 1 > 2 > 3, decided by 1, 2, 3, this one with the chain 1, decided by 1");
        node.says("these are two clusters under one name");
    }
    cluster.nodes[1].serves().await;
    cluster.nodes[1].put("key", "of two").await.expect("two of three go on");
    assert_eq!(cluster.nodes[2].keys().await, ["key"]);
    cluster.nodes[0].serves().await;
    cluster.nodes[0].put("other", "of one").await.expect("it has founded a cluster of its own");
    assert_eq!(cluster.nodes[1].keys().await, ["key"]);
}

#[tokio::test]
async fn a_founder_that_starts_late_is_let_in_and_one_whose_folder_was_lost_is_not_taken_for_new() {
    let mut cluster = Cluster::new("late", 3, "");
    for node in &mut cluster.nodes[..2] {
        node.start();
    }
    cluster.nodes[1].serves().await;
    cluster.nodes[1].put("key", "1").await.expect("a put");
    cluster.nodes[2].start();
    cluster.nodes[2].serves().await;
    assert_eq!(cluster.nodes[2].keys().await, ["key"]);

    cluster.nodes[2].stop();
    std::fs::remove_dir_all(&cluster.nodes[2].settings.data).expect("it is there");
    let mut again = Node::new(cluster.folder.path(), "again", cluster.nodes[2].settings.clone());
    again.start();
    let why = again.fails();
    assert!(why.contains("node 3 has run before") && why.contains("without --found"), "{why}");
    cluster.nodes[2].start(); // without `--found`
    cluster.nodes[2].serves().await;
    assert_eq!(cluster.nodes[2].keys().await, ["key"]);

    // Once the node is removed, a start is not enough. Its log says what is.
    cluster.nodes[2].kill();
    quorate(&cluster.nodes[0], &["node", "remove", "3", "--lost"]);
    until("it is removed", || quorate(&cluster.nodes[0], &["node", "list"]).contains("removed").then_some(()));
    std::fs::remove_dir_all(&cluster.nodes[2].settings.data).expect("it is there");
    cluster.nodes[2].start();
    cluster.nodes[2].says("if this node was removed, empty its folder and run `quorate node join`");
}

#[tokio::test]
async fn a_member_that_lost_its_folder_and_lists_only_itself_founds_no_second_cluster() {
    let mut cluster = Cluster::started("second", 3, "").await;
    let node = &mut cluster.nodes[0];
    node.kill();
    std::fs::remove_dir_all(&node.settings.data).expect("it is there");
    node.settings.members.truncate(1);
    node.always_founds = true;
    node.start();
    let why = node.fails();
    assert!(why.contains("would begin a second cluster"), "{why}");
}

#[tokio::test]
async fn the_found_flag_is_ignored_if_the_folder_has_been_used() {
    let mut cluster = Cluster::new("always", 3, "");
    cluster.nodes.iter_mut().for_each(|node| node.always_founds = true);
    for round in 0..3 {
        cluster.nodes.iter_mut().for_each(Node::start);
        for node in &mut cluster.nodes {
            node.serves().await;
        }
        assert_eq!(cluster.nodes[round].keys().await.len(), round);
        cluster.nodes[round].put(&format!("{round}"), "1").await.expect("a put");
        cluster.nodes.iter_mut().for_each(Node::stop);
    }
}

/// Waits until `node` serves as one of `count` members.
fn is_one_of(node: &Node, count: usize) {
    until(&format!("node {} is one of {count} members", node.id), || {
        let chain = chain(node)?;
        (chain.members.len() == count && chain.joiner.is_none() && chain.own.serving).then_some(())
    });
}

/// Otherwise the other nodes would dial its old address for ever.
#[tokio::test]
async fn a_node_that_moved_says_where_it_is_and_is_a_member_again() {
    for count in [2, 3] {
        let mut cluster = Cluster::started("moved", count, "").await;
        let own = addresses(2);
        let moved = &mut cluster.nodes[1];
        moved.stop();
        moved.settings.members[1] = (own[0].clone(), own[1].clone()); // the other configurations keep the old address
        moved.start();
        is_one_of(&cluster.nodes[1], count);
        cluster.nodes[1].put("key", "1").await.expect("a put");
        until("the others know where it is", || cluster.nodes[0].page("/v1/chains")?.contains(&own[1]).then_some(()));
        cluster.nodes[0].stop();
        cluster.nodes[0].start();
        is_one_of(&cluster.nodes[0], count);
        assert_eq!(cluster.nodes[0].keys().await, ["key"]);
    }
}

/// Node 1 of two is the only member of the `_system` log, so nothing else keeps it from deciding alone.
#[tokio::test]
async fn a_founder_serves_only_after_a_majority_of_its_list_has_agreed() {
    let mut cluster = Cluster::new("unagreed", 3, "");
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!("there are three") };
    first.settings.members.truncate(2);
    first.start();
    second.start();
    first.says("these are two clusters under one name");
    // A node that has lost its folder names no list, and does not agree to one either.
    third.start();
    third.says("serves clients on");
    until("node 3 has begun", || quorate_node::bootstrap::was_told(&third.settings.data).then_some(()));
    third.kill();
    std::fs::remove_dir_all(&third.settings.data).expect("it is there");
    third.start();
    first.says("node 3 is not known to this one");
    third.kill();
    let is_alone = |node: &Node| chain(node).filter(|chain| chain.members.len() == 1 && chain.own.serving).map(drop);
    for _ in ["the first start", "a restart"] {
        until("it has removed node 2 from its chain", || is_alone(first));
        assert!(first.put("key", "alone").await.is_err() && first.everything(0, true).await.is_err());
        for said in [quorate(first, &["status"]), first.page("/readyz").expect("it answers")] {
            assert!(said.contains("a majority of its list of members (1, 2) has agreed"), "{said}");
        }
        assert!(!run(first, &["keyspace", "create", "k", "--prefix", "/k/", "--timeout", "200ms"]).0);
        first.kill();
        first.start();
    }

    second.kill();
    std::fs::remove_dir_all(&second.settings.data).expect("it is there");
    second.settings.members.truncate(2);
    second.always_founds = true;
    second.start();
    first.serves().await;
    assert!(first.keys().await.is_empty());
    second.kill();
    first.kill();
    first.start();
    first.serves().await; // an agreement is reached once
}

#[tokio::test]
async fn status_warns_when_its_endpoints_are_of_two_clusters() {
    let mut clusters = ["one", "one", "recovered"].map(|name| Cluster::new(name, 1, ""));
    clusters.iter_mut().for_each(|cluster| cluster.nodes[0].start());
    for cluster in &mut clusters {
        cluster.nodes[0].serves().await;
    }
    let status = |other: usize| {
        let endpoints = [0, other].map(|at| clusters[at].nodes[0].settings.members[0].0.as_str()).join(",");
        quorate(&clusters[0].nodes[0], &["status", "--endpoints", &endpoints])
    };
    assert!(!status(0).replace("warning: the cluster can lose nothing", "").contains("warning"));
    assert!(status(1).contains("different clusters under one name"));
    assert!(status(2).contains("warning: these endpoints belong to different clusters"));
}
