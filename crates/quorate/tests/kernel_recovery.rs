//! A majority of nodes is lost for good, and a new cluster starts from the data of one node. The commands are those of `docs/operate/recovery.md`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_backup::{Checksum, Snapshot};

use crate::cluster::{Cluster, Node, Settings, addresses, program, quorate, run, until};
use crate::kernel_members::members;

/// Runs a `quorate` command that uses a configuration instead of a running node. Returns whether it succeeded, and its output.
fn offline(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(arguments).output().expect("the program starts");
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.success(), said)
}

/// All files below `folder`, with their lengths and when they were written.
fn files(folder: &Path) -> BTreeMap<PathBuf, (u64, i64, i64)> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let about = path.metadata().expect("it is there");
            found.insert(path, (about.len(), about.mtime(), about.mtime_nsec()));
        }
    }
    found
}

/// All keys of the default keyspace, with their values.
fn everything(node: &Node) -> String {
    until(&format!("node {} serves", node.id), || {
        Some(run(node, &["get", "--from-key", "k"])).filter(|(succeeds, _)| *succeeds)
    })
    .1
}

/// The nodes of a cluster that `node` knows.
fn known(node: &Node) -> Option<String> {
    node.page("/v1/chains")?.split_once("\"nodes\":").map(|(_, nodes)| nodes.to_owned())
}

