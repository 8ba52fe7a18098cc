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
}

impl Default for WorkflowsConfig {
    fn default() -> Self {
        Self {
            retention_ms: 90 * 86_400_000,
            shards: None,
            http_allowed: Vec::new(),
            lambda_endpoint: None,
            ca_file: None,
            databases: BTreeMap::new(),
        }
    }
}

/// Leaves out the connection strings, which may have passwords.
impl fmt::Debug for WorkflowsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowsConfig").field("databases", &self.databases.keys()).finish_non_exhaustive()
    }
}
