//! The flags of `quorate target register`. `quorate_control_plane` keeps the target registered.

use std::ffi::OsString;
use std::time::Duration;

use quorate_command_line::log::LogArgs;
use quorate_command_line::{Remote, end_like};
use quorate_control_plane::register::Registration;
use quorate_service_catalog::stored::Changed;
use quorate_timing::duration::{self, some_seconds};

use super::service::say_changed;
use super::targets::{TargetName, TargetSettings};

/// Registers a target under a lease.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate target register web 10.0.0.5:8000                 until Ctrl-C
  quorate target register web 10.0.0.5:8000 --limit 8 -- ./server --port 8000
  quorate target register ledger 10.0.0.5:8000 --campaign --ttl 3s -- ./ledger --port 8000

A command is registered once its address accepts connections, and leaves when it ends. On SIGTERM or Ctrl-C the target leaves first,
and the command gets SIGTERM after --grace; a second signal kills it.")]
pub struct RegisterArgs {
    #[command(flatten)]
    name: TargetName,
    #[command(flatten)]
    settings: TargetSettings,
    /// Campaign in the election of the service. The target gets requests while it leads, and is a standby otherwise.
    #[arg(long)]
    campaign: bool,
    /// How long the target stays when the cluster hears nothing from this process; in whole seconds, at least 2.
    #[arg(long, default_value = "10s", value_parser = some_seconds)]
    ttl: Duration,
    /// How long the command goes on after the target has left.
    #[arg(long, default_value = "1s", value_parser = duration::parse)]
    grace: Duration,
    /// How to log.
    #[command(flatten)]
    pub log: LogArgs,
    /// The command that serves the address.
    #[arg(last = true, value_name = "COMMAND")]
    run: Vec<OsString>,
}

pub(super) async fn register(remote: &Remote, args: RegisterArgs) -> anyhow::Result<()> {
    let TargetName { service, address } = &args.name;
    let on_registered = |answer: &Changed, lease: i64| {
        // The registration goes on when nobody reads the output.
        let _ = say_changed(remote, answer, &[], &format!("registered {address} in {service}, lease {lease:x}"));
    };
    let registration = Registration {
        cluster: remote.cluster(),
        service,
        address,
        fields: args.settings.fields(),
        campaigns: args.campaign,
        ttl: args.ttl,
        grace: args.grace,
        on_registered: &on_registered,
    };
    let command = (!args.run.is_empty()).then(|| quorate_job::command(&args.run));
    registration.run(command).await?.map_or(Ok(()), end_like)
}
