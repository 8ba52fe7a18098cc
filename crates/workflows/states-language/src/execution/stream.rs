//! A map run whose record does not grow with its items. From [`Version::THIRD`] on, every distributed `Map` is one.
//!
//! | what | is kept | until |
//! |------|---------|-------|
//! | items to come | in S3, behind a cursor | the *window*, which is the items of the fork, is empty |
//! | children that failed | in the *spool*, which the engine stores beside the record | a redrive takes them back |
//! | results for a `ResultWriter` | in the spool | the fork is removed |
//!
//! 1. The first read goes through all of the dataset. So a flaw in it fails the state before any child starts, and the total is known.
//! 2. One step takes a window and the cursor behind it. A child's name is its number. So each item gets one child, whoever repeats a call.
//! 3. The engine commits the changes of the spool with the step that makes them. So a child is in the record or in the spool, never both.
//! 4. A failure carries the number of its redrive, so that no redrive takes back what has failed in it.
//!
//! Rejected: reading the results from the children at the end, because children expire before a long run ends.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::branch::{Branch, BranchId, Errand, Fork, Phase, Transfer, is_default, text, value};
use super::fault::Fault;
use super::items::{self, Transformation};
use super::map_run::{MapRun, child_name};
use super::run::{Extra, Run};
use super::{Call, CallFailure, Execution, TaskId, Version};
use crate::dataset::NOT_ITERABLE;
use crate::definition::{ItemReader, Kind, Map, Resource};
use crate::{json, time};

const NO_ARRAY: &str = "the JSON has no array at ItemsPointer, or at its top without one: set ItemsPointer in ReaderConfig to the \
                        array of the items, as in /data/items";

/// The place of an `ItemReader` in its dataset. The names are a stored format.
///
/// Without a cursor, a read returns `{"Total", "Warnings", "Cursor"}`. With one, it returns the next window as `{"Items", "Source",
/// "Cursor"}`, where each item is JSON in a string. At the end `Cursor` is null.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Reading {
    /// `s3:getObject` or `s3:listObjectsV2`.
    pub resource: Resource,
    /// The evaluated arguments as JSON.
    pub arguments: String,
    /// `ReaderConfig` as JSON, with the evaluated `MaxItems`.
    pub config: String,
    /// What the last read has returned.
    pub cursor: Option<String>,
}

/// What a `ResultWriter` writes, besides the spool. The call returns the `Bucket` and the `Key` of the manifest.
#[derive(Clone, PartialEq, Debug)]
pub struct Export {
    /// `s3:putObject`.
    pub resource: Resource,
    /// The evaluated arguments.
    pub arguments: Value,
    /// `WriterConfig`.
    pub config: Value,
    /// The map run.
    pub map_run_arn: String,
    /// How often the map run was redriven.
    pub redrives: u64,
    /// Its number in the spool.
    pub run: u64,
    /// How many entries each [`Shelf`] has. A call that finds another number is out of date, and must not write what it has found.
    pub counts: [u64; 2],
    /// The descriptions of the children that it has given up.
    pub aborted: Vec<String>,
    /// The items that it has read, and that no child has got.
    pub pending: Vec<String>,
    /// The items that it has not read.
    pub unread: Option<Reading>,
    /// The map run has failed or was stopped, so the call returns null in place of an error.
    pub is_optional: bool,
}

/// The parts of a spool. The numbers are a stored format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Shelf {
    /// Results.
    Succeeded = 0,
    /// Children that ended otherwise.
    Failed = 1,
    /// The decisions of a workflow that is code. Such an execution has no map runs, and numbers the runs of its function instead.
    Journal = 2,
    /// Pages of the steps that such a workflow may have to undo.
    Undos = 3,
}

/// A change of the spool, which the engine must commit with its step.
#[derive(Clone, PartialEq, Debug)]
pub enum Spooled {
    /// Stores an entry, or removes it. The last line of an entry is what a `ResultWriter` writes.
    Entry {
        /// The map run's number in its execution.
        run: u64,
        /// Where.
        shelf: Shelf,
        /// The child's number.
        index: u64,
        /// The entry.
        entry: Option<String>,
    },
    /// Removes all entries of the map run with this number.
    Clear(u64),
}

