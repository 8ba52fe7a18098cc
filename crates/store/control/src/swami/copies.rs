//! The least copies of a chain: on how many disks a write is, at least, when it is acknowledged.
//!
//! A write is on the disks of all members, so the rule is about members: the swami never lets a chain shrink below this number (`decide`).
//! The default is half of the wanted length, rounded up. A chain of three or five then survives the loss of any minority of its disks, as a
//! majority quorum does, and a chain of two is a hot standby that goes on alone.
//!
//! A chain that has never been that long, because it still grows, is *short* but takes writes: they are as safe as before it began to grow.

use super::refusal::Refusal;
use super::system::{Answer, State, Wanted};
use quorate_model::Feature;

impl State {
    /// How many members chain `number` keeps at least. It is never more than the wanted length, nor than the nodes that the cluster keeps.
    #[must_use]
    pub fn least_copies(&self, number: u32) -> u32 {
        let Some(chain) = self.chains.get(&number).filter(|_| Feature::LeastCopies.is_on(self.level)) else { return 1 };
        let members = self.nodes.iter().filter(|(node, _)| !self.roster.awaits_promotion(**node));
        let staying = members.filter(|(_, node)| node.has_begun() && node.wanted != Wanted::Leaving);
        let node_count = staying.take(2 * chain.wanted_len as usize).count() as u32;
        // A chain that wants more members than the cluster has nodes should still survive the death of a minority of them.
        let default = chain.wanted_len.div_ceil(2).min(node_count / 2 + 1);
        let chosen = self.chosen_copies(number).unwrap_or(default);
        chosen.min(chain.wanted_len).min(node_count).max(1)
    }

    /// The least copies that an operator has chosen for chain `number`; `None` if it has the default.
    #[must_use]
    pub fn chosen_copies(&self, number: u32) -> Option<u32> {
        self.least_copies.get(&number).copied()
    }

    /// Sets the least copies of a chain, or with `None` returns to the default.
    pub(super) fn set_least_copies(&mut self, number: u32, copies: Option<u32>) -> Result<Answer, Refusal> {
        if !Feature::LeastCopies.is_on(self.level) {
            return Err(Refusal::Level(Feature::LeastCopies.level()));
        }
        let revision = self.revision + 1;
        let chain = self.chains.get_mut(&number).ok_or(Refusal::UnknownChain(number))?;
        match copies {
            Some(copies) if !(1..=chain.wanted_len).contains(&copies) => return Err(Refusal::Copies(chain.wanted_len)),
            Some(copies) => self.least_copies.insert(number, copies),
            None => self.least_copies.remove(&number),
        };
        chain.revision = revision; // a removal that was decided on the old number must be refused
        Ok(self.done())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use quorate_model::{Machine as _, NodeId, Wire as _};

    use super::super::system::{Addresses, Command, Founded, System};
    use super::*;

    fn cluster(node_count: u32, level: u32) -> System {
        let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
        let nodes = (1..=node_count).map(|node| (NodeId(node), addresses(node))).collect();
        let founded = Founded { wanted_len: node_count, members: alloc::vec![NodeId(1)] };
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: [(0, founded)].into() });
        system.apply(0, &Command::Level(level));
        system
    }

    #[test]
    fn the_default_is_half_of_the_wanted_length_rounded_up() {
        let least = |node_count| cluster(node_count, Feature::LeastCopies.level()).state().least_copies(0);
        assert_eq!([1, 2, 3, 4, 5].map(least), [1, 1, 2, 2, 3]);
        assert_eq!(
            cluster(5, Feature::LeastCopies.level() - 1).state().least_copies(0),
            1,
            "older tails cannot replace a dead member"
        );
    }

    #[test]
    fn a_chosen_number_holds_as_far_as_the_chain_and_the_cluster_are_that_large() {
        let mut system = cluster(3, Feature::LeastCopies.level());
        let set = |copies| Command::SetLeastCopies { chain: 0, copies };
        for copies in [0, 4] {
            assert_eq!(system.apply(0, &set(Some(copies))), Answer::Refused(Refusal::Copies(3)));
        }
        let mut least_after = |command: Command| {
            assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command.clone()));
            assert!(matches!(system.apply(0, &command), Answer::Done { .. }), "{command:?}");
            assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
            system.state().least_copies(0)
        };
        assert_eq!(least_after(set(Some(3))), 3);
        assert_eq!(least_after(Command::SetLength { chain: 0, len: 1 }), 1);
        assert_eq!(least_after(Command::SetLength { chain: 0, len: 3 }), 3);
        assert_eq!(least_after(set(None)), 2);
        assert_eq!(least_after(Command::SetLength { chain: 0, len: 7 }), 2, "there are only three nodes");
        assert_eq!(least_after(set(Some(3))), 3);
        assert_eq!(least_after(Command::Remove(NodeId(3))), 2);
    }
}
