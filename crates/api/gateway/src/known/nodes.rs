//! All nodes, as far as the node that answers knows them.

use quorate_control::swami::Wanted;
use quorate_model::NodeId;
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::chains::wanted;
use crate::refusal::Refused;
use quorate_frontend::{Cluster, Frontend};
use quorate_node::keyspace;
use quorate_node::membership::{KnownNode, Membership, Standing};

/// What one node knows of all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeList {
    /// The node that answered.
    pub asked: u32,
    /// How many signs show that the node that answered receives gossip badly; 0 when it is healthy.
    pub health_signs: u32,
    /// The nodes that were ever heard of, in the order of their numbers.
    pub nodes: Vec<NodeRow>,
    /// Nodes that are registered and have never run.
    #[serde(default)]
    pub unstarted: Vec<u32>,
}

/// What is known of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeRow {
    /// Its number.
    pub node: u32,
    /// Its name; empty if the node that answered has none configured for it.
    pub name: String,
    /// Whether it is alive, suspected or dead, or has left.
    pub standing: Standing,
    /// What it is registered for: `in service`, `draining`, `leaving`, or `removed` once it can be stopped. Left out while that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["in service", "draining", "leaving", "removed"]))]
    pub wanted: Option<String>,
    /// Only while it is `draining`: whether that is done, so that it holds no keyspace and does not vote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<bool>,
    /// Its epoch, and how many times it has spoken for itself in that epoch.
    pub incarnation: (u64, u64),
    /// The age of the last news about it, in milliseconds.
    pub news_ms: u64,
    /// What it said about itself last; left out if it never did.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub profile: Option<ProfileRow>,
}

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProfileRow {
    /// Its address for clients.
    pub client: String,
    /// Its address for other nodes.
    pub peer: String,
    /// Its zone; empty if none is configured.
    pub zone: String,
    /// Its roles.
    pub roles: Vec<String>,
    /// The load of its machine's processors, in thousandths.
    pub load_per_mille: u16,
    /// The version that it runs.
    pub version: String,
}

/// What this node knows.
pub(crate) async fn known(frontend: &Frontend) -> Result<NodeList, Refused> {
    let Some(membership) = &frontend.membership else {
        return Err(Refused::not_found("this node does not gossip, so it knows of no others"));
    };
    let decided = frontend.topology.decided().await.ok(); // gossip alone can answer, even when no decisions are known
    Ok(NodeList::of(membership, &frontend.cluster, decided.as_deref()))
}

impl NodeList {
    /// What `membership` knows, with the names in `cluster` and with what was decided about each node.
    #[must_use]
    pub fn of(membership: &Membership, cluster: &Cluster, decided: Option<&keyspace::Cluster>) -> Self {
        let roster = membership.known_nodes();
        let nodes = roster.iter().map(|(node, known)| NodeRow::of(node, known, cluster, decided)).collect();
        let registered = decided.into_iter().flat_map(|decided| &decided.state.nodes);
        let unstarted = registered.filter(|(_, registered)| !registered.has_begun()).map(|(node, _)| node.0).collect();
        Self { asked: membership.me().0, health_signs: membership.health_signs(), nodes, unstarted }
    }
}

fn wanted_of(node: NodeId, decided: &keyspace::Cluster) -> Option<&'static str> {
    let registered = decided.state.nodes.get(&node).map(|registered| wanted(registered.wanted));
    // A node that was removed but still votes in the `_system` log has to run until another node votes in its place.
    let left = if decided.system.contains(&node) { "leaving" } else { "removed" };
    registered.or(decided.state.was_removed(node).then_some(left))
}

fn is_drained(node: NodeId, decided: &keyspace::Cluster) -> Option<bool> {
    let is_draining = decided.state.nodes.get(&node)?.wanted == Wanted::Draining;
    is_draining.then(|| decided.state.is_drained(node, &decided.system))
}

impl NodeRow {
    fn of(node: NodeId, known: &KnownNode, cluster: &Cluster, decided: Option<&keyspace::Cluster>) -> Self {
        let member = cluster.members.iter().find(|member| member.id == u64::from(node.0));
        let profile = known.profile.as_ref().map(|profile| ProfileRow {
            client: profile.addresses.client.to_string(),
            peer: profile.addresses.peer.to_string(),
            zone: profile.zone.clone(),
            roles: profile.roles.names().map(str::to_owned).collect(),
            load_per_mille: profile.load_per_mille,
            version: profile.version.clone(),
        });
        Self {
            node: node.0,
            name: member.map(|member| member.name.clone()).unwrap_or_default(),
            standing: known.standing,
            wanted: decided.and_then(|decided| wanted_of(node, decided)).map(str::to_owned),
            drained: decided.and_then(|decided| is_drained(node, decided)),
            incarnation: (known.incarnation.epoch, known.incarnation.count),
            news_ms: clock::now().since(known.news_at).as_millis() as u64,
            profile,
        }
    }
}
