//! One run of a transaction: the branches do their work, and then the coordinator of `protocols/two_phase_commit` ends them.
//!
//! The branches work one after the other: the databases in the order of their names, then the keyspaces. No database can see that two
//! transactions wait for each other across databases, and with one order they never do. The branches then vote and end at the same time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{
    self as protocol, Branches, ClaimedKey, Decision, Decisions, KeyBranches, Run, Vote,
};
use quorate_model::Wire as _;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::database::Database;
use crate::record::{Recorded, gid};
use crate::request::{Branch, DatabaseBranch, Request};
use crate::roster::{Listed, Roster};
use crate::session::Session;
use crate::statement::{self, RECORDS_BYTES_MAX};
use crate::{Failure, Reason, Shared, TransactionId};

/// How long all statements of a transaction may take together, with the waits for connections and locks.
const WORK_MAX: Duration = Duration::from_secs(20);

/// How a run has ended.
pub(crate) struct Ended {
    /// Its name.
    pub run: String,
    /// The transaction's claim, if it has one after this run.
    pub claimed: Option<Bytes>,
    pub roster: Option<Roster>,
    /// Whether all branches have confirmed their end.
    pub is_finished: bool,
}

/// Does a run. The error says why its outcome is unknown.
pub(crate) async fn to_its_end(
    shared: &Arc<Shared>,
    id: &TransactionId,
    mut run: Run,
    request: Arc<Request>,
) -> Result<Ended, String> {
    let permit = Arc::clone(&shared.admitted).acquire_owned().await.expect("it is never closed");
    let (shared, id) = (Arc::clone(shared), id.clone());
    if shared.stores_rosters() {
        run = run.with_roster(&id.hash());
    }
    // A task of its own releases the locks at once, even if the caller leaves.
    let running = tokio::spawn(async move {
        let _permit = permit;
        let decisions = shared.decisions().await.map_err(|error| error.to_string())?;
        let identity = shared.identity().await.map_err(|error| error.to_string())?;
        Running::new(&shared, decisions, identity, &id, run).complete(&request).await
    });
    running.await.map_err(|error| error.to_string())?
}

struct Running<'r> {
    shared: &'r Shared,
    decisions: &'r Decisions,
    identity: &'r str,
    id: &'r TransactionId,
    run: Run,
    /// The branches that have begun in databases, and the names of these. The branches in keyspaces have the numbers after them.
    sessions: Vec<Mutex<Session<'r>>>,
    databases: Vec<String>,
    keys: Option<KeyBranches>,
    /// The result of each branch of the request.
    results: Vec<Value>,
    /// Whether the run may write the transaction's claim.
    is_pending: bool,
    /// The first reason not to commit. Once it is set, no branch votes yes.
    reason: OnceLock<Reason>,
    /// The claim, as the decision found or left it.
    claimed: OnceLock<Option<Bytes>>,
    /// How many branches have confirmed their end.
    finished_count: AtomicUsize,
}

impl<'r> Running<'r> {
    fn new(shared: &'r Shared, decisions: &'r Decisions, identity: &'r str, id: &'r TransactionId, run: Run) -> Self {
        Self {
            shared,
            decisions,
            identity,
            id,
            run,
            sessions: Vec::new(),
            databases: Vec::new(),
            keys: None,
            results: Vec::new(),
            is_pending: false,
            reason: OnceLock::new(),
            claimed: OnceLock::new(),
            finished_count: AtomicUsize::new(0),
        }
    }

    async fn complete(mut self, request: &Request) -> Result<Ended, String> {
        let pending = timeout(WORK_MAX, self.shared.engine.is_pending(self.id)); // (3)
        let (worked, pending) = tokio::join!(timeout(WORK_MAX, self.work(request)), pending);
        let slow = || (Failure::Unavailable, format!("the branches took more than {} s", WORK_MAX.as_secs()));
        if let Err(reason) = worked.unwrap_or_else(|_| Err(slow())) {
            self.fail(reason);
        }
        self.is_pending = pending == Ok(Some(true));
        if !self.is_pending {
            self.fail((Failure::Unavailable, String::new())); // it is not recorded
        }
        let mut roster = None;
        if self.reason.get().is_none() && !self.sessions.is_empty() {
            roster = self.write_roster().await.map_err(|reason| self.fail(reason)).ok();
        }
        if self.count() == 0 {
            self.decide(protocol::Outcome::Abort).await;
        } else {
            protocol::commit(&self).await;
        }
        if !self.is_pending {
            return Err("the engine does not confirm that it waits for this transaction".to_owned());
        }
        let claimed = self.claimed.take().ok_or("the decisions do not answer")?;
        let finished_count = self.finished_count.load(Ordering::Relaxed);
        assert!(finished_count <= self.count(), "each branch confirms its end once");
        let is_finished = finished_count == self.count();
        Ok(Ended { run: self.run.name, claimed, roster, is_finished })
    }

