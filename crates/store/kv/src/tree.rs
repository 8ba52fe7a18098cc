//! A tree: a persistent B+ tree from bytes to bytes that knows how many entries are below each node.
//!
//! | aim                                     | means                                                      |
//! |-----------------------------------------|------------------------------------------------------------|
//! | cloning is cheap                        | clones share nodes, and a write copies a shared node first |
//! | writes between two clones are in place  | a write does not copy a node that only this tree has       |
//! | few cache misses for each search        | keys are packed, see [`Keys`]; a branch has 32 children    |
//! | counting the keys of a range without a scan | branches have counts, so it takes two searches         |
//! | counting keys that are stored elsewhere | an entry may count for many, see [`Weighed`]               |
//!
//! Leaves are small, since copying one changes the reference count of each of its values. When a leaf overflows at its end, it stays full
//! and a new one begins. So entries that are appended in order, such as changes, fill their leaves.
//!
//! Rejected: `imbl::OrdMap`. It stores each key on the heap, so that 100,000 keys take 433 bytes each instead of 372, and counting them is
//! a scan of 0.9 ms instead of two searches of 0.9 us (`examples/kv_cost.rs`).

mod entries;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use arrayvec::ArrayVec;
use bytes::Bytes;

use super::keys::{Keys, common};
pub(crate) use entries::Entries;

/// The most entries of a leaf.
const LEAF_LEN_MAX: usize = 24;
/// The most children of a branch.
const BRANCH_LEN_MAX: usize = 32;
/// A node may have one more for a moment, and is then split.
const LEAF_ROOM: usize = LEAF_LEN_MAX + 1;
const BRANCH_ROOM: usize = BRANCH_LEN_MAX + 1;
/// A node whose keys take more bytes is split, so that long keys do not make copying nodes expensive.
const NODE_KEY_BYTES_MAX: usize = 8192;

/// A value in a tree.
pub(crate) trait Weighed: Clone {
    /// How many entries it counts for.
    fn weight(&self) -> u64 {
        1
    }

    /// Reads a little of the memory that it points to. The processor waits for all values of a leaf at once then, and not for each in turn.
    fn touch(&self) {}
}

impl Weighed for Bytes {}

/// The tree.
#[derive(Clone, Debug)]
pub(crate) struct Tree<V = Bytes> {
    root: Arc<Node<V>>,
}

#[expect(
    clippy::large_enum_variant,
    reason = "a node is behind a pointer already, and another one would cost each search a cache miss"
)]
#[derive(Clone, Debug)]
enum Node<V> {
    Leaf(Leaf<V>),
    Branch(Branch<V>),
}

#[derive(Clone, Debug)]
struct Leaf<V> {
    keys: Keys<LEAF_ROOM>,
    values: ArrayVec<V, LEAF_ROOM>,
}

#[derive(Clone, Debug)]
struct Branch<V> {
    /// For each child but the first, a lower bound of the keys below it.
    bounds: Keys<BRANCH_ROOM>,
    children: ArrayVec<Arc<Node<V>>, BRANCH_ROOM>,
    /// The total weight of the entries below each child.
    counts: ArrayVec<u64, BRANCH_ROOM>,
}

impl<V> Default for Tree<V> {
    fn default() -> Self {
        Self { root: Arc::default() }
    }
}

impl<V> Default for Node<V> {
    fn default() -> Self {
        Self::Leaf(Leaf { keys: Keys::default(), values: ArrayVec::new() })
    }
}

/// The right part of a split node, and a lower bound of its keys.
struct Split<V> {
    bound: Vec<u8>,
    /// Behind its pointer already, since each insert returns this type through all levels.
    right: Arc<Node<V>>,
}

/// The result of an insert: by how much the weight grew, and the part that was split off.
type Inserted<V> = (u64, Option<Split<V>>);

