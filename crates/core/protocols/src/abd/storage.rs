//! The storage: keeps the newest version of each register that it received, and has it on disk before it answers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

use quorate_model::{Context, Event, NodeId, Pid, Process};

use super::configuration::Configuration;
use super::copy::Copying;
use super::message::{LocalMessage, Message, PeerMessage, Record, Timer, Version, Versioned};
use super::page::Page;
use super::{Datum, Mutant};

/// The process that stores registers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Storage<K, V> {
    pub(super) me: NodeId,
    /// The number of its disk.
    pub(super) disk: u64,
    /// Durable: the newest configuration that it knows. It accepts nothing under an older one.
    pub(super) configuration: Configuration,
    /// Durable: the configuration in which its disk was added, once the disk has copied everything. 0 if it never had to copy.
    copied_since: u64,
    /// Durable.
    registers: BTreeMap<K, Versioned<V>>,
    /// About how many bytes the registers take, and how many of them are deleted.
    weight: usize,
    deleted_len: usize,
    /// The versions that a write quorum has. A write quorum also has them in later configurations of the same size, see `copy`.
    confirmed: BTreeMap<K, Version>,
    pub(super) copying: Copying<K>,
    /// Its log has no space.
    is_full: bool,
    pub(super) mutant: Option<Mutant>,
}

impl<K: Datum, V: Datum> Storage<K, V> {
    /// The storage on the node `me`, with this disk. It begins with this configuration, unless its records have a newer one.
    #[must_use]
    pub fn new(me: NodeId, disk: u64, configuration: Configuration) -> Self {
        let (registers, copying) = (BTreeMap::new(), Copying::from(None));
        Self {
            me,
            disk,
            configuration,
            copied_since: 0,
            registers,
            weight: 0,
            deleted_len: 0,
            confirmed: BTreeMap::new(),
            copying,
            is_full: false,
            mutant: None,
        }
    }

    /// The node on which it runs.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.me
    }

    /// The value of a register here.
    #[must_use]
    pub fn held(&self, key: &K) -> Versioned<V> {
        self.registers.get(key).cloned().unwrap_or_default()
    }

    /// All registers that were ever written, in the order of their keys.
    pub fn registers(&self) -> impl Iterator<Item = (&K, &Versioned<V>)> {
        self.registers.iter()
    }

    /// About how many bytes all registers take here, including deleted ones.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// How many registers are deleted. Each of them keeps its key and its version.
    #[must_use]
    pub fn deleted_len(&self) -> usize {
        self.deleted_len
    }

    /// The newest configuration that it knows.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The configuration in which its disk was added; `None` if the disk has no place in the present one.
    pub(super) fn since(&self) -> Option<u64> {
        self.configuration.storages.get(&self.me).filter(|disk| disk.name == self.disk).map(|disk| disk.since)
    }

    /// Whether its disk has a place and has copied everything, so that the storage may answer.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.since().is_some_and(|since| since == 1 || since == self.copied_since)
    }

    /// Whether it answers a request under this configuration. If one side knows an older configuration than the other, it gets the newer
    /// one.
    fn answers(&self, from: Pid, number: u64, cx: &mut Context<'_, Self>) -> bool {
        if number != self.configuration.number && self.mutant != Some(Mutant::AcceptsOldConfigurations) {
            cx.send(from, PeerMessage::Configured(self.configuration.clone()).into());
            return false;
        }
        self.is_complete() || self.mutant == Some(Mutant::AnswersBeforeCopy)
    }

    fn on_configured(&mut self, from: Pid, configuration: Configuration, cx: &mut Context<'_, Self>) {
        match configuration.number.cmp(&self.configuration.number) {
            Ordering::Greater => {
                let since = self.since();
                let size =
                    |configuration: &Configuration| (configuration.storages.len(), configuration.quorums.write());
                if size(&configuration) != size(&self.configuration) {
                    self.confirmed.clear();
                }
                cx.append(self, Record::Configured(configuration));
                if self.since() != since {
                    self.copying = Copying::from(None);
                }
                self.ask_to_copy(cx);
            }
            Ordering::Equal => {}
            Ordering::Less => cx.send(from, PeerMessage::Configured(self.configuration.clone()).into()),
        }
    }

    /// The registers here from a key on: see [`PeerMessage::List`].
    fn page(&self, from: Option<&K>, until: Option<&K>, count_max: u64) -> Page<K, V> {
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        let registers = self.registers.range((from, Bound::Unbounded));
        let wanted = registers.take_while(|(key, _)| until.is_none_or(|until| *key < until));
        let shown = wanted.filter(|(_, held)| held.value.is_some() || self.mutant != Some(Mutant::HidesDeleted));
        Page::of(shown.map(|(key, held)| (key.clone(), held.clone())), count_max)
    }

    pub(super) fn store(&mut self, key: K, held: Versioned<V>, cx: &mut Context<'_, Self>) {
        let old = self.registers.get(&key).map(|old| old.version);
        let is_newer = old.is_none_or(|old| old < held.version) || self.mutant == Some(Mutant::GoesBack);
        if is_newer {
            cx.append(self, Record::Holds { key, held });
        }
    }

    /// Whether the storage knows that a write quorum has this version.
    fn is_confirmed(&self, key: &K, version: Version) -> bool {
        self.confirmed.get(key) == Some(&version)
    }

    /// A write quorum has these versions.
    fn on_confirmed(&mut self, versions: Vec<(K, Version)>) {
        for (key, version) in versions {
            // A clone of the key in `registers`, since the one in the message may keep the memory of a large message.
            if let Some((key, held)) = self.registers.get_key_value(&key)
                && held.version == version
            {
                self.confirmed.insert(key.clone(), version);
            }
        }
    }

    /// Answers a request under the present configuration.
    fn on_request(&mut self, from: Pid, message: PeerMessage<K, V>, cx: &mut Context<'_, Self>) {
        let answer = match message {
            PeerMessage::Query { round, key, .. } => {
                let held = self.held(&key);
                PeerMessage::QueryReply { round, is_confirmed: self.is_confirmed(&key, held.version), held }
            }
            PeerMessage::List { round, from, until, count_max, .. } => {
                let page = self.page(Some(&from), until.as_ref(), count_max);
                let is_confirmed = page.registers.iter().all(|(key, held)| self.is_confirmed(key, held.version));
                PeerMessage::ListReply { round, page, is_confirmed }
            }
            PeerMessage::Confirmed { versions, .. } => return self.on_confirmed(versions),
            // Without space, this is treated like a lost message: the client sends it again, and other storages may have space.
            PeerMessage::Store { registers, .. }
                if self.is_full && registers.iter().any(|(_, held)| held.value.is_some()) =>
            {
                return;
            }
            PeerMessage::Store { round, registers, .. } => {
                let is_confirmed = registers.iter().all(|(key, held)| self.is_confirmed(key, held.version));
                for (key, held) in registers {
                    self.store(key, held, cx);
                }
                PeerMessage::Stored { round, is_confirmed }
            }
            PeerMessage::Copy { since, at, .. } => {
                let page = self.page(at.as_ref(), None, u64::MAX);
                PeerMessage::CopyReply { since, at, page }
            }
            _ => return,
        };
        cx.send(from, answer.into());
    }
}

