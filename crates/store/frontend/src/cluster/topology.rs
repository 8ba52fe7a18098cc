//! The topology: which keyspace has a key, and which nodes have a keyspace, as far as this node has heard from the `_system` log.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_control::swami::{self, Answer, NewKeyspace, Replication, State};
use quorate_kv::{Revision, Span};
use quorate_model::{Feature, NodeId};
use quorate_node::keyspace::{Cluster as Decided, Keyspace, Refusal, is_counted_by, is_of_replica};
use quorate_node::membership::Membership;
use quorate_node::mounts::{LocalBackend, Mount, Mounts};
use quorate_protocols::mesh::Delays;
use quorate_protocols::operation::hanging_sync_limit;
use quorate_protocols::paxos::log::{Outcome, Request as LogRequest};
use quorate_runtime::clock;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Cluster;
use crate::error::{Error, Pending};
use crate::limits::RequestLimits;
use crate::request::typed;

/// How long a request waits for this node to learn to which keyspace its keys were moved, and how often it checks. The
/// wait covers three writes to the `_system` log at round trips of 300 ms and syncs of 1 s.
pub(crate) const REROUTE_WAIT_MAX: Duration = Duration::from_secs(7);
pub(crate) const REROUTE_INTERVAL: Duration = Duration::from_millis(10);
/// How long a node has to answer, whatever gossip says of it: a suspicion may be wrong.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(1);
/// How long a report waits for the `_system` log: three round trips of 300 ms.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);

/// A shorter delay is not worth moving what is under way.
fn hanging_delay() -> Duration {
    hanging_sync_limit(Duration::ZERO, Duration::ZERO)
}

/// Where the keys and the keyspaces are; see the module.
pub struct Topology {
    /// The node's first loop, which has the default keyspace with all leases, and a client of the `_system` log.
    pub(crate) keyspace: Keyspace,
    pub(crate) mounts: Mounts,
    pub(crate) cluster: Cluster,
    pub(crate) membership: Option<Membership>,
    pub(crate) silent_links: Option<watch::Receiver<BTreeSet<NodeId>>>,
    pub(crate) delays: Option<watch::Receiver<Delays>>,
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) request_limits: RequestLimits,
}

/// A node that a request can be sent to.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its id.
    pub node: NodeId,
    /// The address of its client port.
    pub client: String,
}

impl Topology {
    pub(crate) fn me(&self) -> NodeId {
        self.cluster.me()
    }

    /// The other nodes that have ever run in this cluster, and were not removed.
    #[must_use]
    pub fn other_nodes(&self) -> Vec<NodeId> {
        let state = self.state();
        let others = state.nodes.iter().filter(|(node, known)| **node != self.me() && known.has_begun());
        others.map(|(node, _)| *node).collect()
    }

    /// The nodes that do not run, as far as gossip knows.
    #[must_use]
    pub fn down(&self) -> Vec<NodeId> {
        self.membership.as_ref().map(Membership::known_nodes).unwrap_or_default().down(clock::now())
    }

    /// How long a request waits for its answer.
    pub(crate) fn patience(&self) -> Duration {
        self.keyspace.patience()
    }

