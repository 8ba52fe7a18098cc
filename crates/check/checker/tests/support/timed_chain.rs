//! A chain under a steady load, on links that keep the order of messages as TCP does. It counts what each node receives, which the
//! simulator cannot do exactly, because its messages overtake each other. The test plays the swami.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::models::chain_moves::DECIDER;
use quorate_checker::models::{Append, Lists};
use quorate_model::{AlarmChange, Choose, Context, Event, Instant, LEVEL_MAX, NodeId, Outbox, Pid, Process};
use quorate_protocols::chain::{
    Change, Configuration, Entry, LocalMessage, Message, Mutant, Node, NodeOptions, OperationId, PeerMessage, Record,
    Timer, membership,
};

const MILLISECOND: Duration = Duration::from_millis(1);

/// One node with its disk.
pub struct Host {
    pub node: Node<Lists>,
    /// How long a message to or from this node takes.
    pub delay: Duration,
    /// How long a sync takes.
    pub sync: Duration,
    /// How many entries and pages have arrived.
    pub entry_count: usize,
    pub page_count: usize,
    /// Every so many messages with entries or a page, one to this node is lost.
    pub loses_every: Option<usize>,
    sent_count: usize,
    begun: Node<Lists>,
    outbox: Outbox<Node<Lists>>,
    disk: Vec<Record<Lists>>,
    /// When the running sync ends, and how many records it covers.
    syncing: Option<(Instant, usize)>,
    alarms: BTreeMap<Timer, Instant>,
}

pub struct TimedChain {
    pub configuration: Configuration,
    /// How many commands the head gets each millisecond.
    pub load: u64,
    /// Whether the tail has said that the joiner may be admitted.
    pub caught_up: bool,
    hosts: Vec<Host>,
    now: Instant,
    command_count: u64,
    /// By time of arrival and number: sender, receiver and message.
    in_flight: BTreeMap<(Instant, u64), (Pid, u32, Message<Lists>)>,
    message_count: u64,
}

struct First;

impl Choose for First {
    fn choose(&mut self, _: usize) -> usize {
        0
    }
}

impl TimedChain {
    /// Starts a chain of the nodes from 1 to `count`, each with its `machine`.
    pub fn new(count: u32, options: &NodeOptions, mutant: Option<Mutant>, machine: fn(u32) -> Lists) -> Self {
        let configuration = Configuration::new(1, (1..=count).map(NodeId).collect());
        let host = |number| {
            let node = Node::new(NodeId(number), configuration.clone(), options.clone(), machine(number));
            let node = mutant.into_iter().fold(node.configured_by(vec![DECIDER]).at_level(LEVEL_MAX), Node::breaking);
            Host {
                begun: node.clone(),
                node,
                delay: Duration::ZERO,
                sync: Duration::ZERO,
                entry_count: 0,
                page_count: 0,
                loses_every: None,
                sent_count: 0,
                outbox: Outbox::new(),
                disk: Vec::new(),
                syncing: None,
                alarms: BTreeMap::new(),
            }
        };
        let mut chain = Self {
            hosts: (1..=count).map(host).collect(),
            configuration,
            load: 0,
            caught_up: false,
            now: Instant(0),
            command_count: 0,
            in_flight: BTreeMap::new(),
            message_count: 0,
        };
        for number in 1..=count {
            chain.step(number, Event::Start);
        }
        chain.run(10);
        chain
    }

    pub fn host(&mut self, number: u32) -> &mut Host {
        &mut self.hosts[number as usize - 1]
    }

    /// The node crashes and starts again from its disk.
    pub fn restart(&mut self, number: u32) {
        let disk = self.host(number).disk.clone();
        self.restart_from(number, disk);
    }

    /// The node starts again from these records.
    pub fn restart_from(&mut self, number: u32, disk: Vec<Record<Lists>>) {
        let host = self.host(number);
        (host.node, host.outbox, host.syncing) = (host.begun.clone(), Outbox::new(), None);
        host.alarms.clear();
        for record in &disk {
            host.node.replay(record.clone());
        }
        host.disk = disk;
        self.step(number, Event::Start);
    }

    /// Tells all nodes of a change at once, and counts from 0 what they receive.
    pub fn change(&mut self, change: fn(NodeId) -> Change, node: u32) {
        self.configuration = self.configuration.after(change(NodeId(node))).expect("the change is allowed");
        self.caught_up = false;
        for number in 1..=self.hosts.len() as u32 {
            let host = self.host(number);
            (host.entry_count, host.page_count) = (0, 0);
            let message = PeerMessage::Membership(membership::Message::Configure(self.configuration.clone())).into();
            self.step(number, Event::Message { from: DECIDER, message });
        }
    }

