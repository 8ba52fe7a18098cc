//! The shards over which executions are spread. Step Functions has no such operations.

use quorate_workflow_host::{Exception, ShardList, Workflows};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::code_of;
use crate::refusal::Refused;
use crate::service::Services;
use crate::v1::content::{Reply, Served};
use crate::v1::permission::Needs;
use crate::v1::route::Waits;
use crate::v1::route::routes;
use quorate_control::auth::Resource;

/// The path of both requests.
pub const PATH: &str = "/v1/workflow-shards";

routes! {
    |services, name, head, body|

    /// List the shards over which executions are spread.
    ///
    /// There are at most 64, and none before workflows are first used.
    listWorkflowShards: GET "/v1/workflow-shards" -> ShardList {
        needs: Needs::List(Resource::Keyspace),
        run: list(services),
    }

    /// Add shards, so that more nodes take executions.
    ///
    /// Executions go on, and stay where they are. The nodes that head the fewest shards head the new ones. The request may be repeated. Fewer
    /// shards than there are, or more than 64, are refused with 409.
    addWorkflowShards: POST "/v1/workflow-shards" (ShardCount) -> ShardList {
        needs: Needs::Root("add shards for workflows"),
        run: add(services, body.json().await?),
        waits: Waits::Always,
        example: r#"{"shards": 4}"#,
    }
}

/// A request for more shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShardCount {
    /// How many there should be. Default: one for each node in service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

async fn list(services: &Services) -> Served<ShardList> {
    answer(workflows(services)?.shards(services.frontend()).await)
}

async fn add(services: &Services, wish: ShardCount) -> Served<ShardList> {
    answer(workflows(services)?.reshard(services.frontend(), wish.shards).await)
}

fn workflows(services: &Services) -> Result<&Workflows, Refused> {
    services.workflows().ok_or_else(|| Refused::unavailable("this node runs no workflows"))
}

fn answer(outcome: Result<ShardList, Exception>) -> Served<ShardList> {
    let list = outcome.map_err(|exception| Refused(code_of(&exception), exception.message))?;
    Ok(Reply::of(&list))
}
