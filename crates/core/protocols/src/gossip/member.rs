//! A member. The table at the top of [`super`] says what it does. This file has its state, the match over events, and what all parts share.
//! The parts are `probe` (finds out whether others are there), `learn` (keeps the facts that it hears), `exchange` (compares all facts with
//! others) and `depart` (speaks for itself, and forgets dead members).

mod depart;
mod exchange;
mod learn;
mod probe;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::Instant;
use quorate_model::{Context, Event, NodeId, Pid, Process};

use super::fact::{Fact, Incarnation, Standing};
use super::health::Health;
use super::member_table::MemberTable;
use super::message::{LocalMessage, Message, News, PeerMessage, Record, Timer};
use super::profile::Profile;
use super::rumours::Rumours;
use super::suspicion::Suspicion;
use probe::{PingForOther, Probe};

/// The settings of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Options {
    /// The time from one probe to the next, for a healthy member: at least this, at most an eighth more. At least twice `reply_after`.
    pub round: Duration,
    /// How long a healthy member may take to answer a ping: at least three round trips of the network.
    pub reply_after: Duration,
    /// How many others are asked to ping a target that did not answer.
    pub helpers_len: usize,
    /// How many rounds the shortest suspicion lasts, for each doubling of the number of members. At least 2: a rumour must reach the
    /// suspect, and its refutation must come back.
    pub suspicion_rounds: u32,
    /// How many signs of bad reception count. With that many, everything takes one time more than that many times as long.
    pub health_worst: u32,
    /// How often each member spreads a rumour, for each doubling of the number of members.
    pub spread_factor: u32,
    /// The time from one comparison of all facts to the next. After a comparison that revealed new members it is only a round, and then
    /// doubles each time up to this.
    pub exchange_after: Duration,
    /// How long members that died or left are remembered. A member that was cut off for longer may bring one of them back as alive, until
    /// the next probes fail.
    pub departed_for: Duration,
    /// How many members that died or left are remembered. Beyond this, the first of them is forgotten.
    pub departed_len_max: usize,
    /// How many members there may be, including those that died or left. Beyond this, new ones are ignored.
    pub members_len_max: usize,
    /// How many rumours are spread at a time.
    pub rumours_len_max: usize,
    /// How many members are pinged for others at a time.
    pub helping_len_max: usize,
    /// How many messages may answer one message.
    pub answers_len_max: usize,
    /// The longest message, in bytes. A datagram of 1,400 bytes has this and the overhead of encryption.
    pub message_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            round: Duration::from_secs(1),
            reply_after: Duration::from_millis(500),
            helpers_len: 3,
            suspicion_rounds: 2,
            health_worst: 8,
            spread_factor: 3,
            exchange_after: Duration::from_secs(30),
            departed_for: Duration::from_secs(3600),
            departed_len_max: 1024,
            members_len_max: 16_384,
            rumours_len_max: 1024,
            helping_len_max: 64,
            answers_len_max: 16,
            message_bytes_max: 1320,
        }
    }
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Does not react when it is suspected or declared dead.
    NeverRefutes,
    /// Says that it is alive, but in the same incarnation.
    RefutesWithoutRaising,
    /// Spreads rumours for ever.
    TellsForEver,
    /// Spreads no rumours.
    TellsNothing,
    /// Never compares its facts with others.
    NeverCompares,
    /// Compares only with live members.
    LeavesTheLost,
    /// Ignores signs of bad reception.
    IgnoresHealth,
    /// Suspects without asking others to ping the target.
    AsksNoHelp,
    /// Declares a member dead at once if it does not answer.
    DoesNotSuspect,
    /// Begins each epoch with the number of the first.
    ForgetsEpoch,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    me: NodeId,
    seeds: Vec<NodeId>,
    profile: Arc<Profile>,
    options: Options,
    epoch_min: u64,
    observer: Option<Pid>,
    mutant: Option<Mutant>,

    // Durable: a fold of the records.
    epoch: u64,

    // Volatile.
    table: MemberTable,
    rumours: Rumours,
    health: Health,
    probe: Option<Probe>,
    /// The members that were not probed since all were probed.
    unprobed: Vec<NodeId>,
    /// The members that we ping for others, by the sender of the request.
    pings_for_others: BTreeMap<NodeId, PingForOther>,
    suspicions: BTreeMap<NodeId, Suspicion>,
    /// When we heard that a member died or left.
    departed: BTreeMap<NodeId, Instant>,
    is_forgetting: bool,
    /// Whether comparisons revealed new members since our last one, so that there may be more.
    found_new: bool,
    /// The time from our last comparison to the next.
    exchange_wait: Duration,
    /// The sender that asked us to leave, and waits.
    leaving: Option<Pid>,
}

