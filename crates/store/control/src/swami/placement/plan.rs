//! Plans the shifts that place chains better. A pure function: the first row that applies to any chain gives the next shift.
//!
//! | # | when | the shift | lowers |
//! |---|------|-----------|--------|
//! | 1 | a zone has two members more than a zone with a free node | that node replaces one of them | the pairs of members in one zone |
//! | 2 | a member's load exceeds that of a node whose zone would do as well by a tenth, and by clearly more than the chain's weight | that node replaces it | the squares of the nodes' loads |
//! | 3 | a member's heavy keyspaces alone exceed the mean load by a tenth, and a node with a fifth less load could give it enough light ones in return | that node replaces it; row 2 does the rest | the squares of those excesses |
//! | 4 | members of one zone are apart in the chain | they come together; the head stays | the crossings between zones |
//! | 5 | the head leads two chains more than another member | that member becomes the head | the squares of the nodes' heads |
//!
//! The *load* of a node is the sum of the `weights` of its keyspaces. While none is hot, that is their number.
//! A keyspace is *heavy* if it weighs a fifth of the mean load. Row 2 gives a heavy one only if that does not raise the sum of row 3.
//!
//! **Why shifts end.** In the order 1, 3, 2, 4, 5, each row lowers its own sum, and raises none of the rows before it. So no placement comes
//! back while the nodes, the keyspaces and their weights stay the same.
//!
//! Only movable chains whose members are all up are shifted. All other keyspaces count for their nodes. Two kinds follow only rows 1
//! and 4, which keep the head: the default keyspace, which has the leases and is often the largest, and the decisions of two-phase
//! commit. The head of the default keyspace does not count in row 5.
//!
//! A node takes only what fits its roles. For a shard of workflows, it also needs the same settings for calls as the shard's head.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use quorate_model::{Feature, NodeId, wire_enum, wire_struct};
use quorate_protocols::chain::Change;

use super::super::keyspaces::Keyspace;
use super::super::roles::{Roles, role_for};
use super::super::system::{CHAIN_LENGTH_MAX, State};
use super::zones::without;

/// One step of a plan: a chain replaces one member, or changes its order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Shift {
    /// The number of its keyspace.
    pub keyspace: u32,
    /// Its members before the shift, head first.
    pub before: Vec<NodeId>,
    /// Its members after the shift.
    pub after: Vec<NodeId>,
    /// Why.
    pub reason: Reason,
}

/// The row of the module's table that asks for a shift.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Reason {
    /// Row 1.
    Zones,
    /// Row 2, with the number of keyspaces of the node that gives, and of the node that takes.
    Share(u32, u32),
    /// Row 2 while a keyspace is hot, or row 3, with the loads of the two nodes.
    Load(u32, u32),
    /// Row 4.
    Crossings,
    /// Row 5, with the number of chains that the old head leads, and that the new head leads.
    Heads(u32, u32),
}

impl Shift {
    /// The node that joins, unless the shift only changes the order.
    #[must_use]
    pub fn newcomer(&self) -> Option<NodeId> {
        self.after.iter().copied().find(|node| !self.before.contains(node))
    }

    /// The node that the newcomer replaces.
    #[must_use]
    pub fn leaver(&self) -> Option<NodeId> {
        self.before.iter().copied().find(|node| !self.after.contains(node))
    }

    /// Whether the swami makes this change of chain `number` for the shift.
    pub(super) fn causes(&self, number: u32, change: Change) -> bool {
        match change {
            _ if number != self.keyspace => false,
            Change::Join(node) | Change::Admit(node) => self.newcomer() == Some(node),
            Change::Leave(node) => self.leaver() == Some(node),
            Change::Lead(_) | Change::Vacate(_) | Change::Reopen => false,
        }
    }

