//! Instances of the swami: members of the `_system` log with their swamis, stub nodes of one chain, and operators that drain nodes and
//! change the chain's length.

use std::time::Duration;

use quorate_control::swami::{self, Addresses, Chain, Command, Founded, Query, State, Swami, System, Wanted};
use quorate_model::time::Probation;
use quorate_model::{Machine, NodeId, Pid, Process as _};
use quorate_protocols::chain::{Change, Configuration};
use quorate_protocols::operation::LocalMessage;
use quorate_protocols::paxos::log::{Client, ClientBounds, Lease, Members, Node, NodeOptions, Request};

use super::requests::paxos_answers;
use super::stub_system_log::StubSystemLog;
use super::swami_node::ChainNode;
use super::swami_role::SwamiRole;
use super::{SIMULATED_DRIFT_PER_MILLION, at_most_one_leads, ring};
use crate::cast::{Cast, View};
use crate::simulate::{Bounds, Draw, Severity};

/// The number of the chain's keyspace, and of the log's.
const CHAIN: u32 = 0;

/// An instance.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many nodes, numbered from 1.
    pub node_count: u32,
    /// How many of them, from the first on, are members of the `_system` log.
    pub system_count: u32,
    /// How many of them, from the last on, are members of the chain.
    pub member_count: u32,
    /// The wanted length of the chain.
    pub wanted_len: u32,
    /// The leases of nodes, and of the log's leader.
    pub lease: Lease,
    /// The longest that a follower of the log waits for a slow leader. With `None`, it always waits for one term.
    pub patience_max: Option<Duration>,
    /// The operators: the node of each, and its requests. If a request changes the log's members, all nodes run a log and a swami.
    pub people: Vec<(u32, Vec<Asked>)>,
    /// Changes each kind of process before it starts. Tests use it to break a rule.
    pub alter: Alter,
}

/// An operator's request to the log.
pub type Asked = Request<Command, Query>;

/// See [`Shape::alter`].
#[derive(Clone, Copy, Debug)]
pub struct Alter {
    /// The machine of the log.
    pub system: fn(System) -> System,
    /// The members of the log.
    pub log: fn(Node<System>) -> Node<System>,
    /// The swamis.
    pub swami: fn(Swami) -> Swami,
    /// The nodes of the chain.
    pub node: fn(ChainNode) -> ChainNode,
}

impl Default for Alter {
    fn default() -> Self {
        Self { system: |it| it, log: |it| it, swami: |it| it, node: |it| it }
    }
}

/// A random instance.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let node_count = draw.below(4) as u32 + 2;
    let system_count = if node_count > 2 && draw.per_mille(800) { 3 } else { 1 };
    let member_count = draw.up_to(node_count.min(3));
    let term = draw.between(&(Duration::from_millis(100)..Duration::from_millis(400)));
    let lease = Lease { term, drift_per_million: SIMULATED_DRIFT_PER_MILLION };
    let wanted_len = if draw.per_mille(700) { member_count } else { draw.up_to(3) };
    let people = if draw.per_mille(500) { Vec::new() } else { vec![drawn_operator(node_count, system_count, draw)] };
    let (patience_max, alter) = (None, Alter::default());
    Shape { node_count, system_count, member_count, wanted_len, lease, patience_max, people, alter }
}

/// Like [`drawn`], with an operator that changes the members of the log up to six times.
#[must_use]
pub fn drawn_electing(draw: &mut Draw) -> Shape {
    let mut shape = drawn(draw);
    let node_count = shape.node_count;
    let elections = (0..=draw.below(6)).map(|_| {
        let first = draw.below(node_count.into()) as u32;
        let len = if node_count > 2 && draw.per_mille(700) { 3 } else { 1 };
        Request::Members(ring(first, len, node_count).into())
    });
    let elections = elections.collect();
    shape.people.push((draw.up_to(node_count), elections));
    shape
}

fn drawn_operator(node_count: u32, system_count: u32, draw: &mut Draw) -> (u32, Vec<Asked>) {
    let at = draw.up_to(system_count);
    let commands = (0..=draw.below(5)).map(|_| {
        let node = NodeId(draw.up_to(node_count));
        Request::Command(match draw.below(10) {
            0..3 => Command::SetLength { chain: CHAIN, len: draw.up_to(3) },
            3..6 => Command::Drain(node),
            6..9 => Command::Restore(node),
            _ => Command::Remove(node),
        })
    });
    (at, commands.collect())
}

