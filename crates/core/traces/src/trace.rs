//! The trace: its diagram, and what the diagram does not say about requests, events and nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_diagram::{Diagram, Kind, Step};
use quorate_runtime::recorder::{Line, MessageId, NodeLine, Serial, What};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::merge::{Coverage, Merged, Part, merge};

/// Messages name the `_system` keyspace by this number. The loop of the default keyspace runs its processes.
const SYSTEM: Line = Line::Loop(u32::MAX);
/// The most events that a summary lists. Later ones are only steps.
const EVENTS_MAX: usize = 200;

/// See the module.
pub struct Trace {
    pub(crate) diagram: Diagram,
    /// For each step of the diagram.
    pub(crate) origins: Vec<Origin>,
    pub(crate) coverage: BTreeMap<u32, Coverage>,
    pub(crate) keyspaces: BTreeMap<u32, String>,
    /// Slowest first.
    pub(crate) requests: Vec<Request>,
    summary: Summary,
    began_ns: i64,
}

/// Where a step comes from.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub place: NodeLine,
    pub request: Option<Serial>,
    /// Whether it is a send or a receipt, if the other end of its message was not recorded.
    pub loose_end: Option<Kind>,
    /// The other end of its message.
    pub peer: Option<NodeLine>,
}

/// What a trace holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TraceSummary")]
pub struct Summary {
    /// From the first node's start to the last node's end, in microseconds.
    pub duration_us: u64,
    /// How many steps it has.
    pub step_count: usize,
    /// How many requests of clients have arrived in it.
    pub request_count: usize,
    /// The nodes whose steps it has.
    pub nodes: Vec<RecordedNode>,
    /// The events that these nodes have recorded meanwhile, oldest first.
    pub events: Vec<RecordedEvent>,
}

/// A node's part of a trace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordedNode {
    /// Its number.
    pub node: u32,
    /// How many steps it has recorded.
    pub step_count: usize,
    /// The trace has all its steps from this time on, in microseconds.
    pub from_us: u64,
    /// And up to this time.
    pub until_us: u64,
    /// Whether it had no room for all steps that were asked for.
    pub is_cut: bool,
    /// By how much its times may differ from those of the recording node, in microseconds.
    pub clock_error_us: u64,
}

/// An event that is a step of a trace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordedEvent {
    /// The number of that step.
    pub step: usize,
    /// Its time, in microseconds.
    pub time_us: u64,
    /// The node that recorded the event.
    pub by: u32,
    /// The event's number at that node.
    pub number: u64,
    /// Its kind.
    pub kind: String,
    /// What happened.
    pub message: String,
}

/// A request of a client.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TracedRequest")]
pub struct Request {
    /// The step in which it arrived.
    pub step: usize,
    /// The step in which it was answered or its client left; `None` if it had not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<usize>,
    /// The node at which it arrived.
    pub node: u32,
    /// Its method or route.
    pub call: String,
    /// When it arrived, in microseconds.
    pub time_us: u64,
    /// How long it took, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_us: Option<u64>,
}

