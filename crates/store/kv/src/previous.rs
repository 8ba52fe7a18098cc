//! The previous versions of many deleted keys, read after the deletion instead of during it.
//!
//! A member that collects them while it applies the command keeps its loop busy. They are the keys of the span at the revision before, so a
//! gateway can propose the deletion without asking for them, and read them from a view on another thread.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use super::command::{Command, Delete, Done, KeyValue, Op, OpDone, Range, Refused, Revision, Span, Txn, TxnDone};
use super::table::Table;
use super::view::View;

impl Delete {
    fn returns_span(&self) -> bool {
        self.prev_kv && !matches!(self.span, Span::Key(_))
    }

    fn without_previous(&self) -> Self {
        Self { span: self.span.clone(), prev_kv: self.prev_kv && !self.returns_span() }
    }
}

impl Txn {
    fn without_previous(&self) -> Self {
        let strip = |op: &Op| match op {
            Op::Delete(delete) => Op::Delete(delete.without_previous()),
            Op::Txn(txn) => Op::Txn(txn.without_previous()),
            Op::Range(_) | Op::Put(_) => op.clone(),
        };
        let (success, failure) = (self.success.iter().map(strip).collect(), self.failure.iter().map(strip).collect());
        Self { compare: self.compare.clone(), success, failure }
    }
}

impl Command {
    /// The same command, except that deletions of spans return no previous versions. `None` if that changes nothing, and for a command with
    /// an id, whose answer is remembered.
    #[must_use]
    pub fn without_previous(&self) -> Option<Self> {
        match self {
            Self::Delete(delete) if delete.returns_span() => Some(Self::Delete(delete.without_previous())),
            Self::Txn(txn) if txn.any_op(&|op| matches!(op, Op::Delete(delete) if delete.returns_span())) => {
                Some(Self::Txn(txn.without_previous()))
            }
            _ => None,
        }
    }
}

impl<T: Table> View<T> {
    /// Turns the result of [`Command::without_previous`], which was answered at `revision`, into that of `command`.
    ///
    /// # Errors
    /// When the revision before is compacted or not reached.
    pub fn add_previous(&self, command: &Command, revision: Revision, done: &mut Done) -> Result<(), Refused> {
        let mut reader = Reader { view: self, before: Revision(revision.0 - 1), deleted: Vec::new() };
        match (command, done) {
            (Command::Delete(delete), Done::Delete(count, kvs)) => reader.fill(delete, *count, kvs),
            (Command::Txn(txn), Done::Txn(done)) => reader.fill_txn(txn, done),
            _ => Ok(()), // it deletes no span
        }
    }
}

/// Follows the deletions of one command in their order.
struct Reader<'a, T> {
    view: &'a View<T>,
    before: Revision,
    /// What the command has deleted so far. It puts no key that it deletes.
    deleted: Vec<&'a Span>,
}

impl<'a, T: Table> Reader<'a, T> {
    fn fill_txn(&mut self, txn: &'a Txn, done: &mut TxnDone) -> Result<(), Refused> {
        let ops = if done.succeeded { &txn.success } else { &txn.failure };
        ops.iter().zip(&mut done.answers).try_for_each(|pair| match pair {
            (Op::Delete(delete), OpDone::Delete(count, kvs)) => self.fill(delete, *count, kvs),
            (Op::Txn(txn), OpDone::Txn(done)) => self.fill_txn(txn, done),
            _ => Ok(()), // its answer is complete
        })
    }

    fn fill(&mut self, delete: &'a Delete, count: u64, kvs: &mut Vec<KeyValue>) -> Result<(), Refused> {
        if delete.returns_span() && count > 0 {
            self.view.walk(&Range { revision: self.before, ..Range::of(delete.span.clone()) }, |kv| {
                if !self.deleted.iter().any(|span| span.contains(&kv.key)) {
                    kvs.push(kv);
                }
                ControlFlow::Continue(())
            })?;
        }
        self.deleted.push(&delete.span);
        Ok(())
    }
}
