//! The shards over which executions are spread. Step Functions has no such operations.
//!
//! | request | effect |
//! |---------|--------|
//! | `GET /v1/workflow-shards` | lists them with their nodes |
//! | `POST /v1/workflow-shards` `{"shards": 6}` | adds shards until there are so many; with `{}`, one for each node |

use quorate_workflow_host::{Exception, ShardList, Workflows};
use serde::{Deserialize, Serialize};

use super::status_of;
use crate::service::Services;
use crate::v1::error::Refused;

/// The path of both requests.
pub const PATH: &str = "/v1/workflow-shards";

/// A request for more shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShardWish {
    /// How many there should be. Default: one for each node in service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

pub(in crate::v1) async fn list(services: &Services) -> Result<String, Refused> {
    answer(workflows(services)?.shards(services.frontend()).await)
}

pub(in crate::v1) async fn add(services: &Services, wish: ShardWish) -> Result<String, Refused> {
    answer(workflows(services)?.reshard(services.frontend(), wish.shards).await)
}

fn workflows(services: &Services) -> Result<&Workflows, Refused> {
    services.workflows().ok_or_else(|| Refused::unavailable("this node runs no workflows"))
}

fn answer(outcome: Result<ShardList, Exception>) -> Result<String, Refused> {
    let list = outcome.map_err(|exception| Refused(status_of(&exception), exception.message))?;
    Ok(serde_json::json!(list).to_string())
}
