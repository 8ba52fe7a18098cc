//! Makes one call of an execution's agenda, again and again while the cluster is in the way.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_model::Feature;
use quorate_states_language::definition::{Pattern, Resource};
use quorate_states_language::execution::{Call, CallFailure, Callee, JOB_PREFIX, Start, TaskId, UNSUPPORTED};
use serde_json::{Value, json};

use crate::children::Children;
use crate::layout::Id;
use crate::operations::{Operations, Owner};
use crate::outages::Pulse;
use crate::places::{Place, Places};
use crate::spool::Spool;
use crate::step::Iteration;
use crate::store::Shard;
use crate::terms::Tenure;
use crate::time::{Instant, sleep};
use crate::{BACKOFF, Cluster, Error, Invocation, LockHolder, Program, Tasks, lock};

/// How long a runner or a call pauses after it broke.
pub(crate) const BROKEN_PAUSE: Duration = Duration::from_secs(30);

/// What a call knows of its execution. The `trace_parent` of its start is that of the call.
#[derive(Clone)]
pub(crate) struct Caller {
    pub id: Id,
    pub start: Start,
    pub program: Arc<Program>,
    pub is_inherited: bool,
    pub shard: Shard,
    pub tenure: Arc<Tenure>,
}

/// How a call has ended.
pub(crate) enum Ending {
    Returned(Result<Value, CallFailure>),
    /// Its connection has failed, and this node has stood still meanwhile.
    Interrupted(CallFailure),
    /// The term ended before the call had a place.
    Unsent,
}

/// Whether a call had to wait before it was sent.
#[derive(Clone, Copy, Default)]
pub(crate) enum Delay {
    #[default]
    None,
    Lasting,
    Until(Instant),
}

/// Makes the calls of all runners of this node.
pub(crate) struct Calls {
    pub cluster: Arc<dyn Cluster>,
    pub pulse: Arc<Pulse>,
    pub operations: Arc<Operations>,
    pub children: Arc<Children>,
    pub tasks: Arc<OnceLock<Arc<dyn Tasks>>>,
    pub places: Places,
}

impl Calls {
    /// Makes a call until it has an outcome.
    pub async fn make_call(&self, caller: &Caller, task: TaskId, call: Call, delay: &Mutex<Delay>) -> Ending {
        let mut admission = std::pin::pin!(self.admit(caller, &call));
        let _place = match admission.as_mut().now_or_never() {
            Some(place) => place,
            None => {
                *lock(delay) = Delay::Lasting;
                let place = tokio::select! {
                    biased;
                    () = caller.tenure.until_ended() => return Ending::Unsent,
                    place = admission => place,
                };
                *lock(delay) = Delay::Until(Instant::now());
                place
            }
        };
        let (mut backoff, begun) = (BACKOFF, Instant::now());
        loop {
            match AssertUnwindSafe(self.call(caller, task, call.clone())).catch_unwind().await {
                Ok(Ok(Err(failure))) if failure.is_of_connection() && self.pulse.has_stalled_since(begun) => {
                    return Ending::Interrupted(failure);
                }
                Ok(Ok(outcome)) => return Ending::Returned(outcome),
                Ok(Err(_)) => sleep(backoff.next_pause()).await,
                Err(_) => sleep(BROKEN_PAUSE).await,
            }
        }
    }

    /// Waits until the rate of its author allows a task's call, and takes a place for one that leaves the cluster.
    async fn admit(&self, caller: &Caller, call: &Call) -> Option<Place> {
        let is_of_task = matches!(call, Call::Invoke { .. } | Call::Lock { .. } | Call::RunChild { .. });
        if let Some(author) = caller.program.author.as_deref().filter(|_| is_of_task) {
            let _turn = self.places.of_author(author).acquire_owned().await;
            while let Err(wait) = self.tasks().admit(author) {
                sleep(wait).await;
            }
        }
        let Call::Invoke { resource, .. } = call else { return None };
        let Start { machine_name, priority, .. } = &caller.start;
        let taking = Callee::of(resource).is_external().then(|| self.places.take(resource, machine_name, *priority))?;
        Some(taking.await)
    }

