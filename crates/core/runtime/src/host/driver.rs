//! The driver: it steps processes, and delivers their messages when the records that these depend on are durable. It has no thread, socket
//! or clock; [`super::Host`] has those.
//!
//! | event or effect | what the driver does |
//! |-----------------|----------------------|
//! | a message to a process of this node arrives, or an alarm is due | steps the process |
//! | a process appends a record | appends it to the log; the outbox holds messages that depend on it until the log has synced it |
//! | a message to a process of this node | puts it into the local queue, which is bounded |
//! | a message to [`Service::Outside`] of this node | keeps it for the adapter |
//! | a message to another node, or to another host of this one | hands it to the links |

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model::label::{Label, Labelled};
use quorate_model::{
    Context, DecodeError, Event, Instant, NodeId, Outbox, Pid, Process, Reader, Service, Wire, Writer,
};

use super::adapter::Busy;
use super::alarms::Alarms;
use super::random::RandomSource;
use crate::buffer::Trim as _;
use crate::flight::{FlightRecorder, Kind};
use crate::net::{Inbound, Net};
use crate::recorder::{self, What};
use crate::wal::{Disk, Identity, OpenError, Options, Recovered, Wal, WalError};

/// The most messages between processes of one node that may wait.
pub const LOCAL_LEN_MAX: usize = 64 << 10;

/// The most bytes of records that may wait for the disk before the host stops taking bulk messages and requests. At half of it, new work is
/// refused.
pub const BACKLOG_BYTES_MAX: u64 = 64 << 20;

/// Why the processes of a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log did not open.
    #[error(transparent)]
    Wal(#[from] OpenError),
    /// The log has records of a process that is not configured. Nothing has changed. Configure the process again.
    #[error("the log has records of {0}, which this node is not configured to run: configure it again")]
    UnknownProcess(Pid),
    /// The log has an intact record that this build cannot read. Nothing has changed. Run a newer build.
    #[error("a record of {pid} cannot be read: {error}. Run the build that wrote it, or a newer one")]
    UnknownRecord {
        /// The process that the record belongs to.
        pid: Pid,
        /// Why the record cannot be read.
        error: DecodeError,
    },
    /// The log has records of a stream that stands for no process: it was not written by a host.
    #[error("the log has records of stream {0}, which is no process")]
    UnknownStream(u64),
    /// Two processes have the same pid.
    #[error("{0} is configured twice")]
    Twice(Pid),
    /// A process has the pid of another node.
    #[error("{0} belongs to another node")]
    OtherNode(Pid),
}

/// The processes of one node and their log.
pub struct Driver<P: Process> {
    node: NodeId,
    /// Ordered by pid.
    slots: Vec<Slot<P>>,
    wal: Wal,
    /// For each record that is appended and not durable, oldest first: the slot of its process. The first record has the sequence number
    /// `durable` + 1.
    appended: VecDeque<usize>,
    durable: u64,
    /// The sequence number of the last record that was handed to the log's thread.
    submitted: u64,
    local: VecDeque<Envelope<P>>,
    /// Messages to the outside of this node.
    pub(super) outputs: VecDeque<Envelope<P>>,
    alarms: Alarms<P::Timer>,
    random: RandomSource,
    now: Instant,
    failed: Option<WalError>,
    /// Whether the last base waits for its cut.
    pub(super) is_ahead: bool,
    /// The size of the largest record that this batch has appended.
    pub(super) largest_record_bytes: usize,
    pub(super) flight: FlightRecorder,
}

struct Slot<P: Process> {
    pid: Pid,
    stream: u64,
    process: P,
    /// How far the process's own storage must be durable before the last base may replace the records before it.
    needs_stored: u64,
    outbox: Outbox<P>,
}

/// A message between two processes of this node, or to its outside.
pub(super) struct Envelope<P: Process> {
    pub(super) from: Pid,
    pub(super) to: Pid,
    pub(super) message: P::Message,
}

