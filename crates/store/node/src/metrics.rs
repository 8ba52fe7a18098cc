//! The node's metrics, and the page on which Prometheus reads them. The names are those that etcd's dashboards and
//! alerts use.
//!
//! Other parts of the node, such as the links and the chain, add their own metrics through [`Metrics::also`].

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_etcd_messages::rpc::{Kind, Rpc};
use quorate_etcd_messages::series;
use quorate_metrics::{Counter, Gauge, Histogram, Page};

use crate::figures::Figures;
use crate::files;
use crate::keyspace::{LoopMetrics, Status, View};

/// The names of gRPC's codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// From so long on, etcd counts a write and a read as slow.
const SLOW_WRITE: Duration = Duration::from_millis(100);
const SLOW_READ: Duration = Duration::from_millis(500);

/// This node as a member of etcd.
#[derive(Clone, Copy, Debug)]
pub struct AsMember<'a> {
    /// Its id.
    pub id: u64,
    /// The version that clients are told.
    pub version: &'a str,
    /// Whether etcd's list calls it a learner.
    pub is_learner: bool,
    /// The quota of the default keyspace; 0 is none.
    pub quota_bytes: u64,
}

#[derive(Debug, Default)]
struct Calls {
    started: Counter,
    handled: [Counter; CODES.len()],
    time: Histogram,
}

type Source = Box<dyn Fn(&mut Page) + Send + Sync>;

/// The metrics of a node, which all of its gateways share.
pub struct Metrics {
    calls: Vec<Calls>,
    /// Bytes received from clients.
    pub received_bytes: Counter,
    /// Bytes sent to clients.
    pub sent_bytes: Counter,
    /// Open connections.
    pub connections: Gauge,
    /// Connections that were closed because too many were open.
    pub turned_away: Counter,
    /// Calls in progress.
    pub calls_in_flight: Gauge,
    /// Watchers.
    pub watchers: Gauge,
    /// Watchers that are behind.
    pub slow_watchers: Gauge,
    /// Watch streams.
    pub watch_streams: Gauge,
    /// Requests for `/health` that found the node healthy.
    pub health_successes: Counter,
    /// Those that did not.
    pub health_failures: Counter,
    /// Branches of transactions that need a person.
    pub branches_in_doubt: AtomicUsize,
    /// The main figures of the last minutes.
    pub figures: Figures,
    /// What the loop of the default keyspace publishes.
    pub(crate) first_loop: LoopMetrics,
    pub(crate) read_time: Histogram,
    pub(crate) write_time: Histogram,
    slow_reads: Counter,
    slow_writes: Counter,
    has_leader: AtomicBool,
    head: AtomicU64,
    leader_changes: Counter,
    log_index: AtomicU64,
    applied_index: AtomicU64,
    pub(crate) failed: Counter,
    /// When the process started, by the wall clock, in milliseconds since 1970.
    pub started_at_ms: u64,
    others: Mutex<Vec<Source>>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            calls: Rpc::ALL.iter().map(|_| Calls::default()).collect(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            connections: Gauge::default(),
            turned_away: Counter::default(),
            calls_in_flight: Gauge::default(),
            watchers: Gauge::default(),
            slow_watchers: Gauge::default(),
            watch_streams: Gauge::default(),
            health_successes: Counter::default(),
            health_failures: Counter::default(),
            branches_in_doubt: AtomicUsize::new(0),
            figures: Figures::default(),
            first_loop: LoopMetrics::default(),
            read_time: Histogram::default(),
            write_time: Histogram::default(),
            slow_reads: Counter::default(),
            slow_writes: Counter::default(),
            has_leader: AtomicBool::new(false),
            head: AtomicU64::new(0),
            leader_changes: Counter::default(),
            log_index: AtomicU64::new(0),
            applied_index: AtomicU64::new(0),
            failed: Counter::default(),
            started_at_ms: quorate_runtime::clock::wall_ms(),
            others: Mutex::new(Vec::new()),
        }
    }
}

