//! The head of a shard gives indexes to the executions that were stored without them.
//!
//! It takes an empty step of each. Like any step, that raises the version of the record, and so moves the summary among the indexed ones.
//! The unindexed summaries are therefore exactly the work that is left, and the next head goes on without being told where. The head keeps
//! looking, since a node that has not heard of the feature level yet, or a restored backup, may bring more.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_kv::Range;

use crate::layout::{self, Id};
use crate::record::THIRD_VERSION_LEVEL;
use crate::store::Shard;
use crate::stream::first_of;
use crate::time::{Instant, sleep};
use crate::{Error, Herd};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(5);
/// How many executions take their step at once.
const AT_ONCE: usize = 32;

impl Herd {
    pub(crate) async fn backfill_regularly(&self, shard: &Shard) {
        loop {
            sleep(INTERVAL).await;
            match self.backfill(shard).await {
                Ok(0) => {}
                Ok(count) => tracing::info!("indexed {count} executions of shard {} of the workflows", shard.index),
                Err(error) => tracing::debug!("executions stay without indexes until the next round: {error}"),
            }
        }
    }

    /// Returns how many executions it has indexed. One that fails does not keep the others from it.
    pub(crate) async fn backfill(&self, shard: &Shard) -> Result<usize, Error> {
        if self.0.cluster.level() < THIRD_VERSION_LEVEL {
            return Ok(0);
        }
        let (mut span, mut count) = (layout::unindexed_summaries(), 0);
        loop {
            let began = Instant::now();
            let some = shard.range(Range { keys_only: true, ..first_of(span.clone(), AT_ONCE) }).await?;
            let Some(last) = some.last() else { return Ok(count) };
            let steps = some.iter().map(|kv| self.step(Id::at_end(&kv.key), Arc::new(|_, _| Ok(()))));
            for stepped in join_all(steps).await {
                match stepped {
                    Ok(stepped) => count += usize::from(stepped.is_some()),
                    Err(error) => tracing::debug!("an execution stays without indexes until the next round: {error}"),
                }
            }
            span = layout::after(&last.key, &span);
            // The busier the shard, the longer the pause, so users keep at least half of its time.
            sleep(began.elapsed()).await;
        }
    }
}
