//! Salvage: the other members are permanently lost, and the chain starts over with this node's data.
//!
//! A node has all entries that were committed while it was a member. Later entries in its log may be uncommitted. Their clients got no
//! answer, or an unknown outcome, so the node may apply them, as if all other members had left. A node that was removed from the chain
//! earlier lacks the entries committed since, and cannot know that. So an operator decides from which node to start.
//!
//! Rejected: letting the chain remove the other members in the usual way. No swami is left to decide that, and old members that come back
//! would still treat this node as part of their chain.

use quorate_model::Machine;

use super::super::configuration::Configuration;
use super::Node;
use super::resume::Marks;
use super::retain::Retention;
use crate::operation::OperationState;

impl<M: Machine> Node<M> {
    /// Applies up to `len_max` further entries, committed or not. Returns whether more are left. Call it after replay, instead of starting
    /// the node.
    pub fn salvage(&mut self, len_max: usize) -> bool {
        for _ in 0..len_max {
            let at = self.applied + 1;
            let Some(entry) = self.log.get(at).cloned() else { return false };
            if let OperationState::New = self.sessions.known(entry.operation) {
                let answer = self.machine.apply_for(at, &entry.command, self.answer_bytes_max(entry.operation));
                self.sessions.remember(entry.operation, entry.done_below, answer.as_ref());
            }
            (self.applied, self.committed) = (at, at);
        }
        self.applied < self.log.last()
    }

    /// Makes this node the only member, with the state that it has applied, and starts a checkpoint if the machine has its own storage.
    /// Once that is durable, [`compact`](quorate_model::Process::compact) returns the new log.
    pub fn begin_alone(&mut self) {
        self.configuration = Configuration::alone(self.me);
        self.caught_up = 0;
        (self.marks, self.retention) = (Marks::default(), Retention::new());
        self.log.rebase(self.applied);
        self.unapplied.clear();
        self.checkpoint();
    }
}
