//! A replica. The table at the top of [`super`] says what it does. This file has its state, the match over events, and how it writes,
//! accepts and pushes entries. [`self::compare`] fetches what pushes missed, and [`self::horizon`] forgets tombstones.

mod compare;
mod horizon;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::{HybridTime, Instant};
use quorate_model::{Context, Event, NodeId, Pid, Process};

use super::entries::Entries;
use super::lag::{Lag, Lags};
use super::message::{Entry, Held, LocalMessage, Message, PeerMessage, Progress, Record, Request, Timer};
use super::{Datum, Mutant, Stamp};
use compare::Pull;
use horizon::{Advance, Peer};

/// What an entry takes besides its key and its value, in bytes.
const ENTRY_WEIGHT: usize = 32;

/// The settings of a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplicaOptions {
    /// The nodes that have the store. A node that was removed may return only with an empty disk, since tombstones are not kept for it.
    pub replicas: Vec<NodeId>,
    /// How many others a replica pushes new entries to. If these are all others, they need not push the entries on.
    pub push_len: usize,
    /// The time from one comparison to the next: at least this, at most twice as long.
    pub compare_after: Duration,
    /// How long a tombstone is kept after all replicas have it, at least. Only lost disks make this necessary. It must be twice as long as
    /// any message is in flight, and longer than `ahead_max` and than any wall clock is ever set back.
    pub tombstones_for: Duration,
    /// How far a stamp may be ahead of the wall clock and still move the replica's clock. See the module.
    pub ahead_max: Duration,
    /// About how many bytes a message may have, unless a single entry has more.
    pub message_weight_max: usize,
}

impl ReplicaOptions {
    /// The default settings for a store on these nodes.
    #[must_use]
    pub fn new(replicas: Vec<NodeId>) -> Self {
        Self {
            replicas,
            push_len: 3,
            compare_after: Duration::from_secs(1),
            tombstones_for: Duration::from_secs(3600),
            ahead_max: Duration::from_secs(60),
            message_weight_max: 1 << 20,
        }
    }
}

/// The state of a replica, for metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// Keys with a value.
    pub entries: usize,
    /// Deleted keys that it remembers.
    pub tombstones: usize,
    /// How many entries it ever accepted.
    pub accepted: u64,
    /// How late the entries of other replicas arrived.
    pub lag: Lag,
    /// For each other replica, when the last offer arrived of which it has all entries; `None` if there was none since it started.
    pub caught_up: Vec<(NodeId, Option<Instant>)>,
}

/// A replica of the store.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Replica<K, V> {
    me: NodeId,
    others: Vec<NodeId>,
    options: ReplicaOptions,
    epoch_min: u64,
    observer: Option<Pid>,
    mutant: Option<Mutant>,

    // Durable: a fold of the records.
    progress: Progress,
    entries: Entries<K, V>,

    // Volatile.
    /// The last reading of the wall clock, and when it arrived.
    wall: Option<(u64, Instant)>,
    /// The entries of the next push, each with the node from which it came.
    news: Vec<(NodeId, Entry<K, V>)>,
    news_weight: usize,
    peers: BTreeMap<NodeId, Peer>,
    pull: Option<Pull>,
    /// For how many alarms without a message a comparison is kept.
    patience: u8,
    /// How many comparisons it began in this epoch.
    round_count: u64,
    advance: Option<Advance>,
    lags: Lags,
    /// Its log has no space.
    is_full: bool,
}

impl<K: Datum, V: Datum> Replica<K, V> {
    /// The replica on `me`, before its records are replayed.
    #[must_use]
    pub fn new(me: NodeId, options: ReplicaOptions) -> Self {
        Self {
            me,
            others: options.replicas.iter().copied().filter(|node| *node != me).collect(),
            options,
            epoch_min: 1,
            observer: None,
            mutant: None,
            progress: Progress::default(),
            entries: Entries::default(),
            wall: None,
            news: Vec::new(),
            news_weight: 0,
            peers: BTreeMap::new(),
            pull: None,
            patience: 1,
            round_count: 0,
            advance: None,
            lags: Lags::default(),
            is_full: false,
        }
    }

    /// Sends all changes to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: Pid) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// Begins with at least the epoch `epoch_min`, for a replica that may have lost its disk. Milliseconds of the wall clock are suitable.
    #[must_use]
    pub fn with_epoch_min(self, epoch_min: u64) -> Self {
        Self { epoch_min, ..self }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// The value or tombstone of a key here.
    #[must_use]
    pub fn held(&self, key: &K) -> Option<&Held<V>> {
        self.entries.get(key)
    }

    /// All its entries, including tombstones, in the order of their hashes.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &Held<V>)> {
        self.entries.iter()
    }

