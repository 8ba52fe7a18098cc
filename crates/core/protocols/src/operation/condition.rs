//! The condition of a node: what its host knows, and its processes cannot see for themselves.

use quorate_model::wire_struct;

use crate::mesh::Reach;

/// See the module. The default is a healthy node. Only liveness depends on it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Condition {
    /// The node was told to stop, and works on until others have taken its places.
    pub is_stopping: bool,
    /// Its disk has no room. A log that only waits for its next checkpoint does not count.
    pub is_disk_full: bool,
    /// How it reaches the other nodes.
    pub reach: Reach,
}

wire_struct!(Condition { is_stopping, is_disk_full, reach });
