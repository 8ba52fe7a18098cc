//! What must hold after each step, in production as in the simulation. A step that breaks a claim panics, and so is never committed.

use super::run::Run;
use super::{OperationState, Status};

impl Run<'_, '_> {
    /// Checks an execution that is about to end.
    pub fn assert_may_end(&self, status: Status) {
        assert!(
            status == Status::Succeeded || !self.execution.has_children_to_stop(),
            "no child outlives a parent that was stopped, failed or timed out"
        );
    }

    /// Checks a compensation that is about to end, before the operations that it has left are confirmed.
    pub fn assert_all_undone(&self) {
        for operation in &self.execution.ledger {
            assert!(
                operation.state == OperationState::Compensated || self.task_named(&operation.name).is_pivot,
                "a compensation ends only when each step is undone, and '{}' is {:?}",
                operation.name,
                operation.state
            );
        }
    }

    /// Checks an operation that is about to count as undone.
    pub fn assert_may_be_undone(&self, index: usize) {
        let state = self.execution.ledger[index].state;
        assert!(
            !matches!(state, OperationState::Confirmed | OperationState::Compensated),
            "an operation is confirmed or undone once, and this one is {state:?}"
        );
    }

    /// Checks a step that has parked the compensation although nobody asked for that.
    pub fn assert_may_park(&self) {
        let ends_attempt = |kind: &str| ["Failed", "TimedOut", "Succeeded"].iter().any(|end| kind.ends_with(end));
        assert!(
            self.needs_person() || self.step.events.iter().any(|event| ends_attempt(event.kind)),
            "a compensation parks only on request, after an attempt, or at an operation that needs a person"
        );
    }
}
