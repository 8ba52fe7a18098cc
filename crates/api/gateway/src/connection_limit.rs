//! How many client connections the process may have, counted over all its gateway threads: at most the configured number, and at most as
//! many as leave enough files for the disk and for the other nodes. A node that cannot open a file for its next checkpoint ends, and all
//! its clients lose their connections.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_frontend::Limits;
use quorate_node::files;
use quorate_node::metrics::Metrics;

/// How many files are reserved for what the node opens next, but never more than a quarter of the files that the process may open.
const FILES_RESERVED: usize = 256;
/// A process that may open this many files is far from its limit while few of them are connections, so it need not count its files.
const FILES_AMPLE: usize = 1 << 16;
/// How often to count the open files that are not client connections.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// Limits the client connections of the process. All instances share the count in `metrics`.
#[derive(Clone)]
pub(super) struct ConnectionLimit {
    metrics: Arc<Metrics>,
    connections_max: usize,
    /// How many open files were not client connections at the last count, and when that was.
    other_files: Arc<Mutex<(usize, Option<Instant>)>>,
}

/// Why a client is turned away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitReached {
    /// The configured number of connections is open.
    #[error("all {0} places for connections are taken")]
    Connections(usize),
    /// The files that are left are reserved for the disk and the other nodes.
    #[error(
        "of the {0} files that the process may open, those left are for its disk: raise LimitNOFILE, or `ulimit -Hn`"
    )]
    Files(usize),
}

impl ConnectionLimit {
    pub fn new(metrics: Arc<Metrics>, limits: &Limits) -> Self {
        Self { metrics, connections_max: limits.connections_max, other_files: Arc::default() }
    }

    /// Counts one more connection.
    ///
    /// # Errors
    /// When a limit is reached. Two threads may both find that the last connection is taken, and refuse both clients.
    pub fn acquire(&self) -> Result<ConnectionPermit, LimitReached> {
        let metrics = Arc::clone(&self.metrics);
        metrics.connections.inc();
        let permit = ConnectionPermit { metrics };
        if self.open() > self.connections_max {
            return Err(LimitReached::Connections(self.connections_max));
        }
        if self.open() > self.files_max() { Err(LimitReached::Files(files::max())) } else { Ok(permit) }
    }

    /// Whether more than three quarters of the connections are open, so that idle ones should be closed.
    pub fn is_nearly_full(&self) -> bool {
        self.open() > self.connections_max.min(self.files_max()) / 4 * 3
    }

    fn open(&self) -> usize {
        usize::try_from(self.metrics.connections.get()).unwrap_or(0)
    }

    /// How many files client connections may use.
    fn files_max(&self) -> usize {
        let (open, max) = (self.open(), files::max());
        let reserved = FILES_RESERVED.min(max / 4);
        if max >= FILES_AMPLE && open < max / 4 {
            return max / 2;
        }
        let mut other_files = self.other_files.lock().unwrap_or_else(PoisonError::into_inner);
        if other_files.1.is_none_or(|counted| counted.elapsed() >= COUNT_EVERY) {
            // If the process cannot count its open files, none counts as free.
            *other_files = (files::open().map_or(max, |all| all.saturating_sub(open)), Some(Instant::now()));
        }
        max.saturating_sub(other_files.0 + reserved)
    }
}

/// Counts as one open connection until it is dropped.
pub(super) struct ConnectionPermit {
    metrics: Arc<Metrics>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.metrics.connections.dec();
    }
}
