//! What each node says about itself when another node asks for the status. It wakes no keyspace, and keeps none awake.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use quorate_frontend::{Frontend, Health};
use quorate_node::figures::Rates;
use quorate_node::keyspace::View;
use quorate_node::metrics::resident_bytes;
use quorate_node::mounts::Mount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::chains::OwnRows;
use super::workflows::OwnWorkflows;
use crate::service::Services;
use crate::survey::Question;
use crate::v1::alarms::AlarmRow;

/// The question.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::v1) struct HowAreYou {}

/// The answer. It has at most two short rows for each keyspace, and one for each state machine and activity that has metrics.
#[derive(Serialize, Deserialize)]
pub(in crate::v1) struct OwnStatus {
    pub node: NodeStatus,
    pub chains: OwnRows,
    /// By keyspace, for those that run here or have done so since the node started.
    pub stores: BTreeMap<u32, StoreStatus>,
    #[serde(flatten)]
    pub workflows: OwnWorkflows,
    /// Of the whole cluster, as far as this node knows.
    pub branches_in_doubt: usize,
}

/// How a node is.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(in crate::v1) struct NodeStatus {
    pub node: u32,
    /// Its place in the chain of the default keyspace, which is `follower` for a distant one, or `leader` or `follower` under consensus, or
    /// `spare`, or `none` if it was removed.
    pub place: String,
    /// What keeps it from serving.
    pub problems: Vec<String>,
    /// The revision of its copy of the default keyspace; `None` if it has no current one.
    pub revision: Option<u64>,
    pub applied_index: u64,
    pub bytes: Option<u64>,
    pub leases: Option<u64>,
    /// Of clients.
    pub connections: i64,
    pub memory_bytes: u64,
    /// When its process started, since 1970.
    pub started_ms: u64,
}

/// A node's copy of one keyspace.
#[derive(PartialEq, Default, Serialize, Deserialize)]
pub(in crate::v1) struct StoreStatus {
    pub keys: Option<u64>,
    pub bytes: Option<u64>,
    pub rates: Rates,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<AlarmRow>,
}

impl Question for HowAreYou {
    const NAME: &'static str = "status";
    type Answer = OwnStatus;

    async fn answer(self, services: &Services) -> Result<OwnStatus, String> {
        let frontend = services.frontend();
        let health = frontend.leader.health().await.map_err(|error| error.to_string())?;
        let list = crate::known::chains::known(frontend).await.map_err(|refused| refused.1)?;
        let place = list.places().get(&list.asked).copied().unwrap_or("none");

        let mounts = frontend.mounts.all();
        let others = join_all(mounts.iter().map(|mount| StoreStatus::of_mount(frontend, mount))).await;
        let mut stores: BTreeMap<_, _> = mounts.iter().map(|mount| mount.number).zip(others).collect();
        stores.insert(0, StoreStatus::of(frontend, 0, health.view.as_ref()));
        stores.retain(|_, store| *store != StoreStatus::default());
        Ok(OwnStatus {
            node: NodeStatus::of(frontend, place, health),
            chains: OwnRows::from(&list),
            stores,
            workflows: services.workflows().map(OwnWorkflows::of).unwrap_or_default(),
            branches_in_doubt: frontend.metrics.branches_in_doubt.load(Ordering::Relaxed),
        })
    }
}

impl NodeStatus {
    fn of(frontend: &Frontend, place: &str, Health { status, view, problem }: Health) -> Self {
        let mut problems = Vec::from_iter(problem);
        if !frontend.leader.has_leader() {
            problems.push("this node reaches no node that orders writes".to_owned());
        }
        Self {
            node: frontend.cluster.me().0,
            place: place.to_owned(),
            problems,
            revision: view.as_ref().map(|view| view.revision().0),
            applied_index: status.applied_index,
            bytes: view.as_ref().map(View::bytes_in_use),
            leases: view.as_ref().map(View::lease_count),
            connections: frontend.metrics.connections.get(),
            memory_bytes: resident_bytes().unwrap_or(0),
            started_ms: frontend.metrics.started_at_ms,
        }
    }
}

impl StoreStatus {
    fn of(frontend: &Frontend, keyspace: u32, view: Option<&View>) -> Self {
        Self {
            keys: view.map(View::keys),
            bytes: view.map(View::bytes_in_use),
            rates: frontend.metrics.figures.rates_of(keyspace),
            alarms: view.into_iter().flat_map(View::alarms).map(AlarmRow::from).collect(),
        }
    }

    /// Where no store runs, the size is what the loop has published last.
    async fn of_mount(frontend: &Frontend, mount: &Mount) -> Self {
        let view = match mount.keyspace() {
            Some(keyspace) => keyspace.look().await.ok(),
            None => None,
        };
        let store = Self::of(frontend, mount.number, view.as_ref());
        if view.is_some() { store } else { Self { keys: mount.metrics.keys(), bytes: mount.metrics.bytes(), ..store } }
    }
}
