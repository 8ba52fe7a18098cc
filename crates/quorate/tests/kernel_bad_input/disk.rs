//! A disk that is full. Needs root, to mount a small one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_etcd_messages::etcdserverpb::{PutRequest, kv_client::KvClient};
use quorate_gateway::v1::ChainList;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{Cluster, Node, PATIENCE, run, until};

/// No checkpoint starts before the disk is full, so the log runs out of space first.
const SETTINGS: &str =
    "patience_ms = 2000\nlog_bytes = 4294967296\ncheckpoint_bytes = 1073741824\nmemory_bytes = 4294967296";
/// Less than a third of `checkpoint_bytes`, after which a small store makes its first checkpoint.
const SMALL_MEBIBYTES: usize = 150;
/// The number of concurrent writers; each puts `VALUE_BYTES`. Together they stay below the head's limit of uncommitted bytes, so the head
/// refuses only after puts have timed out without a commit. That limit is not a multiple of the size of a put.
const WRITER_COUNT: usize = 40;
const VALUE_BYTES: usize = 256 << 10;
const PUT_COUNT_MAX: usize = 4_000;
/// A writer's pause before it retries at a node that did not answer.
const PAUSE: Duration = Duration::from_millis(200);

/// A file system in memory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a disk of `mebibytes` at `path`. Returns `None` if this user may not mount.
    fn mount(path: &Path, mebibytes: usize) -> Option<Self> {
        std::fs::create_dir(path).expect("a folder");
        mount(&["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"], path).then(|| Self(path.to_owned()))
    }

    fn grow(&self, mebibytes: usize) {
        assert!(mount(&["-o", &format!("remount,size={mebibytes}m")], &self.0), "it can be mounted again");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: nodes that still use the disk are killed later, and it disappears with the last one.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn mount(options: &[&str], path: &Path) -> bool {
    Command::new("mount").args(options).arg(path).output().is_ok_and(|output| output.status.success())
}

/// The outcomes of the puts that were not refused.
#[derive(Default)]
struct Puts {
    acknowledged: BTreeSet<String>,
    unknown: BTreeSet<String>,
}

/// Puts until the put of any writer is refused for lack of space.
async fn put_until_refused(mut kv: KvClient<Channel>, next: Arc<AtomicUsize>, refused: Arc<AtomicBool>) -> Puts {
    let mut puts = Puts::default();
    while !refused.load(Ordering::Relaxed) {
        let number = next.fetch_add(1, Ordering::Relaxed);
        assert!(number < PUT_COUNT_MAX, "the disk is never full");
        let key = format!("k{number:04}");
        let value = vec![b'x'; VALUE_BYTES].into();
        let put = PutRequest { key: key.clone().into(), value, ..PutRequest::default() };
        match kv.put(put).await {
            Ok(_) => drop(puts.acknowledged.insert(key)),
            Err(status) if status.code() == Code::ResourceExhausted => refused.store(true, Ordering::Relaxed),
            // The connection may break because the node restarts.
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown) => {
                puts.unknown.insert(key);
                tokio::time::sleep(PAUSE).await;
            }
            Err(status) => panic!("neither done nor refused nor unknown: {status}"),
        }
    }
    puts
}

/// Runs many writers against one node until the node refuses a put.
async fn fill(through: &Node) -> Puts {
    let (next, refused) = (Arc::default(), Arc::default());
    let mut writers = JoinSet::new();
    for _ in 0..WRITER_COUNT {
        writers.spawn(put_until_refused(through.kv().await, Arc::clone(&next), Arc::clone(&refused)));
    }
    let mut all = Puts::default();
    for puts in writers.join_all().await {
        all.acknowledged.extend(puts.acknowledged);
        all.unknown.extend(puts.unknown);
    }
    all
}

