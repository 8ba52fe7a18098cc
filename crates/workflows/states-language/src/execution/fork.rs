//! `Parallel` and `Map`: a branch starts children, and goes on with their results in the order of their starts.
//!
//! Children start one by one within the step's budget, and a `Map` holds children back while the execution is large.
//! So many items cost time, but not memory.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use core::mem;

use serde_json::Value;

use super::branch::{Branch, BranchId, Fork, Limits, Phase, Text, text, value};
use super::event::Details;
use super::fault::{Fault, Origin, QUERY_EVALUATION_ERROR};
use super::flow::{Frame, unexpected};
use super::parts::PART_BYTES_MIN;
use super::run::{Extra, Run};
use super::{EXECUTION_BYTES_MAX, PARTS_BYTES_MAX, Version};
use crate::definition::{Kind, Language, Map, Mode, State};
use crate::expression::Template;
use crate::json::{self, DATA_BYTES_MAX};

/// How many iterations of an inline `Map` without `MaxConcurrency` run at once, as in AWS.
const INLINE_CONCURRENCY: u64 = 40;
/// Beyond this many branches, a `Map` starts an iteration only when it has none.
const BRANCHES_MAX: usize = 1000;
/// The same, for the input that the iterations of one `Map` hold together.
const INPUT_BYTES_MAX: usize = 256 << 10;
/// The same, for the inputs of all branches, where the iterations' inputs are parts. It leaves room for arguments and variables.
const ALL_INPUT_BYTES_MAX: usize = PARTS_BYTES_MAX / 4;
/// The results that a `Map` keeps for a `ResultWriter` without a spool. The step that joins parses all of them.
const UNWRITTEN_BYTES_MAX: usize = EXECUTION_BYTES_MAX;
/// The longest history in AWS. Up to it, an iteration that has ended counts as at most so many bytes of an endless loop, so that no
/// `Map` that AWS allows is taken for one.
const AWS_EVENTS_MAX: u64 = 25_000;
const ITERATION_IDLE_BYTES_MAX: u64 = 16 << 10;
const WRITE_RESULTS: &str =
    "Let a ResultWriter put the results of the children into S3, or let the children return less.";

/// The items of a `Map` state without an `ItemReader`.
pub(crate) fn items(frame: &mut Frame, map: &Map, data: &Value) -> Result<Vec<Value>, Fault> {
    let items = match &map.items {
        Some(template) => frame.evaluate(template, data)?,
        None => data.clone(),
    };
    Err(match (items, &map.items) {
        (Value::Array(items), _) => return Ok(items),
        (other, Some(template)) if frame.is_jsonata() => unexpected(template, "Items", "array", &other),
        (other, None) if frame.is_jsonata() => {
            let cause = format!("Map state input must be an array but was: {}", json::text(&other));
            Fault { origin: Origin::Expression(None), ..Fault::new(QUERY_EVALUATION_ERROR, cause) }
        }
        (other, template) => {
            let path = template.as_ref().and_then(|template| template.source()).unwrap_or("$");
            Fault::runtime(format!(
                "Reference path \"{path}\" must point to array, but points to {}.",
                json::text(&other)
            ))
        }
    })
}

impl Limits {
    pub fn evaluate_concurrency(&mut self, frame: &mut Frame, map: &Map, data: &Value) -> Result<(), Fault> {
        self.concurrency_max = frame.count(&map.concurrency_max, "MaxConcurrency", data)?.unwrap_or(0);
        Ok(())
    }

    pub fn evaluate_tolerance(&mut self, frame: &mut Frame, map: &Map, data: &Value) -> Result<(), Fault> {
        self.tolerated_count = frame.count(&map.tolerated_failure_count, "ToleratedFailureCount", data)?;
        self.tolerated_percentage =
            frame.percentage(&map.tolerated_failure_percentage, "ToleratedFailurePercentage", data)?;
        Ok(())
    }

    /// Without a threshold no failure is tolerated. With two, neither may be exceeded.
    pub fn tolerates(&self, failed: u64, total: u64) -> bool {
        failed == 0
            || self.has_threshold()
                && self.tolerated_count.is_none_or(|count| failed <= count)
                && self.tolerated_percentage.is_none_or(|percentage| failed as f64 * 100.0 <= percentage * total as f64)
    }

    fn has_threshold(&self) -> bool {
        self.tolerated_count.is_some() || self.tolerated_percentage.is_some()
    }
}

impl Run<'_, '_> {
    pub fn start_parallel(&mut self, id: BranchId, branches: usize) -> Result<(), Fault> {
        let arguments = self.frame(id, Extra::Nothing, |frame| frame.arguments(&*frame.data()?))?;
        let after = self.emit(id, "ParallelStateStarted", Details::NONE);
        let fork = Fork { arguments: Some(text(&arguments)), total: branches as u64, after, ..Fork::default() };
        self.execution.branch_mut(id).fork = Some(Box::new(fork));
        self.schedule(id, Phase::Forking);
        Ok(())
    }

