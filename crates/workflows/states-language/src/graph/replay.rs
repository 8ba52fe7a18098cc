//! Reads a history as *visits*: one for each time that a state was entered, with its iteration, its data and its outcome.
//!
//! Most events name neither their state nor their iteration, but each names the event before it. So an event belongs to the visit of that
//! event, or to the nearest visit around it that fits. Two things break this chain:
//!
//! | break | what is done |
//! |-------|--------------|
//! | a branch that starts late follows the last event of a sibling | the definition says which `Map` or `Parallel` a state is in |
//! | after a redrive, all halted branches follow the same event | a task is recognized by its request, another state by its input |
//!
//! Iterations that have the same request are told apart by their order, in which the interpreter resumes them.
//!
//! Rejected: naming the iteration in each event. The events are AWS's, and the histories that are stored would lack it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::iter::successors;

use serde_json::Value;

use super::Mark;
use super::progress::Progress;
use super::visit::{Purpose, Scope, Visit, indexes, scopes};
use crate::definition::{CODE_STATE, Definition};

/// How much of a state's name the events of its compensation have.
const UNDONE_NAME_CHARS_MAX: usize = 65;

/// Takes the events of an execution, from the first one on and in their order.
pub struct Replay<'d> {
    definition: &'d Definition,
    /// The `Map` or `Parallel` directly around each state that has one.
    containers: BTreeMap<&'d str, &'d str>,
    /// The state whose visits keep their data.
    detailed: Option<&'d str>,
    visits: Vec<Visit<'d>>,
    /// What each event belongs to, from the one with the id `first_event` on.
    first_event: u64,
    places: Vec<Option<Place>>,
    active: BTreeSet<usize>,
    /// The visits that a redrive has revived, and that have had no event since.
    resuming: Vec<usize>,
    /// The last visit that failed by itself, and not because of one within it.
    culprit: Option<usize>,
    has_ended: bool,
}

#[derive(Clone, Copy)]
struct Place {
    visit: usize,
    /// The iteration that the event has started.
    started: Option<u64>,
}

/// An event, taken apart.
struct Told {
    kind: String,
    previous: u64,
    after: Option<Place>,
    at: f64,
    details: Value,
}

impl<'d> Replay<'d> {
    /// Only the visits of the state `detailed` keep their input and output.
    pub fn new(definition: &'d Definition, detailed: Option<&'d str>) -> Self {
        Self {
            definition,
            containers: containers(definition),
            detailed,
            visits: Vec::new(),
            first_event: 1,
            places: Vec::new(),
            active: BTreeSet::new(),
            resuming: Vec::new(),
            culprit: None,
            has_ended: false,
        }
    }

    /// Takes the next event, as `GetExecutionHistory` has it.
    pub fn on_event(&mut self, event: Value) {
        if self.places.is_empty() {
            self.first_event = event["id"].as_u64().unwrap_or(1); // code that starts anew drops its past
        }
        let mut told = self.take_apart(event);
        let visit = match told.kind.as_str() {
            "MapIterationStarted" => {
                let place = self.on_iteration_started(&told);
                return self.places.push(place);
            }
            "MapIterationFailed" | "MapIterationAborted" => self.on_iteration_halted(&told),
            "MapStateStarted" | "ParallelStateStarted" => self.on_fork_started(&told),
            "MapStateFailed" | "ParallelStateFailed" => self.on_fork_failed(&told),
            "MapRunStarted" | "MapRunRedriven" => self.on_map_run(&mut told),
            "EvaluationFailed" => self.on_evaluation_failed(&mut told),
            "ExecutionFailed" | "ExecutionAborted" | "ExecutionTimedOut" => self.on_end(&mut told),
            "ExecutionRedriven" => self.on_redriven(&told),
            "TaskSubmitted" => self.on_submitted(&mut told),
            kind if kind.ends_with("StateEntered") => self.on_entered(&mut told),
            kind if kind.ends_with("StateExited") => self.on_exited(&mut told),
            kind if kind.ends_with("StateAborted") => self.on_aborted(&told),
            kind if kind.ends_with("Scheduled") => self.on_scheduled(&mut told),
            kind if kind.ends_with("Failed") || kind.ends_with("TimedOut") => self.on_failure(told.visit(), &mut told),
            _ => told.visit(), // it changes no visit, and the next event may follow it
        };
        self.places.push(visit.map(|visit| Place { visit, started: None }));
    }

