//! Changes of a chain's members: real nodes are killed, added and removed as a user would do it.

use crate::cluster::{Cluster, Node, PATIENCE, Settings, addresses, program, quorate, run, until};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::cluster_client::ClusterClient;
use quorate_gateway::v1::{ChainList, ChainRow};
use quorate_model::LEVEL_MAX;
use rustix::process::Signal;

/// What a node knows of the chain.
pub fn chain(node: &Node) -> Option<ChainRow> {
    let page = node.page("/v1/chains")?;
    let (_, body) = page.split_once("\r\n\r\n")?;
    serde_json::from_str::<ChainList>(body).ok()?.chains.into_iter().next()
}

/// Waits until `node` reports these members, head first, and no joiner, and serves as a member itself.
pub fn members(node: &Node, wanted: &[u32]) {
    until(&format!("node {} serves with the members {wanted:?}", node.id), || {
        let chain = chain(node)?;
        let members: Vec<_> = chain.members.iter().map(|member| member.node).collect();
        (members == wanted && chain.joiner.is_none() && chain.own.serving && chain.own.lease_ms > 0).then_some(())
    });
}

#[tokio::test]
async fn a_killed_member_leaves_and_rejoins_and_no_write_at_the_others_fails() {
    let mut cluster = Cluster::started("leaves", 3, "").await;
    let mut wanted = Vec::new();
    let mut line = vec![1, 2, 3];
    for node in &cluster.nodes {
        members(node, &line);
    }
    // Kill the current head in each round, so that each node is killed once.
    for round in 0..3 {
        let gone = line.remove(0);
        cluster.nodes[gone as usize - 1].kill();
        for (at, stays) in line.iter().enumerate() {
            let key = format!("{round}-{at}");
            cluster.nodes[*stays as usize - 1].put(&key, "1").await.expect("a put at a node that stays");
            wanted.push(key);
        }
        for stays in &line {
            members(&cluster.nodes[*stays as usize - 1], &line);
        }
        line.push(gone);
        let back = &mut cluster.nodes[gone as usize - 1];
        back.start();
        members(back, &line);
        assert_eq!(back.keys().await, wanted, "node {gone} has everything");
    }
    // Kill all nodes at once: no member leaves, and no data is lost.
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    for node in &mut cluster.nodes {
        members(node, &line);
        assert_eq!(node.keys().await, wanted, "node {}", node.id);
    }
}

/// After each restart the member receives a copy, into a log that has no record of its previous store.
#[tokio::test]
async fn the_log_of_a_member_that_is_killed_again_and_again_is_cut() {
    const CHECKPOINT_BYTES: u64 = 2_000_000;
    let mut cluster = Cluster::started("again", 3, &format!("checkpoint_bytes = {CHECKPOINT_BYTES}")).await;
    for number in 0..15 {
        cluster.nodes[0].put(&format!("{number}"), vec![b'v'; 100_000]).await.expect("a put");
    }
    for _ in 0..8 {
        let again = &mut cluster.nodes[2];
        again.kill();
        members(&cluster.nodes[0], &[1, 2]);
        cluster.nodes[2].start();
        members(&cluster.nodes[2], &[1, 2, 3]);
    }
    let log_bytes = || cluster.nodes[2].counter("quorate_wal_bytes");
    until("the log is cut", || (log_bytes() < 3 * CHECKPOINT_BYTES).then_some(()));
}

/// A log that grew in an earlier epoch, under larger limits, is cut after a checkpoint and does not grow with each restart.
#[tokio::test]
async fn the_log_of_a_chain_that_is_started_again_is_cut() {
    const VALUE_BYTES: usize = 100_000;
    let mut cluster = Cluster::started("anew", 2, "").await;
    for number in 0..20 {
        cluster.nodes[0].put(&format!("{number}"), vec![b'v'; VALUE_BYTES]).await.expect("a put");
    }
    for life in 0..3 {
        for node in &mut cluster.nodes {
            node.kill();
            node.settings.bounds = "checkpoint_bytes = 400000".to_owned();
        }
        for node in &mut cluster.nodes {
            node.start();
        }
        for node in &mut cluster.nodes {
            node.serves().await;
        }
        cluster.nodes[1].put(&format!("life {life}"), vec![b'v'; VALUE_BYTES]).await.expect("a put");
        for node in &cluster.nodes {
            let is_cut = || (node.counter("quorate_wal_bytes") < 5 * VALUE_BYTES as u64).then_some(());
            until(&format!("node {} cuts its log in life {life}", node.id), is_cut);
        }
    }
    assert_eq!(cluster.nodes[0].keys().await.len(), 23);
}

