//! The spans of an execution that is traced: one for itself, one for each visit to a state, and one for each attempt.
//!
//! An open span is stored with what it covers, so any node can end it. A span has names, times and the name of an error, and never
//! an input, an output or a cause.
//!
//! Source: W3C Trace Context, for the form of `traceparent`: `00-TRACE-PARENT-FLAGS`.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use super::branch::{Attempt, Branch, BranchId, Phase};
use super::run::Run;
use super::{Execution, TaskId};
use crate::definition::Resource;
use crate::time::Millis;

/// Where a `traceparent` has its parts.
const TRACE_DIGITS: Range<usize> = 3..35;
const PARENT_DIGITS: Range<usize> = 36..52;
/// The error of a span whose work was given up.
const ABORTED: &str = "ABORTED";
/// How much of an error's name a span has.
const ERROR_CHARS_MAX: usize = 256;

/// A span that has not ended: its id, and when it began. A stored format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct OpenSpan(u64, Millis);

/// What a span covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Covered {
    /// The execution, from its start or from a redrive.
    Execution,
    /// A visit to a state, or the undo of one.
    State,
    /// An attempt of a task.
    Attempt,
}

/// A span that has ended. A stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Span {
    /// What it covers.
    pub covered: Covered,
    /// Its id.
    pub id: u64,
    /// The id of its parent, or 0.
    pub parent: u64,
    /// The name of the state machine, of the state, or of what the task calls.
    pub name: String,
    /// When it began.
    pub began: Millis,
    /// When it ended.
    pub ended: Millis,
    /// How many retries of the state came before its end.
    pub retries: u64,
    /// The name of the error with which it ended.
    pub error: Option<String>,
}

impl Execution {
    /// The id of the trace that the execution belongs to.
    pub fn trace_id(&self) -> Option<&str> {
        self.start.trace_parent.as_ref()?.get(TRACE_DIGITS)
    }

    /// The `traceparent` for the receiver of a task or a call.
    pub fn trace_parent_of(&self, task: TaskId) -> Option<String> {
        let inherited = self.start.trace_parent.as_ref()?;
        let Some(OpenSpan(outermost, _)) = self.span else { return Some(inherited.clone()) };
        let has_task =
            |branch: &Branch| branch.call() == Some(task) || branch.attempt().is_some_and(|it| it.task == task);
        let branch = self.branches.iter().find(|(_, branch)| has_task(branch));
        let attempt = branch.and_then(|(_, branch)| branch.attempt()?.span).map(|span| span.0);
        let parent = attempt.or_else(|| self.span_around(Some(*branch?.0))).unwrap_or(outermost);
        Some(format!("00-{}-{parent:016x}-01", self.trace_id()?))
    }

    /// Takes the spans that have ended since the execution was loaded.
    pub fn take_spans(&mut self) -> Vec<Span> {
        mem::take(&mut self.ended_spans)
    }

    /// The innermost open span of this branch, of those around it, or of the execution.
    fn span_around(&self, id: Option<BranchId>) -> Option<u64> {
        let of_state = id.and_then(|id| self.lineage(id).find_map(|branch| branch.span));
        of_state.or(self.span).map(|span| span.0)
    }
}

impl Run<'_, '_> {
    /// A new span, if the trace is sampled.
    pub fn new_span(&mut self) -> Option<OpenSpan> {
        let is_sampled = self.execution.start.trace_parent.as_ref()?.ends_with("-01");
        is_sampled.then(|| OpenSpan(self.step.host.random().max(1), self.step.now))
    }

    pub fn end_execution_span(&mut self, error: Option<&str>) {
        let Some(span) = self.execution.span.take() else { return };
        let inherited = self.execution.start.trace_parent.as_ref().and_then(|text| text.get(PARENT_DIGITS));
        let parent = inherited.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let name = self.execution.start.machine_name.clone();
        self.end_span(span, Covered::Execution, parent, name, 0, error);
    }

    pub fn end_state_span(&mut self, id: BranchId, error: Option<&str>) {
        let Some(span) = self.execution.branch_mut(id).span.take() else { return };
        let branch = self.execution.branch(id);
        let parent = self.execution.span_around(branch.parent);
        self.end_span(span, Covered::State, parent, branch.state.clone(), branch.retries.iter().sum(), error);
    }

    /// Ends the spans of a branch that gives up this phase.
    pub fn abort_spans(&mut self, id: BranchId, phase: &Phase) {
        if let Phase::Attempting(attempt) = phase {
            self.end_attempt_span(id, attempt, Some(ABORTED));
        }
        self.end_state_span(id, Some(ABORTED));
    }

    pub fn end_attempt_span(&mut self, id: BranchId, attempt: &Attempt, error: Option<&str>) {
        let Some(span) = attempt.span else { return };
        let name = match &attempt.resource {
            Resource::Activity(arn) | Resource::Lambda(arn) => arn.splitn(6, ':').last().unwrap_or(arn).into(),
            Resource::Service { service, operation, pattern } => format!("{service}:{operation}{}", pattern.suffix()),
        };
        let retries = self.execution.branch(id).retries.iter().sum();
        self.end_span(span, Covered::Attempt, self.execution.span_around(Some(id)), name, retries, error);
    }

    fn end_span(
        &mut self,
        OpenSpan(id, began): OpenSpan,
        covered: Covered,
        parent: Option<u64>,
        name: String,
        retries: u64,
        error: Option<&str>,
    ) {
        let error = error.map(|error| error.chars().take(ERROR_CHARS_MAX).collect());
        let (parent, ended) = (parent.unwrap_or(0), self.step.now);
        self.execution.ended_spans.push(Span { covered, id, parent, name, began, ended, retries, error });
    }
}
