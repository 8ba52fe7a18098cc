//! Connects the workflow engine to a node. `herd` and `stepfunctions` know no cluster, no users and no network, and get them from here.
//!
//! | file | what |
//! |------|------|
//! | `stores` | internal keyspaces as the engine's shards |
//! | `placement` | the nodes of each shard |
//! | `shards` | lists and adds shards |
//! | `metrics` | the metrics of the cluster, of each state machine and of each activity |
//! | `dispatch` | hands the engine's calls to the API or to `tasks` |
//! | `sources` | what triggers read |
//! | `caller` | the permissions of a request or a task |
//! | `review` | the tasks of a definition that cannot run |
//! | `tasks` | what tasks call: `web` (HTTP and Lambda), `aws` and `integrations` (AWS's services), `keys` (transactions), `locks`, `commit` (two-phase commit), `services` (the seam to the proxy); and `receivers`, who get status events and spans |
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! dispatch metrics shards sources
//! caller
//! review
//! tasks
//! stores
//! placement
//! ```
//!
//! Workflows have a thread of their own, since a gateway's thread may have leases to renew. It starts when somebody in the cluster first
//! uses them. On a node without the role `workflow` it starts only for a shard that the node still has to hand over.

mod caller;
mod dispatch;
mod metrics;
mod placement;
mod review;
mod shards;
mod sources;
mod stores;
mod tasks;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use quorate_control::swami::roles::Roles;
use quorate_frontend::Frontend;
use quorate_frontend::auth::Caller;
pub use quorate_herd::Queue;
use quorate_herd::{Counts, Herd, MachineCounts};
use quorate_jsonata::Sandbox;
use quorate_metrics::Page;
use quorate_node::config::{Config, WorkflowsConfig};
use quorate_spans::Tracer;
pub use quorate_states_language::execution::CallFailure;
pub use quorate_states_language::time::parse as parse_timestamp;
use quorate_stepfunctions::Api;
pub use quorate_stepfunctions::{DEFAULT_ACCOUNT, Exception, Review, read_mock_file};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use caller::Sender;
pub use caller::exception;
pub use review::{needs_settings, review};
pub use shards::{ShardList, ShardRow};
use tasks::NodeTasks;
pub use tasks::services::{ServiceTask, ServiceTasks};

/// Every `X-Amz-Target` that is known.
pub const TARGETS: &[&str] = Api::TARGETS;
/// The largest request.
pub const REQUEST_BYTES_MAX: usize = 2 << 20;
/// How much memory the requests under way may take, in KiB; each counts as at least [`REQUEST_KIB_MIN`].
const REQUESTS_KIB_MAX: usize = 160 << 10;
const REQUEST_KIB_MIN: usize = 8;
/// How many threads evaluate long steps and wait for JSONata. Tests of states, parses and graphs take at most fourteen of them.
const BLOCKING_THREADS_MAX: usize = 20;

/// A stop that waits for longer than this says so.
const QUIET_STOP_MAX: Duration = Duration::from_secs(1);
/// Names the mock file if the settings do not, as for Step Functions Local.
const MOCK_FILE_VARIABLE: &str = "SFN_MOCK_CONFIG";

/// The workflows of one node. Clones share everything.
#[derive(Clone)]
pub struct Workflows(Arc<Shared>);

struct Shared {
    config: WorkflowsConfig,
    /// Whether this node has the role `workflow`.
    has_role: bool,
    sandbox: Sandbox,
    services: Arc<dyn ServiceTasks>,
    new_frontend: Box<dyn Fn() -> Frontend + Send + Sync>,
    tracer: Option<Arc<Tracer>>,
    room: Arc<Semaphore>,
    engine: OnceLock<Result<Engine, String>>,
}

/// The running engine. Its thread ends when this is dropped.
struct Engine {
    runtime: Handle,
    herd: Herd,
    tasks: Arc<NodeTasks>,
    _stop: oneshot::Sender<()>,
}

/// What a node has seen of executions and workers.
pub struct Monitored {
    /// Of the whole cluster.
    pub counts: Counts,
    /// By the ARN of the state machine.
    pub machines: Vec<(String, MachineCounts)>,
    /// By the ARN of the activity.
    pub queues: Vec<(String, Queue)>,
    /// After how long without progress an execution is stuck.
    pub stuck_after: Duration,
    /// How many triggers have a problem. Only the node that follows them counts.
    pub failing_triggers: u64,
    /// The receivers that have lately failed to take status events or spans.
    pub refusing_receivers: Vec<String>,
}

