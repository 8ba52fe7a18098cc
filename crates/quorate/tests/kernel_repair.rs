//! Nodes whose data is lost, damaged or wrong get it back from the other nodes, or from a snapshot.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use quorate_etcd_messages::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quorate_storage::{Store, StoreOptions};

use crate::cluster::{Cluster, Node, quorate, run, until};
use crate::kernel_bad_input::damage::alter;

#[tokio::test]
async fn a_node_that_was_filled_again_ignores_the_flag_that_founds() {
    let mut cluster = Cluster::started("refilled", 3, "").await;
    until("a put", || run(&cluster.nodes[0], &["put", "key", "1"]).0.then_some(()));
    let node = &mut cluster.nodes[2];
    let data = node.settings.data.clone();
    node.stop();
    fs::remove_dir_all(&data).expect("it is there");
    node.start();
    node.serves().await;
    node.always_founds = true;
    for is_of_previous_release in [false, false, true] {
        node.stop();
        if is_of_previous_release {
            for name in ["lost", "begun", "first-members.toml"] {
                let _ = fs::remove_file(data.join(name)); // the folder has only one of the marks
            }
        }
        node.start();
        node.serves().await;
        assert_eq!(quorate(node, &["get", "key"]), "key\n1\n");
        assert!(quorate_node::bootstrap::was_told(&data));
        assert!(!fs::read_to_string(data.join("first-members.toml")).unwrap_or_default().contains("founding"));
    }
}

/// Writes enough for several checkpoints of 20,000 bytes.
fn fill(node: &Node, prefix: &str) {
    for number in 0..12 {
        until("a put", || run(node, &["put", &format!("{prefix}{number}"), &"x".repeat(9_000)]).0.then_some(()));
    }
}

#[tokio::test]
async fn a_damaged_store_is_set_aside_and_copied_from_the_others() {
    let mut cluster = Cluster::started("store", 3, "checkpoint_bytes = 20000").await;
    let node = &mut cluster.nodes[2];
    fill(node, "k");
    node.stop();
    fs::write(node.settings.data.join("store/keyspaces/0/current"), "nonsense").expect("the engine has this file");
    until("the others go on", || run(&cluster.nodes[0], &["put", "k0", "1"]).0.then_some(()));
    let node = &mut cluster.nodes[2];
    node.start();
    node.serves().await;
    node.says("the data folder is damaged");
    assert_eq!(node.keys().await.len(), 12);
}

#[tokio::test]
async fn a_condemned_store_is_not_served_after_a_restart() {
    let mut cluster = Cluster::started("condemned", 3, "").await;
    fill(&cluster.nodes[0], "k");
    cluster.nodes.iter_mut().rev().for_each(Node::kill);
    let node = &mut cluster.nodes[2];
    let store = Store::open(node.settings.data.join("store"), &StoreOptions::default()).expect("the node has ended");
    store.condemn().expect("the folder can be written");
    drop(store);
    node.start();
    assert!(node.fails().contains("differs from what a majority"), "no other node answers");
    let survey = quorate(node, &["recover", "--config", &node.config.display().to_string()]);
    assert!(survey.contains("differed from that of a majority"), "{survey}");

    cluster.nodes[..2].iter_mut().for_each(Node::start);
    until("the others go on", || run(&cluster.nodes[0], &["put", "k0", "1"]).0.then_some(()));
    let node = &mut cluster.nodes[2];
    node.start();
    node.serves().await;
    node.says("the data folder is damaged");
    assert_eq!(node.keys().await.len(), 12);
}

/// How many CORRUPT alarms the node lists or lowers.
async fn alarm_count(node: &Node, action: AlarmAction) -> usize {
    let request = AlarmRequest { action: action.into(), member_id: 0, alarm: AlarmType::Corrupt.into() };
    node.maintenance().alarm(request).await.expect("an answer").into_inner().alarms.len()
}

