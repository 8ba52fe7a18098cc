//! What a node proposes about [placement](quorate_control::swami::placement): its own roles and zone, and on the leader's node, the next
//! shift, or the move that gives a restored keyspace its copies back.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_control::swami::placement::{PlacementCommand, Rebalancer};
use quorate_control::swami::{Command, State};
use quorate_model::{Feature, Instant, NodeId};

use super::system::Founding;

/// The pause between two decisions of the rebalancer.
const DECISION_INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct Placer {
    me: NodeId,
    zone: String,
    /// While this node leads: its rebalancer, and when that decides next.
    rebalancer: Option<(Rebalancer, Instant)>,
}

impl Placer {
    pub fn new(me: NodeId, zone: String) -> Self {
        Self { me, zone, rebalancer: None }
    }

    /// What this node knows and `state` lacks: its roles, its zone, or that the cluster is new.
    pub fn news(&self, state: &State, founding: &Founding) -> Option<Command> {
        if !Feature::Zones.is_on(state.level) || !state.nodes.contains_key(&self.me) {
            return None;
        }
        if Feature::NodeRoles.is_on(state.level) && state.node_roles(self.me) != founding.node_roles {
            return Some(Command::NodeRoles(self.me, founding.node_roles));
        }
        if state.zone_of(self.me).unwrap_or_default() != self.zone {
            return Some(Command::Placement(PlacementCommand::Zone(self.me, self.zone.clone())));
        }
        // A chain of only some founders is the operator's choice.
        let is_default_movable = founding.chain.len() == founding.nodes.len();
        (founding.is_new && state.placement.is_on.is_none())
            .then_some(Command::Placement(PlacementCommand::Begin { is_default_movable }))
    }

    /// What the leader's node proposes now. `reachable` has the other nodes that run.
    pub fn rebalance(&mut self, state: &State, reachable: &BTreeSet<NodeId>, now: Instant) -> Option<Command> {
        let (rebalancer, due) = self.rebalancer.get_or_insert_with(|| (Rebalancer::new(state, now), now));
        if now < *due {
            return None;
        }
        *due = now + DECISION_INTERVAL;
        let up = reachable.iter().copied().chain([self.me]).collect();
        rebalancer.decide(state, &up, now).or_else(|| state.regrowth(&up))
    }

    /// Another node leads.
    pub fn stop_rebalancing(&mut self) {
        self.rebalancer = None;
    }
}
