//! Recovery: every member of a keyspace finishes the branches that stay prepared for long, and the leader of the decisions forgets old ones.
//!
//! A member cannot tell a dead coordinator from a slow one, and need not: both propose to the same register. But a member that is too
//! quick aborts every run, so its patience follows the time that its own writes take.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use quorate_control::swami::DEFAULT;
use quorate_kv::prepared::Commit;
use quorate_kv::{Op, Revision, Span};
use quorate_model::Wire as _;
use quorate_node::recovery::decisions::KEYSPACE;
use tokio::time::{Instant, interval, sleep, sleep_until};

use super::decisions::{Decision, Decisions, Entry, Kind};
use super::driver::{Branches, resolve};
use super::reports::{Report, Trouble};
use super::{Outcome, Transactions, Vote};
use crate::error::Error;

/// How long a branch in a keyspace may be prepared before its coordinator is taken for dead: at least, and at most.
const PATIENCE: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(10);
/// Within these bounds, a coordinator gets the time of this many writes.
const PATIENCE_WRITE_COUNT: u32 = 24;
/// How long a branch is prepared before a member times a write.
const TIMED_AFTER: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How many characters of a key or a value a report shows.
const SHOWN_LEN_MAX: usize = 100;
/// How long a decision is kept at least. A run that takes longer cannot commit.
pub const KEPT_FOR: Duration = Duration::from_secs(60);
/// How often to look for decisions to forget. Their keyspace sleeps only after a longer time without use.
pub const FORGET_INTERVAL: Duration = Duration::from_secs(4);

/// Since when this node has seen each prepared branch.
#[derive(Debug)]
pub struct Doubts<T>(BTreeMap<T, Instant>);

impl<T> Default for Doubts<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Ord + Clone> Doubts<T> {
    /// Takes all branches that are prepared now, and returns those that have been for `patience`.
    pub fn overdue(&mut self, prepared: Vec<T>, patience: Duration) -> Vec<T> {
        let now = Instant::now();
        self.0 = prepared.into_iter().map(|branch| (branch.clone(), *self.0.get(&branch).unwrap_or(&now))).collect();
        self.0.iter().filter(|(_, since)| now - **since >= patience).map(|(branch, _)| branch.clone()).collect()
    }
}

/// When this node saw which revisions of the decisions.
#[derive(Debug, Default)]
pub struct Ages {
    seen: VecDeque<(Instant, Revision)>,
    newest: Revision,
}

