//! Clients that send each packet again until it is answered, to a random machine.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::models::jlb::{flow, packet};
use quorate_model::{Context, Event, NodeId, Pid, Service, Wire};
use quorate_protocols::jlb::{Flow, Stage, Timer};

use super::{Message, Role};

/// How many answers a connection needs.
const ANSWERS: u32 = 8;
const PAUSE: Duration = Duration::from_millis(250);

/// A host and its life.
type Socket = (NodeId, u64);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Clients {
    machines: Vec<Pid>,
    /// For each connection, the socket that has answered first, and how often it has.
    connections: BTreeMap<Flow, (Option<Socket>, u32)>,
}

impl Clients {
    pub fn new(machines: Vec<Pid>, count: u32) -> Self {
        Self { machines, connections: (0..count).map(|at| (flow(at), (None, 0))).collect() }
    }

    pub fn unfinished(&self) -> impl Iterator<Item = (Flow, Option<Socket>)> {
        let unfinished = self.connections.iter().filter(|(_, (_, answers))| *answers < ANSWERS);
        unfinished.map(|(flow, (socket, _))| (*flow, *socket))
    }

    pub fn on(&mut self, event: Event<Role>, cx: &mut Context<'_, Role>) {
        let timer = |flow| (Service::Client, Timer::Flow(flow));
        match event {
            Event::Start => self.connections.keys().for_each(|flow| cx.set(timer(*flow), Duration::ZERO..32 * PAUSE)),
            Event::Alarm((_, Timer::Flow(flow))) if self.connections[&flow].1 < ANSWERS => {
                let stage = if self.connections[&flow].0.is_none() { Stage::Opens } else { Stage::Continues };
                let machine = *cx.choose(&self.machines);
                cx.send(machine, Message::Request(packet(flow, stage)));
                cx.set(timer(flow), PAUSE..PAUSE);
            }
            Event::Message { message: Message::Reply(reply), .. } => {
                let (first, answers) = self.connections.get_mut(&reply.flow).expect("hosts answer only clients");
                let socket = Wire::from_bytes(reply.bytes).expect("a host names itself");
                if *first.get_or_insert(socket) == socket {
                    *answers += 1;
                    cx.set(timer(reply.flow), Duration::ZERO..6 * PAUSE);
                }
            }
            _ => {} // the connection has finished
        }
    }
}