impl<V: Weighed> Tree<V> {
    pub fn len(&self) -> u64 {
        self.root.count()
    }

    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root, &other.root)
    }

    pub fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.keys.search(key).ok().map(|index| &leaf.values[index]),
                Node::Branch(branch) => node = &branch.children[branch.child_of(key)],
            }
        }
    }

    pub fn insert(&mut self, key: &[u8], value: V) {
        let (_, split) = Arc::make_mut(&mut self.root).insert(key, value);
        if let Some(Split { bound, right }) = split {
            let left = core::mem::take(&mut self.root);
            let mut bounds = Keys::default();
            bounds.insert(0, &bound);
            let counts = [left.count(), right.count()].into_iter().collect();
            let branch = Branch { bounds, children: [left, right].into_iter().collect(), counts };
            self.root = Arc::new(Node::Branch(branch));
        }
    }

    pub fn remove(&mut self, key: &[u8]) {
        if self.get(key).is_none() {
            return; // otherwise the path to it would be copied for nothing
        }
        Arc::make_mut(&mut self.root).remove(key);
        while let Node::Branch(branch) = &*self.root {
            match &branch.children[..] {
                [] => self.root = Arc::default(),
                [only] => self.root = only.clone(),
                _ => return,
            }
        }
    }

    /// Calls `see` with each entry from a key on, in order, until `see` breaks off.
    pub fn visit(&self, from: &[u8], mut see: impl FnMut(Vec<u8>, &V) -> ControlFlow<()>) {
        let _ = self.root.visit(from, &mut see);
    }

    /// The last entry whose key is not greater than `key`.
    pub fn floor(&self, key: &[u8]) -> Option<(Vec<u8>, &V)> {
        self.root.floor(key)
    }

    /// The last entry.
    pub fn last(&self) -> Option<(Vec<u8>, &V)> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return leaf.values.last().map(|value| (leaf.keys.get(leaf.values.len() - 1), value));
                }
                Node::Branch(branch) => node = branch.children.last().expect("a branch has children"),
            }
        }
    }

    /// The total weight of the entries whose keys are less than `key`.
    pub fn rank(&self, key: &[u8]) -> u64 {
        let mut node = &*self.root;
        let mut before = 0;
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let index = leaf.keys.search(key).unwrap_or_else(|index| index);
                    return before + weight(&leaf.values[..index]);
                }
                Node::Branch(branch) => {
                    let child = branch.child_of(key);
                    before += branch.counts[..child].iter().sum::<u64>();
                    node = &branch.children[child];
                }
            }
        }
    }
}

/// These need values that count for one entry each.
impl<V: Weighed> Tree<V> {
    /// The entries from `from` to before `end` (`None`: to the last).
    pub fn between(&self, from: &[u8], end: Option<&[u8]>) -> Entries<'_, V> {
        self.ranks(self.rank(from), end.map_or_else(|| self.len(), |end| self.rank(end)))
    }

    /// The entries with these ranks.
    pub fn ranks(&self, from: u64, end: u64) -> Entries<'_, V> {
        Entries::new(self, from, end.max(from))
    }

    /// Removes the entries from one key to before another. Whole nodes are dropped, so only a few entries are searched for.
    pub fn remove_between(&mut self, from: &[u8], end: &[u8]) {
        if self.rank(from) >= self.rank(end) {
            return;
        }
        Arc::make_mut(&mut self.root).drop_between(from, end);
        let rest: Vec<_> = self.ranks(self.rank(from), self.rank(end)).collect();
        rest.iter().for_each(|(key, _)| self.remove(key));
    }

    /// The leaf with the entry of this rank, and the entry's index in it.
    fn leaf_of(&self, mut rank: u64) -> (&Leaf<V>, usize) {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return (leaf, rank as usize),
                Node::Branch(branch) => {
                    let mut child = 0;
                    while rank >= branch.counts[child] {
                        rank -= branch.counts[child];
                        child += 1;
                    }
                    node = &branch.children[child];
                }
            }
        }
    }
}