impl Trace {
    /// Puts the parts together. `reference` is the recording node, and `keyspaces` has the name for each number.
    #[must_use]
    pub fn of(parts: Vec<Part>, reference: u32, keyspaces: &BTreeMap<u32, String>) -> Self {
        let extents = Vec::from_iter(parts.iter().map(|part| (part.node, part.extent)));
        let (merged, coverage) = merge(parts, reference);
        let began_ns = coverage.values().map(|node| node.from_ns).min().unwrap_or(0);
        let micros = |at_ns: i64| (at_ns - began_ns).max(0) as u64 / 1_000;
        let mut reader = Reader::default();
        let (mut steps, mut origins) = (Vec::with_capacity(merged.len()), Vec::with_capacity(merged.len()));
        for step in merged {
            let time_us = micros(step.at_ns);
            let loose_end = match (&step.step.what, step.other_end) {
                (What::Send(..), None) => Some(Kind::Send),
                (What::Receive(..), None) => Some(Kind::Receive),
                _ => None,
            };
            let drawn = reader.read(&step, origins.len() + 1, time_us);
            origins.push(Origin { place: step.place(), request: step.step.request, loose_end, peer: drawn.peer });
            let is_heartbeat = step.step.is_heartbeat || reader.is_reminder(&step, &drawn);
            steps.push(drawn.at_us(time_us).heartbeat(is_heartbeat));
        }
        let nodes = extents.into_iter().map(|(node, extent)| RecordedNode {
            node,
            step_count: extent.step_count,
            from_us: micros(coverage[&node].from_ns),
            until_us: micros(coverage[&node].until_ns),
            is_cut: extent.is_cut,
            clock_error_us: (coverage[&node].error_ns as u64).div_ceil(1_000),
        });
        let nodes = Vec::from_iter(nodes);
        let Reader { mut requests, events, .. } = reader;
        requests.sort_by_key(|request| Reverse(request.took_us));
        let duration_us = nodes.iter().map(|node| node.until_us).max().unwrap_or(0);
        let summary = Summary { duration_us, step_count: steps.len(), request_count: requests.len(), nodes, events };
        let diagram = Diagram::new("", steps, |place| (*place, describe(*place, keyspaces)));
        Self { diagram, origins, coverage, keyspaces: keyspaces.clone(), requests, summary, began_ns }
    }

    /// What it holds.
    #[must_use]
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The reading of the recording node's chip clock from which the steps count their time.
    #[must_use]
    pub fn began_ns(&self) -> i64 {
        self.began_ns
    }

    /// A page of the requests whose call contains `call`, whatever the case, and how many of them there are.
    #[must_use]
    pub fn requests(&self, call: Option<&str>, offset: usize, limit: usize) -> (Vec<Request>, usize) {
        let wanted = call.unwrap_or_default().to_lowercase();
        let matching = Vec::from_iter(self.requests.iter().filter(|it| it.call.to_lowercase().contains(&wanted)));
        (matching.iter().skip(offset).take(limit).copied().cloned().collect(), matching.len())
    }

    /// The step with this number, or a sentence that says which there are.
    pub(crate) fn step(&self, number: usize) -> Result<&Step, String> {
        let why = || format!("there is no step {number}: the trace has steps 1 to {}", self.origins.len());
        self.diagram.step(number).ok_or_else(why)
    }

    pub(crate) fn origin(&self, step: &Step) -> Origin {
        self.origins[step.number - 1]
    }
}

/// Reads the steps in their order, and remembers what later steps refer to.
#[derive(Default)]
struct Reader {
    requests: Vec<Request>,
    /// The indexes of those that have not ended.
    running: HashMap<Serial, usize>,
    events: Vec<RecordedEvent>,
    /// When each write began, by its log and its first record.
    writes: BTreeMap<(NodeLine, u64), u64>,
    /// What members and swamis have told each other: sender, receiver and label.
    told: HashSet<(NodeLine, NodeLine, String)>,
    /// The ids of the sends that repeat one of these.
    reminders: HashSet<usize>,
}