/// Node 1 starts with a list that names only itself. It must not decide alone and acknowledge writes that no other node has.
#[tokio::test]
async fn shortening_the_configured_list_of_members_loses_no_write() {
    let mut cluster = Cluster::started("shortened", 3, "").await;
    for (key, has_note) in [("with the note", true), ("as an earlier release left it", false)] {
        let (first, others) = cluster.nodes.split_first_mut().expect("three nodes");
        first.stop();
        if !has_note {
            std::fs::remove_file(first.settings.data.join("first-members.toml")).expect("it was noted");
        }
        first.settings.members.truncate(1);
        first.start();
        first.says("the configuration lists node 1, and the cluster has nodes 1, 2, 3");
        first.serves().await;
        first.put(key, "1").await.expect("a put at a member");
        assert!(others[0].keys().await.contains(&key.to_owned()), "{key}: another node has it");
        members(
            first,
            &chain(&others[1])
                .map(|chain| chain.members.iter().map(|it| it.node).collect::<Vec<_>>())
                .expect("it answers"),
        );
    }
    // Without the other nodes, node 1 decides nothing.
    let (first, others) = cluster.nodes.split_first_mut().expect("three nodes");
    others.iter_mut().for_each(Node::kill);
    first.stop();
    first.start();
    first.says("serves clients on");
    first.put("alone", "1").await.expect_err("the others may have decided something else");
}

/// Registers one more node with the cluster, and starts it.
fn added(cluster: &Cluster, name: &str) -> Node {
    added_at(cluster, name, &addresses(2))
}

/// Like [`added`], with `own` as the client and peer addresses.
fn added_at(cluster: &Cluster, name: &str, own: &[String]) -> Node {
    let number = cluster.nodes.len() + 1;
    let data = cluster.folder.path().join(format!("data-{number}"));
    let folder = data.to_str().expect("a path of letters");
    let join = ["node", "join", "--data", folder, "--client", &own[0], "--peer", &own[1]];
    // A node that is registered a second time before it ever ran still counts as new.
    quorate(&cluster.nodes[number - 2], &join);
    std::fs::remove_dir_all(&data).expect("it is there");
    let said = quorate(&cluster.nodes[number - 2], &join);
    assert!(quorate_node::bootstrap::was_told(&data), "{said}");
    assert!(said.contains(&format!("node {number} of cluster {name} is registered")), "{said}");
    let mut members_then = cluster.nodes[0].settings.members.clone();
    members_then.push((own[0].clone(), own[1].clone()));
    let settings =
        Settings { node: number, data: data.clone(), members: members_then, ..cluster.nodes[0].settings.clone() };
    let mut added = Node::new(cluster.folder.path(), &format!("node-{number}"), settings);
    let config = std::fs::read_to_string(data.join("quorate.toml")).expect("it was written");
    added.start_with(&config);
    added
}

/// As etcd's learners do.
#[tokio::test]
async fn a_spare_node_reports_its_status() {
    let cluster = Cluster::started("spare", 1, "").await;
    cluster.nodes[0].put("a", "1").await.expect("a put");
    let spare = added(&cluster, "spare");
    until("it runs", || spare.page("/version"));
    let status = async || spare.maintenance().status(pb::StatusRequest {}).await.map(tonic::Response::into_inner);
    // Until it has heard of the others, it knows no revision to tell.
    let is_early = |refusal: tonic::Status| {
        assert_eq!(refusal.message(), "etcdserver: no leader");
        true
    };
    crate::support::soon(async { while status().await.map_or_else(is_early, |it| !it.errors.is_empty()) {} }).await;
    let status = status().await.expect("a status");
    assert!(status.is_learner && status.leader == 1 && status.db_size > 0, "{status:?}");
    assert!(!cluster.nodes[0].maintenance().status(pb::StatusRequest {}).await.expect("a status").get_ref().is_learner);
}

