//! The key `roles`, and what a node tells the cluster about its roles.

use quorate_control::swami::roles::{NodeRoles, Roles};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Config, WorkflowsConfig};

/// What a node can be for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// It holds keys, and votes in the `_system` log.
    Store,
    /// It holds executions of workflows, runs them, and answers their API.
    Workflow,
}

impl Config {
    /// What this node is for.
    #[must_use]
    pub fn node_roles(&self) -> NodeRoles {
        let bit = |role: &NodeRole| match role {
            NodeRole::Store => Roles::STORE,
            NodeRole::Workflow => Roles::WORKFLOW,
        };
        let roles = self.roles.iter().flatten().map(bit).reduce(Roles::and);
        NodeRoles { roles: roles.unwrap_or(NodeRoles::default().roles), calls: digest_of_calls(&self.workflows) }
    }
}

/// It has the names of what may be called. It has no endpoints, which may differ between nodes, and no secrets, since it enters a log.
fn digest_of_calls(config: &WorkflowsConfig) -> u64 {
    let mut names: Vec<String> = Vec::new();
    names.extend(config.http_allowed.iter().map(|origin| format!("http {origin}")));
    names.extend(config.lambda_endpoint.iter().map(|_| "lambda".to_owned()));
    names.extend(config.databases.keys().map(|name| format!("database {name}")));
    names.extend(config.connections.keys().map(|name| format!("connection {name}")));
    if let Some(aws) = &config.aws {
        names.extend(aws.endpoint.iter().map(|_| "aws".to_owned()));
        names.extend(aws.services.keys().map(|name| format!("aws {name}")));
    }
    names.sort_unstable();
    if names.is_empty() { 0 } else { xxhash_rust::xxh3::xxh3_64(names.join("\n").as_bytes()) }
}
