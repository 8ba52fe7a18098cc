//! Gives packets, datagrams and fleets to the processes of a machine, and carries out what they decide.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use quorate_fleet_catalog::address::{address_of, node_of};
use quorate_fleet_catalog::report::Traffic;
use quorate_fleet_catalog::stored::StoredFleet;
use quorate_model::{Instant, NodeId, Pid, Process, Service, Wire};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{
    DEPUTY, Deputy, Dropped, Egress, Fleet, Flow, HostAgent, Ingress, LINKS, Links, LocalMessage, Memory, Message,
    News, Packet, PeerMessage, Reason, Record, Rendezvous, ServiceAddress, Stage, Tracker, Transport, pid,
};
use quorate_runtime::clock;

use super::Observers;
use super::driver::{Driver, Effect, Input};
use super::expiry::Expiry;
use super::heartbeats::Heartbeats;
use super::host::Host;
use super::ingress::Edge;
use super::kernel::Kernel;
use crate::gue::Codecs;
use crate::health::Knocks;
use crate::netlink::{sockets, translated};
use crate::packet::{self, Direction, Headers};
use crate::report::Refusal;
use crate::{PORT, Settings};

const SERVICES: [Service; 6] = [Service::Ingress, Service::Tracker, Service::HostAgent, Service::Egress, LINKS, DEPUTY];
/// After how many ticks XDP looks up its next hops again.
const NEXT_HOP_TICKS: u64 = 5;

/// One machine.
pub(super) struct RunningRoles {
    pub settings: Settings,
    pub kernel: Kernel,
    pub stored: Arc<StoredFleet>,
    /// The stored one, or an amendment of it.
    pub fleet: Arc<Fleet>,
    pub ingress: Option<Driver<Ingress>>,
    pub tracker: Option<Driver<Tracker>>,
    pub agent: Option<Driver<HostAgent>>,
    egress: Option<Driver<Egress>>,
    pub links: Driver<Links>,
    deputy: Driver<Deputy>,
    pub host: Option<Host>,
    pub edge: Option<Edge>,
    pub expiry: Expiry,
    pub counts: Counts,
    pub observers: Observers,
    pub ticks: u64,
    codecs: Codecs,
    quic_servers: BTreeMap<([u8; 4], ServiceAddress), NodeId>,
    heartbeats: Heartbeats,
    effects: Vec<Effect>,
    datagram: Vec<u8>,
}

/// What the user-space path has done.
#[derive(Default)]
pub(super) struct Counts {
    pub packets: u64,
    pub rejected: u64,
    pub rejections: BTreeMap<Reason, u64>,
    pub services: BTreeMap<ServiceAddress, Traffic>,
    pub hosts: BTreeMap<NodeId, Traffic>,
    pub dropped: BTreeMap<&'static str, u64>,
}

impl RunningRoles {
    pub fn new(
        settings: &Settings,
        epoch: u64,
        (stored, memory): (Arc<StoredFleet>, Memory),
        socket: UdpSocket,
        observers: Observers,
    ) -> anyhow::Result<Self> {
        let (me, options, codecs) =
            (node_of(settings.address), settings.options, Codecs::new(settings.address, &stored));
        let role = |role, service| settings.roles.has(role).then_some(pid(service, me));
        let mut machine = Self {
            settings: settings.clone(),
            kernel: Kernel::open(settings, socket, &codecs, &stored.fleet())?,
            stored: Arc::clone(&stored),
            fleet: Arc::default(),
            ingress: role(Roles::INGRESS, Service::Ingress)
                .map(|pid| Driver::new(pid, Ingress::new(Rendezvous, options))),
            tracker: role(Roles::TRACKER, Service::Tracker)
                .map(|pid| Driver::new(pid, Tracker::new(me, epoch, Rendezvous, options))),
            agent: role(Roles::HOST_AGENT, Service::HostAgent)
                .map(|pid| Driver::new(pid, HostAgent::new(epoch, Rendezvous, options))),
            egress: role(Roles::EGRESS, Service::Egress).map(|pid| Driver::new(pid, Egress::default())),
            links: Driver::new(pid(LINKS, me), Links::new(options)),
            deputy: Driver::new(pid(DEPUTY, me), Deputy::new(epoch, memory.clone(), options)),
            host: settings.roles.has(Roles::HOST_AGENT).then(|| Host::new(settings)),
            edge: settings.roles.has(Roles::INGRESS).then(Edge::new),
            expiry: Expiry::new(settings.udp_idle),
            counts: Counts::default(),
            observers,
            ticks: 0,
            codecs,
            quic_servers: BTreeMap::new(),
            heartbeats: Heartbeats::default(),
            effects: Vec::new(),
            datagram: Vec::new(),
        };
        machine.follow_settings();
        machine.adopt()?;
        SERVICES.into_iter().for_each(|service| machine.step(service, Input::Start));
        machine.tell(Service::HostAgent, LocalMessage::Remembered(memory));
        machine.on_stored(stored);
        Ok(machine)
    }