impl Member {
    /// The member on the node `me`, before its records are replayed. It compares with the `seeds` when it starts, and may be one of them.
    ///
    /// # Panics
    /// If a part of the profile is longer than its bound.
    #[must_use]
    pub fn new(me: NodeId, seeds: Vec<NodeId>, profile: Profile, options: Options) -> Self {
        assert!(profile.check().is_ok(), "the parts of a member's profile keep to their bounds");
        Self {
            me,
            seeds,
            profile: Arc::new(profile),
            options,
            epoch_min: 1,
            observer: None,
            mutant: None,
            epoch: 0,
            table: MemberTable::default(),
            rumours: Rumours::default(),
            health: Health::default(),
            probe: None,
            unprobed: Vec::new(),
            pings_for_others: BTreeMap::new(),
            suspicions: BTreeMap::new(),
            departed: BTreeMap::new(),
            is_forgetting: false,
            found_new: true,
            exchange_wait: Duration::ZERO,
            leaving: None,
        }
    }

    /// Begins with at least the epoch `epoch_min`, for a member that may have lost its disk.
    #[must_use]
    pub fn with_epoch_min(self, epoch_min: u64) -> Self {
        Self { epoch_min: epoch_min.max(1), ..self }
    }

    /// Sends each new fact to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: Pid) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// Gives the member these facts in its first epoch, as if they were old news: for tests that begin with a complete cluster.
    #[must_use]
    pub fn knowing(mut self, facts: impl IntoIterator<Item = Arc<Fact>>) -> Self {
        for fact in facts {
            if fact.node != self.me {
                self.table.put(fact);
            }
        }
        self
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    /// The node of the member.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.me
    }

    /// The last epoch that its disk knows; 0 before the first.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The epoch that begins with its next start.
    #[must_use]
    pub fn next_epoch(&self) -> u64 {
        (self.epoch + 1).max(self.epoch_min)
    }

    /// Its fact about `node`.
    #[must_use]
    pub fn fact(&self, node: NodeId) -> Option<&Arc<Fact>> {
        self.table.get(node)
    }

    /// All its facts, in the order of the nodes' numbers.
    pub fn facts(&self) -> impl Iterator<Item = &Arc<Fact>> {
        self.table.iter()
    }

    /// How many members take part, itself included.
    #[must_use]
    pub fn up_len(&self) -> usize {
        self.table.up_len()
    }

    /// How many rumours it spreads.
    #[must_use]
    pub fn rumours_len(&self) -> usize {
        self.rumours.len()
    }

    /// How well it receives messages.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// How often the number of live members can be halved.
    fn doublings(&self) -> u32 {
        usize::BITS - self.table.up_len().leading_zeros()
    }

    fn spread_max(&self) -> u32 {
        self.options.spread_factor * self.doublings()
    }

    /// How long to wait at present for something that takes `duration` for a healthy member.
    fn stretched(&self, duration: Duration) -> Duration {
        if self.breaks(Mutant::IgnoresHealth) { duration } else { self.health.stretch(duration) }
    }

    fn receives_badly(&mut self, signs: u32) {
        self.health.worse(signs, self.options.health_worst);
    }

