//! A machine with all roles, wired as the data path wires them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_checker::models::jlb::flow;
use quorate_model::{AlarmChange, Choose, Context, Event, NodeId, Outbox, Process, Service, Wire};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{
    self, Candidacy, Fleet, FleetMachine, Flow, HostAgent, Ingress, LEVEL, LINKS, Links, LocalMessage, Options, Packet,
    PeerMessage, Precedence, ROSTER, Rendezvous, Roster, ServiceAddress, Stage, TAKEOVER, Takeover, Timer, Tracker,
};

use super::{ADDRESSES, CLIENTS, Message, Role, pid_of};

/// Which of its processes run. An exploration leaves out those that it is not about.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Parts {
    /// The roster, the ingress, the tracker and the host agent.
    Roles,
    /// The takeover, in a fleet that never changes.
    Takeover,
    All,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Machine {
    pub node: NodeId,
    pub epoch: u64,
    /// How often it has lost power.
    pub life: u64,
    pub roster: Roster,
    pub takeover: Takeover,
    pub tracker: Tracker,
    /// Each host that a tracker has named to it for a flow, in any life. Only a SYN that comes again gets a second one.
    pub placed: BTreeSet<(Flow, NodeId)>,
    pub has_reclaimed: bool,
    ingress: Ingress,
    agent: HostAgent,
    links: Links,
    sockets: BTreeSet<Flow>,
    /// What it has sent to itself. That arrives at the end of the event, which keeps explorations small.
    loopback: VecDeque<PeerMessage>,
    count: u32,
    parts: Parts,
    /// No message of these machines arrives here.
    unheard: BTreeSet<NodeId>,
    options: Options,
}

/// An event for any of the processes: all have the same messages and alarms.
type Input = Event<Ingress>;

fn entry(epoch: u64) -> FleetMachine {
    let roles = Roles::INGRESS.and(Roles::TRACKER).and(Roles::HOST_AGENT);
    FleetMachine { epoch, roles, services: vec![flow(0).service], greets: true, level: LEVEL, ..Default::default() }
}

impl Machine {
    pub fn new(node: NodeId, count: u32, parts: Parts, unheard: BTreeSet<NodeId>, options: Options) -> Self {
        Self::in_epoch(1, node, count, parts, unheard, options)
    }

    fn in_epoch(
        epoch: u64,
        node: NodeId,
        count: u32,
        parts: Parts,
        unheard: BTreeSet<NodeId>,
        options: Options,
    ) -> Self {
        let listed = (1..=count).map(NodeId).collect();
        Self {
            node,
            epoch,
            life: 0,
            roster: Roster::new(Candidacy { machine: entry(epoch), listed, names_cluster: false }, options),
            takeover: Takeover::new(options),
            tracker: Tracker::new(node, epoch, Rendezvous, options),
            placed: BTreeSet::new(),
            has_reclaimed: false,
            ingress: Ingress::new(Rendezvous, options),
            agent: HostAgent::new(epoch, Rendezvous, options),
            links: Links::new(options),
            sockets: BTreeSet::new(),
            loopback: VecDeque::new(),
            count,
            parts,
            unheard,
            options,
        }
    }

    /// A crash takes the process, whose sockets stay, or the whole machine.
    pub fn after_crash(&self, chance: &mut dyn Choose) -> Self {
        let mut next =
            Self::in_epoch(self.epoch + 1, self.node, self.count, self.parts, self.unheard.clone(), self.options);
        next.placed.clone_from(&self.placed);
        next.life = self.life;
        if chance.choose(2) == 0 {
            next.life += 1;
        } else {
            next.sockets.clone_from(&self.sockets);
            next.sockets.iter().for_each(|flow| next.agent.add_claim(*flow));
        }
        next
    }

    /// The flows whose packets reach a socket here.
    pub fn open(&self) -> impl Iterator<Item = Flow> {
        self.sockets.iter().copied().filter(|flow| self.agent.is_open(flow))
    }

    pub fn on(&mut self, event: Event<Role>, cx: &mut Context<'_, Role>) {
        match event {
            Event::Start => self.on_start(cx),
            Event::Alarm((service, timer)) => self.step(service, Input::Alarm(timer), cx),
            Event::Message { from, message: Message::Peer(message) } => {
                if !self.unheard.contains(&from.node) {
                    self.on_peer(from.node, message, cx);
                }
            }
            Event::Message { from, message } => match message {
                Message::Asks(address) if self.takeover.holds(address.ip) => cx.send(from, Message::Has(address)),
                Message::Has(address) => {
                    let precedence = if self.node < from.node { Precedence::Own } else { Precedence::Rival };
                    self.tell(TAKEOVER, LocalMessage::Rival(address.ip, precedence), cx);
                }
                Message::Request(packet) => self.tell(Service::Ingress, LocalMessage::Request(packet), cx),
                Message::Heard(node) => self.tell(ROSTER, LocalMessage::Heard(node, Some(Arc::default())), cx),
                Message::Silent(node) => self.tell(ROSTER, LocalMessage::Heard(node, None), cx),
                _ => {} // a question for another machine
            },
        }
        while let Some(message) = self.loopback.pop_front() {
            self.on_peer(self.node, message, cx);
        }
    }

    fn broadcast(&self, frame: &Message, cx: &mut Context<'_, Role>) {
        for other in (1..=self.count).map(NodeId).filter(|other| *other != self.node) {
            cx.send(pid_of(other), frame.clone());
        }
    }

