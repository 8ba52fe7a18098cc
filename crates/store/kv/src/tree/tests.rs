//! Trees, compared with a sorted map, and their snapshots.

use alloc::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

fn some_key(chance: &mut ChaCha8Rng, wide: u32) -> Vec<u8> {
    let number = chance.random_range(0..wide);
    match chance.random_range(0..6) {
        0 => alloc::format!("/registry/pods/{number:05}").into_bytes(),
        1 => alloc::format!("/registry/services/{number}").into_bytes(),
        2 => number.to_be_bytes().to_vec(),
        3 => alloc::vec![b'a'; number as usize % 40],
        4 => alloc::vec![b'z'; (number as usize % 7) * 900],
        _ => alloc::vec![(number % 256) as u8],
    }
}

fn check(node: &Node<Bytes>, from: Option<&[u8]>, end: Option<&[u8]>) -> usize {
    let all: Vec<Vec<u8>> = match node {
        Node::Leaf(leaf) => (0..leaf.keys.len()).map(|index| leaf.keys.get(index)).collect(),
        Node::Branch(branch) => (0..branch.bounds.len()).map(|index| branch.bounds.get(index)).collect(),
    };
    assert!(all.is_sorted_by(|one, other| one < other), "keys out of order");
    assert!(all.iter().all(|key| from.is_none_or(|from| &key[..] >= from)), "a key before its bound");
    assert!(all.iter().all(|key| end.is_none_or(|end| &key[..] < end)), "a key behind its bound");
    let Node::Branch(branch) = node else { return 1 };
    assert_eq!((branch.children.len(), branch.counts.len()), (all.len() + 1, all.len() + 1));
    let mut depths = Vec::new();
    for (index, child) in branch.children.iter().enumerate() {
        assert_eq!(child.count(), branch.counts[index]);
        assert!(child.count() > 0, "there is an empty node");
        let from = if index == 0 { from } else { Some(&all[index - 1][..]) };
        depths.push(check(child, from, all.get(index).map(|key| &key[..]).or(end)));
    }
    assert!(depths.windows(2).all(|two| two[0] == two[1]), "leaves of different depth");
    depths[0] + 1
}

fn run(seed: u64) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let mut tree = Tree::default();
    let mut plain: BTreeMap<Vec<u8>, Bytes> = BTreeMap::new();
    let mut kept: Vec<(Tree, BTreeMap<Vec<u8>, Bytes>)> = Vec::new();
    let wide = *chance_of(&mut chance, &[10, 300, 100_000]);
    for step in 0..1500_u32 {
        let key = some_key(&mut chance, wide);
        // The tree grows and shrinks in turns.
        if chance.random_bool(if step / 400 % 2 == 0 { 0.8 } else { 0.25 }) {
            let value = Bytes::copy_from_slice(&step.to_be_bytes());
            tree.insert(&key, value.clone());
            plain.insert(key, value);
        } else if step % 300 == 299 {
            let end = some_key(&mut chance, wide);
            tree.remove_between(&key, &end);
            plain.retain(|own, _| *own < key || *own >= end);
        } else {
            let near = plain.range(key.clone()..).next().map_or(key, |(key, _)| key.clone());
            tree.remove(&near);
            plain.remove(&near);
        }
        if step % 100 == 0 {
            kept.push((tree.clone(), plain.clone()));
        }
        if step % 20 == 0 {
            let (one, other) = (some_key(&mut chance, wide), some_key(&mut chance, wide));
            assert_eq!(tree.get(&one), plain.get(&one), "seed {seed}, step {step}");
            let (from, end) = if one <= other { (one, other) } else { (other, one) };
            let mut range = tree.ranks(tree.rank(&from), tree.rank(&end));
            let mut expected = plain.range(from..end);
            assert_eq!(range.left() as usize, expected.clone().count(), "seed {seed}, step {step}");
            loop {
                let (got, want) = if chance.random() {
                    (range.next(), expected.next())
                } else {
                    (range.next_back(), expected.next_back())
                };
                assert_eq!(
                    got.as_ref().map(|(key, value)| (&key[..], value)),
                    want.map(|(key, value)| (&key[..], value)),
                    "seed {seed}, step {step}"
                );
                if got.is_none() {
                    break;
                }
            }
            check(&tree.root, None, None);
        }
    }
    kept.push((tree, plain));
    for (tree, plain) in kept {
        assert_eq!(tree.len(), plain.len() as u64);
        let all = tree.ranks(0, tree.len());
        assert!(all.map(|(key, value)| (key.to_vec(), value)).eq(plain), "a clone changed, seed {seed}");
    }
}

fn chance_of<'a, T>(chance: &mut ChaCha8Rng, options: &'a [T]) -> &'a T {
    &options[chance.random_range(0..options.len())]
}

#[test]
fn a_tree_has_the_entries_of_a_plain_map_and_its_clones_do_not_change() {
    (0..60).for_each(run);
}

#[test]
fn entries_that_are_appended_in_order_fill_their_leaves() {
    let mut tree = Tree::default();
    for number in 0..10_000_u64 {
        tree.insert(&number.to_be_bytes(), Bytes::new());
    }
    let mut leaves = 0;
    let mut nodes = alloc::vec![tree.root.clone()];
    while let Some(node) = nodes.pop() {
        match &*node {
            Node::Leaf(_) => leaves += 1,
            Node::Branch(branch) => nodes.extend(branch.children.iter().cloned()),
        }
    }
    assert!(leaves <= 10_000 / LEAF_LEN_MAX + 1, "{leaves} leaves");
}