    /// Gives the head `count` commands at once.
    pub fn propose(&mut self, count: u64) {
        let head = self.configuration.head();
        for _ in 0..count {
            self.command_count += 1;
            let number = self.command_count;
            let command = Append { key: number as u32, item: 0 };
            let entry = Entry { operation: OperationId { owner: head, epoch: 1, number }, done_below: number, command };
            self.tell(head.0, LocalMessage::Order(entry).into());
        }
    }

    /// Gives node `number` a message of its host.
    pub fn tell(&mut self, number: u32, message: Message<Lists>) {
        self.step(number, Event::Message { from: Pid::client(number, 0), message });
    }

    /// Writes `count` commands, and lets the chain come to rest.
    pub fn write(&mut self, count: u64) {
        self.run(50);
        self.propose(count);
        self.run(50);
    }

    /// Runs until the joiner may be admitted. Returns whether that takes at most `ms_max`.
    pub fn catches_up(&mut self, ms_max: u64) -> bool {
        (0..ms_max).any(|_| {
            self.run(1);
            self.caught_up
        })
    }

    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now = self.now + MILLISECOND;
            self.propose(self.load);
            while let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= self.now) {
                let (from, to, message) = first.remove();
                self.deliver(from, to, message);
            }
            for number in 1..=self.hosts.len() as u32 {
                self.ring(number);
                self.sync(number);
            }
        }
    }

    fn deliver(&mut self, from: Pid, to: u32, message: Message<Lists>) {
        let (entry_count, page_count) = match &message {
            Message::Peer(PeerMessage::Forward { entries, .. }) => (entries.len(), 0),
            Message::Peer(PeerMessage::Page { .. }) => (0, 1),
            _ => return self.step(to, Event::Message { from, message }),
        };
        let host = self.host(to);
        host.sent_count += 1;
        if host.loses_every.is_none_or(|every| !host.sent_count.is_multiple_of(every)) {
            host.entry_count += entry_count;
            host.page_count += page_count;
            self.step(to, Event::Message { from, message });
        }
    }

    fn ring(&mut self, number: u32) {
        let now = self.now;
        while let Some((&timer, _)) = self.host(number).alarms.iter().find(|(_, due)| **due <= now) {
            self.host(number).alarms.remove(&timer);
            self.step(number, Event::Alarm(timer));
        }
    }

    fn sync(&mut self, number: u32) {
        let now = self.now;
        let host = self.host(number);
        let unsynced_count = host.outbox.unsynced().count();
        if host.syncing.is_none() && unsynced_count > 0 {
            host.syncing = Some((now + host.sync, unsynced_count));
        }
        if let Some((_, count)) = host.syncing.take_if(|(ends, _)| *ends <= now) {
            host.disk.extend(host.outbox.unsynced().take(count).cloned());
            host.outbox.synced(count);
            self.release(number);
        }
    }

    fn step(&mut self, number: u32, event: Event<Node<Lists>>) {
        let now = self.now;
        let Host { node, outbox, alarms, .. } = self.host(number);
        node.on(event, &mut Context::new(Pid::chain(number, 0), now, outbox, &mut First));
        while let Some(change) = outbox.alarm_change() {
            match change {
                AlarmChange::Set(timer, after) => alarms.insert(timer, now + after.start),
                AlarmChange::Stop(timer) => alarms.remove(&timer),
            };
        }
        self.release(number);
    }

    fn release(&mut self, number: u32) {
        while let Some((to, message)) = self.host(number).outbox.release() {
            match message {
                Message::Peer(PeerMessage::Membership(membership::Message::ActsOn {
                    prefix_len, caught_up, ..
                })) => {
                    self.caught_up |= caught_up && prefix_len == self.configuration.prefix_len();
                }
                Message::Peer(_) if to != DECIDER && to == Pid::chain(to.node.0, 0) => {
                    let delay = self.host(number).delay.max(self.host(to.node.0).delay);
                    self.message_count += 1;
                    let letter = (Pid::chain(number, 0), to.node.0, message);
                    self.in_flight.insert((self.now + delay, self.message_count), letter);
                }
                _ => {} // for a client
            }
        }
    }
}
