//! Salvage: the other members are permanently lost, and the log starts over with this member's data.
//!
//! A majority voted for each chosen item, but this member may not have been part of it. Then it has a gap in that slot, or an older vote
//! for another item. To keep as much as possible, it treats each of its votes as chosen, and each gap as a no-op. A command that was voted
//! for but not chosen was never acknowledged. If it was chosen in a later slot, its id ensures that it is applied once.
//!
//! The chain has the same for its members: see `chain/node/salvage`.

use alloc::vec;

use quorate_model::{Machine, Process as _, Wire as _};

use super::super::message::Item;
use super::Node;
use crate::operation::ANSWER_BYTES_MAX;

impl<M: Machine> Node<M> {
    /// How many unapplied slots before its last vote have no vote. The items that were chosen there are lost.
    #[must_use]
    pub fn gaps(&self) -> u64 {
        let (applied, last) = (self.replica.applied, self.acceptor.last());
        last.saturating_sub(applied) - self.acceptor.after(applied).count() as u64
    }

    /// Applies up to `len_max` further slots, chosen or not. Returns whether more are left. Call it after replay, instead of starting the
    /// member.
    pub fn salvage(&mut self, len_max: usize) -> bool {
        let last = self.acceptor.last();
        for slot in (self.replica.applied + 1..=last).take(len_max) {
            let item = self.acceptor.get(slot).map_or(Item::Nothing, |vote| vote.item.clone());
            self.replica.apply(&item, ANSWER_BYTES_MAX, false);
        }
        self.replica.applied < last
    }

    /// Makes this node the only member, with the state that it has applied, and starts a checkpoint if the machine has its own storage.
    /// Once that is durable, [`compact`](quorate_model::Process::compact) returns the new log.
    pub fn begin_alone(&mut self) {
        self.replica.members = self.replica.members.after(self.replica.applied, &vec![self.me].into());
        self.acceptor.forget(self.replica.applied);
        self.replay(Self::nothing_to_recall());
        let meta = self.replica.meta(self.acceptor.promised());
        self.replica.machine.checkpoint(self.replica.applied, meta.to_bytes());
    }
}
