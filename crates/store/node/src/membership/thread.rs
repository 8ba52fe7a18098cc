//! The thread of membership: it hosts the gossip member and publishes the member's changes in the known nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use quorate_model::{NodeId, Pid};
use quorate_protocols::gossip::{Fact, LocalMessage, Member, Message, Options, PeerMessage};
use quorate_runtime::clock;
use quorate_runtime::datagram::{DatagramHost, DatagramMetrics, Datagrams, KeyRing, RecordFile, Seal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout_at};

use super::known_nodes::{KnownNodes, Standing};
use super::load::LoadMeter;
use super::{Gauges, Request, resolver};

/// How often the load is measured.
const LOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node that leaves waits for other nodes to acknowledge that.
const LEAVE_ACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How many nodes must acknowledge that this one leaves, if there are so many. They tell the rest.
const LEAVE_ACKS_LEN: usize = 3;
/// How many resolved addresses may wait for the thread.
const RESOLVED_LEN_MAX: usize = 16;

/// What the thread needs to start.
pub(super) struct Inputs {
    pub me: NodeId,
    pub member: Member,
    pub records: RecordFile,
    pub ring: KeyRing,
    pub socket: UdpSocket,
    pub others: BTreeMap<NodeId, String>,
    /// The address at which other nodes reach this one. If it is a name, it may resolve only later, or to another address.
    pub own_name: String,
    pub publish: watch::Sender<KnownNodes>,
    pub gauges: Arc<Gauges>,
}

/// Runs until a request to leave, or until the last handle is dropped. Sends the socket's counters to `started` once it runs.
pub(super) fn run(
    inputs: Inputs,
    mut requests: mpsc::Receiver<Request>,
    started: oneshot::Sender<Arc<DatagramMetrics>>,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start gossip")?;
    runtime.block_on(async {
        let is_ipv4 = inputs.socket.local_addr().is_ok_and(|address| address.is_ipv4());
        let (resolved, mut addresses) = mpsc::channel(RESOLVED_LEN_MAX);
        let names = watch::Sender::<BTreeMap<_, _>>::new(
            inputs.others.iter().map(|(node, name)| (*node, (name.clone(), 0))).collect(),
        );
        names.send_modify(|names| drop(names.insert(inputs.me, (inputs.own_name.clone(), 0))));
        tokio::spawn(resolver::run(names.subscribe(), is_ipv4, resolved));
        let mut gossip = Gossip::start(inputs, started).await?;
        let mut load_timer = interval_at(Instant::now() + LOAD_INTERVAL, LOAD_INTERVAL);
        load_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(Request::Leave(done)) => {
                        gossip.leave().await;
                        let _ = done.send(()); // the caller may have stopped waiting
                        return Ok(());
                    }
                    Some(Request::Linked(node, at)) => {
                        if let Some(at) = at {
                            names.send_modify(|names| {
                                let (name, connections) = names.entry(node).or_default();
                                (*name, *connections) = (at, *connections + 1);
                            });
                        }
                        gossip.host.tell(LocalMessage::Connected(node).into());
                    }
                    Some(Request::SignOfLife(node)) => gossip.send_sign_of_life(node),
                    Some(Request::SetRing(ring)) => gossip.host.datagrams_mut().seal_mut().set_ring(ring),
                    None => return Ok(()),
                },
                Some((node, address)) = addresses.recv() => gossip.set_address(node, address),
                _ = load_timer.tick() => gossip.report_load(),
                senders = gossip.host.turn() => gossip.on_heard(senders),
            }
            gossip.publish_changes();
        }
    })
}

struct Gossip {
    me: NodeId,
    configured: BTreeSet<NodeId>,
    /// Nodes whose address comes from the configuration or from a connection. It takes precedence over the address in their profiles.
    located: BTreeSet<NodeId>,
    host: DatagramHost<Member>,
    load: LoadMeter,
    known_nodes: KnownNodes,
    publish: watch::Sender<KnownNodes>,
    gauges: Arc<Gauges>,
}

impl Gossip {
    async fn start(inputs: Inputs, started: oneshot::Sender<Arc<DatagramMetrics>>) -> anyhow::Result<Self> {
        let Inputs { me, member, records, ring, socket, others, publish, gauges, .. } = inputs;
        let socket = tokio::net::UdpSocket::from_std(socket).context("the socket for gossip is broken")?;
        let seal = Seal::new(me, member.next_epoch(), ring, Options::default().members_len_max);
        let mut datagrams = Datagrams::new(socket, seal).await.context("the socket for gossip is broken")?;
        let metrics = datagrams.metrics();
        let load = LoadMeter::new();
        let mut located = BTreeSet::new();
        for (node, address) in others {
            // The resolver looks up host names later.
            if let Ok(address) = address.parse() {
                datagrams.set_address(node, address);
                located.insert(node);
            }
        }
        let known_nodes = publish.borrow().clone();
        let configured = known_nodes.iter().map(|(node, _)| node).collect();
        let host = DatagramHost::start(Pid::gossip(me.0), member, records, datagrams);
        let mut gossip = Self { me, configured, located, host, load, known_nodes, publish, gauges };
        gossip.publish_changes();
        let _ = started.send(metrics); // fails if the caller stopped waiting; then no handle exists, and the thread ends
        Ok(gossip)
    }

