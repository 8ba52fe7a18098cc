//! A machine: one role, and what its kernel and its link to the control log do.
//!
//! Any packet that the agent delivers makes a socket, as with UDP, so no wrong delivery goes unnoticed. A crash takes either the process,
//! so that flow tables and sockets stay, or the whole machine, which may then never return.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::{AlarmChange, Choose, Context, Event, NodeId, Outbox, Pid, Process, Service, Wire};
use quorate_protocols::jlb::membership::{Standing, Tenure, standing};
use quorate_protocols::jlb::{
    self, Egress, Fleet, Flow, HostAgent, Ingress, LocalMessage, Options, Packet, PeerMessage, Rendezvous, Stage,
    Tracker,
};

use super::{CLIENTS, CONTROL_LOG, JlbRole, Message, Timer};

const POLL: Duration = Duration::from_secs(1);
/// Longer than a client tries.
const IDLE: Duration = Duration::from_secs(45);

/// What happens to a machine besides crashes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Career {
    /// It never polls, and a crash may be its end.
    Explored,
    Stays,
    Joins(Duration),
    Drains(Duration),
    Dies(Duration),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Ingress(Ingress),
    Tracker(Tracker),
    Host(HostAgent),
    Egress(Egress),
    Gone,
}

/// A machine of the fleet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CastMachine {
    pub(super) node: NodeId,
    pub(super) role: Role,
    pub(super) sockets: BTreeSet<Flow>,
    /// The sockets that a host had when it heard of its removal, until a packet reaches them again.
    pub(super) given_up: BTreeSet<Flow>,
    /// Those of them that it was told another host has.
    pub(super) lost: BTreeSet<Flow>,
    /// Of a tracker: each question that could open a flow. A flow starts over only with a second one.
    pub(super) openings: Vec<Flow>,
    /// The last revision without this host that it has heard of.
    pub(super) absent_in: u64,
    /// How often the whole machine has died.
    pub(super) life: u64,
    entry: jlb::FleetMachine,
    career: Career,
    options: Options,
    /// The fleet that it was founded with, until it starts.
    founded: Option<Arc<Fleet>>,
    revision: u64,
}

impl CastMachine {
    pub(super) fn new(
        pid: Pid,
        entry: jlb::FleetMachine,
        career: Career,
        options: Options,
        fleet: &Arc<Fleet>,
    ) -> Self {
        let founded = fleet.machines().contains_key(&pid.node).then(|| Arc::clone(fleet));
        let role = match pid.service {
            Service::Ingress => Role::Ingress(Ingress::new(Rendezvous, options)),
            Service::Tracker => {
                let tracker = Tracker::new(pid.node, entry.epoch, Rendezvous, options);
                Role::Tracker(founded.iter().cloned().fold(tracker, Tracker::knowing))
            }
            Service::HostAgent => Role::Host(HostAgent::new(entry.epoch, Rendezvous, options)),
            _ => Role::Egress(Egress::default()),
        };
        let (sockets, given_up, lost, openings) = Default::default();
        Self {
            node: pid.node,
            role,
            sockets,
            given_up,
            lost,
            openings,
            absent_in: 0,
            life: 0,
            entry,
            career,
            options,
            founded,
            revision: 0,
        }
    }

