//! The properties of a Paxos log over lists.

use quorate_model::quorum::majority;
use quorate_model::{NodeId, Pid};
use quorate_protocols::paxos::log::{Item, Message, Node};

use super::paxos_log::{LogRequest, LogRole, RoleWithStorage, Shape};
use super::requests::{by_key, paxos_answers, sees_an_append};
use super::{Append, Lists, at_most_one_leads};
use crate::cast::{Cast, Castable, View};

/// Gives properties access to a process that may be a member of a log over lists.
pub(super) trait Seat: Castable<Message = Message<Lists>> {
    fn member(&self) -> Option<&Node<Lists>>;
}

impl Seat for LogRole {
    fn member(&self) -> Option<&Node<Lists>> {
        self.node()
    }
}

impl Seat for RoleWithStorage {
    fn member(&self) -> Option<&Node<Lists>> {
        self.node().map(|with_storage| with_storage.node())
    }
}

/// Adds the properties of an instance.
pub(super) fn claims<P: Seat>(cast: Cast<P>, shape: &Shape) -> Cast<P> {
    let (node_count, member_count) = (shape.node_count, shape.member_count);
    let waiting_len_max = shape.options.waiting_len_max;
    let mut cast = by_key(always(cast.answers(paxos_answers), node_count));
    if shape.is_paced {
        cast = cast
            .always("no two lead at once", |view| at_most_one_leads(view, |role| Some(role.member()?.leads_until())));
    }
    if !shape.full.is_empty() {
        cast = cast.always("a member without room takes nothing", move |view| {
            let live = members(view, node_count).filter_map(|(live, _)| Some(live?.status()));
            // A snapshot in the member's storage takes no room in the log.
            live.into_iter().all(|status| status.full_at.is_none_or(|at| status.last <= at.max(status.base)))
        });
    }
    cast = cast.always("what waits to be ordered is bounded", move |view| {
        members(view, node_count).filter_map(|(live, _)| live).all(|it| it.status().waiting_len <= waiting_len_max)
    });
    let wishes = || shape.people.iter().flat_map(|(_, wishes)| wishes);
    if wishes().any(|wish| matches!(wish, LogRequest::Read(_)))
        && wishes().any(|wish| matches!(wish, LogRequest::Append(..)))
    {
        cast = cast.sometimes("a read sees an append", sees_an_append);
    }
    if wishes().any(|wish| matches!(wish, LogRequest::Members(_))) {
        return cast;
    }
    cast.always("what is chosen is on the disks of a quorum", move |view| chosen_is_durable(view, member_count))
}

fn always<P: Seat>(cast: Cast<P>, node_count: u32) -> Cast<P> {
    cast.always("no slot is decided twice", move |view| chosen_agree(view, node_count))
        .sometimes("everything is answered", |view| view.all_answered())
        .finally("members that are as far are equal", move |view| {
            let standing: Vec<_> = members(view, node_count).filter_map(|(live, _)| live).collect();
            standing.iter().enumerate().all(|(at, one)| {
                let mut others = standing[..at].iter().filter(|other| other.status().applied == one.status().applied);
                others.all(|other| {
                    other.machine().say_the_same(one.machine())
                        && other.members() == one.members()
                        && other.sessions().know_the_same(one.sessions())
                })
            })
        })
        .finally("every member has everything", move |view| {
            let standing = || members(view, node_count).filter_map(|(live, _)| live);
            let Some(most) = standing().max_by_key(|node| node.status().applied) else { return true };
            let applied = |node: &Node<Lists>| node.status().applied;
            let has = |id: &NodeId| view.process(Pid::consensus(id.0, 0)).and_then(Seat::member).map(applied);
            most.members().nodes().iter().all(|id| has(id).is_none_or(|has| has == applied(most)))
        })
}

/// All members agree on the chosen item of each slot.
fn chosen_agree<P: Seat>(view: &View<'_, P>, node_count: u32) -> bool {
    let chosen = || members(view, node_count).filter_map(|(live, _)| live);
    chosen().enumerate().all(|(at, one)| chosen().take(at).all(|other| agree(one, other)))
}

/// Compares the chosen items of two members. Slots are consecutive, so the logs can be zipped from their first common slot.
fn agree(one: &Node<Lists>, other: &Node<Lists>) -> bool {
    let from = one.status().base.max(other.status().base);
    let after = |(slot, _): &(u64, &Item<Append>)| *slot <= from;
    one.chosen().skip_while(after).zip(other.chosen().skip_while(after)).all(|(a, b)| a == b)
}

/// Every item that a member considers chosen has the votes of a quorum on disk. A member that lost its disk counts, because it must recall
/// its votes. So does a member with unsynced records, because a decision has no effect until the outbox releases its messages.
fn chosen_is_durable<P: Seat>(view: &View<'_, P>, member_count: u32) -> bool {
    let nodes: Vec<_> = members(view, member_count).collect();
    let farthest = nodes.iter().filter_map(|(live, _)| *live).max_by_key(|node| node.status().applied);
    let Some(farthest) = farthest else { return true };
    let unsynced: Vec<_> = (1..=member_count).map(|node| view.unsynced_count(Pid::consensus(node, 0)) > 0).collect();
    farthest.chosen().all(|(slot, item)| {
        let held = nodes.iter().zip(&unsynced).filter(|((_, durable), unsynced)| {
            let mut votes = durable.votes().skip_while(|(at, _)| *at < slot);
            let voted = votes.next().is_some_and(|(at, vote)| at == slot && vote.item == *item);
            **unsynced || voted || !durable.remembers() || durable.status().base >= slot
        });
        held.count() >= majority(member_count as usize)
    })
}

/// For each member, its live state if it is up, and its durable state.
pub(super) fn members<'a, P: Seat>(
    view: &View<'a, P>,
    node_count: u32,
) -> impl Iterator<Item = (Option<&'a Node<Lists>>, &'a Node<Lists>)> {
    (1..=node_count).map(|node| {
        let pid = Pid::consensus(node, 0);
        let durable = view.durable(pid).member().expect("a consensus pid is a member's");
        (view.process(pid).and_then(Seat::member), durable)
    })
}
