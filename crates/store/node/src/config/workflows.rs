//! The table `[workflows]`: how long executions are kept, and which other servers their tasks may reach.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use quorate_timing::duration::in_milliseconds;
use serde::{Deserialize, Serialize};

/// See the module. Any node may run any task, so all nodes need the same settings.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkflowsConfig {
    /// How long an execution is kept after its end. Default: 90 days.
    #[serde(deserialize_with = "in_milliseconds")]
    pub retention_ms: u64,
    /// After how long without progress an execution is listed as stuck. Default: 15 minutes.
    #[serde(deserialize_with = "in_milliseconds")]
    pub stuck_after_ms: u64,
    /// For how long a node that is told to stop lets the calls of tasks finish. Default: 25 s.
    #[serde(deserialize_with = "in_milliseconds")]
    pub stop_grace_ms: u64,
    /// Over how many shards executions are spread; by default one for each node. Counts only when workflows are first used.
    pub shards: Option<u32>,
    /// The origins that HTTP tasks may call, like `https://api.example`. The port `*` is any port, and `*` alone any origin.
    pub http_allowed: Vec<String>,
    /// Where functions are invoked.
    pub lambda_endpoint: Option<String>,
    /// The CAs of those servers; by default the system's.
    pub ca_file: Option<PathBuf>,
    /// The connection string of each PostgreSQL database that transactions may name.
    pub databases: BTreeMap<String, String>,
    /// The twelve digits in the ARNs of state machines and activities.
    pub account_id: Option<String>,
    /// A file of mocked answers, in the format of Step Functions Local.
    pub mock_file: Option<PathBuf>,
    /// Where tasks reach AWS's services, and with which credentials. Without it, none is called.
    pub aws: Option<AwsConfig>,
    /// The credentials that HTTP tasks may name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<String, ConnectionConfig>,
}

/// The table `[workflows.aws]`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AwsConfig {
    /// The URL of all services, or `aws` for the public endpoint of each. Without it, only those in `services` are called.
    pub endpoint: Option<String>,
    /// The region.
    pub region: Option<String>,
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
    /// What differs for single services. These tables have no `services` of their own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, AwsConfig>,
}

/// A table `[workflows.connections.NAME]`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
        }
    }
}

/// Leaves out all that may have passwords or keys.
impl fmt::Debug for WorkflowsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowsConfig").field("databases", &self.databases.keys()).finish_non_exhaustive()
    }
}
