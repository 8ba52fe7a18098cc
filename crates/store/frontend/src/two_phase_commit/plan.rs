//! The plan of a transaction over several keyspaces: which keyspace has each condition and operation, and how they belong together.
//!
//! All conditions, also those of inner transactions, are about the keys as they were before the transaction. So each keyspace can judge its
//! conditions alone. Each operation concerns one keyspace, and sees only the earlier operations there.

use std::collections::BTreeMap;

use quorate_kv::prepared::Branch;
use quorate_kv::{Op, OpDone, Span, Txn, TxnDone};

use crate::error::Error;

/// A transaction whose conditions and operations are replaced by their places.
#[derive(Debug)]
pub(super) struct Plan {
    compare: Vec<BranchIndex>,
    success: Vec<Step>,
    failure: Vec<Step>,
}

/// The number of a keyspace, and an index into the conditions or operations of its branch.
type BranchIndex = (u32, usize);

#[derive(Debug)]
enum Step {
    Op(BranchIndex),
    Inner(Plan),
}

/// Something for each keyspace, by its number.
pub(super) type ByKeyspace<T> = BTreeMap<u32, T>;

impl Plan {
    /// Adds the parts of `txn` to the branches of their keyspaces.
    pub fn of(
        txn: &Txn,
        number_of: &impl Fn(&Span) -> Result<u32, Error>,
        branches: &mut ByKeyspace<Branch>,
    ) -> Result<Self, Error> {
        let mut compare = Vec::new();
        for condition in &txn.compare {
            let number = number_of(&condition.span)?;
            let all = &mut branches.entry(number).or_default().compare;
            compare.push((number, all.len()));
            all.push(condition.clone());
        }
        let mut step = |op: &Op| {
            let number = match op {
                Op::Txn(inner) => return Self::of(inner, number_of, branches).map(Step::Inner),
                Op::Range(range) => number_of(&range.span)?,
                Op::Put(put) => number_of(&Span::Key(put.key.clone()))?,
                Op::Delete(delete) => number_of(&delete.span)?,
            };
            let all = &mut branches.entry(number).or_default().ops;
            all.push(op.clone());
            Ok(Step::Op((number, all.len() - 1)))
        };
        let success = txn.success.iter().map(&mut step).collect::<Result<_, _>>()?;
        Ok(Self { compare, success, failure: txn.failure.iter().map(step).collect::<Result<_, _>>()? })
    }

    /// Whether the outermost conditions hold, given which conditions of each branch do.
    pub fn succeeds(&self, holds: &ByKeyspace<Vec<bool>>) -> bool {
        self.compare.iter().all(|(number, index)| holds[number][*index])
    }

    fn steps(&self, holds: &ByKeyspace<Vec<bool>>) -> &[Step] {
        if self.succeeds(holds) { &self.success } else { &self.failure }
    }

    /// Adds the indexes of the operations to do, in their order.
    pub fn choose(&self, holds: &ByKeyspace<Vec<bool>>, chosen: &mut ByKeyspace<Vec<u32>>) {
        for step in self.steps(holds) {
            match step {
                Step::Op((number, index)) => chosen.entry(*number).or_default().push(*index as u32),
                Step::Inner(inner) => inner.choose(holds, chosen),
            }
        }
    }

    /// The answer to the transaction. `next` returns a keyspace's answer to its next chosen operation.
    pub fn answer(&self, holds: &ByKeyspace<Vec<bool>>, next: &mut impl FnMut(u32) -> OpDone) -> TxnDone {
        let answers = self.steps(holds).iter().map(|step| match step {
            Step::Op((number, _)) => next(*number),
            Step::Inner(inner) => OpDone::Txn(inner.answer(holds, next)),
        });
        TxnDone { succeeded: self.succeeds(holds), answers: answers.collect() }
    }
}
