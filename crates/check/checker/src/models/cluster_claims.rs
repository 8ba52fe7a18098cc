//! What must be true of a whole cluster.

use std::time::Duration;

use quorate_control::auth;
use quorate_control::cluster::{Message, SYSTEM_KEYSPACE};
use quorate_control::swami::{self, Answer, Chain, Command, State};
use quorate_model::{Feature, Machine as _, NodeId, Pid};
use quorate_protocols::chain::{Change, Configuration, LocalMessage, Node, Place, Request};
use quorate_protocols::paxos::log;

use super::chain::{Seat, logs_agree, replicas_agree};
use super::cluster::{CHAIN, Shape};
use super::cluster_part::Part;
use super::requests::{Carries, answered, by_key, sees_an_append};
use super::swami::{has_admitted, is_as_wanted};
use super::{Append, EPOCHS_PER_DISK_MAX, Lists, Read, at_most_one_leads};
use crate::cast::{Cast, Status, View};

/// Adds the invariants, which hold in every state.
pub(super) fn always(cast: Cast<Part>, shape: &Shape) -> Cast<Part> {
    let node_count = shape.node_count;
    let least = if Feature::LeastCopies.is_on(shape.level) { shape.length_min().div_ceil(2) as usize } else { 1 };
    let cast = cast
        .always("a chain with too few members is held", move |view| {
            newest(view, node_count).is_none_or(|newest| newest.members().len() >= least || newest.is_held())
        })
        .always("a held chain commits nothing new", |view| {
            let is_held = |(_, member): &(NodeId, &Node<Lists>)| member.configuration().is_held();
            let tails = members(view).filter(is_held).filter(|(node, member)| member.configuration().tail() == *node);
            tails.map(|(_, tail)| tail.status()).all(|status| status.committed <= status.read_barrier)
        })
        .always("members never differ at an index", move |view| logs_agree(view, node_count, newest(view, node_count)))
        .always("members that applied the same are the same", move |view| replicas_agree(view, node_count))
        .always("what is committed is on the disks of all members", move |view| commits_are_durable(view, node_count))
        .always("who was put out serves nobody", move |view| {
            let newest = newest(view, node_count);
            members(view).all(|(node, _)| !serves(view, node) || newest.is_none_or(|newest| newest.is_member(node)))
        })
        .always("no two lead at once", |view| at_most_one_leads(view, |part| part.system()?.swami()?.leads_until()))
        .sometimes("everything is answered", |view| view.all_answered())
        .sometimes("a read sees an append", sees_an_append);
    by_key(cast)
}

/// Adds the invariants, and that no acknowledged write is lost. Only the simulator keeps disks in runs without crashes.
fn keeps_writes(cast: Cast<Part>, shape: &Shape) -> Cast<Part> {
    let node_count = shape.node_count;
    always(cast, shape)
        .always("what was acknowledged is on a member's disk", move |view| a_member_has_everything(view, node_count))
        .finally("what was acknowledged is there", move |view| keeps_what_was_acknowledged(view, node_count))
}

/// Adds the properties of simulated runs: after any faults, the cluster reaches the wanted state.
pub(super) fn claims(cast: Cast<Part>, shape: &Shape) -> Cast<Part> {
    keeps_writes(cast, shape)
        .finally("the chain is as it was wanted", |view| state(view).is_some_and(is_as_wanted))
        .finally("all its members act on it, have everything and serve", |view| {
            state(view).is_some_and(|state| {
                let configuration = &state.chains[&CHAIN].configuration;
                configuration.members().iter().all(|node| is_whole(view, *node, configuration) && serves(view, *node))
            })
        })
        .sometimes("a dead member is put out", |view| {
            let Some(state) = state(view) else { return false };
            let Chain { configuration, changes, .. } = &state.chains[&CHAIN];
            let Some((_, Change::Leave(node))) = changes.back() else { return false };
            !configuration.is_member(*node) && view.process(Pid::chain(node.0, CHAIN)).is_none()
        })
        .sometimes("a joiner is admitted", |view| state(view).is_some_and(has_admitted))
}

