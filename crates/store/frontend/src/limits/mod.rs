//! What bounds the work and the memory of a gateway.
//!
//! | file | what |
//! |------|------|
//! | `memory` | a limit on the memory that answers take |
//! | `long_work` | other threads for long reads and long messages |
//! | `answers` | streams whose producer waits for a slow client |
//! | `http2` | limits of connections, on the ports for clients and for nodes |
//! | `read_times` | how much longer to wait where round trips or syncs are slow |
//! | `requests` | the size of a request and of a transaction, which the cluster can change |

mod answers;
pub mod http2;
mod long_work;
mod memory;
mod read_times;
mod requests;

use std::time::Duration;

pub use answers::{AnswerSender, Answers};
pub(crate) use long_work::offload_cold;
pub use long_work::{offload, offload_message};
pub use memory::MemoryPermit;
pub(crate) use memory::{LONG, SHORT, WATCHES_BYTES};
pub(crate) use read_times::ReadTimes;
pub use requests::RequestLimits;

/// The limits of a gateway. The defaults are etcd's.
#[derive(Clone, Debug)]
pub struct Limits {
    /// How large a request may be.
    pub requests: RequestLimits,
    /// How many calls and streams one connection may have open.
    pub streams_max: u32,
    /// Whether a linearizable read waits only for writes to the keys that it reads. This is faster, but the revision in
    /// the answer's header may then be older than an acknowledged write to another key, which etcd promises not to
    /// happen.
    pub reads_by_key: bool,
    /// The shortest term of a lease, in seconds. A shorter requested term is raised to this.
    pub lease_ttl_min_s: i64,
    /// How many calls may run at once. Further calls are refused. Watches, keep-alives and waits for locks do not
    /// count.
    pub calls_max: usize,
    /// How many connections may be open at once. Further connections are closed.
    pub connections_max: usize,
    /// The folder in which snapshots are assembled.
    pub staging: std::path::PathBuf,
    /// How often a watcher that asked for progress notices gets one.
    pub progress_interval: Duration,
    /// The store size from which writes are refused; 0 is no limit. This value is only reported to clients: the store
    /// itself refuses the writes.
    pub quota_bytes: u64,
    /// The size of the disk, which clients are told in place of a quota of 0.
    pub disk_bytes: u64,
    /// Other web origins whose pages may use the API (CORS), like `https://ui.example`; `*` allows any.
    pub sites: Vec<String>,
    /// The host names that a request without TLS may have in `Host`; `*` allows any.
    pub hosts: Vec<String>,
    /// Whether `hosts` binds all clients, and not only browsers.
    pub checks_host_of_programs: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests: RequestLimits::default(),
            streams_max: http2::STREAMS_MAX,
            reads_by_key: false,
            lease_ttl_min_s: 2,
            calls_max: 20_000,
            connections_max: 10_000,
            staging: std::env::temp_dir(),
            progress_interval: Duration::from_secs(600),
            quota_bytes: 0,
            disk_bytes: 0,
            sites: Vec::new(),
            hosts: Vec::new(),
            checks_host_of_programs: true,
        }
    }
}
