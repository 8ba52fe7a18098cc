//! `quorate user` and `quorate auth`.

mod api;
mod audit;
pub mod role;

use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use http::Method;
use quorate_client::api::encoded;
use quorate_command_line::Remote;
use quorate_frontend::reset_root_password;
use quorate_node::config::Config;
use quorate_node::folder;
use serde_json::{Value, json};

use api::{Change, get, list, text, texts, v1, v3};

/// How much of standard input is read for a password.
const LINE_BYTES_MAX: u64 = 4_096;

/// Turns authentication on and off, and reads the audit log.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate user create root
  quorate user grant-role root root
  quorate auth enable
  quorate auth audit --event refusal --since 1h --user root
  quorate auth disable --user root")]
pub enum AuthCommand {
    /// Check permissions from now on. Needs a user `root` with the role `root`, and all nodes running.
    Enable,
    /// Let anybody do anything. Users and roles stay.
    Disable,
    /// Say whether permissions are checked.
    Status,
    /// Show the audit logs of all nodes: changes of users, uses of an operator's right, logins and refusals.
    Audit(audit::AuditArgs),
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
    let turn = |call| {
        let path = format!("/v1/auth/{call}");
        Change { method: Method::POST, path, body: Value::Null, etcd: (call, json!({})) }.send(remote)
    };
    let is_on = match command {
        AuthCommand::Enable => {
            turn("enable").await.context("cannot enable authentication (`quorate auth --help` has the steps)")?;
            true
        }
        AuthCommand::Disable => {
            turn("disable").await.context("cannot disable authentication")?;
            false
        }
        AuthCommand::Status => is_enabled(remote).await.context("cannot read the status")?,
        AuthCommand::Audit(args) => return audit::audit(remote, args).await,
    };
    remote.output.say(&json!({ "enabled": is_on }), format!("authentication is {}", if is_on { "on" } else { "off" }))
}

async fn is_enabled(remote: &Remote) -> anyhow::Result<bool> {
    let status = match get(remote, "/v1/auth").await? {
        Some(status) => status,
        None => v3(remote, "status", json!({})).await?,
    };
    Ok(status["enabled"] == true)
}

/// Runs `quorate user`.
pub async fn user(remote: &Remote, command: UserCommand) -> anyhow::Result<()> {
    let (change, done) = match command {
        UserCommand::Create(NewUser { name, no_password }) | UserCommand::Add(NewUser { name, no_password }) => {
            let (name, password) = if no_password { (&*name, String::new()) } else { with_password(&name)? };
            let body = json!({ "name": name, "password": (!no_password).then_some(&password) });
            let message = json!({ "name": name, "password": password, "options": { "no_password": no_password } });
            let change = Change { method: Method::POST, path: "/v1/users".into(), body, etcd: ("user/add", message) };
            (change, format!("user {name} added"))
        }
        UserCommand::Delete(UserName { name }) => {
            let (path, etcd) = (path(&name, ""), ("user/delete", json!({ "name": name })));
            (Change { method: Method::DELETE, path, body: Value::Null, etcd }, format!("user {name} deleted"))
        }
        UserCommand::Passwd { name } => {
            let (name, password) = with_password(&name)?;
            let (path, body) = (path(name, "/password"), json!({ "password": password }));
            let etcd = ("user/changepw", json!({ "name": name, "password": password }));
            (Change { method: Method::PUT, path, body, etcd }, format!("password of {name} changed"))
        }
        UserCommand::ResetRoot { config } => {
            let config = Config::read(&config)?;
            let (name, password) = with_password("root")?;
            reset_root_password(&config, &password, remote.timeout).await?;
            return remote.output.say(&json!({ "user": name }), format!("password of {name} changed"));
        }
        UserCommand::GrantRole(UserRole { name, role }) => {
            let path = path(&name, &format!("/roles?role={}", encoded(&role)));
            let etcd = ("user/grant", json!({ "user": name, "role": role }));
            (Change { method: Method::PUT, path, body: Value::Null, etcd }, format!("role {role} granted to {name}"))
        }
        UserCommand::RevokeRole(UserRole { name, role }) => {
            let path = path(&name, &format!("/roles?role={}", encoded(&role)));
            let etcd = ("user/revoke", json!({ "name": name, "role": role }));
            let change = Change { method: Method::DELETE, path, body: Value::Null, etcd };
            (change, format!("role {role} revoked from {name}"))
        }
        UserCommand::List => return list(remote, "users", "user/list").await,
        UserCommand::Show(UserName { name }) => return show(remote, &name).await,
        UserCommand::CreateKey(UserName { name }) | UserCommand::AddKey(UserName { name }) => {
            let key = v1(remote, Method::POST, &path(&name, "/access-keys")).await?;
            return remote.output.say(&key, format!("{}:{}", text(&key["id"]), text(&key["secret"])));
        }
        UserCommand::DeleteKey { name, id } => {
            let path = path(&name, &format!("/access-keys?id={}", encoded(&id)));
            let answer = v1(remote, Method::DELETE, &path).await?;
            return remote.output.say(&answer, format!("access key {id} deleted"));
        }
    };
    change.report(remote, done).await
}

fn path(name: &str, rest: &str) -> String {
    format!("/v1/users/{}{rest}", encoded(name))
}

async fn show(remote: &Remote, name: &str) -> anyhow::Result<()> {
    let user = match get(remote, &path(name, "")).await? {
        Some(user) => user,
        None => {
            let mut user = v3(remote, "user/get", json!({ "name": name })).await?;
            user["access_keys"] = v1(remote, Method::GET, &path(name, "/access-keys")).await?["access_keys"].take();
            user
        }
    };
    let (roles, ids) = (texts(&user["roles"]), texts(&user["access_keys"]));
    let line = |items: &[String]| if items.is_empty() { "none".to_owned() } else { items.join(" ") };
    let shown = vec![format!("roles: {}", line(&roles)).into(), format!("access keys: {}", line(&ids)).into()];
    remote.output.print(&json!({ "roles": roles, "access_keys": ids }), || shown)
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
            let mut line = Vec::new();
            std::io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
            if line.starts_with(b"\xff\xfe") && line.len() % 2 == 1 {
                line.push(0); // the second half of a line break in UTF-16
            }
            let text = quorate_text_file::read_from(&line[..], usize::from(u16::MAX));
            let text = text.context("cannot read a password from standard input")?;
            (name, text.lines().next().unwrap_or_default().to_owned())
        }
    };
    ensure!(!password.is_empty(), "the password is empty: give one, or add the user with --no-password");
    Ok((name, password))
}
