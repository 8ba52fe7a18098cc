//! As the leader: phase 2, for many slots at once, in order.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use quorate_model::quorum::reached;
use quorate_model::{Context, Instant, Machine, NodeId, Pid};

use super::super::super::ballot::Ballot;
use super::super::leader::{Leading, Peer, Phase, Preparing, Proposals, Round};
use super::super::message::{Batch, Item, Order, PeerMessage, Record};
use super::{Mutant, Node};
use crate::operation::Entry;

impl<M: Machine> Node<M> {
    /// Begins to lead. A quorum has promised, so no lower ballot can choose anything new.
    pub(super) fn lead(&mut self, mut preparing: Preparing<M::Command>, cx: &mut Context<'_, Self>) {
        self.attempts = 0;
        self.end_copy(cx); // the promises brought the slots that we lacked
        let applied = self.replica.applied;
        if self.breaks(Mutant::IgnoresVotes) {
            preparing.recovered.clear();
        }
        // 1. In a slot with votes, only the item of the highest ballot can have been chosen. In an earlier slot without votes nothing was
        //    chosen, so it gets a no-op. Slots after a change of members belong to the new members, so we repeat phase 1 when the change is
        //    chosen.
        let end = preparing.recovered.keys().next_back().copied().unwrap_or(applied);
        let mut items = Vec::new();
        for slot in applied + 1..=end {
            items.push(preparing.recovered.remove(&slot).map_or(Item::Nothing, |vote| vote.item));
            if items.last().is_some_and(Item::changes_members) {
                break;
            }
        }
        let members = self.replica.members.nodes().iter().filter(|node| **node != self.me);
        let peers = members.map(|node| (*node, peer(preparing.promises.get(node).copied())));
        let read_barrier = applied + items.len() as u64;
        preparing.proposals.open.extend(items.iter().filter_map(Item::operation));
        self.phase = Phase::Leading(Leading {
            ballot: preparing.ballot,
            read_barrier: if self.breaks(Mutant::ReadsBeforeBarrier) { applied } else { read_barrier },
            last: applied,
            window: VecDeque::new(),
            peers: peers.collect(),
            proposals: preparing.proposals,
            round: Round { number: preparing.round_count, ..Round::default() },
            leased_until: None,
        });
        if !items.is_empty() {
            self.propose_items(items.into(), cx);
        }
        self.order(cx);
        self.probe_unknown(cx);
        if let Some(request) = self.reads.open_request() {
            self.request_read_index(request, cx);
        }
    }

    /// Leads in the ballot of an earlier epoch, for [`Mutant::SkipsPhaseOne`].
    pub(super) fn lead_at_once(&mut self, cx: &mut Context<'_, Self>) {
        let recovered = self.acceptor.after(self.replica.applied).map(|(slot, vote)| (slot, vote.clone())).collect();
        let (ballot, promises, proposals) = (self.acceptor.promised(), BTreeMap::new(), Proposals::new());
        self.lead(Preparing { ballot, promises, recovered, proposals, round_count: 0 }, cx);
    }

    /// How many votes, promises or confirmations decide.
    pub(super) fn quorum(&self) -> usize {
        if self.breaks(Mutant::DecidesAlone) { 1 } else { self.replica.members.quorum() }
    }

    /// The change of members that is ordered and not chosen, if there is one. Nothing is ordered after it.
    pub(super) fn pending_change(&self, leading: &Leading<M::Command>) -> Option<&[NodeId]> {
        let vote = self.acceptor.get(leading.last).filter(|_| leading.last > self.replica.applied)?;
        match &vote.item {
            Item::Entry(Entry { command: Order::Members(next), .. }) => Some(&next.nodes),
            _ => None,
        }
    }

    /// Assigns the next slots to the waiting commands, until the window is full.
    pub(super) fn order(&mut self, cx: &mut Context<'_, Self>) {
        while self.has_space() {
            let Phase::Leading(leading) = &self.phase else { return };
            let is_changing = self.pending_change(leading).is_some() && !self.breaks(Mutant::OrdersBehindChange);
            if leading.window.len() >= self.options.window_len_max || is_changing {
                return;
            }
            let batch = self.next_batch(cx.now);
            if batch.is_empty() {
                return;
            }
            self.propose_items(batch.into(), cx);
        }
    }

