//! Instances of the chain: members, clients, askers that append to lists and read them, and what must be true.

use std::time::Duration;

use quorate_model::{NodeId, Pid};
use quorate_protocols::chain::{
    Client, ClientBounds, Configuration, LocalMessage, Message, Node, NodeOptions, Request, Role,
};
use quorate_protocols::operation::Local;

use super::requests::{Carries, by_key, chain_answers, drawn_full, drawn_people, sees_an_append, with_client};
use super::{Append, Lists, Read};
use crate::cast::{Cast, Castable, View};
use crate::simulate::Draw;

/// A chain's process over lists.
pub type ListRole = Role<Lists>;
/// A message of a chain over lists.
pub type CastMessage = Message<Lists>;

/// Gives properties access to a process that may be a member of a chain over lists.
pub trait Seat: Castable<Message: Carries<Local<Lists>>> {
    /// The chain member, if this process is one.
    fn member(&self) -> Option<&Node<Lists>>;
}

impl Seat for ListRole {
    fn member(&self) -> Option<&Node<Lists>> {
        self.node()
    }
}

/// The shard number reserved for the outside pid that tells a member about its disk.
pub const HOST: u32 = 1_000;

/// How long a member waits before its first retry.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// One request of an asker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListRequest {
    /// Append the item to the key's list.
    Append(u32, u32),
    /// Read the key's list.
    Read(u32),
}

/// An instance.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many members.
    pub node_count: u32,
    /// The askers: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<ListRequest>)>,
    /// Whether the head batches waiting commands.
    pub batching: bool,
    /// How many commands the head may have taken that are not committed.
    pub uncommitted_len_max: usize,
    /// The longest pause before a retry. Backoff changes only when alarms ring, so it is off where alarms may ring at any time.
    pub retry_after_max: Duration,
    /// The members whose disk fills up and is freed again, and how often.
    pub full: Vec<(u32, usize)>,
    /// Changes each member before it starts. Tests use it to break a rule.
    pub alter: fn(Node<Lists>) -> Node<Lists>,
}

impl Shape {
    /// Members as in production, without batching.
    #[must_use]
    pub fn new(node_count: u32, people: Vec<(u32, Vec<ListRequest>)>) -> Self {
        let uncommitted_len_max = NodeOptions::default().uncommitted_len_max;
        Self {
            node_count,
            people,
            batching: false,
            uncommitted_len_max,
            retry_after_max: Duration::ZERO,
            full: Vec::new(),
            alter: |member| member,
        }
    }

    /// The same, with every member altered.
    #[must_use]
    pub fn altered(self, alter: fn(Node<Lists>) -> Node<Lists>) -> Self {
        Self { alter, ..self }
    }

    /// The same, with a head that takes at most so many commands before they are committed.
    #[must_use]
    pub fn uncommitted_len_max(self, uncommitted_len_max: usize) -> Self {
        Self { uncommitted_len_max, ..self }
    }

    /// The same, with a member whose disk fills up and is freed again `times` times.
    #[must_use]
    pub fn full(mut self, node: u32, times: usize) -> Self {
        self.full.push((node, times));
        self
    }
}

/// A random instance: one to five members, and up to five askers that append and read. Sometimes disks are full for a while, or the head
/// accepts few uncommitted commands.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let node_count = draw.up_to(5);
    let people = drawn_people(node_count, 12, draw, drawn_wish);
    let shape = Shape {
        batching: draw.per_mille(500),
        retry_after_max: NodeOptions::default().retry_after_max,
        ..Shape::new(node_count, people)
    };
    let shape = if draw.per_mille(300) { shape.uncommitted_len_max(draw.below(4) as usize + 1) } else { shape };
    Shape { full: drawn_full(node_count, draw), ..shape }
}

