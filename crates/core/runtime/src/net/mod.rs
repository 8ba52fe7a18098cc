//! Messages between nodes, as frames over TCP.
//!
//! Two nodes have one *link* for each direction. A link has two *lanes*, each a connection of its own, so that an urgent message never
//! waits behind a large one ([`Lane`]).
//!
//! | side | what it does |
//! |------|--------------|
//! | sender | dials, sends a hello, writes its whole queue in one call, and pings; redials with growing, jittered pauses |
//! | receiver | answers the hello, decodes messages, and puts them into a bounded mailbox, which the host empties in batches |
//!
//! Where the link between two nodes does not work, their connections lead through a third node: `routing` finds the routes, and `relay`
//! passes the bytes on.
//!
//! *What a receiver can rely on*: a message that arrives is complete, and was sent by the node that it names, in the same cluster. On a
//! relayed connection that rests on the word of the relay. Nothing else is promised.
//! The model allows loss, duplicates and reordering, so this module never repeats or orders messages: a full queue drops
//! the newest message and counts it, and a broken link loses the messages on their way. Malformed bytes close the connection that they came
//! on and have no other effect.
//!
//! Each message carries the sender's hybrid timestamp, which moves the receiver's hybrid clock forward.
//!
//! A node may have several *hosts*, each on a thread of its own. The primary host listens for all of them. Each host has its own links to
//! the other nodes, so the load of one host does not delay the messages of another one ([`Exchange`]).
//!
//! Source: hybrid clocks, Kulkarni et al., "Logical Physical Clocks", OPODIS 2014.

mod exchange;
mod founding;
mod hedge;
mod hello;
mod inbound;
mod incoming;
mod lane;
mod levels;
mod mailbox;
mod metered;
mod metrics;
mod outgoing;
mod peer;
mod question;
mod relay;
mod release;
mod requests;
mod routing;
mod security;
mod wrong_port;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use quorate_model::codec::{FRAME_BYTES_MAX, Wire};
use quorate_model::level::LEVEL_OF_PREVIOUS_RELEASE;
use quorate_model::time::{HybridClock, HybridTime};
use quorate_model::{LEVEL_MAX, NodeId, Pid};
use quorate_protocols::operation::Condition;
use tokio::net::TcpListener;
use tokio::sync::{Notify, broadcast, oneshot, watch};
use tokio::task::JoinHandle;

use crate::buffer::Trim as _;
use crate::work::Pulse;
pub use exchange::Exchange;
use exchange::{AddressBook, SecondaryHost};
pub use founding::{Founders, Founding, Introduction, KnownNodes, ask_whether_new};
pub use hello::{Hello, HelloError, Supported, take_frame};
pub use inbound::{Inbound, decode_message};
pub use lane::Lane;
use lane::{URGENT_BYTES_MAX, URGENT_FRAME_BYTES_MAX};
pub use levels::Levels;
use mailbox::Mailbox;
pub use metrics::NetMetrics;
use metrics::count_link_change;
use outgoing::SendQueue;
use peer::{Peer, PeerLane};
pub use question::{AskError, Asker, Question, ask};
pub use quorate_tls::Stream;
pub use release::Release;
use requests::Accepted;
pub use requests::RequestConnections;
use routing::Routing;
pub use security::{ALPN, Names, Security, Tls, TlsMode, node_uri};

/// Failure detector: a connection on which the other side sent nothing for so long is closed. Six times [`PING_EVERY`], so that a few late
/// pings on a busy machine do not close it.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How often a sender pings. The receiver answers each ping, so both sides have something to receive on an idle link.
pub const PING_EVERY: Duration = Duration::from_millis(500);

/// A timestamp that is further ahead of the own wall clock than this does not move the own hybrid clock. Otherwise one broken wall clock
/// would move the clocks of all nodes.
pub const HYBRID_AHEAD_MS_MAX: u64 = 3_600_000;

/// The configuration of a node's links.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// The name of the cluster.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// The other nodes at the start, each with its address as `host:port`, which is resolved for each dial. [`Net::set_peers`] replaces
    /// them.
    pub peers: BTreeMap<NodeId, String>,
    /// The feature levels that the nodes support.
    pub levels: Arc<Levels>,
    /// The most messages that may wait for the host on each lane.
    pub mailbox_len_max: usize,
    /// The most bytes that the waiting messages of the bulk lane may have, as counted on the wire.
    pub mailbox_bytes_max: usize,
    /// The most bytes that may wait for one peer on the bulk lane.
    pub outgoing_bytes_max: usize,
    /// What this node says about itself in its hello, and what it checks in the hello of others.
    pub introduction: Introduction,
    /// The TLS of all connections.
    pub security: Security,
}