    /// Takes over the flows that the kernel still has.
    fn adopt(&mut self) -> anyhow::Result<()> {
        let mut flows = self.kernel.maps().map(|maps| maps.adopt()).transpose()?.unwrap_or_default();
        if let Some(ingress) = &mut self.ingress {
            flows.iter().for_each(|(flow, host)| ingress.process.replay(Record::Added(*flow, node_of(*host))));
        }
        if let Some((host, own)) = self.agent.as_mut().zip(self.host.as_mut()) {
            let services = own.watched.borrow().clone();
            let mut connections =
                sockets::connections(&services).context("the kernel does not list its connections")?;
            // Conntrack keeps a UDP flow that has ended here, and may have started over at another host.
            let behind_dnat = translated::flows(&services).unwrap_or_default();
            connections.extend(behind_dnat.into_iter().filter(|flow| flow.service.transport == Transport::Tcp));
            let (me, has_table) = (self.settings.address, self.kernel.maps().is_some_and(|maps| maps.is_inherited));
            flows.iter().for_each(|(flow, _)| host.process.replay(Record::Added(*flow, node_of(me))));
            for flow in connections.into_iter().filter(|flow| !host.process.is_open(flow)).collect::<Vec<_>>() {
                host.process.add_claim(flow);
                // Without a table, nearly all connections were open. They go on until a tracker names another host.
                if !has_table {
                    host.process.replay(Record::Added(flow, node_of(me)));
                }
                flows.push((flow, me));
            }
            if !flows.is_empty() {
                own.skip_slow_start();
            }
            for (flow, _) in flows {
                self.expiry.add(flow, clock::wall_ms());
                self.put_into_xdp(&flow);
            }
        }
        Ok(())
    }

    pub(super) fn on_stored(&mut self, stored: Arc<StoredFleet>) {
        let (me, fleet) = (self.settings.address, Arc::new(stored.fleet()));
        if !self.stored.secrets().eq(stored.secrets()) {
            self.codecs = Codecs::new(me, &stored);
            self.kernel.tell_xdp(|maps| maps.set_tokens(self.codecs.tokens()));
        }
        (self.stored, self.fleet) = (Arc::clone(&stored), Arc::clone(&fleet));
        // The links greet new peers at once, and must not tell them that a host is fit before it is.
        self.follow_settings();
        self.tell_news();
        self.tell(DEPUTY, LocalMessage::Stored(Arc::clone(&fleet)));
        self.heartbeats.on_fleet(node_of(me), &fleet);
        self.quic_servers.clear();
        for ((node, machine), stored) in fleet.machines().iter().zip(stored.machines.values()) {
            for (id, service) in
                stored.process.quic_server_id.iter().flat_map(|id| machine.services.iter().map(move |it| (id, it)))
            {
                self.quic_servers.insert((id.to_be_bytes(), *service), *node);
            }
        }
        self.counts.hosts.retain(|host, _| fleet.is_host(*host));
        self.counts.services.retain(|service, _| fleet.services().contains_key(service));
        self.kernel.tell_xdp(|maps| maps.set_fleet(&fleet));
        if self.host.is_none() {
            self.kernel.serve(fleet.services().keys().map(|service| service.ip));
        }
        self.follow_services();
        self.tell_news();
    }

