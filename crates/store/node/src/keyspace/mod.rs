//! A keyspace as the gateways see it: a handle to the loop that owns its store.
//!
//! Many gateway threads can hold a [`Keyspace`]. Each call sends one message to the loop and waits for one answer. A read gets a [`View`],
//! a snapshot that costs nothing to take, and does its work on the gateway's own thread.

mod admission;
mod disk_shortage;
mod gossip;
mod lessor;
mod log_adapter;
mod metrics;
mod move_reporter;
mod not_serving;
mod peer_rpc;
mod processes;
mod registers;
mod reply_to;
mod signals;
mod start;
mod tick_timer;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_control::swami;
use quorate_kv::{Answer, Command, LeaseId, Revision, Span};
use quorate_model::NodeId;
use quorate_protocols::chain::{Configuration, NodeStatus};
use quorate_protocols::paxos::log::{Outcome, Request};
use quorate_storage::{DiskTable, KEY_BYTES_MAX};
use tokio::sync::{mpsc, oneshot, watch};

pub use gossip::{GossipAdapter, is_counted_by, is_of_replica};
pub use log_adapter::{AdapterOptions, Founding, KeyspaceSide, LogAdapter, OrderedBy, Schedule, SecondaryKeyspace};
pub use metrics::LoopMetrics;
pub(crate) use metrics::STORE_RUNS_HELP;
pub use move_reporter::MoveReporter;
pub use not_serving::NotServing;
pub use processes::{Message, Record, Role, Timer};
pub use registers::{RegisterAdapter, RegisterAnswer, RegisterLoopRequest, RegisterRequest, Registers};
pub use reply_to::ReplyTo;
pub use signals::{InUse, Signals, Usage};
pub use start::{
    Processes, chain_processes, consensus_processes, host_config, register_processes, start_new_epoch,
    system_processes, until_stopped,
};
pub use tick_timer::TickTimer;

/// How many requests may wait for the loop of a keyspace.
pub const REQUESTS_LEN_MAX: usize = 32_768;

/// The longest key of a client, in bytes. The store adds up to 64 bytes to it.
pub const CLIENT_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 64;

/// The table that holds this node's store.
pub type StoreTable = DiskTable;
/// The store, as the machine that the log drives.
pub type Kv = quorate_kv::Kv<StoreTable>;
/// A view of the store.
pub type View = quorate_kv::View<StoreTable>;

/// Why a keyspace did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its queue is full. Nothing happened; try again later.
    #[error("etcdserver: too many requests")]
    Busy,
    /// The log of this node, or of a member that the chain waits for, is full until a checkpoint cuts it or its disk has space. Nothing
    /// happened: make room, and try again.
    #[error("no room for writes: a member's disk or log is full, or a member is behind; the members' logs say which")]
    LogFull,
    /// The keyspace has reached its quota. Nothing happened; delete something first.
    #[error("etcdserver: mvcc: database space exceeded")]
    OverQuota,
    /// A key is longer than the store can hold. Nothing happened, and trying again does not help.
    #[error("quorate: a key may have {CLIENT_KEY_BYTES_MAX} bytes: put what is longer into a value")]
    KeyTooLong,
    /// The request was sent and no answer came in time: it may or may not take effect.
    #[error("etcdserver: request timed out")]
    Unknown,
    /// This node started or returned a moment ago, or is cut off, and does not know how old its data is; or its folder is an old copy.
    /// Ask again, or another node.
    #[error("this node is catching up")]
    Behind,
    /// This node is no member of the keyspace. Nothing happened; ask another node.
    #[error("etcdserver: no leader")]
    NotMember,
    /// This node was removed from the cluster, and takes no part in its decisions. Nothing happened; stop this node, and ask another one.
    #[error("quorate: this node was removed from the cluster: ask another one, and stop this")]
    Removed,
    /// These nodes cannot be the members of a log. Nothing happened.
    #[error("etcdserver: bad member set")]
    Unfit,
    /// The keyspace stopped. Nothing happened; ask another node.
    #[error("etcdserver: server stopped")]
    Stopped,
}

