//! Flips one bit in one file of a stopped node. The node must refuse to start and name the file, or exit when it reads the damage, or serve
//! exactly the correct data.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_kv::Table as _;
use quorate_runtime::wal::format::SECTOR_BYTES;
use quorate_storage::{Store, StoreOptions};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::cluster::{Cluster, Node, quorate, run, until};

/// How many bits are flipped, over all files in turn.
const FLIP_COUNT: usize = 72;

/// Small, so that the store is on disk and the log was cut.
const BOUNDS: &str = "checkpoint_bytes = 20000";

/// Tests are not optimized, so comparing a page with this is far faster than a loop over its bytes.
const ZEROS: &[u8] = &[0; 4096];

type Everything = Vec<(String, Vec<u8>)>;

/// The expected keys and values, now and at an older revision.
struct Wanted {
    now: Everything,
    revision: i64,
    then: Everything,
}

async fn fill(node: &Node) -> Wanted {
    for number in 0..200 {
        node.put(&format!("a{:03}", number % 120), format!("{number}-{}", "x".repeat(400))).await.expect("a put");
    }
    let revision = node.put("middle", "1").await.expect("a put");
    let then = node.everything(revision, false).await.expect("it is not compacted");
    for number in 0..60 {
        node.put(&format!("b{number:03}"), format!("{number}")).await.expect("a put");
    }
    Wanted { now: node.everything(0, false).await.expect("it serves"), revision, then }
}

/// All files below `folder`, each with the length up to the last byte that is not zero.
fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let bytes = std::fs::read(&path).expect("a file");
            let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1);
            found.push((path, if used == 0 { bytes.len() as u64 } else { used }));
        }
    }
    found.retain(|(_, bytes)| *bytes > 0);
    found.sort();
    found
}

/// Copies a folder without its zeros, which are most of it.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a folder");
    for entry in std::fs::read_dir(from).expect("a folder") {
        let path = entry.expect("an entry").path();
        let target = to.join(path.file_name().expect("it has a name"));
        if path.is_dir() {
            copy(&path, &target);
            continue;
        }
        let bytes = std::fs::read(&path).expect("a file");
        let file = File::create(&target).expect("a file");
        file.set_len(bytes.len() as u64).expect("room");
        for (at, part) in bytes.chunks(ZEROS.len()).enumerate().filter(|(_, part)| !ZEROS.starts_with(part)) {
            file.write_all_at(part, (at * ZEROS.len()) as u64).expect("room");
        }
    }
}

fn flip(path: &Path, offset: u64, bit: u32) {
    let file = File::options().read(true).write(true).open(path).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("within the file");
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).expect("within the file");
}

/// Checks that a node with a flipped bit behaves in one of the allowed ways. `name` is the name of the damaged file.
async fn judge(node: &mut Node, wanted: &Wanted, name: &str, what: &str) -> &'static str {
    let refuses = |why: String| {
        let names = why.contains(name) || (name == "identity" && why.contains("identity file"));
        assert!(names || why.contains("`current`") || why.contains("damaged log"), "{what}: does not name it: {why}");
        assert!(why.contains("ut back") || why.contains("ut the file back"), "{what}: what to do? {why}");
    };
    if !node.serves_or_ends().await {
        refuses(node.fails());
        return "refused";
    }
    for (revision, right) in [(wanted.revision, &wanted.then), (0, &wanted.now)] {
        match node.everything(revision, false).await {
            Ok(all) => assert!(all == *right, "{what}: wrong data at revision {revision}: {} keys", all.len()),
            Err(_) => {
                refuses(node.fails());
                return "ended";
            }
        }
    }
    node.kill(); // a graceful stop would wait for our connections, which cannot close while this thread blocks
    "right"
}

