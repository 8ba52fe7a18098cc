//! Instances of JLB. Each machine runs one role beside a model of its kernel, and one process stands for the control log.
//!
//! The control log is node 1, and the clients are node 2. Ingresses are the nodes from 101 on, trackers from 201, hosts from 301, and
//! egresses from 401.

mod aides;
mod amended;
mod clients;
mod control_log;
mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_model::label::{Label, Labelled};
use quorate_model::{Context, Event, NodeId, Pid, Process, Service, wire_enum};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{
    self, Fleet, Flow, HostAgent, Options, Packet, PeerMessage, ServiceAddress, Stage, Tracker, Transport, pid,
};

pub use self::amended::{Amended, Proof, amended, stranded};
use self::clients::Clients;
use self::control_log::ControlLog;
use self::machine::{Career, CastMachine, Role};
use crate::cast::{Cast, View};
use crate::simulate::{Bounds, Draw, Severity};

const CONTROL_LOG: Pid = Pid::swami(1, 0);
const CLIENTS: Pid = Pid::client(2, 0);
const SERVICE: ServiceAddress =
    ServiceAddress { ip: std::net::IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), port: 80, transport: Transport::Tcp };
/// Each role, with its first node.
const ROLES: [(Service, Roles, u32); 4] = [
    (Service::Ingress, Roles::INGRESS, 101),
    (Service::Tracker, Roles::TRACKER, 201),
    (Service::HostAgent, Roles::HOST_AGENT, 301),
    (Service::Egress, Roles::EGRESS, 401),
];
/// For how long machines come and go, and faults happen.
const TURMOIL: Duration = Duration::from_secs(10);

const FREES: &str = "closing a flow frees its state";

/// A small instance: one flow, whose packets reach two ingresses at any time.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The packet that the second ingress gets, if any. The first one gets one that opens the flow.
    pub second: Option<Stage>,
    /// Whether to claim that state is freed. That needs alarms without a limit.
    pub frees: bool,
    /// The limit of each host.
    pub limit: u32,
    /// For each of these roles in turn, the control log takes a live machine for dead. The machine then joins again.
    pub evicts: &'static [Roles],
    /// Whether the socket may close at any time, and not only when all is quiet.
    pub closes: bool,
    /// Changes the options. Tests use it to break a rule.
    pub alter: fn(Options) -> Options,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            second: Some(Stage::Opens),
            frees: true,
            limit: u32::MAX,
            evicts: &[],
            closes: false,
            alter: |options| options,
        }
    }
}

/// The processes that can crash in a small instance.
#[must_use]
pub fn mortals() -> Vec<Pid> {
    ROLES[..3]
        .iter()
        .flat_map(|(service, _, first)| [*first, first + 1].map(|node| pid(*service, NodeId(node))))
        .collect()
}

/// The cast of two ingresses, two trackers and two hosts.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<JlbRole> {
    let options = (shape.alter)(Options {
        tries_max: 2,
        returns_max: 0,
        recalls_max: 1,
        hops_max: 3,
        limit: shape.limit,
        ..Options::default()
    });
    let mut cast = fleet_of([2, 2, 2, 0], options, |_, _| Career::Explored, None);
    let request = |stage| Message::Request(packet(flow(0), stage));
    cast = cast.tells(Pid::outside(101, 1), pid(Service::Ingress, NodeId(101)), [request(Stage::Opens)]);
    // The first ingress has an old fleet. The second one gets the newest together with its packet.
    cast = cast.tells(Pid::outside(1, 2), CONTROL_LOG, shape.second.map(request));
    // The hosts are alike until one has been taken for dead.
    let suspects =
        (1..).zip(shape.evicts).map(|(turn, role)| if *role == Roles::TRACKER { 201..203 } else { 301..301 + turn });
    cast = cast.tells(
        Pid::outside(1, 1),
        CONTROL_LOG,
        suspects.map(|nodes| Message::Suspect(nodes.map(NodeId).collect())),
    );
    if shape.evicts.contains(&Roles::HOST_AGENT) && shape.frees {
        cast = cast.sometimes("a host that was taken for dead has its flow again", |view| {
            machines(view)
                .any(|it| matches!(&it.role, Role::Host(host) if it.given_up.iter().any(|flow| host.is_open(flow))))
        });
    }
    if shape.closes {
        cast = cast.tells(Pid::outside(301, 1), pid(Service::HostAgent, NodeId(301)), [Message::Close(flow(0))]);
    }
    if shape.frees {
        cast = cast.finally(FREES, is_empty).possible("all state of a closed flow can still be freed", is_empty);
    }
    cast.absent(CLIENTS).sometimes("a host has the flow", |view| machines(view).any(|it| !it.sockets.is_empty()))
}