    pub(super) fn after_crash(&self, chance: &mut dyn Choose) -> Self {
        let (epoch, options) = (self.entry.epoch + 1, self.options);
        let mut next = Self {
            founded: None,
            revision: 0,
            entry: jlb::FleetMachine { epoch, ..self.entry.clone() },
            ..self.clone()
        };
        let (has_tables, may_vanish) = (!matches!(self.role, Role::Tracker(_)), self.career == Career::Explored);
        let keeps_tables = has_tables && chance.choose(2) == 0;
        next.role = match &self.role {
            _ if may_vanish && !keeps_tables && chance.choose(2) == 0 => Role::Gone,
            Role::Ingress(old) => Role::Ingress(adopt(Ingress::new(Rendezvous, options), keeps_tables.then_some(old))),
            Role::Tracker(_) => Role::Tracker(Tracker::new(self.node, epoch, Rendezvous, options)),
            Role::Host(old) => {
                Role::Host(adopt(HostAgent::new(epoch, Rendezvous, options), keeps_tables.then_some(old)))
            }
            Role::Egress(_) => Role::Egress(Egress::default()),
            Role::Gone => Role::Gone,
        };
        if !keeps_tables {
            next.lose_power();
        }
        if let Role::Host(host) = &mut next.role {
            for flow in &next.given_up {
                if !host.is_open(flow) {
                    host.add_claim(*flow);
                }
            }
        }
        next
    }

    fn lose_power(&mut self) {
        (self.sockets, self.given_up) = Default::default();
        self.life += 1;
    }

    pub(super) fn on(&mut self, event: Event<JlbRole>, cx: &mut Context<'_, JlbRole>) {
        match event {
            Event::Start => self.on_start(cx),
            Event::Alarm(Timer::Poll) => self.poll(cx),
            Event::Alarm(Timer::Career) => {
                match std::mem::replace(&mut self.career, Career::Stays) {
                    Career::Drains(_) => self.entry.is_draining = true,
                    Career::Dies(_) => {
                        self.role = Role::Gone;
                        self.lose_power();
                    }
                    _ => {}
                }
                self.poll(cx);
            }
            Event::Alarm(Timer::Role(timer)) => self.step(Input::Alarm(timer), cx),
            Event::Alarm(Timer::Flow(flow)) | Event::Message { message: Message::Close(flow), .. } => {
                self.close(flow, cx)
            }
            Event::Message { from, message: Message::Peer(message) } => {
                match message {
                    _ if self.career == Career::Explored => {} // only a simulation asks why a connection broke
                    PeerMessage::Find(flow, Stage::Opens) => self.openings.push(flow),
                    PeerMessage::Found { flow, host, .. } if host != self.node && self.given_up.contains(&flow) => {
                        self.lost.insert(flow);
                    }
                    _ => {}
                }
                self.step(Input::Message { from, message: jlb::Message::Peer(message) }, cx);
            }
            Event::Message { message: Message::Request(packet), .. } => self.tell(LocalMessage::Request(packet), cx),
            Event::Message { message: Message::Fleet(fleet), .. } => self.on_fleet(fleet, cx),
            Event::Message { message: Message::FleetAndRequest(fleet, packet), .. } => {
                self.on_fleet(fleet, cx);
                self.tell(LocalMessage::Request(packet), cx);
            }
            Event::Message { .. } => {} // for the control log or the clients
        }
    }

    fn on_start(&mut self, cx: &mut Context<'_, JlbRole>) {
        self.step(Input::Start, cx);
        self.sockets.union(&self.given_up).for_each(|flow| cx.set(Timer::Flow(*flow), IDLE..IDLE));
        if let Career::Joins(after) | Career::Drains(after) | Career::Dies(after) = self.career {
            cx.set(Timer::Career, after..after);
        }
        match (self.founded.take(), self.career) {
            (Some(fleet), Career::Explored) => self.on_fleet(fleet, cx),
            (None, Career::Joins(_)) => {}
            (fleet, _) => {
                fleet.into_iter().for_each(|fleet| self.on_fleet(fleet, cx));
                self.poll(cx);
            }
        }
    }

    fn poll(&self, cx: &mut Context<'_, JlbRole>) {
        let is_gone = self.role == Role::Gone;
        cx.send(
            CONTROL_LOG,
            if is_gone { Message::Dead } else { Message::Register(self.entry.clone(), self.revision) },
        );
        if self.career != Career::Explored {
            cx.set(Timer::Poll, POLL / 2..POLL);
        }
    }

    fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, JlbRole>) {
        if fleet.revision() > self.revision && self.role != Role::Gone {
            self.revision = fleet.revision();
            if matches!(self.role, Role::Host(_)) && !fleet.is_host(self.node) {
                self.absent_in = self.revision;
                self.given_up.append(&mut self.sockets);
            }
            // While the fleet has another epoch, the registration of this start is still on its way.
            let listed = fleet.machines().get(&self.node).map(Tenure::from);
            if standing(Tenure::from(&self.entry), listed) == Standing::Absent {
                self.poll(cx);
            }
            self.tell(LocalMessage::Fleet(fleet), cx);
        }
    }

    fn on_packet(&mut self, packet: Packet, cx: &mut Context<'_, JlbRole>) {
        self.sockets.insert(packet.flow);
        self.given_up.remove(&packet.flow);
        cx.set(Timer::Flow(packet.flow), IDLE..IDLE);
        if packet.stage == Stage::Ends {
            self.close(packet.flow, cx);
        } else if self.career != Career::Explored {
            self.tell(LocalMessage::Reply(Packet { bytes: (self.node, self.life).to_bytes(), ..packet }), cx);
        }
    }

    fn close(&mut self, flow: Flow, cx: &mut Context<'_, JlbRole>) {
        if self.sockets.remove(&flow) || self.given_up.remove(&flow) {
            cx.stop(Timer::Flow(flow));
            self.tell(LocalMessage::Close(vec![flow]), cx);
        }
    }

    fn tell(&mut self, message: LocalMessage, cx: &mut Context<'_, JlbRole>) {
        self.step(Input::Message { from: cx.me, message: message.into() }, cx);
    }

    fn step(&mut self, input: Input, cx: &mut Context<'_, JlbRole>) {
        let outputs = match &mut self.role {
            Role::Ingress(role) => run(role, input, cx),
            Role::Tracker(role) => run(role, input, cx),
            Role::Host(role) => run(role, input, cx),
            Role::Egress(role) => run(role, input, cx),
            Role::Gone => Vec::new(),
        };
        for output in outputs {
            match output {
                LocalMessage::Request(packet) => self.on_packet(packet, cx),
                LocalMessage::Reply(packet) => cx.send(CLIENTS, Message::Reply(packet)),
                _ => {} // counts of drops
            }
        }
    }
}

/// `new`, with the flow table that `old` has left in the kernel.
fn adopt<P: Process>(mut new: P, old: Option<&P>) -> P {
    old.into_iter().flat_map(P::compact).for_each(|record| new.replay(record));
    new
}

/// An event for any role: all have the same messages and alarms.
type Input = Event<Ingress>;

/// Lets a role take a step, and returns what it says to its own machine. Its records are in the kernel at once.
fn run<P>(role: &mut P, input: Input, cx: &mut Context<'_, JlbRole>) -> Vec<LocalMessage>
where
    P: Process<Message = jlb::Message, Timer = jlb::Timer>,
{
    let (mut outbox, mut outputs) = (Outbox::new(), Vec::new());
    role.on(input.role(), &mut Context::new(cx.me, cx.now, &mut outbox, &mut Chance(cx)));
    while outbox.take_record().is_some() {
        outbox.synced(1);
    }
    while let Some(change) = outbox.alarm_change() {
        match change {
            AlarmChange::Set(timer, after) => cx.set(Timer::Role(timer), after),
            AlarmChange::Stop(timer) => cx.stop(Timer::Role(timer)),
        }
    }
    while let Some((to, message)) = outbox.release() {
        match message {
            jlb::Message::Peer(message) => cx.send(to, Message::Peer(message)),
            jlb::Message::Local(message) => outputs.push(message),
        }
    }
    outputs
}

/// Passes a role's choices on to the host of the machine.
struct Chance<'c, 'a>(&'c mut Context<'a, JlbRole>);

impl Choose for Chance<'_, '_> {
    fn choose(&mut self, count: usize) -> usize {
        *self.0.choose(&Vec::from_iter(0..count))
    }
}
