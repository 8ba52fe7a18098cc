//! The bounds of a node: how large things may become, and how long they may take.

use std::time::Duration;

use quorate_model::NodeId;
use quorate_timing::duration::in_milliseconds;
use serde::{Deserialize, Serialize};

/// The bounds of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Bounds {
    /// The size of the store from which on the node refuses writes, in bytes; 0 is no bound.
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    pub quota_bytes: u64,
    /// The size of the log, in bytes. Near it the node refuses writes until the log has freed itself.
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    pub log_bytes: u64,
    /// The growth of the log after which the store is checkpointed at the latest, in bytes. After a checkpoint the log can be cut.
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    pub checkpoint_bytes: u64,
    /// The memory for all keyspaces together, in bytes. By default it follows the machine or control group.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    pub memory_bytes: Option<u64>,
    /// The memory in which all stores together may cache what they have read, in bytes. By default a part of `memory_bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    pub cache_bytes: Option<u64>,
    /// How long a request may wait for its answer before its outcome is called unknown, in milliseconds.
    #[serde(deserialize_with = "in_milliseconds", alias = "patience_ms")]
    pub request_timeout_ms: u64,
    /// How often watchers that ask for progress hear the store's revision, in milliseconds.
    #[serde(deserialize_with = "in_milliseconds")]
    pub progress_ms: u64,
    /// How long the answer to a command with an operation id is remembered at least, in milliseconds.
    #[serde(deserialize_with = "in_milliseconds", alias = "operation_ids_ms")]
    pub idempotency_ttl_ms: u64,
    /// How often the members of a keyspace compare their data, in milliseconds; 0 is never.
    #[serde(deserialize_with = "in_milliseconds")]
    pub compare_ms: u64,
    /// For how long a member of a chain must be silent at least before it is removed, in milliseconds. It always has its lease's term.
    #[serde(deserialize_with = "in_milliseconds")]
    pub failover_min_ms: u64,
    /// Whether the leader of a log by consensus asks a majority before it answers reads, instead of relying on a lease, and so on clocks.
    pub read_rounds: bool,
    /// The number of threads that serve clients; 0 is half the cores, at least 1.
    pub gateway_threads: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            quota_bytes: 0,
            log_bytes: 1 << 30,
            checkpoint_bytes: 32 << 20,
            memory_bytes: None,
            cache_bytes: None,
            request_timeout_ms: 7_000,
            progress_ms: 600_000,
            idempotency_ttl_ms: 300_000,
            compare_ms: 3_600_000,
            failover_min_ms: 0,
            read_rounds: false,
            gateway_threads: 0,
        }
    }
}

impl Bounds {
    /// The part of the log that is closed to new requests, so that running ones can go on while the log frees itself.
    #[must_use]
    pub fn log_reserve_bytes(&self) -> u64 {
        self.log_bytes / 4
    }

    /// By how much the log of `node` grows between two checkpoints, in bytes: from [`Self::cut_growth_bytes`] to `checkpoint_bytes`. It
    /// differs between nodes, because the logs of a chain grow alike and each write waits for all members: clients notice checkpoints of
    /// all members at once, but not one after the other.
    #[must_use]
    pub fn checkpoint_growth_bytes(&self, node: NodeId) -> u64 {
        // The fractional parts of the multiples of the golden ratio never come close to each other.
        const GOLDEN_RATIO: u32 = 0x9E37_79B9;
        let share = u64::from(node.0.wrapping_mul(GOLDEN_RATIO) >> 16);
        self.cut_growth_bytes() + ((self.checkpoint_bytes / 4) >> 16) * share
    }

    /// The growth of the log from which on a checkpoint is worth a cut, in bytes. It is the least growth after which any node makes a
    /// checkpoint, so each node cuts its log right after its own checkpoint and has little to rewrite.
    #[must_use]
    pub fn cut_growth_bytes(&self) -> u64 {
        self.checkpoint_bytes / 4 * 3
    }

    /// How long a request may wait for its answer.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms)
    }

    /// How long the answers to commands with operation ids are remembered.
    #[must_use]
    pub fn idempotency_ttl(&self) -> Duration {
        Duration::from_millis(self.idempotency_ttl_ms)
    }

    /// For how long a member of a chain must be silent at least before it is removed.
    #[must_use]
    pub fn failover_min(&self) -> Duration {
        Duration::from_millis(self.failover_min_ms)
    }

    /// The number of threads that serve clients.
    #[must_use]
    pub fn gateway_thread_count(&self) -> usize {
        match self.gateway_threads {
            0 => std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1)),
            count => count,
        }
    }
}
