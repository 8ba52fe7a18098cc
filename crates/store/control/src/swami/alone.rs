//! The state of a cluster that restarts from one surviving node, because all other nodes are lost.
//!
//! | in the old cluster | in the new cluster |
//! |--------------------|--------------------|
//! | the other nodes | are forgotten; their numbers are never reused |
//! | a keyspace that the survivor holds | is on the survivor, with the survivor's data |
//! | a keyspace that only other nodes held | is on the survivor and starts empty, so that its keys can be written |
//! | the wanted length of a chain | stays; nodes that join fill the chain |
//! | the node count of any other keyspace | is one, and the old count is remembered (`restored`) |
//! | users and roles | stay |
//! | moves | are cancelled |
//!
//! The new cluster needs a new name: nodes of the old cluster may come back, and would mistake it for their own.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;

use quorate_model::NodeId;

use super::system::{Addresses, Registered, State, Wanted};
use super::voters::Voters;
use quorate_protocols::abd;
use quorate_protocols::chain::Configuration;

impl State {
    /// The state in which `node` is the only node. `held` lists the keyspaces that it holds, except the default one, each with the nonce of
    /// its folder ([`Command::Begin`](super::Command::Begin)).
    #[must_use]
    pub fn alone(&self, node: NodeId, addresses: Addresses, held: &BTreeMap<u32, u64>) -> Self {
        let mut next = self.clone();
        next.revision += 1;
        let (revision, wanted) = (next.revision, Wanted::InService);
        next.last_node_number = next.last_node_number.max(node.0);
        next.nodes = [(node, Registered { addresses, added: revision, wanted })].into();
        next.moves.clear();
        next.node_roles.clear();
        next.roster = super::Roster::default();
        self.numbers().for_each(|number| next.remember_copies(number, self.wanted_copies(number)));
        self.nodes.keys().for_each(|old| next.placement.forget_node(*old));
        next.trust = super::trust::Trust::default(); // the new cluster has a CA of its own
        for chain in next.chains.values_mut() {
            (chain.revision, chain.changes) = (revision, VecDeque::new());
            chain.configuration = Configuration::alone(node);
        }
        next.voters = self.voters.as_ref().map(|_| Voters::first(vec![node]));
        for (number, keyspace) in &mut next.keyspaces {
            keyspace.founders = vec![node];
            keyspace.quorums = None;
            keyspace.begun = held.get(number).map(|name| (node, *name)).into_iter().collect();
            let had_registers = keyspace.registers.take().is_some() && !keyspace.begun.is_empty();
            keyspace.registers = had_registers.then(|| abd::Configuration::new(keyspace.begun.clone()));
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use quorate_model::Machine as _;

    use super::super::keyspaces::{NewKeyspace, Replication};
    use super::super::system::{Answer, Command, Founded, System};
    use super::*;

    const ME: NodeId = NodeId(2);

    fn addresses(node: u32) -> Addresses {
        Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") }
    }

    #[test]
    fn the_surviving_node_gets_all_keyspaces_and_those_it_did_not_hold_start_empty() {
        let mut system = System::default();
        let mut apply = |command: Command| system.apply(0, &command);
        let nodes = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
        let founded = Founded { wanted_len: 3, members: [1, 2, 3].map(NodeId).to_vec() };
        apply(Command::Found { nodes, chains: [(0, founded)].into() });
        let mut create = |name: &str, replication, nodes: &[u32]| {
            let wish = NewKeyspace::new(name, format!("/{name}/"), replication, nodes.len() as u32);
            let nodes = nodes.iter().copied().map(NodeId).collect();
            let Answer::Created { keyspace } = apply(Command::Create(NewKeyspace { nodes, ..wish })) else {
                panic!("{name} can be made")
            };
            keyspace
        };
        let registers = create("registers", Replication::Quorum, &[1, 2, 3]);
        let elsewhere = create("elsewhere", Replication::Chain, &[1, 3]);
        for node in [1, 2, 3] {
            apply(Command::Begin { keyspace: registers, node: NodeId(node), nonce: 70 + u64::from(node) });
        }
        let state = system.state().clone();
        let alone = state.alone(ME, addresses(2), &[(registers, 72)].into());

        assert_eq!(alone.nodes.keys().copied().collect::<alloc::vec::Vec<_>>(), [ME]);
        assert!(alone.keyspaces.keys().all(|number| alone.has_part(*number, ME)), "all keyspaces are here");
        let storages = alone.keyspaces[&registers].registers.as_ref().map(|registers| &registers.storages);
        assert_eq!(storages.map(|disks| disks[&ME].name), Some(72), "with the disk that it has");
        assert_eq!(alone.chains[&elsewhere].configuration.members(), [ME]);
        assert_eq!((alone.chains[&0].wanted_len, alone.chains[&0].configuration.members()), (3, &[ME][..]));

        system.restore(alone);
        let begun = system.apply(0, &Command::Begin { keyspace: elsewhere, node: ME, nonce: 5 });
        assert!(matches!(begun, Answer::Done { .. }), "what only others had begins empty: {begun:?}");
        let next = system.apply(0, &Command::Register(addresses(9)));
        assert_eq!(next, Answer::Registered(NodeId(4)), "no number is given twice");
    }
}
