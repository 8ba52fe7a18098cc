//! Instances of a chain whose members change. A decider issues configurations in order, and each node learns them at its own pace.

use std::time::Duration;

use bytes::Bytes;
use quorate_model::{Context, Event, LEVEL_MAX, NodeId, Pid, Process};
use quorate_protocols::chain::{
    Change, Client, ClientBounds, Configuration, LocalMessage, Message, Node, NodeOptions, PeerMessage, Record, Role,
    Timer,
};

use super::Lists;
use super::chain::{CastMessage, HOST, ListRequest, ListRole, Seat, ask, drawn_wish, logs_agree, replicas_agree};
pub use super::chain_decider::{Decider, Lease};
use super::requests::{by_key, chain_answers, drawn_people, sees_an_append, with_client};
use super::with_storage::WithStorage;
use crate::cast::{Cast, View};
use crate::simulate::{Bounds, Draw};

/// Where the decider is: no node of a chain has this number.
pub const DECIDER: Pid = Pid::chain(0, 0);

/// The outside pid that triggers the decider's next change.
const PACEMAKER: Pid = Pid::outside(0, 0);

/// The read lease of simulated nodes. The decider waits for the term, twice the error of a clock, and a small margin.
pub const LEASE: Lease =
    Lease { term: Duration::from_millis(1_000), waits: Duration::from_millis(1_021), retires: false };

/// A process of a chain whose members come and go.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Part {
    /// A process of the chain.
    Chain(ListRole),
    /// A node whose machine has storage of its own.
    WithStorage(Box<WithStorage>),
    /// The stub for the swami.
    Decider(Decider),
}

impl Process for Part {
    type Message = CastMessage;
    type Timer = Timer;
    type Record = Record<Lists>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Chain(role) => role.on(event.role(), &mut cx.role()),
            Self::WithStorage(with_storage) => with_storage.on(event.role(), &mut cx.role()),
            Self::Decider(decider) => decider.on(event.role(), &mut cx.role()),
        }
    }

    fn replay(&mut self, record: Record<Lists>) {
        match self {
            Self::Chain(role) => role.replay(record),
            Self::WithStorage(with_storage) => with_storage.replay(record),
            Self::Decider(decider) => decider.replay(record),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<Lists>> {
        let (role, with_storage, decider) = match self {
            Self::Chain(role) => (Some(role.compact()), None, None),
            Self::WithStorage(with_storage) => (None, Some(with_storage.compact()), None),
            Self::Decider(decider) => (None, None, Some(decider.compact())),
        };
        role.into_iter().flatten().chain(with_storage.into_iter().flatten()).chain(decider.into_iter().flatten())
    }

    fn stored(&self) -> u64 {
        self.member().map_or(0, Node::stored)
    }

    fn compact_ahead(&self) -> (u64, Vec<Record<Lists>>) {
        self.member().map_or_else(|| (0, self.compact().collect()), Node::compact_ahead)
    }
}

impl Seat for Part {
    fn member(&self) -> Option<&Node<Lists>> {
        match self {
            Self::Chain(role) => role.node(),
            Self::WithStorage(with_storage) => Some(with_storage.node()),
            Self::Decider(_) => None,
        }
    }
}

/// An instance.
#[derive(Clone, Debug)]
pub struct Moves {
    /// The first members, head first. Nodes are counted from 1.
    pub founders: Vec<u32>,
    /// How many nodes there are, those that may join included.
    pub node_count: u32,
    /// The changes that the decider makes, in order.
    pub plan: Vec<Change>,
    /// The askers: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<ListRequest>)>,
    /// How the nodes behave.
    pub options: NodeOptions,
    /// How read leases are granted. With `None`, nodes read without a lease.
    pub lease: Option<Lease>,
    /// If machines have their own storage: how many checkpoints each node is told to write, starting with node 1.
    pub stores: Option<Vec<usize>>,
    /// The feature level of the cluster.
    pub level: u32,
    /// Changes each node before it starts. Tests use it to break a rule.
    pub alter: fn(Node<Lists>) -> Node<Lists>,
}

impl Moves {
    /// Nodes as in production, without batching.
    #[must_use]
    pub fn new(founders: Vec<u32>, plan: Vec<Change>, people: Vec<(u32, Vec<ListRequest>)>) -> Self {
        let joins = plan.iter().filter_map(|change| match change {
            Change::Join(node) => Some(node.0),
            _ => None,
        });
        let node_count = founders.iter().copied().chain(joins).max().unwrap_or(0);
        let options = NodeOptions { batching: false, ..NodeOptions::default() };
        Self { founders, node_count, plan, people, options, lease: None, stores: None, level: 0, alter: |node| node }
    }

    /// The same, with every node altered.
    #[must_use]
    pub fn altered(self, alter: fn(Node<Lists>) -> Node<Lists>) -> Self {
        Self { alter, ..self }
    }

    /// The same, at this feature level.
    #[must_use]
    pub fn at_level(self, level: u32) -> Self {
        Self { level, ..self }
    }

    /// The same, with nodes that need a read lease.
    #[must_use]
    pub fn leased(mut self, lease: Lease) -> Self {
        self.lease = Some(lease);
        self.options.lease_term = Some(lease.term);
        self
    }

    /// The same, with snapshots that are copied in pages of `page_bytes`.
    #[must_use]
    pub fn paged(mut self, page_bytes: usize) -> Self {
        self.options.batch_weight_max = page_bytes;
        self
    }

    /// The same, with machines that have their own storage. `times` is the number of checkpoints per node, starting with node 1.
    #[must_use]
    pub fn stored(mut self, times: Vec<usize>) -> Self {
        self.stores = Some(times);
        self
    }

    fn founded(&self) -> Configuration {
        Configuration::new(1, self.founders.iter().copied().map(NodeId).collect())
    }

    fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        1..=self.node_count
    }
}

