//! `quorate role`: permissions on keys, and grants on keyspaces and nodes.

use bytes::Bytes;
use http::Method;
use quorate_client::api::encoded;
use quorate_etcd::client;
use quorate_etcd_messages::authpb::Permission;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_kv::Span;
use serde_json::json;

use super::{list, text, v1, v3};
use crate::cli::shared::{Line, Remote};

/// The kinds of permissions, in the order of etcd's numbers.
const ACCESS: [&str; 3] = ["read", "write", "readwrite"];

/// Works with roles.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate role create orders
  quorate role grant-permission orders readwrite orders/ --prefix
  quorate role grant orders change keyspace 'orders*'
  quorate role grant orders see node '*'
  quorate role show orders")]
pub enum RoleCommand {
    /// Create a role.
    Create(RoleName),
    /// Delete a role, and take it from all users.
    Delete(RoleName),
    /// List all roles.
    List,
    /// Show what a role allows.
    #[command(alias = "get")]
    Show(RoleName),
    /// Let a role read or write keys.
    GrantPermission {
        /// The role.
        role: String,
        /// What it may do.
        #[arg(value_parser = ACCESS)]
        access: String,
        #[command(flatten)]
        keys: PermittedKeys,
    },
    /// Remove a permission. Name the keys exactly as they were granted.
    RevokePermission {
        /// The role.
        role: String,
        #[command(flatten)]
        keys: PermittedKeys,
    },
    /// Let a role see, run or change keyspaces, nodes, workflows or activities.
    Grant(GrantArgs),
    /// Remove such a grant.
    Revoke(GrantArgs),
    /// The earlier name of `create`.
    Add(RoleName),
}

#[derive(clap::Args, Debug)]
pub struct RoleName {
    /// The role.
    role: String,
}

/// The keys of a permission.
#[derive(clap::Args, Debug)]
pub struct PermittedKeys {
    /// The key, or the first key.
    key: String,
    /// The key after the last one.
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    end: Option<String>,
    /// All keys that begin with KEY.
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// All keys from KEY on.
    #[arg(long)]
    from_key: bool,
}

/// A grant of a role.
#[derive(clap::Args, Debug)]
pub struct GrantArgs {
    /// The role.
    role: String,
    /// What it may do; each includes those before it, and `run` is for workflows and activities.
    #[arg(value_parser = ["see", "run", "change"])]
    verb: String,
    /// With which kind of thing.
    #[arg(value_parser = ["keyspace", "node", "workflow", "activity"])]
    resource: String,
    /// Its name, or the number of a node. A final `*` stands for any rest.
    name: String,
}

/// Runs `quorate role`.
pub async fn role(remote: &Remote, command: RoleCommand) -> anyhow::Result<()> {
    let (call, request, done) = match command {
        RoleCommand::Create(RoleName { role }) | RoleCommand::Add(RoleName { role }) => {
            ("role/add", json!({ "name": role }), format!("role {role} added"))
        }
        RoleCommand::Delete(RoleName { role }) => {
            ("role/delete", json!({ "role": role }), format!("role {role} deleted"))
        }
        RoleCommand::GrantPermission { role, access, keys } => {
            let (key, range_end) = keys.range();
            let perm_type = ACCESS.iter().position(|word| *word == access).expect("clap allows no other") as i32;
            let permission = Permission { perm_type, key, range_end };
            ("role/grant", json!({ "name": role, "perm": permission }), format!("role {role} changed"))
        }
        RoleCommand::RevokePermission { role, keys } => {
            let ((key, range_end), done) = (keys.range(), format!("role {role} changed"));
            ("role/revoke", json!(pb::AuthRoleRevokePermissionRequest { role, key, range_end }), done)
        }
        RoleCommand::List => return list(remote, "role/list", "roles").await,
        RoleCommand::Show(RoleName { role }) => return show(remote, &role).await,
        RoleCommand::Grant(grant) => return grant.send(remote, Method::PUT).await,
        RoleCommand::Revoke(grant) => return grant.send(remote, Method::DELETE).await,
    };
    remote.output.say(&v3(remote, call, request).await?, done)
}

impl PermittedKeys {
    fn range(self) -> (Bytes, Bytes) {
        let key = Bytes::from(self.key);
        client::span(&match self.end {
            Some(end) => Span::Range(key, end.into()),
            None if self.prefix => Span::prefix(key),
            None if self.from_key => Span::From(key),
            None => Span::Key(key),
        })
    }
}

impl GrantArgs {
    async fn send(self, remote: &Remote, method: Method) -> anyhow::Result<()> {
        let Self { role, verb, resource, name } = self;
        let path = format!("{}?verb={verb}&resource={resource}&name={}", grants_path(&role), encoded(&name));
        remote.output.say(&v1(remote, method, &path).await?, format!("role {role} changed"))
    }
}

fn grants_path(role: &str) -> String {
    format!("/v1/roles/{}/grants", encoded(role))
}

async fn show(remote: &Remote, role: &str) -> anyhow::Result<()> {
    let keys: pb::AuthRoleGetResponse = serde_json::from_value(v3(remote, "role/get", json!({ "role": role })).await?)?;
    let mut answer = v1(remote, Method::GET, &grants_path(role)).await?;
    answer["permissions"] = json!(keys.perm);
    remote.output.print(&answer, || {
        let grants = answer["grants"].as_array().into_iter().flatten();
        let grants = grants.map(|grant| ["verb", "resource", "name"].map(|field| text(&grant[field])).join(" "));
        keys.perm.iter().map(line).chain(grants).map(Line::from).collect()
    })
}

fn line(permission: &Permission) -> String {
    let (access, key) = (ACCESS[permission.perm_type() as usize], String::from_utf8_lossy(&permission.key));
    match Span::of(permission.key.clone(), permission.range_end.clone()) {
        span if span.is_all() => format!("{access} all keys"),
        span if span == Span::prefix(permission.key.clone()) => format!("{access} prefix {key}"),
        Span::Key(_) => format!("{access} key {key}"),
        Span::From(_) => format!("{access} keys from {key}"),
        Span::Range(_, end) => format!("{access} keys [{key}, {})", String::from_utf8_lossy(&end)),
    }
}
