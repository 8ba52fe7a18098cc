//! A node of a chain. The table at the top of [`super`] says what it does. This file has the state that all positions share, and passes
//! each event to its handler.
//!
//! | file           | what the node does there                                        |
//! |----------------|-----------------------------------------------------------------|
//! | `position`     | keeps what belongs to one position only                         |
//! | `join`         | recovers lost entries and links to its neighbours after a start |
//! | `order`        | orders commands, as the head                                    |
//! | `pass`         | passes entries on towards the tail, and commits back            |
//! | `answer`       | answers reads                                                   |
//! | `backpressure` | accepts no more entries than it has space for                   |
//! | `configure`    | moves to a longer configuration                                 |
//! | `copy`         | sends a snapshot to a joiner, or receives one                   |
//! | `resume`       | keeps its committed entries when it joins again                 |
//! | `retain`       | keeps entries for a node that may return                        |
//! | `stream`       | sends to a joiner within a window, and repeats only lost things |
//! | `lease`        | asks for leases, under which it answers reads alone             |
//! | `confirm`      | answers reads without a lease                                   |
//! | `pace`         | measures its round trips and its disk                           |
//! | `in_flight`    | answers the operations that were in flight when a node left     |
//! | `retry`        | repeats unanswered messages                                     |
//! | `invariants`   | checks its own state after each step                            |
//! | `salvage`      | starts over alone, when the others are gone for good            |

mod answer;
mod backpressure;
mod configure;
mod confirm;
mod copy;
mod fault;
mod in_flight;
mod invariants;
mod join;
mod lease;
mod options;
mod order;
mod pace;
mod pass;
mod position;
mod records;
mod resume;
mod retain;
mod retry;
mod salvage;
mod status;
mod stream;

pub use fault::Fault;
pub use options::{Mutant, NodeOptions};
pub use status::{NodeStatus, Place};

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::time::RoundTrips;
use quorate_model::{Context, Event, Machine, NodeId, Pid, Process};

use confirm::Unconfirmed;
use copy::stored_in;
use in_flight::InFlight;
use lease::ReadLease;
use pace::Syncs;
use pass::PART_WEIGHT_MAX;
use position::Position;
use records::RecentRecords;
use resume::Marks;
use retain::Retention;
use retry::Retry;

use super::configuration::Configuration;
use super::link::Stamp;
use super::log::Log;
use super::message::{Message, OperationId, PeerMessage, Record, Timer};
use crate::operation::{Condition, Local, LocalMessage, Read, Sessions};

/// A node of a chain.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node<M: Machine> {
    me: NodeId,
    options: NodeOptions,
    /// The process to notify when entries were applied, and the query to answer then.
    observer: Option<(Pid, Option<M::Query>)>,
    /// The processes that may decide on the members; none where the members are fixed.
    swamis: Vec<Pid>,
    mutant: Option<Mutant>,

    // Durable: a fold of the records.
    epoch: u64,
    configuration: Configuration,
    /// The length of the prefix under which we are the tail and our commits wait for the joiner.
    caught_up: u64,
    log: Log<M::Command>,
    marks: Marks,
    retention: Retention<M::Command>,

    // The state after the entries up to `applied`. A restart loses it, and rebuilds it from the last base.
    machine: M,
    sessions: Sessions<M::Answer>,
    applied: u64,

    /// While the log is replayed: the machine that was found in storage, if the log says that the node joined again since. The log's last
    /// base tells which of the two machines counts.
    replaced_machine: Option<M>,
    /// During replay: the log begins after this index, but the store lacks the state up to there.
    missing: Option<u64>,

    // Volatile.
    /// The feature level of the cluster, as far as the host has told it.
    level: u32,
    /// The condition of the node, as far as the host has told it.
    condition: Condition,
    position: Position<M, M::Command, M::Query, M::Answer, M::Snapshot>,
    /// Whether we know that our log is at least as long as our successor's.
    joined: bool,
    fault: Option<Fault>,
    /// Where our log ended when the node started or took its position. A member raises it to the last index in its predecessor's first
    /// `Hello`. A tail answers reads only when it has committed up to here.
    read_barrier: u64,
    committed: u64,
    /// The length of the longest configuration prefix that we have heard of.
    heard_len: u64,
    in_flight: InFlight<M::Answer>,
    /// The length of the prefix under which a swami wants the joiner as a member.
    invited: u64,
    read_lease: ReadLease,
    unconfirmed: Unconfirmed<M::Query>,
    round_trips: RoundTrips,
    syncs: Syncs,
    recent_records: RecentRecords,
    /// While the disk or the log is full: the last index at the time when the host reported it.
    full_at: Option<u64>,
    /// The operations of the log beyond `applied`.
    unapplied: BTreeSet<OperationId>,
    retry: Retry,
}