#[tokio::test]
async fn a_keyspace_that_mostly_sleeps_is_compared_and_any_node_lowers_its_alarm() {
    // The test ends within one period after the comparison that raises the alarm.
    let cluster = Cluster::started("disarmed", 3, "checkpoint_bytes = 20000\ncompare_ms = 20000").await;
    let create = ["keyspace", "create", "k", "--prefix", "/k/", "--replication", "consensus", "--on", "1,2"];
    quorate(&cluster.nodes[0], &create);
    fill(&cluster.nodes[0], "/k/");
    fill(&cluster.nodes[0], "/k/later"); // so a checkpoint has the keys before
    let (member, other) = (&cluster.nodes[0], &cluster.nodes[2]);
    let folder = cluster.nodes[1].settings.data.join("keyspaces/1");
    let sleeps = || Store::open(folder.join("store"), &StoreOptions::default()).is_ok();
    let is_found = || cluster.nodes.iter().any(|node| node.said().contains("the members hold different data"));
    let is_refused = || run(member, &["put", "/k/a", "1"]).1.contains("corrupt");
    // A member that wakes behind the other one may receive a copy, so another key is changed during each sleep.
    for number in 0.. {
        until("the keyspace sleeps, or is compared", || (is_found() || sleeps()).then_some(()));
        if is_found() {
            break;
        }
        assert!(number < 10, "the period begins again at each wake");
        alter(&folder, &format!("/k/{number}"));
        until("the keyspace wakes", || run(&cluster.nodes[1], &["get", "/k/0"]).0.then_some(()));
        run(member, &["put", "/k/a", "1"]); // this needs both members
    }
    until("the alarm is raised", || is_refused().then_some(()));
    assert_eq!(alarm_count(member, AlarmAction::Get).await, 1);
    assert_eq!(alarm_count(other, AlarmAction::Get).await, 1);
    assert_eq!(alarm_count(other, AlarmAction::Deactivate).await, 1);
    let lowered = Instant::now();
    while lowered.elapsed() < Duration::from_secs(1) {
        assert!(!is_refused(), "the same comparison raised the alarm again");
    }
    assert_eq!(alarm_count(member, AlarmAction::Get).await, 0);
}

/// A mount point cannot be renamed or removed, has `lost+found`, and usually has a parent that only root may write.
#[tokio::test]
async fn restore_and_recover_write_only_inside_the_data_folder() {
    let mut cluster = Cluster::started("volume", 1, "").await;
    let (parent, file) =
        (cluster.folder.path().join("mnt"), cluster.folder.path().join("backup").display().to_string());
    let (node, data) = (&mut cluster.nodes[0], parent.join("volume"));
    quorate(node, &["put", "key", "1"]);
    quorate(node, &["snapshot", "save", &file]);
    node.stop();
    fs::create_dir_all(data.join("lost+found")).expect("a folder");
    let text = fs::read_to_string(&node.config).expect("it was written");
    fs::write(&node.config, text.replace("data-1", "mnt/volume")).expect("a file");
    let outside = || (data.metadata().expect("it stays").ino(), parent.metadata().and_then(|it| it.modified()).ok());
    let (before, config) = (outside(), node.config.display().to_string());
    for command in [&["snapshot", "restore", &file][..], &["recover"]] {
        quorate(node, &[command, &["--config", &config, "--new-cluster", command[0]]].concat());
        assert!(outside() == before && data.join("lost+found").exists(), "{command:?}");
        let own = fs::read_to_string(data.join("quorate.toml")).expect("it was written");
        // As if the command had been killed before it moved the log in.
        fs::create_dir_all(data.join("replacing/incoming")).expect("a folder");
        fs::rename(data.join("log"), data.join("replacing/incoming/log")).expect("it is there");
        node.always_founds = true;
        node.start_with(&own);
        node.serves().await;
        assert_eq!(quorate(node, &["get", "key"]), "key\n1\n");
        node.stop();
    }
}
