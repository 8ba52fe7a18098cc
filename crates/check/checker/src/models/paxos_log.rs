//! Instances of the Paxos log: members, clients, and askers that append to lists, read them, and change the members.

use std::time::Duration;

use quorate_model::level::LEVEL_MAX;
use quorate_model::{NodeId, Pid, Process, Service};
use quorate_protocols::operation;
use quorate_protocols::paxos::log::{
    Client, ClientBounds, Lease, LocalMessage, Members, Message, Node, NodeOptions, PeerMessage, Record, Request, Role,
    Timer,
};

use super::chain::HOST;
use super::paxos_claims::{claims, members};
use super::requests::{drawn_full, drawn_people, with_client};
use super::with_storage::WithStorage;
use super::{Append, EPOCHS_PER_DISK_MAX, Lists, Read, SIMULATED_DRIFT_PER_MILLION, VALUE_BYTES};
use crate::cast::{Cast, Linking, News};
use crate::simulate::{Bounds, Draw, Severity};

/// A log's process over lists.
pub type LogRole = Role<Lists>;
/// The same, with storage beside the log.
pub type RoleWithStorage = operation::Role<WithStorage<Node<Lists>>, Client<Lists>>;

/// One request of an asker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogRequest {
    /// Append the item to the key's list.
    Append(u32, u32),
    /// Read the key's list.
    Read(u32),
    /// Let these nodes be the members.
    Members(Vec<u32>),
}

/// An instance.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many nodes.
    pub node_count: u32,
    /// How many of them, from the first on, are members when the log begins.
    pub member_count: u32,
    /// The askers: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<LogRequest>)>,
    /// The options of the members.
    pub options: NodeOptions,
    /// Whether members may lose their disks.
    pub losing: bool,
    /// Whether the log runs as in production: it is observed, and its members and clients measure.
    pub is_paced: bool,
    /// The feature level of the members.
    pub level: u32,
    /// The members whose disk fills up and is freed again, and how often.
    pub full: Vec<(u32, usize)>,
    /// If machines have their own storage: how many checkpoints each node is told to write, starting with node 1.
    pub stores: Vec<usize>,
    /// A client's longest pause before a retry. Backoff changes only when alarms ring, so it is off where alarms may ring at any time.
    pub retry_after_max: Duration,
    /// Changes each member before it starts. Tests use it to break a rule.
    pub alter: fn(Node<Lists>) -> Node<Lists>,
}

impl Shape {
    /// Members as in production, which keep what they applied.
    #[must_use]
    pub fn new(node_count: u32, people: Vec<(u32, Vec<LogRequest>)>) -> Self {
        let options = NodeOptions { kept_weight_max: 1_000, ..NodeOptions::default() };
        Self {
            node_count,
            member_count: node_count,
            people,
            options,
            losing: false,
            is_paced: false,
            level: 0,
            full: Vec::new(),
            stores: Vec::new(),
            retry_after_max: Duration::ZERO,
            alter: |member| member,
        }
    }

    /// The members of a `consensus` keyspace, with the settings of production.
    #[must_use]
    pub fn production(node_count: u32, people: Vec<(u32, Vec<LogRequest>)>) -> Self {
        let shape = Self::new(node_count, people);
        let options = NodeOptions {
            kept_weight_max: shape.options.kept_weight_max,
            ..quorate_control::cluster::consensus_options()
        };
        let retry_after_max = ClientBounds::default().retry_after_max;
        Self { options, is_paced: true, level: LEVEL_MAX, retry_after_max, ..shape }
    }

    /// The same, with every member altered.
    #[must_use]
    pub fn altered(self, alter: fn(Node<Lists>) -> Node<Lists>) -> Self {
        Self { alter, ..self }
    }

    /// The same, with members that may lose their disks.
    #[must_use]
    pub fn losing(self) -> Self {
        Self { losing: true, ..self }
    }

    /// The same, with members that keep no more than so many items that they applied.
    #[must_use]
    pub fn keeping(mut self, items: usize) -> Self {
        self.options.kept_weight_max = items;
        self
    }

    /// The same, with members that mark what they applied beside each vote, and whenever more than so many items are unmarked.
    #[must_use]
    pub fn marking(mut self, items: usize) -> Self {
        self.options.unmarked_weight_max = items;
        Self { level: LEVEL_MAX, ..self }
    }

    /// The same, with snapshot pages and batches of at most `page_bytes`.
    #[must_use]
    pub fn paged(mut self, page_bytes: usize) -> Self {
        self.options.batch_weight_max = page_bytes;
        self
    }

    /// The same, with a leader that answers reads alone while it holds a lease.
    #[must_use]
    pub fn leasing(mut self, lease: Lease) -> Self {
        self.options.lease = Some(lease);
        self
    }
}

