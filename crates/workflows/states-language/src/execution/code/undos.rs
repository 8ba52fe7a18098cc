//! Finished steps that may have to be undone leave the record, so that a step costs the same after any number of them.
//!
//! 1. When the last entries of the ledger only wait for their undo, and are long enough, they become a *page* of the spool.
//! 2. One entry stands in the ledger for adjacent pages, at their place in the order. So a pivot or the end confirms them at once.
//! 3. When the compensation reaches that entry, it reads the last page back into the ledger. What it has undone by then is only counted.
//!
//! An operation stays in the record while its outcome is unknown, and if other executions can see it, since they must hear of its end.
//! A page never changes, and is removed with the journal.
//!
//! Rejected: pages as parts of the record, which each node would have to read and keep for each step.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::States;
use crate::execution::branch::{BranchId, Phase};
use crate::execution::operation::{Operation, Undo};
use crate::execution::run::Run;
use crate::execution::task::is_registered;
use crate::execution::{Call, Execution, Mutant, OperationState, Shelf, Spooled, TaskId};

/// So many bytes of operations make a page.
const PAGE_BYTES_MIN: usize = 4 << 10;

/// Adjacent pages, and how many operations they have. The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::execution) struct Pages {
    numbers: Range<u64>,
    pub count: usize,
}

/// The names are a stored format.
#[derive(Serialize, Deserialize)]
struct Page {
    operations: Vec<Operation>,
    /// Those that the operations name.
    states: States,
}

impl Run<'_, '_> {
    /// Steps 1 and 2.
    pub fn spool_undos(&mut self) {
        let Some(first) = self.start_of_page() else { return };
        let Execution { ledger, code: Some(code), spooled, .. } = &mut *self.execution else { return };
        let operations: Vec<_> = ledger.extract_if(first.., |it| it.state == OperationState::Done).collect();
        let states = operations.iter().map(|it| (it.name.clone(), Arc::clone(&code.states[&it.name]))).collect();
        let mut pages = Pages { numbers: code.undo_pages..code.undo_pages + 1, count: operations.len() };
        code.undo_pages += 1;
        let index = pages.numbers.start;
        let before = ledger[..first].last().and_then(Operation::pages).filter(|before| before.numbers.end == index);
        let replaced = first - usize::from(before.is_some())..first;
        if let Some(before) = before {
            pages.numbers.start = before.numbers.start;
            pages.count += before.count;
        }
        let last = operations.last().expect("a page has bytes, and so operations");
        let stand_in = Operation { undo: Some(Undo::Spooled(pages)), ..last.clone() };
        ledger.splice(replaced, [stand_in]);
        let entry = serde_json::to_string(&Page { operations, states }).expect("it has only texts and numbers");
        spooled.push(Spooled::Entry { run: code.restarts, shelf: Shelf::Undos, index, entry: Some(entry) });
    }

    /// From where on the finished operations of the ledger fill a page. Those under way move to the end when they finish, so they do not
    /// count for the order.
    fn start_of_page(&self) -> Option<usize> {
        let Execution { ledger, branches, code: Some(_), compensation: None, .. } = &*self.execution else {
            return None;
        };
        let bytes_of = |operations: &[Operation]| {
            operations.iter().filter(|it| it.state == OperationState::Done).map(Operation::bytes).sum::<usize>()
        };
        if bytes_of(ledger) < PAGE_BYTES_MIN {
            return None;
        }
        let visits: BTreeSet<_> = branches.values().map(|branch| branch.entered).collect();
        let only_waits = |operation: &Operation| {
            matches!(operation.undo, Some(Undo::Armed { .. }))
                && !visits.contains(&operation.entered) // a redrive would look for its entry
                && !is_registered(self.task_named(&operation.name))
        };
        let stays = |operation: &Operation| operation.state != OperationState::Started && !only_waits(operation);
        let first = ledger.iter().rposition(stays).map_or(0, |last| last + 1);
        (bytes_of(&ledger[first..]) >= PAGE_BYTES_MIN).then_some(first)
    }

    /// Lets the branch of the compensation wait for the last page of the entry at `index`.
    pub fn read_undos(&mut self, id: BranchId, index: usize) {
        if self.execution.breaks(Mutant::ForgetsSpooledUndos) {
            self.execution.ledger.remove(index);
            return self.choose_next(id);
        }
        let call = self.execution.next_id();
        self.suspend(id, Phase::Unspooling(call));
    }
}

impl Execution {
    /// The call of a branch that waits for a page.
    pub(in crate::execution) fn undos_call(&self) -> Option<Call> {
        let last = self.ledger.iter().rev().find_map(Operation::pages)?;
        Some(Call::ReadUndos { run: self.code.as_ref()?.restarts, page: last.numbers.end - 1 })
    }

    /// Step 3, if this call has asked for a page. It comes before the step's run, which has to know the page's states.
    pub(in crate::execution) fn unspool_undos(&mut self, call: TaskId, answer: &Value) {
        if !self.branches.values().any(|branch| matches!(branch.phase, Phase::Unspooling(it) if it == call)) {
            return;
        }
        let page = answer.as_str().and_then(|text| serde_json::from_str(text).ok());
        let Page { mut operations, states } = page.expect("a page is committed with the entry that stands for it");
        let undone = self.ledger.extract_if(.., |it| it.state == OperationState::Compensated).count();
        let code = self.code_mut();
        code.undone += undone;
        for operation in &mut operations {
            operation.name = code.declare(&operation.name, &states[&operation.name], operation.entered);
        }
        let index = self.ledger.iter().rposition(|it| it.pages().is_some()).expect("the call is for such an entry");
        let Some(Undo::Spooled(pages)) = &mut self.ledger[index].undo else { return };
        pages.numbers.end -= 1;
        pages.count -= operations.len();
        let replaced = index + usize::from(!pages.numbers.is_empty())..index + 1;
        self.ledger.splice(replaced, operations);
    }

    /// How many operations were undone that the ledger no longer has.
    pub(in crate::execution) fn undone_count(&self) -> usize {
        self.code.as_ref().map_or(0, |code| code.undone)
    }
}
