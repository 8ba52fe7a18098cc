//! Clients that behave like TCP: each sends a packet again until it is answered, and notices when another socket answers. Each packet
//! goes to a random ingress, which is worse than any router.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::{Context, Event, NodeId, Pid, Wire};
use quorate_protocols::jlb::{Flow, Stage};

use super::{JlbRole, Message, TURMOIL, Timer, flow, packet};

/// How many answers a connection needs.
const ANSWERS: u32 = 5;
const RETRANSMISSION: Duration = Duration::from_millis(250);
/// How often a client sends one packet before it gives up.
const TRIES_MAX: u32 = 120;

/// All clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Clients {
    ingresses: Vec<Pid>,
    connections: BTreeMap<Flow, Connection>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Connection {
    /// The host that answered first, and its life.
    pub socket: Option<(NodeId, u64)>,
    answers: u32,
    /// Of the packet that waits for its answer.
    tries: u32,
    is_broken: bool,
    /// The host of another socket that has answered.
    pub intruder: Option<NodeId>,
}

impl Clients {
    pub(super) fn new(ingresses: Vec<Pid>, count: u32) -> Self {
        Self { ingresses, connections: (0..count).map(|at| (flow(at), Connection::default())).collect() }
    }

    /// The connections that have not got all their answers.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&Flow, &Connection)> {
        self.connections.iter().filter(|(_, connection)| connection.answers < ANSWERS)
    }

    pub(super) fn on(&mut self, event: Event<JlbRole>, cx: &mut Context<'_, JlbRole>) {
        match event {
            Event::Start => {
                self.connections.keys().for_each(|flow| cx.set(Timer::Flow(*flow), Duration::ZERO..TURMOIL / 2))
            }
            Event::Alarm(Timer::Flow(flow)) => self.send(flow, cx),
            Event::Message { message: Message::Reply(reply), .. } => {
                let connection = self.connections.get_mut(&reply.flow).expect("hosts answer only flows of clients");
                let socket = Wire::from_bytes(reply.bytes).expect("a host names itself");
                // Like TCP, the client ignores a late SYN-ACK, which may be from a host that has died since.
                let is_late = reply.stage == Stage::Opens && connection.socket.is_some();
                if connection.answers == ANSWERS || connection.is_broken || is_late {
                    return;
                }
                connection.is_broken = *connection.socket.get_or_insert(socket) != socket;
                connection.intruder = connection.is_broken.then_some(socket.0);
                if connection.tries > 0 && !connection.is_broken {
                    (connection.answers, connection.tries) = (connection.answers + 1, 0);
                    cx.set(Timer::Flow(reply.flow), Duration::ZERO..TURMOIL / ANSWERS);
                }
            }
            _ => {} // nothing else comes
        }
    }

    fn send(&mut self, flow: Flow, cx: &mut Context<'_, JlbRole>) {
        let connection = self.connections.get_mut(&flow).expect("alarms are set for connections");
        connection.is_broken |= connection.tries == TRIES_MAX;
        let stage = match connection.answers {
            _ if connection.is_broken => return,
            0 => Stage::Opens,
            ANSWERS => Stage::Ends,
            _ => Stage::Continues,
        };
        let ingress = *cx.choose(&self.ingresses);
        cx.send(ingress, Message::Request(packet(flow, stage)));
        if stage != Stage::Ends {
            connection.tries += 1;
            cx.set(Timer::Flow(flow), RETRANSMISSION..RETRANSMISSION);
        }
    }
}
