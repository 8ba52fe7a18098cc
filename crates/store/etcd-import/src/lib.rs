//! Follows a running etcd: loads its snapshot, then applies each change from a watch under the change's own revision.
//!
//! When the operator asks for the cutover:
//!
//! 1. Catch up with a linearizable read, so that the copy has every acknowledged write.
//! 2. Take leases and users from a second snapshot. No watch reports them, and no other call tells password hashes.
//! 3. Compact as far as etcd has, and compare `HashKV`.
//! 4. Catch up again. If a client wrote since step 1, the writers were not stopped, and following goes on.
//!
//! Rejected: following into a running cluster. It would need a command that writes under foreign revisions, and a mode that refuses
//! clients and expires no leases. The price is that the new cluster has one node until others have joined.

mod source;

use std::fs::File;
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::future::LocalBoxFuture;
use quorate_backup::{Snapshot, entry};
use quorate_cluster_client::{Channel, Error, ErrorKind, WatchStream};
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_client::KvClient, maintenance_client::MaintenanceClient};
use quorate_etcd_messages::mvccpb::{self, event::EventType};
use quorate_kv::{EventKind, LeaseId, Revision};
use quorate_node::recovery::{NewCluster, Restored};
use tokio::signal::unix::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use source::STALL_MAX;
pub use source::Source;

/// A cutover takes at least this long, to notice writers that still run.
const QUIET_MIN: Duration = Duration::from_millis(500);
/// A watch that is silent for this long is opened again, since its connection may be dead. A read fails after it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The longest answer of a watch. etcd puts up to 1,000 revisions into one.
const ANSWER_BYTES_MAX: usize = 2 << 30;
const COMPACTED: &str = "etcd compacted changes before they were copied: let it keep more history, and import again";

/// A copy of a running etcd.
pub struct Import<'a> {
    cluster: NewCluster,
    source: Source,
    observer: &'a dyn Observer,
    bumped_to: Option<Revision>,
    /// The last change that was not the deletion of a key with a lease. Leases go on expiring when all clients have stopped.
    last_write: Revision,
}

/// Shows the operator how an import goes.
pub trait Observer {
    /// A download begins. The result is called with the bytes of each part and those that remain, and dropped at the end.
    fn download(&self) -> Box<dyn Fn(u64, u64)>;
    /// A snapshot is being loaded. The result is called for each version of a key, and dropped at the end.
    fn load(&self) -> Box<dyn Fn()>;
    /// Something has happened while the copy is at `revision`.
    fn on_event(&self, revision: Revision, event: Event);
}

/// What happens during an import.
#[derive(Debug)]
pub enum Event {
    /// The copy has caught up, so a cutover would be quick.
    CaughtUp,
    /// The copy has so many keys.
    Progress(u64),
    /// The connection has failed, and is made again.
    Lost(Error),
    /// There was no cutover, because etcd still takes writes.
    StillWritten,
    /// There was no cutover, because etcd did not answer.
    CutoverFailed(Error),
    /// The copy equals etcd.
    Verified {
        /// Up to which both were hashed.
        revision: Revision,
        /// `HashKV` of both.
        hash: u32,
    },
}

