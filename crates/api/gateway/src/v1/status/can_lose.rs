//! What the cluster can lose right now, as the status has it. Keyspaces have only their numbers, since their names need another right.
//!
//! People stop nodes on this answer, so it says that it does not know rather than too much.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_control::swami::placement::{Cause, Part};
use quorate_model::NodeId;
use quorate_node::keyspace::Cluster;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::own::OwnStatus;
use crate::service::Services;
use crate::survey::Answers;

/// What can fail at once, besides the nodes that are down, without losing a write or stopping a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CanLose {
    /// Any so many nodes.
    pub nodes: usize,
    /// The first keyspace that one more could stop; `None` for the `_system` log.
    pub keyspace: Option<u32>,
    /// The zones that have a node up.
    pub zones: Vec<ZoneLoss>,
    /// Only if `nodes` is 0: `copying`, `replaceable`, `down`, `restored`, `restored_registers`, `few_nodes`, `chosen`, or the trouble of an
    /// unfit node. Later releases may add more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// What to do about that cause, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// What the loss of a zone would do.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ZoneLoss {
    /// The name of the zone.
    pub zone: String,
    /// Whether everything would go on.
    pub can_lose: bool,
    /// If not, the first keyspace that would stop; `None` for the `_system` log.
    pub keyspace: Option<u32>,
}

/// Which nodes are up.
pub(super) struct Presence {
    certain: BTreeSet<NodeId>,
    /// Those, and the nodes that were asked in vain although gossip does not suspect them yet.
    possible: BTreeSet<NodeId>,
}

impl Presence {
    /// `presumed` are alive in gossip, and have not answered.
    pub(super) fn of(answers: &Answers<OwnStatus>, presumed: &BTreeSet<u32>) -> Self {
        let with_data = answers.answered.iter().filter(|(_, own)| own.chains.has_data()).map(|(node, _)| node);
        let possible: BTreeSet<_> = with_data.chain(presumed).copied().map(NodeId).collect();
        let asked_in_vain = answers.unanswered.iter();
        Self { certain: &possible - &asked_in_vain.map(|silent| NodeId(silent.node)).collect(), possible }
    }
}

impl CanLose {
    /// `known` may be outdated, as at a node that has just returned. So this asks the `_system` log, unless the answer is
    /// "nothing": the log may have no majority then. `None` if the log does not answer, if the answer depends on a node that may be down,
    /// or if this node is not registered, since no other answers it then.
    pub(super) async fn now(services: &Services, known: &Cluster, up: &Presence, age_max: Duration) -> Option<Self> {
        known.state.nodes.get(&services.frontend().cluster.me())?;
        if Self::of(known, &up.possible)?.is_nothing() {
            return Self::of(known, &up.certain);
        }
        let shared = services.cached(age_max, |_| services.frontend().topology.decided_by_now()).await;
        let confirmed = shared.as_deref()?;
        let cluster = if confirmed.state.revision >= known.state.revision { confirmed } else { known };
        let least = Self::of(cluster, &up.certain)?;
        let most = Self::of(cluster, &up.possible)?;
        (least == most || most.nodes == 0).then_some(least)
    }

    fn is_nothing(&self) -> bool {
        self.nodes == 0 && self.zones.iter().all(|zone| !zone.can_lose)
    }

    /// `None` if the node knows no cluster yet.
    fn of(cluster: &Cluster, up: &BTreeSet<NodeId>) -> Option<Self> {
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
        let cause = (tolerance.node_count == 0).then(|| cluster.state.cause(tolerance.weakest, &cluster.system, up));
        Some(Self {
            nodes: tolerance.node_count,
            keyspace: number(tolerance.weakest),
            zones: zones.collect(),
            cause: cause.as_ref().map(|cause| cause.name().to_owned()),
            advice: cause.as_ref().map(Cause::to_string),
        })
    }
}
