//! Tasks for workers. A poll at any node claims a task with a step, so only one poll gets it.
//!
//! The node may die between that step and its answer. So a claim is at first *unconfirmed*. The node confirms it shortly after it has
//! answered, unless the worker has finished by then. A claim that stays unconfirmed is released, and the task is offered again with the
//! same token and operation id. Its worker may have begun it, so its operation is in doubt from then on.

use std::sync::Arc;
use std::time::Duration;

use quorate_states_language::execution::{ActivityTask, CodeTask, Input, Outage, Refusal, Step, TaskId};
use quorate_states_language::time::Millis;
use tokio::sync::oneshot;

use crate::board::Board;
use crate::layout::Id;
use crate::placement::Placement;
use crate::pollers::Pollers;
use crate::step::Steps;
use crate::time::{Instant, sleep, timeout};
use crate::{BACKOFF, Cluster, Error, Record};

/// How long after its answer a node confirms a claim.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);
/// How long a claim may stay unconfirmed, in milliseconds.
pub(crate) const UNCONFIRMED_MS_MAX: u64 = 5_000;
/// The same after an outage. It is less than timeouts get back, so that a task which no worker has is offered again before it times out.
const UNCONFIRMED_AFTER_OUTAGE_MS_MAX: u64 = 4_000;
/// Among how many of the first tasks a poll chooses after it has lost one to another node.
pub(crate) const SPREAD: u64 = 32;
/// The digits of a token before the id of its task: the execution's id, and a proof of the same length.
pub(crate) const PREFIX_DIGITS: usize = 2 * Id::DIGITS;

/// A task that a worker has to do.
#[derive(Clone, Debug)]
pub struct Claimed {
    /// What the worker answers with.
    pub token: String,
    /// The task's input, as JSON.
    pub input: String,
    /// The same for all attempts of the task.
    pub operation_id: String,
    /// The `traceparent` for its worker, if its execution is traced.
    pub trace_parent: Option<String>,
    /// Whether it was claimed before, by a worker that never reported on it.
    pub is_redelivered: bool,
    /// For a task of a build, with the time of its execution.
    pub code: Option<(CodeTask, Millis)>,
}

/// The result of a claim. The poll that takes a task signs its receipt.
type Handover = Result<Option<(Claimed, oneshot::Sender<()>)>, Error>;

/// Why a token was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenError {
    /// It is no token.
    Invalid,
    /// Its execution does not exist.
    NoExecution,
    /// Its task has ended.
    TaskGone,
}

/// Hands tasks to workers that poll, and takes their answers.
pub struct Activities {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) board: Arc<Board>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) steps: Arc<Steps>,
    pub(crate) pollers: Arc<Pollers>,
}

impl Activities {
    /// Waits for a task of the activity. Dropping the future loses no task.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn poll(
        self: &Arc<Self>,
        activity_arn: &str,
        worker: Option<String>,
        wait: Duration,
    ) -> Result<Option<Claimed>, Error> {
        let activity = Id::of(activity_arn);
        let _poller = self.pollers.poller(activity, activity_arn, worker.clone());
        let (until, polling) = (Instant::now() + wait, self.board.polling(activity));
        let (mut skip, mut backoff) = (0, BACKOFF);
        loop {
            let Some((id, task)) = polling.take(skip) else {
                if timeout(until.remaining(), polling.arrival.notified()).await.is_none() {
                    return Ok(None);
                }
                continue;
            };
            let (answer, answered) = oneshot::channel();
            tokio::spawn(Arc::clone(self).claim(id, task, worker.clone(), answer));
            match answered.await {
                Ok(Ok(Some((claimed, receipt)))) => {
                    let _ = receipt.send(()); // only a node that stops has nobody waiting for it
                    return Ok(Some(claimed));
                }
                Ok(Ok(None)) => {}
                Ok(Err(_)) | Err(_) => sleep(backoff.next_pause()).await, // other shards may still answer
            }
            if Instant::now() >= until {
                return Ok(None);
            }
            skip = (self.cluster.random() % SPREAD) as usize;
        }
    }

    async fn claim(self: Arc<Self>, id: Id, task: TaskId, worker: Option<String>, answer: oneshot::Sender<Handover>) {
        let claim = move |record: &mut Record, step: &mut Step<'_>| record.claim(task, worker.clone(), step);
        let claimed =
            self.steps.step(id, Arc::new(claim)).await.map(|stepped| stepped.and_then(|(_, claimed)| claimed.ok()));
        self.board.end_claim(self.placement.shard_on_board(id), id, task);
        let is_claimed = matches!(claimed, Ok(Some(_)));
        let (receipt, received) = oneshot::channel();
        // A poll that has left drops the receipt.
        let _ = answer.send(claimed.map(|claimed| claimed.map(|claimed| (claimed, receipt))));
        let is_answered = received.await.is_ok();
        if !is_claimed {
            return;
        }
        if is_answered {
            sleep(CONFIRM_AFTER).await;
        }
        let settle = move |record: &mut Record, step: &mut Step<'_>| {
            record.confirm(task).then_some(()).ok_or(Refusal::TaskGone)?;
            if !is_answered {
                let _ = record.execution.on(Input::Release(task), step); // the task may have timed out
            }
            Ok(())
        };
        let (until, mut backoff) = (Instant::now() + Duration::from_millis(UNCONFIRMED_MS_MAX), BACKOFF);
        while self.steps.step(id, Arc::new(settle)).await.is_err() && Instant::now() < until {
            sleep(backoff.next_pause()).await;
        }
    }

    /// Applies a worker's answer or heartbeat to the task of its token.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn answer(&self, token: &str, input: impl Fn(TaskId) -> Input) -> Result<Result<(), TokenError>, Error> {
        let Some((id, task)) = parts(token) else { return Ok(Err(TokenError::Invalid)) };
        let (input, token) = (input(task), token.to_owned());
        let answer = move |record: &mut Record, step: &mut Step<'_>| {
            if !record.has_token(task, &token) {
                return Err(Refusal::Ended);
            }
            if matches!(input, Input::Heartbeat(_)) && record.can_spare_heartbeat(task, step) {
                return Err(Refusal::Repeated);
            }
            record.execution.on(input.clone(), step).map_err(|_| Refusal::TaskGone)?;
            record.confirm(task);
            Ok(())
        };
        Ok(match self.steps.step(id, Arc::new(answer)).await? {
            Some((_, Ok(()) | Err(Refusal::Repeated))) => Ok(()),
            Some((_, Err(Refusal::TaskGone))) => Err(TokenError::TaskGone),
            _ => Err(TokenError::NoExecution),
        })
    }
}

