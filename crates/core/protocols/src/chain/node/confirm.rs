//! Reads without a lease: the member asks all other nodes of its configuration whether they still act on it.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | member without a lease | a read that it could answer | queues it | the other members and the joiner: Confirm |
//! | node | Confirm, under its own prefix | | Confirmed |
//! | member | Confirmed from all, or a lease | answers the reads that came before the request | |
//!
//! **Why such a read is not stale.** When the read came, no node of our configuration had adopted a later one.
//! 1. A node enters a later configuration only through the tail of that time, which has adopted it. So every later configuration consisted
//!    of nodes of ours.
//! 2. None of them had committed anything under it. So every acknowledged write was committed with us, and is in our log.
//! 3. The joiner can become a member without the tail's further help only if the tail's commits wait for it. Until then the tail speaks for
//!    the joiner, so that a joiner that is dead or slow delays no read.
//!
//! Rejected: asking the swami. It may be farther away than all members, and there is none while the `_system` log has no leader.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4 (a round of heartbeats before a read).

use alloc::collections::BTreeSet;

use quorate_model::{Context, Machine, NodeId, Pid};

use super::super::link::Stamp;
use super::super::message::PeerMessage;
use super::{Mutant, Node};
use crate::operation::{Read, Reads};

/// The reads that wait until the other nodes have confirmed our configuration.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Unconfirmed<Q> {
    reads: Reads<Q, u64>,
    /// The number of our last `Confirm`. Numbers are unique within an epoch.
    nonce: u64,
    /// The nodes that have not answered it.
    awaited: BTreeSet<NodeId>,
}

impl<Q> Unconfirmed<Q> {
    pub fn new() -> Self {
        Self { reads: Reads::new(), nonce: 0, awaited: BTreeSet::new() }
    }

    /// Drops all reads, because the configuration has changed. Their client asks again.
    pub fn clear(&mut self) {
        *self = Self { nonce: self.nonce, ..Self::new() };
    }

    /// Whether an answer of another node is awaited.
    pub fn waits(&self) -> bool {
        self.reads.open_request().is_some()
    }
}

impl<M: Machine> Node<M> {
    /// Answers `read` once the other nodes have confirmed our configuration.
    pub(super) fn confirm(&mut self, read: Read<M::Query>, cx: &mut Context<'_, Self>) {
        self.unconfirmed.reads.wait(read);
        self.begin_confirmation(cx);
    }

    /// Asks on behalf of all waiting reads, unless an earlier request is still open.
    fn begin_confirmation(&mut self, cx: &mut Context<'_, Self>) {
        let next = self.unconfirmed.nonce + 1;
        if self.unconfirmed.reads.next_request(|_| next).is_none() {
            return;
        }
        self.unconfirmed.nonce = next;
        self.unconfirmed.awaited = self.configuration.replicas().collect();
        if self.breaks(Mutant::ConfirmsWithTailAlone) {
            self.unconfirmed.awaited.retain(|node| *node == self.configuration.tail());
        }
        self.count_confirmation(self.me, self.speaks_for_joiner(), cx);
        if self.unconfirmed.nonce == next {
            self.ask_to_confirm(cx);
        }
    }

    /// Sends the open request to the nodes that have not answered it.
    pub(super) fn ask_to_confirm(&self, cx: &mut Context<'_, Self>) {
        for node in &self.unconfirmed.awaited {
            let message = PeerMessage::Confirm { nonce: self.unconfirmed.nonce, stamp: self.stamp(None) };
            cx.send_without(self.syncs.records_after_epoch(), cx.peer(*node), message.into());
        }
    }

    /// A member asks whether we act on its configuration, which we do.
    pub(super) fn on_confirm(&self, from: Pid, stamp: Stamp, nonce: u64, cx: &mut Context<'_, Self>) {
        let stamp = self.stamp(Some(stamp.epoch));
        let message = PeerMessage::Confirmed { nonce, for_joiner: self.speaks_for_joiner(), stamp };
        // The answer claims only that we know of no later configuration, and losing records could not make us know more.
        cx.send_without(self.syncs.records_after_epoch(), from, message.into());
    }

    fn speaks_for_joiner(&self) -> bool {
        self.is_tail() && (!self.commits_wait_for_joiner() || self.breaks(Mutant::ConfirmsWithoutJoiner))
    }

    pub(super) fn on_confirmed(&mut self, from: Pid, nonce: u64, for_joiner: bool, cx: &mut Context<'_, Self>) {
        if nonce == self.unconfirmed.nonce || self.breaks(Mutant::TakesEarlierConfirmation) {
            self.count_confirmation(from.node, for_joiner, cx);
        }
    }

    fn count_confirmation(&mut self, from: NodeId, for_joiner: bool, cx: &mut Context<'_, Self>) {
        let joiner = self.configuration.joiner().filter(|_| for_joiner);
        let Unconfirmed { reads, nonce, awaited } = &mut self.unconfirmed;
        awaited.retain(|node| *node != from && Some(*node) != joiner);
        if awaited.is_empty() {
            reads.on_answer(*nonce, 0);
            self.answer_confirmed(cx);
            self.begin_confirmation(cx); // for reads that came in the meantime
        }
    }

    /// Answers all waiting reads, because we hold a lease now.
    pub(super) fn confirm_by_lease(&mut self, cx: &mut Context<'_, Self>) {
        self.unconfirmed.awaited.clear();
        self.unconfirmed.reads.wait_for_all(0);
        self.answer_confirmed(cx);
    }

    fn answer_confirmed(&mut self, cx: &mut Context<'_, Self>) {
        for read in self.unconfirmed.reads.ready(0) {
            self.answer_read(read, cx);
        }
    }
}
