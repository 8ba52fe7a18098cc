//! Rebalancing: the cluster spreads its chains over zones and nodes.

use std::collections::BTreeSet;

use quorate_control::swami::placement::{PlacementCommand, Reason, Shift};
use quorate_control::swami::{Command, State};
use quorate_frontend::{Frontend, offload_message};
use quorate_model::{Feature, NodeId};
use quorate_node::membership::{Membership, Standing};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::admin;
use super::admin::Decided;
use super::content::{Reply, Served};
use super::parameter::KEYSPACE_NAME;
use super::permission::Needs;
use super::route::routes;
use quorate_control::auth::Resource;

/// The path of the plan and the switch.
pub const PATH: &str = "/v1/rebalance";
/// How many shifts a plan shows.
const SHIFTS_LEN_MAX: usize = 100;

routes! {
    |services, name, head, body|

    /// Show how the cluster would spread its chains over zones and nodes.
    showRebalance: GET "/v1/rebalance" -> RebalancePlan {
        needs: Needs::List(Resource::Keyspace),
        run: show(services.frontend()),
    }

    /// Switch rebalancing on or off.
    switchRebalance: POST "/v1/rebalance" (Switch) -> Decided {
        needs: Needs::Root("switch rebalancing"),
        run: execute(services.frontend(), PlacementCommand::Switch(body.json().await?.on)),
        example: r#"{"on": true}"#,
    }

    /// Let the cluster choose the nodes of a pinned keyspace.
    releaseKeyspace: POST "/v1/keyspaces/{name}/release" -> Decided {
        needs: Needs::ChangeKeyspace,
        run: execute(services.frontend(), PlacementCommand::Release(name.to_owned())),
        parameters: &[KEYSPACE_NAME],
    }
}

/// What the cluster does to place its chains better.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RebalancePlan {
    /// Whether the cluster takes the shifts by itself.
    pub on: bool,
    /// The keyspaces that move now. The next shift waits for them.
    pub moving: Vec<String>,
    /// The next shifts, in order.
    pub shifts: Vec<ShiftRow>,
    /// Whether further shifts follow.
    pub more: bool,
    /// The chains that are never shifted.
    pub pinned: Vec<String>,
}

/// A chain replaces a member, or changes its order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShiftRow {
    /// The name of its keyspace.
    pub name: String,
    /// Its members before, head first.
    pub before: Vec<u32>,
    /// Its members afterwards.
    pub after: Vec<u32>,
    /// `zones`, `share`, `crossings` or `heads`.
    #[schemars(extend("enum" = ["zones", "share", "crossings", "heads"]))]
    pub reason: String,
    /// The reason, for people.
    pub why: String,
}

/// Whether the cluster should rebalance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Switch {
    /// Whether it should.
    pub on: bool,
}

async fn show(frontend: &Frontend) -> Served<RebalancePlan> {
    let state = frontend.topology.newest_state().await?;
    let roster = frontend.membership.as_ref().map(Membership::known_nodes).unwrap_or_default();
    let running = roster.iter().filter(|(_, known)| known.standing == Standing::Alive);
    let up = running.map(|(node, _)| node).chain([frontend.cluster.me()]).collect();
    Ok(offload_message(move || Reply::of(&RebalancePlan::of(&state, &up))).await?)
}

/// Has the cluster execute an operator's command.
async fn execute(frontend: &Frontend, command: PlacementCommand) -> Served<Decided> {
    admin::reach_level(frontend, Feature::Zones.level(), "a cluster rebalances").await?;
    admin::execute(frontend, Command::Placement(command)).await
}

impl RebalancePlan {
    fn of(state: &State, up: &BTreeSet<NodeId>) -> Self {
        let mut plan = state.plan(up, &BTreeSet::new());
        let shifts = plan.by_ref().take(SHIFTS_LEN_MAX).map(|shift| ShiftRow::of(state, &shift)).collect();
        let name = |number: &u32| state.name_of(*number).to_owned();
        Self {
            on: state.rebalances(),
            moving: state.moves.keys().map(name).collect(),
            shifts,
            more: plan.next().is_some(),
            pinned: state.chains.keys().filter(|number| !state.is_movable(**number)).map(name).collect(),
        }
    }
}

impl ShiftRow {
    fn of(state: &State, shift: &Shift) -> Self {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let reason = match shift.reason {
            Reason::Zones => "zones",
            Reason::Share(..) | Reason::Load(..) => "share",
            Reason::Crossings => "crossings",
            Reason::Heads(..) => "heads",
        };
        Self {
            name: state.name_of(shift.keyspace).to_owned(),
            before: numbers(&shift.before),
            after: numbers(&shift.after),
            reason: reason.to_owned(),
            why: shift.why(),
        }
    }
}