impl Metrics {
    /// Adds a function that puts further metrics on the page, each time the page is requested.
    pub fn also(&self, source: impl Fn(&mut Page) + Send + Sync + 'static) {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(source));
    }

    /// Counts a call that began.
    pub fn started(&self, rpc: Rpc) {
        self.calls[rpc as usize].started.inc();
    }

    /// Counts a call that ended with `code`.
    pub fn handled(&self, rpc: Rpc, code: tonic::Code) {
        self.calls[rpc as usize].handled[code as usize].inc();
        if code == tonic::Code::Unavailable || code == tonic::Code::ResourceExhausted {
            self.failed.inc();
        }
    }

    /// Counts the time of a call. Each transaction counts as a write.
    pub fn took(&self, rpc: Rpc, time: Duration) {
        self.calls[rpc as usize].time.observe(time);
        let (times, slow, slow_from) = match rpc {
            Rpc::Range => (&self.read_time, &self.slow_reads, SLOW_READ),
            Rpc::Put | Rpc::DeleteRange | Rpc::Txn => (&self.write_time, &self.slow_writes, SLOW_WRITE),
            _ => return,
        };
        times.observe(time);
        if time >= slow_from {
            slow.inc();
        }
    }

    pub(crate) fn succeeded(&self, rpc: Rpc) -> u64 {
        self.calls[rpc as usize].handled[tonic::Code::Ok as usize].get()
    }

    /// Records the status of the first loop, whether it has a leader, and how often the leader has changed since the last call.
    pub fn loop_status(&self, status: &Status, leads: bool, changes: u64) {
        self.has_leader.store(leads, Ordering::Relaxed);
        self.head.store(status.head, Ordering::Relaxed);
        self.log_index.store(status.log_index, Ordering::Relaxed);
        self.applied_index.store(status.applied_index, Ordering::Relaxed);
        self.leader_changes.inc_by(changes);
    }

    /// Records that this node reaches no leader.
    pub fn lost_leader(&self) {
        self.has_leader.store(false, Ordering::Relaxed);
    }