/// The number of the observers among the outsiders of a node.
const OBSERVER: u32 = HOST + 2;

/// A random instance: one to five nodes, up to five askers that append, read and change the members, small or
/// large windows, batches and memories, with leases or without.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let node_count = draw.up_to(5);
    let member_count = if draw.per_mille(700) { node_count } else { draw.up_to(node_count) };
    let changes = draw.per_mille(300);
    let people = drawn_people(node_count, 12, draw, |draw, item| {
        let key = draw.below(2) as u32;
        match draw.below(1_000) {
            0..100 if changes => LogRequest::Members(drawn_members(node_count, draw)),
            0..600 => LogRequest::Append(key, item),
            _ => LogRequest::Read(key),
        }
    });
    let lease = Lease {
        term: draw.between(&(Duration::from_millis(50)..Duration::from_secs(2))),
        drift_per_million: SIMULATED_DRIFT_PER_MILLION,
    };
    let (batch_weight_max, window_len_max) = (draw.below(3) as usize + 1, draw.below(3) as usize + 1);
    let (kept_weight_max, kept_len_max) = *draw.pick(&[(0, 1_000), (1, 1_000), (1_000, 5), (1_000, 1_000)]);
    let options = NodeOptions {
        batch_weight_max,
        window_len_max,
        kept_weight_max,
        kept_len_max,
        lease: draw.per_mille(500).then_some(lease),
        ..NodeOptions::default()
    };
    let retry_after_max = ClientBounds::default().retry_after_max;
    Shape { member_count, options, retry_after_max, ..Shape::new(node_count, people) }
}

/// Like [`drawn`], with full disks and small limits on waiting commands, on messages, and on the items kept during a snapshot transfer.
#[must_use]
pub fn drawn_narrow(draw: &mut Draw) -> Shape {
    let mut shape = drawn(draw);
    shape.options.waiting_len_max = draw.below(4) as usize + 1;
    shape.options.told_weight_max = *draw.pick(&[0, 2, 1_000]);
    shape.options.copied_weight_max = *draw.pick(&[0, 256, 1 << 20]);
    shape.full = drawn_full(shape.node_count, draw);
    shape
}

/// Like [`drawn_narrow`], with machines that have their own storage. For [`with_storage`].
#[must_use]
pub fn drawn_stored(draw: &mut Draw) -> Shape {
    let mut shape = drawn_narrow(draw);
    shape.stores = (0..shape.node_count).map(|_| draw.below(5) as usize).collect();
    shape
}

/// The least number of members that survives the loss of one disk and goes on.
const LOSING_COUNT_MIN: u32 = 3;

/// Like [`drawn`], with disk losses and enough members to survive them.
#[must_use]
pub fn drawn_losing(draw: &mut Draw) -> Shape {
    let mut shape = drawn(draw).losing();
    shape.node_count = shape.node_count.max(LOSING_COUNT_MIN);
    shape.member_count = shape.member_count.max(LOSING_COUNT_MIN);
    for wish in shape.people.iter_mut().flat_map(|(_, wishes)| wishes) {
        if let LogRequest::Members(nodes) = wish {
            let others: Vec<_> = (1..=shape.node_count).filter(|node| !nodes.contains(node)).collect();
            nodes.extend(others.into_iter().take((LOSING_COUNT_MIN as usize).saturating_sub(nodes.len())));
        }
    }
    shape
}

/// The severity of runs with disk losses. The next disk is lost only when all members have recalled their votes.
#[must_use]
pub fn losing_severity() -> Severity {
    Severity { disk_losses_max: 6, ..Severity::default() }
}

fn drawn_members(node_count: u32, draw: &mut Draw) -> Vec<u32> {
    let mut nodes: Vec<_> = (1..=node_count).filter(|_| draw.per_mille(700)).collect();
    if nodes.is_empty() {
        nodes.push(draw.up_to(node_count));
    }
    nodes
}

/// The limits of simulated runs. A slow sync may outlast the faults, and its member lags until it ends.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(60), ..Bounds::default() }
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<LogRole> {
    let cast = claims(cast_without_claims(shape, |node| member(shape, node, Lists::default())), shape)
        .compaction_is_faithful();
    if !shape.losing {
        return cast;
    }
    let (losing, node_count) = (shape.clone(), shape.node_count);
    cast.disks_may_be_lost(
        move |pid, nth| after_loss(&losing, pid, nth),
        // The next disk is lost only when all members have recalled their votes.
        move |view, _| members(view, node_count).all(|(_, durable)| durable.remembers()),
    )
}

