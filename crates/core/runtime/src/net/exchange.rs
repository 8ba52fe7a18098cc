//! What the hosts of a node share: the addresses of the other nodes, the listener, and the choice of the host that receives a message.
//!
//! | a message to a process of | goes to |
//! |---------------------------|---------|
//! | a shard that a secondary host runs | that host |
//! | any other shard | the primary host, which listens |
//!
//! A connection belongs to one host of the sender. The receiver serves it on the thread of its own host for the same shard, if there is
//! one. So reading and decoding the messages of one keyspace takes no time from the others (bulkheads).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_model::{NodeId, Wire};
use quorate_protocols::mesh::Delays;
use tokio::runtime::Handle;
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::Instant;

use super::lane::Lane;
use super::mailbox::Mailbox;
use super::{Common, HostRole, Inbound, LinkChange, Net};

/// How long a new connection waits for its host to start. After that the primary host serves it.
const HOST_START_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two checks whether that host has started.
const HOST_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Gives secondary hosts links of their own, while the primary host listens for all.
pub struct Exchange<M>(pub(super) Arc<Common<M>>);

impl<M> Clone for Exchange<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: Wire + Clone + Send + 'static> Exchange<M> {
    /// Links for the host that runs the processes of `shard`. Their tasks run in the runtime that this is called in. Notifies `doorbell`
    /// when a message arrives.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn join(&self, shard: u32, doorbell: Arc<Notify>) -> Net<M> {
        let mailbox = Mailbox::new(&self.0.config, doorbell);
        let host = Arc::new(SecondaryHost { mailbox, runtime: Handle::current() });
        self.0.secondary_hosts.write().unwrap_or_else(PoisonError::into_inner).insert(shard, Arc::clone(&host));
        Net::of(Arc::clone(&self.0), HostRole::Secondary(shard, host))
    }

    /// Follows how the connections that any host of this node keeps to other nodes come up and break.
    #[must_use]
    pub fn link_changes(&self) -> broadcast::Receiver<LinkChange> {
        self.0.link_changes.subscribe()
    }

    /// Follows the nodes that answer this node on no route.
    #[must_use]
    pub fn silent_links(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.0.routing.silent.subscribe()
    }

    /// Follows how long requests take at the other nodes.
    #[must_use]
    pub fn delays(&self) -> watch::Receiver<Delays> {
        self.0.routing.delays.subscribe()
    }

    /// Adds the round trips to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut quorate_metrics::Page) {
        self.0.routing.put_metrics(page);
    }

    /// Tells all hosts that this node is about to stop, so that their processes give up their places.
    pub fn announce_stop(&self) {
        self.0.routing.condition.send_modify(|condition| condition.is_stopping = true);
        self.0.wake_hosts();
    }

    /// Follows the shards for which another node connects although no host of this node runs them.
    #[must_use]
    pub fn unserved_shards(&self) -> broadcast::Receiver<u32> {
        self.0.unserved_shards.subscribe()
    }

    /// The address at which this node last connected to `node`; `None` if it never did.
    #[must_use]
    pub fn last_address(&self, node: NodeId) -> Option<String> {
        self.0.address_book.connected(node)
    }
}

/// A host that does not listen itself.
pub(super) struct SecondaryHost<M> {
    pub mailbox: Mailbox<M>,
    /// Runs the tasks that serve the connections of this host.
    pub runtime: Handle,
}

impl<M> Common<M> {
    /// The secondary host that runs `shard`. If there is none, reports the shard as unserved and waits for a moment, since its host may be
    /// starting.
    pub(super) async fn wait_for_host(&self, shard: u32) -> Option<Arc<SecondaryHost<M>>> {
        let until = Instant::now() + HOST_START_TIMEOUT;
        while shard > 0 && self.secondary_host(shard).is_none() && Instant::now() < until {
            let _ = self.unserved_shards.send(shard); // fails if there is no subscriber
            tokio::time::sleep(HOST_POLL_INTERVAL).await;
        }
        self.secondary_host(shard)
    }

