//! The ingress: sends each packet to the host of its flow, and holds it while it asks the trackers.
//!
//! Its table is only a cache, since a host returns what is not its own. Nothing is evicted from it, and new flows may fill only half of
//! it. So a flood of SYNs takes no room from flows that have proved themselves with a second packet.

mod window;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{Context, Event, NodeId, Process, Service};

use self::window::Windows;
use super::audit::Audit;
use super::{
    Affinity, Ballot, Dropped, Fleet, Flow, FlowDirectory, HostLoads, LocalMessage, Message, Options, Packet,
    PeerMessage, Placement, Record, Rendezvous, Revision, Stage, Timer, Transport, exactly, output, send,
};

/// What the held packets may take, each counted with [`PACKET_OVERHEAD_BYTES`]. Packets that open a flow get half of it.
const HELD_BYTES_MAX: usize = 16 << 20;
const PACKET_OVERHEAD_BYTES: usize = 1 << 10;
/// How many packets of one flow are held.
const HELD_PACKETS_MAX: usize = 64;
/// So many tries outlast the removal of a dead tracker. Then a flow leaves its place in the window to one that waits. Outside the window,
/// each try takes as long as these together, and counts as so many.
const WINDOW_TRIES: u32 = 8;

/// The ingress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Ingress<D = Rendezvous> {
    directory: D,
    options: Options,
    fleet: Arc<Fleet>,
    /// Durable.
    hosts: BTreeMap<Flow, NodeId>,
    asking: BTreeMap<Flow, Asking>,
    windows: Windows,
    held_bytes: usize,
    audit: Audit,
    host_loads: HostLoads,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Asking {
    packets: Vec<Packet>,
    /// 0 while the flow waits for a place in the window.
    tries: u32,
}

impl Asking {
    fn stage(&self) -> Stage {
        self.packets.iter().map(|packet| packet.stage).find(|stage| stage.opens()).unwrap_or(Stage::Continues)
    }
}

impl<D: FlowDirectory> Ingress<D> {
    /// An ingress that knows no fleet yet.
    pub fn new(directory: D, options: Options) -> Self {
        Self {
            directory,
            options,
            fleet: Arc::default(),
            hosts: BTreeMap::new(),
            asking: BTreeMap::new(),
            windows: Windows::default(),
            held_bytes: 0,
            audit: Audit::default(),
            host_loads: HostLoads::default(),
        }
    }

    /// What it has heard about the other machines.
    pub fn host_loads(&self) -> &HostLoads {
        &self.host_loads
    }

    /// The host of each flow that it knows.
    pub fn hosts(&self) -> &BTreeMap<Flow, NodeId> {
        &self.hosts
    }

