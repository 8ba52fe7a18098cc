//! A chain acknowledges no write on fewer disks than its least copies.

use quorate_model::LEVEL_MAX;
use rustix::process::Signal;

use crate::cluster::{Cluster, Node, quorate, run, until};
use crate::kernel_members::{chain, members};

/// A complete chain of three nodes that keeps two copies.
async fn three(name: &str) -> Cluster {
    let cluster = Cluster::started(name, 3, "").await;
    for node in &cluster.nodes {
        members(node, &[1, 2, 3]);
        until("the level is reached", || (node.counter("quorate_feature_level") == u64::from(LEVEL_MAX)).then_some(()));
    }
    cluster
}

/// The sets of members that the chain has at each look, until it has these.
fn members_until(node: &Node, wanted: &[u32]) -> Vec<Vec<u32>> {
    let mut seen = Vec::new();
    until(&format!("the members are {wanted:?}"), || {
        let now: Vec<_> = chain(node)?.members.iter().map(|member| member.node).collect();
        let is_reached = now == wanted;
        seen.push(now);
        is_reached.then_some(())
    });
    seen
}

#[tokio::test]
async fn a_dead_tail_is_replaced_before_it_leaves_and_then_any_disk_may_be_lost() {
    let mut cluster = three("replaced").await;
    cluster.nodes[2].kill();
    members(&cluster.nodes[0], &[1, 2]);
    cluster.nodes[0].put("on two", "1").await.expect("two disks are enough");
    let shown = quorate(&cluster.nodes[0], &["chain", "show"]);
    assert!(shown.contains("2 of 3 members") && shown.contains("no copy to spare"), "{shown}");
    let shown = quorate(&cluster.nodes[0], &["status"]).replace("warning: the cluster can lose nothing", "");
    assert!(!shown.contains("warning"), "writes go on: {shown}");
    until("a metric says that the chain is short", || {
        (cluster.nodes[0].counter("quorate_chain_members_missing{keyspace=\"default\"}") == 1).then_some(())
    });

    cluster.nodes[1].signal(Signal::STOP);
    cluster.nodes[2].start();
    let seen = members_until(&cluster.nodes[0], &[1, 3]);
    assert!(seen.iter().all(|members| members.len() >= 2), "{seen:?}");
    cluster.nodes[0].put("precious", "1").await.expect("nodes 1 and 3 have it");

    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&cluster.nodes[0].settings.data).expect("it has a folder");
    cluster.nodes[1].signal(Signal::CONT);
    members(&cluster.nodes[1], &[3, 2]);
    assert_eq!(cluster.nodes[1].keys().await, ["on two", "precious"]);
}

#[tokio::test]
async fn writes_wait_for_the_chosen_copies_and_a_member_without_data_joins_again() {
    let mut cluster = three("chosen").await;
    let (succeeds, said) = run(&cluster.nodes[0], &["chain", "copies", "4"]);
    assert!(!succeeds && said.contains("1 to 3 least copies"), "{said}");
    quorate(&cluster.nodes[0], &["chain", "copies", "3"]);
    cluster.nodes[0].put("on three", "1").await.expect("a put");

    cluster.nodes[2].kill();
    let (is_acknowledged, said) = run(&cluster.nodes[0], &["put", "on two", "1", "--timeout", "2s"]);
    assert!(!is_acknowledged && !said.contains("unexpected argument"), "{said}");
    assert_eq!(chain(&cluster.nodes[0]).map(|chain| (chain.members.len(), chain.least_copies)), Some((3, 3)));
    let live_count = || cluster.nodes[0].counter("quorate_chain_members{keyspace=\"default\"}");
    until("a metric says that too few members live", || (live_count() == 2).then_some(()));
    let shown = quorate(&cluster.nodes[0], &["status"]);
    assert!(shown.contains("warning: keyspace default: The chain is short, and writes wait"), "{shown}");

    std::fs::remove_dir_all(&cluster.nodes[2].settings.data).expect("it has a folder");
    cluster.nodes[2].start();
    members(&cluster.nodes[2], &[1, 2, 3]);
    until("the chain reopens", || chain(&cluster.nodes[2]).filter(|chain| !chain.held));
    assert!(cluster.nodes[2].keys().await.contains(&"on three".to_owned()));

    quorate(&cluster.nodes[0], &["chain", "copies", "--default"]);
    cluster.nodes[2].kill();
    cluster.nodes[0].put("on two again", "1").await.expect("two disks are enough by default");
}

/// Without a majority of the `_system` log, no swami grants a lease.
#[tokio::test]
async fn a_head_without_a_lease_answers_reads_and_ends_the_leases_of_clients() {
    let mut cluster = three("leaseless").await;
    quorate(&cluster.nodes[0], &["chain", "resize", "1"]);
    members(&cluster.nodes[0], &[1]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let head = &cluster.nodes[0];
    until("its lease has run out", || chain(head).filter(|chain| chain.own.lease_ms == 0));

    head.says("this member gets no lease");
    let shown = quorate(head, &["chain", "show"]);
    assert!(shown.contains("without a majority") && !shown.contains("chain copies"), "{shown}");
    assert!(quorate(head, &["status"]).contains("without a majority"));

    let granted = quorate(head, &["lease", "grant", "2s"]);
    let lease = granted.split(' ').nth(1).expect("the id follows the first word");
    quorate(head, &["put", "leased", "1", "--lease", lease]);
    head.put("stays", "1").await.expect("a put");
    let keys = || quorate(head, &["get", "--prefix", "", "--keys-only"]);
    until("the lease ends", || Some(keys()).filter(|keys| keys.contains("stays") && !keys.contains("leased")));
}

#[tokio::test]
async fn a_new_cluster_keeps_its_least_copies_although_a_founder_never_starts() {
    let mut cluster = Cluster::new("absent", 3, "");
    cluster.nodes[0].start();
    until("status says what the first one waits for", || {
        run(&cluster.nodes[0], &["status"]).1.contains("the same list of members, which is 1, 2, 3 here").then_some(())
    });
    cluster.nodes[1].start();
    until("the chain keeps two copies", || chain(&cluster.nodes[0]).filter(|chain| chain.least_copies == 2));
}
