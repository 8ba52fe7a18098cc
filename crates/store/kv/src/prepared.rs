//! Prepared branches: the store as a participant of two-phase commit.
//!
//! | step | the store |
//! |------|-----------|
//! | [`Command::Prepare`] | stores all operations that the transaction may do here, locks their keys, and says which conditions hold |
//! | [`View::rehearse`] | a read: says what the operations that the conditions of all stores chose will answer, or why they cannot be done |
//! | [`Command::Finish`] | does the chosen writes at one revision, or none, and releases the keys |
//!
//! Keys that a branch only reads are shared with other readers. A command that conflicts with a branch is refused with
//! [`Refused::Prepared`], and its gateway sends it again: a log cannot wait. Gateways also let reads wait ([`View::is_in_doubt`]).
//!
//! **Why a commit cannot fail after a rehearsal.** Its keys are locked, so they stay as they were. A lease that the branch names, or that has
//! one of its keys, is not revoked. No other keyspace takes its keys, and a shard that cedes them is not copied to its end. It reads
//! nothing, so compaction does not matter. No alarm forbids it. And the branch is an entry of the table, so it is in every checkpoint and
//! every copy.
//!
//! Rejected: choosing the operations before the keys are locked. The coordinator would have to start again whenever a condition changed.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::Feature;
use quorate_model::Wire as _;

use super::budget::{APPLIED_COST_MAX, Budget};
use super::command::{Command, Compare, Done, LeaseId, Op, Refused, Span, Txn, TxnDone};
use super::once::SharedId;
use super::span_set::SpanSet;
use super::table::{Table, decoded};
use super::view::View;
use super::{check, layout};

/// How many branches may be prepared in one store. Further ones wait.
pub const BRANCHES_MAX: usize = 256;
/// How many conditions and operations all prepared branches of a store may have together.
pub const SPANS_MAX: usize = 16_384;
/// How many bytes they may take before further ones wait.
const BYTES_MAX: usize = 32 << 20;

/// The part of a transaction that concerns one store.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Branch {
    /// The id of the run, which has 1 to 64 bytes. A run is prepared once: the store does not remember that it has ended.
    pub run: Bytes,
    /// The conditions, also those of inner transactions.
    pub compare: Vec<Compare>,
    /// The operations of all ways through the transaction, without inner transactions.
    pub ops: Vec<Op>,
    /// The operation id of the whole transaction, if this store is to remember it.
    pub id: Option<SharedId>,
}

/// What a branch commits.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Commit {
    /// The indexes of the operations to do.
    pub chosen: Vec<u32>,
    /// The answer to the whole transaction, if the branch has its operation id.
    pub answer: Option<TxnDone>,
}

/// What is done with keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    Read,
    Write,
}

impl Branch {
    /// Whether a condition or an operation has exactly this span.
    #[must_use]
    pub fn names(&self, span: &Span) -> bool {
        self.spans().any(|(own, _)| own == *span)
    }

    pub(crate) fn spans(&self) -> impl Iterator<Item = (Span, Access)> {
        let compared = self.compare.iter().map(|compare| (compare.span.clone(), Access::Read));
        compared.chain(self.ops.iter().filter_map(span_of))
    }

    /// The chosen operations, as a transaction without conditions.
    fn choice(&self, chosen: &[u32]) -> Result<Txn, Refused> {
        let ops = chosen.iter().map(|index| self.ops.get(*index as usize).cloned().ok_or(Refused::TooManyOps));
        let txn = Txn { success: ops.take(self.ops.len()).collect::<Result<_, _>>()?, ..Txn::default() };
        check::txn(&txn, usize::MAX).map(|()| txn)
    }
}

impl Txn {
    /// Whether `test` holds for the keys of some condition or operation, including those of inner transactions.
    pub(crate) fn any_span(&self, test: &impl Fn(&Span, Access) -> bool) -> bool {
        self.compare.iter().any(|compare| test(&compare.span, Access::Read))
            || self.success.iter().chain(&self.failure).any(|op| match op {
                Op::Txn(txn) => txn.any_span(test),
                op => span_of(op).is_some_and(|(span, access)| test(&span, access)),
            })
    }
}

fn span_of(op: &Op) -> Option<(Span, Access)> {
    match op {
        Op::Range(range) => Some((range.span.clone(), Access::Read)),
        Op::Put(put) => Some((Span::Key(put.key.clone()), Access::Write)),
        Op::Delete(delete) => Some((delete.span.clone(), Access::Write)),
        Op::Txn(_) => None,
    }
}

