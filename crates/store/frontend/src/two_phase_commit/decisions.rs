//! Decisions: the write-once registers of two-phase commit, as keys of a keyspace that consensus orders.
//!
//! | key | value |
//! |-----|-------|
//! | `k/RUN`, `d/RUN` | the [`Decision`] of a run that has only keys, or of one that a workflow started |
//! | `c/NAME` | a [`ClaimedKey`]: which run speaks for a transaction that may be tried several times |
//! | `b/RUN` | a roster: the branches of a run in databases, with their servers. From feature level 7 on |
//! | `p/BRANCH`, `h/RUN` | a [`Report`](super::Report) to a person, and the decision that a person made by hand |
//! | `s/EXECUTION/OPERATION/RUN` | a sighting: the operation has a run whose decision may be lost |
//! | `t/DATABASE/RESET` | the latest timeline of a PostgreSQL database. From feature level 7 on |
//! | `identity`, `lost` | a random name of these decisions, which a restore and a recovery replace, and when they last did |
//!
//! **Why decisions can be forgotten.** A run without a key is aborted by whoever finds one of its branches, however late that branch was
//! prepared. (1) So a commit is kept until none of its branches is prepared; all of them were prepared before it, and none is prepared
//! again. (2) An abort must keep a slow coordinator from committing. A coordinator reads the revision before anybody hears of its run, and
//! its proposal reads at that revision. A key is deleted only after the store is compacted up to it, and then such a read is refused. Time
//! only says when it is worth forgetting: safety needs no clock. (3) A cluster that began from a snapshot or from one node may lack a commit.
//! So it aborts only the runs that began under its own identity.
//!
//! Rejected: a key that says how much is forgotten. A store over its quota could not write it, and so could never get smaller.

use std::sync::Arc;

use bytes::Bytes;
use quorate_control::swami::Replication;
use quorate_kv::prepared::Commit;
use quorate_kv::{
    Compare, Comparison, Delete, KeyValue, Op, OpDone, Operand, Put, Range, Revision, Span, Txn, TxnDone,
};
use quorate_model::{Wire, wire_enum};
use quorate_node::recovery::decisions::{IDENTITY, KEYSPACE, LOST};

use super::runs::{Run, random_name};
use super::{Outcome, Transactions};
use crate::error::{Error, Pending};
use crate::internal::Internal;
use crate::request::expected;
use crate::stores::after;

/// How many keys are listed at once, and how many values are read at once.
const PAGE_LEN: u64 = 1_024;
const VALUES_AT_ONCE: usize = 32;

/// A linearizable store for decisions.
pub trait Store: Send + Sync {
    /// Runs a transaction.
    fn txn(&self, txn: Txn) -> Pending<'_, (Revision, TxnDone)>;

    /// Forgets old versions.
    fn compact(&self, revision: Revision) -> Pending<'_, ()>;
}

impl Store for Internal {
    fn txn(&self, txn: Txn) -> Pending<'_, (Revision, TxnDone)> {
        Self::txn(self, txn)
    }

    fn compact(&self, revision: Revision) -> Pending<'_, ()> {
        Self::compact(self, revision)
    }
}

/// The registers of all runs. Each method fails if the store does not answer.
#[derive(Clone)]
pub struct Decisions(pub Arc<dyn Store>);

/// The kinds of keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Decisions of runs that have only branches in keyspaces.
    Keys,
    /// Decisions of runs that may have branches in databases.
    Databases,
    /// Claims.
    Claims,
    /// Rosters.
    Rosters,
    /// Reports.
    Reports,
    /// Decisions of people.
    ByHand,
    /// Sightings.
    Sightings,
    /// The latest timelines of databases.
    Timelines,
}

impl Kind {
    /// The key of this kind with this name.
    #[must_use]
    pub fn key(self, name: &[u8]) -> Bytes {
        let prefix = match self {
            Self::Keys => b"k/",
            Self::Databases => b"d/",
            Self::Claims => b"c/",
            Self::Rosters => b"b/",
            Self::Reports => b"p/",
            Self::ByHand => b"h/",
            Self::Sightings => b"s/",
            Self::Timelines => b"t/",
        };
        [prefix, name].concat().into()
    }
}

