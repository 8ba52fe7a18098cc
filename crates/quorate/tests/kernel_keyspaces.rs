//! Keyspaces beside the default one, as a user makes them: whole nodes, killed and started again.

use crate::cluster::{Cluster, Node, quorate, run, until};
use crate::support::{Watching, of_key};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::watch_client::WatchClient;
use quorate_etcd_messages::etcdserverpb::watch_request::RequestUnion;
use quorate_gateway::v1::{ChainList, ChainRow, KeyspaceList};

/// The value of a key at a node, once the node serves the key.
fn value(node: &Node, key: &str) -> String {
    until(&format!("node {} serves {key}", node.id), || {
        let (succeeds, said) = run(node, &["get", key]);
        succeeds.then(|| said.lines().nth(1).unwrap_or_default().to_owned())
    })
}

fn names(node: &Node) -> Vec<String> {
    let said = quorate(node, &["keyspace", "list", "--output", "json"]);
    let list: KeyspaceList = serde_json::from_str(&said).expect("a list");
    list.keyspaces.into_iter().map(|row| row.name).collect()
}

/// Waits until all nodes are members of every chain again and know it. A node that has just started knows only the old members.
fn whole(cluster: &Cluster) {
    let known = |node: &Node| {
        let page = node.page("/v1/chains")?;
        let (_, body) = page.split_once("\r\n\r\n")?;
        let list: ChainList = serde_json::from_str(body).ok()?;
        let is_whole = |chain: &ChainRow| chain.members.len() == list.nodes.len() && chain.joiner.is_none();
        let prefixes = list.chains.iter().map(|chain| chain.prefix_len).collect::<Vec<_>>();
        list.chains.iter().all(is_whole).then_some(prefixes)
    };
    until("all nodes know of the same, whole chains", || {
        let known: Vec<_> = cluster.nodes.iter().map(known).collect::<Option<_>>()?;
        known.iter().all(|prefixes| *prefixes == known[0]).then_some(())
    });
}

#[tokio::test]
async fn a_keyspace_owns_its_keys_and_survives_crashes_and_restarts() {
    let mut cluster = Cluster::started("mounted", 3, "").await;
    quorate(&cluster.nodes[0], &["put", "/orders/1", "hidden"]);
    let create = ["keyspace", "create", "orders", "--prefix", "/orders/"];
    let (succeeds, said) = run(&cluster.nodes[0], &create);
    assert!(
        !succeeds && said.contains("1 keys begin with /orders/ already") && said.contains("--hide-existing"),
        "{said}"
    );
    assert_eq!(names(&cluster.nodes[0]), ["default"]);
    let said = quorate(&cluster.nodes[0], &[&create[..], &["--hide-existing"]].concat());
    assert!(said.contains("1 keys that were there are hidden"), "{said}");
    for node in &cluster.nodes {
        assert_eq!(value(node, "/orders/1"), "", "what the default keyspace has there is hidden at node {}", node.id);
    }
    quorate(&cluster.nodes[1], &["put", "/orders/2", "two"]);
    quorate(&cluster.nodes[1], &["put", "other", "one"]);
    for node in &cluster.nodes {
        assert_eq!((value(node, "/orders/2"), value(node, "other")), ("two".to_owned(), "one".to_owned()));
        assert_eq!(names(node), ["default", "orders"]);
    }
    quorate(&cluster.nodes[0], &["chain", "resize", "3", "--keyspace", "orders"]);
    let (succeeds, said) = run(&cluster.nodes[0], &["chain", "resize", "3", "--keyspace", "order"]);
    assert!(!succeeds && said.contains("no keyspace order is a chain"), "{said}");

    let (succeeds, said) = run(&cluster.nodes[0], &["del", "--prefix", "/"]);
    assert!(!succeeds && said.contains("in several keyspaces, default and orders"), "{said}");
    let both = pb::TxnRequest { success: [put("/orders/3"), put("other")].into(), ..Default::default() };
    let done = cluster.nodes[0].kv().await.txn(both).await.expect("it commits in both").into_inner();
    assert_eq!(done.header.map(|header| header.revision), Some(0), "they have no revision in common");
    let leased = pb::PutRequest { key: "/orders/3".into(), lease: 7, ..Default::default() };
    let refused = cluster.nodes[0].kv().await.put(leased).await.expect_err("there is no such lease");
    assert_eq!(refused.code(), tonic::Code::NotFound);

    // Kill each node once, and so also the head of the new chain. Writes continue at the remaining nodes.
    for gone in 0..3 {
        cluster.nodes[gone].kill();
        let stays = &cluster.nodes[(gone + 1) % 3];
        until("a write without one of them", || run(stays, &["put", &format!("/orders/k{gone}"), "v"]).0.then_some(()));
        cluster.nodes[gone].start();
        assert_eq!(value(&cluster.nodes[gone], &format!("/orders/k{gone}")), "v");
        whole(&cluster); // or the next node to be killed may be the only one with all data
    }
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    for node in &cluster.nodes {
        assert_eq!((value(node, "/orders/2"), value(node, "/orders/k1")), ("two".to_owned(), "v".to_owned()));
    }

    assert!(!run(&cluster.nodes[2], &["keyspace", "delete", "orders"]).0, "it wants to be sure");
    quorate(&cluster.nodes[2], &["keyspace", "delete", "orders", "--yes"]);
    assert_eq!(value(&cluster.nodes[2], "/orders/1"), "hidden", "the node that was asked knows at once");
    for node in &cluster.nodes {
        until("the default keyspace has the prefix again", || (value(node, "/orders/1") == "hidden").then_some(()));
        let folder = node.settings.data.join("keyspaces/1");
        until("its folder is gone", || (!folder.exists()).then_some(()));
    }
}

