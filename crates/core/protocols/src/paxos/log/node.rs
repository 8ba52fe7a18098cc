//! A member of the log. The table at the top of [`super`] says what it does. This file has its state, and passes each event to its handler:
//! `vote` (acceptor), `campaign` (candidate), `lead` (leader), `apply` (chosen slots), `answer` (reads), `observe` (the observer of the
//! lead), `recall` (a lost disk), `backpressure` (a full disk), `copy` (snapshots), `resume` (a restart), `retry` (the alarm), `pace`
//! (measurements), `term` (the length of leases) and `handover` (a leader in trouble).

mod answer;
mod apply;
mod backpressure;
mod campaign;
mod copy;
mod handover;
mod invariants;
mod lead;
mod mutant;
mod observe;
mod options;
mod pace;
mod recall;
mod resume;
mod retry;
mod salvage;
mod status;
mod term;
mod vote;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Context, Event, Machine, NodeId, Pid, Process, Wire};

use super::super::ballot::Ballot;
use super::acceptor::Acceptor;
use super::leader::Phase;
use super::lease::Grant;
use super::members::Members;
use super::message::{Base, Item, Message, Order, Outcome, PeerMessage, Record, Timer};
use super::replica::Replica;
use crate::operation::{AnswerCache, Condition, Entry, Local, LocalMessage, OperationId, Read, Reads, Sessions};
use copy::{Copying, SnapshotOut};
pub use mutant::Mutant;
use observe::Observer;
pub use options::NodeOptions;
use pace::Pace;
use recall::Recall;
pub use status::NodeStatus;
use term::Terms;

/// How often the time until the next attempt to lead doubles.
const DOUBLINGS_MAX: u32 = 6;

/// How many entries `Node::records` may have before `Term` records, which an idle log never applies, push out the oldest.
const IDLE_RECORDS_LEN_MAX: usize = 1_024;

/// What the alarm is set for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Waiting {
    /// For the leader.
    Leader,
    /// For promises.
    Promises,
    /// For votes, confirmations, or members that lag.
    Members,
}

/// A member of the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node<M: Machine> {
    me: NodeId,
    options: NodeOptions,
    mutant: Option<Mutant>,

    // Durable: a fold of the records.
    acceptor: Acceptor<M::Command>,

    // The applied state. A restart loses it, and rebuilds it from the last base.
    replica: Replica<M, M::Answer>,
    /// During replay: the log begins after this slot, but the store lacks the state up to there.
    missing: Option<u64>,

    // Volatile.
    phase: Phase<M::Command>,
    /// The highest ballot that we have seen since the last message of a leader.
    seen: Ballot,
    /// How often we tried to lead, or waited for a leader, since we last heard one.
    attempts: u32,
    /// We sent the leader a request, and none of our requests has completed since.
    asked: bool,
    /// The epoch of our own client, as of its last command.
    client_epoch: u64,
    /// Other members may know chosen slots that we lack.
    behind: bool,
    /// In this ballot, we voted in every slot up to here, or know what was chosen.
    end: (Ballot, u64),
    reads: Reads<M::Query, OperationId>,
    grant: Option<Grant>,
    terms: Terms,
    /// The feature level of the cluster and the condition of the node, as far as the host has told them.
    level: u32,
    condition: Condition,
    /// `None` if all times are fixed.
    pace: Option<Box<Pace>>,
    recall: Recall<M::Command>,
    observer: Option<Observer>,
    /// The process to notify when entries were applied, and the query to answer then.
    onlooker: Option<(Pid, Option<M::Query>)>,
    waiting: Option<Waiting>,
    /// The snapshot that we send to lagging nodes.
    snapshot_out: Option<SnapshotOut<M::Snapshot, M::Answer>>,
    /// The snapshot that we receive.
    copying: Option<Copying<M, M::Answer>>,
    cannot_copy: bool,
    /// While the disk or the log is full: the last slot with a vote at the time when the host reported it.
    full_at: Option<u64>,
    /// The first slot of each recent record of this epoch; 0 for a record that is not a vote. See `newer_than`.
    records: VecDeque<u64>,
    /// The weight of the items that are applied and kept.
    kept_weight: usize,
    /// The weight of the items that were applied since the last mark. It stays 0 below the feature level of marks.
    unmarked_weight: usize,
    /// Answers for nodes that start from our snapshot.
    answers: AnswerCache<Outcome<M::Answer>>,
}

