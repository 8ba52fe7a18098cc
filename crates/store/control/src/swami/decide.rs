//! Decides the next change of a chain from what the swami observed of its nodes. A pure function: the first matching row applies.
//!
//! | # | the chain | and | decision |
//! |---|-----------|-----|----------|
//! | 1 | has no responsive member | | none: wait |
//! | 2 | has a dead member | more members than its least copies | the dead member leaves |
//! | 3 | has a dead member | that member has lost its data | it leaves, and the chain is held |
//! | 4 | has an unfit member | its least copies among the responsive members that do less harm | the unfit member retires |
//! | 5 | has a dead or halting tail | a working member, and a joiner or a spare | the tail becomes the head |
//! | 6 | is held | has its least copies | it reopens |
//! | 7 | has a joiner | it is dead, halting, stopping or not wanted | the joiner leaves |
//! | 8 | has a joiner | the tail reports that it has caught up | the joiner is admitted |
//! | 9 | has an unfit joiner | the chain can do without it, or it gets nowhere; and a fitter spare answers, or commits wait for it | the joiner leaves |
//! | 10 | has a joiner | it is fit, or the chain cannot do without it | invite it: the tail lets commits wait for it |
//! | 11 | is too short, or full with a member to replace | no joiner, and a wanted spare answered recently and is not suspected | the spare joins |
//! | 12 | is too long, or has a removed member, and more than its least copies | another member is responsive | the surplus member retires: an unwanted one, an unfit one, or else the last of the zone with the most members |
//! | 13 | anything else | | none |
//!
//! A member that *retires* is asked to give up its lease, and leaves when it has done so. The chain then need not wait for the lease to expire.
//! But row 4 takes a member of two out only by way of row 2: when its lease has expired, it shows whether the other one has just lost its disk.
//!
//! A node is *wanted* if it is in service, has the role that the keyspace needs and, during a move, is one of the move's targets. So a member is replaced before it leaves, and
//! the chain has at most one complete copy more than its wanted length. While writes wait, a node that is not wanted may join too,
//! as far as their roles allow.
//! A node is *dead* when its lease has expired and its timeout is over. A member whose last word to this swami is that it has no data is no copy, and is not responsive.
//!
//! **Why no write is acknowledged on too few disks.** A commit needs the disk of every member, and a member leaves only while more than the
//! least copies are there (2, 4, 12). Otherwise the dead member stays, so writes wait, and its disk still counts: it may return with
//! everything. A joiner replaces it. The joiner copies from the tail, so a dead tail first moves to the front (5); after the admission the
//! chain has a member to spare. Only a member that says that it has no data leaves without that, since it has to join again to get some.
//! The chain is then held, and commits nothing, until it has enough members again (3, 6).
//!
//! **Why an unfit node holds nobody up.** `judge` finds the unfit nodes, and [`Harm`] ranks them. An unfit member leaves, and joins again as any
//! spare does. It is not invited, so it follows the tail at its own speed until it is fit, or does less harm than a member. A node that halts
//! writes does not even follow, since a tail that restarts waits for its joiner. No spare replaces a node for its distance: where a copy lies
//! is the operator's choice. During a move only halting and stopping nodes count as unfit, so that it ends.
//!
//! A member is *responsive* if it has just asked for a lease, and this swami has seen no node leave since. A lease that may still be valid is
//! not enough to remove other members: its holder may have died or lost its disk a moment before them, and then no member with data would remain.
//!
//! Suspicion by gossip only influences which spare joins; it never removes a member. If the leases of all members have expired (1), any
//! member may come back with all committed entries, whereas a removed node has missed some. So the last member never leaves. The swami
//! makes one decision at a time, each on the outcome of the previous one.
//!
//! A joiner serves no requests, so it can leave at once, even with a lease (7, 9). Its lease only shows that it is alive.
//!
//! Among several spares, the swami prefers one that makes the calls of workflows as the head does, then a fit one, then one from the zone
//! with the fewest members, then the one that never left this chain or left it longest ago, then the one in the fewest chains.
//!
//! Rejected: removing the head of a chain that is too long. Removing the tail keeps the members ordered by age, and the oldest in its
//! place. Also rejected: removing a dead member and holding the chain, as in 3. A removed node forgets the entries that it does not know to
//! be committed, and they may have been acknowledged.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::picture::{Harm, Trouble, Unfit};
use super::system::{Chain, Registered, State, Wanted};
use quorate_protocols::chain::Change;

