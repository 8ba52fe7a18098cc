//! Steps of different executions that are ready at the same moment share one write of their shard. Each step is an inner transaction
//! with its own condition, so it succeeds or fails as it would alone. No step waits for another write: a group is sent as soon as the
//! tasks that can run have had their turn.
//!
//! Rejected: one condition for the whole group, because one busy execution would then make all others repeat their steps.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use quorate_kv::{Compare, Op, OpDone, Revision, Txn};
use tokio::sync::oneshot;

use crate::store::Shard;
use crate::{Error, lock};

/// How many steps share a write.
const STEPS_MAX: usize = 64;
/// A step that writes more than this goes alone, so that a group stays below the largest write of a single step.
const STEP_BYTES_MAX: usize = 16 << 10;

/// The revision of a step, or `None` if its condition did not hold.
type Written = Result<Option<Revision>, Error>;
/// A step, and where its answer goes.
type Waiting = (Txn, oneshot::Sender<Written>);

/// The steps of a shard that are about to be written. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Group(Arc<Mutex<Vec<Waiting>>>);

impl Shard {
    /// Like [`Shard::write`], for the step of one execution. If the future is dropped, the step may still be written.
    pub async fn write_step(&self, condition: Compare, writes: Vec<Op>) -> Written {
        let bytes: usize = writes.iter().map(|op| if let Op::Put(put) = op { put.value.len() } else { 0 }).sum();
        if bytes > STEP_BYTES_MAX {
            return self.write(vec![condition], writes).await;
        }
        let (answer, answered) = oneshot::channel();
        let step = Txn { compare: vec![condition], success: writes, failure: Vec::new() };
        let is_first = {
            let mut group = lock(&self.group.0);
            group.push((step, answer));
            group.len() == 1
        };
        if is_first {
            tokio::spawn(self.clone().flush());
        }
        answered.await.unwrap_or_else(|_| Err(Error::Unknown("the write was cut off".to_owned())))
    }

    async fn flush(self) {
        let mut waiting = std::mem::take(&mut *lock(&self.group.0));
        let mut groups = Vec::new();
        while !waiting.is_empty() {
            groups.push(waiting.split_off(waiting.len().saturating_sub(STEPS_MAX)));
        }
        join_all(groups.into_iter().map(|group| self.write_group(group))).await;
    }

    async fn write_group(&self, group: Vec<(Txn, oneshot::Sender<Written>)>) {
        let (steps, answers): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let outcomes = match self.write_together(&steps).await {
            Some(outcomes) => outcomes,
            None => join_all(steps.into_iter().map(|step| self.write(step.compare, step.success))).await,
        };
        for (answer, outcome) in answers.into_iter().zip(outcomes) {
            let _ = answer.send(outcome); // the step may have been dropped
        }
    }

    /// Returns `None` if nothing was written, and each step has to go alone.
    async fn write_together(&self, steps: &[Txn]) -> Option<Vec<Written>> {
        if steps.len() == 1 {
            return None;
        }
        let together = Txn { success: steps.iter().cloned().map(Op::Txn).collect(), ..Txn::default() };
        match self.txn(together).await {
            Ok((revision, done)) => {
                let has_succeeded = |answer: &OpDone| matches!(answer, OpDone::Txn(inner) if inner.succeeded);
                Some(done.answers.iter().map(|answer| Ok(has_succeeded(answer).then_some(revision))).collect())
            }
            // One step may be the reason. So are two steps of one execution, of which the first was dropped: they write the same key.
            Err(Error::Refused(_)) => None,
            Err(error) => Some(vec![Err(error); steps.len()]),
        }
    }
}
