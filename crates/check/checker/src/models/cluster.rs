//! Instances of a whole cluster. Each node runs all its production processes ([`quorate_control::cluster`]). Askers write and read,
//! operators manage the nodes, and disks fill up and are lost.
//!
//! | cast that checks one part | what it replaces with a stub |
//! |---------------------------|------------------------------|
//! | [`super::chain_moves`] | the swami, with a plan |
//! | [`super::swami`] | the nodes of the chain, with nodes without data |
//! | [`super::paxos_log`] | the machine of the `_system` keyspace, with lists |
//!
//! This cast replaces only the store, with lists. Its properties are in `cluster_claims`.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_control::cluster::{Message, Record, Role, SYSTEM_KEYSPACE};
use quorate_control::swami::{self, Command, Founded, PATIENCE_MAX, Query, Swami, System};
use quorate_model::{Feature, LEVEL_MAX, Machine, NodeId, Pid, Process as _, Service};
use quorate_protocols::chain::{self, Client, ClientBounds, Configuration, Node, NodeOptions};
use quorate_protocols::operation::{Local, LocalMessage};
use quorate_protocols::paxos::log::{self, Lease, Members, Request};

use super::chain::{HOST, ListRequest, ask};
use super::cluster_claims::{always, claims, lasting_claims, may_lose_disk};
pub use super::cluster_drawn::{
    bounds, drawn, drawn_host, drawn_moving, drawn_shifting, severity, with_some_meshes, with_users,
};
use super::cluster_part::Part;
use super::requests::{chain_answers, paxos_answers};
use super::swami::founded;
use super::with_storage::WithStorage;
use super::{EPOCHS_PER_DISK_MAX, Lists, VALUE_BYTES};
use crate::cast::{Cast, Linking, News};

/// The number of the default chain, which the claims about members and disks look at.
pub(super) const CHAIN: u32 = 0;

/// An instance.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many nodes, numbered from 1.
    pub node_count: u32,
    /// How many of them, from the first on, are members of the `_system` log at first.
    pub system_count: u32,
    /// The number of the chain that the askers use. Beside any other than the default one, that runs too, without requests.
    pub chain: u32,
    /// The first members of the chain, head first.
    pub founders: Vec<NodeId>,
    /// The wanted length of the chain.
    pub wanted_len: u32,
    /// The feature level of the cluster.
    pub level: u32,
    /// The lease of chain members, and of the log's leader.
    pub lease: Lease,
    /// The longest that a swami waits for a slow node whose lease has expired.
    pub patience_max: Duration,
    /// How the members of the chain behave.
    pub options: NodeOptions,
    /// The askers that write and read: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<ListRequest>)>,
    /// The operators: the node of each, and its requests in order.
    pub keepers: Vec<(u32, Vec<Request<Command, Query>>)>,
    /// Whether the machines have storage of their own.
    pub stores: bool,
    /// Whether disks may be lost. If so, no operator shortens the chain to one member, which might lose its disk at that moment.
    pub loses: bool,
    /// The messages from each node's host to its member, starting with node 1.
    pub hosts: Vec<Vec<Local<Lists>>>,
    /// The messages from gossip to each node's swami, starting with node 1.
    pub gossip: Vec<Vec<swami::Message>>,
    /// Changes each kind of process before it starts. Tests use it to break a rule.
    pub alter: Alter,
}

impl Shape {
    /// A cluster of `node_count` nodes with the settings of production, and without clients. All nodes are in the chain and in the log.
    #[must_use]
    pub fn production(node_count: u32) -> Self {
        Self {
            node_count,
            system_count: node_count,
            chain: CHAIN,
            founders: (1..=node_count).map(NodeId).collect(),
            wanted_len: node_count,
            level: LEVEL_MAX,
            lease: swami::LEASE,
            patience_max: PATIENCE_MAX,
            options: NodeOptions {
                lease_term: Some(swami::LEASE.term),
                joins_time_out: true,
                ..NodeOptions::default()
            },
            people: Vec::new(),
            keepers: Vec::new(),
            stores: false,
            loses: false,
            hosts: Vec::new(),
            gossip: Vec::new(),
            alter: Alter::default(),
        }
    }

    /// The fewest disks that the chain has at its start, or that an operator ever asks for.
    pub(super) fn length_min(&self) -> u32 {
        let requests = self.keepers.iter().flat_map(|(_, requests)| requests);
        let lengths = requests.filter_map(|request| match request {
            Request::Command(Command::SetLength { len, .. }) => Some(*len),
            Request::Command(Command::Move { to, .. }) => Some(to.len() as u32),
            Request::Command(Command::Remove(_)) => Some(1),
            _ => None,
        });
        lengths.fold(self.wanted_len.min(self.founders.len() as u32), u32::min)
    }

    fn chains(&self) -> impl Iterator<Item = u32> {
        BTreeSet::from([CHAIN, self.chain]).into_iter()
    }

