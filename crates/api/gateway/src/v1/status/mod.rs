//! `/v1/status`: how all nodes are, in one answer. It needs no majority, and names the nodes that are silent.
//!
//! The node asks all others (`own`), and its clients share their answers for `max_age`. Which members a chain has is always as new as the
//! node knows it.

mod can_lose;
mod chains;
mod own;
mod round_trips;
mod workflows;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::{Frontend, offload_message};
use quorate_model::NodeId;
use quorate_node::figures::Rates;
use quorate_node::keyspace::Cluster;
use quorate_node::membership::Standing;
use schemars::JsonSchema;
use serde::Serialize;

use super::alarms::{AlarmName, AlarmRow};
use super::content::{Reply, Served};
use super::keyspaces::{self, KeyspaceRow};
use super::parameter::{MAX_AGE, query};
use super::permission::Needs;
use super::request::Head;
use super::request::Query;
use super::route::routes;
use crate::known::chains::ChainList;
use crate::refusal::Refused;
use crate::service::Services;
use crate::survey::{Answers, SilentNode, ask_all};
use can_lose::Presence;
pub use can_lose::{CanLose, ZoneLoss};
pub use chains::{ChainReport, Chains, Condition, MemberReport, OwnRows};
pub(super) use own::HowAreYou;
use own::{NodeStatus, OwnStatus, StoreStatus};
use quorate_control::auth::Resource;
pub(super) use round_trips::{Echo, RoundTrips};
use round_trips::{RoundTripList, round_trips};
pub use workflows::{MachineEnds, UnservedQueue, WorkflowTroubles};

/// The path of the status.
pub const PATH: &str = "/v1/status";
/// How long a node waits for the others: three round trips of 300 ms.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How old the answers of the nodes may be, unless the client says.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// How many nodes take part in the figures and the round trips, which are long for each node.
const NODES_MAX: usize = 32;

