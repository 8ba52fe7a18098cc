//! The client: reads and writes registers for the senders on its node, many requests at a time.

mod options;
mod pace;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::time::Duration;

use quorate_model::{Context, Event, Instant, NodeId, Pid, Process, Service};

pub use options::ClientOptions;
use pace::{Pace, Sent};

use super::message::{
    Answer, LocalMessage, Message, PeerMessage, Record, Registers, Request, Round, Timer, Version, Versioned,
};
use super::page::{self, Found, Highest};
use super::{Configuration, Datum, Mutant};
use crate::operation::OperationId;

/// One in so many rounds also asks the storages that were late, to find out whether they answer again.
const ALL_EACH: u64 = 1 << 10;

/// The client of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Client<K, V> {
    /// The newest configuration that it knows. All open rounds began under it.
    configuration: Configuration,
    options: ClientOptions,
    pub(super) mutant: Option<Mutant>,
    /// Durable: which lifetime of the client this is.
    epoch: u64,
    /// How many rounds began in this epoch.
    round_count: u64,
    /// The open requests, by the name of their present round.
    waiting: BTreeMap<Round, Waiting<K, V>>,
    /// The weight of all open requests.
    weight: usize,
    /// Rounds below this one were open when the alarm rang last. They are repeated at the next alarm.
    old_below: Round,
    /// The storages that were late, and have not answered since. Others are asked first.
    slow: BTreeSet<NodeId>,
    /// The time until the next alarm.
    pause: Duration,
    /// `None` if the client does not measure.
    pace: Option<Pace>,
}

/// A request, in its present round.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Waiting<K, V> {
    asker: Pid,
    token: u64,
    phase: Phase<K, V>,
    /// The storages that were asked in this round.
    asked: BTreeSet<NodeId>,
    /// The storages that answered.
    answered: BTreeSet<NodeId>,
    /// `None` if the client does not measure.
    sent: Option<Sent>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase<K, V> {
    /// Storages are asked for one register.
    Querying { key: K, wish: ReadOrWrite<V>, highest: Highest<V> },
    /// Storages are asked for many registers.
    Listing { from: K, until: Option<K>, count_max: u64, found: Found<K, V> },
    /// Storages are asked to store these. Then the client answers.
    Storing { registers: Registers<K, V>, answer: Answer<K, V> },
}

