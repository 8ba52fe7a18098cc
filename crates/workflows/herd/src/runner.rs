//! The runner of one execution, at the head of its shard. It fires the timers, makes the calls of the agenda, and applies their results.
//! It ends when there is nothing to do now, so a sleeping execution has none.
//!
//! Only a record that was just loaded or committed starts a call. A call that leaves the agenda is cancelled.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_kv::Revision;
use quorate_states_language::definition::{Pattern, Resource};
use quorate_states_language::execution::{
    Call, CallFailure, Callee, Event, Input, JOB_PREFIX, Start, Step, TaskId, UNSUPPORTED,
};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::callers::{Term, Untermed};
use crate::children::Iteration;
use crate::layout::Id;
use crate::operations::Owner;
use crate::spool::Spool;
use crate::store::Shard;
use crate::time::{sleep, timeout};
use crate::{BACKOFF, Error, Herd, Invocation, LockHolder, Program, Record};

/// A step takes no further results once it has so many events, so many bytes in them, or results of so many bytes.
const BATCH_EVENTS_MAX: usize = 500;
const BATCH_EVENT_BYTES_MAX: usize = 512 << 10;
const BATCH_BYTES_MAX: usize = 128 << 10;
/// How long a runner pauses after it broke.
const BROKEN_PAUSE: Duration = Duration::from_secs(30);
/// The feature level from which every node can tell the handle of a job from the ARN of a child.
const JOBS_LEVEL: u32 = 10;

type Returned = (TaskId, Result<Value, CallFailure>);

struct Runner {
    term: Term,
    untermed: Untermed,
    calls: JoinSet<Returned>,
    /// The calls that were started and are still on the agenda.
    started: BTreeMap<TaskId, AbortHandle>,
    /// Results that are not committed yet.
    returned: Vec<Arc<Returned>>,
    /// Whether an earlier head may have made the next calls already, judged by time. `callers` knows it for sure, but only for operations
    /// of the ledger.
    inherits: bool,
}

/// What the calls of an execution know of it.
struct Caller {
    id: Id,
    start: Start,
    program: Arc<Program>,
    is_inherited: bool,
    shard: Shard,
}

