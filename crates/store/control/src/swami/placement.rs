//! Placement: which nodes should hold which keyspaces. The swami repairs chains; this spreads them over zones and nodes.
//!
//! | file | question |
//! |------|----------|
//! | `zones` | which nodes may fail together? |
//! | `weights` | which keyspaces are hot? |
//! | `plan` | which shifts would place the chains better? |
//! | `rebalancer` | is it time for the next shift? |
//! | `tolerance` | what can the cluster lose right now? |
//! | `cause` | if it can lose nothing, why, and what helps? |
//!
//! | command | effect | refused when |
//! |---------|--------|--------------|
//! | `Zone` | records the zone that a node names | the node is unknown |
//! | `Weigh` | records the weights of keyspaces | |
//! | `Begin` | switches rebalancing on in a new cluster, unless an operator was faster | |
//! | `Switch` | switches rebalancing on or off | |
//! | `Release` | lets a pinned keyspace be shifted | the keyspace is unknown |
//! | `Shift` | starts a move of a chain, or reorders its members | rebalancing is off; the keyspace is pinned or has changed; another one moves |
//! | `Cancel` | ends the move of the last shift, so that the swami may choose any spare again | that move is over |
//!
//! A keyspace is *pinned* if an operator has named its nodes or its head. So is one from before [`Feature::Zones`], since nothing recorded who
//! chose its nodes.
//!
//! No command here adds or removes a member. A shift is a `Move`, or several `Lead`s in a row, which an operator may ask for at any time.
//! `Cancel` only changes which nodes the swami prefers, as draining a target does.

mod cause;
mod plan;
mod rebalancer;
#[cfg(test)]
mod tests;
mod tolerance;
mod weights;
mod zones;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::{Feature, NodeId, wire_enum, wire_struct};
use quorate_protocols::chain::Change;

use super::refusal::Refusal;
use super::system::{Answer, State};
pub use cause::Cause;
pub use plan::{Reason, Shift};
pub use rebalancer::Rebalancer;
pub use tolerance::{Part, Tolerance};
pub use weights::{WEIGHING_INTERVAL, WriteMeter};

/// What the cluster knows for placing keyspaces.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Placement {
    /// The nodes that name a zone.
    zones: BTreeMap<NodeId, String>,
    /// The weights that are above 1, by the number of their keyspace.
    weights: BTreeMap<u32, u32>,
    /// Whether a keyspace may be shifted, by its number. One that is missing may not.
    is_movable: BTreeMap<u32, bool>,
    /// Whether the cluster rebalances. `None`, which means no, until a founder or an operator says.
    pub is_on: Option<bool>,
    /// The last shift with its revision, unless an operator has moved its keyspace since.
    pub last: Option<(u64, Shift)>,
}

/// A command about placement: see the table of this module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PlacementCommand {
    /// The node is in this zone; in none if the name is empty.
    Zone(NodeId, String),
    /// The keyspaces with these numbers have these weights.
    Weigh(Vec<(u32, u32)>),
    /// The cluster is new.
    Begin {
        /// Whether the founders have left the nodes of the default chain to the cluster.
        is_default_movable: bool,
    },
    /// Switch rebalancing on or off.
    Switch(bool),
    /// Let the cluster choose the nodes of the keyspace with this name.
    Release(String),
    /// Take this step of the plan.
    Shift(Shift),
    /// Give up the move that the shift at this revision began.
    Cancel(u64),
}

impl State {
    /// Whether the cluster shifts keyspaces by itself.
    #[must_use]
    pub fn rebalances(&self) -> bool {
        self.placement.is_on == Some(true)
    }

    /// Whether the cluster may choose the nodes of the keyspace.
    #[must_use]
    pub fn is_movable(&self, number: u32) -> bool {
        self.placement.is_movable.get(&number) == Some(&true)
    }

    /// The last shift with its revision, while its move goes on.
    #[must_use]
    pub fn shifting(&self) -> Option<&(u64, Shift)> {
        self.placement.last.as_ref().filter(|(_, shift)| self.moves.contains_key(&shift.keyspace))
    }

    pub(super) fn release(&mut self, number: u32) {
        if Feature::Zones.is_on(self.level) {
            self.placement.is_movable.insert(number, true);
        }
    }

