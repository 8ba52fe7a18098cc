//! A stub for the `_system` log: one process that applies each request at once, and lets the swamis lead in turn. With it, the explorer
//! checks the swami without exploring Paxos again.

use std::time::Duration;

use quorate_control::swami::{Message, System};
use quorate_model::{Context, Event, Instant, Machine, Pid};
use quorate_protocols::operation::{LocalMessage, Request};
use quorate_protocols::paxos::log;

use super::swami_role::{SwamiRole, SwamiTimer};

/// The whole `_system` log as one process.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StubSystemLog {
    /// The swamis that lead, in order, each with the duration of its lead.
    leads: Vec<(Pid, Duration)>,
    next: usize,
    led_until: Instant,
    system: System,
}

/// The timer that starts the next lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Turn;

impl StubSystemLog {
    /// A log with the state `system`. The swamis in `leads` lead in turn, each for its duration.
    #[must_use]
    pub fn new(system: System, leads: Vec<(Pid, Duration)>) -> Self {
        Self { leads, next: 0, led_until: Instant::default(), system }
    }

    /// The state machine.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.system
    }

    /// When the latest lead ends.
    #[must_use]
    pub fn led_until(&self) -> Instant {
        self.led_until
    }

    fn turn(&mut self, cx: &mut Context<'_, SwamiRole>) {
        let Some((swami, term)) = self.leads.get(self.next).copied() else { return };
        self.next += 1;
        self.led_until = cx.now + term;
        cx.send(swami, LocalMessage::Leads { until: self.led_until }.into());
        if self.next < self.leads.len() {
            cx.set(SwamiTimer::StubSystemLog(Turn), term..term);
        }
    }

    pub(super) fn on(&mut self, event: Event<SwamiRole>, cx: &mut Context<'_, SwamiRole>) {
        match event {
            Event::Start | Event::Alarm(_) => self.turn(cx),
            Event::Message {
                from,
                message: Message::Log(log::Message::Local(LocalMessage::Ask { token, request })),
            } => {
                let answer = match request {
                    Request::Command(command) => self.system.apply(0, &command),
                    Request::Query(query) | Request::Peek(query) => self.system.read(&query),
                    Request::Members(_) => return, // the stub has no members
                };
                cx.send(from, LocalMessage::Answered { token, answer }.into());
            }
            Event::Message { .. } => {} // meant for others
        }
    }
}