/// A large instance, for the simulator.
#[derive(Clone, Copy, Debug)]
pub struct Crowd {
    /// How many ingresses, trackers, hosts and egresses there are.
    pub counts: [u32; 4],
    /// How many connections the clients make.
    pub flow_count: u32,
    /// Changes the options. Tests use it to break a rule.
    pub alter: fn(Options) -> Options,
}

/// A random instance with up to 13 machines.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Crowd {
    let counts = [1 + draw.below(3), 1 + draw.below(4), 1 + draw.below(4), draw.below(3)].map(|count| count as u32);
    Crowd { counts, flow_count: 1 + draw.below(60) as u32, alter: |options| options }
}

/// The cast of a fleet in which machines join, drain and die, and trackers and hosts are taken for dead.
#[must_use]
pub fn crowd(crowd: &Crowd, draw: &mut Draw) -> Cast<JlbRole> {
    let limit = (crowd.flow_count / crowd.counts[2]).max(1) / (1 + draw.below(3) as u32);
    let options = (crowd.alter)(Options { limit, ..Options::default() });
    let cast = fleet_of(crowd.counts, options, |service, at| career(service, at, draw), None);
    with_clients(cast, crowd, draw.below(8) as usize).finally(FREES, is_empty)
}

fn career(service: Service, at: u32, draw: &mut Draw) -> Career {
    let when = draw.between(&(Duration::ZERO..TURMOIL));
    match draw.below(8) {
        _ if at == 0 => Career::Stays,
        0 | 1 => Career::Joins(when),
        2 => Career::Dies(when),
        3 if service == Service::HostAgent => Career::Drains(when),
        _ => Career::Stays,
    }
}

/// Adds the clients, and so many false suspicions.
fn with_clients(cast: Cast<JlbRole>, crowd: &Crowd, suspicions: usize) -> Cast<JlbRole> {
    let ingresses = (0..crowd.counts[0]).map(|at| pid(Service::Ingress, NodeId(101 + at))).collect();
    // Only a mutant takes a host for an ingress.
    let cast = (301..301 + crowd.counts[2]).fold(cast, |cast, host| cast.absent(pid(Service::Ingress, NodeId(host))));
    let suspects = (201..201 + crowd.counts[1]).chain(301..301 + crowd.counts[2]).map(NodeId).collect();
    cast.process(CLIENTS, JlbRole::Clients(Clients::new(ingresses, crowd.flow_count)))
        .tells(Pid::outside(1, 1), CONTROL_LOG, vec![Message::Suspect(suspects); suspicions])
        .finally(
            "a connection breaks only if its host dies, or if it starts over while a host is taken for dead",
            |view| {
                let (Some(JlbRole::Clients(clients)), Some(log)) = (view.process(CLIENTS), control_log(view)) else {
                    return false;
                };
                let all: BTreeMap<_, _> = machines(view).map(|machine| (machine.node, machine)).collect();
                clients.unfinished().all(|(flow, it)| {
                    let has_died = it.socket.is_some_and(|(host, life)| all[&host].life > life);
                    let has_met_removal = it.socket.is_some_and(|(host, _)| all[&host].lost.contains(flow))
                        || it.intruder.is_some_and(|host| log.removal(host) > 0);
                    let openings = all.values().flat_map(|machine| &machine.openings).filter(|own| *own == flow);
                    has_died || (has_met_removal && openings.count() > 1)
                })
            },
        )
}

/// Faults end before a client gives up.
#[must_use]
pub fn severity() -> Severity {
    Severity { faulty_max: TURMOIL, lasts_max: Duration::from_secs(2), ..Severity::default() }
}

/// Long enough for all clients to end, all sockets to close, and a whole audit.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(200), check_every: 64, ..Bounds::default() }
}

/// Sets up the aides of a machine.
type Equip<'a> = dyn Fn(NodeId, &mut aides::Aides) + 'a;