#[tokio::test]
async fn a_flipped_bit_is_never_served() {
    let mut cluster = Cluster::started("damage", 1, BOUNDS).await;
    let base = cluster.folder.path().to_owned();
    let node = &mut cluster.nodes[0];
    let wanted = fill(node).await;
    node.stop();
    let whole = node.settings.data.clone();
    let files = files(&whole);
    assert!(files.len() > 8, "{files:?}");
    node.settings.data = base.join("flipped");
    let mut rng = ChaCha8Rng::seed_from_u64(6);
    let mut outcomes = std::collections::BTreeMap::<_, usize>::new();
    let mut flips: Vec<(PathBuf, u64)> = (0..FLIP_COUNT)
        .map(|at| &files[at % files.len()])
        .map(|(path, bytes)| (path.clone(), rng.random_range(0..*bytes)))
        .collect();
    // At these offsets, the lists of tables store the numbers of levels, runs and tables. Undetected damage there can make a store lose
    // most of its keys, or allocate 35 GB.
    let is_list = |path: &Path| path.parent().is_some_and(|folder| folder.join("current").exists());
    let lists = files.iter().filter(|(path, bytes)| is_list(path) && *bytes > 100);
    flips.extend(lists.flat_map(|(path, _)| [10, 11, 12, 99].map(|at| (path.clone(), at))));
    for (path, offset) in flips {
        let bit = rng.random_range(0..8);
        let inner = path.strip_prefix(&whole).expect("it is in the folder");
        let name = inner.file_name().expect("it has a name").to_string_lossy().into_owned();
        let what = format!("bit {bit} of byte {offset} of {}", inner.display());
        drop(std::fs::remove_dir_all(&node.settings.data)); // it does not exist in the first round
        copy(&whole, &node.settings.data);
        flip(&node.settings.data.join(inner), offset, bit);
        node.start();
        *outcomes.entry(judge(node, &wanted, &name, &what).await).or_default() += 1;
    }
    eprintln!("{outcomes:?}");
    assert!(outcomes["refused"] > 5 && outcomes["right"] > 5, "{outcomes:?}");
}

#[tokio::test]
async fn a_flipped_bit_at_the_end_of_the_log_of_one_of_three_nodes_loses_nothing() {
    let mut cluster = Cluster::started("damaged-end", 3, "").await;
    let mut wanted = Vec::new();
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    for round in 0..6 {
        for number in 0..4 {
            let key = format!("k{round}-{number}");
            cluster.nodes[number % 3].put(&key, "1").await.expect("a put");
            wanted.push(key);
        }
        let node = &mut cluster.nodes[round % 3];
        node.kill();
        let (segment, bytes) = files(&node.settings.data.join("log"))
            .into_iter()
            .filter(|(path, _)| path.extension().is_some())
            .max_by_key(|(_, used)| *used % (1 << 26))
            .expect("a segment");
        flip(&segment, rng.random_range(bytes.saturating_sub(1536)..bytes), rng.random_range(0..8));
        node.start();
        for node in &mut cluster.nodes {
            node.serves().await;
            assert_eq!(node.keys().await, wanted, "round {round}, node {}", node.id);
        }
    }
}

/// Flips a bit of the first batch of a log's newest segment, which was synced long ago.
fn flip_within(log: &Path) {
    let is_used = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "wal") && std::fs::read(path).expect("a file")[0] != 0
    };
    let segment = files(log).into_iter().map(|(path, _)| path).filter(is_used).max().expect("a segment");
    flip(&segment, SECTOR_BYTES as u64 + 20, 3);
}

