//! Configurations: which disks have the registers. A node that lost its disk begins again with another one, and counts as a new storage.
//!
//! Configurations are numbered. The `_system` log, which never forgets, decides on each of them. A client asks under the configuration that
//! it knows, and a storage answers only if it knows no other one. See `copy.rs` for what a disk does that replaces another.

use alloc::collections::BTreeMap;

use quorate_model::NodeId;

use super::Quorums;

/// Which disks have the registers, and how many of them form quorums.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Configuration {
    /// The number of the configuration, counted from 1.
    pub number: u64,
    /// The nodes that have the registers, each on one disk.
    pub storages: BTreeMap<NodeId, Disk>,
    /// How many of them a read and a write need.
    pub quorums: Quorums,
}

/// The disk of a storage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Disk {
    /// A number that no other disk of the node ever had. It is drawn when the disk's folder is created, and lost with the folder.
    pub name: u64,
    /// The configuration in which the disk was added. The disks of the first configuration had nothing to copy.
    pub since: u64,
}

impl Configuration {
    /// The same with other quorums.
    ///
    /// # Panics
    /// If these are no quorums for the number of storages.
    #[must_use]
    pub fn with_quorums(self, quorums: Quorums) -> Self {
        assert!(quorums.check(self.storages.len()).is_ok(), "{quorums:?} on {} storages", self.storages.len());
        Self { quorums, ..self }
    }

    /// The first configuration: these nodes, each with the number of its disk. Quorums are majorities.
    #[must_use]
    pub fn new(disks: impl IntoIterator<Item = (NodeId, u64)>) -> Self {
        let disks = disks.into_iter().map(|(node, name)| (node, Disk { name, since: 1 }));
        let storages: BTreeMap<_, _> = disks.collect();
        let quorums = Quorums::majorities(storages.len());
        Self { number: 1, storages, quorums }
    }

    /// The next configuration, in which the disk `name` of the node `by` replaces the disk of `node`. If both are the same node, it has
    /// lost its disk. `None` if `node` has no registers, or `by` has some already.
    #[must_use]
    pub fn replacing(&self, node: NodeId, by: NodeId, name: u64) -> Option<Self> {
        let mut next = Self { number: self.number + 1, ..self.clone() };
        next.storages.remove(&node)?;
        let disk = Disk { name, since: next.number };
        next.storages.insert(by, disk).is_none().then_some(next)
    }

    /// From how many others a disk must copy that replaces another one. Whichever read or write quorum the replaced storage belonged to,
    /// one of the others in it must be among them. If a quorum is a single storage, there are not enough others, and nothing can replace a
    /// disk.
    #[must_use]
    pub fn source_count(&self) -> usize {
        self.storages.len() + 1 - self.quorums.read().min(self.quorums.write())
    }
}
