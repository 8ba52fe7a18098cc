//! Stamps: the order of writes, by which all replicas keep the same one of two.

use core::fmt;

use quorate_model::NodeId;
use quorate_model::time::HybridTime;

/// The order of writes: by hybrid time, then by node. The greater one wins. A node never uses a stamp twice, unless its disk was lost.
/// Then, of two values with the same stamp, the greater value wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The time, by the clock of the replica that received the write.
    pub time: HybridTime,
    /// The node of that replica.
    pub node: NodeId,
}

impl Stamp {
    /// The stamp before the first write.
    pub const NONE: Self = Self { time: HybridTime { wall_ms: 0, counter: 0 }, node: NodeId(0) };
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}/{}", self.time.wall_ms, self.time.counter, self.node.0)
    }
}
