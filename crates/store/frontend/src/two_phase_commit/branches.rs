//! The coordinator's side of the branches in keyspaces.
//!
//! The branches are locked one after the other, in the order of their keyspaces' numbers, so no two transactions wait for each other. Then
//! all conditions are known. A branch votes yes if it can rehearse the operations that they choose, which also yields their answers.

use std::sync::Mutex;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_kv::once::{SharedId, home_key};
use quorate_kv::prepared::{Branch, Commit};
use quorate_kv::{Done, OpDone, Revision, Span, Txn, TxnDone, check};
use quorate_model::Wire as _;

use super::plan::{ByKeyspace, Plan};
use super::runs::Run;
use super::{Outcome, Transactions};
use crate::error::{Error, Pending};
use crate::limits::MemoryPermit;
use crate::lock;
use crate::request::{BranchRequest, Fits, Locked, Reply, Request, TxnReply, Written, expected, spans_of};
use crate::stores::{Others, unsupported};

/// The longest answer that is remembered with an operation id. The decision has to carry it.
const REMEMBERED_BYTES_MAX: usize = 1 << 20;

/// The branches that one run of a transaction has in keyspaces.
pub struct KeyBranches {
    transactions: Transactions,
    plan: Plan,
    /// The numbers of the keyspaces, ascending.
    numbers: Vec<u32>,
    /// The branches that were not sent yet.
    unsent: ByKeyspace<Branch>,
    /// The keyspace that remembers the operation id.
    home: Option<u32>,
    run: Bytes,
    holds: ByKeyspace<Vec<bool>>,
    chosen: ByKeyspace<Vec<u32>>,
    rehearsed: Mutex<ByKeyspace<TxnReply>>,
}

impl Transactions {
    /// Takes a transaction apart, for one run. The caller has checked its permissions.
    ///
    /// # Errors
    /// When the transaction is malformed, one of its ranges is in several keyspaces, or a keyspace has no log.
    pub fn key_branches(&self, txn: &Txn, id: Option<&Bytes>) -> Result<KeyBranches, Error> {
        check::txn(txn, usize::MAX)?;
        let number_of = |span: &Span| match self.topology.mounts.holding([span])? {
            Some(mount) if !self.topology.mounts.is_on_log(mount.number) => {
                Err(unsupported(&mount.name, mount.replication.name(), "get, put and delete keys", Others::OnLogs))
            }
            mount => Ok(mount.map_or(0, |mount| mount.number)),
        };
        let mut unsent = ByKeyspace::new();
        let plan = Plan::of(txn, &number_of, &mut unsent)?;
        let mut home = None;
        if let Some(id) = id
            && let Some(span) = spans_of(txn).iter().find(|span| span.start() == home_key(txn))
        {
            let number = *home.insert(number_of(span)?);
            let branch = unsent.get_mut(&number).filter(|branch| branch.names(span)).ok_or(Error::KeysMoved)?;
            branch.id = Some(SharedId::new(id.clone(), txn));
        }
        Ok(KeyBranches {
            transactions: self.clone(),
            plan,
            numbers: unsent.keys().copied().collect(),
            unsent,
            home,
            run: Bytes::new(),
            holds: ByKeyspace::new(),
            chosen: ByKeyspace::new(),
            rehearsed: Mutex::default(),
        })
    }

    async fn ask_branch<T: Fits<Reply>>(&self, number: u32, request: BranchRequest) -> Result<T, Error> {
        self.router.ask(Request::Branch(number, request)).await
    }

    /// Ends a branch, and returns whether that is confirmed. The branch of a deleted keyspace has ended with it.
    pub(super) async fn finish_branch(&self, number: u32, run: Bytes, commit: Option<Commit>) -> bool {
        self.topology.was_deleted(number)
            || self.ask_branch::<Written<Done>>(number, BranchRequest::Finish { run, commit }).await.is_ok()
    }

    /// The runs that are prepared in a keyspace, if it answers.
    pub(super) async fn runs_in(&self, number: u32) -> Option<Vec<Bytes>> {
        if self.topology.was_deleted(number) {
            return Some(Vec::new());
        }
        self.ask_branch(number, BranchRequest::List).await.ok()
    }
}

impl KeyBranches {
    /// How many keyspaces take part.
    #[must_use]
    pub fn count(&self) -> usize {
        self.numbers.len()
    }