    /// Its progress. `accepted` is the number of its last entry, even if that entry is forgotten.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// How many of its entries another replica has received, as that replica last said in this epoch.
    #[must_use]
    pub fn received_by(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.acknowledged)
    }

    /// From now on these nodes have the store. Comparisons fill a new one. One that returns has an empty disk.
    fn on_replicas(&mut self, replicas: &[NodeId]) {
        self.others = replicas.iter().copied().filter(|node| *node != self.me).collect();
        self.peers.retain(|node, _| replicas.contains(node));
        self.advance = None; // a new replica may not have what all others have
    }

    /// Its state, for metrics.
    #[must_use]
    pub fn status(&self) -> Status {
        let caught_up = self.others.iter().map(|node| (*node, self.peers.get(node).and_then(|peer| peer.caught_up_at)));
        Status {
            entries: self.entries.live_len(),
            tombstones: self.entries.tombstones_len(),
            accepted: self.progress.accepted,
            lag: self.lags.all,
            caught_up: caught_up.collect(),
        }
    }

    /// For some bounds in milliseconds, the least first: how many of the entries in [`Status::lag`] were at most so late.
    pub fn lag_up_to(&self) -> impl Iterator<Item = (u64, u64)> {
        self.lags.up_to()
    }

    fn on_ask(&mut self, asker: Pid, token: u64, key: K, value: Option<V>, cx: &mut Context<'_, Self>) {
        let held = self.entries.get(&key);
        let stamp = match held {
            Some(held) if value.is_none() && held.value.is_none() => held.stamp,
            None if value.is_none() => Stamp::NONE,
            _ => {
                let stamp = self.next_stamp(held.map(|held| held.stamp.time), cx.now);
                let new = self.accept([Entry { key, value, stamp }], cx);
                self.queue_push(self.me, new, cx);
                stamp
            }
        };
        cx.send(asker, LocalMessage::Answered { token, stamp }.into());
    }

    /// A stamp that is later than all entries that were written or accepted here, and not before the wall clock.
    fn next_stamp(&self, held: Option<HybridTime>, now: Instant) -> Stamp {
        let held = held.filter(|_| !self.breaks(Mutant::IgnoresOthersClocks)).unwrap_or_default();
        // Only two times can be beyond the clock: that of an entry far ahead, and the horizon of others after our disk was lost.
        let last = self.progress.clock.max(self.progress.horizon).max(held);
        let wall = HybridTime { wall_ms: self.wall_ms(now), counter: 0 };
        Stamp { time: last.successor().max(wall), node: self.me }
    }

    /// The wall clock at `now`, according to its last reading.
    fn wall_ms(&self, now: Instant) -> u64 {
        self.wall.map_or(0, |(wall_ms, at)| wall_ms.saturating_add(now.since(at).as_millis() as u64))
    }

    /// The clock after an entry with this stamp was accepted.
    fn clock_after(&self, stamp: Stamp, now: Instant) -> HybridTime {
        let clock = self.progress.clock;
        if self.breaks(Mutant::IgnoresOthersClocks) && stamp.node != self.me {
            return clock;
        }
        let credible_ms = self.wall_ms(now).saturating_add(self.options.ahead_max.as_millis() as u64);
        if stamp.time.wall_ms <= credible_ms.max(clock.wall_ms) { clock.max(stamp.time) } else { clock }
    }

    /// Accepts the entries that are newer than those here, and tells the observer. Returns the accepted ones.
    fn accept(
        &mut self,
        entries: impl IntoIterator<Item = Entry<K, V>>,
        cx: &mut Context<'_, Self>,
    ) -> Vec<Entry<K, V>> {
        let first = self.progress.accepted + 1;
        let mut new = Vec::new();
        for entry in entries {
            if !self.is_new(&entry) {
                continue;
            }
            let (number, clock) = (self.progress.accepted + 1, self.clock_after(entry.stamp, cx.now));
            let record = Record::Accepted { number, clock, entry: entry.clone() };
            if entry.stamp.node != self.me {
                self.lags.note(self.wall_ms(cx.now).saturating_sub(entry.stamp.time.wall_ms));
            }
            if self.breaks(Mutant::DoesNotPersist) && entry.stamp.node != self.me {
                self.replay(record);
            } else {
                cx.append(self, record);
            }
            new.push(entry);
        }
        if let Some(observer) = self.observer
            && !new.is_empty()
        {
            let entries = new.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect();
            cx.send(observer, LocalMessage::Changed { first, entries }.into());
        }
        new
    }

    fn is_new(&self, entry: &Entry<K, V>) -> bool {
        match self.entries.get(&entry.key) {
            Some(held) if self.breaks(Mutant::LastArrivalWins) => held.stamp != entry.stamp,
            Some(held) if self.breaks(Mutant::StampsWithoutNode) => held.stamp.time < entry.stamp.time,
            Some(held) => (held.stamp, &held.value) < (entry.stamp, &entry.value),
            // This replica had all writes up to the horizon. If it does not have the key, the key was deleted since.
            None => entry.stamp.time > self.progress.horizon || self.breaks(Mutant::AcceptsForgotten),
        }
    }

    /// Queues new entries, which came from `from` or were written here, for the next push.
    fn queue_push(&mut self, from: NodeId, new: Vec<Entry<K, V>>, cx: &mut Context<'_, Self>) {
        let knows_all = from != self.me && self.others.len() <= self.options.push_len;
        if self.others.is_empty() || knows_all {
            return; // the replica that wrote the entries has pushed them to all others
        }
        for entry in new {
            let weight = weight(&entry);
            if self.news_weight + weight > self.options.message_weight_max {
                self.push(cx);
            }
            if self.news.is_empty() {
                cx.set(Timer::Push, Duration::ZERO..Duration::ZERO);
            }
            self.news_weight += weight;
            self.news.push((from, entry));
        }
    }

    fn push(&mut self, cx: &mut Context<'_, Self>) {
        let news = core::mem::take(&mut self.news);
        self.news_weight = 0;
        let mut left = self.others.clone();
        for _ in 0..self.options.push_len.min(left.len()) {
            // If all others get the entries, there is nothing to choose.
            let is_all = self.others.len() <= self.options.push_len;
            let to = if is_all { left[0] } else { *cx.choose(&left) };
            left.retain(|node| *node != to);
            let entries: Vec<_> = news.iter().filter(|(from, _)| *from != to).map(|(_, entry)| entry.clone()).collect();
            if !entries.is_empty() {
                cx.send(cx.peer(to), PeerMessage::Push { entries }.into());
            }
        }
    }

    fn on_local_message(&mut self, from: Pid, message: LocalMessage<K, V>, cx: &mut Context<'_, Self>) {
        match message {
            LocalMessage::Ask { token, wall_ms, request: Request::Write(key, value) } => {
                self.wall = Some((wall_ms, cx.now));
                self.on_ask(from, token, key, value, cx);
            }
            LocalMessage::WallClock { wall_ms } => self.wall = Some((wall_ms, cx.now)),
            LocalMessage::HasSpace(has_space) => self.is_full = !has_space,
            LocalMessage::Replicas(replicas) => self.on_replicas(&replicas),
            LocalMessage::Answered { .. } | LocalMessage::Changed { .. } => {} // for the outside
        }
    }

    fn on_peer_message(&mut self, from: Pid, message: PeerMessage<K, V>, cx: &mut Context<'_, Self>) {
        match message {
            _ if !self.others.contains(&from.node) => {}   // the sender was removed
            PeerMessage::Give { .. } if self.is_full => {} // the replica asks again
            PeerMessage::Push { mut entries } => {
                if self.is_full {
                    entries.retain(|entry| entry.value.is_none()); // a comparison brings the others
                }
                let new = self.accept(entries, cx);
                self.queue_push(from.node, new, cx);
            }
            PeerMessage::Offer(offer) => self.on_offer(from, offer, cx),
            PeerMessage::Compare { round, sums } => self.on_compare(from, round, &sums, cx),
            PeerMessage::Differ { round, epoch, sums } => self.on_differ(from, round, epoch, &sums, cx),
            PeerMessage::Want { round, from: place, ranges } => self.on_want(from, round, place, ranges, cx),
            PeerMessage::Give { round, epoch, entries, up_to } => self.on_give(from, round, epoch, entries, up_to, cx),
        }
    }
}

