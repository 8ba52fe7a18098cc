//! The settings of an adapter, which do not change while its loop runs. Those of the cluster count before them: see `settings`.

use std::time::Duration;

use quorate_model::NodeId;
use quorate_storage::Store;

use super::{OrderedBy, Schedule};
use crate::config::AutoCompaction;

/// The settings of an adapter.
pub struct AdapterOptions {
    /// This node.
    pub me: NodeId,
    /// The number of the keyspace.
    pub keyspace: u32,
    /// What orders the keyspace's log.
    pub ordered_by: OrderedBy,
    /// How much the log may grow before the store writes a checkpoint.
    pub checkpoint_growth_bytes: u64,
    /// How long the answers to commands with an operation id are remembered.
    pub operation_ids: Duration,
    /// How often members compare their stores; `None` turns this off.
    pub compare_every: Option<Duration>,
    /// When old versions are forgotten without a request.
    pub auto_compaction: AutoCompaction,
    /// Whether the leader of a log by consensus asks a majority for each read.
    pub read_rounds: bool,
    /// The shortest time that a member of a log by consensus waits for its leader.
    pub failover_min: Duration,
    /// The timers that earlier loops of the keyspace have left.
    pub schedule: Schedule,
    /// The store of the keyspace.
    pub store: Store,
}
