//! The worker: runs a command for each task of an activity. `quorate_client::worker` takes the tasks and reports on them.
//!
//! | event                         | action                                                          |
//! |-------------------------------|-----------------------------------------------------------------|
//! | a task arrives                | confirm it, and start the command with the input                |
//! | the task is cancelled         | it has timed out or was stopped: end the command                |
//! | SIGINT, SIGTERM or SIGHUP     | take no more tasks, and finish those that run                   |
//! | a second such signal          | kill the commands and end; their tasks time out                 |

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::LocalBoxFuture;
use quorate_client::Error;
use quorate_client::worker::{Event, Failure, Outcome, Task};
use quorate_cluster_client::START;
use quorate_job::StopSignals;
use tokio::process::Command;
use tokio::sync::{Notify, mpsc};

use crate::command::Running;
use crate::{CallError, StepFunctions};

/// What a worker does.
pub struct WorkerSettings {
    /// Whose tasks it takes.
    pub activity_arn: String,
    /// How many commands may run at once.
    pub concurrency: u16,
    /// After how many tasks it ends.
    pub count: Option<u64>,
    /// How often it tells the cluster that a command still runs.
    pub heartbeat: Duration,
    /// Makes the command for one task.
    pub command: Box<dyn Fn() -> Command + Send + Sync>,
    /// Is told what comes of the tasks.
    pub report: Reporter,
}

/// Tells the user what comes of the tasks.
pub type Reporter = Arc<dyn Fn(Report<'_>) + Send + Sync>;

/// What a worker tells its user.
#[derive(Clone, Copy, Debug)]
pub enum Report<'a> {
    /// The end of what a command has written to standard error.
    ErrorOutput(&'a str),
    /// A task is over.
    Ended {
        /// The same for all attempts at the task.
        operation_id: &'a str,
        /// `succeeded`, `failed`, `late` or `abandoned`.
        outcome: &'static str,
        /// The name of the error, or an explanation.
        detail: &'a str,
    },
}

/// Runs a worker until it has done its count of tasks, or is interrupted.
///
/// # Errors
/// When the user may not take the tasks, or a second signal comes.
pub fn run(api: &StepFunctions, settings: WorkerSettings) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let WorkerSettings { activity_arn, concurrency, count, heartbeat, command, report } = settings;
        let mut signals = StopSignals::new()?;
        let host: String = rustix::system::uname().nodename().to_string_lossy().chars().take(64).collect();
        // Each task holds a sender, so the channel closes when all commands have ended or were killed.
        let (alive, mut all_ended) = mpsc::channel::<()>(1);
        let (note, reporter) = (api.note, Arc::clone(&report));
        let worker = (api.cluster.client().worker())
            .name(&format!("{host}-{}", std::process::id()))
            .concurrency(concurrency.into())
            .tasks_max(count.unwrap_or(u64::MAX))
            .heartbeat(heartbeat)
            .timeout(api.cluster.timeout())
            .confirming_first() // a commit costs less than a process
            .on_event(move |event| tell(event, &reporter, note))
            .activity_on_text(&activity_arn, move |input, task| {
                perform(command(), input, task, Arc::clone(&report), alive.clone())
            });
        let stop = Notify::new();
        let two_signals = async {
            for _ in 0..2 {
                signals.next().await;
                stop.notify_one();
            }
        };
        tokio::select! {
            ended = worker.run_until(stop.notified()) => return ended.map_err(explain),
            () = two_signals => {}
        }
        all_ended.recv().await;
        bail!("interrupted twice: the tasks that were running get no answer")
    })
}

async fn perform(
    mut command: Command,
    input: String,
    task: Task,
    report: Reporter,
    _alive: mpsc::Sender<()>,
) -> Result<String, Failure> {
    command.envs(task.trace_parent().map(|parent| ("TRACEPARENT", parent)));
    let mut running = Running::start(command, task.operation_id())?;
    tokio::select! {
        result = running.finish(&input, &report) => result,
        () = task.cancelled() => {
            running.terminate().await;
            Err(Failure::unknown("the command was ended"))
        }
    }
}

fn tell(event: Event<'_>, report: &Reporter, note: fn(&str)) {
    match event {
        Event::Ended { operation_id, outcome } => {
            let (outcome, detail) = match outcome {
                Outcome::Succeeded => ("succeeded", ""),
                Outcome::Failed(failure) => ("failed", failure.error()),
                Outcome::Late => ("late", "the task has timed out, was stopped, or has this answer already"),
                Outcome::Cancelled => ("abandoned", "the task has timed out or was stopped, so its command was ended"),
            };
            report(Report::Ended { operation_id, outcome, detail });
        }
        Event::Unreachable(why) => note(&format!("no node answers ({why}). {START}. Trying again")),
        Event::Missing(activity) => {
            let name = activity.rsplit(':').next().unwrap_or(activity);
            note(&format!(
                "the activity {name} does not exist yet. `quorate workflow create` creates those of a definition. Waiting"
            ));
        }
        _ => {} // the library may tell more than a user of the command needs
    }
}

/// Words a refusal as the other commands of workflows do.
fn explain(error: Error) -> anyhow::Error {
    let name = match &error {
        Error::PermissionDenied(_) => "AccessDeniedException",
        _ => return error.into(),
    };
    CallError::Refused { name: name.to_owned(), message: error.to_string() }.into()
}
