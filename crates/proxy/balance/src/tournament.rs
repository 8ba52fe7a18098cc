//! A tournament tree over the targets of a group. Each node has the lowest rank and the sum of the weights below it.
//!
//! So the best target, a random target by weight, and a change of one target each take a walk between the root and a leaf: ten steps
//! for 1,000 targets, however many of them are full or down. Rejected: a heap, which cannot draw by weight.

use alloc::vec::Vec;

/// A leaf, or the summary of the leaves below a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Lower is better.
    pub rank: u128,
    pub weight: u64,
}

impl Entry {
    /// A target that cannot be chosen.
    pub const ABSENT: Self = Self { rank: u128::MAX, weight: 0 };
}

/// The root is node 1, the children of node n are 2n and 2n + 1, and the second half are the leaves.
#[derive(Debug)]
pub(crate) struct Tournament {
    nodes: Vec<Entry>,
}

impl Tournament {
    pub fn new(leaves: usize) -> Self {
        Self { nodes: alloc::vec![Entry::ABSENT; 2 * leaves.next_power_of_two()] }
    }

    pub fn get(&self, position: usize) -> Entry {
        self.nodes[self.first_leaf() + position]
    }

    pub fn set(&mut self, position: usize, mut entry: Entry) {
        let mut node = self.first_leaf() + position;
        while node > 0 && self.nodes[node] != entry {
            self.nodes[node] = entry;
            let sibling = self.nodes[node ^ 1];
            entry = Entry { rank: entry.rank.min(sibling.rank), weight: entry.weight + sibling.weight };
            node /= 2;
        }
    }

    /// The sum of all weights; 0 if no target can be chosen.
    pub fn weight(&self) -> u64 {
        self.nodes[1].weight
    }

    /// The first of the leaves with the lowest rank.
    pub fn best(&self) -> Option<usize> {
        let rank = self.nodes[1].rank;
        self.descend(|left| left.rank == rank)
    }

    /// A leaf, with a probability in proportion to its weight if `random` is uniform.
    pub fn draw(&self, random: u64) -> Option<usize> {
        let mut point = ((u128::from(random) * u128::from(self.weight())) >> 64) as u64;
        self.descend(|left| point.checked_sub(left.weight).map(|rest| point = rest).is_none())
    }

    fn descend(&self, mut goes_left: impl FnMut(&Entry) -> bool) -> Option<usize> {
        if self.weight() == 0 {
            return None;
        }
        let mut node = 1;
        while node < self.first_leaf() {
            node = 2 * node + usize::from(!goes_left(&self.nodes[2 * node]));
        }
        Some(node - self.first_leaf())
    }

    fn first_leaf(&self) -> usize {
        self.nodes.len() / 2
    }
}
