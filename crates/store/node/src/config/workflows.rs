//! The table `[workflows]`: how long executions are kept, and which other servers their tasks may reach.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use quorate_timing::duration::in_milliseconds;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// See the module. Any node may run any task, so all nodes need the same settings.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkflowsConfig {
    /// How long an execution and its operation ids are kept after their end; an express execution ten minutes at most. Default: 90 days.
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub retention_ms: u64,
    /// After how long without progress an execution is listed as [stuck](../workflows/compensation.md#stuck-executions). Default: 15 minutes.
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub stuck_after_ms: u64,
    /// How long a node that is told to stop [lets the calls of tasks finish](../workflows/functions-and-http.md#when-a-node-stops). Give your
    /// service manager more. Default: 25 s.
    #[serde(deserialize_with = "in_milliseconds")]
    #[schemars(with = "quorate_schema::Quantity")]
    pub stop_grace_ms: u64,
    /// Over how many shards executions are spread at first; more than 64 count as 64. Read when workflows are first used; later, [add
    /// shards](../workflows/overview.md#add-shards) with a command. Default: one for each node.
    pub shards: Option<u32>,
    /// Origins that HTTP tasks may call, like `["https://api.example", "http://10.0.0.5:*"]`; `"*"` is any. Default: none; `quorate dev`:
    /// loopback.
    pub http_allowed: Vec<String>,
    /// The URL at which [functions](../workflows/functions-and-http.md#functions) are invoked without a signature. Default: none.
    pub lambda_endpoint: Option<String>,
    /// The CAs of those servers. Default: the system's.
    pub ca_file: Option<PathBuf>,
    /// A [connection string](../workflows/postgresql.md#connection-strings) for each name that `quorate:commit` may use. Default: none.
    pub databases: BTreeMap<String, String>,
    /// The twelve digits in the ARNs of new state machines and activities, and in those that short names stand for. Give all nodes the same.
    /// What was created under another account keeps its ARN and runs on; the console and `/v1/workflows` list it. Default: `"000000000000"`.
    pub account_id: Option<String>,
    /// The [test cases](../workflows/testing.md#mocks-on-a-cluster) that a start at this node may name. Default: the variable
    /// `SFN_MOCK_CONFIG`.
    pub mock_file: Option<PathBuf>,
    /// [where AWS's services are, the key, and its users](../workflows/aws.md#where-the-services-are). Default: none is called.
    pub aws: Option<AwsConfig>,
    /// [credentials that HTTP tasks may name](../workflows/functions-and-http.md#connections). Default: none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<String, ConnectionConfig>,
    /// [who hears when an execution starts and ends](../workflows/events.md#status-events). Default: nobody.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_events: Option<StatusEventsConfig>,
}

/// The table `[workflows.status_events]`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StatusEventsConfig {
    /// The name or the ARN of a bus of EventBridge, such as `default`.
    pub bus: Option<String>,
    /// The URL to which each event is posted.
    pub webhook: Option<String>,
    /// The name of the connection whose headers and credentials the webhook gets.
    pub connection: Option<String>,
    /// The `source` of the events. Default: `quorate.states`.
    pub source: Option<String>,
    /// The statuses that have events. Default: all.
    pub statuses: Option<Vec<String>>,
}

/// The table `[workflows.aws]`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AwsConfig {
    /// The URL of all services, or `aws` for the public endpoint of each. Without it, only those in `services` are called.
    pub endpoint: Option<String>,
    /// The region of all calls. Default: that of each state machine.
    pub region: Option<String>,
    /// The issuer of the node's key: `instance`, `container` or `web_identity`.
    pub credentials: Option<String>,
    /// The name of the key.
    pub access_key_id: Option<String>,
    /// The key.
    pub secret_access_key: Option<String>,
    /// The token of a temporary key.
    pub session_token: Option<String>,
    /// A file like `~/.aws/credentials`, in place of a key.
    pub credentials_file: Option<PathBuf>,
    /// The section of that file.
    pub profile: Option<String>,
    /// While authentication is on: the roles, besides `root`, whose definitions may use these credentials.
    pub roles: Option<Vec<String>>,
    /// Whether each call assumes the `roleArn` of its state machine. Default: false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub assume_machine_role: bool,
    /// The names of the state machines that stay on AWS, in which a final `*` stands for any rest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remote_machines: Vec<String>,
    /// What differs for single services. These tables have no `services` of their own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, AwsConfig>,
}

/// A table `[workflows.connections.NAME]`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConnectionConfig {
    /// The origins to which these credentials may be sent.
    pub origins: Vec<String>,
    /// While authentication is on: the roles, besides `root`, whose definitions may use them.
    pub roles: Vec<String>,
    /// The user of basic authentication, or the client of OAuth.
    pub username: Option<String>,
    /// Its secret.
    pub password: Option<String>,
    /// Where OAuth exchanges that secret for a token.
    pub token_endpoint: Option<String>,
    /// The further parameters of that request, such as `scope`.
    pub token_parameters: BTreeMap<String, String>,
    /// Headers of each request, such as the key of an API.
    pub headers: BTreeMap<String, String>,
    /// Parameters of each query.
    pub query: BTreeMap<String, String>,
    /// Members of each body.
    pub body: BTreeMap<String, String>,
}

impl Default for WorkflowsConfig {
    fn default() -> Self {
        Self {
            retention_ms: 90 * 86_400_000,
            stuck_after_ms: 15 * 60_000,
            stop_grace_ms: 25_000,
            shards: None,
            http_allowed: Vec::new(),
            lambda_endpoint: None,
            ca_file: None,
            databases: BTreeMap::new(),
            account_id: None,
            mock_file: None,
            aws: None,
            connections: BTreeMap::new(),
            status_events: None,
        }
    }
}

/// Leaves out all that may have passwords or keys.
impl fmt::Debug for WorkflowsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowsConfig").field("databases", &self.databases.keys()).finish_non_exhaustive()
    }
}