impl<P: Process> Driver<P>
where
    P::Message: Wire + Labelled + Send + 'static,
    P::Timer: Labelled,
    P::Record: Wire + Send + 'static,
{
    /// Opens the log and lets each process replay its records. The log's thread calls `notify` when more records are durable.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(
        disk: Arc<dyn Disk>,
        identity: &Identity,
        options: Options,
        processes: Vec<(Pid, P)>,
        notify: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Self, Recovered), StartError> {
        let mut slots: Vec<Slot<P>> = Vec::with_capacity(processes.len());
        for (pid, process) in processes {
            if pid.node != identity.node {
                return Err(StartError::OtherNode(pid));
            }
            slots.push(Slot { pid, stream: stream_of(pid), process, needs_stored: 0, outbox: Outbox::new() });
        }
        slots.sort_by_key(|slot| slot.pid);
        if let Some(pair) = slots.windows(2).find(|pair| pair[0].pid == pair[1].pid) {
            return Err(StartError::Twice(pair[0].pid));
        }
        let mut first_error = None;
        let mut replay = |stream: u64, payload: Bytes| -> Result<(), StartError> {
            let pid = pid_of(identity.node, stream).ok_or(StartError::UnknownStream(stream))?;
            let index = slots.binary_search_by_key(&pid, |slot| slot.pid);
            let index = index.map_err(|_| StartError::UnknownProcess(pid))?;
            let record = P::Record::from_bytes(payload).map_err(|error| StartError::UnknownRecord { pid, error })?;
            slots[index].process.replay(record);
            Ok(())
        };
        let replay_or_note = |stream, payload| {
            if first_error.is_none() {
                first_error = replay(stream, payload).err();
            }
        };
        let (wal, recovered) = Wal::open(disk, identity, options, replay_or_note, notify)?;
        if let Some(error) = first_error {
            return Err(error);
        }
        let driver = Self {
            node: identity.node,
            slots,
            durable: wal.next_sequence() - 1,
            submitted: wal.next_sequence() - 1,
            wal,
            appended: VecDeque::new(),
            local: VecDeque::new(),
            outputs: VecDeque::new(),
            alarms: Alarms::new(),
            random: RandomSource::new(),
            now: Instant::default(),
            failed: None,
            is_ahead: false,
            largest_record_bytes: 0,
            flight: FlightRecorder::default(),
        };
        Ok((driver, recovered))
    }

    /// Starts all processes, within the first batch.
    pub fn start(&mut self, links: &mut Net<P::Message>) {
        for index in 0..self.slots.len() {
            self.step(index, Event::Start, links);
        }
    }

    /// Begins a batch, whose events all happen at `now`.
    pub fn begin_batch(&mut self, now: Instant) {
        (self.now, self.largest_record_bytes) = (self.now.max(now), 0);
    }

    /// Delivers a message that has come from another host.
    pub fn receive(&mut self, inbound: Inbound<P::Message>, links: &mut Net<P::Message>) {
        let Inbound { from, to, message, sent, .. } = inbound;
        if recorder::is_on() {
            recorder::record(What::receive(from, sent), message.label());
        }
        self.deliver(from, to, message, links);
    }

    /// Delivers a message to a process of this node, or keeps it for the adapter if it goes to the outside. Drops a message to a process
    /// that this host does not run.
    pub fn deliver(&mut self, from: Pid, to: Pid, message: P::Message, links: &mut Net<P::Message>) {
        if to.service == Service::Outside {
            self.outputs.push_back(Envelope { from, to, message });
            return;
        }
        if let Some(index) = self.slot_of(to) {
            let sender = u64::from(from.node.0) << 32 | u64::from(from.shard);
            self.flight.record(self.now, Kind::Step, self.slots[index].stream, sender);
            self.step(index, Event::Message { from, message }, links);
        }
    }

    /// Delivers messages that processes of this node have sent to each other, at most `count_max`. Returns whether some are left.
    pub fn deliver_local(&mut self, count_max: usize, links: &mut Net<P::Message>) -> bool {
        for _ in 0..count_max {
            let Some(Envelope { from, to, message }) = self.local.pop_front() else {
                return false;
            };
            self.deliver(from, to, message, links);
        }
        !self.local.is_empty()
    }

    /// Delivers alarms that are due, at most `count_max`. Returns whether some are left.
    pub fn deliver_alarms(&mut self, count_max: usize, links: &mut Net<P::Message>) -> bool {
        for _ in 0..count_max {
            let Some((index, timer, deadline)) = self.alarms.due(self.now) else {
                return false;
            };
            let late_ns = self.now.since(deadline).as_nanos() as u64;
            self.flight.record(self.now, Kind::Alarm, self.slots[index].stream, late_ns);
            if recorder::is_on() {
                recorder::record(What::Alarm, timer.label());
            }
            self.step(index, Event::Alarm(timer), links);
        }
        true
    }

    /// The time at which the next alarm is due.
    pub fn next_alarm(&mut self) -> Option<Instant> {
        self.alarms.next_deadline()
    }

    /// Sends the messages whose records have become durable since the last call.
    ///
    /// # Errors
    /// If the log has failed: the node must end.
    ///
    /// # Panics
    /// If the log calls a record durable that was never appended, or takes back that a record is durable.
    pub fn release_durable(&mut self, links: &mut Net<P::Message>) -> Result<(), WalError> {
        let durable = self.wal.durable()?;
        let appended = self.durable + self.appended.len() as u64;
        assert!(
            (self.durable..=appended).contains(&durable),
            "the log says that it is durable up to record {durable}, but records {} to {appended} were waiting for that",
            self.durable + 1
        );
        if durable > self.durable {
            self.flight.record(self.now, Kind::Durable, durable, durable - self.durable);
            if recorder::is_on() {
                recorder::record(What::Sync(self.durable + 1, durable), Label::new("Sync"));
            }
        }
        while self.durable < durable {
            let index = self.appended.pop_front().expect("the records up to `durable` are in `appended`");
            self.durable += 1;
            // Record by record, in the order of the log, because the outbox expects its oldest record first.
            self.slots[index].outbox.synced(1);
            self.release(index, links);
        }
        Ok(())
    }

    /// Hands the appended records to the log's thread.
    ///
    /// # Errors
    /// If the log has failed: the node must end.
    pub fn submit(&mut self) -> Result<(), WalError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let last = self.wal.next_sequence() - 1;
        if last > self.submitted && recorder::is_on() {
            recorder::record(What::Write(self.submitted + 1, last), Label::new("Write"));
        }
        self.submitted = last;
        self.wal.submit()?;
        self.flight.record(self.now, Kind::Submit, last, self.wal.backlog_bytes());
        Ok(())
    }

    pub(super) fn trim(&mut self) {
        self.appended.trim();
        self.local.trim();
        self.outputs.trim();
        self.wal.trim();
    }

    /// Replaces the log by the shortest one for the same state. Returns whether that starts; see [`Wal::compact`].
    ///
    /// # Errors
    /// If the log has failed: the node must end.
    pub fn compact(&mut self) -> Result<bool, WalError> {
        if self.wal.is_compacting() || self.wal.is_short_of_space() {
            return Ok(false); // the log would say the same, but only after the records were collected
        }
        // These records share their content with the processes. The log's thread encodes them.
        let records = self.slots.iter().flat_map(|slot| slot.process.compact().map(|record| (slot.stream, record)));
        let records: Vec<_> = records.collect();
        let began = self.wal.compact(records.into_iter().map(|(stream, record)| (stream, record.to_bytes())))?;
        if began {
            self.is_ahead = false;
            self.record_base();
        }
        Ok(began)
    }

    /// See [`super::AdapterContext::compact_ahead`].
    pub(super) fn compact_ahead(&mut self) {
        if self.is_ahead || self.wal.is_compacting() {
            return;
        }
        let mut records = Vec::new();
        for slot in &mut self.slots {
            let (needs_stored, own) = slot.process.compact_ahead();
            slot.needs_stored = needs_stored;
            records.extend(own.into_iter().map(|record| (slot.stream, record)));
        }
        // `submit` reports a log that has failed.
        if self
            .wal
            .compact_ahead(records.into_iter().map(|(stream, record)| (stream, record.to_bytes())))
            .unwrap_or(false)
        {
            self.is_ahead = true;
            self.record_base();
        }
    }

    fn record_base(&mut self) {
        self.flight.record(self.now, Kind::Compact, self.wal.next_sequence() - 1, self.wal.bytes());
    }

    /// Lets the last base replace the records before it, if the storage of all processes has caught up with it.
    pub(super) fn cut_if_stored(&mut self) {
        if self.slots.iter().all(|slot| slot.process.stored() >= slot.needs_stored) && self.wal.cut() {
            self.is_ahead = false;
        }
    }

    /// Sends a message, through the local queue if this host runs the receiver, else through the links.
    ///
    /// # Errors
    /// If the local queue is full. The message is dropped then.
    pub fn push(&mut self, from: Pid, to: Pid, message: P::Message, links: &mut Net<P::Message>) -> Result<(), Busy> {
        if to.node != self.node {
            Self::send(from, to, &message, links);
        } else if to.service == Service::Outside {
            self.outputs.push_back(Envelope { from, to, message });
        } else if self.slot_of(to).is_none() {
            Self::send(from, to, &message, links);
        } else if self.local.len() < LOCAL_LEN_MAX {
            self.local.push_back(Envelope { from, to, message });
        } else {
            self.flight.record(self.now, Kind::Drop, stream_of(to), to.node.0.into());
            return Err(Busy);
        }
        Ok(())
    }

    fn send(from: Pid, to: Pid, message: &P::Message, links: &mut Net<P::Message>) {
        let stamp = links.next_stamp();
        // First the record: another loop of this node may take the message at once, and the recording may end with that step.
        if recorder::is_on() {
            recorder::record(What::send(from, to, stamp), message.label());
        }
        links.send_stamped(from, to, message, stamp);
    }

    /// The process `pid`, if this node runs it.
    #[must_use]
    pub fn process(&self, pid: Pid) -> Option<&P> {
        Some(&self.slots[self.slot_of(pid)?].process)
    }

    fn slot_of(&self, pid: Pid) -> Option<usize> {
        self.slots.binary_search_by_key(&pid, |slot| slot.pid).ok()
    }

    /// The log.
    #[must_use]
    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    /// Whether new work should be refused (backpressure).
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.wal.is_full() || self.wal.backlog_bytes() > BACKLOG_BYTES_MAX / 2 || self.local.len() > LOCAL_LEN_MAX / 2
    }

    /// Whether so many bytes wait for the disk that the host should take no bulk messages and requests until some of them are durable.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.wal.backlog_bytes() > BACKLOG_BYTES_MAX
    }

    /// Writes and syncs the appended records, and closes the log.
    ///
    /// # Errors
    /// If the log has failed.
    pub fn close(self) -> Result<(), WalError> {
        self.wal.close()
    }

    fn step(&mut self, index: usize, event: Event<P>, links: &mut Net<P::Message>) {
        let slot = &mut self.slots[index];
        slot.process.on(event, &mut Context::new(slot.pid, self.now, &mut slot.outbox, &mut self.random));
        while let Some(change) = slot.outbox.alarm_change() {
            self.alarms.change(index, change, self.now, &mut self.random);
        }
        while let Some(record) = slot.outbox.take_record() {
            let encode = |out: &mut Writer| {
                let before = out.len();
                record.encode(out);
                self.largest_record_bytes = self.largest_record_bytes.max(out.len() - before);
            };
            match self.wal.append_with(slot.stream, encode) {
                Ok(sequence) => {
                    self.appended.push_back(index);
                    assert!(
                        sequence == self.durable + self.appended.len() as u64,
                        "a record got number {sequence} in the log, which is not the number after the one before"
                    );
                }
                // The outbox holds the messages that depend on this record forever, and `submit` reports the error to the host.
                Err(error) => self.failed = Some(error),
            }
        }
        self.release(index, links);
    }

    fn release(&mut self, index: usize, links: &mut Net<P::Message>) {
        let from = self.slots[index].pid;
        while let Some((to, message)) = self.slots[index].outbox.release() {
            // If the local queue is full, the message is lost, which the model allows.
            let _ = self.push(from, to, message, links);
        }
    }
}

/// The stream of a process in the log of its node: the number of the service on the wire, then the shard.
#[must_use]
pub fn stream_of(pid: Pid) -> u64 {
    let bytes = Pid { node: NodeId(0), ..pid }.to_bytes();
    u64::from(bytes[1]) << 32 | u64::from(pid.shard)
}

/// The process of `node` whose records have this stream. `None` if there can be no such process.
#[must_use]
pub fn pid_of(node: NodeId, stream: u64) -> Option<Pid> {
    let mut bytes = vec![0, u8::try_from(stream >> 32).ok()?];
    bytes.extend((stream as u32).to_bytes());
    let pid = Pid::decode(&mut Reader::new(Bytes::from(bytes))).ok()?;
    Some(Pid { node, ..pid })
}