/// The same cast, on nodes whose hosts tell their condition as those of production do.
#[must_use]
pub fn hosted(cast: Cast<LogRole>, links: Linking) -> Cast<LogRole> {
    let tells = |pid: Pid, news: News| (pid.service == Service::Consensus).then(|| Message::Local(news.into()));
    cast.hosted(links, tells, |message| match message {
        Message::Peer(PeerMessage::Propose { .. }) => VALUE_BYTES,
        Message::Peer(PeerMessage::Accept { items, .. }) => VALUE_BYTES * items.len(),
        _ => 0,
    })
}

/// The cast of an instance whose machines have storage of their own.
#[must_use]
pub fn with_storage(shape: &Shape) -> Cast<RoleWithStorage> {
    let mut cast = cast_without_claims(shape, |node| WithStorage::new(member(shape, node, Lists::stored())));
    for (node, times) in (1..).zip(&shape.stores).filter(|(_, times)| **times > 0) {
        let tells = (0..*times).map(|_| Message::Local(LocalMessage::Checkpoint));
        cast = cast.tells(Pid::outside(node, HOST + 1), Pid::consensus(node, 0), tells);
    }
    let found = shape.clone();
    claims(cast, shape).reopens(move |pid, _, dead, chance| match dead {
        RoleWithStorage::Node(node) => {
            RoleWithStorage::Node(Box::new(WithStorage::new(member(&found, pid.node, node.after_crash(chance)))))
        }
        RoleWithStorage::Client(_) => RoleWithStorage::Client(client(&found)),
    })
}

/// The members, clients and askers.
fn cast_without_claims<N>(shape: &Shape, member: impl Fn(NodeId) -> N) -> Cast<operation::Role<N, Client<Lists>>>
where
    N: Process<Message = Message<Lists>, Timer = Timer, Record = Record<Lists>> + 'static,
{
    let mut cast = Cast::new();
    for node in 1..=shape.node_count {
        cast = cast.process(Pid::consensus(node, 0), operation::Role::Node(Box::new(member(NodeId(node)))));
        if shape.is_paced {
            cast = cast.absent(Pid::outside(node, OBSERVER));
        }
        cast = with_client(cast, node, &shape.people, operation::Role::Client(client(shape)));
    }
    let ask = |token, wish: &LogRequest| Message::Local(LocalMessage::Ask { token, request: request(wish) });
    cast = cast.people(&shape.people, |node| Pid::client(node, 0), ask);
    for (node, times) in &shape.full {
        let tells = (0..*times).flat_map(|_| [LocalMessage::NoSpace.into(), LocalMessage::SpaceAgain.into()]);
        cast = cast.tells(Pid::outside(*node, HOST), Pid::consensus(*node, 0), tells);
    }
    cast
}

/// A client whose retry times derive from those of its member.
fn client(shape: &Shape) -> Client<Lists> {
    let retry_after = shape.options.retry_after * 2;
    let retry_after_max = shape.retry_after_max.max(retry_after);
    let client = Client::new(ClientBounds { retry_after, retry_after_max, ..ClientBounds::default() });
    if shape.is_paced { client.measuring() } else { client }
}

/// A founding member, which has no votes to recall.
fn member(shape: &Shape, node: NodeId, machine: Lists) -> Node<Lists> {
    let mut member = member_with_empty_disk(shape, node, machine);
    member.replay(Node::nothing_to_recall());
    member
}

fn member_with_empty_disk(shape: &Shape, node: NodeId, machine: Lists) -> Node<Lists> {
    let members = Members::first((1..=shape.member_count).map(NodeId).collect()).expect("a shape has members");
    let mut member = Node::new(node, members, shape.options.clone(), machine).at_level(shape.level);
    if shape.is_paced {
        member = member.observed_by(Pid::outside(node.0, OBSERVER));
    }
    (shape.alter)(member)
}

/// The state of a process after a disk loss. A client's epoch exceeds all its earlier ones.
fn after_loss(shape: &Shape, pid: Pid, nth: u64) -> LogRole {
    if pid.service == Service::Consensus {
        return Role::Node(Box::new(member_with_empty_disk(shape, pid.node, Lists::default()).with_nonce(nth)));
    }
    let mut client = client(shape);
    client.replay(operation::EpochBegan(nth * EPOCHS_PER_DISK_MAX));
    Role::Client(client)
}

/// Converts a wish to a request of the log.
#[must_use]
pub fn request(wish: &LogRequest) -> Request<Append, Read> {
    match wish {
        LogRequest::Append(key, item) => Request::Command(Append { key: *key, item: *item }),
        LogRequest::Read(key) => Request::Query(Read { key: *key }),
        LogRequest::Members(nodes) => Request::Members(nodes.iter().copied().map(NodeId).collect::<Vec<_>>().into()),
    }
}