impl Reader {
    fn read(&mut self, merged: &Merged, number: usize, time_us: u64) -> Step<NodeLine> {
        let (place, text) = (merged.place(), merged.step.text.to_string());
        let note = |label: String| Step::new(place, Kind::Note, label);
        let peer = |named: Option<NodeLine>| merged.other_end.map(|(_, place)| place).or(named.map(on_its_loop));
        match &merged.step.what {
            What::Send(_, to) => match peer(*to) {
                Some(to) => Step::send(place, to, merged.id as u64, text),
                None => note(format!("sends {text}")),
            },
            What::Receive(_, from) => match peer(*from) {
                Some(from) => Step::receive(place, from, merged.other_end.map_or(merged.id, |(id, _)| id) as u64, text),
                None => note(format!("hears {text}")),
            },
            What::Alarm => Step::new(place, Kind::Alarm, text),
            What::Arrive => {
                self.running.extend(merged.step.request.map(|request| (request, self.requests.len())));
                let label = format!("a client asks: {text}");
                let request =
                    Request { step: number, answer: None, node: place.node, call: text, time_us, took_us: None };
                self.requests.push(request);
                note(label)
            }
            What::Answer => note(format!("answers the client{}", self.on_end(merged, number, time_us))),
            What::Abandon => note(format!("the client has left{}", self.on_end(merged, number, time_us))),
            What::Write(first, last) => {
                self.writes.insert((place, *first), time_us);
                note(format!("writes {}", records(*first, *last)))
            }
            What::Sync(first, last) => {
                let took = self.writes.get(&(place, *first)).map(|began_us| after(time_us - began_us));
                Step::new(place, Kind::Sync, format!("{} on disk{}", records(*first, *last), took.unwrap_or_default()))
            }
            What::Event(event, kind) => {
                if self.events.len() < EVENTS_MAX {
                    let (kind, message) = (kind.to_string(), text.clone());
                    self.events.push(RecordedEvent {
                        step: number,
                        time_us,
                        by: place.node,
                        number: *event,
                        kind,
                        message,
                    });
                }
                note(format!("event {kind}")).detail(text)
            }
        }
    }

    /// Whether a step is an end of a message between a member and a swami that was sent before. They repeat a configuration all the time.
    fn is_reminder(&mut self, merged: &Merged, drawn: &Step<NodeLine>) -> bool {
        match merged.step.what {
            What::Send(MessageId::Stamped(_, keyspace, ..), Some(to)) => {
                let has_one_swami = (Line::Loop(keyspace) == SYSTEM) != (to.line == SYSTEM);
                let is_reminder = has_one_swami && !self.told.insert((drawn.line, to, drawn.label.clone()));
                if is_reminder {
                    self.reminders.insert(merged.id);
                }
                is_reminder
            }
            What::Receive(..) => merged.other_end.is_some_and(|(send, _)| self.reminders.contains(&send)),
            _ => false,
        }
    }

    /// Ends a request, and says how long it took.
    fn on_end(&mut self, merged: &Merged, number: usize, time_us: u64) -> String {
        let Some(index) = merged.step.request.and_then(|request| self.running.remove(&request)) else {
            return String::new(); // it arrived before the oldest step that was kept
        };
        let request = &mut self.requests[index];
        let took_us = time_us - request.time_us;
        (request.answer, request.took_us) = (Some(number), Some(took_us));
        after(took_us)
    }
}

fn on_its_loop(place: NodeLine) -> NodeLine {
    if place.line == SYSTEM { NodeLine { line: Line::Loop(0), ..place } } else { place }
}

fn describe(NodeLine { node, line }: NodeLine, keyspaces: &BTreeMap<u32, String>) -> quorate_diagram::Line {
    let (name, about) = match line {
        Line::Gateway => (format!("gateway{node}"), "serves requests".to_owned()),
        Line::Loop(0) => (format!("node{node}"), "default and _system".to_owned()),
        Line::Loop(number) => {
            let name = keyspaces.get(&number).cloned().unwrap_or_else(|| number.to_string());
            (format!("node{node}/{name}"), format!("keyspace {name}"))
        }
    };
    quorate_diagram::Line::new(name).about(about)
}

fn records(first: u64, last: u64) -> String {
    match last.saturating_sub(first) {
        0 => "1 record".to_owned(),
        further => format!("{} records", further + 1),
    }
}

fn after(took_us: u64) -> String {
    format!(" after {}", duration_text(took_us))
}

/// Microseconds for people, always as milliseconds so that they can be compared at a glance: `0.31 ms`.
#[must_use]
pub fn duration_text(time_us: u64) -> String {
    format!("{:.2} ms", time_us as f64 / 1_000.0)
}
