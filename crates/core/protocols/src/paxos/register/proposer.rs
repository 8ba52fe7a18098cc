//! The proposer: proposes a value to the acceptors in a ballot of its own.
//!
//! Phase 1 asks a quorum for its votes. If there are any, the value of the highest ballot may have been chosen, so phase 2 must propose
//! that value. Source: Lamport, "Paxos Made Simple", section 2.2.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::mem;

use quorate_model::quorum::majority;
use quorate_model::{Context, Event, NodeId, Pid, Process, Service};

use super::super::ballot::Ballot;
use super::Mutant;
use super::message::{LocalMessage, Message, PeerMessage, Record, Vote};

/// The process that proposes values to the acceptors.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Proposer<V> {
    me: NodeId,
    acceptors: Vec<NodeId>,
    pub(super) mutant: Option<Mutant>,
    /// Durable: the newest ballot that we began.
    ballot: Ballot,
    /// The highest ballot that we heard of.
    seen: Ballot,
    phase: Phase<V>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase<V> {
    /// Nothing to do, or the votes are on their way to the learners.
    Idle,
    /// Phase 1 of our ballot.
    Preparing { value: V, promises: BTreeMap<NodeId, Option<Vote<V>>> },
}

impl<V: Clone + Debug> Proposer<V> {
    /// The proposer on node `me`, before its records are replayed.
    #[must_use]
    pub fn new(me: NodeId, acceptors: Vec<NodeId>) -> Self {
        let never = Ballot::default();
        Self { me, acceptors, mutant: None, ballot: never, seen: never, phase: Phase::Idle }
    }

    fn quorum(&self) -> usize {
        if self.mutant == Some(Mutant::DecidesAlone) { 1 } else { majority(self.acceptors.len()) }
    }

    fn tell_acceptors(&self, message: &Message<V>, cx: &mut Context<'_, Self>) {
        for &node in &self.acceptors {
            cx.send(Pid { node, service: Service::Acceptor, ..cx.me }, message.clone());
        }
    }

    /// Begins phase 1 in a new ballot.
    fn on_propose(&mut self, value: V, cx: &mut Context<'_, Self>) {
        let ballot = self.ballot.max(self.seen).next_of(self.me);
        if self.mutant == Some(Mutant::ForgetsBallot) {
            self.ballot = ballot;
        } else {
            cx.append(self, Record::Began(ballot)); // 1. no ballot is begun twice, not even after a restart
        }
        self.phase = Phase::Preparing { value, promises: BTreeMap::new() };
        self.tell_acceptors(&Message::Peer(PeerMessage::Prepare { ballot }), cx);
    }

    fn on_promise(&mut self, acceptor: NodeId, ballot: Ballot, vote: Option<Vote<V>>, cx: &mut Context<'_, Self>) {
        let quorum = self.quorum();
        let Phase::Preparing { promises, .. } = &mut self.phase else { return }; // phase 1 is over
        if ballot != self.ballot || !self.acceptors.contains(&acceptor) {
            return; // of an attempt that is over
        }
        promises.insert(acceptor, vote);
        if promises.len() < quorum {
            return;
        }
        let Phase::Preparing { value, promises } = mem::replace(&mut self.phase, Phase::Idle) else { return };
        // 2. Among the quorum's votes below this ballot, only the value of the highest one can be chosen, because this quorum has promised
        //    not to vote below this ballot again.
        let newest = promises.into_values().flatten().max_by_key(|vote| vote.ballot);
        let value = match newest {
            Some(vote) if self.mutant != Some(Mutant::IgnoresVotes) => vote.value,
            _ => value,
        };
        self.tell_acceptors(&Message::Peer(PeerMessage::Accept { vote: Vote { ballot, value } }), cx);
    }
}

impl<V: Clone + Debug> Process for Proposer<V> {
    type Message = Message<V>;
    type Timer = super::Timer;
    type Record = Record<V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        let Event::Message { from, message } = event else { return }; // it has no alarms: its client retries
        match message {
            Message::Local(LocalMessage::Propose { value }) => self.on_propose(value, cx),
            Message::Peer(PeerMessage::Promise { ballot, vote }) => self.on_promise(from.node, ballot, vote, cx),
            Message::Peer(PeerMessage::Refused { promised }) => self.seen = self.seen.max(promised), // the next attempt will be above it
            _ => {}                                                                                  // for another role
        }
    }

    fn replay(&mut self, record: Record<V>) {
        if let Record::Began(ballot) = record {
            self.ballot = self.ballot.max(ballot);
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<V>> {
        [Record::Began(self.ballot)].into_iter()
    }
}
