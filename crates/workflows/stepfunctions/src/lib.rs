//! The API of AWS Step Functions on Herd: AWS's JSON protocol, without HTTP and without users.
//!
//! Every request takes the same way, also one that a task sends: `operation` names its members, `shape` checks them, `permission` says
//! what the sender needs, and one handler answers. Handlers keep nothing but a cache: machines, versions, aliases, activities, tags,
//! schedules, triggers and policies are documents in Herd's catalog (`catalog`), so any node answers any request.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! invoke
//! concerns definitions redaction
//! (permission search operation exchange)
//! activities builds deletion rehearsals
//! machines
//! aliases graphs map_runs policies schedules tags triggers versions
//! (start executions)
//! signals test_cases times
//! arn catalog programs
//! page
//! shape
//! exception wire
//! ```
//!
//! Rejected: types generated from AWS's model, because the model lacks most rules, and the wording of every error.
//! Source: the API reference of AWS Step Functions, and recorded answers of the service.

mod activities;
mod aliases;
mod arn;
mod builds;
mod catalog;
mod concerns;
mod definitions;
mod deletion;
mod exception;
mod exchange;
mod executions;
mod graphs;
mod invoke;
mod machines;
mod map_runs;
mod operation;
mod page;
mod permission;
mod policies;
mod programs;
mod redaction;
mod rehearsals;
mod schedules;
mod search;
mod shape;
mod signals;
mod start;
mod tags;
mod test_cases;
#[cfg(test)]
mod tests;
mod times;
mod triggers;
mod versions;
mod wire;

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_herd::time::sleep;
use quorate_herd::{Concern, Herd, Invocation};
use quorate_states_language::execution::CallFailure;
use quorate_states_language::execution::KnownStates;
use quorate_states_language::{Definition, ResultCheck};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};

pub use crate::arn::DEFAULT_ACCOUNT;
pub use crate::catalog::TriggerSource;
pub use crate::definitions::Review;
pub use crate::exception::Exception;
use crate::operation::Operation;
pub use crate::permission::{Need, Right};
use crate::programs::Programs;
use crate::shape::Request;
pub use crate::test_cases::read_mock_file;
pub use crate::triggers::{Batch, Feed, Message, Sources, Subscriber};

/// How often the node that leads looks for schedules that are due and for deletions to finish.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(500);

/// What a handler returns: the JSON of its answer.
type Answer = Result<String, Exception>;

/// Answers the requests of Step Functions' clients.
#[derive(Clone)]
pub struct Api {
    herd: Herd,
    programs: Arc<Programs>,
    mock_file: Option<Arc<Path>>,
    parses: Arc<Semaphore>,
    replays: Arc<Semaphore>,
    state_tests: Arc<Semaphore>,
    sources: Arc<OnceLock<Arc<dyn Sources>>>,
    failing_triggers: Arc<AtomicU64>,
    known_states: Arc<Mutex<KnownStates>>,
}

/// The sender of a request.
pub trait Caller: Send + Sync {
    /// The region of new ARNs and of lists.
    fn region(&self) -> &str;
    /// The account of new ARNs and of lists.
    fn account(&self) -> &str {
        DEFAULT_ACCOUNT
    }
    /// What identifies its user as the author of a definition; `None` while authentication is off.
    fn user(&self) -> Option<String>;
    /// What AWS's SDKs send as `amz-sdk-invocation-id`: the same for all attempts of one request.
    fn invocation_id(&self) -> Option<String> {
        None
    }
    /// The `traceparent` of its request.
    fn trace_parent(&self) -> Option<&str> {
        None
    }
    /// Whether the `roleArn` of a machine gives its tasks rights, so that whoever changes it becomes the author.
    fn assumes_roles(&self) -> bool {
        false
    }
    /// Fails unless the sender has what a request needs.
    fn check<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, Result<(), Exception>>;
    /// Whether the sender has this, without the record of a refusal.
    fn may<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.check(need).await.is_ok() })
    }

    /// Counts so many bytes for the sender's rate, and waits until it allows them.
    fn pace(&self, _bytes: usize) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// What speaks against running this definition here, with the sender's rights.
    fn review<'a>(&'a self, _definition: &'a Definition) -> BoxFuture<'a, Review> {
        Box::pin(async { Review::default() })
    }
    /// What checks the mocked results of `aws-sdk:` tasks, for `TestState`.
    fn result_check(&self) -> ResultCheck {
        |_, _, _, _| None
    }
    /// Carries out a task without a mock, for `TestState`.
    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>>;
}