    pub fn start_map(&mut self, id: BranchId, map: &Map) -> Result<(), Fault> {
        let mut fork = Fork { is_unread: map.item_reader.is_some(), ..Fork::default() };
        let input = value(&self.execution.branch(id).input);
        let items = self.frame_on(id, &input, Extra::Nothing, |frame| {
            let data = frame.data()?;
            fork.limits.evaluate_concurrency(frame, map, &data)?;
            if fork.is_unread { Ok(Vec::new()) } else { items(frame, map, &data) }
        })?;
        (fork.total, fork.items) = (items.len() as u64, items.iter().map(text).collect());
        self.spend(fork.items.iter().map(|item| item.len() + 4).sum());
        fork.after = self.emit(id, "MapStateStarted", Details::new().number("length", fork.total));
        fork.batcher = self.frame_on(id, &input, Extra::Nothing, |frame| {
            let data = frame.data()?;
            fork.limits.evaluate_tolerance(frame, map, &data)?;
            super::items::batcher(frame, map, &data)
        })?;
        self.execution.branch_mut(id).fork = Some(Box::new(fork));
        if map.mode != Mode::Inline {
            self.start_map_run(id, map);
        }
        self.read_or_fork(id)
    }

    /// Continues a fork after a redrive. Its results stay, and its halted children go on where they were.
    pub fn resume_fork(&mut self, id: BranchId) -> Result<(), Fault> {
        self.redrive_map_run(id);
        let branch = self.execution.branch_mut(id);
        let after = branch.previous;
        let fork = branch.fork_mut();
        (fork.resuming, fork.failed_items, fork.after) = (mem::take(&mut fork.halted), 0, after);
        self.read_or_fork(id)
    }

    /// Starts as many children as may run, or ends the fork if all have ended.
    pub fn fork_next(&mut self, id: BranchId) -> Result<(), Fault> {
        let state = self.state(id);
        let mut input = None;
        let mut is_first = true;
        while self.may_start_child(id, state) {
            if self.is_spent() && !is_first {
                return Ok(()); // the branch is still forking, so the next step goes on
            }
            is_first = false;
            let fork = self.execution.branch_mut(id).fork_mut();
            if let Some(child) = fork.resuming.pop_first() {
                fork.running.insert(child);
                let after = fork.after;
                match fork.map_run {
                    Some(_) => self.delegate_again(id, child),
                    None => self.resume(child, after),
                }
                continue;
            }
            match &state.kind {
                Kind::Parallel(branches) => {
                    let (first, arguments) = (&branches[fork.started()], fork.arguments.clone().unwrap_or_default());
                    if fork.started() + 1 == branches.len() {
                        fork.arguments = None;
                    }
                    self.start_child(id, first, arguments, 1);
                }
                Kind::Map(map) => {
                    if let Some((arguments, items)) = self.next_input(id, map, &mut input)? {
                        self.spend(self.execution.branch(id).batch_input_bytes());
                        self.start_child(id, &map.start_at, arguments, items);
                    }
                }
                _ => unreachable!("only Parallel and Map states fork"),
            }
        }
        let has_more = self.feed(id);
        let branch = self.execution.branch_mut(id);
        branch.phase = Phase::Joining;
        if branch.fork_mut().running.is_empty() && !has_more { self.join(id) } else { Ok(()) }
    }

    fn may_start_child(&self, id: BranchId, state: &State) -> bool {
        let Some(fork) = &self.execution.branch(id).fork else { return false };
        let Kind::Map(map) = &state.kind else {
            return !fork.resuming.is_empty() || (fork.started() as u64) < fork.total;
        };
        let is_filling = fork.batcher.as_ref().is_some_and(|batcher| !batcher.items.is_empty());
        if fork.resuming.is_empty() && fork.items_left() == 0 && !is_filling || fork.is_starved() {
            return false;
        }
        let Some(latest) = fork.running.last() else { return true };
        let (concurrency_max, branches) = match (fork.limits.concurrency_max, map.mode) {
            (0, Mode::Inline) => (INLINE_CONCURRENCY, self.execution.branches.len()),
            (0, _) => (u64::MAX, self.execution.branches.len() - fork.halted.len() - fork.resuming.len()),
            (limit, _) => (limit, self.execution.branches.len() - fork.halted.len() - fork.resuming.len()),
        };
        (fork.running.len() as u64) < concurrency_max
            && branches <= BRANCHES_MAX
            && self.has_room_for_input(fork.running.len(), self.execution.branch(*latest).input.len())
    }