    pub(super) fn pin(&mut self, number: u32) {
        if Feature::Zones.is_on(self.level) {
            self.placement.is_movable.insert(number, false);
        }
    }

    pub(super) fn change_placement(&mut self, command: &PlacementCommand) -> Result<Answer, Refusal> {
        if !Feature::Zones.is_on(self.level) {
            return Err(Refusal::Level(Feature::Zones.level()));
        }
        match command {
            PlacementCommand::Zone(node, zone) => {
                self.node_mut(*node)?;
                self.placement.zones.insert(*node, zone.clone());
                self.placement.zones.retain(|_, zone| !zone.is_empty());
            }
            PlacementCommand::Weigh(weights) => {
                weights.iter().for_each(|(number, weight)| self.weigh(*number, *weight))
            }
            PlacementCommand::Begin { is_default_movable } => {
                self.placement.is_on.get_or_insert(true);
                self.placement.is_movable.entry(0).or_insert(*is_default_movable);
            }
            PlacementCommand::Switch(is_on) => self.placement.is_on = Some(*is_on),
            PlacementCommand::Release(name) => {
                self.numbers_of(name)?.into_iter().for_each(|number| self.release(number))
            }
            PlacementCommand::Shift(shift) => return self.shift(shift),
            PlacementCommand::Cancel(revision) => self.cancel(*revision)?,
        }
        Ok(self.done())
    }

    fn shift(&mut self, shift: &Shift) -> Result<Answer, Refusal> {
        let Shift { keyspace: number, before, after, .. } = shift;
        let is_current = self.is_settled(*number) && self.members(*number) == before;
        let is_allowed = self.rebalances() && self.is_movable(*number) && self.moves.is_empty();
        if !is_current || !is_allowed || before == after || before.len() != after.len() {
            return Err(Refusal::Late);
        }
        if shift.newcomer().is_some() {
            self.check_targets(after, self.role_of(*number))?;
            self.start_move(*number, after.clone())?;
            self.next_revision();
        } else {
            self.reorder(*number, after)?;
        }
        self.placement.last = Some((self.revision, shift.clone()));
        Ok(Answer::Done { revision: self.revision })
    }

    /// Puts the members into `order`, by moving as few of them to the front as that takes.
    fn reorder(&mut self, number: u32, order: &[NodeId]) -> Result<(), Refusal> {
        self.check_targets(order, self.role_of(number))?;
        let mut behind = self.members(number).iter().rev();
        let staying_len = order.iter().rev().take_while(|node| behind.any(|member| member == *node)).count();
        let leads: Vec<_> = order.iter().rev().skip(staying_len).collect();
        for node in leads {
            self.change(number, Change::Lead(*node), None)?;
        }
        self.resting.remove(&number); // its members learn the order now, and not while a request waits
        Ok(())
    }

    fn cancel(&mut self, revision: u64) -> Result<(), Refusal> {
        let (_, shift) = self.shifting().filter(|(at, _)| *at == revision).ok_or(Refusal::Late)?;
        let number = shift.keyspace;
        self.moves.remove(&number);
        if let Some(chain) = self.chains.get_mut(&number) {
            chain.revision = self.revision + 1; // a change that was decided for the move must be refused
        }
        Ok(())
    }

    /// Whether the keyspace is a chain that serves, and has the members that it wants and no joiner.
    fn is_settled(&self, number: u32) -> bool {
        let Some(chain) = self.chains.get(&number) else { return false };
        let configuration = &chain.configuration;
        let serves =
            self.keyspaces.get(&number).is_none_or(|it| it.is_open && !self.resharding.contains_key(it.called()));
        let is_whole = configuration.members().len() == chain.wanted_len as usize && !configuration.is_held();
        serves && is_whole && configuration.joiner().is_none() && !self.moves.contains_key(&number)
    }
}

impl Placement {
    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.zones.remove(&node);
    }

    pub(super) fn forget_keyspace(&mut self, number: u32) {
        self.is_movable.remove(&number);
        self.weights.remove(&number);
    }
}

wire_struct!(Placement { zones, weights, is_movable, is_on, last });

wire_enum! { PlacementCommand, "placement command",
    1 => Zone(node, zone),
    2 => Begin { is_default_movable },
    3 => Switch(is_on),
    4 => Release(name),
    5 => Shift(shift),
    6 => Cancel(revision),
    7 => Weigh(weights),
}
