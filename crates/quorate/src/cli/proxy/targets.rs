//! `quorate target`: the servers of a service.

use anyhow::bail;
use http::Method;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_control_plane::{SERVICES_PATH, service_path, target_path};
use quorate_service_catalog::stored::{ServiceList, ServiceRow};
use quorate_service_catalog::{DEFAULT_GROUP, check_target_address};
use serde_json::{Value, json};

use super::register::{RegisterArgs, register};
use super::service::{change, name, say_taken};

/// Works with the targets of a service.
#[derive(clap::Subcommand, Debug)]
pub enum TargetCommand {
    /// List the targets of a service, or of all. `quorate service show` has their health and their traffic.
    #[command(after_help = "Examples:
  quorate target list web
  quorate target list --output json | jq -r '.targets[] | select(.draining) | .address'")]
    List {
        /// The name of the service.
        #[arg(value_parser = name)]
        service: Option<String>,
    },
    /// Add a target, which stays until it is removed.
    #[command(after_help = "Examples:
  quorate target add web 10.0.0.5:80 --weight 3
  quorate target add web 10.0.0.9:80 --group canary
  quorate target add web 10.0.1.5:80 --backup")]
    Add {
        #[command(flatten)]
        name: TargetName,
        #[command(flatten)]
        settings: TargetSettings,
    },
    /// Change the settings of a target that are named.
    #[command(after_help = "Example:
  quorate target update web 10.0.0.5:80 --weight 1 --limit 16")]
    Update(TargetChange),
    /// Send a target no new requests; those in flight finish.
    #[command(after_help = "Example:
  quorate target drain web 10.0.0.5:80      `quorate service show web` shows what is still in flight")]
    Drain(TargetName),
    /// Send a drained target requests again.
    #[command(after_help = "Example:
  quorate target undrain web 10.0.0.5:80")]
    Undrain(TargetName),
    /// Remove a target; requests in flight finish.
    #[command(after_help = "Example:
  quorate target remove web 10.0.0.5:80

A target whose `quorate target register` still runs comes back: stop that, or drain the target.")]
    Remove(TargetName),
    /// Add a target for as long as this process, or a command, runs.
    Register(RegisterArgs),
    /// The earlier name of `update`.
    Set(TargetChange),
}

/// A change of a target.
#[derive(clap::Args, Debug)]
pub struct TargetChange {
    #[command(flatten)]
    name: TargetName,
    #[command(flatten)]
    settings: TargetSettings,
    /// Also end a drain, as `quorate target undrain` does.
    #[arg(long)]
    ready: bool,
}

/// Which target.
#[derive(clap::Args, Debug)]
pub struct TargetName {
    /// The name of the service.
    #[arg(value_parser = name)]
    pub(super) service: String,
    /// Where proxies reach the target, as HOST:PORT or unix:/PATH.
    #[arg(value_parser = |text: &str| check_target_address(text).map(|()| text.to_owned()))]
    pub(super) address: String,
}

impl TargetName {
    fn path(&self) -> String {
        target_path(&self.service, &self.address)
    }
}

/// The settings of a target.
#[derive(clap::Args, Debug)]
pub struct TargetSettings {
    /// Its share of the requests of its group; 1 by default.
    #[arg(long)]
    weight: Option<u32>,
    /// Its group in an experiment; `default` by default.
    #[arg(long, value_parser = name)]
    group: Option<String>,
    /// The most requests that each proxy has in flight to it; 0 is the limit of the service.
    #[arg(long, visible_alias = "connections-max")]
    limit: Option<u32>,
    /// Use it only while the other targets of its group cannot be used; --backup=false ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    backup: Option<bool>,
    /// The port of its health check; 0 is that of the service.
    #[arg(long, value_name = "PORT")]
    health_port: Option<u16>,
}

impl TargetSettings {
    /// The settings that are named, as a JSON merge patch.
    pub(super) fn fields(&self) -> Value {
        let fields = [
            self.weight.map(|weight| ("weight", json!(weight))),
            self.group.as_ref().map(|group| ("group", json!(group))),
            self.limit.map(|limit| ("connections_max", json!((limit > 0).then_some(limit)))),
            self.backup.map(|backup| ("backup", json!(backup))),
            self.health_port.map(|port| ("health_port", json!((port > 0).then_some(port)))),
        ];
        fields.into_iter().flatten().collect()
    }
}

/// Runs `quorate target`.
pub async fn target(remote: &Remote, command: TargetCommand) -> anyhow::Result<()> {
    let (name, method, query, fields, done) = match command {
        TargetCommand::List { service } => return list(remote, service.as_deref()).await,
        TargetCommand::Add { name, settings } => (name, Method::PUT, "?if_revision=0", settings.fields(), "added"),
        TargetCommand::Update(change) | TargetCommand::Set(change) => {
            let TargetChange { name, settings, ready } = change;
            let mut fields = settings.fields();
            if ready {
                fields["draining"] = false.into();
            }
            if fields == json!({}) {
                bail!("say what changes: --weight, --group, --limit, --backup, --health-port or --ready");
            }
            (name, Method::PATCH, "", fields, "updated")
        }
        TargetCommand::Drain(name) => (name, Method::PATCH, "", json!({ "draining": true }), "draining"),
        TargetCommand::Undrain(name) => (name, Method::PATCH, "", json!({ "draining": false }), "undrained"),
        TargetCommand::Remove(name) => (name, Method::DELETE, "", Value::Null, "removed"),
        TargetCommand::Register(args) => return register(remote, args).await,
    };
    let changed = change(remote, method, &(name.path() + query), &fields).await?;
    let TargetName { service, address } = name;
    if !changed.changed {
        bail!("{service} has no target {address}: `quorate target list {service}` shows its targets");
    }
    say_taken(remote, &service, &changed, &format!("{done} {address}")).await
}

async fn list(remote: &Remote, service: Option<&str>) -> anyhow::Result<()> {
    let services: Vec<ServiceRow> = match service {
        Some(service) => vec![remote.http_get(&service_path(service)).await?],
        None => remote.http_get::<ServiceList>(SERVICES_PATH).await?.services,
    };
    let mut rows = Vec::new();
    for service in &services {
        for row in &service.targets {
            let mut row = json!(row);
            row["service"] = service.name.as_str().into();
            rows.push(row);
        }
    }
    remote.output.print(&json!({ "targets": rows }), || {
        if rows.is_empty() {
            return vec!["there are no targets: `quorate target add --help` shows how to add one".into()];
        }
        table(&services)
    })
}

fn table(services: &[ServiceRow]) -> Vec<Line> {
    let mut table = Table::new(&[
        left("service"),
        left("target"),
        left("group"),
        left("state"),
        right("weight"),
        right("limit"),
        left("lease"),
    ]);
    for service in services {
        for row in &service.targets {
            let group = row.group.as_deref().unwrap_or(DEFAULT_GROUP);
            let state = if row.draining {
                "draining"
            } else if row.backup {
                "backup"
            } else {
                "active"
            };
            let limit = row.connections_max.map(|limit| limit.to_string()).unwrap_or_default();
            let lease = row.lease.as_deref().unwrap_or_default();
            table.row(&[&service.name, &row.address, &group, &state, &row.weight, &limit, &lease]);
        }
    }
    table.lines()
}