    /// A packet from the TUN device: a client's at an ingress, and a service's at a host.
    pub fn on_packet(&mut self, bytes: &[u8]) {
        let direction = if self.ingress.is_some() { Direction::Request } else { Direction::Reply };
        let read = packet::read(bytes, direction);
        if direction == Direction::Reply && Knocks::is_answer(bytes) {
            return self.on_knock_answered(bytes);
        }
        match (read, &mut self.edge) {
            (Ok(headers), _) if headers.length > self.kernel.mtu() => self.refuse(Refusal::TooBig),
            (Ok(headers), _) => self.on_read(&headers, bytes, direction),
            // The kernel cuts the whole datagram up again, when it is on its way to the host.
            (Err(Refusal::Fragment), Some(edge)) => match edge.fragments.add(bytes) {
                Ok(None) => {}
                Ok(Some(whole)) => match packet::read(&whole, direction) {
                    Ok(headers) => self.on_read(&headers, &whole, direction),
                    Err(refusal) => self.refuse(refusal),
                },
                Err(refusal) => self.refuse(refusal),
            },
            (Err(refusal), _) => self.refuse(refusal),
        }
    }

    fn on_read(&mut self, headers: &Headers, bytes: &[u8], direction: Direction) {
        let (stage, bytes) = (self.stage_of(headers), Bytes::copy_from_slice(&bytes[..headers.length]));
        let packet = Packet { flow: headers.flow, stage, returns: 0, bytes };
        match direction {
            Direction::Request => self.tell(Service::Ingress, LocalMessage::Request(packet)),
            Direction::Reply => self.tell(Service::HostAgent, LocalMessage::Reply(packet)),
        }
    }

    fn stage_of(&self, headers: &Headers) -> Stage {
        let server = headers.quic_server_id.and_then(|id| self.quic_servers.get(&(id, headers.flow.service)));
        server.map_or(headers.stage, |host| Stage::Migrates(*host))
    }

    pub fn on_datagram(&mut self, from: Ipv4Addr, datagram: &[u8]) {
        if !self.fleet.machines().contains_key(&node_of(from)) {
            return self.refuse(Refusal::UnknownSender);
        }
        match self.codecs.decode(from, datagram) {
            Ok(Some(PeerMessage::Relay { from: sender, to, message })) => {
                self.on_relay(node_of(from), sender, to, message)
            }
            Ok(message) => self.on_message(node_of(from), message),
            Err(refusal) => self.refuse(refusal),
        }
    }

    /// A message passes one relay at most, and only between machines of the fleet.
    fn on_relay(&mut self, last_hop: NodeId, from: NodeId, to: NodeId, message: Bytes) {
        if ![from, to].iter().all(|node| self.fleet.machines().contains_key(node)) {
            return self.refuse(Refusal::UnknownSender);
        }
        if to != node_of(self.settings.address) {
            if last_hop == from {
                self.send_directly(to, Some(&PeerMessage::Relay { from, to, message }));
            }
            return;
        }
        match (!message.is_empty()).then(|| PeerMessage::from_bytes(message)).transpose() {
            Ok(message) => self.on_message(from, message),
            Err(_) => self.refuse(Refusal::Malformed),
        }
    }

    /// Without a message, it is a heartbeat.
    fn on_message(&mut self, from: NodeId, message: Option<PeerMessage>) {
        if from != node_of(self.settings.address) {
            self.heartbeats.on_heard(from);
        }
        let Some(mut message) = message else { return };
        if let PeerMessage::Returned(packet) = &mut message {
            // The host has not looked for a QUIC server's id.
            packet.stage =
                packet::read(&packet.bytes, Direction::Request).map_or(packet.stage, |headers| self.stage_of(&headers));
        }
        self.before_agent(&message);
        // Only an audit's answer goes by the sender's role, and both roles that audit take it.
        let from = pid(Service::Tracker, from);
        let Some((last, others)) = message.receivers().split_last() else { return };
        others.iter().for_each(|service| self.step(*service, Input::Message(from, Message::Peer(message.clone()))));
        self.step(*last, Input::Message(from, Message::Peer(message)));
    }

