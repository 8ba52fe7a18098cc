//! Runs one process: its clock, its alarms and its random choices.

use quorate_model::{AlarmChange, Choose, Context, Event, Instant, Outbox, Pid, Process};
use quorate_protocols::jlb::{Message, Record, Timer};
use quorate_runtime::host::Alarms;

/// What a step leads to. Its records come before its messages.
pub(super) enum Effect {
    Record(Record),
    Send(Pid, Message),
}

/// What a process gets.
#[derive(Clone)]
pub(super) enum Input {
    Start,
    Message(Pid, Message),
    /// The alarms that are due.
    Time,
}

/// The most alarms of one step.
const ALARMS_MAX: usize = 256;

pub(super) struct Driver<P: Process> {
    pub process: P,
    me: Pid,
    outbox: Outbox<P>,
    alarms: Alarms<Timer>,
}

impl<P: Process<Message = Message, Timer = Timer, Record = Record>> Driver<P> {
    pub fn new(me: Pid, process: P) -> Self {
        Self { process, me, outbox: Outbox::new(), alarms: Alarms::new() }
    }

    pub fn next_deadline(&mut self) -> Option<Instant> {
        self.alarms.next_deadline()
    }

    pub fn step(&mut self, input: Input, now: Instant, effects: &mut Vec<Effect>) {
        match input {
            Input::Start => self.on(Event::Start, now, effects),
            Input::Message(from, message) => self.on(Event::Message { from, message }, now, effects),
            Input::Time => {
                for _ in 0..ALARMS_MAX {
                    let Some((_, timer, _)) = self.alarms.due(now) else { break };
                    self.on(Event::Alarm(timer), now, effects);
                }
            }
        }
    }

    fn on(&mut self, event: Event<P>, now: Instant, effects: &mut Vec<Effect>) {
        self.process.on(event, &mut Context::new(self.me, now, &mut self.outbox, &mut Chance));
        while let Some(&record) = self.outbox.take_record() {
            effects.push(Effect::Record(record));
            self.outbox.synced(1);
        }
        while let Some(change) = self.outbox.alarm_change() {
            match change {
                AlarmChange::Set(timer, after) => self.alarms.set(0, timer, now + after.start),
                AlarmChange::Stop(timer) => self.alarms.stop(0, timer),
            }
        }
        effects.extend(std::iter::from_fn(|| self.outbox.release()).map(|(to, message)| Effect::Send(to, message)));
        assert!(self.outbox.is_empty(), "each record is an effect by now, so no message waits for one");
    }
}

struct Chance;

impl Choose for Chance {
    fn choose(&mut self, count: usize) -> usize {
        rand::random_range(0..count)
    }
}
