//! Herd runs workflows durably. An execution is a value in a replicated store. A node loads it, lets the pure interpreter take one step up to
//! the next effects, and commits the new value together with the new events, if no other node has changed it meanwhile.
//!
//! 1. Each step is one compare-and-set, so all steps of an execution have one order and its history has no gaps, whichever nodes take them.
//! 2. Effects are derived from the committed value, its *agenda*. So none happens before its step is durable, and a crash loses none.
//! 3. An effect may be attempted twice, always with the same operation id. Only the first result is applied: it ends the task.
//!
//! Which node fires timers and makes calls is therefore only a matter of speed. It is the head of the execution's shard.
//!
//! Each node has one [`Herd`], which is only a list of roles. A role has its own state, and the lower roles that it uses:
//!
//! ```text
//! Driver -> Runners -> Calls -> Children -> Steps -> Records -> Placement -> Shards
//!                            -> Operations -> Queues -> Records
//! the API, Activities, Exchanges, Runners -> Steps -> Programs -> Evaluator
//! ```
//!
//! | file | what |
//! |------|------|
//! | `herd` | puts the roles together |
//! | `store`, `layout` | what Herd needs from a cluster; the keys of a shard |
//! | `placement` | which shard has an execution; adds shards |
//! | `catalog` | documents of the API: state machines, activities, schedules |
//! | `program`, `record`, `summary` | what an execution runs; what is stored of it; what lists show of it |
//! | `parts` | reads a record with the large texts that are stored beside it |
//! | `step`, `requests` | load, apply, commit; the steps that people ask for |
//! | `record_cache`, `group_commit` | spare a step its read; let steps share a write |
//! | `records`, `search`, `count` | one execution and its history; lists of executions; their numbers |
//! | `filter`, `stream` | which executions are wanted; which keys of a shard are read to find them |
//! | `backfill` | gives indexes to the executions of earlier releases |
//! | `board`, `driver` | the agendas in memory; the task that keeps them current |
//! | `activities`, `runner` | tasks for workers; timers and calls |
//! | `exchange` | our own protocol for workers: many results and claims in one request |
//! | `pollers` | when workers last polled at this node |
//! | `callers`, `terms` | which head makes each call; how a node finishes its calls after its term |
//! | `calls`, `places` | makes one call; how many each state machine has under way |
//! | `outages` | when this node could not serve, so that no timeout counts that time |
//! | `children` | starts, stops and awaits the children of an execution |
//! | `spool` | the results and the failed children of a map run, and the journal of code, beside the record |
//! | `clock`, `timekeeper` | the wall clock without its short jumps; the time of the node and of each execution |
//! | `operations`, `queues` | operations with an id or resources, across executions; in which order they begin |
//! | `concerns`, `monitor` | which executions are parked or stuck; reads their reasons, and tells a person |
//! | `outcomes` | how many executions of each state machine have started and ended here, and how |
//! | `tokens` | finds task tokens in a text |
//! | `policies` | the limit and the retention of a state machine or an activity |
//! | `tickets`, `lines`, `book`, `admission` | what waits or runs under a limit: in its record, on the board, in the first shard; whose turn it is |
//! | `audiences`, `notices`, `outbox` | who is told about executions; what a step writes for them; its delivery |
//! | `expiry` | removes executions some time after their end |
//! | `unused` | answers reads while the cluster has no workflows |
//! | `time` | pauses, which are virtual in a simulation |
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! herd
//! driver exchange tokens
//! runner
//! calls
//! activities admission backfill children expiry
//! monitor (operations queues) (step requests) book outbox
//! count records search
//! pollers
//! parts placement stream timekeeper
//! board
//! concerns filter lines outcomes program record_cache unused
//! (record spool callers summary tickets notices) host
//! policies
//! catalog terms
//! (store group_commit)
//! outages
//! audiences clock layout places time
//! ```
//!
//! A seed of the simulation must give one history. So each `select!` is biased, no hash map is iterated where the order matters, and no
//! `watch` has several receivers, since it wakes them in a random order.
//!
//! Rejected: running the interpreter on every replica as it applies the log. Replicas would differ as soon as two releases or two time
//! limits do, and an expression that kills a node would kill all of them, again at each restart.

mod activities;
mod admission;
mod audiences;
mod backfill;
mod board;
mod book;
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
mod herd;
mod host;
mod layout;
mod lines;
mod monitor;
mod notices;
mod operations;
mod outages;
mod outbox;
mod outcomes;
mod parts;
mod placement;
mod places;
mod policies;
mod pollers;
mod program;
mod queues;
mod record;
mod record_cache;
mod records;
mod requests;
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
mod tickets;
pub mod time;
mod timekeeper;
mod tokens;
mod unused;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::{CallFailure, Export, Reading, UNSUPPORTED};
use quorate_timing::Backoff;
use serde_json::Value;

pub use activities::{Activities, Claimed, TokenError};
pub use admission::Admission;
pub use audiences::{Audience, Subscriptions};
pub use board::Counts;
pub use catalog::{Catalog, Document};
pub use concerns::{Concern, Concerned};
pub use count::{Counter, Tally};
pub use driver::Driver;
pub use exchange::{Assignment, Exchange, Exchanged, Exchanges, Progress, Receipt, Report};
pub use expiry::{Expiry, Removal};
pub use filter::Filter;
pub use herd::{Herd, Roles};
pub use host::Evaluator;
pub use lines::Load;
pub use monitor::Monitor;
pub use notices::EndedSpans;
pub use operations::Operations;
pub use outbox::{Deliveries, Outbox};
pub use outcomes::{DURATION_BOUNDS_MS, ENDS, Ends, MachineCounts};
pub use placement::Placement;
pub use policies::{Limit, POLICIES_CHANGED, Policies, Policy, Retention};
pub use pollers::{Pollers, Queue};
pub use program::{Program, Programs};
pub use record::{BUILD_LABEL, Record};
pub use records::Records;
pub use requests::Replacement;
pub use search::Search;
pub use spool::Spool;
pub use step::{Launch, Started, Steps};
pub use store::{Changes, Cluster, FIRST_SHARD, SHARD_COUNT_MAX, Store, shard_name};
pub use summary::Summary;
pub use timekeeper::Timekeeper;
pub use tokens::{FoundToken, TOKEN_DIGITS_MIN, Tokens};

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

    /// Hands notices to their receiver, and says of each whether it was taken, or why not. Each is JSON.
    fn deliver(&self, _audience: Audience, notices: Vec<Bytes>) -> BoxFuture<'_, Vec<Result<(), String>>> {
        Box::pin(async move { vec![Err("this node has no receivers".to_owned()); notices.len()] })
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
    /// The role of the state machine.
    pub machine_role_arn: String,
    /// The `traceparent` for the callee, if the execution is traced.
    pub trace_parent: Option<String>,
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The pauses after a store has failed. Without jitter, so that a seed of the simulation is one history.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1)).growing_by(50);