    /// The reason, for people.
    #[must_use]
    pub fn why(&self) -> String {
        let [giver, taker] = match self.reason {
            Reason::Zones | Reason::Share(..) | Reason::Load(..) => [self.leaver(), self.newcomer()],
            Reason::Crossings | Reason::Heads(..) => [self.before.first().copied(), self.after.first().copied()],
        }
        .map(|node| node.map_or(0, |node| node.0));
        match self.reason {
            Reason::Zones => format!("the zone of node {giver} has more of its members than that of node {taker}"),
            Reason::Share(more, fewer) => {
                format!("node {giver} holds {more} keyspaces, and node {taker} holds {fewer}")
            }
            Reason::Load(more, fewer) => {
                format!("the keyspaces of node {giver} weigh {more}, and those of node {taker} weigh {fewer}")
            }
            Reason::Crossings => "its writes enter a zone more than once".into(),
            Reason::Heads(more, fewer) => {
                format!("node {giver} leads {more} chains, and node {taker} leads {fewer}")
            }
        }
    }
}

impl State {
    /// The shifts after which no row of the module's table applies, in order. `up` has the nodes that run; those in `shunned` take no place.
    pub fn plan(&self, up: &BTreeSet<NodeId>, shunned: &BTreeSet<NodeId>) -> impl Iterator<Item = Shift> + use<'_> {
        let mut layout = Layout::of(self, up, shunned);
        core::iter::from_fn(move || {
            let shift = layout.next_shift()?;
            layout.apply(&shift);
            Some(shift)
        })
    }
}

/// Where everything is after the shifts so far.
struct Layout<'a> {
    state: &'a State,
    /// The nodes that may take a place.
    takers: BTreeSet<NodeId>,
    /// The members of the chains that may be shifted.
    chains: BTreeMap<u32, Vec<NodeId>>,
    loads: Counts,
    /// The mean load of the takers, if they had all keyspaces.
    mean: u32,
    /// What the heavy keyspaces add to the loads.
    heavy: Counts,
    heads: Counts,
}

#[derive(Default)]
struct Counts(BTreeMap<NodeId, u32>);

impl Counts {
    fn of(&self, node: NodeId) -> u32 {
        self.0.get(&node).copied().unwrap_or(0)
    }

    fn add(&mut self, node: NodeId, amount: u32) {
        *self.0.entry(node).or_default() += amount;
    }

    fn pass(&mut self, giver: NodeId, taker: NodeId, amount: u32) {
        self.0.entry(giver).and_modify(|count| *count -= amount);
        self.add(taker, amount);
    }
}

impl<'a> Layout<'a> {
    fn of(state: &'a State, up: &BTreeSet<NodeId>, shunned: &BTreeSet<NodeId>) -> Self {
        let serves = |node: &NodeId| up.contains(node) && state.nodes.get(node).is_some_and(|it| it.is_in_service());
        let takers: BTreeSet<_> = up.difference(shunned).copied().filter(serves).collect();
        let (mut chains, mut loads, mut heads) = (BTreeMap::new(), Counts::default(), Counts::default());
        let numbers = || [0].into_iter().chain(state.keyspaces.keys().copied());
        let total: u32 = numbers().map(|number| state.members(number).len() as u32 * state.weight_of(number)).sum();
        let (mean, mut heavy) = (total / takers.len().max(1) as u32, Counts::default());
        for number in numbers() {
            let (members, weight) = (state.members(number), state.weight_of(number));
            members.iter().for_each(|node| loads.add(*node, weight));
            if is_heavy(weight, mean) {
                members.iter().for_each(|node| heavy.add(*node, weight));
            }
            if let Some(chain) = state.chains.get(&number).filter(|_| number > 0) {
                heads.add(chain.configuration.head(), 1);
            }
            // A shift may make any member the head.
            let is_alike = members.iter().all(|node| state.calls_alike(*node, members[0], number));
            if is_alike
                && state.is_movable(number)
                && state.is_settled(number)
                && members.iter().all(|node| serves(node) && state.fits(*node, number))
            {
                chains.insert(number, members.to_vec());
            }
        }
        Self { state, takers, chains, loads, mean, heavy, heads }
    }

    fn next_shift(&self) -> Option<Shift> {
        let candidates = self.candidates();
        let replacement = self.for_zones(&candidates).or_else(|| self.for_share(&candidates));
        replacement.or_else(|| self.for_heavy()).or_else(|| self.for_crossings()).or_else(|| self.for_heads())
    }

