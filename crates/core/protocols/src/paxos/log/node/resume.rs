//! Resuming: a member that restarts applies the votes that it knew to be chosen, and needs only the later slots from the others.
//!
//! | at     | event                         | does                     | sends |
//! |--------|-------------------------------|--------------------------|-------|
//! | member | enough was applied, or a vote | appends a mark           |       |
//! | member | Start                         | applies the marked slots |       |
//!
//! Without marks, a member would learn that its votes are chosen only from the leader in whose ballot it gave them. Any other leader would
//! have to send all slots since the member's checkpoint again, or a snapshot.
//!
//! **Why a marked vote holds the chosen item.**
//! 1. A member applies a vote only when the leader of the vote's ballot has said `Chosen` for that slot, or when it is that leader.
//! 2. A mark is such a `Chosen`, written down: a ballot and a slot. Replay treats it as a member treats the message, and trusts only votes
//!    in that ballot. So a mark stays true whatever checkpoint the member starts from.
//! 3. A leader may apply a slot before its own vote is on disk. But the mark follows the vote in the log, so no restart finds it alone.
//!
//! A mark is a `Voted` record without items. Releases without marks read it as a promise that the member has already given.
//!
//! Marks are written lazily, and no message depends on one. A stale mark costs only the slots after it, which are sent again.
//!
//! Rejected: asking the leader which of the old votes are chosen, since it may have forgotten those slots.

use alloc::vec::Vec;

use quorate_model::{Context, Machine};

use super::super::message::Record;
use super::{Mutant, Node};

/// Beside a vote a mark costs no sync, so this share of `unmarked_weight_max` is enough for one.
const UNMARKED_SHARE_BESIDE_VOTE: usize = 256;

impl<M: Machine> Node<M> {
    /// Marks the applied slots before a vote is appended, if that is worth a record.
    pub(super) fn mark_beside_vote(&mut self, cx: &mut Context<'_, Self>) {
        self.mark_beyond(self.options.unmarked_weight_max / UNMARKED_SHARE_BESIDE_VOTE, cx);
    }

    /// Marks the applied slots before their votes may be forgotten, if that is worth a sync.
    pub(super) fn mark_if_due(&mut self, cx: &mut Context<'_, Self>) {
        let unmarked_len = self.replica.applied.saturating_sub(self.acceptor.marked());
        let are_many = unmarked_len > self.options.kept_len_max as u64 / 2;
        self.mark_beyond(if are_many { 0 } else { self.options.unmarked_weight_max }, cx);
    }

    fn mark_beyond(&mut self, weight_max: usize, cx: &mut Context<'_, Self>) {
        if self.unmarked_weight <= weight_max || !self.has_space() {
            return;
        }
        self.unmarked_weight = 0;
        let last = if self.breaks(Mutant::MarksUnchosen) { self.acceptor.last() } else { self.replica.applied };
        let marks: Vec<_> = self.marks(self.acceptor.marked(), last).collect();
        for mark in marks {
            self.append(mark, cx);
        }
    }

    /// The marks for the slots after `slot` and up to `last`: one wherever the ballot of our votes changes, and one at the end.
    pub(super) fn marks(&self, slot: u64, last: u64) -> impl Iterator<Item = Record<M>> {
        let votes = self.acceptor.after(slot).take_while(move |(slot, _)| *slot <= last);
        let ends = votes.filter(move |(slot, vote)| *slot == last || !self.acceptor.voted_in(slot + 1, vote.ballot));
        ends.map(|(slot, vote)| Record::Voted { ballot: vote.ballot, first: slot + 1, items: [].into() })
    }
}