    /// The secondary host that runs `shard`; `None` if the primary host does.
    pub(super) fn secondary_host(&self, shard: u32) -> Option<Arc<SecondaryHost<M>>> {
        self.secondary_hosts.read().unwrap_or_else(PoisonError::into_inner).get(&shard).cloned()
    }

    /// Makes each host run a batch.
    pub(super) fn wake_hosts(&self) {
        self.mailbox.wake();
        let hosts = self.secondary_hosts.read().unwrap_or_else(PoisonError::into_inner);
        hosts.values().for_each(|host| host.mailbox.wake());
    }

    /// Tells the host of `shard` that one of its links has taken another route.
    pub(super) fn report_reroute(&self, shard: u32) {
        match self.secondary_host(shard) {
            Some(host) => host.mailbox.on_rerouted(),
            None => self.mailbox.on_rerouted(),
        }
    }

    /// Removes `host`, unless another one has taken over its shard.
    pub(super) fn remove_secondary(&self, shard: u32, host: &Arc<SecondaryHost<M>>) {
        let mut hosts = self.secondary_hosts.write().unwrap_or_else(PoisonError::into_inner);
        if hosts.get(&shard).is_some_and(|current| Arc::ptr_eq(current, host)) {
            hosts.remove(&shard);
        }
    }

    /// Puts each message into the mailbox of the host that runs its receiver.
    pub(super) fn put_all(&self, lane: Lane, messages: &mut Vec<Inbound<M>>) {
        while let Some(first) = messages.first() {
            let shard = first.to.shard;
            let mut rest = Vec::new();
            if messages.iter().any(|message| message.to.shard != shard) {
                (*messages, rest) = std::mem::take(messages).into_iter().partition(|message| message.to.shard == shard);
            }
            match self.secondary_host(shard) {
                Some(host) => host.mailbox.put_all(lane, messages, &self.metrics),
                None => self.mailbox.put_all(lane, messages, &self.metrics),
            }
            *messages = rest;
        }
    }
}

/// The addresses of the other nodes, from three sources.
#[derive(Default)]
pub(super) struct AddressBook {
    /// Counts the changes of `nodes`.
    version: AtomicU64,
    /// The nodes that this one talks to, with the address that the cluster's decisions or the configuration give.
    nodes: Mutex<BTreeMap<NodeId, String>>,
    /// The address that each node gave in its last hello.
    advertised: Mutex<BTreeMap<NodeId, String>>,
    /// The address at which this node last connected to each node.
    connected: Mutex<BTreeMap<NodeId, String>>,
}

impl AddressBook {
    pub fn set<'a>(&self, nodes: impl Iterator<Item = (&'a NodeId, &'a String)>) {
        let nodes = nodes.map(|(node, address)| (*node, address.clone())).collect();
        let mut current = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        *current = nodes;
        self.version.fetch_add(1, Ordering::Relaxed);
    }

    /// The nodes and their version, if they have changed since version `seen`.
    pub fn changed_since(&self, seen: u64) -> Option<(u64, BTreeMap<NodeId, String>)> {
        if self.version.load(Ordering::Relaxed) == seen {
            return None; // a change that is being made right now is seen by the next call
        }
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        Some((self.version.load(Ordering::Relaxed), nodes.clone()))
    }

    /// Records the address that a node gave in its hello. Earlier releases give none.
    pub fn set_advertised(&self, node: NodeId, address: String) {
        if !address.is_empty() {
            self.advertised.lock().unwrap_or_else(PoisonError::into_inner).insert(node, address);
        }
    }

    /// The address that the node gave in its last hello.
    pub fn advertised(&self, node: NodeId) -> Option<String> {
        self.advertised.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    /// Records the address at which a connection to the node came up.
    pub fn set_connected(&self, node: NodeId, address: String) {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner).insert(node, address);
    }

    /// The address at which a direct connection to the node last came up.
    pub fn connected(&self, node: NodeId) -> Option<String> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Where the node is.
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&node)
    }
}