/// A watch of one key or, with an end, of many.
fn watch_of(key: &'static str, range_end: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[tokio::test]
async fn a_watch_ends_when_its_keys_change_keyspace_and_progress_is_reported_per_keyspace() {
    let cluster = Cluster::started("watched", 3, "").await;
    let (wishes, asked) = tokio::sync::mpsc::channel(8);
    let mut client = WatchClient::new(cluster.nodes[0].channel());
    let answers = client.watch(tokio_stream::wrappers::ReceiverStream::new(asked)).await;
    let mut answers = answers.expect("a stream").into_inner();
    let mut next = async || answers.message().await.expect("no error").expect("no end");
    wishes.send(watch_of("/orders/", "/orders0")).await.expect("open");
    wishes.send(watch_of("other", "")).await.expect("open");
    let (orders, other) = (next().await.watch_id, next().await.watch_id);

    quorate(&cluster.nodes[0], &["keyspace", "create", "orders", "--prefix", "/orders/"]);
    let ended = next().await;
    assert!(
        ended.canceled && ended.watch_id == orders && ended.cancel_reason.contains("another keyspace"),
        "{ended:?}"
    );
    wishes.send(watch_of("/orders/", "/orders0")).await.expect("open");
    let again = next().await;
    assert!(again.created && !again.canceled, "{again:?}");

    let asked = pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})) };
    wishes.send(asked).await.expect("open");
    let mut told = [next().await.watch_id, next().await.watch_id];
    told.sort_unstable();
    assert_eq!(told, [other, again.watch_id], "each keyspace has its own revisions");

    quorate(&cluster.nodes[0], &["keyspace", "delete", "orders", "--yes"]);
    let ended = next().await;
    assert!(ended.canceled && ended.watch_id == again.watch_id, "{ended:?}");
}

fn put(key: &'static str) -> pb::RequestOp {
    let request = pb::PutRequest { key: key.into(), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(request)) }
}

#[tokio::test]
async fn a_local_keyspace_is_on_one_node_and_goes_on_alone() {
    let mut cluster = Cluster::started("local", 3, "").await;
    let create = ["keyspace", "create", "scratch", "--prefix", "/s/", "--replication", "local", "--on", "2"];
    quorate(&cluster.nodes[0], &create); // at a node that will not hold the keyspace
    quorate(&cluster.nodes[1], &["put", "/s/a", "1"]);
    assert_eq!(value(&cluster.nodes[0], "/s/a"), "1", "any node passes requests on to the one that has the keys");
    cluster.nodes[0].kill();
    cluster.nodes[2].kill();
    quorate(&cluster.nodes[1], &["put", "/s/b", "2"]);
    assert_eq!((value(&cluster.nodes[1], "/s/a"), value(&cluster.nodes[1], "/s/b")), ("1".to_owned(), "2".to_owned()));
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    assert_eq!(value(&cluster.nodes[1], "/s/b"), "2", "it needs nobody to begin again either");
    cluster.nodes[0].start();
    cluster.nodes[1].kill();
    until("a node that is there says that the one with the keys is not", || {
        let (succeeds, said) = run(&cluster.nodes[0], &["get", "/s/a", "--timeout-s", "2"]);
        (!succeeds && said.contains("no leader")).then_some(())
    });
}