    /// The waiting commands that fit one message, and the window. A change of members ends the batch.
    fn next_batch(&mut self, now: Instant) -> Vec<Item<M::Command>> {
        let (mut weight, mut batch) = (0, Vec::new());
        let may_change = self.may_change_members(now);
        let Phase::Leading(leading) = &mut self.phase else { return batch };
        let ordered: usize = leading.window.iter().map(|(_, weight)| weight).sum();
        while (may_change || !leading.proposals.is_change_next())
            && let Some(entry) = leading.proposals.next_if(|next| {
                weight += next;
                let fits_window = ordered == 0 || ordered + weight <= self.options.window_weight_max;
                fits_window && (weight <= self.options.batch_weight_max || batch.is_empty())
            })
        {
            let item = Item::Entry(entry);
            let is_change = item.changes_members();
            batch.push(item);
            if is_change {
                break;
            }
        }
        batch
    }

    /// Proposes `items` for the next slots, and votes for them.
    fn propose_items(&mut self, items: Batch<M::Command>, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &mut self.phase else { return };
        let first = leading.last + 1;
        leading.last += items.len() as u64;
        leading.window.push_back((leading.last, items.iter().map(Self::weight).sum()));
        let ballot = leading.ballot;
        let batches = self.in_batches(first, items);
        self.mark_beside_vote(cx);
        for (first, items) in batches.iter().cloned() {
            self.append(Record::Voted { ballot, first, items }, cx);
        }
        for peer in self.peers() {
            for (first, items) in &batches {
                self.send_batch(peer, *first, items, cx);
            }
            self.send_missing(peer, cx); // earlier slots that it lacks
        }
        self.count_votes(cx);
    }

    /// Splits `items` into batches that fit a record and a message. The items from phase 1 may exceed one batch.
    fn in_batches(&self, mut first: u64, items: Batch<M::Command>) -> Vec<(u64, Batch<M::Command>)> {
        let (mut batches, mut from, mut weight) = (Vec::new(), 0, 0);
        for (at, item) in items.iter().enumerate() {
            weight += Self::weight(item);
            if weight > self.options.batch_weight_max && at > from {
                batches.push((first, items[from..at].into()));
                (first, from, weight) = (first + (at - from) as u64, at, Self::weight(item));
            }
        }
        batches.push((first, if from == 0 { items } else { items[from..].into() }));
        batches
    }