impl<M: Machine> Node<M> {
    /// The node `me` before its records are replayed. If it is not a member of `configuration`, it serves nothing until it joins. `machine`
    /// is fresh, or opened from its own storage.
    ///
    /// # Panics
    /// If the machine's own storage holds the sessions of another node.
    #[must_use]
    pub fn new(me: NodeId, configuration: Configuration, options: NodeOptions, machine: M) -> Self {
        let (base, sessions) = stored_in(&machine, me).unwrap_or_else(|| (0, Sessions::new(me)));
        Self {
            me,
            retry: Retry { pause: options.retry_after, set_with: None, committed: base },
            options,
            observer: None,
            swamis: Vec::new(),
            mutant: None,
            epoch: 0,
            configuration,
            caught_up: 0,
            log: Log::new(base),
            marks: Marks::default(),
            retention: Retention::new(),
            machine,
            sessions,
            applied: base,
            replaced_machine: None,
            missing: None,
            level: 0,
            condition: Condition::default(),
            position: Position::Outside,
            joined: false,
            fault: None,
            read_barrier: base,
            committed: base,
            heard_len: 0,
            in_flight: InFlight::new(me),
            invited: 0,
            read_lease: ReadLease::default(),
            unconfirmed: Unconfirmed::new(),
            round_trips: RoundTrips::default(),
            syncs: Syncs::default(),
            recent_records: RecentRecords::default(),
            full_at: None,
            unapplied: BTreeSet::new(),
        }
    }

    /// Notifies `observer` whenever entries were applied.
    #[must_use]
    pub fn observed_by(mut self, observer: Pid) -> Self {
        self.observer = Some((observer, None));
        self
    }

