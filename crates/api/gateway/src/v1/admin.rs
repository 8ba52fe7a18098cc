//! What all routes share that change nodes, chains and keyspaces: the `_system` log decides their commands.

use quorate_control::swami::{Answer, Command, Refusal};
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::Serialize;

use super::content::{Reply, Served};
use crate::refusal::{Code, Refused};
use quorate_frontend::Frontend;

/// It is decided, and is done as soon as it can be.
#[derive(Serialize, JsonSchema)]
pub(super) struct Decided {
    /// The revision of the cluster that has the decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// Has the cluster execute a command that is answered with no more than a revision.
pub(super) async fn execute(frontend: &Frontend, command: Command) -> Served<Decided> {
    Ok(revision_of(&submit(frontend, command).await?))
}

pub(super) fn revision_of(answer: &Answer) -> Reply<Decided> {
    let revision = if let Answer::Done { revision } = answer { Some(*revision) } else { None };
    Reply::of(&Decided { revision })
}

/// Waits until the cluster has reached `level`, from which on `feature` holds. Below it, the command must not enter the log: nodes of the
/// previous release cannot read it.
pub(super) async fn reach_level(frontend: &Frontend, level: u32, feature: &str) -> Result<(), Refused> {
    if frontend.topology.reaches_level(level).await {
        return Ok(());
    }
    let advice = "upgrade all nodes, and take `feature_level_max` out of their files";
    Err(Refused(Code::NotUpgraded, format!("{feature} from feature level {level} on: {advice}")))
}

/// Why a request about `node` has failed: as it says, unless the cluster has no such node.
pub(super) async fn unless_unknown(frontend: &Frontend, node: NodeId, failure: Refused) -> Refused {
    match frontend.topology.newest_state().await {
        Ok(state) if !state.nodes.contains_key(&node) => refused(&Refusal::UnknownNode(node)),
        _ => failure,
    }
}

pub(super) fn unexpected_answer() -> Refused {
    Refused(Code::Internal, "an answer to another question".into())
}

/// Has the `_system` log decide a command.
pub(super) async fn submit(frontend: &Frontend, command: Command) -> Result<Answer, Refused> {
    unless_refused(frontend.topology.decide(command).await?)
}

pub(super) fn unless_refused(answer: Answer) -> Result<Answer, Refused> {
    match answer {
        Answer::Refused(refusal) => Err(refused(&refusal)),
        answer => Ok(answer),
    }
}

pub(super) fn refused(refusal: &Refusal) -> Refused {
    let code = match refusal {
        Refusal::UnknownNode(_) => Code::NoSuchNode,
        Refusal::UnknownChain(_) | Refusal::UnknownKeyspace(_) => Code::NoSuchKeyspace,
        Refusal::UnknownUser(_) => Code::NoSuchUser,
        Refusal::Address | Refusal::Length | Refusal::Name | Refusal::Places(_) | Refusal::Copies(_) => {
            Code::BadRequest
        }
        Refusal::Level(_) => Code::NotUpgraded,
        _ => Code::Conflict,
    };
    Refused(code, refusal.to_string())
}