/// Clients such as Patroni abandon a node whose term is lower than that of any earlier answer. Each connection may be served by a different
/// thread of the node.
#[tokio::test]
async fn the_term_never_goes_back_and_each_change_of_the_head_counts_once() {
    let cluster = Cluster::started("terms", 3, "gateway_threads = 4").await;
    const CHANGES: &str = "etcd_server_leader_changes_seen_total";
    for node in &cluster.nodes {
        let is_ready = || node.counter("quorate_feature_level") == u64::from(LEVEL_MAX) && node.counter(CHANGES) > 0;
        until("the level is reached", || is_ready().then_some(()));
    }
    let counted: Vec<_> = cluster.nodes.iter().map(|node| node.counter(CHANGES)).collect();
    let mut before = 0;
    let begin = cluster.nodes[0].maintenance().status(pb::StatusRequest {}).await.expect("a status").into_inner();
    for target_id in [2, 3, 1] {
        let moved = tokio::spawn({
            let mut head = cluster.nodes[0].maintenance();
            async move { head.move_leader(pb::MoveLeaderRequest { target_id }).await }
        });
        let mut rounds = 0;
        while !moved.is_finished() || rounds < 100 {
            rounds += 1;
            for node in &cluster.nodes {
                let request = pb::RangeRequest { key: "a".into(), serializable: rounds % 2 == 0, ..Default::default() };
                let Ok(answer) = node.kv().await.range(request).await else { continue }; // it has just left the chain
                let term = answer.into_inner().header.expect("a header").raft_term;
                assert!(term >= before, "a node said {before}, and then node {} says {term}", node.id);
                before = term;
            }
        }
        moved.await.expect("no panic").expect("it is moved");
    }
    assert!(before > begin.raft_term, "{before}");
    for (node, counted) in cluster.nodes.iter().zip(counted) {
        until("the changes are counted", || (node.counter(CHANGES) >= counted + 3).then_some(()));
        assert_eq!(node.counter(CHANGES), counted + 3, "at node {}", node.id);
    }
}

