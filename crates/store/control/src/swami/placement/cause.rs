//! Why a part of the cluster has no copy to spare, and what an operator can do about it. A pure function: the first matching row applies.
//!
//! | the part | cause |
//! |----------|-------|
//! | does without a node that runs, or waits for it, and no fit node copies it | `Unfit` |
//! | gets a new copy | `Copying` |
//! | has a member that is down, keeps such members, and another node could take the place | `Replaceable` |
//! | has a member that is down, or is a short chain while a node is down | `Down` |
//! | was left on one node by a restore | `RestoredRegisters`, or `Restored` |
//! | is on all nodes that it could be on | `FewNodes` |
//! | anything else | `Chosen` |

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;

use quorate_model::NodeId;

use super::super::keyspaces::Replication;
use super::super::picture::{Trouble, Unfit};
use super::super::roles::Roles;
use super::super::system::State;
use super::Part;

/// See the module. Its text is the advice, which names no keyspace, since that needs another right.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cause {
    /// This node runs, and is in trouble. These members are down besides.
    Unfit(NodeId, Unfit, Vec<NodeId>),
    /// This node is about to have a copy.
    Copying(NodeId),
    /// This member is down, and keeps its place although another node could take it.
    Replaceable(NodeId),
    /// These nodes are down.
    Down(Vec<NodeId>),
    /// A restore has left the keyspace on one node. It grows when the cluster has this many.
    Restored(u32),
    /// A restore has left registers on one node, and they cannot grow.
    RestoredRegisters,
    /// The cluster has no node for another copy.
    FewNodes,
    /// The keyspace has the copies that an operator chose, and needs all of them.
    Chosen,
}

impl State {
    /// Why `part` has no copy to spare. `voters` are the members of the `_system` log.
    #[must_use]
    pub fn cause(&self, part: Part, voters: &[NodeId], up: &BTreeSet<NodeId>) -> Cause {
        let (members, role) = match part {
            Part::System => (voters, Roles::STORE),
            Part::Keyspace(number) => (self.members(number), self.role_of(number)),
        };
        let down: Vec<_> = members.iter().copied().filter(|node| !up.contains(node)).collect();
        if let Some((node, unfit)) = self.troubled(part, members, up) {
            return Cause::Unfit(node, unfit, down);
        }
        let outsiders = self.serving_as(role).filter(|node| !members.contains(node));
        let (spares, down_outsiders): (Vec<_>, Vec<_>) = outsiders.partition(|node| up.contains(node));
        let Part::Keyspace(number) = part else {
            return match (down.first(), spares.first()) {
                (Some(down), Some(_)) => Cause::Replaceable(*down),
                (Some(_), None) => Cause::Down(down),
                (None, Some(spare)) if members.len() + spares.len() >= 3 => Cause::Copying(*spare),
                (None, _) if down_outsiders.is_empty() => Cause::FewNodes,
                (None, _) => Cause::Down(down_outsiders),
            };
        };
        let is_chain = self.chains.contains_key(&number);
        let is_short = members.len() < self.wanted_copies(number) as usize;
        // A chain takes a spare by itself.
        let next_spare = spares.first().copied().filter(|_| is_chain && (is_short || !down.is_empty()));
        if let Some(node) = self.copier(number).filter(|node| up.contains(node)).or(next_spare) {
            return Cause::Copying(node);
        }
        let is_registers = self.keyspaces.get(&number).is_some_and(|it| it.replication == Replication::Quorum);
        match (down.first(), self.restored_copies.get(&number)) {
            (Some(down), _) if !spares.is_empty() => Cause::Replaceable(*down),
            (Some(_), _) => Cause::Down(down),
            (None, Some(_)) if is_registers => Cause::RestoredRegisters,
            _ if is_short && !down_outsiders.is_empty() => Cause::Down(down_outsiders),
            (None, Some(copies)) => Cause::Restored(*copies),
            (None, None) if is_short || members.len() < 3 && spares.is_empty() && down_outsiders.is_empty() => {
                Cause::FewNodes
            }
            (None, None) => Cause::Chosen,
        }
    }

