//! The replica: applies what was chosen, in order, each operation once.

use quorate_model::{Machine, NodeId, Wire};

use super::super::ballot::Ballot;
use super::members::Members;
use super::message::{Base, Item, Order, Outcome, ReplicaMeta};
use crate::operation::{OperationId, OperationState, Sessions};

/// The state after the slots up to `applied`. A restart loses it, and rebuilds it from the last base.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Replica<M, A> {
    pub machine: M,
    pub sessions: Sessions<Outcome<A>>,
    pub members: Members,
    pub applied: u64,
}

/// An applied operation and its result.
type Applied<M> = (OperationId, Option<Outcome<<M as Machine>::Answer>>);

impl<M: Machine> Replica<M, M::Answer> {
    /// The state before the first slot, or the checkpoint in the machine's own storage. Also returns the promise that belongs to that
    /// state.
    ///
    /// # Panics
    /// If the machine's own storage holds sessions that are not ours.
    pub fn new(me: NodeId, members: Members, machine: M) -> (Self, Ballot) {
        let Some((applied, meta)) = machine.recovered() else {
            return (Self { machine, sessions: Sessions::new(me), members, applied: 0 }, Ballot::default());
        };
        let meta = ReplicaMeta::from_bytes(meta).expect("a checkpoint reads back as it was written");
        let ReplicaMeta { members, ballot, sessions } = meta;
        assert!(sessions.node() == me, "the store's folder is that of node {}", sessions.node().0);
        (Self { machine, sessions, members, applied }, ballot)
    }

    /// The whole state as a base, for a member that has promised `ballot`.
    pub fn base(&self, ballot: Ballot) -> Base<M::Answer, M::Snapshot> {
        let state = Some((self.sessions.clone(), self.machine.snapshot()));
        Base { index: self.applied, members: self.members.clone(), ballot, state }
    }

    /// The state apart from the machine, for a member that has promised `ballot`.
    pub fn meta(&self, ballot: Ballot) -> ReplicaMeta<M::Answer> {
        ReplicaMeta { members: self.members.clone(), ballot, sessions: self.sessions.clone() }
    }

    /// Goes on from `base`, or from what the machine's own storage holds.
    pub fn restore(&mut self, base: Base<M::Answer, M::Snapshot>) {
        if let Some((sessions, snapshot)) = base.state {
            self.sessions = sessions;
            self.machine.restore(snapshot);
            self.members = base.members;
            self.applied = base.index;
        }
    }

    /// Applies the next slot. Returns its operation, with the result unless that exceeds `answer_bytes_max`. Returns `None` if no client
    /// can be waiting for it here.
    pub fn apply(&mut self, item: &Item<M::Command>, answer_bytes_max: usize, twice: bool) -> Option<Applied<M>> {
        self.applied += 1;
        let Item::Entry(entry) = item else { return None };
        let done = match self.sessions.known(entry.operation) {
            OperationState::New => None,
            OperationState::Applied(outcome) => Some(outcome.cloned()),
            OperationState::Over => Some(None), // its client has the answer, or has restarted
        };
        if let Some(outcome) = done.filter(|_| !twice) {
            // A duplicate change of members still counts as a change, because the leader has stopped ordering for it and must resume as
            // after any other.
            if item.changes_members() {
                self.members = self.members.again(self.applied);
            }
            return outcome.map(|outcome| (entry.operation, Some(outcome)));
        }
        let outcome = match &entry.command {
            Order::Command(command) => {
                self.machine.apply_for(self.applied, command, answer_bytes_max).map(Outcome::Answer)
            }
            Order::Members(next) => {
                self.members = self.members.after(self.applied, next);
                Some(Outcome::Changed)
            }
        };
        self.sessions.remember(entry.operation, entry.done_below, outcome.as_ref());
        Some((entry.operation, outcome))
    }
}
