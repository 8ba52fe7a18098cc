//! Herd runs workflows durably. An execution is a value in a replicated store. A node loads it, lets the pure interpreter take one step up to
//! the next effects, and commits the new value together with the new events, if no other node has changed it meanwhile.
//!
//! 1. Each step is one compare-and-set, so all steps of an execution have one order and its history has no gaps, whichever nodes take them.
//! 2. Effects are derived from the committed value, its *agenda*. So none happens before its step is durable, and a crash loses none.
//! 3. An effect may be attempted twice, always with the same operation id. Only the first result is applied: it ends the task.
//!
//! Which node fires timers and makes calls is therefore only a matter of speed. It is the head of the execution's shard.
//!
//! | file | what |
//! |------|------|
//! | `store`, `layout` | what Herd needs from a cluster; the keys of a shard |
//! | `placement` | which shard has an execution; adds shards |
//! | `catalog` | documents of the API: state machines, activities, schedules |
//! | `program`, `record`, `summary` | what an execution runs; what is stored of it; what lists show of it |
//! | `parts` | reads a record with the large texts that are stored beside it |
//! | `step` | load, apply, commit |
//! | `record_cache`, `group_commit` | spare a step its read; let steps share a write |
//! | `queries`, `search`, `count` | histories; lists of executions; their numbers |
//! | `filter`, `stream` | which executions are wanted; which keys of a shard are read to find them |
//! | `backfill` | gives indexes to the executions of earlier releases |
//! | `board`, `driver` | the agendas in memory; the task that keeps them current |
//! | `activities`, `runner` | tasks for workers; timers and calls |
//! | `exchange` | our own protocol for workers: many results and claims in one request |
//! | `pollers` | when workers last polled at this node |
//! | `callers`, `terms` | which head makes each call; how a node finishes its calls after its term |
//! | `calls`, `places` | makes one call; how many are under way |
//! | `outages` | when this node could not serve, so that no timeout counts that time |
//! | `children` | starts, stops and awaits the children of an execution |
//! | `spool` | the results and the failed children of a map run, beside its record |
//! | `clock` | the wall clock without its short jumps |
//! | `operations`, `queues` | operations with an id or resources, across executions; in which order they begin |
//! | `concerns` | finds the executions that are parked or stuck |
//! | `tokens` | finds task tokens in a text |
//! | `expiry` | removes executions some time after their end |
//! | `unused` | answers reads while the cluster has no workflows |
//! | `time` | pauses, which are virtual in a simulation |
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! driver exchange tokens
//! runner
//! activities backfill calls expiry
//! (step children)
//! board count parts search
//! stream
//! catalog concerns filter (operations queues) placement pollers program queries record_cache unused
//! (record spool callers summary) host
//! terms
//! (store group_commit)
//! outages
//! clock layout places time
//! ```
//!
//! A seed of the simulation must give one history. So each `select!` is biased, no hash map is iterated where the order matters, and no
//! `watch` has several receivers, since it wakes them in a random order.
//!
//! Rejected: running the interpreter on every replica as it applies the log. Replicas would differ as soon as two releases or two time
//! limits do, and an expression that kills a node would kill all of them, again at each restart.

mod activities;
mod backfill;
mod board;
mod callers;
mod calls;
mod catalog;
mod children;
mod clock;
mod concerns;
mod count;
mod driver;
mod exchange;
mod expiry;
mod filter;
mod group_commit;
mod host;
mod layout;
mod operations;
mod outages;
mod parts;
mod placement;
mod places;
mod pollers;
mod program;
mod queries;
mod queues;
mod record;
mod record_cache;
mod runner;
mod search;
mod spool;
mod step;
mod store;
mod stream;
mod summary;
mod terms;
#[cfg(test)]
mod tests;
pub mod time;
mod tokens;
mod unused;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_jsonata::Sandbox;
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::{CallFailure, Export, Reading, UNSUPPORTED};
use quorate_states_language::time::Millis;
use quorate_timing::Backoff;
use serde_json::Value;
use tokio::sync::{RwLock, Semaphore};

