//! `quorate target`: the servers of a service.

use anyhow::bail;
use http::Method;
use quorate_client::api::encoded;
use quorate_service_catalog::split_address;
use serde_json::{Value, json};

use super::register::{RegisterArgs, register};
use super::{change, name, path_of, say_changed};
use crate::cli::client::Target;

/// Works with the targets of a service.
#[derive(clap::Subcommand, Debug)]
pub enum TargetCommand {
    /// Adds a target, which stays until it is removed.
    #[command(after_help = "Examples:
  quorate target add web 10.0.0.5:80 --weight 3
  quorate target add web 10.0.0.9:80 --group canary")]
    Add {
        /// Which target.
        #[command(flatten)]
        name: TargetName,
        /// Its settings.
        #[command(flatten)]
        settings: TargetSettings,
    },
    /// Changes the settings of a target that are named.
    #[command(after_help = "Examples:
  quorate target set web 10.0.0.5:80 --weight 1 --limit 16
  quorate target set web 10.0.0.5:80 --ready       after a drain")]
    Set {
        /// Which target.
        #[command(flatten)]
        name: TargetName,
        /// What changes.
        #[command(flatten)]
        settings: TargetSettings,
        /// End a drain.
        #[arg(long)]
        ready: bool,
    },
    /// Sends a target no new requests; those in flight finish.
    #[command(after_help = "Example:
  quorate target drain web 10.0.0.5:80      `quorate service show web` shows what is still in flight")]
    Drain(TargetName),
    /// Removes a target; requests in flight finish.
    #[command(after_help = "Example:
  quorate target remove web 10.0.0.5:80

A target whose `quorate target register` still runs comes back: stop that, or drain the target.")]
    Remove(TargetName),
    /// Adds a target for as long as this process, or a command, runs.
    Register(RegisterArgs),
}

/// Which target.
#[derive(clap::Args, Debug)]
pub struct TargetName {
    /// The name of the service.
    #[arg(value_parser = name)]
    pub(super) service: String,
    /// Where proxies reach the target, as HOST:PORT.
    #[arg(value_parser = |text: &str| split_address(text).map(|_| text.to_owned()))]
    pub(super) address: String,
}

impl TargetName {
    pub(super) fn path(&self) -> String {
        format!("{}/targets/{}", path_of(&self.service), encoded(&self.address))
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
}

impl TargetSettings {
    /// The settings that are named, as a JSON merge patch.
    pub(super) fn fields(&self) -> Value {
        let fields = [
            self.weight.map(|weight| ("weight", json!(weight))),
            self.group.as_ref().map(|group| ("group", json!(group))),
            self.limit.map(|limit| ("connections_max", json!((limit > 0).then_some(limit)))),
        ];
        fields.into_iter().flatten().collect()
    }
}

/// Runs `quorate target`.
///
/// # Errors
/// When no node answers, or the change is refused.
pub async fn target(target: &Target, command: TargetCommand) -> anyhow::Result<()> {
    let (name, method, query, fields, done) = match command {
        TargetCommand::Add { name, settings } => (name, Method::PUT, "?if_revision=0", settings.fields(), "added"),
        TargetCommand::Set { name, settings, ready } => {
            let mut fields = settings.fields();
            if ready {
                fields["draining"] = false.into();
            }
            if fields == json!({}) {
                bail!("say what changes: --weight, --group, --limit or --ready");
            }
            (name, Method::PATCH, "", fields, "updated")
        }
        TargetCommand::Drain(name) => (name, Method::PATCH, "", json!({ "draining": true }), "draining"),
        TargetCommand::Remove(name) => (name, Method::DELETE, "", Value::Null, "removed"),
        TargetCommand::Register(args) => return register(target, args).await,
    };
    let changed = change(target, method, &(name.path() + query), &fields).await?;
    let TargetName { service, address } = name;
    if !changed.changed {
        bail!("{service} has no target {address}: `quorate service show {service}` shows its targets");
    }
    say_changed(target, &changed, &format!("{done} {address}"))
}
