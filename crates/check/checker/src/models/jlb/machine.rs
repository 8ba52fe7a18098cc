//! A machine: one role, and what its kernel and its link to the control log do.
//!
//! Any packet that the agent delivers makes a socket, as with UDP, so no wrong delivery goes unnoticed. A crash takes either the process,
//! so that flow tables and sockets stay, or the whole machine, which may then never return.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::{AlarmChange, Choose, Context, Event, Instant, NodeId, Outbox, Pid, Process, Service, Wire};
use quorate_protocols::jlb::membership::{Standing, Tenure, standing};
use quorate_protocols::jlb::{
    self, DEPUTY, Egress, Fleet, Flow, HostAgent, Ingress, LINKS, LocalMessage, Options, Packet, PeerMessage,
    Rendezvous, Stage, Tracker,
};

use super::aides::Aides;
use super::{CLIENTS, CONTROL_LOG, JlbRole, Message, Timer, pid_of};

const POLL: Duration = Duration::from_secs(1);
/// Longer than a client tries.
const IDLE: Duration = Duration::from_secs(45);
const WRITE_MAX: Duration = Duration::from_millis(300);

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
    /// `None` stands for a release without them.
    pub(super) aides: Option<Aides>,
    /// In an exploration: a recall that the host has to get again once its disk has been written.
    early_recall: Option<(Pid, PeerMessage)>,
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
            aides: entry.greets.then(|| Aides::new(entry.epoch, founded.as_ref(), options)),
            early_recall: None,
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
            aides: self.aides.as_ref().map(|aides| aides.after_crash(epoch, options)),
            early_recall: None,
            ..self.clone()
        };
        if let Some(Aides { disk: (fleet, _), .. }) = &next.aides {
            next.absent_in = self.absent_in.min(fleet.revision().stored); // the new process knows no more than the disk
        }
        let has_tables = !matches!(self.role, Role::Tracker(_));
        let may_vanish = self.career == Career::Explored && self.aides.is_none();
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
            Event::Alarm(Timer::Role(timer)) => self.on_alarm(timer, cx),
            Event::Alarm(Timer::Disk) => self.on_written(cx),
            Event::Message { message: Message::Written(epoch), .. } if epoch == self.entry.epoch => self.on_written(cx),
            Event::Message { message: Message::Impatient, .. } => self.on_alarm(jlb::Timer::Doubt, cx),
            Event::Message { message: Message::Suspect(trackers), .. } => {
                let dead = LocalMessage::Dead(*cx.choose(&trackers));
                self.tell_process(DEPUTY, dead, cx);
            }
            Event::Alarm(Timer::Flow(flow)) | Event::Message { message: Message::Close(flow), .. } => {
                self.close(flow, cx)
            }
            Event::Message { from, message: Message::Peer(message) } => {
                if self.aides.as_ref().is_none_or(|aides| aides.deaf_to != Some(from.node)) {
                    self.on_peer(from, message, cx);
                }
            }
            Event::Message { message: Message::Fleet(_), .. } if self.is_cut_off(cx) => {}
            Event::Message { message: Message::Request(packet), .. } => self.tell(LocalMessage::Request(packet), cx),
            Event::Message { message: Message::Fleet(fleet), .. } => self.on_fleet(fleet, cx),
            Event::Message { message: Message::FleetAndRequest(fleet, packet), .. } => {
                self.on_fleet(fleet, cx);
                self.tell(LocalMessage::Request(packet), cx);
            }
            Event::Message { .. } => {} // for the control log or the clients
        }
    }

    fn on_peer(&mut self, from: Pid, message: PeerMessage, cx: &mut Context<'_, JlbRole>) {
        let is_explored = self.career == Career::Explored;
        match &message {
            _ if self.role == Role::Gone => return,
            PeerMessage::Relay { to, .. } if *to != self.node => return cx.send(pid_of(*to), Message::Peer(message)),
            PeerMessage::Relay { from, message, .. } => {
                let message = Wire::from_bytes(message.clone()).expect("the links have written it");
                return self.on_peer(pid_of(*from), message, cx);
            }
            PeerMessage::Recall { revision, .. } if is_explored && self.remembered() < Some(revision.stored) => {
                self.early_recall = self.aides.as_ref().map(|_| (from, message.clone()));
            }
            _ if is_explored => {} // only a simulation asks why a connection broke
            PeerMessage::Find(flow, Stage::Opens) => self.openings.push(*flow),
            PeerMessage::Found { flow, host, .. } if *host != self.node && self.given_up.contains(flow) => {
                self.lost.insert(*flow);
            }
            _ => {}
        }
        for service in message.receivers() {
            self.step(*service, Input::Message { from, message: jlb::Message::Peer(message.clone()) }, cx);
        }
    }

    fn on_alarm(&mut self, timer: jlb::Timer, cx: &mut Context<'_, JlbRole>) {
        let service = match timer {
            jlb::Timer::Round => LINKS,
            jlb::Timer::Amend => DEPUTY,
            _ => cx.me.service,
        };
        self.step(service, Input::Alarm(timer), cx);
    }

    fn on_written(&mut self, cx: &mut Context<'_, JlbRole>) {
        let Some(aides) = &mut self.aides else { return };
        let Some(written) = aides.writing.take() else { return };
        aides.disk = written;
        self.tell_remembered(cx);
        if let Some((from, recall)) = self.early_recall.take() {
            self.on_peer(from, recall, cx);
        }
    }

    fn tell_remembered(&mut self, cx: &mut Context<'_, JlbRole>) {
        let Some(memory) = self.aides.as_ref().map(|aides| aides.disk.1.clone()) else { return };
        self.tell_process(Service::HostAgent, LocalMessage::Remembered(memory.clone()), cx);
        self.tell_process(DEPUTY, LocalMessage::Remembered(memory), cx);
    }

    fn write(&mut self, memory: jlb::Memory, cx: &mut Context<'_, JlbRole>) {
        let Some(aides) = self.aides.as_mut().filter(|aides| aides.writes) else { return };
        let next = (Arc::clone(aides.deputy.stored()), memory);
        if (aides.writing.is_none() && next == aides.disk) || aides.writing.replace(next).is_some() {
            return;
        }
        match self.career {
            Career::Explored => cx.send(cx.me, Message::Written(self.entry.epoch)),
            _ => cx.set(Timer::Disk, Duration::ZERO..WRITE_MAX),
        }
    }

    fn remembered(&self) -> Option<u64> {
        self.aides.as_ref().map(|aides| aides.disk.1.floor)
    }

    fn is_cut_off(&self, cx: &Context<'_, JlbRole>) -> bool {
        self.aides.as_ref().is_some_and(|aides| aides.outage.contains(&cx.now.since(Instant::default())))
    }

    fn on_start(&mut self, cx: &mut Context<'_, JlbRole>) {
        self.step(cx.me.service, Input::Start, cx);
        if let Some(fleet) = self.aides.as_ref().map(|aides| Arc::clone(&aides.disk.0)) {
            self.on_fleet(fleet, cx);
            self.tell_remembered(cx);
            self.step(LINKS, Input::Start, cx);
            self.step(DEPUTY, Input::Start, cx);
        }
        self.sockets.union(&self.given_up).for_each(|flow| cx.set(Timer::Flow(*flow), IDLE..IDLE));
        if let Career::Joins(after) | Career::Drains(after) | Career::Dies(after) = self.career {
            cx.set(Timer::Career, after..after);
        }
        match (self.founded.take(), self.career) {
            (Some(fleet), Career::Explored) => self.on_fleet(fleet, cx),
            (None, Career::Explored) if self.aides.is_some() => {} // it restarts without the control log
            (None, Career::Joins(_)) => {}
            (fleet, _) => {
                fleet.into_iter().for_each(|fleet| self.on_fleet(fleet, cx));
                self.poll(cx);
            }
        }
    }

    fn poll(&self, cx: &mut Context<'_, JlbRole>) {
        // A host joins only after its disk has the removal, so that no later process acts on a fleet from before.
        let heard = self.remembered().map_or(self.revision, |floor| floor.min(self.revision));
        let message =
            if self.role == Role::Gone { Message::Dead } else { Message::Register(self.entry.clone(), heard) };
        if !self.is_cut_off(cx) {
            cx.send(CONTROL_LOG, message);
        }
        if self.career != Career::Explored {
            cx.set(Timer::Poll, POLL / 2..POLL);
        }
    }

    fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, JlbRole>) {
        if fleet.revision().stored > self.revision && self.role != Role::Gone {
            self.revision = fleet.revision().stored;
            if matches!(self.role, Role::Host(_)) && !fleet.is_host(self.node) {
                self.absent_in = self.revision;
                self.given_up.append(&mut self.sockets);
            }
            // While the fleet has another epoch, the registration of this start is still on its way.
            let listed = fleet.machines().get(&self.node).map(Tenure::from);
            if standing(Tenure::from(&self.entry), listed) == Standing::Absent {
                self.poll(cx);
            }
            match self.aides {
                Some(_) => self.tell_process(DEPUTY, LocalMessage::Stored(fleet), cx),
                None => self.tell(LocalMessage::Fleet(fleet), cx),
            }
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
        self.tell_process(cx.me.service, message, cx);
    }

    fn tell_process(&mut self, service: Service, message: LocalMessage, cx: &mut Context<'_, JlbRole>) {
        self.step(service, Input::Message { from: cx.me, message: message.into() }, cx);
    }

    fn step(&mut self, service: Service, input: Input, cx: &mut Context<'_, JlbRole>) {
        let is_impatient = self.aides.as_ref().is_some_and(|aides| aides.is_impatient);
        let explored = (self.career == Career::Explored).then_some(Explored { is_impatient });
        let sent = match (service, &mut self.role, &mut self.aides) {
            (_, Role::Gone, _) => Vec::new(),
            (Service::Ingress, Role::Ingress(role), _) => run(role, input, explored, cx),
            (Service::Tracker, Role::Tracker(role), _) => run(role, input, explored, cx),
            (Service::HostAgent, Role::Host(role), _) => run(role, input, explored, cx),
            (Service::Egress, Role::Egress(role), _) => run(role, input, explored, cx),
            (DEPUTY, _, Some(aides)) => run(&mut aides.deputy, input, explored, cx),
            (LINKS, _, Some(Aides { links: Some(links), .. })) => run(links, input, explored, cx),
            _ => Vec::new(), // this machine has no such process
        };
        let mut outputs = Vec::new();
        for (to, message) in sent {
            match message {
                jlb::Message::Peer(message) => self.send(to, message, cx),
                jlb::Message::Local(message) => outputs.push(message),
            }
        }
        for output in outputs {
            match output {
                LocalMessage::Request(packet) => self.on_packet(packet, cx),
                LocalMessage::Reply(packet) => cx.send(CLIENTS, Message::Reply(packet)),
                LocalMessage::Remember(memory) => self.write(memory, cx),
                _ => output.receivers().iter().for_each(|service| self.tell_process(*service, output.clone(), cx)),
            }
        }
    }

    fn send(&mut self, to: Pid, message: PeerMessage, cx: &mut Context<'_, JlbRole>) {
        match (&self.aides, &message) {
            (None, _) => cx.send(to, Message::Peer(message)),
            (Some(Aides { links: Some(links), .. }), _) => {
                let (to, message) = links.route(self.node, to.node, message);
                cx.send(pid_of(to), Message::Peer(message));
            }
            // An exploration leaves out what changes nothing, and the order of what a machine tells itself.
            (_, PeerMessage::Amended(amendment)) if !concerns(amendment, to.node) => {}
            (Some(Aides { seals: false, .. }), PeerMessage::Sealed(_)) => {}
            _ if to.node == self.node => self.on_peer(cx.me, message, cx),
            _ => cx.send(pid_of(to.node), Message::Peer(message)),
        }
    }
}

