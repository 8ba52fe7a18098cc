//! PostgreSQL as a participant of two-phase commit: one transaction over several databases, and over keys.
//!
//! | file | what |
//! |------|------|
//! | `request` | the parameters of a task: branches and their statements |
//! | `transaction` | one call: runs until there is an outcome, then the wait for all branches |
//! | `loss` | after a restore: finds the runs of the lost cluster, so that none is repeated |
//! | `run` | one try of a transaction: the work, then the commit protocol |
//! | `session` | the statements of two-phase commit |
//! | `statement`, `value` | a user's statements, with their parameters and rows |
//! | `database`, `pool` | the hosts of a database, and the connections to them |
//! | `settings` | the connection string |
//! | `connection`, `fault` | PostgreSQL's protocol, and the kinds of its errors |
//! | `record` | the name of a branch in PostgreSQL, and the outcome as it is stored |
//! | `origin`, `roster` | which server prepared a branch, and the check that it has ended there as decided |
//! | `timeline` | keeps branches away from an old primary |
//! | `recovery` | finishes branches in doubt, and forgets old decisions |
//!
//! **Why a transaction has its effect at most once.** Each call is a run with branches of its own, since PostgreSQL does not remember that
//! a branch has ended. (1) A run commits only together with the transaction's claim, which is written once. (2) A claim is forgotten only
//! after the engine has said that the transaction is no longer pending. (3) A run asks the engine after it has found no claim, and goes on
//! only if the transaction is pending. So no claim was forgotten before the run began, and one that is forgotten later makes the run too
//! old to commit (see [`Decisions`]).
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! (transaction run loss recovery roster)              # one unit: a call, and what finishes it after a crash or a restore
//! statement
//! value
//! (database pool session connection origin timeline)  # one unit: a database, and which server each connection reaches
//! fault record request settings
//! ```

mod connection;
mod database;
mod fault;
mod loss;
mod origin;
mod pool;
mod record;
mod recovery;
mod request;
mod roster;
mod run;
mod session;
mod settings;
mod statement;
#[cfg(test)]
mod tests;
mod timeline;
mod transaction;
mod value;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{Decisions, Transactions};
use quorate_kv::Txn;
use quorate_model::Feature;
use serde_json::Value;
use tokio::sync::{Notify, OnceCell, Semaphore};

use database::Database;
use loss::Heard;
pub use request::keys_of;

/// How many transactions a node works on at once. Further calls wait.
const TRANSACTIONS_MAX: usize = 256;

/// Names a transaction within its cluster. Calls with the same id have at most one effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionId {
    /// The execution.
    pub execution: String,
    /// The operation within the execution.
    pub operation: String,
    /// The attempt of the operation.
    pub attempt: u32,
}

/// How a transaction ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// All branches have committed. The value is the task's result.
    Committed(Value),
    /// No branch takes effect, now or later.
    Aborted {
        /// The kind of reason.
        failure: Failure,
        /// The reason, for people.
        cause: String,
    },
    /// A branch has ended against the decision, as the text says. It is listed for a person.
    Mixed(String),
    /// The end of a branch, or the decision, cannot be known, as the text says. It is listed for a person.
    InDoubt(String),
    /// It may have committed, for the reason in the text. Call again with the same id.
    Unknown(String),
}

/// Why a transaction was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The parameters or the configuration are wrong. Another attempt does not help.
    Invalid,
    /// A statement failed or changed another number of rows than expected, or a condition on keys does not hold.
    Rejected,
    /// Another transaction was in the way. Another attempt may succeed.
    Conflict,
    /// A database or a keyspace did not answer in time, or has no room. Another attempt may succeed.
    Unavailable,
}

impl Failure {
    /// The name of the error, by which `Retry` and `Catch` match it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Invalid => "Quorate.Commit.Invalid",
            Self::Rejected => "Quorate.Commit.Rejected",
            Self::Conflict => "Quorate.Commit.Conflict",
            Self::Unavailable => "Quorate.Commit.Unavailable",
        }
    }
}

/// A reason to abort, and its text.
type Reason = (Failure, String);

/// The caller of [`Committer::commit`].
pub trait Engine: Send + Sync {
    /// Whether the outcome of a transaction may still be asked for; `None` if that cannot be told now. Once the answer is false it must
    /// stay false, and an answer of true must come from a linearizable read.
    fn is_pending<'a>(&'a self, id: &'a TransactionId) -> BoxFuture<'a, Option<bool>>;

    /// When the transaction's execution started, in milliseconds since 1970; `None` if that cannot be told now.
    fn started_at_ms<'a>(&'a self, id: &'a TransactionId) -> BoxFuture<'a, Option<u64>>;
}

