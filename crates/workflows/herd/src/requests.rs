//! The steps that people and programs ask for by the ARN of an execution.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_model::Feature;
use quorate_states_language::execution::{Input, Needs, Refusal, SKIP, Signal, Step, Version};

use crate::host::offload;
use crate::layout::Id;
use crate::step::{Change, Stepped, Steps};
use crate::{Error, Program, Record};

/// The record after an input, or why the input was refused. `None` without such an execution.
type Applied = Option<Result<Record, Refusal>>;

/// Another definition under which an execution is to go on, with the names that come with it.
#[derive(Clone)]
pub struct Replacement {
    /// What it is to run.
    pub program: Arc<Program>,
    /// The version that has this program.
    pub version_arn: Option<String>,
    /// The alias that has led to that version.
    pub alias_arn: Option<String>,
    /// The role of its state machine.
    pub role_arn: String,
}

impl Steps {
    /// Applies an input. Returns `None` if there is no such execution.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn apply(&self, arn: &str, input: Input) -> Result<Applied, Error> {
        self.change(arn, Arc::new(move |record, step| record.execution.on(input.clone(), step))).await
    }

    /// Puts a signal into the inbox of an execution.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn signal(&self, arn: &str, signal: Signal) -> Result<Applied, Error> {
        self.require(Feature::FourthExecutions, "a signal").await?;
        self.apply(arn, Input::Signal(signal)).await
    }

    /// Redrives an execution, unless its last redrive had this token.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redrive(&self, arn: &str, token: Option<String>) -> Result<Applied, Error> {
        self.change(arn, Arc::new(move |record, step| record.redrive(token.as_deref(), step))).await
    }

    /// The same with the workers of another build.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redrive_with(&self, arn: &str, token: Option<String>, build: String) -> Result<Applied, Error> {
        let redrive = move |record: &mut Record, step: &mut Step<'_>| {
            if !record.has_redrive(token.as_deref()) {
                record.redrive(token.as_deref(), step)?;
                record.execution.move_to(&build);
            }
            Ok(())
        };
        self.change(arn, Arc::new(redrive)).await
    }

    /// The same under another definition. The inner error says why the execution does not fit that one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn mend(
        &self,
        arn: &str,
        token: Option<String>,
        new: Replacement,
    ) -> Result<Result<Applied, String>, Error> {
        let redrive = move |record: &mut Record, step: &mut Step<'_>| {
            if record.has_redrive(token.as_deref()) {
                return Err(Refusal::Repeated);
            }
            record.redrive(token.as_deref(), step)
        };
        Ok(self.replace(Id::of(arn), new, Arc::new(redrive)).await?.map(|stepped| {
            stepped.map(|(record, outcome)| match outcome {
                Ok(()) | Err(Refusal::Repeated) => Ok(record),
                Err(refusal) => Err(refusal),
            })
        }))
    }

    /// Takes a step under another definition, which the execution keeps unless the step is refused.
    pub(crate) async fn replace(
        &self,
        id: Id,
        new: Replacement,
        change: Change<()>,
    ) -> Result<Result<Stepped<()>, String>, Error> {
        let Some(record) = self.records.load_with(id, Needs::Everything).await? else { return Ok(Ok(None)) };
        let old = self.programs.parsed_for(&record).await?;
        let parsed = self.programs.parsed(Arc::clone(&new.program)).await?;
        let (former, later) = (record.program, new.program.stored().0);
        let check = move |record: &Record| record.execution.check_fit(&old.definition, &parsed.definition);
        let check = Arc::new(check);
        let first_check = Arc::clone(&check);
        if let Err(why) = offload(move || first_check(&record)).await? {
            return Ok(Err(why));
        }
        let program = Arc::clone(&new.program);
        let replace = move |record: &mut Record, step: &mut Step<'_>| {
            if ![former, later].contains(&record.program) || record.program == former && check(record).is_err() {
                return Err(Refusal::NotRedrivable("Another request has changed the execution meanwhile"));
            }
            let mut changed = record.clone();
            changed.execution.adopt(new.version_arn.clone(), new.alias_arn.clone(), new.role_arn.clone());
            changed.program = later;
            if let Some(build) = step.definition.build() {
                changed.execution.move_to(build);
            }
            change(&mut changed, step).map(|()| *record = changed)
        };
        self.step_under(id, Some(program), Arc::new(replace)).await.map(Ok)
    }

    /// Skips the operation at which a compensation is parked, unless the last skip had this token. An execution that does not
    /// compensate is stopped.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn skip(&self, arn: &str, cause: Option<String>, token: Option<String>) -> Result<Applied, Error> {
        let skip = move |record: &mut Record, step: &mut Step<'_>| {
            if token.is_some() && record.skip_token == token {
                return Ok(());
            }
            record.execution.on(Input::Stop { error: Some(SKIP.to_owned()), cause: cause.clone() }, step)?;
            if step.version >= Version::SECOND {
                record.skip_token.clone_from(&token);
            }
            Ok(())
        };
        self.change(arn, Arc::new(skip)).await
    }

    /// A step without a result. It is boxed, so that other crates do not compile it again.
    fn change(&self, arn: &str, change: Change<()>) -> BoxFuture<'_, Result<Applied, Error>> {
        let stepping = self.step(Id::of(arn), change);
        Box::pin(async { Ok(stepping.await?.map(|(record, outcome)| outcome.map(|()| record))) })
    }
}

impl Record {
    /// Redrives the execution, unless its last redrive had this token. Under a limit, it waits for its turn again.
    pub(crate) fn redrive(&mut self, token: Option<&str>, step: &mut Step<'_>) -> Result<(), Refusal> {
        if self.has_redrive(token) {
            return Ok(());
        }
        match self.policies.queues(self.execution.started_with(), step.version) {
            true => self.execution.redrive_queued(step)?,
            false => self.execution.on(Input::Redrive, step)?,
        }
        self.redrive_token = token.map(str::to_owned);
        Ok(())
    }

    fn has_redrive(&self, token: Option<&str>) -> bool {
        token.is_some() && self.redrive_token.as_deref() == token
    }
}
