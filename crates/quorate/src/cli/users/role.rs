//! `quorate role`: permissions on keys, and grants on keyspaces and nodes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_client::api::encoded;
use quorate_command_line::{Line, Remote};
use quorate_etcd::client;
use quorate_etcd_messages::authpb::Permission;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_kv::Span;
use serde_json::{Value, json};

use super::api::{Change, get, items, list, text, v1, v3};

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
    let (change, done) = match command {
        RoleCommand::Create(RoleName { role }) | RoleCommand::Add(RoleName { role }) => {
            let body = json!({ "name": role });
            let etcd = ("role/add", body.clone());
            (Change { method: Method::POST, path: "/v1/roles".into(), body, etcd }, format!("role {role} added"))
        }
        RoleCommand::Delete(RoleName { role }) => {
            let (path, etcd) = (path(&role, ""), ("role/delete", json!({ "role": role })));
            (Change { method: Method::DELETE, path, body: Value::Null, etcd }, format!("role {role} deleted"))
        }
        RoleCommand::GrantPermission { role, access, keys } => {
            let (key, range_end) = keys.range();
            let path = format!("{}&access={access}", permission_path(&role, &key, &range_end));
            let permission = Permission { perm_type: number_of(&access), key, range_end };
            let etcd = ("role/grant", json!({ "name": role, "perm": permission }));
            (Change { method: Method::PUT, path, body: Value::Null, etcd }, format!("role {role} changed"))
        }
        RoleCommand::RevokePermission { role, keys } => {
            let (key, range_end) = keys.range();
            let (path, done) = (permission_path(&role, &key, &range_end), format!("role {role} changed"));
            let etcd = ("role/revoke", json!(pb::AuthRoleRevokePermissionRequest { role, key, range_end }));
            (Change { method: Method::DELETE, path, body: Value::Null, etcd }, done)
        }
        RoleCommand::List => return list(remote, "roles", "role/list").await,
        RoleCommand::Show(RoleName { role }) => return show(remote, &role).await,
        RoleCommand::Grant(grant) => return grant.send(remote, Method::PUT).await,
        RoleCommand::Revoke(grant) => return grant.send(remote, Method::DELETE).await,
    };
    change.report(remote, done).await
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
        let path = format!("{}?verb={verb}&resource={resource}&name={}", path(&role, "/grants"), encoded(&name));
        remote.output.say(&v1(remote, method, &path).await?, format!("role {role} changed"))
    }
}

fn path(role: &str, rest: &str) -> String {
    format!("/v1/roles/{}{rest}", encoded(role))
}

fn permission_path(role: &str, key: &[u8], range_end: &[u8]) -> String {
    let [key, range_end] = [key, range_end].map(|bytes| percent_encode(bytes, NON_ALPHANUMERIC));
    path(role, &format!("/permissions?key={key}&range_end={range_end}"))
}

fn number_of(access: &str) -> i32 {
    ACCESS.iter().position(|word| *word == access).unwrap_or_default() as i32
}

async fn show(remote: &Remote, role: &str) -> anyhow::Result<()> {
    let (permissions, answer) = match get(remote, &path(role, "")).await? {
        Some(answer) => (items(&answer["permissions"]).map(permission).collect(), answer),
        None => {
            let keys = v3(remote, "role/get", json!({ "role": role })).await?;
            let keys: pb::AuthRoleGetResponse = serde_json::from_value(keys)?;
            let grants = v1(remote, Method::GET, &path(role, "/grants")).await?;
            (keys.perm, grants)
        }
    };
    remote.output.print(&json!({ "grants": answer["grants"], "permissions": permissions }), || {
        let words = |grant: &Value| ["verb", "resource", "name"].map(|field| text(&grant[field])).join(" ");
        permissions.iter().map(line).chain(items(&answer["grants"]).map(words)).map(Line::from).collect()
    })
}

/// A permission of `/v1` in etcd's form.
fn permission(row: &Value) -> Permission {
    let [key, range_end] = ["key", "range_end"].map(|field| match row[field].as_str() {
        Some(text) => Bytes::from(text.to_owned()),
        None => STANDARD.decode(text(&row[format!("{field}_base64")])).unwrap_or_default().into(),
    });
    Permission { perm_type: number_of(text(&row["access"])), key, range_end }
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