/// Coordinates transactions over the configured databases. Clones share their connections.
#[derive(Clone)]
pub struct Committer(Arc<Shared>);

struct Shared {
    /// `None` in tests, which have decisions but no keyspaces.
    transactions: Option<Transactions>,
    decisions: OnceCell<Decisions>,
    /// See [`Decisions::identity`].
    identity: OnceCell<String>,
    /// See [`Decisions::lost_at_ms`].
    lost_at_ms: OnceCell<Option<u64>>,
    databases: BTreeMap<String, Database>,
    engine: Arc<dyn Engine>,
    admitted: Arc<Semaphore>,
    audit_is_due: Notify,
    /// Whether this node has written or seen a roster since recovery last looked here.
    has_young_rosters: AtomicBool,
    /// The databases that were seen to have no branch of another identity, and at how many of their hosts.
    without_strangers: Mutex<BTreeMap<String, Heard>>,
}

impl Committer {
    /// A committer for databases that are given by name and connection string. It connects when it needs to.
    ///
    /// # Errors
    /// Which connection string is wrong, and why.
    pub fn new(
        transactions: Transactions,
        databases: &BTreeMap<String, String>,
        engine: Arc<dyn Engine>,
    ) -> Result<Self, String> {
        Self::with(Some(transactions), None, databases, engine)
    }

    /// Checks the connection strings, without connecting.
    ///
    /// # Errors
    /// As [`Committer::new`].
    pub fn check(databases: &BTreeMap<String, String>) -> Result<(), String> {
        databases.iter().try_for_each(|(name, text)| Database::new(name, text).map(drop))
    }

    fn with(
        transactions: Option<Transactions>,
        decisions: Option<Decisions>,
        databases: &BTreeMap<String, String>,
        engine: Arc<dyn Engine>,
    ) -> Result<Self, String> {
        let databases = databases.iter().map(|(name, text)| Ok((name.clone(), Database::new(name, text)?)));
        Ok(Self(Arc::new(Shared {
            transactions,
            decisions: OnceCell::new_with(decisions),
            identity: OnceCell::new(),
            lost_at_ms: OnceCell::new(),
            databases: databases.collect::<Result<_, String>>()?,
            engine,
            admitted: Arc::new(Semaphore::new(TRANSACTIONS_MAX)),
            audit_is_due: Notify::new(),
            has_young_rosters: AtomicBool::new(false),
            without_strangers: Mutex::default(),
        })))
    }

    /// Runs the transaction that `parameters` describe, unless it has an outcome already. `keys` is what [`keys_of`] found in them, parsed
    /// and authorized by the caller. Any node may call this at any time, and may drop the future.
    pub fn commit(&self, id: TransactionId, parameters: &Value, keys: Option<Txn>) -> BoxFuture<'_, Outcome> {
        let request = request::parse(parameters, keys);
        Box::pin(async move {
            let outcome = transaction::transaction(&self.0, &id, request).await;
            outcome.unwrap_or_else(|error| Outcome::Unknown(format!("the decisions do not answer: {error}")))
        })
    }

    /// Creates the decisions if there are databases, and tries until that works. A restore marks the decisions, so a snapshot that has
    /// executions needs them even before the first commit.
    pub fn create_decisions(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            while !self.0.databases.is_empty() && self.0.decisions().await.is_err() {
                tokio::time::sleep(recovery::IN_DOUBT_MAX).await;
            }
        })
    }

    /// Finishes this cluster's branches whose coordinator is gone, and forgets old decisions. Every node runs it, until the node stops.
    pub fn recover(self) -> BoxFuture<'static, ()> {
        Box::pin(async move { recovery::run(&self.0).await })
    }
}

impl Shared {
    async fn decisions(&self) -> Result<&Decisions, Error> {
        self.decisions.get_or_try_init(async || self.transactions()?.decisions().await).await
    }

    async fn identity(&self) -> Result<&String, Error> {
        self.identity.get_or_try_init(async || self.decisions().await?.identity().await).await
    }

    /// Whether the feature level allows rosters and timelines in the decisions.
    fn stores_rosters(&self) -> bool {
        self.transactions.as_ref().is_none_or(|transactions| Feature::PreparedServers.is_on(transactions.level()))
    }

    /// Whether the decisions can be used without creating them.
    fn has_decisions(&self) -> bool {
        self.transactions.as_ref().is_none_or(|transactions| transactions.existing_decisions().is_some())
    }

    fn without_strangers(&self) -> MutexGuard<'_, BTreeMap<String, Heard>> {
        self.without_strangers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn transactions(&self) -> Result<&Transactions, Error> {
        self.transactions.as_ref().ok_or(Error::NoLeader)
    }
}