    /// The node whose trouble costs `part` a copy, with that trouble.
    fn troubled(&self, part: Part, members: &[NodeId], up: &BTreeSet<NodeId>) -> Option<(NodeId, Unfit)> {
        let mut unfit = self.picture.by_node();
        unfit.retain(|node, unfit| up.contains(node) && unfit.trouble != Trouble::Distance);
        let is_left_out = match part {
            Part::Keyspace(number) if self.chains.contains_key(&number) => {
                let is_copied =
                    self.copier(number).is_some_and(|node| up.contains(&node) && !unfit.contains_key(&node));
                !is_copied && members.len() < self.wanted_copies(number) as usize
            }
            _ => false,
        };
        let costs_copy = |node: &NodeId| if members.contains(node) { !self.works(*node) } else { is_left_out };
        unfit.into_iter().filter(|(node, _)| costs_copy(node)).max_by_key(|(_, unfit)| unfit.harm())
    }

    /// The node that copies the keyspace at present.
    fn copier(&self, number: u32) -> Option<NodeId> {
        let joiner = self.chains.get(&number).and_then(|chain| chain.configuration.joiner());
        let lacking = || self.members(number).iter().copied().find(|node| self.lacks(number, *node));
        joiner.or_else(lacking).or_else(|| self.newcomer(number))
    }
}

impl Cause {
    /// The word for it in JSON.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Unfit(_, unfit, _) => unfit.trouble.name(),
            Self::Copying(_) => "copying",
            Self::Replaceable(_) => "replaceable",
            Self::Down(_) => "down",
            Self::Restored(_) => "restored",
            Self::RestoredRegisters => "restored_registers",
            Self::FewNodes => "few_nodes",
            Self::Chosen => "chosen",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unfit(NodeId(node), unfit, down) => {
                for NodeId(node) in down {
                    write!(f, "Node {node} is down or cut off: start it. ")?;
                }
                write!(f, "Node {node} {unfit}. {}", unfit.advice())
            }
            Self::Copying(NodeId(node)) => write!(f, "Wait until node {node} has copied it"),
            Self::Replaceable(NodeId(node)) => write!(
                f,
                "Node {node} is down, and keeps its place: start it. If it is gone for good, run `quorate node remove {node} --lost`, and \
                 another node takes the place"
            ),
            Self::Down(nodes) => {
                for NodeId(node) in nodes {
                    write!(f, "Node {node} is down or cut off. ")?;
                }
                f.write_str("Start what is down, or add a node with `quorate node join` and remove the old one")
            }
            Self::Restored(copies) => write!(
                f,
                "A restore has left it on one node. It spreads by itself when the cluster has {copies} nodes: add them with `quorate node join`"
            ),
            Self::RestoredRegisters => f.write_str(
                "A restore has left it on one node, and the kind `quorum` cannot grow: save a snapshot, delete the keyspace, create it again, \
                 and run `quorate snapshot load`",
            ),
            Self::FewNodes => f.write_str("The cluster has too few nodes: add more with `quorate node join`"),
            Self::Chosen => f.write_str(
                "It needs all the copies that it was given: add one with `quorate chain resize` or `quorate keyspace move`, or ask for fewer \
                 with `quorate chain copies`",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;
    use alloc::{format, vec};

    use quorate_model::Machine as _;

    use super::super::super::system::{Addresses, Command, Founded, System};
    use super::*;

    #[test]
    fn a_member_that_is_down_is_named_beside_a_node_in_trouble() {
        let all = [1, 2, 3].map(NodeId);
        let at = |node: NodeId| (node, Addresses { peer: format!("n{}:1", node.0), client: format!("n{}:2", node.0) });
        let chain = Founded { wanted_len: 3, members: vec![NodeId(1), NodeId(3)] };
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes: all.map(at).into(), chains: [(0, chain)].into() });
        let mut state = system.snapshot();
        state.picture.unfit.insert(0, [(NodeId(2), Unfit { trouble: Trouble::FullDisk, is_over: false })].into());

        let advice = state.cause(Part::Keyspace(0), &all, &[1, 2].map(NodeId).into()).to_string();
        assert!(advice.starts_with("Node 3 is down or cut off: start it. Node 2 has a full disk"), "{advice}");
    }
}