pub use activities::{Claimed, TokenError};
pub use board::Counts;
pub use catalog::Document;
pub use concerns::{Concern, Concerned};
pub use count::Tally;
pub use exchange::{Assignment, Exchange, Exchanged, Progress, Receipt, Report};
pub use filter::Filter;
pub use pollers::Queue;
pub use program::Program;
pub use record::Record;
pub use spool::Spool;
pub use step::Launch;
pub use store::{Changes, Cluster, FIRST_SHARD, SHARD_COUNT_MAX, Store, shard_name};
pub use summary::Summary;
pub use tokens::{FoundToken, TOKEN_DIGITS_MIN};

/// How many steps of timers and calls a node takes at once.
const BACKGROUND_STEPS_MAX: usize = 256;

/// Why Herd could not answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// Nothing happened. Try again, perhaps at another node.
    #[error("{0}")]
    Unavailable(String),
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// Nothing happened, and trying again does not help.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    fn invalid_cursor() -> Self {
        Self::Refused("Invalid Token: 'Invalid token'".to_owned())
    }
}

/// Carries out what tasks ask of the world. Each method may be called twice with the same arguments, and dropped at any moment.
pub trait Tasks: Send + Sync {
    /// Counts a task for the rate of its author, or says how long to wait before asking again. The engine asks before each call of a task.
    fn admit(&self, _author: &str) -> Result<(), Duration> {
        Ok(())
    }

    /// Calls a service or a function.
    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>>;

    /// Makes sure that this attempt of `states:startExecution` starts nothing later, and returns the execution that it has started, if any.
    /// `arn` is what the attempt returned, if it did; it then has no parameters.
    fn cancel_start(&self, invocation: Invocation, arn: Option<String>)
    -> BoxFuture<'_, Result<Option<String>, Error>>;

    /// Waits until the job with this handle has ended, and returns the result of its task. Only a host whose calls submit jobs is asked.
    fn await_job(&self, handle: String, _author: Option<String>) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async move { Err(CallFailure::unknown(UNSUPPORTED, format!("this node cannot wait for {handle}"))) })
    }

    /// Stops that job as far as it can, and waits a while for its end. Returns `{"Status": "SUCCEEDED"}` if the stop came too late.
    fn stop_job(&self, _handle: String, _author: Option<String>) -> BoxFuture<'_, Value> {
        Box::pin(async { Value::Null })
    }

    /// Counts the dataset of a map run, or reads its next window. The invocation has the reader's resource and arguments.
    fn read(&self, _invocation: Invocation, _reading: Reading) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async { Err(CallFailure::new(UNSUPPORTED, "this node has no ItemReader")) })
    }

    /// Writes the results of a map run. The invocation has the writer's resource and arguments.
    fn export(
        &self,
        _invocation: Invocation,
        _export: Export,
        _spool: Spool,
    ) -> BoxFuture<'_, Result<Value, CallFailure>> {
        Box::pin(async { Err(CallFailure::new(UNSUPPORTED, "this node has no ResultWriter")) })
    }

    /// Waits until the holder has the lock, and returns its fence.
    fn lock(&self, holder: LockHolder) -> BoxFuture<'_, Result<u64, CallFailure>>;

    /// Releases the lock, or leaves its queue.
    fn unlock(&self, holder: LockHolder) -> BoxFuture<'_, Result<(), Error>>;
}

/// One attempt of a task.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// What it calls.
    pub resource: Resource,
    /// The evaluated arguments.
    pub parameters: Value,
    /// The same for all attempts.
    pub operation_id: String,
    /// How many attempts came before.
    pub attempt: u64,
    /// The execution.
    pub execution_arn: String,
    /// Tells the execution from an earlier one with the same name.
    pub run: String,
    /// The user whose rights the task has.
    pub author: Option<String>,
    /// The role in the state's `Credentials`.
    pub role_arn: Option<String>,
}