/// What the swami has observed of the nodes of one chain. None of this is in the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Observed {
    /// The members and the joiner whose lease may still be valid. No other node serves requests.
    pub may_serve: BTreeSet<NodeId>,
    /// The responsive members: they have just asked for a lease.
    pub there: BTreeSet<NodeId>,
    /// Nodes outside the chain that answered within the last lease term.
    pub heard: BTreeSet<NodeId>,
    /// Nodes that gossip reports as unreachable.
    pub suspected: BTreeSet<NodeId>,
    /// Whether the tail reported, under the current configuration, that the joiner has caught up.
    pub caught_up: bool,
    /// The member that was asked to retire since the chain last changed, and did.
    pub retired: Option<NodeId>,
    /// The members whose last word is that they have lost their data.
    pub empty: BTreeSet<NodeId>,
    /// The nodes that are in trouble or on probation.
    pub unfit: BTreeMap<NodeId, Unfit>,
    /// Whether the tail has said that its commits wait for the joiner.
    pub awaits_joiner: bool,
}

/// What to do next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Decision {
    /// Change the chain.
    Change(Change),
    /// Ask the member to give up its lease.
    Retire(NodeId),
    /// Tell the tail that the joiner is wanted as a member.
    Invite,
}

/// What to do next about chain number `number` of `state`; see the table of this module.
#[must_use]
pub fn decide(state: &State, number: u32, observed: &Observed) -> Option<Decision> {
    decide_keeping(state.least_copies(number), state, number, observed)
}

/// Like [`decide`], for a chain that keeps `least_copies` members.
pub(super) fn decide_keeping(least_copies: u32, state: &State, number: u32, observed: &Observed) -> Option<Decision> {
    let chain = state.chains.get(&number)?;
    let case = Case { state, number, chain, observed, least: least_copies as usize };
    if !case.members().any(|node| observed.there.contains(&node)) {
        return None; // 1
    }
    case.on_dead_member()
        .or_else(|| case.on_unfit_member())
        .or_else(|| case.on_stuck_tail())
        .or_else(|| case.on_hold())
        .or_else(|| case.on_joiner())
        .or_else(|| case.on_shortage())
        .or_else(|| case.on_surplus())
}

/// One chain, and all that is known about it.
struct Case<'a> {
    state: &'a State,
    number: u32,
    chain: &'a Chain,
    observed: &'a Observed,
    /// Its least copies.
    least: usize,
}