    /// Ends the replay. Not each halt has an event, so `active_states` are those of the execution after the last event, if they are known.
    pub fn finish(mut self, active_states: Option<&[String]>) -> Progress<'d> {
        if let Some(names) = active_states {
            let names: BTreeSet<_> = names.iter().map(String::as_str).collect();
            self.halt(None, |all, at| {
                all[at].purpose == Purpose::Work && all[at].kind != CODE_STATE && !names.contains(all[at].state)
            });
        }
        Progress::new(self.definition, self.containers, self.visits)
    }

    fn take_apart(&self, mut event: Value) -> Told {
        let previous = event["previousEventId"].as_u64().unwrap_or(0);
        let mut members = event.as_object_mut().into_iter().flatten();
        let details = members.find(|(name, _)| name.ends_with("EventDetails")).map(|(_, details)| details.take());
        Told {
            kind: event["type"].as_str().unwrap_or_default().into(),
            previous,
            after: previous.checked_sub(self.first_event).and_then(|at| *self.places.get(at as usize)?),
            at: event["timestamp"].as_f64().unwrap_or_default(),
            details: details.unwrap_or_default(),
        }
    }

    fn on_entered(&mut self, told: &mut Told) -> Option<usize> {
        let (state, purpose) = self.state_named(told.name())?;
        let input = told.take("input");
        if purpose != Purpose::Work {
            self.stop(told);
            return Some(self.add(told, state, purpose, input));
        }
        let container = self.containers.get(state).copied();
        let iteration = told.after.filter(|place| place.started.is_some());
        let left = told.visit().filter(|at| self.visits[*at].has_exited);
        let predecessor = left.filter(|at| self.leads_to(*at, state));
        let is_entered_again =
            !matches!(self.definition.states[state].type_name, "Task" | "Map" | "Parallel" | CODE_STATE);
        if is_entered_again
            && iteration.is_none()
            && predecessor.is_none()
            && let Some(resumed) = self.resume(|visit| visit.state == state, |visit| visit.input == input)
        {
            return Some(resumed);
        }
        // Some errors have no event, and show only in that a catcher was followed.
        let caught = left.filter(|at| predecessor.is_none() && self.catches_to(*at, state));
        if let Some(caught) = caught {
            self.visits[caught].mark = Mark::Failed;
        }
        let predecessor = predecessor.or(caught);
        let scope = match predecessor {
            Some(predecessor) => self.visits[predecessor].scope,
            None => container.and_then(|container| self.around(told, |visit| visit.state == container)).map(|fork| {
                Scope { fork, attempt: self.visits[fork].attempts, index: iteration.and_then(|place| place.started) }
            }),
        };
        let added = self.add(told, state, purpose, input);
        self.visits[added].scope = scope;
        self.visits[added].predecessor = predecessor;
        Some(added)
    }

    fn on_exited(&mut self, told: &mut Told) -> Option<usize> {
        let (state, _) = self.state_named(told.name())?;
        let is_it = |visit: &Visit| visit.state == state && !visit.has_exited;
        let at = self.lineage(told.visit()).find(|at| is_it(&self.visits[*at])).or_else(|| self.around(told, is_it));
        let at = at.or_else(|| self.revive_pivot(is_it))?;
        let visit = &mut self.visits[at];
        let is_caught = visit.is_failing || visit.mark == Mark::Failed;
        if !is_caught {
            (visit.error, visit.cause) = (None, None);
        }
        (visit.has_exited, visit.request) = (true, None);
        if self.detailed == Some(state) {
            visit.output = told.take("output");
        } else {
            visit.input = None;
        }
        // A resolution that learns of a failure has done its job.
        let has_failed = is_caught && visit.purpose == Purpose::Work;
        self.end(at, if has_failed { Mark::Failed } else { Mark::Succeeded }, Some(told.at));
        Some(at)
    }

    /// A pivot that has failed is left with the result that its resolution has found.
    fn revive_pivot(&mut self, is_it: impl Fn(&Visit) -> bool) -> Option<usize> {
        self.visits.last().filter(|last| last.purpose != Purpose::Work)?;
        let at = self.visits.iter().rposition(|visit| visit.purpose == Purpose::Work && is_it(visit))?;
        let visit = &mut self.visits[at];
        (visit.mark, visit.ended, visit.is_failing) = (Mark::Active, None, false);
        self.active.insert(at);
        self.culprit = None;
        Some(at)
    }

    fn on_scheduled(&mut self, told: &mut Told) -> Option<usize> {
        let request = told.take("input").or_else(|| told.take("parameters"));
        let own = told.visit().filter(|at| self.active.contains(at) && self.visits[*at].kind == "Task");
        let at = own.or_else(|| self.resume(|visit| visit.kind == "Task", |visit| visit.request == request))?;
        let visit = &mut self.visits[at];
        if self.detailed == Some(visit.state) && told.kind == "TaskScheduled" {
            (visit.parameters, visit.submitted) = (request.clone(), None);
        }
        (visit.request, visit.is_failing) = (request, false);
        visit.attempts += 1;
        Some(at)
    }

    fn on_submitted(&mut self, told: &mut Told) -> Option<usize> {
        let at = told.visit()?;
        if self.detailed == Some(self.visits[at].state) {
            self.visits[at].submitted = told.take("output");
        }
        Some(at)
    }

    fn on_failure(&mut self, at: Option<usize>, told: &mut Told) -> Option<usize> {
        let visit = &mut self.visits[at?];
        visit.is_failing = true;
        visit.error = told.take("error");
        visit.cause = told.take("cause");
        at
    }

    /// This event may follow the event before its state was entered, instead of one of that state.
    fn on_evaluation_failed(&mut self, told: &mut Told) -> Option<usize> {
        let state = told.take("state")?;
        let is_named = |visit: &Visit| visit.state == state;
        let mut active = self.active.iter().copied();
        let entered = active.find(|at| is_named(&self.visits[*at]) && self.visits[*at].entered_after == told.previous);
        let at = entered.or_else(|| self.around(told, is_named));
        self.resuming.retain(|resuming| Some(*resuming) != at);
        self.on_failure(at, told)
    }

    fn on_aborted(&mut self, told: &Told) -> Option<usize> {
        let own = told.visit().filter(|at| told.kind.starts_with(self.visits[*at].kind) && self.active.contains(at));
        if let Some(at) = own {
            let is_work = self.visits[at].purpose == Purpose::Work;
            self.end(at, if is_work { Mark::Aborted } else { Mark::Failed }, Some(told.at));
        }
        told.visit()
    }

    fn on_iteration_started(&mut self, told: &Told) -> Option<Place> {
        let index = told.details["index"].as_u64()?;
        let visit = self.around(told, |visit| visit.state == told.name() && visit.started_count == index)?;
        self.visits[visit].started_count += 1;
        Some(Place { visit, started: Some(index) })
    }

    fn on_iteration_halted(&mut self, told: &Told) -> Option<usize> {
        let fork = self.around(told, |visit| visit.state == told.name())?;
        if told.kind == "MapIterationFailed" {
            self.blame(told);
        }
        let index = told.details["index"].as_u64();
        self.halt(Some(told.at), |all, at| scopes(all, at).any(|scope| scope.fork == fork && scope.index == index));
        Some(fork)
    }

    /// A retry starts all branches again.
    fn on_fork_started(&mut self, told: &Told) -> Option<usize> {
        let fork = self.around(told, |visit| told.kind.starts_with(visit.kind))?;
        if told.visit() != Some(fork) {
            self.blame(told);
            self.halt_within(fork, told);
        }
        let visit = &mut self.visits[fork];
        (visit.is_failing, visit.started_count) = (false, 0);
        visit.attempts += 1;
        Some(fork)
    }

    fn on_fork_failed(&mut self, told: &Told) -> Option<usize> {
        let fork = self.around(told, |visit| told.kind.starts_with(visit.kind))?;
        self.blame(told);
        self.halt_within(fork, told);
        if let Some(child) = told.visit().map(|at| &self.visits[at]).filter(|child| child.error.is_some()) {
            (self.visits[fork].error, self.visits[fork].cause) = (child.error.clone(), child.cause.clone());
        }
        self.end(fork, Mark::Failed, Some(told.at));
        Some(fork)
    }

    fn on_map_run(&mut self, told: &mut Told) -> Option<usize> {
        let arn = told.take("mapRunArn");
        let at = self.around(told, |visit| visit.map_run_arn == arn).or(told.visit())?;
        (self.visits[at].map_run_arn, self.visits[at].is_failing) = (arn, false);
        Some(at)
    }

    fn on_end(&mut self, told: &mut Told) -> Option<usize> {
        self.stop(told);
        self.has_ended = true;
        if told.kind == "ExecutionFailed" {
            let error = told.take("error");
            let cause = told.take("cause");
            for at in self.lineage(self.culprit).collect::<Vec<_>>() {
                let visit = &mut self.visits[at];
                if visit.error.is_none() && !visit.has_exited {
                    (visit.error, visit.cause) = (error.clone(), cause.clone());
                }
            }
        }
        None
    }

    /// The redrive of a parked compensation revives nothing: it enters its task again. Past the pivot, the definition goes on.
    fn on_redriven(&mut self, told: &Told) -> Option<usize> {
        if told.details["direction"] == "FORWARD" {
            self.stop(told);
        } else if !core::mem::take(&mut self.has_ended) {
            return None;
        }
        (self.culprit, self.resuming) = (None, Vec::new());
        // A fork comes before the visits within it.
        for at in 0..self.visits.len() {
            let is_alive =
                |scope: Scope| self.active.contains(&scope.fork) && self.visits[scope.fork].attempts == scope.attempt;
            let visit = &self.visits[at];
            if visit.purpose == Purpose::Work && !visit.has_exited && visit.scope.is_none_or(is_alive) {
                let visit = &mut self.visits[at];
                (visit.mark, visit.ended, visit.is_failing) = (Mark::Active, None, false);
                self.active.insert(at);
                self.resuming.push(at);
            }
        }
        self.resuming.sort_by_cached_key(|at| indexes(&self.visits, *at));
        None
    }

    fn add(&mut self, told: &Told, state: &'d str, purpose: Purpose, input: Option<String>) -> usize {
        self.active.insert(self.visits.len());
        self.visits.push(Visit {
            state,
            purpose,
            event: self.first_event + self.places.len() as u64,
            mark: Mark::Active,
            entered: told.at,
            ended: None,
            attempts: 0,
            input,
            output: None,
            error: None,
            cause: None,
            parameters: None,
            submitted: None,
            map_run_arn: None,
            scope: None,
            predecessor: None,
            has_exited: false,
            kind: self.definition.states[state].type_name,
            entered_after: told.previous,
            request: None,
            is_failing: false,
            started_count: 0,
        });
        self.visits.len() - 1
    }

    /// Takes the first revived visit that `fits`, and prefers one that is also `alike`.
    fn resume(&mut self, fits: impl Fn(&Visit) -> bool, alike: impl Fn(&Visit) -> bool) -> Option<usize> {
        let mut fitting = (0..self.resuming.len()).filter(|place| fits(&self.visits[self.resuming[*place]]));
        let same = fitting.clone().find(|place| alike(&self.visits[self.resuming[*place]]));
        let place = same.or_else(|| fitting.next())?;
        Some(self.resuming.remove(place))
    }

    /// Ends the visit that this event follows as failed, unless it has ended.
    fn blame(&mut self, told: &Told) {
        if let Some(at) = told.visit().filter(|at| self.active.contains(at)) {
            self.culprit = Some(at);
            self.end(at, Mark::Failed, Some(told.at));
        }
    }

    /// Ends all visits, since the execution ends or compensates.
    fn stop(&mut self, told: &Told) {
        self.blame(told);
        for at in self.lineage(told.visit()).filter(|at| self.active.contains(at)).collect::<Vec<_>>() {
            self.end(at, Mark::Failed, Some(told.at));
        }
        self.halt(Some(told.at), |_, _| true);
    }

    fn halt_within(&mut self, fork: usize, told: &Told) {
        self.halt(Some(told.at), |all, at| scopes(all, at).any(|scope| scope.fork == fork));
    }

    fn halt(&mut self, time: Option<f64>, is_hit: impl Fn(&[Visit], usize) -> bool) {
        for at in self.active.iter().copied().filter(|at| is_hit(&self.visits, *at)).collect::<Vec<_>>() {
            let has_failed = self.visits[at].is_failing || self.visits[at].kind == "Fail";
            self.end(at, if has_failed { Mark::Failed } else { Mark::Aborted }, time);
        }
    }

    fn end(&mut self, at: usize, mark: Mark, time: Option<f64>) {
        (self.visits[at].mark, self.visits[at].ended) = (mark, time);
        self.active.remove(&at);
    }

    /// A visit, the visit around it, and so on.
    fn lineage(&self, at: Option<usize>) -> impl Iterator<Item = usize> {
        successors(at, |at| Some(self.visits[*at].scope?.fork))
    }

    /// The nearest active visit around an event that fits. After a redrive there may be none, and then any active one does.
    fn around(&self, told: &Told, fits: impl Fn(&Visit) -> bool) -> Option<usize> {
        let near = self.lineage(told.visit()).filter(|at| self.active.contains(at));
        near.chain(self.active.iter().copied()).find(|at| fits(&self.visits[*at]))
    }

    /// Whether `state` can follow this visit, given how the visit ended.
    fn leads_to(&self, at: usize, state: &str) -> bool {
        let from = &self.definition.states[self.visits[at].state];
        match self.visits[at].mark {
            _ if from.followers.iter().any(|follower| follower == state) => true,
            Mark::Failed => self.catches_to(at, state),
            _ => from.type_name == "Choice" || from.next.as_deref() == Some(state),
        }
    }

    fn catches_to(&self, at: usize, state: &str) -> bool {
        self.definition.states[self.visits[at].state].catchers.iter().any(|catcher| catcher.next == state)
    }

    /// The state that an event names. The events of a compensation have its purpose after the name.
    fn state_named(&self, name: &str) -> Option<(&'d str, Purpose)> {
        let states = &self.definition.states;
        if let Some((state, _)) = states.get_key_value(name) {
            return Some((state, Purpose::Work));
        }
        let (begin, suffix) = name.rsplit_once(" (")?;
        let purpose = match suffix {
            "resolution)" => Purpose::Resolution,
            "compensation)" => Purpose::Compensation,
            _ => Purpose::Skip,
        };
        let is_shortened = |state: &&String| state.chars().take(UNDONE_NAME_CHARS_MAX).eq(begin.chars());
        let state = states.get_key_value(begin).map(|(state, _)| state).or_else(|| states.keys().find(is_shortened))?;
        Some((state, purpose))
    }
}

impl Told {
    /// The visit of the event before.
    fn visit(&self) -> Option<usize> {
        self.after.map(|place| place.visit)
    }

    fn name(&self) -> &str {
        self.details["name"].as_str().unwrap_or_default()
    }

    fn take(&mut self, member: &str) -> Option<String> {
        let Value::String(text) = self.details.get_mut(member)?.take() else { return None };
        Some(text)
    }
}

fn containers(definition: &Definition) -> BTreeMap<&str, &str> {
    let mut containers = BTreeMap::new();
    for (container, state) in &definition.states {
        let mut open = Vec::from_iter(state.branches().iter().map(String::as_str));
        while let Some(name) = open.pop() {
            if containers.insert(name, container.as_str()).is_none() {
                open.extend(definition.states.get(name).map_or(vec![], |state| state.successors()));
            }
        }
    }
    containers
}
