//! The member table: the greatest fact about each member, in the order of the nodes' numbers.

use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::fact::Fact;
use super::message::Part;

/// A sorted list and not a tree, since it is read far more often than it grows, and each of ten thousand members has one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct MemberTable {
    facts: Vec<Arc<Fact>>,
    up_len: usize,
}

impl MemberTable {
    fn place(&self, node: NodeId) -> Result<usize, usize> {
        self.facts.binary_search_by_key(&node, |fact| fact.node)
    }

    pub fn get(&self, node: NodeId) -> Option<&Arc<Fact>> {
        self.place(node).ok().map(|at| &self.facts[at])
    }

    /// Replaces the fact about a member.
    ///
    /// # Panics
    /// If the present fact is not less than `fact`: incarnations never go back.
    pub fn put(&mut self, fact: Arc<Fact>) {
        self.up_len += usize::from(fact.is_up());
        match self.place(fact.node) {
            Ok(at) => {
                assert!(fact.rank() > self.facts[at].rank(), "of two facts about a member the greater one is kept");
                self.up_len -= usize::from(self.facts[at].is_up());
                self.facts[at] = fact;
            }
            Err(at) => self.facts.insert(at, fact),
        }
    }

    pub fn forget(&mut self, node: NodeId) {
        if let Ok(at) = self.place(node) {
            self.up_len -= usize::from(self.facts[at].is_up());
            self.facts.remove(at);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Fact>> {
        self.facts.iter()
    }

    pub fn len(&self) -> usize {
        self.facts.len()
    }

    /// How many members take part.
    pub fn up_len(&self) -> usize {
        self.up_len
    }

    /// The facts about the members from `first` to `last`, both included.
    pub fn between(&self, first: NodeId, last: NodeId) -> &[Arc<Fact>] {
        let begin = self.facts.partition_point(|fact| fact.node < first);
        let end = self.facts.partition_point(|fact| fact.node <= last);
        self.facts.get(begin..end).unwrap_or(&[]) // a part whose end is before its beginning is empty
    }

    /// A summary of the facts about the members from `first` to `last`, both included.
    pub fn part(&self, first: NodeId, last: NodeId) -> Part {
        let facts = self.between(first, last);
        // A sum, so that facts can be added in any order. Digests are well mixed, so a sum suffices.
        let digest = facts.iter().fold(0_u64, |sum, fact| sum.wrapping_add(fact.digest()));
        Part { first, last, len: facts.len() as u32, digest }
    }

    /// Splits the part from `first` to `last` into up to `count` parts with about the same number of facts.
    pub fn split(&self, first: NodeId, last: NodeId, count: usize) -> Vec<Part> {
        let facts = self.between(first, last);
        let step = facts.len().div_ceil(count.max(1)).max(1);
        let mut begins: Vec<NodeId> = facts.chunks(step).map(|chunk| chunk[0].node).collect();
        match begins.first_mut() {
            Some(begin) => *begin = first,
            None => begins.push(first),
        }
        let ends = begins.iter().skip(1).map(|next| NodeId(next.0 - 1)).chain([last]);
        begins.iter().zip(ends).map(|(&begin, end)| self.part(begin, end)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fact::{Incarnation, Standing};
    use super::*;

    fn table(nodes: impl IntoIterator<Item = u32>) -> MemberTable {
        let mut table = MemberTable::default();
        for node in nodes {
            let incarnation = Incarnation { epoch: 1, count: 0 };
            table.put(Arc::new(Fact { node: NodeId(node), incarnation, standing: Standing::Dead }));
        }
        table
    }

    const ALL: (NodeId, NodeId) = (NodeId(0), NodeId(u32::MAX));

    #[test]
    fn the_parts_of_a_part_cover_it_and_sum_up_to_it() {
        for len in [0, 1, 2, 15, 16, 17, 100, 1000] {
            let table = table((0..len).map(|node| node * 7 + 3));
            let whole = table.part(ALL.0, ALL.1);
            let parts = table.split(ALL.0, ALL.1, 16);
            assert!(parts.len() <= 16 && !parts.is_empty());
            assert_eq!((parts[0].first, parts[parts.len() - 1].last), ALL);
            assert!(parts.windows(2).all(|pair| pair[0].last.0 + 1 == pair[1].first.0), "no gap, no overlap");
            assert_eq!(parts.iter().map(|part| part.len).sum::<u32>(), whole.len);
            assert_eq!(parts.iter().fold(0_u64, |sum, part| sum.wrapping_add(part.digest)), whole.digest);
        }
    }

    #[test]
    fn a_part_with_another_fact_has_another_digest() {
        let (one, other) = (table([1, 2, 3]), table([1, 2, 4]));
        assert_ne!(one.part(ALL.0, ALL.1), other.part(ALL.0, ALL.1));
        assert_eq!(one.part(NodeId(1), NodeId(2)), other.part(NodeId(1), NodeId(2)));
        assert!(one.between(NodeId(3), NodeId(1)).is_empty(), "a part that ends before it begins");
    }
}