/// Without `equip`, the machines have no aides.
fn fleet_of(
    counts: [u32; 4],
    options: Options,
    mut career: impl FnMut(Service, u32) -> Career,
    equip: Option<&Equip<'_>>,
) -> Cast<JlbRole> {
    let mut all = Vec::new();
    for ((service, roles, first), count) in ROLES.into_iter().zip(counts) {
        let services = if service == Service::HostAgent { vec![SERVICE] } else { Vec::new() };
        let entry = jlb::FleetMachine { epoch: 1, roles, services, greets: equip.is_some(), ..Default::default() };
        all.extend((0..count).map(|at| (pid(service, NodeId(first + at)), entry.clone(), career(service, at))));
    }
    let founders = all.iter().filter(|(_, _, career)| !matches!(career, Career::Joins(_)));
    let fleet = Arc::new(Fleet::new(1, founders.map(|(pid, entry, _)| (pid.node, entry.clone())).collect()));
    let mut cast = Cast::new().process(CONTROL_LOG, JlbRole::ControlLog(ControlLog::new(Arc::clone(&fleet), options)));
    for (pid, entry, career) in all {
        let mut machine = CastMachine::new(pid, entry, career, options, &fleet);
        if let Some((equip, aides)) = equip.zip(machine.aides.as_mut()) {
            equip(pid.node, aides);
        }
        cast = cast.process(pid, JlbRole::Machine(Box::new(machine)));
    }
    cast.reopens(|_, _, crashed, chance| match crashed {
        JlbRole::Machine(machine) => JlbRole::Machine(Box::new(machine.after_crash(chance))),
        other => other.clone(),
    })
    .always("the packets of a flow reach the socket of one host", |view| {
        let mut flows = BTreeSet::new();
        members(view).flat_map(|machine| &machine.sockets).all(|flow| flows.insert(flow))
    })
    .always("an informed tracker knows the host of each of its flows", |view| {
        let Some(latest) = latest_revision(view) else { return true };
        trackers(view).filter(|tracker| tracker.revision() == latest).all(|tracker| {
            let knows = |flow, host| tracker.placements().get(flow).is_some_and(|placement| placement.host == host);
            members(view).all(|it| it.sockets.iter().all(|flow| knows(flow, it.node) || !tracker.is_informed(flow)))
        })
    })
    .always("every chain of rejections ends", move |view| {
        trackers(view).all(|tracker| tracker.hops() <= options.hops_max as usize)
    })
}

fn machines<'a>(view: &View<'a, JlbRole>) -> impl Iterator<Item = &'a CastMachine> {
    view.processes().filter_map(|(_, role)| if let JlbRole::Machine(machine) = role { Some(&**machine) } else { None })
}

/// The machines, without the hosts that are removed and have yet to hear of it. None while the control log is down.
fn members<'a>(view: &View<'a, JlbRole>) -> impl Iterator<Item = &'a CastMachine> {
    let log = control_log(view);
    machines(view).filter(move |it| log.is_some_and(|log| log.is_host(it.node) || log.removal(it.node) <= it.absent_in))
}

/// That of the control log, or the last amendment of it. `None` while the control log or a deputy is down.
fn latest_revision(view: &View<'_, JlbRole>) -> Option<jlb::Revision> {
    let log = control_log(view)?;
    let Some(deputy) = log.deputy() else { return Some(log.revision().into()) };
    let aides = machines(view).find(|machine| machine.node == deputy)?.aides.as_ref()?;
    let amended = aides.disk.1.amendment.as_ref().map(|amendment| amendment.revision);
    Some(amended.filter(|amended| amended.stored == log.revision()).unwrap_or(log.revision().into()))
}

/// The process of a machine.
fn pid_of(node: NodeId) -> Pid {
    pid(ROLES[node.0 as usize / 100 - 1].0, node)
}

fn control_log<'a>(view: &View<'a, JlbRole>) -> Option<&'a ControlLog> {
    if let JlbRole::ControlLog(log) = view.process(CONTROL_LOG)? { Some(log) } else { None }
}

fn trackers<'a>(view: &View<'a, JlbRole>) -> impl Iterator<Item = &'a Tracker> {
    machines(view).filter_map(|machine| if let Role::Tracker(tracker) = &machine.role { Some(tracker) } else { None })
}

fn is_empty(view: &View<'_, JlbRole>) -> bool {
    machines(view).all(|machine| match &machine.role {
        Role::Ingress(ingress) => ingress.is_empty(),
        Role::Tracker(tracker) => tracker.is_empty(),
        Role::Host(host) => HostAgent::is_empty(host),
        Role::Egress(_) | Role::Gone => true,
    })
}

/// The flow of a client.
#[must_use]
pub fn flow(number: u32) -> Flow {
    Flow { client: Ipv4Addr::new(192, 0, 2, 1).into(), client_port: number as u16, service: SERVICE }
}

/// A packet without bytes.
#[must_use]
pub fn packet(flow: Flow, stage: Stage) -> Packet {
    Packet { flow, stage, returns: 0, bytes: Bytes::new() }
}