/// The severity of faults in a run: faults that last for some leases.
#[must_use]
pub fn severity() -> Severity {
    Severity { faulty_max: Duration::from_secs(10), lasts_max: Duration::from_millis(1_500), ..Severity::default() }
}

/// The limits of simulated runs.
#[must_use]
pub fn bounds() -> Bounds {
    Bounds {
        settles_for: Duration::from_secs(20),
        probation_max: Probation::LONGEST,
        check_every: 4,
        ..Bounds::default()
    }
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<SwamiRole> {
    let mut cast = Cast::new();
    let elects = shape.people.iter().flat_map(|(_, asks)| asks).any(|ask| matches!(ask, Request::Members(_)));
    let log_count = if elects { shape.node_count } else { shape.system_count };
    let swamis: Vec<_> = (1..=log_count).map(|node| Pid::swami(node, CHAIN)).collect();
    let members: Vec<_> = members(shape).collect();
    for node in 1..=shape.node_count {
        if node <= log_count {
            let client = Client::new(ClientBounds { retry_after: shape.lease.term, ..ClientBounds::default() });
            let log = swami::Role::Log(Box::new(member(shape, node)));
            cast = cast
                .process(Pid::consensus(node, CHAIN), SwamiRole::System(log))
                .process(Pid::client(node, CHAIN), SwamiRole::System(swami::Role::Client(client)))
                .process(Pid::swami(node, CHAIN), decider(shape, Pid::client(node, CHAIN)));
        }
        let first = members.contains(&NodeId(node)).then(|| Configuration::new(1, members.clone()));
        let stand_in = (shape.alter.node)(ChainNode::new(swamis.clone(), first, shape.lease.term / 3));
        cast = cast.process(Pid::chain(node, CHAIN), SwamiRole::Node(Box::new(stand_in)));
    }
    let ask = |token, request: &Asked| LocalMessage::Ask { token, request: request.clone() }.into();
    let cast = cast.people(&shape.people, |node| Pid::client(node, CHAIN), ask);
    claims(cast.answers(paxos_answers), shape)
}

/// A tiny instance: a stub log, a swami that leads for two ticks, and a chain of one member, which is granted `lease`.
#[must_use]
pub fn led_for_a_while(lease: Lease, tick: Duration, alter: Alter) -> Cast<SwamiRole> {
    let (shape, leads) = (tiny(1, lease, alter), vec![(TINY_SWAMI, tick * 2)]);
    let cast = tiny_system(&shape, leads).process(Pid::chain(1, CHAIN), tiny_member(&shape, vec![TINY_SWAMI]));
    // All clocks are alike here.
    let holds = |view: &View<'_, SwamiRole>| {
        let is_led = matches!(view.process(TINY_LOG), Some(SwamiRole::StubSystemLog(stub)) if view.now(TINY_LOG) < stub.led_until());
        is_led || nodes(view).all(|(pid, node)| !node.serves(pid.node, view.now(pid)))
    };
    cast.always("nobody serves when the lead is over", holds)
        .sometimes("the member serves", |view| nodes(view).any(|(pid, node)| node.serves(pid.node, view.now(pid))))
}

/// A tiny instance: a stub log and a chain of two members. An earlier swami leads for one tick, and decides to remove node 2, which has no
/// lease. That change reaches the log at any time. The next swami leads for longer, and receives renewals from node 2 only.
#[must_use]
pub fn changed_late(lease: Lease, tick: Duration, alter: Alter) -> Cast<SwamiRole> {
    let (shape, before) = (tiny(2, lease, alter), Pid::swami(4, CHAIN));
    let command = Command::Change { chain: CHAIN, change: Change::Leave(NodeId(2)), expected: 1 };
    let late = LocalMessage::Ask { token: 1, request: Request::Command(command) }.into();
    let cast = tiny_system(&shape, vec![(before, tick), (TINY_SWAMI, tick * 8)])
        .absent(before)
        .process(Pid::chain(1, CHAIN), tiny_member(&shape, Vec::new()))
        .process(Pid::chain(2, CHAIN), tiny_member(&shape, vec![TINY_SWAMI]))
        .tells(Pid::outside(3, 0), TINY_LOG, [late]);
    always(cast, shape.node_count).sometimes("a member is put out", is_one_left)
}

