//! Runs the processes of a machine, gives them their fleets, and carries out what they decide.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use quorate_fleet_catalog::address::{Addresses, node_of};
use quorate_fleet_catalog::report::Traffic;
use quorate_fleet_catalog::stored::StoredFleet;
use quorate_model::{Instant, NodeId, Pid, Process, Service};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{
    DEPUTY, Deputy, Dropped, Egress, Fleet, Flow, HostAgent, Ingress, LINKS, Links, LocalMessage, Memory, Message,
    News, Packet, PeerMessage, ROSTER, Reason, Record, Rendezvous, ServiceAddress, TAKEOVER, Takeover, Tracker,
    Transport, pid,
};
use quorate_runtime::clock;
use tokio::sync::mpsc;

use super::bundles::Bundles;
use super::driver::{Driver, Effect, Input};
use super::expiry::Expiry;
use super::heartbeats::Heartbeats;
use super::host::Host;
use super::host_probe::HostProbes;
use super::ingress::Edge;
use super::kernel::Kernel;
use super::listed::Listed;
use super::{Command, Observers, Origin};
use crate::Settings;
use crate::gue::Codecs;
use crate::netlink::{sockets, translated};
use crate::network::Neighbours;
use crate::report::Refusal;

/// The roster comes last, since it hands the others a fleet when it starts.
const SERVICES: [Service; 8] =
    [Service::Ingress, Service::Tracker, Service::HostAgent, Service::Egress, LINKS, DEPUTY, TAKEOVER, ROSTER];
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
    pub takeover: Option<Driver<Takeover>>,
    /// `None` with a cluster.
    pub listed: Option<Listed>,
    pub addresses: Addresses,
    pub host: Option<Host>,
    pub edge: Option<Edge>,
    pub expiry: Expiry,
    pub counts: Counts,
    pub observers: Observers,
    pub ticks: u64,
    pub codecs: Codecs,
    pub quic_servers: BTreeMap<([u8; 4], ServiceAddress), NodeId>,
    pub heartbeats: Heartbeats,
    effects: Vec<Effect>,
    pub datagram: Vec<u8>,
    bundles: Bundles,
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
        origin: Origin,
        socket: UdpSocket,
        observers: Observers,
        commands: mpsc::Sender<Command>,
    ) -> anyhow::Result<Self> {
        let (stored, memory, listed) = match origin {
            Origin::Stored(stored, memory) => (stored, memory, None),
            Origin::Listed(plan) => {
                let stored = Arc::new(plan.fleet.clone());
                (stored, Memory::default(), Some(Listed::new(settings.address, *plan, settings.options)))
            }
        };
        let (me, options, codecs) =
            (node_of(settings.address), settings.options, Codecs::new(settings.address, &stored));
        let role = |role, service| settings.roles.has(role).then_some(pid(service, me));
        let mut machine = Self {
            settings: settings.clone(),
            kernel: Kernel::open(settings, socket, &codecs, &stored)?,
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
            takeover: role(Roles::INGRESS, TAKEOVER).map(|pid| Driver::new(pid, Takeover::new(options))),
            listed,
            addresses: Addresses::default(),
            host: settings.roles.has(Roles::HOST_AGENT).then(|| Host::new(settings)),
            edge: settings.roles.has(Roles::INGRESS).then(|| Edge::new(commands)),
            expiry: Expiry::new(settings.udp_idle),
            counts: Counts::default(),
            observers,
            ticks: 0,
            codecs,
            quic_servers: BTreeMap::new(),
            heartbeats: Heartbeats::default(),
            effects: Vec::new(),
            datagram: Vec::new(),
            bundles: Bundles::default(),
        };
        stored.machines.keys().for_each(|address| machine.addresses.add(*address));
        machine.follow_settings();
        machine.adopt()?;
        SERVICES.into_iter().for_each(|service| machine.step(service, Input::Start));
        if machine.listed.is_none() {
            machine.tell(Service::HostAgent, LocalMessage::Remembered(memory));
            machine.on_stored(stored);
        }
        Ok(machine)
    }

    pub fn node(&self) -> NodeId {
        node_of(self.settings.address)
    }

    /// Takes over the flows that the kernel still has.
    fn adopt(&mut self) -> anyhow::Result<()> {
        let me = self.node();
        let known = self.kernel.maps().map(|maps| maps.adopt()).transpose()?.unwrap_or_default();
        let mut flows = Vec::new();
        for (flow, host) in known.into_iter().map(|(flow, host)| (flow, node_of(host.into()))) {
            match &mut self.ingress {
                _ if HostProbes::is_own(&flow) => self.kernel.forget(&flow),
                Some(ingress) if host != me => ingress.process.replay(Record::Added(flow, host)),
                _ => flows.push(flow),
            }
        }
        if let Some((host, own)) = self.agent.as_mut().zip(self.host.as_mut()) {
            let services = own.watched.borrow().clone();
            let mut connections =
                sockets::connections(&services).context("the kernel does not list its connections")?;
            // Conntrack keeps a UDP flow that has ended here, and may have started over at another host.
            let behind_dnat = translated::flows(&services).unwrap_or_default();
            connections.extend(behind_dnat.into_iter().filter(|flow| flow.service.transport == Transport::Tcp));
            let has_table = self.kernel.maps().is_some_and(|maps| maps.is_inherited);
            flows.iter().for_each(|flow| host.process.replay(Record::Added(*flow, me)));
            for flow in connections.into_iter().filter(|flow| !host.process.is_open(flow)).collect::<Vec<_>>() {
                host.process.add_claim(flow);
                // Without a table, nearly all connections were open. They go on until a tracker names another host.
                if !has_table {
                    host.process.replay(Record::Added(flow, me));
                }
                flows.push(flow);
            }
            if !flows.is_empty() {
                own.skip_slow_start();
            }
            for flow in flows {
                self.expiry.add(flow, clock::wall_ms());
                self.put_into_xdp(&flow);
            }
        }
        Ok(())
    }

    /// A fleet from the cluster ends the work of the roster.
    pub(super) fn on_stored(&mut self, stored: Arc<StoredFleet>) {
        self.listed = None;
        let fleet = Arc::new(stored.fleet());
        self.heartbeats.on_fleet(self.node(), &fleet);
        self.follow(stored, Arc::clone(&fleet), |machine| machine.tell(DEPUTY, LocalMessage::Stored(fleet)));
    }

    /// Sets the machine up for the next fleet. `hand_over` gives it to the processes.
    pub(super) fn follow(&mut self, stored: Arc<StoredFleet>, fleet: Arc<Fleet>, hand_over: impl FnOnce(&mut Self)) {
        let me = self.settings.address;
        stored.machines.keys().for_each(|address| self.addresses.add(*address));
        if !self.stored.secrets().eq(stored.secrets()) {
            self.codecs = Codecs::new(me, &stored);
            self.kernel.tell_xdp(|maps| maps.set_tokens(self.codecs.tokens()));
        }
        (self.stored, self.fleet) = (Arc::clone(&stored), Arc::clone(&fleet));
        // The links greet new peers at once, and must not tell them that a host is fit before it is.
        self.follow_settings();
        self.tell_news();
        hand_over(self);
        self.quic_servers.clear();
        for (address, machine) in &stored.machines {
            let (node, Some(id)) = (node_of(*address), machine.process.quic_server_id) else { continue };
            let services = fleet.machines().get(&node).into_iter().flat_map(|machine| &machine.services);
            self.quic_servers.extend(services.map(|service| ((id.to_be_bytes(), *service), node)));
        }
        self.counts.hosts.retain(|host, _| fleet.is_host(*host));
        self.counts.services.retain(|service, _| fleet.services().contains_key(service));
        self.kernel.tell_xdp(|maps| maps.set_fleet(&fleet));
        if self.host.is_none() || self.edge.is_some() {
            let of_objects = stored.services.values().flat_map(|object| object.services());
            self.kernel.pass(fleet.services().keys().copied().chain(of_objects).map(|service| service.ip));
        }
        self.follow_services();
        self.tell_news();
    }

    pub fn on_time(&mut self) {
        SERVICES.into_iter().for_each(|service| self.step(service, Input::Time));
    }

    pub fn on_beat(&mut self) {
        for (to, suspect) in self.heartbeats.beat(&self.addresses) {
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
        self.on_tick_of_host_probes();
        self.on_tick_of_entry_probes();
        self.on_tick_of_ingress();
        self.tell_mean_loads();
        self.tell_news();
    }

    /// The first tracker tells each host how loaded its fellows are, from which the host finds its limit.
    fn tell_mean_loads(&mut self) {
        let Some(tracker) = self.tracker.as_ref().filter(|_| self.fleet.trackers().first() == Some(&self.node()))
        else {
            return;
        };
        let firsts = BTreeSet::from_iter(self.fleet.machines().values().filter_map(|machine| machine.services.first()));
        let means =
            firsts.into_iter().flat_map(|service| tracker.process.host_loads().mean_loads(&self.fleet, service));
        for (host, mean) in BTreeMap::from_iter(means) {
            self.send_directly(host, Some(&PeerMessage::MeanLoad(mean)));
        }
    }

    pub(super) fn tell_news(&mut self) {
        let (revision, reaches_tracker) = (self.fleet.revision(), self.links.process.reaches_tracker());
        let news = News { revision, reaches_tracker, ..self.news_of_host().unwrap_or_default() };
        self.tell(LINKS, LocalMessage::News(Arc::new(news)));
    }

    /// Sends the open bundles, tells XDP the load, and returns when the next alarm is due.
    pub fn end_turn(&mut self) -> Option<Instant> {
        if self.edge.as_ref().is_some_and(|edge| edge.has_news) {
            self.decide_routes();
        }
        while let Some((to, body)) = self.bundles.take_any() {
            self.send_bundle(to, &body);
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
        let takeover = self.takeover.as_mut().and_then(Driver::next_deadline);
        [ingress, tracker, agent, takeover, self.links.next_deadline(), self.deputy.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn tell(&mut self, service: Service, message: LocalMessage) {
        self.step(service, Input::Message(Pid::outside(0, 0), message.into()));
    }

    pub(super) fn step(&mut self, service: Service, input: Input) {
        let (now, mut effects) = (clock::now(), std::mem::take(&mut self.effects));
        assert!(effects.is_empty(), "each effect is carried out once, in the step that led to it");
        match service {
            Service::Ingress => self.ingress.as_mut().map(|it| it.step(input, now, &mut effects)),
            Service::Tracker => self.tracker.as_mut().map(|it| it.step(input, now, &mut effects)),
            Service::HostAgent => self.agent.as_mut().map(|it| it.step(input, now, &mut effects)),
            LINKS => Some(&mut self.links).map(|it| it.step(input, now, &mut effects)),
            DEPUTY => Some(&mut self.deputy).map(|it| it.step(input, now, &mut effects)),
            TAKEOVER => self.takeover.as_mut().map(|it| it.step(input, now, &mut effects)),
            ROSTER => self.listed.as_mut().map(|it| it.roster.step(input, now, &mut effects)),
            _ => self.egress.as_mut().map(|it| it.step(input, now, &mut effects)),
        };
        for effect in effects.drain(..) {
            self.carry_out(service, effect);
        }
        self.effects = effects;
    }

    /// The ingress and the host of one machine share the table of XDP. Only the host writes the flows that are here.
    fn on_record(&mut self, writer: Service, record: Record) {
        let is_here = |flow: &Flow| self.agent.as_ref().is_some_and(|agent| agent.process.is_open(flow));
        match (writer, record) {
            (Service::Ingress, Record::Added(flow, host)) if host == self.node() || is_here(&flow) => {}
            (Service::Ingress, Record::Removed(flow)) if is_here(&flow) => {}
            (Service::Ingress, Record::Added(flow, host)) => self.kernel.speed_up(&flow, host),
            (_, Record::Added(flow, host)) => {
                self.kernel.speed_up(&flow, host);
                if let Some(own) = &mut self.host {
                    own.on_opened(&flow);
                }
                self.expiry.add(flow, clock::wall_ms());
            }
            (_, Record::Removed(flow)) => self.kernel.forget(&flow),
        }
    }

    fn carry_out(&mut self, actor: Service, effect: Effect) {
        match effect {
            Effect::Record(record) => self.on_record(actor, record),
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
                // An ingress counts for each service what clients send to it.
                match self.edge {
                    Some(_) => self.counts.packets += 1,
                    None => self.count_request(&packet),
                }
                self.deliver(&packet);
            }
            Effect::Send(_, Message::Local(LocalMessage::Reply(packet))) => {
                self.counts.packets += 1;
                self.note(self.kernel.send_to_client(packet.flow.client, &packet.bytes));
            }
            Effect::Send(_, Message::Local(LocalMessage::Dropped(why, count))) => {
                *self.counts.dropped.entry(name(why)).or_default() += u64::from(count);
            }
            Effect::Send(_, Message::Local(LocalMessage::Lost(packet))) => self.on_lost(&packet),
            Effect::Send(_, Message::Local(LocalMessage::Remember(memory))) => {
                self.observers.to_remember.send_replace(Some((Arc::clone(&self.stored), memory)));
            }
            Effect::Send(_, Message::Local(LocalMessage::Agreed(fleet))) => self.on_agreed(&fleet),
            Effect::Send(_, Message::Local(LocalMessage::Ask(address))) => {
                self.tell_neighbours(address, Neighbours::ask)
            }
            Effect::Send(_, Message::Local(LocalMessage::Announce(address))) => {
                self.tell_neighbours(address, Neighbours::announce);
            }
            Effect::Send(_, Message::Local(message)) => self.pass_on(&message),
        }
    }

    /// From one process of this machine to others.
    pub(super) fn pass_on(&mut self, message: &LocalMessage) {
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
            self.kernel.speed_up(flow, self.node());
        }
    }

    fn count_request(&mut self, packet: &Packet) {
        self.counts.packets += 1;
        self.counts.services.entry(packet.flow.service).or_default().add(1, packet.bytes.len() as u64);
    }

    pub(super) fn send_directly(&mut self, to: NodeId, message: Option<&PeerMessage>) {
        // The deputy admits a process without learning its level, and it may be of the previous release.
        let reads_bundles = self.fleet.is_current(to) && !self.fleet.revision().is_amended();
        let bundled = message.filter(|message| reads_bundles && Bundles::takes(message));
        let to = self.addresses.of(to);
        let earlier = match bundled {
            Some(message) => self.bundles.add(to, message),
            None => self.bundles.take_earlier(to),
        };
        if let Some(body) = earlier {
            self.send_bundle(to, &body);
        }
        if bundled.is_none() {
            self.codecs.encode(to, message, &mut self.datagram);
            self.note(self.kernel.send_to_peer(&self.datagram, to));
        }
    }

    fn send_bundle(&mut self, to: IpAddr, body: &[u8]) {
        self.codecs.encode_bundle(to, body, &mut self.datagram);
        self.note(self.kernel.send_to_peer(&self.datagram, to));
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
