//! The invariants that a node checks after each step, also in release builds.
//!
//! They relate only the node's own fields, so no message of a peer can break them. A broken one is our own bug, and stops the process
//! before the messages of that step leave. Mutants skip the checks, so that tests must refute them by their effects.

use quorate_model::Machine;

use super::Node;

/// The positions that a step must not lower.
#[derive(Clone, Copy)]
pub(super) struct Watermarks {
    prefix_len: u64,
    committed: u64,
    last: u64,
    is_unconfirmed: bool,
}

impl Watermarks {
    /// Whether the node has appended entries or a configuration since `before`.
    pub fn has_grown_since(self, before: Self) -> bool {
        self.prefix_len > before.prefix_len || self.last > before.last
    }
}

impl<M: Machine> Node<M> {
    pub(super) fn watermarks(&self) -> Watermarks {
        let (prefix_len, is_unconfirmed) = (self.configuration.prefix_len(), self.marks.is_unconfirmed);
        Watermarks { prefix_len, committed: self.committed, last: self.log.last(), is_unconfirmed }
    }

    pub(super) fn assert_invariants(&self, before: Watermarks) {
        if self.mutant.is_some() {
            return;
        }
        let Watermarks { prefix_len, committed, last, .. } = self.watermarks();
        let (base, applied) = (self.log.base(), self.applied);
        assert!(base <= applied, "the log forgot entries up to {base}, but only {applied} are applied");
        assert!(applied <= committed, "entry {applied} is applied, but only {committed} are committed");
        assert!(committed <= last, "entry {committed} is committed, but the log ends at {last}");
        assert!(prefix_len >= before.prefix_len, "the configuration fell from {} to {prefix_len}", before.prefix_len);
        assert!(!self.read_lease.is_held_after_retiring(), "the node holds a read lease that it has given up");

        // A node may drop entries when a join begins or is given up, and when the tail does not confirm its mark.
        let moved_outside = prefix_len > before.prefix_len && !self.configuration.is_member(self.me);
        if !moved_outside && !before.is_unconfirmed {
            assert!(committed >= before.committed, "the commit index fell from {} to {committed}", before.committed);
            assert!(last >= before.last, "the end of the log fell from {} to {last}", before.last);
        }
    }
}
