//! The feature levels that the nodes of the cluster support, as each node says in its hello, and the level of the cluster.
//!
//! The leader of the `_system` log reads here which level all nodes support, before it raises the level of the cluster. See
//! [`quorate_model::level`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use quorate_model::{LEVEL_MAX, NodeId};

/// The feature levels of this node, of the other nodes and of the cluster. All hosts of a node share it.
#[derive(Debug)]
pub struct Levels {
    /// The highest level that this node's operator allows.
    agreed: u32,
    cluster: AtomicU32,
    others: Mutex<BTreeMap<NodeId, u32>>,
}

impl Default for Levels {
    fn default() -> Self {
        Self::agreed(LEVEL_MAX)
    }
}

impl Levels {
    /// For a node whose operator allows levels up to `level`.
    #[must_use]
    pub fn agreed(level: u32) -> Self {
        Self { agreed: level.min(LEVEL_MAX), cluster: AtomicU32::new(0), others: Mutex::default() }
    }

    /// The highest level that this node allows.
    #[must_use]
    pub fn own(&self) -> u32 {
        self.agreed
    }

    /// The cluster's level, as far as this node knows.
    #[must_use]
    pub fn cluster(&self) -> u32 {
        self.cluster.load(Ordering::Relaxed)
    }

    /// Records the cluster's level.
    pub fn set_cluster(&self, level: u32) {
        self.cluster.store(level, Ordering::Relaxed);
    }

    /// Records the highest level that another node allows.
    pub(super) fn note(&self, node: NodeId, agreed: u32) {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).insert(node, agreed);
    }

    /// Whether `node` has connected since this node started.
    #[must_use]
    pub fn knows(&self, node: NodeId) -> bool {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&node)
    }

    /// The highest level that this node and all of `others` allow; 0 as long as one of them has not connected.
    #[must_use]
    pub fn common(&self, others: impl IntoIterator<Item = NodeId>) -> u32 {
        let known = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        let levels = others.into_iter().map(|node| known.get(&node).copied().unwrap_or(0));
        levels.min().unwrap_or(LEVEL_MAX).min(self.agreed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_level_is_the_lowest_one_and_0_while_a_node_is_unknown() {
        let levels = Levels::default();
        assert_eq!(levels.common([]), LEVEL_MAX, "a node alone needs no agreement");
        levels.note(NodeId(2), LEVEL_MAX);
        assert_eq!(levels.common([NodeId(2)]), LEVEL_MAX);
        assert_eq!(levels.common([NodeId(2), NodeId(3)]), 0);
        levels.note(NodeId(3), 0);
        assert_eq!(
            levels.common([NodeId(2), NodeId(3)]),
            0,
            "its operator holds it back, or it runs an earlier release"
        );
        assert_eq!(Levels::agreed(0).common([NodeId(2)]), 0, "this node's operator holds it back");
    }
}
