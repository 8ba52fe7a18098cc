//! The configuration of a node: one TOML file, checked as a whole before anything starts.
//!
//! ```toml
//! cluster = "orders"                 # nodes of another cluster are refused
//! node = 1                           # which of the members below this node is
//! data = "/var/lib/quorate"          # log and store; one folder a node
//!
//! [[member]]                         # in the order of the chain: head first, tail last
//! id = 1
//! client = "10.0.0.1:2379"           # etcd's API, gRPC and JSON
//! peer = "10.0.0.1:2380"             # other nodes
//! ```

mod auth;
mod auto_compaction;
mod backup;
mod bounds;
mod client_ports;
mod client_tls;
mod default_keyspace;
mod etcd_member;
mod gossip_key;
mod peer_tls;
mod roles;
mod secret;
pub mod settings;
mod shareable;
mod workflows;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use quorate_control::swami::Addresses;
use quorate_model::NodeId;
use quorate_protocols::gossip::ZONE_BYTES_MAX;
use quorate_runtime::datagram::KEYS_LEN_MAX;
use quorate_runtime::wal::Identity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use auth::AuthConfig;
pub use auto_compaction::{AutoCompaction, AutoCompactionMode, KeyspaceConfig};
pub use backup::BackupConfig;
pub use bounds::{Bounds, REQUEST_BYTES_MAX, TXN_OPS_MAX};
pub use client_ports::{ClientPort, Encryption, Socket};
pub use client_tls::ClientTlsConfig;
pub use default_keyspace::DefaultKeyspace;
pub use gossip_key::{GossipKey, key_ring};
pub use peer_tls::{PeerTlsConfig, SECRET_VARIABLE};
pub use quorate_etcd_messages::VERSION as ETCD_VERSION;
pub use roles::NodeRole;
pub use secret::Secret;
pub use workflows::{AwsConfig, ConnectionConfig, StatusEventsConfig, WorkflowsConfig};

use crate::folder;

/// The name of the configuration in a data folder.
pub const CONFIG_NAME: &str = "quorate.toml";

/// The largest number of members that the `_system` log is founded with.
const SYSTEM_LEN_MAX: usize = 5;

/// No machine has use for more threads.
const GATEWAY_THREADS_MAX: usize = 1_024;
/// With less, a node would do little else than write checkpoints.
const MEMORY_BYTES_MIN: u64 = 16 << 20;

/// The configuration of a node. The default has what a file may leave out; it lacks the cluster, the node, its folder and the members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The cluster's name; nodes of another cluster are refused.
    pub cluster: String,
    /// The `id` of this node among the members.
    pub node: u32,
    /// The folder for log and store, one for each node; `~/` is the home folder.
    pub data: PathBuf,
    /// Where to listen for clients, like `0.0.0.0:2379`. Default: the member's `client`.
    pub listen_client: Option<String>,
    /// In place of `listen_client`: several URLs, each `http://`, `https://`, `unix://` or `unixs://`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listen_client_urls: Vec<String>,
    /// The URLs of this node in etcd's list of members. Default: the member's `client`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advertise_client_urls: Vec<String>,
    /// The version of etcd that clients are told, from 3.4.0 on. It changes no other answer. Flag: `--etcd-version`. Default: `"3.7.0"`.
    pub etcd_version: Option<String>,
    /// Where to listen for other nodes. Default: the member's `peer`.
    pub listen_peer: Option<String>,
    /// URLs that serve only `/metrics`, `/version` and the health probes, like `["http://127.0.0.1:2381"]`; `https://` uses `[client_tls]`.
    /// Flag: `--listen-metrics-urls`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listen_metrics: Vec<String>,
    /// Allows [other addresses than loopback](../operate/tls.md#safe-defaults) without TLS. Flag: `--insecure`. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub insecure: bool,
    /// Further names under which clients without TLS reach the node; `"*"` is any. Flag: `--host-whitelist`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Certificates for [TLS for clients](settings.md#tls-for-clients). Default: no TLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_tls: ClientTlsConfig,
    /// Where the node is, such as a rack or a site; copies [spread over zones](../operate/zones.md); at most 32 bytes. Default: empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// [what the node is for](../operate/tenants.md#roles-of-nodes): `["store"]` or `["workflow"]`. Default: both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<NodeRole>>,
    /// Up to four keys of 64 hexadecimal digits that protect [gossip](../operate/cluster.md#protect-gossip); read again on SIGHUP. Default:
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gossip_keys: Vec<GossipKey>,
    /// `secret`, or certificates, for [TLS between nodes](settings.md#tls-between-nodes); read again on SIGHUP. Default: no TLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub peer_tls: PeerTlsConfig,
    /// Holds the cluster's [feature level](../operate/upgrade.md#feature-levels). With 14, the previous release can be started again. Default:
    /// the newest.
    pub feature_level_max: Option<u32>,
    /// What the retention of old versions counts; by default time.
    pub auto_compaction_mode: Option<AutoCompactionMode>,
    /// Which old versions are kept: hours or a duration like `"30m"`, or a number of revisions. Default: `0`, which keeps everything.
    #[serde(default, deserialize_with = "auto_compaction::text_or_number")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub auto_compaction_retention: Option<String>,
    /// Sites whose pages may use the API in a browser, like `["https://ui.example"]`; `"*"` is any. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<String>,
    /// The bounds of the node. Each has a default that suits most clusters.
    #[serde(default)]
    pub bounds: Bounds,
    /// Settings that differ for some keyspaces, by the keyspace's name.
    #[serde(default, rename = "keyspace", skip_serializing_if = "BTreeMap::is_empty")]
    pub keyspaces: BTreeMap<String, KeyspaceConfig>,
    /// Scheduled backups; by default none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: BackupConfig,
    /// Tokens, password hashes and the audit log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auth: AuthConfig,
    /// How long executions are kept, and what their tasks may reach.
    #[serde(default, skip_serializing_if = "is_default")]
    pub workflows: WorkflowsConfig,
    /// The kind of the default keyspace, which the founders choose for good: `"chain"` or
    /// [`"consensus"`](../store/replication.md#consensus-for-the-default-keyspace). Default: what the data folder was founded with, else
    /// `"chain"`.
    pub default_keyspace: Option<DefaultKeyspace>,
    /// The members of the default keyspace when this node was added. `quorate node join` writes it; do not change it.
    pub chain: Option<Vec<u32>>,
    /// The same for the `_system` log.
    pub system: Option<Vec<u32>>,
    /// The nodes, this one included: at first the whole cluster, later some nodes through which this one finds the others.
    #[serde(rename = "member")]
    pub members: Vec<MemberConfig>,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberConfig {
    /// The node's number, from 1.
    pub id: u32,
    /// Its name in lists. Default: `node` and its number.
    pub name: Option<String>,
    /// Where clients reach it, `host:port`.
    pub client: String,
    /// Where other nodes reach it: TCP for data, UDP for gossip.
    pub peer: String,
}

