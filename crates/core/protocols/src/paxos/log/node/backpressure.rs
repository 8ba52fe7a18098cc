//! Backpressure: a member accepts only the items that fit its disk and log, and a leader only as many as the members keep up with.
//!
//! | at          | event                      | does                                        | sends                           |
//! |-------------|----------------------------|---------------------------------------------|---------------------------------|
//! | leader      | NoSpace                    | stops leading, unless it is alone           | the most advanced member: Nudge |
//! | full member | Accept                     | drops it                                    |                                 |
//! | full member | Chosen                     | applies what it has                         |                                 |
//! | full member | Prepare, Confirm           | as usual: a promise is small                |                                 |
//! | member      | SpaceAgain                 |                                             | leader: Nudge                   |
//! | leader      | Propose, and too many wait | drops it, and then all until one is ordered |                                 |
//!
//! The protocol treats a dropped message like a lost one. So a full member looks like one that is down, and the others go on while they are
//! a quorum. A full member does not campaign, since it could order nothing. If all members are full, none leads, and both reads and writes
//! wait until one of them has compacted its log.

use quorate_model::{Context, Machine};

use super::super::super::ballot::Ballot;
use super::super::leader::Phase;
use super::super::message::{Item, Order, PeerMessage};
use super::{Mutant, Node};
use crate::operation::Entry;

impl<M: Machine> Node<M> {
    /// The host says that there is no space.
    pub(super) fn on_no_space(&mut self, cx: &mut Context<'_, Self>) {
        self.full_at = self.full_at.or(Some(self.acceptor.last()));
        if self.is_alone() || self.has_space() {
            return;
        }
        if let Phase::Leading(leading) = &self.phase {
            let members = leading.peers.iter().filter(|(node, _)| self.replica.members.contains(**node));
            if let Some((next, _)) = members.max_by_key(|(_, peer)| peer.voted) {
                let message = PeerMessage::Nudge { applied: self.replica.applied };
                cx.send_without(self.newer_than(0), cx.peer(*next), message.into());
            }
        }
        if !matches!(self.phase, Phase::Following) {
            self.phase = Phase::Following;
            self.behind = true;
        }
    }

    /// The host says that there is space again.
    pub(super) fn on_space_again(&mut self, cx: &mut Context<'_, Self>) {
        if self.breaks(Mutant::StaysFull) || self.full_at.take().is_none() {
            return;
        }
        if let Phase::Leading(_) = &self.phase {
            return self.order(cx);
        }
        if self.highest() > Ballot::default() {
            self.behind = true; // others may have gone on
            self.nudge(cx);
        }
    }

    /// Whether the log may grow.
    pub(super) fn has_space(&self) -> bool {
        self.full_at.is_none() || self.breaks(Mutant::TakesWithoutSpace)
    }

    /// Whether we are the only member.
    pub(super) fn is_alone(&self) -> bool {
        self.replica.members.nodes() == [self.me]
    }

    /// As the leader or a candidate, queues an entry for ordering.
    pub(super) fn queue(&mut self, entry: Entry<Order<M::Command>>) {
        let item = Item::Entry(entry);
        let weight = Self::weight(&item);
        let is_bounded = !self.breaks(Mutant::QueuesWithoutBound);
        let bound = |max| if is_bounded { max } else { usize::MAX };
        let (len_max, weight_max) = (bound(self.options.waiting_len_max), bound(self.options.waiting_weight_max));
        if let (Item::Entry(entry), Some(proposals)) = (item, self.phase.proposals_mut()) {
            proposals.add(entry, weight, len_max, weight_max);
        }
    }
}