fn weight<K: Datum, V: Datum>(entry: &Entry<K, V>) -> usize {
    let value = entry.value.as_ref().map_or(0, |value| value.bytes().as_ref().len());
    entry.key.bytes().as_ref().len() + value + ENTRY_WEIGHT
}

impl<K: Datum, V: Datum> Process for Replica<K, V> {
    type Message = Message<K, V>;
    type Timer = Timer;
    type Record = Record<K, V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => {
                let epoch = (self.progress.epoch + 1).max(self.epoch_min);
                // Each epoch begins with a new number, so that an observer of the previous epoch can tell whether it missed something.
                let accepted = self.progress.accepted + 1;
                cx.append(self, Record::Progress(Progress { epoch, accepted, ..self.progress }));
                self.compare_later(cx);
            }
            Event::Message { from, message: Message::Local(message) } => self.on_local_message(from, message, cx),
            Event::Message { from, message: Message::Peer(message) } => self.on_peer_message(from, message, cx),
            Event::Alarm(Timer::Push) => self.push(cx),
            Event::Alarm(Timer::Compare) => self.on_compare_alarm(cx),
        }
    }

    fn replay(&mut self, record: Record<K, V>) {
        match record {
            Record::Progress(progress) => {
                self.progress = progress;
                self.entries.forget_up_to(progress.horizon);
            }
            Record::Accepted { number, clock, entry: Entry { key, value, stamp } } => {
                self.progress.accepted = self.progress.accepted.max(number);
                self.progress.clock = self.progress.clock.max(clock);
                self.entries.put(key, Held { value, stamp, number });
            }
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<K, V>> {
        let entries = self.entries.iter().map(|(key, held)| {
            let Held { value, stamp, number } = held.clone();
            Record::Accepted { number, clock: HybridTime::default(), entry: Entry { key: key.clone(), value, stamp } }
        });
        core::iter::once(Record::Progress(self.progress)).chain(entries)
    }
}
