//! Recall: a member that lost its disk restores its promise and votes from the other members. Until then it is *amnesic*. So is a member
//! with an empty disk that was never told that it is new.
//!
//! | at      | event                                    | does                       | sends                                              |
//! |---------|------------------------------------------|----------------------------|----------------------------------------------------|
//! | amnesic | Start, alarm; Prepare, Confirm           | nothing that decides       | the others: Recall, a nonce                        |
//! | member  | Recall                                   |                            | amnesic: Recalled, its promise and votes, or Offer |
//! | amnesic | Recalled with the nonce, from all others | append all of that         | leader: Nudge                                      |
//! | amnesic | Accept, Chosen                           | append the items, to learn | leader: Held, which is no vote                     |
//!
//! An amnesic member does not promise, vote, confirm, grant a lease or lead. It learns chosen slots like a node that is not a member.
//!
//! **Why it needs answers from all others, and from more than n - quorum.** Its earlier epochs were part of quorums. The promises and votes
//! that they gave must be held by the rest of each quorum, or again by the member itself.
//! 1. A candidate writes its own promise to disk before it asks for others. It is one of the other members, because only members lead
//!    (`campaign`). So the highest promise of all others is at least as high as any that the amnesic member gave.
//! 2. The leader of a ballot votes for each item that it proposes. It is one of the others, and reports that vote. Or it lost the vote in a
//!    crash, but then it no longer leads in that ballot, and never reported the item as chosen. No other node counts votes of that ballot.
//! 3. Steps 1 and 2 hold from before the disk was lost, and each answer was sent after the loss, because only this epoch has the nonce.
//! 4. For a sole member, "all others" would be none. More than n - quorum answers ensure that each quorum that it was part of has another
//!    member that answered.
//! 5. Amnesic members do not answer. If an answer has a vote for a change of members that is not known to be chosen, that change must be
//!    decided first. The amnesic member may have taken part in decisions of the new members, and has not asked all of them.
//!
//! Textbooks require only more than n - quorum answers, which is all others if n is 3. Where it is fewer than all, it is not enough: a
//! member may promise or vote after it has answered, and a leader may count that together with a message from an earlier epoch of the
//! amnesic member (`docs/internals/verification.md` has such a history). To detect that, each message would have to list the epochs that its sender
//! knows.
//!
//! Source: Liskov and Cowling, "Viewstamped Replication Revisited", 2012, section 4.3 (the nonce); Chandra, Griesemer and
//! Redstone, "Paxos Made Live", 2007, section 5.1 (a replica that lost its disk does not vote); Michael et al., "Recovering
//! Shared Objects Without Stable Storage", DISC 2017 (why a majority of answers is not enough).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_model::{Context, Machine, NodeId, Pid};

use super::super::super::ballot::Ballot;
use super::super::message::{PeerMessage, Record, Vote, Votes};
use super::{Mutant, Node};

/// The answers that an amnesic member has collected.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Recall<C> {
    /// Identifies this epoch. No other epoch of the member has the same nonce.
    nonce: u64,
    /// It was told that it has nothing to recall.
    is_new: bool,
    heard: BTreeMap<NodeId, (Ballot, Votes<C>)>,
}

impl<C> Recall<C> {
    pub fn new() -> Self {
        Self { nonce: 0, is_new: false, heard: BTreeMap::new() }
    }
}

impl<M: Machine> Node<M> {
    /// Sets the nonce by which this epoch recognizes the answers to its own `Recall`. It must differ from the nonces of all epochs whose
    /// disk was lost; a random 64-bit number does.
    #[must_use]
    pub fn with_nonce(mut self, nonce: u64) -> Self {
        self.recall.nonce = nonce;
        self
    }

    /// Declares that this node was never a member, so it has nothing to recall. The node records that when it starts.
    #[must_use]
    pub fn begun_anew(mut self) -> Self {
        self.recall.is_new = true;
        self
    }

    /// Writes down that it has nothing to recall, if it was told so.
    pub(super) fn record_if_new(&mut self, cx: &mut Context<'_, Self>) {
        if self.recall.is_new && !self.remembers() {
            self.append(Self::nothing_to_recall(), cx);
        }
    }

    /// The record of a new member, which has nothing to recall. The caller must know that the node was never a member.
    #[must_use]
    pub fn nothing_to_recall() -> Record<M> {
        Record::Recalled { promised: Ballot::default(), votes: Vec::new() }
    }

