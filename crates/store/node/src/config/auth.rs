//! The table `[auth]`: how this node issues tokens, hashes passwords and writes its audit log. The users themselves are in the cluster.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings for users, in the configuration file or as flags.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, clap::Args, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[command(next_help_heading = "Users")]
pub struct AuthConfig {
    /// The kind of tokens, the same on all nodes: `simple` (default), or like `jwt,sign-method=RS256,priv-key=FILE,ttl=5m`.
    #[arg(long = "auth-token", env = "ETCD_AUTH_TOKEN", value_name = "KIND")]
    pub token: Option<String>,
    /// How long a simple token lasts; by default 3600.
    #[arg(long = "auth-token-ttl", env = "ETCD_AUTH_TOKEN_TTL", value_name = "SECONDS")]
    pub token_ttl_s: Option<u64>,
    /// The cost of hashing new passwords, from 4 to 15; by default 10.
    #[arg(long, env = "ETCD_BCRYPT_COST", value_name = "COST")]
    pub bcrypt_cost: Option<u32>,
    /// The audit log, or `-` for standard error; by default `audit.log` in the data folder.
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    /// Let anybody list the members, for clients that do so before they log in, such as Patroni 3.
    #[arg(long)]
    pub public_member_list: bool,
}

impl AuthConfig {
    /// These settings, with those of `file` where they are missing.
    #[must_use]
    pub fn or(self, file: Self) -> Self {
        Self {
            token: self.token.or(file.token),
            token_ttl_s: self.token_ttl_s.or(file.token_ttl_s),
            bcrypt_cost: self.bcrypt_cost.or(file.bcrypt_cost),
            audit_log: self.audit_log.or(file.audit_log),
            public_member_list: self.public_member_list || file.public_member_list,
        }
    }
}