    /// Asks each branch in a database for its origin, and stores the roster if the run's name promises one. Fails if a branch
    /// is at an old primary.
    async fn write_roster(&mut self) -> Result<Roster, Reason> {
        let asked: Vec<_> = self.sessions.iter_mut().map(|session| session.get_mut().origin()).collect();
        let origins = join_all(asked).await;
        let mut roster = Roster { id: self.id.clone(), run: self.run.name.clone(), branches: Vec::new() };
        for (index, origin) in origins.into_iter().enumerate() {
            roster.branches.push(Listed {
                database: self.databases[index].clone(),
                gid: self.gid(index),
                origin: origin?,
            });
        }
        let databases = self.databases.iter().map(|name| &self.shared.databases[name]);
        let exchanges: Vec<_> = databases.map(|database| exchange(self.shared, database)).collect();
        tokio::try_join!(self.store(&roster), try_join_all(exchanges))?;
        for (session, branch) in self.sessions.iter_mut().zip(&roster.branches) {
            session.get_mut().admit(&branch.origin)?;
        }
        Ok(roster)
    }

    async fn store(&self, roster: &Roster) -> Result<(), Reason> {
        if Run::has_roster(&roster.run) {
            self.shared.has_young_rosters.store(true, Ordering::Relaxed);
            let written = self.decisions.replace(&Roster::key(&roster.run), None, Some(roster.to_bytes())).await;
            written.map_err(|error| (Failure::Unavailable, format!("the branches cannot be recorded: {error}")))?;
        }
        Ok(())
    }

    async fn work(&mut self, request: &Request) -> Result<(), Reason> {
        let branches = request.as_ref().map_err(Clone::clone)?;
        self.results = vec![Value::Null; branches.len()];
        let mut ordered: Vec<(usize, &Branch)> = branches.iter().enumerate().collect();
        ordered.sort_by_key(|(_, branch)| match branch {
            Branch::Database(branch) => (false, branch.database.as_str()),
            Branch::Keys(_) => (true, ""),
        });
        let mut room_bytes = RECORDS_BYTES_MAX;
        for (place, branch) in ordered {
            self.results[place] = match branch {
                Branch::Database(branch) => self.work_in_database(branch, &mut room_bytes).await?,
                Branch::Keys(txn) => {
                    let keys = self.shared.transactions().and_then(|transactions| transactions.key_branches(txn, None));
                    let keys = self.keys.insert(keys.map_err(of_keys)?);
                    if keys.count() == 0 {
                        return Err((Failure::Invalid, "the `Keys` branch names no key".to_owned()));
                    }
                    keys.lock(&self.run).await.map_err(of_keys)?;
                    if !keys.succeeds() && txn.failure.is_empty() {
                        return Err((Failure::Rejected, "keys: a condition does not hold".to_owned()));
                    }
                    json!({ "Succeeded": keys.succeeds() })
                }
            };
        }
        Ok(())
    }

    async fn work_in_database(&mut self, branch: &DatabaseBranch, room_bytes: &mut usize) -> Result<Value, Reason> {
        let DatabaseBranch { database: name, isolation_level, statements } = branch;
        let is_in_order = self.keys.is_none() && self.databases.last().is_none_or(|last| last <= name);
        assert!(is_in_order, "branches take their locks in one order, so no two transactions wait for each other");
        let unknown = || {
            (Failure::Invalid, format!("the node's configuration has no database {name:.100} in [workflows.databases]"))
        };
        let database = self.shared.databases.get(name).ok_or_else(unknown)?;
        let lease = database.begin(*isolation_level, exchange(self.shared, database)).await?;
        self.databases.push(name.clone());
        self.sessions.push(Mutex::new(Session::new(database, lease)));
        let session = self.sessions.last_mut().expect("it was just added").get_mut();
        let result = statement::run_all(&mut session.lease, statements, room_bytes).await;
        result.map_err(|fault| database.reason(fault))
    }