/// A tiny instance: one swami, and two members that each ask for a lease once. Messages are delayed arbitrarily, so one member may be
/// responsive while the other has long been silent but still serves.
#[must_use]
pub fn slow_member(lease: Lease, tick: Duration, alter: Alter) -> Cast<SwamiRole> {
    let shape = tiny(2, lease, alter);
    let first = Configuration::new(1, members(&shape).collect());
    let member = || {
        let node = ChainNode::new(vec![TINY_SWAMI], Some(first.clone()), tick * 100);
        SwamiRole::Node(Box::new((alter.node)(node)))
    };
    let cast = tiny_system(&shape, vec![(TINY_SWAMI, tick * 8)])
        .process(Pid::chain(1, CHAIN), member())
        .process(Pid::chain(2, CHAIN), member());
    always(cast, shape.node_count).sometimes("a member is put out", is_one_left)
}

fn is_one_left(view: &View<'_, SwamiRole>) -> bool {
    newest(view).is_some_and(|state| state.chains[&CHAIN].configuration.members().len() == 1)
}

const TINY_LOG: Pid = Pid::consensus(3, CHAIN);
const TINY_SWAMI: Pid = Pid::swami(3, CHAIN);

fn tiny(member_count: u32, lease: Lease, alter: Alter) -> Shape {
    let (node_count, wanted_len) = (member_count, member_count);
    let (patience_max, people) = (None, Vec::new());
    Shape { node_count, system_count: 1, member_count, wanted_len, lease, patience_max, people, alter }
}

fn tiny_system(shape: &Shape, leads: Vec<(Pid, Duration)>) -> Cast<SwamiRole> {
    Cast::new()
        .process(TINY_LOG, SwamiRole::StubSystemLog(Box::new(StubSystemLog::new(system(shape), leads))))
        .process(TINY_SWAMI, decider(shape, TINY_LOG))
}

fn tiny_member(shape: &Shape, swamis: Vec<Pid>) -> SwamiRole {
    let first = Some(Configuration::new(1, members(shape).collect()));
    SwamiRole::Node(Box::new((shape.alter.node)(ChainNode::new(swamis, first, shape.lease.term))))
}

fn members(shape: &Shape) -> impl Iterator<Item = NodeId> {
    (shape.node_count - shape.member_count + 1..=shape.node_count).map(NodeId)
}

fn member(shape: &Shape, node: u32) -> Node<System> {
    let members = Members::first((1..=shape.system_count).map(NodeId).collect()).expect("a shape has members");
    let options = NodeOptions {
        patience: shape.lease.term,
        patience_max: shape.patience_max,
        retry_after: shape.lease.term / 4,
        lease: Some(shape.lease),
        kept_weight_max: 100,
        ..NodeOptions::default()
    };
    let observer = Pid::swami(node, CHAIN);
    let mut member = Node::new(NodeId(node), members, options, system(shape)).observed_by(observer);
    member.replay(Node::nothing_to_recall());
    (shape.alter.log)(member)
}

/// A swami that asks the log through `client`.
fn decider(shape: &Shape, client: Pid) -> SwamiRole {
    let swami = (shape.alter.swami)(Swami::new(client, shape.lease));
    SwamiRole::System(swami::Role::Swami(Box::new(swami)))
}

fn system(shape: &Shape) -> System {
    let chain = Founded { wanted_len: shape.wanted_len, members: members(shape).collect() };
    founded((shape.alter.system)(System::default()), shape.node_count, [CHAIN].into_iter(), &chain)
}

/// An empty `system` after it has founded a cluster whose chains are all like `chain`.
pub(super) fn founded(
    mut system: System,
    node_count: u32,
    numbers: impl Iterator<Item = u32>,
    chain: &Founded,
) -> System {
    let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
    let nodes = (1..=node_count).map(|node| (NodeId(node), addresses(node))).collect();
    system.apply(0, &Command::Found { nodes, chains: numbers.map(|number| (number, chain.clone())).collect() });
    system
}