    /// The present values. Without a view, the page lacks the store's metrics.
    #[must_use]
    pub fn page(&self, view: Option<&View>, member: AsMember<'_>) -> Page {
        let mut page = Page::default();
        self.put_log(&mut page);
        self.first_loop.put_metrics(&mut page);
        self.put_gateway(&mut page);
        self.put_calls(&mut page);
        self.put_troubles(&mut page);
        self.put_process(&mut page);
        self.put_member(member, &mut page);
        if let Some(view) = view {
            put_store(view, &mut page);
        }
        for source in self.others.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            source(&mut page);
        }
        page
    }

    /// How many calls have started so far, by service and method.
    pub fn totals(&self) -> serde_json::Value {
        let total = |rpc: &Rpc| {
            let (service, method) = rpc.names();
            (format!("{service}/{method}"), self.calls[*rpc as usize].started.get().into())
        };
        serde_json::Value::Object(Rpc::ALL.iter().map(total).collect())
    }

    fn put_log(&self, page: &mut Page) {
        page.gauge("etcd_server_has_leader", "Whether somebody orders writes.", &self.has_leader);
        page.counter("etcd_server_leader_changes_seen_total", "How often the head was another.", &self.leader_changes);
        let last = self.log_index.load(Ordering::Relaxed);
        let applied = self.applied_index.load(Ordering::Relaxed);
        page.gauge("etcd_server_proposals_committed_total", "The last index of the log.", last);
        page.gauge("etcd_server_proposals_applied_total", "The last index that is applied.", applied);
        let pending = last.saturating_sub(applied);
        page.gauge("etcd_server_proposals_pending", "What is in the log and not applied.", pending);
        page.counter("etcd_server_proposals_failed_total", "Calls that got no answer.", &self.failed);
        let help = "Branches of transactions that need a person.";
        page.gauge("quorate_commit_branches_in_doubt", help, self.branches_in_doubt.load(Ordering::Relaxed));
    }

    fn put_gateway(&self, page: &mut Page) {
        page.counter("etcd_network_client_grpc_received_bytes_total", "Bytes from clients.", &self.received_bytes);
        page.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes to clients.", &self.sent_bytes);
        page.gauge("quorate_gateway_connections", "Open connections of clients.", &self.connections);
        let help = "Clients that found no place for their connection.";
        page.counter("quorate_gateway_turned_away_total", help, &self.turned_away);
        page.gauge("quorate_gateway_calls_in_flight", "Calls being served.", &self.calls_in_flight);
        page.gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", &self.watchers);
        page.gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind.", &self.slow_watchers);
        page.gauge("etcd_debugging_mvcc_watch_stream_total", "Streams of watches.", &self.watch_streams);
    }

    fn put_calls(&self, page: &mut Page) {
        for (kind, time) in [("read", &self.read_time), ("write", &self.write_time)] {
            page.labelled(&[("kind", kind)], |page| {
                let help = "How long a `read` or a `write` of keys took in this node, refused ones included. Each transaction is a write.";
                page.histogram("quorate_gateway_request_duration_seconds", help, time.distribution());
            });
        }
        let succeeded = |rpc: Rpc| self.succeeded(rpc);
        page.counter("etcd_mvcc_put_total", "Puts through this node.", succeeded(Rpc::Put));
        page.counter("etcd_mvcc_delete_total", "Deletes through this node.", succeeded(Rpc::DeleteRange));
        page.counter("etcd_mvcc_range_total", "Ranges through this node.", succeeded(Rpc::Range));
        page.counter("etcd_mvcc_txn_total", "Transactions through this node.", succeeded(Rpc::Txn));
        page.counter("etcd_debugging_lease_granted_total", "Leases granted here.", succeeded(Rpc::LeaseGrant));
        page.counter("etcd_debugging_lease_revoked_total", "Leases revoked here.", succeeded(Rpc::LeaseRevoke));
        for (name, is_stream) in [("unary", false), ("stream", true)] {
            let calls = Rpc::ALL.iter().filter(|rpc| (rpc.kind() == Kind::Stream) == is_stream);
            let count: u64 = calls.map(|rpc| self.calls[*rpc as usize].started.get()).sum();
            page.labelled(&[("type", name)], |page| {
                page.counter("etcd_server_client_requests_total", "Calls that began: `unary` or `stream`.", count);
            });
        }
        for rpc in Rpc::ALL {
            let Calls { started, handled, time } = &self.calls[*rpc as usize];
            let (service, method) = rpc.names();
            let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", type_of(*rpc))];
            page.labelled(&labels, |page| page.counter("grpc_server_started_total", "Calls that began.", started));
            if rpc.kind() == Kind::Unary && started.get() > 0 {
                page.labelled(&labels, |page| {
                    page.histogram(
                        "grpc_server_handling_seconds",
                        "How long calls took that neither wait nor stream.",
                        time.distribution(),
                    );
                });
            }
            let codes = CODES.into_iter().zip(handled);
            for (code, count) in codes.filter(|(code, count)| *code == "OK" || count.get() > 0) {
                page.labelled(&[&[("grpc_code", code)], &labels[..]].concat(), |page| {
                    page.counter("grpc_server_handled_total", "Calls that ended, by their code.", count);
                });
            }
        }
    }

    fn put_troubles(&self, page: &mut Page) {
        page.counter("etcd_server_slow_apply_total", "Writes that took 100 ms or more.", &self.slow_writes);
        page.counter("etcd_server_slow_read_indexes_total", "Reads that took 500 ms or more.", &self.slow_reads);
        let failed = &self.calls[Rpc::Range as usize].handled[tonic::Code::Unavailable as usize];
        page.counter("etcd_server_read_indexes_failed_total", "Reads that reached no leader in time.", failed);
        page.counter("etcd_server_health_success", "Requests for `/health` that succeeded.", &self.health_successes);
        page.counter("etcd_server_health_failures", "Requests for `/health` that failed.", &self.health_failures);
    }

    fn put_member(&self, AsMember { id, version, is_learner, quota_bytes }: AsMember<'_>, page: &mut Page) {
        let is_leader = self.has_leader.load(Ordering::Relaxed) && self.head.load(Ordering::Relaxed) == id;
        page.gauge("etcd_server_is_leader", "Whether this node orders the writes of the default keyspace.", is_leader);
        page.gauge("etcd_server_is_learner", "Whether this node is a learner or a spare.", is_learner);
        // etcd always has a quota, and its alerts compare the size of the store with it: with 0 they would always fire.
        if quota_bytes > 0 {
            page.gauge("etcd_server_quota_backend_bytes", "`quota_bytes`; only if it is set.", quota_bytes);
        }
        page.labelled(&[("server_id", &format!("{id:x}"))], |page| page.gauge("etcd_server_id", "This member.", true));
        page.labelled(&[("server_version", version)], |page| {
            page.gauge("etcd_server_version", "The version that clients are told.", true)
        });
        page.labelled(&[("cluster_version", series(version))], |page| {
            page.gauge("etcd_cluster_version", "The version of the cluster's protocol.", true)
        });
    }

    fn put_process(&self, page: &mut Page) {
        page.gauge("process_start_time_seconds", "When the process started.", self.started_at_ms as f64 / 1000.0);
        if let Some(bytes) = resident_bytes() {
            page.gauge("process_resident_memory_bytes", "Memory of the process that is in RAM.", bytes);
        }
        if let Some(bytes) = memory_bytes("VmSize:") {
            page.gauge("process_virtual_memory_bytes", "Memory that the process has mapped.", bytes);
        }
        if let Some(time) = cpu_time() {
            page.counter("process_cpu_seconds_total", "CPU time of the process.", time);
        }
        if let Some(open) = files::open() {
            page.gauge("process_open_fds", "Open files.", open);
            page.gauge("os_fd_used", "Open files, as etcd calls them.", open);
        }
        page.gauge("process_max_fds", "How many files may be open.", files::max());
        page.gauge("os_fd_limit", "How many files may be open, as etcd calls it.", files::max());
    }
}

