//! Transactions: if all conditions hold, do some operations, otherwise others, at one revision.
//!
//! | first                                        | then                                 | then                                   |
//! |----------------------------------------------|--------------------------------------|----------------------------------------|
//! | choose branches, also of inner transactions  | check that every operation can be done | do them in order, each seeing the last |
//!
//! All conditions, also those of inner transactions, are evaluated on the store as it was before the transaction. So all branches are
//! chosen before anything is done (as in etcd's `compareToPath`), and a refusal leaves the store exactly as it was.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::budget::{APPLIED_COST_MAX, Budget};
use super::command::{
    Command, Compare, Comparison, Delete, KeyValue, Op, OpDone, Operand, Put, Range, Refused, Span, Txn, TxnDone,
};
use super::mvcc::Step;
use super::range::When;
use super::record::{Reading as _, Record};
use super::table::Table;
use super::view::View;
use quorate_model::Feature;

impl Txn {
    /// Whether no branch writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.any_op(&|op| !matches!(op, Op::Range(_)))
    }

    /// Whether `test` holds for some operation in any branch, including those of inner transactions.
    pub(crate) fn any_op(&self, test: &impl Fn(&Op) -> bool) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Txn(txn) => txn.any_op(test),
            op => test(op),
        })
    }
}

impl<T: Table> View<T> {
    /// What a transaction would answer on this view; `None` if that exceeds the budget. Its operations see what it would write, which is
    /// then dropped.
    ///
    /// # Errors
    /// When a range of a chosen branch cannot be read, or a put of it would be refused.
    pub fn txn_read(&self, txn: &Txn, mut budget: Budget) -> Result<Option<TxnDone>, Refused> {
        let mut path = Vec::new();
        self.choose(txn, &mut path, &mut budget);
        if budget.is_over() {
            return Ok(None);
        }
        let (done, _) = self.clone().txn_on(txn, &path, &mut budget)?;
        Ok((!budget.is_over()).then_some(done))
    }

    /// Runs a transaction, and also returns how many changes it made. It makes them even if reading exceeds the budget.
    pub(crate) fn txn(&mut self, txn: &Txn, budget: &mut Budget) -> Result<(TxnDone, u32), Refused> {
        let mut path = Vec::new();
        // The conditions decide what is written, so all members must give up at the same point.
        let is_bounded = Feature::BoundedCommands.is_on(self.level());
        let mut compared =
            if is_bounded { Budget::replicated(APPLIED_COST_MAX, usize::MAX) } else { Budget::unlimited() };
        self.choose(txn, &mut path, &mut compared);
        if compared.is_over() {
            return Err(Refused::ReadsTooMuch);
        }
        let mut deleted = Vec::new();
        deleted_spans(txn, &mut path.iter().copied(), &mut deleted);
        if is_bounded && !self.can_delete_at_once(&deleted) {
            return Err(Refused::TooManyOps);
        }
        self.txn_on(txn, &path, budget)
    }

    pub(crate) fn txn_on(&mut self, txn: &Txn, path: &[bool], budget: &mut Budget) -> Result<(TxnDone, u32), Refused> {
        self.can(txn, &mut path.iter().copied())?;
        let mut step = Step::begin(self);
        let done = run(&mut step, txn, &mut path.iter().copied(), budget);
        Ok((done, step.finish()))
    }

    /// About how many bytes the answer to a command has; `None` if its reads exceed the budget. A transaction may also read what it
    /// writes, which does not count here.
    #[must_use]
    pub fn answer_bytes(&self, command: &Command, mut budget: Budget) -> Option<usize> {
        let before = budget;
        match command {
            Command::Put(put) => self.weigh_put(put, &mut budget),
            Command::Delete(delete) => self.weigh_delete(delete, &mut budget),
            Command::Txn(txn) => {
                let mut path = Vec::new();
                self.choose(txn, &mut path, &mut budget);
                if !budget.is_over() {
                    self.weigh(txn, &mut path.into_iter(), &mut budget);
                }
            }
            Command::Once { command, .. } => return self.answer_bytes(command, budget),
            _ => {} // its answer contains nothing that is read
        }
        (!budget.is_over()).then(|| budget.answered_since(before))
    }

    fn weigh(&self, txn: &Txn, path: &mut impl Iterator<Item = bool>, budget: &mut Budget) {
        for op in branch(txn, next(path)) {
            match op {
                Op::Range(range) => {
                    if let Ok(when) = self.when(range.revision) {
                        drop(self.range_on(range, when, budget));
                    } // otherwise the range will be refused
                }
                Op::Put(put) => self.weigh_put(put, budget),
                Op::Delete(delete) => self.weigh_delete(delete, budget),
                Op::Txn(txn) => self.weigh(txn, path, budget),
            }
        }
    }

    fn weigh_put(&self, put: &Put, budget: &mut Budget) {
        if put.prev_kv || put.ignore_value {
            drop(self.range_on(&Range::of(Span::Key(put.key.clone())), When::Now, budget));
        }
    }

    fn weigh_delete(&self, delete: &Delete, budget: &mut Budget) {
        if delete.prev_kv {
            drop(self.range_on(&Range::of(delete.span.clone()), When::Now, budget));
        }
    }

