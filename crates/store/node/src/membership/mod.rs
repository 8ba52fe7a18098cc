//! Membership: which nodes exist, where they are and what they report about themselves, as gossip spreads it.
//!
//! ```text
//!  encrypted UDP <--> DatagramHost { gossip::Member } --> known nodes --> /v1/nodes, `quorate node list`
//!  (peer port)              ^            |                   |-----> /metrics
//!  requests: leave, set keys,      the epoch, in a file      +-----> changes, for code that acts on them
//!  connection came up
//! ```
//!
//! The gossip member runs on a thread of its own, so that load on the store cannot make a node look dead. Errors of its socket and of its
//! file are counted or logged, and the member goes on. A broken invariant ends the node, as everywhere.
//!
//! **Epochs.** Each start of the member begins a new epoch, whose number is on disk before any other node hears it. The wall clock is a
//! lower bound for this number, so a node whose folder was wiped still begins a later epoch than it ever had. Other nodes refuse datagrams
//! of an earlier epoch, so nobody can replay those. If the folder is lost and the wall clock was set back as well, the other nodes refuse
//! the node (as `earlier_life`) until its clock has passed its old reading. Nothing worse happens.
//!
//! No decision that must be correct depends on membership.

mod headroom;
mod known_nodes;
mod load;
mod metrics;
mod resolver;
mod thread;

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, anyhow};
use quorate_model::{Instant, NodeId, Pid, Process};
use quorate_protocols::gossip::{Addresses, Member, Options, Profile, Record, Roles};
use quorate_runtime::clock;
use quorate_runtime::datagram::{DatagramMetrics, PAYLOAD_BYTES_MAX, RecordFile};
use quorate_runtime::wal::{Disk, Folder};
use tokio::sync::{mpsc, oneshot, watch};

pub use known_nodes::{Change, Changes, KnownNode, KnownNodes, Standing};

use crate::config::{Config, GossipKey, key_ring};

/// How many requests may wait for the thread.
const REQUESTS_LEN_MAX: usize = 16;
/// How long [`Membership::leave`] waits for the thread. Longer than the thread takes, which waits for `LEAVE_ACK_TIMEOUT`.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The file that holds the member's epoch, in a folder of its own.
const RECORDS_NAME: &str = "member";

/// A handle to the membership of this node.
#[derive(Clone)]
pub struct Membership(Arc<Shared>);

struct Shared {
    me: NodeId,
    cluster: String,
    known_nodes: watch::Receiver<KnownNodes>,
    requests: mpsc::Sender<Request>,
    datagrams: Arc<DatagramMetrics>,
    gauges: Arc<Gauges>,
}

/// Numbers that the thread publishes.
#[derive(Debug, Default)]
struct Gauges {
    /// See [`quorate_protocols::gossip::Health`].
    health_signs: AtomicU32,
    rumours: AtomicU64,
    /// When the last datagram of each known node arrived.
    heard: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Gauges {
    fn heard(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request to the thread.
enum Request {
    /// Tell the other nodes that this one leaves, answer when that is done, and end.
    Leave(oneshot::Sender<()>),
    /// A connection to this node came up, at this address.
    Linked(NodeId, Option<String>),
    /// Send this node a datagram that only shows that datagrams arrive.
    SignOfLife(NodeId),
    /// Encrypt and decrypt with these keys.
    SetRing(quorate_runtime::datagram::KeyRing),
}

impl Membership {
    /// Binds the socket, reads the member's epoch from the node's folder, and starts the thread. `listen` is the address at which
    /// other nodes reach this one. The returned future completes when the thread ends, with an error if a broken invariant ended it.
    ///
    /// # Errors
    /// When another process uses the address, or when the folder cannot be created.
    pub async fn start(
        config: &Config,
        listen: SocketAddr,
    ) -> anyhow::Result<(Self, impl Future<Output = anyhow::Result<()>> + use<>)> {
        let socket = bind(listen)?;
        let me = config.node_id();
        let addresses = Addresses {
            client: resolver::own_address(&config.me().client, &config.client_address()).await?,
            peer: resolver::own_address(&config.me().peer, config.peer_address()).await?,
            gossip: resolver::own_address(&config.me().peer, config.peer_address()).await?,
        };
        let folder = config.data.join("gossip");
        let disk = Folder::open(&folder).with_context(|| format!("cannot make the folder {}", folder.display()))?;
        let records = RecordFile::new(Arc::new(disk) as Arc<dyn Disk>, RECORDS_NAME);
        let member = member(config, addresses, &records);
        let ring = key_ring(&config.cluster, &config.gossip_keys)?;

        let seeds = config.members.iter().map(|member| NodeId(member.id));
        let (publish, known_nodes) = watch::channel(KnownNodes::of(seeds, clock::now()));
        let (requests, received) = mpsc::channel(REQUESTS_LEN_MAX);
        let gauges = Arc::<Gauges>::default();
        let others = config.others().map(|member| (NodeId(member.id), member.peer.clone())).collect();
        let own_name = config.me().peer.clone();
        let inputs = thread::Inputs {
            me,
            member,
            records,
            ring,
            socket,
            others,
            own_name,
            publish,
            gauges: Arc::clone(&gauges),
        };
        let (started, datagrams) = oneshot::channel();
        let (ends, ended) = oneshot::channel();
        std::thread::Builder::new()
            .name("gossip".to_owned())
            .spawn(move || ends.send(thread::run(inputs, received, started)))
            .context("cannot start the thread of gossip")?;
        let Ok(datagrams) = datagrams.await else {
            return Err(ended.await.ok().and_then(Result::err).unwrap_or_else(|| anyhow!("gossip did not start")));
        };
        let ended = async { ended.await.unwrap_or_else(|_| Err(anyhow!("gossip broke an invariant"))) };
        Ok((
            Self(Arc::new(Shared { me, cluster: config.cluster.clone(), known_nodes, requests, datagrams, gauges })),
            ended,
        ))
    }

    /// This node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.0.me
    }

    /// All nodes that this one knows, as of now.
    #[must_use]
    pub fn known_nodes(&self) -> KnownNodes {
        self.0.known_nodes.borrow().clone()
    }

    /// Follows the known nodes: each change publishes them again.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<KnownNodes> {
        self.0.known_nodes.clone()
    }

    /// Follows the standing of each node: first of all nodes that are known, then each change.
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes::of(self.0.known_nodes.clone())
    }

