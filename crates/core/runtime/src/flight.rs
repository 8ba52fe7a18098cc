//! The flight recorder: a ring of the most recent events in memory, which is written to a file when the node breaks.
//!
//! It replaces detailed logs. Recording an event takes a few stores into the ring, and the text is made only if someone needs it.

use std::fmt::Write as _;

use quorate_model::Instant;

/// The number of events that a recorder keeps.
pub const EVENT_COUNT: usize = 1 << 14;

/// The kind of an event. Each event has two numbers, which the kinds describe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A batch: how many messages and how many requests it handled.
    Batch,
    /// A process handles a message: the stream of the process; the node and shard of the sender.
    Step,
    /// A process handles an alarm: the stream of the process; by how many nanoseconds the alarm is late.
    Alarm,
    /// Records were handed to the log: the last sequence number; the bytes of the log's backlog.
    Submit,
    /// Records became durable: the last sequence number; how many records.
    Durable,
    /// A compaction started: the last sequence number; the bytes of the log.
    Compact,
    /// A message was dropped because the local queue was full: the stream of the receiver; the node.
    Drop,
}

#[derive(Clone, Copy)]
struct Event {
    at: Instant,
    kind: Kind,
    first: u64,
    second: u64,
}

/// A ring of recent events.
pub struct FlightRecorder {
    ring: Vec<Event>,
    /// How many events were ever recorded.
    count: u64,
}

impl Default for FlightRecorder {
    fn default() -> Self {
        Self { ring: Vec::with_capacity(EVENT_COUNT), count: 0 }
    }
}

impl FlightRecorder {
    /// Records an event.
    pub fn record(&mut self, at: Instant, kind: Kind, first: u64, second: u64) {
        let event = Event { at, kind, first, second };
        if self.ring.len() < EVENT_COUNT {
            self.ring.push(event);
        } else {
            self.ring[self.count as usize % EVENT_COUNT] = event;
        }
        self.count += 1;
    }

    /// The events as text, oldest first, one on each line: the time in nanoseconds, the kind, and the two numbers.
    #[must_use]
    pub fn dump(&self) -> String {
        let mut out = String::new();
        let oldest = if self.ring.len() < EVENT_COUNT { 0 } else { self.count as usize % EVENT_COUNT };
        for event in self.ring[oldest..].iter().chain(&self.ring[..oldest]) {
            let written = writeln!(out, "{} {:?} {} {}", event.at.0, event.kind, event.first, event.second);
            written.expect("writing to a string never fails");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_are_kept_in_order() {
        let mut recorder = FlightRecorder::default();
        let count = EVENT_COUNT as u64 + 10;
        for number in 0..count {
            recorder.record(Instant(number), Kind::Submit, number, 0);
        }
        let dump = recorder.dump();
        let lines: Vec<&str> = dump.lines().collect();
        assert_eq!(lines.len(), EVENT_COUNT);
        assert_eq!(lines[0], "10 Submit 10 0");
        assert_eq!(lines[EVENT_COUNT - 1], format!("{0} Submit {0} 0", count - 1));
    }
}
