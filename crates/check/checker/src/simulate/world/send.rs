//! Sending in a simulated run: which route a message takes, what happens to it, and when it arrives.

use std::time::Duration;

use bytes::Bytes;
use quorate_diagram::Step;
use quorate_model::codec::{HEADER_BYTES, checksum, put_frame};

use super::super::network::Fate;
use super::{MESSAGE, Parcel, ScheduledEvent, World};
use crate::cast::AnyMessage;

impl World<'_> {
    pub(super) fn send(&mut self, from: usize, to: usize, message: AnyMessage) {
        let id = self.next_message_id();
        let (source, target) = (self.seats[from].node, self.seats[to].node);
        let mut frame = Vec::new();
        if source != target {
            frame.reserve(HEADER_BYTES + 32);
            put_frame(MESSAGE, &mut frame, |out| self.seats[from].process.encode(&message, out));
        }
        let (sender, receiver) = (self.seats[from].pid, self.seats[to].pid);
        let labels = self.outline.labels;
        self.note(sender, 7, checksum(&frame).into(), || labels.send(sender, receiver, id, message.shown()));
        let value_bytes = self.outline.hosting.as_ref().map_or(0, |hosting| (hosting.value_bytes)(&message));
        let (fate, distance) = self.travel(source, target, frame.len() + value_bytes);
        if fate.walled {
            self.counts.walled += 1;
        } else if fate.first.is_none() {
            self.counts.lost += 1;
        }
        if fate.first.is_none() {
            self.note(receiver, 8, id, || Step::lose(receiver, id));
        }
        self.counts.copied += u64::from(fate.copy.is_some());
        let arrive = |parcel| ScheduledEvent::Arrive { from, to, id, parcel };
        if source == target {
            return self.after(fate.first.expect("a queue in memory loses nothing"), arrive(Parcel::Local(message)));
        }
        let frame = Bytes::from(frame);
        for delay in [fate.first, fate.copy].into_iter().flatten() {
            self.after(distance + delay, arrive(Parcel::Frame(frame.clone())));
        }
        if let Some(delay) = fate.damaged {
            let mut bytes = frame.to_vec();
            let bit = self.draw.below(bytes.len() as u64 * 8) as usize;
            bytes[bit / 8] ^= 1 << (bit % 8);
            self.after(delay, arrive(Parcel::Damaged(bytes.into())));
        }
    }

    /// What becomes of a message between two nodes, and the time that its route adds to each delay.
    fn travel(&mut self, source: usize, target: usize, bytes: usize) -> (Fate, Duration) {
        let relay = self.use_route(source, target, bytes);
        let fate = self.network.fate(source, relay.unwrap_or(target), &self.links, &mut self.draw);
        let passage = match relay {
            _ if source == target => Some(Duration::ZERO),
            None => self.passage(source, target, bytes),
            Some(relay) if !self.relays(relay) || self.network.is_walled(relay, target) => None,
            Some(relay) => {
                self.passage(source, relay, bytes).and_then(|it| Some(it + self.passage(relay, target, bytes)?))
            }
        };
        passage.map_or((Fate { walled: true, ..Fate::default() }, Duration::ZERO), |passage| (fate, passage))
    }

    /// The time that this many bytes take on one link because of its length and its flaw. `None` if they do not arrive.
    pub(super) fn passage(&mut self, from: usize, to: usize, bytes: usize) -> Option<Duration> {
        let distance = self.nodes[from].site.round_trip.max(self.nodes[to].site.round_trip) / 2;
        Some(distance + self.network.hold_up(from, to, bytes, Duration::from_nanos(self.now), &mut self.draw)?)
    }
}
