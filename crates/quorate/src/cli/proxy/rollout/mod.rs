//! `quorate rollout`: starts and shows the workflow in `workflow.yaml`. The command does none of the work, so it may end at any time.
//!
//! Each service has a state machine `rollout-SERVICE`, and each rollout is an execution of it. A start stores the definition again,
//! which makes the user its author, so the tasks have that user's rights.

mod lines;
mod start;
mod status;

use std::time::Duration;

use anyhow::{Context as _, bail};
use http::Method;
use quorate_cluster_client::{Cluster, ErrorKind};
use quorate_command_line::{Line, Output, Remote, aside, emit};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::service::name;
use status::{Rollout, State};

/// The definition.
const WORKFLOW: &str = include_str!("workflow.yaml");
/// How the name of a service's state machine begins.
const MACHINE_PREFIX: &str = "rollout-";
const POLL_PAUSE: Duration = Duration::from_millis(300);
/// The least time between two lines about one step whose verdict stays the same.
const LINE_PAUSE: Duration = Duration::from_secs(10);
/// The exit status after a rollout that has ended without reaching 100 %, and after Ctrl-C.
const NOT_DONE: i32 = 3;
const DETACHED: i32 = 130;

/// The examples of `quorate rollout --help`.
pub const STORY: &str = "Example:
  quorate service update web --group default=100 --group v2=0
  quorate target add web 10.0.0.7:80 --group v2
  quorate rollout start web v2       5 %, 25 %, 50 % and 100 %, or back if v2 is worse
  quorate rollout status web         from anywhere, also after Ctrl-C";

/// Works with rollouts.
#[derive(clap::Subcommand, Debug)]
pub enum RolloutCommand {
    /// Shift a service's requests to a group step by step, and go back if that group is worse.
    Start(start::StartArgs),
    /// Show the steps of a service's rollout: the one that runs, or else the last.
    #[command(after_help = "Examples:
  quorate rollout status web
  quorate rollout status web --watch     until it ends, with the exit status of `rollout start`
  quorate rollout status web --output json")]
    Status {
        /// The service.
        #[arg(value_parser = name)]
        service: String,
        /// Follow it until it ends.
        #[arg(long)]
        watch: bool,
    },
    /// Stop a service's rollout, and wait until it has gone back.
    #[command(after_help = "Example:
  quorate rollout abort web --reason 'the checkout page is blank'")]
    Abort {
        /// The service.
        #[arg(value_parser = name)]
        service: String,
        /// Why, for those who look later.
        #[arg(long, default_value = "it was aborted")]
        reason: String,
    },
    /// List the newest rollouts.
    #[command(after_help = "Examples:
  quorate rollout list
  quorate rollout list web --limit 50")]
    List {
        /// Only those of this service.
        #[arg(value_parser = name)]
        service: Option<String>,
        /// How many.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
        limit: u16,
    },
    /// Print the workflow, to read or to adapt.
    #[command(after_help = "Example:
  quorate rollout definition >ours.yaml
  quorate rollout start web v2 --definition ours.yaml")]
    Definition,
}

/// Runs `quorate rollout`.
pub async fn rollout(remote: &Remote, command: RolloutCommand) -> anyhow::Result<()> {
    let (cluster, output) = (&remote.cluster(), remote.output);
    match command {
        RolloutCommand::Start(args) => {
            let execution = start::start(cluster, &args).await?;
            if args.detach {
                let rollout = Rollout::read(cluster, &execution).await?;
                return output.print(&rollout, || vec![lines::title(&rollout).into()]);
            }
            exit_as(&follow(cluster, output, &execution).await?)
        }
        RolloutCommand::Status { service, watch } => {
            let advice = || format!("{service} has had no rollout: `quorate rollout start {service} GROUP` starts one");
            let execution = status::present(cluster, &service).await?.with_context(advice)?;
            if watch {
                return exit_as(&follow(cluster, output, &execution).await?);
            }
            let rollout = Rollout::read(cluster, &execution).await?;
            output.print(&rollout, || lines::whole(&rollout))
        }
        RolloutCommand::Abort { service, reason } => abort(cluster, output, &service, &reason).await,
        RolloutCommand::List { service, limit } => {
            let rollouts = status::newest(cluster, service.as_deref(), limit).await?;
            output.print(&json!({ "rollouts": rollouts }), || lines::list(&rollouts))
        }
        RolloutCommand::Definition => Ok(emit(&[Line::Value(WORKFLOW.trim_end().into())])?),
    }
}

async fn abort(cluster: &Cluster, output: Output, service: &str, reason: &str) -> anyhow::Result<()> {
    let running = status::running(cluster, service).await?;
    let Some(oldest) = running.last() else {
        bail!("no rollout of {service} runs: `quorate rollout status {service}` shows how the last one ended");
    };
    // Those that wait come first, or they would begin when the oldest has gone back.
    for execution in &running {
        let (path, body) =
            (format!("{}/stop", status::path_of(execution)), json!({ "error": "Rollout.Aborted", "cause": reason }));
        cluster.json::<serde_json::Value>(Method::POST, &path, Some(&body)).await?;
    }
    let rollout = follow(cluster, output, oldest).await?;
    match rollout.state {
        State::Done => bail!("it is too late: {} has all requests already", rollout.group),
        State::Parked => bail!("the rollout could not go back"),
        _ => Ok(()),
    }
}

/// Prints the progress of a rollout until it has come to rest. Ctrl-C ends the process, and not the rollout.
async fn follow(cluster: &Cluster, output: Output, execution: &str) -> anyhow::Result<Rollout> {
    tokio::select! {
        ended = print_changes(cluster, output, execution) => ended,
        _ = tokio::signal::ctrl_c() => {
            let service = status::service_of(execution);
            aside(&format!("the rollout goes on: see `quorate rollout status {service}`, or `quorate rollout abort {service}`"));
            std::process::exit(DETACHED)
        }
    }
}

async fn print_changes(cluster: &Cluster, output: Output, execution: &str) -> anyhow::Result<Rollout> {
    let (mut shown, mut shown_at, mut is_away): (Option<Rollout>, _, _) = (None, Instant::now(), false);
    loop {
        let rollout = match Rollout::read(cluster, execution).await {
            Ok(rollout) => rollout,
            Err(error) if error.kind() == ErrorKind::Refused && error.http_status().is_some_and(is_final) => {
                return Err(error.into());
            }
            Err(error) => {
                if !std::mem::replace(&mut is_away, true) {
                    aside(&format!("quorate: {error}. Asking again"));
                }
                sleep(POLL_PAUSE).await;
                continue;
            }
        };
        is_away = false;
        let is_due = output == Output::Json || shown_at.elapsed() >= LINE_PAUSE;
        if shown.as_ref().is_none_or(|shown| !shown.is_at_same_point(&rollout) || is_due && *shown != rollout) {
            output.print(&rollout, || lines::changes(shown.as_ref(), &rollout))?;
            (shown, shown_at) = (Some(rollout.clone()), Instant::now());
        }
        if rollout.state.is_at_rest() {
            return Ok(rollout);
        }
        sleep(POLL_PAUSE).await;
    }
}

/// Whether asking again cannot help.
fn is_final(status: http::StatusCode) -> bool {
    status.is_client_error() && status != http::StatusCode::TOO_MANY_REQUESTS
}

fn exit_as(rollout: &Rollout) -> anyhow::Result<()> {
    if rollout.state != State::Done {
        std::process::exit(NOT_DONE);
    }
    Ok(())
}
