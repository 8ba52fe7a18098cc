//! The state of a candidate and of a leader. Their behaviour is in [`super::node`].

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Instant, NodeId, Pid};

use super::super::ballot::Ballot;
use super::message::{Order, Vote};
use crate::operation::{Entry, OperationId};

/// Whether a member leads.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Phase<C> {
    /// Another member leads, or none does.
    Following,
    /// It asks a quorum for promises and votes: phase 1, once for all slots.
    Preparing(Preparing<C>),
    /// It leads until it learns of a higher ballot.
    Leading(Leading<C>),
}

impl<C> Phase<C> {
    /// What waits to be ordered, if the member leads or tries to.
    pub fn proposals(&self) -> Option<&Proposals<C>> {
        match self {
            Self::Following => None,
            Self::Preparing(preparing) => Some(&preparing.proposals),
            Self::Leading(leading) => Some(&leading.proposals),
        }
    }

    /// The same, mutable.
    pub fn proposals_mut(&mut self) -> Option<&mut Proposals<C>> {
        match self {
            Self::Following => None,
            Self::Preparing(preparing) => Some(&mut preparing.proposals),
            Self::Leading(leading) => Some(&mut leading.proposals),
        }
    }

    /// The ballot that the member leads in or tries to.
    pub fn ballot(&self) -> Option<Ballot> {
        match self {
            Self::Following => None,
            Self::Preparing(preparing) => Some(preparing.ballot),
            Self::Leading(leading) => Some(leading.ballot),
        }
    }
}

/// Phase 1.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Preparing<C> {
    pub ballot: Ballot,
    /// The members that promised, each with its last applied slot.
    pub promises: BTreeMap<NodeId, u64>,
    /// For each slot, the highest vote among the members that promised.
    pub recovered: BTreeMap<u64, Vote<C>>,
    pub proposals: Proposals<C>,
    /// How many rounds of `Confirm` this ballot has had. It may have led other members before a change.
    pub round_count: u64,
}

impl<C> Preparing<C> {
    /// Notes what a member voted for, if it is higher than what is known.
    pub fn recover(&mut self, slot: u64, vote: Vote<C>) {
        if self.recovered.get(&slot).is_none_or(|known| known.ballot < vote.ballot) {
            self.recovered.insert(slot, vote);
        }
    }
}

/// Phase 2, for one slot after the other.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Leading<C> {
    pub ballot: Ballot,
    /// The last slot that an earlier leader may have reported as chosen. Reads wait for it.
    pub read_barrier: u64,
    /// The last slot that is ordered.
    pub last: u64,
    /// The last slot and the weight of each batch that is ordered and not chosen.
    pub window: VecDeque<(u64, usize)>,
    pub peers: BTreeMap<NodeId, Peer>,
    pub proposals: Proposals<C>,
    pub round: Round,
    /// When our lease ends, once a round has succeeded.
    pub leased_until: Option<Instant>,
}

impl<C> Leading<C> {
    /// What is left of the time in which nobody else can lead.
    pub fn lease_left(&self, now: Instant) -> Duration {
        self.leased_until.map_or(Duration::ZERO, |until| until - now)
    }
}

/// What a leader knows about another member, or about a listener, which has no vote.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Peer {
    /// Up to here it voted in our ballot, or knew what was chosen.
    pub voted: u64,
    /// It holds our items up to this slot, whether or not it may vote.
    pub held: u64,
    /// The last slot that we sent to it. `None` while we wait for its report.
    pub sent: Option<u64>,
    /// The last slot that it reported as applied.
    pub applied: u64,
    /// It was told that everything up to here is chosen.
    pub told: u64,
    /// The last slot of each `Accept` that it has not acknowledged yet.
    pub in_flight: VecDeque<u64>,
    /// It acknowledged more slots since the alarm rang, and more are in flight.
    pub moves: bool,
    /// It fell so far behind that we keep no slots for it, and it has not reported since.
    pub is_given_up: bool,
}

/// Commands that wait to be ordered, and those that are ordered and not applied.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Proposals<C> {
    /// Each with its weight.
    queue: VecDeque<(usize, Entry<Order<C>>)>,
    weight: usize,
    /// Whether a command was dropped because the queue was full, and none was ordered since.
    has_backpressure: bool,
    pub open: BTreeSet<OperationId>,
}

impl<C> Proposals<C> {
    pub fn new() -> Self {
        Self { queue: VecDeque::new(), weight: 0, has_backpressure: false, open: BTreeSet::new() }
    }

    /// Queues an entry, unless it is queued or ordered already. A full queue drops the entry, and its client proposes it again.
    pub fn add(&mut self, entry: Entry<Order<C>>, weight: usize, len_max: usize, weight_max: usize) {
        if self.open.contains(&entry.operation) {
            return;
        }
        let is_heavy = !self.queue.is_empty() && self.weight.saturating_add(weight) > weight_max;
        // After one dropped command we drop all, or large commands would starve behind small ones that still fit.
        self.has_backpressure |= is_heavy || self.queue.len() >= len_max;
        if !self.has_backpressure {
            self.open.insert(entry.operation);
            self.weight += weight;
            self.queue.push_back((weight, entry));
        }
    }

    /// Carries the queue over to the next ballot. Commands that were ordered in this ballot may lose their slots, so they may be proposed
    /// again.
    pub fn for_next_ballot(mut self) -> Self {
        self.open = self.queue.iter().map(|(_, entry)| entry.operation).collect();
        self
    }

    /// Removes the first entry, if `is_wanted` accepts its weight.
    pub fn next_if(&mut self, is_wanted: impl FnOnce(usize) -> bool) -> Option<Entry<Order<C>>> {
        let (weight, _) = self.queue.front().filter(|(weight, _)| is_wanted(*weight))?;
        self.weight -= weight;
        self.has_backpressure = false;
        self.queue.pop_front().map(|(_, entry)| entry)
    }

    /// Whether the first entry changes the members.
    pub fn is_change_next(&self) -> bool {
        matches!(self.queue.front(), Some((_, Entry { command: Order::Members(_), .. })))
    }

    /// How many wait to be ordered.
    pub fn waiting_len(&self) -> usize {
        self.queue.len()
    }

    /// Whether a command was dropped because the queue was full, and none was ordered since.
    pub fn has_backpressure(&self) -> bool {
        self.has_backpressure
    }
}

/// A round of `Confirm`, which checks that we still lead. All reads that waited when it began share it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Round {
    /// Which round of this ballot.
    pub number: u64,
    pub is_open: bool,
    /// When it began.
    pub asked: Instant,
    /// The read index: the slot that must be applied before the reads of this round are answered.
    pub index: u64,
    /// The term of the lease that it asks for.
    pub term: Duration,
    /// The members that have confirmed it, each with the term that it granted.
    pub confirmed: BTreeMap<NodeId, Duration>,
    /// The `ReadIndex` requests that wait for this round: sender and id.
    pub askers: Vec<(Pid, OperationId)>,
    /// The requests that arrived later, and wait for the next round.
    pub waiting: Vec<(Pid, OperationId)>,
}