impl Case<'_> {
    /// Rows 2 and 3.
    fn on_dead_member(&self) -> Option<Decision> {
        let empty = self.members().find(|node| self.is_dead(*node) && self.observed.empty.contains(node));
        let dead = empty.or_else(|| self.members().find(|node| self.is_dead(*node)))?;
        let can_leave = if empty.is_some() { self.len() } else { self.copy_count() } > self.least;
        let change = if can_leave { Change::Leave(dead) } else { Change::Vacate(empty?) };
        Some(Decision::Change(change))
    }

    /// Row 4.
    fn on_unfit_member(&self) -> Option<Decision> {
        let worst = self.members().max_by_key(|node| self.harm(*node))?;
        self.can_do_without(worst).then(|| if self.len() > 2 { self.retire(worst) } else { Decision::Retire(worst) })
    }

    /// Row 5.
    fn on_stuck_tail(&self) -> Option<Decision> {
        let configuration = &self.chain.configuration;
        let is_stuck = |node| self.is_dead(node) || self.harm(node) == Harm::Halt;
        let tail = Some(configuration.tail()).filter(|tail| is_stuck(*tail) && !self.members().all(is_stuck))?;
        let has_substitute = configuration.joiner().is_some() || self.spare().is_some();
        has_substitute.then_some(Decision::Change(Change::Lead(tail)))
    }

    /// Row 6.
    fn on_hold(&self) -> Option<Decision> {
        (self.chain.configuration.is_held() && self.len() >= self.least).then_some(Decision::Change(Change::Reopen))
    }

    /// Rows 7 to 10.
    fn on_joiner(&self) -> Option<Decision> {
        let joiner = self.chain.configuration.joiner()?;
        let leave = Some(Decision::Change(Change::Leave(joiner)));
        if self.is_dead(joiner) || !self.may_join(joiner) {
            return leave;
        }
        if self.observed.caught_up {
            return Some(Decision::Change(Change::Admit(joiner)));
        }
        let harm = self.harm(joiner);
        let is_to_replace = |node| !self.is_wanted(node) || self.harm(node) > harm;
        let is_needed = self.len() < self.least || self.is_blocked() || self.members().any(is_to_replace);
        let gets_nowhere = harm == Harm::Halt || self.has(joiner, Trouble::NoProgress);
        let has_rival = || !self.has(joiner, Trouble::Distance) && self.spare().is_some_and(|it| self.harm(it) < harm);
        if is_needed || harm == Harm::None {
            if gets_nowhere && has_rival() { leave } else { Some(Decision::Invite) }
        } else if self.len() >= self.wanted_len() || self.observed.awaits_joiner || has_rival() {
            leave
        } else {
            None // it follows
        }
    }

    /// Row 11.
    fn on_shortage(&self) -> Option<Decision> {
        if self.chain.configuration.joiner().is_some() || self.len() > self.wanted_len() {
            return None;
        }
        let spare = self.spare()?;
        let is_worse = |node| self.harm(node) > self.harm(spare) && !self.has(node, Trouble::Distance);
        let is_to_replace = |node| !self.is_wanted(node) || self.is_dead(node) || is_worse(node);
        let is_short = self.len() < self.wanted_len() || self.members().any(is_to_replace);
        is_short.then_some(Decision::Change(Change::Join(spare)))
    }

    /// Row 12.
    fn on_surplus(&self) -> Option<Decision> {
        if self.copy_count() <= self.least {
            return None;
        }
        let is_long = self.len() > self.wanted_len();
        let is_removed = |node| self.state.nodes.get(&node).is_none_or(|node| node.wanted == Wanted::Leaving);
        let unwanted = self.members().find(|node| !self.is_wanted(*node)).filter(|node| is_long || is_removed(*node));
        let unfit = self.members().max_by_key(|node| self.harm(*node)).filter(|node| self.harm(*node) > Harm::None);
        let crowded = || self.state.most_crowded(self.chain.configuration.members());
        let surplus = unwanted.or_else(|| unfit.or_else(crowded).filter(|_| is_long))?;
        let is_another_there = self.members().any(|node| node != surplus && self.observed.there.contains(&node));
        is_another_there.then(|| self.retire(surplus))
    }

    fn retire(&self, member: NodeId) -> Decision {
        let has_retired = self.observed.retired == Some(member);
        if has_retired { Decision::Change(Change::Leave(member)) } else { Decision::Retire(member) }
    }

    /// Whether the responsive members that do less harm than `member` are enough. One that has to go is no reason to retire one that works.
    fn can_do_without(&self, member: NodeId) -> bool {
        let harm = self.harm(member);
        let stays = |node: NodeId| harm >= Harm::Departure || self.is_wanted(node);
        let is_better = |node: &NodeId| self.harm(*node) < harm && self.observed.there.contains(node) && stays(*node);
        // A member that works at present is worth more than the pause that it may cost, if it has the only other copy.
        let needed = if harm == Harm::Risk { self.least.max(2) } else { self.least };
        self.members().filter(is_better).count() >= needed
    }

    fn members(&self) -> impl Iterator<Item = NodeId> {
        self.chain.configuration.members().iter().copied()
    }

    fn len(&self) -> usize {
        self.chain.configuration.members().len()
    }

    /// A member that has lost its data is no copy, even before it counts as dead.
    fn copy_count(&self) -> usize {
        self.members().filter(|node| !self.observed.empty.contains(node)).count()
    }

    fn wanted_len(&self) -> usize {
        self.chain.wanted_len as usize
    }

    fn is_dead(&self, node: NodeId) -> bool {
        !self.observed.may_serve.contains(&node)
    }

    fn harm(&self, node: NodeId) -> Harm {
        let harm = self.observed.unfit.get(&node).map_or(Harm::None, |unfit| unfit.harm());
        if harm < Harm::Departure && self.state.moves.contains_key(&self.number) { Harm::None } else { harm }
    }

    /// Whether the node has this trouble, or is on probation for it.
    fn has(&self, node: NodeId, trouble: Trouble) -> bool {
        self.observed.unfit.get(&node).is_some_and(|unfit| unfit.trouble == trouble)
    }

    /// Whether the node is in service with the chain's role and, if the chain is moving, is a target of the move.
    fn is_wanted(&self, node: NodeId) -> bool {
        let is_in_service = self.state.nodes.get(&node).is_some_and(Registered::is_in_service);
        is_in_service
            && self.state.fits(node, self.number)
            && self.state.moves.get(&self.number).is_none_or(|ongoing| ongoing.to.contains(&node))
    }

    /// Whether writes wait for a member that is dead or has lost its data.
    fn is_blocked(&self) -> bool {
        self.chain.configuration.is_held() || self.members().any(|node| self.is_dead(node))
    }

    /// Whether the node is wanted, or is better than letting writes wait.
    fn may_join(&self, node: NodeId) -> bool {
        let stays = self.state.nodes.get(&node).is_some_and(|node| node.wanted != Wanted::Leaving);
        let works = match self.harm(node) {
            Harm::Halt => self.is_blocked(),
            harm => harm < Harm::Departure,
        };
        works && (self.is_wanted(node) || (stays && self.is_blocked() && self.state.can_stand_in(node, self.number)))
    }

    /// The best node to join the chain.
    fn spare(&self) -> Option<NodeId> {
        let is_in = |chain: &Chain, node| chain.configuration.replicas().any(|other| other == node);
        let removals = |node| self.chain.changes.iter().filter(move |(_, change)| change.removed() == Some(node));
        let left = |node| removals(node).map(|(at, _)| *at).max();
        let chains = |node| self.state.chains.values().filter(|chain| is_in(chain, node)).count();
        let spares = self.observed.heard.iter().copied().filter(|node| {
            self.may_join(*node) && !self.observed.suspected.contains(node) && !is_in(self.chain, *node)
        });
        let staying: Vec<_> = self.members().filter(|node| self.is_wanted(*node) && !self.is_dead(*node)).collect();
        let mates = |node| self.state.zone_mates(node, &staying);
        let differs = |node| !self.state.calls_alike(node, self.chain.configuration.head(), self.number);
        let last_left = self.chain.changes.iter().rev().find_map(|(_, change)| change.removed());
        let keeps_place = |node| self.has(node, Trouble::Distance) && last_left == Some(node);
        let harm = |node| if self.has(node, Trouble::Distance) { Harm::None } else { self.harm(node) };
        spares.min_by_key(|node| {
            (
                (!self.is_wanted(*node), !self.state.fits(*node, self.number)),
                differs(*node),
                (!keeps_place(*node), harm(*node)),
                mates(*node),
                left(*node),
                chains(*node),
                *node,
            )
        })
    }
}

#[cfg(test)]
mod tests;
