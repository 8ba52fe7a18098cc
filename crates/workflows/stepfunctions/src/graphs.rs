//! `DescribeGraph` and `DrawDefinition`: the boxes and arrows of a definition, with what an execution has done there. `ListVisits`: the
//! data of one state.
//!
//! Each request about an execution replays its history, on another thread. So nothing is stored, and executions of every release work.

use std::collections::BTreeMap;

use quorate_states_language::definition::{Definition, Kind, Resource};
use quorate_states_language::graph::{
    Diagram, Iteration, Mark, Progress, Purpose, Replay, Shape, Visit, graph, with_commands,
};
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::{answer, excerpt};
use crate::{Answer, Api};

/// The histories that a node replays at once. Further requests wait.
pub const REPLAYS_MAX: usize = 2;
/// How much of a history is replayed. Beyond that, an answer shows the execution as it was then, and says so.
const EVENTS_MAX: usize = 100_000;
const HISTORY_BYTES_MAX: usize = 32 << 20;
/// How many iterations the box of a `Map` lists. Those that have not succeeded come first.
const ITERATIONS_MAX: usize = 200;
/// A page of visits ends after so much data.
const VISITS_BYTES_MAX: usize = 1 << 20;

impl Api {
    pub(crate) async fn describe_graph(&self, request: &Request) -> Answer {
        if request.get("executionArn").is_some() {
            let is_svg = request.optional("format") == Some("svg");
            return self.replay(request, move |definition, progress| picture(definition, Some(progress), is_svg)).await;
        }
        let target = Arn::qualified(request.text("stateMachineArn"))?;
        let (_, _, runnable) = self.resolve(&target, &target.machine(), 0).await?;
        self.draw(&runnable.program.definition, request).await
    }

    pub(crate) async fn draw(&self, definition: &str, request: &Request) -> Answer {
        let is_svg = request.optional("format") == Some("svg");
        let turn = self.replays.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let definition = self.valid_definition(definition, false).await?;
        let draw = self.herd.evaluator.with_host(move |_| {
            let _turn = turn; // the thread goes on if the request is dropped
            answer(picture(&definition, None, is_svg))
        });
        draw.await?
    }

    pub(crate) async fn list_visits(&self, request: &Request) -> Answer {
        let state = request.text("state").to_owned();
        let page = Page::new(request, &json!(["visits", request.text("executionArn"), state]).to_string())?;
        let after = page.number()?.unwrap_or(0);
        let list = move |_: &Definition, progress: &Progress| {
            let mut rest = progress.visits_of(&state).filter(|(visit, _)| visit.event > after).peekable();
            let (mut items, mut bytes, mut last) = (Vec::new(), 0, after);
            while let Some((visit, iteration)) = rest.next_if(|_| items.len() < page.size && bytes < VISITS_BYTES_MAX) {
                let texts = [&visit.input, &visit.output, &visit.cause, &visit.parameters, &visit.submitted];
                bytes += texts.into_iter().flatten().map(String::len).sum::<usize>();
                last = visit.event;
                items.push(visit_item(visit, iteration));
            }
            json!({"visits": items, "nextToken": rest.peek().map(|_| page.token(&last.to_string()))})
        };
        self.replay(request, list).await
    }

    /// Replays the history of the execution that a request names, and answers with what `report` makes of it.
    async fn replay(
        &self,
        request: &Request,
        report: impl FnOnce(&Definition, &Progress) -> Value + Send + 'static,
    ) -> Answer {
        let (detailed, map) = (request.owned("state"), request.owned("map"));
        let indexes = iteration_in(request)?;
        let turn = self.replays.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let (arn, record) = self.execution(request).await?;
        let described = record.execution.describe();
        let (mut events, mut bytes) = (Vec::new(), 0);
        let first = record.execution.first_event();
        let event_count = described.event_count + 1 - first;
        while (events.len() as u64) < event_count && events.len() < EVENTS_MAX && bytes < HISTORY_BYTES_MAX {
            let more = self
                .herd
                .records
                .history(&record, first + events.len() as u64, false, EVENTS_MAX - events.len())
                .await?;
            if more.is_empty() {
                return Err(Exception::no_execution(arn.text)); // its time was up just now
            }
            bytes += more.iter().map(String::len).sum::<usize>();
            events.extend(more);
        }
        let work = move |definition: &Definition| {
            let _turn = turn; // the thread goes on if the request is dropped
            let drawn = definition.build().map(|_| with_commands(definition, events.iter().map(String::as_str)));
            let definition = drawn.as_ref().unwrap_or(definition);
            if let Some(state) = detailed.as_ref().filter(|state| !definition.states.contains_key(*state)) {
                return Err(Exception::validation(format!("The definition has no state '{}'", excerpt(state))));
            }
            let count = events.len() as u64;
            let mut replay = Replay::new(definition, detailed.as_deref());
            for event in events {
                replay
                    .on_event(serde_json::from_str(&event).map_err(|error| Exception::unreadable("an event", error))?);
            }
            let is_whole = count == event_count;
            let mut progress = replay.finish(is_whole.then_some(&described.active_states[..]));
            if let Some(map) = map.filter(|map| !progress.narrow(map, &indexes)) {
                let depth = indexes.len();
                let message = format!("The definition has no Map '{}' that is {depth} deep", excerpt(&map));
                return Err(Exception::validation(message));
            }
            let mut reported = report(definition, &progress);
            reported["truncatedAt"] = json!((!is_whole).then_some(count));
            answer(reported)
        };
        self.herd.programs.with_definition(&record, work).await?
    }
}

