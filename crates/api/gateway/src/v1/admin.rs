//! Changes to a cluster over HTTP: nodes join and leave, and chains grow and shrink.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `POST /v1/nodes` `{"peer": "h:p", "client": "h:p"}` | registers a node; the same peer address gives the same node |
//! | `POST /v1/nodes/N/drain` | moves the node out of all keyspaces, as other nodes take its places |
//! | `POST /v1/nodes/N/restore` | returns the node to service, also one whose removal is not complete |
//! | `DELETE /v1/nodes/N` | unless the others need the node, drains it, and forgets it when it is in no keyspace; with `?lost=1` the cluster does not wait for data that only this node had |
//! | `POST /v1/chains/K/length` `{"length": n}` | sets the number of members of the chain |
//! | `POST /v1/chains/K/copies` `{"least": n}` | sets how many members the chain keeps at least; `null` returns to the default |
//! | `POST /v1/chains/K/head` `{"node": n}` | makes the member the head of the chain |
//!
//! Requests to `/v1/keyspaces` are in `keyspaces`.

use http::StatusCode;
use http::request::Parts;
use quorate_control::swami::{Answer, Command, Refusal};
use quorate_model::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::body::Body;

use super::error::Refused;
use super::request::{Query, parse_json, read_body};
use crate::pages::to_json;
use quorate_frontend::{Frontend, RemovalError};
use quorate_node::registration::{Newcomer, Registrar, RegistrationError};

/// The longest request, in bytes.
const BODY_BYTES_MAX: usize = 16 << 10;

/// How many members a chain should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Length {
    /// How many.
    pub length: u32,
}

/// On how many disks a write to a chain must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Copies {
    /// How many at least; `None` for the default.
    #[serde(deserialize_with = "Option::deserialize")]
    pub least: Option<u32>,
}

/// Which member should be the head of a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    /// Its number.
    pub node: u32,
}

/// Parses the body of such a request.
pub(super) async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Refused> {
    parse_json(&read_body(body, BODY_BYTES_MAX).await?)
}

/// Has the cluster execute a command that is answered with no more than a revision.
pub(super) async fn execute(frontend: &Frontend, command: Command) -> Result<String, Refused> {
    Ok(revision_of(&submit(frontend, command).await?))
}

fn revision_of(answer: &Answer) -> String {
    match answer {
        Answer::Done { revision } => serde_json::json!({ "revision": revision }).to_string(),
        _ => "{}".to_owned(),
    }
}

/// Waits until the cluster has reached `level`, from which on `feature` holds. Below it, the command must not enter the log: nodes of the
/// previous release cannot read it.
pub(super) async fn reach_level(frontend: &Frontend, level: u32, feature: &str) -> Result<(), Refused> {
    if frontend.topology.reaches_level(level).await {
        return Ok(());
    }
    let advice = "upgrade all nodes, and take `feature_level_max` out of their files";
    Err(Refused::conflict(format!("{feature} from feature level {level} on: {advice}")))
}

/// Removes a node.
pub(super) async fn remove(frontend: &Frontend, node: NodeId, head: &Parts) -> Result<String, Refused> {
    let is_lost = Query::of(head, &["lost"])?.number("lost", 0..=1)? == Some(1);
    let command = if is_lost { Command::Lose(node) } else { Command::Remove(node) };
    let answer = frontend.removals.remove(node, command).await.map_err(|error| match error {
        RemovalError::Needed(_) => Refused::conflict(error.to_string()),
        RemovalError::Undecided(refusal) => refusal.into(),
    })?;
    Ok(revision_of(&unless_refused(answer)?))
}

/// Registers a node.
pub(super) async fn register(frontend: &Frontend, newcomer: Newcomer) -> Result<String, Refused> {
    let registrar = Registrar {
        keyspace: &frontend.keyspace,
        cluster: &frontend.cluster.name,
        keyed: frontend.cluster.keyed,
        has_tls: frontend.peers.dials_tls(),
    };
    let welcome = registrar.register(newcomer, None).await.map_err(|error| match error {
        RegistrationError::Invalid(why) => Refused::bad_request(why),
        RegistrationError::Taken(why) => Refused::conflict(why),
        RegistrationError::Refused(refusal) => refused(&refusal),
        RegistrationError::Unavailable(refusal) => refusal.into(),
    })?;
    Ok(to_json(&welcome))
}

pub(super) fn unexpected_answer() -> Refused {
    Refused(StatusCode::INTERNAL_SERVER_ERROR, "an answer to another question".into())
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

fn refused(refusal: &Refusal) -> Refused {
    let status = match refusal {
        Refusal::UnknownNode(_) | Refusal::UnknownChain(_) | Refusal::UnknownKeyspace(_) | Refusal::UnknownUser(_) => {
            StatusCode::NOT_FOUND
        }
        Refusal::Address | Refusal::Length | Refusal::Name | Refusal::Places(_) | Refusal::Copies(_) => {
            StatusCode::BAD_REQUEST
        }
        _ => StatusCode::CONFLICT,
    };
    Refused(status, refusal.to_string())
}
