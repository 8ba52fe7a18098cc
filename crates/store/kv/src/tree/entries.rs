//! Iterating over the entries of a tree in order. An iterator consists of two ranks, and a rank leads to its leaf.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Leaf, Tree, Weighed};

/// Entries of a tree in order, from both ends.
#[derive(Debug)]
pub(crate) struct Entries<'a, V = Bytes> {
    tree: &'a Tree<V>,
    from: u64,
    end: u64,
    front: Option<Front<'a, V>>,
    back: Option<(&'a Leaf<V>, usize)>,
}

/// A position in a leaf, which moves up.
#[derive(Debug)]
struct Front<'a, V> {
    leaf: &'a Leaf<V>,
    index: usize,
    /// The keys from some index on, in one buffer. It is filled when a second key is needed.
    unpacked: Option<(Bytes, Vec<u32>, usize)>,
}

impl<'a, V> Entries<'a, V> {
    pub(super) fn new(tree: &'a Tree<V>, from: u64, end: u64) -> Self {
        Self { tree, from, end, front: None, back: None }
    }

    /// How many entries are left.
    pub fn left(&self) -> u64 {
        self.end - self.from
    }
}

impl<V: Weighed> Iterator for Entries<'_, V> {
    type Item = (Bytes, V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.from == self.end {
            return None;
        }
        let Some(front) = &mut self.front else {
            // The caller may leave a leaf after its first key, so the keys are unpacked only for a second one.
            let (leaf, index) = self.tree.leaf_of(self.from);
            self.from += 1;
            self.front = Some(Front { leaf, index: index + 1, unpacked: None });
            return Some((Bytes::from(leaf.keys.get(index)), leaf.values[index].clone()));
        };
        if front.index == front.leaf.values.len() {
            let (leaf, index) = self.tree.leaf_of(self.from);
            *front = Front { leaf, index, unpacked: None };
        }
        let (buffer, ends, base) = front.unpacked.get_or_insert_with(|| unpack(front.leaf, front.index));
        let at = front.index - *base;
        let start = if at == 0 { 0 } else { ends[at - 1] as usize };
        let entry = (buffer.slice(start..ends[at] as usize), front.leaf.values[front.index].clone());
        front.index += 1;
        self.from += 1;
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = usize::try_from(self.left()).unwrap_or(usize::MAX);
        (left, Some(left))
    }
}

fn unpack<V: Weighed>(leaf: &Leaf<V>, index: usize) -> (Bytes, Vec<u32>, usize) {
    leaf.values[index..].iter().for_each(V::touch);
    let (buffer, ends) = leaf.keys.unpack(index);
    (buffer, ends, index)
}

impl<V: Weighed> DoubleEndedIterator for Entries<'_, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.from == self.end {
            return None;
        }
        self.end -= 1;
        let (leaf, index) = match self.back {
            Some((leaf, index)) if index > 0 => (leaf, index - 1),
            _ => self.tree.leaf_of(self.end),
        };
        self.back = Some((leaf, index));
        Some((Bytes::from(leaf.keys.get(index)), leaf.values[index].clone()))
    }
}
