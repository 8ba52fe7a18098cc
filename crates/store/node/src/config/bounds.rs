//! The bounds of a node: how large things may become, and how long they may take.

use std::time::Duration;

use quorate_model::NodeId;
use quorate_timing::duration::in_milliseconds;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The highest value of `txn_ops_max`.
pub const TXN_OPS_MAX: u32 = 10_240;
/// The highest value of `request_bytes_max`.
pub const REQUEST_BYTES_MAX: u64 = 16 << 20;

/// The bounds of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Bounds {
    /// Size of the store from which puts are refused; `0` is no bound. Default: 0.
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub quota_bytes: u64,
    /// The most conditions of a transaction, and operations of each branch; at most 10240. Flag: `--max-txn-ops`. Default: 128.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub txn_ops_max: Option<u32>,
    /// The largest request; at most 16 MiB. Flag: `--max-request-bytes`. Default: 1572864 (1.5 MiB).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub request_bytes_max: Option<u64>,
    /// How many calls and streams one HTTP/2 connection may have open. Default: 1048576.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams_max: Option<std::num::NonZeroU32>,
    /// Size of the log near which writes are refused until it has been cut. Default: 1073741824 (1 GiB).
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub log_bytes: u64,
    /// Growth of the log after which the store is written to disk at the latest; at most three eighths of `log_bytes`; a quarter of it for
    /// the keyspaces of workflows. The log is cut then. Default: 33554432 (32 MiB).
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub checkpoint_bytes: u64,
    /// The [budget](../operate/sizing.md#memory) of all keyspaces together; at least 16 MiB. Default: a sixteenth of the node's memory, from 64
    /// to 512 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub memory_bytes: Option<u64>,
    /// Memory for what was read from all stores; 0 turns the cache off. Default: an eighth of `memory_bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "quorate_timing::size::in_bytes")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub cache_bytes: Option<u64>,
    /// After this a request's outcome is called unknown. Default: 7000.
    #[serde(deserialize_with = "in_milliseconds", alias = "patience_ms")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub request_timeout_ms: u64,
    /// How often watchers that asked for it hear of the present revision. Default: 600000 (10 minutes).
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub progress_ms: u64,
    /// The least time for which the answer to a write with an [operation id](../store/clients.md#safe-retries) is remembered. Default: 300000
    /// (5 minutes).
    #[serde(deserialize_with = "in_milliseconds", alias = "operation_ids_ms")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub idempotency_ttl_ms: u64,
    /// How often the members of a keyspace [compare](../operate/recovery.md#members-that-hold-different-data) what they hold; `0` is never.
    /// Default: 3600000 (1 hour).
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub compare_ms: u64,
    /// The least time for which a member of a chain must be [silent](../internals/failure-detection.md) before it is removed; 2000 at most.
    /// Raise it if your machines pause now and then: fewer members are removed by mistake, and writes wait longer after a crash. Default: 0
    /// (the lease, 150 ms).
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub failover_min_ms: u64,
    /// Leaders of `consensus` keyspaces ask a majority for each read, and do not rely on clocks. Default: false.
    pub read_rounds: bool,
    /// Threads that serve clients; `0` is half the cores; at most 1024. Default: 0.
    pub gateway_threads: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            quota_bytes: 0,
            txn_ops_max: None,
            request_bytes_max: None,
            streams_max: None,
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
    /// The most entries in each list of a transaction.
    #[must_use]
    pub fn txn_ops_max(&self) -> u32 {
        self.txn_ops_max.unwrap_or(quorate_kv::check::OPS_MAX as u32)
    }

    /// The largest request.
    #[must_use]
    pub fn request_bytes_max(&self) -> u64 {
        self.request_bytes_max.unwrap_or(quorate_kv::budget::VALUE_BYTES_MAX as u64)
    }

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
