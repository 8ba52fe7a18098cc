//! Backpressure: a node accepts only the entries that fit its disk and log, and the head only as many as the chain keeps up with.
//!
//! | at        | event      | does                                                                                      |
//! |-----------|------------|-------------------------------------------------------------------------------------------|
//! | node      | NoSpace    | from now on drops what would make its log longer: Propose, Forward, Welcome with entries  |
//! | full tail | Forward    | takes the entries up to its read barrier, and no more                                     |
//! | node      | SpaceAgain | accepts entries again, and reports its last index, so that the predecessor sends the rest |
//! | head      | Propose    | drops it if too much is uncommitted, and then drops all proposals until the next commit   |
//!
//! The protocol treats a dropped message like a lost one: the client proposes again, or the predecessor sends again. So a full member keeps
//! running, but stalls the chain's writes until it has room or the swami has replaced it. The entries that the head orders meanwhile are bounded by count and by weight. Its gateway
//! refuses further requests at once, and the clients on other nodes do when they reach their own bounds.
//!
//! Reads continue. A tail that restarts answers them only when it has committed up to its read barrier, so even a full tail accepts entries
//! up to there. These are at most the uncommitted entries. They fit, because the host reports a log as full while some space is left.
//!
//! Rejected: telling the head that a member is full. The head needs its bound for slow members anyway.

use quorate_model::{Context, Machine, Wire};

use super::position::Upstream;
use super::{Mutant, Node};

impl<M: Machine> Node<M> {
    /// The host says that there is no space.
    pub(super) fn on_no_space(&mut self) {
        self.full_at = self.full_at.or(Some(self.log.last()));
        if let Some(member) = self.position.member_mut() {
            member.proposals.waiting.clear(); // their clients propose them again
        }
        self.end_backpressure(); // perhaps nothing is left that could be committed
        self.weigh_uncommitted();
    }

    /// The host says that there is space again.
    pub(super) fn on_space_again(&mut self, cx: &mut Context<'_, Self>) {
        if self.breaks(Mutant::StaysFull) || self.full_at.take().is_none() {
            return;
        }
        if self.position.predecessor().is_some_and(|predecessor| self.joined && predecessor.epoch.is_some()) {
            self.report_last_index(cx); // the predecessor believes that we have the entries that we dropped
        }
    }

    /// Whether the log may grow.
    pub(super) fn has_space(&self) -> bool {
        self.full_at.is_none() || self.breaks(Mutant::TakesWithoutSpace)
    }

    /// How many of `len` entries from `first` on may be taken.
    pub(super) fn fitting_len(&self, first: u64, len: usize) -> usize {
        if self.has_space() {
            return len;
        }
        let takes_up_to = if self.is_tail() && !self.breaks(Mutant::DropsBelowBarrier) { self.read_barrier } else { 0 };
        len.min(usize::try_from((takes_up_to + 1).saturating_sub(first)).unwrap_or(len))
    }

    /// Whether a command of this weight would exceed the head's bounds on uncommitted commands.
    pub(super) fn is_too_much(&self, weight: usize) -> bool {
        let Some(member) = self.position.member().filter(|_| !self.breaks(Mutant::OrdersWithoutBound)) else {
            return false;
        };
        let ordered = usize::try_from(self.log.last() - self.committed).unwrap_or(usize::MAX);
        let uncommitted = ordered.saturating_add(member.proposals.waiting.len());
        let uncommitted_weight = member.proposals.uncommitted_weight;
        uncommitted >= self.options.uncommitted_len_max
            || (uncommitted > 0 && uncommitted_weight + weight > self.options.uncommitted_weight_max)
    }

    /// The head takes commands again.
    pub(super) fn end_backpressure(&mut self) {
        if let Some(Upstream::Head { backpressure }) = self.position.member_mut().map(|member| &mut member.upstream) {
            *backpressure = false;
        }
    }

    /// Recomputes the weight of the uncommitted commands.
    pub(super) fn weigh_uncommitted(&mut self) {
        let is_head = self.is_head();
        let Some(member) = self.position.member_mut() else { return };
        let uncommitted = self.log.after(self.committed).chain(member.proposals.waiting.values());
        let weight = if is_head { uncommitted.map(|entry| M::weight(&entry.command)).sum() } else { 0 };
        member.proposals.uncommitted_weight = weight;
    }

    /// Starts to write the applied state to the machine's own storage, and forgets some entries that the previous checkpoint covers. The
    /// next commits forget the rest.
    pub(super) fn checkpoint(&mut self) {
        if let Some(stored) = self.machine.stored()
            && self.applied > 0
        {
            self.forget_some(stored, 0);
            // Without the answers: after a restart nobody can ask for them.
            self.machine.checkpoint(self.applied, self.sessions.on(self.me).to_bytes());
        }
    }
}
