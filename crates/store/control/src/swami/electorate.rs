//! Chooses the members of the `_system` log, so that an operator can remove a node that is one of them. A pure function.
//!
//! | the log has | and | decision |
//! |-------------|-----|----------|
//! | a member that is not in service | another node is in service and reachable | that node replaces the member |
//! | a member that is not in service | no node can replace it, and other members stay | drop the member if it is being removed, or if it is drained, three stay, and all that stay are reachable |
//! | fewer than three, or than five members | enough nodes are in service, and the new ones are reachable | grow to three, or five; but not to five if only three survive the loss of any zone |
//! | two members more in one zone than in another one with a free node | all are reachable, and the cluster rebalances | that node replaces one of them |
//! | half of its members in one zone, and no such node | as above, and they are in three zones | shrink to three |
//! | any members | no majority of the next members is reachable | none: the log could not decide any more |
//! | anything else | | none |
//!
//! Newcomers are from the zones with the fewest members. A member without the role `store` goes on running, so it stays until it is replaced.
//!
//! A member that is down but in service stays: it has promised and voted, and may come back. If one of five members is removed or drained, four
//! remain, which tolerate as many failures as three.

use alloc::vec::Vec;

use quorate_model::NodeId;

use super::roles::Roles;
use super::system::{State, Wanted};

/// The sizes at which a log survives the loss of two members, and of one.
const SAFE_LENS: [usize; 2] = [5, 3];

impl State {
    /// The members that the log should have, or `None` if `members` should stay. `reached` says whether a node is reachable, and can vote.
    #[must_use]
    pub fn electorate(&self, members: &[NodeId], reached: impl Fn(NodeId) -> bool) -> Option<Vec<NodeId>> {
        let wanted = |node: NodeId| self.nodes.get(&node).map(|node| node.wanted);
        let serves = |node: &NodeId| self.serves_as(*node, Roles::STORE);
        let mut next: Vec<_> = members.iter().copied().filter(serves).collect();
        let others: Vec<_> = self.candidates().filter(|node| !members.contains(node) && reached(*node)).collect();
        let len = members.len().max(self.safe_len(&next, &others).unwrap_or(0));
        self.spread(&mut next, others.clone(), len);
        if next == members && self.rebalances() && members.iter().all(|node| reached(*node)) {
            return self.spread_better(members, &others);
        }
        let is_without_role = |node: &NodeId| wanted(*node) == Some(Wanted::InService) && !serves(node);
        let lacking = len.saturating_sub(next.len());
        next.extend(members.iter().copied().filter(is_without_role).take(lacking));
        let mut draining: Vec<_> = members.iter().copied().filter(|it| wanted(*it) == Some(Wanted::Draining)).collect();
        draining.sort_by_key(|node| !reached(*node));
        let needed_len = if next.iter().all(|node| reached(*node)) { len.min(3) } else { len };
        let lacking = needed_len.saturating_sub(next.len());
        next.extend(draining.into_iter().take(lacking));
        let is_same = next.len() == members.len() && next.iter().all(|node| members.contains(node));
        let there = next.iter().filter(|node| reached(**node)).count();
        (there > next.len() / 2 && !is_same).then_some(next)
    }

    /// The nodes that may get a vote.
    pub(super) fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.serving_as(Roles::STORE).filter(|node| !self.roster.awaits_promotion(*node))
    }

    /// The size to which `staying` can grow with `others`: the largest that survives the loss of any zone, or else the largest.
    fn safe_len(&self, staying: &[NodeId], others: &[NodeId]) -> Option<usize> {
        let mut lens = SAFE_LENS.into_iter().filter(|len| staying.len() + others.len() >= *len);
        let survives_zone = |len: &usize| {
            let kept_len = if self.rebalances() { 0 } else { staying.len() }; // swaps reach the best spread
            let mut voters = staying[..kept_len].to_vec();
            self.spread(&mut voters, [&staying[kept_len..], others].concat(), *len);
            self.survives_any_zone(&voters)
        };
        lens.clone().find(survives_zone).or_else(|| lens.next())
    }

    /// Members that are spread over the zones better than `members`: with one of the `others`, or fewer.
    fn spread_better(&self, members: &[NodeId], others: &[NodeId]) -> Option<Vec<NodeId>> {
        if let Some((leaver, newcomer)) = self.better_spread(members, others.iter().copied()) {
            return Some(members.iter().copied().filter(|node| *node != leaver).chain([newcomer]).collect());
        }
        let mut three = Vec::new();
        self.spread(&mut three, members.to_vec(), 3);
        (!self.survives_any_zone(members) && self.survives_any_zone(&three)).then_some(three)
    }

    fn survives_any_zone(&self, voters: &[NodeId]) -> bool {
        voters.iter().all(|node| 2 * (self.zone_mates(*node, voters) + 1) < voters.len())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::vec;

    use super::super::system::{Addresses, Registered};
    use super::*;

    fn state(wanted: &[Wanted]) -> State {
        let nodes = (1..).zip(wanted).map(|(node, wanted)| {
            let addresses = Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
            (NodeId(node), Registered { addresses, added: 1, wanted: *wanted })
        });
        State { nodes: nodes.collect(), ..State::default() }
    }

    fn electorate(wanted: &[Wanted], members: &[u32], reached: &[u32]) -> Option<Vec<u32>> {
        let members: Vec<_> = members.iter().copied().map(NodeId).collect();
        let next = state(wanted).electorate(&members, |node| reached.contains(&node.0));
        next.map(|next| next.iter().map(|node| node.0).collect())
    }

    #[test]
    fn voters_are_chosen_as_each_row_of_the_table_says() {
        use Wanted::{Draining, InService, Leaving};
        let all = [1, 2, 3, 4, 5];
        for (nodes, members, reached, next) in [
            (&[InService; 4][..], &[1, 2, 3][..], &all[..], None),
            (&[InService, Leaving, InService, InService], &[1, 2, 3], &all, Some(vec![1, 3, 4])),
            (&[InService, Draining, InService, InService], &[1, 2, 3], &all, Some(vec![1, 3, 4])),
            (&[InService, Draining, InService, InService], &[1, 3, 2], &[1, 2, 3], None),
            (&[InService, Draining, InService], &[1, 2, 3], &all, None),
            (&[InService, Draining, InService, InService, InService], &all, &all, Some(vec![1, 3, 4, 5])),
            (&[Draining, Draining, Draining, InService, InService], &all, &[2, 3, 4, 5], Some(vec![4, 5, 2])),
            (&[InService, Draining, InService, InService, InService], &all, &[1, 2, 3, 4], None),
            (&[InService, Leaving, InService], &[1, 2, 3], &all, Some(vec![1, 3])),
            (&[InService, Leaving, InService], &[1, 2, 3], &[1, 2], None),
            (&[InService; 3], &[1], &all, Some(vec![1, 2, 3])),
            (&[InService; 3], &[1], &[1, 2], None),
            (&[InService; 5], &[1, 2, 3], &all, Some(vec![1, 2, 3, 4, 5])),
            (&[InService; 5], &[1, 2, 3], &[1, 2, 3, 4], None),
            (&[Leaving; 3], &[1, 2, 3], &all, None),
        ] {
            assert_eq!(electorate(nodes, members, reached), next, "{nodes:?} {members:?} {reached:?}");
        }
    }
}
