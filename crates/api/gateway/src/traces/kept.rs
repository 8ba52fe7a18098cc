//! The traces that this node has recorded. They are in its memory, and other nodes ask for them ([`List`], [`Look`]).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_events::time_text;
use quorate_frontend::offload;
use quorate_traces::{Selection, Trace};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{RequestList, TraceRow, TraceState};
use crate::pages::to_json;
use crate::refusal::Refused;
use crate::service::Services;
use crate::survey::{Question, SilentNode};

/// How long a trace is kept.
const KEPT_FOR: Duration = Duration::from_secs(3_600);
/// The most traces that a node keeps, and the most steps in them. A further trace replaces the oldest ones.
const TRACES_MAX: usize = 10;
const STEPS_MAX: usize = 300_000;

/// Oldest first.
static TRACES: Mutex<Vec<Arc<Kept>>> = Mutex::new(Vec::new());

/// A trace, from the start of its recording on.
pub(super) struct Kept {
    pub id: String,
    progress: watch::Sender<Progress>,
    stop: Notify,
}

struct Progress {
    row: TraceRow,
    /// `None` until it is done.
    trace: Option<Arc<Trace>>,
}

impl Kept {
    pub fn row(&self) -> TraceRow {
        self.progress.borrow().row.clone()
    }

    /// Waits until a client ends the recording.
    pub async fn until_stopped(&self) {
        self.stop.notified().await;
    }

    async fn until_done(&self, wait: Duration) {
        let mut progress = self.progress.subscribe();
        let _ = timeout(wait, progress.wait_for(|progress| progress.trace.is_some())).await; // the row says how far it is
    }

    fn trace(&self) -> Result<Arc<Trace>, Refused> {
        let why =
            || format!("trace {} is still being recorded: wait for it, or end it with `quorate trace stop`", self.id);
        self.progress.borrow().trace.clone().ok_or_else(|| Refused::conflict(why()))
    }
}

pub(super) fn add(row: TraceRow) -> Arc<Kept> {
    let id = row.id.clone();
    let kept = Arc::new(Kept { id, progress: watch::Sender::new(Progress { row, trace: None }), stop: Notify::new() });
    traces().push(Arc::clone(&kept));
    kept
}

/// Says that a trace is done, and makes room for it.
pub(super) fn complete(kept: &Kept, trace: Trace, began_ms: u64, unanswered: Vec<SilentNode>) {
    let (id, summary) = (kept.id.clone(), trace.summary().clone());
    let row = TraceRow { id, state: TraceState::Done, began: time_text(began_ms), summary, unanswered };
    let mut traces = traces();
    kept.progress.send_replace(Progress { row, trace: Some(Arc::new(trace)) });
    let step_count = |kept: &Arc<Kept>| kept.progress.borrow().row.summary.step_count;
    while traces.len() > TRACES_MAX || traces.iter().map(step_count).sum::<usize>() > STEPS_MAX {
        super::drop_elsewhere(traces.remove(0));
    }
}

/// Removes a trace when its time has passed.
pub(super) async fn expire(kept: Arc<Kept>) {
    let id = kept.id.clone();
    super::drop_elsewhere(kept);
    sleep(KEPT_FOR).await;
    remove(&id);
}

fn remove(id: &str) {
    let removed: Vec<_> = traces().extract_if(.., |kept| kept.id == id).collect();
    super::drop_elsewhere(removed);
}

fn traces() -> MutexGuard<'static, Vec<Arc<Kept>>> {
    TRACES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Which traces does the node have?
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct List;

impl Question for List {
    const NAME: &'static str = "trace.list";
    type Answer = Vec<TraceRow>;

    async fn answer(self, _: &Services) -> Result<Vec<TraceRow>, String> {
        Ok(traces().iter().map(|kept| kept.row()).collect())
    }
}

/// A client's request about one trace of the node.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Look {
    pub id: String,
    pub wanted: Wanted,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Show {
        wait: Duration,
    },
    Stop {
        wait: Duration,
    },
    Delete {
        wait: Duration,
    },
    /// `next` is the path of the next page.
    Requests {
        call: Option<String>,
        offset: usize,
        limit: usize,
        next: String,
    },
    Diagram(Selection),
    Order(usize, usize),
}

impl Question for Look {
    const NAME: &'static str = "trace.look";
    /// The JSON for the client, or the status and the text of a refusal.
    type Answer = Result<String, (u16, String)>;

    async fn answer(self, _: &Services) -> Result<Self::Answer, String> {
        Ok(self.look().await.map_err(|Refused(code, why)| (code.status().as_u16(), why)))
    }
}

impl Look {
    async fn look(self) -> Result<String, Refused> {
        let kept = traces().iter().find(|kept| kept.id == self.id).cloned();
        let kept = kept.ok_or_else(|| super::unknown(&self.id))?;
        match self.wanted {
            Wanted::Show { wait } => {
                kept.until_done(wait).await;
                Ok(to_json(&kept.row()))
            }
            Wanted::Stop { wait } => {
                kept.stop.notify_one();
                kept.until_done(wait).await;
                Ok(to_json(&kept.row()))
            }
            Wanted::Delete { wait } => {
                kept.stop.notify_one();
                remove(&kept.id);
                kept.until_done(wait).await; // so that the client can start the next recording
                super::drop_elsewhere(kept);
                Ok("{}".to_owned())
            }
            Wanted::Requests { call, offset, limit, next } => {
                let list = move |trace: &Trace| {
                    let (requests, count) = trace.requests(call.as_deref(), offset, limit);
                    let next = (offset + limit < count).then_some(next);
                    Ok(RequestList { requests, count, next })
                };
                computed(&kept, list).await
            }
            Wanted::Diagram(selection) => computed(&kept, move |trace| trace.excerpt(&selection)).await,
            Wanted::Order(first, second) => computed(&kept, move |trace| trace.relation(first, second)).await,
        }
    }
}

/// Computes an answer from all steps of a trace, on another thread.
async fn computed<T: Serialize>(
    kept: &Kept,
    compute: impl FnOnce(&Trace) -> Result<T, String> + Send + 'static,
) -> Result<String, Refused> {
    let trace = kept.trace()?;
    let answer = offload(move || compute(&trace).map(|answer| to_json(&answer))).await?;
    answer.map_err(Refused::not_found)
}