impl<M: Machine> Node<M> {
    /// The member on node `me`, before its records are replayed. `members` are the founding members; a node that joins later gets the nodes
    /// that it can ask. `machine` is fresh, or opened from its own storage.
    ///
    /// # Panics
    /// If the machine's own storage holds sessions that are not ours.
    #[must_use]
    pub fn new(me: NodeId, members: Members, options: NodeOptions, machine: M) -> Self {
        let (replica, ballot) = Replica::new(me, members, machine);
        let never = Ballot::default();
        let mut acceptor = Acceptor::new(replica.applied);
        acceptor.promise(ballot);
        Self {
            me,
            options,
            mutant: None,
            acceptor,
            replica,
            missing: None,
            phase: Phase::Following,
            seen: never,
            attempts: 0,
            asked: false,
            client_epoch: 0,
            behind: false,
            end: (never, 0),
            reads: Reads::new(),
            grant: None,
            terms: Terms::default(),
            level: 0,
            condition: Condition::default(),
            pace: None,
            recall: Recall::new(),
            observer: None,
            onlooker: None,
            waiting: None,
            snapshot_out: None,
            copying: None,
            cannot_copy: false,
            full_at: None,
            records: VecDeque::new(),
            kept_weight: 0,
            unmarked_weight: 0,
            answers: AnswerCache::default(),
        }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: Mutant) -> Self {
        self.mutant = Some(mutant);
        self
    }

