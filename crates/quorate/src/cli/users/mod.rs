//! `quorate user` and `quorate auth`. They use etcd's JSON gateway, and `/v1` for access keys.

pub mod role;

use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::Method;
use quorate_client::api::encoded;
use quorate_frontend::reset_root_password;
use quorate_node::config::Config;
use quorate_node::folder;
use serde_json::{Value, json};

use crate::cli::shared::{Line, Remote};

/// How much of standard input is read for a password.
const LINE_BYTES_MAX: u64 = 4_096;

/// Turns authentication on and off.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate user create root
  quorate user grant-role root root
  quorate auth enable
  quorate auth disable --user root")]
pub enum AuthCommand {
    /// Check permissions from now on. Needs a user `root` with the role `root`, and all nodes running.
    Enable,
    /// Let anybody do anything. Users and roles stay.
    Disable,
    /// Say whether permissions are checked.
    Status,
}

/// Works with users.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate user create alice                # asks for the password
  quorate user create shop < password.txt
  quorate user create api.example --no-password
  quorate user grant-role alice orders
  quorate user create-key shop
  quorate user reset-root --config /etc/quorate.toml")]
pub enum UserCommand {
    /// Create a user. The password comes from the terminal, or from the first line of standard input.
    Create(NewUser),
    /// Delete a user.
    Delete(UserName),
    /// Set a new password, which ends the user's tokens.
    Passwd {
        /// The user, or NAME:PASSWORD.
        name: String,
    },
    /// Replace a forgotten password of root. Run it on the machine of a running node, as a user who may write in its data folder.
    #[command(
        after_help = "The password comes from the terminal, or from the first line of standard input. A majority of the nodes must run.

Examples:
  sudo quorate user reset-root --config /etc/quorate.toml
  sudo quorate user reset-root --config /etc/quorate.toml < password.txt"
    )]
    ResetRoot {
        /// The configuration of that node.
        #[arg(long, value_parser = folder::named)]
        config: PathBuf,
    },
    /// List all users.
    List,
    /// Show a user's roles and access keys.
    #[command(alias = "get")]
    Show(UserName),
    /// Give a user a role.
    GrantRole(UserRole),
    /// Take a role from a user.
    RevokeRole(UserRole),
    /// Create an access key for signed requests, and print ID:SECRET. The secret is never shown again.
    CreateKey(UserName),
    /// Delete an access key.
    DeleteKey {
        /// The user.
        name: String,
        /// The id of the access key.
        id: String,
    },
    /// The earlier name of `create`.
    Add(NewUser),
    /// The earlier name of `create-key`.
    AddKey(UserName),
}

#[derive(clap::Args, Debug)]
pub struct UserName {
    /// The user.
    name: String,
}

#[derive(clap::Args, Debug)]
pub struct UserRole {
    /// The user.
    name: String,
    /// The role.
    role: String,
}

/// A user to create.
#[derive(clap::Args, Debug)]
pub struct NewUser {
    /// The user, or NAME:PASSWORD.
    name: String,
    /// The user only has a certificate or access keys.
    #[arg(long)]
    no_password: bool,
}

/// Runs `quorate auth`.
pub async fn auth(remote: &Remote, command: AuthCommand) -> anyhow::Result<()> {
    let (call, context) = match command {
        AuthCommand::Enable => ("enable", "cannot enable authentication (`quorate auth --help` has the steps)"),
        AuthCommand::Disable => ("disable", "cannot disable authentication"),
        AuthCommand::Status => ("status", "cannot read the status"),
    };
    let answer = v3(remote, call, json!({})).await.context(context)?;
    let is_on = matches!(command, AuthCommand::Enable) || answer["enabled"] == true;
    remote.output.say(&json!({ "enabled": is_on }), format!("authentication is {}", if is_on { "on" } else { "off" }))
}

