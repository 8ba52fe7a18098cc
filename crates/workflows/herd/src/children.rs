//! Starts, stops and awaits the children of an execution. The interpreter's module `children` has the argument.
//!
//! A call that was cancelled, or that an earlier head made, may still reach the child of a map run, which a redrive of the parent runs
//! again. The ids of the parent's calls rise, so the child keeps the largest that it has seen as a *fence*, and ignores smaller ones.

use std::sync::Arc;

use quorate_states_language::execution::{CallFailure, Input, Refusal, Start, Status, Step, TaskId, Version};
use serde_json::{Value, json};

use crate::layout::Id;
use crate::records::Records;
use crate::requests::Replacement;
use crate::step::{Iteration, Steps};
use crate::{Error, Invocation, Launch, Record, Started, Tasks};

/// Carries out the calls that concern a child.
pub(crate) struct Children {
    pub records: Arc<Records>,
    pub steps: Arc<Steps>,
}

impl Children {
    /// Starts the child unless it exists, and waits for its end. With `redrive_token`, a child that did not succeed runs again.
    pub async fn run_iteration(
        &self,
        child: Iteration,
        redrive_token: Option<String>,
    ) -> Result<Result<Value, CallFailure>, Error> {
        let permit = self.steps.background.acquire().await;
        let is_new = matches!(self.steps.start_as(child.launch(), Some(&child)).await?, Started::New(_));
        if !is_new && redrive_token.is_some() {
            let call = child.call;
            let redrive = move |record: &mut Record, step: &mut Step<'_>| {
                if record.fence >= call {
                    return Err(Refusal::TaskGone);
                }
                record.redrive(redrive_token.as_deref(), step)?;
                record.raise_fence(call, step);
                Ok(())
            };
            // The parent may have been redriven under another definition. A child that does not fit that one keeps its own.
            let (id, redrive) = (Id::of(&child.start.arn), Arc::new(redrive));
            if self.steps.replace(id, child.replacement(), redrive.clone()).await?.is_err() {
                self.steps.step(id, redrive).await?;
            }
        }
        drop(permit);
        self.outcome_of(&child.start.arn).await
    }

    /// Makes sure that the child has ended, and that no earlier call of its parent runs it again. Returns its description, unless it was
    /// aborted.
    pub async fn stop_iteration(&self, child: Iteration) -> Result<Value, Error> {
        let call = child.call;
        let stop = move |record: &mut Record, step: &mut Step<'_>| {
            if record.fence >= call {
                return Err(Refusal::TaskGone);
            }
            let _ = record.execution.on(Input::Recall, step); // it may have ended
            record.raise_fence(call, step);
            Ok(())
        };
        let permit = self.steps.background.acquire().await;
        while self.steps.step(Id::of(&child.start.arn), Arc::new(stop)).await?.is_none() {
            self.steps.start_as(Launch { is_stopped: true, ..child.launch() }, Some(&child)).await?;
        }
        drop(permit);
        let record = self.settled(&child.start.arn).await?;
        let record = record.filter(|record| record.execution.status() != Status::Aborted);
        Ok(record.map_or(Value::Null, |record| record.execution.describe().into_result()))
    }

    /// Makes sure that the child of a task has ended, and does not start later. `arn` is what the task's call returned, if it did.
    pub async fn stop_nested(&self, tasks: &dyn Tasks, start: Invocation, arn: Option<String>) -> Result<Value, Error> {
        let permit = self.steps.background.acquire().await;
        let own = tasks.cancel_start(start, arn.clone()).await?;
        let Some(child) = own.as_ref().or(arn.as_ref()) else { return Ok(Value::Null) };
        self.stop(child).await?;
        drop(permit);
        // A task with a fixed name can find an execution that somebody else started, and which may wait for this one.
        if own.is_none() {
            return Ok(Value::Null);
        }
        let status = self.settled(child).await?.map(|record| record.execution.status().name());
        Ok(json!({ "Status": status }))
    }

    pub async fn stop(&self, arn: &str) -> Result<(), Error> {
        self.steps.apply(arn, Input::Recall).await.map(drop)
    }

    /// Waits until an execution has ended, and so have the children that it gave up.
    async fn settled(&self, arn: &str) -> Result<Option<Record>, Error> {
        self.records.until(arn, |record| record.has_ended() && !record.execution.has_children_to_stop()).await
    }

    pub async fn outcome_of(&self, arn: &str) -> Result<Result<Value, CallFailure>, Error> {
        let Some(record) = self.records.ended(arn).await? else {
            let cause = format!("the execution {arn} has expired");
            return Ok(Err(CallFailure::unknown("States.TaskFailed", cause)));
        };
        Ok(Ok(record.execution.describe().into_result()))
    }
}

impl Iteration {
    fn launch(&self) -> Launch {
        let group = Some(self.map_run_arn.clone());
        let (start, program) = (self.start.clone(), Arc::clone(&self.program));
        Launch { start, program, group, note: None, is_stopped: false, signals: Vec::new() }
    }

    fn replacement(&self) -> Replacement {
        let Start { version_arn, alias_arn, role_arn, .. } = self.start.clone();
        Replacement { program: Arc::clone(&self.program), version_arn, alias_arn, role_arn }
    }
}

impl Record {
    fn raise_fence(&mut self, call: TaskId, step: &Step<'_>) {
        if step.version >= Version::SECOND {
            self.fence = call;
        }
    }
}
