//! Whether the other nodes can do without one that an operator wants to remove. A pure function.
//!
//! Tools that manage etcd stop and wipe a member as soon as its removal has succeeded. So a removal is refused, as by etcd's strict
//! reconfiguration check, if too few of the other members are up:
//!
//! | part | needs, of its members that stay |
//! |------|---------------------------------|
//! | the `_system` log | a majority; if none stays, another node that can take the log over |
//! | `consensus` | a majority |
//! | `quorum` | the larger of its two quorums |
//! | `chain`, `gossip` | one, from which others can copy |
//!
//! A keyspace whose other members are all up never objects, since it moves to another node. Nor does any object to the removal of a node
//! that is down, which is how a keyspace gets a new member.
//!
//! Which nodes are up is not in the log. So the node that is asked checks this before it proposes the command.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::keyspaces::Replication;
use super::placement::Part;
use super::system::{State, Wanted};

/// Why a node cannot be removed now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Objection {
    /// What would stop.
    pub part: Part,
    /// Its other members that are down, or lack its data. Empty if the cluster has no other node for it.
    pub absent: Vec<NodeId>,
}

impl State {
    /// Why `node` cannot be removed, if it cannot. `voters` are the members of the `_system` log.
    #[must_use]
    pub fn objection_to_removal(&self, node: NodeId, voters: &[NodeId], up: &BTreeSet<NodeId>) -> Option<Objection> {
        if !self.stays(node) {
            return None; // it is unknown, or the request is repeated
        }
        let of_keyspaces = || self.numbers().find_map(|number| self.objection_of_keyspace(number, node, up));
        self.objection_of_system(node, voters, up).or_else(of_keyspaces)
    }

    /// Whether the `_system` log, or a default keyspace by consensus, has no majority without the vote of `node`.
    #[must_use]
    pub fn needs_vote(&self, node: NodeId, voters: &[NodeId], up: &BTreeSet<NodeId>) -> bool {
        let needs = |voters: &[NodeId]| {
            let others = voters.iter().filter(|voter| **voter != node && up.contains(voter));
            voters.contains(&node) && others.count() <= voters.len() / 2
        };
        needs(voters) || self.default_replication() == Replication::Consensus && needs(self.members(0))
    }

    fn objection_of_system(&self, node: NodeId, voters: &[NodeId], up: &BTreeSet<NodeId>) -> Option<Objection> {
        if !voters.contains(&node) {
            return None;
        }
        let rest = voters.iter().copied().filter(|voter| *voter != node && self.stays(*voter));
        let (present, absent): (Vec<_>, Vec<_>) = rest.partition(|voter| up.contains(voter));
        let goes_on = if present.is_empty() && absent.is_empty() {
            self.candidates().any(|other| other != node && up.contains(&other))
        } else {
            present.len() > absent.len()
        };
        (!goes_on).then_some(Objection { part: Part::System, absent })
    }

    fn objection_of_keyspace(&self, number: u32, node: NodeId, up: &BTreeSet<NodeId>) -> Option<Objection> {
        let has_data = |member: &NodeId| up.contains(member) && !self.lacks(number, *member);
        let members = self.members(number);
        if !members.contains(&node) || !has_data(&node) {
            return None;
        }
        let rest = members.iter().copied().filter(|member| *member != node && self.stays(*member));
        let (present, absent): (Vec<_>, Vec<_>) = rest.partition(has_data);
        let len_min = match self.keyspaces.get(&number).map(|keyspace| keyspace.replication) {
            _ if self.chains.contains_key(&number) => 1,
            Some(Replication::Gossip | Replication::Local) => 1,
            Some(Replication::Quorum) => self.len_min(number)?,
            _ => usize::midpoint(present.len(), absent.len()) + 1,
        };
        (!absent.is_empty() && present.len() < len_min).then_some(Objection { part: Part::Keyspace(number), absent })
    }

    fn stays(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.wanted != Wanted::Leaving)
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};
    use quorate_model::Feature;

    use quorate_model::Machine as _;

    use super::super::keyspaces::NewKeyspace;
    use super::super::refusal::Refusal;
    use super::super::system::{Addresses, Answer, Command, Founded, System};
    use super::*;

    fn nodes<T: FromIterator<NodeId>>(numbers: &[u32]) -> T {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn cluster(node_count: u32) -> System {
        let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
        let founded = Founded { wanted_len: node_count, members: (1..=node_count).map(NodeId).collect() };
        let nodes = (1..=node_count).map(|node| (NodeId(node), addresses(node))).collect();
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: [(0, founded)].into() });
        system
    }

    fn objection(system: &System, node: u32, voters: &[u32], up: &[u32]) -> Option<(Part, Vec<NodeId>)> {
        let objection = system.state().objection_to_removal(NodeId(node), &nodes::<Vec<_>>(voters), &nodes(up));
        objection.map(|objection| (objection.part, objection.absent))
    }

    #[test]
    fn the_voters_that_stay_must_have_a_live_majority() {
        let mut three = cluster(3);
        assert_eq!(objection(&three, 2, &[1, 2, 3], &[1, 2, 3]), None);
        assert_eq!(objection(&three, 2, &[1, 2, 3], &[1, 2]), Some((Part::System, nodes(&[3]))));
        assert_eq!(objection(&three, 3, &[1, 2, 3], &[1, 2]), None, "the dead one may go");
        three.apply(0, &Command::Remove(NodeId(3)));
        assert_eq!(objection(&three, 2, &[1, 2, 3], &[1, 2]), None, "and then the other one");
        assert_eq!(objection(&cluster(5), 2, &[1, 2, 3, 4, 5], &[1, 2, 3, 4]), None);
        assert_eq!(objection(&cluster(2), 1, &[1], &[1, 2]), None, "node 2 takes the log over");
        assert_eq!(objection(&cluster(1), 1, &[1], &[1]), Some((Part::System, vec![])));
    }

    #[test]
    fn a_keyspace_objects_only_if_it_needs_the_node_because_another_is_down() {
        for (replication, objects) in [
            (Replication::Consensus, true),
            (Replication::Quorum, true),
            (Replication::Chain, false),
            (Replication::Gossip, false),
        ] {
            let (mut system, all) = (cluster(5), [1, 2, 3, 4, 5]);
            let wish = NewKeyspace { nodes: nodes(&[1, 2, 3]), ..NewKeyspace::new("k", "/k/", replication, 3) };
            system.apply(0, &Command::Create(wish));
            let expected = objects.then(|| (Part::Keyspace(1), nodes(&[3])));
            assert_eq!(objection(&system, 2, &all, &[1, 2, 4, 5]), expected, "{replication:?}");
            assert_eq!(objection(&system, 2, &all, &all), None);
            assert_eq!(objection(&system, 3, &all, &[1, 4, 5]), None, "it is down");
        }
    }

    #[test]
    fn a_removal_is_taken_back_from_its_level_on() {
        let (mut system, node) = (cluster(3), NodeId(2));
        system.apply(0, &Command::Remove(node));
        assert_eq!(system.apply(0, &Command::Restore(node)), Answer::Refused(Refusal::Leaving(node)));
        system.apply(0, &Command::Level(Feature::RevocableRemovals.level()));
        assert_eq!(system.apply(0, &Command::Drain(node)), Answer::Refused(Refusal::Leaving(node)));
        system.apply(0, &Command::Restore(node));
        assert!(system.state().nodes[&node].is_in_service());
    }
}