impl Herd {
    /// `news` has the newest revision of the execution that the board knows. `inherits` says that an earlier head may have run it. Returns the
    /// execution's id.
    pub(crate) async fn run_execution(
        self,
        id: Id,
        mut news: watch::Receiver<Revision>,
        term: Term,
        inherits: bool,
    ) -> Id {
        let mut runner = Runner {
            term,
            untermed: Untermed::default(),
            calls: JoinSet::new(),
            started: BTreeMap::new(),
            returned: Vec::new(),
            inherits,
        };
        let (mut backoff, mut has_warned) = (BACKOFF, false);
        loop {
            match AssertUnwindSafe(self.advance(id, &mut runner, &mut news)).catch_unwind().await {
                Ok(Ok(())) => return id,
                Ok(Err(Error::Refused(why))) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!("execution {id} waits, because its step cannot be stored: {why}");
                }
                Ok(Err(_)) => sleep(backoff.next_pause()).await,
                Err(_) => sleep(BROKEN_PAUSE).await, // the hook has logged it, and other executions go on
            }
        }
    }

    async fn advance(&self, id: Id, runner: &mut Runner, news: &mut watch::Receiver<Revision>) -> Result<(), Error> {
        loop {
            let end = self.0.board.end_of(id); // before the read, so that no end is missed
            let Some(record) = self.apply_what_is_due(id, runner).await? else { return Ok(()) };
            self.update_calls(&record, runner).await?;
            let (due, revision) = (record.due(), record.revision);
            let now = self.time_of(&record);
            drop(record);
            let pause = due.map_or(Duration::MAX, |due| Duration::from_millis(due.saturating_sub(now)));
            if pause.is_zero() || !runner.returned.is_empty() {
                continue;
            }
            if runner.started.is_empty() {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(first) = runner.calls.join_next() => {
                    let all = std::iter::once(first).chain(std::iter::from_fn(|| runner.calls.try_join_next()));
                    runner.returned.extend(all.flatten().map(Arc::new));
                }
                _ = news.wait_for(|newest| *newest > revision).map(drop) => {}
                // The board gives no news of a step that leaves no calls and nothing due.
                _ = timeout(pause, end.wait()) => {}
            }
        }
    }

    /// Applies results and fires timers in one step. Returns the newest record.
    async fn apply_what_is_due(&self, id: Id, runner: &mut Runner) -> Result<Option<Record>, Error> {
        let mut bytes = 0;
        let is_small = |returned: &&Arc<Returned>| {
            let before = bytes;
            bytes += returned.1.as_ref().map_or_else(|failure| failure.cause.len(), |value| value.to_string().len());
            before < BATCH_BYTES_MAX
        };
        let batch: Vec<_> = runner.returned.iter().take_while(is_small).cloned().collect();
        let (term, untermed) = (runner.term, runner.untermed);
        let apply = move |record: &mut Record, step: &mut Step<'_>| {
            let mut untermed = untermed;
            let takes_over = record.take_over_calls(term, step) || untermed.take_over_calls(record, step);
            // Timers first, so that many results cannot hold a timeout back.
            if record.due().is_some_and(|due| due <= step.now) {
                record.release_unconfirmed(step);
                let _ = record.execution.on(Input::Tick, step); // an execution that has ended ignores it
            } else if batch.is_empty() && !takes_over {
                return Err(quorate_states_language::execution::Refusal::Ended);
            }
            let mut count = 0;
            for (task, outcome) in batch.iter().map(|returned| &**returned) {
                let event_bytes: usize = step.events.iter().map(Event::detail_bytes).sum();
                if count > 0 && (step.events.len() >= BATCH_EVENTS_MAX || event_bytes >= BATCH_EVENT_BYTES_MAX) {
                    break;
                }
                let outcome = outcome.clone().map_err(|failure| record.weigh(*task, failure, untermed));
                let _ = record.execution.on(Input::Returned { task: *task, outcome }, step); // it may be gone
                count += 1;
            }
            record.claim_new_calls(term, step);
            Ok((count, untermed))
        };
        let _permit = self.0.background_steps.acquire().await;
        let Some((record, applied)) = self.step(id, Arc::new(apply)).await? else { return Ok(None) };
        let (count, untermed) = applied.unwrap_or((0, untermed));
        runner.returned.drain(..count);
        runner.untermed = untermed;
        runner.untermed.revision = record.revision;
        Ok(Some(record))
    }

    async fn update_calls(&self, record: &Record, runner: &mut Runner) -> Result<(), Error> {
        let mut wanted = record.execution.agenda().calls;
        wanted.sort_unstable();
        runner.started.extract_if(.., |task, _| wanted.binary_search(task).is_err()).for_each(|(_, call)| call.abort());
        wanted.retain(|task| !runner.started.contains_key(task));
        if wanted.is_empty() {
            return Ok(());
        }
        let start = record.execution.describe_briefly().start;
        let program = self.program(record).await?;
        let is_inherited = std::mem::take(&mut runner.inherits);
        let shard = self.shard_with(record).clone();
        let caller = Arc::new(Caller { id: record.id, start, program, is_inherited, shard });
        for (task, call) in wanted.into_iter().filter_map(|task| Some((task, record.execution.call(task)?))) {
            let (herd, caller) = (self.clone(), Arc::clone(&caller));
            let calling = async move {
                let mut backoff = BACKOFF;
                loop {
                    match AssertUnwindSafe(herd.call(&caller, task, call.clone())).catch_unwind().await {
                        Ok(Ok(outcome)) => return (task, outcome),
                        Ok(Err(_)) => sleep(backoff.next_pause()).await,
                        Err(_) => sleep(BROKEN_PAUSE).await,
                    }
                }
            };
            runner.started.insert(task, runner.calls.spawn(calling));
        }
        Ok(())
    }

    /// Turns a job away before it is submitted, if the next head might not be able to follow it.
    async fn check_level(&self, resource: &Resource) -> Result<(), CallFailure> {
        let is_sync = matches!(resource, Resource::Service { pattern: Pattern::Sync, .. });
        if !is_sync || Callee::of(resource) != Callee::Aws {
            return Ok(());
        }
        let level = self.wait_for_level(JOBS_LEVEL).await;
        if level >= JOBS_LEVEL {
            return Ok(());
        }
        let cause =
            format!("a `.sync` job needs feature level {JOBS_LEVEL}, and the cluster is at {level}: upgrade all nodes");
        Err(CallFailure::new(UNSUPPORTED, cause))
    }

    /// Makes a call once. After an error it is made again.
    async fn call(&self, caller: &Caller, task: TaskId, call: Call) -> Result<Result<Value, CallFailure>, Error> {
        let tasks = self.tasks();
        let owner = || Owner {
            execution_arn: caller.start.arn.clone(),
            run: Id::of(&caller.start.token_prefix),
            author: caller.program.author.clone(),
        };
        Ok(Ok(match call {
            Call::Invoke { resource, parameters, operation_id, attempt, role_arn } => {
                let callee = Callee::of(&resource);
                let invocation =
                    Invocation { role_arn, ..caller.invocation(resource, parameters, operation_id, attempt) };
                let outcome = match self.check_level(&invocation.resource).await {
                    Ok(()) => tasks.invoke(invocation).await,
                    Err(failure) => Err(failure),
                };
                return Ok(match outcome {
                    Err(failure) if caller.is_inherited => Err(failure.of_repeated_call(callee)),
                    outcome => outcome,
                });
            }
            Call::AwaitExecution(handle) if handle.starts_with(JOB_PREFIX) => {
                return Ok(tasks.await_job(handle, caller.program.author.clone()).await);
            }
            Call::StopExecution(handle) | Call::StopNested { arn: Some(handle), .. }
                if handle.starts_with(JOB_PREFIX) =>
            {
                tasks.stop_job(handle, caller.program.author.clone()).await
            }
            Call::AwaitExecution(arn) => return self.outcome_of(&arn).await,
            Call::StopExecution(arn) => self.stop(&arn).await.map(|()| Value::Null)?,
            Call::StopNested { operation_id, attempt, arn, parameters } => {
                let (service, operation) = ("states".to_owned(), "startExecution".to_owned());
                let resource = Resource::Service { service, operation, pattern: Pattern::Sync };
                self.stop_nested(caller.invocation(resource, parameters, operation_id, attempt), arn).await?
            }
            Call::RunChild { map_run_arn, name, start_at, input, is_express, redrives } => {
                let start = Start { input, start_at: Some(start_at), ..caller.start.of_child(&map_run_arn, name) };
                let program = Arc::clone(&caller.program);
                let child = Iteration { start, program, map_run_arn, is_express, call: task };
                return self.run_iteration(child, redrives.then(|| format!("{}-{task}", caller.id))).await;
            }
            Call::StopChild { map_run_arn, name, start_at: None, .. } => {
                self.stop(&caller.start.of_child(&map_run_arn, name).arn).await.map(|()| Value::Null)?
            }
            Call::StopChild { map_run_arn, name, start_at, input, is_express } => {
                let start = Start { input, start_at, ..caller.start.of_child(&map_run_arn, name) };
                let program = Arc::clone(&caller.program);
                self.stop_iteration(Iteration { start, program, map_run_arn, is_express, call: task }).await?
            }
            Call::Read(reading) => {
                let parameters = serde_json::from_str(&reading.arguments).unwrap_or_default();
                let invocation = caller.invocation(reading.resource.clone(), parameters, format!("read-{task}"), 0);
                return Ok(tasks.read(invocation, reading).await);
            }
            Call::ReadFailures { run, from } => caller.spool(run).failures(from).await?,
            Call::Export(export) => {
                let spool = Spool { counts: export.counts, ..caller.spool(export.run) };
                let (resource, parameters) = (export.resource.clone(), export.arguments.clone());
                let invocation = caller.invocation(resource, parameters, format!("export-{task}"), 0);
                let is_optional = export.is_optional;
                match tasks.export(invocation, *export, spool).await {
                    Err(CallFailure { error, cause, .. }) if is_optional => {
                        tracing::warn!(
                            "the results of a map run of {} are not written: {error}: {cause}",
                            caller.start.arn
                        );
                        Value::Null
                    }
                    outcome => return Ok(outcome),
                }
            }
            Call::Begin { operation_id, arguments, affects } => {
                return self.begin_operation(owner(), operation_id, arguments, affects).await;
            }
            Call::Record { operation_id, state, result } => {
                self.record_operation(owner(), operation_id, state, result).await.map(|()| Value::Null)?
            }
            Call::Lock { name, owner } => {
                return Ok(tasks.lock(caller.holder(name, owner)).await.map(|fence| json!({ "Fence": fence })));
            }
            Call::Unlock { name, owner } => tasks.unlock(caller.holder(name, owner)).await.map(|()| Value::Null)?,
        }))
    }
}

impl Caller {
    fn invocation(&self, resource: Resource, parameters: Value, operation_id: String, attempt: u64) -> Invocation {
        let (execution_arn, author) = (self.start.arn.clone(), self.program.author.clone());
        let run = Id::of(&self.start.token_prefix).to_string();
        Invocation { resource, parameters, operation_id, attempt, execution_arn, run, author, role_arn: None }
    }

    fn spool(&self, run: u64) -> Spool {
        Spool { shard: self.shard.clone(), execution: self.id, run, counts: [0; 2] }
    }

    fn holder(&self, name: String, owner: u64) -> LockHolder {
        let id = Id::of(format!("{} lock {owner}", self.start.token_prefix)).short();
        LockHolder { name, id, execution_arn: self.start.arn.clone(), author: self.program.author.clone() }
    }
}
