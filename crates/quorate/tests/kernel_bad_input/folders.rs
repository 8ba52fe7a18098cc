//! Data folders that belong to another node, are in use, are files, cannot be written, or are gone.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::says_all;
use crate::cluster::{Cluster, Node, addresses};

/// A node like `node` of the same cluster, on ports of its own.
fn double(cluster: &Cluster, node: usize, name: &str) -> Node {
    let mut settings = cluster.nodes[node].settings.clone();
    let own = addresses(2);
    settings.members[node] = (own[0].clone(), own[1].clone());
    Node::new(cluster.folder.path(), name, settings)
}

#[tokio::test]
async fn the_folder_of_another_node_is_refused_and_left_unchanged() {
    let mut cluster = Cluster::started("folders", 3, "").await;
    cluster.nodes[0].put("kept", "1").await.expect("a put");

    let in_use = cluster.nodes[1].settings.data.display().to_string();
    let why = {
        let mut node = double(&cluster, 1, "in-use");
        node.start();
        node.fails()
    };
    says_all(&why, &["node 2 cannot start from", &in_use, "in use by another process", "a folder of its own"]);

    cluster.nodes[1].stop();
    let own = cluster.nodes[1].settings.data.clone();
    let other = cluster.nodes[2].settings.data.clone();
    cluster.nodes[1].settings.data = other.clone();
    cluster.nodes[1].start();
    let why = cluster.nodes[1].fails();
    let other = other.display().to_string();
    says_all(&why, &["node 2 cannot start from", &other, "belongs to node 3, not to node 2", "another folder"]);

    cluster.nodes[1].settings.data = own;
    cluster.nodes[1].settings.cluster = "elsewhere".into();
    cluster.nodes[1].start();
    let why = cluster.nodes[1].fails();
    says_all(&why, &[&in_use, "belongs to cluster \"folders\", not to \"elsewhere\"", "another folder"]);

    cluster.nodes[1].settings.cluster = "folders".into();
    cluster.nodes[1].start();
    for node in &mut cluster.nodes {
        node.serves().await;
        assert_eq!(node.keys().await, ["kept"]);
    }
}

#[tokio::test]
async fn only_the_user_of_a_node_can_access_its_files() {
    /// The paths at or below `path` that have any of these permission bits.
    fn open_to(rights: u32, path: &Path) -> Vec<PathBuf> {
        let within = std::fs::read_dir(path).into_iter().flatten().flatten();
        let mut open: Vec<_> = within.flat_map(|entry| open_to(rights, &entry.path())).collect();
        // The node may delete a file meanwhile.
        let mode = std::fs::symlink_metadata(path).map_or(0, |about| about.permissions().mode());
        open.extend((mode & rights != 0).then(|| path.to_owned()));
        open
    }
    let mut cluster = Cluster::started("private", 1, "").await;
    let node = &mut cluster.nodes[0];
    let data = node.settings.data.clone();
    node.put("a", "1").await.expect("a put");
    assert!(open_to(0o077, &data).is_empty());
    assert!(!node.said().contains("other users"), "{}", node.said());

    node.stop();
    std::fs::set_permissions(&data, Permissions::from_mode(0o755)).expect("it is ours");
    node.start();
    node.says(&format!("other users of this machine can look into {}", data.display()));
    node.serves().await;
    node.stop();
    std::fs::set_permissions(&data, Permissions::from_mode(0o750)).expect("it is ours");
    node.start();
    node.serves().await;
    assert!(!node.said().contains("other users"), "a group may be meant to: {}", node.said());
    assert!(open_to(0o007, &data).is_empty());
}

#[test]
fn a_data_path_that_is_a_file_or_cannot_be_written_is_refused() {
    let mut cluster = Cluster::new("no-folder", 1, "");
    let base = cluster.folder.path().to_owned();
    let node = &mut cluster.nodes[0];
    let own = node.settings.data.clone();

    let file = base.join("a-file");
    std::fs::write(&file, "mine").expect("a file");
    node.settings.data = file.clone();
    node.start();
    says_all(&node.fails(), &["cannot make the data folder", "a-file", "let `data` name a folder", "File exists"]);
    assert_eq!(std::fs::read(&file).expect("it is there"), b"mine");

    if rustix::process::geteuid().is_root() {
        node.user = Some(65_534); // root may write everywhere
    }
    let mode = |path: &std::path::Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("it is ours");
    };
    mode(&base, 0o755);
    std::fs::create_dir(base.join("sealed")).expect("a folder");
    mode(&base.join("sealed"), 0o555);
    node.settings.data = base.join("sealed/data");
    node.start();
    says_all(
        &node.fails(),
        &["cannot make the data folder", "sealed/data", "this user may write", "Permission denied"],
    );

    node.user = None;
    node.settings.data = own;
    node.start();
    assert!(node.runs());
}