    pub fn on_time(&mut self) {
        SERVICES.into_iter().for_each(|service| self.step(service, Input::Time));
    }

    pub fn on_beat(&mut self) {
        for (to, suspect) in self.heartbeats.beat() {
            match self.links.process.relay(to) {
                None => self.send_directly(to, None),
                Some(relay) => {
                    let from = node_of(self.settings.address);
                    self.send_directly(relay, Some(&PeerMessage::Relay { from, to, message: Bytes::new() }));
                }
            }
            if let Some(suspect) = suspect {
                let _ = self.observers.silent.try_send(suspect); // without room, it comes again
            }
        }
    }

    pub fn on_tick(&mut self) {
        self.ticks += 1;
        if let Some(maps) = self.kernel.maps().filter(|_| self.ticks.is_multiple_of(NEXT_HOP_TICKS)) {
            maps.forget_next_hops();
        }
        self.on_tick_of_host();
        self.on_tick_of_ingress();
        self.tell_news();
    }

    pub(super) fn tell_news(&mut self) {
        let (revision, reaches_tracker) = (self.fleet.revision(), self.links.process.reaches_tracker());
        let news = News { revision, reaches_tracker, ..self.news_of_host().unwrap_or_default() };
        self.tell(LINKS, LocalMessage::News(Arc::new(news)));
    }

    /// Tells XDP the load, and returns when the next alarm is due.
    pub fn end_turn(&mut self) -> Option<Instant> {
        if self.edge.as_ref().is_some_and(|edge| edge.has_news) {
            self.decide_routes();
        }
        let load = self.agent.as_ref().filter(|host| !host.process.is_full()).map_or(0, |host| host.process.load());
        self.kernel.tell_xdp(|maps| {
            // Below the limit the exact load does not matter. When the table is full, the agent itself has to say so.
            maps.settings.load = if load >= maps.settings.limit { load } else { 0 };
            maps.publish()
        });
        let ingress = self.ingress.as_mut().and_then(Driver::next_deadline);
        let tracker = self.tracker.as_mut().and_then(Driver::next_deadline);
        let agent = self.agent.as_mut().and_then(Driver::next_deadline);
        [ingress, tracker, agent, self.links.next_deadline(), self.deputy.next_deadline()].into_iter().flatten().min()
    }

    pub(super) fn tell(&mut self, service: Service, message: LocalMessage) {
        self.step(service, Input::Message(Pid::outside(0, 0), message.into()));
    }