impl Invocation {
    /// Whether it comes from the test of one state, which has no execution, and whose one operation stands for its run.
    #[must_use]
    pub fn is_of_test(&self) -> bool {
        self.run == self.operation_id
    }
}

/// A state that holds a lock, or waits for it.
#[derive(Clone, Debug)]
pub struct LockHolder {
    /// The lock.
    pub name: String,
    /// A number that no other holder has, and that nobody can guess.
    pub id: u64,
    /// The execution.
    pub execution_arn: String,
    /// The user whose rights the state has.
    pub author: Option<String>,
}

/// The engine of one node. Clones share everything.
#[derive(Clone)]
pub struct Herd(Arc<Shared>);

struct Shared {
    cluster: Arc<dyn Cluster>,
    /// Without one, JSONata runs in this process.
    sandbox: Option<Sandbox>,
    /// How long an execution is kept after its end, unless the cluster says otherwise.
    retention: Duration,
    tasks: OnceLock<Arc<dyn Tasks>>,
    shards: store::Shards,
    programs: Mutex<program::Cache>,
    records: Mutex<record_cache::RecordCache>,
    turns: step::Turns,
    board: board::Board,
    pollers: Mutex<pollers::Pollers>,
    clock: Mutex<clock::Clock>,
    background_steps: Semaphore,
    places: places::Places,
    pulse: outages::Pulse,
    wakers: queues::Wakers,
    leads: AtomicBool,
    /// Has no permits, and is closed when the node stops.
    running: Semaphore,
    /// Each term holds it for reading, until its calls have ended.
    terms: Arc<RwLock<()>>,
}

impl Herd {
    /// An engine that touches the cluster only when somebody uses workflows. Executions are kept for `retention` after their end.
    #[must_use]
    pub fn new(cluster: Arc<dyn Cluster>, sandbox: Option<Sandbox>, retention: Duration) -> Self {
        Self(Arc::new(Shared {
            cluster,
            sandbox,
            retention,
            tasks: OnceLock::new(),
            shards: store::Shards::default(),
            programs: Mutex::default(),
            records: Mutex::default(),
            turns: step::Turns::default(),
            board: board::Board::default(),
            pollers: Mutex::default(),
            clock: Mutex::default(),
            background_steps: Semaphore::new(BACKGROUND_STEPS_MAX),
            places: places::Places::default(),
            pulse: outages::Pulse::default(),
            wakers: queues::Wakers::default(),
            leads: false.into(),
            running: Semaphore::new(0),
            terms: Arc::default(),
        }))
    }

    /// Says what carries out tasks. Only the first call counts, and it must come before [`Herd::run`].
    pub fn set_tasks(&self, tasks: Arc<dyn Tasks>) {
        self.0.tasks.get_or_init(|| tasks);
    }

    fn tasks(&self) -> &dyn Tasks {
        &**self.0.tasks.get().expect("the tasks are set before the engine runs")
    }

    /// The time of this node's wall clock, without its short jumps.
    #[must_use]
    pub fn now(&self) -> Millis {
        let reading = lock(&self.0.clock).read(self.0.cluster.now(), self.0.cluster.monotonic_ms());
        if let Some(millis) = reading.jumped {
            tracing::warn!(
                "the wall clock has jumped by {:+} s and stayed there; workflows follow it now",
                millis / 1000
            );
            self.0.board.retime(reading.now);
        }
        reading.now
    }

    /// Whether this node should do the cluster's background work now. Two nodes may think so for a moment.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.0.leads.load(Ordering::Relaxed)
    }

    /// What this node knows of the running executions.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.0.board.counts()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The pauses after a store has failed. Without jitter, so that a seed of the simulation is one history.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1)).growing_by(50);