/// Runs `quorate user`.
pub async fn user(remote: &Remote, command: UserCommand) -> anyhow::Result<()> {
    let keys = |name: &str| format!("/v1/users/{}/access-keys", encoded(name));
    let (call, request, done) = match command {
        UserCommand::Create(NewUser { name, no_password }) | UserCommand::Add(NewUser { name, no_password }) => {
            let (name, password) = if no_password { (&*name, String::new()) } else { with_password(&name)? };
            let request = json!({ "name": name, "password": password, "options": { "no_password": no_password } });
            ("user/add", request, format!("user {name} added"))
        }
        UserCommand::Delete(UserName { name }) => {
            ("user/delete", json!({ "name": name }), format!("user {name} deleted"))
        }
        UserCommand::Passwd { name } => {
            let (name, password) = with_password(&name)?;
            ("user/changepw", json!({ "name": name, "password": password }), format!("password of {name} changed"))
        }
        UserCommand::ResetRoot { config } => {
            let config = Config::read(&config)?;
            let (name, password) = with_password("root")?;
            reset_root_password(&config, &password, remote.timeout).await?;
            return remote.output.say(&json!({ "user": name }), format!("password of {name} changed"));
        }
        UserCommand::GrantRole(UserRole { name, role }) => {
            ("user/grant", json!({ "user": name, "role": role }), format!("role {role} granted to {name}"))
        }
        UserCommand::RevokeRole(UserRole { name, role }) => {
            ("user/revoke", json!({ "name": name, "role": role }), format!("role {role} revoked from {name}"))
        }
        UserCommand::List => return list(remote, "user/list", "users").await,
        UserCommand::Show(UserName { name }) => {
            let roles = texts(&v3(remote, "user/get", json!({ "name": name })).await?["roles"]);
            let ids = texts(&v1(remote, Method::GET, &keys(&name)).await?["access_keys"]);
            let line = |items: &[String]| if items.is_empty() { "none".to_owned() } else { items.join(" ") };
            let shown = vec![format!("roles: {}", line(&roles)).into(), format!("access keys: {}", line(&ids)).into()];
            return remote.output.print(&json!({ "roles": roles, "access_keys": ids }), || shown);
        }
        UserCommand::CreateKey(UserName { name }) | UserCommand::AddKey(UserName { name }) => {
            let key = v1(remote, Method::POST, &keys(&name)).await?;
            return remote.output.say(&key, format!("{}:{}", text(&key["id"]), text(&key["secret"])));
        }
        UserCommand::DeleteKey { name, id } => {
            let answer = v1(remote, Method::DELETE, &format!("{}?id={}", keys(&name), encoded(&id))).await?;
            return remote.output.say(&answer, format!("access key {id} deleted"));
        }
    };
    remote.output.say(&v3(remote, call, request).await?, done)
}

/// Splits `NAME:PASSWORD`, or reads the password.
fn with_password(name: &str) -> anyhow::Result<(&str, String)> {
    let (name, password) = match name.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None if std::io::stdin().is_terminal() => {
            let terminal = console::Term::stderr();
            let ask = |prompt: &str| terminal.write_str(prompt).and_then(|()| terminal.read_secure_line());
            let password = ask(&format!("New password of {name}: "))?;
            ensure!(password == ask("The same again: ")?, "the passwords differ: nothing was changed");
            (name, password)
        }
        None => {
            let line = std::io::stdin().lock().take(LINE_BYTES_MAX).lines().next().transpose();
            let line = line.context("cannot read a password from standard input")?.unwrap_or_default();
            (name, line.trim_start_matches('\u{feff}').to_owned())
        }
    };
    ensure!(!password.is_empty(), "the password is empty: give one, or add the user with --no-password");
    Ok((name, password))
}

/// Calls etcd's Auth service.
async fn v3(remote: &Remote, call: &str, request: Value) -> anyhow::Result<Value> {
    remote.http_once(Method::POST, &format!("/v3/auth/{call}"), request.to_string().into()).await
}

async fn v1(remote: &Remote, method: Method, path: &str) -> anyhow::Result<Value> {
    remote.http_once(method, path, Bytes::new()).await
}

async fn list(remote: &Remote, call: &str, field: &str) -> anyhow::Result<()> {
    let names = texts(&v3(remote, call, json!({})).await?[field]);
    remote.output.print(&json!({ field: names }), || names.into_iter().map(Line::from).collect())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|item| text(item).to_owned()).collect()
}
