//! Steps that are over, and may have to be undone, leave the record. So a step costs the same after any number of them.
//!
//! 1. When such entries of the ledger are long enough together, adjacent ones become a *page* of the spool.
//! 2. One entry stands in the ledger for the page, at its place in the order. The next page takes that entry in, so the pages form a
//!    chain, and a pivot or the end confirms them all at once.
//! 3. When the compensation reaches that entry, it reads the page back into the ledger. What it has undone by then is only counted.
//!
//! So an unknown outcome in a page is resolved only after the later pages are undone, much as in a full ledger. An operation stays in
//! the record if it is a pivot, or if other executions can see it. A page never changes, and is removed with the journal.
//!
//! Rejected: pages as parts of the record, which each node would have to read and keep for each step.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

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

/// The names are a stored format.
#[derive(Serialize, Deserialize)]
struct Page {
    operations: Vec<Operation>,
    /// Those that the operations name.
    states: States,
}

impl Run<'_, '_> {
    /// Step 1.
    pub fn spool_undos(&mut self) {
        let Execution { ledger, branches, code: Some(_), compensation: None, end: None, .. } = &*self.execution else {
            return;
        };
        let is_over = |operation: &&Operation| operation.state != OperationState::Started && operation.page().is_none();
        if ledger.iter().filter(is_over).map(Operation::bytes).sum::<usize>() < PAGE_BYTES_MIN {
            return;
        }
        let visits: BTreeSet<_> = branches.values().map(|branch| branch.entered).collect();
        let may_leave = |run: &Self, operation: &Operation| {
            let task = run.task_named(&operation.name);
            // A redrive would look for the entry of a branch that is halted.
            !task.is_pivot && !is_registered(task) && !visits.contains(&operation.entered)
        };
        let leaving = ledger.iter().filter(is_over).filter(|operation| may_leave(self, operation));
        if leaving.map(Operation::bytes).sum::<usize>() < PAGE_BYTES_MIN {
            return;
        }
        // Those under way move to the end when they are over, so their places say nothing.
        let (mut adjacent, mut under_way) = (Vec::new(), Vec::new());
        for operation in mem::take(&mut self.execution.ledger) {
            if operation.state == OperationState::Started {
                under_way.push(operation);
            } else if may_leave(self, &operation) {
                adjacent.push(operation);
            } else {
                self.execution.append_as_page(mem::take(&mut adjacent));
                self.execution.ledger.push(operation);
            }
        }
        self.execution.append_as_page(adjacent);
        self.execution.ledger.append(&mut under_way);
    }

    /// Lets the branch of the compensation wait for the page of the entry at `index`.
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
    /// Step 2.
    fn append_as_page(&mut self, mut operations: Vec<Operation>) {
        let Some(last) = operations.last().filter(|last| operations.len() > 1 || last.page().is_none()) else {
            return self.ledger.append(&mut operations);
        };
        let code = self.code_mut();
        let (run, page) = (code.restarts, code.undo_pages);
        code.undo_pages += 1;
        let states = operations.iter().map(|it| (it.name.clone(), Arc::clone(&code.states[&it.name]))).collect();
        let undo = Some(Undo::Spooled { page, count: operations.iter().map(Operation::count).sum() });
        self.ledger.push(Operation { state: OperationState::Done, sent: None, undo, ..last.clone() });
        let entry = serde_json::to_string(&Page { operations, states }).expect("it has only texts and numbers");
        self.spooled.push(Spooled::Entry { run, shelf: Shelf::Undos, index: page, entry: Some(entry) });
    }

    /// The call of a branch that waits for a page.
    pub(in crate::execution) fn undos_call(&self) -> Option<Call> {
        let page = self.ledger.iter().rev().find_map(Operation::page)?;
        Some(Call::ReadUndos { run: self.code.as_ref()?.restarts, page })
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
        let index = self.ledger.iter().rposition(|it| it.page().is_some()).expect("the call is for such an entry");
        self.ledger.splice(index..=index, operations);
    }

    /// How many operations were undone that the ledger no longer has.
    pub(in crate::execution) fn undone_count(&self) -> usize {
        self.code.as_ref().map_or(0, |code| code.undone)
    }
}
