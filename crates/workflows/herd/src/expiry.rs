//! The head of a shard removes executions and operations some time after their end, and programs that no execution needs.
//!
//! The executions of one program that ended in the same way are listed by the time of their end, and mostly have one retention. So a
//! round stops at the first one that is kept.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_kv::{Comparison, KeyValue, Range, Revision};

use crate::layout::{self, AgeClass, Id};
use crate::outbox::Outbox;
use crate::outcomes::ENDS;
use crate::policies::{Known, Policies};
use crate::records::Records;
use crate::store::{Shard, Shards, delete, delete_all, is_at, written};
use crate::time::{Instant, sleep};
use crate::timekeeper::Timekeeper;
use crate::{Cluster, Error, Record, operations};

/// How long an express execution is kept, at most. It has no history that anybody can read, but its parent may wait for it.
const EXPRESS_RETENTION: Duration = Duration::from_secs(600);
/// A start by a trigger, a schedule or a task may come again, and must then find its execution. So no policy of a machine removes that
/// one sooner than this, the longest time for which SQS hides a message.
const REPEATABLE_RETENTION_MIN: Duration = Duration::from_secs(12 * 3_600);
/// The shortest and the longest time between two rounds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Within those, the pause is this many times as long as the round before it.
const REST_FACTOR: u32 = 20;
/// How many keys are read, and executions removed, at once.
const AT_ONCE: usize = 64;

/// What has become of an execution that was to be removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// It does not exist.
    Gone,
    /// It has something left to do, or has just changed.
    Kept,
}

/// Removes executions that have ended.
pub struct Expiry {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) records: Arc<Records>,
    pub(crate) policies: Arc<Policies>,
    pub(crate) outbox: Arc<Outbox>,
    /// How long an execution is kept after its end, unless the cluster says otherwise.
    pub(crate) retention: Duration,
}

impl Expiry {
    pub(crate) async fn expire_regularly(&self, shard: &Shard) {
        let mut took = Duration::ZERO;
        loop {
            let rested = Instant::now();
            // A retention may become shorter meanwhile.
            let interval = || {
                (self.shortest(&self.policies.last().unwrap_or_default()) / 2)
                    .max(took * REST_FACTOR)
                    .clamp(INTERVAL_MIN, INTERVAL_MAX)
            };
            while rested.elapsed() < interval() {
                sleep(INTERVAL_MIN).await;
            }
            let begun = Instant::now();
            if let Err(error) = self.expire(shard).await {
                tracing::debug!("old executions stay until the next round: {error}");
            }
            took = begun.elapsed();
        }
    }

    fn retention(&self) -> Duration {
        self.cluster.retention().unwrap_or(self.retention)
    }

    fn shortest(&self, policies: &Known) -> Duration {
        let own = policies.retentions.values().flat_map(|retention| ENDS.map(|end| retention.after(end)));
        own.flatten().fold(self.retention(), Duration::min)
    }

    fn retention_of(&self, record: &Record, policies: &Known) -> Duration {
        // The state machine of a map run's child is `MACHINE/LABEL`.
        let machine_arn = record.execution.started_with().machine_arn.split('/').next().unwrap_or_default();
        let after =
            |end| policies.retentions.get(machine_arn).and_then(|own| own.after(end)).unwrap_or(self.retention());
        let kept = match record.map_run_arn {
            // A redrive of its parent may need it, however that one ends.
            Some(_) => ENDS.map(after).into_iter().fold(Duration::ZERO, Duration::max),
            None if record.note.is_some() => {
                after(record.execution.status()).max(REPEATABLE_RETENTION_MIN.min(self.retention()))
            }
            None => after(record.execution.status()),
        };
        if record.is_express { kept.min(EXPRESS_RETENTION) } else { kept }
    }

    pub(crate) async fn expire(&self, shard: &Shard) -> Result<(), Error> {
        let before = |kept: Duration| self.time.now().saturating_sub(kept.as_millis() as u64);
        // An outdated policy could remove what is to be kept.
        let (retention, policies) = (self.retention(), self.policies.refresh().await?);
        let shortest = self.shortest(&policies);
        let is_due = |record: &Record| {
            let stopped = record.execution.describe_briefly().stopped;
            stopped.is_some_and(|stopped| stopped < before(self.retention_of(record, &policies)))
        };
        let mut programs = layout::programs();
        loop {
            let found = shard.range(Range { keys_only: true, limit: 1, ..Range::of(programs.clone()) }).await?;
            let Some(KeyValue { key, .. }) = found.into_iter().next() else { break };
            let program = Id::at_end(&key);
            for class in AgeClass::FINISHED {
                let kept = if class == AgeClass::Express { shortest.min(EXPRESS_RETENTION) } else { shortest };
                let (mut span, mut count) = (layout::usages_before(program, class, before(kept)), 1);
                while let old @ [.., last] = &shard.first(span.clone(), count).await?[..] {
                    let removals = old.iter().map(|usage| self.remove(Id::at_end(&usage.key), &is_due));
                    if try_join_all(removals).await?.contains(&Removal::Kept) {
                        break;
                    }
                    (span, count) = (layout::after(&last.key, &span), AT_ONCE);
                }
            }
            if shard.first(layout::usages(program), 1).await?.is_empty() {
                let is_unused = written(layout::usages(program), Comparison::Equal, Revision(0));
                shard.write(vec![is_unused], vec![delete(key.clone())]).await?;
            }
            programs = layout::after(&key, &programs);
        }
        while let old @ [_, ..] = &shard.first(layout::finished_before(before(retention)), AT_ONCE).await?[..] {
            let conditions = old.iter().map(|kv| is_at(&kv.key, kv.mod_revision)).collect();
            shard.write(conditions, old.iter().flat_map(|kv| operations::forget(kv.key.clone())).collect()).await?;
        }
        self.outbox.drop_old(shard).await
    }

    /// Removes an execution now, if it has ended and has nothing left to do.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn forget(&self, arn: &str) -> Result<Removal, Error> {
        self.remove(Id::of(arn), &|_| true).await
    }

    /// Removes a finished execution at one revision, so not after a redrive that this has not seen.
    async fn remove(&self, id: Id, is_due: &(dyn Fn(&Record) -> bool + Sync)) -> Result<Removal, Error> {
        let Some(record) = self.records.load_briefly(id).await? else { return Ok(Removal::Gone) };
        let indexed = record.indexed();
        if indexed.agenda.is_some() || !is_due(&record) {
            return Ok(Removal::Kept);
        }
        assert!(record.has_ended(), "an execution that runs has an agenda, so it is never removed");
        let mut writes = record.summary_deletes(&indexed);
        writes.extend([delete(layout::record(id)), delete_all(layout::pages(id)), delete(indexed.usage)]);
        let has_spool = !indexed.map_runs.is_empty() || record.execution.build().is_some();
        writes.extend(has_spool.then(|| delete_all(layout::spool(id))));
        writes.push(delete_all(layout::parts(id)));
        writes.extend(indexed.map_runs.iter().map(|arn| delete(layout::map_run(arn))));
        let written =
            self.shards.at(record.shard).write(vec![is_at(&layout::record(id), record.revision)], writes).await?;
        Ok(if written.is_some() { Removal::Gone } else { Removal::Kept })
    }
}