    /// Whether a `Map` with so many iterations, whose inputs are about so long, may start another.
    fn has_room_for_input(&self, running: usize, input_bytes: usize) -> bool {
        let are_parts = self.step.version >= Version::THIRD && input_bytes >= PART_BYTES_MIN;
        let inputs = self.execution.branches.values().map(|branch| branch.input.len());
        running * input_bytes < INPUT_BYTES_MAX || are_parts && inputs.sum::<usize>() < ALL_INPUT_BYTES_MAX
    }

    /// Takes the next item. Returns the input of a child and the number of its items, unless a batch has room for more.
    fn next_input(&mut self, id: BranchId, map: &Map, input: &mut Option<Value>) -> Result<Option<(Text, u64)>, Fault> {
        let fork = self.execution.branch_mut(id).fork_mut();
        let index = fork.total - fork.unread() - fork.items_left() as u64;
        let Some(mut item) = fork.next_item() else {
            return Ok(fork.batcher.as_mut().map(|batcher| batcher.take()));
        };
        if let Some(selector) = &map.item_selector {
            item = self.select_item(id, selector, Extra::Item(index, &value(&item)), input)?;
        }
        self.spend(item.len() + 16);
        let branch = self.execution.branch_mut(id);

        let fork = branch.fork_mut();
        let next = match &mut fork.batcher {
            Some(batcher) if batcher.has_room(&item) => {
                batcher.push(item);
                None
            }
            Some(batcher) if !batcher.items.is_empty() => return Ok(Some(batcher.take())),
            None if item.len() <= DATA_BYTES_MAX => Some((item, 1)),
            None => return Err(Fault::too_large(&branch.state)),
            Some(batcher) => {
                let hint = format!(
                    "Item {index} has {} bytes, and does not fit into a batch of {} bytes with its BatchInput. Raise \
                     MaxInputBytesPerBatch, up to {DATA_BYTES_MAX}, or select less of the item.",
                    item.len(),
                    batcher.bytes_max
                );
                return Err(Fault::too_large(&branch.state).with_hint(&hint));
            }
        };
        fork.pop_item();
        Ok(next)
    }

    /// Evaluates an `ItemSelector`. `parsed` keeps what it sees for the further items of this turn.
    fn select_item(
        &mut self,
        id: BranchId,
        selector: &Template,
        item: Extra,
        parsed: &mut Option<Value>,
    ) -> Result<Text, Fault> {
        let readable = self.selector_input(id, selector)?;
        let stored = readable.as_ref().unwrap_or(&self.execution.branch(id).input).clone();
        self.spend(if parsed.is_none() { stored.len() / 8 } else { stored.len() / 64 });
        let input = parsed.get_or_insert_with(|| value(&stored));
        let select = |frame: &mut Frame, data: &Value| {
            let selected = frame.evaluate(selector, data)?;
            frame.bounded(selected).map(|selected| text(&selected))
        };
        let select_in_whole = |frame: &mut Frame| select(frame, &*frame.data()?);
        if readable.is_none() {
            return self.frame_on(id, input, item, select_in_whole);
        }
        let selected = self.frame_on(id, input, item, |frame| select(frame, input));
        // The cause of a failure quotes the whole input.
        selected.or_else(|_| self.frame(id, item, select_in_whole))
    }

    /// What an `ItemSelector` can read of the data after `InputPath`, if the input is long. It is computed for the first item.
    fn selector_input(&mut self, id: BranchId, selector: &Template) -> Result<Option<Text>, Fault> {
        let branch = self.execution.branch_mut(id);
        let is_worthwhile = self.step.version >= Version::THIRD && branch.input.len() >= PART_BYTES_MIN;
        if is_worthwhile && branch.fork_mut().selector_input.is_none() {
            let readable = self.frame(id, Extra::Nothing, |frame| frame.data().map(|data| selector.readable(&data)))?;
            self.execution.branch_mut(id).fork_mut().selector_input = Some(text(&readable));
        }
        Ok(self.execution.branch_mut(id).fork_mut().selector_input.clone())
    }

    fn start_child(&mut self, id: BranchId, first: &str, input: Text, items: u64) {
        let child = self.execution.next_id();
        let fork = self.execution.branch_mut(id).fork_mut();
        let (index, previous, is_distributed) = (fork.started(), fork.after, fork.map_run.is_some());
        let index = fork.count_streamed_child().unwrap_or(index);
        if fork.keeps_results() {
            fork.add_child();
        }
        fork.running.insert(child);
        let branch = Branch { parent: Some(id), index, more_items: items - 1, previous, ..Branch::default() };
        if is_distributed {
            self.execution.branches.insert(child, Branch { state: first.into(), input, ..branch });
            return self.delegate(id, child);
        }
        self.execution.branches.insert(child, branch);
        if let Some(started) = self.tell_iteration(id, child, "MapIterationStarted") {
            self.execution.branch_mut(child).previous = started;
        }
        self.enter(child, first.into(), input);
    }

