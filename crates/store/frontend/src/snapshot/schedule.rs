//! Scheduled backups: a node saves one when the newest at its destination is older than the interval.
//!
//! So restarts do not shift the schedule, and nodes that share a destination need no election. Each waits a little longer than the node
//! before it, and then usually finds that node's backup. Nodes that start together also take turns for their first look, since a backup
//! may be due for all of them. If two nodes save at once, there is one backup more.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use quorate_backup::{Backup, Destination};
use quorate_events::{Kind, Notice};
use quorate_metrics::Page;
use quorate_node::config::BackupConfig;
use quorate_runtime::clock;
use quorate_timing::Backoff;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{IfUnreadable, Snapshots, on_thread};
use crate::error::Pending;
use crate::lock;

/// The pauses after failures.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// Each node waits this part of the interval longer than the one before it, and none more than half of the interval.
const STAGGER_PARTS: u32 = 10;
/// The longest time between the first looks of two nodes.
const FIRST_STAGGER_MAX: Duration = Duration::from_secs(5);

/// How many listings for clients run at once. Each has a thread, which goes on when its client has left.
static LISTINGS: Semaphore = Semaphore::const_new(2);

/// A node's schedule, and how its backups have gone since it started.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleStatus {
    /// The folder, or the bucket with the prefix.
    pub to: String,
    /// The time between two backups.
    pub interval_ms: u64,
    /// How many backups are kept.
    pub keep: usize,
    /// The keyspaces whose keys are left out.
    pub without: Vec<String>,
    /// The newest backup at the destination when the node last looked. Another node may have saved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<Backup>,
    /// Why the last attempt failed, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailedBackup>,
    /// When the node looks again whether a backup is due, in milliseconds since 1970. It is past while the node saves one.
    pub next_ms: u64,
    /// How long the last backup of this node took.
    pub duration_ms: u64,
    /// How many backups this node has saved.
    pub successes: u64,
    /// How many of its attempts have failed.
    pub failures: u64,
}

/// An attempt that failed. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedBackup {
    /// When it failed.
    pub time_ms: u64,
    /// When the first of the attempts failed that have failed in a row.
    pub since_ms: u64,
    /// Why, for people.
    pub reason: String,
}

/// What all gateways of a node know of its schedule. It stays empty if the node has none.
#[derive(Clone, Default)]
pub struct SharedSchedule(Arc<OnceLock<(Destination, Arc<Mutex<ScheduleStatus>>)>>);

struct Schedule {
    snapshots: Snapshots,
    config: BackupConfig,
    destination: Destination,
    interval: Duration,
    begun_s: u64,
    status: Arc<Mutex<ScheduleStatus>>,
}

impl Snapshots {
    /// Saves backups until the node stops, and adds their metrics to the node's. `begun_s` is when the node's data folder was created, in
    /// seconds since 1970. The node removes no backup from before: that may be all that is left of a cluster which lost its disks.
    pub fn back_up_regularly(
        self,
        config: BackupConfig,
        destination: Destination,
        begun_s: u64,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let interval = Duration::from_millis(config.interval_ms);
            let status = Arc::new(Mutex::new(ScheduleStatus::of(&config)));
            self.schedule.0.get_or_init(|| (destination.clone(), Arc::clone(&status)));
            let shown = Arc::clone(&status);
            self.metrics.also(move |page| lock(&shown).put_metrics(page));
            // A node that is starting would only count failures.
            let _ = self.topology.mounts.directory().wait_for(|directory| directory.state.revision > 0).await.map(drop);
            let schedule = Schedule { snapshots: self, config, destination, interval, begun_s, status };
            tokio::time::sleep((interval / STAGGER_PARTS).min(FIRST_STAGGER_MAX) * schedule.turn()).await;
            let mut backoff = RETRY;
            loop {
                let pause = match schedule.back_up_if_due().await {
                    Ok(until_due) => {
                        backoff.reset();
                        lock(&schedule.status).failure = None;
                        until_due
                    }
                    Err(error) => {
                        let to = schedule.config.to.clone().unwrap_or_default();
                        let message =
                            format!("the scheduled backup to {} failed, and will be tried again", to.display());
                        Notice::new(Kind::BackupFailed, message).because(error.to_string()).record();
                        lock(&schedule.status).on_failure(error.to_string());
                        backoff.next_pause().min(interval)
                    }
                };
                lock(&schedule.status).next_ms = clock::wall_ms().saturating_add(pause.as_millis() as u64);
                tokio::time::sleep(pause).await;
            }
        })
    }

    /// How this node's scheduled backups go; `None` if it has no schedule.
    #[must_use]
    pub fn schedule(&self) -> Option<ScheduleStatus> {
        let (_, status) = self.schedule.0.get()?;
        Some(lock(status).clone())
    }

    /// The backups at this node's destination, oldest first.
    ///
    /// # Errors
    /// When the node has no schedule, or the destination fails.
    pub fn list(&self) -> Pending<'_, Vec<Backup>, io::Error> {
        Box::pin(async move {
            let (destination, _) =
                self.schedule.0.get().ok_or_else(|| io::Error::other("it has no `to` in [backup]"))?;
            let destination = destination.clone();
            let permit = LISTINGS.acquire().await.expect("it is never closed");
            on_thread(move || {
                let _permit = permit;
                destination.list()
            })
            .await
        })
    }
}