    fn on_start(&mut self, cx: &mut Context<'_, Role>) {
        for service in [LINKS, TAKEOVER, ROSTER] {
            self.step(service, Input::Start, cx);
        }
        if self.parts == Parts::Takeover {
            let fleet = Fleet::new(1, (1..=self.count).map(|node| (NodeId(node), entry(1))).collect());
            self.tell(TAKEOVER, LocalMessage::Fleet(Arc::new(fleet)), cx);
            self.tell(TAKEOVER, LocalMessage::Able([ADDRESSES[0]].into()), cx);
        }
    }

    fn on_peer(&mut self, from: NodeId, message: PeerMessage, cx: &mut Context<'_, Role>) {
        match message {
            PeerMessage::Relay { to, .. } if to != self.node => cx.send(pid_of(to), Message::Peer(message)),
            PeerMessage::Relay { from, message, .. } => {
                self.on_peer(from, Wire::from_bytes(message).expect("the links have written it"), cx);
            }
            _ if !self.roster.admits(from, &message) => {}
            _ => {
                if let (PeerMessage::Found { flow, host, .. }, Parts::All) = (&message, self.parts) {
                    self.placed.insert((*flow, *host));
                }
                for service in message.receivers() {
                    let message = jlb::Message::Peer(message.clone());
                    self.step(*service, Input::Message { from: pid_of(from), message }, cx);
                }
            }
        }
    }

    /// As with TCP, only a SYN makes a socket.
    fn on_packet(&mut self, packet: Packet, cx: &mut Context<'_, Role>) {
        if packet.stage == Stage::Opens {
            self.sockets.insert(packet.flow);
        }
        if self.parts == Parts::All && self.sockets.contains(&packet.flow) {
            let reply = Packet { bytes: (self.node, self.life).to_bytes(), ..packet };
            cx.send(CLIENTS, Message::Reply(reply));
        }
    }

    fn on_output(&mut self, output: LocalMessage, cx: &mut Context<'_, Role>) {
        match output {
            LocalMessage::Request(packet) => self.on_packet(packet, cx),
            LocalMessage::Agreed(fleet) => {
                let able = ADDRESSES.into_iter().filter(|_| fleet.is_host(self.node)).collect();
                self.on_output(LocalMessage::Fleet(fleet), cx);
                self.tell(TAKEOVER, LocalMessage::Able(able), cx);
            }
            LocalMessage::Ask(address) => self.broadcast(&Message::Asks(ServiceAddress::whole(address)), cx),
            LocalMessage::Announce(address) => self.broadcast(&Message::Has(ServiceAddress::whole(address)), cx),
            _ => output.receivers().iter().for_each(|service| self.tell(*service, output.clone(), cx)),
        }
    }

    fn tell(&mut self, service: Service, message: LocalMessage, cx: &mut Context<'_, Role>) {
        self.step(service, Input::Message { from: cx.me, message: message.into() }, cx);
    }

    fn step(&mut self, service: Service, input: Input, cx: &mut Context<'_, Role>) {
        let claimed = self.agent.claim_count();
        let open = self.agent.open_count();
        let sent = match (service, self.parts) {
            (TAKEOVER, Parts::Takeover | Parts::All) => run(&mut self.takeover, service, input, cx),
            (_, Parts::Takeover) => return,
            (LINKS, Parts::All) => run(&mut self.links, service, input, cx),
            (ROSTER, _) => run(&mut self.roster, service, input, cx),
            (Service::Ingress, _) => run(&mut self.ingress, service, input, cx),
            (Service::Tracker, _) => run(&mut self.tracker, service, input, cx),
            (Service::HostAgent, _) => run(&mut self.agent, service, input, cx),
            _ => return, // this machine has no such process
        };
        self.has_reclaimed |= self.agent.claim_count() < claimed && self.agent.open_count() > open;
        for (to, message) in sent {
            match message {
                jlb::Message::Local(output) => self.on_output(output, cx),
                jlb::Message::Peer(message) if to == self.node => self.loopback.push_back(message),
                jlb::Message::Peer(message) => {
                    let (to, message) = self.links.route(self.node, to, message);
                    cx.send(pid_of(to), Message::Peer(message));
                }
            }
        }
    }
}

/// Lets a process take a step, and returns what it sends.
fn run<P>(process: &mut P, service: Service, input: Input, cx: &mut Context<'_, Role>) -> Vec<(NodeId, jlb::Message)>
where
    P: Process<Message = jlb::Message, Timer = Timer>,
{
    let mut outbox = Outbox::new();
    process.on(input.role(), &mut Context::new(cx.me, cx.now, &mut outbox, &mut Chance(cx)));
    while outbox.take_record().is_some() {
        outbox.synced(1);
    }
    while let Some(change) = outbox.alarm_change() {
        match change {
            AlarmChange::Set(timer, after) => cx.set((service, timer), after),
            AlarmChange::Stop(timer) => cx.stop((service, timer)),
        }
    }
    std::iter::from_fn(|| outbox.release()).map(|(to, message)| (to.node, message)).collect()
}

/// Passes a process's choices on to the host of the machine.
struct Chance<'c, 'a>(&'c mut Context<'a, Role>);

impl Choose for Chance<'_, '_> {
    fn choose(&mut self, count: usize) -> usize {
        *self.0.choose(&Vec::from_iter(0..count))
    }
}