fn weight<V: Weighed>(values: &[V]) -> u64 {
    values.iter().map(V::weight).sum()
}

impl<V: Weighed> Node<V> {
    fn count(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => weight(&leaf.values),
            Self::Branch(branch) => branch.counts.iter().sum(),
        }
    }

    fn floor(&self, key: &[u8]) -> Option<(Vec<u8>, &V)> {
        match self {
            Self::Leaf(leaf) => {
                let index = leaf.keys.search(key).map_or_else(|index| index.checked_sub(1), Some)?;
                Some((leaf.keys.get(index), &leaf.values[index]))
            }
            // If it is not below the child where `key` would be, it is the last entry of the child before.
            Self::Branch(branch) => {
                branch.children[..=branch.child_of(key)].iter().rev().find_map(|child| child.floor(key))
            }
        }
    }

    fn visit(&self, from: &[u8], see: &mut impl FnMut(Vec<u8>, &V) -> ControlFlow<()>) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let first = leaf.keys.search(from).unwrap_or_else(|index| index);
                (first..leaf.values.len()).try_for_each(|index| see(leaf.keys.get(index), &leaf.values[index]))
            }
            Self::Branch(branch) => {
                branch.children[branch.child_of(from)..].iter().try_for_each(|child| child.visit(from, see))
            }
        }
    }

    /// Drops the nodes between the children in which two keys would be. Those children stay, so no node becomes empty.
    fn drop_between(&mut self, from: &[u8], end: &[u8]) {
        let Self::Branch(branch) = self else { return };
        let (first, last) = (branch.child_of(from), branch.child_of(end));
        for child in core::iter::once(first).chain((last > first).then_some(last)) {
            let node = Arc::make_mut(&mut branch.children[child]);
            node.drop_between(from, end);
            branch.counts[child] = node.count();
        }
        (first + 1..last).rev().for_each(|child| branch.take(child));
    }

    /// Inserts or replaces an entry.
    fn insert(&mut self, key: &[u8], value: V) -> Inserted<V> {
        match self {
            Self::Leaf(leaf) => leaf.insert(key, value),
            Self::Branch(branch) => branch.insert(key, value),
        }
    }

    /// Removes an existing entry, and returns its weight.
    fn remove(&mut self, key: &[u8]) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.keys.search(key).map_or(0, |index| {
                leaf.keys.remove(index);
                leaf.values.remove(index).weight()
            }),
            Self::Branch(branch) => branch.remove(key),
        }
    }

    /// The number of entries or children, and its maximum.
    fn fill(&self) -> (usize, usize) {
        match self {
            Self::Leaf(leaf) => (leaf.values.len(), LEAF_LEN_MAX),
            Self::Branch(branch) => (branch.children.len(), BRANCH_LEN_MAX),
        }
    }

    fn key_bytes(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.keys.bytes(),
            Self::Branch(branch) => branch.bounds.bytes(),
        }
    }

    /// Appends the right neighbour, whose keys are not less than `bound`.
    fn append(&mut self, bound: &[u8], right: &Self) {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => {
                left.keys.append(&right.keys);
                left.values.extend(right.values.iter().cloned());
            }
            (Self::Branch(left), Self::Branch(right)) => {
                left.bounds.insert(left.bounds.len(), bound);
                left.bounds.append(&right.bounds);
                left.children.extend(right.children.iter().cloned());
                left.counts.extend(right.counts.iter().copied());
            }
            _ => unreachable!("all leaves are equally deep"),
        }
    }
}

/// Where to split a node with `len` entries after an insert at `index`.
fn middle(len: usize, index: usize) -> usize {
    if index + 1 == len { len - 1 } else { len / 2 }
}

