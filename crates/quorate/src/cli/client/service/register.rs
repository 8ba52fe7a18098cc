//! `quorate target register`: a target that exists for as long as this process renews its lease.
//!
//! After each renewal the process looks at its key. If the key is gone, it writes the key again as it saw it last, so that a weight or a
//! drain that an operator has set survives a lost lease. If the key has another lease, a successor has taken the address, and keeps it.
//!
//! A command joins late and leaves early: it is registered when its address accepts connections, and it is told to end only after the
//! proxies have had time to stop sending to it.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, bail};
use http::Method;
use quorate_node::duration::{duration, some_seconds};
use quorate_service_catalog::stored::{ServiceRow, target_key};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::lease::Lease;
use super::targets::{TargetName, TargetSettings};
use super::{path_of, say_changed};
use crate::cli::client::Target;
use crate::cli::client::lock::end_like;

/// How often to try whether the command listens, and how long one attempt may take.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Registers a target under a lease.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate target register web 10.0.0.5:8000                 until Ctrl-C
  quorate target register web 10.0.0.5:8000 --limit 8 -- ./server --port 8000

A command is registered once its address accepts connections, and leaves when it ends. On SIGTERM or Ctrl-C the target leaves first,
and the command gets SIGTERM after --grace; a second signal kills it.")]
pub struct RegisterArgs {
    #[command(flatten)]
    name: TargetName,
    #[command(flatten)]
    settings: TargetSettings,
    /// How long the target stays when the cluster hears nothing from this process; in whole seconds, at least 2.
    #[arg(long, default_value = "10s", value_parser = some_seconds)]
    ttl: Duration,
    /// How long the command goes on after the target has left.
    #[arg(long, default_value = "1s", value_parser = duration)]
    grace: Duration,
    /// The command that serves the address.
    #[arg(last = true, value_name = "COMMAND")]
    run: Vec<OsString>,
}

pub(super) async fn register(target: &Target, args: RegisterArgs) -> anyhow::Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut signalled = async || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let service: ServiceRow = target.http_get(&path_of(&args.name.service)).await?;
    let is_probed = !args.run.is_empty() && service.settings["protocol"] != "udp";
    // A refusal is better heard before the command starts.
    let path = format!("{}?lease=1&dry_run=true", args.name.path());
    target.http::<Value>(Method::PUT, &path, Some(&args.settings.fields())).await?;

    let mut child = start(&args.run)?;
    let mut lease = Lease::new(target, args.ttl.max(Duration::from_secs(2)));
    let registered = async {
        while is_probed && !matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(&args.name.address)).await, Ok(Ok(_))) {
            sleep(PROBE_INTERVAL).await;
        }
        stay_registered(target, &args, &mut lease).await
    };
    let exited = async {
        match &mut child {
            Some(child) => child.wait().await,
            None => std::future::pending().await,
        }
    };
    let status = tokio::select! {
        never = registered => match never {},
        status = exited => Some(status),
        () = signalled() => None,
    };
    lease.revoke().await;
    match (status, &mut child) {
        (Some(status), _) => end_like(status?),
        (None, None) => Ok(()),
        (None, Some(child)) => tokio::select! {
            stopped = stop(child, args.grace) => stopped,
            () = signalled() => bail!("the command was killed"),
        },
    }
}

fn start(run: &[OsString]) -> anyhow::Result<Option<Child>> {
    let Some(program) = run.first() else { return Ok(None) };
    let mut command = Command::new("/proc/self/exe");
    // In a process group of its own, the command does not get the terminal's Ctrl-C before the target has left.
    command.arg("guarded").arg("--").args(run).process_group(0).stdin(std::process::Stdio::null()).kill_on_drop(true);
    command.spawn().map(Some).with_context(|| format!("cannot run {}", program.to_string_lossy()))
}

async fn stop(child: &mut Child, grace: Duration) -> anyhow::Result<()> {
    if timeout(grace, child.wait()).await.is_err()
        && let Some(id) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
    {
        let _ = kill_process_group(id, Signal::TERM); // it may have ended a moment ago
    }
    let status = child.wait().await?;
    if status.code().is_some() { end_like(status) } else { Ok(()) }
}

async fn stay_registered(target: &Target, args: &RegisterArgs, lease: &mut Lease) -> Infallible {
    let key = target_key(&args.name.service, &args.name.address);
    let (mut fields, mut is_first) = (args.settings.fields(), true);
    loop {
        let outcome = async {
            match lease.renew(&key).await? {
                (id, Some(stored)) if stored.lease == id => {
                    if let Ok(seen) = serde_json::from_slice(&stored.value) {
                        fields = seen;
                    }
                }
                (_, Some(_)) if !is_first => {} // a successor has the address
                (id, _) => {
                    let path = format!("{}?lease={id:x}", args.name.path());
                    let answer = timeout(args.ttl / 2, lease.node().http(Method::PUT, &path, Some(&fields))).await;
                    let answer = answer.context("the node does not answer")??;
                    let TargetName { service, address } = &args.name;
                    // The registration goes on when nobody reads the output.
                    let _ = say_changed(target, &answer, &format!("registered {address} in {service}, lease {id:x}"));
                }
            }
            is_first = false;
            Ok(())
        };
        let outcome = outcome.await;
        lease.pause(outcome).await;
    }
}
