//! How many copies each keyspace should have, and how a restored one gets them back.
//!
//! A restore or a recovery puts all keyspaces on one node. A chain has a wanted length, and grows by itself. Any other keyspace has only its
//! nodes, so the state remembers how many it had:
//!
//! | kind | when enough nodes are up again |
//! |------|--------------------------------|
//! | `consensus`, `gossip` | the leader of the `_system` log moves it to that many nodes |
//! | the default keyspace by `consensus` | it follows the members of the `_system` log (`voters`) |
//! | `quorum` | it cannot change its number of nodes, and counts as short until an operator creates it again |
//!
//! Any move sets the number of copies anew, so an operator who moves the keyspace first has the last word.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::{Feature, NodeId};

use super::keyspaces::Replication;
use super::system::{CHAIN_LENGTH_MAX, Command, State};

impl State {
    /// The numbers of all keyspaces, the default one first.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        [0].into_iter().chain(self.keyspaces.keys().copied().filter(|number| *number > 0))
    }

    /// On how many nodes the keyspace should be, whatever its kind.
    #[must_use]
    pub fn wanted_copies(&self, number: u32) -> u32 {
        if let Some(chain) = self.chains.get(&number) {
            return chain.wanted_len;
        }
        let nodes = self.moves.get(&number).map_or(self.members(number), |ongoing| &ongoing.to);
        self.restored_copies.get(&number).copied().unwrap_or(nodes.len() as u32)
    }

    /// Remembers that a keyspace which is on one node now had `copies`. Does nothing for a chain, and below [`Feature::RestoredCopies`].
    pub fn remember_copies(&mut self, number: u32, copies: u32) {
        if Feature::RestoredCopies.is_on(self.level) && copies > 1 && !self.chains.contains_key(&number) {
            self.restored_copies.insert(number, copies.min(CHAIN_LENGTH_MAX));
        }
    }

    /// The move that gives the next restored keyspace its copies back, if enough nodes are `up`. One keyspace moves at a time.
    #[must_use]
    pub fn regrowth(&self, up: &BTreeSet<NodeId>) -> Option<Command> {
        if !self.moves.is_empty() {
            return None;
        }
        self.restored_copies.iter().find_map(|(number, copies)| {
            let (role, mut to) = (self.role_of(*number), self.members(*number).to_vec());
            let is_fixed = self.keyspaces.get(number).is_none_or(|it| it.replication == Replication::Quorum);
            if is_fixed || !to.iter().all(|node| up.contains(node) && self.serves_as(*node, role)) {
                return None;
            }
            let mut others: Vec<_> =
                self.serving_as(role).filter(|node| up.contains(node) && !to.contains(node)).collect();
            others.sort_by_cached_key(|node| self.load(*node));
            self.spread(&mut to, others, *copies as usize);
            (to.len() == *copies as usize).then(|| Command::Move { name: self.name_of(*number).into(), to })
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::{format, vec};

    use quorate_model::{Machine as _, Wire as _};

    use super::super::keyspaces::NewKeyspace;
    use super::super::system::{Addresses, Founded, System};
    use super::*;

    #[test]
    fn a_recovered_keyspace_wants_its_copies_and_moves_when_there_are_nodes_for_all() {
        let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
        let nodes = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
        let founded = Founded { wanted_len: 3, members: vec![NodeId(1)] };
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: [(0, founded)].into() });
        system.apply(0, &Command::Level(Feature::RestoredCopies.level()));
        system.apply(0, &Command::Create(NewKeyspace::new("q", "/q/", Replication::Quorum, 3)));
        system.apply(0, &Command::Create(NewKeyspace::new("c", "/c/", Replication::Consensus, 3)));
        let alone = system.state().alone(NodeId(1), addresses(1), &BTreeMap::new());
        assert_eq!(State::from_bytes(alone.to_bytes()).as_ref(), Ok(&alone));
        system.restore(alone);

        let up = [1, 4, 5].map(NodeId);
        system.apply(0, &Command::Register(addresses(4)));
        assert_eq!(system.state().regrowth(&up.into()), None);
        system.apply(0, &Command::Register(addresses(5)));
        let growth = system.state().regrowth(&up.into()).expect("there are three nodes");
        assert_eq!(growth, Command::Move { name: "c".into(), to: up.into() });
        system.apply(0, &growth);
        assert_eq!([0, 1, 2].map(|number| system.state().wanted_copies(number)), [3; 3]);
        assert_eq!(system.state().restored_copies, [(1, 3)].into());
    }
}
