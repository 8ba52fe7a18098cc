//! The host of a process that sends datagrams. It runs the process with a real socket, real time, and a small file for its records.
//!
//! | event or effect | what the host does |
//! |-----------------|--------------------|
//! | a message from a process of the same kind on another node | steps the process |
//! | an alarm that is due | steps the process |
//! | a record | writes it to the file ([`RecordFile`]), before any message that depends on it leaves |
//! | a message to another node | sends it, or drops it: the model allows loss |
//! | a message to the outside of this node | keeps it for [`DatagramHost::take_output`] |
//!
//! Each turn receives a bounded number of datagrams before it handles alarms, so a flood of datagrams cannot delay a probe for long. Errors
//! of the socket are counted, and the next turns try again.
//!
//! If a record cannot be written, the host logs a warning and the process continues: a full disk must not make a healthy node look dead. A
//! process that needs more must have a lower bound for its records that does not depend on this disk. A gossip member uses the wall clock
//! as the lower bound of its epoch ([`crate::clock::wall_ms`]).
//!
//! Processes that need a log and links run in the other host ([`crate::host`]).

use std::collections::VecDeque;
use std::time::Duration;

use quorate_model::{Context, Event, Instant, NodeId, Outbox, Pid, Process, Service, Wire};

use super::record_file::RecordFile;
use super::{Datagrams, count};
use crate::clock;
use crate::host::{Alarms, RandomSource, SLEEP_MAX};

/// The pause after an error of the socket, before the next attempt to receive.
const SOCKET_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The most alarms that one turn handles.
const ALARMS_LEN_MAX: usize = 256;

/// See the module.
pub struct DatagramHost<P: Process> {
    me: Pid,
    process: P,
    outbox: Outbox<P>,
    alarms: Alarms<P::Timer>,
    random: RandomSource,
    datagrams: Datagrams<P::Message>,
    records: RecordFile,
    inbox: Vec<(NodeId, P::Message)>,
    outputs: VecDeque<P::Message>,
    now: Instant,
    /// No attempt to receive before this time.
    receive_after: Instant,
}

impl<P> DatagramHost<P>
where
    P: Process,
    P::Message: Wire,
    P::Record: Wire,
{
    /// Starts `process` as `me`. The process must have replayed `records` before.
    pub fn start(me: Pid, process: P, records: RecordFile, datagrams: Datagrams<P::Message>) -> Self {
        let mut host = Self {
            me,
            process,
            outbox: Outbox::new(),
            alarms: Alarms::new(),
            random: RandomSource::new(),
            datagrams,
            records,
            inbox: Vec::new(),
            outputs: VecDeque::new(),
            now: clock::now(),
            receive_after: Instant::default(),
        };
        host.step(Event::Start);
        host
    }

    /// The process.
    #[must_use]
    pub fn process(&self) -> &P {
        &self.process
    }

    /// The socket, to change addresses or keys.
    pub fn datagrams_mut(&mut self) -> &mut Datagrams<P::Message> {
        &mut self.datagrams
    }

    /// The pid that stands for the code that runs this host.
    fn outside(&self) -> Pid {
        Pid::outside(self.me.node.0, 0)
    }

    /// Delivers a message to the process, from the outside of this node.
    pub fn tell(&mut self, message: P::Message) {
        self.now = self.now.max(clock::now());
        self.step(Event::Message { from: self.outside(), message });
    }

    /// The next message from the process to the outside of this node. Call this after each turn until it returns `None`.
    pub fn take_output(&mut self) -> Option<P::Message> {
        self.outputs.pop_front()
    }

    /// Waits for datagrams or an alarm, and steps the process with them. Returns the senders of the messages. The future may be dropped
    /// while it waits.
    pub async fn turn(&mut self) -> Vec<NodeId> {
        let now = clock::now();
        let pause = self.alarms.next_deadline().map_or(SLEEP_MAX, |at| at.since(now).min(SLEEP_MAX));
        let may_receive = now >= self.receive_after;
        let pause = if may_receive { pause } else { pause.min(SOCKET_RETRY_PAUSE) };
        tokio::select! {
            received = self.datagrams.receive_some(&mut self.inbox), if may_receive => {
                if received.is_err() {
                    count(&self.datagrams.metrics.failed_kernel);
                    self.receive_after = now + SOCKET_RETRY_PAUSE;
                }
            }
            () = tokio::time::sleep(pause) => {}
        }
        self.now = self.now.max(clock::now());
        let mut senders = Vec::with_capacity(self.inbox.len());
        for (from, message) in std::mem::take(&mut self.inbox) {
            senders.push(from);
            self.step(Event::Message { from: Pid { node: from, ..self.me }, message });
        }
        for _ in 0..ALARMS_LEN_MAX {
            let Some((_, timer, _)) = self.alarms.due(self.now) else { break };
            self.step(Event::Alarm(timer));
        }
        senders
    }

    fn step(&mut self, event: Event<P>) {
        self.process.on(event, &mut Context::new(self.me, self.now, &mut self.outbox, &mut self.random));
        while let Some(change) = self.outbox.alarm_change() {
            self.alarms.change(0, change, self.now, &mut self.random);
        }
        self.write_records();
        while let Some((to, message)) = self.outbox.release() {
            if to == self.outside() {
                self.outputs.push_back(message);
            } else if to.service != Service::Outside {
                self.datagrams.send(to.node, &message);
            }
        }
    }

    fn write_records(&mut self) {
        let mut record_count = 0;
        while self.outbox.take_record().is_some() {
            record_count += 1;
        }
        if record_count == 0 {
            return;
        }
        if let Err(error) = self.records.write(self.process.compact()) {
            tracing::warn!(%error, "cannot write what {} must remember; it goes on without", self.me);
        }
        self.outbox.synced(record_count);
    }
}