    /// Assumes this feature level from the start, for hosts that do not tell it.
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        self.level = level;
        self
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: Mutant) -> Self {
        self.mutant = Some(mutant);
        self
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn is_member(&self) -> bool {
        matches!(self.position, Position::Member(_))
    }

    fn is_head(&self) -> bool {
        self.is_member() && self.me == self.configuration.head()
    }

    fn is_tail(&self) -> bool {
        self.position.tail().is_some()
    }

    /// Whether we are in the chain and need to ask nobody about our log: the joiner once its mark is confirmed, or the tail without one.
    fn knows_log_alone(&self) -> bool {
        !matches!(self.position, Position::Outside) && self.position.receiver().is_none() && !self.marks.is_unconfirmed
    }

    fn stamp(&self, peer_epoch: Option<u64>) -> Stamp {
        let stays = self.breaks(Mutant::HearsOldConfigurations);
        let configuration = if stays { 1 } else { self.configuration.prefix_len() };
        Stamp { configuration, epoch: self.epoch, peer_epoch: peer_epoch.unwrap_or(0) }
    }

    /// The node that we pass entries to: our successor, or the joiner.
    fn receiver(&self, cx: &Context<'_, Self>) -> Option<Pid> {
        self.configuration.successor(self.me).map(|node| cx.peer(node))
    }

    /// The node that we get entries from.
    fn predecessor(&self, cx: &Context<'_, Self>) -> Option<Pid> {
        self.configuration.predecessor(self.me).map(|node| cx.peer(node))
    }

    /// Handles a message of another node, if it was sent under our configuration or does not depend on one.
    fn on_message(&mut self, from: Pid, message: PeerMessage<M>, cx: &mut Context<'_, Self>) {
        let own_len = self.configuration.prefix_len();
        match (message.prefix_len(), message) {
            // An operation keeps its id on any route, so the head also accepts it from nodes with an older configuration.
            (Some(shorter), message @ PeerMessage::Propose { .. }) if shorter < own_len && self.is_head() => {
                self.on_peer_message(from, message, cx);
            }
            (Some(longer), message) if longer > own_len => {
                if let PeerMessage::Propose { entry, .. } = message {
                    self.keep_for_later(entry);
                }
                self.on_longer_prefix(longer, cx);
            }
            // The message was meant for our former position.
            (Some(shorter), _) if shorter < own_len && !self.breaks(Mutant::HearsOldConfigurations) => {}
            (_, message) => self.on_peer_message(from, message, cx),
        }
    }

    fn on_peer_message(&mut self, from: Pid, message: PeerMessage<M>, cx: &mut Context<'_, Self>) {
        match (&self.position, message) {
            (_, PeerMessage::Membership(message)) => self.on_membership(from, message, cx),
            (Position::Outside, _) => {} // our log may differ from the chain's, so its indexes mean nothing here
            (_, PeerMessage::Confirm { stamp, nonce }) => self.on_confirm(from, stamp, nonce, cx),
            (_, PeerMessage::Confirmed { stamp, nonce, for_joiner }) if self.answers_us(stamp) => {
                self.on_confirmed(from, nonce, for_joiner, cx);
            }
            (_, PeerMessage::Propose { entry, needs_answer, .. }) => self.on_propose(entry, needs_answer, cx),
            (_, PeerMessage::Nudge { stamp }) => self.on_nudge(stamp, cx),
            (_, PeerMessage::Hello { stamp, last, committed }) => self.on_hello(stamp, last, committed, cx),
            (Position::Joiner(_), PeerMessage::Identified { index, operation, .. }) => {
                self.on_identified(index, operation, cx);
            }
            _ if self.marks.is_unconfirmed => {} // our log may be of another history
            (_, PeerMessage::Identify { index, .. }) => self.identify(index, cx),
            (_, PeerMessage::Welcome { stamp, last, first, entries }) => {
                self.on_welcome(stamp, last, first, &entries, cx);
            }
            (
                _,
                PeerMessage::Forward { stamp, .. }
                | PeerMessage::Durable { stamp, .. }
                | PeerMessage::Page { stamp, .. }
                | PeerMessage::Probe { stamp, .. },
            ) if !self.is_from_predecessor(stamp) => {
                self.on_other_epoch(stamp, cx);
            }
            (_, PeerMessage::Forward { first, entries, .. }) => self.on_forward(first, &entries, cx),
            (_, PeerMessage::Durable { index, .. }) => self.on_durable(index, cx),
            (Position::Joiner(_), PeerMessage::Page { index, at, page, next, .. }) => {
                self.on_page(index, &at, page, next, cx);
            }
            (Position::Joiner(_), PeerMessage::Probe { sent, .. }) => self.on_probe(sent, cx),
            (_, PeerMessage::Lacks { from, stamp }) => self.on_lacks(stamp, from, cx),
            (_, PeerMessage::Fetch { index, at, stamp }) => self.on_fetch(stamp, index, &at, cx),
            (_, PeerMessage::Holds { index, stamp }) => self.on_holds(from, stamp, index, cx),
            (_, PeerMessage::Committed { index, .. }) => self.commit(index, cx),
            (_, PeerMessage::ReadIndex { stamp, nonce }) => self.on_read_index(from, stamp, nonce, cx),
            (_, PeerMessage::ReadIndexReply { stamp, nonce, index }) if self.answers_us(stamp) => {
                self.on_read_index_reply(nonce, index, cx);
            }
            _ => {} // for an earlier epoch, a client or a user
        }
    }

    /// Handles a message from the client or the host on our own node.
    fn on_local_message(&mut self, message: Local<M>, cx: &mut Context<'_, Self>) {
        match message {
            LocalMessage::Order(entry) => self.on_propose(entry, false, cx),
            LocalMessage::Read { operation, query } => self.on_read(Read { operation, query }, cx),
            LocalMessage::Peek { operation, query } => self.answer_read(Read { operation, query }, cx),
            LocalMessage::Swamis(swamis) => self.on_swamis(swamis, cx),
            LocalMessage::Level(level) => self.level = self.level.max(level),
            LocalMessage::Checkpoint => self.checkpoint(),
            LocalMessage::Synced { sent } => self.on_synced(sent, cx),
            LocalMessage::Keep(bytes) => self.keep(bytes),
            LocalMessage::KeepForAbsent(bytes) => self.options.absent_weight_max = bytes,
            LocalMessage::Condition(condition) => self.on_condition(*condition, cx),
            LocalMessage::Rerouted => self.on_rerouted(cx),
            LocalMessage::Excuse(time) => self.syncs.excuse(time, cx.now),
            LocalMessage::Sweep => self.machine.sweep(),
            LocalMessage::NoSpace => self.on_no_space(),
            LocalMessage::SpaceAgain => self.on_space_again(cx),
            LocalMessage::Observe(query) => {
                if let Some((_, wanted)) = &mut self.observer {
                    *wanted = query;
                    self.observe(cx);
                }
            }
            // The members of a chain are decided by a swami.
            LocalMessage::OrderMembers(entry) => {
                cx.send(cx.own_client(), LocalMessage::Refused(entry.operation).into());
            }
            _ => {} // for a client or a user
        }
    }

    /// The shortest log for a machine whose own storage is durable up to `stored`.
    fn records_beside(&self, stored: Option<u64>) -> impl Iterator<Item = Record<M>> {
        let (index, state) = match stored {
            Some(index) => (index, None),
            None => (self.applied, Some((self.sessions.clone(), self.machine.snapshot()))),
        };
        // A join that follows a mark is unconfirmed. One that follows none takes its machine from the base.
        let mark = self.marks.newest.map(|newest| Record::Committed(self.next_mark().unwrap_or(newest)));
        let is_confirmed = self.configuration.joiner() == Some(self.me) && !self.marks.is_unconfirmed;
        let (before, after) = if is_confirmed { (None, mark) } else { (mark, None) };
        let base = [
            Some(Record::Epoch(self.epoch)),
            before,
            Some(Record::Configured(self.configuration.clone())),
            Some(Record::CaughtUp(self.caught_up)),
            Some(Record::Base { index, state }),
            after,
        ];
        let mut from = self.rewritten_after(index);
        let batches = core::iter::from_fn(move || {
            let entries = self.log.batch_after(from, self.options.batch_weight_max.min(PART_WEIGHT_MAX), M::weight);
            if entries.is_empty() {
                return None;
            }
            let first = from + 1;
            from += entries.len() as u64;
            Some(Record::Entries { first, entries })
        });
        base.into_iter().flatten().chain(batches)
    }

    fn answers_us(&self, stamp: Stamp) -> bool {
        stamp.peer_epoch == self.epoch || self.breaks(Mutant::TakesLateAnswers)
    }

    fn is_from_predecessor(&self, stamp: Stamp) -> bool {
        let known = self.position.predecessor().and_then(|predecessor| predecessor.epoch);
        let stale_is_fine = self.breaks(Mutant::TakesStaleForwards);
        stale_is_fine || (stamp.peer_epoch == self.epoch && known == Some(stamp.epoch))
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
            Event::Message { from, message: Message::Peer(message) } => self.on_message(from, message, cx),
            Event::Message { message: Message::Local(message), .. } => self.on_local_message(message, cx),
            Event::Alarm(Timer::Retry) => self.on_retry(cx),
            Event::Alarm(Timer::Order) => self.order(cx),
            Event::Alarm(Timer::Renew) => self.on_renewal_due(cx),
        }
        self.mark_if_due(cx);
        if self.watermarks().has_grown_since(before) {
            self.time_records(cx);
        }
        self.update_alarm(cx);
        self.assert_invariants(before);
    }

    fn replay(&mut self, record: Record<M>) {
        match record {
            Record::Epoch(epoch) => self.epoch = self.epoch.max(epoch),
            Record::Configured(_) if self.breaks(Mutant::ForgetsConfiguration) && !self.joined => {}
            Record::Configured(configuration) => self.follow(configuration),
            Record::CaughtUp(_) if self.breaks(Mutant::ForgetsCaughtUp) && !self.joined => {}
            Record::CaughtUp(prefix_len) => self.caught_up = self.caught_up.max(prefix_len),
            Record::Entries { first, entries } => {
                let entries =
                    if self.breaks(Mutant::ReplaysOneOfBatch) && !self.joined { entries[..1].into() } else { entries };
                let known = self.log.last();
                self.collect_earlier(first, &entries);
                self.log.extend(first, &entries, M::weight);
                self.unapplied.extend(self.log.after(known.max(self.applied)).map(|entry| entry.operation));
            }
            Record::Base { index, state } => {
                if let Some((sessions, snapshot)) = state {
                    self.sessions = sessions;
                    self.machine.restore(snapshot);
                    self.applied = index;
                } else {
                    self.recover_up_to(index);
                }
                // A base from before we rejoined may be ahead of our store. In that case a later record resets `missing`.
                self.missing = Some(index).filter(|index| *index > self.applied);
                self.log.rebase(self.applied.max(index));
                self.unapplied = self.log.after(self.applied).map(|entry| entry.operation).collect();
                self.committed = self.applied;
                self.retry.committed = self.applied;
            }
            Record::Committed(mark) => self.replay_mark(mark),
            Record::Resumed if self.breaks(Mutant::ForgetsResumed) && matches!(self.position, Position::Outside) => {}
            Record::Resumed => self.marks.is_unconfirmed = false,
            Record::Discarded => self.discard(),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<M>> {
        self.records_beside(self.machine.stored())
    }

    fn stored(&self) -> u64 {
        self.machine.stored().unwrap_or(0)
    }

    fn compact_ahead(&self) -> (u64, Vec<Record<M>>) {
        let stored = self.machine.stored().map(|stored| stored.max(self.applied));
        (stored.unwrap_or(0), self.records_beside(stored).collect())
    }
}