/// The names are a stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stream {
    /// Its number in the spool.
    run: u64,
    /// How many children it has started.
    started: usize,
    /// Whether the results of the fork have a place for each child.
    keeps_results: bool,
    /// `WriterConfig` as JSON, if the results go to S3.
    #[serde(skip_serializing_if = "is_default")]
    writer: Option<String>,
    /// Until the dataset has ended.
    #[serde(skip_serializing_if = "is_default")]
    reading: Option<Reading>,
    /// How many items of the total lie behind the cursor.
    #[serde(skip_serializing_if = "is_default")]
    unread: u64,
    /// Where the window comes from.
    #[serde(skip_serializing_if = "is_default")]
    source: Option<String>,
    /// The call for the next failures, or else for the next window.
    #[serde(skip_serializing_if = "is_default")]
    call: Option<TaskId>,
    /// How many results and how many failures the spool has.
    #[serde(skip_serializing_if = "is_default")]
    successes: u64,
    #[serde(skip_serializing_if = "is_default")]
    failures: u64,
    /// From which child on a redrive has yet to take failures back.
    #[serde(skip_serializing_if = "is_default")]
    redrive_from: Option<u64>,
    /// The error and the cause with which the state fails when its results are written.
    #[serde(skip_serializing_if = "is_default")]
    failure: Option<(Option<String>, Option<String>)>,
    /// The writer has returned since the last redrive.
    #[serde(skip_serializing_if = "is_default")]
    has_exported: bool,
}

impl Fork {
    pub fn keeps_results(&self) -> bool {
        self.stream.as_ref().is_none_or(|stream| stream.keeps_results)
    }

    /// How many items have yet to reach the window.
    pub fn unread(&self) -> u64 {
        self.stream.as_ref().map_or(0, |stream| stream.unread)
    }

    /// Whether no new child may start before a call has returned: failures come first, and a batch waits for the next window.
    pub fn is_starved(&self) -> bool {
        let waits =
            |stream: &Stream| stream.redrive_from.is_some() || stream.reading.is_some() && self.items_left() == 0;
        self.resuming.is_empty() && self.stream.as_deref().is_some_and(waits)
    }

    /// Counts a child of a stream, and returns its index.
    pub fn count_streamed_child(&mut self) -> Option<usize> {
        let stream = self.stream.as_mut()?;
        stream.started += 1;
        Some(stream.started - 1)
    }

    pub fn stream_call(&self) -> Option<TaskId> {
        self.stream.as_ref()?.call
    }

    /// `Map.Item.Source`, if the items are not the state's data.
    pub fn source(&self) -> Option<&str> {
        self.stream.as_ref()?.source.as_deref()
    }

    pub fn exports(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.writer.is_some())
    }
}

impl Execution {
    /// Takes the changes of the spool that steps have made since the execution was loaded.
    pub fn take_spooled(&mut self) -> Vec<Spooled> {
        mem::take(&mut self.spooled)
    }

    /// Removes all entries of a run, also those that are not committed yet: a write may not delete what it puts.
    pub(super) fn clear_spool(&mut self, cleared: u64) {
        self.spooled.retain(|change| !matches!(change, Spooled::Entry { run, .. } if *run == cleared));
        self.spooled.push(Spooled::Clear(cleared));
    }

    /// The call that a branch waits for, if it is that of a stream.
    pub(super) fn stream_call(&self, branch: &Branch) -> Option<Call> {
        let stream = branch.fork.as_ref()?.stream.as_ref()?;
        match (&branch.phase, stream.redrive_from) {
            (Phase::Forking | Phase::Joining, Some(from)) => Some(Call::ReadFailures { run: stream.run, from }),
            (Phase::Forking | Phase::Joining | Phase::Reading(_), _) => stream.reading.clone().map(Call::Read),
            (Phase::Writing(transfer), _) => self.export_call(branch, transfer),
            _ => None, // it waits for its lock
        }
    }

