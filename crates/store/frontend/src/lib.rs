//! The frontend serves one request from any API, in the store's own types. The APIs (`etcd`, `http`) translate to and
//! from these types.
//!
//! ```text
//! etcd, http -> frontend -> the keyspace's event loop on this node
//!                        -> the frontend of another node, if that node has the keyspace
//! ```
//!
//! | file | what |
//! |------|------|
//! | `request`, `error` | all requests and replies, and all reasons to refuse a request |
//! | `auth` | who sends a request, and whether that user may |
//! | `capabilities` | which keyspace has the keys of a request, and what that kind of keyspace supports; `registers` support less |
//! | `kv`, `reads`, `streamed_range` | writes; reads from a view of the store; answers that are too large for memory and are streamed |
//! | `leases`, `queue`, `locks`, `elections` | leases, and the queue that both locks and elections are built on |
//! | `watch` | streams that report every change of the watched keys |
//! | `shards`, `resharder` | requests for many keys of a hashed keyspace; moving keys between its shards |
//! | `two_phase_commit` | transactions over several keyspaces |
//! | `forward` | forwarding a request to another node |
//! | `internal` | keyspaces of the cluster's own systems |
//! | `http2` | limits of connections, on the ports for clients and for nodes |
//! | `compare_and_set` | writes with conditions, as `/v1` and the command line offer them |
//! | `snapshot` | a snapshot of all keyspaces, and scheduled backups |
//! | `alarms` | the alarms of all keyspaces, as one list |
//! | `leader_status` | whether there is a leader |
//! | `read_times` | how much longer to wait where round trips or syncs are slow |
//! | `term` | etcd's term, which does not go back from one node to the next |
//! | `memory` | a limit on the memory that answers take |
//! | `long_work` | other threads for long reads and long messages |
//!
//! Each gateway thread has one [`Frontend`]. Clones of a frontend share everything except the keyspace that they
//! address.

mod alarms;
mod answers;
pub mod auth;
mod capabilities;
pub mod compare_and_set;
mod connection;
mod elections;
mod error;
pub mod forward;
pub mod http2;
mod internal;
mod kv;
mod leader_status;
mod leases;
mod locks;
mod long_work;
mod memory;
mod queue;
mod read_times;
mod reads;
mod registers;
mod request;
mod resharder;
mod shards;
pub mod snapshot;
mod streamed_range;
mod term;
pub mod two_phase_commit;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_control::swami::{self, Answer, Replication};
use quorate_kv::Revision;
use quorate_model::NodeId;
use quorate_protocols::paxos::log::{Outcome, Request as LogRequest};

pub use answers::{AnswerSender, Answers};
use capabilities::gossip_name;
pub use connection::Connection;
pub use elections::{LeaderEvent, Observed};
pub use error::Error;
use forward::Peers;
pub use internal::{Internal, InternalRequest};
use leader_status::LeaderStatus;
pub use leader_status::{LeaderRequired, Leaderless};
pub use leases::{TERM_MS_MIN, TimeToLive};
pub use long_work::{offload, offload_message};
pub use memory::MemoryPermit;
use quorate_node::keyspace::{Cluster as Decided, Keyspace, Refusal};
use quorate_node::membership::Membership;
use quorate_node::metrics::Metrics;
use quorate_node::mounts::{Mount, Mounts};
pub use reads::are_slow_to_encode;
pub use request::{
    Call, LockRequest, RangeReply, RangeRequest, Reply, Request, ReshardRequest, Shard, TxnReply, WholeRange, spans_of,
};
pub use resharder::{BYTES_MAX as RESHARD_BYTES_MAX, run as move_keys};
pub use streamed_range::{Pages, StreamedRange, after, message_bytes, piece};
pub use watch::{Events, Hub, Listener, WatchAnswer, WatchEnd, WatchRequest, WatchSpec, WatchStream};

/// The cluster as this node's configuration file describes it, and which of its members this node is.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// Whether gossip messages are encrypted with a secret key.
    pub keyed: bool,
    /// The id that etcd's API reports for the cluster.
    pub id: u64,
    /// This node's id as a member.
    pub member_id: u64,
    /// All members, including this node.
    pub members: Vec<Member>,
}