#[tokio::test]
async fn a_read_over_keyspaces_of_all_kinds_is_merged_and_shows_no_hidden_key() {
    let cluster = Cluster::started("listed", 1, "").await;
    let node = &cluster.nodes[0];
    quorate(node, &["put", "/c/hidden", "x"]);
    for (name, prefix, more) in [
        ("chain", "/c/", ["--replication", "chain"]),
        ("nested", "/c/n/", ["--replication", "consensus"]),
        ("gossip", "/g/", ["--replication", "gossip"]),
        ("hashed", "/h/", ["--layout", "hashed"]),
        ("quorum", "/q/", ["--replication", "quorum"]),
    ] {
        quorate(
            node,
            &[&["keyspace", "create", name, "--prefix", prefix, "--hide-existing", "--on", "1"], &more[..]].concat(),
        );
    }
    let keys = ["!", "/c/", "/c/n/1", "/c/n0", "/c0", "/g/1", "/h/1", "/h/2", "/h/3", "/q/1", "z"];
    for key in keys {
        until("the keyspace takes a write", || run(node, &["put", key, "x"]).0.then_some(()));
    }
    let mut kv = node.kv().await;
    for (key, end, limit, expected, count) in [
        ("\0", "\0", 0, &keys[..], keys.len()),
        ("\0", "\0", 3, &keys[..3], keys.len()),
        ("/c/n/1", "/h/3", 0, &keys[2..8], 6),
        ("/h/2", "\0", 3, &keys[7..10], 4),
    ] {
        let request = pb::RangeRequest { key: key.into(), range_end: end.into(), limit, ..Default::default() };
        let found = kv.range(request).await.expect("it is answered").into_inner();
        assert_eq!(found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key)).collect::<Vec<_>>(), expected);
        assert_eq!((usize::try_from(found.count), found.more), (Ok(count), expected.len() < count));
        assert_eq!(found.header.map(|header| header.revision), Some(0), "they have no revision in common");
    }
    assert!(quorate(node, &["get", "--prefix", ""]).split_whitespace().step_by(2).eq(keys));
}