#[tokio::test]
async fn a_node_sets_a_damaged_folder_aside_and_copies_from_the_others() {
    let mut cluster = Cluster::started("repaired", 3, BOUNDS).await;
    fill(&cluster.nodes[0]).await;
    quorate(&cluster.nodes[0], &["keyspace", "create", "orders", "--prefix", "/orders/"]);
    let wanted = quorate(&cluster.nodes[0], &["get", "--prefix", "a"]);
    quorate(&cluster.nodes[0], &["put", "/orders/1", &"x".repeat(9_000)]);
    for (damaged, says) in [("log", "the data folder is damaged"), ("keyspaces/1/log", "a new copy of keyspace orders")]
    {
        let node = &mut cluster.nodes[2];
        node.stop();
        flip_within(&node.settings.data.join(damaged));
        node.start();
        until(says, || {
            run(node, &["get", "/orders/1", "--timeout", "1s"]); // a sleeping keyspace is not opened
            node.said().contains(says).then_some(())
        });
        node.serves().await;
        until("it has all again", || (run(node, &["get", "/orders/1"]).1.contains("xxx")).then_some(()));
        assert!(quorate(node, &["get", "--prefix", "a"]) == wanted, "after damage to {damaged}");
    }
    let data = &cluster.nodes[2].settings.data;
    let aside =
        std::fs::read_dir(data).expect("its folder").filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    assert_eq!(aside.filter(|name| name.starts_with("damaged-")).count(), 1);
    let keyspaces = std::fs::read_dir(data.join("keyspaces")).expect("its folder");
    let mut names = keyspaces.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    assert!(names.any(|name| name.starts_with("1.damaged-")), "what was damaged is kept");

    // If no other node can supply the data, the node changes nothing.
    let (first, others) = cluster.nodes.split_at_mut(1);
    others.iter_mut().for_each(Node::kill);
    first[0].kill();
    let log = first[0].settings.data.join("log");
    flip_within(&log);
    first[0].start();
    assert!(!first[0].serves_or_ends().await);
    let why = first[0].fails();
    assert!(why.contains("damaged log") && log.exists(), "{why}");
}

/// Changes a value in the store of a stopped node, as faulty RAM might: all checksums stay valid.
pub fn alter(folder: &Path, key: &str) {
    let store = Store::open(folder.join("store"), &StoreOptions::default()).expect("the node has stopped");
    let mut table = store.table("kv").expect("it is there");
    let (index, beside) = table.recovered().expect("there was a checkpoint");
    let at = Bytes::from(format!("c{key}")); // the prefix of current versions
    let mut record = table.get(&at).expect("it is in the store").to_vec();
    *record.last_mut().expect("it has a value") ^= 1;
    table.insert(at, record.into());
    table.checkpoint(index, beside);
    until("it is on the disk", || (table.checkpoints_waiting() == 0).then_some(()));
}

#[tokio::test]
async fn a_member_whose_data_differs_from_the_majority_gets_a_new_copy() {
    let bounds = format!("{BOUNDS}\ncompare_ms = 1000");
    let mut cluster = Cluster::started("differs", 3, &bounds).await;
    // Use consensus, because a member of a chain gets a new copy after a stop anyway.
    quorate(&cluster.nodes[0], &["keyspace", "create", "k", "--prefix", "/k/", "--replication", "consensus"]);
    for number in 0..60 {
        quorate(&cluster.nodes[0], &["put", &format!("/k/{number}"), &"x".repeat(1_000)]);
    }
    let right = quorate(&cluster.nodes[0], &["get", "/k/1"]);
    let node = &mut cluster.nodes[2];
    node.stop();
    alter(&node.settings.data.join("keyspaces/1"), "/k/1");
    node.start();
    until("it finds that it differs", || {
        run(node, &["put", "/k/awake", "1", "--timeout", "1s"]);
        node.said().contains("differs from what a majority of the members holds").then_some(())
    });
    until("it holds what the others do", || {
        (run(node, &["get", "/k/1", "--serializable"]) == (true, right.clone())).then_some(())
    });
}

#[tokio::test]
async fn writes_are_refused_if_no_majority_has_the_same_data() {
    let bounds = format!("{BOUNDS}\ncompare_ms = 1000");
    let mut cluster = Cluster::started("divided", 2, &bounds).await;
    fill(&cluster.nodes[0]).await;
    cluster.nodes.iter_mut().for_each(Node::stop);
    alter(&cluster.nodes[1].settings.data, "a001");
    cluster.nodes.iter_mut().for_each(Node::start);
    until("the alarm is raised", || run(&cluster.nodes[0], &["put", "b", "1"]).1.contains("corrupt").then_some(()));
    quorate(&cluster.nodes[0], &["get", "a001"]);
}