/// A random instance: one to four first members, and up to nine changes that can follow each other.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Moves {
    let founder_count = draw.up_to(4);
    let founders: Vec<u32> = (1..=founder_count).collect();
    let mut newest = Configuration::new(1, founders.iter().copied().map(NodeId).collect());
    let (mut plan, mut node_count) = (Vec::new(), founder_count);
    for _ in 0..draw.below(10) {
        let change = match newest.joiner() {
            Some(joiner) if draw.per_mille(800) => Change::Admit(joiner),
            None if draw.per_mille(500) => {
                // A new node, or a former member.
                let left = (1..=node_count).map(NodeId).find(|node| !newest.is_member(*node));
                let rejoins = left.filter(|_| draw.per_mille(600));
                Change::Join(rejoins.unwrap_or_else(|| {
                    node_count += 1;
                    NodeId(node_count)
                }))
            }
            _ if draw.per_mille(300) => Change::Lead(*draw.pick(newest.members())),
            _ => Change::Leave(*draw.pick(newest.members())),
        };
        if let Ok(next) = newest.after(change) {
            newest = next;
            plan.push(change);
        }
    }
    let people = drawn_people(node_count, 12, draw, drawn_wish);
    let moves = Moves { node_count, ..Moves::new(founders, plan, people) };
    let options = NodeOptions {
        batching: draw.per_mille(500),
        batch_weight_max: *draw.pick(&[16, 1 << 20]),
        copied_weight_max: *draw.pick(&[0, 2, 1 << 20]),
        ..moves.options
    };
    let moves = Moves { options, ..moves }.leased(Lease { retires: draw.per_mille(500), ..LEASE });
    let moves = if draw.per_mille(500) { drawn_storage(moves, draw) } else { moves };
    if draw.per_mille(800) { drawn_retention(moves, draw) } else { moves }
}

/// The same, with nodes that resume when they return. Members keep none, a few or all of their entries for that.
#[must_use]
pub fn drawn_retention(mut moves: Moves, draw: &mut Draw) -> Moves {
    moves.options.kept_weight_max = *draw.pick(&[0, 200, 1 << 20]);
    moves.options.absent_weight_max = *draw.pick(&[0, 500, 1 << 20]);
    moves.options.window_weight_max = *draw.pick(&[1, 20, 1 << 20]);
    moves.at_level(LEVEL_MAX)
}

/// The limits of simulated runs. A slow sync that began before the faults ended still has to finish.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(20), ..Bounds::default() }
}

/// The same, with machines that have storage of their own.
#[must_use]
pub fn drawn_storage(moves: Moves, draw: &mut Draw) -> Moves {
    let times = moves.nodes().map(|_| draw.below(5) as usize).collect();
    moves.stored(times)
}

/// A node before its records are replayed.
fn node(moves: &Moves, node: u32, machine: Lists) -> Node<Lists> {
    let node = Node::new(NodeId(node), moves.founded(), moves.options.clone(), machine);
    (moves.alter)(node.configured_by(vec![DECIDER]).at_level(moves.level))
}