impl Cluster {
    /// This node's id.
    #[must_use]
    pub fn me(&self) -> NodeId {
        NodeId(u32::try_from(self.member_id).unwrap_or_default())
    }
}

/// A node.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The URLs at which other nodes reach it.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach it.
    pub client_urls: Vec<String>,
}

/// The limits of a gateway. The defaults are etcd's.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The largest request that may enter the log.
    pub request_bytes_max: usize,
    /// Whether a linearizable read waits only for writes to the keys that it reads. This is faster, but the revision in
    /// the answer's header may then be older than an acknowledged write to another key, which etcd promises not to
    /// happen.
    pub reads_by_key: bool,
    /// The most entries in each list of a transaction.
    pub txn_ops_max: usize,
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
            request_bytes_max: 3 << 19, // 1.5 MiB
            reads_by_key: false,
            txn_ops_max: 128,
            lease_ttl_min_s: 2,
            calls_max: 20_000,
            connections_max: 10_000,
            staging: std::env::temp_dir(),
            progress_interval: Duration::from_secs(600),
            quota_bytes: 0,
            sites: Vec::new(),
            hosts: Vec::new(),
            checks_host_of_programs: true,
        }
    }
}

impl Limits {
    /// The largest message that is accepted from the network: the largest request and what surrounds it.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + (512 << 10)
    }
}

/// The watch hubs by keyspace number, each with the event loop that it listens to.
type Hubs = BTreeMap<u32, (Keyspace, Arc<Hub>)>;

/// Serves requests to one keyspace, and finds the right keyspace for every request; see the module.
#[derive(Clone)]
pub struct Frontend {
    shared: Arc<Shared>,
    /// The keyspace that this frontend addresses: the default one, or one that `Frontend::for_mount` selected.
    pub keyspace: Keyspace,
    /// The number of that keyspace; the default one has 0.
    number: u32,
    /// The keyspace's name if its replicas gossip, nothing otherwise.
    gossip_name: Option<String>,
    /// The hub that serves this keyspace's watchers.
    hub: Arc<Hub>,
}

/// What all clones of a frontend share.
pub struct Shared {
    /// The default keyspace, which holds all leases.
    pub leases: Keyspace,
    /// All keyspaces except the default one.
    pub mounts: Mounts,
    /// The configured cluster, and this node's place in it.
    pub cluster: Cluster,
    /// The limits.
    pub limits: Limits,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Which nodes are alive, as gossip reports it. Nothing if this node does not gossip.
    pub membership: Option<Membership>,
    /// Users and their permissions.
    pub auth: Arc<auth::Auth>,
    /// The hubs of all keyspaces except the default one.
    hubs: Mutex<Hubs>,
    /// Connections to the frontends of other nodes.
    peers: Peers,
    leader_status: LeaderStatus,
    /// Held while this gateway announces a term.
    announcing: Arc<tokio::sync::Mutex<()>>,
}

impl Deref for Frontend {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl fmt::Debug for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frontend").field("cluster", &self.cluster).field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl Frontend {
    /// The frontend of one gateway thread. All frontends of a process share `metrics`.
    #[must_use]
    pub fn new(keyspace: Keyspace, cluster: Cluster, limits: Limits, metrics: Arc<Metrics>) -> Self {
        let hub = Arc::new(Hub::new(keyspace.clone(), false, metrics.clone()));
        let shared = Shared {
            leases: keyspace.clone(),
            mounts: Mounts::default(),
            cluster,
            limits,
            metrics,
            membership: None,
            auth: Arc::default(),
            hubs: Mutex::default(),
            peers: Peers::default(),
            leader_status: LeaderStatus::default(),
            announcing: Arc::default(),
        };
        Self { shared: Arc::new(shared), keyspace, number: 0, gossip_name: None, hub }
    }

    fn with(mut self, change: impl FnOnce(&mut Shared)) -> Self {
        change(Arc::get_mut(&mut self.shared).expect("it has no clones while it is put together"));
        self
    }

    /// Adds the keyspaces besides the default one.
    #[must_use]
    pub fn with_mounts(self, mounts: Mounts) -> Self {
        self.with(|shared| shared.mounts = mounts)
    }