impl<K: Datum, V: Datum> Phase<K, V> {
    /// About how many bytes it takes.
    fn weight(&self) -> usize {
        match self {
            Self::Querying { key, wish: ReadOrWrite::Write(Some(value)), highest } => {
                value.weight() + highest.weight(key)
            }
            Self::Querying { key, highest, .. } => highest.weight(key),
            Self::Listing { found, .. } => found.weight(),
            Self::Storing { registers, .. } => page::weight(registers.iter().map(|(key, held)| (key, held))),
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum ReadOrWrite<V> {
    Read,
    Write(Option<V>),
}

impl<K: Datum, V: Datum> Client<K, V> {
    /// A client before its first start. It asks the storages of this configuration until it learns of a newer one.
    ///
    /// No two writes may have the same name. So after a node lost its disk, [replay](Process::replay) a [`Record::Epoch`] that is higher
    /// than all epochs of its client.
    #[must_use]
    pub fn new(configuration: Configuration, options: ClientOptions) -> Self {
        Self {
            pause: options.retry_after,
            configuration,
            options,
            mutant: None,
            epoch: 0,
            round_count: 0,
            waiting: BTreeMap::new(),
            weight: 0,
            old_below: Round { epoch: 0, number: 0 },
            slow: BTreeSet::new(),
            pace: None,
        }
    }

    /// Lets the client measure how long each storage takes.
    #[must_use]
    pub fn measuring(self) -> Self {
        Self { pace: Some(Pace::default()), ..self }
    }

    fn next_round(&self) -> Round {
        Round { epoch: self.epoch, number: self.round_count + 1 }
    }

    fn on_ask(&mut self, asker: Pid, token: u64, request: Request<K, V>, cx: &mut Context<'_, Self>) {
        let is_full = self.weight >= self.options.waiting_weight_max;
        if is_full || self.waiting.len() >= self.options.waiting_len_max {
            return cx.send(asker, LocalMessage::Busy { token }.into());
        }
        let phase = match request {
            Request::Read(key) => Phase::Querying { key, wish: ReadOrWrite::Read, highest: Highest::default() },
            Request::Write(key, value) => {
                Phase::Querying { key, wish: ReadOrWrite::Write(value), highest: Highest::default() }
            }
            Request::List { from, until, count_max } => {
                Phase::Listing { from, until, count_max, found: Found::default() }
            }
        };
        self.begin(Waiting { asker, token, phase, asked: BTreeSet::new(), answered: BTreeSet::new(), sent: None }, cx);
    }

    /// Begins a round.
    fn begin(&mut self, mut waiting: Waiting<K, V>, cx: &mut Context<'_, Self>) {
        let round = self.next_round();
        self.round_count = round.number;
        if self.waiting.is_empty() {
            self.wait(round, cx);
        }
        let asks_all = matches!(waiting.phase, Phase::Storing { .. }) || round.number.is_multiple_of(ALL_EACH);
        let first = if asks_all { self.storages().collect() } else { self.first_asked(cx.me.node) };
        self.send_round(round, &waiting, &first, cx);
        waiting.asked = first.into_iter().collect();
        waiting.sent = self.pace.is_some().then_some(Sent { first: cx.now, last: cx.now });
        if let (Phase::Storing { registers, .. }, true) =
            (&waiting.phase, self.mutant == Some(Mutant::ConfirmsTooEarly))
        {
            self.send_confirmed(registers, cx);
        }
        self.weight += waiting.phase.weight();
        self.waiting.insert(round, waiting);
    }

    fn storages(&self) -> impl Iterator<Item = NodeId> {
        self.configuration.storages.keys().copied()
    }

    /// The quorum to ask first: storages that were not late and are not far slower than a quorum, and among them our own.
    fn first_asked(&self, me: NodeId) -> Vec<NodeId> {
        let mut storages: Vec<_> = self.storages().collect();
        let far = self.overdue_after(self.configuration.quorums.read()) + self.options.retry_after;
        let is_far = |node| self.pace.as_ref().is_some_and(|pace| pace.usual(node) > far);
        storages.sort_by_key(|node| (self.slow.contains(node), is_far(*node), *node != me));
        storages.truncate(self.configuration.quorums.read());
        storages
    }

    /// After how long `count` storages should have answered; zero if the client does not measure.
    fn overdue_after(&self, count: usize) -> Duration {
        self.pace.as_ref().map_or(Duration::ZERO, |pace| pace.overdue_after(self.storages(), count))
    }

    fn wait(&mut self, round: Round, cx: &mut Context<'_, Self>) {
        self.old_below = round;
        cx.set(Timer::Retry, self.pause..self.pause * 2);
    }

    /// Repeats the rounds that were open at the last alarm: to the storages that are late, and to those that were not asked.
    fn on_retry(&mut self, cx: &mut Context<'_, Self>) {
        let mut silent = BTreeSet::new();
        let mut all = core::mem::take(&mut self.waiting);
        let overdue_after = self.overdue_after(self.configuration.quorums.write());
        for (round, waiting) in all.range_mut(..self.old_below) {
            silent.extend(waiting.asked.difference(&waiting.answered).copied());
            let is_due =
                waiting.sent.is_none_or(|sent| sent.is_due(overdue_after, self.options.retry_after_max, cx.now));
            if let Some(sent) = waiting.sent.as_mut().filter(|_| is_due) {
                sent.last = cx.now;
            }
            let spared = if is_due { &waiting.answered } else { &waiting.asked };
            let rest: Vec<_> = self.storages().filter(|node| !spared.contains(node)).collect();
            self.send_round(*round, waiting, &rest, cx);
            waiting.asked.extend(rest);
        }
        self.waiting = all;
        self.pause = match silent.len() {
            0 => (self.pause / 2).max(self.options.retry_after),
            1 => self.pause, // this storage may be dead, and others must not wait for it
            _ => (self.pause * 2).min(self.options.retry_after_max),
        };
        self.slow.extend(silent); // until it answers, since a dead storage must not be asked first again and again
        self.wait(self.next_round(), cx);
    }

    /// The connection to `node` broke. Rounds that wait for it ask other storages at once.
    fn on_disconnected(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        self.slow.insert(node);
        let mut all = core::mem::take(&mut self.waiting);
        for (round, waiting) in &mut all {
            if waiting.asked.contains(&node) && !waiting.answered.contains(&node) {
                let rest: Vec<_> = self.storages().filter(|node| !waiting.asked.contains(node)).collect();
                self.send_round(*round, waiting, &rest, cx);
                waiting.asked.extend(rest);
            }
        }
        self.waiting = all;
    }

    /// Ends a round.
    fn end(&mut self, round: Round) -> Option<Waiting<K, V>> {
        let waiting = self.waiting.remove(&round)?;
        self.weight -= waiting.phase.weight();
        Some(waiting)
    }

    /// Counts an answer of the storage `from`, if the round is open and the storage has not answered in it. `add` adds the answer to the
    /// phase, and returns whether it belongs there. Returns how many storages have answered.
    fn count(
        &mut self,
        from: Pid,
        round: Round,
        now: Instant,
        add: impl FnOnce(&mut Phase<K, V>) -> bool,
    ) -> Option<usize> {
        if let Some(pace) = &mut self.pace {
            pace.note_answered(from.node, round, now);
        }
        self.slow.remove(&from.node);
        let waiting = self.waiting.get_mut(&round)?;
        if waiting.answered.contains(&from.node) {
            return None;
        }
        self.weight -= waiting.phase.weight();
        let is_answer = add(&mut waiting.phase);
        self.weight += waiting.phase.weight();
        (is_answer && waiting.answered.insert(from.node)).then_some(waiting.answered.len())
    }

    fn on_peer_message(&mut self, from: Pid, message: PeerMessage<K, V>, cx: &mut Context<'_, Self>) {
        match message {
            PeerMessage::QueryReply { round, held, is_confirmed } => {
                let answer_count = self.count(from, round, cx.now, |phase| {
                    let Phase::Querying { highest, .. } = phase else { return false };
                    highest.add(held, is_confirmed);
                    true
                });
                self.read_if_answered(round, answer_count, cx);
            }
            PeerMessage::ListReply { round, mut page, is_confirmed } => {
                if self.mutant == Some(Mutant::ListsBeyondEnds) {
                    page.next = None;
                }
                let answer_count = self.count(from, round, cx.now, |phase| {
                    let Phase::Listing { found, .. } = phase else { return false };
                    found.add(page, is_confirmed);
                    true
                });
                self.read_if_answered(round, answer_count, cx);
            }
            PeerMessage::Stored { round, is_confirmed } => self.on_stored(from, round, is_confirmed, cx),
            PeerMessage::Configured(configuration) => self.on_configured(from, configuration, cx),
            _ => {} // for a storage
        }
    }

    /// Continues when a read quorum has answered.
    fn read_if_answered(&mut self, round: Round, answer_count: Option<usize>, cx: &mut Context<'_, Self>) {
        if answer_count.is_none_or(|count| count < self.configuration.quorums.read()) {
            return;
        }
        let Some(mut waiting) = self.end(round) else { return };
        let quorum = self.configuration.quorums.write();
        let (unconfirmed, answer) = match waiting.phase {
            Phase::Querying { key, wish: ReadOrWrite::Read, highest } => {
                let unconfirmed =
                    if highest.is_confirmed(quorum) { Vec::new() } else { vec![(key, highest.held.clone())] };
                (unconfirmed, Answer::Read(highest.held))
            }
            Phase::Querying { key, wish: ReadOrWrite::Write(value), highest } => {
                let version = Version { counter: highest.held.version.counter + 1, write: self.name(round, cx) };
                (vec![(key, Versioned { version, value })], Answer::Written(version))
            }
            Phase::Listing { count_max, found, .. } => {
                let (mut page, unconfirmed) = found.page(count_max, quorum);
                page.registers.retain(|(_, held)| held.value.is_some());
                (unconfirmed, Answer::List(page))
            }
            Phase::Storing { .. } => return,
        };
        let is_written = matches!(answer, Answer::Written(_));
        if unconfirmed.is_empty() || (!is_written && self.mutant == Some(Mutant::OmitsWriteBack)) {
            cx.send(waiting.asker, LocalMessage::Answered { token: waiting.token, answer }.into());
            return self.stop_if_idle(cx);
        }
        waiting.phase = Phase::Storing { registers: unconfirmed, answer };
        waiting.answered.clear();
        self.begin(waiting, cx);
    }

    /// The name of the write that follows this round. No other write has it.
    fn name(&self, round: Round, cx: &Context<'_, Self>) -> OperationId {
        if self.mutant == Some(Mutant::WritesWithoutName) {
            return Version::NONE.write;
        }
        OperationId { owner: cx.me.node, epoch: round.epoch, number: round.number }
    }

    fn on_stored(&mut self, from: Pid, round: Round, is_confirmed: bool, cx: &mut Context<'_, Self>) {
        let answer_count = self.count(from, round, cx.now, |phase| matches!(phase, Phase::Storing { .. }));
        if answer_count.is_none_or(|count| count < self.configuration.quorums.write() && !is_confirmed) {
            return;
        }
        let Some(Waiting { asker, token, phase: Phase::Storing { registers, answer }, .. }) = self.end(round) else {
            return;
        };
        cx.send(asker, LocalMessage::Answered { token, answer }.into());
        self.send_confirmed(&registers, cx);
        self.stop_if_idle(cx);
    }

    /// Tells the storages that a write quorum has these versions. If read quorums are smaller, a read could not know it otherwise, and
    /// would store the versions again.
    fn send_confirmed(&self, registers: &Registers<K, V>, cx: &mut Context<'_, Self>) {
        if self.configuration.quorums.read() >= self.configuration.quorums.write() {
            return;
        }
        let versions: Vec<_> = registers.iter().map(|(key, held)| (key.clone(), held.version)).collect();
        for node in self.storages() {
            let message =
                PeerMessage::Confirmed { configuration: self.configuration.number, versions: versions.clone() };
            cx.send(Pid { node, service: Service::Storage, ..cx.me }, message.into());
        }
    }

    /// Learns of a configuration. Open rounds begin again, since answers under an older configuration do not count under a new one.
    fn on_configured(&mut self, from: Pid, configuration: Configuration, cx: &mut Context<'_, Self>) {
        match configuration.number.cmp(&self.configuration.number) {
            Ordering::Greater => self.configuration = configuration,
            Ordering::Equal => return,
            Ordering::Less => return cx.send(from, PeerMessage::Configured(self.configuration.clone()).into()),
        }
        if self.mutant == Some(Mutant::KeepsRounds) {
            return;
        }
        self.weight = 0;
        for (_, mut waiting) in core::mem::take(&mut self.waiting) {
            waiting.answered.clear();
            match &mut waiting.phase {
                Phase::Querying { highest, .. } => *highest = Highest::default(),
                Phase::Listing { found, .. } => *found = Found::default(),
                Phase::Storing { .. } => {}
            }
            self.begin(waiting, cx);
        }
    }

    /// Drops the requests with names below `below`, for which nobody waits any more. Otherwise they could take all the room for as long as
    /// no quorum answers.
    fn on_forget(&mut self, below: u64, cx: &mut Context<'_, Self>) {
        let weight = &mut self.weight;
        self.waiting.retain(|_, waiting| {
            let is_over = waiting.token < below;
            if is_over {
                *weight -= waiting.phase.weight();
            }
            !is_over
        });
        self.stop_if_idle(cx);
    }

    fn stop_if_idle(&mut self, cx: &mut Context<'_, Self>) {
        if self.waiting.is_empty() {
            self.pause = self.options.retry_after;
            cx.stop(Timer::Retry);
        }
    }

    /// Sends the question of a round to these storages.
    fn send_round(&mut self, round: Round, waiting: &Waiting<K, V>, to: &[NodeId], cx: &mut Context<'_, Self>) {
        let configuration = self.configuration.number;
        for node in to {
            if let Some(pace) = &mut self.pace {
                pace.note_asked(*node, round, cx.now);
            }
            let message = match &waiting.phase {
                Phase::Querying { key, .. } => PeerMessage::Query { configuration, round, key: key.clone() },
                Phase::Listing { from, until, count_max, .. } => {
                    let (from, until, count_max) = (from.clone(), until.clone(), *count_max);
                    PeerMessage::List { configuration, round, from, until, count_max }
                }
                Phase::Storing { registers, .. } => {
                    PeerMessage::Store { configuration, round, registers: registers.clone() }
                }
            };
            cx.send(Pid { node: *node, service: Service::Storage, ..cx.me }, message.into());
        }
    }
}

impl<K: Datum, V: Datum> Process for Client<K, V> {
    type Message = Message<K, V>;
    type Timer = Timer;
    type Record = Record<K, V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start if self.mutant == Some(Mutant::ForgetsEpoch) => {}
            Event::Start => {
                let epoch = self.epoch + 1;
                cx.append(self, Record::Epoch(epoch)); // no write uses an epoch that is not on disk
            }
            Event::Message { from, message: Message::Peer(message) } => self.on_peer_message(from, message, cx),
            Event::Message { from, message: Message::Local(message) } => match message {
                LocalMessage::Ask { token, request } => self.on_ask(from, token, request, cx),
                LocalMessage::Forget { below } => self.on_forget(below, cx),
                LocalMessage::Disconnected(node) => self.on_disconnected(node, cx),
                _ => {} // for a storage, or for the outside
            },
            Event::Alarm(Timer::Retry) => self.on_retry(cx),
        }
    }

    fn replay(&mut self, record: Record<K, V>) {
        if let Record::Epoch(epoch) = record {
            self.epoch = self.epoch.max(epoch);
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<K, V>> {
        [Record::Epoch(self.epoch)].into_iter()
    }
}