/// Makes machines restart from their storage, and tells them to write checkpoints.
fn with_storage(cast: Cast<Part>, moves: &Moves, times: &[usize]) -> Cast<Part> {
    let whole = moves.clone();
    let cast = cast.reopens(move |pid, begun, dead, chance| match dead {
        Part::WithStorage(with_storage) => {
            let found = node(&whole, pid.node.0, with_storage.after_crash(chance));
            Part::WithStorage(Box::new(WithStorage::new(found)))
        }
        Part::Chain(_) | Part::Decider(_) => begun.clone(),
    });
    moves.nodes().zip(times).filter(|(_, times)| **times > 0).fold(cast, |cast, (node, times)| {
        let tells = (0..*times).map(|_| Message::Local(LocalMessage::Checkpoint));
        cast.tells(Pid::outside(node, HOST), Pid::chain(node, 0), tells)
    })
}

fn decider(moves: &Moves) -> Decider {
    Decider::new(moves.plan.clone(), moves.nodes().map(NodeId).collect(), moves.founded(), moves.lease)
}

/// The cast of an instance.
#[must_use]
pub fn cast(moves: &Moves) -> Cast<Part> {
    let mut cast = Cast::new();
    for number in moves.nodes() {
        let part = match moves.stores {
            Some(_) => Part::WithStorage(Box::new(WithStorage::new(node(moves, number, Lists::stored())))),
            None => Part::Chain(Role::Node(Box::new(node(moves, number, Lists::default())))),
        };
        cast = cast.process(Pid::chain(number, 0), part);
        let client = Part::Chain(Role::Client(Client::new(ClientBounds::default())));
        cast = with_client(cast, number, &moves.people, client);
    }
    cast = cast.process(DECIDER, Part::Decider(decider(moves)));
    if let Some(times) = &moves.stores {
        cast = with_storage(cast, moves, times);
    }
    cast = cast.people(&moves.people, |node| Pid::client(node, 0), |token, wish| Message::Local(ask(token, wish)));
    let paces = moves.plan.iter().filter(|change| !matches!(change, Change::Admit(_)));
    cast = cast.tells(PACEMAKER, DECIDER, paces.map(|_| Message::Peer(PeerMessage::Relay(Bytes::new()))));
    claims(cast.answers(chain_answers), moves)
}

fn claims(cast: Cast<Part>, moves: &Moves) -> Cast<Part> {
    let node_count = moves.node_count;
    let ends_at = 1 + moves.plan.len() as u64;
    let cast = cast
        .always("members never differ at an index", move |view| logs_agree(view, node_count, newest(view)))
        .always("what is committed is on the disks of all members", move |view| commits_are_durable(view, node_count))
        .always("members that applied the same are the same", move |view| replicas_agree(view, node_count))
        .sometimes("everything is answered", |view| view.all_answered())
        .sometimes("the plan is carried out", move |view| newest(view).is_some_and(|it| it.prefix_len() == ends_at))
        .finally("who can be admitted is", |view| decider_of(view).is_none_or(|decider| !decider.waits_for_joiner()));
    let reads = moves.people.iter().flat_map(|(_, wishes)| wishes).any(|wish| matches!(wish, ListRequest::Read(_)));
    by_key(if reads { cast.sometimes("a read sees an append", sees_an_append) } else { cast })
}

/// The live decider, or its durable state while it is down.
fn decider_of<'a>(view: &View<'a, Part>) -> Option<&'a Decider> {
    match (view.process(DECIDER), view.durable(DECIDER)) {
        (Some(Part::Decider(decider)), _) | (None, Part::Decider(decider)) => Some(decider),
        _ => None,
    }
}

/// The newest configuration that anyone knows.
fn newest<'a>(view: &View<'a, Part>) -> Option<&'a Configuration> {
    decider_of(view).map(Decider::newest)
}

/// Every entry that any node considers committed is on the disk of every member of the newest configuration.
fn commits_are_durable(view: &View<'_, Part>, node_count: u32) -> bool {
    let live = (1..=node_count).filter_map(|node| view.process(Pid::chain(node, 0))?.member());
    let committed = live.map(|member| member.status().committed).max().unwrap_or(0);
    let Some(newest) = newest(view) else { return true };
    newest.members().iter().all(|node| {
        let pid = Pid::chain(node.0, 0);
        let live = view.process(pid).and_then(Seat::member).map(Node::status);
        let durable = view.durable(pid).member().expect("a chain pid is a node's").status();
        // A commit has no effect until the outbox releases its messages, so a node with unsynced records is exempt.
        let on_disk = view.unsynced_count(pid) > 0 || durable.epoch == 0 || durable.last >= committed;
        let in_log = live.is_none_or(|live| !live.joined || live.last >= committed);
        on_disk && in_log
    })
}
