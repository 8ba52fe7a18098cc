//! The two limits of a request that are settings of the cluster. Each request reads them, so they are kept apart from the decisions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_control::settings::{Key, Setting, Value, Values};
use quorate_kv::budget::VALUE_BYTES_MAX;
use quorate_node::config::Bounds;
use quorate_node::config::settings::in_force;
use quorate_node::keyspace::Directory;
use tokio::sync::watch;

/// What surrounds the largest request in a message.
const ENVELOPE_BYTES: usize = 512 << 10;

/// See the module. Clones share the values.
#[derive(Clone, Debug)]
pub struct RequestLimits(Arc<InForce>);

#[derive(Debug)]
struct InForce {
    bytes_max: AtomicUsize,
    txn_ops_max: AtomicUsize,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self::of(&Bounds::default())
    }
}

impl RequestLimits {
    /// The limits of a node that has not heard of the cluster's yet.
    #[must_use]
    pub fn of(bounds: &Bounds) -> Self {
        let (bytes_max, txn_ops_max) = (bounds.request_bytes_max() as usize, bounds.txn_ops_max() as usize);
        Self(Arc::new(InForce { bytes_max: bytes_max.into(), txn_ops_max: txn_ops_max.into() }))
    }

    /// The largest request of a client.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.0.bytes_max.load(Ordering::Relaxed)
    }

    /// The same for the writes of the node itself, like the records of workflows. They count on the default, even if clients get less.
    pub(crate) fn write_bytes_max(&self) -> usize {
        self.bytes_max().max(VALUE_BYTES_MAX)
    }

    /// The largest message that is accepted from a client.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.bytes_max() + ENVELOPE_BYTES
    }

    /// The most entries in each list of a transaction.
    #[must_use]
    pub fn txn_ops_max(&self) -> usize {
        self.0.txn_ops_max.load(Ordering::Relaxed)
    }

    /// How many times as long a value may be as the store's estimates of costs assume.
    pub(crate) fn value_factor(&self) -> usize {
        self.bytes_max().div_ceil(VALUE_BYTES_MAX)
    }

    /// Follows the cluster's settings on a node whose file names `own`, until the node stops.
    pub async fn follow(self, own: Values, mut directory: watch::Receiver<Directory>) {
        loop {
            let settings = Arc::clone(&directory.borrow_and_update().state.settings);
            let value = |setting| in_force(&settings, &Key::of_cluster(setting), &own);
            if let (Value::Bytes(bytes), Value::Count(ops)) = (value(Setting::RequestBytes), value(Setting::TxnOps)) {
                self.0.bytes_max.store(bytes as usize, Ordering::Relaxed);
                self.0.txn_ops_max.store(ops as usize, Ordering::Relaxed);
            }
            if directory.changed().await.is_err() {
                return;
            }
        }
    }
}