/// The outcome of a run, with all that is needed to finish it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// No branch takes effect.
    Abort,
    /// All branches take effect.
    Commit {
        /// What each keyspace commits, by its number.
        keys: Vec<(u32, Commit)>,
        /// The names of the databases that have branches.
        databases: Vec<String>,
    },
}

impl Decision {
    /// Whether the run commits.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        if *self == Self::Abort { Outcome::Abort } else { Outcome::Commit }
    }
}

/// A key and a value that are written together with a run's decision. Only the first run that claims a key gets its proposal.
#[derive(Clone, Debug)]
pub struct ClaimedKey {
    /// A key of the kind [`Kind::Claims`].
    pub key: Bytes,
    /// What later runs are to learn.
    pub value: Bytes,
}

/// The registers after a proposal.
#[derive(Clone, Debug)]
pub struct Decided {
    /// How to end the branches that are still prepared. After a proposal to commit that got no answer, an abort does not prove that the run
    /// did nothing: it may have committed, have been finished by others, and be forgotten.
    pub outcome: Outcome,
    /// The value of the claim, whichever run wrote it.
    pub claimed: Option<Bytes>,
}

/// A key and its value.
pub type Entry = (Bytes, Bytes);

impl Transactions {
    /// The decisions of the cluster. The first call in the life of a cluster creates their keyspace.
    ///
    /// # Errors
    /// See [`Internals::open`](crate::Internals::open).
    pub fn decisions(&self) -> Pending<'_, Decisions> {
        Box::pin(async move { Ok(Decisions(Arc::new(self.internals.open(KEYSPACE, Replication::Consensus).await?))) })
    }

    /// The decisions of the cluster, if this node has heard of their keyspace.
    #[must_use]
    pub fn existing_decisions(&self) -> Option<Decisions> {
        Some(Decisions(Arc::new(self.internals.existing(KEYSPACE)?)))
    }

    /// The revision of this node's copy of the decisions, if it has one that is awake.
    pub(super) fn revision_of_decisions(&self) -> Option<Revision> {
        Some(self.topology.mounts.all().iter().find(|mount| mount.name == KEYSPACE)?.keyspace()?.revision())
    }
}

impl Decisions {
    /// Begins a run, and returns the value of a claim. Only the first run of a cluster writes something: the identity.
    pub fn begin<'a>(&'a self, kind: Kind, claim: Option<&'a Bytes>) -> Pending<'a, (Run, Option<Bytes>)> {
        Box::pin(async move {
            let (since, done) = self.0.txn(all([get(&IDENTITY)].into_iter().chain(claim.map(get)))).await?;
            let mut values = values(done);
            let identity = match values.next().flatten() {
                Some(identity) => String::from_utf8_lossy(&identity).into_owned(),
                None => self.identity().await?,
            };
            Ok((Run::new(kind, &identity, since)?, values.next().flatten()))
        })
    }

