//! What an execution tells of its compensation.

use alloc::vec::Vec;

use serde_json::{Value, json};

use super::{Compensation, Purpose};
use crate::execution::operation::Operation;
use crate::execution::{Execution, OperationState};

/// How many of the children that a compensation waits for its description names.
const CHILDREN_NAMED_MAX: usize = 10;

impl Execution {
    /// Whether the execution undoes its steps, or waits for its children before it ends.
    pub fn is_compensating(&self) -> bool {
        self.compensation.is_some()
    }

    /// Whether the compensation, or the code, waits for a person.
    pub fn is_parked(&self) -> bool {
        self.parking_reason().is_some()
    }

    /// Why the compensation, or the code, waits for a person, if it does.
    pub fn parking_reason(&self) -> Option<&str> {
        match &self.compensation {
            Some(compensation) => compensation.parked.as_deref(),
            None => self.code.as_ref()?.parked.as_deref(),
        }
    }

    /// Whether all that keeps the execution from its end are children that it has stopped.
    pub fn only_waits_for_children(&self) -> bool {
        self.compensation.is_some() && self.ledger.is_empty() && !self.is_parked()
    }

    /// What the compensation does, and to the operation of which task.
    pub(in crate::execution) fn compensated_task(&self) -> Option<(Purpose, &str)> {
        let (purpose, index) = self.compensation.as_ref()?.current?;
        Some((purpose, &self.ledger.get(index)?.name))
    }

    /// Whether the compensation sends an operation again, in order to learn its outcome.
    pub(in crate::execution) fn is_resending(&self) -> bool {
        matches!(self.compensation, Some(Compensation { current: Some((Purpose::Resend, _)), .. }))
    }

    /// Whether the pivot has happened, and the execution must not end without a person.
    pub(super) fn is_half_done(&self) -> bool {
        self.has_pivoted && self.compensation.as_ref().is_some_and(|compensation| compensation.is_half_done)
    }

    pub(in crate::execution) fn describe_compensation(&self) -> Option<Value> {
        let status = match &self.compensation {
            _ if self.is_parked() => "PARKED",
            Some(_) => "RUNNING",
            None if self.ledger.is_empty() => return None,
            None if self.end.is_some() => "COMPLETED",
            None => "NONE",
        };
        let current = self.compensation.as_ref().and_then(|compensation| compensation.current);
        let describe = |(index, operation): (usize, &Operation)| {
            // The life cycle has no edge back from `Parked`, but people want to see that the work has resumed.
            let has_resumed = status == "RUNNING" && current == Some((Purpose::Undo, index));
            let state = if has_resumed { OperationState::Compensating } else { operation.state };
            json!({"operationId": operation.id, "stateName": operation.name, "state": state.name()})
        };
        let listed = self.ledger.iter().enumerate().filter(|(_, operation)| operation.page().is_none());
        let operations: Vec<_> = listed.map(describe).collect();
        let total = self.undone_count() + self.ledger.iter().map(Operation::count).sum::<usize>();
        let undone = self.ledger.iter().filter(|operation| operation.state == OperationState::Compensated).count();
        let done = self.undone_count() + undone;
        let mut description = json!({"status": status, "done": done, "total": total, "operations": operations});
        if let Some(reason) = self.parking_reason() {
            description["reason"] = reason.into();
        }
        if let Some(Compensation { end, failing, .. }) = &self.compensation {
            if let Some((error, count)) = failing {
                description["failing"] = json!({"error": error, "attempts": count});
            }
            description["endsAs"] = end.status.name().into();
            for (name, text) in [("error", &end.error), ("cause", &end.cause)] {
                if let Some(text) = text {
                    description[name] = text.as_str().into();
                }
            }
            let children = self.children_to_stop();
            if !children.is_empty() {
                description["childCount"] = children.len().into();
                description["children"] = children.into_iter().flatten().take(CHILDREN_NAMED_MAX).collect();
            }
        }
        Some(description)
    }
}