impl NetConfig {
    /// A configuration with the default limits.
    #[must_use]
    pub fn new(cluster: impl Into<String>, node: NodeId, peers: BTreeMap<NodeId, String>) -> Self {
        let (mailbox_len_max, outgoing_bytes_max) = (64 << 10, FRAME_BYTES_MAX + (16 << 20));
        let mailbox_bytes_max = 4 * FRAME_BYTES_MAX;
        Self {
            cluster: cluster.into(),
            node,
            peers,
            levels: Arc::default(),
            mailbox_len_max,
            mailbox_bytes_max,
            outgoing_bytes_max,
            introduction: Introduction::default(),
            security: Security::default(),
        }
    }

    /// What this node says on a connection, in the process with this epoch.
    fn hello(&self, epoch: u64, LaneId { node: to, shard, lane }: LaneId) -> Hello {
        let levels = Supported { built: LEVEL_MAX, agreed: self.levels.own() };
        let Introduction { founding, address, .. } = self.introduction.clone();
        let cluster = self.cluster.clone();
        Hello { release: Release::OWN, cluster, node: self.node, epoch, to, lane, shard, levels, founding, address }
    }

    /// Refuses a node that says that it belongs to another cluster.
    fn check_cluster(&self, node: NodeId, found: &str) -> Result<(), HelloError> {
        if found != self.cluster {
            return Err(HelloError::OtherCluster { node, found: found.to_owned(), wanted: self.cluster.clone() });
        }
        Ok(())
    }
}

/// A connection to another node came up or broke. This is usually the first sign that a node has died or is back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkChange {
    /// The node at the other end.
    pub node: NodeId,
    /// Whether it came up.
    pub is_up: bool,
}

/// How many link changes are kept for subscribers that read late. A subscriber that falls further behind misses the oldest ones.
const LINK_CHANGES_LEN: usize = 256;

/// What all hosts of a node share, for both directions of their links.
struct Common<M> {
    config: NetConfig,
    /// The epoch of this process; see [`Hello::epoch`].
    epoch: u64,
    /// The mailbox of the primary host, for all processes that no secondary host runs.
    mailbox: Mailbox<M>,
    /// The secondary hosts, by the shard of their processes. Every connection looks up the receiving host here and puts the message into
    /// its mailbox, so a host whose thread is stopped does not delay messages to the others.
    secondary_hosts: RwLock<BTreeMap<u32, Arc<SecondaryHost<M>>>>,
    metrics: Arc<NetMetrics>,
    address_book: AddressBook,
    link_changes: broadcast::Sender<LinkChange>,
    routing: Routing,
    /// Connections for requests.
    accepted: Accepted,
    questions: question::Inbox,
    /// The shards for which other nodes connect although no host of this node runs them.
    unserved_shards: broadcast::Sender<u32>,
    /// Refusals that were logged, so that each one is logged only once.
    logged: Mutex<BTreeSet<String>>,
}

/// How many different refusals are logged.
const LOGGED_COUNT_MAX: usize = 256;

impl<M> Common<M> {
    /// Records the feature levels of the other side, or refuses it if it does not support the level of the cluster.
    fn check_levels(&self, hello: &Hello) -> Result<(), HelloError> {
        let (node, found) = (hello.node, hello.levels.built);
        let wanted = self.config.levels.cluster().max(LEVEL_OF_PREVIOUS_RELEASE);
        if found < wanted {
            return Err(HelloError::OldLevel { node, found, wanted });
        }
        self.config.levels.note(node, hello.levels.agreed);
        Ok(())
    }

    /// The counters of a lane.
    fn metrics_of(&self, lane: Lane) -> &NetMetrics {
        if lane == Lane::Mesh { &self.routing.metrics } else { &self.metrics }
    }

    fn report_link_change(&self, to: LaneId, queue: &SendQueue, is_up: bool) {
        count_link_change(self.metrics_of(to.lane), &queue.is_up, is_up);
        if to.lane != Lane::Mesh {
            let _ = self.link_changes.send(LinkChange { node: to.node, is_up }); // fails if there is no subscriber
        } else if is_up {
            self.routing.on_connected(to.node);
        }
    }

    fn report_refusal(&self, peer: &str, error: &HelloError) {
        self.metrics.refused.fetch_add(1, Ordering::Relaxed);
        if *error == HelloError::Silent {
            return; // a later attempt may succeed without any action of an operator
        }
        let text = error.to_string();
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < LOGGED_COUNT_MAX && logged.insert(text) {
            tracing::warn!(peer, %error, "link refused");
        }
    }
}