    /// Proposes a decision. Repeating the call is safe.
    ///
    /// # Errors
    /// When the store does not answer. The proposal may take effect all the same.
    pub fn decide<'a>(
        &'a self,
        run: &'a Run,
        proposal: &'a Decision,
        claim: Option<&'a ClaimedKey>,
    ) -> Pending<'a, Decided> {
        Box::pin(async move {
            let propose = put(&run.id, proposal.to_bytes());
            let write = match claim {
                None => propose,
                Some(ClaimedKey { key, value }) => Op::Txn(Txn {
                    compare: vec![is_missing(key)],
                    success: vec![propose, put(key, value.clone())],
                    failure: vec![put(&run.id, Decision::Abort.to_bytes())],
                }),
            };
            let unless_forgotten = Op::Range(Range { revision: run.since, ..Range::of(Span::Key(run.id.clone())) }); // (2)
            let once = Op::Txn(Txn { compare: vec![is_missing(&run.id)], ..all([unless_forgotten, write]) });
            let ops = [once, get(&run.id)].into_iter().chain(claim.map(|claim| get(&claim.key)));
            let mut values = match self.0.txn(all(ops)).await {
                Ok((_, done)) => values(done),
                Err(Error::Compacted) => return Ok(Decided { outcome: Outcome::Abort, claimed: None }),
                Err(error) => return Err(error),
            };
            let decision = Decision::from_bytes(expected(values.next().flatten())?)?;
            Ok(Decided { outcome: decision.outcome(), claimed: values.next().flatten() })
        })
    }

    /// The decision of the run with this id. A run without one is aborted, unless its decision may be lost: then this returns `None`.
    pub fn resolve<'a>(&'a self, run: &'a Bytes) -> Pending<'a, Option<Decision>> {
        Box::pin(async move {
            if let Some(known) = self.known(run).await? {
                return Ok(Some(known));
            }
            if !Run::is_under(&Run::name_in(run), &self.identity().await?) {
                return Ok(None); // (3)
            }
            let written = self.write_once(run, Decision::Abort.to_bytes()).await?;
            Ok(Some(Decision::from_bytes(written)?))
        })
    }

    /// The decision of the run with this id, if a coordinator or a person has made one.
    pub fn known<'a>(&'a self, run: &'a Bytes) -> Pending<'a, Option<Decision>> {
        Box::pin(async move {
            let by_hand = Kind::ByHand.key(Run::name_in(run).as_bytes());
            let (_, done) = self.0.txn(all([get(run), get(&by_hand)])).await?;
            Ok(values(done).flatten().next().map(Decision::from_bytes).transpose()?)
        })
    }

    /// The value of a key.
    pub fn read<'a>(&'a self, key: &'a Bytes) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move { Ok(values(self.0.txn(all([get(key)])).await?.1).next().flatten()) })
    }

    /// 16 letters and digits that tell these decisions from those of any other cluster, even of the one that they were restored from.
    pub fn identity(&self) -> Pending<'_, String> {
        Box::pin(async move {
            let identity = self.write_once(&IDENTITY, random_name()?.into()).await?;
            expected(String::from_utf8(identity.into()).ok())
        })
    }

    /// When these decisions were last restored or recovered, in milliseconds since 1970.
    pub fn lost_at_ms(&self) -> Pending<'_, Option<u64>> {
        Box::pin(async move {
            let parse = |text: Bytes| expected(String::from_utf8_lossy(&text).parse().ok());
            self.read(&LOST).await?.map(parse).transpose()
        })
    }

    /// Writes a key unless it has a value, and returns the value that it then has.
    pub fn write_once<'a>(&'a self, key: &'a Bytes, value: Bytes) -> Pending<'a, Bytes> {
        Box::pin(async move {
            // A store over its quota refuses every transaction with a put, and still has to tell what it holds.
            if let Some(held) = self.read(key).await? {
                return Ok(held);
            }
            let once = Op::Txn(Txn { compare: vec![is_missing(key)], ..all([put(key, value)]) });
            let (_, done) = self.0.txn(all([once, get(key)])).await?;
            expected(values(done).next().flatten())
        })
    }

    /// Writes or deletes a key if it has the value `old`, or is missing for `None`. Returns whether that was so.
    pub fn replace<'a>(&'a self, key: &'a Bytes, old: Option<Bytes>, new: Option<Bytes>) -> Pending<'a, bool> {
        Box::pin(async move {
            let is_old =
                old.map_or_else(|| is_missing(key), |old| Compare { operand: Operand::Value(old), ..is_missing(key) });
            let write = new.map_or_else(|| delete(key.clone()), |new| put(key, new));
            Ok(self.0.txn(Txn { compare: vec![is_old], ..all([write]) }).await?.1.succeeded)
        })
    }

    /// The keys of a kind whose names begin with `prefix`, with their values.
    pub fn entries<'a>(&'a self, kind: Kind, prefix: &'a str) -> Pending<'a, Vec<Entry>> {
        Box::pin(async move {
            let (mut span, mut entries) = (Span::prefix(kind.key(prefix.as_bytes())), Vec::new());
            loop {
                let page = Range { limit: VALUES_AT_ONCE as u64, ..Range::of(span.clone()) };
                let listed: Vec<KeyValue> = found(self.0.txn(all([Op::Range(page)])).await?.1).flatten().collect();
                let last = listed.get(VALUES_AT_ONCE - 1).map(|kv| kv.key.clone());
                entries.extend(listed.into_iter().map(|kv| (kv.key, kv.value)));
                let Some(last) = last else { return Ok(entries) };
                span = after(&span, &last);
            }
        })
    }

    /// Forgets the keys of a kind that were written up to a revision, as far as `unneeded` returns them. It gets them page by page.
    pub async fn forget<F>(&self, kind: Kind, up_to: Revision, unneeded: impl Fn(Vec<Entry>) -> F) -> Result<(), Error>
    where
        F: Future<Output = Vec<Bytes>>,
    {
        self.0.compact(up_to).await?; // (2)
        self.sweep(kind, up_to, unneeded).await
    }

    /// The same without a compaction, and so not for decisions.
    pub async fn sweep<F>(&self, kind: Kind, up_to: Revision, unneeded: impl Fn(Vec<Entry>) -> F) -> Result<(), Error>
    where
        F: Future<Output = Vec<Bytes>>,
    {
        let mut span = Span::prefix(kind.key(b""));
        loop {
            let page = Range { limit: PAGE_LEN, keys_only: true, ..Range::of(span.clone()) };
            let listed: Vec<KeyValue> = found(self.0.txn(all([Op::Range(page)])).await?.1).flatten().collect();
            let Some(last) = listed.last() else { return Ok(()) };
            span = after(&span, &last.key);
            let old: Vec<Op> = listed.iter().filter(|kv| kv.mod_revision <= up_to).map(|kv| get(&kv.key)).collect();
            let mut entries = Vec::new();
            for reads in old.chunks(VALUES_AT_ONCE) {
                entries.extend(found(self.0.txn(all(reads.to_vec())).await?.1).flatten().map(|kv| (kv.key, kv.value)));
            }
            let keys = if entries.is_empty() { Vec::new() } else { unneeded(entries).await };
            if !keys.is_empty() {
                self.0.txn(all(keys.into_iter().map(delete))).await?;
            }
        }
    }
}