/// An append of `item` to one of two lists, or a read.
pub(super) fn drawn_wish(draw: &mut Draw, item: u32) -> ListRequest {
    let key = draw.below(2) as u32;
    if draw.per_mille(600) { ListRequest::Append(key, item) } else { ListRequest::Read(key) }
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<ListRole> {
    let members: Vec<_> = (1..=shape.node_count).map(NodeId).collect();
    let usual = ClientBounds::default();
    let bounds = ClientBounds { retry_after_max: shape.retry_after_max.max(usual.retry_after), ..usual };
    let client = Role::Client(Client::new(bounds));
    let mut cast = Cast::new();
    for &node in &members {
        cast = cast.process(Pid::chain(node.0, 0), Role::Node(Box::new(member(shape, node, &members))));
        cast = with_client(cast, node.0, &shape.people, client.clone());
    }
    cast = cast.people(&shape.people, |node| Pid::client(node, 0), |token, wish| Message::Local(ask(token, wish)));
    for (node, times) in &shape.full {
        let tells = (0..*times).flat_map(|_| [LocalMessage::NoSpace.into(), LocalMessage::SpaceAgain.into()]);
        cast = cast.tells(Pid::outside(*node, HOST), Pid::chain(*node, 0), tells);
    }
    let deaf: Vec<_> = members.into_iter().filter(|node| shape.people.iter().all(|(at, _)| *at != node.0)).collect();
    let cast = claims(cast.answers(chain_answers), shape.node_count);
    let cast = bounds_claims(cast, shape.node_count, shape.uncommitted_len_max);
    cast.always("answers are kept for the own client only", move |view| {
        let at = |node: &NodeId| view.process(Pid::chain(node.0, 0)).and_then(Role::node);
        deaf.iter().filter_map(at).all(|member| member.sessions().answers_len() == 0)
    })
}

fn member(shape: &Shape, node: NodeId, members: &[NodeId]) -> Node<Lists> {
    let options = NodeOptions {
        batching: shape.batching,
        retry_after: FIRST_PAUSE,
        retry_after_max: shape.retry_after_max.max(FIRST_PAUSE),
        uncommitted_len_max: shape.uncommitted_len_max,
        ..NodeOptions::default()
    };
    (shape.alter)(Node::new(node, Configuration::new(1, members.to_vec()), options, Lists::default()))
}

pub(super) fn ask(token: u64, wish: &ListRequest) -> Local<Lists> {
    let request = match *wish {
        ListRequest::Append(key, item) => Request::Command(Append { key, item }),
        ListRequest::Read(key) => Request::Query(Read { key }),
    };
    LocalMessage::Ask { token, request }
}

fn bounds_claims(cast: Cast<ListRole>, node_count: u32, uncommitted_len_max: usize) -> Cast<ListRole> {
    cast.always("a member without room takes nothing", move |view| {
        let mut live =
            (1..).zip(members(view, node_count)).filter_map(|(node, (live, _))| Some((node, live?.status())));
        // The tail still accepts entries that it may have committed in an earlier epoch.
        live.all(|(node, status)| {
            let read_barrier = if node == node_count { status.read_barrier } else { 0 };
            status.full_at.is_none_or(|at| (at..=read_barrier.max(at)).contains(&status.last))
        })
    })
    .always("what the head took and is not committed is bounded", move |view| {
        let Some(head) = members(view, 1).find_map(|(live, _)| Some(live?.status())) else { return true };
        // Entries up to the read barrier may have been committed in an earlier epoch.
        head.last.saturating_sub(head.committed.max(head.read_barrier)) <= uncommitted_len_max as u64
    })
}

fn claims(cast: Cast<ListRole>, node_count: u32) -> Cast<ListRole> {
    let cast = cast
        .always("members never differ at an index", move |view| logs_agree(view, node_count, None))
        .always("what is committed is on every disk", move |view| commits_are_durable(view, node_count))
        .always("members that applied the same are the same", move |view| replicas_agree(view, node_count))
        .sometimes("everything is answered", |view| view.all_answered())
        .sometimes("a read sees an append", sees_an_append);
    by_key(cast)
}

/// All members hold the same entry at each index, in memory and on disk. A node outside the `newest` configuration need only agree on the
/// entries that it considers committed.
pub(super) fn logs_agree<P: Seat>(view: &View<'_, P>, node_count: u32, newest: Option<&Configuration>) -> bool {
    let stays = |node: u32| newest.is_none_or(|newest| newest.is_member(NodeId(node)));
    let held = || {
        (1..=node_count).zip(members(view, node_count)).flat_map(|(node, (live, durable))| {
            [live, Some(durable)].into_iter().flatten().map(move |held| (node, held))
        })
    };
    let until = |node: u32, held: &Node<Lists>| if stays(node) { u64::MAX } else { held.status().committed };
    held().enumerate().all(|(at, (one_node, one))| {
        held().take(at).all(|(other_node, other)| agree(one, other, until(one_node, one).min(until(other_node, other))))
    })
}

/// Members that have applied the same number of entries have the same replicated state.
pub(super) fn replicas_agree<P: Seat>(view: &View<'_, P>, node_count: u32) -> bool {
    let live = || members(view, node_count).filter_map(|(live, _)| live);
    let alike = |one: &Node<Lists>, other: &Node<Lists>| {
        one.applied() != other.applied()
            || (one.machine().say_the_same(other.machine()) && one.sessions().know_the_same(other.sessions()))
    };
    live().enumerate().all(|(at, one)| live().take(at).all(|other| alike(one, other)))
}

/// Compares the entries of two members up to `until`. Indexes are consecutive, so the logs can be zipped from their first common index.
fn agree(one: &Node<Lists>, other: &Node<Lists>, until: u64) -> bool {
    let first = |node: &Node<Lists>| node.entries().next().map(|(index, _)| index);
    let (Some(one_first), Some(other_first)) = (first(one), first(other)) else { return true };
    let from = one_first.max(other_first);
    let skipped = |first: u64| usize::try_from(from - first).unwrap_or(usize::MAX);
    let pairs = one.entries().skip(skipped(one_first)).zip(other.entries().skip(skipped(other_first)));
    pairs.take_while(|((index, _), _)| *index <= until).all(|((_, one), (_, other))| one.operation == other.operation)
}

/// Every entry that any member considers committed is on every member's disk.
fn commits_are_durable(view: &View<'_, ListRole>, node_count: u32) -> bool {
    let nodes: Vec<_> = members(view, node_count).collect();
    let committed = nodes.iter().filter_map(|(live, _)| Some((*live)?.status().committed)).max().unwrap_or(0);
    // A commit has no effect until the outbox releases its messages, so a member with unsynced records is exempt.
    let settled = |node: u32| view.unsynced_count(Pid::chain(node, 0)) == 0;
    (1..=node_count)
        .zip(&nodes)
        .filter(|(node, (_, durable))| settled(*node) && durable.status().epoch > 0)
        .all(|(_, (_, durable))| durable.status().last >= committed)
}

fn members<'a, P: Seat>(
    view: &View<'a, P>,
    node_count: u32,
) -> impl Iterator<Item = (Option<&'a Node<Lists>>, &'a Node<Lists>)> {
    (1..=node_count).map(|node| {
        let pid = Pid::chain(node, 0);
        let durable = view.durable(pid).member().expect("a chain pid is a member's");
        (view.process(pid).and_then(Seat::member), durable)
    })
}