    fn peers(&self) -> Vec<NodeId> {
        match &self.phase {
            Phase::Leading(leading) => leading.peers.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Sends a batch to a member, if we have sent it all earlier slots and its window is not full. The message does not wait for our disk:
    /// `Accept` does not depend on our own vote, and every message that does waits for that vote.
    fn send_batch(&mut self, node: NodeId, first: u64, items: &Batch<M::Command>, cx: &mut Context<'_, Self>) {
        let (without, window_len_max) = (self.newer_than(0), self.options.window_len_max);
        let Phase::Leading(leading) = &mut self.phase else { return };
        let is_next = |peer: &&mut Peer| peer.sent == Some(first - 1) && peer.in_flight.len() < window_len_max;
        let Some(peer) = leading.peers.get_mut(&node).filter(is_next) else { return };
        let last = first + items.len() as u64 - 1;
        peer.sent = Some(last);
        peer.in_flight.push_back(last);
        let message = PeerMessage::Accept { ballot: leading.ballot, first, items: items.clone() };
        cx.send_without(without, cx.peer(node), message.into());
    }

    /// Sends a member the slots that we have not sent yet, until its window is full.
    fn send_missing(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let base = self.acceptor.base();
        let Phase::Leading(leading) = &mut self.phase else { return };
        let (ballot, last) = (leading.ballot, leading.last);
        let Some(peer) = leading.peers.get_mut(&node) else { return };
        let Some(sent) = &mut peer.sent else { return }; // we wait for its report
        if *sent < base {
            peer.sent = None; // we ask again at the alarm, or when it reports that it has the snapshot
            return self.offer(cx.peer(node), cx);
        }
        let (mut batches, mut weight) = (Vec::new(), 0);
        while *sent < last && peer.in_flight.len() < self.options.window_len_max {
            let items = self.acceptor.batch_after(*sent, last, self.options.batch_weight_max, Self::weight);
            let first = *sent + 1;
            *sent += items.len() as u64;
            assert!(!items.is_empty(), "a leader holds everything from its base to the last slot");
            peer.in_flight.push_back(*sent);
            weight += items.iter().map(Self::weight).sum::<usize>();
            batches.push(PeerMessage::Accept { ballot, first, items });
        }
        self.note_backlog(node, weight, cx.now);
        let (to, without) = (cx.peer(node), self.newer_than(0));
        for message in batches {
            cx.send_without(without, to, message.into());
        }
    }

    /// A member says up to where it voted.
    pub(super) fn on_voted(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        index: u64,
        applied: u64,
        cx: &mut Context<'_, Self>,
    ) {
        let Phase::Leading(leading) = &mut self.phase else { return };
        if let Some(peer) = leading.peers.get_mut(&node).filter(|_| leading.ballot == ballot) {
            peer.voted = peer.voted.max(index);
            self.on_held(node, ballot, index, applied, cx);
        }
    }

    /// A node reports up to which slot it holds our items.
    pub(super) fn on_held(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        index: u64,
        applied: u64,
        cx: &mut Context<'_, Self>,
    ) {
        let Phase::Leading(leading) = &mut self.phase else { return };
        let last = leading.last;
        let Some(peer) = leading.peers.get_mut(&node).filter(|_| leading.ballot == ballot) else { return };
        let held = peer.held.max(index);
        while peer.in_flight.front().is_some_and(|last| *last <= held) {
            peer.in_flight.pop_front();
        }
        peer.moves |= held > peer.held && !peer.in_flight.is_empty();
        peer.held = held;
        peer.is_given_up = false;
        peer.applied = peer.applied.max(applied);
        peer.told = peer.told.max(applied);
        peer.sent.get_or_insert(index.min(last));
        self.count_votes(cx);
        self.send_missing(node, cx);
        self.send_chosen(node, cx);
    }

    /// Applies the slots for which a quorum has voted.
    fn count_votes(&mut self, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &self.phase else { return };
        let (ballot, last) = (leading.ballot, leading.last);
        let own = self.end_in(ballot);
        let Phase::Leading(leading) = &self.phase else { return };
        let mut members = self.replica.members.nodes();
        let mut quorum = self.quorum();
        if let Some(nodes) = self.pending_change(leading).filter(|_| self.breaks(Mutant::UsesMembersEarly)) {
            members = nodes;
            quorum = quorate_model::quorum::majority(nodes.len());
        }
        let mark = |node: &NodeId| match leading.peers.get(node) {
            Some(peer) => peer.voted,
            None if *node == self.me => own,
            None => 0,
        };
        let index = reached(members.iter().map(mark), quorum).min(last);
        self.advance(index, cx);
    }

    /// Continues as the leader after more slots were chosen and applied.
    pub(super) fn continue_leading(&mut self, cx: &mut Context<'_, Self>) {
        let applied = self.replica.applied;
        for peer in self.peers() {
            self.send_chosen(peer, cx);
        }
        let Phase::Leading(leading) = &mut self.phase else { return };
        while leading.window.front().is_some_and(|(last, _)| *last <= applied) {
            leading.window.pop_front();
        }
        if self.replica.members.since() == applied {
            // Every leader of the new members needs promises from a quorum of them, so we repeat phase 1. Our lease ends here, because the
            // members that granted it no longer decide.
            let (ballot, proposals) = (leading.ballot, core::mem::replace(&mut leading.proposals, Proposals::new()));
            let round_count = leading.round.number;
            let round_count = if self.breaks(Mutant::CountsRoundsAnew) { 0 } else { round_count };
            return self.begin_phase_one(ballot, proposals, round_count, cx);
        }
        self.order(cx);
    }

    /// Tells a member which of the slots that we sent it are chosen, unless it has been told.
    fn send_chosen(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let index = self.replica.applied;
        let Phase::Leading(leading) = &mut self.phase else { return };
        let Some(peer) = leading.peers.get_mut(&node) else { return };
        let Some(sent) = peer.sent.filter(|sent| *sent.min(&index) > peer.told) else { return };
        peer.told = sent.min(index);
        let message = PeerMessage::Chosen { ballot: leading.ballot, index: peer.told };
        cx.send_without(self.newer_than(index), cx.peer(node), message.into());
    }

    /// Sends `Chosen` to a node, so that it reports which slots it has.
    pub(super) fn probe_peer(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let index = self.replica.applied;
        let Phase::Leading(leading) = &mut self.phase else { return };
        let peer = leading.peers.entry(node).or_default();
        peer.sent = None;
        peer.in_flight.clear();
        let message = PeerMessage::Chosen { ballot: leading.ballot, index };
        cx.send_without(self.newer_than(index), cx.peer(node), message.into());
    }

    fn probe_unknown(&mut self, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &self.phase else { return };
        let unknown = leading.peers.iter().filter(|(_, peer)| peer.sent.is_none());
        let unknown: Vec<_> = unknown.map(|(node, _)| *node).collect();
        for node in unknown {
            self.probe_peer(node, cx);
        }
    }

    /// The alarm rang: asks the nodes that have not answered again.
    pub(super) fn probe(&mut self, cx: &mut Context<'_, Self>) {
        let applied = self.replica.applied;
        for node in self.peers() {
            let (is_in_time, without) = (self.is_in_time(node, cx.now), self.newer_than(applied));
            let Phase::Leading(leading) = &mut self.phase else { return };
            let Some(peer) = leading.peers.get_mut(&node) else { continue };
            // Do not resend to a member that is slow but makes progress.
            if (peer.applied >= applied && peer.held >= leading.last) || core::mem::take(&mut peer.moves) {
                continue;
            }
            if !is_in_time {
                peer.sent = None;
            } else if peer.sent.is_some() && peer.held >= leading.last {
                // Only its report is missing. New slots do not wait for that.
                let message = PeerMessage::Chosen { ballot: leading.ballot, index: applied };
                cx.send_without(without, cx.peer(node), message.into());
            } else {
                self.send_missing(node, cx); // it lagged when it promised, and nothing was ordered since
            }
        }
        self.probe_unknown(cx);
        self.confirm_again(cx);
    }

    /// Sends chosen slots from now on to a node that sent a request and is not a member, so that it can answer its own client.
    pub(super) fn add_listener(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let Phase::Leading(leading) = &self.phase else { return };
        if !leading.peers.contains_key(&node) {
            self.probe_peer(node, cx);
        }
    }

    /// A node has restarted or lags, and asks which slots are chosen. It may be a member without knowing it, and the only one that can
    /// lead.
    pub(super) fn on_nudge(&mut self, from: Pid, applied: u64, cx: &mut Context<'_, Self>) {
        let must_lead = self.must_lead_for(from);
        match &mut self.phase {
            Phase::Leading(leading) => {
                let peer = leading.peers.entry(from.node).or_default();
                (peer.applied, peer.told) = (0, 0);
                if !self.is_catching_up(from.node, cx.now) {
                    self.probe_peer(from.node, cx);
                }
            }
            Phase::Preparing(_) => {} // we tell it when we lead
            Phase::Following if must_lead => self.campaign_if_fresh(cx),
            Phase::Following => {
                self.refuse(from, Ballot::default(), cx);
                let ours = self.replica.applied;
                if applied < self.replica.members.since() {
                    self.offer(from, cx); // it does not know the members; the leader sends all else
                } else if applied > ours {
                    cx.send_without(self.newer_than(0), from, PeerMessage::Nudge { applied: ours }.into()); // it is ahead of us
                }
            }
        }
    }
}

/// What we know about a member when we begin to lead. `promised` is its last applied slot, if it promised.
fn peer(promised: Option<u64>) -> Peer {
    match promised {
        Some(applied) => {
            Peer { voted: applied, held: applied, sent: Some(applied), applied, told: applied, ..Peer::default() }
        }
        None => Peer::default(),
    }
}
