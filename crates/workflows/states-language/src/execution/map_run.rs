//! A distributed `Map`: each iteration is an execution of its own, and the map run counts them. In the parent, an
//! iteration is a branch that waits for one call.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::branch::{BranchId, Limits, Phase, Text, Transfer, is_default, text};
use super::event::Details;
use super::fault::Fault;
use super::items::{self, Transformation};
use super::run::{Extra, Run};
use super::stream::with_dates_as_text;
use super::{CallFailure, EXECUTION_BYTES_MAX, Execution, Refusal, Status, UNSUPPORTED};
use crate::definition::{Kind, Map, Mode, Resource};
use crate::expression::{Template, uuid};
use crate::json;
use crate::time::Millis;

/// How many map runs that have ended an execution remembers.
const MAP_RUNS_MAX: usize = 100;

/// The names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MapRun {
    pub arn: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_express: bool,
    status: Status,
    started: Millis,
    #[serde(default, skip_serializing_if = "is_default")]
    stopped: Option<Millis>,
    #[serde(default, skip_serializing_if = "is_default")]
    limits: Limits,
    items: Counts,
    executions: Counts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub redrives: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    redriven: Option<Millis>,
    /// What the `ItemReader` has found that the author of a file may not have meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Counts {
    total: u64,
    #[serde(skip_serializing_if = "is_default")]
    running: u64,
    #[serde(skip_serializing_if = "is_default")]
    succeeded: u64,
    #[serde(skip_serializing_if = "is_default")]
    failed: u64,
    #[serde(skip_serializing_if = "is_default")]
    timed_out: u64,
    #[serde(skip_serializing_if = "is_default")]
    aborted: u64,
    #[serde(skip_serializing_if = "is_default")]
    pending_redrive: u64,
    #[serde(skip_serializing_if = "is_default")]
    results_written: u64,
}

impl MapRun {
    pub fn is_running(&self) -> bool {
        self.status == Status::Running
    }

    /// A child with so many items that was counted as aborted has ended otherwise.
    pub fn recount_aborted(&mut self, status: Status, items: u64) {
        for (counts, amount) in [(&mut self.items, items), (&mut self.executions, 1)] {
            counts.aborted = counts.aborted.saturating_sub(amount);
            counts.running += amount;
            counts.count(status, amount);
        }
    }

    fn count_written(&mut self) {
        for counts in [&mut self.items, &mut self.executions] {
            counts.results_written = counts.total;
        }
    }

    pub fn describe(&self, execution_arn: &str) -> Value {
        let date = |at: Millis| at as f64 / 1000.0;
        json::without_nulls(json!({
            "mapRunArn": self.arn,
            "executionArn": execution_arn,
            "status": self.status.name(),
            "startDate": date(self.started),
            "maxConcurrency": self.limits.concurrency_max,
            "toleratedFailurePercentage": self.limits.tolerated_percentage.unwrap_or(0.0),
            "toleratedFailureCount": self.limits.tolerated_count.unwrap_or(0),
            "itemCounts": self.items.describe(),
            "executionCounts": self.executions.describe(),
            "redriveCount": self.redrives,
            "stopDate": self.stopped.map(date),
            "redriveDate": self.redriven.map(date),
            "readerWarnings": (!self.warnings.is_empty()).then_some(&self.warnings),
        }))
    }
}

impl Counts {
    fn describe(&self) -> Value {
        json!({
            "pending": self.total.saturating_sub(self.begun()),
            "running": self.running,
            "succeeded": self.succeeded,
            "failed": self.failed,
            "timedOut": self.timed_out,
            "aborted": self.aborted,
            "total": self.total,
            "resultsWritten": self.results_written,
            "failuresNotRedrivable": 0,
            "pendingRedrive": self.pending_redrive,
        })
    }

    fn begun(&self) -> u64 {
        self.running + self.succeeded + self.failed + self.timed_out + self.aborted + self.pending_redrive
    }

    fn count(&mut self, status: Status, amount: u64) {
        if status != Status::Running {
            self.running = self.running.saturating_sub(amount);
        }
        *match status {
            Status::Running => &mut self.running,
            Status::Succeeded => &mut self.succeeded,
            Status::Failed => &mut self.failed,
            Status::TimedOut => &mut self.timed_out,
            Status::Aborted => &mut self.aborted,
        } += amount;
        self.total = self.total.max(self.begun());
    }

    fn redrive(&mut self) {
        self.pending_redrive += self.failed + self.timed_out + self.aborted;
        (self.failed, self.timed_out, self.aborted, self.results_written) = (0, 0, 0, 0);
    }
}

impl Execution {
    pub(super) fn map_run_of(&self, id: BranchId) -> Option<&MapRun> {
        self.map_runs.get(self.map_run_index(id)?)
    }

