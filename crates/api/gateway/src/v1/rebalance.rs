//! Rebalancing: the cluster spreads its chains over zones and nodes.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/rebalance` | shows whether it is on, and the plan as this node would make it |
//! | `POST /v1/rebalance` `{"on": true}` | switches it on or off |
//! | `POST /v1/keyspaces/NAME/release` | lets the cluster choose the nodes of a pinned keyspace |

use std::collections::BTreeSet;

use quorate_control::swami::placement::{PlacementCommand, Reason, Shift};
use quorate_control::swami::{Command, State};
use quorate_frontend::{Frontend, offload_message};
use quorate_model::Feature;
use quorate_model::NodeId;
use quorate_node::membership::{Membership, Standing};
use serde::{Deserialize, Serialize};

use super::admin;
use super::error::Refused;
use crate::pages::to_json;

/// The path of the plan and the switch.
pub const PATH: &str = "/v1/rebalance";
/// How many shifts a plan shows.
const SHIFTS_LEN_MAX: usize = 100;

/// What the cluster does to place its chains better.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShiftRow {
    /// The name of its keyspace.
    pub name: String,
    /// Its members before, head first.
    pub before: Vec<u32>,
    /// Its members afterwards.
    pub after: Vec<u32>,
    /// `zones`, `share`, `crossings` or `heads`.
    pub reason: String,
    /// The reason, for people.
    pub why: String,
}

/// Whether the cluster should rebalance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Switch {
    /// Whether it should.
    pub on: bool,
}

/// Answers with the plan, as JSON.
pub(super) async fn show(frontend: &Frontend) -> Result<String, Refused> {
    let state = frontend.topology.newest_state().await?;
    let roster = frontend.membership.as_ref().map(Membership::roster).unwrap_or_default();
    let running = roster.iter().filter(|(_, known)| known.standing == Standing::Alive);
    let up = running.map(|(node, _)| node).chain([frontend.cluster.me()]).collect();
    Ok(offload_message(move || to_json(&RebalancePlan::of(&state, &up))).await?)
}

/// Has the cluster execute an operator's command.
pub(super) async fn execute(frontend: &Frontend, command: PlacementCommand) -> Result<String, Refused> {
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