#[tokio::test]
async fn a_new_cluster_begins_with_the_only_node_that_is_left_and_has_all_that_was_written() {
    let mut cluster = Cluster::started("majority", 3, "checkpoint_bytes = 20000").await;
    for (kind, on) in
        [("chain", "1,2,3"), ("consensus", "1,2,3"), ("quorum", "1,2,3"), ("gossip", "1,2,3"), ("local", "3")]
    {
        let prefix = format!("/{kind}/");
        quorate(
            &cluster.nodes[0],
            &["keyspace", "create", kind, "--prefix", &prefix, "--replication", kind, "--on", on],
        );
        until(&format!("{kind} is written to"), || {
            run(&cluster.nodes[0], &["put", &format!("{prefix}a"), kind]).0.then_some(())
        });
    }
    quorate(
        &cluster.nodes[0],
        &["keyspace", "create", "elsewhere", "--prefix", "/elsewhere/", "--replication", "local", "--on", "1"],
    );
    for number in 0..100 {
        cluster.nodes[number % 3].put(&format!("k{number:03}"), vec![b'v'; 400]).await.expect("a put");
    }
    until("the replica on node 3 heard of it", || {
        run(&cluster.nodes[2], &["get", "/gossip/a"]).1.contains("gossip").then_some(())
    });
    let revision = cluster.nodes[2].put("last", "1").await.expect("a put");
    let wanted = everything(&cluster.nodes[2]);

    let config = cluster.nodes[2].config.display().to_string();
    let (succeeds, said) = offline(&["recover", "--config", &config]);
    assert!(!succeeds && said.contains("node 3 runs: stop it first"), "{said}");
    cluster.nodes.iter_mut().for_each(Node::kill);
    let data = cluster.nodes[2].settings.data.clone();
    let before = files(&data);
    let (succeeds, said) = offline(&["recover", "--config", &config]);
    assert!(succeeds && said.contains("Nothing was changed") && said.contains("WARNING"), "{said}");
    assert!(said.contains(&format!("{revision}")) && said.contains("nothing: it will begin empty"), "{said}");
    assert_eq!(files(&data), before, "it only looks");
    assert!(!data.join("recovering").exists());
    let (succeeds, said) = offline(&["recover", "--config", &config, "--new-cluster", "majority"]);
    assert!(!succeeds && said.contains("a name of its own"), "{said}");

    let (succeeds, said) = offline(&["recover", "--config", &config, "--new-cluster", "after"]);
    assert!(succeeds, "{said}");
    let kept = data.join("before-after");
    let moved =
        before.into_iter().map(|(path, about)| (kept.join(path.strip_prefix(&data).expect("it was in it")), about));
    let moved = moved.filter(|(path, _)| !path.ends_with("safe-defaults")); // this mark stays for the new cluster
    assert_eq!(files(&kept), moved.collect(), "the old folder is kept as it was");

    let own = std::fs::read_to_string(data.join("quorate.toml")).expect("it was written");
    cluster.nodes[2].start_with(&own);
    members(&cluster.nodes[2], &[3]);
    let node = &cluster.nodes[2];
    assert_eq!(everything(node), wanted);
    assert!(node.put("more", "1").await.expect("a put") > revision, "revisions go on");
    for kind in ["chain", "consensus", "quorum", "gossip", "local"] {
        let key = format!("/{kind}/a");
        until(&format!("{kind} is read"), || {
            run(node, &["get", &key]).1.contains(&format!("{key}\n{kind}")).then_some(())
        });
        until(&format!("{kind} is written to"), || run(node, &["put", &key, "again"]).0.then_some(()));
    }
    until("what others had begins empty", || run(node, &["put", "/elsewhere/a", "1"]).0.then_some(()));

    // A node of the old cluster restarts. The old and the new node refuse each other.
    cluster.nodes[0].start();
    cluster.nodes[0].says(r#"this one to \"after\""#);
    assert!(!known(&cluster.nodes[2]).expect("it answers").contains(&cluster.nodes[0].settings.members[0].1));
    cluster.nodes[0].kill();

    let new = addresses(2);
    let folder = cluster.folder.path().join("data-4");
    let data = folder.display().to_string();
    quorate(&cluster.nodes[2], &["node", "join", "--data", &data, "--client", &new[0], "--peer", &new[1]]);
    let mut at = cluster.nodes[2].settings.members.clone();
    at.push((new[0].clone(), new[1].clone()));
    let settings = Settings { node: 4, data: folder.clone(), members: at, ..cluster.nodes[2].settings.clone() };
    let mut joined = Node::new(cluster.folder.path(), "node-4", settings);
    joined.start_with(&std::fs::read_to_string(folder.join("quorate.toml")).expect("it was written"));
    members(&joined, &[3, 4]);
    assert_eq!(everything(&joined), everything(&cluster.nodes[2]));
}

#[tokio::test]
async fn a_new_cluster_starts_from_a_snapshot_and_a_damaged_snapshot_creates_nothing() {
    let mut cluster = Cluster::started("saved", 1, "").await;
    let node = &cluster.nodes[0];
    quorate(node, &["keyspace", "create", "other", "--prefix", "/other/", "--replication", "local"]);
    for number in 0..50 {
        node.put(&format!("k{number:02}"), vec![b'v'; 2_000]).await.expect("a put");
    }
    let wanted = everything(node);
    quorate(node, &["put", "/other/a", "1"]);
    let revision = node.put("last", "1").await.expect("a put");
    let file = cluster.folder.path().join("backup.db").display().to_string();
    let said = quorate(node, &["snapshot", "save", &file]);
    assert!(said.contains(&format!("revision {revision}, 51 keys")), "{said}");
    let request = quorate_etcd_messages::etcdserverpb::SnapshotRequest {};
    let mut pieces = node.maintenance().snapshot(request).await.expect("a stream").into_inner();
    let mut left = std::fs::metadata(&file).expect("it was written").len();
    while let Some(piece) = pieces.message().await.expect("no error") {
        left -= piece.blob.len() as u64;
        assert_eq!(piece.remaining_bytes, left);
    }
    assert_eq!(left, 0);
    let (succeeds, said) = run(node, &["snapshot", "save", &file]);
    assert!(!succeeds && said.contains("is there already"), "{said}");

    let config = cluster.nodes[0].config.display().to_string();
    let restore = ["snapshot", "restore", &file, "--config", &config, "--new-cluster", "restored"];
    let (succeeds, said) = offline(&restore);
    assert!(!succeeds && said.contains("holds something already"), "{said}");
    cluster.nodes[0].stop();
    std::fs::remove_dir_all(&cluster.nodes[0].settings.data).expect("it is there");

    let whole = std::fs::read(&file).expect("it was written");
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(&file, damaged).expect("a file");
    let (succeeds, said) = offline(&restore);
    assert!(!succeeds && said.contains("cannot restore"), "{said}");
    let left = std::fs::read_dir(cluster.folder.path()).expect("a folder").filter_map(Result::ok);
    let left: Vec<_> =
        left.map(|entry| entry.file_name()).filter(|name| name.to_string_lossy().starts_with("data")).collect();
    assert!(left.is_empty(), "{left:?}");

    std::fs::write(&file, whole).expect("a file");
    let (succeeds, said) = offline(&restore);
    assert!(succeeds && said.contains("Other keyspaces: other"), "{said}");
    let own = std::fs::read_to_string(cluster.nodes[0].settings.data.join("quorate.toml")).expect("it was written");
    cluster.nodes[0].start_with(&own);
    cluster.nodes[0].serves().await;
    let node = &cluster.nodes[0];
    assert_eq!(everything(node).replace("last\n1\n", ""), wanted);
    assert_eq!(node.put("more", "1").await.expect("a put"), revision + 1);
    assert_eq!(quorate(node, &["get", "/other/a"]), "/other/a\n1\n");
}

#[tokio::test]
async fn a_restored_cluster_has_the_settings_and_least_copies_of_the_saved_one() {
    let mut cluster = Cluster::started("configured", 1, "compare_ms = 77000").await;
    let file = cluster.folder.path().join("backup.db").display().to_string();
    let node = &mut cluster.nodes[0];
    // A restore creates the longer prefix first, so these two swap their numbers.
    for (name, prefix) in [("short", "/s/"), ("long", "/long/")] {
        quorate(node, &["keyspace", "create", name, "--prefix", prefix, "--on", "1"]);
    }
    quorate(node, &["settings", "set", "quota_bytes", "70000000"]);
    quorate(node, &["settings", "set", "auto_compaction_retention", "72h", "--keyspace", "short"]);
    quorate(node, &["chain", "resize", "3", "--keyspace", "short"]);
    quorate(node, &["chain", "copies", "3", "--keyspace", "short"]);
    let settings = |node: &Node| quorate(node, &["settings", "show"]);
    let wanted = until("the cluster has the file's value", || Some(settings(node)).filter(|it| it.contains("files")));
    quorate(node, &["snapshot", "save", &file]);
    node.stop();
    std::fs::remove_dir_all(&node.settings.data).expect("it is there");

    let config = std::fs::read_to_string(&node.config).expect("it was written").replace("compare_ms = 77000", "");
    std::fs::write(&node.config, config).expect("a file");
    let (succeeds, said) = offline(&["snapshot", "restore", &file, "--config", &node.config.display().to_string()]);
    assert!(succeeds, "{said}");
    let own = std::fs::read_to_string(node.settings.data.join("quorate.toml")).expect("it was written");
    node.start_with(&own);
    node.serves().await;
    assert_eq!(settings(node), wanted);
    quorate(node, &["put", "/s/a", "one node has to do"]);

    // One node shows one least copy whatever was chosen, so look at what it saves.
    let again = format!("{file}.again");
    quorate(node, &["snapshot", "save", &again]);
    let opened = std::fs::File::open(again).expect("it was written");
    let mut snapshot = Snapshot::open(opened, Checksum::Required).expect("a snapshot");
    let keyspaces = snapshot.keyspaces().expect("a list");
    let short = keyspaces.iter().find(|saved| saved.name == "short").expect("it was restored");
    assert_eq!(snapshot.settings().expect("settings").least_copies, [(short.number, 3)].into());
}

/// Gives root the password `new` through the data folder of `node`.
fn reset_root(node: &Node, timeout: &str) -> (bool, String) {
    let config = node.config.to_str().expect("a path of letters");
    let mut command = program(node, &["user", "reset-root", "--config", config, "--timeout", timeout]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(b"new\n").expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
async fn root_gets_a_new_password_on_all_nodes_from_the_folder_of_one() {
    let mut cluster = Cluster::started("forgotten", 2, "[auth]\nbcrypt_cost = 4").await;
    let [first, second] = &mut cluster.nodes[..] else { unreachable!("there are two") };
    until("root is added", || run(first, &["user", "add", "root:forgotten"]).0.then_some(()));
    quorate(first, &["user", "grant-role", "root", "root"]);
    quorate(first, &["auth", "enable"]);
    let (succeeds, said) = run(first, &["status"]);
    assert!(!succeeds && said.contains("--user") && !said.contains("no node answers"), "{said}");

    assert_eq!(reset_root(second, "120s"), (true, String::new()));
    quorate(first, &["user", "list", "--user", "root:new"]);
    assert!(!run(first, &["user", "list", "--user", "root:forgotten"]).0);
    let audit = || std::fs::read_to_string(second.settings.data.join("audit.log")).ok();
    until("it is in the audit log", || audit()?.contains("through the data folder").then_some(()));

    second.stop();
    let (succeeds, said) = reset_root(second, "50ms");
    assert!(!succeeds && said.contains("nothing was changed"), "{said}");
    assert!(!second.settings.data.join("reset-root").exists());
}