fn claims(cast: Cast<SwamiRole>, shape: &Shape) -> Cast<SwamiRole> {
    let first = members(shape).collect::<Vec<_>>();
    always(cast, shape.node_count)
        .finally("the chain is as it was wanted", |view| newest(view).is_none_or(is_as_wanted))
        .finally("all its members act on it and serve", |view| {
            let Some(state) = newest(view) else { return true };
            let configuration = &state.chains[&CHAIN].configuration;
            configuration.members().iter().all(|member| {
                let pid = Pid::chain(member.0, CHAIN);
                let node = view.process(pid).and_then(SwamiRole::node);
                node.is_some_and(|node| {
                    node.serves(*member, view.now(pid)) && node.configuration() == Some(configuration)
                })
            })
        })
        .always("no two lead at once", |view| at_most_one_leads(view, |role| role.swami()?.leads_until()))
        .finally("one decides", |view| {
            view.processes().filter(|(_, role)| role.swami().is_some_and(Swami::decides)).count() == 1
        })
        .sometimes("a dead member is put out", move |view| {
            let Some(state) = newest(view) else { return false };
            let is_down = |node: &NodeId| view.process(Pid::chain(node.0, CHAIN)).is_none();
            first.iter().any(|node| is_down(node) && !state.chains[&CHAIN].configuration.is_member(*node))
        })
        .sometimes("a joiner is admitted", |view| newest(view).is_some_and(has_admitted))
        .compaction_is_faithful()
}

/// Adds the invariants, which hold in every state.
fn always(cast: Cast<SwamiRole>, node_count: u32) -> Cast<SwamiRole> {
    cast.always("who was put out serves nobody", only_members_serve)
        .always("nodes that act on as many events act on the same", |view| {
            let acts: Vec<_> = nodes(view).filter_map(|(_, node)| node.configuration()).collect();
            let differ =
                |one: &Configuration, other: &Configuration| one.prefix_len() == other.prefix_len() && one != other;
            !acts.iter().enumerate().any(|(at, one)| acts[..at].iter().any(|other| differ(one, other)))
        })
        .always("who was admitted was in step", move |view| admitted_were_caught_up(view, node_count))
}

fn nodes<'a>(view: &View<'a, SwamiRole>) -> impl Iterator<Item = (Pid, &'a ChainNode)> {
    view.processes().filter_map(|(pid, role)| role.node().map(|node| (pid, node)))
}

/// The newest state that a live member of the log has.
fn newest<'a>(view: &View<'a, SwamiRole>) -> Option<&'a State> {
    view.processes().filter_map(|(_, role)| role.state()).max_by_key(|state| state.revision)
}

/// Every node that serves, by its own clock, is a member of the newest configuration. A restarted log must relearn its decisions, so the
/// newest configuration is the longest that a member of the log knows or a node acts on.
fn only_members_serve(view: &View<'_, SwamiRole>) -> bool {
    let decided =
        view.processes().filter_map(|(_, role)| role.state()).map(|state| &state.chains[&CHAIN].configuration);
    let acted_on = nodes(view).filter_map(|(_, node)| node.configuration());
    let Some(newest) = decided.chain(acted_on).max_by_key(|it| it.prefix_len()) else { return true };
    nodes(view).all(|(pid, node)| newest.is_member(pid.node) || !node.serves(pid.node, view.now(pid)))
}

/// Before each admission, a tail recorded under the preceding configuration that the joiner had caught up.
fn admitted_were_caught_up(view: &View<'_, SwamiRole>, node_count: u32) -> bool {
    let Some(state) = newest(view) else { return true };
    let Chain { configuration, changes, .. } = &state.chains[&CHAIN];
    let before = configuration.prefix_len() - changes.len() as u64;
    let mut admitted = (before..).zip(changes).filter(|(_, (_, change))| matches!(change, Change::Admit(_)));
    admitted.all(|(prefix_len, _)| {
        (1..=node_count).any(|node| {
            let node = view.durable(Pid::chain(node, CHAIN)).node();
            node.is_some_and(|node| node.caught_up().contains(&prefix_len))
        })
    })
}

pub(super) fn has_admitted(state: &State) -> bool {
    state.chains[&CHAIN].changes.iter().any(|(_, change)| matches!(change, Change::Admit(_)))
}

/// Whether the chain has as many members in service as are wanted and available, and no move is in progress.
pub(super) fn is_as_wanted(state: &State) -> bool {
    let chain = &state.chains[&CHAIN];
    let is_in_service = |node: &NodeId| state.nodes.get(node).is_some_and(|node| node.wanted == Wanted::InService);
    let serving = chain.configuration.members().iter().filter(|node| is_in_service(node)).count();
    let available = state.nodes.keys().filter(|node| is_in_service(node)).count();
    let (wanted, len) = (chain.wanted_len as usize, chain.configuration.members().len());
    let is_full = serving == wanted.min(available) && (serving < wanted || len == wanted);
    chain.configuration.joiner().is_none() && is_full && state.moves.is_empty()
}
