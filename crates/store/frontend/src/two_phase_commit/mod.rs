//! Transactions over several keyspaces, by two-phase commit. The node that a client asks is the coordinator.
//!
//! | file | what |
//! |------|------|
//! | `driver` | runs the coordinator of `protocols/two_phase_commit` against real participants |
//! | `decisions` | the write-once registers, as keys of an internal keyspace |
//! | `runs` | the names of runs, which tell whether a missing decision may be lost |
//! | `reports` | the branches that need a person |
//! | `plan` | takes a transaction apart by keyspace, and puts the answers together |
//! | `branches` | the coordinator's side of the branches in keyspaces |
//! | `recovery` | finishes branches whose coordinator is gone, and forgets old decisions |
//!
//! A member's side is in `local/branches`, and `stores/prepared` lets other requests wait for prepared keys.
//!
//! A run locks all keys that the transaction names, in all keyspaces, before it releases any. That is two-phase locking, so transactions
//! are serializable. One that only reads takes the same way, with shared locks: its commit proves that it held all of them at once.

mod branches;
mod decisions;
mod driver;
mod plan;
mod recovery;
mod reports;
mod runs;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::{Command, Revision, Txn};
use quorate_model::Feature;
use quorate_node::metrics::Metrics;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Topology;
use crate::error::Error;
use crate::internal::Internals;
use crate::request::{Call, TxnReply};
use crate::route::Router;
pub use branches::KeyBranches;
pub use decisions::{ClaimedKey, Decided, Decision, Decisions, Entry, Kind, Store};
pub use driver::{Branches, commit, resolve};
pub use recovery::{Ages, Doubts, FORGET_INTERVAL, KEPT_FOR};
pub use reports::{Report, Resolution, Trouble, Unresolved};
pub use runs::Run;

pub use quorate_protocols::two_phase_commit::{Outcome, Vote};

/// How many transactions a node coordinates at once. Further ones are refused.
static COORDINATED: Semaphore = Semaphore::const_new(1_024);
/// The pause before a transaction whose run was aborted starts another one.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Coordinates transactions over several keyspaces, and finishes those whose coordinator is gone. Its callers have checked permissions.
#[derive(Clone)]
pub struct Transactions {
    pub(crate) topology: Arc<Topology>,
    pub(crate) router: Arc<Router>,
    pub(crate) internals: Internals,
    pub(crate) metrics: Arc<Metrics>,
}

