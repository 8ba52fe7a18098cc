//! The parts of a trace that are small enough to be drawn.
//!
//! A request's *way* has the request's own steps, and for each call to a loop what that keyspace's loops did in the future of the call and in
//! the past of its reply. So it has each step that the answer waited for. Requests share batches, so under load it also has steps that
//! carried only other requests. A call without a reply has all its future, until the request ends.

use std::collections::{BTreeMap, BTreeSet};

use quorate_diagram::{Diagram, Kind, Step};
use quorate_runtime::recorder::{Line, NodeLine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trace::Trace;

/// The most steps of an excerpt.
pub const EXCERPT_STEPS_MAX: usize = 2_000;
/// The most lines that have steps in an excerpt. Each step has a number for each line.
const LINES_MAX: usize = 64;
/// How far the second around a step reaches to each side, in microseconds.
const AROUND_US: u64 = 500_000;

/// What an excerpt is about.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Focus {
    /// Any steps.
    All,
    /// The way of the request that arrived in this step.
    Request(usize),
    /// The second around this step. If that has too many steps: those next to it.
    Around(usize),
}

/// Which steps are wanted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// What they are about.
    pub focus: Focus,
    /// The least number.
    pub first: Option<usize>,
    /// The highest number.
    pub last: Option<usize>,
    /// Whether steps count that only keep a lease or a link alive.
    pub has_heartbeats: bool,
    /// Only the loops of this keyspace. The name of a hashed one stands for all its shards.
    pub keyspace: Option<String>,
    /// How many at most.
    pub limit: usize,
}

/// Some steps of a trace, with their vector clocks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Excerpt {
    /// The steps.
    #[serde(flatten)]
    pub diagram: Diagram,
    /// The first later step that was wanted and did not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more: Option<usize>,
}

impl Trace {
    /// The steps that `selection` asks for.
    ///
    /// # Errors
    /// A sentence, if the trace has no such step, request or keyspace.
    pub fn excerpt(&self, selection: &Selection) -> Result<Excerpt, String> {
        let limit = selection.limit.min(EXCERPT_STEPS_MAX);
        let loops = selection.keyspace.as_deref().map(|name| self.loops_of(name)).transpose()?;
        let numbers = selection.first.unwrap_or(1)..=selection.last.unwrap_or(usize::MAX);
        let wanted = self.diagram.steps.iter().filter(|step| {
            numbers.contains(&step.number)
                && (selection.has_heartbeats || !step.is_heartbeat)
                && loops.as_ref().is_none_or(|loops| loops.contains(&self.origin(step).place.line))
        });
        let (title, steps) = match selection.focus {
            Focus::All => ("live trace".to_owned(), Vec::from_iter(wanted)),
            Focus::Request(arrival) => {
                let (title, way) = self.way(arrival)?;
                (title, wanted.filter(|step| way.contains(&step.number)).collect())
            }
            Focus::Around(number) => {
                let middle = self.step(number)?;
                let is_near =
                    |step: &&Step| step.time_us.unwrap_or(0).abs_diff(middle.time_us.unwrap_or(0)) <= AROUND_US;
                let mut near = Vec::from_iter(wanted.filter(is_near));
                if selection.first.is_none() {
                    let before = near.partition_point(|step| step.number < number);
                    near.drain(..before.saturating_sub(limit / 2).min(near.len().saturating_sub(limit)));
                }
                (format!("around step {number}: {}", self.diagram.words(middle)), near)
            }
        };
        let mut lines = BTreeSet::new();
        let fits = |step: &&&Step| {
            lines.insert(step.line);
            lines.len() <= LINES_MAX
        };
        let shown = Vec::from_iter(steps.iter().take(limit).take_while(fits).map(|step| step.number));
        let more = steps.get(shown.len()).map(|step| step.number);
        let mut diagram = self.diagram.select(|step| shown.binary_search(&step.number).is_ok());
        diagram.title = title;
        Ok(Excerpt { diagram, more })
    }

    fn loops_of(&self, keyspace: &str) -> Result<BTreeSet<Line>, String> {
        let is_meant =
            |name: &str| name.strip_prefix(keyspace).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'));
        let meant = self.keyspaces.iter().filter(|(_, name)| is_meant(name));
        let loops = BTreeSet::from_iter(meant.map(|(number, _)| Line::Loop(*number)));
        if loops.is_empty() {
            return Err(format!("there was no keyspace `{keyspace}` when the trace was recorded"));
        }
        Ok(loops)
    }

    /// A title for the way of a request, and the numbers of its steps.
    fn way(&self, arrival: usize) -> Result<(String, BTreeSet<usize>), String> {
        let why = || format!("no request arrived in step {arrival}: `quorate trace requests` lists their steps");
        let request = self.requests.iter().find(|request| request.step == arrival).ok_or_else(why)?;
        let serial = self.origins[arrival - 1].request;
        let own = Vec::from_iter(self.diagram.steps.iter().filter(|step| self.origin(step).request == serial));
        let mut way = BTreeSet::from_iter(own.iter().map(|step| step.number));
        // For each loop: the first call that it has not replied to, and how many there are.
        let mut open = BTreeMap::<NodeLine, (usize, usize)>::new();
        let mut spans = Vec::new();
        for step in own {
            let place = self.origin(step).place;
            match (place.line, step.kind) {
                (Line::Loop(_), Kind::Receive) => open.entry(place).or_insert((step.number, 0)).1 += 1,
                (Line::Loop(_), Kind::Send) => match open.remove(&place) {
                    Some((call, 1)) => spans.push((place.line, self.diagram.between(call, step.number))),
                    Some((call, count)) => _ = open.insert(place, (call, count - 1)),
                    None => {} // the call was not recorded
                },
                _ => {}
            }
        }
        let end = request.answer.unwrap_or(self.origins.len());
        spans.extend(open.into_iter().map(|(place, (call, _))| (place.line, self.diagram.future_of(call, end))));
        for (line, numbers) in spans {
            let is_shared = |number: &usize| {
                let origin = self.origins[number - 1];
                origin.request.is_none()
                    && origin.place.line == line
                    && origin.peer.is_none_or(|peer| peer.line == line)
            };
            way.extend(numbers.into_iter().filter(is_shared));
        }
        Ok((format!("{} at node {}", request.call, request.node), way))
    }
}