    /// The counters of the UDP socket.
    #[must_use]
    pub fn datagrams(&self) -> &DatagramMetrics {
        &self.0.datagrams
    }

    /// How many signs show that this node receives gossip badly; 0 when it is healthy.
    #[must_use]
    pub fn health_signs(&self) -> u32 {
        self.0.gauges.health_signs.load(Ordering::Relaxed)
    }

    /// When the last datagram arrived that `node` itself has sent.
    #[must_use]
    pub fn last_datagram(&self, node: NodeId) -> Option<Instant> {
        self.0.gauges.heard().get(&node).copied()
    }

    /// Sends `node` a datagram that changes only its [`Self::last_datagram`] of this node.
    pub async fn send_sign_of_life(&self, node: NodeId) {
        let _ = self.0.requests.send(Request::SignOfLife(node)).await; // fails once membership has ended
    }

    /// Reports that a connection to `node` came up, and at which address. Gossip looks for the node there from then on.
    pub async fn linked(&self, node: NodeId, at: Option<String>) {
        let _ = self.0.requests.send(Request::Linked(node, at)).await; // fails once membership has ended
    }

    /// Encrypts with the first of `keys` from now on, and decrypts with each of them.
    ///
    /// # Errors
    /// When there are too many keys, or when membership has ended. The keys do not change then.
    pub async fn set_keys(&self, keys: &[GossipKey]) -> anyhow::Result<()> {
        let ring = key_ring(&self.0.cluster, keys)?;
        self.0.requests.send(Request::SetRing(ring)).await.map_err(|_| anyhow!("gossip has ended"))
    }

    /// Tells the other nodes that this one leaves, so that they do not take it for dead, and ends. Returns when some of them have
    /// acknowledged that, or after a timeout of at most 2 s.
    pub async fn leave(&self) {
        let (done, is_done) = oneshot::channel();
        let leaving = async {
            if self.0.requests.send(Request::Leave(done)).await.is_ok() {
                let _ = is_done.await; // an error means that the thread has ended, too
            }
        };
        if tokio::time::timeout(LEAVE_TIMEOUT, leaving).await.is_err() {
            tracing::warn!("gossip does not end; others will take this node for dead");
        }
    }
}

/// The gossip member of this node, after it has replayed its records.
fn member(config: &Config, addresses: Addresses, records: &RecordFile) -> Member {
    let profile = Profile {
        roles: config.node_roles().roles.and(Roles::GATEWAY),
        zone: config.zone.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Profile::at(addresses)
    };
    let me = config.node_id();
    let seeds = config.members.iter().map(|member| NodeId(member.id)).collect();
    let options = Options::default();
    assert!(options.message_bytes_max <= PAYLOAD_BYTES_MAX, "each message of a gossip member must fit into a datagram");
    let mut member =
        Member::new(me, seeds, profile, options).with_epoch_min(clock::epoch_min()).observed_by(Pid::outside(me.0, 0));
    match records.read::<Record>() {
        Ok(found) => found.into_iter().for_each(|record| member.replay(record)),
        // The lower bound of the epoch is enough then.
        Err(error) => tracing::warn!("{error}; this node counts its lives by the wall clock alone"),
    }
    member
}

/// Like the port for TCP, `[::]` has both families, whatever the machine's default is.
fn bind(listen: SocketAddr) -> anyhow::Result<UdpSocket> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType};
    let advice = "stop whoever listens there, or give this node another port";
    let open = || {
        let family = if listen.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
        let socket =
            rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
        if listen.is_ipv6() {
            rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
        }
        rustix::net::bind(&socket, &listen).map(|()| UdpSocket::from(socket))
    };
    open()
        .map_err(std::io::Error::from)
        .with_context(|| format!("cannot listen on {listen} for datagrams (UDP): {advice}"))
}