    pub(super) fn map_run_mut(&mut self, id: BranchId) -> Option<&mut MapRun> {
        self.map_run_index(id).map(|index| &mut self.map_runs[index])
    }

    fn map_run_index(&self, id: BranchId) -> Option<usize> {
        let arn = self.branch(id).fork.as_ref()?.map_run.as_ref()?;
        self.map_runs.iter().rposition(|map_run| map_run.arn == *arn)
    }
}

impl Run<'_, '_> {
    pub fn start_map_run(&mut self, id: BranchId, map: &Map) {
        let label = map.label.clone().unwrap_or_else(|| {
            // The same for each run of this state, so that its children belong to one machine.
            let hash =
                self.execution.branch(id).state.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
                });
            uuid(hash, hash.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        });
        let start = &self.execution.start;
        let prefix: Vec<_> = start.arn.split(':').take(5).collect();
        let machine = start.machine_name.split('/').next().unwrap_or_default();
        let run = uuid(self.step.host.random(), self.step.host.random());
        let arn = format!("{}:mapRun:{machine}/{label}:{run}", prefix.join(":"));
        self.emit(id, "MapRunStarted", Details::new().text("mapRunArn", arn.as_str()));
        if self.execution.map_runs.len() >= MAP_RUNS_MAX {
            let forks = || self.execution.branches.values().filter_map(|branch| branch.fork.as_ref());
            let is_over = |map_run: &MapRun| !forks().any(|fork| fork.map_run.as_ref() == Some(&map_run.arn));
            if let Some(oldest) = self.execution.map_runs.iter().position(is_over) {
                self.execution.map_runs.remove(oldest);
            }
        }
        let fork = self.execution.branch_mut(id).fork_mut();
        fork.map_run = Some(arn.clone());
        let map_run = MapRun {
            arn,
            is_express: map.mode == Mode::Express,
            status: Status::Running,
            started: self.step.now,
            stopped: None,
            limits: fork.limits,
            items: Counts::default(),
            executions: Counts::default(),
            redrives: 0,
            redriven: None,
            warnings: Vec::new(),
        };
        self.execution.map_runs.push(map_run);
        self.start_stream(id, map);
        self.count_items(id);
    }

    pub fn count_items(&mut self, id: BranchId) {
        let fork = self.execution.branch_mut(id).fork_mut();
        let (total, batch) = (fork.total, fork.batcher.as_ref().map_or(1, |batcher| batcher.items_max));
        if let Some(map_run) = self.execution.map_run_mut(id) {
            map_run.items.total = total;
            map_run.executions.total = total.div_ceil(batch).max(map_run.executions.begun());
        }
    }

    /// Ends the map run of a branch, and returns whether it had one that was running.
    pub fn close_map_run(&mut self, id: BranchId, status: Status, fault: Option<&Fault>) -> bool {
        let Some(map_run) = self.execution.map_run_mut(id).filter(|map_run| map_run.is_running()) else {
            return false;
        };
        (map_run.status, map_run.stopped) = (status, Some(self.step.now));
        match status {
            Status::Succeeded => map_run.count_written(),
            Status::Aborted => self.export_aborted(id),
            _ => {} // a map run that fails has written its results before
        }
        if let Some(fault) = fault {
            self.emit(id, "MapRunFailed", Details::new().failure(&fault.error, &fault.cause));
        }
        true
    }

    pub fn redrive_map_run(&mut self, id: BranchId) {
        let Some(map_run) = self.execution.map_run_mut(id) else { return };
        (map_run.status, map_run.stopped, map_run.redriven) = (Status::Running, None, Some(self.step.now));
        map_run.redrives += 1;
        map_run.items.redrive();
        map_run.executions.redrive();
        let details = Details::new().text("mapRunArn", map_run.arn.as_str()).number("redriveCount", map_run.redrives);
        self.emit(id, "MapRunRedriven", details);
        self.redrive_stream(id);
    }

    pub fn on_update_map_run(
        &mut self,
        arn: &str,
        concurrency_max: Option<u64>,
        tolerated_count: Option<u64>,
        tolerated_percentage: Option<f64>,
    ) -> Result<(), Refusal> {
        let map_run =
            self.execution.map_runs.iter_mut().find(|map_run| map_run.arn == arn).ok_or(Refusal::NoSuchMapRun)?;
        let limits = Limits {
            concurrency_max: concurrency_max.unwrap_or(map_run.limits.concurrency_max),
            tolerated_count: tolerated_count.or(map_run.limits.tolerated_count),
            tolerated_percentage: tolerated_percentage.or(map_run.limits.tolerated_percentage),
        };
        map_run.limits = limits;
        // A run that has failed keeps its fork, so the new limits also hold for a redrive.
        let mut branches = self.execution.branches.iter_mut();
        let found =
            branches.find(|(_, branch)| branch.fork.as_ref().is_some_and(|fork| fork.map_run.as_deref() == Some(arn)));
        let Some((&id, branch)) = found else { return Ok(()) };
        let is_joining = matches!(branch.phase, Phase::Joining | Phase::Forking);
        let fork = branch.fork_mut();
        fork.limits = limits;
        match (is_joining, limits.tolerates(fork.failed_items, fork.total)) {
            (true, true) => self.schedule(id, Phase::Forking),
            (true, false) => self.fail(id, Fault::too_many_failures()),
            (false, _) => {} // it reads, writes, or has halted
        }
        Ok(())
    }

    pub fn delegate(&mut self, id: BranchId, child: BranchId) {
        self.count_child(id, child, Status::Running);
        let call = self.execution.next_id();
        self.suspend(child, Phase::Delegating { call, redrives: false });
    }

    pub fn delegate_again(&mut self, id: BranchId, child: BranchId) {
        let items = self.execution.branch(child).more_items + 1;
        if let Some(map_run) = self.execution.map_run_mut(id) {
            map_run.items.pending_redrive = map_run.items.pending_redrive.saturating_sub(items);
            map_run.executions.pending_redrive = map_run.executions.pending_redrive.saturating_sub(1);
        }
        self.count_child(id, child, Status::Running);
        let call = self.execution.next_id();
        self.suspend(child, Phase::Delegating { call, redrives: true });
    }

    /// Counts the start or the end of a child, and returns the map run's ARN.
    pub fn count_child(&mut self, id: BranchId, child: BranchId, status: Status) -> Option<String> {
        let items = self.execution.branch(child).more_items + 1;
        let map_run = self.execution.map_run_mut(id)?;
        map_run.items.count(status, items);
        map_run.executions.count(status, 1);
        Some(map_run.arn.clone())
    }

    pub fn on_child_ended(&mut self, child: BranchId, outcome: Result<Value, CallFailure>) {
        let branch = self.execution.branch_mut(child);
        let id = branch.parent.expect("an iteration has a parent");
        branch.phase = Phase::Halted;
        let description = outcome
            .unwrap_or_else(|failure| json!({"Status": "FAILED", "Error": failure.error, "Cause": failure.cause}));
        let is_stream = self.execution.branch_mut(id).fork_mut().stream.is_some();
        let description = if is_stream { with_dates_as_text(description) } else { description };
        let statuses = [Status::Succeeded, Status::TimedOut, Status::Aborted];
        let status =
            statuses.into_iter().find(|status| description["Status"] == status.name()).unwrap_or(Status::Failed);
        self.count_child(id, child, status);
        if status == Status::Succeeded {
            let result = self.take_success(id, child, &description);
            return self.on_child_succeeded(id, child, result);
        }
        if is_stream {
            self.spool_failure(id, child, description);
            let fork = self.execution.branch_mut(id).fork_mut();
            return match fork.limits.tolerates(fork.failed_items, fork.total) {
                true => self.continue_fork(id),
                false => self.fail(id, Fault::too_many_failures()),
            };
        }
        let keeps_descriptions = self.keeps_descriptions(id);
        self.on_child_failed(id, child, Fault::of_child(&description));
        let is_open = |branch: &super::Branch| matches!(branch.phase, Phase::Forking);
        if keeps_descriptions && self.execution.branches.contains_key(&child) && is_open(self.execution.branch(id)) {
            self.collect(id, child, text(&description));
        }
    }

    /// Returns what stands for a child that has succeeded among the results, and spools that if they go to S3.
    pub fn take_success(&mut self, id: BranchId, child: BranchId, description: &Value) -> Text {
        self.spool_success(id, child, description);
        if self.keeps_descriptions(id) {
            text(description)
        } else {
            description["Output"].as_str().unwrap_or("null").into()
        }
    }

    fn keeps_descriptions(&self, id: BranchId) -> bool {
        matches!(&self.state(id).kind, Kind::Map(map) if items::transformation(map) == Transformation::None)
    }

    /// Calls the `ItemReader` if it has yet to deliver, or else starts children.
    pub fn read_or_fork(&mut self, id: BranchId) -> Result<(), Fault> {
        let is_unread = self.execution.branch_mut(id).fork_mut().is_unread;
        let reader = match &self.state(id).kind {
            Kind::Map(map) if is_unread => map.item_reader.as_ref(),
            _ => None,
        };
        let Some(reader) = reader else {
            self.schedule(id, Phase::Forking);
            return Ok(());
        };
        let arguments = self.arguments(id, reader.arguments.as_ref())?;
        if let Some(outcome) = self.execution.mocked_transfer(id, "reader") {
            self.on_read(id, outcome);
            return Ok(());
        }
        self.open_dataset(id, reader, &arguments)?;
        let transfer = self.transfer(id, &reader.resource, &arguments);
        self.suspend(id, Phase::Reading(transfer));
        Ok(())
    }

    pub fn on_read(&mut self, id: BranchId, outcome: Result<Value, CallFailure>) {
        if self.reads_dataset(id) {
            return self.on_fed(id, outcome);
        }
        self.execution.branch_mut(id).phase = Phase::Ready;
        let Kind::Map(map) = &self.state(id).kind else { return };
        if self.becomes_stream(id, map) {
            if let Err(fault) = self.read_or_fork(id) {
                self.fail(id, fault);
            }
            return;
        }
        let items = match outcome {
            Ok(response) => self.frame(id, Extra::Nothing, |frame| items::read(frame, map, response)),
            Err(failure) => Err(items::reader_fault(failure)),
        };
        match items {
            Ok(items) => {
                let fork = self.execution.branch_mut(id).fork_mut();
                (fork.total, fork.items, fork.is_unread) =
                    (items.len() as u64, items.iter().map(text).collect(), false);
                self.count_items(id);
                self.schedule(id, Phase::Forking);
            }
            Err(fault) => self.fail(id, fault),
        }
    }

    pub fn write_results(&mut self, id: BranchId, map: &Map, results: Vec<Value>) -> Result<(), Fault> {
        let results = items::transform(map, results);
        let Some((writer, Some(resource))) = map.result_writer.as_ref().map(|writer| (writer, &writer.resource)) else {
            self.finish_fork(id, results);
            return Ok(());
        };
        let mut arguments = self.arguments(id, writer.arguments.as_ref())?;
        if !arguments.is_object() || !json::fits(&results, EXECUTION_BYTES_MAX / 4) {
            let cause = format!(
                "ResultWriter needs an object as arguments, and at most {} bytes of results.",
                EXECUTION_BYTES_MAX / 4
            );
            return Err(Fault::new("States.ResultWriterFailed", cause));
        }
        if let Some(outcome) = self.execution.mocked_transfer(id, "writer") {
            self.on_written(id, outcome);
            return Ok(());
        }
        arguments["Results"] = results;
        if matches!(resource, Resource::Service { service, .. } if service == "s3") {
            arguments["MapRunArn"] = json!(self.execution.branch_mut(id).fork_mut().map_run);
        }
        let transfer = self.transfer(id, resource, &arguments);
        self.suspend(id, Phase::Writing(transfer));
        Ok(())
    }

    pub fn on_written(&mut self, id: BranchId, outcome: Result<Value, CallFailure>) {
        self.execution.branch_mut(id).phase = Phase::Ready;
        if let Some(fault) = self.end_export(id) {
            let is_written = outcome.is_ok_and(|manifest| !manifest.is_null());
            if let Some(map_run) = self.execution.map_run_mut(id).filter(|_| is_written) {
                map_run.count_written();
            }
            return self.fail(id, fault);
        }
        match outcome {
            Ok(response) => {
                let arn = &self.execution.branch_mut(id).fork_mut().map_run;
                let result = json!({"MapRunArn": arn, "ResultWriterDetails": response});
                self.finish_fork(id, result);
            }
            Err(failure) if failure.error == UNSUPPORTED => self.fail(id, failure.into()),
            Err(CallFailure { error, cause, .. }) => {
                self.fail(id, Fault::new("States.ResultWriterFailed", format!("{error}: {cause}")));
            }
        }
    }

    /// Evaluates the arguments of a reader or a writer.
    pub fn arguments(&mut self, id: BranchId, template: Option<&Template>) -> Result<Value, Fault> {
        self.frame(id, Extra::Nothing, |frame| match template {
            Some(template) => frame.evaluate(template, &*frame.data()?),
            None => Ok(json!({})),
        })
    }

    pub fn transfer(&mut self, id: BranchId, resource: &Resource, arguments: &Value) -> Transfer {
        let call = self.execution.next_id();
        let operation_id = format!("{}:{call}", self.default_operation_id(id));
        self.execution.branch_mut(id).operation_id = Some(operation_id);
        let arguments = text(arguments);
        self.spend(arguments.len());
        Transfer { call, resource: resource.clone(), arguments }
    }
}

/// A UUID that starts as the map run's does, and ends with the child's number.
pub(super) fn child_name(map_run_arn: &str, index: usize) -> String {
    format!("{:.28}{index:08x}", map_run_arn.rsplit(':').next().unwrap_or_default())
}

/// The number in a name that [`child_name`] has made.
pub(super) fn child_index(name: &str) -> Option<u64> {
    u64::from_str_radix(name.get(28..)?, 16).ok()
}