/// The links of a host. Dropping the value closes all of them.
pub struct Net<M> {
    common: Arc<Common<M>>,
    role: HostRole<M>,
    peers: Vec<Peer>,
    /// The version of the address book that `peers` reflects.
    address_book_version: u64,
    hybrid: HybridClock,
    wall_ms: u64,
    condition: watch::Receiver<Condition>,
}

/// The role of a host among the hosts of its node.
enum HostRole<M> {
    /// It listens for all hosts and always keeps its links up. The mesh runs for as long as it does.
    Primary { listening: JoinHandle<()>, _mesh: oneshot::Sender<()> },
    /// It runs the processes of this shard, has a mailbox of its own, and dials a peer when it has a message for it.
    Secondary(u32, Arc<SecondaryHost<M>>),
}

/// Identifies one of the connections between two nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct LaneId {
    /// The node at the other end.
    node: NodeId,
    /// The shard of the sending host.
    shard: u32,
    lane: Lane,
}

impl<M: Wire + Clone + Send + 'static> Net<M> {
    /// Starts listening on `listener` and dialing all peers. Notifies `doorbell` when a message arrives.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn start(config: NetConfig, listener: TcpListener, doorbell: Arc<Notify>) -> Self {
        let mailbox = Mailbox::new(&config, doorbell);
        let epoch = rand::random();
        let common = Arc::new(Common {
            routing: Routing::new(config.node, epoch),
            config,
            epoch,
            mailbox,
            secondary_hosts: RwLock::default(),
            metrics: Arc::default(),
            address_book: AddressBook::default(),
            link_changes: broadcast::Sender::new(LINK_CHANGES_LEN),
            accepted: Accepted::default(),
            questions: question::Inbox::default(),
            unserved_shards: broadcast::Sender::new(LINK_CHANGES_LEN),
            logged: Mutex::default(),
        });
        let listening = tokio::spawn(incoming::listen(Arc::clone(&common), listener));
        let role = HostRole::Primary { listening, _mesh: routing::start(&common) };
        let mut net = Self::of(common, role);
        net.set_peers(&net.common.config.peers.clone());
        net
    }

    fn of(common: Arc<Common<M>>, role: HostRole<M>) -> Self {
        let mut condition = common.routing.condition.subscribe();
        condition.mark_changed();
        let hybrid = HybridClock::default();
        Self { common, role, peers: Vec::new(), address_book_version: 0, hybrid, wall_ms: 0, condition }
    }

    /// Lets secondary hosts of this node have links, too.
    #[must_use]
    pub fn exchange(&self) -> Exchange<M> {
        Exchange(Arc::clone(&self.common))
    }

    /// Lets the mesh speak for the loop on the calling thread while that is at work.
    pub(crate) fn show_pulse(&self) -> Arc<Pulse> {
        self.common.routing.loops().add(self.shard())
    }

    pub(crate) fn shard(&self) -> u32 {
        match &self.role {
            HostRole::Primary { .. } => 0,
            HostRole::Secondary(shard, _) => *shard,
        }
    }

    fn mailbox(&self) -> &Mailbox<M> {
        match &self.role {
            HostRole::Primary { .. } => &self.common.mailbox,
            HostRole::Secondary(_, host) => &host.mailbox,
        }
    }

    /// Replaces the set of other nodes, for all hosts of this node. Closes the links with nodes that are not in `peers`, in both
    /// directions, and drops the messages that wait for them. Dials a peer again if its address has changed.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn set_peers(&mut self, peers: &BTreeMap<NodeId, String>) {
        let own = self.common.config.node;
        self.common.address_book.set(peers.iter().filter(|(node, _)| **node != own));
        self.update_peers();
    }

    /// Applies changes of the address book to `peers`.
    fn update_peers(&mut self) {
        let Some((version, nodes)) = self.common.address_book.changed_since(self.address_book_version) else { return };
        self.address_book_version = version;
        let metrics = &self.common.metrics;
        self.peers.retain(|peer| {
            let stays = nodes.get(&peer.node) == Some(&peer.address);
            if !stays {
                peer.lanes.iter().flatten().for_each(|lane| count_link_change(metrics, &lane.queue.is_up, false));
            }
            stays
        });
        for (node, address) in nodes {
            let Err(index) = self.peers.binary_search_by_key(&node, |peer| peer.node) else { continue };
            let mut peer = Peer { node, address, lanes: None };
            if matches!(self.role, HostRole::Primary { .. }) {
                peer.dial(&self.common, 0);
            }
            self.peers.insert(index, peer);
        }
    }

    /// Sets the reading of the wall clock for the timestamps of all messages until the next call.
    pub fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
        self.update_peers();
    }

    /// Queues a message until [`Net::flush`] sends it. Drops and counts the message if the queue is full or the node is unknown. A message
    /// to another host of this node goes directly into the mailbox of that host.
    ///
    /// # Panics
    /// If the message is larger than [`FRAME_BYTES_MAX`].
    pub fn send(&mut self, from: Pid, to: Pid, message: &M) {
        let stamp = self.next_stamp();
        self.send_stamped(from, to, message, stamp);
    }

    /// A timestamp that no other message of this host has.
    pub(crate) fn next_stamp(&mut self) -> HybridTime {
        self.hybrid.tick(self.wall_ms)
    }

    pub(crate) fn send_stamped(&mut self, from: Pid, to: Pid, message: &M, stamp: HybridTime) {
        if to.node == self.common.config.node {
            let lane = if message.is_urgent() { Lane::Urgent } else { Lane::Bulk };
            let inbound = Inbound { from, to, message: message.clone(), sent: stamp, wire_bytes: 0 };
            return self.common.put_all(lane, &mut vec![inbound]);
        }
        let (shard, metrics) = (self.shard(), &self.common.metrics);
        let Ok(index) = self.peers.binary_search_by_key(&to.node, |peer| peer.node) else {
            metrics.dropped_misrouted.fetch_add(1, Ordering::Relaxed);
            return;
        };
        let [urgent, bulk] = self.peers[index].dial(&self.common, shard);
        let (mut lane, mut bytes_max) = (bulk, self.common.config.outgoing_bytes_max);
        let mut before = lane.encoded.written();
        lane.encoded.frame(hello::MESSAGE, |out| {
            stamp.encode(out);
            from.encode(out);
            to.encode(out);
            message.encode(out);
        });
        if message.is_urgent() && lane.encoded.len() - before.bytes() <= URGENT_FRAME_BYTES_MAX {
            let start = std::mem::replace(&mut before, urgent.encoded.written());
            lane.encoded.parts_after(start).for_each(|part| urgent.encoded.extend_from_slice(part));
            lane.encoded.truncate(start);
            (lane, bytes_max) = (urgent, URGENT_BYTES_MAX);
        }
        let waiting_bytes = lane.queue.waiting_bytes() + lane.encoded.len();
        if waiting_bytes > bytes_max {
            lane.encoded.truncate(before);
            metrics.dropped_outgoing.fetch_add(1, Ordering::Relaxed);
        } else {
            metrics.sent.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends all queued messages, with one write for each lane of a link.
    pub fn flush(&mut self) {
        for lane in self.peers.iter_mut().filter_map(|peer| peer.lanes.as_mut()).flatten() {
            if !lane.encoded.is_empty() {
                lane.queue.push(&mut lane.encoded);
            }
        }
    }

    /// Frees what the queues took for a burst.
    pub(crate) fn trim(&mut self) {
        for lane in self.peers.iter_mut().filter_map(|peer| peer.lanes.as_mut()).flatten() {
            lane.encoded.trim();
            lane.queue.trim();
        }
        self.mailbox().trim();
    }

    /// Moves up to `len_max` messages that arrived on a lane to the end of `into`. Returns whether more are waiting.
    pub fn take(&mut self, lane: Lane, into: &mut VecDeque<Inbound<M>>, len_max: usize) -> bool {
        let first = into.len();
        let more = self.mailbox().take(lane, into, len_max);
        for inbound in into.range(first..) {
            if inbound.sent.wall_ms <= self.wall_ms.saturating_add(HYBRID_AHEAD_MS_MAX) {
                self.hybrid.receive(self.wall_ms, inbound.sent);
            } else {
                self.common.metrics.ahead.fetch_add(1, Ordering::Relaxed);
            }
        }
        more
    }

    /// The condition of the node as far as its links know it, if that has changed since the last call.
    pub fn take_condition(&mut self) -> Option<Condition> {
        self.condition.has_changed().is_ok_and(|has| has).then(|| self.condition.borrow_and_update().clone())
    }

    /// Whether a link of this host has taken another route since the last call. The messages on its old route may be lost.
    pub fn take_rerouted(&mut self) -> bool {
        self.mailbox().take_rerouted()
    }

    /// Whether both lanes of the link to `node` are up.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        let lanes = self.peers.iter().find(|peer| peer.node == node).and_then(|peer| peer.lanes.as_ref());
        lanes.is_some_and(|lanes| lanes.iter().all(|lane| lane.queue.is_up.load(Ordering::Relaxed)))
    }

    /// The counters of all links of this node.
    #[must_use]
    pub fn metrics(&self) -> Arc<NetMetrics> {
        Arc::clone(&self.common.metrics)
    }
}

impl<M> Drop for Net<M> {
    fn drop(&mut self) {
        match &self.role {
            HostRole::Primary { listening, .. } => listening.abort(),
            HostRole::Secondary(shard, host) => self.common.remove_secondary(*shard, host),
        }
    }
}