impl<K: Datum, V: Datum> Process for Storage<K, V> {
    type Message = Message<K, V>;
    type Timer = Timer;
    type Record = Record<K, V>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start | Event::Alarm(Timer::Retry) => self.ask_to_copy(cx),
            Event::Message { from, message: Message::Peer(PeerMessage::Configured(configuration)) } => {
                self.on_configured(from, configuration, cx);
            }
            Event::Message { message: Message::Local(LocalMessage::HasSpace(has_space)), .. } => {
                self.is_full = !has_space
            }
            Event::Message { message: Message::Peer(PeerMessage::CopyReply { .. }), .. } if self.is_full => {} // the storage asks again
            Event::Message { from, message: Message::Peer(PeerMessage::CopyReply { since, at, page }) } => {
                self.on_copy_reply(from.node, since, &at, page, cx);
            }
            Event::Message { message: Message::Local(_), .. } => {} // for a client
            Event::Message { from, message: Message::Peer(message) } => {
                let is_answered = message.configuration().is_some_and(|number| self.answers(from, number, cx));
                if is_answered {
                    self.on_request(from, message, cx);
                }
            }
        }
    }

    fn replay(&mut self, record: Record<K, V>) {
        match record {
            Record::Holds { key, held } => {
                let weight = |held: &Versioned<V>| {
                    key.weight() + size_of::<Version>() + held.value.as_ref().map_or(0, V::weight)
                };
                self.weight += weight(&held);
                self.deleted_len += usize::from(held.value.is_none());
                if let Some(before) = self.registers.get(&key) {
                    self.weight -= weight(before);
                    self.deleted_len -= usize::from(before.value.is_none());
                }
                self.registers.insert(key, held);
            }
            Record::Configured(configuration) if configuration.number > self.configuration.number => {
                self.configuration = configuration;
            }
            Record::Copied { since } => self.copied_since = since,
            Record::Configured(_) | Record::Epoch(_) => {} // older than the one at the start; a client's
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<K, V>> {
        let configured = [Record::Configured(self.configuration.clone())];
        let copied = (self.copied_since > 0).then_some(Record::Copied { since: self.copied_since });
        let held = self.registers.iter().map(|(key, held)| Record::Holds { key: key.clone(), held: held.clone() });
        configured.into_iter().chain(copied).chain(held)
    }
}
