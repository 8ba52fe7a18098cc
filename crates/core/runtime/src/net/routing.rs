//! Runs the [`Mesh`] of a node, and publishes its routes to the links and its conclusions to the hosts.
//!
//! Greetings have a lane and a thread of their own. So their round trips show the network, and neither a queue of work nor a busy loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_metrics::{Histogram, Page};
use quorate_model::{DecodeError, Feature, NodeId, Wire, Writer};
use quorate_protocols::mesh::{Delays, Greeting, Mesh, Outlook, PADDING_BYTES_MAX, Route};
use quorate_protocols::operation::Condition;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::hello::{GREETED, GREETING, frame_of};
use super::{Common, Lane, LaneId, NetMetrics, PeerLane};
use crate::clock;
use crate::work::Loops;

/// The largest greeting: its padding, and news of as many nodes as a cluster may have.
pub(super) const GREETING_BYTES_MAX: usize = PADDING_BYTES_MAX + (32 << 10);

/// How often a node without peers, or in a cluster below the mesh's feature level, looks whether that has changed.
const WAITING_ROUND: Duration = Duration::from_millis(100);

/// How often a connection whose peer has another route by now looks whether its own route still works.
const RECHECK_EVERY: Duration = Duration::from_millis(50);

/// What the mesh's thread shares with the other threads.
pub(super) struct Routing {
    mesh: Mutex<Mesh>,
    /// The largest write for each node since the mesh last looked.
    uses: Mutex<BTreeMap<NodeId, usize>>,
    loops: Mutex<Loops>,
    /// How long the greetings of each peer took to be answered.
    round_trips: Mutex<BTreeMap<NodeId, Histogram>>,
    /// Tells the mesh's task that a greeting or an answer has arrived.
    news: Notify,
    runtime: OnceLock<Handle>,
    relays: watch::Sender<BTreeMap<NodeId, NodeId>>,
    pub silent: watch::Sender<BTreeSet<NodeId>>,
    pub delays: watch::Sender<Delays>,
    pub condition: watch::Sender<Condition>,
    /// The counters of the mesh's lane, apart from those of the work.
    pub metrics: NetMetrics,
}

impl Routing {
    pub fn new(me: NodeId, epoch: u64) -> Self {
        Self {
            mesh: Mutex::new(Mesh::new(me, epoch)),
            uses: Mutex::default(),
            loops: Mutex::default(),
            round_trips: Mutex::default(),
            news: Notify::new(),
            runtime: OnceLock::new(),
            relays: watch::Sender::default(),
            silent: watch::Sender::default(),
            delays: watch::Sender::default(),
            condition: watch::Sender::default(),
            metrics: NetMetrics::default(),
        }
    }

    fn mesh(&self) -> MutexGuard<'_, Mesh> {
        self.mesh.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn loops(&self) -> MutexGuard<'_, Loops> {
        self.loops.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn round_trips(&self) -> MutexGuard<'_, BTreeMap<NodeId, Histogram>> {
        self.round_trips.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn put_metrics(&self, page: &mut Page) {
        for (node, round_trips) in self.round_trips().iter() {
            page.labelled(&[("To", &format!("{:x}", node.0))], |page| {
                let help = "Round trips to another node, whose number is in hexadecimal.";
                page.histogram("etcd_network_peer_round_trip_time_seconds", help, round_trips.distribution());
            });
        }
    }

    /// The runtime of the mesh's thread.
    pub fn runtime(&self) -> Handle {
        self.runtime.get().map_or_else(Handle::current, Handle::clone)
    }

    /// Notes that this many bytes are written at once for `node`, on `route`.
    pub fn note_use(&self, node: NodeId, route: Route, bytes: usize) {
        let mut uses = self.uses.lock().unwrap_or_else(PoisonError::into_inner);
        let relay = if let Route::Via(relay) = route { Some(relay) } else { None };
        for node in [node].into_iter().chain(relay) {
            let largest = uses.entry(node).or_default();
            *largest = bytes.max(*largest);
        }
    }

    pub fn route(&self, node: NodeId) -> Route {
        route_in(&self.relays.borrow(), node)
    }

    /// Waits until the route to `node` is another one than `route`, and returns it.
    pub async fn until_other(&self, node: NodeId, route: Route) -> Route {
        let mut relays = self.relays.subscribe();
        let changed = relays.wait_for(|relays| route_in(relays, node) != route).await;
        route_in(&changed.expect("`self` keeps the sender"), node)
    }

    /// Waits until `route` has stopped working, and another route leads to `node`.
    pub async fn until_bypassed(&self, node: NodeId, route: Route) {
        loop {
            self.until_other(node, route).await;
            sleep(RECHECK_EVERY).await;
            let is_other = self.route(node) != route;
            let mesh = self.mesh();
            if is_other && (mesh.doubts(node) || matches!(route, Route::Via(relay) if mesh.doubts(relay))) {
                return;
            }
        }
    }