    fn apply(&mut self, shift: &Shift) {
        if let (Some(leaver), Some(newcomer)) = (shift.leaver(), shift.newcomer()) {
            let weight = self.state.weight_of(shift.keyspace);
            self.loads.pass(leaver, newcomer, weight);
            if is_heavy(weight, self.mean) {
                self.heavy.pass(leaver, newcomer, weight);
            }
        }
        if shift.before[0] != shift.after[0] {
            self.heads.pass(shift.before[0], shift.after[0], 1);
        }
        self.chains.insert(shift.keyspace, shift.after.clone());
    }

    /// The takers, those with the least load first. Of many nodes with the same zone and roles it has just enough that one of them is outside any chain.
    fn candidates(&self) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(self.takers.iter().copied());
        nodes.sort_by_key(|node| self.loads.of(*node));
        let mut counts = BTreeMap::<_, u32>::new();
        nodes.retain(|node| {
            let Some(zone) = self.state.zone_of(*node) else { return true };
            let count = counts.entry((zone, self.state.node_roles(*node))).or_default();
            *count += 1;
            *count <= CHAIN_LENGTH_MAX + 1
        });
        nodes
    }

    /// Row 1.
    fn for_zones(&self, candidates: &[NodeId]) -> Option<Shift> {
        self.chains.iter().find_map(|(number, members)| {
            let suitable = candidates.iter().copied().filter(|node| self.suits(*node, *number));
            let (leaver, newcomer) = self.state.better_spread(members, suitable)?;
            Some(self.replacing(*number, leaver, newcomer, Reason::Zones))
        })
    }

    /// Row 2, for the node with the most load that can give a chain. It gives the heaviest, so that few have to move.
    fn for_share(&self, candidates: &[NodeId]) -> Option<Shift> {
        let least = self.loads.of(*candidates.first()?);
        let mut places = Vec::new();
        for (number, members) in self.shared_chains() {
            let weight = self.state.weight_of(*number);
            let loads = members.iter().rev().map(|node| (self.loads.of(*node), weight, *number, *node));
            places.extend(loads.filter(|(load, ..)| is_worth(weight, *load, least)));
        }
        places.sort_by_key(|(load, weight, ..)| Reverse((*load, *weight)));
        places.into_iter().find_map(|(load, _, number, giver)| {
            let taker = self.taker(number, giver, candidates)?;
            let reason = if self.state.placement.weights.is_empty() { Reason::Share } else { Reason::Load };
            Some(self.replacing(number, giver, taker, reason(load, self.loads.of(taker))))
        })
    }

    fn taker(&self, number: u32, giver: NodeId, candidates: &[NodeId]) -> Option<NodeId> {
        let (weight, load) = (self.state.weight_of(number), self.loads.of(giver));
        let heavy_max = self.heavy_max().max(self.heavy.of(giver));
        let crowds = |node| is_heavy(weight, self.mean) && self.heavy.of(node) + weight > heavy_max;
        let mut lighter = candidates.iter().copied().take_while(|node| is_worth(weight, load, self.loads.of(*node)));
        lighter.find(|node| !crowds(*node) && self.may_replace(number, giver, *node))
    }

    /// Row 3. Row 2 alone leaves two heavy keyspaces on one node when all others are filled with light ones.
    fn for_heavy(&self) -> Option<Shift> {
        let (mut crowded, mut light) = (Vec::new(), BTreeMap::<NodeId, Vec<(u32, u32)>>::new());
        for (number, members) in self.shared_chains() {
            let weight = self.state.weight_of(*number);
            for node in members.iter().rev().copied() {
                if !is_heavy(weight, self.mean) {
                    light.entry(node).or_default().push((*number, weight));
                } else if self.heavy.of(node) > self.heavy_max() && self.takers.contains(&node) {
                    crowded.push((*number, weight, node));
                }
            }
        }
        let mut takers = Vec::from_iter(light.into_iter().filter(|(node, _)| self.takers.contains(node)));
        takers.sort_by_key(|(node, _)| self.heavy.of(*node));
        crowded.into_iter().find_map(|(number, weight, giver)| {
            let load = self.loads.of(giver);
            let (taker, _) = takers.iter().find(|(node, chains)| {
                let returned = chains.iter().filter(|(chain, _)| self.may_replace(*chain, *node, giver));
                is_worth(weight, self.heavy.of(giver), self.heavy.of(*node))
                    && self.loads.of(*node) + load / 5 <= load
                    && self.may_replace(number, giver, *node)
                    && is_worth(weight, load, self.loads.of(*node) - returned.map(|(_, weight)| weight).sum::<u32>())
            })?;
            Some(self.replacing(number, giver, *taker, Reason::Load(load, self.loads.of(*taker))))
        })
    }

    /// How much the heavy keyspaces of a node may weigh.
    fn heavy_max(&self) -> u32 {
        self.mean + self.mean / 10
    }

    /// Whether `taker` may replace `giver` in the chain, and its zone does as well.
    fn may_replace(&self, number: u32, giver: NodeId, taker: NodeId) -> bool {
        let members = &self.chains[&number];
        let staying = without(members, giver);
        !members.contains(&taker)
            && self.suits(taker, number)
            && self.state.zone_mates(taker, &staying) <= self.state.zone_mates(giver, &staying)
    }

    /// Row 4.
    fn for_crossings(&self) -> Option<Shift> {
        self.chains.iter().find_map(|(number, members)| {
            let after = self.state.grouped(members);
            (after != *members).then(|| self.shift(*number, after, Reason::Crossings))
        })
    }

    /// Row 5, for the two nodes that differ most.
    fn for_heads(&self) -> Option<Shift> {
        let led = |node: NodeId| self.heads.of(node);
        let pairs =
            self.shared_chains().flat_map(|(number, members)| members.iter().map(|node| (*number, members[0], *node)));
        let offers = pairs.filter(|(_, head, node)| self.takers.contains(node) && led(*node) + 2 <= led(*head));
        let (number, head, node) = offers.min_by_key(|(_, head, node)| Reverse(led(*head) - led(*node)))?;
        let order = [alloc::vec![node], without(&self.chains[&number], node)].concat();
        Some(self.shift(number, self.state.grouped(&order), Reason::Heads(led(head), led(node))))
    }

    /// The chains that follow rows 2, 3 and 5.
    fn shared_chains(&self) -> impl Iterator<Item = (&u32, &Vec<NodeId>)> {
        let knows_calls = Feature::NodeRoles.is_on(self.state.level);
        let is_shared = move |keyspace: &Keyspace| {
            !keyspace.is_internal() || (knows_calls && role_for(&keyspace.name) == Roles::WORKFLOW)
        };
        self.chains.iter().filter(move |(number, _)| self.state.keyspaces.get(number).is_some_and(is_shared))
    }

    /// Whether the node may take a place in the chain.
    fn suits(&self, node: NodeId, number: u32) -> bool {
        self.state.fits(node, number) && self.state.calls_alike(node, self.chains[&number][0], number)
    }

    /// The newcomer becomes the tail, as any joiner does.
    fn replacing(&self, number: u32, leaver: NodeId, newcomer: NodeId, reason: Reason) -> Shift {
        let mut after = without(&self.chains[&number], leaver);
        after.push(newcomer);
        self.shift(number, after, reason)
    }

    fn shift(&self, keyspace: u32, after: Vec<NodeId>, reason: Reason) -> Shift {
        Shift { keyspace, before: self.chains[&keyspace].clone(), after, reason }
    }
}

fn is_heavy(weight: u32, mean_load: u32) -> bool {
    5 * weight >= mean_load
}

/// Whether it is worth a copy to pass a chain of this weight between nodes with these loads: the taker ends clearly below the giver's.
/// Loads within a tenth of each other count as equal. Weights are not that exact, and each drift of one would start dozens of shifts.
fn is_worth(weight: u32, giver_load: u32, taker_load: u32) -> bool {
    taker_load + (weight + weight.div_ceil(4)).max(giver_load / 10) <= giver_load
}

wire_struct!(Shift { keyspace, before, after, reason });

wire_enum! { Reason, "reason of a shift",
    1 => Zones,
    2 => Share(more, fewer),
    3 => Crossings,
    4 => Heads(more, fewer),
    5 => Load(more, fewer),
}