/// The log drops the entries that a checkpoint covers, so neither the log nor an older store has them.
#[tokio::test]
async fn a_store_that_is_older_than_its_log_is_refused() {
    let mut cluster = Cluster::started("older", 1, "checkpoint_bytes = 20000").await;
    let node = &mut cluster.nodes[0];
    let store = node.settings.data.join("store");
    let fill = async |node: &Node| {
        for number in 0..300 {
            node.put(&format!("k{number:03}"), vec![b'x'; 400]).await.expect("a put");
        }
    };
    fill(node).await;
    node.stop();
    let older = node.settings.data.with_extension("older");
    let copied = std::process::Command::new("cp").args(["-a", "--sparse=always"]).arg(&store).arg(&older).status();
    assert!(copied.is_ok_and(|status| status.success()));
    node.start();
    node.serves().await;
    fill(node).await;
    let wanted = node.everything(0, false).await.expect("it serves");
    node.stop();
    let right = node.settings.data.with_extension("right");
    std::fs::rename(&store, &right).expect("it is there");
    std::fs::rename(&older, &store).expect("it is there");
    node.start();
    let why = node.fails();
    says_all(
        &why,
        &[
            "node 1 cannot start",
            "does not fit together",
            "older than the log's",
            "Put back a copy of the whole folder",
        ],
    );
    std::fs::remove_dir_all(&store).expect("it is there");
    std::fs::rename(&right, &store).expect("it is there");
    node.start();
    node.serves().await;
    assert!(node.everything(0, false).await.expect("it serves") == wanted);
}

/// A node loses its disk and restarts empty. A middle node must not wait for ever. A head must not resume its role and number its
/// operations from one again, which would give a new put the answer to an old one.
#[tokio::test]
async fn a_node_whose_folder_is_gone_gives_no_wrong_answer_and_loses_no_write() {
    let mut cluster = Cluster::started("lost", 3, "").await;
    let mut wanted = Vec::new();
    for (at, node) in cluster.nodes.iter().enumerate() {
        for number in 0..5 {
            let key = format!("node{at}-{number}");
            node.put(&key, "1").await.expect("a put");
            wanted.push(key);
        }
    }
    wanted.sort();
    // Each node rejoins and gets a copy, whatever its position in the chain was.
    for at in [0, 1, 2] {
        let node = &mut cluster.nodes[at];
        node.stop();
        std::fs::remove_dir_all(&node.settings.data).expect("it is there");
        node.start();
        node.serves().await;
        assert_eq!(node.keys().await, wanted, "node {}", node.id);
        for number in 0..8 {
            let key = format!("node{at}-again-{number}");
            node.put(&key, "1").await.expect("a put");
            wanted.push(key);
            wanted.sort();
            assert_eq!(node.keys().await, wanted, "after {number} puts through node {}", node.id);
        }
    }
    for node in &mut cluster.nodes {
        node.serves().await;
        assert_eq!(node.keys().await, wanted, "node {}", node.id);
    }
    cluster.nodes[0].put("zz", "1").await.expect("a put");
}

/// A node that founded its cluster alone must not found a second, empty cluster after it lost its folder.
#[tokio::test]
async fn a_cluster_of_one_whose_folder_is_gone_is_not_founded_again() {
    let mut cluster = Cluster::started("alone", 1, "").await;
    let node = &mut cluster.nodes[0];
    node.put("kept", "1").await.expect("a put");
    node.stop();
    node.start();
    node.serves().await;
    assert_eq!(node.keys().await, ["kept"], "no word is needed while the folder is there");
    node.stop();
    std::fs::remove_dir_all(&node.settings.data).expect("it is there");
    node.start();
    says_all(&node.fails(), &["node 1 cannot start", "nobody whom it could ask", "--found", "join as a new one"]);
}

/// If all three nodes lose their folders at once, no node remembers the cluster. They wait instead of founding a new one.
#[tokio::test]
async fn a_cluster_whose_folders_are_all_gone_is_not_founded_again() {
    let mut cluster = Cluster::started("all-gone", 3, "").await;
    cluster.nodes[0].put("kept", "1").await.expect("a put");
    for node in &mut cluster.nodes {
        node.stop();
        std::fs::remove_dir_all(&node.settings.data).expect("it is there");
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    for node in &cluster.nodes {
        node.says("it asks all other members, and decides nothing before they have answered");
        node.put("lost", "1").await.expect_err("nobody is a member of anything");
    }
}