impl Api {
    /// Every `X-Amz-Target` that [`Api::call`] knows.
    pub const TARGETS: &[&str] = Operation::TARGETS;

    /// The API of this engine.
    pub fn new(herd: Herd) -> Self {
        Self {
            herd,
            programs: Arc::default(),
            mock_file: None,
            parses: Arc::new(Semaphore::new(definitions::PARSES_MAX)),
            replays: Arc::new(Semaphore::new(graphs::REPLAYS_MAX)),
            state_tests: Arc::new(Semaphore::new(definitions::STATE_TESTS_MAX)),
            sources: Arc::default(),
            failing_triggers: Arc::default(),
            known_states: Arc::default(),
        }
    }

    /// Says what triggers read. Only the first call counts.
    pub fn set_sources(&self, sources: Arc<dyn Sources>) {
        self.sources.get_or_init(|| sources);
    }

    /// Whether a request with this `X-Amz-Target` writes nothing while there are no workflows. Without an activity, no task can be taken.
    #[must_use]
    pub fn only_reads(target: &str) -> bool {
        let name = target.split_once('.').map_or(target, |(_, name)| name);
        ["Count", "Describe", "Exchange", "Find", "Get", "List", "WaitFor"].iter().any(|verb| name.starts_with(verb))
    }

    /// Answers a request with JSON. `target` is its `X-Amz-Target`: `AWSStepFunctions.OPERATION`, or `Quorate.OPERATION` for our own.
    pub fn call<'a>(&'a self, target: &'a str, body: &'a [u8], caller: &'a dyn Caller) -> BoxFuture<'a, Answer> {
        Box::pin(async move {
            let Some(operation) = Operation::of_target(target) else {
                let message = format!("Unknown operation: '{}'", wire::excerpt(target));
                return Err(Exception::client("UnknownOperationException", message));
            };
            let members = match body {
                [] => serde_json::Map::new(),
                _ => serde_json::from_slice(body).map_err(|error| {
                    let reason = wire::excerpt(&error.to_string());
                    Exception::client("SerializationException", format!("The request is not a JSON object: {reason}"))
                })?,
            };
            self.serve(operation, Request::new(members, operation.members())?, caller, None).await
        })
    }

