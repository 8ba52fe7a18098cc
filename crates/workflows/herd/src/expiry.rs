//! The head of a shard removes executions and operations some time after their end, and programs that no execution needs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_kv::{Comparison, KeyValue, Range, Revision};

use crate::layout::{self, AgeClass, Id};
use crate::records::Records;
use crate::store::{Shard, Shards, delete, delete_all, is_at, written};
use crate::time::sleep;
use crate::timekeeper::Timekeeper;
use crate::{Cluster, Error, operations};

/// How long an express execution is kept, at most. It has no history that anybody can read, but its parent may wait for it.
const EXPRESS_RETENTION: Duration = Duration::from_secs(600);
/// The shortest and the longest time between two rounds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// How many keys are read, and executions removed, at once.
const AT_ONCE: usize = 64;

/// Removes executions that have ended.
pub struct Expiry {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) records: Arc<Records>,
    /// How long an execution is kept after its end, unless the cluster says otherwise.
    pub(crate) retention: Duration,
}

impl Expiry {
    pub(crate) async fn expire_regularly(&self, shard: &Shard) {
        loop {
            sleep((self.retention() / 2).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
            if let Err(error) = self.expire(shard).await {
                tracing::debug!("old executions stay until the next round: {error}");
            }
        }
    }

    fn retention(&self) -> Duration {
        self.cluster.retention().unwrap_or(self.retention)
    }

    pub(crate) async fn expire(&self, shard: &Shard) -> Result<(), Error> {
        let before = |kept: Duration| self.time.now().saturating_sub(kept.as_millis() as u64);
        let retention = self.retention();
        let limits = [(AgeClass::Standard, retention), (AgeClass::Express, retention.min(EXPRESS_RETENTION))];
        let mut programs = layout::programs();
        loop {
            let found = shard.range(Range { keys_only: true, limit: 1, ..Range::of(programs.clone()) }).await?;
            let Some(KeyValue { key, .. }) = found.into_iter().next() else { break };
            let program = Id::at_end(&key);
            for (class, kept) in limits {
                let mut span = layout::usages_before(program, class, before(kept));
                while let old @ [.., last] = &shard.first(span.clone(), AT_ONCE).await?[..] {
                    try_join_all(old.iter().map(|usage| self.remove(Id::at_end(&usage.key), Some(usage)))).await?;
                    span = layout::after(&last.key, &span);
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
        Ok(())
    }

    /// Removes an execution now, if it has ended and has nothing left to do.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn forget(&self, arn: &str) -> Result<(), Error> {
        self.remove(Id::of(arn), None).await
    }

    /// Removes a finished execution at one revision. With `usage`, only if it has not been redriven since that key was read.
    async fn remove(&self, id: Id, usage: Option<&KeyValue>) -> Result<(), Error> {
        let Some(record) = self.records.load_briefly(id).await? else { return Ok(()) };
        let indexed = record.indexed();
        if indexed.agenda.is_some() || usage.is_some_and(|usage| usage.key != indexed.usage) {
            return Ok(());
        }
        assert!(record.has_ended(), "an execution that runs has an agenda, so it is never removed");
        let mut writes = record.summary_deletes(&indexed);
        writes.extend([delete(layout::record(id)), delete_all(layout::pages(id)), delete(indexed.usage)]);
        writes.extend((!indexed.map_runs.is_empty()).then(|| delete_all(layout::spool(id))));
        writes.push(delete_all(layout::parts(id)));
        writes.extend(indexed.map_runs.iter().map(|arn| delete(layout::map_run(arn))));
        self.shards.at(record.shard).write(vec![is_at(&layout::record(id), record.revision)], writes).await.map(drop)
    }
}
