//! Keeps this node's journal of events in step with those of the other nodes.
//!
//! A node asks for all that another one has after its own cursor, also of third nodes. It asks one node each second, so that events outlive
//! the node that recorded them, and all nodes before it answers a client. The regular fetches also show a slow network (`distance`).

mod distance;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_events::Journal;
use quorate_model::NodeId;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use self::distance::Distance;
use crate::cluster::Topology;
use crate::peers::Peers;

/// How often a node asks the next other node.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client waits for the other nodes. A node that takes longer is named as unreached, and its events come with a later answer.
const REFRESH_WITHIN: Duration = Duration::from_millis(600);
/// How long a node waits for another one while no client waits.
const FETCH_WITHIN: Duration = Duration::from_secs(5);
/// The most events of one answer.
const BATCH_LEN_MAX: usize = 1_000;

/// See the module.
#[derive(Clone)]
pub struct Journals {
    topology: Arc<Topology>,
    peers: Arc<Peers>,
    /// The last refresh. Locked during a refresh, so that clients share one.
    refreshed: Arc<Mutex<Option<Refresh>>>,
}

struct Refresh {
    began: Instant,
    unreached: Vec<u32>,
}

impl Journals {
    pub(crate) fn new(topology: Arc<Topology>, peers: Arc<Peers>) -> Self {
        Self { topology, peers, refreshed: Arc::default() }
    }

    /// Fetches from one node after the other, for ever.
    pub fn follow(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            let me = this.topology.me();
            let mut distances = BTreeMap::<NodeId, Distance>::new();
            // Each node begins at another place, so that they do not all ask the same one.
            let mut turn = me.0 as usize;
            loop {
                sleep(FETCH_INTERVAL).await;
                let others = this.topology.other_nodes();
                distances.retain(|node, _| others.contains(node));
                if others.is_empty() {
                    continue;
                }
                let node = others[turn % others.len()];
                let distance = distances.entry(node).or_default();
                let began = Instant::now();
                if !this.fetch(node, FETCH_WITHIN).await {
                    distance.on_silence();
                } else if let Some(change) = distance.on_round_trip(began.elapsed()) {
                    change.notice(me, node).record();
                }
                if !distance.keeps_turn() {
                    turn += 1;
                }
            }
        })
    }

    /// Fetches all that the other nodes had recorded at the time `as_of`. Returns the nodes that did not answer.
    pub fn refresh(&self, as_of: Instant) -> BoxFuture<'_, Vec<u32>> {
        Box::pin(async move {
            let mut refreshed = self.refreshed.lock().await;
            if let Some(last) = refreshed.as_ref().filter(|last| last.began >= as_of) {
                return last.unreached.clone();
            }
            let (began, others) = (Instant::now(), self.topology.other_nodes());
            let answered = join_all(others.iter().map(|node| self.fetch(*node, REFRESH_WITHIN))).await;
            let unreached: Vec<_> =
                others.iter().zip(answered).filter(|(_, did)| !did).map(|(node, _)| node.0).collect();
            *refreshed = Some(Refresh { began, unreached: unreached.clone() });
            unreached
        })
    }

    /// Returns whether this node has all events of that journal now.
    async fn fetch(&self, node: NodeId, within: Duration) -> bool {
        let Some(journal) = Journal::of_process() else { return false };
        let fetching = async {
            loop {
                let answer = self.peers.events_after(node, journal.end().to_string()).await?;
                let events: Vec<_> = serde_json::from_slice(&answer).ok()?;
                let is_all = events.len() < BATCH_LEN_MAX;
                journal.merge(events);
                if is_all {
                    return Some(());
                }
            }
        };
        timeout(within, fetching).await.is_ok_and(|fetched| fetched.is_some())
    }
}

/// The answer to another node: the next events after its cursor, as JSON. `None` if that is no cursor.
pub(crate) fn events_after(cursor: &str) -> Option<Bytes> {
    let cursor = cursor.parse().ok()?;
    let events = Journal::of_process().map(|journal| journal.lacking(&cursor, BATCH_LEN_MAX));
    serde_json::to_vec(&events.unwrap_or_default()).ok().map(Bytes::from)
}
