//! `quorate worker`: runs a command for each task of an activity.
//!
//! | event                         | action                                                          |
//! |-------------------------------|-----------------------------------------------------------------|
//! | a task arrives                | start the command, with the input on standard input             |
//! | the command runs              | send heartbeats                                                 |
//! | a heartbeat is refused        | the task has timed out or was stopped: end the command          |
//! | the command ends              | report that, to any node, for as long as it takes               |
//! | the first SIGINT or SIGTERM   | take no more tasks, and finish those that run                   |
//! | the second                    | kill the commands and end; their tasks time out                 |
//!
//! A command has a process group of its own, so Ctrl-C does not interrupt an operation halfway.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::join_all;
use quorate_node::duration::some_seconds;
use quorate_states_language::execution::{WORKER_FAILED, WORKER_KILLED};
use quorate_states_language::json::{self, DATA_BYTES_MAX};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::service::{Call, Service, aside, note};
use super::{Target, arn, word};
use crate::cli::{Output, mention};

/// How long a node holds a poll.
const POLL_WAIT: Duration = Duration::from_secs(60);
/// How long a command may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How much of the end of standard error becomes the cause.
const CAUSE_BYTES_MAX: usize = 8192;
/// The API's limit on the name of an error.
const ERROR_BYTES_MAX: usize = 256;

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
pub async fn worker(target: &Target, args: WorkerArgs) -> anyhow::Result<()> {
    // Otherwise a mistyped command would fail every task that waits.
    ensure!(is_program(&args.run[0]), "cannot run {}: there is no such program", args.run[0].display());
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let host = rustix::system::uname().nodename().to_string_lossy().chars().take(64).collect::<String>();
    let worker = Worker {
        service: Service::new(target),
        name: format!("{host}-{}", std::process::id()),
        tasks_left: Cell::new(args.count.unwrap_or(u64::MAX)),
        stopping: watch::Sender::new(false),
        args,
    };
    let mut slots = std::pin::pin!(join_all((0..worker.args.concurrency).map(|_| worker.serve())));
    loop {
        tokio::select! {
            outcomes = &mut slots => return outcomes.into_iter().collect(),
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        if worker.stopping.send_replace(true) {
            bail!("interrupted twice: the tasks that were running get no answer");
        }
    }
}

struct Worker<'a> {
    service: Service<'a>,
    args: WorkerArgs,
    name: String,
    /// How many more tasks may be asked for.
    tasks_left: Cell<u64>,
    stopping: watch::Sender<bool>,
}

/// Why a task has no result.
struct Failure {
    error: String,
    cause: String,
}

impl Failure {
    fn new(kind: &str, cause: impl Into<String>) -> Self {
        Self { error: format!("Quorate.Worker.{kind}"), cause: cause.into() }
    }
}

impl Worker<'_> {
    /// Does one task after the other. After an error, the others that do so finish their tasks first.
    async fn serve(&self) -> anyhow::Result<()> {
        let request = json!({"activityArn": arn("activity", &self.args.activity), "workerName": self.name});
        let (poll, mut stopping) =
            (Call::new("GetActivityTask", request).waiting(POLL_WAIT), self.stopping.subscribe());
        while let Some(left) = self.tasks_left.get().checked_sub(1).filter(|_| !*stopping.borrow()) {
            self.tasks_left.set(left);
            let task = tokio::select! {
                biased;
                task = self.service.insist(&poll) => task,
                _ = stopping.changed() => break,
            };
            let done = match task {
                Ok(task) if task["taskToken"].as_str().is_some_and(|token| !token.is_empty()) => {
                    self.perform(&task).await
                }
                Ok(_) => {
                    self.tasks_left.set(self.tasks_left.get() + 1);
                    Ok(())
                }
                Err(error) => Err(error.into()),
            };
            done.inspect_err(|_| self.stopping.send_modify(|is_stopping| *is_stopping = true))?;
        }
        Ok(())
    }

    async fn perform(&self, task: &Value) -> anyhow::Result<()> {
        let (token, id) = (&task["taskToken"], task["operationId"].as_str().unwrap_or_default());
        let mut command = Command::new("/proc/self/exe"); // this works also when an upgrade has replaced the program's file
        command.arg("guarded").arg("--").args(&self.args.run).env("QUORATE_OPERATION_ID", id).process_group(0);
        let outcome = match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
            Err(error) => Err(Failure::new("Failed", format!("cannot start the command: {error}"))),
            Ok(child) => {
                let mut running = Running { group: child.id().and_then(|id| Pid::from_raw(id.cast_signed())), child };
                tokio::select! {
                    outcome = running.finish(task["input"].as_str().unwrap_or("null")) => outcome?,
                    () = self.beat(token) => {
                        running.terminate().await;
                        self.log(id, "abandoned", "the task has timed out or was stopped, so its command was ended");
                        return Ok(());
                    }
                }
            }
        };
        let call = match &outcome {
            Ok(output) => Call::new("SendTaskSuccess", json!({"taskToken": token, "output": output})),
            Err(Failure { error, cause }) => {
                Call::new("SendTaskFailure", json!({"taskToken": token, "error": error, "cause": cause}))
            }
        };
        match (self.service.insist(&call).await, outcome) {
            (Ok(_), Ok(_)) => self.log(id, "succeeded", ""),
            (Ok(_), Err(failure)) => self.log(id, "failed", &failure.error),
            (Err(error), _) if is_gone(&error) => {
                self.log(id, "late", "the task has timed out, was stopped, or has this answer already")
            }
            (Err(error), _) => return Err(error.into()),
        }
        Ok(())
    }

    /// Sends heartbeats, and returns when the task is gone.
    async fn beat(&self, token: &Value) {
        let call = Call::new("SendTaskHeartbeat", json!({"taskToken": token}));
        loop {
            sleep(self.args.heartbeat).await;
            match self.service.insist(&call).await {
                Err(error) if is_gone(&error) => return,
                Err(error) => note(&format!("a heartbeat was refused: {error}")),
                Ok(_) => {}
            }
        }
    }

    fn log(&self, id: &str, outcome: &str, detail: &str) {
        match self.service.target.output {
            Output::Json => mention!("{}", json!({"operationId": id, "outcome": outcome, "detail": detail})),
            Output::Text => mention!("{}", word(&format!("{id} {outcome} {detail}").into())),
        }
    }
}