    fn step(&mut self, service: Service, input: Input) {
        let (now, mut effects) = (clock::now(), std::mem::take(&mut self.effects));
        assert!(effects.is_empty(), "each effect is carried out once, in the step that led to it");
        match service {
            Service::Ingress => self.ingress.as_mut().map(|it| it.step(input, now, &mut effects)),
            Service::Tracker => self.tracker.as_mut().map(|it| it.step(input, now, &mut effects)),
            Service::HostAgent => self.agent.as_mut().map(|it| it.step(input, now, &mut effects)),
            LINKS => Some(&mut self.links).map(|it| it.step(input, now, &mut effects)),
            DEPUTY => Some(&mut self.deputy).map(|it| it.step(input, now, &mut effects)),
            _ => self.egress.as_mut().map(|it| it.step(input, now, &mut effects)),
        };
        for effect in effects.drain(..) {
            self.carry_out(effect);
        }
        self.effects = effects;
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Record(Record::Added(flow, host)) => {
                self.kernel.speed_up(&flow, address_of(host));
                if let Some(own) = &mut self.host {
                    own.on_opened(&flow);
                    self.expiry.add(flow, clock::wall_ms());
                }
            }
            Effect::Record(Record::Removed(flow)) => {
                if let Some(maps) = self.kernel.maps() {
                    maps.remove(&flow);
                }
            }
            Effect::Send(to, Message::Peer(message)) => {
                match &message {
                    PeerMessage::Forward(packet) | PeerMessage::Deliver(packet, _) => {
                        self.counts.hosts.entry(to.node).or_default().add(1, packet.bytes.len() as u64);
                        self.count_request(packet);
                    }
                    PeerMessage::Reply(_) => self.counts.packets += 1,
                    PeerMessage::Rejected { load, .. } => {
                        self.counts.rejected += 1;
                        *self.counts.rejections.entry(load.map_or(Reason::Limit, |load| load.reason)).or_default() += 1;
                    }
                    _ => {}
                }
                let (to, message) = self.links.process.route(node_of(self.settings.address), to.node, message);
                self.send_directly(to, Some(&message));
            }
            Effect::Send(_, Message::Local(LocalMessage::Request(packet))) => {
                self.count_request(&packet);
                self.deliver(&packet);
            }
            Effect::Send(_, Message::Local(LocalMessage::Reply(packet))) => {
                self.counts.packets += 1;
                self.note(self.kernel.send_to_client(&packet));
            }
            Effect::Send(_, Message::Local(LocalMessage::Dropped(why, count))) => {
                *self.counts.dropped.entry(name(why)).or_default() += u64::from(count);
            }
            Effect::Send(_, Message::Local(LocalMessage::Lost(packet))) => self.on_lost(&packet),
            Effect::Send(_, Message::Local(LocalMessage::Remember(memory))) => {
                self.observers.to_remember.send_replace(Some((Arc::clone(&self.stored), memory)));
            }
            Effect::Send(_, Message::Local(message)) => self.pass_on(&message),
        }
    }

    /// From one process of this machine to others.
    fn pass_on(&mut self, message: &LocalMessage) {
        match (message, &mut self.edge, &self.ingress) {
            (LocalMessage::Fleet(fleet), ..) => {
                if fleet.revision().is_amended() {
                    tracing::warn!("the cluster has not changed the fleet in time, so the deputy has: {fleet:?}");
                }
                self.fleet = Arc::clone(fleet);
            }
            (LocalMessage::Heard(node, Some(news)), Some(edge), Some(ingress)) => {
                let known = ingress.process.host_loads().news(*node);
                edge.has_news |= known.is_none_or(|known| known.verdicts != news.verdicts);
            }
            _ => {}
        }
        message.receivers().iter().for_each(|service| self.tell(*service, message.clone()));
    }

    pub(super) fn on_life(&mut self, flow: &Flow) {
        if self.expiry.on_life(flow) {
            self.put_into_xdp(flow);
        }
    }

    fn put_into_xdp(&mut self, flow: &Flow) {
        if self.agent.as_ref().is_some_and(|host| host.process.is_open(flow)) {
            self.kernel.maps().into_iter().for_each(|maps| maps.unpark(flow));
            self.kernel.speed_up(flow, self.settings.address);
        }
    }

    fn count_request(&mut self, packet: &Packet) {
        self.counts.packets += 1;
        self.counts.services.entry(packet.flow.service).or_default().add(1, packet.bytes.len() as u64);
    }

    fn send_directly(&mut self, to: NodeId, message: Option<&PeerMessage>) {
        self.codecs.encode(address_of(to), message, &mut self.datagram);
        self.note(self.kernel.socket.send_to(&self.datagram, (address_of(to), PORT)));
    }

    pub(super) fn note(&mut self, sent: std::io::Result<usize>) {
        if sent.is_err() {
            self.refuse(Refusal::NotSent);
        }
    }

    pub(super) fn refuse(&mut self, refusal: Refusal) {
        *self.counts.dropped.entry(refusal.name()).or_default() += 1;
    }
}

fn name(why: Dropped) -> &'static str {
    match why {
        Dropped::NoService => "no_service",
        Dropped::NoFlow => "no_flow",
        Dropped::Refused => "refused",
        Dropped::Unanswered => "unanswered",
        Dropped::Overflow => "overflow",
    }
}