    fn fail(&self, reason: Reason) -> Vote {
        self.reason.get_or_init(|| reason);
        Vote::No
    }

    fn gid(&self, index: usize) -> String {
        gid(self.identity, &self.run.name, index, self.id)
    }

    /// The decision to propose, and what the claim then says.
    fn proposal(&self, proposed: protocol::Outcome) -> (Decision, Result<String, Reason>) {
        if proposed == protocol::Outcome::Abort {
            let reason = self.reason.get_or_init(|| (Failure::Unavailable, "a branch did not vote in time".to_owned()));
            return (Decision::Abort, Err(reason.clone()));
        }
        match self.keys.as_ref().map_or(Ok(Vec::new()), KeyBranches::commits) {
            Ok(keys) => {
                let result = json!({ "Branches": self.results }).to_string();
                (Decision::Commit { keys, databases: self.databases.clone() }, Ok(result))
            }
            Err(error) => (Decision::Abort, Err(of_keys(error))),
        }
    }
}

impl Branches for Running<'_> {
    fn count(&self) -> usize {
        self.sessions.len() + self.keys.as_ref().map_or(0, KeyBranches::count)
    }

    async fn prepare(&self, index: usize) -> Vote {
        let prepared = match (self.sessions.get(index), &self.keys) {
            _ if self.reason.get().is_some() => return Vote::No,
            (Some(session), _) => session.lock().await.prepare(&self.gid(index)).await,
            (None, Some(keys)) => keys.rehearse(index - self.sessions.len()).await.map_err(of_keys),
            (None, None) => return Vote::No,
        };
        prepared.map_or_else(|reason| self.fail(reason), |()| Vote::Yes)
    }

    async fn decide(&self, proposed: protocol::Outcome) -> Option<protocol::Outcome> {
        if proposed == protocol::Outcome::Commit {
            assert!(self.reason.get().is_none(), "a run proposes to commit only if no branch has failed");
            assert!(self.is_pending, "a run commits only together with its transaction's claim");
        }
        let (proposal, result) = self.proposal(proposed);
        let recorded =
            Recorded { id: self.id.clone(), run: self.run.name.clone(), databases: self.databases.clone(), result };
        let claim = self.is_pending.then(|| ClaimedKey { key: self.id.claim_key(), value: recorded.to_bytes() }); // (1)
        let decided = self.decisions.decide(&self.run, &proposal, claim.as_ref()).await.ok()?;
        self.claimed.get_or_init(|| decided.claimed);
        Some(decided.outcome)
    }

    async fn finish(&self, index: usize, outcome: protocol::Outcome) -> bool {
        let is_finished = match (self.sessions.get(index), &self.keys) {
            (Some(session), _) => session.lock().await.finish(&self.gid(index), outcome).await,
            (None, Some(keys)) => keys.finish(index - self.sessions.len(), outcome).await,
            (None, None) => true,
        };
        self.finished_count.fetch_add(usize::from(is_finished), Ordering::Relaxed);
        true // the caller finds out what has become of a branch that does not confirm its end
    }
}

async fn exchange(shared: &Shared, database: &Database) -> Result<(), Reason> {
    let unchecked = |error| format!("the timeline of database {} cannot be checked: {error}", database.name);
    shared.exchange(&database.timelines).await.map_err(|error| (Failure::Unavailable, unchecked(error)))
}

fn of_keys(error: Error) -> Reason {
    let failure = match error {
        Error::KeysPrepared | Error::KeysMoved => Failure::Conflict,
        Error::KeyNotFound | Error::LeaseNotFound | Error::Compacted | Error::FutureRevision => Failure::Rejected,
        Error::NoLeader
        | Error::TimedOut
        | Error::Stopped
        | Error::TooManyRequests
        | Error::LogFull
        | Error::NoSpace
        | Error::Corrupt => Failure::Unavailable,
        _ => Failure::Invalid,
    };
    (failure, format!("keys: {error}"))
}