impl<V: Weighed> Leaf<V> {
    fn insert(&mut self, key: &[u8], value: V) -> Inserted<V> {
        let weight = value.weight();
        match self.keys.search(key) {
            Ok(index) => {
                let old = core::mem::replace(&mut self.values[index], value);
                (weight.wrapping_sub(old.weight()), None) // a lower weight wraps around, and the sum wraps back
            }
            Err(index) => {
                self.keys.insert(index, key);
                self.values.insert(index, value);
                (weight, self.split(index))
            }
        }
    }

    fn split(&mut self, index: usize) -> Option<Split<V>> {
        let len = self.values.len();
        if len <= LEAF_LEN_MAX && (len < 2 || self.keys.bytes() <= NODE_KEY_BYTES_MAX) {
            return None;
        }
        let middle = middle(len, index);
        let (last, mut bound) = (self.keys.get(middle - 1), self.keys.get(middle));
        bound.truncate(common(&last, &bound) + 1); // enough to tell the two keys apart
        let right = Self { keys: self.keys.split_off(middle), values: self.values.drain(middle..).collect() };
        Some(Split { bound, right: Arc::new(Node::Leaf(right)) })
    }
}

impl<V: Weighed> Branch<V> {
    fn child_of(&self, key: &[u8]) -> usize {
        match self.bounds.search(key) {
            Ok(index) => index + 1,
            Err(index) => index,
        }
    }

    fn insert(&mut self, key: &[u8], value: V) -> Inserted<V> {
        let child = self.child_of(key);
        let (added, split) = Arc::make_mut(&mut self.children[child]).insert(key, value);
        self.counts[child] = self.counts[child].wrapping_add(added);
        let Some(Split { bound, right }) = split else { return (added, None) };
        let moved = right.count();
        self.counts[child] -= moved;
        self.bounds.insert(child, &bound);
        self.children.insert(child + 1, right);
        self.counts.insert(child + 1, moved);
        (added, self.split(child + 1))
    }

    fn split(&mut self, index: usize) -> Option<Split<V>> {
        let len = self.children.len();
        if len <= BRANCH_LEN_MAX && (len < 4 || self.bounds.bytes() <= NODE_KEY_BYTES_MAX) {
            return None;
        }
        let middle = middle(len, index).max(1);
        let bound = self.bounds.get(middle - 1);
        let bounds = self.bounds.split_off(middle);
        self.bounds.remove(middle - 1);
        let right = Self {
            bounds,
            children: self.children.drain(middle..).collect(),
            counts: self.counts.drain(middle..).collect(),
        };
        Some(Split { bound, right: Arc::new(Node::Branch(right)) })
    }

    fn remove(&mut self, key: &[u8]) -> u64 {
        let child = self.child_of(key);
        let gone = Arc::make_mut(&mut self.children[child]).remove(key);
        self.counts[child] -= gone;
        if self.children[child].fill().0 == 0 {
            self.take(child);
        } else if !self.unite(child) && child > 0 {
            self.unite(child - 1);
        }
        gone
    }

    /// Removes a child.
    fn take(&mut self, child: usize) {
        self.children.remove(child);
        self.counts.remove(child);
        if self.bounds.len() > 0 {
            self.bounds.remove(child.saturating_sub(1));
        }
    }

    /// Merges a child with its right neighbour if both are small. Returns whether it did.
    fn unite(&mut self, child: usize) -> bool {
        let Some(right) = self.children.get(child + 1) else { return false };
        let ((left_len, max), (right_len, _)) = (self.children[child].fill(), right.fill());
        // The sum must be well below the maximum, so that the next insert does not split the node again.
        let is_small = left_len + right_len <= max / 2;
        if !is_small || self.children[child].key_bytes() + right.key_bytes() > NODE_KEY_BYTES_MAX / 2 {
            return false;
        }
        let right = right.clone();
        let bound = self.bounds.get(child);
        Arc::make_mut(&mut self.children[child]).append(&bound, &right);
        self.counts[child] += self.counts[child + 1];
        self.take(child + 1);
        true
    }
}

#[cfg(test)]
mod tests;
