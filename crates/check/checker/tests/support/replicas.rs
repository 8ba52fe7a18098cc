//! Replicas of the gossip store in one thread. Disks and links take no time, and alarms ring only when a test rings them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_model::{AlarmChange, Choose, Context, Event, Instant, NodeId, Outbox, Pid, Process, Service, Wire};
use quorate_protocols::gossip::push_pull::{self, Record, ReplicaOptions, Request, Stamp, Timer};

pub type LocalMessage = push_pull::LocalMessage<Bytes, Bytes>;
pub type PeerMessage = push_pull::PeerMessage<Bytes, Bytes>;
pub type Message = push_pull::Message<Bytes, Bytes>;
pub type Replica = push_pull::Replica<Bytes, Bytes>;

/// The process to which replicas report the entries that they accept.
pub const OBSERVER: Pid = Pid::outside(0, 1);
const ASKER: Pid = Pid::outside(0, 0);

struct First;

impl Choose for First {
    fn choose(&mut self, _: usize) -> usize {
        0
    }
}

pub struct Seat {
    pid: Pid,
    pub replica: Replica,
    outbox: Outbox<Replica>,
    pushes: bool,
}

/// What happened.
#[derive(Default)]
pub struct Seen {
    /// Messages between nodes as they are on the wire, without frame headers.
    pub messages: Vec<Bytes>,
    pub records: Vec<Record<Bytes, Bytes>>,
    /// Messages to clients and to the observer, each with its sender.
    pub told: Vec<(NodeId, Message)>,
}

pub struct Replicas {
    pub seats: Vec<Seat>,
    pub now: Instant,
    pub seen: Seen,
    under_way: VecDeque<(Pid, Pid, Message)>,
}

impl Replicas {
    /// Starts replicas on nodes 1 to `count`, with their wall clocks at `wall_ms`.
    pub fn new(count: u32, wall_ms: u64, alter: impl Fn(ReplicaOptions) -> ReplicaOptions) -> Self {
        let options = alter(ReplicaOptions::new((1..=count).map(NodeId).collect()));
        let seat = |node| Seat {
            pid: Pid::storage(node, 0),
            replica: Replica::new(NodeId(node), options.clone()).observed_by(OBSERVER).with_epoch_min(wall_ms),
            outbox: Outbox::new(),
            pushes: false,
        };
        let seats = (1..=count).map(seat).collect();
        let mut replicas = Self { seats, now: Instant::default(), seen: Seen::default(), under_way: VecDeque::new() };
        for node in 1..=count {
            replicas.step(node, Event::Start);
            replicas.tell(node, LocalMessage::WallClock { wall_ms }.into());
        }
        replicas.run();
        replicas.seen = Seen::default();
        replicas
    }

    pub fn replica(&self, node: u32) -> &Replica {
        &self.seats[node as usize - 1].replica
    }

    /// Replaces the replica of `node`, as a restart would, and starts the new one.
    pub fn replace(&mut self, node: u32, replica: Replica) {
        self.seats[node as usize - 1].replica = replica;
        self.step(node, Event::Start);
    }

    pub fn step(&mut self, node: u32, event: Event<Replica>) {
        let seat = &mut self.seats[node as usize - 1];
        let mut first = First;
        seat.replica.on(event, &mut Context::new(seat.pid, self.now, &mut seat.outbox, &mut first));
        let mut count = 0;
        while let Some(record) = seat.outbox.take_record() {
            self.seen.records.push(record.clone());
            count += 1;
        }
        seat.outbox.synced(count);
        while let Some(change) = seat.outbox.alarm_change() {
            seat.pushes |= matches!(change, AlarmChange::Set(Timer::Push, _));
        }
        while let Some((to, message)) = seat.outbox.release() {
            if to.service == Service::Outside {
                self.seen.told.push((seat.pid.node, message));
            } else {
                self.seen.messages.push(message.to_bytes());
                self.under_way.push_back((seat.pid, to, message));
            }
        }
    }

    pub fn tell(&mut self, node: u32, message: Message) {
        self.step(node, Event::Message { from: ASKER, message });
    }

    /// Writes at a node, and returns the write's stamp. No message is delivered yet.
    pub fn write(&mut self, node: u32, wall_ms: u64, key: &str, value: Option<&str>) -> Stamp {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let request = Request::Write(bytes(key), value.map(bytes));
        self.tell(node, LocalMessage::Ask { token: 1, wall_ms, request }.into());
        match self.seen.told.last() {
            Some((_, Message::Local(LocalMessage::Answered { stamp, .. }))) => *stamp,
            other => panic!("a write is answered at once: {other:?}"),
        }
    }

    /// Delivers all messages in flight, and all messages that they cause.
    pub fn run(&mut self) {
        loop {
            while let Some((from, to, message)) = self.under_way.pop_front() {
                self.step(to.node.0, Event::Message { from, message });
            }
            let Some(at) = self.seats.iter().position(|seat| seat.pushes) else { return };
            self.seats[at].pushes = false;
            self.step(at as u32 + 1, Event::Alarm(Timer::Push));
        }
    }

    /// Drops all messages in flight.
    pub fn lose(&mut self) {
        self.under_way.clear();
        for seat in &mut self.seats {
            seat.pushes = false;
        }
    }

    /// Lets `node` offer what it holds to the first of the others.
    pub fn compare(&mut self, node: u32) {
        self.step(node, Event::Alarm(Timer::Compare));
        self.run();
    }

    pub fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
    }
}