    /// Whether it remembers all that it promised and voted for.
    #[must_use]
    pub fn remembers(&self) -> bool {
        self.acceptor.remembers()
    }

    /// Whether it may promise and vote, provided that it is a member.
    pub(super) fn may_decide(&self) -> bool {
        self.remembers() || self.breaks(Mutant::AnswersBeforeRecall)
    }

    /// Whether it is a member that has to ask the others what it promised and voted for.
    pub(super) fn is_amnesic(&self) -> bool {
        !self.may_decide() && self.replica.members.contains(self.me)
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.replica.members.nodes().iter().copied().filter(|node| *node != self.me)
    }

    fn recall_request(&self) -> PeerMessage<M> {
        PeerMessage::Recall { nonce: self.recall.nonce, applied: self.replica.applied }
    }

    /// Sends `Recall` to the members that have not answered.
    pub(super) fn ask_to_recall(&mut self, cx: &mut Context<'_, Self>) {
        for node in self.others().filter(|node| !self.recall.heard.contains_key(node)) {
            cx.send(cx.peer(node), self.recall_request().into());
        }
        self.finish_recall(cx);
    }

    /// Answers `Prepare` or `Confirm` with `Recall`. The sender counts us as a member: it knows newer members than we do, or we have yet to
    /// ask it.
    pub(super) fn reply_with_recall(&mut self, from: Pid, ballot: Ballot, cx: &mut Context<'_, Self>) {
        self.seen = self.seen.max(ballot);
        if !self.recall.heard.contains_key(&from.node) {
            cx.send(from, self.recall_request().into());
        }
    }

    /// An amnesic member asks for our promise and votes.
    pub(super) fn on_recall(&mut self, from: Pid, nonce: u64, applied: u64, cx: &mut Context<'_, Self>) {
        if !self.may_decide() {
            return;
        }
        if self.lags_too_far(applied) {
            return self.offer(from, cx); // it asks again when it has the snapshot
        }
        let promised = self.acceptor.promised();
        let votes = self.acceptor.after(applied).map(|(slot, vote)| (slot, vote.clone())).collect();
        cx.send(from, PeerMessage::Recalled { nonce, promised, votes }.into());
    }

    /// Another member reports its promise and votes.
    pub(super) fn on_recalled(
        &mut self,
        from: NodeId,
        nonce: u64,
        promised: Ballot,
        votes: Votes<M::Command>,
        cx: &mut Context<'_, Self>,
    ) {
        let is_ours = nonce == self.recall.nonce || self.breaks(Mutant::CountsOldAnswers);
        if !self.may_decide() && is_ours {
            self.recall.heard.insert(from, (promised, votes));
            self.finish_recall(cx);
        }
    }

    /// Adopts the reported promises and votes as our own, once enough members have answered.
    pub(super) fn finish_recall(&mut self, cx: &mut Context<'_, Self>) {
        let members = &self.replica.members;
        let heard = self.others().filter(|node| self.recall.heard.contains_key(node)).count();
        let more_than = members.nodes().len() - members.quorum();
        let has_enough = heard == self.others().count() || self.breaks(Mutant::RecallsFromFew);
        if !self.is_amnesic() || heard <= more_than || !has_enough || !self.has_space() {
            return;
        }
        let mut promised = Ballot::default();
        let mut highest = BTreeMap::<u64, &Vote<M::Command>>::new();
        for (theirs, votes) in self.others().filter_map(|node| self.recall.heard.get(&node)) {
            promised = promised.max(*theirs);
            for (slot, vote) in votes.iter().filter(|(slot, _)| *slot > self.replica.applied) {
                let known = highest.entry(*slot).or_insert(vote);
                *known = if known.ballot < vote.ballot { vote } else { *known };
            }
        }
        if highest.values().any(|vote| vote.item.changes_members()) {
            // Step 5: answers from before the change is decided say nothing about the slots after it.
            self.recall.heard.clear();
            return;
        }
        let votes = highest.into_iter().map(|(slot, vote)| (slot, vote.clone())).collect();
        if !self.cover_grant(cx) {
            return; // tried again at the alarm
        }
        self.recall.heard.clear();
        self.append(Record::Recalled { promised, votes }, cx);
        self.seen = self.seen.max(promised);
        self.behind = true;
        self.nudge(cx);
    }
}