/// A message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// Between machines.
    Peer(PeerMessage),
    /// Client to ingress.
    Request(Packet),
    /// To a client. The bytes name the host and its life.
    Reply(Packet),
    /// Outside to host: the socket closes.
    Close(Flow),
    /// Machine to control log: this is what the machine is, and the last revision that it has heard of.
    Register(jlb::FleetMachine, u64),
    /// Machine to control log, in place of the failure detector: the machine is gone.
    Dead,
    /// Outside to control log: remove one of these machines, although it may be alive. To the deputy: dismiss one.
    Suspect(Vec<NodeId>),
    /// Control log to machine.
    Fleet(Arc<Fleet>),
    /// Control log to ingress: both at once, which saves an exploration many orders that differ in nothing.
    FleetAndRequest(Arc<Fleet>, Packet),
    /// Outside to control log: make a change that concerns no flow.
    Touch,
    /// Machine to itself: the write of this process has reached the disk.
    Written(u64),
    /// Tracker to itself: its patience for seals is over.
    Impatient,
}

wire_enum! { Message, "message of a fleet",
    1 => Peer(message), 2 => Request(packet), 3 => Reply(packet), 4 => Close(flow), 5 => Register(machine, revision),
    6 => Dead, 7 => Suspect(nodes), 8 => Fleet(fleet), 9 => FleetAndRequest(fleet, packet),
    10 => Touch, 11 => Written(epoch), 12 => Impatient,
}

// Short, since traces and diagrams are full of them.
impl std::fmt::Debug for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Peer(PeerMessage::Deliver(packet, ballot)) => write!(f, "Deliver({:?}, {ballot:?})", packet.flow),
            Self::Peer(message) => message.fmt(f),
            Self::Request(packet) => write!(f, "Request({:?}, {:?})", packet.flow, packet.stage),
            Self::Reply(packet) => write!(f, "Reply({:?})", packet.flow),
            Self::Close(flow) => write!(f, "Close({flow:?})"),
            Self::Register(machine, _) => write!(f, "Register(epoch {})", machine.epoch),
            Self::FleetAndRequest(fleet, packet) => {
                write!(f, "Request({:?}, {:?}, {fleet:?})", packet.flow, packet.stage)
            }
            Self::Dead => f.write_str("Dead"),
            Self::Touch => f.write_str("Touch"),
            Self::Written(_) => f.write_str("Written"),
            Self::Impatient => f.write_str("Impatient"),
            Self::Suspect(_) => f.write_str("Suspect"),
            Self::Fleet(fleet) => write!(f, "Fleet({fleet:?})"),
        }
    }
}

impl Labelled for Message {
    fn label(&self) -> Label {
        match self {
            Self::Peer(message) => message.label(),
            Self::Request(packet) | Self::FleetAndRequest(_, packet) => {
                Label::with("Request :{}", [packet.flow.client_port.into()])
            }
            Self::Reply(packet) => Label::with("Reply :{}", [packet.flow.client_port.into()]),
            Self::Close(flow) => Label::with("Close :{}", [flow.client_port.into()]),
            Self::Register(..) => Label::new("Register").heartbeat(),
            Self::Dead => Label::new("Dead"),
            Self::Touch => Label::new("Touch"),
            Self::Written(_) => Label::new("Written"),
            Self::Impatient => Label::new("Impatient"),
            Self::Suspect(_) => Label::new("Suspect"),
            Self::Fleet(fleet) => Label::with("Fleet c{}", [fleet.revision().stored]),
        }
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Of the role.
    Role(jlb::Timer),
    /// The machine asks the control log for news.
    Poll,
    /// The machine joins, drains or dies.
    Career,
    /// A write has reached the disk.
    Disk,
    /// A socket has been idle for long, or a client sends its next packet.
    Flow(Flow),
}

impl Labelled for Timer {
    fn label(&self) -> Label {
        match self {
            Self::Role(timer) => timer.label(),
            Self::Poll => Label::new("Poll").heartbeat(),
            Self::Career => Label::new("Career"),
            Self::Disk => Label::new("Disk"),
            Self::Flow(flow) => jlb::Timer::Flow(*flow).label(),
        }
    }
}

/// A process of an instance.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum JlbRole {
    /// A machine of the fleet.
    Machine(Box<CastMachine>),
    /// Orders the changes of the fleet.
    ControlLog(ControlLog),
    /// All clients.
    Clients(Clients),
}

impl Process for JlbRole {
    type Message = Message;
    type Timer = Timer;
    type Record = ();

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Machine(machine) => machine.on(event, cx),
            Self::ControlLog(log) => log.on(event, cx),
            Self::Clients(clients) => clients.on(event, cx),
        }
    }

    fn replay(&mut self, (): ()) {}

    fn compact(&self) -> impl Iterator<Item = ()> {
        std::iter::empty()
    }
}