#[tokio::test]
async fn a_node_is_added_and_takes_the_place_of_one_that_is_removed() {
    let mut cluster = Cluster::started("replaced", 3, "").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");

    // As with etcd, an operator may announce the address of the new node first.
    let own = addresses(2);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![format!("http://{}", own[1])], is_learner: true };
    let mut etcd = ClusterClient::new(cluster.nodes[1].channel());
    let member = etcd.member_add(add.clone()).await.expect("it is added").into_inner().member.expect("a member");
    assert_eq!((member.id, &*member.name, member.client_ur_ls.len()), (4, "", 0), "it has yet to begin");
    let refusal = etcd.member_add(add).await.expect_err("it is there");
    assert_eq!(refusal.message(), "etcdserver: Peer URLs already exists");
    let never = pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()], is_learner: false };
    etcd.member_add(never).await.expect("it is added, and never begins");
    let added = added_at(&cluster, "replaced", &own);
    quorate(&cluster.nodes[0], &["node", "remove", "5"]);
    quorate(&cluster.nodes[0], &["chain", "resize", "4"]);
    members(&added, &[1, 2, 3, 4]);
    etcd.member_promote(pb::MemberPromoteRequest { id: 4 }).await.expect("it has caught up");
    quorate(&cluster.nodes[0], &["node", "drain", "4"]);
    let shown = quorate(&cluster.nodes[0], &["chain", "show"]);
    assert!(shown.contains("it leaves when another node has taken its place"), "{shown}");
    quorate(&cluster.nodes[0], &["node", "restore", "4"]);
    assert_eq!(added.keys().await, ["before"]);
    added.put("between", "1").await.expect("a put at the new node");
    for (head, line) in [("4", [4, 1, 2, 3]), ("1", [1, 4, 2, 3]), ("3", [3, 1, 4, 2])] {
        quorate(&cluster.nodes[0], &["chain", "lead", head]);
        members(&added, &line);
    }
    let move_to = |target_id| pb::MoveLeaderRequest { target_id };
    let refusal = added.maintenance().move_leader(move_to(77)).await.expect_err("there is no node 77");
    assert_eq!(refusal.message(), "etcdserver: bad leader transferee");
    added.maintenance().move_leader(move_to(2)).await.expect("node 2 is a member");
    members(&added, &[2, 3, 1, 4]);
    quorate(&cluster.nodes[0], &["chain", "lead", "1"]);
    members(&added, &[1, 2, 3, 4]);

    quorate(&cluster.nodes[2], &["chain", "resize", "3"]);
    members(&cluster.nodes[0], &[1, 2, 3]);
    let (client, peer) = &cluster.nodes[1].settings.members[1];
    for (client, peer, why) in [
        ("127.0.0.1:1", &**peer, "is where other nodes find node 2"),
        (client, "127.0.0.1:1", "give each node addresses of its own"),
        (peer, "127.0.0.1:1", "give each node addresses of its own"),
        ("127.0.0.1:1", "127.0.0.1:1", "is named twice"),
        ("0.0.0.0:1", "127.0.0.1:2", "nobody reaches a node at 0.0.0.0:1"),
    ] {
        let join = ["node", "join", "--data", "unused", "--client", client, "--peer", peer];
        let (succeeds, said) = run(&cluster.nodes[2], &join);
        assert!(!succeeds && said.contains(why), "{said}");
    }
    quorate(&cluster.nodes[2], &["node", "remove", "1"]);
    for at in [1, 2] {
        members(&cluster.nodes[at], &[2, 3, 4]);
    }
    members(&added, &[2, 3, 4]);
    let said = quorate(&added, &["chain", "show", "--output", "json"]);
    assert!(said.contains("\"node\":4,\"place\":\"tail\""), "{said}");
    cluster.nodes[1].put("by others", "1").await.expect("a put at a node that stays");
    until("it is known to be removed", || {
        let said = quorate(&added, &["node", "list"]);
        said.lines().any(|line| line.trim_start().starts_with("1 ") && line.contains(" removed ")).then_some(())
    });
    let is_removed = |refusal: tonic::Status| refusal.message().contains("was removed from the cluster");
    let refuses = async { while !cluster.nodes[0].put("by others", "1").await.is_err_and(is_removed) {} };
    tokio::time::timeout(PATIENCE, refuses).await.expect("it refuses requests for keys");
    cluster.nodes[0].stop();

    // Node 1 also leaves the `_system` log, so the cluster survives the loss of another node.
    until("node 1 is no member of the log that decides", || {
        let page = cluster.nodes[1].page("/v1/chains")?;
        page.contains("\"system\":[2,3,4]").then_some(())
    });
    cluster.nodes[1].kill();
    cluster.nodes[2].put("after", "1").await.expect("a put without both");
    members(&added, &[3, 4]);
    assert_eq!(added.keys().await, ["after", "before", "between", "by others"]);
}

/// A node restarts after all other nodes of its first configuration were replaced. If it relied on that configuration, it would refuse the
/// current nodes and ask only the removed ones, and so never learn what was decided since.
#[tokio::test]
async fn a_node_restarts_after_all_nodes_of_its_first_configuration_are_gone() {
    let mut cluster = Cluster::started("outlived", 1, "").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");
    let mut added = added(&cluster, "outlived");
    quorate(&cluster.nodes[0], &["chain", "resize", "2"]);
    members(&added, &[1, 2]);
    quorate(&added, &["node", "remove", "1"]);
    members(&added, &[2]);
    until("node 2 decides alone", || added.page("/v1/chains")?.contains("\"system\":[2]").then_some(()));
    cluster.nodes[0].stop();
    added.put("after", "1").await.expect("a put");

    added.stop();
    let config = std::fs::read_to_string(added.settings.data.join("quorate.toml")).expect("it was written");
    added.start_with(&config);
    members(&added, &[2]);
    assert_eq!(added.keys().await, ["after", "before"]);
}

/// This happens if a volume was not mounted when the node joined, and is missing again at a later start.
#[tokio::test]
async fn a_folder_that_was_made_for_a_node_before_it_ran_from_another_is_not_taken_for_new() {
    let cluster = Cluster::started("leftover", 1, "").await;
    let (own, folder) = (addresses(2), cluster.folder.path().join("leftover"));
    let data = folder.to_str().expect("a path of letters");
    quorate(&cluster.nodes[0], &["node", "join", "--data", data, "--client", &own[0], "--peer", &own[1]]);
    let config = std::fs::read_to_string(folder.join("quorate.toml")).expect("it was written");
    let mut added = added_at(&cluster, "leftover", &own);
    until("it has run", || cluster.nodes[0].page("/v1/chains")?.contains(&own[0]).then_some(()));
    added.stop();
    added.start_with(&config);
    added.says("this folder was made before the node ran from another one");
    added.says("serves clients on");
    assert!(!folder.join("new").exists() && !folder.join("begun").exists());
}