    /// Whether it neither knows a flow nor holds a packet.
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.asking.is_empty()
    }

    fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        if self.fleet.revision() == Revision::default() || fleet.has_lost_hosts_of(&self.fleet) {
            let lost: Vec<_> =
                self.hosts.iter().filter(|(_, host)| !fleet.is_host(**host)).map(|(flow, _)| *flow).collect();
            lost.into_iter().for_each(|flow| cx.append(self, Record::Removed(flow)));
        }
        self.host_loads.on_fleet(&fleet);
        self.fleet = fleet;
    }

    fn on_request(&mut self, packet: Packet, cx: &mut Context<'_, Self>) {
        match self.hosts.get(&packet.flow) {
            Some(host) => send(cx, Service::HostAgent, *host, PeerMessage::Forward(packet)),
            None if self.fleet.affinity(&packet.flow.service) == Affinity::Datagram => self.spread(packet, cx),
            None => self.hold(packet, cx),
        }
    }

    fn spread(&self, packet: Packet, cx: &mut Context<'_, Self>) {
        let service = packet.flow.service;
        let hosts = self.host_loads.fittest(&self.host_loads.takers(&self.fleet, &service), &service);
        match self.host_loads.draw(&hosts, packet.flow.digest()) {
            Some(host) => send(cx, Service::HostAgent, host, PeerMessage::Forward(packet)),
            None => output(cx, LocalMessage::Dropped(Dropped::Refused, 1)),
        }
    }

    fn on_returned(&mut self, host: NodeId, packet: Packet, cx: &mut Context<'_, Self>) {
        self.forget(packet.flow, host, cx);
        if packet.returns >= self.options.returns_max {
            return output(cx, LocalMessage::Dropped(Dropped::Unanswered, 1));
        }
        self.hold(Packet { returns: packet.returns + 1, ..packet }, cx);
    }

    fn hold(&mut self, packet: Packet, cx: &mut Context<'_, Self>) {
        let Packet { flow, stage, .. } = packet;
        if !self.fleet.services().contains_key(&flow.service) {
            output(cx, LocalMessage::Lost(packet));
            return output(cx, LocalMessage::Dropped(Dropped::NoService, 1));
        }
        let room = if stage.opens() { HELD_BYTES_MAX / 2 } else { HELD_BYTES_MAX };
        let held = self.asking.get(&flow).map_or(0, |asking| asking.packets.len());
        if self.held_bytes >= room || held >= HELD_PACKETS_MAX || (held == 0 && self.windows.is_full(&flow, stage)) {
            return output(cx, LocalMessage::Dropped(Dropped::Overflow, 1));
        }
        self.held_bytes += size(&packet);
        self.asking.entry(flow).or_default().packets.push(packet);
        if held == 0 && self.windows.enter(flow, stage) {
            self.ask(flow, cx);
        }
    }

    fn ask(&mut self, flow: Flow, cx: &mut Context<'_, Self>) {
        let Some(asking) = self.asking.get_mut(&flow) else { return };
        if asking.tries >= self.options.tries_max {
            return self.give_up(flow, Dropped::Unanswered, cx);
        }
        let is_slow = asking.tries >= WINDOW_TRIES && !self.windows.may_stay(&flow);
        let weight = if is_slow { WINDOW_TRIES } else { 1 };
        asking.tries += weight;
        let (tries, stage) = (asking.tries, asking.stage());
        cx.set(Timer::Flow(flow), exactly(self.options.patience * weight));
        if is_slow {
            self.leave_window(flow, cx);
        }
        let Some(trackers) = self.directory.locate(&flow, self.fleet.trackers()) else { return };
        send(cx, Service::Tracker, trackers.primary, PeerMessage::Find(flow, stage));
        if tries > 1 && !stage.opens() && trackers.secondary != trackers.primary {
            send(cx, Service::Tracker, trackers.secondary, PeerMessage::Find(flow, stage));
        }
    }

    fn leave_window(&mut self, flow: Flow, cx: &mut Context<'_, Self>) {
        let still_waits = |next: &Flow| self.asking.get(next).is_some_and(|asking| asking.tries == 0);
        if let Some(next) = self.windows.leave(flow, still_waits) {
            self.ask(next, cx);
        }
    }

    fn on_found(&mut self, flow: Flow, host: NodeId, ballot: Option<Ballot>, is_new: bool, cx: &mut Context<'_, Self>) {
        let packets = self.release(flow, cx);
        let has_proved_itself = match flow.service.transport {
            Transport::Tcp => packets.iter().any(|packet| !packet.stage.opens()),
            Transport::Udp => !is_new,
        };
        let room = self.options.flows_max as usize / if has_proved_itself { 1 } else { 2 };
        if !packets.is_empty() && self.hosts.len() < room {
            cx.append(self, Record::Added(flow, host));
            self.audit.start(&self.options, cx);
        }
        for packet in packets {
            // A ballot makes a packet longer, and a full one could then need two fragments.
            let needs_ballot = packet.stage.opens() || packet.returns > 0;
            let message =
                if needs_ballot { PeerMessage::Deliver(packet, ballot) } else { PeerMessage::Forward(packet) };
            send(cx, Service::HostAgent, host, message);
        }
    }

    fn give_up(&mut self, flow: Flow, why: Dropped, cx: &mut Context<'_, Self>) {
        let mut packets = self.release(flow, cx);
        output(cx, LocalMessage::Dropped(why, packets.len() as u32));
        let is_final = why == Dropped::NoFlow || (why == Dropped::Refused && self.fleet.needs_check(&flow.service));
        if let Some(last) = packets.pop().filter(|_| is_final) {
            output(cx, LocalMessage::Lost(last));
        }
    }

    fn release(&mut self, flow: Flow, cx: &mut Context<'_, Self>) -> Vec<Packet> {
        cx.stop(Timer::Flow(flow));
        let packets = self.asking.remove(&flow).unwrap_or_default().packets;
        self.held_bytes -= packets.iter().map(size).sum::<usize>();
        self.leave_window(flow, cx);
        packets
    }

    fn forget(&mut self, flow: Flow, host: NodeId, cx: &mut Context<'_, Self>) {
        if self.hosts.get(&flow) == Some(&host) {
            cx.append(self, Record::Removed(flow));
        }
    }

    fn on_peer(&mut self, from: NodeId, message: PeerMessage, cx: &mut Context<'_, Self>) {
        match message {
            PeerMessage::Found { flow, host, ballot, is_new } if self.fleet.is_host(host) => {
                self.on_found(flow, host, ballot, is_new, cx);
            }
            // A packet that opens the flow may have come since the question.
            PeerMessage::NotFound(flow) if self.asking.get(&flow).is_some_and(|asking| !asking.stage().opens()) => {
                self.give_up(flow, Dropped::NoFlow, cx);
            }
            PeerMessage::Refused(flow) => self.give_up(flow, Dropped::Refused, cx),
            PeerMessage::Returned(packet) => self.on_returned(from, packet, cx),
            PeerMessage::Closed(flows) => flows.into_iter().for_each(|(flow, _)| self.forget(flow, from, cx)),
            _ => {} // late, or meant for another role
        }
    }
}

fn size(packet: &Packet) -> usize {
    packet.bytes.len() + PACKET_OVERHEAD_BYTES
}

impl<D: FlowDirectory> Process for Ingress<D> {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start if !self.hosts.is_empty() => self.audit.start(&self.options, cx),
            Event::Message { from, message: Message::Peer(message) } => self.on_peer(from.node, message, cx),
            Event::Message { message: Message::Local(message), .. } => match message {
                LocalMessage::Fleet(fleet) if fleet.revision() > self.fleet.revision() => self.on_fleet(fleet, cx),
                LocalMessage::Request(packet) => self.on_request(packet, cx),
                LocalMessage::Heard(node, news) => self.host_loads.on_heard(&self.fleet, node, news),
                _ => {} // an old fleet, or meant for another role
            },
            Event::Alarm(Timer::Flow(flow)) => self.ask(flow, cx),
            Event::Alarm(Timer::Audit) => {
                self.audit.on_alarm(&self.hosts, |host| Placement { host: *host, ballot: Ballot::default() }, cx);
            }
            _ => {} // it sets no other alarms
        }
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Added(flow, host) => self.hosts.insert(flow, host),
            Record::Removed(flow) => self.hosts.remove(&flow),
        };
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        self.hosts.iter().map(|(flow, host)| Record::Added(*flow, *host))
    }
}