/// A request of the Step Functions API.
pub struct Request {
    /// Its `X-Amz-Target`.
    pub target: String,
    /// The region that its signature names.
    pub region: String,
    /// Its sender.
    pub caller: Caller,
    /// Its `amz-sdk-invocation-id`, which stays the same when an SDK repeats the request.
    pub invocation_id: Option<String>,
    /// Its `traceparent`.
    pub trace_parent: Option<String>,
    /// Its JSON.
    pub body: Bytes,
}

impl Workflows {
    /// Prepares the engine, and starts nothing. `new_frontend` makes a frontend for another thread.
    #[must_use]
    pub fn new(
        config: &Config,
        sandbox: Sandbox,
        services: Arc<dyn ServiceTasks>,
        new_frontend: impl Fn() -> Frontend + Send + Sync + 'static,
    ) -> Self {
        let (room, new_frontend) = (Arc::new(Semaphore::new(REQUESTS_KIB_MAX)), Box::new(new_frontend));
        let (config, has_role) = (config.workflows.clone(), config.node_roles().roles.has(Roles::WORKFLOW));
        let tracer = Tracer::from_environment("quorate").map(Arc::new);
        Self(Arc::new(Shared {
            config,
            has_role,
            sandbox,
            services,
            new_frontend,
            tracer,
            room,
            engine: OnceLock::new(),
        }))
    }

    /// Checks the settings as a start of the engine would.
    ///
    /// # Errors
    /// When a setting is wrong, or a file that it names cannot be used.
    pub fn check(config: &WorkflowsConfig) -> Result<(), String> {
        let is_account = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        if !config.account_id.as_deref().is_none_or(is_account) {
            return Err("`account_id` in [workflows] is twelve digits, like \"123456789012\"".to_owned());
        }
        tasks::check(config)
    }

    /// The account of new state machines and activities.
    #[must_use]
    pub fn account(&self) -> &str {
        self.0.config.account_id.as_deref().unwrap_or(DEFAULT_ACCOUNT)
    }

