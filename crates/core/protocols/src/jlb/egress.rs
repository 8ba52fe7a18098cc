//! The egress: sends the replies of hosts to clients, for networks in which a host may not use the address of a service itself.

use alloc::sync::Arc;

use quorate_model::{Context, Event, Process};

use super::{Dropped, Fleet, LocalMessage, Message, PeerMessage, Record, Timer, output};

/// The egress. It knows no flows, so any egress can take any reply.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Egress {
    fleet: Arc<Fleet>,
}

impl Process for Egress {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        let Event::Message { message, .. } = event else { return };
        match message {
            Message::Local(LocalMessage::Fleet(fleet)) if fleet.revision() > self.fleet.revision() => {
                self.fleet = fleet
            }
            Message::Peer(PeerMessage::Reply(packet)) if self.fleet.serves(packet.flow.service.ip) => {
                output(cx, LocalMessage::Reply(packet));
            }
            Message::Peer(PeerMessage::Reply(_)) => output(cx, LocalMessage::Dropped(Dropped::NoService, 1)),
            _ => {} // an old fleet, or meant for another role
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