    /// Does the cluster's background work while this node leads: it starts the executions of schedules and triggers, and finishes deletions. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let last_checked = Mutex::default();
            tokio::join!(
                self.repeat("schedules", || self.correct_schedules(&last_checked)),
                self.repeat("schedules", || self.fire_schedules()),
                self.repeat("deletions", || self.finish_deletions()),
                self.follow_triggers()
            );
        })
    }

    /// Repeats `work`, which returns how long it may wait at most.
    async fn repeat<F: Future<Output = Result<Duration, Exception>>>(&self, what: &str, work: impl Fn() -> F) {
        loop {
            let mut pause = BACKGROUND_INTERVAL;
            if self.herd.driver.leads() {
                match work().await {
                    Ok(pause_max) => pause = pause.min(pause_max),
                    Err(exception) => tracing::debug!("{what} of workflows have to wait: {exception}"),
                }
            }
            sleep(pause).await;
        }
    }

    /// Checks the permission and runs the handler. `origin` identifies a task that may send the same request again.
    async fn serve(&self, operation: Operation, request: Request, caller: &dyn Caller, origin: Option<u128>) -> Answer {
        let need = permission::need(operation, &request)?;
        let only_sees = matches!(need, Need::Machine(Right::See, _));
        caller.check(need).await?;
        match operation {
            Operation::StartExecution => self.start_execution(request, caller, origin).await,
            Operation::StartSyncExecution => self.start_sync_execution(request, caller, origin).await,
            // The future of all other handlers is large, and starting an execution should not have to move it.
            _ if only_sees => {
                let answer = Box::pin(self.handle(operation, request, caller)).await?;
                Box::pin(self.redact(answer, caller)).await
            }
            _ => Box::pin(self.handle(operation, request, caller)).await,
        }
    }

    async fn handle(&self, operation: Operation, request: Request, caller: &dyn Caller) -> Answer {
        use Operation::*;
        match operation {
            CountExecutions => self.count_executions(&request).await,
            CreateActivity => self.create_activity(&request, caller).await,
            CreateStateMachine => self.create_machine(&request, caller).await,
            CreateStateMachineAlias => self.create_alias(&request).await,
            DeleteActivity => self.delete_activity(&request).await,
            DeleteExecution => self.delete_execution(&request).await,
            DeleteSchedule => self.delete_schedule(&request).await,
            DeleteStateMachine => self.delete_machine(&request).await,
            DeleteStateMachineAlias => self.delete_alias(&request).await,
            DeleteStateMachineVersion => self.delete_version(&request).await,
            DeleteTrigger => self.delete_trigger(&request).await,
            DescribeActivity => self.describe_activity(&request).await,
            DescribeExecution => self.describe_execution(&request).await,
            DescribeGraph => self.describe_graph(&request).await,
            DescribeMapRun => self.describe_map_run(&request).await,
            DescribePolicy => self.describe_policy(&request).await,
            DescribeStateMachine => self.describe_machine(&request).await,
            DescribeStateMachineAlias => self.describe_alias(&request).await,
            DescribeStateMachineForExecution => self.describe_machine_for_execution(&request).await,
            DrawDefinition => self.draw(request.text("definition"), &request).await,
            ExchangeTasks => self.exchange_tasks(request, caller).await,
            GetActivityTask => self.get_activity_task(&request).await,
            GetExecutionHistory => self.get_history(&request).await,
            GetJournal => self.get_journal(&request).await,
            ListBuilds => self.list_builds(&request).await,
            ListActivities => self.list_activities(&request, caller).await,
            ListExecutions | FindExecutions => self.list_executions(operation, &request).await,
            ListMapRuns => self.list_map_runs(&request).await,
            ListOperations => self.list_operations(&request).await,
            ListParkedExecutions => self.list_concerned(&request, Concern::Parked).await,
            ListSchedules => self.list_schedules(&request).await,
            ListStateMachineAliases => self.list_aliases(&request).await,
            ListStateMachineVersions => self.list_versions(&request).await,
            ListStateMachines => self.list_machines(&request, caller).await,
            ListTagsForResource => self.list_tags(&request).await,
            ListTriggers => self.list_triggers(&request).await,
            ListVisits => self.list_visits(&request).await,
            ParkExecution => self.park_execution(&request).await,
            PauseSchedule => self.pause_schedule(&request).await,
            PublishStateMachineVersion => self.publish_version(&request).await,
            PutLimit => self.put_limit(request).await,
            PutRetention => self.put_retention(request).await,
            PutSchedule => self.put_schedule(&request).await,
            PutTrigger => self.put_trigger(&request, caller).await,
            RedriveExecution => self.redrive_execution(&request).await,
            RegisterBuild => self.register_build(&request, caller).await,
            SendTaskFailure => self.send_task_failure(&request).await,
            SendTaskHeartbeat => self.send_task_heartbeat(&request).await,
            SendTaskSuccess => self.send_task_success(&request).await,
            SignalExecution => self.signal_execution(request, caller.invocation_id()).await,
            StopExecution => self.stop_execution(&request, caller).await,
            TagResource => self.tag_resource(&request).await,
            TestDefinition => self.test_definition(&request, caller).await,
            TestState => self.test_state(request, caller).await,
            UntagResource => self.untag_resource(&request).await,
            UpdateMapRun => self.update_map_run(&request).await,
            UpdateStateMachine => self.update_machine(&request, caller).await,
            UpdateStateMachineAlias => self.update_alias(&request).await,
            ValidateStateMachineDefinition => self.validate_definition(&request, caller).await,
            WaitForExecution => self.wait_for_execution(&request).await,
            StartExecution | StartSyncExecution => unreachable!("`serve` has handled it"),
        }
    }

    /// An id that nobody else has.
    fn random_id(&self) -> u128 {
        u128::from(self.herd.cluster.random()) << 64 | u128::from(self.herd.cluster.random())
    }
}