impl Transactions {
    /// The feature level of the cluster, as far as this node knows.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.topology.level()
    }

    /// Whether a transaction that one keyspace could not take may be run over several.
    pub(crate) fn may_coordinate(call: &Call, refusal: &Error) -> bool {
        matches!(refusal, Error::SeveralKeyspaces(..) | Error::SeveralShards(_) | Error::KeysMoved)
            && call.forwarded_for.is_none()
    }

    /// Runs an authorized transaction over several keyspaces. Returns `refusal` if its keys, or the cluster's level, do not allow that.
    pub(crate) async fn coordinate(&self, call: &Call, txn: Txn, refusal: Error) -> Result<TxnReply, Error> {
        if !self.key_branches(&txn, None).is_ok_and(|branches| branches.count() > 1) {
            return Err(refusal);
        }
        if !self.topology.reaches(Feature::TwoPhaseCommit).await {
            return Err(refusal);
        }
        if Command::Txn(txn.clone()).payload_bytes() > self.topology.request_limits.write_bytes_max() {
            return Err(Error::RequestTooLarge);
        }
        let permit = COORDINATED.try_acquire().map_err(|_| Error::TooManyRequests)?;
        let transactions = self.clone();
        let id = call.operation_id.clone();
        let patience = self.topology.patience();
        // A task of its own releases the keys at once, even if the client leaves.
        let runs = tokio::spawn(async move {
            let _permit = permit;
            let last_start = Instant::now() + patience * 3 / 4;
            loop {
                match transactions.run_once(&txn, id.as_ref()).await {
                    Ended::Aborted(error) if is_passing(&error) && Instant::now() < last_start => {}
                    Ended::Aborted(error) => return Err(error),
                    Ended::Answered(reply) => return Ok(reply),
                    Ended::Unknown => return Err(Error::TimedOut),
                }
                sleep(RETRY_INTERVAL).await;
            }
        });
        timeout(patience, runs).await.ok().and_then(Result::ok).unwrap_or(Err(Error::TimedOut))
    }

    async fn run_once(&self, txn: &Txn, id: Option<&Bytes>) -> Ended {
        let begun = async {
            let keys = self.key_branches(txn, id)?;
            let decisions = self.decisions().await?;
            let (run, _) = decisions.begin(Kind::Keys, None).await?;
            Ok(KeysRun { keys, decisions, run, failure: OnceLock::new(), may_have_committed: AtomicBool::new(false) })
        };
        let mut run = match begun.await {
            Ok(run) => run,
            Err(error) => return Ended::Aborted(error),
        };
        let first = match run.keys.lock(&run.run).await {
            Ok(first) => first,
            Err(error) => {
                run.fail(error);
                None
            }
        };
        if first.is_some() {
            run.fail(Error::OperationIdReused); // only to release the keys: the client gets the first answer
        }
        let outcome = commit(&run).await;
        match (first, outcome, run.failure.take()) {
            (Some(done), ..) => Ended::Answered(TxnReply::written(Revision(0), done, None)),
            (None, Some(Outcome::Commit), _) => Ended::Answered(run.keys.reply()),
            (None, _, Some(error)) => Ended::Aborted(error),
            // The run was too slow: a vote was overdue, or a member took the coordinator for dead.
            (None, Some(Outcome::Abort), None) if !*run.may_have_committed.get_mut() => Ended::Aborted(Error::TimedOut),
            (None, _, None) => Ended::Unknown,
        }
    }
}

/// How a run ended.
enum Ended {
    Answered(TxnReply),
    /// It did nothing.
    Aborted(Error),
    Unknown,
}

/// Whether another run may succeed where one was aborted for this reason.
fn is_passing(error: &Error) -> bool {
    matches!(error, Error::KeysPrepared | Error::KeysMoved | Error::NoLeader | Error::TimedOut)
}

/// One run of a transaction that has only keys.
struct KeysRun {
    keys: KeyBranches,
    decisions: Decisions,
    run: Run,
    /// The first reason not to commit. Once it is set, no commit is proposed.
    failure: OnceLock<Error>,
    /// Whether a proposal to commit got no answer; see [`Decided::outcome`].
    may_have_committed: AtomicBool,
}

impl KeysRun {
    fn fail(&self, error: Error) -> Vote {
        self.failure.get_or_init(|| error);
        Vote::No
    }
}

impl Branches for KeysRun {
    fn count(&self) -> usize {
        self.keys.count()
    }

    async fn prepare(&self, index: usize) -> Vote {
        if self.failure.get().is_some() {
            return Vote::No;
        }
        self.keys.rehearse(index).await.map_or_else(|error| self.fail(error), |()| Vote::Yes)
    }

    async fn decide(&self, proposed: Outcome) -> Option<Outcome> {
        let proposal = match (proposed == Outcome::Commit).then(|| self.keys.commits()) {
            Some(Ok(keys)) => Decision::Commit { keys, databases: Vec::new() },
            Some(Err(error)) => {
                self.fail(error);
                Decision::Abort
            }
            None => Decision::Abort,
        };
        let decided = self.decisions.decide(&self.run, &proposal, None).await;
        if decided.is_err() && proposal != Decision::Abort {
            self.may_have_committed.store(true, Ordering::Relaxed);
        }
        decided.ok().map(|decided| decided.outcome)
    }

    async fn finish(&self, index: usize, outcome: Outcome) -> bool {
        self.keys.finish(index, outcome).await
    }
}