/// The memory of this process that is in RAM.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    memory_bytes("VmRSS:")
}

fn memory_bytes(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let rest = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

/// The CPU time of this process.
pub(crate) fn cpu_time() -> Option<Duration> {
    // The process name in parentheses is the 2nd field. User and system time are the 12th and 13th field after it,
    // in hundredths of a second.
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    let ticks: Option<u64> = rest.split_whitespace().skip(11).take(2).map(|field| field.parse::<u64>().ok()).sum();
    ticks.map(|ticks| Duration::from_millis(ticks * 10))
}

fn put_store(view: &View, page: &mut Page) {
    let bytes = view.bytes_in_use();
    page.gauge("etcd_mvcc_db_total_size_in_bytes", "The size of the store.", bytes);
    page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The size of the store.", bytes);
    page.gauge("etcd_debugging_mvcc_db_total_size_in_bytes", "The size of the store.", bytes);
    page.gauge("etcd_debugging_mvcc_keys_total", "How many keys there are.", view.keys());
    page.gauge("etcd_debugging_mvcc_current_revision", "The revision.", view.revision().0);
    page.gauge("etcd_debugging_mvcc_compact_revision", "The compacted revision.", view.compacted().0);
    page.gauge("quorate_leases", "How many leases there are.", view.lease_count());
}

fn type_of(rpc: Rpc) -> &'static str {
    match rpc.kind() {
        Kind::Stream if rpc.takes_many() => "bidi_stream",
        Kind::Stream => "server_stream",
        Kind::Unary | Kind::Wait => "unary",
    }
}