impl MemberConfig {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| format!("node{}", self.id))
    }

    pub(crate) fn addresses(&self) -> Addresses {
        Addresses { peer: self.peer.clone(), client: self.client.clone() }
    }
}

impl Config {
    /// The JSON Schema of a node's file.
    #[must_use]
    pub fn schema() -> serde_json::Value {
        let mut schema = quorate_schema::of_file::<Self>("The configuration of a Quorate node");
        let bounds = &mut schema["definitions"]["Bounds"]["properties"];
        for (alias, name) in [("patience_ms", "request_timeout_ms"), ("operation_ids_ms", "idempotency_ttl_ms")] {
            bounds[alias] =
                serde_json::json!({"description": format!("An alias of `{name}`."), "anyOf": bounds[name]["anyOf"]});
        }
        schema
    }

    /// Reads and checks the file at `path`.
    ///
    /// # Errors
    /// When the file cannot be read, has a key or a value that does not belong there, or has settings that contradict each other.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(&read_text(path)?, path)
    }

    /// Reads a file that several nodes share. It has no `node` and no members, and gets these.
    ///
    /// # Errors
    /// As [`Config::read`].
    pub fn read_shared(path: &Path, node: u32, members: &[MemberConfig]) -> anyhow::Result<Self> {
        let text = read_text(path)?;
        let invalid = |why: String| anyhow!("the configuration {} is not valid: {why}", path.display());
        let mut table: toml::Table = toml::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        if let Some(key) = ["node", "member", "chain", "system"].into_iter().find(|key| table.contains_key(*key)) {
            return Err(invalid(format!("all pods share it, and each finds out `{key}` by itself: leave that out")));
        }
        table.extend([("node".into(), node.into()), ("member".into(), toml::Value::try_from(members)?)]);
        table.try_into::<Self>().map_err(|error| error.to_string()).and_then(Self::checked).map_err(invalid)
    }

    fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        let invalid = |why: String| anyhow!("the configuration {} is not valid: {why}", path.display());
        let config: Self = toml::from_str(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start).min(text.len());
            let line = 1 + text.as_bytes()[..at].iter().filter(|&&byte| byte == b'\n').count();
            let why = error.message().replace('\n', " ");
            let is_number =
                ["u16", "u32", "u64", "usize"].iter().any(|name| why.ends_with(&format!("expected {name}")));
            let plainly = if is_number { ", that is, a whole number without a sign, a unit or quotes" } else { "" };
            invalid(format!("line {line}: {why}{plainly}. See `quorate serve --help` for an example"))
        })?;
        config.checked().map_err(invalid)
    }

    fn checked(mut self) -> Result<Self, String> {
        self.backup.prepare()?;
        self.check()?;
        self.data = folder::expand_home(&self.data)?;
        Ok(self)
    }

    /// The path of the configuration that a data folder has of its own.
    #[must_use]
    pub fn own_path(&self) -> PathBuf {
        self.data.join(CONFIG_NAME)
    }

    /// Replaces that file, atomically.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn write_own(&self) -> anyhow::Result<()> {
        let text = toml::to_string(self).context("cannot write a configuration")?;
        if fs::read_to_string(self.own_path()).is_ok_and(|before| before == text) {
            return Ok(()); // so a node starts on a full disk
        }
        let written =
            folder::keep_private(&self.data).and_then(|()| folder::replace_file(&self.data, CONFIG_NAME, text));
        written.with_context(|| format!("cannot write {}", self.own_path().display()))
    }

    /// Writes the configuration to `path`, readable only by this user, because it may contain keys.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text = toml::to_string(self).context("cannot write a configuration")?;
        write_secret(path, &text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The cluster's id, made from its name.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.cluster.as_bytes()).max(1)
    }

    /// This node.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node)
    }

    /// The cluster and the node that own the logs in the data folder.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity { cluster: self.cluster.clone(), node: self.node_id() }
    }

    /// All members but this node.
    pub fn others(&self) -> impl Iterator<Item = &MemberConfig> {
        self.members.iter().filter(|member| member.id != self.node)
    }

    /// This node as a member.
    ///
    /// # Panics
    /// Never: a configuration that was checked names its node among the members.
    #[must_use]
    pub fn me(&self) -> &MemberConfig {
        self.members.iter().find(|member| member.id == self.node).expect("a checked configuration has its node")
    }

    /// Where to listen for other nodes.
    #[must_use]
    pub fn peer_address(&self) -> &str {
        self.listen_peer.as_deref().unwrap_or(&self.me().peer)
    }

    /// The members with which the chain was founded, head first, as far as this configuration says.
    #[must_use]
    pub fn chain(&self) -> Vec<NodeId> {
        let all = || self.members.iter().map(|member| member.id).collect();
        self.chain.clone().unwrap_or_else(all).into_iter().map(NodeId).collect()
    }

    /// The members with which the `_system` log was founded, as far as this configuration says.
    #[must_use]
    pub fn system(&self) -> Vec<NodeId> {
        let first = || voters_among(&self.members.iter().map(|member| member.id).collect::<Vec<_>>());
        self.system.clone().unwrap_or_else(first).into_iter().map(NodeId).collect()
    }

    /// Which old versions of a keyspace are forgotten automatically. `None` is the default keyspace.
    #[must_use]
    pub fn auto_compaction(&self, keyspace: Option<&str>) -> AutoCompaction {
        self.auto_compaction_of(keyspace).unwrap_or_default() // the check of the configuration has refused invalid rules
    }

    fn auto_compaction_of(&self, keyspace: Option<&str>) -> Result<AutoCompaction, String> {
        let all = KeyspaceConfig {
            auto_compaction_mode: self.auto_compaction_mode,
            auto_compaction_retention: self.auto_compaction_retention.clone(),
        };
        let own = keyspace.and_then(|name| self.keyspaces.get(name));
        own.unwrap_or(&KeyspaceConfig::default()).auto_compaction(&all)
    }

    /// Replaces settings of the file by those of the command line.
    ///
    /// # Errors
    /// When the settings contradict each other.
    pub fn with_auto_compaction(mut self, flags: &KeyspaceConfig) -> anyhow::Result<Self> {
        self.auto_compaction_mode = flags.auto_compaction_mode.or(self.auto_compaction_mode);
        let retention = flags.auto_compaction_retention.clone();
        self.auto_compaction_retention = retention.or(self.auto_compaction_retention);
        self.check().map_err(anyhow::Error::msg)?;
        Ok(self)
    }

    /// Checks a configuration that was put together or changed after it was read.
    ///
    /// # Errors
    /// When a value is out of range, or settings contradict each other.
    pub fn check(&self) -> Result<(), String> {
        for name in [None].into_iter().chain(self.keyspaces.keys().map(|name| Some(name.as_str()))) {
            self.auto_compaction_of(name).map_err(|why| format!("`auto_compaction_retention`: {why}"))?;
        }
        for (name, nodes) in [("chain", &self.chain), ("system", &self.system)] {
            let Some(nodes) = nodes else { continue };
            if nodes.is_empty() || (1..nodes.len()).any(|at| nodes[..at].contains(&nodes[at])) {
                return Err(format!("`{name}` is empty or names a node twice: leave it out, or list its members"));
            }
        }
        self.check_default_keyspace()?;
        if self.cluster.is_empty() {
            return Err("`cluster` is empty: give the cluster a name, the same on all of its nodes".into());
        }
        if self.members.is_empty() {
            return Err("no [[member]]: list all nodes of the chain, this one too, head first".into());
        }
        if !self.members.iter().any(|member| member.id == self.node) {
            let known: Vec<_> = self.members.iter().map(|member| member.id.to_string()).collect();
            return Err(format!("`node` is {}, but the members are {}", self.node, known.join(", ")));
        }
        for (at, member) in self.members.iter().enumerate() {
            if member.id == 0 {
                return Err("a member has id 0: ids begin at 1".into());
            }
            for other in &self.members[..at] {
                if other.id == member.id {
                    return Err(format!("two members have id {}", member.id));
                }
                if other.client == member.client || other.peer == member.peer {
                    return Err(format!("members {} and {} have the same address", other.id, member.id));
                }
            }
            for address in [&member.client, &member.peer] {
                if !is_address(address) {
                    return Err(format!("member {}: `{address}` is not an address like 10.0.0.1:2379", member.id));
                }
            }
        }
        for address in [&self.listen_client, &self.listen_peer].into_iter().flatten() {
            if !is_address(address) {
                return Err(format!("`{address}` is not an address to listen on, like 0.0.0.0:2379"));
            }
        }
        self.check_client_ports()?;
        self.check_etcd_member()?;
        if self.data.as_os_str().is_empty() {
            return Err("`data` is empty: name the folder of the log and the store".into());
        }
        if self.zone.len() > ZONE_BYTES_MAX {
            return Err(format!("`zone` is longer than {ZONE_BYTES_MAX} bytes: it travels in each datagram"));
        }
        if self.roles.as_ref().is_some_and(Vec::is_empty) {
            return Err("`roles` is empty: name \"store\" or \"workflow\", or leave it out for both".into());
        }
        if self.gossip_keys.len() > KEYS_LEN_MAX {
            return Err(format!(
                "`gossip_keys` has more than {KEYS_LEN_MAX} keys: take out those that no node seals with"
            ));
        }
        if self.bounds.request_timeout_ms == 0 {
            return Err("`request_timeout_ms` is 0: no request could be answered in time".into());
        }
        for (key, value) in self.settings() {
            settings::check(key.setting, value)?;
        }
        if self.bounds.checkpoint_bytes == 0 {
            return Err("`checkpoint_bytes` is 0: the store would be checkpointed after each write".into());
        }
        if self.bounds.memory_bytes.is_some_and(|bytes| bytes < MEMORY_BYTES_MIN) {
            return Err(format!(
                "`memory_bytes` must be at least {MEMORY_BYTES_MIN}. Without it, the budget follows the machine"
            ));
        }
        if self.bounds.gateway_threads > GATEWAY_THREADS_MAX {
            return Err(format!("`gateway_threads` must be at most {GATEWAY_THREADS_MAX}"));
        }
        let usable_bytes = self.bounds.log_bytes - self.bounds.log_reserve_bytes();
        if self.bounds.checkpoint_bytes.saturating_mul(2) > usable_bytes {
            return Err(
                "`checkpoint_bytes` must be at most three eighths of `log_bytes`, or the log fills before it is cut"
                    .into(),
            );
        }
        Ok(())
    }
}

/// Which of `nodes` are the members of the `_system` log if the configuration names none: the first ones.
#[must_use]
pub fn voters_among(nodes: &[u32]) -> Vec<u32> {
    // An even number of members tolerates no more failures than the odd number below it.
    let count = nodes.len().min(SYSTEM_LEN_MAX);
    nodes[..count.saturating_sub(usize::from(count.is_multiple_of(2)))].to_vec()
}

/// The longest file of a node.
pub const CONFIG_BYTES_MAX: usize = 4 << 20;

fn read_text(path: &Path) -> anyhow::Result<String> {
    quorate_text_file::read(path, CONFIG_BYTES_MAX)
        .with_context(|| format!("cannot read the configuration {}", path.display()))
}

/// Whether a setting can be left out of a file.
fn is_default<T: Default + PartialEq>(setting: &T) -> bool {
    *setting == T::default()
}

/// Writes a file that only this user may read.
fn write_secret(path: &Path, text: &str) -> std::io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|before| before == text) {
        // Writing the same text again on a full disk would leave the file empty.
        return fs::set_permissions(path, Permissions::from_mode(0o600));
    }
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?; // the file may have existed with other permissions
    file.write_all(text.as_bytes())
}

/// Whether the text is a host and a port.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests;