/// A request to the loop of a keyspace.
#[derive(Debug)]
pub enum KeyspaceRequest {
    /// Order a command. The answer comes when the command is committed and applied on this node.
    Propose(Command, ReplyTo<Result<Answer, Refusal>>),
    /// A view that has every write to `spans` that was acknowledged anywhere before this request.
    Read(Vec<Span>, ReplyTo<Result<Arc<View>, Refusal>>),
    /// Renew a lease; `None` when it does not exist.
    KeepAlive(LeaseId, ReplyTo<Result<Option<i64>, Refusal>>),
    /// How long a lease has left, and how long it was granted for; `None` when it does not exist.
    Remaining(LeaseId, ReplyTo<Remaining>),
    /// The store as this node has it, perhaps older than on other nodes.
    Peek(ReplyTo<Result<View, Refusal>>),
    /// A gateway has started or stopped to want views; see [`Signals`].
    Observe,
    /// The status of the loop.
    Status(ReplyTo<Status>),
    /// A request to the log of the `_system` keyspace.
    System(Request<swami::Command, swami::Query>, ReplyTo<Result<Outcome<swami::Answer>, Refusal>>),
    /// The cluster, as far as this node knows.
    Cluster(ReplyTo<Box<Cluster>>),
    /// The state of this node's member of the chain.
    Own(ReplyTo<Box<Own>>),
    /// Gossip reaches a node, or does not.
    Reaches(NodeId, bool),
    /// Do everything that is due.
    Tick,
}

impl KeyspaceRequest {
    /// Says that the loop has taken the request.
    fn on_taken(&self) {
        match self {
            Self::Propose(_, caller) => caller.on_taken(),
            Self::Read(_, caller) => caller.on_taken(),
            Self::Peek(caller) => caller.on_taken(),
            Self::KeepAlive(_, caller) => caller.on_taken(),
            Self::Remaining(_, caller) => caller.on_taken(),
            Self::Status(caller) => caller.on_taken(),
            Self::System(_, caller) => caller.on_taken(),
            Self::Cluster(caller) => caller.on_taken(),
            Self::Own(caller) => caller.on_taken(),
            Self::Observe | Self::Reaches(..) | Self::Tick => {} // no caller waits
        }
    }
}

/// How long a lease has left; `None` when it does not exist.
pub(crate) type Remaining = Result<Option<LeaseTime>, Refusal>;

/// The time of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    /// How long the lease was granted for, in milliseconds.
    pub granted_ms: i64,
    /// How long the lease has left, in milliseconds.
    pub remaining_ms: i64,
}

/// The cluster, as far as one node knows.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Nodes and chains.
    pub state: swami::State,
    /// The members of the `_system` log, which decides on them.
    pub system: Vec<NodeId>,
    /// Whether this node is one of them, has lost its disk, and cannot vote until all others have said what it had promised.
    pub has_lost_vote: bool,
    /// The node whose swami decides, as far as this node knows.
    pub swami: Option<NodeId>,
    /// The state of this node's member of the default chain; `None` if the default keyspace is of the kind `consensus`.
    pub own: Option<Own>,
    /// Whether this node has no vote in a default keyspace of that kind.
    pub is_spare: bool,
    /// The nodes that this node's logs began with.
    pub founders: Vec<NodeId>,
    /// Whether this node serves nothing until a majority of them has agreed on that list.
    pub awaits_founders: bool,
}

/// The state of a node's member of a chain.
#[derive(Clone, Debug)]
pub struct Own {
    /// Its place in the chain, and how far it is.
    pub status: NodeStatus,
    /// How long its lease, which allows it to read, is still valid; `None` if it needs no lease.
    pub read_lease_left: Option<Duration>,
    /// The configuration that it follows.
    pub acts_on: Configuration,
}

/// The decisions of the `_system` log that all loops of a node read.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Nodes, chains and keyspaces.
    pub state: Arc<swami::State>,
    /// The members of the `_system` log.
    pub system: Vec<NodeId>,
}

/// Where the loop of the default keyspace publishes the decisions.
pub type DirectorySender = watch::Sender<Directory>;

/// The status of a keyspace's loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The node that orders the log, as a member id; 0 if unknown.
    pub head: u64,
    /// The length of the prefix of the configuration log that this node has: etcd's "term".
    pub configuration: u64,
    /// The last index of the log.
    pub log_index: u64,
    /// The last applied index.
    pub applied_index: u64,
    /// Whether the node serves: it is connected to its neighbours and has caught up.
    pub serving: bool,
    /// Whether the node is a member of the keyspace. If not, its data may be old, and other nodes have the keyspace.
    pub has_part: bool,
    /// How long the node has been without a lease, if it needs one: it cannot reach the swami that grants leases, or the swami cannot reach
    /// it.
    pub leaseless_for: Duration,
    /// Whether the node has caught up since it started or returned. If not, it answers no request from its data.
    pub is_current: bool,
}

/// A handle to a keyspace's loop. A call whose outcome is unknown ends with [`Refusal::Unknown`], never with another refusal.
#[derive(Clone, Debug)]
pub struct Keyspace {
    requests: mpsc::Sender<KeyspaceRequest>,
    /// The revision of the store that clients may see.
    revisions: watch::Receiver<Revision>,
    /// The newest view, while a gateway wants views.
    views: watch::Receiver<View>,
    signals: Arc<Signals>,
    /// How long to wait for an answer before the outcome is reported as unknown.
    request_timeout: Duration,
}