impl Transactions {
    /// Finishes branches whose coordinator is gone, and forgets old decisions. One gateway of each node runs it, until the node stops.
    pub fn recover(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            tokio::join!(this.resolve_doubts(), this.forget_decisions(), this.count_reports());
        })
    }

    async fn resolve_doubts(&self) {
        let (mut doubts, mut ticks) = (Doubts::default(), interval(LOOK_INTERVAL));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut resolving, mut calls) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            tokio::select! {
                Some(branch) = calls.next() => drop(resolving.remove(&branch)),
                _ = ticks.tick() => {
                    for branch in doubts.overdue(self.prepared_here().await, TIMED_AFTER) {
                        if resolving.insert(branch.clone()) {
                            calls.push(self.resolve_branch(branch));
                        }
                    }
                }
            }
        }
    }

    /// The keyspace and the run of each branch that this node has. Looking at a keyspace keeps it awake.
    async fn prepared_here(&self) -> Vec<(u32, Bytes)> {
        let mounts = self.topology.mounts.all();
        let mut prepared = Vec::new();
        let mut keyspaces = vec![(0, &self.topology.keyspace)];
        keyspaces.extend(mounts.iter().filter_map(|mount| Some((mount.number, mount.keyspace()?))));
        for (number, keyspace) in keyspaces {
            if keyspace.has_prepared()
                && let Ok(view) = keyspace.peek().await
            {
                prepared.extend(view.prepared_runs().map(|run| (number, run.clone())));
            }
        }
        prepared
    }

    /// Finishes a branch that has been prepared for [`TIMED_AFTER`], unless its coordinator does so in time.
    async fn resolve_branch(&self, (number, run): (u32, Bytes)) -> (u32, Bytes) {
        let began = Instant::now();
        self.finish_branch(number, Bytes::new(), None).await; // no run has this name, so the write changes nothing
        let patience = (began.elapsed() * PATIENCE_WRITE_COUNT).clamp(*PATIENCE.start(), *PATIENCE.end());
        sleep_until(began + patience - TIMED_AFTER).await;
        if !self.prepared_here().await.contains(&(number, run.clone())) {
            return (number, run);
        }
        if self.is_left_to_a_person(number, &run).await != Ok(false) {
            return (number, run);
        }
        let branch = InDoubt { transactions: self, number, run, decision: OnceLock::new() };
        if let Some(outcome) = resolve(&branch).await {
            tracing::debug!(keyspace = number, ?outcome, "a transaction's coordinator did not finish it");
        }
        (number, branch.run)
    }

    /// Reports a branch if the decision about it may be lost.
    async fn is_left_to_a_person(&self, number: u32, run: &Bytes) -> Result<bool, Error> {
        let decisions = self.decisions().await?;
        let reason = match decisions.resolve(run).await? {
            None => "it is from before a restore or a recovery, which may have lost its decision",
            Some(Decision::Commit { keys, .. }) if keys.iter().all(|(its, _)| *its != number) => {
                "a person has committed another branch of its transaction, and not yet chosen the operations of this one"
            }
            Some(_) => return Ok(false),
        };
        let mounts = self.topology.mounts.all();
        let mount = mounts.iter().find(|mount| mount.number == number);
        let keyspace =
            if number == 0 { Some(&self.topology.keyspace) } else { mount.and_then(|mount| mount.keyspace()) };
        let view = keyspace.ok_or(Error::NoLeader)?.peek().await?;
        let operations = (0..).map_while(|index| view.rehearse(run, &[index]).ok()?.success.pop());
        let report = Report {
            id: Report::id_in_keyspace(run, number),
            state: Trouble::Undecided,
            reason: reason.to_owned(),
            run: String::from_utf8_lossy(run).into_owned(),
            keyspace: Some(mount.map_or(DEFAULT, |mount| &mount.name).to_owned()),
            operations: operations.map(|op| described(&op)).collect(),
            ..Report::default()
        };
        decisions.report(report).await.map(|()| true)
    }

    /// Commits the branches that a decided run has in keyspaces. Returns whether all of them confirm that.
    pub fn commit_in_keyspaces<'a>(&'a self, run: &'a Bytes, keys: Vec<(u32, Commit)>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let finished =
                keys.into_iter().map(|(number, commit)| self.finish_branch(number, run.clone(), Some(commit)));
            join_all(finished).await.into_iter().all(|is_finished| is_finished)
        })
    }

    async fn forget_decisions(&self) {
        let mut ages = Ages::default();
        loop {
            sleep(FORGET_INTERVAL).await;
            if let Some((decisions, up_to)) = self.old_decisions(&mut ages).await
                && let Err(error) = decisions.forget(Kind::Keys, up_to, |old| self.finished_in_keyspaces(old)).await
            {
                tracing::debug!(%error, "old decisions are kept for now");
            }
        }
    }

    /// If this node is to forget decisions now: they, and the revision up to which they are old. Call it every [`FORGET_INTERVAL`]. It
    /// neither creates nor wakes their keyspace.
    pub fn old_decisions<'a>(&'a self, ages: &'a mut Ages) -> BoxFuture<'a, Option<(Decisions, Revision)>> {
        Box::pin(async move {
            let revision = self.revision_of_decisions()?;
            if revision > ages.newest {
                ages.newest = revision;
                ages.seen.push_back((Instant::now(), revision));
            }
            let old_count = ages.seen.partition_point(|(at, _)| at.elapsed() >= KEPT_FOR);
            let (_, up_to) = ages.seen.drain(..old_count).next_back()?;
            let internal = self.internals.existing(KEYSPACE)?;
            internal.orders_here().await.then(|| (Decisions(std::sync::Arc::new(internal)), up_to))
        })
    }

    /// The keys of those decisions that no keyspace needs any more. Asking a keyspace wakes it, and so lets it finish its branches.
    pub fn finished_in_keyspaces(&self, decisions: Vec<Entry>) -> BoxFuture<'_, Vec<Bytes>> {
        Box::pin(async move {
            let (mut prepared, mut finished) = (BTreeMap::new(), Vec::new());
            for (run, decision) in decisions {
                let keys = match Decision::from_bytes(decision) {
                    Ok(Decision::Abort) => Vec::new(),
                    Ok(Decision::Commit { keys, .. }) => keys,
                    Err(_) => continue,
                };
                let mut is_finished = true;
                for (number, _) in keys {
                    if let btree_map::Entry::Vacant(unknown) = prepared.entry(number) {
                        unknown.insert(self.runs_in(number).await);
                    }
                    is_finished &= prepared[&number].as_ref().is_some_and(|runs: &Vec<Bytes>| !runs.contains(&run));
                }
                finished.extend(is_finished.then_some(run));
            }
            finished
        })
    }
}

/// An operation for people, with the start of its key and of its value.
fn described(op: &Op) -> String {
    let text = |bytes: &[u8]| format!("{:.SHOWN_LEN_MAX$}", bytes.escape_ascii().to_string());
    let keys = |span: &Span| match span {
        Span::Key(key) => text(key),
        Span::Range(first, end) => format!("from {} to {}", text(first), text(end)),
        Span::From(first) => format!("from {}", text(first)),
    };
    match op {
        Op::Put(put) => format!("put {} {}", text(&put.key), text(&put.value)),
        Op::Delete(delete) => format!("del {}", keys(&delete.span)),
        Op::Range(range) => format!("get {}", keys(&range.span)),
        Op::Txn(_) => "txn".to_owned(),
    }
}

/// One branch of another coordinator's run.
struct InDoubt<'f> {
    transactions: &'f Transactions,
    number: u32,
    run: Bytes,
    decision: OnceLock<Decision>,
}

impl Branches for InDoubt<'_> {
    fn count(&self) -> usize {
        1
    }

    async fn prepare(&self, _: usize) -> Vote {
        Vote::No // only the coordinator that began a run may ask for its commit
    }

    async fn decide(&self, _: Outcome) -> Option<Outcome> {
        let decision = self.transactions.decisions().await.ok()?.resolve(&self.run).await.ok()??;
        Some(self.decision.get_or_init(|| decision).outcome())
    }

    async fn finish(&self, _: usize, _: Outcome) -> bool {
        let commit = match self.decision.get() {
            Some(Decision::Commit { keys, .. }) => keys.iter().find(|(number, _)| *number == self.number),
            Some(Decision::Abort) => None,
            None => return false,
        };
        self.transactions.finish_branch(self.number, self.run.clone(), commit.map(|(_, commit)| commit.clone())).await
    }
}
