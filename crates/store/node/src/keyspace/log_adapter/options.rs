//! The settings of an adapter, which do not change while its loop runs. Those of the cluster count before them: see `settings`.

use quorate_model::NodeId;
use quorate_storage::Store;

use super::{OrderedBy, Schedule};
use crate::config::{AutoCompaction, Bounds};
use crate::memory::MemoryShare;

/// The settings of an adapter.
pub struct AdapterOptions {
    /// This node.
    pub me: NodeId,
    /// The number of the keyspace.
    pub keyspace: u32,
    /// Its name, for the node's log.
    pub name: String,
    /// What orders the keyspace's log.
    pub ordered_by: OrderedBy,
    /// What this node's file says.
    pub bounds: Bounds,
    /// When old versions are forgotten without a request.
    pub auto_compaction: AutoCompaction,
    /// The timers that earlier loops of the keyspace have left.
    pub schedule: Schedule,
    /// The store of the keyspace.
    pub store: Store,
    /// Its share of the node's memory.
    pub memory: MemoryShare,
}