/// The loop's end of a keyspace.
#[derive(Debug)]
pub struct KeyspaceEnd {
    /// The requests of gateways.
    pub incoming: mpsc::Receiver<KeyspaceRequest>,
    /// The sender of requests, for the node's own.
    pub requests: mpsc::Sender<KeyspaceRequest>,
    /// Where the revision is published, always.
    pub revisions: watch::Sender<Revision>,
    /// Where views are published, while a gateway wants them. A view that is held makes the next batch of writes copy what it changes, so
    /// no view is made without need.
    pub views: watch::Sender<View>,
    /// What the loop and its handles tell each other without a message.
    pub signals: Arc<Signals>,
}

/// The loop publishes views while this is held.
#[derive(Debug)]
pub struct Views {
    requests: mpsc::Sender<KeyspaceRequest>,
    signals: Arc<Signals>,
}

impl Views {
    /// Tells the loop to look at the signals. If its queue is full, the loop does so at its next tick.
    fn notify_loop(&self) {
        let _ = self.requests.try_send(KeyspaceRequest::Observe);
    }
}

impl Drop for Views {
    fn drop(&mut self) {
        self.signals.observer_count.fetch_sub(1, Ordering::Relaxed);
        self.notify_loop();
    }
}

impl Keyspace {
    /// Creates a handle and the loop's end of it. `view` is the store as it was opened; up to `requests_len_max` requests may wait.
    #[must_use]
    pub fn new(view: View, requests_len_max: usize, request_timeout: Duration) -> (Self, KeyspaceEnd) {
        let (requests, incoming) = mpsc::channel(requests_len_max);
        let signals = Arc::new(Signals::of(&view));
        let (revisions, revisions_seen) = watch::channel(view.revision());
        let (views, views_seen) = watch::channel(view);
        let keyspace = Self {
            requests: requests.clone(),
            revisions: revisions_seen,
            views: views_seen,
            signals: Arc::clone(&signals),
            request_timeout,
        };
        (keyspace, KeyspaceEnd { incoming, requests, revisions, views, signals })
    }

    /// Orders a command, and waits until it is committed and applied on this node.
    pub async fn propose(&self, command: Command) -> Result<Answer, Refusal> {
        self.signals.used.note();
        self.signals.used.count_write();
        if command.longest_key_bytes() > CLIENT_KEY_BYTES_MAX {
            return Err(Refusal::KeyTooLong);
        }
        self.ask("Propose", |answer| KeyspaceRequest::Propose(command, answer)).await?
    }

    /// A linearizable view of `spans`: it has every write to them that was acknowledged anywhere before this call.
    pub async fn read(&self, spans: Vec<Span>) -> Result<Arc<View>, Refusal> {
        self.signals.used.note();
        self.ask("Read", |answer| KeyspaceRequest::Read(spans, answer)).await?
    }

    /// The store as this node has it: serializable, perhaps older than on other nodes, and never older than when this node started.
    pub async fn peek(&self) -> Result<View, Refusal> {
        self.signals.used.note();
        self.look().await
    }

    /// Like [`Keyspace::peek`], for the node's own purposes: it does not count as a use of the keyspace.
    pub async fn look(&self) -> Result<View, Refusal> {
        self.ask("Peek", KeyspaceRequest::Peek).await?
    }

    /// How long ago a client last used the keyspace on this node.
    pub(crate) fn unused_for(&self) -> Duration {
        self.signals.unused_for()
    }

    /// Marks the keyspace as used for as long as the result is held. For readers that hold a view for longer than a request takes.
    pub fn in_use(&self) -> InUse {
        InUse::of(&self.signals)
    }

    /// The approximate cost of reading the whole store once.
    pub fn reading_cost(&self) -> usize {
        self.signals.reading_cost.load(Ordering::Relaxed)
    }

    /// How long a request waits for its answer.
    pub fn patience(&self) -> Duration {
        self.request_timeout
    }

