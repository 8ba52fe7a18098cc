//! `/v1/chains`: the members of chains, and how many there should be.

use quorate_control::swami::Command;
use quorate_frontend::Frontend;
use quorate_model::{Feature, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::admin::{Decided, execute, reach_level, unless_unknown};
use super::content::{Reply, Served};
use super::parameter::{Parameter, in_path};
use super::permission::Needs;
use super::request::number;
use super::route::routes;
use crate::known::chains::{ChainList, known};
use crate::refusal::{Code, Refused};
use quorate_control::auth::Resource;

/// The path of the list.
pub const PATH: &str = "/v1/chains";

const CHAIN: Parameter = in_path("keyspace", "The number of the keyspace; 0 is the default one.").number().example("0");

routes! {
    |services, name, head, body|

    /// Show the members of all chains.
    ///
    /// Answer: what the node that is asked knows, and how it stands itself.
    listChains: GET "/v1/chains" -> ChainList {
        needs: Needs::List(Resource::Node),
        run: list(services.frontend()),
    }

    /// Let a chain have more or fewer members.
    resizeChain: POST "/v1/chains/{keyspace}/length" (Length) -> Decided {
        needs: Needs::ChangeChain,
        run: resize(services.frontend(), number(name)?, body.json().await?),
        parameters: &[CHAIN],
        example: r#"{"length": 3}"#,
    }

    /// Set on how many disks a write to a chain must be.
    setChainCopies: POST "/v1/chains/{keyspace}/copies" (Copies) -> Decided {
        needs: Needs::ChangeChain,
        run: set_copies(services.frontend(), number(name)?, body.json().await?),
        parameters: &[CHAIN],
        example: r#"{"least": null}"#,
    }

    /// Let a member be the head of its chain.
    leadChain: POST "/v1/chains/{keyspace}/head" (NewHead) -> Decided {
        needs: Needs::ChangeChain,
        run: lead(services.frontend(), number(name)?, body.json().await?),
        parameters: &[CHAIN],
        example: r#"{"node": 2}"#,
    }
}

/// How many members a chain should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Length {
    /// How many.
    pub length: u32,
}

/// On how many disks a write to a chain must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["least"]))]
pub struct Copies {
    /// How many at least; `None` for the default.
    #[serde(deserialize_with = "Option::deserialize")]
    pub least: Option<u32>,
}

/// Which member should be the head of a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHead {
    /// Its number.
    pub node: u32,
}

async fn list(frontend: &Frontend) -> Served<ChainList> {
    Ok(Reply::of(&known(frontend).await?))
}

async fn resize(frontend: &Frontend, chain: u32, Length { length }: Length) -> Served<Decided> {
    execute(frontend, Command::SetLength { chain, len: length }).await
}

async fn set_copies(frontend: &Frontend, chain: u32, Copies { least }: Copies) -> Served<Decided> {
    reach_level(frontend, Feature::LeastCopies.level(), "a chain has least copies").await?;
    execute(frontend, Command::SetLeastCopies { chain, copies: least }).await
}

async fn lead(frontend: &Frontend, chain: u32, NewHead { node }: NewHead) -> Served<Decided> {
    match execute(frontend, Command::Lead { chain, node: NodeId(node) }).await {
        Err(failure @ Refused(Code::Conflict, _)) => Err(unless_unknown(frontend, NodeId(node), failure).await),
        answer => answer,
    }
}