/// A prepared branch with its locks.
#[derive(Debug)]
pub(crate) struct Locked {
    branch: Branch,
    /// The bytes of its entry in the table.
    bytes: usize,
    all: SpanSet,
    written: SpanSet,
}

impl Locked {
    fn new(branch: Branch, bytes: usize) -> Arc<Self> {
        let all = SpanSet::of(branch.spans().map(|(span, _)| span));
        let written = SpanSet::of(branch.spans().filter(|(_, access)| *access == Access::Write).map(|(span, _)| span));
        Arc::new(Self { branch, bytes, all, written })
    }
}

/// All prepared branches; `None` if there are none, so that a view of such a store costs nothing more.
pub(crate) type Prepared = Option<Arc<Vec<Arc<Locked>>>>;

/// The branches in the table.
pub(crate) fn read<T: Table>(table: &T) -> Prepared {
    let all = table.range(&[layout::PREPARED], Some(&[layout::PREPARED + 1])).map(|(at, value)| {
        let bytes = at.len() + value.len();
        Locked::new(decoded(value), bytes)
    });
    shared(all.collect())
}

fn shared(all: Vec<Arc<Locked>>) -> Prepared {
    (!all.is_empty()).then(|| Arc::new(all))
}

impl<T: Table> View<T> {
    /// Whether any branch is prepared.
    #[must_use]
    pub fn has_prepared(&self) -> bool {
        self.prepared.is_some()
    }

    /// The runs whose branches are prepared.
    pub fn prepared_runs(&self) -> impl Iterator<Item = &Bytes> {
        self.locked().iter().map(|locked| &locked.branch.run)
    }

    /// The runs whose branches may write a key of `span`.
    pub fn writers_of(&self, span: &Span) -> impl Iterator<Item = &Bytes> {
        self.locked().iter().filter(|locked| locked.written.meets(span)).map(|locked| &locked.branch.run)
    }

    /// Whether a prepared branch may write a key of `span`. Its transaction may have committed, so a linearizable read has to wait.
    #[must_use]
    pub fn is_in_doubt(&self, span: &Span) -> bool {
        self.conflicts(span, Access::Read)
    }

    /// Whether a command has to wait until a prepared branch has ended.
    #[must_use]
    pub fn holds_up(&self, command: &Command) -> bool {
        self.has_prepared()
            && match command {
                Command::Put(put) => self.conflicts(&Span::Key(put.key.clone()), Access::Write),
                Command::Delete(delete) => self.conflicts(&delete.span, Access::Write),
                Command::Txn(txn) => txn.any_span(&|span, access| self.conflicts(span, access)),
                Command::Once { id, command } => self.has_prepared_id(id) || self.holds_up(command),
                Command::Prepare(branch) => self.holds_up_branch(branch),
                Command::LeaseRevoke(id) | Command::LeaseExpire { id, .. } => {
                    self.lease(*id).is_some() && self.needs(*id)
                }
                Command::Mount { prefix, .. } => self.conflicts(&Span::prefix(prefix.clone()), Access::Write),
                _ => false, // it changes no key that the store owns
            }
    }

    fn locked(&self) -> &[Arc<Locked>] {
        self.prepared.as_deref().map_or(&[], Vec::as_slice)
    }

    fn locked_by(&self, run: &[u8]) -> Option<&Arc<Locked>> {
        self.locked().iter().find(|locked| locked.branch.run == run)
    }

    fn conflicts(&self, span: &Span, access: Access) -> bool {
        self.locked().iter().any(|locked| match access {
            Access::Read => locked.written.meets(span),
            Access::Write => locked.all.meets(span),
        })
    }

    fn holds_up_branch(&self, branch: &Branch) -> bool {
        let all = self.locked();
        let span_count = |branch: &Branch| branch.compare.len() + branch.ops.len();
        all.len() >= BRANCHES_MAX
            || all.iter().map(|locked| span_count(&locked.branch)).sum::<usize>() + span_count(branch) > SPANS_MAX
            || all.iter().map(|locked| locked.bytes).sum::<usize>() >= BYTES_MAX
            || self.locked_by(&branch.run).is_some()
            || branch.id.as_ref().is_some_and(|shared| self.has_prepared_id(&shared.id))
            || branch.spans().any(|(span, access)| self.conflicts(&span, access))
    }