    /// Notifies `onlooker` whenever slots were applied.
    #[must_use]
    pub fn shown_to(mut self, onlooker: Pid) -> Self {
        self.onlooker = Some((onlooker, None));
        self
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Whether this node votes, as far as it knows.
    fn is_member(&self) -> bool {
        self.replica.members.contains(self.me) && self.may_decide()
    }

    fn weight(item: &Item<M::Command>) -> usize {
        match item {
            Item::Entry(Entry { command: Order::Command(command), .. }) => M::weight(command),
            Item::Entry(_) | Item::Nothing => 1,
        }
    }

    /// The highest ballot that we know of.
    fn highest(&self) -> Ballot {
        self.seen.max(self.acceptor.promised())
    }

    /// The node to which we send requests for the leader. A member picks the owner of the highest known ballot. If that is itself or not a
    /// member, it gets `None` and may try to lead. A node that is not a member tries the nodes in turn.
    fn guide(&self) -> Option<NodeId> {
        let owner = Some(self.highest()).filter(|ballot| *ballot > Ballot::default()).map(|ballot| ballot.node);
        let leads = |node: &NodeId| *node != self.me;
        let members = &self.replica.members;
        if self.is_member() {
            return owner.filter(leads).filter(|owner| members.contains(*owner));
        }
        let guides = || owner.into_iter().chain(members.nodes().iter().copied()).filter(leads);
        guides().nth(self.attempts as usize % guides().count().max(1))
    }

    fn send_guide(&self, message: PeerMessage<M>, cx: &mut Context<'_, Self>) {
        if let Some(guide) = self.guide() {
            cx.send_without(self.newer_than(0), cx.peer(guide), message.into());
        }
    }

    /// Asks the leader how far the log is chosen.
    fn nudge(&self, cx: &mut Context<'_, Self>) {
        self.send_guide(PeerMessage::Nudge { applied: self.replica.applied }, cx);
    }

    /// How many of our newest records hold only votes in slots after `slot`. A message about the slots up to there, or about an earlier
    /// promise, does not depend on them.
    fn newer_than(&self, slot: u64) -> usize {
        match &self.pace {
            Some(pace) if slot == 0 => pace.loose_count, // it includes votes that are applied and not yet on our disk
            _ => self.records.iter().rev().take_while(|first| **first > slot).count(),
        }
    }

    fn prefetch(&self, items: &[Item<M::Command>]) {
        for item in items {
            if let Item::Entry(Entry { command: Order::Command(command), .. }) = item {
                self.replica.machine.prefetch(command);
            }
        }
    }

    fn append(&mut self, record: Record<M>, cx: &mut Context<'_, Self>) {
        if let Record::Voted { items, .. } = &record {
            self.prefetch(items);
        }
        let (first, is_loose) = match &record {
            Record::Voted { items, .. } if items.is_empty() => (self.acceptor.last() + 1, true), // nothing depends on a mark
            Record::Voted { ballot, first, .. } => (*first, *ballot <= self.acceptor.promised()),
            Record::Term(_) => {
                self.records.drain(..self.records.len().saturating_sub(IDLE_RECORDS_LEN_MAX));
                (self.replica.applied + 1, true) // no message about applied slots depends on it
            }
            _ => (0, false),
        };
        self.records.push_back(first);
        if let Some(pace) = &mut self.pace {
            pace.loose_count = if is_loose { pace.loose_count + 1 } else { 0 };
            pace.sync.note_record();
        }
        cx.append(self, record);
    }

    /// The slot up to which we have voted in `ballot` without a gap, or know the chosen items.
    fn end_in(&mut self, ballot: Ballot) -> u64 {
        if self.end.0 != ballot {
            self.end = (ballot, self.replica.applied);
        }
        self.end.1 = self.end.1.max(self.replica.applied);
        while self.acceptor.voted_in(self.end.1 + 1, ballot) {
            self.end.1 += 1;
        }
        self.end.1
    }

    fn start(&mut self, cx: &mut Context<'_, Self>) {
        assert!(self.lacks().is_none(), "the store holds less than the log forgot");
        self.terms.synced = self.terms.recorded;
        self.observe_start();
        self.notify_onlooker(cx);
        self.advance(self.acceptor.marked(), cx);
        self.record_if_new(cx);
        let is_fresh = self.acceptor.promised() == Ballot::default() && self.replica.applied == 0;
        if is_fresh && self.may_decide() {
            return; // a new log waits for its first request
        }
        self.honour_forgotten_grant(cx.now);
        if self.breaks(Mutant::SkipsPhaseOne) && self.acceptor.promised().node == self.me {
            return self.lead_at_once(cx);
        }
        self.behind = true;
        if self.is_amnesic() {
            return self.ask_to_recall(cx);
        }
        match self.guide() {
            Some(_) => self.nudge(cx),
            None => self.campaign(cx), // we led last
        }
    }

    /// Handles a message from another member, or from this one.
    fn on_peer_message(&mut self, from: Pid, message: PeerMessage<M>, cx: &mut Context<'_, Self>) {
        match message {
            PeerMessage::Refused { ballot, higher } if self.breaks(Mutant::HeedsUnreached) => {
                self.on_refused(ballot, higher, cx);
            }
            PeerMessage::Prepare { .. }
            | PeerMessage::Accept { .. }
            | PeerMessage::Chosen { .. }
            | PeerMessage::Confirm { .. }
            | PeerMessage::Renew { .. }
            | PeerMessage::Refused { .. }
                if self.shuns(from.node) => {} // it would keep the members that reach each other from electing a leader
            PeerMessage::Confirm { ballot, .. } | PeerMessage::Renew { ballot, .. } if self.is_given_up(ballot) => {}
            PeerMessage::HandOver { ballot, heir } => self.on_hand_over(from.node, ballot, heir, cx),
            PeerMessage::Propose { entry } => self.on_propose(from, entry, cx),
            PeerMessage::Prepare { ballot, applied } => self.on_prepare(from, ballot, applied, cx),
            PeerMessage::Promise { ballot, applied, votes } => self.on_promise(from.node, ballot, applied, votes, cx),
            PeerMessage::Refused { ballot, higher } => self.on_refused(ballot, higher, cx),
            PeerMessage::Accept { ballot, first, items } => self.on_accept(from, ballot, first, &items, cx),
            PeerMessage::Voted { ballot, index, applied } => self.on_voted(from.node, ballot, index, applied, cx),
            PeerMessage::Held { ballot, index, applied } => self.on_held(from.node, ballot, index, applied, cx),
            PeerMessage::Recall { nonce, applied } => self.on_recall(from, nonce, applied, cx),
            PeerMessage::Recalled { nonce, promised, votes } => {
                self.on_recalled(from.node, nonce, promised, votes, cx);
            }
            PeerMessage::Chosen { ballot, index } => self.on_chosen(from, ballot, index, cx),
            PeerMessage::Offer { index } => self.on_offer(from, index, cx),
            PeerMessage::Fetch { index, at } => self.on_fetch(from, index, at, cx),
            PeerMessage::Page { index, at, page, next } => self.on_page(from, index, &at, page, next, cx),
            PeerMessage::Confirm { ballot, round } => self.on_confirm(from, ballot, round, self.fixed_term(), cx),
            PeerMessage::Renew { ballot, round, term } => self.on_confirm(from, ballot, round, term, cx),
            PeerMessage::Renewed { ballot, round, term } => self.on_confirmed(from.node, ballot, round, term, cx),
            PeerMessage::Confirmed { ballot, round } => {
                self.on_confirmed(from.node, ballot, round, self.fixed_term(), cx)
            }
            PeerMessage::ReadIndex { operation } => self.on_read_index(from, operation, cx),
            PeerMessage::ReadIndexReply { operation, index } => self.on_read_index_reply(operation, index, cx),
            PeerMessage::Nudge { applied } => self.on_nudge(from, applied, cx),
            PeerMessage::Relay(_) => {} // for a user
        }
    }

    /// Handles a message from the client or the host on our own node.
    fn on_local_message(&mut self, from: Pid, message: Local<M>, cx: &mut Context<'_, Self>) {
        match message {
            LocalMessage::Order(entry) => self.on_propose(from, entry.map(Order::Command), cx),
            LocalMessage::OrderMembers(entry) => self.on_propose(from, entry.map(Order::Members), cx),
            LocalMessage::Read { operation, query } => self.on_read(Read { operation, query }, cx),
            LocalMessage::Peek { operation, query } => self.answer_read(Read { operation, query }, cx),
            LocalMessage::Checkpoint => self.checkpoint(),
            LocalMessage::Keep(bytes) => self.keep(bytes),
            LocalMessage::Sweep => self.replica.machine.sweep(),
            LocalMessage::NoSpace => self.on_no_space(cx),
            LocalMessage::SpaceAgain => self.on_space_again(cx),
            LocalMessage::Level(level) => self.on_level(level),
            LocalMessage::Tune { read_rounds, patience_min } => {
                (self.options.read_rounds, self.options.patience_min) = (read_rounds, patience_min);
            }
            LocalMessage::Synced { sent } => self.on_synced(sent, cx),
            LocalMessage::Condition(condition) => self.on_condition(*condition, cx),
            LocalMessage::Rerouted => self.on_rerouted(cx),
            LocalMessage::Excuse(time) => self.pace.iter_mut().for_each(|pace| pace.sync.excuse(time, cx.now)),
            LocalMessage::StepAside => self.step_aside(cx),
            LocalMessage::Observe(query) => {
                if let Some((_, wanted)) = &mut self.onlooker {
                    *wanted = query;
                    self.notify_onlooker(cx);
                }
            }
            _ => {} // for a client or a user
        }
    }

    /// The options that are in force.
    #[must_use]
    pub fn options(&self) -> &NodeOptions {
        &self.options
    }

    /// The shortest log for a machine whose own storage is durable up to `stored`.
    fn records_beside(&self, stored: Option<u64>) -> impl Iterator<Item = Record<M>> {
        let ballot = self.acceptor.promised();
        let base = match stored {
            Some(index) => Base { index, members: self.replica.members.clone(), ballot, state: None },
            None => self.replica.base(ballot),
        };
        let marks = self.marks(base.index, self.acceptor.marked());
        let mut from = base.index;
        let votes = core::iter::from_fn(move || {
            let (first, vote) = self.acceptor.after(from).next()?;
            let run = self.acceptor.after(first).take_while(|(_, other)| other.ballot == vote.ballot);
            let last = run.last().map_or(first, |(slot, _)| slot);
            let items = self.acceptor.batch_after(first - 1, last, self.options.batch_weight_max, Self::weight);
            from = first + items.len() as u64 - 1;
            Some(Record::Voted { ballot: vote.ballot, first, items })
        });
        let recalled = self.acceptor.remembers().then(Self::nothing_to_recall);
        let term = Some(self.terms.recorded).filter(|term| *term > Duration::ZERO).map(Record::Term);
        [Record::Base(Box::new(base))].into_iter().chain(term).chain(recalled).chain(votes).chain(marks)
    }

    /// Starts to write the applied state to the machine's own storage, and forgets slots that the previous checkpoint covers.
    ///
    /// A leader may apply a slot before its own vote is on disk. If the checkpoint reaches the disk first, it is as good as the vote: the
    /// rest of the quorum have their votes, and after a restart we know what was chosen.
    fn checkpoint(&mut self) {
        if self.replica.machine.stored().is_some() && self.replica.applied > 0 {
            self.forget();
            let meta = self.replica.meta(self.acceptor.promised());
            self.replica.machine.checkpoint(self.replica.applied, meta.to_bytes());
        }
    }
}

impl<M: Machine> Process for Node<M> {
    type Message = Message<M>;
    type Timer = Timer;
    type Record = Record<M>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        let before = self.watermarks();
        match event {
            Event::Start => self.start(cx),
            Event::Message { from, message: Message::Peer(message) } => self.on_peer_message(from, message, cx),
            Event::Message { from, message: Message::Local(message) } => self.on_local_message(from, message, cx),
            Event::Alarm(Timer::Retry) => {
                self.waiting = None;
                self.on_retry(cx);
            }
            Event::Alarm(Timer::Confirm) => self.confirm_lead(cx),
            Event::Alarm(Timer::Fetch) => self.continue_copy(cx),
        }
        self.update_observer(cx);
        self.update_pace(cx);
        self.update_alarm(cx);
        self.assert_invariants(before, cx.now);
    }