    /// Checks that a put can be done.
    pub(crate) fn can_put(&self, put: &Put) -> Result<(), Refused> {
        if (put.ignore_value || put.ignore_lease) && self.current_head(&put.key).is_none() {
            return Err(Refused::KeyNotFound);
        }
        if put.lease.0 != 0 && self.lease(put.lease).is_none() {
            return Err(Refused::LeaseNotFound);
        }
        Ok(())
    }

    /// Appends which branch is chosen: for the transaction, then for each inner transaction in that branch.
    fn choose(&self, txn: &Txn, path: &mut Vec<bool>, budget: &mut Budget) {
        let holds = txn.compare.iter().all(|compare| self.holds(compare, budget));
        path.push(holds);
        for op in branch(txn, holds) {
            if let Op::Txn(txn) = op {
                self.choose(txn, path, budget);
            }
        }
    }

    /// Checks that every operation in the chosen branches can be done.
    fn can(&self, txn: &Txn, path: &mut impl Iterator<Item = bool>) -> Result<(), Refused> {
        for op in branch(txn, next(path)) {
            match op {
                Op::Range(range) => self.when(range.revision).map(|_| ())?,
                Op::Put(put) => self.can_put(put)?,
                Op::Delete(_) => {}
                Op::Txn(txn) => self.can(txn, path)?,
            }
        }
        Ok(())
    }

    pub(crate) fn holds(&self, compare: &Compare, budget: &mut Budget) -> bool {
        if let Span::Key(key) = &compare.span
            && !matches!(compare.operand, Operand::Value(_))
        {
            return fits(compare, self.with_cut_value(key, budget).as_ref());
        }
        let (mut met, mut all) = (false, true);
        self.visit(&compare.span, When::Now, budget, &mut |key, record, _| {
            let kv = record.key_value(key.clone()).expect("a present record has a version");
            met = true;
            all = fits(compare, Some(&kv));
            if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if met { all } else { fits(compare, None) }
    }

    /// A present key with only the start of its value. It pays as [`View::visit`] does, so that all releases refuse the same commands.
    fn with_cut_value(&self, key: &Bytes, budget: &mut Budget) -> Option<KeyValue> {
        let head = self.current_head(key).filter(|_| !budget.is_over())?;
        budget.look(key.len() + head.summary().value_bytes()).continue_value()?;
        Record::of(head.start)
            .key_value(key.clone())
            .filter(|_| self.visible_share().is_none_or(|share| share.has(key)))
    }
}

fn fits(compare: &Compare, kv: Option<&KeyValue>) -> bool {
    let number = |of: fn(&KeyValue) -> u64| kv.map_or(0, |kv| i64::try_from(of(kv)).unwrap_or(i64::MAX));
    let order = match &compare.operand {
        Operand::Version(operand) => number(|kv| kv.version).cmp(operand),
        Operand::Create(operand) => number(|kv| kv.create_revision.0).cmp(operand),
        Operand::Mod(operand) => number(|kv| kv.mod_revision.0).cmp(operand),
        Operand::Lease(operand) => kv.map_or(0, |kv| kv.lease.0).cmp(operand),
        Operand::Value(operand) => match kv {
            Some(kv) => kv.value.cmp(operand),
            None => return false, // a missing key has no value, not an empty one
        },
    };
    match compare.result {
        Comparison::Equal => order.is_eq(),
        Comparison::NotEqual => order.is_ne(),
        Comparison::Greater => order.is_gt(),
        Comparison::Less => order.is_lt(),
    }
}

/// Appends the spans that the chosen branches delete, except single keys.
fn deleted_spans<'t>(txn: &'t Txn, path: &mut impl Iterator<Item = bool>, spans: &mut Vec<&'t Span>) {
    for op in branch(txn, next(path)) {
        match op {
            Op::Range(_) | Op::Put(_) | Op::Delete(Delete { span: Span::Key(_), .. }) => {}
            Op::Delete(delete) => spans.push(&delete.span),
            Op::Txn(txn) => deleted_spans(txn, path, spans),
        }
    }
}

fn branch(txn: &Txn, holds: bool) -> &[Op] {
    if holds { &txn.success } else { &txn.failure }
}

fn next(path: &mut impl Iterator<Item = bool>) -> bool {
    path.next().expect("the path has a choice for each transaction on it")
}

fn run<T: Table>(
    step: &mut Step<'_, T>,
    txn: &Txn,
    path: &mut impl Iterator<Item = bool>,
    budget: &mut Budget,
) -> TxnDone {
    let succeeded = next(path);
    let answers = branch(txn, succeeded)
        .iter()
        .map(|op| match op {
            Op::Range(range) => {
                let when = step.view.when(range.revision).expect("`can` has checked that every range can be read");
                let found = step.view.range_on(range, when, budget);
                if let Some(found) = &found {
                    step.note_queue(range, found.count);
                    if budget.is_replicated() {
                        step.view.count_ahead(found.count);
                    }
                }
                OpDone::Range(found.unwrap_or_default())
            }
            Op::Put(put) => OpDone::Put(step.put_and_answer(put, budget)),
            Op::Delete(delete) => {
                let (count, kvs) = step.delete_and_answer(delete, budget);
                OpDone::Delete(count, kvs)
            }
            Op::Txn(txn) => OpDone::Txn(run(step, txn, path, budget)),
        })
        .collect();
    TxnDone { succeeded, answers }
}