    /// Adds what gossip knows about which nodes are alive.
    #[must_use]
    pub fn with_membership(self, membership: Membership) -> Self {
        self.with(|shared| shared.membership = Some(membership))
    }

    /// Adds the users of the cluster. One gateway of the node must run [`Frontend::follow_users`].
    #[must_use]
    pub fn with_auth(self, auth: Arc<auth::Auth>) -> Self {
        self.with(|shared| shared.auth = auth)
    }

    /// Adds connections to other nodes, so that requests can be forwarded.
    #[must_use]
    pub fn with_peers(self, peers: Peers) -> Self {
        self.with(|shared| shared.peers = peers)
    }

    /// The frontend that addresses the keyspace of `mount`.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the keyspace does not run on this node. If it only sleeps here, this call wakes it.
    pub fn for_mount(&self, mount: &Mount) -> Result<Self, Error> {
        let Some(keyspace) = mount.keyspace().cloned() else {
            self.mounts.wake(mount.number);
            return Err(Error::NoLeader);
        };
        let mut hubs = self.hubs.lock().unwrap_or_else(PoisonError::into_inner);
        let hub = match hubs.get(&mount.number) {
            Some((known, hub)) if known.is(&keyspace) => Arc::clone(hub),
            _ => {
                let hub = Arc::new(Hub::new(keyspace.clone(), gossip_name(mount).is_some(), Arc::clone(&self.metrics)));
                let pump = Arc::clone(&hub);
                tokio::spawn(async move { pump.pump().await }); // ends when the keyspace's event loop ends
                hubs.insert(mount.number, (keyspace.clone(), Arc::clone(&hub)));
                hub
            }
        };
        drop(hubs);
        Ok(Self {
            shared: Arc::clone(&self.shared),
            keyspace,
            number: mount.number,
            gossip_name: gossip_name(mount),
            hub,
        })
    }

    /// Runs the background tasks of a frontend: reports changes to watchers, checks whether there is a leader, and
    /// follows which keyspaces run on this node.
    pub async fn run(&self) {
        tokio::join!(self.follow_leader(), self.hub.pump(), self.follow_mounts());
    }

    /// Whenever the keyspaces on this node change, ends or moves the watches of keyspaces that stopped running here,
    /// and ends the watches of keys that are in another keyspace now.
    async fn follow_mounts(&self) {
        let mut changes = self.mounts.changes();
        while changes.changed().await.is_ok() {
            let mounts = changes.borrow_and_update().clone();
            let mut hubs = self.hubs.lock().unwrap_or_else(PoisonError::into_inner);
            hubs.retain(|number, (keyspace, hub)| {
                let mount = mounts.iter().find(|mount| mount.number == *number);
                let runs = mount.and_then(Mount::keyspace).is_some_and(|running| running.is(keyspace));
                match mount {
                    _ if runs => {}
                    // All replicas count the same revisions, so the watchers can continue at another node.
                    Some(mount) if mount.replication != Replication::Gossip => hub.set_member(false),
                    _ => hub.end(),
                }
                runs
            });
            let others = hubs.iter().map(|(number, (_, hub))| (*number, hub));
            for (number, hub) in std::iter::once((0, &self.hub)).chain(others) {
                hub.end_moved(|span| {
                    let holder = self.mounts.holding([span]).ok().map(|mount| mount.map_or(0, |mount| mount.number));
                    holder.is_some_and(|holder| holder == number)
                });
            }
        }
    }

    /// The newest revision of the keyspace that this node has applied.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.keyspace.revision()
    }

    /// Sends a command or a query about nodes, chains and keyspaces to the configuration master.
    ///
    /// # Errors
    /// See [`Refusal`]. When the configuration master itself refuses a command, that is an [`Answer`], not an error.
    pub async fn decide(&self, request: LogRequest<swami::Command, swami::Query>) -> Result<Answer, Refusal> {
        match self.leases.system(request).await? {
            Outcome::Answer(answer) => Ok(answer),
            Outcome::Changed => Err(Refusal::Unfit),
        }
    }

    /// The state of the configuration master as this node knows it.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn decided(&self) -> Result<Box<Decided>, Refusal> {
        self.leases.cluster().await
    }
}