    /// Turns a job away before it is submitted, if the next head might not be able to follow it.
    async fn check_level(&self, resource: &Resource) -> Result<(), CallFailure> {
        let is_sync = matches!(resource, Resource::Service { pattern: Pattern::Sync, .. });
        if !is_sync || Callee::of(resource) != Callee::Aws {
            return Ok(());
        }
        let level = self.cluster.wait_for_level(Feature::Jobs.level()).await;
        if Feature::Jobs.is_on(level) {
            return Ok(());
        }
        let cause = format!("a `.sync` job needs {}, and the cluster is at {level}: upgrade all nodes", Feature::Jobs);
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
            Call::AwaitExecution(arn) => return self.children.outcome_of(&arn).await,
            Call::StopExecution(arn) => self.children.stop(&arn).await.map(|()| Value::Null)?,
            Call::StopNested { operation_id, attempt, arn, parameters } => {
                let (service, operation) = ("states".to_owned(), "startExecution".to_owned());
                let resource = Resource::Service { service, operation, pattern: Pattern::Sync };
                self.children
                    .stop_nested(tasks, caller.invocation(resource, parameters, operation_id, attempt), arn)
                    .await?
            }
            Call::RunChild { map_run_arn, name, start_at, input, is_express, redrives } => {
                let start = Start { input, start_at: Some(start_at), ..caller.start.of_child(&map_run_arn, name) };
                let program = Arc::clone(&caller.program);
                let child = Iteration { start, program, map_run_arn, is_express, call: task };
                return self.children.run_iteration(child, redrives.then(|| format!("{}-{task}", caller.id))).await;
            }
            Call::StopChild { map_run_arn, name, start_at: None, .. } => {
                self.children.stop(&caller.start.of_child(&map_run_arn, name).arn).await.map(|()| Value::Null)?
            }
            Call::StopChild { map_run_arn, name, start_at, input, is_express } => {
                let start = Start { input, start_at, ..caller.start.of_child(&map_run_arn, name) };
                let program = Arc::clone(&caller.program);
                self.children.stop_iteration(Iteration { start, program, map_run_arn, is_express, call: task }).await?
            }
            Call::Read(reading) => {
                let parameters = serde_json::from_str(&reading.arguments).unwrap_or_default();
                let invocation = caller.invocation(reading.resource.clone(), parameters, format!("read-{task}"), 0);
                return Ok(tasks.read(invocation, reading).await);
            }
            Call::ReadFailures { run, from } => caller.spool(run).failures(from).await?,
            Call::ReadUndos { run, page } => caller.spool(run).undos(page).await?,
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
                return self.operations.begin_operation(owner(), operation_id, arguments, affects).await;
            }
            Call::Record { operation_id, state, result } => {
                self.operations.record_operation(owner(), operation_id, state, result).await.map(|()| Value::Null)?
            }
            Call::Lock { name, owner } => {
                return Ok(tasks.lock(caller.holder(name, owner)).await.map(|fence| json!({ "Fence": fence })));
            }
            Call::Unlock { name, owner } => tasks.unlock(caller.holder(name, owner)).await.map(|()| Value::Null)?,
        }))
    }

    fn tasks(&self) -> &dyn Tasks {
        &**self.tasks.get().expect("the tasks are set before the engine runs")
    }
}

impl Caller {
    fn invocation(&self, resource: Resource, parameters: Value, operation_id: String, attempt: u64) -> Invocation {
        let (execution_arn, author) = (self.start.arn.clone(), self.program.author.clone());
        let run = Id::of(&self.start.token_prefix).to_string();
        Invocation {
            resource,
            parameters,
            operation_id,
            attempt,
            execution_arn,
            run,
            author,
            role_arn: None,
            machine_role_arn: self.start.role_arn.clone(),
            trace_parent: self.start.trace_parent.clone(),
        }
    }

    fn spool(&self, run: u64) -> Spool {
        Spool { shard: self.shard.clone(), execution: self.id, run, counts: [0; 2] }
    }

    fn holder(&self, name: String, owner: u64) -> LockHolder {
        let id = Id::of(format!("{} lock {owner}", self.start.token_prefix)).short();
        LockHolder { name, id, execution_arn: self.start.arn.clone(), author: self.program.author.clone() }
    }
}