routes! {
    |services, name, head, body|

    /// Show how all nodes are, and the lag and lease of each member of each chain.
    ///
    /// The node asks all others. It also answers without a majority.
    showStatus: GET "/v1/status" -> Status {
        needs: Needs::List(Resource::Node),
        run: show(services, head),
        parameters: &[MAX_AGE],
    }

    /// List keyspaces with their keys, bytes and rates.
    ///
    /// It wakes no keyspace, and keeps none awake.
    showKeyspaceStatus: GET "/v1/status/keyspaces" -> KeyspaceStatusList {
        needs: Needs::List(Resource::Keyspace),
        run: of_keyspaces(services, head),
        parameters: &[MAX_AGE],
    }

    /// Time the round trip from each node to each other one.
    showRoundTrips: GET "/v1/status/round-trips" -> RoundTripList {
        needs: Needs::List(Resource::Node),
        run: round_trips(services, head),
        parameters: &[
            query("max_age", "How long ago the node may have asked the others, like `500ms`. More than a minute counts as one.").default("5s"),
        ],
    }
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ClusterStatus")]
struct Status {
    /// The node that was asked.
    asked: u32,
    /// The nodes that answered.
    nodes: Vec<NodeStatus>,
    /// The nodes that did not answer, and why.
    unanswered: Vec<SilentNode>,
    /// The alarms that any node has in a keyspace that is awake.
    alarms: BTreeSet<KeyspaceAlarm>,
    #[serde(flatten)]
    workflows: WorkflowTroubles,
    /// How many branches of commits need a person.
    branches_in_doubt: usize,
    #[serde(flatten)]
    chains: Chains,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
struct KeyspaceAlarm {
    /// Its number.
    keyspace: u32,
    #[serde(flatten)]
    alarm: AlarmRow,
}

#[derive(Serialize, JsonSchema)]
struct KeyspaceStatusList {
    keyspaces: Vec<KeyspaceStatus>,
    /// The nodes that did not answer, and why.
    unanswered: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
struct KeyspaceStatus {
    #[serde(flatten)]
    keyspace: KeyspaceRow,
    /// Null for the kind `quorum`, and if it has slept since its nodes started.
    keys: Option<u64>,
    /// What its largest copy takes.
    bytes: Option<u64>,
    /// `None` if it has no quota.
    quota_bytes: Option<u64>,
    #[serde(flatten)]
    rates: Rates,
}

async fn show(services: &Services, head: &Head) -> Served<Status> {
    let frontend = services.frontend();
    let answers = own_statuses(services, head).await?;
    let decided = frontend.topology.decided().await?;
    let (me, presumed) = (frontend.cluster.me(), alive_in_gossip(frontend, &answers.answered));
    let can_lose = CanLose::now(services, &decided, &Presence::of(&answers, &presumed), age_max(head)?).await;
    let status = move || Status::of(me, &decided, &answers, &presumed, can_lose);
    Ok(offload_message(move || Reply::of(&status())).await?)
}

async fn of_keyspaces(services: &Services, head: &Head) -> Served<KeyspaceStatusList> {
    let answers = own_statuses(services, head).await?;
    let rows = keyspaces::rows(services.frontend()).await?;
    let decided = services.frontend().topology.decided().await?;
    let quotas: Vec<_> = rows.iter().map(|row| quota_bytes(services.frontend(), &decided, row.keyspace)).collect();
    let list = move || KeyspaceStatusList {
        keyspaces: zip(rows, quotas).map(|(row, quota)| KeyspaceStatus::of(row, quota, &answers.answered)).collect(),
        unanswered: answers.unanswered.clone(),
    };
    Ok(offload_message(move || Reply::of(&list())).await?)
}

/// The keyspaces beside the default one that refuse puts for their quota, each with a node that says so. Keyspaces without a log have no
/// alarms, and one that sleeps shows none, so their sizes count too.
pub(super) async fn full_keyspaces(services: &Services) -> Result<BTreeMap<u32, u32>, Refused> {
    let decided = services.frontend().topology.decided().await?;
    let mut full = BTreeMap::new();
    if decided.state.keyspaces.is_empty() {
        return Ok(full);
    }
    for (node, own) in ask_all(services, HowAreYou {}, ANSWER_WITHIN).await.answered {
        for (&number, store) in own.stores.range(1..) {
            let has_alarm = store.alarms.iter().any(|raised| raised.alarm == AlarmName::NoSpace);
            let is_over =
                quota_bytes(services.frontend(), &decided, number).is_some_and(|quota| store.bytes > Some(quota));
            if (has_alarm || is_over) && decided.state.members(number).contains(&NodeId(node)) {
                full.entry(number).or_insert(node);
            }
        }
    }
    Ok(full)
}

fn quota_bytes(frontend: &Frontend, decided: &Cluster, number: u32) -> Option<u64> {
    let configured = || Some(frontend.config.as_ref()?.bounds.quota_bytes);
    decided.state.quota_bytes(number).or_else(configured).filter(|bytes| *bytes > 0)
}

fn age_max(head: &Head) -> Result<Duration, Refused> {
    Ok(Query::of(head)?.max_age()?.unwrap_or(AGE_MAX))
}

async fn own_statuses(services: &Services, head: &Head) -> Result<Arc<Answers<OwnStatus>>, Refused> {
    Ok(services.cached(age_max(head)?, |_| Box::pin(ask_all(services, HowAreYou {}, ANSWER_WITHIN))).await)
}

/// The nodes that take part in the figures and the round trips.
pub(super) fn first_nodes(frontend: &Frontend) -> Vec<u32> {
    let all = frontend.topology.other_nodes().into_iter().chain([frontend.cluster.me()]);
    let all: BTreeSet<_> = all.map(|node| node.0).collect();
    all.into_iter().take(NODES_MAX).collect()
}

/// Why a node is missing that is not among [`first_nodes`].
pub(super) fn beyond_first_nodes() -> String {
    format!("only the {NODES_MAX} nodes with the lowest numbers take part")
}

/// The nodes that gossip, and have not answered. They may be busy, so their silence does not show that writes
/// wait. A node that was removed is not even asked, although it votes until another one takes its place.
fn alive_in_gossip(frontend: &Frontend, answered: &[(u32, OwnStatus)]) -> BTreeSet<u32> {
    let Some(membership) = &frontend.membership else { return BTreeSet::new() };
    let roster = membership.known_nodes();
    let alive = roster.iter().filter(|(_, known)| known.standing == Standing::Alive);
    let mut alive: BTreeSet<_> = alive.map(|(node, _)| node.0).collect();
    for (node, _) in answered {
        alive.remove(node);
    }
    alive
}

impl Status {
    fn of(
        me: NodeId,
        cluster: &Cluster,
        answers: &Answers<OwnStatus>,
        presumed: &BTreeSet<u32>,
        can_lose: Option<CanLose>,
    ) -> Self {
        let list = ChainList::of(me, cluster, &BTreeMap::new());
        let (mut chains, mut alarms) = (Chains::of(&list), BTreeSet::new());
        for (node, own) in &answers.answered {
            chains.hear(*node, &own.chains);
            for (&keyspace, store) in &own.stores {
                alarms.extend(store.alarms.iter().map(|&alarm| KeyspaceAlarm { keyspace, alarm }));
            }
        }
        chains.judge(presumed);
        chains.can_lose = can_lose;
        let owns = || answers.answered.iter().map(|(_, own)| own);
        // A node that has just returned still believes in its old place, which another node has by now.
        let places = list.places();
        let placed = |own: &OwnStatus| {
            let place = places.get(&own.node.node).copied().unwrap_or("none").to_owned();
            NodeStatus { place, ..own.node.clone() }
        };
        Self {
            asked: list.asked,
            nodes: owns().map(placed).collect(),
            unanswered: answers.unanswered.clone(),
            alarms,
            workflows: WorkflowTroubles::of(&Vec::from_iter(owns().map(|own| &own.workflows))),
            branches_in_doubt: owns().map(|own| own.branches_in_doubt).max().unwrap_or(0),
            chains,
        }
    }
}

impl KeyspaceStatus {
    fn of(keyspace: KeyspaceRow, quota_bytes: Option<u64>, answers: &[(u32, OwnStatus)]) -> Self {
        let store_at = |node: &u32| answers.iter().find(|(its, _)| its == node)?.1.stores.get(&keyspace.keyspace);
        let stores: Vec<_> = keyspace.nodes.iter().filter_map(store_at).collect();
        Self::of_stores(keyspace, quota_bytes, &stores)
    }

    /// A copy may lag, and any that is over the quota raises the alarm, so the largest counts. Each request is served at one node, so the
    /// rates add up.
    fn of_stores(keyspace: KeyspaceRow, quota_bytes: Option<u64>, stores: &[&StoreStatus]) -> Self {
        let rates = Rates {
            reads_per_s: stores.iter().fold(0.0, |sum, store| sum + store.rates.reads_per_s),
            writes_per_s: stores.iter().fold(0.0, |sum, store| sum + store.rates.writes_per_s),
        };
        let keys = stores.iter().find_map(|store| store.keys);
        let bytes = stores.iter().filter_map(|store| store.bytes).max();
        Self { keyspace, keys, bytes, quota_bytes, rates }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_copy_that_lags_does_not_hide_that_the_keyspace_is_full() {
        let row =
            json!({"keyspace": 1, "name": "small", "prefix": "small/", "replication": "quorum", "nodes": [1, 2, 3]});
        let row: KeyspaceRow = serde_json::from_value(row).expect("a row");
        let mut stores = [Some(0), Some(21_000), None].map(|bytes| StoreStatus { bytes, ..StoreStatus::default() });
        for _ in 0..stores.len() {
            stores.rotate_left(1);
            assert_eq!(KeyspaceStatus::of_stores(row.clone(), Some(20_000), &stores.each_ref()).bytes, Some(21_000));
        }
    }
}