    fn replay(&mut self, record: Record<M>) {
        match record {
            Record::Promised(ballot) => self.acceptor.promise(ballot),
            Record::Voted { ballot, first, items } if items.is_empty() => self.acceptor.mark(ballot, first),
            Record::Voted { ballot, first, items } => self.acceptor.vote(ballot, first, &items),
            Record::Recalled { promised, votes } => self.acceptor.recall(promised, votes),
            Record::Base(base) => {
                let mut base = *base;
                if let (Some((sessions, _)), true) = (&mut base.state, self.breaks(Mutant::DropsSessions)) {
                    *sessions = Sessions::new(self.me);
                }
                let index = base.index;
                self.acceptor.promise(base.ballot);
                self.replica.restore(base);
                self.missing = Some(index).filter(|index| *index > self.replica.applied);
                self.acceptor.forget(self.replica.applied.max(index));
                self.kept_weight = 0;
            }
            Record::Term(term) => self.terms.recorded = term,
            Record::Epoch(_) => {} // written by the client
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<M>> {
        self.records_beside(self.replica.machine.stored())
    }

    fn stored(&self) -> u64 {
        self.replica.machine.stored().unwrap_or(0)
    }

    fn compact_ahead(&self) -> (u64, Vec<Record<M>>) {
        let stored = self.replica.machine.stored().map(|stored| stored.max(self.replica.applied));
        (stored.unwrap_or(0), self.records_beside(stored).collect())
    }
}
