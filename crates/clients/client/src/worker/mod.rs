//! Workers: a function becomes an activity of workflows.
//!
//! ```no_run
#![doc = include_str!("../../examples/worker.rs")]
//! ```
//!
//! | the function | the task | may it have had an effect? |
//! |--------------|----------|----------------------------|
//! | returns a value | succeeds | yes |
//! | returns [`Failure::refused`] | fails with that name | no, so it is not compensated |
//! | returns another error through `?`, or panics | fails with `Quorate.Unknown` | yes |
//! | returns more than 256 KiB, or what is no JSON | fails with `Quorate.Worker.InvalidOutput` | yes |
//! | is not called, since the input has another type | fails with `Quorate.Worker.InvalidInput` | no |

mod exchange;
mod shift;
mod standby;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::task::{Failure, Task};
use crate::client::ANSWER_WITHIN;
use crate::{Client, Error};

/// Often enough for the shortest `HeartbeatSeconds`, which is 1.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// The longest name of a worker that a node accepts.
const NAME_CHARS_MAX: usize = 80;

type Performance = Pin<Box<dyn Future<Output = Result<String, Failure>> + Send>>;
type Function = Arc<dyn Fn(String, Task) -> Performance + Send + Sync>;
type Listener = Arc<dyn Fn(Event<'_>) + Send + Sync>;

/// Does the tasks of some activities. [`Client::worker`] makes one.
#[must_use = "a worker does nothing until it is run"]
pub struct Worker {
    client: Client,
    activities: Vec<String>,
    /// One for each activity.
    functions: Vec<Function>,
    name: String,
    concurrency: usize,
    tasks_max: u64,
    heartbeat: Duration,
    patience: Duration,
    confirms_first: bool,
    listener: Listener,
}

/// What a worker tells its program.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// A task is over.
    Ended {
        /// The same for all attempts at the task.
        operation_id: &'a str,
        /// How it ended.
        outcome: Outcome<'a>,
    },
    /// No node answers, for this reason. The worker keeps asking, and says this once for each outage.
    Unreachable(&'a str),
    /// This activity does not exist. The worker takes its tasks as soon as it does, and says this once.
    Missing(&'a str),
}

/// How a task has ended.
#[derive(Clone, Copy, Debug)]
pub enum Outcome<'a> {
    /// The cluster has its result.
    Succeeded,
    /// The cluster has its failure.
    Failed(&'a Failure),
    /// The task had ended when the report arrived: it timed out, was stopped, or had an earlier copy of the report.
    Late,
    /// The task timed out or was stopped before the function returned.
    Cancelled,
}

impl Client {
    /// A worker without activities, which does one task at a time.
    pub fn worker(&self) -> Worker {
        Worker {
            client: self.clone(),
            activities: Vec::new(),
            functions: Vec::new(),
            name: format!("worker-{}", std::process::id()),
            concurrency: 1,
            tasks_max: u64::MAX,
            heartbeat: HEARTBEAT,
            patience: ANSWER_WITHIN,
            confirms_first: false,
            listener: Arc::new(|_| ()),
        }
    }
}

impl Worker {
    /// Calls `function` with the input of each task of the activity with this name or ARN. Each call is a task of tokio, and must not
    /// block its thread, or heartbeats may be late.
    pub fn activity<I, O, F>(self, name: &str, function: impl Fn(I, Task) -> F + Send + Sync + 'static) -> Self
    where
        I: DeserializeOwned,
        O: Serialize,
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        self.activity_on_text(name, move |input, task| {
            let called = serde_json::from_str(&input).map(|input| function(input, task));
            async move {
                let output = called.map_err(|error| Failure::invalid_input(&error))?.await?;
                serde_json::to_string(&output).map_err(|error| Failure::invalid_output(&error))
            }
        })
    }

    /// The same for a function whose input and result are the text of JSON.
    pub fn activity_on_text<F>(
        mut self,
        name: &str,
        function: impl Fn(String, Task) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<String, Failure>> + Send + 'static,
    {
        self.activities.push(name.to_owned());
        self.functions.push(Arc::new(move |input, task| Box::pin(function(input, task))));
        self
    }

    /// How many tasks it does at once, of all its activities together. Default: 1.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency: concurrency.max(1), ..self }
    }

    /// Its name in histories, of which 80 characters count. Default: `worker-` and the id of the process.
    pub fn name(self, name: &str) -> Self {
        Self { name: name.chars().take(NAME_CHARS_MAX).collect(), ..self }
    }

    /// How often it tells the cluster that a task still runs, and so learns of a cancellation. Default: 500 ms.
    pub fn heartbeat(self, heartbeat: Duration) -> Self {
        Self { heartbeat, ..self }
    }

    /// How long a node may take to answer before it is given up for the next one. Heartbeats do not wait for that. Default: 5 s.
    pub fn timeout(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Makes it end after so many tasks.
    pub fn tasks_max(self, tasks_max: u64) -> Self {
        Self { tasks_max, ..self }
    }

    /// Begins each task only when the cluster knows that this worker has it, which costs one more commit. Otherwise a task is offered
    /// again if its worker dies, or is cut off, in the task's first 100 ms.
    pub fn confirming_first(self) -> Self {
        Self { confirms_first: true, ..self }
    }

    /// Calls `listener` with what happens, for a log. It must not block.
    pub fn on_event(self, listener: impl Fn(Event<'_>) + Send + Sync + 'static) -> Self {
        Self { listener: Arc::new(listener), ..self }
    }

    /// Does tasks until `stop` completes. It then takes no more, finishes those that it has, and reports them. Outages are waited out.
    /// Dropping the future drops the functions that run, and their tasks stay open until they time out.
    ///
    /// # Errors
    /// When it has no activity, or the user may not run one. The tasks that had begun are finished first.
    pub async fn run_until(self, stop: impl Future) -> Result<(), Error> {
        if self.activities.is_empty() {
            return Err(Error::invalid("give the worker an activity"));
        }
        let stop = std::pin::pin!(async {
            stop.await;
        });
        shift::Shift::new(self).run(stop).await
    }
}