    pub(super) fn export_call(&self, branch: &Branch, transfer: &Transfer) -> Option<Call> {
        let fork = branch.fork.as_ref()?;
        let stream = fork.stream.as_ref()?;
        let arn = fork.map_run.as_ref()?;
        let describe = |child: &BranchId| {
            let child = self.branch(*child);
            let start = self.start.of_child(arn, child_name(arn, child.index));
            json::text(&json!({
                "ExecutionArn": start.arn, "Input": *child.input, "InputDetails": {"Included": true}, "Name": start.name,
                "StateMachineArn": start.machine_arn, "Status": "ABORTED",
            }))
        };
        let batch = fork.batcher.iter().flat_map(|batcher| &batcher.items).map(|item| &**item);
        Some(Call::Export(Box::new(Export {
            resource: transfer.resource.clone(),
            arguments: value(&transfer.arguments),
            config: value(stream.writer.as_ref()?),
            map_run_arn: arn.clone(),
            redrives: self.map_runs.iter().find(|map_run| map_run.arn == *arn)?.redrives,
            run: stream.run,
            counts: [stream.successes, stream.failures],
            aborted: fork.halted.iter().map(describe).collect(),
            pending: batch.chain(fork.all_items()).map(String::from).collect(),
            unread: stream.reading.clone(),
            is_optional: stream.failure.is_some() || !matches!(branch.phase, Phase::Writing(_)),
        })))
    }

    fn stream_mut(&mut self, id: BranchId) -> Option<&mut Stream> {
        self.branch_mut(id).fork.as_mut()?.stream.as_deref_mut()
    }

    fn cancel_export(&mut self, id: BranchId) {
        self.chores.retain(|_, chore| !matches!(chore.errand, Errand::Export { branch, .. } if branch == id));
    }
}

impl Run<'_, '_> {
    pub fn start_stream(&mut self, id: BranchId, map: &Map) {
        if self.step.version < Version::THIRD {
            return;
        }
        let writer = map.result_writer.as_ref().filter(|writer| writer.resource.as_ref().is_some_and(is_s3));
        let stream = Stream {
            run: self.execution.next_id(),
            keeps_results: writer.is_none() && super::fork::needs_results(self.state(id)),
            writer: writer.map(|writer| json::text(&writer.config)),
            ..Stream::default()
        };
        self.execution.branch_mut(id).fork_mut().stream = Some(Box::new(stream));
    }

    /// Gives a stream to a map run on S3 that has begun in an earlier version, and has no items yet. Returns whether it did.
    pub fn becomes_stream(&mut self, id: BranchId, map: &Map) -> bool {
        let is_on_s3 = map.item_reader.as_ref().is_some_and(|reader| is_s3(&reader.resource));
        let fork = self.execution.branch_mut(id).fork_mut();
        if !is_on_s3 || fork.map_run.is_none() || fork.stream.is_some() {
            return false;
        }
        self.start_stream(id, map);
        self.execution.stream_mut(id).is_some()
    }

    /// Lets the coming call of the reader be step 1, if the branch has a stream and the dataset is in S3.
    pub fn open_dataset(&mut self, id: BranchId, reader: &ItemReader, arguments: &Value) -> Result<(), Fault> {
        if !is_s3(&reader.resource) || self.execution.stream_mut(id).is_none() {
            return Ok(());
        }
        items::check_supported(reader)?;
        let mut config = reader.config.clone();
        config["MaxItems"] = self.frame(id, Extra::Nothing, |frame| items::items_max(frame, reader))?.into();
        let (resource, arguments, config) = (reader.resource.clone(), json::text(arguments), json::text(&config));
        if let Some(stream) = self.execution.stream_mut(id) {
            stream.reading = Some(Reading { resource, arguments, config, cursor: None });
        }
        Ok(())
    }

    pub fn reads_dataset(&mut self, id: BranchId) -> bool {
        self.execution.stream_mut(id).is_some_and(|stream| stream.reading.is_some())
    }

    /// Asks for failures or items if the fork has run out of them. Returns whether any are to come.
    pub fn feed(&mut self, id: BranchId) -> bool {
        let fork = self.execution.branch_mut(id).fork_mut();
        if fork.is_starved() && fork.stream_call().is_none() {
            let call = self.execution.next_id();
            if let Some(stream) = self.execution.stream_mut(id) {
                stream.call = Some(call);
            }
        }
        self.execution.stream_mut(id).is_some_and(|stream| stream.reading.is_some() || stream.redrive_from.is_some())
    }