    /// The lane of the mesh to `node` has come up.
    pub fn on_connected(&self, node: NodeId) {
        self.mesh().on_connected(node);
        self.news.notify_one();
    }

    /// Handles a greeting of `node`, and returns the frame that answers it.
    pub fn on_greeting(&self, node: NodeId, payload: Bytes) -> Result<Vec<u8>, DecodeError> {
        let greeting = Greeting::from_bytes(payload)?;
        let answer = self.mesh().on_greeting(node, &greeting, clock::now());
        self.news.notify_one();
        Ok(frame_of(GREETED, &answer))
    }

    pub fn on_answer(&self, node: NodeId, payload: Bytes) -> Result<(), DecodeError> {
        let answer = Greeting::from_bytes(payload)?;
        let now = clock::now();
        self.mesh().on_answer(node, &answer, now);
        self.round_trips().entry(node).or_default().observe(answer.age(now));
        self.news.notify_one();
        Ok(())
    }
}

fn route_in(relays: &BTreeMap<NodeId, NodeId>, node: NodeId) -> Route {
    relays.get(&node).map_or(Route::Direct, |relay| Route::Via(*relay))
}

/// Starts the mesh's thread, which ends when the returned sender is dropped. If the system refuses a thread, this one does the work.
pub(super) fn start<M: Wire + Send + 'static>(common: &Arc<Common<M>>) -> oneshot::Sender<()> {
    let (alive, dropped) = oneshot::channel();
    let builder = std::thread::Builder::new().name("mesh".into());
    let (handles, handle) = std::sync::mpsc::channel();
    let (ended, until_ended) = oneshot::channel::<()>();
    let spawned = builder.spawn(move || {
        if let Ok(runtime) = Builder::new_current_thread().enable_all().build()
            && handles.send(runtime.handle().clone()).is_ok()
        {
            let _ = runtime.block_on(until_ended); // its sender is never used
        }
    });
    if let Some(handle) = spawned.ok().and_then(|_| handle.recv().ok()) {
        common.routing.runtime.get_or_init(|| handle);
    }
    let greeting = greet_peers(Arc::clone(common));
    common.routing.runtime().spawn(async move {
        let _keeps_thread = ended;
        tokio::select! {
            _ = dropped => {}
            () = greeting => {}
        }
    });
    alive
}

/// Never ends.
async fn greet_peers<M: Wire + Send + 'static>(common: Arc<Common<M>>) {
    let routing = &common.routing;
    while !Feature::Mesh.is_on(common.config.levels.cluster()) || common.address_book.is_empty() {
        sleep(WAITING_ROUND).await;
    }
    let mut lanes = BTreeMap::<NodeId, (String, PeerLane)>::new();
    let mut version = 0;
    loop {
        if let Some((newer, nodes)) = common.address_book.changed_since(version) {
            version = newer;
            routing.mesh().set_peers(&nodes.keys().copied().collect::<Vec<_>>());
            routing.round_trips().retain(|node, _| nodes.contains_key(node));
            lanes.retain(|node, (address, _)| nodes.get(node) == Some(address));
            for (node, address) in nodes {
                let to = LaneId { node, shard: 0, lane: Lane::Mesh };
                lanes.entry(node).or_insert_with(|| (address.clone(), PeerLane::dial(&common, to, address)));
            }
        }
        let (greetings, outlook, due) = poll(routing);
        for (node, greeting) in greetings {
            // The mesh repeats a greeting that has no answer, and the repetitions must not pile up.
            if let Some((_, lane)) = lanes.get(&node).filter(|(_, lane)| lane.queue.waiting_bytes() == 0) {
                let mut frame = Writer::default();
                frame.frame(GREETING, |out| greeting.encode(out));
                lane.queue.push(&mut frame);
            }
        }
        publish(&common, outlook);
        let _ = timeout(due - clock::now(), routing.news.notified()).await; // either is a reason to poll
    }
}

fn poll(routing: &Routing) -> (Vec<(NodeId, Greeting)>, Outlook, quorate_model::Instant) {
    let uses = std::mem::take(&mut *routing.uses.lock().unwrap_or_else(PoisonError::into_inner));
    let mut mesh = routing.mesh();
    for (node, bytes) in uses {
        mesh.note_use(node, bytes);
    }
    mesh.note_sync(crate::syncs::sync_time());
    let now = clock::now();
    mesh.note_work(routing.loops().working(now));
    (mesh.poll(now), mesh.outlook(now), mesh.due())
}

fn publish<M>(common: &Common<M>, Outlook { relays, silent, reach, delays }: Outlook) {
    fn replace<T: PartialEq>(known: &mut T, new: T) -> bool {
        std::mem::replace(known, new) != *known
    }
    let routing = &common.routing;
    routing.relays.send_if_modified(|known| replace(known, relays));
    routing.silent.send_if_modified(|known| replace(known, silent));
    routing.delays.send_if_modified(|known| replace(known, delays));
    if routing.condition.send_if_modified(|known| replace(&mut known.reach, reach)) {
        common.wake_hosts();
    }
}