fn all(ops: impl IntoIterator<Item = Op>) -> Txn {
    Txn { success: ops.into_iter().collect(), ..Txn::default() }
}

fn get(key: &Bytes) -> Op {
    Op::Range(Range::of(Span::Key(key.clone())))
}

fn put(key: &Bytes, value: Bytes) -> Op {
    Op::Put(Put::new(key.clone(), value))
}

fn delete(key: Bytes) -> Op {
    Op::Delete(Delete { span: Span::Key(key), prev_kv: false })
}

fn is_missing(key: &Bytes) -> Compare {
    Compare { span: Span::Key(key.clone()), result: Comparison::Equal, operand: Operand::Version(0) }
}

/// What each range of a transaction found.
fn found(done: TxnDone) -> impl Iterator<Item = Vec<KeyValue>> {
    done.answers.into_iter().filter_map(|answer| if let OpDone::Range(found) = answer { Some(found.kvs) } else { None })
}

fn values(done: TxnDone) -> impl Iterator<Item = Option<Bytes>> {
    found(done).map(|mut kvs| kvs.pop().map(|kv| kv.value))
}

wire_enum! { Decision, "decision", 1 => Abort, 2 => Commit { keys, databases }, }

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Mutex;

    use futures_util::FutureExt as _;
    use quorate_kv::{Command, Done, Kv, MemoryTable, Reply};
    use quorate_model::Machine as _;

    use super::*;

    impl Store for Mutex<Kv<MemoryTable>> {
        fn txn(&self, txn: Txn) -> Pending<'_, (Revision, TxnDone)> {
            let Reply::Done(answer) = crate::lock(self).apply(0, &Command::Txn(txn)) else { panic!("a view") };
            let done = answer.outcome.map(|done| if let Done::Txn(done) = done { done } else { panic!("{done:?}") });
            async move { Ok((answer.revision, done?)) }.boxed()
        }

        fn compact(&self, revision: Revision) -> Pending<'_, ()> {
            crate::lock(self).apply(0, &Command::Compact(revision));
            async { Ok(()) }.boxed()
        }
    }

    const COMMIT: Decision = Decision::Commit { keys: Vec::new(), databases: Vec::new() };

    pub fn decisions() -> Decisions {
        Decisions(Arc::new(Mutex::new(Kv::<MemoryTable>::default())))
    }

    #[tokio::test]
    async fn a_run_has_one_outcome_and_one_run_of_a_transaction_commits() -> Result<(), Error> {
        let (decisions, key) = (decisions(), Kind::Claims.key(b"transaction"));
        let mut runs = Vec::new();
        for _ in 0..3 {
            runs.push(decisions.begin(Kind::Databases, Some(&key)).await?.0);
        }
        assert_eq!(decisions.resolve(&runs[0].id).await?, Some(Decision::Abort));
        let winner = Some(Bytes::from(runs[1].name.clone()));
        for (run, expected) in runs.iter().zip([
            (Outcome::Abort, None),
            (Outcome::Commit, winner.clone()),
            (Outcome::Abort, winner.clone()),
        ]) {
            let claim = ClaimedKey { key: key.clone(), value: run.name.clone().into() };
            for _ in 0..2 {
                let decided = decisions.decide(run, &COMMIT, Some(&claim)).await?;
                assert_eq!((decided.outcome, decided.claimed), expected);
            }
            assert_eq!(decisions.resolve(&run.id).await?.as_ref().map(Decision::outcome), Some(expected.0));
        }
        assert_eq!(decisions.begin(Kind::Databases, Some(&key)).await?.1, winner);
        Ok(())
    }

    #[tokio::test]
    async fn after_a_restore_only_new_runs_are_aborted_for_want_of_a_decision() -> Result<(), Error> {
        let (decisions, unmarked) = (decisions(), |name: &str| Kind::Keys.key(name.as_bytes()));
        let (decided, _) = decisions.begin(Kind::Keys, None).await?;
        let (undecided, _) = decisions.begin(Kind::Databases, None).await?;
        decisions.decide(&decided, &COMMIT, None).await?;
        assert_eq!(decisions.resolve(&unmarked("0a")).await?, Some(Decision::Abort));

        decisions.0.txn(all([put(&IDENTITY, "r123456789abcdef".into())])).await?;
        assert_eq!(decisions.resolve(&decided.id).await?, Some(COMMIT));
        for lost in [undecided.id.clone(), undecided.with_roster(&[7; 32]).id, unmarked("0b")] {
            assert_eq!(decisions.resolve(&lost).await?, None);
        }
        let (new, _) = decisions.begin(Kind::Keys, None).await?;
        assert_eq!(decisions.resolve(&new.id).await?, Some(Decision::Abort));
        Ok(())
    }

    #[tokio::test]
    async fn a_slow_coordinator_cannot_commit_after_its_abort_is_forgotten() -> Result<(), Error> {
        let decisions = decisions();
        let (slow, _) = decisions.begin(Kind::Keys, None).await?;
        decisions.resolve(&slow.id).await?;
        let (later, _) = decisions.begin(Kind::Keys, None).await?;
        decisions.forget(Kind::Keys, later.since, async |old| old.into_iter().map(|(key, _)| key).collect()).await?;
        assert_eq!(decisions.read(&slow.id).await?, None);
        assert_eq!(decisions.decide(&slow, &COMMIT, None).await?.outcome, Outcome::Abort);
        assert_eq!(decisions.decide(&later, &COMMIT, None).await?.outcome, Outcome::Commit);
        Ok(())
    }
}