    /// Whether a branch names the lease in a put, or has locked one of its keys.
    fn needs(&self, lease: LeaseId) -> bool {
        let has_key = |span: &Span| self.next_lease_key(lease, span.start()).is_some_and(|key| span.contains(&key));
        self.locked().iter().any(|locked| {
            locked.branch.ops.iter().any(|op| matches!(op, Op::Put(put) if put.lease == lease))
                || locked.all.spans().iter().any(has_key)
        })
    }

    pub(crate) fn has_prepared_id(&self, id: &Bytes) -> bool {
        self.locked().iter().any(|locked| locked.branch.id.as_ref().is_some_and(|shared| shared.id == *id))
    }

    /// Whether a prepared branch has keys that the store has ceded to another shard since.
    #[must_use]
    pub fn has_prepared_elsewhere(&self) -> bool {
        self.locked().iter().any(|locked| locked.all.spans().iter().any(|span| self.is_beside(span)))
    }

    /// Prepares a branch that nothing holds up. If its operation id is known, returns the first answer instead.
    pub(crate) fn prepare(&mut self, branch: &Branch) -> Result<Done, Refused> {
        if !Feature::TwoPhaseCommit.is_on(self.level()) {
            return Err(Refused::Early);
        }
        if let Some(shared) = &branch.id
            && let Some(first) = self.recall(&shared.id, shared.command)?
        {
            return first.outcome;
        }
        let mut budget = Budget::replicated(APPLIED_COST_MAX, usize::MAX);
        let holds =
            branch.compare.iter().map(|compare| !budget.is_over() && self.holds(compare, &mut budget)).collect();
        if budget.is_over() {
            return Err(Refused::ReadsTooMuch);
        }
        let (at, value) = (layout::concat(&[layout::PREPARED], &branch.run), branch.to_bytes());
        let locked = Locked::new(branch.clone(), at.len() + value.len());
        self.meta.bytes += locked.bytes as u64;
        self.table.insert(at, value);
        *self.prepared = shared([self.locked(), &[locked]].concat());
        Ok(Done::Prepared(holds))
    }

    /// The chosen operations of a prepared branch as a transaction, for [`View::txn_read`]. If that succeeds, the branch can commit.
    ///
    /// # Errors
    /// [`Refused::Elsewhere`] if the branch has ended or its keys are ceded, so that the transaction has to start again. Otherwise why
    /// the operations cannot be done together.
    pub fn rehearse(&self, run: &[u8], chosen: &[u32]) -> Result<Txn, Refused> {
        let locked = self.locked_by(run).ok_or(Refused::Elsewhere)?;
        if locked.all.spans().iter().any(|span| self.is_elsewhere(span)) {
            return Err(Refused::Elsewhere);
        }
        let txn = locked.branch.choice(chosen)?;
        let deleted = txn.success.iter().filter_map(|op| match op {
            Op::Delete(delete) if !matches!(delete.span, Span::Key(_)) => Some(&delete.span),
            _ => None,
        });
        if self.can_delete_at_once(&deleted.collect::<Vec<_>>()) { Ok(txn) } else { Err(Refused::TooManyOps) }
    }

    /// Ends a branch, and returns how many changes it made. Only a commit that was not rehearsed can be refused.
    pub(crate) fn finish(&mut self, index: u64, run: &Bytes, commit: Option<&Commit>) -> Result<u32, Refused> {
        let Some(locked) = self.locked_by(run).cloned() else { return Ok(0) };
        let mut changes = 0;
        if let Some(Commit { chosen, answer }) = commit {
            let mut writes = locked.branch.choice(chosen)?;
            writes.success.retain_mut(|op| {
                match op {
                    Op::Put(put) => put.prev_kv = false,
                    Op::Delete(delete) => delete.prev_kv = false,
                    Op::Range(_) | Op::Txn(_) => return false,
                }
                true
            });
            (_, changes) = self.txn_on(&writes, &[true], &mut Budget::unlimited())?;
            if let Some((shared, answer)) = locked.branch.id.as_ref().zip(answer.clone()) {
                self.remember_shared(index, shared, answer);
            }
        }
        self.table.remove(&layout::concat(&[layout::PREPARED], run));
        self.meta.bytes -= locked.bytes as u64;
        *self.prepared = shared(self.locked().iter().filter(|other| !Arc::ptr_eq(other, &locked)).cloned().collect());
        Ok(changes)
    }
}
