//! The head of a shard gives indexes to the executions that were stored without them.
//!
//! It takes an empty step of each. Like any step, that raises the version of the record, and so moves the summary among the indexed ones.
//! The unindexed summaries are therefore exactly the work that is left, and the next head goes on without being told where. The head keeps
//! looking, since a node that has not heard of the feature level yet, or a restored backup, may bring more.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_kv::Range;
use quorate_model::Feature;

use crate::layout::{self, Id};
use crate::step::Steps;
use crate::store::Shard;
use crate::stream::first_of;
use crate::time::{Instant, sleep};
use crate::{Cluster, Error};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(5);
/// How many executions take their step at once.
const AT_ONCE: usize = 32;
/// After how many failed rounds in a row the head warns, and after how many more again. A change of head fails fewer.
const FAILED_ROUNDS_MAX: usize = 6;
const ROUNDS_BETWEEN_WARNINGS: usize = 720;

/// What one pass over a shard has done.
#[derive(Default)]
pub(crate) struct Round {
    /// How many executions it has indexed.
    pub count: usize,
    /// The last execution whose step has failed, and why.
    pub failure: Option<(Id, Error)>,
}

/// Indexes the executions of a shard that have no indexes.
pub(crate) struct Backfill {
    pub cluster: Arc<dyn Cluster>,
    pub steps: Arc<Steps>,
}

impl Backfill {
    pub async fn backfill_regularly(&self, shard: &Shard) {
        let (index, mut failed_rounds) = (shard.index, 0);
        loop {
            sleep(INTERVAL).await;
            // A shard that cannot be read is no news about its executions.
            let Ok(Round { count, failure }) = self.backfill(shard).await else { continue };
            if count > 0 {
                tracing::info!("indexed {count} executions of shard {index} of the workflows");
            }
            failed_rounds = if failure.is_some() { failed_rounds + 1 } else { 0 };
            if let Some((id, error)) = failure.filter(|_| failed_rounds % ROUNDS_BETWEEN_WARNINGS == FAILED_ROUNDS_MAX)
            {
                tracing::warn!(
                    "executions in shard {index} of the workflows get no indexes, so searches are slower; one is {id}: {error}"
                );
            }
        }
    }

    /// One execution that fails does not keep the others from their indexes.
    pub async fn backfill(&self, shard: &Shard) -> Result<Round, Error> {
        let (mut span, mut round) = (layout::unindexed_summaries(), Round::default());
        if !Feature::ThirdExecutions.is_on(self.cluster.level()) {
            return Ok(round);
        }
        loop {
            let began = Instant::now();
            let some = shard.range(Range { keys_only: true, ..first_of(span.clone(), AT_ONCE) }).await?;
            let Some(last) = some.last() else { return Ok(round) };
            let steps = some.iter().map(|kv| self.steps.step(Id::at_end(&kv.key), Arc::new(|_, _| Ok(()))));
            let outcomes = join_all(steps).await;
            for (kv, stepped) in some.iter().zip(outcomes) {
                match stepped {
                    Ok(stepped) => round.count += usize::from(stepped.is_some()),
                    Err(error) => round.failure = Some((Id::at_end(&kv.key), error)),
                }
            }
            span = layout::after(&last.key, &span);
            // The busier the shard, the longer the pause, so users keep at least half of its time.
            sleep(began.elapsed()).await;
        }
    }
}