    /// Stores the branches in their keyspaces, which locks their keys. Returns the first answer instead if the operation id is known.
    ///
    /// # Errors
    /// When a keyspace refuses or does not answer. Unless all branches are locked, the run has to be aborted.
    pub fn lock<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<TxnDone>> {
        Box::pin(async move {
            self.run = run.id.clone();
            self.wake().await;
            while let Some((number, branch)) = self.unsent.pop_first() {
                let condition_count = branch.compare.len();
                let branch = Branch { run: run.id.clone(), ..branch };
                let holds = match self.transactions.ask_branch(number, BranchRequest::Prepare(Box::new(branch))).await?
                {
                    Locked::Holds(holds) => holds,
                    Locked::Before(first) => return Ok(Some(first)),
                };
                self.holds.insert(number, expected((holds.len() == condition_count).then_some(holds))?);
            }
            self.plan.choose(&self.holds, &mut self.chosen);
            Ok(None)
        })
    }

    /// Wakes the sleeping keyspaces at the same time, and before any key is locked.
    async fn wake(&self) {
        let mut sleeping = self.numbers.clone();
        sleeping.retain(|number| self.transactions.topology.state().sleeps(*number));
        if sleeping.len() > 1 {
            // A keyspace that does not answer will not answer the request for its lock either.
            join_all(sleeping.into_iter().map(|number| self.transactions.runs_in(number))).await;
        }
    }

    /// Whether the outermost conditions hold. Call it after all branches are locked.
    #[must_use]
    pub fn succeeds(&self) -> bool {
        self.plan.succeeds(&self.holds)
    }

    /// Checks that a locked branch can commit.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn rehearse(&self, index: usize) -> Pending<'_, ()> {
        Box::pin(async move {
            let number = self.numbers[index];
            let Some(chosen) = self.chosen.get(&number) else { return Ok(()) }; // it only keeps its conditions true
            let request = BranchRequest::Rehearse { run: self.run.clone(), chosen: chosen.clone() };
            let reply: TxnReply = self.transactions.ask_branch(number, request).await?;
            let mut reply = expected((reply.done.answers.len() == chosen.len()).then_some(reply))?;
            // Other commands may come before the commit, so the revision of the transaction's own writes is not known.
            for answer in &mut reply.done.answers {
                let OpDone::Range(found) = answer else { continue };
                let revisions = found.kvs.iter_mut().flat_map(|kv| [&mut kv.create_revision, &mut kv.mod_revision]);
                revisions.filter(|revision| **revision > reply.revision).for_each(|revision| *revision = Revision(0));
            }
            lock(&self.rehearsed).insert(number, reply);
            Ok(())
        })
    }

    /// What each keyspace is to commit. Call it after all branches are rehearsed.
    ///
    /// # Errors
    /// When the answer is too long to be remembered with the operation id.
    pub fn commits(&self) -> Result<Vec<(u32, Commit)>, Error> {
        let commits: Vec<_> = self.numbers.iter().map(|number| (*number, self.commit(*number))).collect();
        let answer = commits.iter().find_map(|(_, commit)| commit.answer.as_ref());
        let is_long = answer.is_some_and(|answer| answer.to_bytes().len() > REMEMBERED_BYTES_MAX);
        if is_long { Err(Error::AnswerNotRemembered) } else { Ok(commits) }
    }

    fn commit(&self, number: u32) -> Commit {
        let chosen = self.chosen.get(&number).cloned().unwrap_or_default();
        Commit { chosen, answer: (self.home == Some(number)).then(|| self.done()) }
    }

    fn done(&self) -> TxnDone {
        let rehearsed = lock(&self.rehearsed);
        let mut answers: ByKeyspace<_> =
            rehearsed.iter().map(|(number, it)| (*number, it.done.answers.iter())).collect();
        self.plan.answer(&self.holds, &mut |number| {
            let next = answers.get_mut(&number).and_then(Iterator::next);
            next.expect("a branch votes yes only with an answer to each chosen operation").clone()
        })
    }

    /// The reply to a transaction that has committed. It has no revision, since each keyspace counts its own.
    pub(super) fn reply(&self) -> TxnReply {
        let permit = MemoryPermit::sum(lock(&self.rehearsed).values().filter_map(|reply| reply.permit.as_ref()));
        TxnReply::written(Revision(0), self.done(), permit)
    }

    /// Ends a branch. Returns whether that is confirmed.
    pub fn finish(&self, index: usize, outcome: Outcome) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let number = self.numbers[index];
            let commit = (outcome == Outcome::Commit).then(|| self.commit(number));
            self.unsent.contains_key(&number) || self.transactions.finish_branch(number, self.run.clone(), commit).await
        })
    }
}
