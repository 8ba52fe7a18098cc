//! Compare-and-set (optimistic locking): a write that takes effect only if its key is still at the revision at which
//! the client read it.
//!
//! If the key has changed, the transaction returns the key's current revision, so the client learns in the same round
//! trip which revision it has to read.

use bytes::Bytes;
use quorate_kv::lock::created;
use quorate_kv::{Compare, Comparison, Op, OpDone, Operand, Range, Revision, Span, Txn, TxnDone};
use quorate_node::parse::Fence;

/// The condition that the revision of the last change of `key` compares to `revision` as `result` says. A key that does
/// not exist has revision 0.
#[must_use]
pub fn revision(key: &Bytes, result: Comparison, revision: i64) -> Compare {
    Compare { span: Span::Key(key.clone()), result, operand: Operand::Mod(revision) }
}

/// The condition that a lock is still held with this fence: the lock's key was created at the fence's revision.
#[must_use]
pub fn held(fence: &Fence) -> Compare {
    created(fence.key.clone(), fence.created)
}

/// Wraps a transaction so that it does nothing unless the lock is held.
#[must_use]
pub fn under(fence: &Fence, txn: Txn) -> Txn {
    Txn { compare: vec![held(fence)], success: vec![Op::Txn(txn)], failure: Vec::new() }
}

/// The result of a transaction that [`under`] wrapped; `None` if the lock was lost.
#[must_use]
pub fn within(done: TxnDone) -> Option<TxnDone> {
    match done.answers.into_iter().next()? {
        OpDone::Txn(inner) if done.succeeded => Some(inner),
        _ => None,
    }
}

/// The conditions of a write.
#[derive(Debug, Default)]
pub struct Conditions {
    /// Comparisons that must all hold.
    pub all: Vec<Compare>,
    /// The revisions of which the key must have one; `None` allows any revision.
    pub at: Option<Vec<i64>>,
}

impl Conditions {
    /// Whether there are no conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.at.is_none()
    }
}

/// The transaction that does `write` to `key` if all conditions hold.
///
/// Transactions cannot express "or". So "at 7 or at 8" becomes a nested transaction that checks "neither at 7 nor at
/// 8", and writes if that check fails.
#[must_use]
pub fn write_if(key: &Bytes, Conditions { all: mut compare, at }: Conditions, write: Op) -> Txn {
    let look = || vec![Op::Range(Range { keys_only: true, ..Range::of(Span::Key(key.clone())) })];
    let mut success = vec![write];
    match at.as_deref() {
        None => {}
        Some([only]) => compare.insert(0, revision(key, Comparison::Equal, *only)),
        Some(several) => {
            let compare = several.iter().map(|at| revision(key, Comparison::NotEqual, *at)).collect();
            success = vec![Op::Txn(Txn { compare, success: look(), failure: success })];
        }
    }
    Txn { compare, success, failure: look() }
}

/// The result of a transaction that [`write_if`] made: the result of the write.
///
/// # Errors
/// If a condition did not hold, nothing was written. The error is the key's current revision; 0 if the key does not
/// exist.
pub fn outcome(done: TxnDone) -> Result<Option<OpDone>, Revision> {
    let only = |done: TxnDone| done.answers.into_iter().next();
    let (is_written, answer) = match (done.succeeded, only(done)) {
        (true, Some(OpDone::Txn(inner))) => (!inner.succeeded, only(inner)),
        (succeeded, answer) => (succeeded, answer),
    };
    match answer {
        answer if is_written => Ok(answer),
        Some(OpDone::Range(found)) => Err(found.kvs.first().map_or(Revision(0), |kv| kv.mod_revision)),
        _ => Err(Revision(0)),
    }
}