    /// How many nodes, from the first on, are members of the `_system` log at some time.
    pub(super) fn voter_count(&self) -> u32 {
        let mut requests = self.keepers.iter().flat_map(|(_, requests)| requests);
        if requests.any(|it| matches!(it, Request::Members(_))) { self.node_count } else { self.system_count }
    }
}

/// See [`Shape::alter`].
#[derive(Clone, Copy, Debug)]
pub struct Alter {
    /// The members of the chain.
    pub node: fn(Node<Lists>) -> Node<Lists>,
    /// The swamis.
    pub swami: fn(Swami) -> Swami,
    /// The members of the `_system` log.
    pub log: fn(log::Node<System>) -> log::Node<System>,
}

impl Default for Alter {
    fn default() -> Self {
        Self { node: |it| it, swami: |it| it, log: |it| it }
    }
}

/// The shard number reserved for the outside pid that plays gossip.
const GOSSIP: u32 = HOST + 1;

/// A tiny instance, to be explored: a cluster of `node_count` nodes, and a client of the first one that appends to a list and reads it.
#[must_use]
pub fn tiny(node_count: u32) -> Cast<Part> {
    let term = swami::LEASE.term;
    let shape = Shape {
        level: 0,
        lease: Lease { term, drift_per_million: 0 },
        patience_max: Duration::ZERO,
        options: NodeOptions { batching: false, lease_term: Some(term), ..NodeOptions::default() },
        people: vec![(1, vec![ListRequest::Append(0, 1), ListRequest::Read(0)])],
        ..Shape::production(node_count)
    };
    always(cast_without_claims(&shape), &shape)
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<Part> {
    // Below the level a chain may shrink to one member, and promises no more than a single disk does.
    let disk_count = if Feature::LeastCopies.is_on(shape.level) { shape.length_min() } else { 1 };
    claims(with_disks(shape, disk_count), shape)
}

/// The cast of an instance whose nodes may stay far away, slow or dead. It claims less about the end: the chain need not be complete.
#[must_use]
pub fn lasting_cast(shape: &Shape) -> Cast<Part> {
    lasting_claims(with_disks(shape, shape.length_min()), shape)
}

/// The cast of an instance whose askers use another chain than the default one. Of that chain it claims only that the answers are right.
#[must_use]
pub fn two_chains_cast(shape: &Shape) -> Cast<Part> {
    always(with_disks(shape, shape.length_min()), shape)
}

/// A cast, on nodes whose hosts tell their condition as those of production do.
#[must_use]
pub fn hosted(cast: Cast<Part>, links: Linking) -> Cast<Part> {
    let tells = |pid: Pid, news: News| match (pid.service, &news) {
        (Service::Chain, _) => Some(Message::Local(news.into())),
        (Service::Consensus, News::Condition(_) | News::Rerouted | News::Excuse(_)) => {
            Some(Message::System(LocalMessage::from(news).into()))
        }
        _ => None,
    };
    cast.hosted(links, tells, |message| match message {
        Message::Chain(chain::PeerMessage::Propose { .. }) => VALUE_BYTES,
        Message::Chain(chain::PeerMessage::Forward { entries, .. }) => VALUE_BYTES * entries.len(),
        _ => 0,
    })
}

/// The cast without claims, with disks that survive restarts or are lost: any minority of `disk_count`, at any moment.
fn with_disks(shape: &Shape, disk_count: u32) -> Cast<Part> {
    let cast = cast_without_claims(shape);
    let (reopened, lost, seen) = (shape.clone(), shape.clone(), shape.clone());
    cast.reopens(move |pid, begun, dead, chance| {
        begun.reopened(dead, chance, |before, found| member(&reopened, pid.node, before.configuration().clone(), found))
    })
    .disks_may_be_lost(
        move |pid, nth| after_loss(&lost, pid, nth),
        move |view, node| may_lose_disk(&seen, disk_count, view, node),
    )
}

/// The processes of all nodes, and the askers.
fn cast_without_claims(shape: &Shape) -> Cast<Part> {
    let mut cast = Cast::new();
    for node in (1..=shape.node_count).map(NodeId) {
        for pid in processes(shape, node) {
            cast = cast.process(pid, first(shape, pid));
        }
    }
    cast = cast.people(
        &shape.people,
        |node| Pid::client(node, shape.chain),
        |token, wish| Message::Local(ask(token, wish)),
    );
    let order =
        |token, request: &Request<_, _>| Message::System(LocalMessage::Ask { token, request: request.clone() }.into());
    cast = cast.people(&shape.keepers, |node| Pid::client(node, SYSTEM_KEYSPACE), order);
    for (node, tells) in (1..).zip(&shape.hosts) {
        let tells = tells.iter().cloned().map(Message::Local);
        cast = cast.tells(Pid::outside(node, HOST), Pid::chain(node, CHAIN), tells);
    }
    for (node, tells) in (1..).zip(&shape.gossip) {
        let tells = tells.iter().cloned().map(Message::System);
        cast = cast.tells(Pid::outside(node, GOSSIP), Pid::swami(node, SYSTEM_KEYSPACE), tells);
    }
    cast.answers(answers)
}

fn processes(shape: &Shape, node: NodeId) -> impl Iterator<Item = Pid> {
    let of_chains = shape.chains().flat_map(move |chain| [Pid::chain(node.0, chain), Pid::client(node.0, chain)]);
    of_chains.chain([Pid::consensus, Pid::client, Pid::swami].map(|pid| pid(node.0, SYSTEM_KEYSPACE)))
}

/// The state of a process when the cluster is founded.
fn first(shape: &Shape, pid: Pid) -> Part {
    match pid.service {
        Service::Chain => chain_process(shape, pid.node, shape.founders.clone()),
        Service::Consensus => {
            let mut log = log_member(shape, pid.node);
            log.replay(log::Node::nothing_to_recall());
            Part::Role(Role::System(swami::Role::Log(Box::new(log))))
        }
        _ => client_or_swami(shape, pid),
    }
}

/// The state of a process after a disk loss. The node considers itself outside the chain, and its epochs exceed all earlier ones.
fn after_loss(shape: &Shape, pid: Pid, nth: u64) -> Part {
    let mut part = match pid.service {
        Service::Chain => {
            chain_process(shape, pid.node, shape.founders.iter().copied().filter(|node| *node != pid.node).collect())
        }
        Service::Consensus => {
            let log = log_member(shape, pid.node).with_nonce(nth);
            Part::Role(Role::System(swami::Role::Log(Box::new(log))))
        }
        _ => client_or_swami(shape, pid),
    };
    let before = nth * EPOCHS_PER_DISK_MAX;
    part.replay(match part.system() {
        Some(_) => Record::System(log::Record::Epoch(before).into()),
        None => Record::Chain(chain::Record::Epoch(before)),
    });
    part
}

/// The member of the chain, in its storage if it has some.
fn chain_process(shape: &Shape, node: NodeId, members: Vec<NodeId>) -> Part {
    let configuration = Configuration::new(1, members);
    if shape.stores {
        Part::WithStorage(Box::new(WithStorage::new(member(shape, node, configuration, Lists::stored()))))
    } else {
        let member = member(shape, node, configuration, Lists::default());
        Part::Role(Role::Chain(chain::Role::Node(Box::new(member))))
    }
}

fn member(shape: &Shape, node: NodeId, configuration: Configuration, machine: Lists) -> Node<Lists> {
    let swamis = (1..=shape.voter_count()).map(|node| Pid::swami(node, SYSTEM_KEYSPACE));
    let member = Node::new(node, configuration, shape.options.clone(), machine);
    (shape.alter.node)(member.configured_by(swamis.collect()).at_level(shape.level))
}

fn log_member(shape: &Shape, node: NodeId) -> log::Node<System> {
    let members = Members::first((1..=shape.system_count).map(NodeId).collect()).expect("a shape has members");
    let options = log::NodeOptions {
        patience: shape.lease.term,
        patience_max: Some(shape.patience_max),
        lease: Some(shape.lease),
        kept_weight_max: 100,
        ..log::NodeOptions::default()
    };
    let member = log::Node::new(node, members, options, system(shape));
    (shape.alter.log)(member.observed_by(Pid::swami(node.0, SYSTEM_KEYSPACE)).at_level(shape.level))
}

/// A client of the chain or of the `_system` log, or a swami.
fn client_or_swami(shape: &Shape, pid: Pid) -> Part {
    Part::Role(match (pid.service, pid.shard) {
        (Service::Swami, _) => {
            let swami = Swami::new(Pid::client(pid.node.0, SYSTEM_KEYSPACE), shape.lease);
            Role::System(swami::Role::Swami(Box::new((shape.alter.swami)(swami.patient(shape.patience_max)))))
        }
        (_, SYSTEM_KEYSPACE) => {
            Role::System(swami::Role::Client(log::Client::new(log::ClientBounds::default()).measuring()))
        }
        _ => Role::Chain(chain::Role::Client(Client::new(ClientBounds::default()).measuring())),
    })
}

/// The initial state of the `_system` log.
fn system(shape: &Shape) -> System {
    let chain = Founded { wanted_len: shape.wanted_len, members: shape.founders.clone() };
    let mut system = founded(System::default(), shape.node_count, shape.chains(), &chain);
    system.apply(0, &Command::Level(shape.level));
    system
}

fn answers(ask: &Message<Lists>, said: &Message<Lists>) -> bool {
    match (ask, said) {
        (Message::System(ask), Message::System(said)) => paxos_answers(ask, said),
        _ => chain_answers(ask, said),
    }
}
