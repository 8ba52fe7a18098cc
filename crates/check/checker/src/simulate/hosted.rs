//! What the simulator does with a process of a known type: all that is compiled once for each cast.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model::{AlarmChange, Context, DecodeError, Event, Instant, Outbox, Pid, Wire, Writer};

use super::disk::Disk;
use super::{Draw, Simulated};
use crate::cast::{AnyMessage, Cast};
use crate::trace::Shown;

/// A process of any type with its outbox. Its timers are numbered in the order in which it first uses them.
pub(super) trait AnyHosted {
    fn live(&self) -> Option<&dyn Any>;
    fn durable(&self) -> &dyn Any;
    fn timer(&self, number: usize) -> &dyn Shown;
    /// Whether the process has storage outside its log.
    fn has_storage(&self) -> bool;
    fn encode(&self, message: &AnyMessage, out: &mut Writer);
    fn decode(&self, payload: Bytes) -> Result<AnyMessage, DecodeError>;

    /// Takes a step, and writes its records to `disk`.
    fn step(&mut self, input: Input, now: Instant, draw: &mut Draw, disk: &mut Disk);
    /// See [`Outbox::alarm_change`].
    fn alarm_change(&mut self) -> Option<AlarmChange<usize>>;
    /// See [`Outbox::release`].
    fn release(&mut self) -> Option<(Pid, AnyMessage)>;
    /// These records, the oldest that were not durable, are durable now.
    fn synced(&mut self, records: Vec<Bytes>) -> Result<(), DecodeError>;
    /// Replaces the log on `disk` with the compacted records of the live process, and writes a base ahead of its storage.
    fn compact(&self, disk: &mut Disk);
    /// Whether the compacted records restore the durable state, if the cast claims that.
    fn is_faithful(&self) -> bool;

    /// Ends the process, and opens the storage that it leaves behind, for its next start.
    fn crash(&mut self, draw: &mut Draw);
    /// Forgets that storage. This is the `nth` disk loss in the whole cast.
    fn lose_disk(&mut self, nth: u64);
    /// Replays the log on top of the process's own storage. The process is up afterwards.
    fn recover(&mut self, records: Vec<Bytes>) -> Result<(), DecodeError>;
}

/// An event for a process of any type.
pub(super) enum Input {
    Start,
    Message { from: Pid, message: AnyMessage },
    Alarm { timer: usize },
}

pub(super) struct Hosted<'a, P: Simulated> {
    cast: &'a Cast<P>,
    index: usize,
    live: Option<P>,
    /// The process before its records are replayed.
    opened: P,
    /// The state that replaying the durable records gives.
    durable: P,
    outbox: Outbox<P>,
    timers: Vec<P::Timer>,
    timer_numbers: BTreeMap<P::Timer, usize>,
}

impl<'a, P: Simulated> Hosted<'a, P> {
    /// Process number `index` before its first start.
    pub fn new(cast: &'a Cast<P>, index: usize) -> Self {
        let (opened, durable) = (cast.begins(index, 0), cast.begins(index, 0));
        let (outbox, timers, timer_numbers) = Default::default();
        Self { cast, index, live: None, opened, durable, outbox, timers, timer_numbers }
    }

    fn number(&mut self, timer: P::Timer) -> usize {
        *self.timer_numbers.entry(timer).or_insert_with(|| {
            self.timers.push(timer);
            self.timers.len() - 1
        })
    }
}

impl<P: Simulated> AnyHosted for Hosted<'_, P> {
    fn live(&self) -> Option<&dyn Any> {
        Some(self.live.as_ref()?)
    }

    fn durable(&self) -> &dyn Any {
        &self.durable
    }

    fn timer(&self, number: usize) -> &dyn Shown {
        &self.timers[number]
    }

    fn has_storage(&self) -> bool {
        self.cast.reopen.is_some()
    }

    fn encode(&self, message: &AnyMessage, out: &mut Writer) {
        message.get::<P::Message>().encode(out);
    }

    fn decode(&self, payload: Bytes) -> Result<AnyMessage, DecodeError> {
        P::Message::from_bytes(payload).map(AnyMessage::new)
    }

    fn step(&mut self, input: Input, now: Instant, draw: &mut Draw, disk: &mut Disk) {
        let event = match input {
            Input::Start => Event::Start,
            Input::Message { from, message } => Event::Message { from, message: message.take() },
            Input::Alarm { timer } => Event::Alarm(self.timers[timer]),
        };
        let live = self.live.as_mut().expect("only a process that is up takes a step");
        live.on(event, &mut Context::new(self.cast.outline.pids[self.index], now, &mut self.outbox, draw));
        while let Some(record) = self.outbox.take_record() {
            disk.write(record);
        }
        if disk.unsynced_count() == 0 {
            disk.on_stored(live.stored()); // the real log, too, first syncs what was appended
        }
    }

    fn alarm_change(&mut self) -> Option<AlarmChange<usize>> {
        Some(match self.outbox.alarm_change()? {
            AlarmChange::Set(timer, after) => AlarmChange::Set(self.number(timer), after),
            AlarmChange::Stop(timer) => AlarmChange::Stop(self.number(timer)),
        })
    }

    fn release(&mut self) -> Option<(Pid, AnyMessage)> {
        self.outbox.release().map(|(to, message)| (to, AnyMessage::new(message)))
    }

    fn synced(&mut self, records: Vec<Bytes>) -> Result<(), DecodeError> {
        self.outbox.synced(records.len());
        replay(&mut self.durable, records)
    }

    fn compact(&self, disk: &mut Disk) {
        let live = self.live.as_ref().expect("only a process that is up compacts its log");
        disk.compact(live.compact());
        if self.has_storage() {
            disk.compact_ahead(live.compact_ahead());
        }
    }

    fn is_faithful(&self) -> bool {
        self.cast.faithful.is_none_or(|faithful| faithful(&self.opened, &self.durable))
    }

    fn crash(&mut self, draw: &mut Draw) {
        if let (Some(reopen), Some(dead)) = (&self.cast.reopen, self.live.take()) {
            self.opened = reopen(self.cast.outline.pids[self.index], &self.opened, &dead, draw);
        }
        self.outbox = Outbox::new();
    }

    fn lose_disk(&mut self, nth: u64) {
        self.opened = self.cast.begins(self.index, nth);
        self.durable = self.opened.clone();
    }

    fn recover(&mut self, records: Vec<Bytes>) -> Result<(), DecodeError> {
        self.durable = self.opened.clone();
        replay(&mut self.durable, records)?;
        self.live = Some(self.durable.clone());
        Ok(())
    }
}

fn replay<P: Simulated>(process: &mut P, records: Vec<Bytes>) -> Result<(), DecodeError> {
    for record in records {
        process.replay(P::Record::from_bytes(record)?);
    }
    Ok(())
}
