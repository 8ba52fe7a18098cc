//! Takes a snapshot of all keyspaces, wherever they are. It has every keyspace that the caller did not leave out, or it fails.
//! Only a scheduled backup goes on without a `local` keyspace that cannot be read: that keyspace is gone with one node, and no person is
//! there to leave it out.
//!
//! Keyspaces are read one after the other, the default one last. It has all leases, so no saved key lacks a lease that was alive. The
//! file is assembled on disk, without a name: its first page says where its last one is, and a slow client then holds no view of a store.

mod export;
mod schedule;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use quorate_backup::{Piece, SavedKeyspace, SavedSettings, SnapshotWriter, check_space};
use quorate_control::swami::{NewKeyspace, Replication, State};
use quorate_kv::Revision;
use quorate_node::metrics::Metrics;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

use crate::cluster::Topology;
use crate::error::{Error, Pending};
use crate::limits::offload;
use crate::peers::{AnswerStream, Peers};
use crate::request::Shard;
pub use quorate_backup::Backup;
pub use schedule::{FailedBackup, ScheduleStatus, SharedSchedule};

/// How many snapshots a node assembles or sends at once. Each takes its size on the disk.
static SNAPSHOTS: Semaphore = Semaphore::const_new(2);
/// How long a snapshot waits for its turn, for the next piece of a keyspace, and for its reader.
pub const STALL_MAX: Duration = Duration::from_secs(120);
const CHUNK_BYTES: u64 = 256 << 10;

/// Why there is no snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The cluster or its default keyspace does not answer.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// Another keyspace does not answer.
    #[error(
        "no snapshot was saved, because keyspace {0} cannot be read ({1}): start its nodes, or leave it out with \
         `quorate snapshot save --without {0}`"
    )]
    Keyspace(String, Error),
    /// A key that moves between shards could be missed.
    #[error("no snapshot was saved, because the shards of keyspace {0} are changing: try again when that is done")]
    Resharding(String),
    /// The file cannot be written.
    #[error(
        "no snapshot was saved, because this node cannot assemble it ({0}): ask another node, or set `staging` in [backup]"
    )]
    Disk(#[from] io::Error),
}

/// A complete snapshot, which is deleted when this is dropped.
#[derive(Debug)]
pub struct SnapshotFile {
    /// The revision of the default keyspace.
    pub revision: Revision,
    /// How many bytes were not read yet.
    pub remaining_bytes: u64,
    /// The names of the keyspaces that were skipped because they could not be read.
    lacking: Vec<String>,
    file: Arc<File>,
    _last_handle: LastHandle,
    _permit: SemaphorePermit<'static>,
}

/// What a snapshot does about a `local` keyspace that cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnreadable {
    Fail,
    Skip,
}

/// Outlives the other handles of a file without a name, and closes it on another thread. Closing the last handle frees all of the file's
/// blocks, and a gateway's thread may have leases to renew.
#[derive(Debug)]
struct LastHandle(Option<File>);

impl Drop for LastHandle {
    fn drop(&mut self) {
        let file = self.0.take();
        let _ = std::thread::Builder::new().spawn(move || drop(file)); // without a thread, it is closed here
    }
}

impl SnapshotFile {
    /// The next bytes of the file.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn read(&mut self) -> Result<Bytes, SnapshotError> {
        let (mut file, mut chunk) = (Arc::clone(&self.file), vec![0; self.remaining_bytes.min(CHUNK_BYTES) as usize]);
        self.remaining_bytes -= chunk.len() as u64;
        Ok(offload(move || file.read_exact(&mut chunk).map(|()| Bytes::from(chunk))).await??)
    }
}

/// Takes snapshots and scheduled backups. Its callers have checked permissions.
#[derive(Clone)]
pub struct Snapshots {
    pub(crate) topology: Arc<Topology>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) metrics: Arc<Metrics>,
    /// See [`Limits::staging`](crate::Limits::staging).
    pub(crate) staging: PathBuf,
    pub(crate) schedule: SharedSchedule,
}

impl Snapshots {
    /// Takes a snapshot, without the keys of the keyspaces with these names.
    pub fn take<'a>(&'a self, without: &'a [String]) -> Pending<'a, SnapshotFile, SnapshotError> {
        self.assemble(without, IfUnreadable::Fail)
    }