    /// Starts the engine as soon as the cluster has workflows, so that this node does its part also if no client asks it.
    pub fn start_when_used(self, frontend: Frontend) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                () = stores::until_exists(&frontend, quorate_herd::FIRST_SHARD), if self.0.has_role => {}
                () = tasks::watch_databases(frontend.clone(), &self.0.config), if self.0.has_role => {}
                () = placement::until_holds_shard(&frontend), if !self.0.has_role => {}
            }
            if let Err(why) = self.engine() {
                tracing::error!("this node runs no workflows: {why}");
            }
        })
    }

    /// Refuses a client of a node without the role `workflow`, and names the nodes that it may ask.
    /// After the status 503, clients try their next endpoint.
    fn check_role(&self, frontend: &Frontend) -> Result<(), Exception> {
        if self.0.has_role {
            return Ok(());
        }
        let advice = match placement::nodes_with_role(frontend).as_slice() {
            [] => "nor has any other node in service: add one with `quorate node join --roles workflow`".to_owned(),
            nodes => format!("ask one that has, like node {}: `quorate node list` has its address", nodes[0].0),
        };
        Err(Exception::new(503, "ServiceUnavailable", format!("this node does not have the role `workflow`; {advice}")))
    }

    /// Answers a request with its JSON. Dropping the future cancels the request.
    pub fn respond<'a>(&'a self, frontend: &'a Frontend, request: Request) -> BoxFuture<'a, Result<String, Exception>> {
        Box::pin(async move {
            self.check_role(frontend)?;
            let unavailable = |why: &str| Exception::new(503, "ServiceUnavailable", why.to_owned());
            let kib = (request.body.len() >> 10).max(REQUEST_KIB_MIN) as u32;
            let busy = |_| Exception::new(400, "ThrottlingException", "too many requests are under way".to_owned());
            let _permit = self.0.room.try_acquire_many(kib).map_err(busy)?;
            let engine = self.engine().map_err(unavailable)?;
            let (tasks, mut running) = (Arc::clone(&engine.tasks), JoinSet::new());
            let (herd, account) = (engine.herd.clone(), self.account().to_owned());
            let answer = async move {
                let mut sender = Sender::identified(&tasks, request.caller, request.region, account).await?;
                sender.invocation_id = request.invocation_id;
                sender.trace_parent = request.trace_parent;
                sender.admit(&request.target, request.body.len())?;
                if Api::only_reads(&request.target) {
                    let is_used = stores::exists(&tasks.frontend, quorate_herd::FIRST_SHARD).await;
                    if !is_used.map_err(|error| exception(&error.of_read()))? {
                        return Api::new(herd.unused()).call(&request.target, &request.body, &sender).await;
                    }
                }
                tasks.api.call(&request.target, &request.body, &sender).await
            };
            running.spawn_on(answer, &engine.runtime);
            let cut_off =
                || Exception::new(500, "InternalFailure", "the request was cut off: its outcome is unknown".to_owned());
            running.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(cut_off()))
        })
    }

    /// The queue of the activity with this ARN, as this node sees it. The caller has checked permissions.
    #[must_use]
    pub fn queue(&self, activity_arn: &str) -> Queue {
        self.started().map(|engine| engine.herd.pollers.queue(activity_arn)).unwrap_or_default()
    }

    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        metrics::put(self.started().map(|engine| &engine.herd), page);
        metrics::put_triggers(self.started().map_or(0, |engine| engine.tasks.api.failing_triggers()), page);
    }

    /// What this node has seen of executions and workers. Asking does not start the engine, and gives `None` until it runs.
    #[must_use]
    pub fn monitored(&self) -> Option<Monitored> {
        let Engine { herd, tasks, .. } = self.started()?;
        Some(Monitored {
            failing_triggers: tasks.api.failing_triggers(),
            refusing_receivers: herd.outbox.refusing().map(|audience| audience.name().to_owned()).collect(),
            counts: herd.monitor.counts(),
            machines: herd.monitor.machines(),
            queues: herd.pollers.queues(),
            stuck_after: herd.cluster.stuck_after(),
        })
    }

    /// Starts no more calls, and lets those under way finish, until `stop_grace_ms` after `told`: the time when the node was told to stop.
    pub async fn finish_calls(&self, told: Instant) {
        let Some(Engine { runtime, herd, .. }) = self.started() else { return };
        let (herd, grace) = (herd.clone(), Duration::from_millis(self.0.config.stop_grace_ms));
        let mut finishing = runtime.spawn(async move { herd.driver.finish_calls().await });
        let left = || grace.saturating_sub(told.elapsed());
        if timeout(left().min(QUIET_STOP_MAX), &mut finishing).await.is_ok() {
            return;
        }
        tracing::info!("the node waits up to {} s for the calls of workflows that it has begun", left().as_secs());
        if timeout(left(), finishing).await.is_err() {
            tracing::warn!(
                "calls of workflows are cut off, and the next head makes them again: raise `stop_grace_ms` in [workflows] to wait for them"
            );
        }
    }

    fn started(&self) -> Option<&Engine> {
        self.0.engine.get()?.as_ref().ok()
    }

    fn engine(&self) -> Result<&Engine, &str> {
        self.0.engine.get_or_init(|| self.0.start()).as_ref().map_err(String::as_str)
    }
}

impl Shared {
    fn start(&self) -> Result<Engine, String> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let (handle, frontend) = (runtime.handle().clone(), (self.new_frontend)());
        let (shard_count, stuck_after) = (self.config.shards, Duration::from_millis(self.config.stuck_after_ms));
        let (tracer, events) = (self.tracer.clone(), self.config.status_events.as_ref());
        let subscriptions = tasks::receivers::subscriptions(events, tracer.is_some())?;
        let cluster = Arc::new(stores::NodeCluster {
            frontend: frontend.clone(),
            shard_count,
            stuck_after,
            subscriptions,
            tracer,
        });
        let herd = Herd::new(cluster, Some(self.sandbox.clone()), Duration::from_millis(self.config.retention_ms));
        let mock_file = self.config.mock_file.clone().or_else(|| std::env::var_os(MOCK_FILE_VARIABLE).map(Into::into));
        let api = Api::new(herd.clone()).with_mock_file(mock_file);
        let tasks = Arc::new(NodeTasks::new(
            frontend.clone(),
            &herd,
            api,
            Arc::clone(&self.services),
            &self.config,
            self.tracer.clone(),
        )?);
        tasks.api.set_sources(Arc::new(sources::NodeSources(Arc::downgrade(&tasks))));
        herd.set_tasks(tasks.clone());
        let (stop, stopped) = oneshot::channel();
        let engine = Engine { runtime: handle, herd: herd.clone(), tasks: Arc::clone(&tasks), _stop: stop };
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    _ = async { tokio::join!(frontend.run(), herd.run(), tasks.run()) } => {}
                }
            });
            runtime.shutdown_background();
        };
        std::thread::Builder::new().name("workflows".into()).spawn(run).map_err(|error| error.to_string())?;
        Ok(engine)
    }
}
