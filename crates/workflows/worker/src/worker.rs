//! The worker: runs a command for each task of an activity.
//!
//! | event                         | action                                                          |
//! |-------------------------------|-----------------------------------------------------------------|
//! | a task arrives                | start the command, with the input on standard input             |
//! | the command runs              | send heartbeats                                                 |
//! | a heartbeat is refused        | the task has timed out or was stopped: end the command          |
//! | the command ends              | report that, to any node, for as long as it takes               |
//! | the first SIGINT or SIGTERM   | take no more tasks, and finish those that run                   |
//! | the second                    | kill the commands and end; their tasks time out                 |

use std::cell::Cell;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::{LocalBoxFuture, join_all};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::command::{Failure, Running};
use crate::{Call, CallError, StepFunctions};

/// How long a node holds a poll.
const POLL_WAIT: Duration = Duration::from_secs(60);

/// What a worker does.
pub struct WorkerSettings<'a> {
    /// Whose tasks it takes.
    pub activity_arn: String,
    /// How many commands may run at once.
    pub concurrency: u16,
    /// After how many tasks it ends.
    pub count: Option<u64>,
    /// How often it tells the cluster that a command still runs.
    pub heartbeat: Duration,
    /// Makes the command for one task.
    pub command: &'a dyn Fn() -> Command,
    /// Is told what comes of the tasks.
    pub report: &'a dyn Fn(Report<'_>),
}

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
/// When the activity does not exist, the user may not take its tasks, or a second signal comes.
#[must_use]
pub fn run<'a>(api: &'a StepFunctions, settings: WorkerSettings<'a>) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let host: String = rustix::system::uname().nodename().to_string_lossy().chars().take(64).collect();
        let request =
            json!({"activityArn": settings.activity_arn, "workerName": format!("{host}-{}", std::process::id())});
        let worker = Worker {
            api,
            poll: Call::new("GetActivityTask", request).waiting(POLL_WAIT),
            tasks_left: Cell::new(settings.count.unwrap_or(u64::MAX)),
            stopping: watch::Sender::new(false),
            settings,
        };
        let mut slots = std::pin::pin!(join_all((0..worker.settings.concurrency).map(|_| worker.serve())));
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
    })
}

struct Worker<'a> {
    api: &'a StepFunctions,
    settings: WorkerSettings<'a>,
    poll: Call,
    /// How many more tasks may be asked for.
    tasks_left: Cell<u64>,
    stopping: watch::Sender<bool>,
}

impl Worker<'_> {
    /// Does one task after the other. After an error, the others that do so finish their tasks first.
    async fn serve(&self) -> anyhow::Result<()> {
        let mut stopping = self.stopping.subscribe();
        while self.tasks_left.get() > 0 && !*stopping.borrow() {
            self.tasks_left.set(self.tasks_left.get() - 1);
            let task = tokio::select! {
                biased;
                task = self.api.insist(&self.poll) => task,
                _ = stopping.changed() => break,
            };
            let done = match task {
                Ok(task) if task["taskToken"].as_str().is_some_and(|token| !token.is_empty()) => {
                    self.perform(&task).await
                }
                Ok(_) => {
                    self.tasks_left.set(self.tasks_left.get() + 1); // the poll has ended without a task
                    Ok(())
                }
                Err(error) => Err(error.into()),
            };
            if done.is_err() {
                self.stopping.send_replace(true);
                return done;
            }
        }
        Ok(())
    }

    async fn perform(&self, task: &Value) -> anyhow::Result<()> {
        let token = &task["taskToken"];
        let id = task["operationId"].as_str().unwrap_or_default();
        let input = task["input"].as_str().unwrap_or("null");
        let mut running = match Running::start((self.settings.command)(), id) {
            Ok(running) => running,
            Err(failure) => return self.answer(token, id, Err(failure)).await,
        };
        let outcome = tokio::select! {
            outcome = running.finish(input, self.settings.report) => outcome?,
            () = self.beat(token) => {
                running.terminate().await;
                self.report(id, "abandoned", "the task has timed out or was stopped, so its command was ended");
                return Ok(());
            }
        };
        self.answer(token, id, outcome).await
    }

    /// Tells the cluster what came of a task.
    async fn answer(&self, token: &Value, id: &str, outcome: Result<String, Failure>) -> anyhow::Result<()> {
        let call = match &outcome {
            Ok(output) => Call::new("SendTaskSuccess", json!({"taskToken": token, "output": output})),
            Err(Failure { error, cause }) => {
                Call::new("SendTaskFailure", json!({"taskToken": token, "error": error, "cause": cause}))
            }
        };
        match (self.api.insist(&call).await, outcome) {
            (Ok(_), Ok(_)) => self.report(id, "succeeded", ""),
            (Ok(_), Err(failure)) => self.report(id, "failed", &failure.error),
            (Err(error), _) if is_gone(&error) => {
                self.report(id, "late", "the task has timed out, was stopped, or has this answer already");
            }
            (Err(error), _) => return Err(error.into()),
        }
        Ok(())
    }

    /// Sends heartbeats, and returns when the task is gone.
    async fn beat(&self, token: &Value) {
        let call = Call::new("SendTaskHeartbeat", json!({"taskToken": token}));
        loop {
            sleep(self.settings.heartbeat).await;
            match self.api.insist(&call).await {
                Err(error) if is_gone(&error) => return,
                Err(error) => (self.api.note)(&format!("a heartbeat was refused: {error}")),
                Ok(_) => {}
            }
        }
    }

    fn report(&self, operation_id: &str, outcome: &'static str, detail: &str) {
        (self.settings.report)(Report::Ended { operation_id, outcome, detail });
    }
}

fn is_gone(error: &CallError) -> bool {
    ["TaskTimedOut", "TaskDoesNotExist", "InvalidToken"].iter().any(|exception| error.is(exception))
}