    fn assemble<'a>(
        &'a self,
        without: &'a [String],
        unreadable: IfUnreadable,
    ) -> Pending<'a, SnapshotFile, SnapshotError> {
        Box::pin(async move {
            let permit = timeout(STALL_MAX, SNAPSHOTS.acquire()).await.map_err(|_| Error::TooManyRequests)?;
            let permit = permit.expect("it is never closed");
            let is_wanted = |saved: &SavedKeyspace| saved.number == 0 || !without.contains(&saved.wish.name);
            let before = self.topology.newest_state().await?;
            let mut keyspaces = listed(&before);
            keyspaces.iter().filter(|saved| is_wanted(saved)).try_for_each(|saved| check_shard(saved, &before))?;
            let folder = self.staging.clone();
            let file = on_thread(move || tempfile::tempfile_in(folder)).await?;
            let last_handle = LastHandle(Some(file.try_clone()?));
            let mut writer = on_thread(move || SnapshotWriter::new(file)).await?;
            let mut lacking = Vec::new();
            for saved in keyspaces.iter_mut().rev().filter(|saved| is_wanted(saved)) {
                let may_lack = unreadable == IfUnreadable::Skip && saved.wish.replication == Replication::Local;
                // A hashed keyspace may have many shards on the dead node, and each would be waited for.
                if may_lack && before.members(saved.number).iter().all(|node| self.topology.down().contains(node)) {
                    lacking.push(saved.name.clone());
                    continue;
                }
                match self.open(saved).await {
                    Ok(pieces) => {
                        let copied = self.copy(pieces, saved, writer).await;
                        writer = copied.map_err(|error| blame(saved, error))?;
                    }
                    Err(_) if may_lack => lacking.push(saved.name.clone()),
                    Err(error) => return Err(blame(saved, error.into())),
                }
            }
            let after = self.topology.newest_state().await?;
            keyspaces.iter().filter(|saved| is_wanted(saved)).try_for_each(|saved| check_shard(saved, &after))?;
            let revision = keyspaces[0].totals.unwrap_or_default().revision;
            // The thread holds the permit, since it goes on if the client leaves.
            let finish = move || {
                let file = Arc::new(writer.finish(keyspaces, &SavedSettings::of(&after), &after.auth)?);
                Ok(SnapshotFile {
                    revision,
                    remaining_bytes: file.metadata()?.len(),
                    lacking,
                    file,
                    _last_handle: last_handle,
                    _permit: permit,
                })
            };
            Ok(on_thread(finish).await?)
        })
    }

    async fn open(&self, saved: &SavedKeyspace) -> Result<AnswerStream<Piece>, Error> {
        let shard = Shard { number: saved.number, count: saved.wish.shard_count.map_or(0, u32::from) };
        timeout(STALL_MAX, self.export(shard)).await.map_err(|_| Error::TimedOut)?
    }

    /// Writes a keyspace to the file, and notes its totals.
    async fn copy(
        &self,
        mut pieces: AnswerStream<Piece>,
        saved: &mut SavedKeyspace,
        mut writer: SnapshotWriter<File>,
    ) -> Result<SnapshotWriter<File>, SnapshotError> {
        let number = saved.number;
        while saved.totals.is_none() {
            let piece = timeout(STALL_MAX, pieces.next()).await.ok().flatten().ok_or(Error::TimedOut)??;
            if let Piece::End(totals) = piece {
                saved.totals = Some(totals);
            }
            let folder = self.staging.clone();
            writer = offload(move || check_space(&folder, 0).and_then(|()| writer.add(number, piece)).map(|()| writer))
                .await??;
        }
        Ok(writer)
    }
}

/// The keyspaces that may have keys, by number.
fn listed(state: &State) -> Vec<SavedKeyspace> {
    let node_count = |number| state.wanted_copies(number);
    let others = state.keyspaces.iter().filter(|(_, keyspace)| keyspace.is_open).map(|(number, keyspace)| {
        let wish =
            NewKeyspace::new(keyspace.called(), keyspace.prefix.clone(), keyspace.replication, node_count(*number));
        let wish =
            NewKeyspace { shard_count: keyspace.shard.map(|shard| shard.count), quorums: keyspace.quorums, ..wish };
        SavedKeyspace { number: *number, name: keyspace.name.clone(), wish, totals: None }
    });
    let mut default = SavedKeyspace::default_on(node_count(0), None);
    default.wish.replication = state.default_replication();
    std::iter::once(default).chain(others).collect()
}

fn check_shard(saved: &SavedKeyspace, state: &State) -> Result<(), SnapshotError> {
    let count = state.keyspaces.get(&saved.number).and_then(|keyspace| keyspace.shard).map(|shard| shard.count);
    let is_settled = count == saved.wish.shard_count && !state.resharding.contains_key(&saved.wish.name);
    if is_settled { Ok(()) } else { Err(SnapshotError::Resharding(saved.wish.name.clone())) }
}

/// Runs work that may take minutes on a thread for which neither reads nor a stopping node wait.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    std::thread::Builder::new().name("backup".into()).spawn(move || drop(done.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// Names the keyspace in an error of the cluster.
fn blame(saved: &SavedKeyspace, error: SnapshotError) -> SnapshotError {
    match error {
        SnapshotError::Cluster(error) if saved.number > 0 => SnapshotError::Keyspace(saved.wish.name.clone(), error),
        error => error,
    }
}