/// Waits until a node serves reads. The node may have restarted, if the disk filled between its check for space and its write.
async fn reads_on(node: &Node) {
    let ended = Instant::now() + PATIENCE;
    while let Err(status) = node.everything(0, false).await {
        assert!(Instant::now() < ended, "node {} does not read on: {status}", node.id);
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asserts that the node has every acknowledged key and no refused key.
async fn has(node: &Node, puts: &Puts) {
    let keys: BTreeSet<_> = node.keys().await.into_iter().filter(|key| key.starts_with('k')).collect();
    let lost: Vec<_> = puts.acknowledged.difference(&keys).collect();
    assert!(lost.is_empty(), "node {} lost {lost:?}", node.id);
    let made_up: Vec<_> = keys.iter().filter(|key| !puts.acknowledged.contains(*key)).collect();
    assert!(made_up.iter().all(|key| puts.unknown.contains(*key)), "node {} has {made_up:?}", node.id);
}

/// The head according to `asked`. On a busy machine, the head may have changed.
fn head(asked: &Node) -> Option<u32> {
    let page = asked.page("/v1/chains")?;
    let list: ChainList = serde_json::from_str(page.split_once("\r\n\r\n")?.1).ok()?;
    Some(list.chains.first()?.members.first()?.node)
}

/// Waits until the head refuses writes because the disk of node `full` is full, or until that node is the head itself.
fn refuses_for(nodes: &[Node], full: u32) {
    until("the head refuses for the one whose disk is full", || {
        let is_crowded = nodes.iter().any(|node| node.counter("quorate_chain_crowded") == 1);
        (is_crowded || nodes.iter().any(|node| head(node) == Some(full))).then_some(())
    });
}

/// Fills the disk of each member in turn, in a chain that needs them all. The head refuses writes, whether its own disk or another member's is full. No node exits, reads
/// continue, and writes resume when the disk grows.
#[tokio::test]
async fn a_full_disk_stops_writes_until_it_has_room_and_ends_no_node() {
    for at in 0..3 {
        let mut cluster = Cluster::new("full", 3, SETTINGS);
        let Some(disk) = SmallDisk::mount(&cluster.folder.path().join("small"), SMALL_MEBIBYTES) else {
            eprintln!("not checked: only root may mount a small disk");
            return;
        };
        cluster.nodes[at].settings.data = disk.0.join("data");
        for node in &mut cluster.nodes {
            node.start();
        }
        for node in &mut cluster.nodes {
            node.serves().await;
        }
        until("the chain keeps all members", || run(&cluster.nodes[0], &["chain", "copies", "3"]).0.then_some(()));
        let puts = fill(&cluster.nodes[0]).await;
        assert!(puts.acknowledged.len() > 100, "{} were acknowledged", puts.acknowledged.len());
        cluster.nodes[at].says("the log has no room");
        if at > 0 {
            refuses_for(&cluster.nodes, at as u32 + 1);
        }
        for node in &mut cluster.nodes {
            assert!(node.runs(), "node {} ended while the disk of node {} was full: {}", node.id, at + 1, node.said());
        }
        has(&cluster.nodes[at], &puts).await;

        disk.grow(1_000);
        let ended = Instant::now() + PATIENCE;
        while let Err(status) = cluster.nodes[0].put("after", "1").await {
            assert!(Instant::now() < ended, "puts do not go on: {status}");
        }
        until("nobody refuses any more", || {
            cluster.nodes.iter().all(|node| node.counter("quorate_chain_crowded") == 0).then_some(())
        });
        for node in &mut cluster.nodes {
            assert!(node.runs(), "node {} ended: {}", node.id, node.said());
            has(node, &puts).await;
        }
        drop(cluster);
        drop(disk);
    }
}

/// Checkpoints run throughout, so the store runs out of space before the log does.
#[tokio::test]
async fn a_lone_node_with_a_full_store_serves_reads_and_resumes_writes_when_there_is_space() {
    let mut cluster = Cluster::new("lone", 1, "patience_ms = 2000");
    let Some(disk) = SmallDisk::mount(&cluster.folder.path().join("small"), SMALL_MEBIBYTES) else {
        eprintln!("not checked: only root may mount a small disk");
        return;
    };
    let node = &mut cluster.nodes[0];
    node.settings.data = disk.0.join("data");
    node.start();
    node.serves().await;
    let puts = fill(node).await;
    assert!(node.runs(), "it ended: {}", node.said());
    reads_on(node).await;
    has(node, &puts).await;

    disk.grow(1_000);
    let ended = Instant::now() + PATIENCE;
    while let Err(status) = node.put("after", "1").await {
        assert!(Instant::now() < ended, "puts do not go on: {status}");
    }
    assert!(node.runs(), "it ended: {}", node.said());
    has(node, &puts).await;
    drop(cluster);
    drop(disk);
}
