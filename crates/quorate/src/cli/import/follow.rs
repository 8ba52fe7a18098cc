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

use std::fs::File;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::{StreamExt as _, stream};
use quorate_backup::{Checksum, Snapshot, entry};
use quorate_etcd::convert;
use quorate_etcd_messages::etcdserverpb::{
    self as pb, kv_client::KvClient, maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use quorate_etcd_messages::mvccpb::{self, event::EventType};
use quorate_frontend::snapshot::STALL_MAX;
use quorate_kv::{EventKind, LeaseId, Revision};
use quorate_node::recovery::{NewCluster, Restored};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Status;

use crate::cli::channel::Channel;
use crate::cli::credentials::Credentials;
use crate::cli::snapshot::{download, versions_counter};
use crate::cli::{Output, mention};

/// A cutover takes at least this long, to notice writers that still run.
const QUIET_MIN: Duration = Duration::from_millis(500);
/// A watch that is silent for this long is opened again, since its connection may be dead. A read fails after it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The longest answer of a watch. etcd puts up to 1,000 revisions into one.
const ANSWER_BYTES_MAX: usize = 2 << 30;
const COMPACTED: &str = "etcd compacted changes before they were copied: let it keep more history, and import again";

/// The etcd to follow. Whatever goes wrong in talking to it is a [`Status`], and worth another try.
pub struct Source {
    pub url: String,
    pub credentials: Credentials,
    /// The folder for its snapshots.
    pub staging: PathBuf,
}

struct Follower {
    cluster: NewCluster,
    source: Source,
    output: Output,
    bumped_to: Option<Revision>,
    /// The last change that was not the deletion of a key with a lease. Leases go on expiring when all clients have stopped.
    last_write: Revision,
}

/// Follows until a cutover succeeds.
pub async fn run(mut cluster: NewCluster, source: Source, output: Output) -> anyhow::Result<Restored> {
    let mut cutover = signal(SignalKind::user_defined1())?;
    let mut snapshot = source.snapshot(source.connect().await?).await?;
    let bumped_to = cluster.load(&mut snapshot, &versions_counter())?;
    cluster.check_users(&snapshot.auth()?)?;
    drop(snapshot);
    let mut follower = Follower { cluster, source, output, bumped_to, last_write: Revision(0) };
    let _ = timeout(Duration::from_millis(1), cutover.recv()).await; // a signal from before the copy was loaded does not count
    if std::io::stdin().is_terminal() {
        std::thread::spawn(|| {
            let lines = std::io::stdin().lines().map_while(Result::ok);
            lines.filter(|line| line.trim() == "cutover").try_for_each(|_| kill_process(getpid(), Signal::USR1))
        });
    }
    loop {
        tokio::select! {
            failure = follower.keep_up() => return Err(failure),
            _ = cutover.recv() => {}
        }
        match follower.cut_over().await {
            Ok(Some(mut snapshot)) => {
                follower.cluster.store.grant(snapshot.leases(0)?);
                return follower.cluster.finish(snapshot.auth()?);
            }
            Ok(None) => follower.say("refused", "no cutover, because etcd still takes writes: stop all of its writers"),
            Err(error) => follower.say("refused", &format!("no cutover: {}", error.downcast::<Status>()?.message())),
        }
    }
}

impl Follower {
    /// Follows until something fails for good.
    async fn keep_up(&mut self) -> anyhow::Error {
        loop {
            match self.follow_one_connection().await.map_err(anyhow::Error::downcast::<Status>) {
                Err(Err(failure)) => return failure,
                Err(Ok(status)) => {
                    self.say("reconnecting", &format!("lost etcd, and trying again: {}", status.message()))
                }
                Ok(()) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_one_connection(&mut self) -> anyhow::Result<()> {
        let channel = self.source.connect().await?;
        self.catch_up(&channel).await?;
        let pid = std::process::id();
        self.say(
            "following",
            &format!("caught up. To cut over, stop etcd's writers, then type `cutover` or run `kill -USR1 {pid}`"),
        );
        loop {
            self.watch(&channel, Revision(u64::MAX)).await?;
            self.catch_up(&channel).await?;
        }
    }

    /// Returns the last snapshot, or `None` if clients still write.
    async fn cut_over(&mut self) -> anyhow::Result<Option<Snapshot<File>>> {
        let channel = self.source.connect().await?;
        let (stopped_at, quiet_until) = (self.catch_up(&channel).await?, Instant::now() + QUIET_MIN);
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let mut request = tonic::Request::new(pb::HashKvRequest { revision: 0 });
        request.set_timeout(STALL_MAX);
        let (snapshot, theirs) = tokio::join!(self.source.snapshot(channel.clone()), maintenance.hash_kv(request));
        let (snapshot, theirs) = (snapshot?, theirs?.into_inner());
        self.catch_up(&channel).await?;
        let revision = convert::revision(theirs.header.unwrap_or_default().revision);
        self.cluster.store.advance(Revision(0), convert::revision(theirs.compact_revision.max(0)));
        if entry::hash_kv(self.cluster.store.view(), revision, self.bumped_to) != Ok(theirs.hash) {
            bail!(
                "the copy's HashKV differs from etcd's, so nothing was imported: go on with etcd, and compare its members with `etcdctl endpoint hashkv --cluster`"
            );
        }
        sleep_until(quiet_until).await;
        self.catch_up(&channel).await?;
        if self.last_write > stopped_at {
            return Ok(None);
        }
        self.say(
            "verified",
            &format!(
                "HashKV at revision {} is {}, here and in etcd. Stop etcd: later writes to it are not copied",
                revision.0, theirs.hash
            ),
        );
        Ok(Some(snapshot))
    }

    /// Applies every write that etcd has acknowledged, and returns the revision of the last one.
    async fn catch_up(&mut self, channel: &Channel) -> anyhow::Result<Revision> {
        let mut request =
            tonic::Request::new(pb::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() });
        request.set_timeout(SILENCE_MAX);
        let header = KvClient::new(channel.clone()).range(request).await?.into_inner().header;
        let newest = convert::revision(header.unwrap_or_default().revision);
        ensure!(newest >= self.revision(), "etcd's revision went back, as after a restore: import again");
        if self.revision() < newest {
            self.watch(channel, newest).await?;
        }
        ensure!(self.revision() >= newest, Status::unavailable("its watch is silent"));
        Ok(newest)
    }

    /// Applies changes until the copy has reached a revision, or the watch is silent.
    async fn watch(&mut self, channel: &Channel, until: Revision) -> anyhow::Result<()> {
        let start_revision = convert::wire(self.revision().0 + 1);
        let create =
            pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), start_revision, ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let Ok(opened) = timeout(SILENCE_MAX, client.watch(stream::iter([create]).chain(stream::pending()))).await
        else {
            return Ok(());
        };
        let (mut answers, mut reported_at) = (opened?.into_inner(), Instant::now());
        while self.revision() < until
            && let Ok(answer) = timeout(SILENCE_MAX, answers.message()).await
        {
            let answer = answer?.ok_or_else(|| Status::unavailable("it ended the watch"))?;
            ensure!(answer.compact_revision == 0, COMPACTED);
            ensure!(!answer.canceled, Status::unavailable(answer.cancel_reason));
            self.apply(answer.events)?;
            if reported_at.elapsed() > REPORT_INTERVAL {
                reported_at = Instant::now();
                self.say("progress", &format!("{} keys", self.cluster.store.view().keys()));
            }
        }
        Ok(())
    }

    /// Applies the events of one answer, which has whole revisions.
    fn apply(&mut self, events: Vec<mvccpb::Event>) -> anyhow::Result<()> {
        let revision_of = |event: &mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for change in events.chunk_by(|one, next| revision_of(one) == revision_of(next)) {
            // Some releases of etcd silently skip a deletion at the compacted revision.
            ensure!(revision_of(&change[0]) == convert::wire(self.revision().0 + 1), COMPACTED);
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

    fn say(&self, event: &str, text: &str) {
        match self.output {
            Output::Text => mention!("revision {}: {text}", self.revision().0),
            Output::Json => mention!("{}", json!({ "event": event, "revision": self.revision().0, "message": text })),
        }
    }
}

impl Source {
    async fn connect(&self) -> Result<Channel, Status> {
        let channel = Channel::connect(&self.url, &self.credentials).await;
        channel.map_err(|why| Status::unavailable(format!("cannot reach etcd at {}: {why:#}", self.url)))
    }

    async fn snapshot(&self, channel: Channel) -> anyhow::Result<Snapshot<File>> {
        let mut file = tempfile::tempfile_in(&self.staging)
            .with_context(|| format!("cannot write in {}", self.staging.display()))?;
        download(channel, &[], STALL_MAX, &mut file).await?;
        let snapshot = Snapshot::open(file, Checksum::Required)?;
        ensure!(
            snapshot.is_of_etcd(),
            "{} is Quorate, not etcd: move it with `quorate node join`, or restore its snapshot",
            self.url
        );
        Ok(snapshot)
    }
}