/// Adds the properties of runs in which nodes stay far away, slow or dead: the members are up, and commit all that they have.
pub(super) fn lasting_claims(cast: Cast<Part>, shape: &Shape) -> Cast<Part> {
    let node_count = shape.node_count;
    keeps_writes(cast, shape).finally("the chain takes writes", move |view| {
        newest(view, node_count).is_some_and(|newest| {
            !newest.is_held() && newest.members().iter().all(|node| is_whole(view, *node, newest))
        })
    })
}

/// Adds the properties of users whom operators add under distinct names.
pub(super) fn keeps_users(cast: Cast<Part>) -> Cast<Part> {
    cast.finally("each acknowledged user was added once, and exists", |view| {
        state(view).is_some_and(|state| {
            added_users(view).all(|(name, answer)| match answer {
                Answer::Done { .. } => state.auth.users.contains_key(name),
                refused => *refused == Answer::AuthRefused(auth::Refusal::Level),
            })
        })
    })
    .sometimes("a user is added", |view| added_users(view).any(|(_, answer)| matches!(answer, Answer::Done { .. })))
}

/// The name in each answered request to add a user, with the answer.
fn added_users<'a>(view: &View<'a, Part>) -> impl Iterator<Item = (&'a String, &'a Answer)> {
    let local =
        |message: &'a Message<Lists>| if let Message::System(message) = message { message.local() } else { None };
    view.asked().filter_map(move |asked| {
        let Status::Answered(said) = asked.status else { return None };
        let LocalMessage::Ask { request: Request::Command(Command::Auth(change)), .. } = local(asked.ask)? else {
            return None;
        };
        match (&**change, local(said)?) {
            (auth::Change::AddUser(name, _), LocalMessage::Answered { answer, .. }) => Some((name, answer)),
            _ => None,
        }
    })
}

/// Whether the cluster must survive the loss of this node's disk now. It must if the disks that are lost and not yet replaced stay a
/// minority, of the chain's `disk_count` and of the `_system` log, whatever else is going on. Beyond that promise, it must while another member of the
/// chain, which has all data, has just been granted a lease.
///
/// Below the level of offers the promise does not cover the joiner's disk.
pub(super) fn may_lose_disk(shape: &Shape, disk_count: u32, view: &View<'_, Part>, node: NodeId) -> bool {
    let Some(newest) = newest(view, shape.node_count).filter(|_| shape.loses) else { return false };
    let has_forgotten = |node: &u32| {
        let log = view.durable(Pid::consensus(*node, SYSTEM_KEYSPACE)).system().and_then(swami::Role::log);
        !log.is_some_and(log::Node::remembers)
    };
    let is_unreplaced = |node: &u32| {
        let status = view.durable(Pid::chain(*node, CHAIN)).member().expect("a chain pid is a node's").status();
        status.epoch >= EPOCHS_PER_DISK_MAX && status.place != Place::Member
    };
    let stays_minority = |lost: usize, of: u32| 2 * (lost + 1) < of as usize;
    let is_minority = stays_minority((1..=shape.node_count).filter(is_unreplaced).count(), disk_count);
    let is_covered =
        newest.members().iter().any(|other| *other != node && read_lease_left(view, *other) > shape.lease.term / 8);
    // Operators may shrink the log to three members.
    let voter_count = if shape.keepers.is_empty() { shape.system_count } else { 3 };
    let forgetful_count = (1..=shape.voter_count()).filter(has_forgotten).count();
    let is_promised = Feature::JoinOffers.is_on(shape.level) || newest.joiner() != Some(node);
    stays_minority(forgetful_count, voter_count) && is_promised && (is_minority || is_covered)
}

/// The chain processes that are up, whether or not they are in the configuration.
fn members<'a>(view: &View<'a, Part>) -> impl Iterator<Item = (NodeId, &'a Node<Lists>)> {
    view.processes().filter(|(pid, _)| pid.shard == CHAIN).filter_map(|(pid, part)| Some((pid.node, part.member()?)))
}