/// The indexes in `iteration`, such as `2`, or `2.0` for a `Map` within a `Map`.
fn iteration_in(request: &Request) -> Result<Vec<u64>, Exception> {
    let wrong = || {
        Exception::validation(
            "Give both map and iteration. An iteration is an index, such as 2, or 2.0 within another Map",
        )
    };
    match (request.optional("map"), request.optional("iteration")) {
        (None, None) => Ok(Vec::new()),
        (Some(_), Some(text)) => text.split('.').map(|index| index.parse().map_err(|_| wrong())).collect(),
        _ => Err(wrong()),
    }
}

fn iteration_text(indexes: &[u64]) -> String {
    indexes.iter().map(u64::to_string).collect::<Vec<_>>().join(".")
}

pub fn picture(definition: &Definition, progress: Option<&Progress>, is_svg: bool) -> Value {
    if is_svg {
        return json!({"svg": graph(definition, &progress.map(Progress::marks).unwrap_or_default())});
    }
    // Without the words of the marks, the boxes stay in their places while an execution runs.
    let diagram = Diagram::new(definition, &BTreeMap::new());
    let counts = progress.map(Progress::counts).unwrap_or_default();
    let taken = progress.map(Progress::taken).unwrap_or_default();
    let mut iterations = BTreeMap::<_, Vec<_>>::new();
    for (Iteration { map, indexes }, mark) in progress.map(Progress::iterations).unwrap_or_default() {
        iterations.entry(map).or_default().push((indexes, mark));
    }
    let boxes = diagram.boxes.iter().map(|shape| {
        let mut item = box_item(definition, shape);
        if let Some(counts) = shape.name.and_then(|name| counts.get(name)) {
            item["mark"] = json!(counts.keys().next().map(|mark| mark.name()));
            item["counts"] = counts.iter().map(|(mark, count)| (mark.name(), *count)).collect();
        }
        if let Some(all) = shape.name.and_then(|name| iterations.remove(name)) {
            item["iterationCount"] = json!(all.len());
            item["iterations"] = iteration_items(all);
        }
        item
    });
    let boxes: Value = boxes.collect();
    let edges = diagram.arrows.iter().map(|arrow| {
        without_nulls(json!({
            "from": arrow.transition.from,
            "to": arrow.transition.to,
            "isError": arrow.transition.is_error,
            "path": arrow.path(),
            "label": (!arrow.label.is_empty()).then(|| {
                json!({"text": arrow.label, "x": pixels(arrow.label_at.0), "y": pixels(arrow.label_at.1)})
            }),
            "taken": taken.get(&arrow.transition).unwrap_or(&0),
        }))
    });
    let edges: Value = edges.collect();
    json!({"width": pixels(diagram.width), "height": pixels(diagram.height), "boxes": boxes, "edges": edges})
}

fn box_item(definition: &Definition, shape: &Shape) -> Value {
    let (activity, call) = match shape.name.and_then(|name| definition.states.get(name)).map(|state| &state.kind) {
        Some(Kind::Task(task)) => match &task.resource {
            Resource::Activity(arn) => (Some(arn), None),
            Resource::Lambda(arn) => (None, Some(arn.clone())),
            Resource::Service { service, operation, pattern } => {
                (None, Some(format!("{service}:{operation}{}", pattern.suffix())))
            }
        },
        _ => (None, None),
    };
    without_nulls(json!({
        "type": shape.kind,
        "state": shape.name,
        "notes": shape.name.map(|_| &shape.notes),
        "activityArn": activity,
        "calls": call,
        "x": pixels(shape.x),
        "y": pixels(shape.y),
        "width": pixels(shape.width),
        "height": pixels(shape.height),
    }))
}

fn iteration_items(mut all: Vec<(Vec<u64>, Mark)>) -> Value {
    all.sort_by_key(|(_, mark)| *mark);
    all.truncate(ITERATIONS_MAX);
    all.sort();
    all.iter().map(|(indexes, mark)| json!({"iteration": iteration_text(indexes), "mark": mark.name()})).collect()
}

fn visit_item(visit: &Visit, iteration: Option<Iteration>) -> Value {
    let purpose = match visit.purpose {
        Purpose::Work => "work",
        Purpose::Resolution => "resolution",
        Purpose::Compensation => "compensation",
        Purpose::Skip => "skip",
    };
    without_nulls(json!({
        "eventId": visit.event,
        "purpose": purpose,
        "map": iteration.as_ref().map(|iteration| iteration.map),
        "iteration": iteration.as_ref().map(|iteration| iteration_text(&iteration.indexes)),
        "mark": visit.mark.name(),
        "startDate": visit.entered,
        "stopDate": visit.ended,
        "attempts": visit.attempts,
        "input": visit.input,
        "parameters": visit.parameters,
        "submitted": visit.submitted,
        "output": visit.output,
        "error": visit.error,
        "cause": visit.cause,
        "mapRunArn": visit.map_run_arn,
    }))
}

fn pixels(length: f64) -> i64 {
    length.round() as i64
}
