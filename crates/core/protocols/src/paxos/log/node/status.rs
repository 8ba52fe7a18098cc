//! The status of a node, for its host and for tests.

use quorate_model::{Instant, Machine, NodeId};

use super::super::super::ballot::Ballot;
use super::super::leader::{Phase, Proposals};
use super::super::members::Members;
use super::super::message::{Item, Outcome, Vote};
use super::Node;
use crate::operation::Sessions;

/// The status of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// Whether it leads.
    pub leads: bool,
    /// The highest ballot that it promised.
    pub promised: Ballot,
    /// The slot before the first that it may hold.
    pub base: u64,
    /// The last slot that it voted in, or knows to be chosen.
    pub last: u64,
    /// The last slot that it knows to be chosen; all of that is applied.
    pub applied: u64,
    /// While the disk or the log is full: the last slot with a vote at the time when the host reported it.
    pub full_at: Option<u64>,
    /// How many commands wait here to be ordered.
    pub waiting_len: usize,
    /// Whether a command was dropped because the queue was full, and none was ordered since.
    pub has_backpressure: bool,
    /// Whether it received a snapshot that its machine cannot read. Remove the node, and check that all nodes run the same version.
    pub cannot_copy: bool,
}

impl<M: Machine> Node<M> {
    /// The status of the node.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let proposals = self.phase.proposals();
        NodeStatus {
            leads: matches!(self.phase, Phase::Leading(_)),
            promised: self.acceptor.promised(),
            base: self.acceptor.base(),
            last: self.acceptor.last(),
            applied: self.replica.applied,
            full_at: self.full_at,
            waiting_len: proposals.map_or(0, Proposals::waiting_len),
            has_backpressure: proposals.is_some_and(Proposals::has_backpressure),
            cannot_copy: self.cannot_copy,
        }
    }

    /// The index after which the log begins, if the store lacks the state up to there. Then the store's folder is older than the log's, and
    /// the node must not start. Call it after replay.
    #[must_use]
    pub fn lacks(&self) -> Option<u64> {
        self.missing
    }

    /// The members that decide the next slot.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.replica.members
    }

    /// Whether `node` has answered our newest round of `Confirm`, or, from afar, an older one just before. With a lease there are three
    /// rounds per fixed term.
    #[must_use]
    pub fn is_confirmed_by(&self, node: NodeId) -> bool {
        self.is_confirmed_since(node, 0)
    }

    /// Like [`Self::is_confirmed_by`], but no answer to a round before `round` counts.
    #[must_use]
    pub fn is_confirmed_since(&self, node: NodeId, round: u64) -> bool {
        let Phase::Leading(leading) = &self.phase else { return false };
        let answered = self
            .pace
            .as_ref()
            .and_then(|pace| pace.followers.get(&node).filter(|it| it.confirmed_round >= round)?.confirmed_at);
        (leading.round.confirmed.contains_key(&node) && leading.round.number >= round)
            || answered.is_some_and(|at| leading.round.asked <= at + self.fixed_term())
    }

    /// The first round of `Confirm` that this leader has not begun. Each leader counts anew.
    #[must_use]
    pub fn next_round(&self) -> u64 {
        if let Phase::Leading(leading) = &self.phase { leading.round.number + 1 } else { 0 }
    }

    /// Whether a leader, which may be this member, holds a lease from this member.
    #[must_use]
    pub fn has_granted(&self, now: Instant) -> bool {
        self.grant.is_some_and(|grant| grant.holder.is_some() && now < grant.until)
    }

    /// The machine, with everything applied that is known to be chosen.
    #[must_use]
    pub fn machine(&self) -> &M {
        &self.replica.machine
    }

    /// The sessions, as of the last applied entry.
    #[must_use]
    pub fn sessions(&self) -> &Sessions<Outcome<M::Answer>> {
        &self.replica.sessions
    }

    /// The machine, for changes that do not affect its replicated state.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.replica.machine
    }

    /// The votes that are held, with their slots, oldest first.
    pub fn votes(&self) -> impl Iterator<Item = (u64, &Vote<M::Command>)> {
        self.acceptor.after(0)
    }

    /// The items that it voted for and does not know to be chosen, with their slots, oldest first.
    pub fn unapplied(&self) -> impl Iterator<Item = (u64, &Item<M::Command>)> {
        self.acceptor.after(self.replica.applied).map(|(slot, vote)| (slot, &vote.item))
    }

    /// The chosen items that it holds, with their slots, oldest first.
    pub fn chosen(&self) -> impl Iterator<Item = (u64, &Item<M::Command>)> {
        self.applied_after(0)
    }

    /// The same, after `slot`.
    pub fn applied_after(&self, slot: u64) -> impl Iterator<Item = (u64, &Item<M::Command>)> {
        let applied = self.replica.applied;
        self.acceptor.after(slot).take_while(move |(slot, _)| *slot <= applied).map(|(slot, vote)| (slot, &vote.item))
    }
}