    /// Takes the answer of the first read, a window, or failures.
    pub fn on_fed(&mut self, id: BranchId, outcome: Result<Value, CallFailure>) {
        let Some(stream) = self.execution.stream_mut(id) else { return };
        stream.call = None;
        match (outcome, stream.redrive_from) {
            (Ok(entries), Some(_)) => self.take_failures_back(id, &entries),
            (Ok(window), None) => self.take_window(id, &window),
            (Err(failure), _) => {
                // The cause stays as AWS has it.
                if let Some(map_run) = self.execution.map_run_mut(id).filter(|_| failure.cause == NOT_ITERABLE) {
                    map_run.warnings = Vec::from([NO_ARRAY.into()]);
                }
                self.execution.branch_mut(id).phase = Phase::Ready;
                return self.fail(id, items::reader_fault(failure));
            }
        }
        self.schedule(id, Phase::Forking);
    }

    fn take_window(&mut self, id: BranchId, window: &Value) {
        let fork = self.execution.branch_mut(id).fork_mut();
        let Some(stream) = &mut fork.stream else { return };
        let items: Vec<_> = window["Items"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let read = fork.total - stream.unread + items.len() as u64;
        let cursor = window["Cursor"].as_str().map(String::from);
        // A listing may have changed since it was counted.
        fork.total = if cursor.is_some() { window["Total"].as_u64().unwrap_or(fork.total).max(read) } else { read };
        stream.unread = fork.total - read;
        stream.source = window["Source"].as_str().map(String::from);
        stream.reading =
            stream.reading.take().filter(|_| cursor.is_some()).map(|reading| Reading { cursor, ..reading });
        for item in items {
            fork.items.push_back(item.into());
        }
        fork.is_unread = false;
        self.count_items(id);
        if let (Some(warnings), Some(map_run)) = (window["Warnings"].as_array(), self.execution.map_run_mut(id)) {
            map_run.warnings = warnings.iter().filter_map(Value::as_str).map(String::from).collect();
        }
    }

    /// Makes halted children of entries, as if they had never left the record.
    fn take_failures_back(&mut self, id: BranchId, entries: &Value) {
        let Kind::Map(map) = &self.state(id).kind else { return };
        let redrives = self.execution.map_run_of(id).map_or(0, |map_run| map_run.redrives);
        let mut next = None;
        for entry in entries.as_array().into_iter().flatten().filter_map(Value::as_str) {
            let (head, description) = entry.split_once('\n').unwrap_or_default();
            let [index, more_items, failed_in] = serde_json::from_str(head).unwrap_or([0, 0, redrives]);
            next = Some(index + 1);
            if failed_in == redrives {
                continue; // step 4
            }
            let input = value(description)["Input"].as_str().unwrap_or("null").into();
            let (state, phase) = (map.start_at.clone(), Phase::Halted);
            let branch = Branch {
                parent: Some(id),
                index: index as usize,
                more_items,
                state,
                input,
                phase,
                ..Branch::default()
            };
            let child = self.execution.next_id();
            self.execution.branches.insert(child, branch);
            self.execution.branch_mut(id).fork_mut().resuming.insert(child);
            self.spool(id, Shelf::Failed, index, None);
        }
        if let Some(stream) = self.execution.stream_mut(id) {
            stream.redrive_from = next.filter(|_| stream.failures > 0);
        }
    }

    pub fn redrive_stream(&mut self, id: BranchId) {
        self.execution.cancel_export(id);
        if let Some(stream) = self.execution.stream_mut(id) {
            (stream.call, stream.failure, stream.has_exported) = (None, None, false);
            stream.redrive_from = (stream.failures > 0).then_some(0);
        }
    }

    /// Puts the result of a child aside, if the results go to S3.
    pub fn spool_success(&mut self, id: BranchId, child: BranchId, description: &Value) {
        let Kind::Map(map) = &self.state(id).kind else { return };
        if !self.execution.branch_mut(id).fork_mut().exports() {
            return;
        }
        let entry = match items::transformation(map) {
            Transformation::None => json::text(description),
            _ => json::text(&value(description["Output"].as_str().unwrap_or("null"))),
        };
        self.spool(id, Shelf::Succeeded, self.execution.branch(child).index as u64, Some(entry));
    }

    /// Moves a child that has failed into the spool.
    pub fn spool_failure(&mut self, id: BranchId, child: BranchId, mut description: Value) {
        // No `Transformation` applies to it.
        let has_writer = matches!(&self.state(id).kind, Kind::Map(map) if map.result_writer.is_some());
        let result = if has_writer { text(&description) } else { text(&Fault::of_child(&description).output()) };
        self.collect(id, child, result);
        let Some(Branch { index, more_items, input, .. }) = self.execution.branches.remove(&child) else { return };
        description["Input"] = (*input).into();
        let redrives = self.execution.map_run_of(id).map_or(0, |map_run| map_run.redrives);
        let entry = format!("[{index},{more_items},{redrives}]\n{}", json::text(&description));
        self.spool(id, Shelf::Failed, index as u64, Some(entry));
        self.execution.branch_mut(id).fork_mut().failed_items += more_items + 1;
    }

    fn spool(&mut self, id: BranchId, shelf: Shelf, index: u64, entry: Option<String>) {
        let Some(stream) = self.execution.stream_mut(id) else { return };
        let count = if shelf == Shelf::Failed { &mut stream.failures } else { &mut stream.successes };
        *count = if entry.is_some() { *count + 1 } else { count.saturating_sub(1) };
        let run = stream.run;
        self.execution.spooled.push(Spooled::Entry { run, shelf, index, entry });
    }

    /// Puts the failure of a map run off until its results are written, since a retrier or a catcher clears the spool. Returns whether it did.
    pub fn exports_before_failing(&mut self, id: BranchId, fault: &Fault) -> bool {
        let is_unwritten = self.execution.stream_mut(id).is_some_and(|stream| !stream.has_exported);
        if !is_unwritten || !self.execution.map_run_of(id).is_some_and(MapRun::is_running) {
            return false;
        }
        let Some(transfer) = self.optional_export(id) else { return false };
        if let Some(stream) = self.execution.stream_mut(id) {
            stream.failure = Some((fault.error.clone(), fault.cause.clone()));
        }
        self.suspend(id, Phase::Writing(transfer));
        true
    }

    /// Notes that the writer has returned. Returns the failure that has waited for it.
    pub fn end_export(&mut self, id: BranchId) -> Option<Fault> {
        let stream = self.execution.stream_mut(id)?;
        stream.has_exported = true;
        stream.failure.take().map(|(error, cause)| Fault::reported(error, cause))
    }

    /// Writes the results of a map run that was stopped. Nothing waits for that.
    pub fn export_aborted(&mut self, id: BranchId) {
        if let Some(transfer) = self.optional_export(id) {
            self.add_chore(Errand::Export { branch: id, transfer });
        }
    }

    fn optional_export(&mut self, id: BranchId) -> Option<Transfer> {
        let Kind::Map(map) = &self.state(id).kind else { return None };
        let is_mocked = self.execution.is_mocked(&format!("{} (writer)", self.execution.branch(id).state));
        let fork = self.execution.branch_mut(id).fork_mut();
        let writer = map.result_writer.as_ref().filter(|_| fork.exports() && !fork.is_unread && !is_mocked)?;
        let arguments = self.arguments(id, writer.arguments.as_ref()).ok()?;
        Some(self.transfer(id, writer.resource.as_ref()?, &arguments))
    }

    /// Clears up before a branch loses its fork.
    pub fn close_stream(&mut self, id: BranchId) {
        let Some(stream) = self.execution.stream_mut(id) else { return };
        let (closed, has_entries) = (stream.run, stream.successes + stream.failures > 0);
        self.execution.cancel_export(id);
        if has_entries {
            self.execution.clear_spool(closed);
        }
    }
}

fn is_s3(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { service, .. } if service == "s3")
}

pub(super) fn with_dates_as_text(mut description: Value) -> Value {
    for name in ["StartDate", "StopDate"] {
        if let Some(millis) = description[name].as_u64() {
            description[name] = time::text(millis).into();
        }
    }
    description
}