    /// The newest decisions that this node has heard of.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.mounts.directory().borrow().state)
    }

    /// The feature level of the cluster, as far as this node knows.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.mounts.directory().borrow().state.level
    }

    /// Whether the cluster has this feature. Waits a moment, since a cluster raises its level soon after it was founded or upgraded.
    pub async fn reaches(&self, feature: Feature) -> bool {
        self.reaches_level(feature.level()).await
    }

    /// The same for all features of a level.
    pub async fn reaches_level(&self, level: u32) -> bool {
        let mut directory = self.mounts.directory();
        let reached = timeout(REROUTE_WAIT_MAX, directory.wait_for(|directory| directory.state.level >= level));
        reached.await.is_ok_and(|reached| reached.is_ok())
    }

    /// Sends a command about nodes, chains and keyspaces to the configuration master.
    ///
    /// # Errors
    /// See [`Refusal`]. When the configuration master itself refuses a command, that is an [`Answer`], not an error.
    pub fn decide(&self, command: swami::Command) -> Pending<'_, Answer, Refusal> {
        self.ask_system(LogRequest::Command(command))
    }

    /// Asks for a new keyspace. If the request names no nodes, the keyspace gets nodes that run, as far as the zones allow.
    ///
    /// # Errors
    /// As for [`Topology::decide`].
    pub fn create(&self, wish: NewKeyspace) -> Pending<'_, Answer, Refusal> {
        let down = self.down();
        if down.is_empty() || !Feature::AvoidingDownNodes.is_on(self.level()) {
            self.decide(swami::Command::Create(wish))
        } else {
            self.decide(swami::Command::CreateAvoiding(wish, down))
        }
    }

    fn ask_system(&self, request: LogRequest<swami::Command, swami::Query>) -> Pending<'_, Answer, Refusal> {
        Box::pin(async move {
            match self.keyspace.system(request).await? {
                Outcome::Answer(answer) => Ok(answer),
                Outcome::Changed => Err(Refusal::Unfit),
            }
        })
    }

    /// The state of the configuration master as this node knows it.
    pub fn decided(&self) -> Pending<'_, Box<Decided>, Refusal> {
        Box::pin(async move { self.keyspace.cluster().await })
    }

    /// Like [`Topology::decided`], with all changes from before the call. `None` if the `_system` log does not answer soon.
    pub fn decided_by_now(&self) -> BoxFuture<'_, Option<Box<Decided>>> {
        Box::pin(async move {
            let asking = self.ask_system(LogRequest::Query(swami::Query::Since(self.state().revision)));
            let answer = timeout(CONFIRMED_WITHIN, asking).await.ok()?.ok()?;
            let mut decided = self.decided().await.ok()?; // after the read, from which the node may have learned of new voters
            match answer {
                Answer::Everything(state) if state.revision > decided.state.revision => decided.state = *state,
                Answer::Everything(_) | Answer::Unchanged => {}
                _ => return None,
            }
            Some(decided)
        })
    }

    /// Whether this node has learned what was decided while it did not run. Until then, each call asks the `_system` log once.
    pub async fn has_caught_up(&self) -> bool {
        if !self.has_caught_up.load(Ordering::Relaxed)
            && self.decided_by_now().await.is_some_and(|newest| self.state().revision >= newest.state.revision)
        {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        self.has_caught_up.load(Ordering::Relaxed)
    }

    /// A linearizable read of the `_system` log: this node's own copy may lack a new keyspace.
    pub async fn newest_state(&self) -> Result<Box<State>, Error> {
        typed(self.ask_system(LogRequest::Query(swami::Query::Since(u64::MAX))).await?)
    }

    /// The number of the keyspace that has all keys of `span`, whichever nodes it runs on.
    ///
    /// # Errors
    /// When they are in several keyspaces.
    pub fn number_of(&self, span: &Span) -> Result<u32, Error> {
        Ok(self.mounts.holding([span])?.map_or(0, |mount| mount.number))
    }

    /// How the keyspace that has `key` is replicated, as far as this node knows.
    pub fn replication_of(&self, key: &Bytes) -> Replication {
        let mount = self.mounts.holding([&Span::Key(key.clone())]).ok().flatten();
        mount.map_or_else(|| self.mounts.directory().borrow().state.default_replication(), |mount| mount.replication)
    }

    /// Whether the version of `key` that was read at revision `now` can be compared with what a client read at
    /// `revision`. Each gossiping replica counts its own revisions, and two writes to a register may have the same
    /// revision.
    pub fn is_comparable(&self, key: &Bytes, revision: Revision, now: Revision) -> bool {
        match self.replication_of(key) {
            Replication::Quorum => false,
            Replication::Gossip => is_of_replica(revision, now),
            Replication::Local | Replication::Chain | Replication::Consensus => true,
        }
    }

    /// Refuses to read `span` at a revision that another gossiping replica counted: this replica does not know the
    /// state at that revision.
    pub(crate) fn check_revision_is_local(&self, span: &Span, revision: Revision) -> Result<(), Error> {
        if revision == Revision(0) {
            return Ok(());
        }
        let mount = self.mounts.holding([span]).ok().flatten();
        let gossips = mount.is_some_and(|mount| mount.replication == Replication::Gossip);
        if !gossips || is_counted_by(self.me(), revision) { Ok(()) } else { Err(Error::Compacted) }
    }

    /// The other members of a keyspace, as far as this node knows. The one that orders the writes comes first, unless another is far
    /// quicker. Those that are silent come last.
    pub(crate) fn others_with(&self, number: u32) -> Vec<Peer> {
        let state = self.state();
        let others = state.members(number).iter().filter(|node| **node != self.me());
        let reached =
            |node: &NodeId| Some(Peer { node: *node, client: state.nodes.get(node)?.addresses.client.clone() });
        let mut peers: Vec<_> = others.filter_map(reached).collect();
        // Gossiping replicas differ, so a client keeps its own for as long as that works.
        let gossips = state.keyspaces.get(&number).is_some_and(|it| it.replication == Replication::Gossip);
        let least = if gossips { hanging_delay() } else { Duration::ZERO };
        peers.sort_by_cached_key(|peer| (self.is_silent(peer.node), self.is_outdone(number, peer.node, least)));
        peers
    }

    /// Whether `node` takes as long as a disk that hangs, and another member of the keyspace is far quicker.
    pub(crate) fn hangs(&self, number: u32, node: NodeId) -> bool {
        self.is_outdone(number, node, hanging_delay())
    }

    /// Never in a chain, whose writes wait for every member.
    fn is_outdone(&self, number: u32, node: NodeId, least: Duration) -> bool {
        let state = self.state();
        let Some(delays) = self.delays.as_ref().filter(|_| !state.chains.contains_key(&number)) else { return false };
        let others = state.members(number).iter().copied().filter(|other| *other != self.me());
        delays.borrow().is_outdone(node, others, least)
    }

    /// Waits until `node` begins to hang.
    pub(crate) async fn until_hanging(&self, number: u32, node: NodeId) {
        let Some(mut delays) = self.delays.clone() else { return pending().await };
        let mut hangs = self.hangs(number, node);
        while delays.changed().await.is_ok() {
            if !std::mem::replace(&mut hangs, self.hangs(number, node)) && hangs {
                return;
            }
        }
        pending().await // this node is shutting down
    }

    /// Whether the node has stopped answering gossip, or is suspected of that; or no work gets to it or through it.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.known_nodes().is_silent(node))
            || self.is_unreached(node)
            || !self.state().works(node)
    }

    /// Whether the node answers this one on no route.
    pub(crate) fn is_unreached(&self, node: NodeId) -> bool {
        self.silent_links.as_ref().is_some_and(|links| links.borrow().contains(&node))
    }

    /// Waits until a node falls silent, but at least for `min`. What is silent already does not count: the node may only get no datagrams,
    /// and a distant one may be slow to dial.
    pub(crate) async fn until_silent(&self, node: NodeId, min: Duration) {
        let known_nodes =
            self.membership.as_ref().map(Membership::watch).filter(|known_nodes| !known_nodes.borrow().is_silent(node));
        let links = self.silent_links.clone().filter(|links| !links.borrow().contains(&node));
        let directory = Some(self.mounts.directory()).filter(|directory| directory.borrow().state.works(node));
        let suspected = async {
            tokio::time::sleep(SILENT_AFTER).await;
            known_nodes?.wait_for(|known_nodes| known_nodes.is_silent(node)).await.ok().map(drop)
        };
        if !min.is_zero() {
            tokio::time::sleep(min).await;
        }
        tokio::select! {
            Some(()) = suspected => {}
            Some(()) = async { links?.wait_for(|links| links.contains(&node)).await.ok().map(drop) } => {}
            Some(()) = async { directory?.wait_for(|it| !it.state.works(node)).await.ok().map(drop) } => {}
            else => pending().await,
        }
    }

    /// Waits until this node learns that another node is not a member of the keyspace any more.
    pub(crate) async fn until_left(&self, number: u32, node: NodeId) {
        let mut directory = self.mounts.directory();
        if directory.wait_for(|directory| !directory.state.members(number).contains(&node)).await.is_err() {
            pending().await // this node is shutting down
        }
    }

    /// Whether this node orders the log of `keyspace`. Two nodes may think so for a moment, so this is only good for sharing work.
    pub(crate) async fn orders(&self, keyspace: &Keyspace) -> bool {
        keyspace.was_head()
            && keyspace.status().await.is_ok_and(|status| status.serving && status.head == self.cluster.member_id)
    }

    /// Whether this node was removed from the cluster. Other nodes then refuse its requests.
    pub(crate) fn was_removed(&self) -> bool {
        let directory = self.mounts.directory();
        let state = &directory.borrow().state;
        state.was_removed(self.me())
    }

    /// Whether the keyspace with this number existed, and was deleted.
    pub(crate) fn was_deleted(&self, number: u32) -> bool {
        number > 0 && self.mounts.directory().borrow().state.was_deleted(number)
    }

    /// Whether this node is a member of a keyspace whose event loop does not run at present.
    pub(crate) fn may_wake(&self, number: u32) -> bool {
        let runs = |mount: &Mount| mount.number == number && mount.backend.is_some();
        number > 0
            && self.mounts.directory().borrow().state.members(number).contains(&self.me())
            && !self.mounts.all().iter().any(runs)
    }

    /// See [`Mounts::asleep_at`].
    pub(crate) fn asleep_at(&self, number: u32) -> Option<Revision> {
        self.mounts.asleep_at(number, self.me())
    }

    /// If this node is a member of a keyspace that sleeps, wakes the keyspace and waits until it serves. Used for
    /// requests that are not forwarded.
    pub fn awake(&self, number: u32) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (asked_at, me) = (Instant::now(), self.me());
            while asked_at.elapsed() < REROUTE_WAIT_MAX
                && number > 0
                && self.mounts.directory().borrow().state.members(number).contains(&me)
            {
                let mounts = self.mounts.all();
                match mounts.iter().find(|mount| mount.number == number).map(|mount| &mount.backend) {
                    Some(Some(LocalBackend::Store(keyspace)))
                        if !keyspace.status().await.is_ok_and(|status| status.serving) => {}
                    Some(None) => self.mounts.wake(number),
                    _ => return,
                }
                tokio::time::sleep(REROUTE_INTERVAL).await;
            }
        })
    }
}
