//! Zones: the nodes of one zone may fail together, and are near each other. A node that names no zone is a zone of its own.

use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::super::system::State;

impl State {
    /// The zone that the node names.
    #[must_use]
    pub fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.placement.zones.get(&node).map(String::as_str)
    }

    /// How many other nodes among `nodes` are in the zone of `node`.
    #[must_use]
    pub fn zone_mates(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let Some(zone) = self.zone_of(node) else { return 0 };
        nodes.iter().filter(|other| **other != node && self.zone_of(**other) == Some(zone)).count()
    }

    /// Adds candidates to `chosen` until it has `len` nodes: each time the first one from a zone that has the fewest.
    pub fn spread(&self, chosen: &mut Vec<NodeId>, mut candidates: Vec<NodeId>, len: usize) {
        while chosen.len() < len
            && let Some(at) = (0..candidates.len()).min_by_key(|at| self.zone_mates(candidates[*at], chosen))
        {
            chosen.push(candidates.remove(at));
        }
    }

    /// The nodes with those of each zone next to each other, so that a write enters each zone once. The first node stays the first.
    pub(in super::super) fn grouped(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let first_of_zone =
            |node: &NodeId| nodes.iter().position(|other| other == node || self.zone_mates(*node, &[*other]) > 0);
        let mut grouped = nodes.to_vec();
        grouped.sort_by_key(first_of_zone);
        grouped
    }

    /// The last of the nodes that have the most mates in their zone.
    pub(in super::super) fn most_crowded(&self, nodes: &[NodeId]) -> Option<NodeId> {
        nodes.iter().copied().max_by_key(|node| self.zone_mates(*node, nodes))
    }

    /// A node of `nodes` and a candidate for its place, if that spreads them over the zones more evenly.
    pub(in super::super) fn better_spread(
        &self,
        nodes: &[NodeId],
        candidates: impl Iterator<Item = NodeId>,
    ) -> Option<(NodeId, NodeId)> {
        let leaver = self.most_crowded(nodes).filter(|leaver| self.zone_mates(*leaver, nodes) > 0)?;
        let staying = without(nodes, leaver);
        let others = candidates.filter(|node| !nodes.contains(node));
        let newcomer = others.min_by_key(|node| self.zone_mates(*node, &staying))?;
        (self.zone_mates(newcomer, &staying) < self.zone_mates(leaver, &staying)).then_some((leaver, newcomer))
    }
}

pub(super) fn without(nodes: &[NodeId], node: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|other| *other != node).collect()
}