/// The newest state that a live member of the `_system` log has.
fn state<'a>(view: &View<'a, Part>) -> Option<&'a State> {
    let states = view.processes().filter_map(|(_, part)| Some(part.system()?.log()?.machine().state()));
    states.max_by_key(|state| state.revision)
}

/// The newest configuration in any memory or on any disk. The log alone is not enough: after a restart it must relearn its decisions.
fn newest<'a>(view: &View<'a, Part>, node_count: u32) -> Option<&'a Configuration> {
    let states = view.processes().filter_map(|(_, part)| Some(part.system()?.log()?.machine().state()));
    let decided = states.map(|state| &state.chains[&CHAIN].configuration);
    let durable = (1..=node_count).filter_map(|node| view.durable(Pid::chain(node, CHAIN)).member());
    let acted_on = members(view).map(|(_, member)| member).chain(durable).map(Node::configuration);
    decided.chain(acted_on).max_by_key(|configuration| configuration.prefix_len())
}

/// Whether the node would answer a read now.
fn serves(view: &View<'_, Part>, node: NodeId) -> bool {
    read_lease_left(view, node) > Duration::ZERO
}

/// How much is left of the lease of a node that considers itself a member, by its own clock.
fn read_lease_left(view: &View<'_, Part>, node: NodeId) -> Duration {
    let pid = Pid::chain(node.0, CHAIN);
    let member = view.process(pid).and_then(Seat::member).filter(|member| member.status().place == Place::Member);
    member.map_or(Duration::ZERO, |member| member.read_lease_left(view.now(pid)))
}

fn is_whole(view: &View<'_, Part>, node: NodeId, configuration: &Configuration) -> bool {
    let member = view.process(Pid::chain(node.0, CHAIN)).and_then(Seat::member);
    member.is_some_and(|member| {
        let status = member.status();
        let is_linked = status.joined && status.linked && status.fault.is_none();
        let has_everything = status.last == status.committed;
        member.configuration() == configuration && is_linked && has_everything
    })
}

/// Every entry that any node considers committed is on the disk of every member of the newest configuration. A member that lost its disk is
/// exempt: it considers itself outside the chain.
fn commits_are_durable(view: &View<'_, Part>, node_count: u32) -> bool {
    let committed = members(view).map(|(_, member)| member.status().committed).max().unwrap_or(0);
    let Some(newest) = newest(view, node_count) else { return true };
    newest.members().iter().all(|node| {
        let pid = Pid::chain(node.0, CHAIN);
        let durable = view.durable(pid).member().expect("a chain pid is a node's");
        let (status, is_lost) = (durable.status(), durable.status().place == Place::None);
        // A commit has no effect until the outbox releases its messages, so a node with unsynced records is exempt.
        view.unsynced_count(pid) > 0 || status.epoch == 0 || is_lost || status.last >= committed
    })
}

/// Some member of the newest configuration has at least as many entries on its disk as writes were acknowledged.
fn a_member_has_everything(view: &View<'_, Part>, node_count: u32) -> bool {
    let Some(newest) = newest(view, node_count) else { return true };
    let durable = newest.members().iter().filter_map(|node| view.durable(Pid::chain(node.0, CHAIN)).member());
    durable.map(|member| member.status().last).max() >= Some(acknowledged(view).count() as u64)
}

/// The writes that were acknowledged.
fn acknowledged<'a>(view: &View<'a, Part>) -> impl Iterator<Item = &'a Append> {
    answered(view).filter_map(|(request, _)| if let Request::Command(append) = request { Some(append) } else { None })
}

/// Everything that was acknowledged is in the lists of every member.
fn keeps_what_was_acknowledged(view: &View<'_, Part>, node_count: u32) -> bool {
    let Some(newest) = newest(view, node_count) else { return false };
    let acknowledged: Vec<_> = acknowledged(view).collect();
    members(view).filter(|(node, _)| newest.is_member(*node)).all(|(_, member)| {
        let has = |append: &&Append| member.machine().read(&Read { key: append.key }).contains(&append.item);
        acknowledged.iter().all(has)
    })
}