    /// The rumours in a message to `to`. If we hold it suspect or dead, that fact comes first, so that it can refute.
    fn news_for(&mut self, to: NodeId) -> News {
        let mut news = News::new();
        let mut bytes_left = self.options.message_bytes_max.saturating_sub(HEAD_BYTES_MAX);
        if let Some(held) = self.table.get(to)
            && matches!(held.standing, Standing::Suspected { .. } | Standing::Dead)
        {
            bytes_left = bytes_left.saturating_sub(quorate_model::Wire::to_bytes(&**held).len());
            news.push(Arc::clone(held));
        }
        if !self.breaks(Mutant::TellsNothing) {
            let spread_max = self.spread_max();
            self.rumours.pick(bytes_left, spread_max, &mut news);
            if self.breaks(Mutant::TellsForEver) {
                news.iter().for_each(|fact| self.rumours.begin(Arc::clone(fact), self.options.rumours_len_max));
            }
        }
        news
    }

    fn start(&mut self, cx: &mut Context<'_, Self>) {
        if self.epoch > 0 {
            self.table = MemberTable::default(); // the facts from `knowing` are for the first epoch only
        }
        let is_known = self.table.len() > 0;
        let epoch = self.next_epoch();
        cx.append(self, Record::Epoch(epoch)); // no message has an epoch that is not on disk
        let epoch = if self.breaks(Mutant::ForgetsEpoch) { 1 } else { self.epoch };
        let standing = Standing::Alive(Arc::clone(&self.profile));
        self.declare(Fact { node: self.me, incarnation: Incarnation { epoch, count: 0 }, standing }, cx);
        if is_known {
            self.rumours.end(self.me);
        }
        self.set_round(cx);
        for seed in self.seeds.clone() {
            if seed != self.me {
                self.compare_with(seed, cx);
            }
        }
        self.set_exchange(cx);
    }

    fn on_peer_message(&mut self, from: Pid, message: PeerMessage, cx: &mut Context<'_, Self>) {
        match message {
            PeerMessage::Ping { asked, news } => self.on_ping(from, asked, &news, cx),
            PeerMessage::Ack { target, asked, news } => self.on_ack(from, target, asked, &news, cx),
            PeerMessage::PingRequest { target, asked, news } => self.on_ping_request(from, target, asked, &news, cx),
            PeerMessage::Nack { target, asked } => self.on_nack(from, target, asked),
            PeerMessage::Compare(parts) => self.on_compare(from, &parts, cx),
            PeerMessage::Offer { first, last, facts } => self.on_offer(from, first, last, &facts, cx),
            PeerMessage::Give(facts) => self.on_give(&facts, cx),
        }
    }

    fn on_local_message(&mut self, from: Pid, message: LocalMessage, cx: &mut Context<'_, Self>) {
        match message {
            LocalMessage::Describe(profile) => self.on_describe(from, *profile, cx),
            LocalMessage::Connected(node) => self.on_connected(node, cx),
            LocalMessage::Leave => self.on_leave(from, cx),
            LocalMessage::Members => {
                cx.send(from, LocalMessage::MemberList(self.table.iter().cloned().collect()).into())
            }
            // These are for the own node and the observer.
            LocalMessage::Done
            | LocalMessage::Refused
            | LocalMessage::MemberList(_)
            | LocalMessage::Changed(_)
            | LocalMessage::Forgotten(_) => {}
        }
    }
}

/// The most that a message takes besides its facts.
const HEAD_BYTES_MAX: usize = 24;

impl Process for Member {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => self.start(cx),
            Event::Message { from, message: Message::Local(message) } => self.on_local_message(from, message, cx),
            Event::Message { from, message: Message::Peer(message) } => self.on_peer_message(from, message, cx),
            Event::Alarm(Timer::Round) => self.on_round(cx),
            Event::Alarm(Timer::Reply) => self.request_pings(cx),
            Event::Alarm(Timer::PingRequest(asker)) => self.give_up_ping_for(asker, cx),
            Event::Alarm(Timer::Suspicion(node)) => self.on_suspicion_over(node, cx),
            Event::Alarm(Timer::Exchange) => self.on_exchange(cx),
            Event::Alarm(Timer::Forget) => self.on_forget(cx),
        }
    }

    fn replay(&mut self, record: Record) {
        let Record::Epoch(epoch) = record;
        self.epoch = self.epoch.max(epoch);
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        [Record::Epoch(self.epoch)].into_iter()
    }
}