/// A dismissed tracker that goes on unknowingly is the worse case.
fn concerns(amendment: &jlb::Amendment, node: NodeId) -> bool {
    let is_tracker = pid_of(node).service == Service::Tracker;
    !amendment.dismissed.contains(&node) && (is_tracker || amendment.epochs.contains_key(&node))
}

/// `new`, with the flow table that `old` has left in the kernel.
fn adopt<P: Process>(mut new: P, old: Option<&P>) -> P {
    old.into_iter().flat_map(P::compact).for_each(|record| new.replay(record));
    new
}

/// How an exploration treats the alarms of the aides.
#[derive(Clone, Copy)]
struct Explored {
    is_impatient: bool,
}

/// An event for any role: all have the same messages and alarms.
type Input = Event<Ingress>;

/// Lets a role take a step, and returns what it sends. Its records are in the kernel at once.
fn run<P>(
    role: &mut P,
    input: Input,
    explored: Option<Explored>,
    cx: &mut Context<'_, JlbRole>,
) -> Vec<(Pid, jlb::Message)>
where
    P: Process<Message = jlb::Message, Timer = jlb::Timer>,
{
    let mut outbox = Outbox::new();
    role.on(input.role(), &mut Context::new(cx.me, cx.now, &mut outbox, &mut Chance(cx)));
    while outbox.take_record().is_some() {
        outbox.synced(1);
    }
    while let Some(change) = outbox.alarm_change() {
        match change {
            // As a message, this alarm can ring at any time without using up the alarms of the exploration.
            AlarmChange::Set(jlb::Timer::Doubt, _) if explored.is_some_and(|it| it.is_impatient) => {
                cx.send(cx.me, Message::Impatient);
            }
            AlarmChange::Set(jlb::Timer::Doubt | jlb::Timer::Amend, _) if explored.is_some() => {}
            AlarmChange::Set(timer, after) => cx.set(Timer::Role(timer), after),
            AlarmChange::Stop(timer) => cx.stop(Timer::Role(timer)),
        }
    }
    std::iter::from_fn(|| outbox.release()).collect()
}

/// Passes a role's choices on to the host of the machine.
struct Chance<'c, 'a>(&'c mut Context<'a, JlbRole>);

impl Choose for Chance<'_, '_> {
    fn choose(&mut self, count: usize) -> usize {
        *self.0.choose(&Vec::from_iter(0..count))
    }
}