    /// Whether both are handles to the same loop.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self.requests.same_channel(&other.requests)
    }

    /// Makes the loop publish views for as long as the result is held; see [`Keyspace::published`].
    #[must_use]
    pub fn observe(&self) -> Views {
        self.signals.observer_count.fetch_add(1, Ordering::Relaxed);
        let views = Views { requests: self.requests.clone(), signals: Arc::clone(&self.signals) };
        views.notify_loop();
        views
    }

    /// The newest view that was published. It may be old if nothing holds the result of [`Keyspace::observe`].
    #[must_use]
    pub fn published(&self) -> View {
        self.views.borrow().clone()
    }

    /// The stream of published views: each is at least as new as the one before.
    #[must_use]
    pub fn views(&self) -> watch::Receiver<View> {
        self.views.clone()
    }

    /// The stream of revisions.
    #[must_use]
    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.revisions.clone()
    }

    /// The revision of the store on this node; 0 until it has caught up.
    #[must_use]
    pub fn revision(&self) -> Revision {
        *self.revisions.borrow()
    }

    /// Renews a lease and returns its term in milliseconds; `None` when it does not exist. A renewal waits for its turn, however full the
    /// queue is. It is never refused as `Busy`, because leases would end for that.
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<Option<i64>, Refusal> {
        self.signals.used.note();
        let (answer, mut answered) = ReplyTo::channel("KeepAlive");
        let renewal = async {
            self.requests.send(KeyspaceRequest::KeepAlive(lease, answer)).await.map_err(|_| Refusal::Stopped)?;
            answered.take().await.ok_or(Refusal::Unknown)?
        };
        tokio::time::timeout(self.request_timeout, renewal).await.unwrap_or(Err(Refusal::Unknown))
    }

    /// How long a lease has left; `None` when it does not exist.
    pub async fn remaining(&self, lease: LeaseId) -> Result<Option<LeaseTime>, Refusal> {
        self.ask("Remaining", |answer| KeyspaceRequest::Remaining(lease, answer)).await?
    }

    /// Like [`Keyspace::remaining`], but returns the receiver of the answer instead of waiting. `None` if the queue is full.
    pub(crate) fn ask_remaining(&self, lease: LeaseId) -> Option<oneshot::Receiver<Remaining>> {
        let (answer, answered) = oneshot::channel();
        self.requests.try_send(KeyspaceRequest::Remaining(lease, answer.into())).is_ok().then_some(answered)
    }

    /// Sends a request to the log of the `_system` keyspace.
    pub async fn system(
        &self,
        request: Request<swami::Command, swami::Query>,
    ) -> Result<Outcome<swami::Answer>, Refusal> {
        self.ask("System", |answer| KeyspaceRequest::System(request, answer)).await?
    }

    /// Like [`Keyspace::system`], but does not wait. The caller sees the result in the published decisions, and repeats the request if need
    /// be.
    pub(crate) fn submit_to_system(&self, request: Request<swami::Command, swami::Query>) {
        let (answer, _) = oneshot::channel();
        let _ = self.requests.try_send(KeyspaceRequest::System(request, answer.into())); // the caller repeats it
    }

    /// The cluster as this node knows it, perhaps older than on other nodes.
    pub async fn cluster(&self) -> Result<Box<Cluster>, Refusal> {
        self.ask("Cluster", KeyspaceRequest::Cluster).await
    }

    /// The state of this node's member of the keyspace's chain.
    pub async fn own(&self) -> Result<Box<Own>, Refusal> {
        self.ask("Own", KeyspaceRequest::Own).await
    }

    /// Tells the loop whether gossip reaches a node. This is a hint, on which no safety property depends.
    pub async fn reaches(&self, node: NodeId, is_reached: bool) {
        let _ = self.requests.send(KeyspaceRequest::Reaches(node, is_reached)).await; // a loop that has ended needs no news
    }

    /// The status of the loop.
    pub async fn status(&self) -> Result<Status, Refusal> {
        let status = self.ask("Status", KeyspaceRequest::Status).await?;
        self.signals.on_configuration(status.configuration);
        Ok(status)
    }

    /// The length of the longest prefix of the configuration log that the node has followed in this epoch: etcd's "term". Clients leave a
    /// node whose term goes back, so all gateways return the same term, which is as new as their answers.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.signals.term.load(Ordering::Relaxed)
    }

    fn ask<T>(
        &self,
        name: &'static str,
        request: impl FnOnce(ReplyTo<T>) -> KeyspaceRequest,
    ) -> impl Future<Output = Result<T, Refusal>> {
        ask(&self.requests, name, request, self.request_timeout)
    }
}

/// Sends a request to a loop, unless its queue is full, and waits for the answer. Traces show the request under `name`.
async fn ask<R, T>(
    requests: &mpsc::Sender<R>,
    name: &'static str,
    request: impl FnOnce(ReplyTo<T>) -> R,
    timeout: Duration,
) -> Result<T, Refusal> {
    let (answer, mut answered) = ReplyTo::channel(name);
    match requests.try_send(request(answer)) {
        Ok(()) => {}
        Err(mpsc::error::TrySendError::Full(_)) => return Err(Refusal::Busy),
        Err(mpsc::error::TrySendError::Closed(_)) => return Err(Refusal::Stopped),
    }
    match tokio::time::timeout(timeout, answered.take()).await {
        Ok(Some(answer)) => Ok(answer),
        Ok(None) | Err(_) => Err(Refusal::Unknown), // the loop ended with the request, or no answer came in time
    }
}
