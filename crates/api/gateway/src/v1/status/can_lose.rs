//! What the cluster can lose right now, as the status has it. Keyspaces have only their numbers, since their names need another right.

use std::collections::BTreeSet;

use quorate_control::swami::placement::Part;
use quorate_model::NodeId;
use quorate_node::keyspace::Cluster;
use serde::{Deserialize, Serialize};

/// What can fail at once, besides the nodes that are down, without losing a write or stopping a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CanLose {
    /// Any so many nodes.
    pub nodes: usize,
    /// The first keyspace that one more could stop; `None` for the `_system` log.
    pub keyspace: Option<u32>,
    /// The zones that have a node up.
    pub zones: Vec<ZoneLoss>,
}

/// What the loss of a zone would do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZoneLoss {
    /// The name of the zone.
    pub zone: String,
    /// Whether everything would go on.
    pub can_lose: bool,
    /// If not, the first keyspace that would stop; `None` for the `_system` log.
    pub keyspace: Option<u32>,
}

impl CanLose {
    /// `None` if the node knows no cluster yet.
    pub(super) fn of(cluster: &Cluster, up: &BTreeSet<NodeId>) -> Option<Self> {
        if cluster.state.revision == 0 {
            return None;
        }
        let number = |part| match part {
            Part::Keyspace(number) => Some(number),
            Part::System => None,
        };
        let tolerance = cluster.state.tolerance(&cluster.system, up);
        let zones = tolerance.zones.into_iter().map(|(zone, stopped)| ZoneLoss {
            zone,
            can_lose: stopped.is_none(),
            keyspace: stopped.and_then(number),
        });
        Some(Self { nodes: tolerance.node_count, keyspace: number(tolerance.weakest), zones: zones.collect() })
    }
}