impl Record {
    /// Makes an unconfirmed claim.
    pub(crate) fn claim(
        &mut self,
        task: TaskId,
        worker: Option<String>,
        step: &mut Step<'_>,
    ) -> Result<Claimed, Refusal> {
        let ActivityTask { input, operation_id, was_claimed, code } =
            self.execution.activity(task).ok_or(Refusal::TaskGone)?;
        if self.holds_back(task, step) {
            return Err(Refusal::TaskGone);
        }
        self.execution.on(Input::Claim { task, worker }, step)?;
        self.unconfirmed.push((task, step.now + UNCONFIRMED_MS_MAX));
        Ok(Claimed {
            token: self.execution.token(task),
            input,
            operation_id,
            trace_parent: self.execution.trace_parent_of(task),
            is_redelivered: was_claimed,
            code: code.map(|code| (code, step.now)),
        })
    }

    /// Compares hashes, so that the time tells nothing of the secret.
    pub(crate) fn has_token(&self, task: TaskId, token: &str) -> bool {
        Id::of(self.execution.token(task)) == Id::of(token)
    }

    /// Whether a heartbeat for this task would neither confirm its claim nor have to move its timer.
    pub(crate) fn can_spare_heartbeat(&self, task: TaskId, step: &Step<'_>) -> bool {
        self.execution.has_slack(task, step.now) && self.unconfirmed.iter().all(|(claimed, _)| *claimed != task)
    }

    /// Returns whether the claim was unconfirmed.
    pub(crate) fn confirm(&mut self, task: TaskId) -> bool {
        self.unconfirmed.extract_if(.., |(known, _)| *known == task).count() > 0
    }

    /// Gives workers and executions the time back that an outage has taken.
    pub(crate) fn make_up_for(&mut self, outage: Outage, step: &mut Step<'_>) {
        for (_, at) in &mut self.unconfirmed {
            *at = outage.postpone(*at, UNCONFIRMED_AFTER_OUTAGE_MS_MAX, step.now);
        }
        let _ = self.execution.on(Input::Outage { outage, task: None }, step); // nothing refuses it
    }

    /// Offers the tasks again whose claims were not confirmed in time.
    pub(crate) fn release_unconfirmed(&mut self, step: &mut Step<'_>) {
        let now = step.now;
        for (task, _) in self.unconfirmed.extract_if(.., |(_, at)| *at <= now) {
            let _ = self.execution.on(Input::Lapse(task), step); // the task may have timed out
        }
    }
}

pub(crate) fn parts(token: &str) -> Option<(Id, TaskId)> {
    let (prefix, task) = token.split_at_checked(PREFIX_DIGITS)?;
    Some((Id::parse(prefix.get(..Id::DIGITS)?)?, task.parse().ok()?))
}