impl<'a> Import<'a> {
    /// Downloads a snapshot, and loads it into the new cluster.
    ///
    /// # Errors
    /// When etcd cannot be read, or the new cluster cannot take its data or its users.
    pub fn load(
        mut cluster: NewCluster,
        source: Source,
        observer: &'a dyn Observer,
    ) -> LocalBoxFuture<'a, anyhow::Result<Self>> {
        Box::pin(async move {
            let channel = source.connect().await?;
            let mut snapshot = source.snapshot(channel, observer).await?;
            let bumped_to = cluster.load(&mut snapshot, &observer.load())?;
            cluster.check_users(&snapshot.auth()?)?;
            Ok(Self { cluster, source, observer, bumped_to, last_write: Revision(0) })
        })
    }

    /// Keeps up with etcd, and tries a cutover each time that the signal comes, until one succeeds.
    ///
    /// # Errors
    /// When changes were missed, or the copy differs from etcd.
    pub fn follow(mut self, mut cutover: Signal) -> LocalBoxFuture<'a, anyhow::Result<Restored>> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    failure = self.keep_up() => return Err(failure),
                    _ = cutover.recv() => {}
                }
                match self.cut_over().await {
                    Ok(Some(mut snapshot)) => {
                        self.cluster.store.grant(snapshot.leases(0)?);
                        return self.cluster.finish(snapshot.auth()?);
                    }
                    Ok(None) => self.report(Event::StillWritten),
                    Err(error) => self.report(Event::CutoverFailed(error.downcast()?)),
                }
            }
        })
    }

    /// Follows until something fails for good.
    async fn keep_up(&mut self) -> anyhow::Error {
        loop {
            let Err(error) = self.follow_one_connection().await;
            match error.downcast() {
                Ok(error) => self.report(Event::Lost(error)),
                Err(failure) => return failure,
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_one_connection(&mut self) -> anyhow::Result<std::convert::Infallible> {
        let channel = self.source.connect().await?;
        self.catch_up(&channel).await?;
        self.report(Event::CaughtUp);
        loop {
            self.watch(&channel, Revision(u64::MAX)).await?;
            self.catch_up(&channel).await?;
        }
    }

    /// Returns the last snapshot, or `None` if clients still write. The numbers are the steps at the top of this file.
    async fn cut_over(&mut self) -> anyhow::Result<Option<Snapshot<File>>> {
        let channel = self.source.connect().await?;
        let stopped_at = self.catch_up(&channel).await?; // (1)
        let quiet_until = Instant::now() + QUIET_MIN;

        let mut maintenance = MaintenanceClient::new(channel.clone());
        let mut request = tonic::Request::new(pb::HashKvRequest { revision: 0 });
        request.set_timeout(STALL_MAX);
        let snapshot = self.source.snapshot(channel.clone(), self.observer); // (2)
        let (snapshot, theirs) = tokio::join!(snapshot, maintenance.hash_kv(request));
        let snapshot = snapshot?;
        let theirs = theirs.map_err(Error::of_read)?.into_inner();

        self.catch_up(&channel).await?;
        let revision = revision_of(theirs.header.unwrap_or_default().revision);
        self.cluster.store.advance(Revision(0), revision_of(theirs.compact_revision)); // (3)
        if entry::hash_kv(self.cluster.store.view(), revision, self.bumped_to) != Ok(theirs.hash) {
            bail!(
                "the copy's HashKV differs from etcd's, so nothing was imported: go on with etcd, and compare its members with `etcdctl endpoint hashkv --cluster`"
            );
        }

        sleep_until(quiet_until).await;
        self.catch_up(&channel).await?; // (4)
        if self.last_write > stopped_at {
            return Ok(None);
        }
        self.report(Event::Verified { revision, hash: theirs.hash });
        Ok(Some(snapshot))
    }

    /// Applies every write that etcd has acknowledged, and returns the revision of the last one.
    async fn catch_up(&mut self, channel: &Channel) -> anyhow::Result<Revision> {
        let mut request =
            tonic::Request::new(pb::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() });
        request.set_timeout(SILENCE_MAX);
        let answer = KvClient::new(channel.clone()).range(request).await.map_err(Error::of_read)?;
        let newest = revision_of(answer.into_inner().header.unwrap_or_default().revision);
        ensure!(newest >= self.revision(), "etcd's revision went back, as after a restore: import again");
        if self.revision() < newest {
            self.watch(channel, newest).await?;
        }
        ensure!(self.revision() >= newest, Error::new(ErrorKind::Unknown, "its watch is silent"));
        Ok(newest)
    }

    /// Applies changes until the copy has reached a revision, or the watch is silent.
    async fn watch(&mut self, channel: &Channel, until: Revision) -> anyhow::Result<()> {
        let start_revision = self.next_revision();
        let create =
            pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), start_revision, ..Default::default() };
        let Ok(opened) = timeout(SILENCE_MAX, WatchStream::open(channel.clone(), create, ANSWER_BYTES_MAX)).await
        else {
            return Ok(());
        };
        let mut answers = opened?;
        let mut reported_at = Instant::now();
        while self.revision() < until
            && let Ok(answer) = timeout(SILENCE_MAX, answers.next()).await
        {
            match answer {
                Err(error) if error.compacted_at().is_some() => bail!(COMPACTED),
                answer => self.apply(answer?.events)?,
            }
            if reported_at.elapsed() > REPORT_INTERVAL {
                reported_at = Instant::now();
                self.report(Event::Progress(self.cluster.store.view().keys()));
            }
        }
        Ok(())
    }

    /// Applies the events of one answer, which has whole revisions.
    fn apply(&mut self, events: Vec<mvccpb::Event>) -> anyhow::Result<()> {
        let changed_in = |event: &mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for change in events.chunk_by(|one, next| changed_in(one) == changed_in(next)) {
            // Some releases of etcd silently skip a deletion at the compacted revision.
            ensure!(changed_in(&change[0]) == self.next_revision(), COMPACTED);
            for (index, event) in (0..).zip(change) {
                let kind = if event.r#type() == EventType::Delete { EventKind::Delete } else { EventKind::Put };
                let entry = entry::checked(index, kind, event.kv.clone().unwrap_or_default())?;
                let store = &mut self.cluster.store;
                if kind == EventKind::Put || store.view().get(&entry.kv.key).is_none_or(|old| old.lease == LeaseId(0)) {
                    self.last_write = entry.kv.mod_revision;
                }
                store.push(entry)?;
            }
        }
        Ok(())
    }

    fn revision(&self) -> Revision {
        self.cluster.store.view().revision()
    }

    /// The first revision that the copy lacks, as etcd's messages count.
    fn next_revision(&self) -> i64 {
        self.revision().0.cast_signed() + 1
    }

    fn report(&self, event: Event) {
        self.observer.on_event(self.revision(), event);
    }
}

/// etcd says -1 for a compaction that never happened.
fn revision_of(wire: i64) -> Revision {
    Revision(wire.max(0).cast_unsigned())
}
