//! The flags of `quorate worker`, and what it prints. `quorate_worker` runs it.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use quorate_command_line::{Output, Remote, aside, mention};
use quorate_server::interrupted;
use quorate_timing::duration::some_seconds;
use quorate_worker::{Report, WorkerSettings, is_program};
use serde_json::json;

use super::service::Service;
use super::{arn, word};

/// Runs a command for each task of an activity.
#[derive(clap::Args, Debug)]
#[command(
    after_help = r#"The command reads the task's input from standard input, and prints its result as JSON; nothing is null.
If it ends with another status than 0, the task fails with the error Quorate.Worker.Failed, or with NAME if the command has
printed {"Error": "NAME"}. The cause is the end of its standard error.
Either says that the command has had no effect. If it cannot tell, it prints {"Error": "Quorate.Unknown"}. If a signal ends it,
the error is Quorate.Worker.Killed, and its effect is unknown, too.

A task can come again, after a timeout or a retry. QUORATE_OPERATION_ID in the environment is then the same.

Examples:
  quorate worker double -- jq '.n * 2'
  quorate worker charge --concurrency 8 -- python3 charge.py"#
)]
pub struct WorkerArgs {
    /// The activity: its name or ARN.
    activity: String,
    /// How many commands may run at once.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// End after so many tasks.
    #[arg(long)]
    count: Option<u64>,
    /// How often to tell the cluster that a command still runs.
    #[arg(long, default_value = "1s", value_parser = some_seconds)]
    heartbeat: Duration,
    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    run: Vec<OsString>,
}

/// Runs `quorate worker`.
///
/// # Errors
/// When the command or the activity does not exist, or the user may not take its tasks.
pub async fn worker(remote: &Remote, args: WorkerArgs) -> anyhow::Result<()> {
    // Otherwise a mistyped command would fail every task that waits.
    ensure!(is_program(&args.run[0]), "cannot run {}: there is no such program", args.run[0].display());
    let service = Service::new(remote);
    tokio::select! {
        learned = service.wait_for_account() => learned?,
        () = interrupted() => return Ok(()),
    }
    let output = remote.output;
    let settings = WorkerSettings {
        activity_arn: arn("activity", &args.activity),
        concurrency: args.concurrency,
        count: args.count,
        heartbeat: args.heartbeat,
        command: Box::new(move || quorate_job::command(&args.run)),
        report: Arc::new(move |report| print(output, report)),
    };
    quorate_worker::run(&service, settings).await
}

fn print(output: Output, report: Report<'_>) {
    match (report, output) {
        (Report::ErrorOutput(text), _) => text.lines().for_each(aside),
        (Report::Ended { operation_id, outcome, detail }, Output::Json) => {
            mention!("{}", json!({"operationId": operation_id, "outcome": outcome, "detail": detail}));
        }
        (Report::Ended { operation_id, outcome, detail }, Output::Text) => {
            mention!("{}", word(&format!("{operation_id} {outcome} {detail}").into()));
        }
    }
}