    /// Writes an event about a child, if it is an iteration of an inline `Map`.
    pub fn tell_iteration(&mut self, id: BranchId, child: BranchId, kind: &'static str) -> Option<u64> {
        if !matches!(&self.state(id).kind, Kind::Map(map) if map.mode == Mode::Inline) {
            return None;
        }
        let details = Details::new().text("name", self.execution.branch(id).state.as_str());
        let index = self.execution.branch(child).index as u64;
        Some(self.emit_aside(child, kind, details.number("index", index)))
    }

    pub fn on_child_succeeded(&mut self, id: BranchId, child: BranchId, output: Text) {
        let told = self.tell_iteration(id, child, "MapIterationSucceeded");
        self.collect(id, child, output);
        self.execution.branches.remove(&child);
        let branch = self.execution.branch_mut(id);
        branch.previous = told.unwrap_or(branch.previous);
        self.continue_fork(id);
    }

    pub fn on_child_failed(&mut self, id: BranchId, child: BranchId, fault: Fault) {
        self.tell_iteration(id, child, "MapIterationFailed");
        let items = self.execution.branch(child).more_items + 1;
        let fork = self.execution.branch_mut(id).fork_mut();
        fork.halted.insert(child);
        fork.failed_items += items;
        let is_tolerated = fork.limits.tolerates(fork.failed_items, fork.total);
        let counts_failures = fork.map_run.is_some() || fork.limits.has_threshold();
        let output = if is_tolerated { text(&fault.output()) } else { "null".into() };
        self.collect(id, child, output);
        match is_tolerated {
            true => self.continue_fork(id),
            false => self.fail(id, if counts_failures { Fault::too_many_failures() } else { fault }),
        }
    }

    /// Stores the result of a child, and lets its parent's history follow the child's.
    pub fn collect(&mut self, id: BranchId, child: BranchId, output: Text) {
        let is_needed = needs_results(self.state(id));
        let is_like_aws = matches!(self.state(id).kind, Kind::Map(_)) && self.execution.events <= AWS_EVENTS_MAX;
        let child_branch = self.execution.branch_mut(child);
        let (index, previous, idle_bytes) =
            (child_branch.index, child_branch.previous, mem::take(&mut child_branch.idle_bytes));
        let branch = self.execution.branch_mut(id);
        branch.idle_bytes += if is_like_aws { idle_bytes.min(ITERATION_IDLE_BYTES_MAX) } else { idle_bytes };
        if branch.fork_mut().map_run.is_none() {
            (branch.previous, branch.fork_mut().after) = (previous, previous);
        }
        let fork = branch.fork_mut();
        fork.running.remove(&child);
        if is_needed && fork.keeps_results() {
            fork.set_result(index, output);
        }
    }

    pub fn continue_fork(&mut self, id: BranchId) {
        let has_writer = matches!(&self.state(id).kind, Kind::Map(map) if map.result_writer.is_some());
        let branch = self.execution.branch_mut(id);
        let bytes_max = if has_writer { UNWRITTEN_BYTES_MAX } else { DATA_BYTES_MAX };
        if branch.fork_mut().results_exceed(bytes_max) {
            let fault = Fault::too_large(&branch.state);
            let is_distributed = branch.fork_mut().map_run.is_some();
            return self.fail(id, if is_distributed { fault.with_hint(WRITE_RESULTS) } else { fault });
        }
        branch.phase = Phase::Forking;
        self.queue.push_front(id);
    }

    fn join(&mut self, id: BranchId) -> Result<(), Fault> {
        let results = self.execution.branch_mut(id).fork_mut().all_results();
        let results = results.into_iter().map(|result| result.map(value).unwrap_or_default()).collect();
        match &self.state(id).kind {
            Kind::Map(map) if map.result_writer.is_some() => self.write_results(id, map, results)?,
            _ => self.finish_fork(id, Value::Array(results)),
        }
        Ok(())
    }

    pub fn finish_fork(&mut self, id: BranchId, result: Value) {
        if self.close_map_run(id, super::Status::Succeeded, None) {
            self.emit(id, "MapRunSucceeded", Details::NONE);
        }
        self.remove_fork(id);
        let is_map = matches!(self.state(id).kind, Kind::Map(_));
        self.emit_aside(id, if is_map { "MapStateSucceeded" } else { "ParallelStateSucceeded" }, Details::NONE);
        self.finish(id, result);
    }
}

/// Whether anything looks at the results. If not, they may be of any size.
pub(super) fn needs_results(state: &State) -> bool {
    state.language == Language::Jsonata
        || state.result_path.is_some()
        || state.result_selector.is_some()
        || state.assign.is_some()
        || matches!(&state.kind, Kind::Map(map) if map.result_writer.is_some())
}