    fn set_address(&mut self, node: NodeId, address: SocketAddr) {
        if node == self.me {
            return self.set_own_address(address);
        }
        let was_located = !self.located.insert(node);
        self.host.datagrams_mut().set_address(node, address);
        if was_located || self.known_nodes.get(node).is_some_and(|known| known.standing != Standing::Alive) {
            self.host.tell(LocalMessage::Connected(node).into()); // what was sent to the node so far went astray
        }
    }

    fn set_own_address(&mut self, address: SocketAddr) {
        let own = self.known_nodes.get(self.me).and_then(|known| known.profile.clone());
        let Some(own) = own.filter(|own| own.addresses.peer != address) else { return };
        let mut profile = (*own).clone();
        if profile.addresses.client.ip() == profile.addresses.peer.ip() {
            profile.addresses.client.set_ip(address.ip());
        }
        (profile.addresses.peer, profile.addresses.gossip) = (address, address);
        self.host.tell(LocalMessage::Describe(Box::new(profile)).into());
    }

    /// A member of any release ignores a `Nack` whose sender is its target, since no target is a helper of its own probe. A ping would
    /// use up the repetitions of rumours on a node that may be dead.
    fn send_sign_of_life(&mut self, node: NodeId) {
        let nothing = PeerMessage::Nack { target: self.me, asked: clock::now() };
        self.host.datagrams_mut().send(node, &nothing.into());
    }

    fn on_heard(&self, senders: Vec<NodeId>) {
        let known = senders.into_iter().filter(|node| self.known_nodes.get(*node).is_some());
        self.gauges.heard().extend(known.map(|node| (node, clock::now())));
    }

    fn report_load(&mut self) {
        let own = self.known_nodes.get(self.me).and_then(|known| known.profile.clone());
        if let (Some(own), Some(load_per_mille)) = (own, self.load.changed()) {
            let mut profile = (*own).clone();
            profile.load_per_mille = load_per_mille;
            self.host.tell(LocalMessage::Describe(Box::new(profile)).into());
        }
    }

    /// Takes the member's changes into the known nodes and publishes those. Returns whether the member has completed the last request.
    fn publish_changes(&mut self) -> bool {
        let (mut is_done, mut has_changed) = (false, false);
        while let Some(message) = self.host.take_output() {
            match message {
                Message::Local(LocalMessage::Changed(fact)) => {
                    self.learn(&fact);
                    has_changed = true;
                }
                Message::Local(LocalMessage::Forgotten(node)) => {
                    self.forget(node);
                    has_changed = true;
                }
                Message::Local(LocalMessage::Done) => is_done = true,
                _ => {} // the other messages are answers to requests that this thread never makes
            }
        }
        if has_changed {
            self.publish.send_replace(self.known_nodes.clone());
        }
        let member = self.host.process();
        self.gauges.health_signs.store(member.health().signs(), Ordering::Relaxed);
        self.gauges.rumours.store(member.rumours_len() as u64, Ordering::Relaxed);
        is_done
    }

    fn learn(&mut self, fact: &Fact) {
        let now = clock::now();
        let before = self.known_nodes.get(fact.node).map(|known| (known.standing, known.incarnation.epoch));
        self.known_nodes.learn(fact, now);
        let standing = Standing::from(&fact.standing);
        if before != Some((standing, fact.incarnation.epoch)) && fact.node != self.me {
            tracing::info!("node {} is {} now (epoch {})", fact.node.0, standing.name(), fact.incarnation.epoch);
        }
        if let Some(profile) = fact.profile()
            && fact.node != self.me
            && !self.located.contains(&fact.node)
            && resolver::is_reachable(profile.addresses.gossip)
        {
            self.host.datagrams_mut().set_address(fact.node, profile.addresses.gossip);
        }
    }

    fn forget(&mut self, node: NodeId) {
        let is_configured = self.configured.contains(&node);
        self.known_nodes.forget(node, is_configured, clock::now());
        self.gauges.heard().remove(&node);
        if !is_configured {
            self.host.datagrams_mut().forget(node);
        }
    }

    /// Tells other nodes that this one leaves, and waits for acknowledgements, at most for [`LEAVE_ACK_TIMEOUT`]. The member announces it
    /// in pings, so a datagram that arrives from a node afterwards counts as that node's acknowledgement.
    async fn leave(&mut self) {
        let is_up = |standing| matches!(standing, Standing::Alive | Standing::Suspected);
        let others = self.known_nodes.iter().filter(|(node, known)| *node != self.me && is_up(known.standing));
        let wanted = others.count().min(LEAVE_ACKS_LEN);
        let until = Instant::now() + LEAVE_ACK_TIMEOUT;
        let mut acknowledged = BTreeSet::new();
        self.host.tell(LocalMessage::Leave.into());
        let mut is_done = self.publish_changes();
        while !is_done && acknowledged.len() < wanted {
            let Ok(senders) = timeout_at(until, self.host.turn()).await else { return };
            acknowledged.extend(senders);
            is_done = self.publish_changes();
        }
    }
}
