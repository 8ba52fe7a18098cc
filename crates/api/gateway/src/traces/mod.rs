//! Live traces: records the steps of all nodes for a few seconds, and keeps them.
//!
//! | file | what |
//! |------|------|
//! | `recording` | the node that a client asks starts all nodes, and fetches their steps |
//! | `part` | what each node does for that |
//! | `kept` | the recording node keeps the trace, and answers for it |
//!
//! The id of a trace names that node, so any node passes a request on to it. Nothing here needs a leader or a majority.

mod kept;
mod part;
mod recording;

use quorate_events::{Filter, Severity, time_text};
use quorate_traces::{Request, Summary};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::refusal::Refused;
use crate::survey::SilentNode;
pub(crate) use kept::{List, Look, Wanted};
pub(crate) use part::{Await, End, Fetch, Forget, Hold, Start};
pub(crate) use recording::start;

/// The event that a recording waits for. The default is any event.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Awaited {
    /// A kind, or a group of kinds.
    pub kind: Option<String>,
    /// The least severity.
    pub severity: Option<Severity>,
}

/// A trace, without its steps.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TraceRow {
    /// The node that keeps it, and when that node was asked for it.
    pub id: String,
    /// How far it is.
    pub state: TraceState,
    /// The time from which its steps are counted, by the wall clock of that node.
    pub began: String,
    /// What it holds; empty until it is done.
    #[serde(flatten)]
    pub summary: Summary,
    /// The nodes whose steps are missing.
    pub unanswered: Vec<SilentNode>,
}

/// How far a trace is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TraceState {
    /// The nodes record for some time.
    Recording,
    /// The nodes record until an event happens.
    Waiting,
    /// Its steps can be looked at.
    Done,
}

/// Some of the requests in a trace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestList {
    /// Slowest first, and last those that had not ended.
    pub requests: Vec<Request>,
    /// How many there are on all pages.
    pub count: usize,
    /// The path of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl Awaited {
    pub(crate) fn filter(&self) -> Filter {
        Filter { kind: self.kind.clone(), severity: self.severity, ..Filter::default() }
    }
}

impl TraceRow {
    fn begun(id: String, began_ms: u64, until: Option<&Awaited>, unanswered: Vec<SilentNode>) -> Self {
        let state = if until.is_some() { TraceState::Waiting } else { TraceState::Recording };
        Self { id, state, began: time_text(began_ms), summary: Summary::default(), unanswered }
    }
}

pub(crate) fn unknown(id: &str) -> Refused {
    Refused::not_found(format!("there is no trace `{id}`: `quorate trace list` shows those that are kept"))
}

/// Frees many steps on another thread, since a loop may share this one.
fn drop_elsewhere(steps: impl Send + 'static) {
    tokio::task::spawn_blocking(move || drop(steps));
}