/// No member tells the node which of the writes that it held when it was killed were committed, so no checkpoint covers its whole log.
#[tokio::test]
async fn a_replaced_node_starts_a_new_log_when_the_voters_change() {
    let mut cluster = Cluster::started("spare", 3, "").await;
    for number in 0..12 {
        cluster.nodes[0].put(&format!("{number}"), vec![b'v'; 100_000]).await.expect("a put"); // more than is cut at once
    }
    let added = added(&cluster, "spare");
    let client = added.settings.members[3].0.clone();
    until("it is known where node 4 is", || cluster.nodes[0].page("/v1/chains")?.contains(&client).then_some(()));
    let others = [&cluster.nodes[1], &cluster.nodes[2], &added];
    others.iter().for_each(|node| node.signal(Signal::STOP));
    let mut held = program(&cluster.nodes[0], &["put", "held", "1"]).spawn().expect("the program starts");
    until("the head has a write that nobody else has", || {
        let own = chain(&cluster.nodes[0])?.own;
        (own.last > own.committed).then_some(())
    });
    cluster.nodes[0].kill();
    let _ = held.kill(); // the command may have exited when its node died
    held.wait().expect("it is our child");
    for node in [&cluster.nodes[1], &cluster.nodes[2], &added] {
        node.signal(Signal::CONT);
    }
    members(&added, &[2, 3, 4]);
    cluster.nodes[0].start();
    until("node 1 knows that its place was taken", || {
        chain(&cluster.nodes[0]).filter(|chain| chain.members.iter().all(|member| member.node != 1))
    });
    let log = cluster.nodes[0].settings.data.join("log");
    let names = || {
        let files = std::fs::read_dir(&log).expect("the folder of the log");
        files.map(|file| file.expect("a file").file_name()).min()
    };
    let before = names();
    quorate(&added, &["node", "drain", "1"]);
    until("its log begins with those who decide now", || (names() != before).then_some(()));
}

/// The drained node decides only until it is voted out of the `_system` log. After that, no node asks it any more.
#[tokio::test]
async fn another_swami_takes_over_when_the_node_of_the_active_one_is_drained() {
    let cluster = Cluster::started("drained", 3, "").await;
    cluster.nodes[0].put("before", "1").await.expect("a put");
    let added = added(&cluster, "drained");
    let swami = until("somebody decides", || chain(&cluster.nodes[0])?.swami.filter(|swami| *swami > 0));
    quorate(&cluster.nodes[0], &["node", "drain", &swami.to_string()]); // node 4 may not listen yet
    let others: Vec<_> = cluster.nodes.iter().filter(|node| node.id != swami as usize).chain([&added]).collect();
    let mut wanted: Vec<_> = others.iter().map(|node| node.id as u32).collect();
    wanted.sort_unstable();
    let system = format!("\"system\":[{},{},{}]", wanted[0], wanted[1], wanted[2]);
    for node in others {
        until("another decides, in the log and of the log", || {
            let (page, chain) = (node.page("/v1/chains")?, chain(node)?);
            (page.contains(&system) && chain.swami.is_some_and(|other| other != swami)).then_some(())
        });
        members(node, &wanted);
        assert_eq!(node.keys().await, ["before"]);
    }
}

/// Requests that other nodes forward still reach the node.
#[tokio::test]
async fn a_node_that_restarts_with_a_new_client_address_announces_it() {
    let mut cluster = Cluster::started("elsewhere", 3, "").await;
    quorate(&cluster.nodes[0], &["keyspace", "create", "l", "--prefix", "/l/", "--replication", "local", "--on", "2"]);
    let is_written = |node: &Node| run(node, &["put", "/l/a", "1"]).0.then_some(());
    until("it can be written to", || is_written(&cluster.nodes[0]));
    let moved = &mut cluster.nodes[1];
    moved.stop();
    moved.settings.members[1].0 = addresses(1).remove(0);
    moved.start();
    moved.serves().await;
    until("others find it there", || is_written(&cluster.nodes[0]));
}