/// The enclosing keyspace keeps the boundary of a nested keyspace. When the enclosing keyspace is deleted, the next outer one takes over.
#[tokio::test]
async fn a_nested_keyspace_keeps_its_keys_when_the_outer_one_is_deleted() {
    let mut cluster = Cluster::started("nested", 3, "").await;
    quorate(&cluster.nodes[0], &["keyspace", "create", "outer", "--prefix", "/a/"]);
    quorate(&cluster.nodes[1], &["keyspace", "create", "inner", "--prefix", "/a/b/"]);
    // Keys under the prefix of another keyspace do not count as hidden, wherever they are stored.
    for key in ["/x/a", "/x/b/1", "/x/c"] {
        quorate(&cluster.nodes[0], &["put", key, ""]);
    }
    quorate(&cluster.nodes[0], &["keyspace", "create", "deep", "--prefix", "/x/b/", "--hide-existing"]);
    let (succeeds, said) = run(&cluster.nodes[0], &["keyspace", "create", "flat", "--prefix", "/x/"]);
    assert!(!succeeds && said.contains("2 keys begin with /x/ already"), "{said}");
    quorate(&cluster.nodes[2], &["put", "/a/x", "outer"]);
    quorate(&cluster.nodes[2], &["put", "/a/b/x", "inner"]);
    quorate(&cluster.nodes[0], &["keyspace", "delete", "outer", "--yes"]);
    for node in &cluster.nodes {
        until("the outer one's keys are gone, and the inner one's are not", || {
            (value(node, "/a/x").is_empty() && value(node, "/a/b/x") == "inner").then_some(())
        });
    }
    quorate(&cluster.nodes[0], &["put", "/a/x", "default"]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &cluster.nodes {
        assert_eq!((value(node, "/a/x"), value(node, "/a/b/x")), ("default".to_owned(), "inner".to_owned()));
        let said = quorate(node, &["get", "--prefix", "/a/"]);
        assert!(said.split_whitespace().eq(["/a/b/x", "inner", "/a/x", "default"]), "{said}");
    }
}

/// Waits until `node` reports that all keyspaces except the default one sleep.
fn asleep(node: &Node) {
    until("all keyspaces sleep", || {
        let said = quorate(node, &["keyspace", "list", "--output", "json"]);
        let list: KeyspaceList = serde_json::from_str(&said).expect("a list");
        list.keyspaces.iter().all(|row| row.sleeps || row.keyspace == 0).then_some(())
    });
}

#[tokio::test]
async fn keyspaces_that_nobody_uses_sleep_and_wake_with_the_first_request() {
    let mut cluster = Cluster::started("asleep", 3, "").await;
    let kinds = ["chain", "consensus", "quorum", "gossip"];
    let key = |kind: &str| format!("/{kind}/k");
    for kind in kinds {
        let prefix = format!("/{kind}/");
        quorate(&cluster.nodes[0], &["keyspace", "create", kind, "--prefix", &prefix, "--replication", kind]);
        quorate(&cluster.nodes[0], &["put", &key(kind), kind]);
    }
    let thread_count = |node: &Node| {
        std::fs::read_dir(format!("/proc/{}/task", node.pid().as_raw_nonzero())).expect("it runs").count()
    };
    let before = thread_count(&cluster.nodes[0]);
    asleep(&cluster.nodes[0]);
    until("their threads end", || (thread_count(&cluster.nodes[0]) + 2 * kinds.len() <= before).then_some(()));
    for (kind, node) in kinds.iter().zip(cluster.nodes.iter().cycle().skip(1)) {
        assert_eq!(quorate(node, &["get", &key(kind)]).trim(), format!("{}\n{kind}", key(kind)), "at node {}", node.id);
    }

    // A watch also wakes a keyspace.
    asleep(&cluster.nodes[0]);
    let mut watching = Watching::over(cluster.nodes[0].channel()).await;
    watching.create(of_key(&key("chain"), 0)).await;
    watching.created().await;
    quorate(&cluster.nodes[0], &["put", &key("chain"), "heard"]);
    assert_eq!(watching.next().await.events[0].kv.as_ref().expect("a put").value, "heard");
    drop(watching);

    // A node wakes a keyspace while the others are down and believe that it sleeps: it tells them, also after its own restart.
    asleep(&cluster.nodes[0]);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    quorate(&cluster.nodes[0], &["put", &key("gossip"), "alone"]);
    cluster.nodes[0].kill();
    cluster.nodes.iter_mut().for_each(Node::start);
    until("what one wrote alone is everywhere", || {
        cluster.nodes.iter().all(|node| run(node, &["get", &key("gossip")]).1.contains("alone")).then_some(())
    });
    for kind in kinds {
        quorate(&cluster.nodes[1], &["put", &key(kind), "new"]);
    }
}

#[tokio::test]
async fn a_read_that_fails_names_the_keyspace_that_is_down_and_speaks_of_no_write() {
    let mut cluster = Cluster::started("down", 2, "").await;
    let [first, second] = &mut cluster.nodes[..] else { unreachable!("there are two") };
    quorate(first, &["keyspace", "create", "far", "--prefix", "/far/", "--replication", "local", "--on", "2"]);
    until("it takes a write", || run(first, &["put", "/far/a", "1"]).0.then_some(()));

    second.signal(rustix::process::Signal::STOP);
    let (succeeds, said) = run(first, &["get", "/far/a", "--timeout", "200ms"]);
    assert!(!succeeds && !said.contains("write"), "{said}");

    second.kill();
    until("the default keyspace goes on alone", || run(first, &["put", "near", "1"]).0.then_some(()));
    let refused = first.everything(0, false).await.expect_err("some keys are missing");
    assert_eq!(refused.code(), tonic::Code::Unavailable);
    assert!(refused.message().contains("keyspace far has some of the keys"), "{refused}");
}