impl Schedule {
    /// Returns how long to wait until the next look.
    async fn back_up_if_due(&self) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
        let destination = self.destination.clone();
        let backups = on_thread(move || destination.list()).await?;
        let (now, began) = (Duration::from_millis(clock::wall_ms()), Instant::now());
        // A backup from the far future, by a wrong clock, must not stop all others.
        let newest = backups.into_iter().rfind(|backup| backup.time_s <= (now + self.interval).as_secs());
        let due = newest.as_ref().map_or(now, |newest| Duration::from_secs(newest.time_s) + self.period());
        let saved_revision = newest.as_ref().map_or(0, |newest| newest.revision);
        lock(&self.status).newest = newest;
        if due > now {
            return Ok(due - now);
        }
        let snapshot = self.snapshots.assemble(&self.config.without, IfUnreadable::Skip).await?;
        let destination = self.destination.clone();
        let (file, revision) = (Arc::clone(&snapshot.file), snapshot.revision.0);
        if revision < saved_revision {
            // A cluster that lost its data and began again must not displace the backups of that data.
            return Err(format!(
                "the newest backup has revision {saved_revision}, and this cluster only {revision}: restore that backup, or choose \
                 another `to`"
            ).into());
        }
        let lacking_count = snapshot.lacking.len();
        let backup = on_thread(move || destination.store(now.as_secs(), revision, lacking_count, &file)).await?;
        let message = format!("saved the backup {}, of revision {revision} and {} bytes", backup.name, backup.bytes);
        Notice::new(Kind::BackupSaved, message).record();
        if lacking_count > 0 {
            let message = format!("the backup {} lacks keyspace {}", backup.name, snapshot.lacking.join(", "));
            let reason = "the only node of a `local` keyspace did not answer: start that node, or delete the keyspace";
            Notice::new(Kind::BackupIncomplete, message).because(reason).record();
        }
        lock(&self.status).on_success(backup.clone(), began.elapsed());
        let (destination, keep, begun_s) = (self.destination.clone(), self.config.keep.get(), self.begun_s);
        on_thread(move || destination.prune(&backup, keep, begun_s))
            .await
            .map_err(|error| format!("cannot remove old backups: {error}"))?;
        Ok(self.period().saturating_sub(began.elapsed()))
    }

    /// The age of the newest backup at which this node saves one.
    fn period(&self) -> Duration {
        self.interval + self.interval / STAGGER_PARTS * self.turn()
    }

    /// How many nodes this one lets go first.
    fn turn(&self) -> u32 {
        let before = self.snapshots.topology.state().nodes.range(..self.snapshots.topology.me()).count();
        (before as u32).min(STAGGER_PARTS / 2)
    }
}

impl ScheduleStatus {
    fn of(config: &BackupConfig) -> Self {
        Self {
            to: config.to.clone().unwrap_or_default().display().to_string(),
            interval_ms: config.interval_ms,
            keep: config.keep.get(),
            without: config.without.clone(),
            next_ms: clock::wall_ms(),
            ..Self::default()
        }
    }

    fn on_failure(&mut self, reason: String) {
        let time_ms = clock::wall_ms();
        let since_ms = self.failure.as_ref().map_or(time_ms, |earlier| earlier.since_ms);
        self.failure = Some(FailedBackup { time_ms, since_ms, reason });
        self.failures += 1;
    }

    fn on_success(&mut self, backup: Backup, duration: Duration) {
        self.newest = Some(backup);
        self.duration_ms = duration.as_micros().div_ceil(1_000) as u64;
        self.successes += 1;
    }

    fn put_metrics(&self, page: &mut Page) {
        let [interval, duration] = [self.interval_ms, self.duration_ms].map(Duration::from_millis);
        let (time_s, bytes) = self.newest.as_ref().map_or((0, 0), |newest| (newest.time_s, newest.bytes));
        page.gauge(
            "quorate_backup_last_success_timestamp_seconds",
            "When the newest backup at the destination began; 0 if the node has seen none.",
            time_s,
        );
        page.gauge("quorate_backup_last_bytes", "The size of the newest backup.", bytes);
        let lacking = self.newest.as_ref().map_or(0, |newest| newest.lacking_keyspaces);
        page.gauge(
            "quorate_backup_last_lacking_keyspaces",
            "The `local` keyspaces that it lacks, because they could not be read.",
            lacking,
        );
        page.gauge("quorate_backup_last_duration_seconds", "How long this node's last backup took.", duration);
        page.gauge("quorate_backup_interval_seconds", "The configured time between backups.", interval);
        page.counter("quorate_backup_successes_total", "Backups that this node saved.", self.successes);
        page.counter("quorate_backup_failures_total", "Attempts of this node that failed.", self.failures);
    }
}
