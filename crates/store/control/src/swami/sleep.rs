//! Sleep: an unused keyspace needs no threads, open files or messages.
//!
//! | a node | proposes | effect |
//! |--------|----------|--------|
//! | had no request for a keyspace for a while | `Rest` | when all its nodes have done so, the keyspace *sleeps*: each node ends its loop |
//! | gets a request for one of its keys | `Wake` | all nodes start their loops again |
//!
//! A sleeping keyspace keeps its folders. To the protocol, a loop that ends and starts again is a node that restarts. The swami removes no
//! silent member from a sleeping chain ([`super::decider`]), and restarts all timeouts when the chain wakes. So does a swami that decides
//! only later.
//!
//! Membership changes come first: a keyspace does not sleep while it moves, or while its chain has to change.

use quorate_model::NodeId;

use super::system::{Answer, State};
use quorate_protocols::chain::Configuration;

impl State {
    /// Whether the keyspace is idle on all its nodes, so that no node runs its loop.
    #[must_use]
    pub fn sleeps(&self, number: u32) -> bool {
        let (Some(resting), Some(keyspace)) = (self.resting.get(&number), self.keyspaces.get(&number)) else {
            return false;
        };
        let is_settled = keyspace.is_open
            && !self.moves.contains_key(&number)
            && !self.resharding.contains_key(keyspace.called())
            && self
                .chains
                .get(&number)
                .is_none_or(|chain| self.is_complete(number, &chain.configuration, chain.wanted_len));
        is_settled && self.members(number).iter().all(|node| resting.contains(node))
    }

    /// The nodes that hold a keyspace.
    #[must_use]
    pub fn members(&self, number: u32) -> &[NodeId] {
        match (self.chains.get(&number), self.keyspaces.get(&number)) {
            (Some(chain), _) => chain.configuration.members(),
            (None, Some(keyspace)) => &keyspace.founders,
            (None, None) => self.voters.as_ref().filter(|_| number == 0).map_or(&[], |voters| &voters.nodes),
        }
    }

    /// Whether the node has reported the keyspace as idle.
    #[must_use]
    pub fn rests(&self, number: u32, node: NodeId) -> bool {
        self.resting.get(&number).is_some_and(|resting| resting.contains(&node))
    }

    /// Whether a chain has the members that it should have, as far as nodes are available. A distant follower counts as one.
    fn is_complete(&self, number: u32, configuration: &Configuration, wanted_len: u32) -> bool {
        let members = configuration.members();
        let role = self.role_of(number);
        let is_wanted = |node: NodeId| self.serves_as(node, role);
        let mut spares = self.serving_as(role).filter(|node| !members.contains(node));
        let len = configuration.replicas().count();
        let is_long_enough = len == wanted_len as usize || (len < wanted_len as usize && spares.next().is_none());
        configuration.joiner() == self.follower(number) && configuration.replicas().all(is_wanted) && is_long_enough
    }

    pub(super) fn rest(&mut self, node: NodeId, keyspaces: &[u32]) -> Answer {
        let mut changed = false;
        for number in keyspaces.iter().filter(|number| self.keyspaces.contains_key(number)) {
            let resting = self.resting.entry(*number).or_default();
            if !resting.contains(&node) {
                resting.push(node);
                changed = true;
            }
        }
        self.done_if(changed)
    }

    pub(super) fn wake(&mut self, keyspaces: &[u32]) -> Answer {
        let mut changed = false;
        for number in keyspaces {
            changed |= self.resting.remove(number).is_some();
        }
        self.done_if(changed)
    }

    fn done_if(&mut self, changed: bool) -> Answer {
        if changed { self.done() } else { Answer::Done { revision: self.revision } }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::vec::Vec;

    use quorate_model::Machine as _;
    use quorate_protocols::chain::Change;

    use super::super::system::{Addresses, Command, System};
    use super::super::{NewKeyspace, Picture, Replication};
    use super::*;

    const SPACE: u32 = 1;

    /// Four nodes, and a chain of three for a keyspace that is open.
    fn system() -> System {
        let mut system = System::default();
        let addresses = |node: u32| Addresses { peer: format!("p{node}"), client: format!("c{node}") };
        let nodes = (1..=4).map(|node| (NodeId(node), addresses(node))).collect();
        let wish = NewKeyspace::new("a", "/a/", Replication::Chain, 3);
        for command in [
            Command::Found { nodes, chains: BTreeMap::new() },
            Command::Create(wish),
            Command::Open(SPACE),
            Command::Level(1),
        ] {
            system.apply(0, &command);
        }
        system
    }

    fn rest(system: &mut System, node: u32) {
        system.apply(0, &Command::Rest { node: NodeId(node), keyspaces: [SPACE, 77].into() });
    }

    #[test]
    fn a_chain_sleeps_with_a_distant_follower_and_not_with_any_other_joiner() {
        let mut system = system();
        system.apply(0, &Command::Level(quorate_model::LEVEL_MAX));
        for change in [Change::Leave(NodeId(3)), Change::Join(NodeId(3))] {
            let expected = system.state().chains[&SPACE].revision;
            system.apply(0, &Command::Change { chain: SPACE, change, expected });
        }
        (1..=3).for_each(|node| rest(&mut system, node));
        assert!(!system.state().sleeps(SPACE));
        system.apply(0, &Command::Picture(Picture { followers: [(SPACE, NodeId(3))].into(), ..Picture::default() }));
        assert!(system.state().sleeps(SPACE));
    }

    #[test]
    fn a_keyspace_that_is_idle_on_all_its_nodes_sleeps_until_it_is_woken() {
        let mut system = system();
        for node in [1, 2, 3] {
            assert!(!system.state().sleeps(SPACE));
            rest(&mut system, node);
        }
        assert!(system.state().sleeps(SPACE) && system.state().rests(SPACE, NodeId(2)));
        let revision = system.state().revision;
        rest(&mut system, 2);
        assert_eq!(system.state().revision, revision, "what is said twice is no news");
        system.apply(0, &Command::Wake([SPACE].into()));
        assert!(!system.state().sleeps(SPACE) && !system.state().rests(SPACE, NodeId(2)));
    }

    #[test]
    fn a_keyspace_whose_nodes_are_to_change_does_not_sleep() {
        let asleep = {
            let mut system = system();
            (1..=3).for_each(|node| rest(&mut system, node));
            system
        };
        for command in [
            Command::Drain(NodeId(2)),
            Command::SetLength { chain: SPACE, len: 4 },
            Command::SetLength { chain: SPACE, len: 2 },
            Command::Move { name: "a".into(), to: [1, 2, 4].map(NodeId).into() },
        ] {
            let mut system = asleep.clone();
            system.apply(0, &command);
            assert!(!system.state().sleeps(SPACE), "{command:?}");
        }
        let mut system = asleep;
        system.apply(0, &Command::Delete("a".into()));
        assert!(!system.state().sleeps(SPACE) && system.state().resting.is_empty());
    }

    #[test]
    fn idle_reports_survive_a_restart() {
        let mut system = system();
        (1..=3).for_each(|node| rest(&mut system, node));
        let (page, _) = System::page(system.state(), &[], 0);
        let mut copy = System::default();
        copy.paste(page).expect("it was just written");
        assert_eq!(copy.state(), system.state());
        let members: Vec<_> = copy.state().chains[&SPACE].configuration.members().to_vec();
        assert_eq!(members.len(), 3);
    }
}