fn is_gone(error: &super::service::CallError) -> bool {
    ["TaskTimedOut", "TaskDoesNotExist", "InvalidToken"].iter().any(|exception| error.is(exception))
}

/// A command. If it is dropped before it has finished, it is killed with all that it has started.
struct Running {
    child: Child,
    group: Option<Pid>,
}

impl Running {
    async fn finish(&mut self, input: &str) -> anyhow::Result<Result<String, Failure>> {
        let pipes = self.child.stdin.take().zip(self.child.stdout.take()).zip(self.child.stderr.take());
        let ((mut stdin, stdout), stderr) = pipes.context("the command has no pipes")?;
        let feed = async move {
            let _ = stdin.write_all(format!("{input}\n").as_bytes()).await; // it need not read its input
        };
        // Room for the line breaks and indentation of a result that fits without them.
        let ((), output, errors) = tokio::join!(feed, tail(stdout, 16 * DATA_BYTES_MAX), tail(stderr, CAUSE_BYTES_MAX));
        let status = self.child.wait().await?;
        self.group = None;
        let errors = String::from_utf8_lossy(&errors?.0).trim().to_owned();
        if !errors.is_empty() {
            aside(&errors);
        }
        Ok(outcome(status, output?, errors))
    }

    async fn terminate(&mut self) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::TERM); // it may have ended
            let _ = timeout(GRACE, self.child.wait()).await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL); // it may have ended
        }
    }
}

fn outcome(status: ExitStatus, (output, is_whole): (Vec<u8>, bool), errors: String) -> Result<String, Failure> {
    let text = String::from_utf8_lossy(&output);
    let text = Some(text.trim()).filter(|text| !text.is_empty()).unwrap_or("null");
    let value = json::parse(text);
    if !status.success() {
        let error = if was_killed(status) { WORKER_KILLED } else { WORKER_FAILED };
        let cause = if errors.is_empty() { status.to_string() } else { errors };
        let name =
            value.as_ref().ok().and_then(|value| value["Error"].as_str()).filter(|name| name.len() <= ERROR_BYTES_MAX);
        return Err(Failure { error: name.unwrap_or(error).to_owned(), cause });
    }
    match value {
        Ok(_) if is_whole && text.len() <= DATA_BYTES_MAX => Ok(text.into()),
        Ok(value) if is_whole && json::fits(&value, DATA_BYTES_MAX) => Ok(json::text(&value)),
        // The command has had its effect, and a failed task would not be compensated.
        Err(_) if is_whole && json::fits(&text.into(), DATA_BYTES_MAX) => Ok(json::text(&text.into())),
        _ => Err(Failure::new("InvalidOutput", format!("The command printed more than {DATA_BYTES_MAX} bytes."))),
    }
}

/// Whether a command had no say in its end. A shell reports the signal that ended its child as 128 more than the signal's number.
fn was_killed(status: ExitStatus) -> bool {
    let signals = [Signal::ABORT, Signal::KILL, Signal::SEGV, Signal::TERM];
    status.code().is_none_or(|code| signals.iter().any(|signal| code == 128 + signal.as_raw()))
}

/// Reads to the end. Returns the last bytes, and whether they are all.
async fn tail(mut pipe: impl AsyncRead + Unpin, bytes_max: usize) -> std::io::Result<(Vec<u8>, bool)> {
    let (mut bytes, mut is_whole) = (Vec::new(), true);
    while (&mut pipe).take(bytes_max as u64).read_to_end(&mut bytes).await? > 0 {
        is_whole &= bytes.len() <= bytes_max;
        bytes.drain(..bytes.len().saturating_sub(bytes_max));
    }
    Ok((bytes, is_whole))
}

fn is_program(name: &OsStr) -> bool {
    let is_executable =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if name.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(name));
    }
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&folders).any(|folder| is_executable(&folder.join(name)))
}
